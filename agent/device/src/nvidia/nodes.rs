//! Device nodes of NVIDIA's driver that do not belong to a single GPU, and those that a GPU needs for graphics.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::fs::{CWD, FileType, Mode, makedev, mknodat};

use super::files::WSL_NODE;
use crate::cdi::DeviceNode;

const UVM_NODE: &str = "/dev/nvidia-uvm";
/// Maximum time for a program that loads modules. One that takes longer is waiting for a driver that does not answer.
const MODPROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the nodes for every container with a GPU.
pub(super) fn shared(display: bool) -> Vec<DeviceNode> {
    let mut paths = vec![WSL_NODE, "/dev/nvidiactl", UVM_NODE, "/dev/nvidia-uvm-tools"];
    if display {
        paths.push("/dev/nvidia-modeset");
    }
    paths.into_iter().filter(|path| Path::new(path).exists()).map(DeviceNode::at).collect()
}

/// Returns the nodes that a GPU needs for graphics.
pub(crate) fn display(sys: &Path, pci: &str) -> Vec<DeviceNode> {
    let entries = std::fs::read_dir(sys.join("bus/pci/devices").join(pci).join("drm")).into_iter().flatten().flatten();
    let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    let mut names: Vec<String> = names.filter(|name| name.starts_with("card") || name.starts_with("renderD")).collect();
    names.sort();
    names.into_iter().map(|name| DeviceNode::at(format!("/dev/dri/{name}"))).collect()
}

/// Creates the node that CUDA needs. After a boot it is missing until something requests it, as the driver's library
/// only loads the main module.
///
/// # Errors
/// If the node cannot be created; the message names the step that failed.
pub(crate) fn create_uvm_node() -> Result<(), String> {
    let is_there = || Path::new(UVM_NODE).exists() || Path::new(WSL_NODE).exists();
    if is_there() {
        return Ok(());
    }
    // NVIDIA's own program loads the module and creates the nodes, with the permissions from the driver's settings.
    run("nvidia-modprobe", &["-u", "-c", "0"]);
    if is_there() {
        return Ok(());
    }
    if major().is_none() {
        run("modprobe", &["nvidia-uvm"]);
    }
    let Some(major) = major() else {
        return Err(format!(
            "{UVM_NODE}, which CUDA needs, is missing, and the module nvidia-uvm cannot be loaded: see \"dmesg\""
        ));
    };
    for (path, minor) in [(UVM_NODE, 0), ("/dev/nvidia-uvm-tools", 1)] {
        let mode = Mode::from_raw_mode(0o666);
        match mknodat(CWD, path, FileType::CharacterDevice, mode, makedev(major, minor)) {
            Ok(()) | Err(rustix::io::Errno::EXIST) => {}
            Err(error) => return Err(format!("cannot create {path}, which CUDA needs: {error}")),
        }
        // The daemon's umask has removed some permissions.
        let _ = rustix::fs::chmod(path, mode);
    }
    Ok(())
}

/// Returns the major number that the kernel has assigned to the module.
fn major() -> Option<u32> {
    let text = std::fs::read_to_string("/proc/devices").ok()?;
    text.lines().find_map(|line| line.trim().strip_suffix(" nvidia-uvm")?.trim().parse().ok())
}

fn run(program: &str, arguments: &[&str]) {
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let Ok(mut child) = command.spawn() else { return };
    let end = Instant::now() + MODPROBE_TIMEOUT;
    while matches!(child.try_wait(), Ok(None)) {
        if Instant::now() > end {
            tracing::warn!(program, "the program did not exit within {} seconds", MODPROBE_TIMEOUT.as_secs());
            let _ = child.kill();
            // A process that hangs in the kernel only ends once the kernel call returns.
            std::thread::spawn(move || child.wait());
            return;
        }
        std::thread::sleep(Duration::from_millis(10));
    }
}
