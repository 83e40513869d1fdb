//! Applies CDI edits to a container's OCI spec.

use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;

use oci_spec::runtime::{
    Hook, Hooks, Linux, LinuxDevice, LinuxDeviceCgroup, LinuxDeviceType, LinuxIntelRdt, LinuxNetDevice, Mount, Spec,
};

use super::{ContainerEdits, DeviceNode, IntelRdt, model};
use crate::{DeviceError, Result};

/// Applies edits to an OCI spec.
///
/// # Errors
/// `Missing` if a device node or the source of a mount does not exist on this host, or has another type than the edits
/// say.
pub fn apply(edits: &ContainerEdits, spec: &mut Spec) -> Result<()> {
    let process = spec.process_mut().get_or_insert_default();
    for variable in &edits.env {
        set_variable(process.env_mut().get_or_insert_default(), variable);
    }
    let user = process.user_mut();
    let owner = (Some(user.uid()).filter(|uid| *uid > 0), Some(user.gid()).filter(|gid| *gid > 0));
    for gid in edits.additional_gids.iter().filter(|gid| **gid != 0) {
        let gids = user.additional_gids_mut().get_or_insert_default();
        if !gids.contains(gid) {
            gids.push(*gid);
        }
    }
    let linux = spec.linux_mut().get_or_insert_default();
    for node in &edits.device_nodes {
        add_device(linux, node, owner)?;
    }
    for device in &edits.net_devices {
        let mut inside = LinuxNetDevice::default();
        inside.set_name(Some(device.name.clone()));
        linux.net_devices_mut().get_or_insert_default().insert(device.host_interface_name.clone(), inside);
    }
    if let Some(rdt) = &edits.intel_rdt {
        linux.set_intel_rdt(Some(intel_rdt(rdt)));
    }
    for mount in &edits.mounts {
        add_mount(spec.mounts_mut().get_or_insert_default(), mount)?;
    }
    for hook in &edits.hooks {
        add_hook(spec.hooks_mut().get_or_insert_default(), hook);
    }
    Ok(())
}

/// Sets a variable, and replaces an earlier one of the same name.
fn set_variable(env: &mut Vec<String>, variable: &str) {
    let name = variable.split_once('=').map_or(variable, |(name, _)| name);
    let same = |other: &String| other.split_once('=').is_some_and(|(other, _)| other == name);
    match env.iter().position(same) {
        Some(place) => variable.clone_into(&mut env[place]),
        None => env.push(variable.to_owned()),
    }
}

