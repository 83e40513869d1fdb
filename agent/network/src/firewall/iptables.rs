//! Hoist's rules in the chain `FORWARD` of iptables' table `filter`, where ufw, Docker and many administrators decide
//! which packets a host forwards.
//!
//! A packet that Hoist's own table accepts must still pass this chain, whose policy is often to drop. Therefore it
//! calls a chain of Hoist's that accepts packets from and to Hoist's bridges. Hoist's own table still decides which
//! ports are open. The rules have the same form as those of iptables, so that iptables can list, save and remove them.

use nix::errno::Errno;

use super::expression::{MetaKey, R0, RuleBuilder, Verdict};
use super::objects;
use super::table::Firewall;
use super::wire::{self, NftTransaction};
use crate::netlink::{NetlinkError, attributes};

const FILTER_TABLE: &str = "filter";
const FORWARD_CHAIN: &str = "FORWARD";
/// The prefix of all bridges that are not named by a user or by the settings.
pub(crate) const BRIDGE_PREFIX: &str = "hst-";

/// A chain that all forwarded packets pass.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ForwardChain {
    pub(crate) family: u8,
    pub(crate) table: String,
    pub(crate) name: String,
    /// Whether packets are dropped if no rule accepts them.
    pub(crate) drops: bool,
}

impl ForwardChain {
    /// Returns whether this is iptables' own chain, to which Hoist may add rules.
    pub(crate) fn is_iptables(&self) -> bool {
        self.table == FILTER_TABLE && self.name == FORWARD_CHAIN && matches!(self.family, wire::IPV4 | wire::IPV6)
    }
}

/// The relevant parts of a rule.
#[derive(Debug, Default, PartialEq, Eq)]
struct ParsedRule {
    handle: u64,
    /// The chain that the rule calls.
    jumps: Option<String>,
    /// The comparison, if it is the rule's only condition: the key of the loaded value, and the expected value.
    compares: Option<(u32, Vec<u8>)>,
    accepts: bool,
}

impl Firewall {
    /// Returns the chains of other programs that all forwarded packets pass.
    pub(crate) fn forward_chains(&mut self) -> Result<Vec<ForwardChain>, NetlinkError> {
        const POLICY_DROP: [u8; 4] = [0; 4];
        const HOOK_FORWARD: [u8; 4] = [0, 0, 0, 2];
        let mut found = Vec::new();
        wire::list(
            &mut self.socket,
            libc::NFT_MSG_GETCHAIN,
            libc::AF_UNSPEC as u8,
            |_| {},
            |family, chain| {
                let hook = attribute(chain, 4).and_then(|hook| attribute(hook, 1));
                if hook.is_some_and(|number| number == HOOK_FORWARD)
                    && let (Some(table), Some(name)) = (text(chain, 1), text(chain, 3))
                {
                    let drops = attribute(chain, 5).is_some_and(|policy| policy == POLICY_DROP);
                    found.push(ForwardChain { family, table, name, drops });
                }
            },
        )?;
        found.retain(|chain| chain.table != self.table);
        Ok(found)
    }

    /// Lets packets from and to these bridges pass the chain, unless they already do. Returns true if rules were
    /// missing.
    pub(crate) fn allow_bridges(&mut self, chain: &ForwardChain, bridges: &[String]) -> Result<bool, NetlinkError> {
        let own = self.pass_chain();
        let wanted = comparisons(bridges);
        let forward = self.rules(chain.family, FILTER_TABLE, FORWARD_CHAIN)?;
        let called = forward.iter().any(|rule| rule.jumps.as_ref() == Some(&own));
        let complete = called && {
            let rules = self.rules(chain.family, FILTER_TABLE, &own)?;
            rules.iter().map(|rule| rule.compares.as_ref()).eq(wanted.iter().map(Some))
        };
        if complete {
            return Ok(false);
        }
        let mut t = NftTransaction::new(chain.family);
        objects::put_chain(&mut t, FILTER_TABLE, &own, None);
        objects::empty_chain(&mut t, FILTER_TABLE, &own);
        for (key, name) in &wanted {
            let key = if *key == MetaKey::InName as u32 { MetaKey::InName } else { MetaKey::OutName };
            objects::put_rule(&mut t, FILTER_TABLE, &own, |r| {
                r.load(key, R0).is(R0, name).count().verdict(Verdict::Accept)
            });
        }
        if !called {
            // Docker's rules come first: they keep others away from its containers, and DOCKER-USER contains what
            // administrators forbid for both engines.
            let docker = |rule: &&ParsedRule| rule.jumps.as_ref().is_some_and(|chain| chain.starts_with("DOCKER"));
            let behind = forward.iter().take_while(docker).last().map(|rule| rule.handle);
            objects::insert_rule(&mut t, FILTER_TABLE, FORWARD_CHAIN, behind, |r: &mut RuleBuilder<'_, '_>| {
                r.count().verdict(Verdict::Jump(&own));
            });
        }
        match t.commit(&mut self.socket) {
            // Another program has removed the table meanwhile.
            Err(refusal) if refusal.errno == Errno::ENOENT => Ok(false),
            committed => committed.map(|()| true),
        }
    }

