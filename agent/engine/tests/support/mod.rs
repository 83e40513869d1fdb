//! A machine for each test: its own namespaces and directories, an engine, and a busybox image.
//!
//! Each test is a separate process: the program runs itself again, because the zygote requires a `main` that begins
//! with the guard. See `run_tests`.

#![allow(dead_code)]

use std::future::Future;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hoist_engine::{
    AttachOptions, AttachedStreams, Engine, EngineOptions, ExecSpec, LogOptions, StreamKind, WaitCondition,
};
use hoist_image::{BuiltinImage, ContainerConfig, ImageStore, RegistryOptions};
use hoist_network::Networks;
use hoist_proto::spec::ContainerSpec;
use hoist_volume::VolumeStore;
use libtest_mimic::{Arguments, Failed, Trial};
use nix::mount::{MntFlags, MsFlags};
use nix::sched::{CloneFlags, unshare};

/// Returns `examples/host`, which is built together with the tests. Cargo does not tell them where it is.
pub fn host_program() -> PathBuf {
    let own = std::env::current_exe().unwrap();
    let mut candidates = own.ancestors().map(|directory| directory.join("examples/host"));
    candidates.find(|program| program.is_file()).expect("the example `host` is built")
}

pub struct EngineTestHost {
    dir: tempfile::TempDir,
}

impl EngineTestHost {
    pub fn root(&self) -> &Path {
        self.dir.path()
    }

    pub fn data(&self) -> PathBuf {
        self.root().join("data")
    }

    pub fn run(&self) -> PathBuf {
        self.root().join("run")
    }

    /// Opens an engine on the machine's directories, with the image `busybox`.
    pub async fn engine(&self) -> Engine {
        self.engine_with(|_| ()).await
    }

    /// Opens an engine with other options.
    pub async fn engine_with(&self, change: impl FnOnce(&mut EngineOptions)) -> Engine {
        let images = ImageStore::open(&self.data(), RegistryOptions::default()).await.unwrap();
        images.ensure_builtin(&busybox()).await.unwrap();
        let networks = Networks::open(hoist_network::NetworksConfig::new(self.data(), self.run())).await.unwrap();
        let volumes = VolumeStore::open(&self.data()).unwrap();
        let mut options = EngineOptions::new(self.data(), self.run(), images, networks, volumes);
        options.cgroup_parent = self.cgroup_parent();
        change(&mut options);
        Engine::open(options).await.unwrap()
    }

    /// Returns the parent of the containers' cgroups. It is different for each machine, so that two machines do not see
    /// each other's cgroups.
    pub fn cgroup_parent(&self) -> String {
        let name = self.root().file_name().unwrap().to_string_lossy().replace('.', "");
        format!("hoist-test-{name}")
    }

    /// Lists everything that an engine may leave behind.
    pub fn traces(&self) -> String {
        let list = |dir: PathBuf| {
            let mut names: Vec<String> = std::fs::read_dir(dir)
                .into_iter()
                .flatten()
                .flatten()
                .map(|entry| entry.file_name().to_string_lossy().into_owned())
                .collect();
            names.sort();
            names.join(" ")
        };
        let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap();
        let ours = mounts.lines().filter(|line| line.contains(&*self.root().to_string_lossy())).count();
        let cgroups: usize = ["memory", "pids", "unified", ""]
            .iter()
            .map(|controller| Path::new("/sys/fs/cgroup").join(controller).join(self.cgroup_parent()))
            .filter_map(|dir| std::fs::read_dir(dir).ok())
            .map(|entries| entries.flatten().filter(|entry| entry.path().is_dir()).count())
            .sum();
        format!(
            "containers [{}] run [{}] snapshots [{}] volumes [{}] netns [{}] secrets [{}] mounts {ours} cgroups {cgroups}",
            list(self.data().join("containers")),
            list(self.run().join("containers")),
            list(self.data().join("snapshots/containers")),
            list(self.data().join("volumes")),
            list(self.run().join("endpoints")),
            list(self.run().join("secrets")),
        )
    }
}

