//! Placement constraints: `node.labels.disk==ssd`, `node.role!=manager`.

use std::{collections::BTreeMap, net::IpAddr, str::FromStr};

use super::{Node, Role};

/// A condition on a node's attribute.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Constraint {
    key: NodeAttribute,
    equal: bool,
    value: String,
}

/// The node attribute that a constraint or a placement preference refers to.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum NodeAttribute {
    /// An address or a subnet.
    Ip,
    Id,
    Hostname,
    Role,
    Os,
    Architecture,
    Label(String),
    EngineLabel(String),
}

/// Why a string is not a valid constraint.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidConstraint {
    #[error("placement constraint {0:?} has neither == nor !=")]
    NoOperator(String),
    #[error(
        "placement constraint {text:?} has the unknown key {key:?}: only node.id, node.ip, node.hostname, node.role, \
         node.platform.os, node.platform.arch, node.labels.* and engine.labels.* are supported"
    )]
    UnknownKey { text: String, key: String },
    #[error("placement constraint {0:?} has no value")]
    NoValue(String),
}

impl FromStr for Constraint {
    type Err = InvalidConstraint;

    fn from_str(text: &str) -> Result<Self, InvalidConstraint> {
        let split = |operator| text.split_once(operator).map(|(key, value): (&str, &str)| (key.trim(), value.trim()));
        let (equal, (key, value)) = match (split("=="), split("!=")) {
            (Some(parts), None) => (true, parts),
            (None, Some(parts)) => (false, parts),
            _ => return Err(InvalidConstraint::NoOperator(text.to_owned())),
        };
        if value.is_empty() {
            return Err(InvalidConstraint::NoValue(text.to_owned()));
        }
        let key = NodeAttribute::parse(key)
            .ok_or_else(|| InvalidConstraint::UnknownKey { text: text.to_owned(), key: key.to_owned() })?;
        Ok(Self { key, equal, value: value.to_owned() })
    }
}

impl NodeAttribute {
    pub fn parse(text: &str) -> Option<Self> {
        Some(match text {
            "node.id" => Self::Id,
            "node.ip" => Self::Ip,
            "node.hostname" => Self::Hostname,
            "node.role" => Self::Role,
            "node.platform.os" => Self::Os,
            "node.platform.arch" => Self::Architecture,
            _ => match (text.strip_prefix("node.labels."), text.strip_prefix("engine.labels.")) {
                (Some(label), _) if !label.is_empty() => Self::Label(label.to_owned()),
                (_, Some(label)) if !label.is_empty() => Self::EngineLabel(label.to_owned()),
                _ => return None,
            },
        })
    }

    pub fn of<'a>(&self, node: &'a Node) -> &'a str {
        let label = |labels: &'a BTreeMap<String, String>, name: &str| labels.get(name).map_or("", String::as_str);
        match self {
            Self::Id => node.id.as_str(),
            Self::Ip => &node.status.address,
            Self::Hostname => &node.description.hostname,
            Self::Role => match node.spec.role {
                Role::Manager => "manager",
                Role::Worker => "worker",
            },
            Self::Os => &node.description.os,
            Self::Architecture => &node.description.architecture,
            Self::Label(name) => label(&node.spec.labels, name),
            Self::EngineLabel(name) => label(&node.description.engine_labels, name),
        }
    }
}

impl Constraint {
    /// Returns whether the node meets the constraint. A missing label counts as an empty string.
    pub fn met_by(&self, node: &Node) -> bool {
        let found = self.key.of(node);
        if self.key == NodeAttribute::Ip {
            return is_within(found, &self.value) == self.equal;
        }
        // As in Swarm, the names of machines and platforms are not case-sensitive.
        found.eq_ignore_ascii_case(&self.value) == self.equal
    }
}

/// Returns whether an address is the given one, or is in the subnet `address/length`.
fn is_within(found: &str, wanted: &str) -> bool {
    let (wanted, length) = wanted.split_once('/').unwrap_or((wanted, "128"));
    let (Ok(found), Ok(wanted), Ok(length)) = (found.parse(), wanted.parse(), length.parse::<u32>()) else {
        return false;
    };
    let prefix = |bits: u128, width: u32| if length == 0 { 0 } else { bits >> width.saturating_sub(length) };
    match (found, wanted) {
        (IpAddr::V4(found), IpAddr::V4(wanted)) => {
            prefix(u32::from(found).into(), 32) == prefix(u32::from(wanted).into(), 32)
        }
        (IpAddr::V6(found), IpAddr::V6(wanted)) => prefix(found.into(), 128) == prefix(wanted.into(), 128),
        _ => false,
    }
}

impl super::Placement {
    /// Returns whether a node meets all constraints.
    pub fn is_met_by(&self, node: &Node) -> bool {
        self.constraints.iter().all(|text| text.parse::<Constraint>().is_ok_and(|constraint| constraint.met_by(node)))
    }
}
