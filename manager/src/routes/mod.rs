//! Routes: `check` validates them, `table` derives what the proxies serve, and `hub` exchanges tables and reports with
//! the nodes.

mod check;
mod hub;
mod table;

pub(crate) use check::{check, prepare};
pub(crate) use hub::RouteHub;
pub use table::RouteSnapshot;
pub(crate) use table::{hosts, routed_services};
