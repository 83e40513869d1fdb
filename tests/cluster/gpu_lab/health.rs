//! Prologs, epilogs and health checks, nodes that have lost the homes, and the notice before a preemption.

use std::fs;

use super::GpuLab;
use crate::support::wait_until;

const NODES: &str = "sinfo -h -N -p shell -o '%N %t'";
const ALL_IDLE: &str = "m1 idle\nw1 idle\n";
const ONE_ASIDE: &str = "m1 idle\nw1 drain\n";

/// Logs its call, then waits or fails while a file says so.
const SCRIPT: &str = r#"cd /home/data; at=$1-$SLURMD_NODENAME
[ $1 = check ] || echo $at $SLURM_JOB_USER $SLURM_JOB_GPUS $HOIST_JOB_EXIT_CODE $SECRET >>log-$SLURM_JOB_ID
while [ -e hold-$at ]; do sleep 0.1; done
[ ! -e fail-$at ] || { echo broken; exit 3; }"#;

fn wait_for_state(lab: &GpuLab, job: u32, state: &str) {
    lab.wait_for(&format!("sacct -nXP -o state -j {job}"), &format!("{state}\n"));
}

#[test]
fn failed_scripts_set_a_node_aside_and_the_epilog_outlasts_restarts() {
    let lab = GpuLab::new(
        "  - { name: kept, node_files: true, prolog: sh /home/data/run prolog, epilog: sh /home/data/run epilog }\nadmins: [bob]\n",
    );
    fs::write(lab.site.in_home("data/run"), SCRIPT).unwrap();

    let as_admin =
        |edit: &str| lab.user("bob", "m1", &format!("hoist queue rules | sed '{edit}' >r; hoist queue rules r"));
    as_admin("s/SITE/PLACE/").ok();
    assert!(as_admin("s/run prolog/run other/").stderr.contains("only root can change a prolog"));

    // The script must not begin on the healthy node.
    lab.root("touch /home/data/fail-prolog-w1").ok();
    lab.ann("SECRET=x sbatch -p kept -N2 --no-requeue --wrap 'echo ran >>runs'").ok();
    lab.wait_for(NODES, ONE_ASIDE);
    wait_for_state(&lab, 1, "PENDING");
    for line in ["sinfo -R -o %E", "hoist node ls 2>&1", "hoist node inspect w1"] {
        assert!(lab.root(line).stdout.contains("prolog exited with code 3: broken"), "{line}");
    }
    assert_eq!(lab.ann("grep w1 /home/data/log-1").stdout, "prolog-w1 ann\nepilog-w1 ann\n");

    lab.root("rm /home/data/fail-*; scontrol update NodeName=w1 State=RESUME").ok();
    wait_for_state(&lab, 1, "COMPLETED");
    assert_eq!(lab.ann("cat runs").stdout, "ran\n");

    // The only GPU left waits for an epilog, which a restart interrupts.
    lab.root("touch /home/data/hold-epilog-w1; hoist gpu drain --node w1 lab.example/gpu=0").ok();
    assert!(wait_until(|| lab.root("hoist node inspect w1").stdout.contains("SetAside")));
    lab.ann("for line in 'exit 7' 'touch began; sleep 600'; do sbatch -p kept -w w1 --gpus=1 --no-requeue --wrap \"$line\"; done").ok();
    lab.wait_for("cat /home/data/log-2", "prolog-w1 ann 1\nepilog-w1 ann 1 7\n");
    lab.site.shell("hoist lab stop w1; hoist lab start w1").ok();
    lab.wait_for("grep -c epilog /home/data/log-2", "2\n");
    wait_for_state(&lab, 3, "PENDING");
    lab.root("rm /home/data/hold-*").ok();
    wait_for_state(&lab, 2, "FAILED");

    lab.wait_for("cat began /home/data/log-3 2>&1", "prolog-w1 ann 1\n");
    lab.site.shell("hoist lab kill w1; touch /home/data/fail-epilog-w1; hoist lab start w1").ok();
    wait_for_state(&lab, 3, "NODE_FAIL");
    lab.wait_for("sinfo -hR -o %E", "epilog exited with code 3: broken\n");

    // A health check takes the place of that fault, and leaves an admin's drain alone.
    let checked = "s|name: kept,|& health_check: sh /home/data/run check, health_check_interval_seconds: 1,|";
    lab.root("touch /home/data/fail-check-w1; scontrol update NodeName=w1 State=DRAIN Reason=fan").ok();
    lab.site.shell(&format!("sed -i '{checked}' rules.yaml; hoist -c lab-m1 queue rules rules.yaml")).ok();
    lab.wait_for("sinfo -hR -o %E", "fan; health check exited with code 3: broken\n");
    lab.root("rm /home/data/fail-*").ok();
    lab.wait_for("sinfo -hR -o %E", "fan\n");

    // The job's time is up before that of its prolog.
    let hanging = "partitions: [{ name: stuck, prolog: sleep 600, script_timeout_seconds: 5 }]";
    lab.root(&format!("echo '{hanging}' >stuck.yaml; hoist queue rules stuck.yaml")).ok();
    lab.root("hoist job submit --time 3s busybox true").ok();
    assert!(wait_until(|| lab.root("sinfo -hR -o %E").stdout.contains("prolog timed out after 5 s")));
    assert!(wait_until(|| lab.root("squeue -h -o %T").stdout == "PENDING\n"));
}

#[test]
fn jobs_wait_for_lost_homes_and_get_notice_before_they_give_way() {
    let lab = GpuLab::new("  - { name: urgent, node_files: true, preempt: true }\n");

    lab.ann("mkdir gone; cd gone; sbatch -H -w w1 --wrap true; cd; rmdir gone; scontrol release 1").ok();
    lab.ann("HOME=/home/nowhere sbatch -W -w w1 --wrap true").ok();
    lab.wait_for("squeue -h", "");
    lab.wait_for(NODES, ALL_IDLE);

    lab.site.shell("hoist lab kill w1; unshare -m sh -ec 'mount -t tmpfs none /home; hoist lab start w1'").ok();
    lab.ann("sbatch -w w1 --no-requeue -o back --wrap pwd").ok();
    lab.wait_for("sinfo -hR -o '%N %E'", "w1 home directory /home/ann is missing\n");
    wait_for_state(&lab, 3, "PENDING");
    lab.site.shell("nsenter -m -t $(cat $HOIST_RUN_ROOT/lab/lab/w1/hoist.pid) umount /home").ok();
    lab.wait_for("cat back", "/home/ann\n");

    // SIGTERM would end the script before it has saved.
    lab.write("train.sh", "#!/bin/sh\ntrap 'sleep 1; echo saved; exit' USR1\necho began; sleep 600 & wait\n");
    lab.ann("sbatch -p urgent -w w1 --gpus=2 -t 60 --signal=B:USR1@60 --open-mode=append -o train train.sh").ok();
    lab.wait_for("cat train", "began\n");

    let stopped = |cause: &str| format!("began\nhoist-batch: *** JOB 4 ON w1 STOPPED DUE TO {cause} ***\nsaved\n");
    lab.root("hoist job run --partition urgent --priority 5 --gpus 2 --constraint node.hostname==w1 busybox true").ok();
    lab.wait_for("cat train", &(stopped("PREEMPTION") + "began\n"));

    lab.root("hoist node update --availability drain w1").ok();
    lab.wait_for("cat train", &(stopped("PREEMPTION") + &stopped("JOB REQUEUE")));
    wait_for_state(&lab, 4, "PENDING");
}
