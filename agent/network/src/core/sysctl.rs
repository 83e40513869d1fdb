//! Kernel settings of the calling thread's network namespace.

use std::io;

use crate::error::Error;

/// Writes a setting below `/proc/sys`, unless it already has the value: the directory may be read-only although the
/// value is right.
pub(super) fn set(name: &str, value: &str) -> Result<(), Error> {
    let path = format!("/proc/sys/{name}");
    if std::fs::read_to_string(&path).is_ok_and(|now| now.trim_end() == value) {
        return Ok(());
    }
    std::fs::write(&path, value).map_err(|source| Error::Sysctl { name: name.replace('/', "."), source })
}

/// Does the same as [`set`], but ignores settings that the kernel lacks, for example without IPv6.
pub(super) fn set_if_present(name: &str, value: &str) -> Result<(), Error> {
    match set(name, value) {
        Err(Error::Sysctl { source, .. }) if source.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// Returns whether a boolean setting is enabled; one that the kernel lacks counts as disabled.
pub(super) fn is_set(name: &str) -> bool {
    std::fs::read_to_string(format!("/proc/sys/{name}")).is_ok_and(|now| now.trim_end() != "0")
}

const IPV4_FORWARDING: &str = "net/ipv4/ip_forward";
const IPV6_FORWARDING: &str = "net/ipv6/conf/all/forwarding";

/// Returns the setting that lets the host forward packets of a family, in the notation of sysctl(8).
pub(super) fn forwarding(v6: bool) -> String {
    if v6 { IPV6_FORWARDING } else { IPV4_FORWARDING }.replace('/', ".")
}

/// Returns whether the host forwards packets of a family.
pub(super) fn is_forwarding(v6: bool) -> bool {
    is_set(if v6 { IPV6_FORWARDING } else { IPV4_FORWARDING })
}

/// Makes the host forward packets of a family.
pub(super) fn enable_forwarding(v6: bool) -> Result<(), Error> {
    if !v6 {
        return set(IPV4_FORWARDING, "1");
    }
    if is_forwarding(true) {
        return Ok(());
    }
    // A host that forwards packets ignores router advertisements, and would lose its own default route, unless its
    // interfaces are set to accept them anyway.
    if let Ok(interfaces) = std::fs::read_dir("/proc/sys/net/ipv6/conf") {
        for interface in interfaces.flatten() {
            let path = interface.path().join("accept_ra");
            if std::fs::read_to_string(&path).is_ok_and(|now| now.trim_end() == "1") {
                // Errors are ignored, as an interface may disappear meanwhile.
                let _ = std::fs::write(&path, "2");
            }
        }
    }
    set(IPV6_FORWARDING, "1")
}
