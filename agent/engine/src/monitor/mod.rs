//! Monitoring of running containers: health checks, probes and hooks.

mod health;
mod hooks;
mod probe_request;
mod probes;
mod route_port;

pub use route_port::address_for_proxy;
