//! The problems of routes: certificates that cannot be obtained or are about to expire, and proxies that do not run.

use hoist_proto::{
    clock::Timestamp,
    spec::{Notice, RouteSummary, Topic},
};
use jiff::SignedDuration;

use super::Findings;

/// Longer than the pause before an order or a start is first repeated.
const DELAY: SignedDuration = SignedDuration::from_secs(15);
const PROXY_KEY: &str = "proxy";

pub(super) fn find(routes: &[RouteSummary], now: Timestamp, findings: &mut Findings) {
    let mut add = |key: String, topic, subject: String, state: &str, detail: &String| {
        let notice = Notice { topic, subject, state: state.to_owned(), detail: detail.clone(), since: now };
        findings.problems.insert(key, (notice, DELAY));
    };
    for route in routes {
        if let Some(error) = &route.certificate_error {
            let state = if route.expires.is_some() { "needs to be renewed" } else { "is missing" };
            add(
                format!("certificate/{}", route.host),
                Topic::Certificate,
                format!("the certificate of {}", route.host),
                state,
                error,
            );
        }
        if let Some(error) = &route.proxy_error {
            add(PROXY_KEY.to_owned(), Topic::Node, "the proxy".to_owned(), "does not run", error);
        }
    }
    // A new leader has not heard from the proxies yet.
    if routes.iter().any(|route| route.serving_nodes == 0) {
        findings.unknown.insert(PROXY_KEY.to_owned());
    }
}
