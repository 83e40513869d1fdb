//! Measurements of all nodes and their containers over the last hour.
//!
//! One task samples for all viewers. It runs only while the dashboard is open, less often while there are no viewers,
//! and never for more than a small share of the time.

use std::{
    collections::{BTreeMap, HashMap, HashSet, VecDeque},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use hoist_api::{NodeUsage, UsageCounters};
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

/// The samples of the last hour, newest last.
#[derive(Debug)]
pub struct SampleHistory<T> {
    pub now: T,
    past: VecDeque<(Instant, T)>,
}

/// A GPU's last hour, and how busy it was during the last day.
#[derive(Debug, Default)]
pub struct GpuHistory {
    /// The utilisation, from 0 to 1.
    pub hour: SampleHistory<f32>,
    day: VecDeque<(Instant, RunningMean)>,
}

#[derive(Debug, Clone, Copy, Default)]
struct RunningMean {
    sum: f32,
    count: u16,
}

impl GpuHistory {
    fn add(&mut self, at: Instant, now: f32) {
        self.hour.add(at, now);
        if self.day.back().is_none_or(|(began, _)| at.duration_since(*began) >= DAY_HISTORY_STEP) {
            if self.day.len() == HISTORY_POINTS {
                self.day.pop_front();
            }
            self.day.push_back((at, RunningMean::default()));
        }
        if let Some((_, mean)) = self.day.back_mut() {
            (mean.sum, mean.count) = (mean.sum + now, mean.count.saturating_add(1));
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

/// The samples of a container or a machine, with the last counters, from which the next rates are computed.
#[derive(Debug, Default)]
pub struct UsageHistory {
    last: Option<(Instant, UsageCounters)>,
    pub samples: SampleHistory<UsageSample>,
}

#[derive(Debug, Default)]
pub struct MachineHistory {
    pub usage: UsageHistory,
    /// By `KIND=NAME`.
    pub gpus: BTreeMap<String, GpuHistory>,
    /// The free and the total bytes.
    pub disk: Option<(u64, u64)>,
}

#[derive(Default)]
struct SampleData {
    /// By id. Those that have exited stay for an hour, for the pages of jobs.
    containers: HashMap<String, UsageHistory>,
    running: HashSet<String>,
    /// By the name of the node.
    machines: HashMap<String, MachineHistory>,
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
        if let Some(Some(last)) = points.last_mut() {
            *last = value(&self.now);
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

    /// Returns each running container's latest usage sample, by ID.
    pub fn containers(&self) -> HashMap<String, UsageSample> {
        let data = lock(&self.data);
        data.running.iter().filter_map(|id| Some((id.clone(), data.containers.get(id)?.samples.now))).collect()
    }

    /// Reads the last hour of a container; `None` if it was not measured.
    pub fn container<R>(&self, id: &str, read: impl FnOnce(&SampleHistory<UsageSample>) -> R) -> Option<R> {
        lock(&self.data).containers.get(id).map(|history| read(&history.samples))
    }

    /// Reads the history of a node, which is empty if it was not measured.
    pub fn machine<R>(&self, node: &str, read: impl FnOnce(&MachineHistory) -> R) -> R {
        read(lock(&self.data).machines.get(node).unwrap_or(&MachineHistory::default()))
    }
}

/// Measures until the dashboard is closed.
pub async fn measure(app: &DashboardApp) {
    // Rates need two measurements, so the second one follows soon.
    let mut pause = Duration::from_secs(1);
    loop {
        let took = measure_once(app).await;
        let watched = app.samples.is_watched();
        if watched {
            app.changes.notify();
        }
        tokio::time::sleep(pause.max(took * MIN_PAUSE_FACTOR)).await;
        pause = ACTIVE_SAMPLE_INTERVAL;
        if !watched {
            // A returning viewer sees fresh metrics immediately.
            let _ = tokio::time::timeout(IDLE_SAMPLE_INTERVAL - ACTIVE_SAMPLE_INTERVAL, app.samples.looked.notified())
                .await;
        }
    }
}

/// Returns the time that it took on this machine.
async fn measure_once(app: &DashboardApp) -> Duration {
    let began = Instant::now();
    let own = async { (hoist_api::own_usage(&app.state).await, began.elapsed()) };
    let ((own, took), others) = tokio::join!(own, app.ask_other_nodes::<NodeUsage>("/hoist/v1/node/usage"));
    let (at, mut data) = (Instant::now(), lock(&app.samples.data));
    data.running.clear();
    for (node, usage) in others.answers.into_iter().chain([(app.own_name(), own)]) {
        for (id, counters) in usage.containers {
            data.running.insert(id.clone());
            data.containers.entry(id).or_default().add(at, counters);
        }
        let machine = data.machines.entry(node).or_default();
        usage.machine.into_iter().for_each(|counters| machine.usage.add(at, counters));
        usage.gpu_utilisation.into_iter().for_each(|(gpu, busy)| machine.gpus.entry(gpu).or_default().add(at, busy));
        machine.disk = usage.disk;
    }
    let kept_for = HOUR_HISTORY_STEP * HISTORY_POINTS as u32;
    data.containers.retain(|_, history| history.last.is_some_and(|(last, _)| at.duration_since(last) < kept_for));
    took
}

impl UsageHistory {
    fn add(&mut self, at: Instant, now: UsageCounters) {
        let Some((since, before)) = self.last.replace((at, now)) else {
            self.samples.now.memory = now.memory;
            return;
        };
        let rate = |now: u64, before: u64| {
            now.saturating_sub(before) as f32 / at.duration_since(since).as_secs_f32().max(0.001)
        };
        let (cpu, network) = (rate(now.cpu, before.cpu) / 1e9, rate(now.network, before.network));
        self.samples.add(at, UsageSample { cpu, memory: now.memory, network });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