    /// Returns whether a chain that is not iptables' own has the rules for these bridges that a warning recommends.
    pub(crate) fn allows_bridges(&mut self, chain: &ForwardChain, bridges: &[String]) -> Result<bool, NetlinkError> {
        let name = |value: &[u8]| value.split(|byte| *byte == 0).next().unwrap_or_default().to_vec();
        let rules = self.rules(chain.family, &chain.table, &chain.name)?;
        let accepted: Vec<_> = rules
            .into_iter()
            .filter(|rule| rule.accepts)
            .filter_map(|rule| rule.compares.map(|(key, value)| (key, name(&value))))
            .collect();
        Ok(comparisons(bridges).iter().all(|(key, value)| accepted.contains(&(*key, name(value)))))
    }

    /// Returns the name of Hoist's chain in iptables' table; each daemon on a machine has a separate one.
    fn pass_chain(&self) -> String {
        self.table.replacen("hoist", "HOIST-FORWARD", 1)
    }

    fn rules(&mut self, family: u8, table: &str, chain: &str) -> Result<Vec<ParsedRule>, NetlinkError> {
        let mut rules = Vec::new();
        let listed = wire::list(
            &mut self.socket,
            libc::NFT_MSG_GETRULE,
            family,
            |a| {
                a.text(1, table).text(2, chain);
            },
            |_, rule| {
                // Old kernels also return the rules of other chains.
                if text(rule, 1).as_deref() == Some(table) && text(rule, 2).as_deref() == Some(chain) {
                    rules.push(read(rule));
                }
            },
        );
        match listed {
            Err(refusal) if refusal.errno == Errno::ENOENT => Ok(Vec::new()),
            listed => listed.map(|()| rules),
        }
    }
}

/// Returns the comparisons in the rules of Hoist's chain, in order: for all bridges with the usual prefix together, and
/// for each of the others.
fn comparisons(bridges: &[String]) -> Vec<(u32, Vec<u8>)> {
    let mut names = vec![BRIDGE_PREFIX.as_bytes().to_vec()];
    let mut others: Vec<_> = bridges.iter().filter(|name| !name.starts_with(BRIDGE_PREFIX)).collect();
    others.sort();
    // The trailing zero makes the comparison cover the whole name, not only its beginning.
    names.extend(others.into_iter().map(|name| [name.as_bytes(), b"\0"].concat()));
    let both = |name: Vec<u8>| [(MetaKey::InName as u32, name.clone()), (MetaKey::OutName as u32, name)];
    names.into_iter().flat_map(both).collect()
}

fn attribute(bytes: &[u8], kind: u16) -> Option<&[u8]> {
    attributes(bytes).find(|(k, _)| *k == kind).map(|(_, value)| value)
}

fn text(bytes: &[u8], kind: u16) -> Option<String> {
    attribute(bytes, kind).map(|value| String::from_utf8_lossy(value).trim_end_matches('\0').to_owned())
}

fn number(bytes: &[u8], kind: u16) -> Option<u32> {
    attribute(bytes, kind)?.first_chunk().map(|value| u32::from_be_bytes(*value))
}

fn read(rule: &[u8]) -> ParsedRule {
    let handle = attribute(rule, 3).and_then(|value| value.first_chunk()).map_or(0, |value| u64::from_be_bytes(*value));
    let mut read = ParsedRule { handle, ..ParsedRule::default() };
    let mut loaded = None;
    // A rule with further conditions, such as a port, is not about a whole interface.
    let mut conditions = 0;
    for (_, expression) in attributes(attribute(rule, 4).unwrap_or_default()) {
        let Some(data) = attribute(expression, 2) else { continue };
        match text(expression, 1).as_deref() {
            Some("immediate") => {
                let verdict = attribute(data, 2).and_then(|value| attribute(value, 2)).unwrap_or_default();
                read.jumps = text(verdict, 2);
                read.accepts = number(verdict, 1) == Some(1);
            }
            Some("meta") => loaded = number(data, 2),
            Some("cmp") => {
                let value = attribute(data, 3).and_then(|value| attribute(value, 1));
                read.compares = loaded.zip(value.map(<[u8]>::to_vec));
                conditions += 1;
            }
            Some("counter") => {}
            _ => conditions += 1,
        }
    }
    read.compares = read.compares.filter(|_| conditions == 1);
    read
}
