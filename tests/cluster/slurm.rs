//! Slurm's scripts and commands, as they are used in practice, with a real daemon.

use std::{fs, os::unix::fs::MetadataExt};

use crate::support::{CommandOutput, HOIST, TestHost, relay::Relay, run, wait_until};

/// Returns one of Slurm's commands by its own name, as scripts and programs call it.
fn slurm_link(host: &TestHost, name: &str) -> String {
    let links = host.path().join("links");
    fs::create_dir_all(&links).unwrap();
    let link = links.join(name);
    if !link.exists() {
        std::os::unix::fs::symlink(HOIST, &link).unwrap();
    }
    link.display().to_string()
}

fn slurm(host: &TestHost, name: &str, args: &[&str]) -> CommandOutput {
    run(host.command(&slurm_link(host, name)).env("HOIST_IMAGE", "busybox").args(args))
}

/// Runs a script as a job and follows it.
fn script(host: &TestHost, text: &str, args: &[&str]) -> CommandOutput {
    let path = host.write("job.sh", text).display().to_string();
    host.hoist(&[&["job", "run", "--image", "busybox", "--script", &path], args].concat())
}

#[test]
fn script_runs_as_a_file_in_its_container() {
    let host = TestHost::new();
    host.busybox();
    // Windows line ends, the interpreter's options, arguments, and text that looks like options after the first command.
    let text = "#!/bin/sh -eu\r\n#SBATCH --time=5\r\n\r\ncat >/tmp/next <<'N'\r\n#SBATCH --licenses=x --array=1-3\r\nN\r\necho \"$1 ${0##*/} ${SLURM_JOB_ID} ${SLURM_ARRAY_TASK_ID-none}\"\r\n";
    let done = script(&host, text, &["a b"]);
    assert_eq!((done.code, done.stdout.as_str()), (0, "a b job.sh 1 none\n"), "{}", done.stderr);
    // A script that is longer than a command line can be, and other interpreters.
    let long =
        format!("#!/bin/awk -f\n#SBATCH -J long\n{}BEGIN {{ print \"ran\", ARGV[1] }}\n", "# x\n".repeat(50_000));
    let done = script(&host, &long, &["x"]);
    assert_eq!((done.code, done.stdout.as_str()), (0, "ran x\n"), "{}", done.stderr);
    let done = script(&host, "#!/usr/bin/nosuch\necho\n", &[]);
    assert!(done.code == 127 && done.stderr.contains("the image has no /usr/bin/nosuch"), "{}", done.stderr);
    assert_eq!(script(&host, "exit 5\n", &[]).code, 5, "without an interpreter it is one for sh");
}

#[test]
fn srun_shows_all_output_if_its_first_try_to_attach_fails() {
    let host = TestHost::new();
    host.busybox();
    let mut srun = host.command(&slurm_link(&host, "srun"));
    srun.env("HOIST_IMAGE", "busybox").args(["sh", "-c", "echo said; exit 7"]);

    let done = Relay::failing("/attach?").run(&host, &mut srun, || {});
    assert_eq!((done.code, done.stdout.as_str()), (7, "said\n"), "{}", done.stderr);
}

#[test]
fn script_gets_slurm_environment_variables() {
    let host = TestHost::new();
    host.busybox();
    let names = "JOB_ID JOBID JOB_NAME JOB_NODELIST NODELIST NNODES JOB_NUM_NODES NTASKS PROCID LOCALID NODEID CPUS_PER_TASK \
                 CPUS_ON_NODE MEM_PER_NODE SUBMIT_DIR SUBMIT_HOST JOB_USER JOB_UID TASKS_PER_NODE JOB_PARTITION";
    let text = format!(
        "#!/bin/sh\n#SBATCH -N1 -n1 -c1 --mem=64M --export=ALL,A=0.5,2,SEED\n\
         for v in {names}; do eval \"[ -n \\\"\\${{SLURM_$v:-}}\\\" ]\" || echo \"missing $v\"; done\n\
         echo \"$A $SEED $SLURM_MEM_PER_NODE\"; [ \"$PWD\" = \"$SLURM_SUBMIT_DIR\" ] && cat beside\n\
         ping -c1 -W1 \"$(scontrol show hostnames | head -n1)\" >/dev/null && echo reached\n"
    );
    host.write("beside", "a file of the submitter's\n");
    let path = host.write("vars.sh", &text).display().to_string();
    let mut command = host.command(HOIST);
    let done = run(command.env("SEED", "7").args(["job", "run", "--image", "busybox", "--script", &path]));
    assert_eq!(done.ok(), "0.5,2 7 64\na file of the submitter's\nreached\n");
}

