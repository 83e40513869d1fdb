//! Queries the driver in a separate thread, one GPU at a time; everything else reads the last answer. Thus a GPU that
//! does not answer only delays requests for GPUs, and these only for a limited time.
//!
//! The driver is only open while a GPU is in use or its state is requested. While a GPU is open, it cannot be reset,
//! its module cannot be replaced, and a laptop's GPU cannot sleep.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use hoist_proto::spec::DeviceMetrics;

use super::library::{DriverFailure, DriverSession, GpuDriver, GpuMeasurement};
use super::xid::XidTracker;
use crate::MEASURE_INTERVAL;
use crate::check_result::DeviceCheckResult;
use crate::inventory::InventoryDevice;

/// A GPU that has not answered for this long is set aside.
const UNRESPONSIVE_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the list of GPUs is updated while the driver is open.
const GPU_LIST_INTERVAL: Duration = Duration::from_secs(30);
/// How often GPUs are checked while none is in use. With a fault, this happens more often, as the GPU may have been
/// reset.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_mins(5);
/// How long the driver stays open after measurements were requested, in case they are requested again.
const DRIVER_LINGER_TIME: Duration = Duration::from_secs(10);
/// One thread can hang on a GPU while another one queries the rest. If that one hangs too, the first GPU may block the
/// whole driver, and further threads would not help.
const MAX_QUERY_THREADS: usize = 2;

/// The last answer of the driver.
#[derive(Debug, Clone, Default)]
pub(crate) struct DriverSnapshot {
    pub version: String,
    /// The path of the loaded NVML library.
    pub library: Option<PathBuf>,
    /// GPUs and parts of GPUs, including those that the driver has lost.
    pub devices: Vec<InventoryDevice>,
    pub warnings: Vec<String>,
    /// Why the driver no longer answers.
    pub failure: Option<DriverFailure>,
    /// Why containers cannot get the driver's files.
    pub missing_files: Option<String>,
}

/// A GPU that used to work and no longer answers.
#[derive(Debug)]
struct FailedGpu {
    reason: String,
    /// The GPU's index, if the driver still lists it.
    index: Option<u32>,
}

#[derive(Default)]
struct DriverWatchState {
    answer: DriverSnapshot,
    /// The failed GPUs, by the name of the whole GPU.
    troubles: BTreeMap<String, FailedGpu>,
    measures: BTreeMap<u32, GpuMeasurement>,
    /// GPUs that were connected to the NVLink switches at some time. What happens later is for their programs to handle.
    in_fabric: BTreeSet<u32>,
    xids: XidTracker,
    listed: Option<Instant>,
    measured: Option<Instant>,
    /// The thread that queries the driver now. Others may still wait for answers that are no longer used.
    current: Option<u64>,
    threads: u64,
    /// The GPU for which each thread waits, and since when. Without an index, the thread waits for the driver itself.
    waiting: BTreeMap<u64, (Option<u32>, Instant)>,
    /// Whether an update of the list is requested.
    list: bool,
    /// Whether a lost GPU answers again, which requires an update of the list.
    changed: bool,
    held: bool,
    drained: bool,
    asked: Option<Instant>,
}

struct DriverWatchShared {
    driver: Box<dyn GpuDriver>,
    silent: Duration,
    state: Mutex<DriverWatchState>,
    news: Condvar,
}

/// A driver, and the thread that queries it.
pub(crate) struct DriverWatcher(Arc<DriverWatchShared>);

impl DriverWatcher {
    pub(crate) fn new(driver: Box<dyn GpuDriver>) -> Self {
        Self::with_timeout(driver, UNRESPONSIVE_TIMEOUT)
    }

    pub(super) fn with_timeout(driver: Box<dyn GpuDriver>, silent: Duration) -> Self {
        Self(Arc::new(DriverWatchShared { driver, silent, state: Mutex::default(), news: Condvar::new() }))
    }

    pub(crate) fn has_answered(&self) -> bool {
        self.0.state().listed.is_some()
    }

