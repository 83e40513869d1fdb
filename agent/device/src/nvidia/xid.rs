//! Errors that the driver reports by a number, the XID, and what they mean for a GPU.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

/// Serious errors of the hardware or the driver, from NVIDIA's catalogue. All others are caused by programs, or were
/// already handled by the driver.
const GRAVE: &[(u64, After, &str)] = &[
    (46, After::Reset, "it has stopped processing"),
    (48, After::Rest, "a double bit error in its memory"),
    (62, After::Reset, "its micro-controller has halted"),
    (64, After::Reset, "a row of its memory could not be remapped"),
    (74, After::Rest, "an error of NVLink"),
    (79, After::Reset, "it has fallen off the bus"),
    (95, After::Reset, "an uncontained error in its memory"),
    (110, After::Rest, "a security fault"),
    (119, After::Reset, "its system processor does not answer"),
    (120, After::Reset, "its system processor has failed"),
    (136, After::Reset, "a link could not be trained"),
    (140, After::Reset, "an unrecovered error of its memory"),
    (143, After::Reset, "it could not be initialised"),
    (144, After::Reset, "an error of NVLink (SAW)"),
    (145, After::Reset, "an error of NVLink (RLW)"),
    (146, After::Reset, "an error of NVLink (TLW)"),
    (147, After::Reset, "an error of NVLink (TREX)"),
    (148, After::Reset, "an error of NVLink (NVLPW)"),
    (149, After::Reset, "an error of NVLink (NETIR)"),
    (150, After::Reset, "an error of NVLink (MSE)"),
    (155, After::Reset, "an error of NVLink that its firmware has found"),
    (156, After::Reset, "a part of it was retired"),
    (158, After::Reset, "it has not answered in time"),
    (160, After::Reset, "a channel of its memory was retired"),
    (162, After::Reset, "its power smoothing has failed"),
];

/// When a GPU can be used again, if its driver does not report that itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum After {
    Reset,
    /// After no further error has occurred for [`REST`].
    Rest,
}

const REST: Duration = Duration::from_secs(600);

/// How long the driver may take to report which recovery an error requires.
const VERDICT: Duration = Duration::from_secs(10);

/// The recovery that the driver recommends for a GPU (NVML's field 230).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Recovery {
    Nothing,
    Reset,
    Restart,
    /// Reset the GPU after all work on the GPUs that are linked to it has ended.
    Drain,
}

impl Recovery {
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
            Self::Drain => Some("end what runs on the GPUs linked to it, and reset it"),
        }
    }
}

/// The serious errors of all GPUs, by their UUIDs.
#[derive(Debug, Default)]
pub(crate) struct Xids {
    grave: BTreeMap<String, Error>,
}

#[derive(Debug)]
struct Error {
    reason: String,
    after: After,
    at: Instant,
}

impl Xids {
    pub(crate) fn note(&mut self, uuid: &str, xid: u64, now: Instant) {
        match GRAVE.iter().find(|(number, ..)| *number == xid) {
            Some((_, after, what)) => {
                let reason = format!("XID {xid}: {what}");
                self.grave.insert(uuid.to_owned(), Error { reason, after: *after, at: now });
            }
            None => tracing::info!(device = uuid, xid, "the driver reports an error that the GPU did not cause"),
        }
    }

    /// Returns the fault of a GPU, if it has one. `recovery` is what the driver recommends now; drivers before R570 do
    /// not report it.
    pub(crate) fn fault(&self, uuid: &str, recovery: Option<Recovery>, now: Instant) -> Option<String> {
        let error = self.grave.get(uuid);
        match (error, recovery.map(Recovery::advice)) {
            (None, Some(Some(advice))) => Some(format!("the driver recommends: {advice}")),
            (Some(error), Some(Some(advice))) => Some(format!("{}: {advice}", error.reason)),
            (Some(error), Some(None)) => (now.duration_since(error.at) < VERDICT).then(|| error.reason.clone()),
            (Some(error), None) => match error.after {
                After::Reset => Some(format!("{}: reset the GPU, then run \"hoist gpu return\"", error.reason)),
                After::Rest => (now.duration_since(error.at) < REST).then(|| error.reason.clone()),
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
    fn a_gpu_is_back_when_its_driver_says_so_or_after_a_reset() {
        let (mut xids, now) = (Xids::default(), Instant::now());
        let later = now + REST * 2;
        // This error is caused by a program.
        xids.note("A", 13, now);
        assert_eq!(xids.fault("A", None, now), None);
        xids.note("A", 119, now);
        let told = xids.fault("A", None, later).unwrap();
        assert!(told.starts_with("XID 119: its system processor does not answer: reset the GPU"), "{told}");
        assert!(xids.fault("A", Some(Recovery::Reset), later).unwrap().ends_with(": reset the GPU"));
        // The driver may need a moment to decide on a recovery.
        assert!(xids.fault("A", Some(Recovery::Nothing), now).is_some());
        assert_eq!(xids.fault("A", Some(Recovery::Nothing), later), None);
        xids.forget("A");
        assert_eq!(xids.fault("A", None, now), None);
        // Some errors are temporary, and the driver may know of one for which no event was received.
        xids.note("B", 48, now);
        assert!(xids.fault("B", None, now).is_some() && xids.fault("B", None, later).is_none());
        assert!(xids.fault("C", Some(Recovery::Restart), now).unwrap().contains("restart the machine"));
    }
}
