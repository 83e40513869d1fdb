//! Quotas count what a job keeps from others, and idle GPUs are lent.

use super::GpuLab;

#[test]
fn blocked_gpus_count_in_quotas_and_idle_ones_are_lent() {
    let lab = GpuLab::new("users: { ann: { devices: 1, memory: 1t, device_hours: 10 }, bob: { cpus: 1 } }\n");
    for flags in ["--exclusive --gpus=1", "--mem=1G --mem=0", "--gpus=1 --time=11:00:00"] {
        let refused = lab.ann(&format!("sbatch {flags} --wrap true"));
        assert!(refused.stderr.contains("exceeds the quota of user ann"), "{flags}: {refused:?}");
    }
    let refused = lab.user("bob", "m1", "sbatch -c2 --wrap true");
    assert!(refused.stderr.contains("exceeds the quota of user bob: 1 CPUs"), "{refused:?}");

    // She borrows both nodes.
    lab.ann("sbatch --qos=preemptible -w m1 --exclusive --gpus=1 --wrap 'sleep 600'").ok();
    lab.ann("sbatch --preemptible -w w1 --mem=0 --gpus=1 --wrap 'sleep 600'").ok();
    lab.wait_for("hoist gpu ls --format '{{.State}}' | sort | xargs", "blocked blocked held held\n");
    lab.wait_for("hoist job ls | grep -c 'on loan'", "2\n");
    // A node's state follows its CPUs, which `--mem=0` does not take.
    assert_eq!(lab.ann("sinfo -hN -p shell -o '%N %t'").ok(), "m1 alloc\nw1 mix\n");

    // One loan gives way, although the partition does not preempt, and returns afterwards.
    assert_eq!(lab.user("bob", "w1", "srun -w m1 --gpus=2 echo mine").ok(), "mine\n");
    lab.wait_for("squeue -h -o %T", "RUNNING\nRUNNING\n");

    let budgets = lab.user("ann", "w1", "hoist usage --budgets --format csv").ok();
    assert!(budgets.contains("\nuser,ann,10.000,0.000,0.000,10.000,"), "{budgets}");
    assert_eq!(lab.user("bob", "m1", "hoist usage --budgets --format json").ok(), "");
}
