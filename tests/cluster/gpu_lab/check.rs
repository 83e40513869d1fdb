//! `hoist gpu check`, and real programs beside a routed service, compared with Slurm.

use std::fs;

use serde_json::{Value, json};

use super::{GpuLab, sorted};
use crate::support::{CommandOutput, site::TestSite, slurm::TestSlurm, wait_until};

const SERVICE: &str = "name: shop
services:
  web: { image: hoist/hello, deploy: { mode: global }, ports: ['8080:80'], x-hoist-route: shop.localhost }
";
/// Like NVIDIA's, the stand-in needs parts of the C library that Hoist does not.
const BUILD_DRIVER: &str = "cc -shared -fPIC -o libcuda.so.1 libcuda.c -Wl,--no-as-needed -l:librt.so.1 -l:libdl.so.2";

/// Starts `m1` and `w1` without images or rules. Both have the GPUs of [`describe_gpus`].
fn lab_with_cuda() -> GpuLab {
    let lab = GpuLab { site: TestSite::new() };
    let work = lab.site.path().join("work");
    fs::write(work.join("libcuda.c"), include_str!("../../clients/libcuda.c")).unwrap();
    fs::write(work.join("daemon.json"), json!({ "cdi-spec-dirs": [work.join("cdi")] }).to_string()).unwrap();
    lab.site.shell(&format!("{BUILD_DRIVER}; mkdir cdi; for n in 0 1 2 3; do mknod -m 666 gpu$n c 60 $n; done")).ok();
    describe_gpus(&lab, [""; 4]);

    lab.site.shell("hoist lab up --managers 1 --workers 1 --daemon-config daemon.json").ok();
    assert!(wait_until(|| lab.root("sinfo -h -o '%D %t %G'").stdout == "2 idle gpu:4\n"));
    lab
}

/// Writes a CDI specification of four GPUs, with which the stand-in driver has these faults.
fn describe_gpus(lab: &GpuLab, faults: [&str; 4]) {
    let work = lab.site.path().join("work");
    let devices = faults.iter().enumerate().flat_map(|(index, fault)| {
        let node = json!({ "path": format!("/dev/nvidia{index}"), "hostPath": work.join(format!("gpu{index}")) });
        let edits = json!({ "deviceNodes": [node], "env": [format!("FAULT={fault}")] });
        [index.to_string(), format!("GPU-{index:032x}")].map(|name| json!({ "name": name, "containerEdits": edits }))
    });

    let library = json!({
        "hostPath": work.join("libcuda.so.1"), "containerPath": "/opt/driver/libcuda.so.1", "options": ["ro", "rbind"],
    });
    let spec = json!({
        "cdiVersion": "0.5.0", "kind": "nvidia.com/gpu", "devices": devices.collect::<Vec<_>>(),
        "containerEdits": { "mounts": [library] },
    });
    fs::write(work.join("nvidia.json"), spec.to_string()).unwrap();
    fs::rename(work.join("nvidia.json"), work.join("cdi/nvidia.json")).unwrap();
}

/// Asserts a check's exit code, and that its table has these texts, apart from the padding.
#[track_caller]
fn assert_report(report: &CommandOutput, code: i32, expected: &[&str]) {
    let table = report.stdout.split_whitespace().collect::<Vec<_>>().join(" ");
    let missing: Vec<_> = expected.iter().filter(|text| !table.contains(**text)).collect();
    assert_eq!((report.code, missing), (code, Vec::new()), "\n{}{}", report.stdout, report.stderr);
}

fn start_routed_service(lab: &GpuLab) {
    fs::write(lab.site.path().join("work/compose.yaml"), SERVICE).unwrap();
    lab.root("hoist up -d --wait").ok();
    assert!(wait_until(|| lab.root("curl -fsS -H 'Host: shop.localhost' http://127.0.0.1").code == 0));
}