    pub(crate) fn last_snapshot(&self) -> DriverSnapshot {
        let state = self.0.state();
        let mut answer = state.answer.clone();
        let waits = |device: &&InventoryDevice| state.measures.get(&device.index).is_some_and(|one| one.waiting_rows);
        answer.warnings.extend(state.answer.devices.iter().filter(waits).map(|device| {
            format!("GPU {}: memory rows are waiting to be remapped: reset the GPU when it is idle", device.short())
        }));
        let late = |(index, since): &(Option<u32>, Instant)| index.is_none() && since.elapsed() > self.0.silent;
        if state.waiting.values().any(late) {
            answer.warnings.push(format!("NVIDIA's driver has not answered for {} seconds", self.0.silent.as_secs()));
        }
        answer
    }

    /// Starts or replaces the thread if necessary. `held` says whether a GPU is in use, and `drained` whether all of
    /// them were set aside by command.
    pub(crate) fn update_watch_state(&self, held: bool, drained: bool) {
        let asleep = !held && self.all_sleep();
        let mut state = self.0.state();
        if drained && !state.drained && !held {
            tracing::info!("NVIDIA's driver stays closed until a GPU is returned: GPUs can be reset");
        }
        (state.held, state.drained) = (held, drained);
        let often =
            if state.has_fault(Instant::now(), self.0.silent) { GPU_LIST_INTERVAL } else { IDLE_CHECK_INTERVAL };
        let due = state.listed.is_none_or(|at| !drained && !asleep && at.elapsed() > often);
        state.list |= due && !held;
        DriverWatchShared::supervise(&self.0, &mut state);
        drop(state);
        self.0.news.notify_all();
    }

    /// Waits until the list of GPUs is no older than `age`, but at most for `patience`. Drained GPUs are not accessed.
    pub(crate) fn refresh(&self, age: Duration, patience: Duration) {
        let is_new = |state: &DriverWatchState| {
            state.listed.is_some_and(|at| state.drained && !state.held || at.elapsed() <= age)
        };
        self.wait(patience, is_new, |state| state.list = true);
    }

    /// Waits until the list of GPUs was updated after this call, but at most for `patience`.
    pub(crate) fn force_refresh(&self, patience: Duration) {
        let begin = Instant::now();
        let is_new =
            |state: &DriverWatchState| state.listed.is_some_and(|at| state.drained && !state.held || at > begin);
        self.wait(patience, is_new, |state| state.list = true);
    }

    /// Waits until the measurements are recent, but at most for `patience`. Sleeping GPUs are not woken for this.
    pub(crate) fn measure(&self, patience: Duration) {
        if self.0.state().answer.devices.is_empty() || self.all_sleep() {
            return;
        }
        let is_new = |state: &DriverWatchState| {
            state.drained && !state.held || state.measured.is_some_and(|at| at.elapsed() <= MEASURE_INTERVAL * 2)
        };
        self.wait(patience, is_new, |state| state.asked = Some(Instant::now()));
    }

