//! The rules that an administrator sets hold for every way of submitting a job.

use super::GpuLab;

#[test]
fn only_the_queue_gives_gpus_to_a_job() {
    let lab = GpuLab::new("users: { '*': { devices: 1 } }\n");
    let count = "busybox sh -c 'ls /dev | grep -c ^lab; true'";
    assert_eq!(lab.ann(&format!("hoist job run --gpus 1 {count}")).ok(), "1\n");
    for variable in ["NVIDIA_VISIBLE_DEVICES=all", "CUDA_VISIBLE_DEVICES=0,1", "DOCKER_RESOURCE_GPU=0,1"] {
        assert_eq!(lab.ann(&format!("hoist job run -e {variable} {count}")).ok(), "0\n", "{variable}");
    }
    for flags in
        ["--gpus 2", "--gpus all", "--device lab.example/gpu=all", "--layout whole-nodes", "--gpus 1 --tasks 2"]
    {
        let refused = lab.ann(&format!("hoist job run {flags} {count}"));
        assert!(refused.code != 0 && refused.stdout.is_empty(), "{flags}: {refused:?}");
    }
    // Root can ask for more options, but not for more than the allocation.
    let refused = lab.root("hoist job run --device $PWD/gpu0 busybox true");
    assert!(refused.code != 0 && refused.stderr.contains("the queue hands out this device"), "{refused:?}");

    // A second job waits for the quota, although there are free GPUs.
    let submit = "sbatch --parsable --gpus=1 --wrap 'sleep 600'";
    let first = lab.ann(submit).ok();
    lab.user("ann", "w1", submit).ok();
    lab.wait_for("squeue -h -t PD -o %r", "AssociationResourceLimit\n");
    lab.ann(&format!("scancel {first}")).ok();
    lab.wait_for("squeue -h -o %T", "RUNNING\n");
}

#[test]
fn projects_have_members_and_priorities_need_the_right() {
    let lab = GpuLab::new(
        "max_priority: 0\nusers: { bob: { max_priority: 5 } }\nprojects: { vision: { members: [ann] }, nlp: { members: [bob] } }\n",
    );
    assert_eq!(lab.ann("sbatch --hold --wrap true >/dev/null; squeue -h -o %a").ok(), "vision\n");
    assert!(lab.ann("sbatch -A nlp --wrap true").stderr.contains("user ann is not a member of project \"nlp\""));
    assert!(lab.ann("sbatch -A visoin --wrap true").stderr.contains("available projects: vision"));
    for line in [
        "hoist job update --project nlp 1",
        "sbatch --nice=-1 --wrap true",
        "hoist job update --priority 1 1",
        "hoist job submit --cron @daily --name report --priority 1 busybox true",
    ] {
        assert_ne!(lab.ann(line).code, 0, "{line}");
    }
    assert_eq!(lab.ann("squeue -h -o '%i %a'").ok(), "1 vision\n");
    lab.user("bob", "w1", "hoist job submit --priority 5 busybox true").ok();
}

#[test]
fn a_partition_gives_default_memory_and_cpus() {
    let lab = GpuLab::new(
        "  - { name: sized, image: busybox, memory_per_cpu: 64m, memory_per_gpu: 100m, cpus_per_gpu: 1 }\n",
    );
    let sizes =
        |flags: &str| lab.sbatch(&format!("-p sized {flags}"), "echo $SLURM_MEM_PER_NODE $SLURM_CPUS_ON_NODE").ok();
    assert_eq!(sizes("-c2"), "128 2\n");
    assert_eq!(sizes("--gres=gpu:2"), "200 2\n");
    assert_eq!(sizes("--gres=gpu:2 --mem-per-gpu=30M"), "60 2\n");
}

#[test]
fn an_admin_drains_a_node_or_a_gpu_without_killing_its_job() {
    let lab = GpuLab::new("admins: [bob]\n");
    lab.ann("sbatch -w w1 --gpus=2 --wrap 'until [ -e go ]; do sleep 0.1; done'").ok();
    lab.wait_for("squeue -h -o %T", "RUNNING\n");
    let drain = "scontrol update NodeName=w1 State=DRAIN Reason=fan";
    assert_ne!(lab.ann(drain).code, 0);
    assert_ne!(lab.ann("hoist gpu drain --node m1 lab.example/gpu=0").code, 0);
    lab.user("bob", "m1", &format!("{drain}; hoist gpu drain --node w1 lab.example/gpu=0")).ok();
    assert_eq!(lab.ann("sinfo -h -p shell -n w1 -o %T").ok(), "draining\n");
    lab.ann("sbatch -w w1 --gpus=1 --wrap true; sbatch -w w1 --gpus=2 --wrap true; touch go").ok();
    let states = "sacct -XnP -S 2020-01-01 --format=State";
    lab.wait_for(states, "COMPLETED\nPENDING\nPENDING\n");
    assert_eq!(lab.ann("hoist job show 1 --format '{{.Attempts}}'").ok(), "1\n");
    lab.user("bob", "m1", "scontrol update NodeName=w1 State=RESUME").ok();
    lab.wait_for(states, "COMPLETED\nCOMPLETED\nPENDING\n");
    lab.user("bob", "m1", "hoist gpu return --node w1 lab.example/gpu=0").ok();
    lab.wait_for(states, "COMPLETED\nCOMPLETED\nCOMPLETED\n");
}
