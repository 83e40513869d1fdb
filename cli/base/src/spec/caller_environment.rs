//! The environment of a command line: variables, files, the working directory and the user.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use hoist_proto::spec::RunAs;

use crate::client::{Client, ClientError, DaemonHost};

/// Who the caller is on the daemon's machine.
#[derive(Debug, Clone, Default)]
enum Login {
    /// The user of this process.
    #[default]
    Local,
    /// The account that a daemon on another machine has named.
    Remote(RunAs),
    /// The daemon is on another machine, and does not say.
    Unknown,
}

/// The environment of a command line. Tests can replace parts of it.
#[derive(Debug, Clone, Default)]
pub struct CallerEnvironment {
    env: Option<BTreeMap<String, String>>,
    directory: Option<PathBuf>,
    person: Option<CallerIdentity>,
    login: Login,
}

/// The calling user.
#[derive(Debug, Clone, Default)]
pub struct CallerIdentity {
    pub uid: u32,
    pub gid: u32,
    /// The supplementary groups.
    pub groups: Vec<u32>,
}

impl CallerEnvironment {
    /// Returns the environment of this process.
    pub fn from_process() -> Self {
        Self::default()
    }

    /// Returns the environment of this process, with the ids and the home that the caller has on the daemon's machine.
    /// Those of a laptop would be another user's there.
    ///
    /// # Errors
    /// Fails if the daemon cannot be asked.
    pub async fn for_daemon(client: &Client) -> Result<Self, ClientError> {
        if matches!(client.host(), DaemonHost::Unix(_)) {
            return Ok(Self::default());
        }

        let login = match client.get("/hoist/v1/queue/caller").read().await {
            Ok(account) => Login::Remote(account),
            // An older daemon does not know the route, and refuses unknown ones to users without root.
            Err(error) if matches!(error.status(), Some(403 | 404)) => Login::Unknown,
            Err(error) => return Err(error),
        };
        Ok(Self { login, ..Self::default() })
    }

    /// Returns the caller's ids and home on the daemon's machine, if they are known.
    pub fn account(&self) -> Option<RunAs> {
        match &self.login {
            Login::Local => {
                let CallerIdentity { uid, gid, groups } = self.caller();
                let home = self.var("HOME").filter(|home| home.starts_with('/'));
                Some(RunAs { uid, gid, groups, home, ..RunAs::default() })
            }
            Login::Remote(account) => Some(account.clone()),
            Login::Unknown => None,
        }
    }

    /// Returns whether the variables of this process, such as `PATH`, describe the daemon's machine.
    pub fn is_local(&self) -> bool {
        matches!(self.login, Login::Local)
    }

    /// Returns an environment for tests, with these variables and this directory.
    pub fn for_test(env: &[(&str, &str)], directory: &str) -> Self {
        let env = env.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        Self { env: Some(env), directory: Some(directory.into()), ..Self::default() }
    }

    /// Sets the user, for tests.
    #[cfg(test)]
    pub fn with_caller(self, person: CallerIdentity) -> Self {
        Self { person: Some(person), ..self }
    }

    /// Returns the value of a variable.
    pub fn var(&self, name: &str) -> Option<String> {
        match &self.env {
            Some(env) => env.get(name).cloned(),
            None => std::env::var(name).ok(),
        }
    }

    /// Returns all variables whose names and values are text.
    pub fn all(&self) -> BTreeMap<String, String> {
        self.env.clone().unwrap_or_else(|| {
            let text = |(name, value): (std::ffi::OsString, std::ffi::OsString)| {
                Some((name.into_string().ok()?, value.into_string().ok()?))
            };
            std::env::vars_os().filter_map(text).collect()
        })
    }

    /// Returns the calling user, as the daemon sees it on its socket.
    pub fn caller(&self) -> CallerIdentity {
        if let Login::Remote(RunAs { uid, gid, groups, .. }) = &self.login {
            return CallerIdentity { uid: *uid, gid: *gid, groups: groups.clone() };
        }

        self.person.clone().unwrap_or_else(|| {
            let gid = rustix::process::getgid().as_raw();
            let groups = rustix::process::getgroups().unwrap_or_default();
            CallerIdentity {
                uid: rustix::process::getuid().as_raw(),
                gid,
                groups: groups.into_iter().map(rustix::process::Gid::as_raw).filter(|group| *group != gid).collect(),
            }
        })
    }

    /// Makes a path absolute without accessing the file system.
    pub fn absolute(&self, path: &Path) -> PathBuf {
        let mut whole = match &self.directory {
            Some(directory) => directory.clone(),
            None => std::env::current_dir().unwrap_or_else(|_| PathBuf::from("/")),
        };
        if path.is_absolute() {
            whole = PathBuf::from("/");
        }
        for part in path.components() {
            match part {
                std::path::Component::ParentDir => {
                    whole.pop();
                }
                std::path::Component::Normal(name) => whole.push(name),
                _ => {}
            }
        }
        whole
    }

    /// Reads a text file.
    pub fn read(&self, path: &Path) -> std::io::Result<String> {
        hoist_toolbox::text_file::read(path)
    }
}