impl EngineTestHost {
    fn cgroups(&self) -> Vec<PathBuf> {
        let root = Path::new("/sys/fs/cgroup");
        let controllers = std::fs::read_dir(root).into_iter().flatten().flatten().map(|entry| entry.path());
        controllers
            .chain([root.to_owned()])
            .map(|dir| dir.join(self.cgroup_parent()))
            .filter(|dir| dir.is_dir())
            .collect()
    }

    /// Kills everything in this machine's containers and removes their cgroups.
    pub fn kill_all(&self) {
        for parent in self.cgroups() {
            for dir in std::fs::read_dir(&parent).into_iter().flatten().flatten().filter(|e| e.path().is_dir()) {
                for pid in std::fs::read_to_string(dir.path().join("cgroup.procs")).unwrap_or_default().lines() {
                    let pid = nix::unistd::Pid::from_raw(pid.parse().unwrap());
                    let _ = nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGKILL);
                }
                for _ in 0..100 {
                    if std::fs::remove_dir(dir.path()).is_ok() {
                        break;
                    }
                    std::thread::sleep(Duration::from_millis(10));
                }
            }
        }
    }
}

impl Drop for EngineTestHost {
    fn drop(&mut self) {
        self.kill_all();
        for dir in self.cgroups() {
            let _ = std::fs::remove_dir(&dir);
        }
        for dir in ["netns", "secrets"] {
            for entry in std::fs::read_dir(self.run().join(dir)).into_iter().flatten().flatten() {
                let _ = nix::mount::umount2(&entry.path(), MntFlags::MNT_DETACH);
            }
            let _ = nix::mount::umount2(&self.run().join(dir), MntFlags::MNT_DETACH);
        }
    }
}

fn busybox() -> BuiltinImage {
    let program = std::fs::read("/bin/busybox").expect("busybox-static is installed");
    let mut tar = tar::Builder::new(Vec::new());
    let mut add = |path: &str, kind, mode, data: &[u8], link: &str| {
        let mut header = tar::Header::new_ustar();
        header.set_entry_type(kind);
        header.set_mode(mode);
        header.set_size(data.len() as u64);
        if link.is_empty() {
            tar.append_data(&mut header, path, data).unwrap();
        } else {
            tar.append_link(&mut header, path, link).unwrap();
        }
    };
    use tar::EntryType;
    for dir in ["bin", "etc", "data", "tmp", "proc", "dev", "sys"] {
        add(dir, EntryType::Directory, 0o755, b"", "");
    }
    add("bin/busybox", EntryType::Regular, 0o755, &program, "");
    for name in [
        "sh", "true", "false", "echo", "cat", "sleep", "id", "ls", "env", "hostname", "seq", "test", "kill", "mount",
        "touch", "stat", "wc", "head", "dd", "tr", "nslookup", "stty", "readlink", "yes", "grep", "ps",
    ] {
        add(&format!("bin/{name}"), EntryType::Symlink, 0o777, b"", "busybox");
    }
    add("etc/passwd", EntryType::Regular, 0o644, b"root:x:0:0::/root:/bin/sh\nweb:x:33:34::/srv:/bin/sh\n", "");
    add("etc/group", EntryType::Regular, 0o644, b"root:x:0:\nweb:x:34:\nlog:x:4:web\n", "");
    add("data/seed", EntryType::Regular, 0o640, b"from the image\n", "");
    add("bin/noexec", EntryType::Regular, 0o644, b"text", "");
    BuiltinImage {
        reference: "busybox".parse().unwrap(),
        layer: tar.into_inner().unwrap(),
        config: ContainerConfig { cmd: Some(vec!["sh".into()]), env: vec!["PATH=/bin".into()], ..Default::default() },
    }
}

