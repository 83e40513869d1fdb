//! Restores the host's settings that networks depend on, as other programs change them.

use super::network::bridge_of;
use super::{NetworkBackend, NetworkCore, sysctl};
use crate::firewall::{BRIDGE_PREFIX, firewalld, legacy_dropping};
use crate::netlink::NetlinkError;

impl NetworkCore {
    /// Restores whatever other programs have removed: the firewall's table, the rules in iptables' chain, forwarding,
    /// and the routing rules of the mesh.
    pub(crate) fn repair_host(&mut self) {
        let mended = match self.firewall.exists() {
            Ok(false) => self.replace_firewall(),
            other => other.map(drop),
        };
        if let Err(error) = mended {
            tracing::warn!(%error, "cannot restore the firewall's table");
        }
        self.repair_guard();
        self.allow_in_iptables();
        for v6 in [false, true] {
            if self.needs_forwarding(v6) && !sysctl::is_forwarding(v6) {
                match sysctl::enable_forwarding(v6) {
                    Ok(()) => tracing::warn!(
                        "forwarding ({}) was disabled on this host and has been re-enabled: containers need it",
                        sysctl::forwarding(v6)
                    ),
                    Err(error) => {
                        tracing::warn!(error = hoist_toolbox::chain(&error), "containers have no outbound connectivity")
                    }
                }
            }
        }
        if let Err(error) = self.repair_mesh() {
            tracing::warn!(error = hoist_toolbox::chain(&error), "cannot restore the routing mesh");
        }
    }

    /// Returns the bridges that firewalld must trust, or `None` if it does not filter forwarded packets. firewalld may
    /// respond slowly, so the caller asks it without blocking others.
    pub(crate) fn untrusted_bridges(&mut self) -> Option<Vec<String>> {
        let chains = self.firewall.forward_chains().unwrap_or_default();
        let is_there = chains.iter().any(|chain| chain.table == firewalld::FIREWALLD_TABLE);
        if !is_there {
            self.distrusted = None;
        }
        is_there.then(|| self.bridges())
    }

    /// Records firewalld's response.
    pub(crate) fn record_firewalld_result(&mut self, answer: std::io::Result<()>) {
        let problem = answer.err().map(|error| error.to_string());
        if let Some(problem) = problem.as_ref().filter(|problem| self.distrusted.as_ref() != Some(problem)) {
            tracing::warn!(problem, "cannot add containers' bridges to firewalld's trusted zone");
        }
        self.distrusted = problem;
    }

    /// Returns the name of Hoist's firewall table.
    pub(crate) fn firewall_table(&self) -> String {
        self.firewall.table().to_owned()
    }

    /// Lets the bridges' packets pass where iptables filters forwarded packets. Where that fails, [`Self::warnings`]
    /// says so.
    pub(super) fn allow_in_iptables(&mut self) {
        if let Err(error) = self.try_pass_iptables() {
            tracing::warn!(%error, "cannot allow container traffic in iptables' FORWARD chain");
        }
    }

    fn try_pass_iptables(&mut self) -> Result<(), NetlinkError> {
        let chains = self.firewall.forward_chains()?;
        let mut bridges = None;
        for chain in chains.iter().filter(|chain| chain.is_iptables()) {
            let bridges = bridges.get_or_insert_with(|| self.bridges());
            if self.firewall.allow_bridges(chain, bridges)? {
                tracing::debug!(chain.family, "allowed container traffic in iptables' FORWARD chain");
            }
        }
        Ok(())
    }

    /// Does the same as [`Self::allow_in_iptables`] after a change of a bridge that the rules for the usual names do not
    /// cover.
    pub(super) fn allow_named_bridge(&mut self, bridge: &str) {
        if !bridge.starts_with(BRIDGE_PREFIX) {
            self.allow_in_iptables();
        }
    }

    fn bridges(&self) -> Vec<String> {
        let bridged = self.networks.values().filter(|net| matches!(net.kind, NetworkBackend::Bridge(_)));
        bridged.map(|net| bridge_of(net).rules.bridge.clone()).collect()
    }

    /// Returns whether a network reaches other machines with this protocol family.
    fn needs_forwarding(&self, v6: bool) -> bool {
        self.networks.values().any(|net| {
            let spec = &net.network.spec;
            let enabled = if v6 { spec.enable_ipv6 } else { spec.enable_ipv4 };
            matches!(net.kind, NetworkBackend::Bridge(_)) && enabled && !spec.internal
        })
    }

    /// Returns a warning, with its remedy, for each host setting that blocks containers' outbound traffic or access to
    /// published ports.
    pub(crate) fn warnings(&mut self) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.guard_warning());
        for v6 in [false, true] {
            if self.needs_forwarding(v6) && !sysctl::is_forwarding(v6) {
                let name = sysctl::forwarding(v6);
                warnings.push(format!(
                    "this host does not forward packets: containers cannot reach other machines, and other machines cannot reach any \
                     published port; run \"sysctl -w {name}=1\""
                ));
            }
        }
        let chains = self.firewall.forward_chains().unwrap_or_default();
        for chain in chains.iter().filter(|chain| chain.drops && chain.table != firewalld::FIREWALLD_TABLE) {
            let bridges = self.bridges();
            let passes = match chain.is_iptables() {
                true => self.firewall.allow_bridges(chain, &bridges).is_ok(),
                false => self.firewall.allows_bridges(chain, &bridges).unwrap_or(false),
            };
            if passes {
                continue;
            }
            let family = match i32::from(chain.family) {
                libc::NFPROTO_IPV4 => "ip",
                libc::NFPROTO_IPV6 => "ip6",
                _ => "inet",
            };
            let (table, name) = (&chain.table, &chain.name);
            let rules = Self::ways(&bridges, '*').into_iter().map(|(way, bridge)| {
                let way = if way { "iifname" } else { "oifname" };
                format!("insert rule {family} {table} {name} {way} \"{bridge}\" accept")
            });
            let rules: Vec<_> = rules.collect();
            warnings.push(dropped(
                &format!("chain {name} of table {family} {table}"),
                &format!("nft '{}'", rules.join("; ")),
            ));
        }
        for program in legacy_dropping() {
            let rules = Self::ways(&self.bridges(), '+').into_iter().map(|(way, bridge)| {
                format!("{program} -I FORWARD {} {bridge} -j ACCEPT", if way { "-i" } else { "-o" })
            });
            let rules: Vec<_> = rules.collect();
            warnings.push(dropped(program, &rules.join(" && ")));
        }
        if let Some(problem) = &self.distrusted {
            warnings.push(format!(
                "cannot add containers' bridges to firewalld ({problem}): containers reach other machines only as its \
                 zones allow; to allow both, run: {}",
                firewalld::remedy(&self.bridges())
            ));
        }
        warnings
    }

    /// Returns the matches that rules must accept: packets from (`true`) and to each bridge. Bridges with the usual
    /// names are covered by one pattern.
    fn ways(bridges: &[String], any: char) -> Vec<(bool, String)> {
        let others = bridges.iter().filter(|name| !name.starts_with(BRIDGE_PREFIX)).cloned();
        let names = std::iter::once(format!("{BRIDGE_PREFIX}{any}")).chain(others);
        names.flat_map(|name| [(true, name.clone()), (false, name)]).collect()
    }
}

fn dropped(what: &str, remedy: &str) -> String {
    format!(
        "the host's firewall ({what}) drops forwarded packets by default: containers reach other machines, and others \
         reach published ports, only as its rules allow; to allow both, run: {remedy}"
    )
}
