//! Files that the engine puts into containers: host names and the first contents of a volume.

use std::collections::HashMap;
use std::io::Read;
use std::net::IpAddr;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use hoist_network::{Endpoint, files};
use hoist_proto::spec::{Mount, NetworkMode};
use hoist_toolbox::blocking;
use hoist_volume::{DirectoryPermissions, InitialVolumeCopy};
use rustix::fs::{Mode, OFlags, ResolveFlags};

use super::network;
use crate::container::ContainerHandle;
use crate::inner::EngineInner;
use crate::links::addresses;
use crate::record::{ContainerRecord, DEFAULT_NETWORK};
use crate::{EngineError, Result};

const RESOLV_CONF: &str = "/etc/resolv.conf";
/// A larger `/etc/hosts` is not updated while its container runs.
const MAX_HOSTS_BYTES: u64 = 16 << 20;

/// Writes `/etc/hosts`, `/etc/hostname` and `/etc/resolv.conf` for a start. A container in another container's network
/// uses that container's files.
pub(super) async fn write_network_files(
    engine: &EngineInner,
    handle: &ContainerHandle,
    record: &ContainerRecord,
    endpoints: &[Endpoint],
) -> Result<Vec<(&'static str, PathBuf)>> {
    let paths = match &record.spec.network_mode {
        NetworkMode::Container(other) => engine.registry.find(other)?.paths(),
        _ => {
            let paths = handle.paths();
            let host = std::fs::read_to_string(RESOLV_CONF).unwrap_or_default();
            // The embedded name server listens in each namespace that is on a bridge.
            let embedded = endpoints.iter().any(|endpoint| endpoint.interface.is_some());
            let dns = network::dns(&record.spec)?;
            fs_err::write(&paths.resolv_conf, files::resolv_conf(&host, &dns, embedded))?;
            fs_err::write(&paths.hostname, format!("{}\n", record.effective.hostname))?;
            fs_err::write(&paths.hosts, hosts(engine, record, endpoints).await?)?;
            paths
        }
    };
    Ok(vec![("/etc/resolv.conf", paths.resolv_conf), ("/etc/hostname", paths.hostname), ("/etc/hosts", paths.hosts)])
}

async fn hosts(engine: &EngineInner, record: &ContainerRecord, endpoints: &[Endpoint]) -> Result<String> {
    let spec = &record.spec;
    let mut extra = Vec::new();
    for (name, address) in &spec.extra_hosts {
        if address == "host-gateway" && !engine.options.defaults.host_gateway.is_empty() {
            extra.extend(engine.options.defaults.host_gateway.iter().map(|address| (name.clone(), *address)));
            continue;
        }
        let address = if address == "host-gateway" {
            let own = endpoints.iter().find_map(|endpoint| endpoint.gateway4).map(IpAddr::V4);
            match own {
                Some(own) => own,
                None => engine.options.networks.inspect(DEFAULT_NETWORK).await?.gateway(false).ok_or_else(|| {
                    EngineError::InvalidParameter("host-gateway: the default network has no gateway".into())
                })?,
            }
        } else {
            parse_extra_host(name, address)?
        };
        extra.push((name.clone(), address));
    }
    for (alias, other, addresses) in engine.linked(record).await? {
        extra.extend(addresses.into_iter().map(|address| (link_names(&alias, &other.record()), address)));
    }
    if spec.network_mode == NetworkMode::Host {
        let mut text = std::fs::read_to_string("/etc/hosts").unwrap_or_default();
        if super::job::is_job(spec) {
            text = without_loopback_names(&text, &extra.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>());
        }
        for (name, address) in extra {
            text.push_str(&format!("{address}\t{name}\n"));
        }
        return Ok(text);
    }
    let ipv6 = endpoints.iter().any(|endpoint| endpoint.ipv6.is_some());
    let domain = spec.domainname.as_deref().unwrap_or_default();
    Ok(files::hosts(&record.effective.hostname, domain, &addresses(endpoints), &extra, ipv6))
}