#[test]
fn gpu_check_passes_a_sound_cluster_and_names_each_fault() {
    let lab = lab_with_cuda();
    start_routed_service(&lab);

    let sound = [
        "m1 devices no GPU passed device nodes: 0 given, 4 hidden and denied",
        "w1 devices nvidia.com/gpu=0,nvidia.com/gpu=1 passed device nodes: 2 given, 2 hidden and denied",
        "w1 driver nvidia.com/gpu=3 passed CUDA 12.4",
        "w1 network partition default passed",
    ];
    assert_report(&lab.root("hoist gpu check"), 0, &sound);

    describe_gpus(&lab, ["error", "corrupt", "crash", "hang"]);
    let set_rules = |rules: &str| lab.root(&format!("echo '{rules}' >r; hoist queue rules r")).ok();
    set_rules("{users: {root: {devices: 1}}, partitions: [{name: all, environment: {NCCL_SOCKET_IFNAME: hst}}]}");
    let faulty = [
        "gpu=0 failed cuInit returned CUDA_ERROR_SYSTEM_DRIVER_MISMATCH (803)",
        "gpu=1 failed the memory that was copied to the GPU came back changed at byte 7",
        "gpu=2 failed the driver crashed in cuCtxCreate_v2",
        "m1 devices nvidia.com/gpu=0,nvidia.com/gpu=1 passed",
        "gpu=3 failed the driver hangs in cuInit",
        "m1 network partition all failed cannot reach w1: NCCL uses its hst-",
    ];
    assert_report(&lab.root("hoist gpu check --timeout 15s"), 1, &faulty);

    set_rules("partitions: [{name: all, preemptible: false}]");
    lab.root(&format!("echo >libcuda.c; {BUILD_DRIVER}; scontrol update NodeName=w1 State=DRAIN Reason=fan")).ok();
    let unchecked =
        ["gpu=0 not checked the driver's library has no function cuInit", "not checked the node is drained"];
    assert_report(&lab.root("hoist gpu check"), 2, &unchecked);

    lab.root("hoist job submit --name busy --gpus 4 --cpus 0.25 --grace 1s hoist/hello").ok();
    assert!(wait_until(|| lab.root("squeue -h -o %T").stdout == "RUNNING\n"));
    let busy = lab.root("hoist gpu check --node m1 --timeout 1s --format json | grep gpu=3").ok();
    assert_eq!(serde_json::from_str::<Value>(&busy).unwrap()["Result"], "not checked");

    let interrupt =
        "hoist gpu check & until squeue -h -o %j | grep -q gpu-check; do sleep 0.1; done; kill -INT $!; wait $!";
    assert_report(&lab.root(interrupt), 130, &["gpu=0 not checked the check was interrupted"]);
    assert_eq!(lab.root("hoist job ls -a --format '{{.Name}}'").ok(), "busy\n");
}

#[test]
fn mpi_avoids_bridges_of_any_name_and_those_of_a_later_service() {
    let lab = GpuLab::new("");
    let bridge = "ip link add guests up type bridge; ip addr add 192.168.122.1/24 dev guests";
    lab.site.shell(&format!("for node in m1 w1; do hoist lab exec $node -- sh -ec '{bridge}'; done")).ok();
    lab.write("sum.c", include_str!("../../clients/sum.c"));
    lab.write(
        "job.sh",
        "#!/bin/sh -e
         touch started; until [ -e go ]; do sleep 0.1; done
         srun ./open; mpirun.openmpi ./open; SKIP_FINALIZE=1 mpirun.mpich ./mpich
         env $(cat choice) srun ./open
         NCCL_SOCKET_IFNAME=own srun printenv NCCL_SOCKET_IFNAME",
    );
    lab.write("choice", "OMPI_MCA_btl_tcp_if_include=10.213.0.0/24");

    lab.ann("mpicc.openmpi -o open sum.c; mpicc.mpich -o mpich sum.c; sbatch -N2 -n2 -t2 -o job.out job.sh").ok();
    lab.wait_for("ls started", "started\n");
    start_routed_service(&lab);
    let output = lab.ann("touch go; hoist job wait 1 >&2 || true; cat job.out").ok();
    assert_eq!(output, "2 tasks, 1 here, sum 1\n".repeat(4) + "own\nown\n");

    // MPICH is left out: UCX looks for interfaces in `/sys`, which a lab's machines share with their host.
    lab.site.shell("hoist lab exec w1 -- sh -ec 'ip link set eth0 down; ip link set eth0 name lan0 up'").ok();
    let output = lab.sbatch("-N2 -n2 -t2", "mpirun.openmpi ./open; srun printenv NCCL_SOCKET_IFNAME | sort").ok();
    assert_eq!(output, "2 tasks, 1 here, sum 1\n=eth0\n=lan0\n");

    let plain = "hoist job run --tasks 2 --gpus 2 --network host -e GLOO_SOCKET_IFNAME=own busybox \
        sh -c 'echo $NCCL_SOCKET_IFNAME $GLOO_SOCKET_IFNAME' | cut -d' ' -f2-";
    assert_eq!(sorted(&lab.root(plain).ok()), ["=eth0 own", "=lan0 own"]);
}

