//! Hosts in maintenance. They are stored apart from the services, so that no release changes them.

use std::collections::BTreeSet;

use hoist_proto::{
    protocol::Protocol,
    spec::{Node, RouteTable, route_host},
};
use hoist_store::Tables;

use super::{ControlApi, ControlError, notifications::change_automation};
use crate::{protocol_version, routes};

/// How often the short wait for the proxies is repeated, before the nodes that lag behind are reported.
const CONFIRMATION_ROUNDS: usize = 3;

impl ControlApi {
    pub fn hosts_in_maintenance(&self) -> BTreeSet<String> {
        self.inner.store.view(|tables| tables.automation().map(|record| record.maintenance.clone())).unwrap_or_default()
    }

    /// Puts a host into maintenance, and waits for the proxies. Returns the nodes that have not confirmed it.
    ///
    /// # Errors
    /// Fails if no route serves the host, or if a node is too old.
    #[hoist_toolbox::boxed]
    pub async fn begin_maintenance(&self, host: &str) -> Result<Vec<String>, ControlError> {
        let host = parse_host(host)?;
        if !is_served(&self.served_hosts(), &host) {
            return Err(ControlError::Refused(format!(
                "cannot put {host} into maintenance: no route serves it; hoist route ls lists the hosts"
            )));
        }

        let update = self.inner.store.update(|tx| {
            require_maintenance(tx)?;
            change_automation(tx, |automation| automation.maintenance.insert(host.clone()))
        });
        if update.await? {
            tracing::info!(%host, "maintenance has begun");
        }

        Ok(self.unconfirmed_nodes(|table| table.maintenance.contains(&host)).await)
    }

    /// Ends the maintenance of a host, if any, and waits for the proxies. Returns the nodes that have not confirmed it.
    #[hoist_toolbox::boxed]
    pub async fn end_maintenance(&self, host: &str) -> Result<Vec<String>, ControlError> {
        let host = parse_host(host)?;

        // A cluster with older managers may be unable to store the record at all.
        if self.hosts_in_maintenance().contains(&host) {
            self.change_automation(|automation| automation.maintenance.remove(&host)).await?;
            tracing::info!(%host, "maintenance has ended");
        }

        if self.served_hosts().is_empty() {
            return Ok(Vec::new());
        }
        Ok(self.unconfirmed_nodes(|table| !table.maintenance.contains(&host)).await)
    }

    /// Returns the hosts of all services and containers. Those that only redirect have no maintenance.
    fn served_hosts(&self) -> BTreeSet<String> {
        let mut routed: Vec<_> = self
            .inner
            .store
            .view(|tables| routes::served_services(tables).into_iter().map(|served| served.routed).collect());
        routed.extend(self.proxy_reports().borrow().values().flat_map(|report| report.containers.clone()));

        routed.into_iter().flat_map(|routed| routed.routes).map(|route| route.host).collect()
    }

    /// Waits until the proxies serve a table that meets a condition, and names the nodes that are not known to.
    async fn unconfirmed_nodes(&self, condition: impl Fn(&RouteTable) -> bool + Sync) -> Vec<String> {
        // Later tables meet the condition too, but a node need not have confirmed those.
        let first_version = std::sync::OnceLock::new();
        let is_wanted = |table: &RouteTable| {
            let is_met = condition(table);
            if is_met {
                first_version.get_or_init(|| table.version);
            }
            is_met
        };
        for _ in 0..CONFIRMATION_ROUNDS {
            if self.wait_for_proxies(&is_wanted).await {
                break;
            }
        }

        let reports = self.proxy_reports().borrow().clone();
        let has_confirmed = |node: &Node| {
            reports.get(&node.id).zip(first_version.get()).is_some_and(|(report, first)| report.version >= *first)
        };
        let behind = self.nodes().into_iter().filter(|node| has_proxy(node) && !has_confirmed(node));
        behind.map(|node| node.display_name().to_owned()).collect()
    }
}

fn parse_host(text: &str) -> Result<String, ControlError> {
    let invalid = || format!("invalid host {text:?}: expected a name such as shop.example.com or *.example.com");
    route_host(text).ok_or_else(|| ControlError::Refused(invalid()))
}

fn is_served(hosts: &BTreeSet<String>, host: &str) -> bool {
    hosts.contains(host) || host.split_once('.').is_some_and(|(_, parent)| hosts.contains(&format!("*.{parent}")))
}

fn has_proxy(node: &Node) -> bool {
    node.description.protocol >= Protocol::ROUTES
}

/// The cluster's protocol depends on the managers alone, but workers have proxies too.
fn require_maintenance(tables: &Tables) -> Result<(), ControlError> {
    let older =
        tables.nodes().iter().filter(|node| has_proxy(node) && node.description.protocol < Protocol::ROUTE_RULES);
    let names: Vec<&str> = older.map(|node| node.display_name()).collect();
    if !names.is_empty() {
        return Err(ControlError::Precondition(format!(
            "maintenance needs Hoist 0.10 on every node; upgrade or remove {}",
            names.join(", ")
        )));
    }

    protocol_version::require(tables, Protocol::ROUTE_RULES, "maintenance").map_err(ControlError::Precondition)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_serves_the_hosts_one_label_below_it() {
        let hosts = BTreeSet::from(["shop.test".to_owned(), "*.apps.test".to_owned()]);
        for host in ["shop.test", "*.apps.test", "a.apps.test"] {
            assert!(is_served(&hosts, host), "{host}");
        }
        for host in ["test", "*.test", "apps.test", "a.b.apps.test", "a.shop.test"] {
            assert!(!is_served(&hosts, host), "{host}");
        }
    }
}
