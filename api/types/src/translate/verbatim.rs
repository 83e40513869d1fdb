//! The settings that inspect returns exactly as they were given.
//!
//! `v:/d` and `v:/d:rw` are the same mount. But tools such as Ansible compare the text that they sent with the one that
//! they get, and recreate the container if it differs.

use std::collections::BTreeMap;

use hoist_proto::spec::ContainerSpec;
use hoist_toolbox::json;
use hoist_toolbox::rooted_path;
use serde::{Deserialize, Serialize};

use crate::dto::{config::Config, endpoint::PortMap, host_config::HostConfig, mount::Mount};

/// The parts of a create request whose spelling is lost in a spec. None of them can be updated later.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct VerbatimSettings {
    /// The keys of `Config.Volumes`.
    pub volumes: Vec<String>,
    binds: Option<Vec<String>>,
    mounts: Option<Vec<Mount>>,
    tmpfs: BTreeMap<String, String>,
    port_bindings: PortMap,
    extra_hosts: Option<Vec<String>>,
    security_opt: Option<Vec<String>>,
    isolation: String,
}

impl VerbatimSettings {
    /// Copies the settings from a request.
    pub fn of_request(body: &Config) -> Self {
        let volumes = body.volumes.iter().flat_map(BTreeMap::keys).cloned().collect();
        let Some(host) = &body.host_config else { return Self { volumes, ..Self::default() } };
        Self {
            volumes,
            binds: host.binds.clone(),
            mounts: host.mounts.clone().filter(|mounts| !mounts.is_empty()),
            tmpfs: host.tmpfs.clone(),
            port_bindings: host.port_bindings.clone(),
            extra_hosts: host.extra_hosts.clone(),
            security_opt: host.security_opt.clone(),
            isolation: host.isolation.clone(),
        }
    }

    /// Stores the settings with a container.
    pub fn store(&self, spec: &mut ContainerSpec) {
        spec.noted.get_or_insert_default().verbatim = json::to_value(self).ok();
    }

    /// Returns a container's settings. Tasks, and containers of earlier versions, have none.
    pub fn stored(spec: &ContainerSpec) -> Option<Self> {
        json::from_value(spec.noted.as_ref()?.verbatim.as_ref()?).ok()
    }

    /// Replaces the fields that were derived from the spec.
    pub fn restore(self, host: &mut HostConfig) {
        host.binds = self.binds;
        host.mounts = self.mounts;
        host.tmpfs = self.tmpfs;
        host.port_bindings = self.port_bindings;
        host.extra_hosts = self.extra_hosts;
        host.security_opt = self.security_opt;
        host.isolation = self.isolation;
    }

    /// Returns the options of the entry of `Binds` for this path in the container, if it has any.
    pub fn bind_options(&self, target: &str) -> Option<&str> {
        self.binds.iter().flatten().find_map(|bind| {
            let mut parts = bind.split(':').skip(1);
            (rooted_path::absolute(parts.next()?) == target).then(|| parts.next()).flatten()
        })
    }

    /// Returns whether the mount at this path in the container is an entry of `Tmpfs`.
    pub fn has_tmpfs(&self, target: &str) -> bool {
        self.tmpfs.keys().any(|path| rooted_path::absolute(path) == target)
    }
}