#[test]
fn script_inherits_shell_variables_and_host_programs() {
    let host = TestHost::new();
    host.busybox();
    let text = "#!/bin/sh\necho \"$LR $KEPT $TMPDIR $USER ${HOME#/}\"; srun echo step\n";
    let path = host.write("env.sh", text).display().to_string();
    let links = host.path().join("links");
    let submit = |args: &[&str]| {
        let mut command = host.command(&slurm_link(&host, "sbatch"));
        command.env("LR", "0.1").env("KEPT", "shell").env("USER", "ann").env("TMPDIR", "/no/such").args(args);
        run(command.args(["--wait", "--container-image=busybox", "-oout", &path])).ok();
        fs::read_to_string(host.path().join("out")).unwrap()
    };
    // The directory of submission is mounted in /tmp, so TMPDIR is one beside it.
    assert_eq!(submit(&["--export=ALL,KEPT=option"]), "0.1 option /tmp/hoist-job ann root\nstep\n");
    assert_eq!(submit(&["--export=NONE"]), "  /tmp/hoist-job  root\nstep\n");
    // A directory of the machine may hide the place of srun. Nothing is created in it.
    fs::create_dir_all(links.join("local")).unwrap();
    let mount = format!("--container-mounts={}:/usr:ro", links.display());
    assert!(submit(&[&mount]).ends_with("\nstep\n"));
    assert_eq!(fs::read_dir(links.join("local")).unwrap().count(), 0);
    // As with pyxis, the source of a mount must exist.
    let missing = host.path().join("missing");
    let mount = format!("--container-mounts={}:/data", missing.display());
    let told = slurm(&host, "srun", &[&mount, "true"]);
    assert!(told.code != 0 && told.stderr.contains("missing") && !missing.exists(), "{}", told.stderr);
}

#[test]
fn steps_accept_pyxis_container_options() {
    let host = TestHost::new();
    host.busybox();
    host.hoist(&["tag", "busybox", "registry.example/lab/tool:1"]).ok();
    host.write("input/file", "content\n");
    let text = "#!/bin/sh\n#SBATCH -n2\nIMAGE=\"registry.example#lab/tool:${TAG}\"\n\
        srun --container-image=\"$IMAGE\" \\\n  --container-mounts $PWD/input:/data:ro --container-workdir=/data cat file\n\
        other=$(echo busybox)\nsrun --container-image=$other true || echo refused\n\
        srun --container-mounts=/$SLURM_JOB_ID true || echo refused\n";
    let path = host.write("steps.sh", text).display().to_string();
    run(host.command(&slurm_link(&host, "sbatch")).env("TAG", "1").args(["--wait", "-oout", "-eerr", &path])).ok();
    let read = |name: &str| fs::read_to_string(host.path().join(name)).unwrap();
    assert_eq!(read("out"), "content\ncontent\nrefused\nrefused\n", "{}", read("err"));
    assert!(read("err").contains("whose image is registry.example/lab/tool:1"), "{}", read("err"));
    assert!(read("err").contains("/1 was not known when the job was submitted"), "{}", read("err"));
    // Run the command outside of a job.
    let mount = format!("--container-mounts={}/input:/data", host.path().display());
    let image = "--container-image=registry.example#lab/tool:1";
    assert_eq!(slurm(&host, "srun", &[image, &mount, "--container-workdir=/data", "cat", "file"]).ok(), "content\n");
}