    fn wait(
        &self,
        patience: Duration,
        is_new: impl Fn(&DriverWatchState) -> bool,
        want: impl Fn(&mut DriverWatchState),
    ) {
        let end = Instant::now() + patience;
        let mut state = self.0.state();
        if !is_new(&state) {
            want(&mut state);
        }
        while !is_new(&state) {
            DriverWatchShared::supervise(&self.0, &mut state);
            self.0.news.notify_all();
            let left = end.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return;
            }
            // Wake up often enough to notice that a GPU does not answer.
            let turn = left.min(self.0.silent / 4);
            state = self.0.news.wait_timeout(state, turn).unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// Returns the measurements and the fault of a GPU or a part of one.
    pub(crate) fn check_device(&self, device: &InventoryDevice) -> DeviceCheckResult {
        let (state, now) = (self.0.state(), Instant::now());
        let recent = state.measured.is_some_and(|at| now.duration_since(at) <= MEASURE_INTERVAL * 3);
        let measure = state.measures.get(&device.index).filter(|_| recent);
        let figures: Option<DeviceMetrics> = measure.and_then(|one| one.figures.get(&device.name)).cloned();
        DeviceCheckResult { figures, fault: state.fault(device, now, self.0.silent) }
    }

    /// Forgets the faults of a GPU, and asks the driver about it again.
    pub(crate) fn clear_fault(&self, name: &str) {
        let mut state = self.0.state();
        let owner = state.answer.devices.iter().find(|device| device.name == name).map(|one| owner(one).to_owned());
        let owner = owner.unwrap_or_else(|| name.to_owned());
        state.xids.forget(&owner);
        if state.troubles.remove(&owner).is_some_and(|trouble| trouble.index.is_none()) {
            // The driver no longer lists this GPU, so it is dropped now that its fault was acknowledged.
            state.answer.devices.retain(|device| self::owner(device) != owner);
        }
        state.list = true;
        DriverWatchShared::supervise(&self.0, &mut state);
        drop(state);
        self.0.news.notify_all();
    }

    /// Returns whether all GPUs are suspended to save power; any query would wake them.
    fn all_sleep(&self) -> bool {
        let addresses: Vec<String> =
            self.0.state().answer.devices.iter().map(|device| device.facts.pci.clone()).collect();
        let sleeps = |pci: &String| {
            let status = Path::new("/sys/bus/pci/devices").join(pci).join("power/runtime_status");
            !pci.is_empty() && std::fs::read_to_string(status).is_ok_and(|status| status.trim() == "suspended")
        };
        !addresses.is_empty() && addresses.iter().all(sleeps)
    }
}

/// Returns the name of the GPU that a device is, or that it is a part of.
fn owner(device: &InventoryDevice) -> &str {
    if device.facts.parent.is_empty() { &device.name } else { &device.facts.parent }
}

impl DriverWatchState {
    /// Returns how often to update the list. This is more often while a GPU is lost, as it may return at any time.
    fn list_every(&self) -> Duration {
        if self.troubles.values().any(|trouble| trouble.index.is_some()) {
            MEASURE_INTERVAL * 3
        } else {
            GPU_LIST_INTERVAL
        }
    }

    fn is_wanted(&self, now: Instant) -> bool {
        let read = !self.drained && self.asked.is_some_and(|at| now.duration_since(at) < DRIVER_LINGER_TIME);
        self.list || self.held || read
    }

    /// Returns the GPUs that do not answer. While the driver waits for one GPU, it may not answer for any other, so
    /// further GPUs are only blamed after a longer time.
    fn silent(&self, now: Instant, silent: Duration) -> Vec<u32> {
        let waiting = self.waiting.values().filter_map(|(index, since)| Some(((*index)?, now.duration_since(*since))));
        let late = waiting.enumerate().filter(|(place, (_, span))| *span > silent * if *place == 0 { 1 } else { 6 });
        late.map(|(_, (index, _))| index).collect()
    }

    fn fault(&self, device: &InventoryDevice, now: Instant, silent: Duration) -> Option<String> {
        let owner = owner(device);
        if let Some(trouble) = self.troubles.get(owner) {
            return Some(trouble.reason.clone());
        }
        if self.silent(now, silent).contains(&device.index) {
            return Some(format!("the GPU has not responded to its driver for {} seconds", silent.as_secs()));
        }
        let measure = self.measures.get(&device.index);
        if measure.is_some_and(|measure| measure.broken_rows) {
            return Some("the GPU has failed memory rows that could not be remapped".into());
        }
        if measure.is_some_and(|one| one.in_fabric == Some(false)) && !self.in_fabric.contains(&device.index) {
            return Some("NVIDIA's fabric manager has not connected it to the NVLink switches yet".into());
        }
        self.xids.fault(owner, measure.and_then(|measure| measure.recovery), now)
    }

    fn has_fault(&self, now: Instant, silent: Duration) -> bool {
        self.answer.failure.is_some()
            || self.answer.devices.iter().any(|device| self.fault(device, now, silent).is_some())
    }

