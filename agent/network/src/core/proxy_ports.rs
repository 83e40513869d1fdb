//! The ports of the proxy of routes.
//!
//! If a container wants them too, the one that has them keeps them. That is saved, because after a reboot the faster one
//! would win.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

use hoist_proto::spec::ProxyPorts;
use hoist_toolbox::{AtomicWrite, json};
use serde::{Deserialize, Serialize};

use super::NetworkCore;
use crate::error::Error;
use crate::model::ProxyActivity;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ProxyPortsOwner {
    Proxy,
    Container,
}

#[derive(Serialize, Deserialize)]
struct ProxyPortsFile {
    owner: ProxyPortsOwner,
    /// The file does not apply once the proxy is set to other ports.
    ports: ProxyPorts,
}

impl NetworkCore {
    pub(super) fn restore_proxy_ports(&mut self) {
        let bytes = std::fs::read(self.proxy_ports_path()).unwrap_or_default();
        let saved = json::from_slice::<ProxyPortsFile>(&bytes).ok();
        let current = saved.filter(|saved| Some(saved.ports) == self.options.proxy);
        self.set_proxy_ports_owner(current.map(|saved| saved.owner));
    }

    pub(crate) fn note_proxy(&mut self, activity: ProxyActivity) -> Result<(), Error> {
        let owner = match activity {
            ProxyActivity::Unused => None,
            ProxyActivity::Listening => Some(ProxyPortsOwner::Proxy),
            ProxyActivity::Failing if self.publishes_proxy_port() => Some(ProxyPortsOwner::Container),
            ProxyActivity::Failing => self.proxy_ports_owner,
        };
        if owner == self.proxy_ports_owner {
            return Ok(());
        }

        tracing::info!(?owner, "the ports of routes have another owner");
        self.set_proxy_ports_owner(owner);
        self.save_proxy_ports().map_err(Error::State)
    }

    pub(crate) fn awaits_publisher_of_proxy_port(&self) -> bool {
        self.proxy_ports_owner == Some(ProxyPortsOwner::Container) && !self.publishes_proxy_port()
    }

    pub(crate) fn relay_to_host(&mut self, ports: &BTreeSet<u16>) {
        self.loopback.set(ports);
    }

    fn publishes_proxy_port(&self) -> bool {
        self.options.proxy.is_some_and(|proxy| self.ports.has_any_of(proxy))
    }

    fn set_proxy_ports_owner(&mut self, owner: Option<ProxyPortsOwner>) {
        self.proxy_ports_owner = owner;
        self.ports.keep_for_proxy(self.options.proxy.filter(|_| owner == Some(ProxyPortsOwner::Proxy)));
    }

    fn save_proxy_ports(&self) -> io::Result<()> {
        let path = self.proxy_ports_path();
        match self.proxy_ports_owner.zip(self.options.proxy) {
            Some((owner, ports)) => {
                AtomicWrite::PRIVATE.write(&path, &serde_json::to_vec(&ProxyPortsFile { owner, ports })?)
            }
            None => fs_err::remove_file(path),
        }
    }

    fn proxy_ports_path(&self) -> PathBuf {
        self.options.data_root.join("proxy-ports.json")
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn frozen_records_open_whole() {
        hoist_frozen::check::<super::ProxyPortsFile>("proxy-ports");
    }
}
