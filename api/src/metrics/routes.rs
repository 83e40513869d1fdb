//! Metrics of this node's proxy and, on a manager, of the certificates.

use std::collections::BTreeMap;

use hoist_proxy::LATENCY_BUCKETS;

use super::MetricsWriter;
use crate::ApiState;

pub(super) fn write(page: &mut MetricsWriter, state: &ApiState) {
    let services = state.proxy.state().borrow().status.services.clone();
    if services.is_empty() {
        return;
    }
    page.family("hoist_route_requests_total", "counter", "The number of responses, by the class of their status");
    for (service, traffic) in &services {
        for (class, count) in (1..).zip(traffic.responses) {
            page.labelled(
                "hoist_route_requests_total",
                &[("service", service), ("code", &format!("{class}xx"))],
                count,
            );
        }
    }
    page.family("hoist_route_open_requests", "gauge", "The number of requests and streams in progress");
    for (service, traffic) in &services {
        page.labelled("hoist_route_open_requests", &[("service", service)], traffic.load.open);
    }
    page.family("hoist_route_latency_seconds", "histogram", "The time until a response begins");
    for (service, traffic) in &services {
        let (service, count, mut within) = (("service", service.as_str()), traffic.responses.iter().sum::<u64>(), 0);
        for (bound, more) in LATENCY_BUCKETS.iter().zip(traffic.latencies) {
            within += more;
            page.labelled("hoist_route_latency_seconds_bucket", &[service, ("le", &bound.to_string())], within);
        }
        page.labelled("hoist_route_latency_seconds_bucket", &[service, ("le", "+Inf")], count);
        page.labelled("hoist_route_latency_seconds_sum", &[service], traffic.total_micros as f64 / 1e6);
        page.labelled("hoist_route_latency_seconds_count", &[service], count);
    }
    let routes = state.member.control().map(|control| control.routes()).unwrap_or_default();
    page.family("hoist_route_certificate_expiry_seconds", "gauge", "When a certificate expires, in seconds since 1970");
    for (host, at) in routes.iter().filter_map(|route| Some((&route.host, route.expires?))).collect::<BTreeMap<_, _>>()
    {
        page.labelled("hoist_route_certificate_expiry_seconds", &[("host", host)], at.as_second());
    }
}
