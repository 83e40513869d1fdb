//! Generates the contents of a container's `/etc/resolv.conf` and `/etc/hosts`.

use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr};

use crate::model::DnsConfig;

/// The address of a container's name server, inside the container's namespace.
pub const RESOLVER_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 11));

/// The relevant parts of a resolv.conf.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ResolvConf {
    /// The valid addresses of `nameserver` lines.
    pub servers: Vec<IpAddr>,
    /// The last `search` or `domain` line.
    pub search: Vec<String>,
    /// All `options`.
    pub options: Vec<String>,
}

impl ResolvConf {
    /// Parses a file, and ignores everything else, as resolvers do (resolv.conf(5)).
    pub fn parse(text: &str) -> Self {
        let mut conf = Self::default();
        for line in text.lines() {
            let mut words = line.split_whitespace();
            match words.next() {
                Some("nameserver") => {
                    // An IPv6 server may have a zone, which only the host can use.
                    let address = words.next().map(|w| w.split('%').next().unwrap_or(w));
                    conf.servers.extend(address.and_then(|w| w.parse::<IpAddr>().ok()));
                }
                Some("search" | "domain") => conf.search = words.map(str::to_owned).collect(),
                Some("options") => conf.options.extend(words.map(str::to_owned)),
                _ => {}
            }
        }
        conf
    }
}

/// Returns the content of a container's `/etc/resolv.conf`.
///
/// `embedded` is for containers with our name server. Others (on `host`, `none` or without a network) get the
/// configured servers, or the host's own. `host` is the content of the host's file, whose search domains and options
/// are kept unless others are configured.
pub fn resolv_conf(host: &str, dns: &DnsConfig, embedded: bool) -> String {
    let host = ResolvConf::parse(host);
    let mut text = String::new();
    let servers = match (embedded, dns.servers.is_empty()) {
        (true, _) => vec![RESOLVER_ADDRESS],
        (false, true) => host.servers,
        (false, false) => dns.servers.clone(),
    };
    for server in servers {
        let _ = writeln!(text, "nameserver {server}");
    }
    let search = if dns.search.is_empty() { &host.search } else { &dns.search };
    let search: Vec<&str> = search.iter().map(String::as_str).filter(|d| *d != ".").collect();
    if !search.is_empty() {
        let _ = writeln!(text, "search {}", search.join(" "));
    }
    let mut options = if dns.options.is_empty() { host.options } else { dns.options.clone() };
    if embedded && !options.iter().any(|o| o.starts_with("ndots:")) {
        // Containers' names have no dot. Without this option, a host's search list would be tried first for every name
        // that has one.
        options.push("ndots:0".to_owned());
    }
    if !options.is_empty() {
        let _ = writeln!(text, "options {}", options.join(" "));
    }
    text
}

/// Returns the content of a container's `/etc/hosts`: the loopback names, the container's own addresses with its names,
/// and `extra` (addresses and names) in the given order.
pub fn hosts(hostname: &str, domainname: &str, addresses: &[IpAddr], extra: &[(String, IpAddr)], ipv6: bool) -> String {
    let mut text = String::from("127.0.0.1\tlocalhost\n");
    if ipv6 {
        text.push_str(
            "::1\tlocalhost ip6-localhost ip6-loopback\nfe00::\tip6-localnet\nff00::\tip6-mcastprefix\n\
             ff02::1\tip6-allnodes\nff02::2\tip6-allrouters\n",
        );
    }
    for (name, address) in extra {
        let _ = writeln!(text, "{address}\t{name}");
    }
    if !hostname.is_empty() {
        let names = own_names(hostname, domainname);
        for address in addresses {
            let _ = writeln!(text, "{address}\t{names}");
        }
    }
    text
}