    /// Replaces the list of devices. Missing GPUs stay in it, so that their holders learn about the fault.
    fn take(&mut self, mut found: Vec<InventoryDevice>, failed: &BTreeMap<u32, String>) {
        let mut troubles = BTreeMap::new();
        for before in std::mem::take(&mut self.answer.devices) {
            // Parts are also created and removed while their GPU works normally.
            if found.iter().any(|device| owner(device) == owner(&before)) && !troubles.contains_key(owner(&before)) {
                continue;
            }
            let trouble = match failed.get(&before.index) {
                Some(reason) => FailedGpu { reason: reason.clone(), index: Some(before.index) },
                None => FailedGpu { reason: "the driver no longer lists the GPU".into(), index: None },
            };
            troubles.insert(owner(&before).to_owned(), trouble);
            found.push(before);
        }
        found.sort_by_key(|device| device.index);
        let is_known = |index: &u32| troubles.values().any(|trouble| trouble.index == Some(*index));
        let unknown = failed.iter().filter(|(index, _)| !is_known(index));
        self.answer.warnings = unknown.map(|(index, reason)| format!("ignoring GPU {index}: {reason}")).collect();
        self.answer.devices = found;
        self.troubles = troubles;
    }
}

impl DriverWatchShared {
    fn state(&self) -> MutexGuard<'_, DriverWatchState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts a thread if one is needed, or if the current one hangs on a GPU.
    fn supervise(shared: &Arc<Self>, state: &mut DriverWatchState) {
        let now = Instant::now();
        if let Some(current) = state.current {
            let waits = state.waiting.get(&current);
            let in_vain =
                waits.is_some_and(|(index, since)| index.is_some() && now.duration_since(*since) > shared.silent);
            if !in_vain || state.waiting.len() >= MAX_QUERY_THREADS {
                return;
            }
            state.current = None;
        }
        if !state.is_wanted(now) {
            return;
        }
        state.threads += 1;
        let (number, own) = (state.threads, Arc::clone(shared));
        match std::thread::Builder::new().name("hoist-nvidia".into()).spawn(move || own.run_query_thread(number)) {
            Ok(_) => {
                state.current = Some(number);
                state.waiting.insert(number, (None, now));
            }
            Err(error) => tracing::warn!(%error, "cannot start the thread that queries NVIDIA's driver"),
        }
    }

    /// Runs one thread, from opening the driver to closing it.
    fn run_query_thread(&self, number: u64) {
        let opened = self.driver.open(&mut |session| {
            self.state().waiting.remove(&number);
            self.run(number, session);
        });
        let mut state = self.state();
        state.waiting.remove(&number);
        if state.current == Some(number) {
            state.current = None;
            if let Err(failure) = opened {
                state.answer.failure = Some(failure);
                state.listed = Some(Instant::now());
                state.list = false;
            }
        }
        drop(state);
        self.news.notify_all();
    }

    fn run(&self, number: u64, session: &mut dyn DriverSession) {
        let mut is_new = true;
        loop {
            let due = {
                let state = self.state();
                // After the driver is opened, its GPUs must be listed before they can be queried.
                std::mem::take(&mut is_new)
                    || state.list
                    || state.changed
                    || state.listed.is_none_or(|at| at.elapsed() > state.list_every())
            };
            let goes_on = (!due || self.list(number, session)) && self.measure(number, session);
            self.news.notify_all();
            let (mut state, began) = (self.state(), Instant::now());
            let waits = |state: &DriverWatchState| {
                let is_asked = state.is_wanted(Instant::now()) && state.current == Some(number);
                is_asked && !state.list && began.elapsed() < MEASURE_INTERVAL
            };
            while goes_on && waits(&state) {
                let left = MEASURE_INTERVAL.saturating_sub(began.elapsed());
                state = self.news.wait_timeout(state, left).unwrap_or_else(PoisonError::into_inner).0;
            }
            if !goes_on || state.current != Some(number) || !state.is_wanted(Instant::now()) {
                return;
            }
        }
    }

    /// Runs a driver query; returns `None` if another thread has taken over in the meantime.
    fn query_driver<T>(&self, number: u64, index: Option<u32>, question: impl FnOnce() -> T) -> Option<T> {
        self.state().waiting.insert(number, (index, Instant::now()));
        let answer = question();
        let mut state = self.state();
        state.waiting.remove(&number);
        (state.current == Some(number)).then_some(answer)
    }

