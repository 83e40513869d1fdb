//! Changes existing containers: name, limits, restart policy, networks.

use std::sync::Arc;

use hoist_proto::spec::{NetworkAttachment, NetworkMode, Resources, RestartPolicy};
use hoist_runtime::cgroup::{Cgroup, CgroupPath};
use hoist_toolbox::blocking;

use super::{files, network};
use crate::container::ContainerHandle;
use crate::inner::EngineInner;
use crate::model::{ContainerStatus, UpdateOptions};
use crate::record::{ContainerRecord, DEFAULT_NETWORK};
use crate::spec::{check_limits, drop_unsupported_hints, find_blocks, limits};
use crate::{EngineError, Result};

impl EngineInner {
    pub(crate) async fn rename(&self, name: &str, new: &str) -> Result<()> {
        let handle = self.registry.find(name)?;
        let _op = handle.lock_operation().await?;
        let old = handle.record().name.clone();
        let plain = new.strip_prefix('/').unwrap_or(new);
        if plain.is_empty() {
            return Err(EngineError::InvalidParameter("the new name of a container cannot be empty".into()));
        }
        if plain == old {
            return Err(EngineError::InvalidParameter(
                "renaming a container with the same name as its current name".into(),
            ));
        }
        let new = self.registry.reserve(plain, &handle.id)?;
        let mut record = ContainerRecord::clone(&handle.record());
        record.name.clone_from(&new);
        record.spec.name.clone_from(&new);
        if let Err(error) = handle.rewrite(record) {
            self.registry.release_name(&new, &handle.id);
            return Err(error);
        }
        self.registry.release_name(&old, &handle.id);
        if handle.status().is_up() {
            self.options.networks.rename(handle.id.as_str(), &old, &new).await?;
        }
        self.publish(&handle, "rename", &[("oldName", format!("/{old}"))]);
        Ok(())
    }

    pub(crate) async fn update(&self, name: &str, options: UpdateOptions) -> Result<Vec<String>> {
        let handle = self.registry.find(name)?;
        let _op = handle.lock_operation().await?;
        let mut record = ContainerRecord::clone(&handle.record());
        if let Some(policy) = options.restart {
            if record.spec.auto_remove && policy != RestartPolicy::No {
                let why = "restart policy cannot be updated because AutoRemove is enabled for the container";
                return Err(EngineError::Conflict(why.into()));
            }
            record.spec.restart = policy;
        }
        merge(&mut record.spec.resources, options.resources.clone());
        let blocks = find_blocks(&record.spec.resources);
        let mut resources = limits(&record.spec.resources, record.spec.oom_kill_disable, &blocks)?;
        let (changes_limits, parent) = (options.resources != Resources::default(), &self.options.cgroup_parent);
        let warnings = if changes_limits { check_limits(&record.spec, parent)? } else { Vec::new() };
        drop_unsupported_hints(&mut resources, &record.spec.resources, parent);
        if handle.status().is_up() && changes_limits {
            let path = self.cgroup_path(&record);
            let apply = move || Cgroup::open(&CgroupPath::new(path)?)?.apply(&resources);
            blocking(apply).await?;
        }
        handle.rewrite(record)?;
        self.publish(&handle, "update", &[]);
        Ok(warnings)
    }

    pub(crate) async fn connect_network(&self, name: &str, wish: NetworkAttachment) -> Result<()> {
        let handle = self.registry.find(name)?;
        let _op = handle.lock_operation().await?;
        let mut record = ContainerRecord::clone(&handle.record());
        let network = self.find_network(&wish.network).await?;
        match record.spec.network_mode {
            NetworkMode::Networks if record.spec.networks.is_empty() => {
                record.spec.networks.push(NetworkAttachment { network: DEFAULT_NETWORK.into(), ..Default::default() });
            }
            NetworkMode::Networks => {}
            // The container was disconnected from its last network, or created without one, so it has its own sandbox.
            NetworkMode::None => record.spec.network_mode = NetworkMode::Networks,
            _ => {
                return Err(EngineError::InvalidParameter(
                    "a container that shares another's or the host's network cannot be connected".into(),
                ));
            }
        }
        if let Some(index) = self.find_attachment(&record, &network).await {
            if handle.status().is_up() {
                return Err(EngineError::Conflict(format!(
                    "endpoint with name {0} already exists in network {1}: {0} is already attached to network {1}",
                    record.name, network.spec.name
                )));
            }
            // Clients create a container on a network, and then connect it to set its aliases and addresses.
            record.spec.networks[index] = wish;
            handle.rewrite(record)?;
            return Ok(());
        }
        if handle.status().is_up() {
            let mut requests = [network::connect_request(&record, &wish)?];
            self.request_cluster_addresses(&handle, &record, &mut requests).await?;
            let [request] = requests;
            let before = self.options.networks.endpoints_of(handle.id.as_str()).await;
            if let Err(error) = self.options.networks.connect(handle.id.as_str(), request).await {
                self.leave_cluster_network(&handle, &network);
                return Err(error.into());
            }
            files::update_hosts(self, &handle, &before).await;
        }
        record.spec.networks.push(wish);
        handle.rewrite(record)?;
        // A container that is not running is connected when it starts.
        if handle.status().is_up() {
            self.publish_connected(&handle, std::slice::from_ref(&network));
        }
        Ok(())
    }

