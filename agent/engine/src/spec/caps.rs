//! Determines a container's capabilities.

use hoist_proto::spec::Security;
use oci_spec::runtime::Capability;

use crate::{EngineError, Result};

/// Docker's default set.
const DEFAULT_CAPABILITIES: [Capability; 14] = [
    Capability::Chown,
    Capability::DacOverride,
    Capability::Fsetid,
    Capability::Fowner,
    Capability::Mknod,
    Capability::NetRaw,
    Capability::Setgid,
    Capability::Setuid,
    Capability::Setfcap,
    Capability::Setpcap,
    Capability::NetBindService,
    Capability::SysChroot,
    Capability::Kill,
    Capability::AuditWrite,
];

/// Returns the bounding set, ordered by the kernel's numbers.
///
/// Docker's rules: with `ALL` added, the container gets all capabilities except the dropped ones; with `ALL` dropped,
/// it gets only the added ones.
pub(super) fn bounding(security: &Security) -> Result<Vec<Capability>> {
    let (add, drop) = (CapabilityList::parse(&security.cap_add)?, CapabilityList::parse(&security.cap_drop)?);
    let kept = |one: &Capability| {
        if security.privileged {
            true
        } else if add.all {
            !drop.some.contains(one)
        } else if drop.all {
            add.some.contains(one)
        } else {
            add.some.contains(one) || (DEFAULT_CAPABILITIES.contains(one) && !drop.some.contains(one))
        }
    };
    Ok(hoist_runtime::capabilities().filter(kept).collect())
}

/// The capabilities that a list names.
struct CapabilityList {
    /// Whether the list contains `ALL`.
    all: bool,
    some: Vec<Capability>,
}

impl CapabilityList {
    /// Parses names in any case, with or without `CAP_`.
    fn parse(list: &[String]) -> Result<Self> {
        let mut named = Self { all: false, some: Vec::new() };
        for text in list {
            let upper = text.trim().to_ascii_uppercase();
            match upper.strip_prefix("CAP_").unwrap_or(&upper) {
                "ALL" => named.all = true,
                name => named.some.push(name.parse().map_err(|_| {
                    EngineError::InvalidParameter(format!("invalid capability: unknown capability {text:?}"))
                })?),
            }
        }
        Ok(named)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(add: &[&str], drop: &[&str]) -> usize {
        let list = |items: &[&str]| items.iter().map(|item| (*item).to_owned()).collect();
        bounding(&Security { cap_add: list(add), cap_drop: list(drop), ..Security::default() }).unwrap().len()
    }

    #[test]
    fn bounding_set_applies_added_and_dropped_capabilities() {
        assert_eq!(count(&[], &[]), 14);
        assert_eq!(count(&["NET_ADMIN", "cap_chown"], &["mknod"]), 14);
        assert_eq!(count(&[], &["ALL"]), 0);
        assert_eq!(count(&["SYS_TIME"], &["ALL"]), 1);
        assert_eq!(count(&["ALL"], &["SYS_ADMIN"]), 40);
        let bad = Security { cap_add: vec!["SYS_ADMN".into()], ..Security::default() };
        assert!(bounding(&bad).unwrap_err().to_string().contains("SYS_ADMN"));
    }
}