#[test]
fn output_files_have_the_expected_path_and_owner() {
    let host = TestHost::new();
    host.busybox();
    fs::create_dir(host.path().join("logs")).unwrap();
    let text = "#!/bin/sh\n#SBATCH -J net -a 1-2 -o logs/%x-%A_%a.out --error=err-%3a\necho \"I am $SLURM_ARRAY_TASK_ID\"\necho bad >&2\n";
    let path = host.write("net.sh", text).display().to_string();
    // Submit as a user other than root: the output files must belong to that user.
    let by = |args: &[&str]| {
        run(host.command("setpriv").args(["--reuid", "2", "--regid", "2", "--clear-groups"]).arg(HOIST).args(args))
    };
    for (dir, mode) in [(host.path().to_owned(), 0o755), (host.run_root(), 0o755), (host.socket(), 0o666)] {
        fs::set_permissions(dir, std::os::unix::fs::PermissionsExt::from_mode(mode)).unwrap();
    }
    by(&["job", "submit", "--image", "busybox", "--script", &path]).ok();
    assert_eq!(host.hoist(&["job", "wait", "1"]).ok(), "1_1 completed (0)\n1_2 completed (0)\n");
    for index in [1, 2] {
        let file = host.path().join(format!("logs/net-1_{index}.out"));
        assert_eq!(fs::read_to_string(&file).unwrap(), format!("I am {index}\n"));
        assert_eq!((fs::metadata(&file).unwrap().uid(), fs::metadata(&file).unwrap().gid()), (2, 2));
        assert_eq!(fs::read_to_string(host.path().join(format!("err-00{index}"))).unwrap(), "bad\n");
    }
    let wrote = host.hoist(&["job", "logs", "1_2"]);
    assert_eq!((wrote.stdout.as_str(), wrote.stderr.as_str()), ("I am 2\n", "bad\n"), "its log has it all the same");
    // If both streams have the same file, their order is kept; the file is either continued or truncated.
    for (mode, expected) in [("truncate", "a\nb\nc\n"), ("append", "a\nb\nc\na\nb\nc\n"), ("truncate", "a\nb\nc\n")] {
        let text = format!("#!/bin/sh\n#SBATCH -o one --open-mode={mode}\necho a; echo b >&2; echo c\n");
        assert_eq!(script(&host, &text, &[]).code, 0);
        assert_eq!(fs::read_to_string(host.path().join("one")).unwrap(), expected);
    }
}

#[test]
fn steps_run_on_all_tasks() {
    let host = TestHost::new();
    host.busybox();
    let text = "#!/bin/sh\n#SBATCH -n 2\necho once\nsrun -l sh -c 'echo $SLURM_PROCID/$SLURM_NTASKS $RANK'\n\
                srun -n1 -o step.%t echo in a file; cat step.0\nsrun sh -c 'exit $((SLURM_PROCID * 3))'; echo $?\n";
    let done = script(&host, text, &[]);
    let mut lines: Vec<&str> = done.stdout.lines().collect();
    lines[1..3].sort_unstable();
    assert_eq!(lines, ["once", "0: 0/2 0", "1: 1/2 1", "in a file", "3"], "{}", done.stderr);
    assert!(done.stderr.contains("task 1: exited with exit code 3"), "{}", done.stderr);
    // With several nodes, each of which is a container, the script runs in the first one.
    let text = "#!/bin/sh\n#SBATCH --nodes=2 --ntasks-per-node=1\necho once on $SLURM_NNODES\nscontrol show hostnames\n\
                srun sh -c 'echo $SLURM_NODEID $SLURMD_NODENAME; exit $SLURM_PROCID'\n";
    let path = host.write("two.sh", text).display().to_string();
    host.hoist(&["job", "submit", "--image", "busybox", "--script", &path]).ok();
    assert_eq!(host.hoist(&["job", "wait", "2"]).code, 1);
    let wrote = host.hoist(&["job", "logs", "--rank", "0", "2"]).ok();
    let mut lines: Vec<&str> = wrote.lines().collect();
    lines[3..].sort_unstable();
    assert_eq!(lines, ["once on 2", "job-2-n1", "job-2-n2", "0 job-2-n1", "1 job-2-n2"]);
}

#[test]
fn signals_reach_job_processes_with_a_grace_period() {
    let host = TestHost::new();
    host.busybox();
    let program = |signal: &str, options: &str| {
        format!(
            "#!/bin/sh\n#SBATCH {options}\nsh -c 'trap \"echo saved; exit 0\" {signal}; while :; do sleep 0.1; done'\necho after\n"
        )
    };
    // Before the limit: the program saves its state, and the script continues.
    let done = script(&host, &program("USR1", "--time=1:00 --signal=SIGUSR1@58"), &[]);
    assert_eq!((done.code, done.stdout.as_str()), (0, "saved\nafter\n"), "{}", done.stderr);
    // At the limit all processes are asked to exit.
    let done = script(&host, &program("TERM", "--time=0:01"), &[]);
    assert_eq!((done.code, done.stdout.as_str()), (1, "saved\n"), "{}", done.stderr);
    // The same happens when the job is cancelled.
    let path = host.write("c.sh", &program("TERM", "-J c")).display().to_string();
    host.hoist(&["job", "submit", "--image", "busybox", "--script", &path]).ok();
    assert!(wait_until(|| host.hoist(&["job", "exec", "c", "pidof", "sleep"]).code == 0));
    assert_eq!(slurm(&host, "scancel", &["3"]).ok(), "");
    assert!(host.hoist(&["job", "wait", "3"]).stdout.starts_with("3 cancelled"));
    assert_eq!(host.hoist(&["job", "logs", "3"]).ok(), "saved\n");
}

