//! The ways into a job: their variables, input, output and end, compared with the real Slurm.

use std::{
    collections::{BTreeMap, BTreeSet},
    thread,
};

use super::{GpuLab, sorted};
use crate::support::slurm::TestSlurm;

/// Both systems begin with the same shell. `batch` returns sooner than Slurm's `sbatch --wait`. `dump` writes all
/// variables of a process to a file of its own.
const PRELUDE: &str = r#"export -n HOIST_LOG DOCKER_HOST; export LR=0.1 LOGNAME=ann; greet() { echo hello; }; export -f greet
    cd "$(mktemp -d "$HOME/case.XXXXXX")"; set +e
    batch() {
        printf '#!/bin/bash\n%s\ntouch done\n' "$2" >job; sbatch -Q -w m1 -o out $1 job || return
        until [ -e done ]; do sleep 0.1; done
    }
    printf '#!/bin/bash\n/usr/bin/env -0 >"%s/env.$1.${SLURM_PROCID:-0}"\n' "$PWD" >dump; chmod +x dump
    allocate() { salloc -w m1 --no-shell "$@" 2>&1 | sed -n 's/.*Granted job allocation //p'; }
"#;

const BATCH_OPTIONS: [&str; 8] = [
    "",
    "-n2 --open-mode=append -J name",
    "-N1 -c2 --mem=200 --array=3 -d singleton",
    "--ntasks-per-node=2 --mem-per-cpu=100 -A vision",
    "-c1 --gres=gpu:2 -t 5",
    "-c1 --gpus-per-node=1 --mem-per-gpu=200",
    "-c1 -n2 --gpus-per-task=1",
    "-c1 --gpus=1 --ntasks-per-gpu=2 --export=A=1",
];
/// The argument of `dump` names the way in.
const OTHER_WAYS: [&str; 5] = [
    "batch '-n2 -c1 --gres=gpu:2' 'srun -n1 -c2 -J part --gres=gpu:1 --export=ALL,B=2 ./dump step'",
    "srun -w m1 ./dump srun",
    "srun -w m1 -n2 -c1 --gres=gpu:1 ./dump srun",
    "salloc -w m1 -n2 -J name ./dump salloc",
    "job=$(allocate -n2); LATER=1 srun --jobid $job -J part ./dump jobid; scancel $job",
];

/// Variables that both must set, but whose values differ from run to run.
const CHANGING_VALUES: &str = "SLURM_JOB_ID SLURM_JOBID SLURM_ARRAY_JOB_ID SLURM_TASK_PID SLURM_SUBMIT_HOST PATH";
/// Variables that only Slurm may set.
const ONLY_SLURM: [&str; 3] = [
    // Its own daemons, configuration and topology.
    "SLURM_CONF SLURM_WORKING_CLUSTER SLURM_NODE_ALIASES SLURM_TOPOLOGY_* SLURM_SRUN_COMM_PORT SLURM_STEP_LAUNCHER_PORT",
    // Messages from its srun to its slurmd.
    "SLURM_PRIO_PROCESS SLURM_UMASK SRUN_DEBUG SLURM_DISTRIBUTION SLURMD_TRES_BIND SLURM_NTASKS_PER_TRES \
     SLURM_JOB_CPUS_PER_NODE_PACK_GROUP_0",
    // It gets the variables of a login from su.
    "MAIL",
];
/// Variables that only Hoist may set, by the way in; an empty name means all.
const ONLY_HOIST: [(&str, &str); 7] = [
    // Its own, and those of every container.
    ("", "HOIST_* HOSTNAME NVIDIA_VISIBLE_DEVICES DOCKER_RESOURCE_*"),
    // Documented additions, which make no program take itself for a rank.
    ("", "MASTER_ADDR MASTER_PORT SLURM_TMPDIR SLURM_MEM_PER_NODE"),
    // Later versions of Slurm set these, or those with accounting.
    ("", "SLURM_JOB_START_TIME SLURM_JOB_END_TIME SLURM_JOB_QOS"),
    // Steps serve MPI without --mpi. Slurm only gives a temporary directory to the first task.
    ("step srun jobid", "PMI_* PMIX_* TMPDIR"),
    // All steps have the variables of their job.
    ("srun jobid", "SLURM_JOB_GPUS"),
    ("jobid", "SLURM_CLUSTER_NAME SLURM_JOB_CPUS_PER_NODE SLURM_JOB_NUM_NODES SLURM_SUBMIT_*"),
    // The command of salloc runs on the first node, like a script.
    (
        "salloc",
        "SLURMD_NODENAME SLURM_CPUS_ON_NODE SLURM_GTIDS SLURM_JOB_GID SLURM_JOB_UID SLURM_JOB_USER SLURM_LOCALID \
         SLURM_NODEID SLURM_PROCID SLURM_TASK_PID TMPDIR",
    ),
];
/// The state of whichever shells were involved.
const SHELL_STATE: &str = "_ SHLVL OLDPWD";

