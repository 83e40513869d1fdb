//! The OCI runtime as engines call it: through the program itself, as `hoist oci` and through a link named `hoist-oci`.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

use serde_json::{Value, json};

use crate::support::{self, CommandOutput, HOIST, run, wait_until};

/// A busybox bundle, and both ways to call the runtime.
struct OciRuntimeFixture {
    dir: tempfile::TempDir,
    id: String,
}

impl OciRuntimeFixture {
    fn new() -> Self {
        let dir = tempfile::Builder::new().prefix("hoist-oci-").tempdir().unwrap();
        let tar = dir.path().join("root.tar");
        support::busybox_tar(&tar);
        fs::create_dir(dir.path().join("rootfs")).unwrap();
        run(Command::new("tar").arg("-xf").arg(&tar).arg("-C").arg(dir.path().join("rootfs"))).ok();
        std::os::unix::fs::symlink(HOIST, dir.path().join("hoist-oci")).unwrap();
        let id = dir.path().file_name().expect("it has a name").to_string_lossy().into_owned();
        Self { dir, id }
    }

    fn path(&self) -> &Path {
        self.dir.path()
    }

    fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new(HOIST);
        command.arg("oci").args(words).current_dir(self.path()).env("HOIST_OCI_ROOT", self.path().join("state"));
        command
    }

    /// Runs `hoist oci …`.
    fn oci(&self, words: &[&str]) -> CommandOutput {
        run(&mut self.command(words))
    }

    /// Calls the runtime in the same way as conmon and containerd's shim: by path, with options before the command, and
    /// with a log file.
    fn engine(&self, words: &[&str]) -> Command {
        let mut command = Command::new(self.path().join("hoist-oci"));
        command.args(["--root", "state", "--log", "log.json", "--log-format", "json"]).args(words);
        command.current_dir(self.path()).stdin(Stdio::null());
        command
    }

    fn config(&self, change: impl FnOnce(&mut Value)) {
        let file = self.path().join("config.json");
        let mut config: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
        change(&mut config);
        fs::write(file, config.to_string()).unwrap();
    }
}

impl Drop for OciRuntimeFixture {
    fn drop(&mut self) {
        self.oci(&["delete", "--force", &self.id]);
    }
}

#[test]
fn oci_command_runs_a_bundle() {
    let caller = OciRuntimeFixture::new();
    assert!(caller.oci(&["--help"]).ok().contains("create"));
    assert!(caller.oci(&["-v"]).ok().contains("spec: 1."));
    assert_eq!(serde_json::from_str::<Value>(&caller.oci(&["features"]).ok()).unwrap()["ociVersionMin"], "1.0.0");
    caller.oci(&["spec", "--rootless"]).ok();
    caller.config(|config| {
        let namespaces = config["linux"]["namespaces"].as_array().unwrap();
        assert!(namespaces.contains(&json!({"type": "user"})));
    });
    fs::remove_file(caller.path().join("config.json")).unwrap();
    caller.oci(&["spec"]).ok();
    caller.config(|config| {
        config["process"]["terminal"] = json!(false);
        config["process"]["args"] = json!(["sh", "-c", "echo $(hostname) $HOME; exit 3"]);
    });
    let done = caller.oci(&["run", &caller.id]);
    assert_eq!((done.code, done.stdout.as_str()), (3, "hoist /root\n"), "{}", done.stderr);
    let said = caller.oci(&["state", &caller.id]).fails(1);
    assert!(said.contains("does not exist"), "{said}");
    assert!(caller.oci(&["nonsense"]).fails(1).contains("nonsense"));
    // The program's own global options may precede the command.
    let mut command = Command::new(HOIST);
    assert!(run(command.args(["--host", "unix:///none", "oci", "--version"])).stdout.contains("version"));
}

#[test]
fn engine_calls_the_runtime_by_path() {
    let caller = OciRuntimeFixture::new();
    caller.oci(&["spec"]).ok();
    caller.config(|config| {
        config["process"]["terminal"] = json!(false);
        config["process"]["args"] = json!(["sh", "-c", "echo up; exec sleep 1000"]);
    });
    let out = fs::File::create(caller.path().join("out")).unwrap();
    let create = ["create", "--bundle", ".", "--pid-file", "pid", &caller.id];
    // The container keeps the streams open, so do not wait for their end.
    assert!(caller.engine(&create).stdout(out).stderr(Stdio::null()).status().unwrap().success());
    let engine = |words: &[&str]| run(&mut caller.engine(words));
    let state = || serde_json::from_str::<Value>(&engine(&["state", &caller.id]).ok()).unwrap();
    assert_eq!(state()["status"], "created");
    assert_eq!(fs::read_to_string(caller.path().join("pid")).unwrap(), state()["pid"].to_string());
    engine(&["start", &caller.id]).ok();
    assert!(wait_until(|| crate::support::observed(fs::read_to_string(caller.path().join("out")).unwrap()) == "up\n"));
    assert_eq!(engine(&["exec", &caller.id, "hostname"]).ok(), "hoist\n");
    engine(&["kill", &caller.id, "9"]).ok();
    assert!(wait_until(|| state()["status"] == "stopped"));
    engine(&["kill", &caller.id, "9"]).fails(1);
    let log = fs::read_to_string(caller.path().join("log.json")).unwrap();
    let last: Value = serde_json::from_str(log.lines().next_back().unwrap()).unwrap();
    assert!(last["msg"].as_str().unwrap().contains("container not running"), "{last}");
    engine(&["delete", "--force", &caller.id]).ok();
    engine(&["delete", "--force", &caller.id]).ok();
}

#[test]
fn pidfd_is_sent_and_a_cgroup_in_use_is_refused() {
    const KILL_BY_PIDFD: &str = "import signal, socket, subprocess, sys
server = socket.create_server('pidfd.sock', family=socket.AF_UNIX)
child = subprocess.Popen(sys.argv[1:])
server.settimeout(60)
signal.pidfd_send_signal(socket.recv_fds(server.accept()[0], 99, 1)[1][0], 9)
print(child.wait())";
    let caller = OciRuntimeFixture::new();
    caller.oci(&["spec"]).ok();
    caller.config(|config| config["process"]["terminal"] = json!(false));
    let created = caller.engine(&["create", &caller.id]).stdout(Stdio::null()).stderr(Stdio::null()).status();
    assert!(created.unwrap().success());
    let error = caller.oci(&["--root", "other", "run", &caller.id]).fails(1);
    assert!(error.contains("cgroup is not empty"), "{error}");

    let mut python = Command::new("python3");
    python.current_dir(caller.path()).args(["-c", KILL_BY_PIDFD, HOIST, "oci", "--root", "state"]);
    assert_eq!(run(python.args(["exec", "--pidfd-socket", "pidfd.sock", &caller.id, "sleep", "100"])).ok(), "137\n");
}
