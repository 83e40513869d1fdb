//! Information about the daemon that is collected at startup.

use hoist_api::DaemonFacts;
use hoist_toolbox::AtomicWrite;

use super::{DaemonError, DaemonSettings, roots::DaemonRoots};

/// Collects the facts that the daemon reports in `/info`.
pub fn gather(
    settings: &DaemonSettings,
    roots: &DaemonRoots,
    address_pools: Vec<(String, u8)>,
) -> Result<DaemonFacts, DaemonError> {
    Ok(DaemonFacts {
        data_root: roots.data.clone(),
        rootless: super::rootless_daemon::mapping(),
        id: identity(roots).map_err(DaemonError::Files)?,
        host_name: hoist_toolbox::host_name(),
        labels: settings.labels.clone(),
        debug: settings.debug,
        log_driver: settings.log_driver.clone().unwrap_or_else(|| "json-file".to_owned()),
        insecure_registries: settings.insecure_registries.clone(),
        registry_mirrors: settings.registry_mirrors.clone(),
        address_pools,
        socket_group: super::listener::group_id(settings.group.as_deref())?,
        advertise: settings.swarm_default_advertise_addr.clone().unwrap_or_default(),
    })
}

/// Returns the random id of the data root, in the form of a UUID. It is generated once.
fn identity(roots: &DaemonRoots) -> std::io::Result<String> {
    once(roots, "engine-id", || {
        let random = hoist_proto::id::ContainerId::random();
        let hex = random.as_str();
        [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..32]].join("-")
    })
}

/// Returns a line that is generated once per data root and then stays the same.
fn once(roots: &DaemonRoots, name: &str, make: impl FnOnce() -> String) -> std::io::Result<String> {
    let path = roots.data.join(name);
    match fs_err::read_to_string(&path) {
        Ok(text) if !text.trim().is_empty() => return Ok(text.trim().to_owned()),
        Ok(_) => {}
        Err(error) if error.kind() == std::io::ErrorKind::InvalidData => {}
        Err(err) if err.kind() == std::io::ErrorKind::NotFound => {}
        Err(err) => return Err(err),
    }
    let text = make();
    AtomicWrite::PUBLIC.write(&path, format!("{text}\n").as_bytes())?;
    Ok(text)
}
