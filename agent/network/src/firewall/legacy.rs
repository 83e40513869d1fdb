//! Reads the tables of the old iptables (`iptables-legacy`), which nftables neither shows nor changes.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::os::fd::AsRawFd;

use nix::sys::socket::{AddressFamily, SockFlag, SockType, socket};

use super::iptables::BRIDGE_PREFIX;

const FILTER_TABLE: &str = "filter";
/// The index of the FORWARD hook among a table's five hooks.
const FORWARD_HOOK_INDEX: usize = 2;
/// The verdict for dropping a packet: `-NF_DROP - 1`.
const VERDICT_DROP: i32 = -1;
/// From linux/netfilter_ipv4/ip_tables.h; both families use the same numbers.
const GET_INFO: libc::c_int = 64;
const GET_ENTRIES: libc::c_int = 65;

/// `struct ipt_getinfo`, which IPv6 also uses.
#[repr(C)]
#[derive(Default)]
struct IptGetInfo {
    name: [u8; 32],
    valid_hooks: u32,
    hook_entry: [u32; 5],
    underflow: [u32; 5],
    entries: u32,
    size: u32,
}

/// The differences between the protocol families.
struct LegacyFamily {
    name: &'static str,
    /// Lists the existing tables; asking the kernel for a missing one would create it.
    tables: &'static str,
    domain: AddressFamily,
    level: libc::c_int,
    /// Offset of the interface names in an entry: first the incoming one, then the outgoing one.
    interfaces: usize,
    /// Offset of the field with the offset of an entry's target; the next field contains the entry's length.
    target_offset: usize,
}

const LEGACY_FAMILIES: [LegacyFamily; 2] = [
    LegacyFamily {
        name: "iptables-legacy",
        tables: "/proc/thread-self/net/ip_tables_names",
        domain: AddressFamily::Inet,
        level: libc::IPPROTO_IP,
        interfaces: 4 * size_of::<Ipv4Addr>(),
        target_offset: 4 * size_of::<Ipv4Addr>() + 4 * 16 + 4 + 4,
    },
    LegacyFamily {
        name: "ip6tables-legacy",
        tables: "/proc/thread-self/net/ip6_tables_names",
        domain: AddressFamily::Inet6,
        level: libc::IPPROTO_IPV6,
        interfaces: 4 * size_of::<Ipv6Addr>(),
        target_offset: 4 * size_of::<Ipv6Addr>() + 4 * 16 + 8 + 4,
    },
];

/// Returns the legacy iptables programs whose FORWARD chain drops containers' packets.
pub(crate) fn programs_dropping_packets() -> Vec<&'static str> {
    LEGACY_FAMILIES.iter().filter(|family| drops(family).unwrap_or(false)).map(|family| family.name).collect()
}

fn drops(family: &LegacyFamily) -> Option<bool> {
    let tables = std::fs::read_to_string(family.tables).ok()?;
    if !tables.lines().any(|table| table == FILTER_TABLE) {
        return Some(false);
    }
    // Any socket of the family can be used for the request.
    let asked = socket(family.domain, SockType::Datagram, SockFlag::SOCK_CLOEXEC, None).ok()?;
    let mut info = IptGetInfo::default();
    info.name[..FILTER_TABLE.len()].copy_from_slice(FILTER_TABLE.as_bytes());
    let mut length = size_of::<IptGetInfo>() as libc::socklen_t;
    // SAFETY: the kernel writes at most `length` bytes into the struct, which has its layout and lives over the call.
    let result =
        unsafe { libc::getsockopt(asked.as_raw_fd(), family.level, GET_INFO, (&raw mut info).cast(), &raw mut length) };
    if result != 0 {
        return None;
    }
    // `struct ipt_get_entries`: name, size, and the entries, which begin at the next multiple of eight.
    const ENTRIES_OFFSET: usize = 40;
    let mut answer = vec![0_u8; ENTRIES_OFFSET + info.size as usize];
    answer[..FILTER_TABLE.len()].copy_from_slice(FILTER_TABLE.as_bytes());
    answer[32..36].copy_from_slice(&info.size.to_ne_bytes());
    let mut length = libc::socklen_t::try_from(answer.len()).ok()?;
    // SAFETY: the kernel writes at most `length` bytes, which is the size of the buffer.
    let result = unsafe {
        libc::getsockopt(asked.as_raw_fd(), family.level, GET_ENTRIES, answer.as_mut_ptr().cast(), &raw mut length)
    };
    if result != 0 {
        return None;
    }
    let number = |at: usize| answer.get(at..)?.first_chunk().map(|number| usize::from(u16::from_ne_bytes(*number)));
    // The chain's last entry is its policy: a target of 32 bytes, then the verdict.
    let policy = ENTRIES_OFFSET + info.underflow[FORWARD_HOOK_INDEX] as usize;
    let target = policy + number(policy + family.target_offset)?;
    let verdict = answer.get(target + 32..)?.first_chunk().map(|verdict| i32::from_ne_bytes(*verdict))?;
    if verdict != VERDICT_DROP {
        return Some(false);
    }
    // Looks for rules for Hoist's bridges in both directions, such as those that the warning recommends.
    let mut entry = ENTRIES_OFFSET + info.hook_entry[FORWARD_HOOK_INDEX] as usize;
    let (mut enters, mut leaves) = (false, false);
    while entry < policy {
        let names = entry + family.interfaces;
        let is_ours = |at: usize| answer.get(at..).is_some_and(|name| name.starts_with(BRIDGE_PREFIX.as_bytes()));
        leaves |= is_ours(names);
        enters |= is_ours(names + 16);
        entry += number(entry + family.target_offset + 2).filter(|size| *size > 0)?;
    }
    Some(!(enters && leaves))
}
