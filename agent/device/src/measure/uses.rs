//! Adds up how much holders use their devices.

use std::{collections::BTreeMap, time::Duration};

use hoist_choice::{DeviceKey, DeviceLedger};
use hoist_proto::spec::{DeviceMetrics, DeviceReport, DeviceUsageTotals};

/// If two measurements are further apart than this, the time between them is not counted.
const MAX_MEASUREMENT_GAP: Duration = Duration::from_secs(60);

/// The usage of each holder.
#[derive(Debug, Default)]
pub(crate) struct UsageByHolder {
    of: BTreeMap<String, DeviceUsageTotals>,
    by_device: BTreeMap<String, BTreeMap<DeviceKey, DeviceReport>>,
}

impl UsageByHolder {
    pub(crate) fn of(&self, holder: &str) -> DeviceUsageTotals {
        self.of.get(holder).copied().unwrap_or_default()
    }

    pub(crate) fn by_device(&self, holder: &str) -> Vec<DeviceReport> {
        self.by_device.get(holder).into_iter().flat_map(BTreeMap::values).cloned().collect()
    }

    pub(crate) fn all(&self) -> Vec<(String, DeviceUsageTotals)> {
        self.of.iter().map(|(holder, used)| (holder.clone(), *used)).collect()
    }

    /// Forgets all holders that `keep` rejects. Former holders stay until then, so that their final usage can be read.
    pub(crate) fn retain_holders(&mut self, keep: impl Fn(&str) -> bool) {
        self.of.retain(|holder, _| keep(holder));
        self.by_device.retain(|holder, _| keep(holder));
    }

    /// Adds a device's usage during `span` to its holders, in proportion to their parts.
    pub(crate) fn add(
        &mut self,
        ledger: &DeviceLedger,
        key: &DeviceKey,
        shares: u32,
        before: Option<&DeviceMetrics>,
        now: &DeviceMetrics,
        span: Duration,
    ) {
        if span > MAX_MEASUREMENT_GAP {
            return;
        }
        let energy = before
            .and_then(|before| now.energy_millijoules?.checked_sub(before.energy_millijoules?))
            .or_else(|| now.power_milliwatts.map(|power| (power as f64 * span.as_secs_f64()) as u64));
        for hold in ledger.holds(key) {
            let part = match hold.parts {
                None => 1.0,
                // Holders that share a whole device are assumed to take turns.
                Some(0) => 1.0 / ledger.holds(key).len() as f64,
                Some(parts) => f64::from(parts) / f64::from(shares.max(1)),
            };
            let millis = span.as_millis() as f64 * part;
            let mut used = DeviceUsageTotals::default();
            if let Some(percent) = now.utilisation {
                used.measured_millis += millis.round() as u64;
                used.busy_millis += (millis * f64::from(percent.min(100)) / 100.0).round() as u64;
            }
            used.energy_millijoules += (energy.unwrap_or(0) as f64 * part).round() as u64;
            self.of.entry(hold.holder.clone()).or_default().add(&used);
            let new = || DeviceReport { kind: key.0.clone(), name: key.1.clone(), ..DeviceReport::default() };
            let report = self.by_device.entry(hold.holder.clone()).or_default().entry(key.clone()).or_insert_with(new);
            report.used.add(&used);
            (report.peak_memory, report.memory) = (report.peak_memory.max(now.memory_used), now.memory_total);
        }
    }
}

#[cfg(test)]
mod tests {
    use hoist_choice::DeviceHold;

    use super::*;

    #[test]
    fn usage_is_split_among_holders_by_their_shares() {
        let (mut uses, mut ledger, key) =
            (UsageByHolder::default(), DeviceLedger::default(), ("gpu".to_owned(), "0".to_owned()));
        ledger.take(key.clone(), DeviceHold { holder: "half".into(), parts: Some(2) });
        let figures = |energy| DeviceMetrics {
            utilisation: Some(25),
            power_milliwatts: Some(100_000),
            energy_millijoules: energy,
            ..DeviceMetrics::default()
        };
        let second = Duration::from_secs(1);
        uses.add(&ledger, &key, 4, Some(&figures(Some(1000))), &figures(Some(5000)), second);
        let expected = DeviceUsageTotals { measured_millis: 500, busy_millis: 125, energy_millijoules: 2000 };
        assert_eq!(uses.of("half"), expected);
        assert_eq!(
            uses.by_device("half").iter().map(|one| (&*one.name, one.used)).collect::<Vec<_>>(),
            [("0", expected)]
        );
        // Without a valid counter, the energy is calculated from the power. A counter that has decreased is not valid.
        uses.add(&ledger, &key, 4, Some(&figures(Some(9000))), &figures(Some(10)), second);
        assert_eq!(uses.of("half").energy_millijoules, 52_000);
        uses.add(&ledger, &key, 4, None, &figures(None), MAX_MEASUREMENT_GAP * 2);
        assert_eq!(uses.of("half").measured_millis, 1000, "a long pause is not counted");
    }
}
