//! Measurements of this machine and its containers over the last hour.
//!
//! One task samples for all viewers. It runs only while the dashboard is open, less often while there are no viewers,
//! and never for more than a small share of the time.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use hoist_engine::{ContainerListOptions, ContainerStats};
use hoist_toolbox::blocking;
use tokio::{sync::Notify, time::Instant};

use crate::{app::DashboardApp, chart::ChartTimeRanges};

/// The sampling interval with and without viewers.
const ACTIVE_SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
const IDLE_SAMPLE_INTERVAL: Duration = Duration::from_secs(60);
/// How long a viewer counts as active after the last request.
const VIEWER_TIMEOUT: Duration = Duration::from_secs(45);
/// Sampling many containers takes time, so the pause is at least this multiple of the sampling time.
const MIN_PAUSE_FACTOR: u32 = 50;
/// The number of points kept, and the interval between them in the hour and day histories.
const HISTORY_POINTS: usize = 120;
const HOUR_HISTORY_STEP: Duration = Duration::from_secs(30);
const DAY_HISTORY_STEP: Duration = Duration::from_secs(720);
/// The time ranges that a chart of the last hour may cover.
pub const HOUR_CHART_RANGES: ChartTimeRanges =
    &[(20, "last 10 minutes"), (60, "last 30 minutes"), (HISTORY_POINTS, "last hour")];

/// One sample of a container's or the machine's resource usage.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct UsageSample {
    /// The CPU usage as a number of CPUs, such as 1.5.
    pub cpu: f32,
    /// The memory usage in bytes.
    pub memory: u64,
    /// Bytes per second, in both directions.
    pub network: f32,
}

/// One sample of a GPU's utilisation, from 0 to 1.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct GpuSample {
    pub busy: f32,
    pub memory: f32,
}

/// The samples of the last hour, newest last.
#[derive(Debug)]
pub struct SampleHistory<T> {
    pub now: T,
    past: VecDeque<(Instant, T)>,
}

/// A GPU's last hour, and how busy it was during the last day.
#[derive(Debug, Default)]
pub struct GpuHistory {
    pub hour: SampleHistory<GpuSample>,
    day: VecDeque<(Instant, RunningMean)>,
}

#[derive(Debug, Clone, Copy, Default)]
struct RunningMean {
    sum: f32,
    count: u16,
}

impl GpuHistory {
    fn add(&mut self, at: Instant, now: GpuSample) {
        self.hour.add(at, now);
        if self.day.back().is_none_or(|(began, _)| at.duration_since(*began) >= DAY_HISTORY_STEP) {
            if self.day.len() == HISTORY_POINTS {
                self.day.pop_front();
            }
            self.day.push_back((at, RunningMean::default()));
        }
        if let Some((_, mean)) = self.day.back_mut() {
            (mean.sum, mean.count) = (mean.sum + now.busy, mean.count.saturating_add(1));
        }
    }

    /// Returns the mean utilisation for each interval of the last day, with the ages of its start and end.
    pub fn day(&self) -> impl Iterator<Item = (Duration, Duration, f32)> {
        self.day.iter().map(|(began, mean)| {
            let age = began.elapsed();
            (age, age.saturating_sub(DAY_HISTORY_STEP), mean.sum / f32::from(mean.count.max(1)))
        })
    }
}

/// The counters of the last measurement, from which rates are computed.
#[derive(Debug, Clone, Copy)]
struct UsageCounters {
    at: Instant,
    /// CPU time in nanoseconds, and bytes.
    cpu: u64,
    network: u64,
}

#[derive(Default)]
struct SampleData {
    containers: HashMap<String, (Option<UsageCounters>, SampleHistory<UsageSample>)>,
    machine: (Option<UsageCounters>, SampleHistory<UsageSample>),
    gpus: BTreeMap<String, GpuHistory>,
}

/// All measurements.
#[derive(Default)]
pub struct MetricsSampler {
    data: Mutex<SampleData>,
    seen: Mutex<Option<Instant>>,
    /// Wakes the sampling task when a viewer returns.
    looked: Notify,
}

impl<T: Default> Default for SampleHistory<T> {
    fn default() -> Self {
        Self { now: T::default(), past: VecDeque::new() }
    }
}

impl<T: Copy> SampleHistory<T> {
    fn add(&mut self, at: Instant, now: T) {
        self.now = now;
        if self.past.back().is_some_and(|(last, _)| at.duration_since(*last) < HOUR_HISTORY_STEP) {
            return;
        }
        if self.past.len() == HISTORY_POINTS {
            self.past.pop_front();
        }
        self.past.push_back((at, now));
    }

