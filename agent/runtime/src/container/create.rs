//! Creates and starts containers.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use oci_spec::runtime::{ContainerState, Hooks, Spec};
use rustix::fs::{CWD, Mode, OFlags};
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType};

use super::record::{OciContainerRecord, OciContainerStatus, START_SOCKET, put};
use super::{Error, OciContainerRuntime, cgroup_path, check_id, foreground, io_error};
use crate::cgroup::{Cgroup, CgroupPath};
use crate::launch::parent::{self, ExtraLaunchOptions};
use crate::launch::plan::ContainerPlan;
use crate::launch::wire::{ChildMessage, LaunchChannel};
use crate::launch::{LaunchError, LaunchOptions, LaunchedProcess, Rootfs};
use crate::mounts::root::RootSwitchMethod;

/// Options for creating a container.
#[derive(Debug, Default)]
pub(crate) struct OciCreateOptions {
    pub bundle: PathBuf,
    /// The socket to which the master of the terminal is sent.
    pub console_socket: Option<PathBuf>,
    pub pid_file: Option<PathBuf>,
    pub pidfd_socket: Option<PathBuf>,
    pub no_pivot: bool,
    pub no_new_keyring: bool,
    /// Descriptors that the command gets as 3, 4, ….
    pub preserved: Vec<OwnedFd>,
    /// Whether the terminal is returned to the caller instead of sent to a socket.
    pub keep_terminal: bool,
}

/// A directory that is removed again unless the creation succeeds.
struct DirectoryRollback(Option<PathBuf>);

impl Drop for DirectoryRollback {
    fn drop(&mut self) {
        if let Some(dir) = self.0.take() {
            let _ = std::fs::remove_dir_all(dir);
        }
    }
}

impl OciContainerRuntime {
    /// Creates a container whose command waits to be started.
    pub(crate) fn create(&self, id: &str, options: OciCreateOptions) -> Result<OciContainerRecord, Error> {
        let (record, _) = self.make(id, options, true)?;
        Ok(record)
    }

    /// Creates a container and starts its command at once.
    pub(crate) fn run(
        &self,
        id: &str,
        options: OciCreateOptions,
    ) -> Result<(OciContainerRecord, LaunchedProcess), Error> {
        self.make(id, options, false)
    }

    fn make(
        &self,
        id: &str,
        options: OciCreateOptions,
        hold: bool,
    ) -> Result<(OciContainerRecord, LaunchedProcess), Error> {
        check_id(id)?;
        let bundle = std::fs::canonicalize(&options.bundle)
            .map_err(io_error(format!("open the bundle {}", options.bundle.display())))?;
        let mut spec = super::load_spec(&bundle.join("config.json"))?;
        let root = spec.root().as_ref().ok_or_else(|| Error::Usage("the configuration has no root".into()))?;
        let rootfs = bundle.join(root.path());
        let rootfs = std::fs::canonicalize(&rootfs)
            .map_err(io_error(format!("open the root file system {}", rootfs.display())))?;
        strip_root(&mut spec, &rootfs);
        let plan = ContainerPlan::new(&spec, &bundle)?;
        let terminal = plan.process.as_ref().is_some_and(|process| process.terminal);
        check_console(terminal, &options)?;
        let cgroup = cgroup_path(&spec, id)?;
        let dir = self.directory(id)?;
        std::fs::create_dir_all(&self.root).map_err(io_error(format!("make {}", self.root.display())))?;
        match rustix::fs::mkdirat(CWD, &dir, Mode::from_raw_mode(0o711)) {
            Err(rustix::io::Errno::EXIST) => return Err(Error::Exists(id.to_owned())),
            other => other.map_err(|error| io_error(format!("make {}", dir.display()))(error.into()))?,
        }
        let mut new = DirectoryRollback(Some(dir.clone()));
        check_cgroup(&cgroup)?;
        let extra = ExtraLaunchOptions {
            hold: if hold {
                Some(listen(&dir).map_err(io_error(format!("listen in {}", dir.display())))?)
            } else {
                None
            },
            keyring: !options.no_new_keyring,
            enter: if options.no_pivot { RootSwitchMethod::Move } else { RootSwitchMethod::Pivot },
            template: None,
        };
        let launch = LaunchOptions {
            id,
            spec: &spec,
            bundle: &bundle,
            rootfs: Rootfs::Path(rootfs.clone()),
            stdio: foreground::stdio(terminal, options.console_socket.is_some()),
            cgroup: cgroup.clone(),
            init: false,
            mounts: Vec::new(),
            pass_fds: options.preserved,
        };
        // After a failure, run the container's teardown steps (runtime.md, "Lifecycle", step 13): some hooks clean up
        // what others have set up.
        let ended = || {
            let state = parent::state(&plan, id, &bundle, 0, ContainerState::Stopped);
            drop(crate::hooks::run_poststop(&plan.hooks, &state));
        };
        let mut launched = parent::start_plan(launch, &plan, extra).inspect_err(|_| ended())?;
        let record = OciContainerRecord::new(id, &spec, &bundle, &rootfs, &cgroup, launched.pid);
        let result =
            self.settle(&record, &spec, &dir, &mut launched, options.console_socket.as_deref()).and_then(|()| {
                foreground::send_pidfd(options.pidfd_socket.as_deref(), &launched)?;
                options.pid_file.as_ref().map_or(Ok(()), |file| put(file, launched.pid.to_string().as_bytes()))
            });
        if let Err(error) = result {
            let _ = crate::sys::pidfd_send_signal(launched.pidfd.as_fd(), libc::SIGKILL);
            let _ = crate::sys::waitpid(launched.pid);
            if let Ok(cgroup) = record.cgroup() {
                let _ = cgroup.kill_all(libc::SIGKILL);
                let _ = cgroup.delete();
            }
            ended();
            return Err(error);
        }
        new.0 = None;
        let record = OciContainerRecord { directory: dir, ..record };
        if !hold {
            self.poststart(&record, &plan.hooks)?;
        }
        Ok((record, launched))
    }

