//! Checks the kernel, and the settings of other programs on this machine, by reading its files.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use hoist_toolbox::kernel;

use super::CheckFinding;

/// The cgroup controllers that are required for containers' limits.
const REQUIRED_CONTROLLERS: [&str; 5] = ["cpu", "cpuset", "io", "memory", "pids"];
/// Sockets of other container engines.
const OTHER_ENGINE_SOCKETS: [(&str, &str); 3] = [
    ("Docker", "run/docker.sock"),
    ("Podman", "run/podman/podman.sock"),
    ("Kubernetes' containerd", "run/k3s/containerd/containerd.sock"),
];

/// A machine, identified by the root of its file system.
pub(super) struct HostChecker {
    root: PathBuf,
    release: String,
}

impl HostChecker {
    pub(super) fn here() -> Self {
        Self { root: "/".into(), release: kernel::release() }
    }

    fn read(&self, path: &str) -> String {
        fs_err::read_to_string(self.root.join(path)).unwrap_or_default()
    }

    pub(super) fn kernel(&self) -> CheckFinding {
        if let Some(why) = kernel::too_old(&self.release) {
            return CheckFinding::problem("kernel", why, "install a newer kernel, such as the distribution's backport");
        }
        let modules = format!("lib/modules/{}/kernel/fs/overlayfs", self.release);
        let has_overlay = self.read("proc/filesystems").lines().any(|line| line.ends_with("\toverlay"))
            || self.root.join(modules).is_dir();
        if !has_overlay {
            return CheckFinding::problem(
                "kernel",
                "the overlay file system and its module are missing, so images cannot be used",
                "reboot if the kernel has been upgraded since the last start; otherwise install all kernel modules",
            );
        }
        CheckFinding::good("kernel", format!("Linux {}", self.release))
    }

    pub(super) fn cgroups(&self) -> CheckFinding {
        const CGROUPS_CHECK_NAME: &str = "cgroups";
        let there = self.read("sys/fs/cgroup/cgroup.controllers");
        if there.is_empty() {
            return CheckFinding::note(
                CGROUPS_CHECK_NAME,
                "version 1, which Hoist supports but current distributions no longer do",
            );
        }
        let missing: Vec<&str> = REQUIRED_CONTROLLERS
            .into_iter()
            .filter(|name| !there.split_whitespace().any(|there| there == *name))
            .collect();
        match missing.as_slice() {
            [] => CheckFinding::good(CGROUPS_CHECK_NAME, "version 2, with all controllers"),
            ["memory"] => CheckFinding::problem(
                CGROUPS_CHECK_NAME,
                "the memory controller is disabled, so containers' memory limits have no effect",
                "add cgroup_enable=memory to the kernel command line and reboot",
            ),
            missing => CheckFinding::problem(
                CGROUPS_CHECK_NAME,
                format!("the kernel has no controllers for {}, so these limits have no effect", missing.join(", ")),
                "use a kernel with these controllers",
            ),
        }
    }

    /// Checks packet forwarding. The daemon enables it, so it is a problem only if it is off while the daemon runs.
    pub(super) fn forwarding(&self, runs: bool) -> CheckFinding {
        if self.read("proc/sys/net/ipv4/ip_forward").trim() == "1" {
            CheckFinding::good("forwarding", "IP forwarding is enabled")
        } else if runs {
            CheckFinding::problem(
                "forwarding",
                "IP forwarding is disabled, so containers cannot reach other machines",
                "sysctl -w net.ipv4.ip_forward=1",
            )
        } else {
            CheckFinding::note("forwarding", "IP forwarding is disabled; the daemon will enable it")
        }
    }

    pub(super) fn clock(&self) -> CheckFinding {
        let asked = Command::new("timedatectl").args(["show", "--property=NTPSynchronized", "--value"]).output();
        let said = asked.map(|output| output.stdout.trim_ascii().to_vec()).unwrap_or_default();
        match said.as_slice() {
            b"yes" => CheckFinding::good("clock", "synchronized with a time server"),
            b"no" => CheckFinding::problem(
                "clock",
                "not synchronized with a time server; if the clock is wrong, certificates of registries and clusters \
                are rejected",
                "timedatectl set-ntp true",
            ),
            _ => CheckFinding::note("clock", "cannot determine whether the clock is synchronized with a time server"),
        }
    }