/// Runs a line of `ann` under Hoist or under Slurm.
type Shell<'a> = &'a dyn Fn(&str) -> CommandOutput;

const AWAIT_JOBS: &str = "while squeue -h | grep -q .; do sleep 0.3; done";

/// Runs a script to its end and returns its standard output.
fn job_output(shell: Shell<'_>, flags: &str, script: &str) -> CommandOutput {
    let submit = format!("PYTHONPATH=/home/clients/lightning sbatch -t3 -o out -e err {flags} --wrap '{script}'");
    shell(&format!("rm -f out; {submit} >&2; {AWAIT_JOBS}; cat out; cat err >&2"))
}

/// Returns the result of a training with submitit, which the command `urgent` preempts.
fn preempted_training(shell: Shell<'_>, urgent: &str) -> String {
    let script = format!(
        "rm -rf runs halfway; job=$(/home/clients/bin/python preempted.py)
         until [ -e halfway ]; do sleep 0.1; done; {urgent} >&2; {AWAIT_JOBS}
         /home/clients/bin/python preempted.py $job"
    );
    shell(&script).ok()
}

#[test]
fn lightning_submitit_and_open_mpi_give_slurms_results_beside_a_routed_service() {
    let lab = GpuLab::new("");
    lab.root("sed -i 's/name: shell,/& preempt: true,/' rules.yaml; hoist queue rules rules.yaml").ok();
    start_routed_service(&lab);
    lab.write("fabric_fit.py", include_str!("../../clients/fabric_fit.py"));
    lab.write("preempted.py", include_str!("../../clients/preempted.py"));
    lab.write("sum.c", include_str!("../../clients/sum.c"));
    lab.ann("mpicc.openmpi -o sum sum.c").ok();

    let real = TestSlurm::start(&lab.site);
    let slurm: Shell<'_> = &|line| real.user("ann", line);
    let hoist: Shell<'_> = &|line| lab.ann(line);

    let fitted = "ranks [0, 1] of 2, slope 3.00\n";
    for (shells, flags, script, expected) in [
        (&[slurm, hoist][..], "--gres=gpu:2", "/usr/bin/python3 fabric_fit.py 1", fitted),
        (&[slurm, hoist], "-n2", "srun --mpi=pmix ./sum", "2 tasks, 2 here, sum 1\n"),
        // This Slurm has only one node.
        (&[hoist], "-N2 --ntasks-per-node=1", "srun /usr/bin/python3 fabric_fit.py 2", fitted),
    ] {
        for (index, shell) in shells.iter().enumerate() {
            let output = job_output(shell, flags, script);
            assert_eq!(output.stdout, expected, "run {index} of {script}: {}", output.stderr);
        }
    }

    let resumed = "10 ['training from epoch 0', 'training from epoch 5']\n";
    let urgent = "hoist job submit --priority 5 --gpus 2 --constraint node.hostname==m1 busybox true";
    assert_eq!(preempted_training(slurm, "sbatch -p urgent --gres=gpu:2 --wrap true"), resumed);
    assert_eq!(preempted_training(hoist, urgent), resumed);
}