    pub(crate) async fn disconnect_network(&self, name: &str, network: &str, force: bool) -> Result<()> {
        let handle = match self.registry.find(name) {
            Ok(handle) => handle,
            // The remains of a removed container can be disconnected by force.
            Err(_) if force => return Ok(self.options.networks.disconnect(name, network).await?),
            Err(error) => return Err(error),
        };
        let _op = handle.lock_operation().await?;
        let mut record = ContainerRecord::clone(&handle.record());
        if record.spec.networks.is_empty() && record.spec.network_mode == NetworkMode::Networks {
            record.spec.networks.push(NetworkAttachment { network: DEFAULT_NETWORK.into(), ..Default::default() });
        }
        let network = match self.find_network(network).await {
            Ok(network) => network,
            // A stopped container cannot start as long as it refers to a network that has been removed.
            Err(error) => {
                let index = record.spec.networks.iter().position(|attachment| attachment.network == network);
                remove_attachment(&mut record, index.filter(|_| !handle.status().is_up()).ok_or(error)?);
                handle.rewrite(record)?;
                return Ok(());
            }
        };
        // Docker needs this step before a container without networks can be connected.
        if network.spec.name == "none" && record.spec.network_mode == NetworkMode::None {
            return Ok(());
        }
        let Some(index) = self.find_attachment(&record, &network).await else {
            return Err(EngineError::Conflict(format!(
                "container {name} is not connected to network {}",
                network.spec.name
            )));
        };
        remove_attachment(&mut record, index);
        if handle.status().is_up() {
            let before = self.options.networks.endpoints_of(handle.id.as_str()).await;
            self.options.networks.disconnect(handle.id.as_str(), &network.id).await?;
            files::update_hosts(self, &handle, &before).await;
            self.leave_cluster_network(&handle, &network);
        }
        handle.rewrite(record)?;
        self.publish_disconnected(&handle, &network);
        Ok(())
    }

    async fn find_attachment(&self, record: &ContainerRecord, network: &hoist_network::Network) -> Option<usize> {
        for (index, attachment) in record.spec.networks.iter().enumerate() {
            // A name such as `db` may also be the beginning of another network's id.
            if self.options.networks.inspect(&attachment.network).await.is_ok_and(|found| found.id == network.id) {
                return Some(index);
            }
        }
        None
    }

    /// Reports a container's health to the DNS server.
    pub(crate) async fn report_health_to_dns(self: &Arc<Self>, handle: &ContainerHandle, healthy: bool) {
        if handle.status() == ContainerStatus::Running
            && let Err(error) = self.options.networks.set_healthy(handle.id.as_str(), healthy).await
        {
            tracing::debug!(container = %handle.id, %error, "cannot report a container's health to the DNS server");
        }
    }
}

fn remove_attachment(record: &mut ContainerRecord, index: usize) {
    record.spec.networks.remove(index);
    if record.spec.networks.is_empty() {
        record.spec.network_mode = NetworkMode::None;
    }
}

/// Overwrites the limits that `new` sets. `nano_cpus` and a CPU quota replace each other.
fn merge(old: &mut Resources, new: Resources) {
    if new.nano_cpus.is_some() {
        (old.cpu_period, old.cpu_quota) = (None, None);
    } else if new.cpu_period.is_some() || new.cpu_quota.is_some() {
        old.nano_cpus = None;
    }
    macro_rules! take {
        ($($field:ident),*) => { $( if new.$field.is_some() { old.$field = new.$field; } )* };
    }
    take!(
        nano_cpus,
        cpu_shares,
        cpu_period,
        cpu_quota,
        cpu_rt_runtime,
        cpu_rt_period,
        cpuset_cpus,
        cpuset_mems,
        memory,
        memory_reservation,
        memory_swap,
        memory_swappiness,
        pids,
        blkio_weight
    );
}
