//! A route with all that its requests need, prepared once for each table.

use std::{sync::Arc, time::Duration};

use hoist_proto::spec::Route;
use http::HeaderName;

use crate::{
    answer::ErrorPages, forward_auth::AuthGate, headers::HeaderRules, passwords::Passwords, pool::TaskPool,
    traffic::TrafficCounters,
};

/// One port of a service.
#[derive(Debug)]
pub(crate) struct Destination {
    pub pool: Arc<TaskPool>,
    pub traffic: Arc<TrafficCounters>,
    pub is_stopped: bool,
}

#[derive(Debug)]
pub(crate) struct ServedRoute {
    pub route: Route,
    pub service: String,
    pub destination: Destination,
    pub passwords: Option<Arc<Passwords>>,
    pub gate: Option<AuthGate>,
    /// The fields in which the service expects to be told who a user is, on any of its routes.
    pub identity_headers: Vec<HeaderName>,
    pub request_headers: HeaderRules,
    pub response_headers: HeaderRules,
    pub pages: ErrorPages,
}

impl ServedRoute {
    /// Returns how long a request waits for a task.
    pub fn wait(&self) -> Duration {
        self.route.wait.unwrap_or(Route::DEFAULT_WAIT)
    }
}