/// Updates the container's own entries in `/etc/hosts` after its networks have changed from `before`. The change of
/// networks stands even if this fails.
pub(super) async fn update_hosts(engine: &EngineInner, handle: &ContainerHandle, before: &[Endpoint]) {
    let after = engine.options.networks.endpoints_of(handle.id.as_str()).await;
    let record = handle.record();
    let (name, domain) = (&record.effective.hostname, record.spec.domainname.as_deref().unwrap_or_default());
    edit_hosts(handle, |text| files::update_hosts(text, name, domain, &addresses(before), &addresses(&after)));
}

/// Gives the running containers that have linked this one its new addresses, as the old ones may be a stranger's now.
pub(super) fn update_links_to(engine: &EngineInner, record: &ContainerRecord, endpoints: &[Endpoint]) {
    for link in engine.links().into_iter().filter(|link| link.to == record.id) {
        if let Ok(holder) = engine.registry.find(link.holder.as_str())
            && holder.status().is_up()
        {
            let names = link_names(&link.alias, record);
            edit_hosts(&holder, |text| files::replace_link(text, &names, &addresses(endpoints)));
        }
    }
}

fn link_names(alias: &str, target: &ContainerRecord) -> String {
    format!("{alias} {} {}", target.effective.hostname, target.name)
}

fn edit_hosts(handle: &ContainerHandle, edit: impl FnOnce(&str) -> String) {
    let path = handle.paths().hosts;
    let update = || {
        // The container can make the file as large as it likes.
        let mut text = String::new();
        if fs_err::File::open(&path)?.take(MAX_HOSTS_BYTES + 1).read_to_string(&mut text)? as u64 > MAX_HOSTS_BYTES {
            return Err(std::io::ErrorKind::FileTooLarge.into());
        }
        // Written in place, because the container has this inode mounted.
        fs_err::write(&path, edit(&text))
    };
    if let Err(error) = update() {
        tracing::warn!(container = %handle.record().name, %error, "cannot update /etc/hosts");
    }
}

/// Removes names from the loopback entries of a hosts file. Debian maps a machine's own name to 127.0.1.1, where a
/// program that listens at its host name could not be reached by the job's other nodes.
fn without_loopback_names(hosts: &str, names: &[&str]) -> String {
    let line = |line: &str| {
        let mut words = line.split_whitespace().peekable();
        if !words.peek().and_then(|address| address.parse::<IpAddr>().ok()).is_some_and(|address| address.is_loopback())
        {
            return format!("{line}\n");
        }
        let kept: Vec<&str> = words.filter(|word| *word == "localhost" || !names.contains(word)).collect();
        if kept.len() > 1 { format!("{}\n", kept.join(" ")) } else { String::new() }
    };
    hosts.lines().map(line).collect()
}

/// Copies the image's contents at a mount's target into its empty volume.
pub(super) async fn populate(
    engine: &EngineInner,
    record: &ContainerRecord,
    mount: &Mount,
    first: InitialVolumeCopy,
) -> Result<()> {
    let target = mount.target.as_str();
    let root = engine.options.images.mount(record.id.as_str(), false).await?;
    let is_temporary = record.spec.auto_remove
        && record.mounts.iter().any(|planned| planned.anonymous && planned.mount.target == target);
    let (target, volume) = (target.to_owned(), first.destination().to_owned());
    let volumes = engine.options.volumes.clone();
    let name = mount.source.clone().unwrap_or_default();
    let subpath = mount.subpath.clone();

    let copy = move || -> std::io::Result<()> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let dir = rustix::fs::openat2(&root, target.as_str(), flags, Mode::empty(), ResolveFlags::IN_ROOT)?;
        // The mount is not attached anywhere, so only a path through the descriptor reaches it.
        let from = PathBuf::from(format!("/proc/self/fd/{}/.", dir.as_raw_fd()));
        let meta = fs_err::metadata(&from)?;

        let permissions = DirectoryPermissions { subpath, uid: meta.uid(), gid: meta.gid(), mode: meta.mode() };
        let has_new_permissions = volumes.note_permissions(&name, permissions);
        let has_files = fs_err::read_dir(&from)?.next().is_some();
        if !has_files && !has_new_permissions {
            return Ok(());
        }

        if has_files {
            copy_dir(&from, first.stage()?, &mut HashMap::new())?;
            // The owner must be right even if the daemon dies after the commit, which changes the times again.
            copy_metadata(&from, &volume, &meta)?;
            first.commit(!is_temporary)?;
        }
        copy_metadata(&from, &volume, &meta)
    };
    Ok(blocking(copy).await?)
}