#[test]
fn script_may_exit_immediately_after_requeue() {
    let host = TestHost::new();
    host.busybox();
    let text = "#!/bin/sh\n#SBATCH --open-mode=append -o out\necho ${SLURM_RESTART_COUNT:-0}\n\
                [ ${SLURM_RESTART_COUNT:-0} = 6 ] || { scontrol requeue $SLURM_JOB_ID; exit 7; }\n";
    let path = host.write("again.sh", text).display().to_string();
    slurm(&host, "sbatch", &["--wait", &path]).ok();
    assert_eq!(fs::read_to_string(host.path().join("out")).unwrap(), "0\n1\n2\n3\n4\n5\n6\n");
}

#[test]
fn training_job_resumes_after_each_stop_until_done() {
    let host = TestHost::new();
    host.busybox();
    let example =
        |name: &str| fs::read_to_string(format!("{}/examples/train/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap();
    host.write("train.py", &example("train.py"));
    // Use the test's image with this machine's Python mounted.
    let mounts = "--container-mounts=/usr/bin/python3.11:/usr/bin/python3:ro,/usr/lib/python3.11:/usr/lib/python3.11:ro,/lib/x86_64-linux-gnu:/lib/x86_64-linux-gnu:ro,/lib64:/lib64:ro";
    let path = host.write("train.sh", &example("train.sh").replace("python:3-slim", "busybox")).display().to_string();
    let limits = ["--parsable", "--time=0:14", "--signal=B:USR1@10", mounts, &path, "250", "0.02"];
    assert_eq!(slurm(&host, "sbatch", &limits).ok(), "1\n");
    assert_eq!(host.hoist(&["job", "wait", "1"]).ok(), "1 completed (0)\n");
    let wrote = fs::read_to_string(host.path().join("line-1.out")).unwrap();
    assert!(wrote.contains("attempt 1") && wrote.contains("saved at epoch"), "{wrote}");
    assert!(wrote.contains("attempt 2") && wrote.contains("goes on from epoch"), "{wrote}");
    assert!(wrote.contains("done at epoch 250: y = 2."), "{wrote}");
}

#[test]
fn slurm_commands_print_output_that_scripts_can_parse() {
    let host = TestHost::new();
    host.busybox();
    host.hoist(&["swarm", "init", "--advertise-addr", "127.0.0.1"]).ok();
    let job = |name: &str, args: &[&str]| slurm(&host, name, args).ok();
    assert_eq!(job("sbatch", &["--hold", "-J", "a", "-a", "1-3%2", "--wrap", "true"]), "Submitted batch job 1\n");
    assert_eq!(job("sbatch", &["--parsable", "-d", "afterok:1", "--wrap", "exit 3"]), "2\n");
    assert_eq!(
        job("squeue", &["-h", "-o", "%i|%j|%T|%r"]),
        "1_[1-3%2]|a|PENDING|JobHeldUser\n2|wrap|PENDING|Dependency\n"
    );
    assert_eq!(job("squeue", &["-hr", "-j1", "-o%.6i %t"]), "   1_1 PD\n   1_2 PD\n   1_3 PD\n");
    assert_eq!(job("squeue", &["--me", "--noheader", "--Format=jobid:5,state"]).lines().count(), 2);
    assert!(job("scontrol", &["show", "job", "2"]).contains("JobState=PENDING Reason=Dependency"));
    job("scontrol", &["release", "1"]);
    assert!(host.hoist(&["job", "wait", "2"]).stdout.starts_with("2 failed (3)"));
    let rows = job("sacct", &["-XPn", "-j", "1,2", "--format=JobID,State,ExitCode"]);
    assert_eq!(rows, "1_1|COMPLETED|0:0\n1_2|COMPLETED|0:0\n1_3|COMPLETED|0:0\n2|FAILED|3:0\n");
    assert!(job("sacct", &["-j2", "-o", "JobID%12,State"]).contains("\n     2.batch     FAILED"));
    assert!(host.path().join("slurm-2.out").exists() && host.path().join("slurm-1_3.out").exists());
    assert!(job("sinfo", &["-h", "-o", "%P %D %t"]).starts_with("default* 1 idle"));
    assert_eq!(slurm(&host, "sbatch", &["--wait", "--wrap", "exit 4"]).code, 4);
    let done = slurm(&host, "srun", &["-n2", "-l", "sh", "-c", "echo $SLURM_PROCID"]);
    let mut lines: Vec<&str> = done.stdout.lines().collect();
    lines.sort_unstable();
    assert_eq!(lines, ["0: 0", "1: 1"], "{}", done.stderr);
    assert!(slurm(&host, "squeue", &["-o", "%@"]).fails(125).contains("%@"));
    // Submit and query a job in the same way as Nextflow.
    let text = "#!/bin/sh\n#SBATCH -J nf-align_(1)\n#SBATCH -o .command.log\n#SBATCH --no-requeue\n\
                #SBATCH --signal B:USR2@30\n#SBATCH -c 1\n#SBATCH -t 01:00:00\n#SBATCH --mem 64M\necho ran\n";
    host.write(".command.run", text);
    assert_eq!(job("sbatch", &["--wait", ".command.run"]), "Submitted batch job 5\n");
    assert_eq!(fs::read_to_string(host.path().join(".command.log")).unwrap(), "ran\n");
    assert!(job("squeue", &["--noheader", "-o", "%i %t", "-t", "all", "-u", "root"]).ends_with("\n5 CD\n"));
    // Fields that have no equivalent here are empty.
    let rows = job("sacct", &["-XPnj5", "--format=JobID,AveDiskRead,NCPUS,Timelimit"]);
    assert_eq!(rows, "5||1|01:00:00\n");
    assert!(slurm(&host, "sacct", &["-j5", "--format=Nosuch"]).fails(125).contains("Nosuch"));
    let shown: serde_json::Value = serde_json::from_str(&job("squeue", &["--json", "-tall", "-j5"])).unwrap();
    let one = &shown["jobs"][0];
    assert_eq!((one["job_id"].as_u64(), one["job_state"][0].as_str()), (Some(5), Some("COMPLETED")));
    // Features are the node's labels.
    let told = slurm(&host, "sbatch", &["-C", "ib&a100", "--wrap", "true"]).fails(125);
    assert!(told.contains("no node meets the constraints"), "{told}");
    let node = host.hoist(&["info", "-f", "{{.Name}}"]).ok();
    host.hoist(&["node", "update", "--label-add", "ib=true", "--label-add", "a100=true", node.trim()]).ok();
    assert_eq!(job("sinfo", &["-ho", "%f"]), "a100,ib\n");
    assert_eq!(job("sbatch", &["--parsable", "-C", "ib&a100", "--wrap", "true"]), "6\n");
    assert!(job("scontrol", &["show", "config"]).contains("MaxArraySize            = 100001\n"));
    assert_eq!(job("salloc", &["-n2", "srun", "echo", "allocated"]), "allocated\nallocated\n");
    assert!(slurm(&host, "scancel", &["99"]).fails(1).contains("no job 99"));
}

#[test]
fn slurm_options_are_applied_ignored_or_refused() {
    let host = TestHost::new();
    host.busybox();
    let submit = |option: &str| {
        let path = host.write("o.sh", &format!("#!/bin/sh\n#SBATCH {option}\ntrue\n")).display().to_string();
        host.hoist(&["job", "submit", "--hold", "--image", "busybox", "--script", &path])
    };
    for option in [
        "--mem=64MB",
        "--mem-per-cpu=10M",
        "--nodes=1-1",
        "--exclude=other[1-2]",
        "--nice=100",
        "--no-requeue",
        "--parsable",
        "--wait",
        "--overcommit",
        "--get-user-env",
        "--propagate=NONE",
        "--partition=any",
        "--begin=now+1hour",
        "--begin=16:00",
        "--begin=tomorrow",
        "--time=0",
        "--time=UNLIMITED",
        "--exclusive",
        "--dependency=singleton",
        "--signal=USR1@60",
    ] {
        let done = submit(option);
        assert_eq!(done.code, 0, "{option}: {}", done.stderr);
    }
    let told = submit("--mail-type=END,REQUEUE --wckey=x").stderr;
    assert!(told.contains("ignoring options") && told.contains("--mail-type=REQUEUE, --wckey"), "{told}");
    for (option, words) in [
        ("--licenses=matlab", "--licenses is not supported"),
        ("--constraint=a|b&c", "expected features"),
        ("hetjob", "heterogeneous jobs are not supported"),
        ("--gres=fpga:1", "the only supported resource is gpu"),
        ("--time=soon", "invalid --time"),
        ("--nosuch", "unknown option --nosuch"),
    ] {
        let told = submit(option).fails(125);
        assert!(told.contains(words) && told.contains("o.sh:2: "), "{option}: {told}");
    }
}
