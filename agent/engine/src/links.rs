//! Links of the default network, on which containers cannot find each other by name. A container that has linked
//! another one knows it by an alias: `web/db` is also a name of that other container, `/etc/hosts` contains the alias,
//! and environment variables contain its address and ports.

use std::net::IpAddr;
use std::sync::Arc;

use hoist_network::Endpoint;
use hoist_proto::id::ContainerId;
use hoist_proto::spec::ContainerSpec;

use crate::container::ContainerHandle;
use crate::inner::EngineInner;
use crate::record::{ContainerRecord, links};
use crate::{EngineError, Result};

/// A link between two containers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerLink {
    /// The container that has the link, by id and name.
    pub holder: ContainerId,
    pub holder_name: String,
    pub alias: String,
    /// The link's target container.
    pub to: ContainerId,
    pub to_name: String,
}

impl EngineInner {
    /// Replaces the names in links by the ids of the containers that have these names now, so that they survive a
    /// rename.
    pub(crate) fn pin_links(&self, spec: &mut ContainerSpec) -> Result<()> {
        let pinned = links(spec).map(|(alias, name)| Ok(format!("{}:{alias}", self.registry.find(name)?.id)));
        let pinned = pinned.collect::<Result<Vec<_>>>()?;
        if !pinned.is_empty() {
            spec.links = pinned;
        }
        Ok(())
    }

    /// Returns all links between existing containers.
    pub(crate) fn links(&self) -> Vec<ContainerLink> {
        let mut found = Vec::new();
        for holder in self.registry.loaded() {
            let record = holder.record();
            for (alias, name) in links(&record.spec) {
                let Ok(to) = self.registry.find(name) else { continue };
                found.push(ContainerLink {
                    holder: record.id.clone(),
                    holder_name: record.name.clone(),
                    alias: alias.to_owned(),
                    to: to.id.clone(),
                    to_name: to.record().name.clone(),
                });
            }
        }
        found.sort_by(|a, b| (&a.holder_name, &a.alias).cmp(&(&b.holder_name, &b.alias)));
        found
    }

    /// Removes a link by its name, such as `web/db`. The containers stay.
    pub(crate) async fn unlink(&self, name: &str) -> Result<()> {
        let plain = name.trim_start_matches('/');
        let Some((holder, alias)) = plain.split_once('/') else {
            let why = "Conflict, cannot remove the default link name of the container".to_owned();
            return Err(EngineError::Conflict(why));
        };
        self.registry.find(plain)?;
        let handle = self.registry.find(holder)?;
        let _op = handle.lock_operation().await?;
        let mut record = ContainerRecord::clone(&handle.record());
        record.spec.links.retain(|link| link.split_once(':').map_or(link.as_str(), |(_, alias)| alias) != alias);
        handle.rewrite(record)
    }

    /// Returns the containers that a starting one has linked, with their addresses.
    pub(crate) async fn linked(
        &self,
        record: &ContainerRecord,
    ) -> Result<Vec<(String, Arc<ContainerHandle>, Vec<IpAddr>)>> {
        let mut linked = Vec::new();
        for (alias, name) in links(&record.spec) {
            let other = self.registry.find(name)?;
            let addresses = addresses(&self.options.networks.endpoints_of(other.id.as_str()).await);
            if !other.status().is_up() || addresses.is_empty() {
                return Err(EngineError::Conflict(format!(
                    "Cannot link to a non running container: /{} AS /{}/{alias}",
                    other.record().name,
                    record.name
                )));
            }
            linked.push((alias.to_owned(), other, addresses));
        }
        Ok(linked)
    }

    /// Adds the variables about linked containers to a container's environment; its own variables win.
    pub(crate) async fn with_link_variables(&self, record: &Arc<ContainerRecord>) -> Result<Arc<ContainerRecord>> {
        let mut variables = Vec::new();
        for (alias, other, addresses) in self.linked(record).await? {
            let other = other.record();
            let name = format!("/{}/{alias}", record.name);
            variables.extend(describe(&alias, &name, addresses[0], &other));
        }
        if variables.is_empty() {
            return Ok(record.clone());
        }
        let mut record = ContainerRecord::clone(record);
        let own = |variable: &String| {
            let key = variable.split('=').next().unwrap_or_default();
            record.effective.env.iter().any(|own| own.split('=').next() == Some(key))
        };
        variables.retain(|variable| !own(variable));
        record.effective.env.extend(variables);
        Ok(Arc::new(record))
    }
}

/// Returns the addresses that the container's own name resolves to.
pub(crate) fn addresses(endpoints: &[Endpoint]) -> Vec<IpAddr> {
    endpoints
        .iter()
        .flat_map(|endpoint| {
            let v4 = endpoint.ipv4.map(|(address, _)| IpAddr::V4(address));
            let v6 = endpoint.ipv6.map(|(address, _)| IpAddr::V6(address));
            v4.into_iter().chain(v6)
        })
        .collect()
}

/// Returns the variables about one linked container, such as `DB_PORT_5432_TCP_ADDR`.
fn describe(alias: &str, name: &str, address: IpAddr, other: &ContainerRecord) -> Vec<String> {
    let prefix = alias.to_uppercase().replace('-', "_");
    let mut ports: Vec<(u16, &str)> = other
        .effective
        .exposed_ports
        .iter()
        .filter_map(|port| port.split_once('/'))
        .filter_map(|(port, protocol)| Some((port.parse().ok()?, protocol)))
        .collect();
    // The lowest port is the default, TCP before UDP.
    ports.sort_by_key(|(port, protocol)| (*protocol != "tcp", *port));
    let mut variables = Vec::new();
    if let Some((port, protocol)) = ports.first() {
        variables.push(format!("{prefix}_PORT={protocol}://{address}:{port}"));
    }
    for (port, protocol) in &ports {
        let prefix = format!("{prefix}_PORT_{port}_{}", protocol.to_uppercase());
        variables.push(format!("{prefix}={protocol}://{address}:{port}"));
        variables.push(format!("{prefix}_ADDR={address}"));
        variables.push(format!("{prefix}_PORT={port}"));
        variables.push(format!("{prefix}_PROTO={protocol}"));
    }
    variables.push(format!("{prefix}_NAME={name}"));
    // Leave out the variables that Hoist has added, such as HOSTNAME.
    let theirs = other
        .effective
        .own_env
        .as_ref()
        .unwrap_or(&other.effective.env)
        .iter()
        .filter(|variable| variable.split_once('=').is_some_and(|(key, _)| !matches!(key, "HOME" | "PATH")));
    variables.extend(theirs.map(|variable| format!("{prefix}_ENV_{variable}")));
    variables
}