/// Lines that must print the same, and something.
const BEHAVIOURS: [&str; 9] = [
    "echo x | srun -n2 -l cat | sort",
    "seq 200000 | gzip | srun cat | gunzip | cksum",
    "echo x | srun -n2 -i 1 -o out.%t.%s cat; grep -c x out.*",
    "echo x | { srun -i none -D /usr sh -c 'cat; pwd; exit 3'; echo $?; }",
    "echo 'greet; srun sh -c \"kill -9 \\$\\$\" </dev/null' | SHELL=/bin/bash salloc; echo $?",
    "batch --open-mode=append 'for n in 1 2; do srun -o a echo $n; srun -o t --open-mode=truncate echo $n; done'; cat a t",
    "batch --export=NONE 'module load cuda >said; echo $SITE ${LR:-none} $((SLURM_TASK_PID - $$)) >>said'; cat said",
    "echo a >in.0; echo b >in.1; batch -n2 'srun -l -i in.1 cat >said; srun -l cat <in.0 >>said'; sort said",
    "job=$(allocate -n2); mkdir sub; cd sub; echo x | srun --jobid $job -n2 -l sh -c 'echo $(cat) ${PWD##*/}' | sort
     SLURM_JOB_ID=$job srun sh -c 'exit $((4 + SLURM_STEP_ID))'; echo $?; scancel $job",
];

fn is_listed(list: &str, name: &str) -> bool {
    list.split_whitespace().any(|word| word.strip_suffix('*').map_or(word == name, |start| name.starts_with(start)))
}

/// Returns the differences between two outputs of `grep -z`, whose items are `env.WAY.RANK:NAME=VALUE`.
fn differences(hoist: &str, slurm: &str) -> Vec<String> {
    let [hoist, slurm] =
        [hoist, slurm].map(|text| text.split('\0').filter_map(|item| item.split_once('=')).collect::<BTreeMap<_, _>>());

    let is_accepted = |key: &str| {
        let (file, name) = key.split_once(':').unwrap();
        let applies = |ways: &str| ways.is_empty() || is_listed(ways, file.split('.').nth(1).unwrap());
        match (hoist.get(key), slurm.get(key)) {
            _ if is_listed(SHELL_STATE, name) => true,
            (Some(one), Some(other)) => one == other || is_listed(CHANGING_VALUES, name),
            (Some(_), None) => ONLY_HOIST.iter().any(|(ways, list)| applies(ways) && is_listed(list, name)),
            (None, _) => ONLY_SLURM.iter().any(|list| is_listed(list, name)),
        }
    };
    let keys: BTreeSet<&str> = hoist.keys().chain(slurm.keys()).copied().filter(|key| !is_accepted(key)).collect();
    keys.iter().map(|key| format!("{key}: Hoist {:?}, Slurm {:?}", hoist.get(key), slurm.get(key))).collect()
}

#[test]
fn variables_input_and_output_are_those_of_slurm() {
    let lab = GpuLab::new("");
    let profile = "module() { echo \"$2\"; }; [ -z \"$BASH\" ] || export -f module";
    lab.site.shell(&format!("echo '{profile}' >/etc/profile.d/site.sh; echo 'SITE=\"a b\"' >>/etc/environment")).ok();
    let slurm = TestSlurm::start(&lab.site);
    let under_both = |line: &str| {
        let script = format!("{PRELUDE}{line}");
        let outputs = thread::scope(|scope| {
            let of_slurm = scope.spawn(|| slurm.user("ann", &script));
            [lab.ann(&script), of_slurm.join().unwrap()]
        });
        assert!(!outputs[1].stdout.is_empty(), "{line}: {:?}", outputs[1]);
        outputs
    };
    let mut problems = Vec::new();

    // With this variable, Slurm's steps lose what the script has exported; Hoist's always keep it.
    let scripts = BATCH_OPTIONS
        .map(|options| format!("batch '{options}' 'unset SLURM_EXPORT_ENV; ./dump script; srun ./dump step'"));
    for line in scripts.iter().map(String::as_str).chain(OTHER_WAYS) {
        let [hoist, slurm] = under_both(&format!("{line}; grep -Hz = env.* | sed -z \"s|$PWD|.|\""));
        let found = differences(&hoist.stdout, &slurm.stdout);
        problems.extend((!found.is_empty()).then(|| format!("{line}\n{}{}", hoist.stderr, found.join("\n"))));
    }
    for line in BEHAVIOURS {
        let [hoist, slurm] = under_both(line);
        problems.extend((hoist.stdout != slurm.stdout).then(|| format!("{line}\nHoist {hoist:?}\nSlurm {slurm:?}")));
    }
    assert!(problems.is_empty(), "{}", problems.join("\n\n"));
}

