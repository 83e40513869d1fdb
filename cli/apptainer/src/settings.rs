//! Completes flags from environment variables: `APPTAINER_` and the flag's name, or `SINGULARITY_` as in older
//! releases.

use std::path::PathBuf;

use hoist_toolbox::parse_bool;

use crate::args::{ContainerFlags, RegistryFlags};
use crate::console;

/// Prefixes of variables, the preferred one first.
pub(crate) const ENV_PREFIXES: [&str; 2] = ["APPTAINER", "SINGULARITY"];

/// Returns the value of `APPTAINER_NAME`, or of `SINGULARITY_NAME`. An empty value counts as none.
pub(crate) fn variable(name: &str) -> Option<String> {
    let values = ENV_PREFIXES.iter().filter_map(|prefix| std::env::var(format!("{prefix}_{name}")).ok());
    values.into_iter().find(|value| !value.is_empty())
}

fn first(names: &[&str]) -> Option<String> {
    names.iter().find_map(|name| variable(name))
}

fn is_set(name: &str) -> bool {
    let Some(value) = variable(name) else { return false };
    parse_bool(&value).unwrap_or_else(|| {
        console::warning(format!("ignoring APPTAINER_{name}={value}: expected true or false"));
        false
    })
}

fn list(names: &[&str]) -> impl Iterator<Item = String> {
    let values: Vec<String> = names.iter().filter_map(|name| variable(name)).collect();
    values.into_iter().flat_map(|value| value.split(',').map(str::to_owned).collect::<Vec<_>>())
}

impl ContainerFlags {
    /// Fills in flags from environment variables, and sets the flags that other flags imply.
    pub fn complete(mut self) -> ContainerFlags {
        let switches: [(&mut bool, &[&str]); 22] = [
            (&mut self.cleanenv, &["CLEANENV"]),
            (&mut self.contain, &["CONTAIN"]),
            (&mut self.containall, &["CONTAINALL"]),
            (&mut self.compat, &["COMPAT"]),
            (&mut self.no_home, &["NO_HOME"]),
            (&mut self.nv, &["NV", "NVCCLI"]),
            (&mut self.rocm, &["ROCM"]),
            (&mut self.fakeroot, &["FAKEROOT"]),
            (&mut self.writable, &["WRITABLE"]),
            (&mut self.writable_tmpfs, &["WRITABLE_TMPFS"]),
            (&mut self.pid, &["PID", "UNSHARE_PID"]),
            (&mut self.no_pid, &["NO_PID"]),
            (&mut self.ipc, &["IPC", "UNSHARE_IPC"]),
            (&mut self.net, &["NET", "UNSHARE_NET"]),
            (&mut self.uts, &["UTS", "UNSHARE_UTS"]),
            (&mut self.userns, &["USERNS", "UNSHARE_USERNS"]),
            (&mut self.no_privs, &["NO_PRIVS"]),
            (&mut self.no_umask, &["NO_UMASK"]),
            (&mut self.no_eval, &["NO_EVAL"]),
            (&mut self.no_nv, &["NV_OFF", "NO_NV"]),
            (&mut self.no_rocm, &["ROCM_OFF", "NO_ROCM"]),
            (&mut self.no_init, &["NO_INIT", "NOSHIMINIT"]),
        ];
        for (switch, names) in switches {
            *switch |= names.iter().any(|name| is_set(name));
        }
        // Commas are part of the bind specification, so the value is not split.
        self.bind.extend(["BIND", "BINDPATH"].iter().filter_map(|name| variable(name)));
        self.mount.extend(variable("MOUNT"));
        self.no_env.extend(list(&["NOENV"]));
        self.no_mount.extend(list(&["NO_MOUNT"]));
        if self.overlay.is_empty() {
            self.overlay.extend(list(&["OVERLAY", "OVERLAYIMAGE"]));
        }
        if self.scratch.is_empty() {
            self.scratch.extend(list(&["SCRATCH", "SCRATCHDIR"]).map(PathBuf::from));
        }
        if self.dns.is_empty() {
            self.dns.extend(list(&["DNS"]));
        }
        if self.env_file.is_empty() {
            self.env_file.extend(variable("ENV_FILE").map(PathBuf::from));
        }
        self.home = self.home.or_else(|| variable("HOME"));
        self.workdir = self.workdir.or_else(|| variable("WORKDIR").map(PathBuf::from));
        self.cwd = self.cwd.or_else(|| first(&["CWD", "TARGET_CWD", "PWD", "TARGET_PWD"]).map(PathBuf::from));
        self.hostname = self.hostname.or_else(|| variable("HOSTNAME"));
        self.network = self.network.or_else(|| variable("NETWORK"));
        self.app = self.app.or_else(|| first(&["APP", "APP_NAME"]));

        if self.compat {
            (self.containall, self.no_init, self.no_umask, self.no_eval) = (true, true, true, true);
            self.writable_tmpfs |= !self.writable && self.overlay.is_empty();
        }
        if self.containall {
            (self.contain, self.pid, self.ipc, self.cleanenv) = (true, true, true, true);
        }
        self.pid &= !self.no_pid;
        self.nv = (self.nv || self.nvccli) && !self.no_nv;
        self.rocm &= !self.no_rocm;
        self.uts |= self.hostname.is_some();
        self.registry = self.registry.complete();
        self
    }
}

impl RegistryFlags {
    /// Fills in the registry flags from environment variables.
    pub fn complete(mut self) -> RegistryFlags {
        self.no_https |= is_set("NOHTTPS") || is_set("NO_HTTPS");
        self.disable_cache |= is_set("DISABLE_CACHE");
        self.docker_username = self.docker_username.or_else(|| variable("DOCKER_USERNAME"));
        self.docker_password = self.docker_password.or_else(|| variable("DOCKER_PASSWORD"));
        self.authfile = self.authfile.or_else(|| variable("AUTHFILE").map(PathBuf::from));
        self
    }
}