    /// Checks for GPUs without a compute driver.
    pub(super) fn gpus(&self) -> Vec<CheckFinding> {
        const GPU_CHECK_NAME: &str = "gpu";
        let cards = |vendor: &str| {
            let devices = fs_err::read_dir(self.root.join("sys/bus/pci/devices")).into_iter().flatten().flatten();
            let is_card = |path: &Path| {
                let read = |name: &str| fs_err::read_to_string(path.join(name)).unwrap_or_default();
                read("vendor").trim() == vendor && read("class").starts_with("0x03")
            };
            devices.filter(|device| is_card(&device.path())).count()
        };
        let mut found = Vec::new();
        match (cards("0x10de"), self.root.join("proc/driver/nvidia/version").exists()) {
            (0, _) => {}
            (count, true) => {
                found.push(CheckFinding::good(GPU_CHECK_NAME, format!("{count} from NVIDIA, with a driver")))
            }
            (count, false) => found.push(CheckFinding::problem(
                GPU_CHECK_NAME,
                format!("{count} from NVIDIA without NVIDIA's driver, so containers cannot use it"),
                "install the distribution's driver package, such as nvidia-driver, and reboot",
            )),
        }
        match (cards("0x1002"), self.root.join("dev/kfd").exists()) {
            (0, _) => {}
            (count, true) => found.push(CheckFinding::good(GPU_CHECK_NAME, format!("{count} from AMD, with a driver"))),
            (count, false) => found.push(CheckFinding::problem(
                GPU_CHECK_NAME,
                format!("{count} from AMD without /dev/kfd, so containers cannot use it"),
                "modprobe amdgpu",
            )),
        }
        if found.is_empty() {
            found.push(CheckFinding::good(GPU_CHECK_NAME, "no compute GPU found"));
        }
        found
    }

    pub(super) fn engines(&self) -> Vec<CheckFinding> {
        // Users symlink Docker's socket to Hoist's for programs that hard-code its path.
        let is_other =
            |socket: &str| fs_err::canonicalize(self.root.join(socket)).is_ok_and(|path| !path.ends_with("hoist.sock"));
        let there = OTHER_ENGINE_SOCKETS.into_iter().filter(|(_, socket)| is_other(socket));
        let told = |name: &str| {
            format!(
                "{name} is also running; it has its own images, and cannot use the same ports as Hoist; \
                 \"hoist migrate --dry-run\" lists its projects, volumes and settings"
            )
        };
        let found: Vec<_> = there.map(|(name, _)| CheckFinding::note("engines", told(name))).collect();
        if found.is_empty() { vec![CheckFinding::good("engines", "no other engine is running")] } else { found }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::FindingSeverity, *};

    fn machine(release: &str, files: &[(&str, &str)]) -> (tempfile::TempDir, HostChecker) {
        let dir = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = dir.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        let machine = HostChecker { root: dir.path().to_owned(), release: release.into() };
        (dir, machine)
    }

    #[test]
    fn healthy_host_reports_no_problems() {
        let (dir, good) = machine(
            "6.1.0",
            &[
                ("proc/filesystems", "nodev\tsysfs\nnodev\toverlay\n"),
                ("sys/fs/cgroup/cgroup.controllers", "cpuset cpu io memory hugetlb pids\n"),
                ("proc/sys/net/ipv4/ip_forward", "1\n"),
                ("run/hoist/hoist.sock", ""),
            ],
        );
        std::os::unix::fs::symlink("hoist/hoist.sock", dir.path().join("run/docker.sock")).unwrap();
        let mut all = vec![good.kernel(), good.cgroups(), good.forwarding(true)];
        all.extend(good.gpus());
        all.extend(good.engines());
        assert!(all.iter().all(|finding| finding.state == FindingSeverity::Good), "{all:?}");
    }

    #[test]
    fn host_problems_include_a_remedy() {
        let (_dir, bad) = machine(
            "6.1.0",
            &[
                ("sys/fs/cgroup/cgroup.controllers", "cpuset cpu io pids\n"),
                ("proc/sys/net/ipv4/ip_forward", "0\n"),
                ("sys/bus/pci/devices/0000:01:00.0/vendor", "0x10de\n"),
                ("sys/bus/pci/devices/0000:01:00.0/class", "0x030200\n"),
                ("run/docker.sock", ""),
            ],
        );
        let mends = |finding: CheckFinding| {
            (finding.state == FindingSeverity::Problem).then_some(finding.remedy).flatten().unwrap()
        };
        assert!(mends(bad.kernel()).starts_with("reboot"));
        assert!(mends(bad.cgroups()).contains("cgroup_enable=memory"));
        assert_eq!(mends(bad.forwarding(true)), "sysctl -w net.ipv4.ip_forward=1");
        assert_eq!(bad.forwarding(false).state, FindingSeverity::Note);
        assert!(mends(bad.gpus().remove(0)).contains("nvidia-driver"));
        assert_eq!(bad.engines()[0].state, FindingSeverity::Note);
        assert!(mends(machine("5.4.0", &[]).1.kernel()).contains("newer kernel"));
    }
}