/// Adds a device node and its access rule. The node belongs to `owner` unless the edit specifies another one.
fn add_device(linux: &mut Linux, node: &DeviceNode, owner: (Option<u32>, Option<u32>)) -> Result<()> {
    let mut kind = node.kind.as_deref().filter(|kind| !kind.is_empty());
    let (mut major, mut minor) = (node.major, node.minor);
    let mut mode = node.file_mode;
    let complete = kind == Some("p") || (kind.is_some() && major.is_some() && minor.is_some());
    if !complete {
        let host = node.host();
        let meta = std::fs::metadata(host)
            .map_err(|error| DeviceError::Missing(format!("cannot examine the device node {host}: {error}")))?;
        let found = match meta.file_type() {
            found if found.is_char_device() => "c",
            found if found.is_block_device() => "b",
            found if found.is_fifo() => "p",
            _ => return Err(DeviceError::Missing(format!("{host} is not a device node"))),
        };
        // An unbuffered device (`u`) is a character device by another name.
        if let Some(said) = kind
            && said != found
            && (said, found) != ("u", "c")
        {
            return Err(DeviceError::Missing(format!("the device node {host} has the type {found}, not {said}")));
        }
        kind = kind.or(Some(found));
        if found != "p" {
            major = major.or_else(|| Some(rustix::fs::major(meta.rdev()).into()));
            minor = minor.or_else(|| Some(rustix::fs::minor(meta.rdev()).into()));
        }
        mode = mode.or(Some(meta.mode() & 0o7777));
    }
    let kind = match kind {
        Some("b") => LinuxDeviceType::B,
        Some("u") => LinuxDeviceType::U,
        Some("p") => LinuxDeviceType::P,
        _ => LinuxDeviceType::C,
    };
    let mut made = LinuxDevice::default();
    made.set_path((&node.path).into())
        .set_typ(kind)
        .set_major(major.unwrap_or_default())
        .set_minor(minor.unwrap_or_default())
        .set_file_mode(mode)
        .set_uid(node.uid.or(owner.0))
        .set_gid(node.gid.or(owner.1));
    let devices = linux.devices_mut().get_or_insert_default();
    devices.retain(|other| other.path() != made.path());
    devices.push(made);
    let access = match node.permissions.as_deref() {
        None | Some("") => "rwm",
        Some("none") => return Ok(()),
        Some(letters) => letters,
    };
    let kind = match kind {
        LinuxDeviceType::P => return Ok(()),
        LinuxDeviceType::B => LinuxDeviceType::B,
        _ => LinuxDeviceType::C,
    };
    let mut rule = LinuxDeviceCgroup::default();
    rule.set_allow(true).set_typ(Some(kind)).set_major(major).set_minor(minor).set_access(Some(access.to_owned()));
    linux.resources_mut().get_or_insert_default().devices_mut().get_or_insert_default().push(rule);
    Ok(())
}

fn intel_rdt(rdt: &IntelRdt) -> LinuxIntelRdt {
    let mut made = LinuxIntelRdt::default();
    made.set_clos_id(rdt.clos_id.clone())
        .set_l3_cache_schema(rdt.l3_cache_schema.clone())
        .set_mem_bw_schema(rdt.mem_bw_schema.clone())
        .set_schemata(Some(rdt.schemata.clone()))
        .set_enable_monitoring(rdt.enable_monitoring.then_some(true));
    made
}

/// Inserts a mount before any mounts below its path, which it would otherwise hide.
fn add_mount(mounts: &mut Vec<Mount>, mount: &model::Mount) -> Result<()> {
    let bind = mount.options.iter().any(|option| option == "bind" || option == "rbind");
    if bind && let Err(error) = std::fs::metadata(&mount.host_path) {
        return Err(DeviceError::Missing(format!("cannot mount {}: {error}", mount.host_path)));
    }
    let kind = mount.kind.clone().filter(|kind| !kind.is_empty()).or_else(|| bind.then(|| "none".to_owned()));
    let place = Path::new(&mount.container_path);
    let mut made = Mount::default();
    made.set_destination(place.to_owned())
        .set_source(Some((&mount.host_path).into()))
        .set_typ(kind)
        .set_options(Some(mount.options.clone()).filter(|options| !options.is_empty()));
    mounts.retain(|other| other.destination() != place);
    let above = mounts.iter().position(|other| other.destination().starts_with(place));
    mounts.insert(above.unwrap_or(mounts.len()), made);
    Ok(())
}

fn add_hook(hooks: &mut Hooks, hook: &model::Hook) {
    let list = |words: &[String]| Some(words.to_vec()).filter(|words| !words.is_empty());
    let mut made = Hook::default();
    made.set_path((&hook.path).into()).set_args(list(&hook.args)).set_env(list(&hook.env)).set_timeout(hook.timeout);
    let all = match hook.hook_name.as_str() {
        #[allow(deprecated)] // vendors still use it
        "prestart" => hooks.prestart_mut(),
        "createRuntime" => hooks.create_runtime_mut(),
        "createContainer" => hooks.create_container_mut(),
        "startContainer" => hooks.start_container_mut(),
        "poststart" => hooks.poststart_mut(),
        // The specification was checked when it was read, so no other name can occur.
        _ => hooks.poststop_mut(),
    };
    all.get_or_insert_default().push(made);
}