#[test]
fn jobs_and_steps_share_the_fate_of_their_command() {
    let lab = GpuLab::new("  - { name: ranks, node_files: true, rank_variables: true }\n");
    let state = |name: &str| format!("sacct -XPn --name {name} -o state | cut -d' ' -f1");
    let until_up = "until [ -e up ]; do sleep 0.1; done; rm up";
    let work = "sh -c 'trap \"echo usr1; touch up\" USR1; trap \"echo saved; exit\" TERM; touch up; while :; do sleep 0.1; done'";

    // These two wait while the rest is checked.
    let abandon =
        "srun -H -J kept true >/dev/null 2>&1 & echo $! >kept; until squeue -hn kept | grep -q .; do sleep 0.1; done
        srun -H -J killed true & until squeue -hn killed | grep -q .; do sleep 0.1; done; kill -KILL $!";
    lab.user("ann", "w1", abandon).ok();

    let hung_up = lab.ann(&format!("srun -J hup {work} & {until_up}; kill -HUP $!; wait $!"));
    assert_eq!((hung_up.code, hung_up.stdout.as_str()), (129, "saved\n"), "{hung_up:?}");
    let line = format!("nohup salloc {work} & {until_up}; kill -HUP $!; kill -USR1 $!; {until_up}; kill $!; wait $!");
    let protected = lab.ann(&line);
    assert_eq!((protected.code, protected.stdout.as_str()), (143, "usr1\nsaved\n"), "{protected:?}");
    assert_eq!(lab.ann("srun -J pipe sh -c 'while echo y; do sleep 0.1; done' | head -n1").ok(), "y\n");
    lab.ann(&format!("mkfifo keys; script -qc 'srun -J pty --pty bash' /dev/null <>keys & echo touch up >keys; {until_up}; kill -KILL $!")).ok();
    for name in ["hup", "pipe", "pty"] {
        lab.wait_for(&state(name), "CANCELLED\n");
    }

    steps_reach_every_node(&lab);

    let show = "sh -c 'echo $RANK/$WORLD_SIZE'";
    assert_eq!(lab.ann(&format!("srun -p ranks {show}")).ok(), "0/1\n");
    let said = lab.sbatch("--rank-variables --container-remap-root", show).ok();
    assert!(said.contains("ignoring --container-remap-root") && said.ends_with("\n0/1\n"), "{said}");

    lab.wait_for(&state("killed"), "CANCELLED\n");
    assert_eq!(lab.ann(&format!("{}; kill $(cat kept)", state("kept"))).ok(), "PENDING\n");
    lab.wait_for(&state("kept"), "CANCELLED\n");
}

fn steps_reach_every_node(lab: &GpuLab) {
    let job = lab.ann("LR=3 salloc -N2 --no-shell; squeue -hn no-shell -o %i").ok();
    let srun = format!("srun --jobid {}", job.trim());
    assert_eq!(lab.ann("hoist job exec no-shell printenv LR").ok(), "3\n");
    assert!(lab.ann(&format!("{srun} -w w9 true")).fails(1).contains("has no node w9"));

    let counted = lab.ann(&format!("seq 100000 | {srun} sh -c 'echo $SLURMD_NODENAME $(wc -l)'")).ok();
    assert_eq!(sorted(&counted), ["m1 100000", "w1 100000"]);
    let addresses = lab.ann(&format!("{srun} printenv SLURM_LAUNCH_NODE_IPADDR | sort -u")).ok();
    assert!(addresses.lines().count() == 1 && !addresses.starts_with("127."), "{addresses}");

    for node in ["m1", "w1"] {
        lab.write("ask", "read word; echo $word $SLURMD_NODENAME $(stty size)");
        let line = format!(
            "{{ echo typed >&0; script -qec 'stty rows 9 cols 70; {srun} -w {node} --pty sh ask' /dev/null; }} <>keys"
        );
        let shown = lab.ann(&line).ok();
        assert!(shown.contains(&format!("typed {node} 9 70")), "{shown}");
    }

    // The lock is free once the children of both tasks are gone.
    let hold = "flock -s lock sh -c 'touch held.$SLURM_PROCID; sleep 600'";
    let line = format!(
        "{srun} {hold} & until [ -e held.0 -a -e held.1 ]; do sleep 0.1; done; kill -KILL $!; flock -w 60 lock true"
    );
    lab.ann(&format!("{line}; scancel {job}")).ok();
}
