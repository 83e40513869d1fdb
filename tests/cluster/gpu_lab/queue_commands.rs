//! The commands with which users and admins list and change jobs.

use serde_json::Value;

use super::GpuLab;

/// `bob` is an admin without root.
const RULES: &str = "  - { name: short, node_files: true, max_time_hours: 1 }
admins: [bob]
reservations:
  - { name: course, constraints: [node.hostname == w1], from: 2099-01-01T08:00:00Z, until: 2099-01-01T10:00:00Z, users: [bob] }
";

/// The script and a step on each node note the signals that they get, and that they are running.
const LISTENER: &str = r#"#!/bin/bash
listen() {
    trap "echo $1 >>usr1" USR1; trap "echo $1 >>usr2" USR2; trap "echo $1 >>term; exit" TERM
    while :; do echo $1 >>ticks; sleep 0.1; done
}
srun bash -c "$(declare -f listen); listen step\$SLURM_PROCID" &
listen script
"#;

#[test]
fn jobs_are_listed_changed_signalled_and_suspended_without_root() {
    let lab = GpuLab::new(RULES);

    check_lists(&lab);
    check_changes(&lab);
    check_signals_and_suspension(&lab);
    check_default_as_a_filter(&lab);
}

fn as_admin(lab: &GpuLab, line: &str) -> String {
    lab.user("bob", "w1", line).ok()
}

fn check_lists(lab: &GpuLab) {
    lab.ann("sbatch --hold --wrap true").ok();
    let lists = "squeue -h -p shell -o %P; sacct -nPX -r shell -o partition; hoist job ls --format '{{.Partition}}'";
    assert_eq!(lab.ann(lists).ok(), "shell\nshell\nshell\n");

    let holds = "scontrol hold 1; squeue -h -o %r; scontrol uhold 1; squeue -h -o %r";
    assert_eq!(as_admin(lab, holds), "JobHeldAdmin\nJobHeldUser\n");
    assert!(lab.user("bob", "m1", "scontrol suspend 1").fails(1).contains("pending execution"));
    assert_eq!(lab.ann("scancel --batch -p shell; squeue -h").ok(), "");

    let shown = lab.ann("scontrol -o show reservation; sinfo -T").ok();
    assert!(shown.contains("Duration=02:00:00 Nodes=w1 NodeCnt=1") && shown.ends_with("02:00:00  w1\n"), "{shown}");
    lab.ann("scontrol show reservation other").fails(1);

    let info: Value = serde_json::from_str(&lab.ann("sinfo --json -p short -n w1").ok()).unwrap();
    assert_eq!(info["nodes"][0]["name"], "w1");
    assert_eq!(info["sinfo"][0]["partition"]["maximums"]["time"]["number"], 60);
}

fn check_default_as_a_filter(lab: &GpuLab) {
    let filters = "squeue -h -p default -o %P; sacct -nPX -s PD -r default -o partition
        scancel -p default; squeue -h -o 'left %P'; scancel --me";

    lab.ann("sbatch -H --wrap true; sbatch -H -p short --wrap true").ok();
    assert_eq!(lab.ann(filters).ok(), "shell\nshell\nleft short\n");

    lab.site.shell("sed -i 's/name: short/name: default/' rules.yaml; hoist -c lab-m1 queue rules rules.yaml").ok();
    lab.ann("sbatch -H --wrap true; sbatch -H -p default --wrap true").ok();
    assert_eq!(lab.ann(filters).ok(), "default\ndefault\nleft shell\n");
}

fn check_changes(lab: &GpuLab) {
    lab.ann("sbatch -p short --array=1-3%1 --wrap 'sleep 600'").ok();
    lab.wait_for("squeue -h -o %i", "2_[2-3%1]\n2_1\n");
    lab.ann("scontrol update JobId=2 ArrayTaskThrottle=2").ok();
    lab.wait_for("squeue -h -o %i", "2_[3%2]\n2_1\n2_2\n");

    lab.ann("scontrol update JobId=2_3 TimeLimit=+60").fails(1);
    as_admin(lab, "scontrol update JobId=2_1 TimeLimit=UNLIMITED; hoist job update --time 0 2_2");
    assert_eq!(lab.ann("squeue -h -t R -o %l").ok(), "1:00:00\n1:00:00\n");
    as_admin(lab, "scontrol update JobId=2_1 TimeLimit=+60; hoist job update --time +1h 2_1");
    lab.ann("scancel 2_3 2_2; scontrol requeuehold 2_1").ok();
    lab.wait_for("squeue -h -o '%T %r %l'", "PENDING JobHeldUser 3:00:00\n");
    assert_eq!(lab.ann("sacct -DnPX -j 2_1 -o state; scancel 2").ok(), "REQUEUED\nPENDING\n");

    let inside = "trap 'echo got it' USR1; scancel -b -s USR1 $SLURM_JOB_ID; scontrol suspend $SLURM_JOB_ID || true";
    let output = lab.sbatch("-p boxed", inside).ok();
    assert!(output.starts_with("got it\n") && output.contains("only an admin can suspend"), "{output}");
}

fn check_signals_and_suspension(lab: &GpuLab) {
    const ALL: &str = "script\nstep0\nstep1\n";

    lab.write("listen.sh", LISTENER);
    lab.ann("sbatch --nodes=2 --gres=gpu:1 listen.sh").ok();
    lab.wait_for("sort -u ticks", ALL);

    lab.user("ann", "w1", "scancel --batch --signal=USR1 4").ok();
    as_admin(lab, "hoist job kill --full --signal USR2 4");
    lab.wait_for("sort usr2", ALL);
    assert_eq!(lab.ann("cat usr1").ok(), "script\n");

    assert_eq!(as_admin(lab, "scontrol suspend 4; squeue -h -o %T"), "SUSPENDED\n");
    lab.ann("rm ticks; scontrol resume 4").fails(1);
    lab.ann("sleep 0.5; test ! -e ticks").ok();
    as_admin(lab, "hoist job resume --state suspended");
    lab.wait_for("sort -u ticks", ALL);

    assert_eq!(as_admin(lab, "hoist job suspend --format json 4"), "{\"Job\":\"4\"}\n");
    lab.ann("scancel 4").ok();
    lab.wait_for("squeue -h; grep script term | uniq", "script\n");
}