/// Parses the address of an additional line of `/etc/hosts`.
pub(super) fn parse_extra_host(name: &str, address: &str) -> Result<IpAddr> {
    let plain = address.trim_start_matches('[').trim_end_matches(']');
    plain
        .parse()
        .map_err(|_| EngineError::InvalidParameter(format!("invalid IP address in add-host: {address:?} of {name:?}")))
}

/// `linked` has the copy of each file with several names, by device and inode.
fn copy_dir(from: &Path, to: &Path, linked: &mut HashMap<(u64, u64), PathBuf>) -> std::io::Result<()> {
    for entry in fs_err::read_dir(from)? {
        let entry = entry?;
        let (source, dest) = (entry.path(), to.join(entry.file_name()));
        let meta = fs_err::symlink_metadata(&source)?;
        let kind = meta.file_type();
        if kind.is_dir() {
            fs_err::create_dir(&dest)?;
            copy_dir(&source, &dest, linked)?;
        } else if kind.is_symlink() {
            fs_err::os::unix::fs::symlink(fs_err::read_link(&source)?, &dest)?;
        } else if kind.is_file() {
            let inode = (meta.dev(), meta.ino());
            // The volume's file system may have no hard links; a second copy will do.
            if linked.get(&inode).is_some_and(|first| fs_err::hard_link(first, &dest).is_ok()) {
                continue;
            }
            fs_err::copy(&source, &dest)?;
            if meta.nlink() > 1 {
                linked.insert(inode, dest.clone());
            }
        } else if kind.is_char_device() || kind.is_block_device() || kind.is_fifo() {
            let kind = rustix::fs::FileType::from_raw_mode(meta.mode());
            rustix::fs::mknodat(rustix::fs::CWD, &dest, kind, Mode::from_raw_mode(meta.mode()), meta.rdev())?;
        } else {
            continue;
        }
        copy_metadata(&source, &dest, &meta)?;
    }
    Ok(())
}

/// Copies the owner, mode, extended attributes and times of `source` to `dest`.
fn copy_metadata(source: &Path, dest: &Path, meta: &std::fs::Metadata) -> std::io::Result<()> {
    use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, XattrFlags};
    fs_err::os::unix::fs::lchown(dest, Some(meta.uid()), Some(meta.gid()))?;
    if !meta.is_symlink() {
        fs_err::set_permissions(dest, meta.permissions())?;
    }
    let mut names = vec![0; 64 << 10];
    let length = rustix::fs::llistxattr(source, names.as_mut_slice()).unwrap_or(0);
    for name in names[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty()) {
        let mut value = vec![0; 64 << 10];
        if let Ok(length) = rustix::fs::lgetxattr(source, name, value.as_mut_slice()) {
            // The volume's file system may not support the attribute; the copy is still usable.
            let _ = rustix::fs::lsetxattr(dest, name, &value[..length], XattrFlags::empty());
        }
    }
    let time = |seconds, nanos| Timespec { tv_sec: seconds, tv_nsec: nanos };
    let times = Timestamps {
        last_access: time(meta.atime(), meta.atime_nsec()),
        last_modification: time(meta.mtime(), meta.mtime_nsec()),
    };
    Ok(rustix::fs::utimensat(CWD, dest, &times, AtFlags::SYMLINK_NOFOLLOW)?)
}
