//! Errors that the driver reports by a number, the XID, and what they mean for a GPU.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

/// Serious errors of the hardware or the driver, from NVIDIA's catalogue. All others are caused by programs, or were
/// already handled by the driver.
const SERIOUS_XIDS: &[(u64, UsableAfter, &str)] = &[
    (46, UsableAfter::Reset, "the GPU has stopped processing"),
    (48, UsableAfter::Rest, "double-bit error in GPU memory"),
    (62, UsableAfter::Reset, "the GPU's micro-controller has halted"),
    (64, UsableAfter::Reset, "GPU memory row remapping failed"),
    (74, UsableAfter::Rest, "an NVLink error"),
    (79, UsableAfter::Reset, "the GPU has fallen off the bus"),
    (95, UsableAfter::Reset, "uncontained error in GPU memory"),
    (110, UsableAfter::Rest, "a security fault"),
    (119, UsableAfter::Reset, "the GPU's system processor is not responding"),
    (120, UsableAfter::Reset, "the GPU's system processor has failed"),
    (136, UsableAfter::Reset, "a link could not be trained"),
    (140, UsableAfter::Reset, "unrecovered error in GPU memory"),
    (143, UsableAfter::Reset, "the GPU could not be initialised"),
    (144, UsableAfter::Reset, "an NVLink error (SAW)"),
    (145, UsableAfter::Reset, "an NVLink error (RLW)"),
    (146, UsableAfter::Reset, "an NVLink error (TLW)"),
    (147, UsableAfter::Reset, "an NVLink error (TREX)"),
    (148, UsableAfter::Reset, "an NVLink error (NVLPW)"),
    (149, UsableAfter::Reset, "an NVLink error (NETIR)"),
    (150, UsableAfter::Reset, "an NVLink error (MSE)"),
    (155, UsableAfter::Reset, "NVLink error detected by the GPU's firmware"),
    (156, UsableAfter::Reset, "a unit of the GPU was retired"),
    (158, UsableAfter::Reset, "the GPU did not respond in time"),
    (160, UsableAfter::Reset, "a GPU memory channel was retired"),
    (162, UsableAfter::Reset, "GPU power smoothing has failed"),
];

/// When a GPU can be used again, if its driver does not report that itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum UsableAfter {
    Reset,
    /// After no further error has occurred for [`XID_QUIET_PERIOD`].
    Rest,
}

const XID_QUIET_PERIOD: Duration = Duration::from_mins(10);

/// How long the driver may take to report which recovery an error requires.
const RECOVERY_ADVICE_DELAY: Duration = Duration::from_secs(10);

/// The recovery that the driver recommends for a GPU (NVML's field 230).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum GpuRecoveryAction {
    Nothing,
    Reset,
    Restart,
    /// Reset the GPU after all work on the GPUs that are linked to it has ended.
    Drain,
}

impl GpuRecoveryAction {
    pub(crate) fn of(number: u64) -> Option<Self> {
        match number {
            0 => Some(Self::Nothing),
            1 => Some(Self::Reset),
            2 => Some(Self::Restart),
            3 | 4 => Some(Self::Drain),
            _ => None,
        }
    }

    fn advice(self) -> Option<&'static str> {
        match self {
            Self::Nothing => None,
            Self::Reset => Some("reset the GPU"),
            Self::Restart => Some("restart the machine"),
            Self::Drain => Some("stop the workloads on the GPUs linked to it, and reset it"),
        }
    }
}

/// The serious errors of all GPUs, by their UUIDs.
#[derive(Debug, Default)]
pub(crate) struct XidTracker {
    grave: BTreeMap<String, RecordedXid>,
}

#[derive(Debug)]
struct RecordedXid {
    reason: String,
    after: UsableAfter,
    at: Instant,
}

impl XidTracker {
    pub(crate) fn record_xid(&mut self, uuid: &str, xid: u64, now: Instant) {
        match SERIOUS_XIDS.iter().find(|(number, ..)| *number == xid) {
            Some((_, after, what)) => {
                let reason = format!("XID {xid}: {what}");
                self.grave.insert(uuid.to_owned(), RecordedXid { reason, after: *after, at: now });
            }
            None => tracing::info!(device = uuid, xid, "the driver reports an error that the GPU did not cause"),
        }
    }

    /// Returns the fault of a GPU, if it has one. `recovery` is what the driver recommends now; drivers before R570 do
    /// not report it.
    pub(crate) fn fault(&self, uuid: &str, recovery: Option<GpuRecoveryAction>, now: Instant) -> Option<String> {
        let error = self.grave.get(uuid);
        match (error, recovery.map(GpuRecoveryAction::advice)) {
            (None, Some(Some(advice))) => Some(format!("the driver recommends: {advice}")),
            (Some(error), Some(Some(advice))) => Some(format!("{}: {advice}", error.reason)),
            (Some(error), Some(None)) => {
                (now.duration_since(error.at) < RECOVERY_ADVICE_DELAY).then(|| error.reason.clone())
            }
            (Some(error), None) => match error.after {
                UsableAfter::Reset => Some(format!("{}: reset the GPU, then run \"hoist gpu return\"", error.reason)),
                UsableAfter::Rest => (now.duration_since(error.at) < XID_QUIET_PERIOD).then(|| error.reason.clone()),
            },
            (None, _) => None,
        }
    }

    pub(crate) fn forget(&mut self, uuid: &str) {
        self.grave.remove(uuid);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn xid_fault_clears_on_driver_advice_or_after_a_reset() {
        let (mut xids, now) = (XidTracker::default(), Instant::now());
        let later = now + XID_QUIET_PERIOD * 2;
        // This error is caused by a program.
        xids.record_xid("A", 13, now);
        assert_eq!(xids.fault("A", None, now), None);
        xids.record_xid("A", 119, now);
        let told = xids.fault("A", None, later).unwrap();
        assert!(told.starts_with("XID 119: the GPU's system processor is not responding: reset the GPU"), "{told}");
        assert!(xids.fault("A", Some(GpuRecoveryAction::Reset), later).unwrap().ends_with(": reset the GPU"));
        // The driver may need a moment to decide on a recovery.
        assert!(xids.fault("A", Some(GpuRecoveryAction::Nothing), now).is_some());
        assert_eq!(xids.fault("A", Some(GpuRecoveryAction::Nothing), later), None);
        xids.forget("A");
        assert_eq!(xids.fault("A", None, now), None);
        // Some errors are temporary, and the driver may know of one for which no event was received.
        xids.record_xid("B", 48, now);
        assert!(xids.fault("B", None, now).is_some() && xids.fault("B", None, later).is_none());
        assert!(xids.fault("C", Some(GpuRecoveryAction::Restart), now).unwrap().contains("restart the machine"));
    }
}
