//! The encrypted tunnel to other machines. It exists as long as a network needs it.

use std::fs::File;
use std::net::IpAddr;
use std::path::PathBuf;

use super::overlay::OverlayTunnel;
use super::{NetworkBackend, NetworkCore, refused};
use crate::error::Error;
use crate::key::{NodeKey, PrivateKey};
use crate::model::{Network, Overlay};
use crate::netlink::NetlinkBatch;
use crate::netns;
use crate::secure::{EncryptedTunnel, TunnelConfig};
use crate::settings::BridgeSettings;

/// The name under which the tunnel's namespace is pinned, in the same directory as those of containers. No container's
/// id begins like this.
pub(super) const TUNNEL_NETNS_NAME: &str = ".encrypted";

/// The changes to the machines that receive encrypted packets.
#[derive(Debug, Default)]
pub(super) struct EncryptedPeerChanges {
    pub(super) come: Vec<(NodeKey, IpAddr)>,
    pub(super) gone: Vec<NodeKey>,
}

impl NetworkCore {
    /// Returns the public key by which other machines know this one. It stays the same as long as the daemon runs and
    /// belongs to the same cluster.
    pub(crate) fn node_key(&self) -> NodeKey {
        self.key.public()
    }

    /// Gives this machine another key, and removes the tunnel with the old one, which other machines no longer use.
    pub(crate) fn renew_node_key(&mut self) -> Result<(), Error> {
        self.secure = None;
        self.key = PrivateKey::random();
        self.unpin_secure()
    }

    pub(crate) fn encrypts_in_user_space(&self) -> bool {
        self.secure.as_ref().is_some_and(EncryptedTunnel::is_in_user_space)
    }

    fn secure_pin(&self) -> PathBuf {
        self.store.namespace(TUNNEL_NETNS_NAME)
    }

    /// Takes over the tunnel of an earlier daemon if the kernel handles the encryption. Otherwise the tunnel ended with
    /// the daemon, and is removed.
    pub(super) fn adopt_secure(&mut self) -> Result<(), Error> {
        let path = self.secure_pin();
        if netns::is_pinned(&path) {
            match EncryptedTunnel::adopt(&path) {
                Ok(Some((secure, key))) => {
                    (self.key, self.secure) = (key, Some(secure));
                    return Ok(());
                }
                Ok(None) => {}
                Err(error) => tracing::warn!(%error, "cannot take over the encrypted tunnel of an earlier daemon"),
            }
        }
        self.unpin_secure()
    }

    pub(super) fn unpin_secure(&self) -> Result<(), Error> {
        let path = self.secure_pin();
        netns::unpin(&path).map_err(|source| Error::Namespace { path, action: "unpin", source })
    }

    /// Creates the encrypted tunnel unless it exists.
    fn ensure_secure(&mut self, network: &Network, overlay: &Overlay) -> Result<(), Error> {
        let action = || format!("set up the encrypted tunnel of network {}", network.spec.name);
        let failed = |source| Error::Netlink { action: action(), source };
        let port = overlay.port.checked_add(1).ok_or_else(|| Error::Overlay {
            network: network.spec.name.clone(),
            reason: format!("there is no UDP port after {} for encrypted packets", overlay.port),
        })?;
        let ends = TunnelConfig {
            local: overlay.local,
            port,
            outer_mtu: self.outer_mtu(network, overlay)?,
            by_kernel: self.options.kernel_wireguard,
        };
        if let Some(secure) = &mut self.secure {
            if secure.try_reconfigure(ends).map_err(failed)? {
                return Ok(());
            }
            // The machine's address has changed, so all links that use the tunnel must be created again first.
            let led = |net: &&super::ActiveNetwork| matches!(&net.kind, NetworkBackend::Bridge(bridge) if bridge.settings.encrypted);
            if let Some(other) = self.networks.values().find(led) {
                let other = &other.network.spec.name;
                return Err(Error::Overlay {
                    network: network.spec.name.clone(),
                    reason: format!(
                        "the encrypted packets of network {other} use an address other than {} or a UDP port other than {port}",
                        overlay.local
                    ),
                });
            }
            self.secure = None;
            self.unpin_secure()?;
        }
        let pin = self.secure_pin();
        self.secure = Some(EncryptedTunnel::create_tunnel(&mut self.rtnl, &self.key, ends, &pin).map_err(failed)?);
        Ok(())
    }

    /// Creates the VXLAN device of an encrypted network, or keeps one that already uses the tunnel. It belongs to the
    /// machine's namespace, but sends and receives in the tunnel's.
    pub(super) fn ensure_encrypted_link(
        &mut self,
        network: &Network,
        overlay: &Overlay,
        name: &str,
        settings: &BridgeSettings,
    ) -> Result<(), Error> {
        let action = || format!("set up the tunnel {name} of network {}", network.spec.name);
        let failed = |source| Error::Netlink { action: action(), source };
        self.ensure_secure(network, overlay)?;
        let there = self.rtnl.link(name).map_err(refused(action()))?.is_some();
        let Some(secure) = &mut self.secure else { return Ok(()) };
        if there && !secure.fresh {
            return Ok(());
        }
        if there {
            let mut batch = NetlinkBatch::default();
            batch.delete_link(name);
            match self.rtnl.send(batch) {
                // The link may have been removed together with its namespace.
                Err((_, refusal)) if refusal.errno != nix::errno::Errno::ENODEV => {
                    return Err(refused(action())(refusal));
                }
                _ => {}
            }
        }
        let host = File::open("/proc/thread-self/ns/net").map_err(failed)?;
        let inner = Overlay { local: secure.local_key().tunnel_address().into(), ..*overlay };
        let mut batch = NetlinkBatch::default();
        batch.add_tunnel(name, &inner, settings.mtu, Some(&host));
        secure.rtnl.send(batch).map_err(|(_, refusal)| refused(action())(refusal))
    }

    /// Called when the cluster has reported all members of all networks.
    pub(super) fn mark_encrypted_synced(&mut self, network: &Network) -> Result<(), Error> {
        self.untold.remove(&network.id);
        match &mut self.secure {
            Some(secure) if self.untold.is_empty() => secure.forget_stale().map_err(|source| Error::Netlink {
                action: "remove an earlier daemon's peers from the encrypted tunnel".into(),
                source,
            }),
            _ => Ok(()),
        }
    }

    /// Removes the members of a network that is removed.
    pub(super) fn leave_encrypted(&mut self, network: &Network, tunnel: &OverlayTunnel) -> Result<(), Error> {
        let machines = EncryptedPeerChanges { come: Vec::new(), gone: tunnel.keys() };
        let left = self.secure.as_mut().map_or(Ok(()), |secure| change_encrypted(secure, network, &machines));
        left.and(self.mark_encrypted_synced(network))
    }

    /// Removes the tunnel if no network needs it any more.
    pub(super) fn drop_unused_secure(&mut self) -> Result<(), Error> {
        if self.secure.is_none() || self.networks.values().any(|net| net.network.is_encrypted()) {
            return Ok(());
        }
        self.secure = None;
        self.unpin_secure()
    }
}

/// Changes the machines that the tunnel leads to.
pub(super) fn change_encrypted(
    secure: &mut EncryptedTunnel,
    network: &Network,
    machines: &EncryptedPeerChanges,
) -> Result<(), Error> {
    secure.change(&machines.come, &machines.gone).map_err(|source| Error::Netlink {
        action: format!("change the encrypted tunnel of network {}", network.spec.name),
        source,
    })
}
