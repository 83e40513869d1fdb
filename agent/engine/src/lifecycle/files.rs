//! The files with host names that the engine puts into containers.

use std::io::Read;
use std::net::IpAddr;
use std::path::PathBuf;

use hoist_network::{Endpoint, files};
use hoist_proto::spec::NetworkMode;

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

/// Parses the address of an additional line of `/etc/hosts`.
pub(super) fn parse_extra_host(name: &str, address: &str) -> Result<IpAddr> {
    let plain = address.trim_start_matches('[').trim_end_matches(']');
    plain
        .parse()
        .map_err(|_| EngineError::InvalidParameter(format!("invalid IP address in add-host: {address:?} of {name:?}")))
}
