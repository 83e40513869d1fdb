//! Routes: `check` validates them, `table` derives what the proxies serve, and `hub` exchanges tables and reports with
//! the nodes.

mod certificates;
mod check;
mod conflicts;
mod endpoint;
mod files;
pub(crate) mod held;
mod hub;
mod older_nodes;
mod owners;
mod table;
#[cfg(test)]
mod tests;
mod tls;

pub use certificates::CertificateNeeds;
pub(crate) use certificates::{Choice, HostCertificates};
pub(crate) use check::{check, prepare, warnings};
pub(crate) use endpoint::{endpoint_certificate, with_endpoint};
pub(crate) use files::RouteFiles;
pub(crate) use hub::RouteHub;
pub(crate) use older_nodes::table_for;
pub(crate) use owners::projects_of_host;
pub use table::RouteSnapshot;
pub(crate) use table::{ServingState, served_services};
pub(crate) use tls::tls_sources;
