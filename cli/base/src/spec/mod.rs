//! Converts flags to the JSON bodies of the Docker Engine API.
//!
//! [`container`] returns the body of `POST /containers/create`; each of the other files handles a group of flags.
//! Variables, files and the working directory are read through [`CallerEnvironment`], so that tests can replace them.

pub mod as_me;
mod caller_environment;
mod env;
mod error;
mod gpus;
mod health;
mod mount;
mod network;
mod ports;
mod process;
mod resources;
mod security;
pub mod service;
#[cfg(test)]
mod tests;
mod volume;

pub use caller_environment::CallerEnvironment;
pub use env::key_values;
pub use error::SpecError;
pub use network::endpoint;
pub use process::exec;
pub use resources::{restart_policy, update};

use hoist_args::create::{CreateFlags, WindowsFlags};
use hoist_docker::dto::{EmptyObject, config::Config, endpoint::NetworkingConfig, host_config::HostConfig};

/// Returns the body of `POST /containers/create`.
///
/// # Errors
/// Returns a [`SpecError`] that names the invalid flag and its value.
pub fn container(flags: &CreateFlags, around: &CallerEnvironment) -> Result<Config, SpecError> {
    refuse_windows(&flags.windows)?;
    if flags.security.use_api_socket {
        return Err(SpecError::unsupported("use-api-socket", "mount the socket with --volume instead"));
    }
    let mut host = HostConfig::default();
    let mut config = process::config(flags, around)?;
    network::apply(&flags.network, &mut config, &mut host)?;
    ports::apply(&flags.network, &mut config, &mut host)?;
    let volumes = volume::apply(&flags.storage, &mut host, around)?;
    if !volumes.is_empty() {
        config.volumes = Some(volumes.into_iter().map(|path| (path, EmptyObject {})).collect());
    }
    resources::apply(&flags.resources, &mut host)?;
    security::apply(&flags.security, &mut host, around)?;
    host.group_add = (!flags.process.group_add.is_empty()).then(|| flags.process.group_add.clone());
    if flags.process.as_me {
        as_me::apply(&mut config, &mut host, around)?;
    }
    config.healthcheck = health::check(&flags.lifecycle)?;
    let life = &flags.lifecycle;
    host.annotations = key_values("annotation", &life.annotation, '=')?;
    host.auto_remove = life.rm;
    host.runtime = life.runtime.clone().unwrap_or_default();
    host.log_config.kind = life.log_driver.clone().unwrap_or_default();
    host.log_config.config = key_values("log-opt", &life.log_opt, '=')?;
    if host.log_config.kind == "none" && !host.log_config.config.is_empty() {
        return Err(SpecError::conflict("log-opt", "the log driver none does not accept options"));
    }
    host.container_id_file = life.cidfile.as_ref().map(|path| path.display().to_string()).unwrap_or_default();
    if let Some(policy) = life.restart.as_ref().filter(|policy| !policy.is_empty()) {
        host.restart_policy = restart_policy(policy)?;
        if life.rm && host.restart_policy.name != "no" {
            return Err(SpecError::conflict("rm", "cannot be combined with --restart"));
        }
    }
    host.init = flags.process.init;
    host.isolation = flags.windows.isolation.clone().unwrap_or_default();
    config.networking_config =
        config.networking_config.take().filter(|config: &NetworkingConfig| !config.endpoints_config.is_empty());
    config.host_config = Some(Box::new(host));
    Ok(config)
}

fn refuse_windows(flags: &WindowsFlags) -> Result<(), SpecError> {
    let given = [
        ("cpu-count", flags.cpu_count.is_some()),
        ("cpu-percent", flags.cpu_percent.is_some()),
        ("io-maxbandwidth", flags.io_maxbandwidth.is_some()),
        ("io-maxiops", flags.io_maxiops.is_some()),
        ("isolation", flags.isolation.as_deref().is_some_and(|value| !matches!(value, "" | "default"))),
    ];
    match given.iter().find(|(_, given)| *given) {
        Some((flag, _)) => Err(SpecError::unsupported(flag, "it applies only to Windows")),
        None => Ok(()),
    }
}