    /// Returns whether another thread is already waiting for this GPU.
    fn is_waited_for(&self, number: u64, index: u32) -> bool {
        self.state().waiting.iter().any(|(other, (waits, _))| *other != number && *waits == Some(index))
    }

    /// Updates the list of GPUs. An error of one GPU does not affect the others.
    fn list(&self, number: u64, session: &mut dyn DriverSession) -> bool {
        let Some(answer) = self.query_driver(number, None, || Ok((session.version()?, session.count()?))) else {
            return false;
        };
        let (version, count) = match answer {
            Ok(answer) => answer,
            Err(failure) => {
                let mut state = self.state();
                (state.answer.failure, state.listed, state.list) = (Some(failure), Some(Instant::now()), false);
                return false;
            }
        };
        let (mut found, mut failed) = (Vec::new(), BTreeMap::new());
        for index in 0..count {
            if self.is_waited_for(number, index) {
                failed.insert(
                    index,
                    format!("the GPU has not responded to its driver for {} seconds", self.silent.as_secs()),
                );
                continue;
            }
            match self.query_driver(number, Some(index), || session.describe(index, &version)) {
                None => return false,
                Some(Ok(devices)) => found.extend(devices),
                Some(Err(failure)) => drop(failed.insert(index, failure.to_string())),
            }
        }
        let links: BTreeMap<String, _> =
            self.state().answer.devices.iter().map(|one| (one.name.clone(), one.facts.links.clone())).collect();
        if found.iter().all(|device| links.contains_key(&device.name)) {
            found.iter_mut().for_each(|device| device.facts.links.clone_from(&links[&device.name]));
        } else if self.query_driver(number, None, || session.link(&mut found)).is_none() {
            return false;
        }
        let (library, missing_files) = (session.library(), session.missing_files(&version));
        let mut state = self.state();
        state.take(found, &failed);
        let answer = &mut state.answer;
        (answer.version, answer.library, answer.missing_files, answer.failure) =
            (version, library, missing_files, None);
        (state.listed, state.list, state.changed) = (Some(Instant::now()), false, false);
        true
    }

    /// Measures all GPUs, and collects the errors that have occurred.
    fn measure(&self, number: u64, session: &mut dyn DriverSession) -> bool {
        let indexes: BTreeSet<u32> = self.state().answer.devices.iter().map(|device| device.index).collect();
        for index in indexes {
            if self.is_waited_for(number, index) {
                continue;
            }
            let Some(answer) = self.query_driver(number, Some(index), || session.measure(index)) else { return false };
            let mut state = self.state();
            let troubles = &state.troubles;
            let was_lost = troubles.values().any(|trouble| trouble.index == Some(index));
            let devices = state.answer.devices.iter().filter(|device| device.index == index).map(owner);
            let well: Vec<String> = devices.filter(|gpu| !troubles.contains_key(*gpu)).map(str::to_owned).collect();
            match answer {
                Ok(measure) => {
                    if measure.in_fabric == Some(true) {
                        state.in_fabric.insert(index);
                    }
                    state.measures.insert(index, measure);
                    // The list must be updated, as this may be a different GPU now.
                    state.changed |= was_lost;
                }
                Err(failure) => {
                    state.measures.remove(&index);
                    let trouble = |gpu| (gpu, FailedGpu { reason: failure.to_string(), index: Some(index) });
                    state.troubles.extend(well.into_iter().map(trouble));
                }
            }
        }
        let Some(errors) = self.query_driver(number, None, || session.errors()) else { return false };
        let (mut state, now) = (self.state(), Instant::now());
        for (index, xid) in errors {
            let gpu = state.answer.devices.iter().find(|device| device.index == index).map(|one| owner(one).to_owned());
            gpu.into_iter().for_each(|gpu| state.xids.record_xid(&gpu, xid, now));
        }
        state.measured = Some(now);
        true
    }
}