    /// Sends the terminal to the console socket, if there is one, and saves the container's record.
    fn settle(
        &self,
        record: &OciContainerRecord,
        spec: &Spec,
        dir: &Path,
        launched: &mut LaunchedProcess,
        console: Option<&Path>,
    ) -> Result<(), Error> {
        if let (Some(socket), Some(master)) = (console, launched.terminal.take_if(|_| console.is_some())) {
            foreground::send_terminal(socket, &master)
                .map_err(io_error(format!("send the terminal to {}", socket.display())))?;
        }
        record.write(dir, spec)
    }

    /// Executes the command of a created container.
    pub fn start(&self, id: &str) -> Result<(), Error> {
        let record = self.record(id)?;
        let status = record.status();
        if status != OciContainerStatus::Created {
            return Err(Error::Status { operation: "start", id: id.to_owned(), status });
        }
        let spec = self.spec(&record)?;
        if spec.process().is_none() {
            return Err(Error::Usage("the configuration has no process to start".into()));
        }
        let socket = connect(&record.directory).map_err(io_error(format!("connect to container {id}")))?;
        let wire = LaunchChannel::from(socket);
        let plan = ContainerPlan::new(&spec, &record.bundle)?;
        loop {
            match wire.receive_from_child().map_err(io_error(format!("read the reply of container {id}")))? {
                None => break,
                Some(ChildMessage::Failed(error)) => {
                    let _ = std::fs::remove_file(record.directory.join(START_SOCKET));
                    return Err(LaunchError::from(error).into());
                }
                Some(ChildMessage::Seccomp(listener)) => {
                    parent::send_listener(&plan, id, &record.bundle, record.pid, listener)?;
                }
                Some(_) => {}
            }
        }
        let socket = record.directory.join(START_SOCKET);
        std::fs::remove_file(&socket).map_err(io_error(format!("remove {}", socket.display())))?;
        self.poststart(&record, &plan.hooks)
    }

    /// Runs the hooks that follow the start; if one fails, deletes the container.
    fn poststart(&self, record: &OciContainerRecord, hooks: &Hooks) -> Result<(), Error> {
        let list = hooks.poststart().as_deref().unwrap_or_default();
        let state = record.oci_state(ContainerState::Running);
        if let Err(error) = crate::hooks::run("poststart", list, &state, None) {
            let _ = self.delete(&record.id, true);
            return Err(LaunchError::Hook(error.to_string()).into());
        }
        Ok(())
    }
}

/// Strips the root's path from mount targets, because callers may specify them as host paths.
fn strip_root(spec: &mut Spec, root: &Path) {
    if root == Path::new("/") {
        return;
    }
    for mount in spec.mounts_mut().iter_mut().flatten() {
        if let Ok(inside) = mount.destination().strip_prefix(root) {
            let inside = Path::new("/").join(inside);
            mount.set_destination(inside);
        }
    }
}

/// Refuses an existing cgroup that is in use: deleting the container would kill its other processes, and in a frozen one
/// the start would never finish.
fn check_cgroup(path: &CgroupPath) -> Result<(), Error> {
    let Ok(cgroup) = Cgroup::open(path) else { return Ok(()) };
    // Reading fails if the cgroup exists in only some hierarchies.
    let problem = if cgroup.procs().is_ok_and(|processes| !processes.is_empty()) {
        "container's cgroup is not empty"
    } else if cgroup.is_frozen().unwrap_or(false) {
        "container's cgroup unexpectedly frozen"
    } else {
        return Ok(());
    };
    Err(Error::Usage(format!("{problem}: {path}; choose another linux.cgroupsPath or container id")))
}

fn check_console(terminal: bool, options: &OciCreateOptions) -> Result<(), Error> {
    match (terminal, &options.console_socket) {
        (true, None) if !options.keep_terminal => {
            Err(Error::Usage("the process has a terminal, so --console-socket is needed".into()))
        }
        (false, Some(_)) => Err(Error::Usage("--console-socket is given, but the process has no terminal".into())),
        _ => Ok(()),
    }
}

/// Returns the address of the start socket in `dir`, short enough for a socket address however long the path of `dir`
/// is.
fn short_address(dir: &Path) -> io::Result<(OwnedFd, SocketAddrUnix)> {
    use std::os::fd::AsRawFd;
    let dir = rustix::fs::openat(CWD, dir, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
    let address = SocketAddrUnix::new(format!("/proc/self/fd/{}/{START_SOCKET}", dir.as_raw_fd()))?;
    Ok((dir, address))
}

/// Opens the socket at which the command waits to be started.
fn listen(dir: &Path) -> io::Result<OwnedFd> {
    let (_dir, address) = short_address(dir)?;
    let socket = socket()?;
    rustix::net::bind(&socket, &address)?;
    rustix::net::listen(&socket, 1)?;
    Ok(socket)
}

fn connect(dir: &Path) -> io::Result<OwnedFd> {
    let (_dir, address) = short_address(dir)?;
    let socket = socket()?;
    rustix::net::connect(&socket, &address)?;
    Ok(socket)
}

fn socket() -> io::Result<OwnedFd> {
    Ok(rustix::net::socket_with(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?)
}
