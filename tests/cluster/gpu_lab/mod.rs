//! A lab of two machines with stand-in GPUs and shared homes, used by people without root.

mod check;
mod client;
mod distributed;
mod health;
mod jupyter;
mod laptop;
mod own_images;
mod owners;
mod privacy;
mod queue_commands;
mod quotas;
mod rules;
mod sent_code;
mod services;
mod sessions;
mod shell;
mod ssh;
mod steps;

use std::{
    fs,
    os::unix::{fs::chown, process::CommandExt},
    process::{Child, Command},
};

use serde_json::json;

use crate::support::{CommandOutput, busybox_tar, run, site::TestSite, wait_until};

/// The users and their ids. Both are in the group `vision`.
const USERS: [(&str, u32); 2] = [("ann", 62_001), ("bob", 62_002)];
/// Rules with a partition for each kind of script. The first runs on the nodes' own files.
const RULES: &str = "unprivileged: true
workers: true
partitions:
  - { name: shell, node_files: true, default_time_hours: 1 }
  - { name: boxed, image: busybox, mounts: ['/home/data:/data:ro'], environment: { SITE: lab } }
";

/// The manager `m1` and the worker `w1`, each with the image `busybox` and two GPUs that report 25 % load and 4 GiB in use.
struct GpuLab {
    site: TestSite,
}

impl GpuLab {
    /// Starts the lab with [`RULES`] and these further rules.
    fn new(rules: &str) -> Self {
        let lab = Self { site: TestSite::new() };
        let work = lab.site.path().join("work");
        let gpus = json!({
            "nodes": [work.join("gpu0"), work.join("gpu1")], "inside": "/dev/lab{index}", "model": "Lab 9",
            "memory": 16_u64 << 30, "figures": work.join("{index}.json"),
        });
        for gpu in ["0.json", "1.json"] {
            fs::write(work.join(gpu), json!({ "utilisation": 25, "memory-used": "4g" }).to_string()).unwrap();
        }
        fs::write(work.join("daemon.json"), json!({ "devices": { "lab.example/gpu": gpus } }).to_string()).unwrap();
        fs::write(work.join("rules.yaml"), format!("{RULES}{rules}")).unwrap();
        busybox_tar(&lab.site.in_home("busybox.tar"));
        lab.site.shell("groupadd -g 62000 vision; mkdir /home/data; echo cats >/home/data/set").ok();
        for (name, id) in USERS {
            lab.site.shell(&format!("useradd -m -u {id} -G vision -s /bin/bash -K HOME_MODE=0700 {name}")).ok();
        }
        // No driver has this number, which is reserved for experiments.
        let start = "mknod -m 666 gpu0 c 60 0; mknod -m 666 gpu1 c 60 1
            hoist lab up --managers 1 --workers 1 --daemon-config daemon.json
            hoist -c lab-m1 import -c 'CMD [\"sh\"]' /home/busybox.tar busybox; hoist -c lab-m1 queue rules rules.yaml";
        lab.site.shell(start).ok();
        assert!(wait_until(|| lab.root("sinfo -h -p shell -o '%D %t'").stdout == "2 idle\n"));
        lab
    }

    /// Runs a line in root's shell on `m1`.
    fn root(&self, line: &str) -> CommandOutput {
        run(self.on("m1").args(["sh", "-ec", line]))
    }

    fn on(&self, node: &str) -> Command {
        let mut command = self.site.command("hoist");
        command.args(["lab", "exec", node, "--"]);
        command
    }

    /// Runs a line in a user's shell on a machine, in their home.
    fn user(&self, name: &str, node: &str, line: &str) -> CommandOutput {
        run(&mut self.user_command(name, node, line))
    }

    fn user_command(&self, name: &str, node: &str, line: &str) -> Command {
        let mut command = self.on(node);
        command.args(["setpriv", "--reuid", name, "--regid", name, "--init-groups", "env", "-C"]);
        command.arg(format!("/home/{name}")).args(["-u", "HOIST_DATA_ROOT", "-u", "HOIST_RUN_ROOT"]);
        command.args([format!("HOME=/home/{name}"), format!("USER={name}")]);
        command.args(["timeout", "--foreground", "240", "bash", "-ec", line]);
        command
    }

    /// Runs a line in the shell of `ann` on `m1`.
    fn ann(&self, line: &str) -> CommandOutput {
        self.user("ann", "m1", line)
    }

    /// Writes a file into the home of `ann`.
    fn write(&self, name: &str, text: &str) {
        let path = self.site.in_home("ann").join(name);
        fs::write(&path, text).unwrap();
        chown(path, Some(USERS[0].1), None).unwrap();
    }

    /// Submits a script as `ann`, waits for its end, and returns its exit code and output file.
    fn sbatch(&self, flags: &str, script: &str) -> CommandOutput {
        self.write("job.sh", &format!("#!/bin/sh\n#SBATCH --output=job.out {flags}\n{script}\n"));
        self.ann("rm -f job.out; code=0; sbatch --wait job.sh >&2 || code=$?; cat job.out; exit $code")
    }

    /// Sets the load that the GPUs report.
    fn set_gpu_load(&self, percent: u32) {
        for gpu in ["0.json", "1.json"] {
            let (path, figures) = (self.site.path().join("work").join(gpu), json!({ "utilisation": percent }));
            fs::write(path.with_extension("new"), figures.to_string()).unwrap();
            fs::rename(path.with_extension("new"), path).unwrap();
        }
    }

    /// Waits until a line of `ann` prints a text.
    #[track_caller]
    fn wait_for(&self, line: &str, expected: &str) {
        assert!(wait_until(|| self.ann(line).stdout == expected), "{line}: {:?}", self.ann(line));
    }
}

/// A command that runs in the background, and is ended with its process group.
struct Background(Child);

impl Background {
    fn start(command: &mut Command) -> Self {
        Self(command.process_group(0).spawn().unwrap())
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        let group = nix::unistd::Pid::from_raw(self.0.id().cast_signed());
        let _ = nix::sys::signal::killpg(group, nix::sys::signal::Signal::SIGTERM);
        let _ = self.0.wait();
    }
}

fn sorted(text: &str) -> Vec<&str> {
    let mut lines: Vec<&str> = text.lines().collect();
    lines.sort_unstable();
    lines
}
