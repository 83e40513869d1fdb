//! Whether the proxies can connect to a container that has a route, and why not.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use hoist_network::Endpoint;
use hoist_proto::spec::{Healthcheck, NetworkMode, Probe, RouteTarget};
use hoist_toolbox::blocking;
use tokio::time::Instant;

use super::probes::Prober;
use crate::model::HealthResult;

/// A program that has listened elsewhere for this long, and has done next to nothing, is not starting any more. It is
/// shorter than a route's default `wait`, so that a rollback comes in time for the requests.
const IDLE_PERIOD: Duration = Duration::from_secs(20);
const MAX_IDLE_CPU_TIME: Duration = Duration::from_millis(400);
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The engine's own name server listens there in every container.
const RESOLVER_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);
const TCP_LISTEN_STATE: &str = "0A";

/// Returns the address at which this machine's proxy reaches a container that is not on the routing mesh.
pub fn address_for_proxy(endpoints: &[Endpoint]) -> Option<IpAddr> {
    let reachable = || endpoints.iter().filter(|endpoint| endpoint.host_interface.is_some());
    let endpoint = reachable().find(|endpoint| endpoint.gateway4.is_some()).or_else(|| reachable().next())?;
    endpoint.ipv4.map(|(v4, _)| v4.into()).or(endpoint.ipv6.map(|(v6, _)| v6.into()))
}

impl Prober {
    pub(super) fn route(&self) -> Option<RouteTarget> {
        self.handle.record().spec.probes.as_ref()?.route
    }

    /// Returns a failure if the container has a route, and does not accept the connections of the proxies.
    pub(super) async fn closed_route_port(&self) -> Option<HealthResult> {
        let port = self.route()?.port;
        let result = self.ask(&Probe::until_listening(port)).await;
        if result.exit_code == 0 {
            return None;
        }

        let output = describe_wrong_listeners(&self.listeners().await, port).unwrap_or(result.output);
        Some(HealthResult { output, ..result })
    }

    /// Marks a container as unhealthy once it has evidently started at another address or port than its route's.
    pub(super) async fn report_wrong_listeners(&self, port: u16) -> ! {
        let start_period = self.handle.record().effective.healthcheck.as_ref().and_then(|check| check.start_period);
        tokio::time::sleep(start_period.unwrap_or_default().saturating_sub(IDLE_PERIOD)).await;
        self.wait_until_idle_at_other_port(port).await;

        if let Some(failure) = self.closed_route_port().await {
            tracing::warn!(container = %self.handle.id, "a container cannot be reached: {}", failure.output);
            let at_once = Healthcheck { retries: Some(1), ..Healthcheck::default() };
            self.engine.note_health(&self.handle, &at_once, failure, Duration::ZERO).await;
        }
        std::future::pending().await
    }

    async fn wait_until_idle_at_other_port(&self, port: u16) {
        let mut idle_since = Instant::now();
        let mut cpu_time_then = Duration::ZERO;

        while idle_since.elapsed() < IDLE_PERIOD {
            tokio::time::sleep(SAMPLE_INTERVAL).await;
            let stats = self.engine.stats(self.handle.id.as_str()).await.ok().flatten();
            // Without a cgroup of its own, nothing is known about its work.
            let cpu_time =
                stats.map(|stats| Duration::from_nanos(stats.cgroup.cpu.usage)).filter(|time| !time.is_zero());

            let is_idle = cpu_time.is_some_and(|now| now.saturating_sub(cpu_time_then) <= MAX_IDLE_CPU_TIME);
            if !is_idle || describe_wrong_listeners(&self.listeners().await, port).is_none() {
                idle_since = Instant::now();
                cpu_time_then = cpu_time.unwrap_or_default();
            }
        }
    }

    /// Returns the container's listening TCP sockets, if it has a network namespace of its own.
    async fn listeners(&self) -> BTreeSet<SocketAddr> {
        let has_own_network = self.handle.record().spec.network_mode == NetworkMode::Networks;
        let pid = self.handle.cell().state.pid;
        let Some(pid) = pid.filter(|_| has_own_network) else { return BTreeSet::new() };

        // The process may have exited.
        let read = move |name| std::fs::read_to_string(format!("/proc/{pid}/net/{name}")).unwrap_or_default();
        let tables = blocking(move || ["tcp", "tcp6"].map(read).concat()).await;
        tables.lines().filter_map(parse_listener).filter(|address| address.ip() != RESOLVER_ADDRESS).collect()
    }
}

/// Reads a line of `/proc/net/tcp` or `tcp6`, whose addresses are words of 32 bits in the machine's byte order.
fn parse_listener(line: &str) -> Option<SocketAddr> {
    let [_, local, _, TCP_LISTEN_STATE, ..] = line.split_whitespace().collect::<Vec<_>>()[..] else { return None };
    let (address, port) = local.split_once(':')?;

    let mut bytes = Vec::new();
    for at in (0..address.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(address.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    }

    let v4 = <[u8; 4]>::try_from(&bytes[..]).map(IpAddr::from);
    let address = v4.or(<[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from)).ok()?;
    Some(SocketAddr::new(address.to_canonical(), u16::from_str_radix(port, 16).ok()?))
}

/// Other ports on the loopback address are a program's own business.
fn describe_wrong_listeners(listeners: &BTreeSet<SocketAddr>, port: u16) -> Option<String> {
    let wrong = listeners.iter().filter(|address| address.port() == port || !address.ip().is_loopback());
    let addresses: Vec<String> = wrong.map(ToString::to_string).collect();

    (!addresses.is_empty())
        .then(|| format!("it listens on {}, but its route needs 0.0.0.0:{port}", addresses.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listeners_that_may_be_meant_for_the_route_are_named() {
        let sockets =
            ["127.0.0.1:0", "127.0.0.1:0", "0.0.0.0:0"].map(|address| std::net::TcpListener::bind(address).unwrap());
        let own = sockets.each_ref().map(|socket| socket.local_addr().unwrap());
        let table = std::fs::read_to_string("/proc/self/net/tcp").unwrap();
        let listeners = table.lines().filter_map(parse_listener).filter(|address| own.contains(address)).collect();

        let port = own[0].port();
        let expected = format!("it listens on {}, {}, but its route needs 0.0.0.0:{port}", own[2], own[0]);
        assert_eq!(describe_wrong_listeners(&listeners, port), Some(expected));
    }
}
