//! The conditions that a node must meet, each with an explanation for when it does not.

use std::fmt;

use hoist_proto::{
    protocol::Protocol,
    spec::{Availability, Node, NodeState as State},
    unit,
};

use crate::{NodeState, ReturnTo, TaskRequirements, device};

/// One condition.
pub(crate) struct NodeFilter {
    pub(crate) suits: fn(&TaskRequirements, &NodeState, u32) -> bool,
    /// Describes the problem with `n` nodes; the task's requirements provide the amounts.
    explain: fn(u32, &TaskRequirements) -> String,
    pub(crate) kind: NodeFilterKind,
}

/// The property of a node that a condition is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NodeFilterKind {
    /// Whether the node is currently available. Tasks of global services wait until it is.
    Presence,
    /// Whether the node is suitable at all. Global services do not run on unsuitable nodes.
    Fitness,
    /// Whether the node has enough free resources.
    Room,
}

fn is_or_are(n: u32) -> &'static str {
    if n == 1 { "node is" } else { "nodes are" }
}

fn has_or_have(n: u32) -> &'static str {
    if n == 1 { "node has" } else { "nodes have" }
}

fn lack(n: u32) -> &'static str {
    if n == 1 { "node lacks" } else { "nodes lack" }
}

/// The filters in order of evaluation. A node is counted only under the first filter that it fails.
pub(crate) const NODE_FILTERS: &[NodeFilter] = &[
    NodeFilter {
        suits: |_, state, _| state.node.status.state == State::Ready,
        explain: |n, _| format!("{n} {} not ready", is_or_are(n)),
        kind: NodeFilterKind::Presence,
    },
    NodeFilter {
        suits: |needs, state, _| {
            needs.returning == Some(ReturnTo::PausedOrDrained) || state.node.spec.availability != Availability::Drain
        },
        explain: |n, _| format!("{n} {} drained", is_or_are(n)),
        kind: NodeFilterKind::Fitness,
    },
    NodeFilter {
        suits: |needs, state, _| !needs.is_fenced || state.node.description.protocol >= Protocol::ACCESS,
        explain: |n, _| format!("{n} {} a Hoist that is too old for access rules", has_or_have(n)),
        kind: NodeFilterKind::Fitness,
    },
    NodeFilter {
        suits: |needs, state, _| needs.returning.is_some() || state.node.spec.availability != Availability::Pause,
        explain: |n, _| format!("{n} {} paused", is_or_are(n)),
        kind: NodeFilterKind::Fitness,
    },
    NodeFilter {
        suits: |needs, state, _| {
            needs.constraints.iter().all(|one| one.as_ref().is_some_and(|constraint| constraint.met_by(&state.node)))
        },
        explain: |n, needs| {
            let constraints = needs.constraint_texts.join(", ");
            format!("{n} {} not meet the constraints ({constraints})", if n == 1 { "node does" } else { "nodes do" })
        },
        kind: NodeFilterKind::Fitness,
    },
    NodeFilter {
        suits: |needs, state, _| has_platform(&needs.platforms, &state.node),
        explain: |n, needs| format!("{n} {} a platform other than {}", has_or_have(n), needs.platforms.join(" or ")),
        kind: NodeFilterKind::Fitness,
    },
    NodeFilter {
        suits: |needs, state, _| device::could_satisfy(needs, state),
        explain: |n, needs| format!("{n} {} {}", has_or_have(n), device::describe_missing(&needs.devices, "")),
        kind: NodeFilterKind::Fitness,
    },
    NodeFilter {
        suits: |needs, state, _| {
            needs.nano_cpus == 0 || state.nano_cpus.saturating_add(needs.nano_cpus) <= state.node.description.nano_cpus
        },
        explain: |n, needs| format!("{n} {} {} free CPUs", lack(n), needs.nano_cpus as f64 / 1e9),
        kind: NodeFilterKind::Room,
    },
    NodeFilter {
        suits: |needs, state, _| {
            needs.memory == 0 || state.memory.saturating_add(needs.memory) <= state.node.description.memory
        },
        explain: |n, needs| format!("{n} {} {} of free memory", lack(n), unit::format_bytes_binary(needs.memory)),
        kind: NodeFilterKind::Room,
    },
    NodeFilter {
        suits: |needs, state, _| device::has_free(needs, state),
        explain: |n, needs| format!("{n} {} {}", has_or_have(n), device::describe_missing(&needs.devices, "free")),
        kind: NodeFilterKind::Room,
    },
    NodeFilter {
        suits: |needs, _, mine| needs.most_per_node == 0 || mine < needs.most_per_node,
        explain: |n, needs| {
            format!("{n} {} the maximum of {} tasks of the service", has_or_have(n), needs.most_per_node)
        },
        kind: NodeFilterKind::Room,
    },
    NodeFilter {
        suits: |needs, state, _| needs.ports.iter().all(|port| !state.ports.contains_key(port)),
        explain: |n, needs| {
            let ports: Vec<String> = needs.ports.iter().map(|(protocol, port)| format!("{port}/{protocol}")).collect();
            format!("port {} is taken on {n} {}", ports.join(", "), if n == 1 { "node" } else { "nodes" })
        },
        kind: NodeFilterKind::Room,
    },
];

fn has_platform(wanted: &[String], node: &Node) -> bool {
    // A node that has not reported its platform yet is not excluded.
    let node = &node.description;
    wanted.is_empty()
        || node.architecture.is_empty()
        || wanted.iter().any(|platform| {
            let mut parts = platform.split('/');
            let os = parts.next().unwrap_or_default();
            (os.is_empty() || os == node.os)
                && parts.next().is_none_or(|arch| arch.is_empty() || same_architecture(arch, &node.architecture))
        })
}

/// Returns the first condition of these kinds that the node fails.
pub(crate) fn first_failed(
    kinds: &[NodeFilterKind],
    needs: &TaskRequirements,
    state: &NodeState,
    mine: u32,
) -> Option<usize> {
    NODE_FILTERS.iter().position(|filter| kinds.contains(&filter.kind) && !(filter.suits)(needs, state, mine))
}

/// The reasons why no node is suitable for a task.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct NoSuitableNode {
    reasons: Vec<String>,
}

impl NoSuitableNode {
    pub(crate) fn new(needs: &TaskRequirements, rejected: &[u32]) -> Self {
        let failed = NODE_FILTERS.iter().zip(rejected).filter(|(_, count)| **count > 0);
        Self { reasons: failed.map(|(filter, count)| (filter.explain)(*count, needs)).collect() }
    }

    /// Returns a reason for each condition that has excluded nodes.
    pub fn reasons(&self) -> &[String] {
        &self.reasons
    }
}

impl fmt::Display for NoSuitableNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.reasons.is_empty() {
            return f.write_str("no suitable node: the cluster has no nodes");
        }
        write!(f, "no suitable node ({})", self.reasons.join(", "))
    }
}

/// Compares architectures, for which images and the kernel use different names.
fn same_architecture(left: &str, right: &str) -> bool {
    fn plain(name: &str) -> &str {
        match name {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        }
    }
    plain(left) == plain(right)
}