/// Returns a running container's `/etc/hosts` after its addresses have changed. Lines that it has added itself stay.
pub fn update_hosts(text: &str, hostname: &str, domainname: &str, before: &[IpAddr], after: &[IpAddr]) -> String {
    let names = own_names(hostname, domainname);
    let only_in = |these: &[IpAddr], others: &[IpAddr]| -> Vec<String> {
        these.iter().filter(|address| !others.contains(address)).map(|address| format!("{address}\t{names}")).collect()
    };
    let (gone, new) = (only_in(before, after), only_in(after, before));
    let kept = text.lines().filter(|line| !gone.iter().any(|old| old == line));
    kept.chain(new.iter().map(String::as_str)).flat_map(|line| [line, "\n"]).collect()
}

/// Returns a running container's `/etc/hosts` with new addresses for a linked container. The last of its `names` is
/// not compared, because a rename changes it.
pub fn replace_link(text: &str, names: &str, addresses: &[IpAddr]) -> String {
    let stable = |names: &str| names.rsplit_once(' ').map(|(stable, _)| stable.to_owned());
    let is_old = |line: &str| line.split_once('\t').is_some_and(|(_, theirs)| stable(theirs) == stable(names));
    let kept = text.lines().filter(|line| !is_old(line)).map(|line| format!("{line}\n"));
    kept.chain(addresses.iter().map(|address| format!("{address}\t{names}\n"))).collect()
}

/// Returns the full name first, then the short one that programs look up. The domain can be part of the host name, or
/// be given separately.
fn own_names(hostname: &str, domainname: &str) -> String {
    match hostname.split_once('.') {
        _ if !domainname.is_empty() => format!("{hostname}.{domainname} {hostname}"),
        Some((short, _)) if !short.is_empty() => format!("{hostname} {short}"),
        _ => hostname.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST_RESOLV_CONF: &str = "# by hand\nnameserver 127.0.0.53\nnameserver fe80::1%eth0\nnameserver bad\n\
                        domain old.example\nsearch a.example b.example\noptions edns0 trust-ad\n";

    #[test]
    fn host_resolv_conf_is_parsed() {
        let conf = ResolvConf::parse(HOST_RESOLV_CONF);
        assert_eq!(conf.servers, ["127.0.0.53".parse::<IpAddr>().unwrap(), "fe80::1".parse().unwrap()]);
        assert_eq!(conf.search, ["a.example", "b.example"]);
        assert_eq!(conf.options, ["edns0", "trust-ad"]);
    }

    #[test]
    fn embedded_resolver_replaces_other_name_servers() {
        assert_eq!(
            resolv_conf(HOST_RESOLV_CONF, &DnsConfig::default(), true),
            "nameserver 127.0.0.11\nsearch a.example b.example\noptions edns0 trust-ad ndots:0\n"
        );
        let dns = DnsConfig {
            servers: vec!["1.1.1.1".parse().unwrap()],
            search: vec![".".into()],
            options: vec!["ndots:2".into()],
        };
        assert_eq!(resolv_conf(HOST_RESOLV_CONF, &dns, true), "nameserver 127.0.0.11\noptions ndots:2\n");
        assert_eq!(resolv_conf(HOST_RESOLV_CONF, &dns, false), "nameserver 1.1.1.1\noptions ndots:2\n");
        assert_eq!(resolv_conf("nameserver 10.0.0.1\n", &DnsConfig::default(), false), "nameserver 10.0.0.1\n");
    }

    #[test]
    fn hosts_file_lists_container_names() {
        let addresses = ["172.17.0.2".parse().unwrap()];
        let extra = [("db".to_owned(), "10.0.0.9".parse().unwrap())];
        assert_eq!(
            hosts("web", "", &addresses, &extra, false),
            "127.0.0.1\tlocalhost\n10.0.0.9\tdb\n172.17.0.2\tweb\n"
        );
        assert!(hosts("web", "example.org", &addresses, &[], true).ends_with("172.17.0.2\tweb.example.org web\n"));
        assert!(hosts("web.example.org", "", &addresses, &[], true).ends_with("172.17.0.2\tweb.example.org web\n"));
    }
}
