//! Detects, assigns and measures the GPUs of a machine with NVIDIA's driver. Run it there with
//! `cargo test --test host nvidia -- --ignored`.

use crate::support::{self, TestHost};

/// Returns the GPUs that `nvidia-smi` lists, as `GPU-…`.
fn gpus() -> Vec<String> {
    let listed =
        support::run(std::process::Command::new("nvidia-smi").args(["--query-gpu=uuid", "--format=csv,noheader"]));
    listed.ok().lines().map(str::to_owned).collect()
}

#[test]
#[ignore = "needs an NVIDIA GPU"]
fn gpu_is_assigned_to_one_container_with_driver_files() {
    let gpus = gpus();
    let host = TestHost::new();
    host.busybox();
    let names = host.hoist(&["device", "ls", "--format", "{{.Kind}} {{.ID}}"]).ok();
    for uuid in &gpus {
        assert!(names.contains(&format!("nvidia.com/gpu {uuid}")), "{uuid} is not in\n{names}");
    }
    host.hoist(&[
        "run",
        "-d",
        "--name",
        "holder",
        "--gpus",
        &format!("device={}", gpus[0]),
        "busybox",
        "sleep",
        "1000",
    ])
    .ok();
    let alone = "count=all,options=share=exclusive";
    let told = host.hoist(&["run", "--rm", "--gpus", alone, "busybox", "true"]).fails(125);
    assert!(told.contains("held by holder"), "{told}");
    let seen = host
        .hoist(&["exec", "holder", "sh", "-c", "ls /dev; find / -name 'libcuda.so.1'; ls /usr/bin/nvidia-smi"])
        .ok();
    assert!(
        seen.contains("nvidiactl") && seen.contains("libcuda.so.1") && seen.contains("/usr/bin/nvidia-smi"),
        "{seen}"
    );
    let nodes = seen.lines().filter(|name| name.strip_prefix("nvidia").is_some_and(|rest| rest.parse::<u32>().is_ok()));
    assert_eq!(nodes.count(), 1, "{seen}");
    // Mount the host's libraries: nvidia-smi needs a C library, which busybox does not have.
    let libc = ["-v", "/lib:/lib:ro", "-v", "/lib64:/lib64:ro"];
    host.hoist(&["rm", "-f", "holder"]).ok();
    let one = format!("device={}", gpus[0]);
    let flags = [&["run", "--rm", "--gpus", &one], &libc[..], &["busybox", "/usr/bin/nvidia-smi", "-L"]].concat();
    let listed = host.hoist(&flags).ok();
    assert!(
        listed.contains(&gpus[0]) && listed.lines().filter(|line| line.starts_with("GPU ")).count() == 1,
        "{listed}"
    );
}
