//! Queries about networks that span nodes: the routing mesh, its ports, and subnets.

mod allocation;
pub(crate) mod mesh;
pub(crate) mod proxy_ports;
pub(crate) mod replacement;
mod subnets;

use hoist_store::Tables;

pub(crate) use allocation::wait_for_allocation;
pub(crate) use subnets::{allocate, check_subnets, given_subnets, have_common_subnet, overlap, plan};

/// Whether networks can span nodes at all: a single machine has only local ones.
pub(crate) fn is_cluster(tables: &Tables) -> bool {
    tables.cluster().is_some_and(|cluster| cluster.pki.is_some())
}
