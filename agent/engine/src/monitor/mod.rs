//! Monitoring of running containers: health checks and hooks.

mod health;
mod hooks;
