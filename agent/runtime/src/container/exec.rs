//! Starts additional processes in a container.

use std::os::fd::{AsFd, OwnedFd};
use std::path::PathBuf;

use hoist_toolbox::json;
use oci_spec::runtime::{Capability, LinuxCapabilities, Process, Spec, User};

use super::record::{OciContainerStatus, put};
use super::{Error, OciContainerRuntime, foreground, io_error};
use crate::cgroup::CgroupPath;
use crate::launch::{ExecIntoOptions, LaunchedProcess, exec_into};

/// Options for starting a process in a container.
#[derive(Debug, Default)]
pub(crate) struct OciExecOptions {
    /// A file that describes the whole process; by default, the container's own process is used. The fields below
    /// override either.
    pub process: Option<PathBuf>,
    pub args: Vec<String>,
    pub cwd: Option<PathBuf>,
    pub env: Vec<String>,
    pub tty: bool,
    /// The user, as `uid[:gid]`.
    pub user: Option<String>,
    pub additional_gids: Vec<u32>,
    pub caps: Vec<String>,
    pub no_new_privs: bool,
    pub apparmor: Option<String>,
    pub label: Option<String>,
    /// A cgroup below the container's.
    pub cgroup: Option<String>,
    pub ignore_paused: bool,
    pub console_socket: Option<PathBuf>,
    pub pid_file: Option<PathBuf>,
    pub pidfd_socket: Option<PathBuf>,
    pub preserved: Vec<OwnedFd>,
    pub keep_terminal: bool,
}

impl OciContainerRuntime {
    /// Starts a process in a running container.
    pub(crate) fn exec(&self, id: &str, options: OciExecOptions) -> Result<LaunchedProcess, Error> {
        let record = self.record(id)?;
        match record.status() {
            OciContainerStatus::Paused if options.ignore_paused => {}
            OciContainerStatus::Paused => {
                return Err(Error::Usage(format!(
                    "cannot exec in a paused container: resume {id:?} or use --ignore-paused"
                )));
            }
            OciContainerStatus::Running | OciContainerStatus::Created => {}
            status => return Err(Error::Status { operation: "exec in", id: id.to_owned(), status }),
        }
        let spec = self.spec(&record)?;
        let process = process(&spec, &options)?;
        let terminal = process.terminal().unwrap_or(false);
        match (terminal, &options.console_socket) {
            (true, None) if !options.keep_terminal => {
                return Err(Error::Usage("the process has a terminal, so --console-socket is needed".into()));
            }
            (false, Some(_)) => {
                return Err(Error::Usage("--console-socket is given, but the process has no terminal".into()));
            }
            _ => {}
        }
        let mut cgroup = record.cgroup_path()?;
        if let Some(below) = options.cgroup.as_deref().filter(|below| *below != "/") {
            cgroup = CgroupPath::new(format!("{}/{}", cgroup.as_str(), below.trim_start_matches('/')))?;
        }
        let mut launched = exec_into(ExecIntoOptions {
            init: record.pid,
            process: &process,
            spec: &spec,
            stdio: foreground::stdio(terminal, options.console_socket.is_some()),
            cgroup,
            pass_fds: options.preserved,
        })?;
        let sent = match (&options.console_socket, launched.terminal.take_if(|_| options.console_socket.is_some())) {
            (Some(socket), Some(master)) => foreground::send_terminal(socket, &master)
                .map_err(io_error(format!("send the terminal to {}", socket.display()))),
            _ => Ok(()),
        };
        let result = sent.and_then(|()| {
            foreground::send_pidfd(options.pidfd_socket.as_deref(), &launched)?;
            options.pid_file.as_ref().map_or(Ok(()), |file| put(file, launched.pid.to_string().as_bytes()))
        });
        if let Err(error) = result {
            let _ = crate::sys::pidfd_send_signal(launched.pidfd.as_fd(), libc::SIGKILL);
            let _ = crate::sys::waitpid(launched.pid);
            return Err(error);
        }
        Ok(launched)
    }
}

/// Builds the process that the options describe.
fn process(spec: &Spec, options: &OciExecOptions) -> Result<Process, Error> {
    let mut process = match &options.process {
        Some(file) => super::config::load_process(file)?,
        None if options.args.is_empty() => return Err(Error::Usage("no command specified".into())),
        None => {
            let own = spec.process().clone();
            let mut own =
                own.ok_or_else(|| Error::Usage("the container has no process to copy settings from".into()))?;
            own.set_terminal(Some(false));
            own
        }
    };
    if !options.args.is_empty() {
        process.set_args(Some(options.args.clone()));
    }
    if options.tty {
        process.set_terminal(Some(true));
    }
    if let Some(cwd) = &options.cwd {
        process.set_cwd(cwd.clone());
    }
    let mut env = process.env().clone().unwrap_or_default();
    env.extend(options.env.iter().cloned());
    process.set_env(Some(env));
    if options.no_new_privs {
        process.set_no_new_privileges(Some(true));
    }
    if let Some(profile) = &options.apparmor {
        process.set_apparmor_profile(Some(profile.clone()));
    }
    if let Some(label) = &options.label {
        process.set_selinux_label(Some(label.clone()));
    }
    if options.user.is_some() || !options.additional_gids.is_empty() {
        process.set_user(user(process.user().clone(), options)?);
    }
    if !options.caps.is_empty() {
        let caps = with_caps(process.capabilities().clone().unwrap_or_default(), &options.caps)?;
        process.set_capabilities(Some(caps));
    }
    Ok(process)
}

fn user(mut user: User, options: &OciExecOptions) -> Result<User, Error> {
    if let Some(text) = &options.user {
        let (uid, gid) = text.split_once(':').map_or((text.as_str(), None), |(uid, gid)| (uid, Some(gid)));
        let number = |part: &str| {
            part.parse::<u32>()
                .map_err(|_| Error::Usage(format!("invalid --user {text:?}: expected a numeric uid[:gid]")))
        };
        user.set_uid(number(uid)?);
        if let Some(gid) = gid {
            user.set_gid(number(gid)?);
        }
    }
    let mut groups = user.additional_gids().clone().unwrap_or_default();
    groups.extend(&options.additional_gids);
    user.set_additional_gids(Some(groups));
    Ok(user)
}

/// Adds capabilities. The inheritable set is not extended, as programs with file capabilities would gain them
/// (CVE-2022-29162). Those that it already has become ambient, so that they also reach a user other than root.
fn with_caps(mut caps: LinuxCapabilities, names: &[String]) -> Result<LinuxCapabilities, Error> {
    for name in names {
        let cap: Capability = json::from_value(&serde_json::Value::String(name.clone()))
            .map_err(|_| Error::Usage(format!("--cap {name:?} is not a capability")))?;
        let add = |set: &Option<std::collections::HashSet<Capability>>| {
            let mut set = set.clone().unwrap_or_default();
            set.insert(cap);
            Some(set)
        };
        let sets = (add(caps.bounding()), add(caps.effective()), add(caps.permitted()), add(caps.ambient()));
        caps.set_bounding(sets.0);
        caps.set_effective(sets.1);
        caps.set_permitted(sets.2);
        if caps.inheritable().as_ref().is_some_and(|set| set.contains(&cap)) {
            caps.set_ambient(sets.3);
        }
    }
    Ok(caps)
}
