//! Real distributed programs and workflow tools, on two nodes.

use super::{GpuLab, sorted};

const FOUR_TASKS: &str = "--nodes=2 --ntasks-per-node=2 --time=1";
const SUM_OF_FOUR: &str = "4 tasks, 2 here, sum 6\n";

fn lab_with_mpi_program(compiler: &str) -> GpuLab {
    let lab = GpuLab::new("");
    lab.write("sum.c", include_str!("../../clients/sum.c"));
    lab.ann(&format!("{compiler} -o sum sum.c")).ok();
    lab
}

#[test]
fn mpich_runs_under_srun_and_mpirun() {
    let lab = lab_with_mpi_program("mpicc.mpich");
    // Debian's MPICH often hangs in `MPI_Finalize` over TCP, under any launcher, so that is only called on one node.
    for launcher in ["srun --mpi=pmi2", "srun", "mpirun.mpich"] {
        assert_eq!(
            lab.sbatch(FOUR_TASKS, &format!("SKIP_FINALIZE=1 {launcher} ./sum")).ok(),
            SUM_OF_FOUR,
            "{launcher}"
        );
    }
    assert_eq!(lab.ann("srun --mpi=pmi2 --nodes=1 --ntasks=2 --time=1 ./sum").ok(), "2 tasks, 2 here, sum 1\n");
    assert_ne!(lab.sbatch(FOUR_TASKS, "srun --mpi=pmi2 ./sum abort").code, 0);
}

#[test]
fn open_mpi_runs_under_srun_and_mpirun() {
    let lab = lab_with_mpi_program("mpicc.openmpi");
    for launcher in ["srun --mpi=pmix", "srun", "mpirun.openmpi"] {
        assert_eq!(lab.sbatch(FOUR_TASKS, &format!("{launcher} ./sum")).ok(), SUM_OF_FOUR, "{launcher}");
    }
    assert_ne!(lab.sbatch(FOUR_TASKS, "srun --mpi=pmix ./sum abort").code, 0);
}

#[test]
fn torchrun_trains_on_two_nodes_with_a_c10d_rendezvous() {
    let lab = GpuLab::new("");
    lab.write("fit.py", include_str!("../../clients/fit.py"));
    let script = "head=$(scontrol show hostnames \"$SLURM_JOB_NODELIST\" | head -n1)
        srun /usr/bin/python3 -m torch.distributed.run --nnodes 2 --nproc_per_node 1 --log_dir logs -r 1 -t 1 \\
            --rdzv_id $SLURM_JOB_ID --rdzv_backend c10d --rdzv_endpoint $head:29500 fit.py";
    let output = lab.sbatch("--nodes=2 --gpus-per-node=1", script).ok();
    let results: String =
        output.lines().filter_map(|line| Some(format!("{}\n", line.split_once("fit: ")?.1))).collect();
    assert_eq!(sorted(&results), ["ann on m1, 2 ranks, slope 3.00", "ann on w1, 2 ranks, slope 3.00"], "{output}");
}

#[test]
fn dask_workers_on_two_nodes_exchange_their_data() {
    let lab = GpuLab::new("");
    lab.write("workers.py", include_str!("../../clients/workers.py"));
    assert_eq!(lab.ann("/home/clients/bin/python workers.py").ok(), "['m1', 'w1'] 499500\n");
    lab.wait_for("squeue -h", "");
}

#[test]
fn snakemake_runs_as_a_job_that_submits_its_steps() {
    let lab = GpuLab::new("");
    lab.write("Snakefile", include_str!("../../clients/Snakefile"));
    // By default, it waits 40 seconds before its first status check.
    let script = "/home/clients/bin/python -m snakemake --executor slurm --jobs 2 --retries 1 \\
        --slurm-init-seconds-before-status-checks 1 --seconds-between-status-checks 1 \\
        --default-resources slurm_extra=\"'--nodelist=m1'\"";
    lab.sbatch("--nodelist=w1", script).ok();
    assert_eq!(lab.ann("cat report.txt").ok(), "sum: 14\n");
    // Without -S, the jobs that ended before midnight would be missing.
    let jobs = lab.ann("sacct -XnP -S 2020-01-01 --format=User,State,NodeList").ok();
    assert_eq!(jobs, "ann|COMPLETED|w1\nann|FAILED|m1\nann|COMPLETED|m1\nann|COMPLETED|m1\n");
}

#[test]
fn the_containers_of_a_private_network_find_each_other_by_host_name() {
    let lab = GpuLab::new("");
    lab.write(
        "task.sh",
        "mkdir /tmp/www; echo page $SLURM_PROCID >/tmp/www/index.html; httpd -p 8000 -h /tmp/www
         hostname >name.$SLURM_PROCID; until [ -s name.0 ] && [ -s name.1 ]; do sleep 0.1; done
         wget -qO got.$SLURM_PROCID http://$(cat name.$((1 - SLURM_PROCID))):8000/
         until [ -s got.0 ] && [ -s got.1 ]; do sleep 0.1; done",
    );
    let script =
        "srun sh -e task.sh && cat got.0 got.1 && scontrol show hostnames | cmp - $(cat name.? >names; echo names)";
    assert_eq!(lab.sbatch("-p boxed --nodes=2 --exclusive --time=1", script).ok(), "page 1\npage 0\n");
}

#[test]
fn a_jobs_first_command_finds_a_task_that_starts_late() {
    let lab = GpuLab::new("");
    // Only m1 has the image, so the task on w1 starts seconds later.
    lab.site.shell("hoist lab slow m1 --rate 500k").ok();
    lab.write(
        "task.sh",
        "for name in job-1-n1 job-1-n2 $MASTER_ADDR; do nslookup -type=a $name. | grep -c ^Name:; done
         touch asked.$RANK; until [ -e asked.0 ] && [ -e asked.1 ]; do sleep 0.1; done",
    );

    let found =
        lab.ann("hoist job run --partition boxed --tasks 2 --gpus 2 -v $HOME:/work -w /work busybox sh task.sh");

    assert_eq!(sorted(&found.ok()), ["0: 1", "0: 1", "0: 1", "1: 1", "1: 1", "1: 1"]);
}

#[test]
fn srun_reaches_the_other_node_on_a_network_that_the_script_names() {
    let lab = GpuLab::new("");
    lab.root("hoist network create -d overlay --attachable wide").ok();
    lab.write("job.sh", "#!/bin/sh\n#HOIST --network wide\nsrun hostname\n");

    let names =
        lab.root("cd /home/ann; sbatch -W -p boxed -N2 --exclusive -t1 -o job.out job.sh >&2; cat job.out").ok();

    assert_eq!(sorted(&names), ["job-1-n1", "job-1-n2"]);
}
