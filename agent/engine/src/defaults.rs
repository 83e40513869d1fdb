//! The daemon's default settings for containers.

use std::{net::IpAddr, time::Duration};

use hoist_proto::spec::{ContainerSpec, Logging, NamespaceMode, SeccompChoice, Ulimit};
use hoist_runtime::cgroup;

use crate::EngineError;

/// The daemon's default settings for containers.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ContainerDefaults {
    /// The log driver, and its options for containers that use it.
    pub logging: Logging,
    pub ulimits: Vec<Ulimit>,
    /// The size of `/dev/shm` in bytes.
    pub shm_size: Option<u64>,
    /// How long a container may take to stop before it is killed.
    pub stop_timeout: Option<Duration>,
    pub init: bool,
    pub dns_search: Vec<String>,
    pub dns_options: Vec<String>,
    pub no_new_privileges: bool,
    /// `private` or `shareable`.
    pub ipc: Option<NamespaceMode>,
    /// `private` or `host`.
    pub cgroup_namespace: Option<NamespaceMode>,
    pub seccomp: SeccompChoice,
    /// Whether new containers get SELinux labels, if the machine has SELinux.
    pub selinux: bool,
    /// The addresses of `host-gateway`; if empty, the gateway of the container's network is used.
    pub host_gateway: Vec<IpAddr>,
}

impl ContainerDefaults {
    /// Checks whether containers can run with these settings.
    ///
    /// # Errors
    /// `InvalidParameter` for a log driver, or one of its options, that is not supported.
    pub fn check(&self) -> Result<(), EngineError> {
        crate::logging::check(&self.logging)?;
        crate::spec::seccomp(&self.seccomp, false, &[]).map(drop)
    }

    /// Fills in the settings that a container does not specify.
    pub(crate) fn fill(&self, spec: &mut ContainerSpec) {
        let default = self.logging.driver.as_deref().unwrap_or("json-file");
        let chosen = spec.logging.driver.as_deref().unwrap_or(default);
        if chosen == default {
            for (key, value) in &self.logging.options {
                spec.logging.options.entry(key.clone()).or_insert_with(|| value.clone());
            }
        }
        if spec.logging.driver.is_none() {
            spec.logging.driver.clone_from(&self.logging.driver);
        }
        for limit in &self.ulimits {
            if !spec.ulimits.iter().any(|own| own.name == limit.name) {
                spec.ulimits.push(limit.clone());
            }
        }
        spec.shm_size = spec.shm_size.or(self.shm_size);
        spec.stop_grace_period = spec.stop_grace_period.or(self.stop_timeout);
        if spec.dns_search.is_empty() {
            spec.dns_search.clone_from(&self.dns_search);
        }
        if spec.dns_options.is_empty() {
            spec.dns_options.clone_from(&self.dns_options);
        }
        spec.security.no_new_privileges |= self.no_new_privileges;
        // As in Docker: with cgroup v1, monitoring agents find other containers in their own /sys/fs/cgroup.
        if spec.security.privileged && spec.namespaces.cgroup == NamespaceMode::Default && !cgroup::is_v2_only() {
            spec.namespaces.cgroup = NamespaceMode::Host;
        }
        for (own, default) in
            [(&mut spec.namespaces.ipc, &self.ipc), (&mut spec.namespaces.cgroup, &self.cgroup_namespace)]
        {
            if let (NamespaceMode::Default, Some(default)) = (&*own, default) {
                own.clone_from(default);
            }
        }
        if spec.security.seccomp == SeccompChoice::Default && !spec.security.privileged {
            spec.security.seccomp.clone_from(&self.seccomp);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn namespace_and_seccomp_defaults_apply_only_when_unset() {
        let defaults = ContainerDefaults {
            ipc: Some(NamespaceMode::Shareable),
            cgroup_namespace: Some(NamespaceMode::Host),
            seccomp: SeccompChoice::Unconfined,
            ..ContainerDefaults::default()
        };
        let mut spec = ContainerSpec::default();
        defaults.fill(&mut spec);
        assert_eq!((spec.namespaces.ipc, spec.namespaces.cgroup), (NamespaceMode::Shareable, NamespaceMode::Host));
        assert_eq!(spec.security.seccomp, SeccompChoice::Unconfined);
        let mut spec = ContainerSpec::default();
        spec.namespaces.ipc = NamespaceMode::Private;
        spec.security.seccomp = SeccompChoice::Profile("{}".into());
        defaults.fill(&mut spec);
        assert_eq!(spec.namespaces.ipc, NamespaceMode::Private);
        assert_eq!(spec.security.seccomp, SeccompChoice::Profile("{}".into()));
        let bad = ContainerDefaults { seccomp: SeccompChoice::Profile("x".into()), ..Default::default() };
        assert!(bad.check().is_err());
    }

    #[test]
    fn container_settings_override_daemon_defaults() {
        let options = |pairs: &[(&str, &str)]| pairs.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect();
        let defaults = ContainerDefaults {
            logging: Logging {
                driver: Some("local".into()),
                options: options(&[("max-size", "1m"), ("max-file", "2")]),
            },
            ulimits: vec![Ulimit { name: "nofile".into(), soft: 10, hard: 20 }],
            shm_size: Some(1 << 20),
            init: true,
            no_new_privileges: true,
            ..ContainerDefaults::default()
        };
        let mut spec = ContainerSpec::default();
        defaults.fill(&mut spec);
        assert_eq!((spec.logging, spec.ulimits), (defaults.logging.clone(), defaults.ulimits.clone()));
        assert_eq!((spec.shm_size, spec.init), (Some(1 << 20), None));

        let own = Ulimit { name: "nofile".into(), soft: 1, hard: 1 };
        let mut spec = ContainerSpec {
            logging: Logging { driver: Some("json-file".into()), options: options(&[("max-size", "9m")]) },
            ulimits: vec![own.clone()],
            init: Some(false),
            ..ContainerSpec::default()
        };
        defaults.fill(&mut spec);
        assert_eq!(spec.logging.options, options(&[("max-size", "9m")]));
        assert_eq!((spec.ulimits, spec.init), (vec![own], Some(false)));
        assert!(ContainerDefaults::default().check().is_ok());
        let bad = Logging { driver: Some("nowhere".into()), options: Default::default() };
        assert!(ContainerDefaults { logging: bad, ..Default::default() }.check().is_err());
    }
}
