//! Which addresses routes take, and keep from others.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{Route, RoutedService};

/// The routes of a service that was removed, but is still in its project's file. They keep other routes from getting its
/// requests without its rules.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldRoutes {
    pub project: String,
    /// When the service was created.
    pub since: Timestamp,
    pub routes: Vec<Route>,
}

/// Why a container cannot have a route of its label.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LabelConflict {
    #[error("{address} is already routed to {owner}")]
    Taken { address: String, owner: String },
    #[error("{address} is protected by {owner}, and a label cannot have that protection")]
    Protected { address: String, owner: String },
}

impl Route {
    /// Returns the wildcard that stands for a host, unless that is one itself.
    pub fn wildcard_of(host: &str) -> Option<String> {
        let (label, domain) = host.split_once('.')?;
        (label != "*").then(|| format!("*.{domain}"))
    }

    /// Returns whether the other route takes a part of this one's paths, in any spelling. A route for all paths of a host
    /// is a site of its own, and no part of a wildcard's.
    pub fn encloses(&self, other: &Self) -> bool {
        let Some((start, rest)) = other.path.split_at_checked(self.path.len()) else { return false };
        let has_path = start.eq_ignore_ascii_case(&self.path) && (rest.is_empty() || rest.starts_with('/'));
        let is_wildcard = || !other.path.is_empty() && Self::wildcard_of(&other.host).as_ref() == Some(&self.host);

        has_path && (self.host == other.host || is_wildcard())
    }

    /// Checks a route of a container's label against the routes that take precedence.
    ///
    /// # Errors
    /// Fails if it would take the address of one of them, or a part of a protected one.
    pub fn check_as_label(&self, services: &[RoutedService]) -> Result<(), LabelConflict> {
        for service in services {
            // Names of services have no dot; the others are `container.NAME` and `daemon.dashboard`.
            let (kind, name) = service.name.split_once('.').unwrap_or(("service", &service.name));
            let owner = || format!("{kind} {name}");

            for route in &service.routes {
                if route.has_address_of(self) || route.redirect_from.contains(&self.host) {
                    return Err(LabelConflict::Taken { address: self.address(), owner: owner() });
                }
                if route.is_protected() && route.encloses(self) {
                    return Err(LabelConflict::Protected { address: route.address(), owner: owner() });
                }
            }
        }
        Ok(())
    }
}
