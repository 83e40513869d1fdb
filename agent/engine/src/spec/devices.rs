//! Devices: the default ones, the requested ones, and the access rules for both.

use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;

use hoist_proto::spec::{ContainerSpec, DeviceMapping};
use oci_spec::runtime::{LinuxDevice, LinuxDeviceCgroup, LinuxDeviceType};

use crate::{EngineError, Result};

/// A device node and the access rule for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DeviceWithAccess {
    pub node: LinuxDevice,
    /// Any of `r`, `w` and `m`.
    access: String,
}

impl DeviceWithAccess {
    fn read(host: &Path, container: String, access: &str) -> std::io::Result<Option<Self>> {
        let meta = std::fs::metadata(host)?;
        let kind = match meta.file_type() {
            kind if kind.is_char_device() => LinuxDeviceType::C,
            kind if kind.is_block_device() => LinuxDeviceType::B,
            _ => return Ok(None),
        };
        let mut node = LinuxDevice::default();
        node.set_path(container.into())
            .set_typ(kind)
            .set_major(rustix::fs::major(meta.rdev()).into())
            .set_minor(rustix::fs::minor(meta.rdev()).into())
            .set_file_mode(Some(meta.mode() & 0o7777))
            .set_uid(Some(meta.uid()))
            .set_gid(Some(meta.gid()));
        Ok(Some(Self { node, access: access.to_owned() }))
    }
}

/// Returns the devices of a mapping: a single one, or all those below a directory.
pub(crate) fn find_devices(mapping: &DeviceMapping) -> Result<Vec<DeviceWithAccess>> {
    let access = if mapping.permissions.is_empty() { "rwm" } else { &mapping.permissions };
    if !access.bytes().all(|byte| b"rwm".contains(&byte)) {
        return Err(EngineError::InvalidParameter(format!("invalid device mode {access:?} of {}", mapping.host)));
    }
    let container = if mapping.container.is_empty() { &mapping.host } else { &mapping.container };
    if !container.starts_with('/') {
        return Err(EngineError::InvalidParameter(format!("device path {container:?} is not absolute")));
    }
    let gather = |error: std::io::Error| {
        EngineError::InvalidParameter(format!(
            "error gathering device information while adding custom device {:?}: {error}",
            mapping.host
        ))
    };
    let host = Path::new(&mapping.host);
    if host.is_dir() {
        let mut found = Vec::new();
        below(host, container, access, &mut found).map_err(gather)?;
        if found.is_empty() {
            return Err(gather(std::io::Error::other("it contains no devices")));
        }
        return Ok(found);
    }
    let device = DeviceWithAccess::read(host, container.clone(), access).map_err(gather)?;
    device.map(|device| vec![device]).ok_or_else(|| gather(std::io::Error::other("not a device node")))
}

fn below(host: &Path, container: &str, access: &str, found: &mut Vec<DeviceWithAccess>) -> std::io::Result<()> {
    for entry in fs_err::read_dir(host)? {
        let entry = entry?;
        let inside = format!("{container}/{}", entry.file_name().to_string_lossy());
        let kind = entry.file_type()?;
        if kind.is_dir() {
            below(&entry.path(), &inside, access, found)?;
        } else if !kind.is_symlink() {
            found.extend(DeviceWithAccess::read(&entry.path(), inside, access)?);
        }
    }
    Ok(())
}

/// Returns all of the host's devices, for privileged containers, except those that every container has its own version
/// of.
pub(crate) fn all_host_devices() -> Vec<DeviceWithAccess> {
    let mut found = Vec::new();
    let Ok(entries) = std::fs::read_dir("/dev") else { return found };
    for entry in entries.flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let own = ["pts", "shm", "fd", "mqueue", "console", "ptmx", "null", "zero", "full", "random", "urandom", "tty"];
        if own.contains(&name.as_str()) || name.starts_with(".lxc") {
            continue;
        }
        let inside = format!("/dev/{name}");
        match entry.file_type() {
            Ok(kind) if kind.is_dir() => drop(below(&entry.path(), &inside, "rwm", &mut found)),
            Ok(kind) if !kind.is_symlink() => {
                if let Ok(Some(device)) = DeviceWithAccess::read(&entry.path(), inside, "rwm") {
                    found.push(device);
                }
            }
            _ => {}
        }
    }
    found
}

/// Returns the access rules: deny everything, then allow the defaults, then the requested devices.
pub(super) fn rules(spec: &ContainerSpec, devices: &[DeviceWithAccess]) -> Result<Vec<LinuxDeviceCgroup>> {
    let everything = |allow| {
        let mut rule = LinuxDeviceCgroup::default();
        rule.set_allow(allow).set_access(Some("rwm".into()));
        rule
    };
    if spec.security.privileged {
        return Ok(vec![everything(true)]);
    }
    let (c, b) = (LinuxDeviceType::C, LinuxDeviceType::B);
    let mut rules = vec![everything(false), allow(c, None, None, "m"), allow(b, None, None, "m")];
    for (major, minor) in [(1, 3), (1, 5), (1, 7), (1, 8), (1, 9), (5, 0), (5, 1), (5, 2)] {
        rules.push(allow(c, Some(major), Some(minor), "rwm"));
    }
    rules.push(allow(c, Some(136), None, "rwm"));
    for DeviceWithAccess { node, access } in devices {
        rules.push(allow(node.typ(), Some(node.major()), Some(node.minor()), access));
    }
    for text in &spec.resources.device_cgroup_rules {
        rules.push(parse_rule(text)?);
    }
    Ok(rules)
}

fn allow(kind: LinuxDeviceType, major: Option<i64>, minor: Option<i64>, access: &str) -> LinuxDeviceCgroup {
    let mut rule = LinuxDeviceCgroup::default();
    rule.set_allow(true).set_typ(Some(kind)).set_major(major).set_minor(minor).set_access(Some(access.to_owned()));
    rule
}

/// Parses a rule such as `c 1:* rwm`.
fn parse_rule(text: &str) -> Result<LinuxDeviceCgroup> {
    let bad = || EngineError::InvalidParameter(format!("invalid device cgroup rule format: {text:?}"));
    let words: Vec<&str> = text.split_whitespace().collect();
    let [kind, numbers, access] = words[..] else { return Err(bad()) };
    let (major, minor) = numbers.split_once(':').ok_or_else(bad)?;
    let number = |text: &str| if text == "*" { Ok(None) } else { text.parse::<i64>().map(Some).map_err(|_| bad()) };
    let kind = match kind {
        "a" => LinuxDeviceType::A,
        "b" => LinuxDeviceType::B,
        "c" => LinuxDeviceType::C,
        _ => return Err(bad()),
    };
    if !access.bytes().all(|byte| b"rwm".contains(&byte)) {
        return Err(bad());
    }
    Ok(allow(kind, number(major)?, number(minor)?, access))
}