    /// Returns one value for each step of the last hour; `None` where nothing was measured.
    pub fn hour(&self, value: impl Fn(&T) -> f32) -> Vec<Option<f32>> {
        let now = Instant::now();
        let mut points = vec![None; HISTORY_POINTS];
        for (at, one) in &self.past {
            let steps = now.duration_since(*at).as_secs_f32() / HOUR_HISTORY_STEP.as_secs_f32();
            if let Some(place) = (HISTORY_POINTS - 1).checked_sub(steps as usize) {
                points[place] = Some(value(one));
            }
        }
        // Samples are not spaced exactly like the points, and are further apart while there are no viewers.
        let reach = (IDLE_SAMPLE_INTERVAL.as_secs() / HOUR_HISTORY_STEP.as_secs()) as usize + 1;
        let known = points.clone();
        for place in 1..HISTORY_POINTS {
            if known[place].is_none() {
                let before = known[place.saturating_sub(reach)..place].iter().rev().find_map(|value| *value);
                let has_later =
                    known[place..].iter().take(reach + 1).any(Option::is_some) || place == HISTORY_POINTS - 1;
                points[place] = before.filter(|_| has_later);
            }
        }
        points
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl MetricsSampler {
    /// Records that a viewer is active.
    pub fn mark_viewed(&self) {
        *lock(&self.seen) = Some(Instant::now());
        self.looked.notify_one();
    }

    fn is_watched(&self) -> bool {
        lock(&self.seen).is_some_and(|seen| seen.elapsed() < VIEWER_TIMEOUT)
    }

    /// Returns each container's latest usage sample, by ID.
    pub fn containers(&self) -> HashMap<String, UsageSample> {
        lock(&self.data).containers.iter().map(|(id, (_, track))| (id.clone(), track.now)).collect()
    }

    /// Reads the last hour of a container; `None` if it was not measured.
    pub fn container<R>(&self, id: &str, read: impl FnOnce(&SampleHistory<UsageSample>) -> R) -> Option<R> {
        lock(&self.data).containers.get(id).map(|(_, track)| read(track))
    }

    /// Reads the last hour of the machine.
    pub fn machine<R>(&self, read: impl FnOnce(&SampleHistory<UsageSample>) -> R) -> R {
        read(&lock(&self.data).machine.1)
    }

    /// Reads the last hour and day of this machine's GPUs.
    pub fn gpus<R>(&self, read: impl FnOnce(&BTreeMap<String, GpuHistory>) -> R) -> R {
        read(&lock(&self.data).gpus)
    }
}

/// Measures until the dashboard is closed.
pub async fn measure(app: &DashboardApp) {
    // Rates need two measurements, so the second one follows soon.
    let mut pause = Duration::from_secs(1);
    loop {
        let began = Instant::now();
        measure_once(app).await;
        let watched = app.samples.is_watched();
        if watched {
            app.changes.notify();
        }
        tokio::time::sleep(pause.max(began.elapsed() * MIN_PAUSE_FACTOR)).await;
        pause = ACTIVE_SAMPLE_INTERVAL;
        if !watched {
            // A returning viewer sees fresh metrics immediately.
            let _ = tokio::time::timeout(IDLE_SAMPLE_INTERVAL - ACTIVE_SAMPLE_INTERVAL, app.samples.looked.notified())
                .await;
        }
    }
}

async fn measure_once(app: &DashboardApp) {
    let engine = &app.state.engine;
    let running = engine.summaries(ContainerListOptions::default(), |container| container.id.to_string()).await;
    let mut measured = Vec::with_capacity(running.len());
    for id in running {
        // The container may have exited in the meantime.
        if let Ok(Some(stats)) = engine.stats(&id).await {
            let network = stats.networks.values().map(|one| one.rx_bytes + one.tx_bytes).sum();
            let counters = UsageCounters { at: Instant::now(), cpu: stats.cgroup.cpu.usage, network };
            measured.push((id, counters, memory(&stats)));
        }
    }
    let devices = engine.devices().clone();
    let (machine, gpus) = blocking(move || (machine(), devices.measurements())).await;
    let at = Instant::now();
    let mut data = lock(&app.samples.data);
    // Containers that have exited are no longer shown.
    let ids: std::collections::HashSet<&String> = measured.iter().map(|(id, ..)| id).collect();
    data.containers.retain(|id, _| ids.contains(id));
    for (id, counters, memory) in measured {
        data.containers.entry(id).or_default().add(counters, memory);
    }
    if let Some((counters, memory)) = machine {
        data.machine.add(UsageCounters { at, ..counters }, memory);
    }
    for one in gpus {
        let part =
            |used: Option<u64>, total: Option<u64>| used.zip(total).map_or(0.0, |(a, b)| a as f32 / b.max(1) as f32);
        let figures = &one.figures;
        let now = GpuSample {
            busy: figures.utilisation.unwrap_or(0) as f32 / 100.0,
            memory: part(figures.memory_used, figures.memory_total),
        };
        data.gpus.entry(format!("{}={}", one.kind, one.name)).or_default().add(at, now);
    }
}

trait RecordUsage {
    fn add(&mut self, counters: UsageCounters, memory: u64);
}

impl RecordUsage for (Option<UsageCounters>, SampleHistory<UsageSample>) {
    fn add(&mut self, counters: UsageCounters, memory: u64) {
        let rate = |now: u64, before: u64, since: Instant| {
            now.saturating_sub(before) as f32 / counters.at.duration_since(since).as_secs_f32().max(0.001)
        };
        if let Some(before) = self.0 {
            let cpu = rate(counters.cpu, before.cpu, before.at) / 1e9;
            let network = rate(counters.network, before.network, before.at);
            self.1.add(counters.at, UsageSample { cpu, memory, network });
        } else {
            self.1.now.memory = memory;
        }
        self.0 = Some(counters);
    }
}

/// Returns a container's memory usage, without reclaimable page cache.
fn memory(stats: &ContainerStats) -> u64 {
    let memory = &stats.cgroup.memory;
    let cache = memory.stat.get("inactive_file").or_else(|| memory.stat.get("total_inactive_file"));
    memory.usage.saturating_sub(cache.copied().unwrap_or(0))
}

/// Reads the machine's counters, and its memory in use.
fn machine() -> Option<(UsageCounters, u64)> {
    let read = |path: &str| fs_err::read_to_string(path).ok();
    let (cpu, network) = (busy(&read("/proc/stat")?)?, traffic(&read("/proc/net/dev")?, is_physical));
    let (total, free) = machine_memory(&read("/proc/meminfo")?);
    Some((UsageCounters { at: Instant::now(), cpu, network }, total.saturating_sub(free)))
}

/// Returns the total busy time of all CPUs, in nanoseconds.
fn busy(stat: &str) -> Option<u64> {
    let line = stat.lines().find_map(|line| line.strip_prefix("cpu "))?;
    let ticks: Vec<u64> = line.split_whitespace().filter_map(|word| word.parse().ok()).collect();
    // user, nice, system, idle, iowait, irq, softirq; the kernel counts in hundredths of a second.
    let idle = ticks.get(3)? + ticks.get(4)?;
    Some((ticks.iter().take(7).sum::<u64>() - idle) * 10_000_000)
}

/// Returns the machine's total and available memory, in bytes.
pub fn machine_memory(meminfo: &str) -> (u64, u64) {
    let field = |name: &str| {
        let line = meminfo.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
        line.split_whitespace().next().and_then(|word| word.parse::<u64>().ok()).unwrap_or(0) * 1024
    };
    (field("MemTotal:"), field("MemAvailable:"))
}

/// Returns whether an interface is physical. Traffic that passes a bridge would be counted twice.
fn is_physical(interface: &str) -> bool {
    std::path::Path::new("/sys/class/net").join(interface).join("device").exists()
}

fn traffic(dev: &str, counts: impl Fn(&str) -> bool) -> u64 {
    let interfaces = dev.lines().filter_map(|line| line.split_once(':'));
    let counted = interfaces.filter(|(name, _)| counts(name.trim()));
    let bytes = counted.map(|(_, numbers)| {
        let numbers: Vec<u64> = numbers.split_whitespace().filter_map(|word| word.parse().ok()).collect();
        numbers.first().unwrap_or(&0) + numbers.get(8).unwrap_or(&0)
    });
    bytes.sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_files_are_parsed() {
        assert_eq!(busy("cpu  1 2 3 4 5 6 7 8 9 10\ncpu0 1 1 1\n"), Some(190_000_000));
        assert_eq!(machine_memory("MemTotal: 10 kB\nMemFree: 1 kB\nMemAvailable: 4 kB\n"), (10240, 4096));
        let dev = "Inter-| Receive\n face |bytes\n    lo: 1 1 0 0 0 0 0 0 1 1 0 0 0 0 0 0\n  eth0: 10 2 0 1 0 0 0 0 30 4 0 0 0 0 0 0\n";
        assert_eq!(traffic(dev, |name| name == "eth0"), 40);
    }

    #[tokio::test(start_paused = true)]
    async fn history_has_gaps_where_samples_are_missing() {
        let mut track = SampleHistory::<f32>::default();
        for minute in 0..30_u8 {
            if !(10..20).contains(&minute) {
                track.add(Instant::now(), f32::from(minute));
            }
            tokio::time::advance(Duration::from_secs(60)).await;
        }
        let hour = track.hour(|value| *value);
        assert_eq!(hour.len(), HISTORY_POINTS);
        assert_eq!((hour[0], hour[HISTORY_POINTS / 2 - 3]), (None, None));
        assert!(hour[HISTORY_POINTS / 2 + 4].is_some() && hour[HISTORY_POINTS - 1].is_some());
        assert_eq!(hour[HISTORY_POINTS - 30], None);
    }
}
