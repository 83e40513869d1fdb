//! The problems of routes: certificates that cannot be obtained or are about to expire, proxies that do not run, and
//! requests that keep failing.

use hoist_proto::{
    clock::Timestamp,
    spec::{Notice, RouteSummary, Topic},
};
use jiff::SignedDuration;

use super::Findings;

/// Longer than the pause before an order or a start is first repeated.
const DELAY: SignedDuration = SignedDuration::from_secs(15);
/// A proxy reports a failed request for a minute, and a single one is no problem.
const FAILING_REQUESTS_DELAY: SignedDuration = SignedDuration::from_secs(70);
const PROXY_KEY: &str = "proxy";

pub(super) fn find(routes: &[RouteSummary], now: Timestamp, findings: &mut Findings) {
    let mut add = |key: String, topic, subject: String, state: &str, detail: &String| {
        let notice = Notice { topic, subject, state: state.to_owned(), detail: detail.clone(), since: now };
        let delay = if topic == Topic::Failed { FAILING_REQUESTS_DELAY } else { DELAY };
        findings.problems.insert(key, (notice, delay));
    };
    let active = || routes.iter().filter(|route| !route.is_stopped);
    for route in active() {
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
        if let Some(error) = &route.task_error {
            let subject = format!("the route to {}", route.service);
            add(format!("route/{}", route.service), Topic::Failed, subject, "keeps failing", error);
        }
        if let Some(error) = &route.proxy_error {
            add(PROXY_KEY.to_owned(), Topic::Node, "the proxy".to_owned(), "does not run", error);
        }
    }
    // A new leader has not heard from the proxies yet.
    if active().any(|route| route.serving_nodes == 0) {
        findings.unknown.insert(PROXY_KEY.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_route_of_a_stopped_service_is_no_problem() {
        let route =
            RouteSummary { is_stopped: true, certificate_error: Some("refused".into()), ..RouteSummary::default() };
        let mut findings = Findings::default();
        find(&[route], Timestamp::UNIX_EPOCH, &mut findings);

        assert!(findings.problems.is_empty() && findings.unknown.is_empty());
    }

    #[test]
    fn failing_requests_are_a_problem_only_once_they_outlast_the_report_of_a_single_one() {
        let route =
            RouteSummary { service: "shop_web".into(), task_error: Some("refused".into()), ..RouteSummary::default() };
        let mut findings = Findings::default();
        find(&[route], Timestamp::UNIX_EPOCH, &mut findings);

        let (notice, delay) = &findings.problems["route/shop_web"];
        assert_eq!((notice.topic, notice.detail.as_str()), (Topic::Failed, "refused"));
        assert!(*delay > SignedDuration::from_secs(60));
    }
}