/// Runs a test with its own machine in separate namespaces.
pub fn machine<F: Future<Output = ()>>(test: impl FnOnce(std::rc::Rc<EngineTestHost>) -> F) {
    unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS).expect("the test needs root; run it with tests/run");
    nix::mount::mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>).unwrap();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let machine = std::rc::Rc::new(EngineTestHost { dir: tempfile::tempdir().unwrap() });
    runtime.block_on(test(machine.clone()));
    drop(runtime);
    drop(machine);
}

pub fn spec(command: &str) -> ContainerSpec {
    ContainerSpec {
        image: "busybox".into(),
        command: Some(vec!["sh".into(), "-c".into(), command.into()]),
        network_mode: hoist_proto::spec::NetworkMode::None,
        ..ContainerSpec::default()
    }
}

pub async fn read_all(attached: &mut AttachedStreams) -> (String, String) {
    let (mut out, mut err) = (Vec::new(), Vec::new());
    while let Some(chunk) = attached.output.next().await.unwrap() {
        match chunk.stream {
            StreamKind::Stdout => out.extend_from_slice(&chunk.data),
            StreamKind::Stderr => err.extend_from_slice(&chunk.data),
        }
    }
    (String::from_utf8(out).unwrap(), String::from_utf8(err).unwrap())
}

/// Runs a container until it exits; returns its exit code, stdout and stderr. The container is not removed.
pub async fn run(engine: &Engine, spec: ContainerSpec) -> (i32, String, String) {
    let id = engine.create(spec).await.unwrap().id;
    let wants = AttachOptions { stdin: false, stdout: true, stderr: true };
    let mut attached = engine.attach(id.as_str(), wants).await.unwrap();
    engine.start(id.as_str()).await.unwrap();
    let (out, err) = read_all(&mut attached).await;
    let end = engine.wait(id.as_str(), WaitCondition::NotRunning).await.unwrap();
    (end.exit_code, out, err)
}

pub async fn exec(engine: &Engine, container: &str, command: &str) -> (i32, String) {
    let spec = ExecSpec {
        command: vec!["sh".into(), "-c".into(), command.into()],
        attach: AttachOptions { stdin: false, stdout: true, stderr: true },
        ..ExecSpec::default()
    };
    let id = engine.exec_create(container, spec).await.unwrap();
    let mut attached = engine.exec_start(id.as_str(), None).await.unwrap();
    let (out, _) = read_all(&mut attached).await;
    (engine.exec_wait(id.as_str()).await.unwrap(), out)
}

/// Returns the lines of the log, only those of stdout.
pub async fn log(engine: &Engine, container: &str, options: LogOptions) -> Vec<String> {
    let mut stream = engine.logs(container, LogOptions { stdout: true, ..options }).await.unwrap();
    let mut lines = Vec::new();
    while let Some(entry) = stream.next().await.unwrap() {
        lines.push(String::from_utf8_lossy(&entry.line).trim_end().to_owned());
    }
    lines
}

/// A test: its name and function.
pub type NamedTest = (&'static str, fn());

/// The `main` of a test program. It cannot have the standard harness, because it must begin with the guard.
///
/// `vm_tests` need a kernel feature that not every machine has. They are ignored, and `tests/run --vm` runs them.
pub fn run_tests(tests: &[NamedTest], vm_tests: &[NamedTest]) -> std::process::ExitCode {
    hoist_runtime::guard();
    let trial = |&(name, test): &NamedTest| {
        // Each test runs in its own thread, which creates its own namespaces.
        Trial::test(name, move || std::thread::spawn(test).join().map_err(|_| Failed::without_message()))
    };
    let ignored = vm_tests.iter().map(|test| trial(test).with_ignored_flag(true));
    let mut arguments = Arguments::from_args();
    // The tests of one process share its zygote and its children.
    arguments.test_threads = Some(1);
    libtest_mimic::run(&arguments, tests.iter().map(trial).chain(ignored).collect()).exit_code()
}
