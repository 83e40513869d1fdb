//! Converts the names of capabilities to bits.

use oci_spec::runtime::{Capabilities, Capability, LinuxCapabilities};

/// All capabilities, ordered by number.
const CAPABILITIES_BY_NUMBER: [Capability; 41] = [
    Capability::Chown,
    Capability::DacOverride,
    Capability::DacReadSearch,
    Capability::Fowner,
    Capability::Fsetid,
    Capability::Kill,
    Capability::Setgid,
    Capability::Setuid,
    Capability::Setpcap,
    Capability::LinuxImmutable,
    Capability::NetBindService,
    Capability::NetBroadcast,
    Capability::NetAdmin,
    Capability::NetRaw,
    Capability::IpcLock,
    Capability::IpcOwner,
    Capability::SysModule,
    Capability::SysRawio,
    Capability::SysChroot,
    Capability::SysPtrace,
    Capability::SysPacct,
    Capability::SysAdmin,
    Capability::SysBoot,
    Capability::SysNice,
    Capability::SysResource,
    Capability::SysTime,
    Capability::SysTtyConfig,
    Capability::Mknod,
    Capability::Lease,
    Capability::AuditWrite,
    Capability::AuditControl,
    Capability::Setfcap,
    Capability::MacOverride,
    Capability::MacAdmin,
    Capability::Syslog,
    Capability::WakeAlarm,
    Capability::BlockSuspend,
    Capability::AuditRead,
    Capability::Perfmon,
    Capability::Bpf,
    Capability::CheckpointRestore,
];

/// Returns all capabilities that this crate knows, ordered by number.
pub fn all() -> impl Iterator<Item = Capability> {
    CAPABILITIES_BY_NUMBER.into_iter()
}

/// The five capability sets, with one bit per capability.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct CapPlan {
    pub bounding: u64,
    pub effective: u64,
    pub permitted: u64,
    pub inheritable: u64,
    pub ambient: u64,
}

impl CapPlan {
    /// Reads the sets of a spec; a missing set is empty.
    pub(crate) fn new(caps: &LinuxCapabilities) -> Self {
        let bits = |set: &Option<Capabilities>| set.as_ref().map_or(0, mask);
        Self {
            bounding: bits(caps.bounding()),
            effective: bits(caps.effective()),
            permitted: bits(caps.permitted()),
            inheritable: bits(caps.inheritable()),
            ambient: bits(caps.ambient()),
        }
    }

    /// Reduces the sets to the capabilities in `available`: one that cannot be granted is not an error (config.md,
    /// "Linux Process"). The result follows the kernel's own rules: effective within permitted, ambient within
    /// permitted and inheritable.
    pub(crate) fn restricted_to(self, available: u64) -> Self {
        let permitted = self.permitted & available;
        let inheritable = self.inheritable & available;
        Self {
            bounding: self.bounding,
            permitted,
            effective: self.effective & permitted,
            inheritable,
            ambient: self.ambient & permitted & inheritable,
        }
    }
}

fn mask(set: &Capabilities) -> u64 {
    set.iter().fold(0, |bits, cap| bits | 1 << number(*cap))
}

fn number(cap: Capability) -> usize {
    CAPABILITIES_BY_NUMBER.iter().position(|known| *known == cap).expect("the table has every capability of the enum")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capability_numbers_match_the_kernel() {
        assert_eq!(number(Capability::Chown), 0);
        assert_eq!(number(Capability::SysAdmin), 21);
        assert_eq!(number(Capability::Setfcap), 31);
        assert_eq!(number(Capability::Bpf), 39);
        assert_eq!(number(Capability::CheckpointRestore), 40);
    }

    #[test]
    fn unavailable_capabilities_are_dropped() {
        let plan = CapPlan { bounding: 7, effective: 7, permitted: 7, inheritable: 3, ambient: 7 };
        let left = plan.restricted_to(5);
        assert_eq!(left, CapPlan { bounding: 7, effective: 5, permitted: 5, inheritable: 1, ambient: 1 });
    }
}
