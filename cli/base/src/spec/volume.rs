//! Converts the flags for volumes, mounts and tmpfs.

use std::path::Path;

use hoist_args::create::StorageFlags;
use hoist_docker::dto::host_config::HostConfig;

use super::{CallerEnvironment, SpecError, env::key_values, mount};

/// Applies the flags to the host's settings, and returns the paths of anonymous volumes.
pub fn apply(
    flags: &StorageFlags,
    host: &mut HostConfig,
    around: &CallerEnvironment,
) -> Result<Vec<String>, SpecError> {
    let (mut anonymous, mut binds) = (Vec::new(), Vec::new());
    for text in &flags.volume {
        match bind(text, around)? {
            VolumeFlagValue::Anonymous(path) => anonymous.push(path),
            VolumeFlagValue::Named(text) if binds.contains(&text) => {}
            VolumeFlagValue::Named(text) => binds.push(text),
        }
    }
    host.binds = (!binds.is_empty()).then_some(binds);
    for text in &flags.tmpfs {
        let (path, options) = text.split_once(':').unwrap_or((text, ""));
        if !path.starts_with('/') {
            return Err(SpecError::value("tmpfs", text, "the path must be absolute"));
        }
        host.tmpfs.insert(path.to_owned(), options.to_owned());
    }
    let mounts = flags.mount.iter().map(|text| mount::parse(text, around)).collect::<Result<Vec<_>, _>>()?;
    host.mounts = (!mounts.is_empty()).then_some(mounts);
    host.readonly_rootfs = flags.read_only;
    host.storage_opt = key_values("storage-opt", &flags.storage_opt, '=')?;
    host.volume_driver = flags.volume_driver.clone().unwrap_or_default();
    host.volumes_from = (!flags.volumes_from.is_empty()).then(|| flags.volumes_from.clone());
    if let Some(size) = &flags.shm_size {
        host.shm_size = super::resources::bytes("shm-size", size)?;
    }
    Ok(anonymous)
}

enum VolumeFlagValue {
    Anonymous(String),
    Named(String),
}

/// Parses `PATH`, or `SOURCE:PATH[:OPTIONS]`, in which a relative source starts with a dot.
fn bind(text: &str, around: &CallerEnvironment) -> Result<VolumeFlagValue, SpecError> {
    let fail = |reason: &str| SpecError::value("volume", text, reason);
    let parts: Vec<&str> = text.split(':').collect();
    let absolute = |path: &str| path.starts_with('/');
    match parts.as_slice() {
        [path] if absolute(path) => Ok(VolumeFlagValue::Anonymous((*path).to_owned())),
        [_] => Err(fail("expected SOURCE:PATH, or an absolute path for an anonymous volume")),
        [source, path, options @ ..] if options.len() <= 1 => {
            if source.is_empty() {
                return Err(fail("the source is missing"));
            }
            if !absolute(path) {
                return Err(fail("the path in the container must be absolute"));
            }
            let mut whole = if source.starts_with('.') || source.contains('/') && !absolute(source) {
                if !source.starts_with('.') {
                    return Err(fail("a relative source must start with ./"));
                }
                around.absolute(Path::new(source)).display().to_string()
            } else {
                (*source).to_owned()
            };
            for part in std::iter::once(path).chain(options) {
                whole.push(':');
                whole.push_str(part);
            }
            Ok(VolumeFlagValue::Named(whole))
        }
        _ => Err(fail("too many colons")),
    }
}
