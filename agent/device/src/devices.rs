//! The devices of a machine: which exist, who holds them, and what a container that gets them must see.
//!
//! There are two locks. `books` protects the holders and the measurements. It is only held briefly, as every container
//! needs it when it ends. `state` protects the list of devices, for which files are read; only callers that request
//! devices or ask about them wait for it. Neither lock is held while waiting for a driver.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use hoist_choice::{DeviceHold, DeviceKey, DeviceLedger, DevicePool, DeviceShare, GpuFallbacks, choose_all};
use hoist_proto::spec::{DeviceKind, DeviceMetrics, DeviceReport, DeviceRequest, DeviceUsageTotals, LocalDeviceClaim};

use crate::cdi::{self, CdiSpec, SPEC_DIRS};
use crate::grant::{self, DeviceGrant};
use crate::inventory::{DeclaredDevices, DeviceInventory, InventoryKind, Source};
use crate::measure::{self, MeasuredDevice, UsageByHolder};
use crate::nvidia::{self, NvidiaGpus};
use crate::{Assigned, DeviceError, Result, char_links};

mod drained;
mod specify;
mod state;

use state::InventoryState;

/// The settings that determine how a machine's devices are found.
#[derive(Debug, Clone)]
pub struct DeviceOptions {
    /// Directories with CDI specifications; later ones take precedence. None are read when empty.
    pub spec_dirs: Vec<PathBuf>,
    /// Declared devices, by kind.
    pub declared: BTreeMap<String, DeclaredDevices>,
    /// Plain counters in dockerd's form: `NAME=number`, `NAME=id`.
    pub generic: Vec<String>,
    /// Whether to query drivers and sysfs for devices.
    pub hardware: bool,
}

impl Default for DeviceOptions {
    fn default() -> Self {
        Self {
            spec_dirs: SPEC_DIRS.iter().map(PathBuf::from).collect(),
            declared: BTreeMap::new(),
            generic: Vec::new(),
            hardware: true,
        }
    }
}

/// The devices of this machine. Clones share one state.
#[derive(Clone)]
pub struct DeviceManager {
    inner: Arc<DeviceManagerInner>,
}

struct DeviceManagerInner {
    nvidia: NvidiaGpus,
    /// Whether drivers are queried.
    hardware: bool,
    state: Mutex<InventoryState>,
    books: Mutex<DeviceAccounting>,
    /// The number of changes to the devices, their holders, and what is set aside.
    changes: AtomicU64,
    /// Whether the last call of [`DeviceManager::poll_devices`] measured any device.
    measured: AtomicBool,
    /// Whether containers can share GPUs.
    side_by_side: AtomicBool,
}

/// The holders of the devices, and their accumulated usage.
#[derive(Default)]
struct DeviceAccounting {
    ledger: DeviceLedger,
    uses: UsageByHolder,
    figures: BTreeMap<DeviceKey, DeviceMetrics>,
}

impl Default for DeviceManager {
    /// Finds the devices that the machine has without any settings.
    fn default() -> Self {
        Self::with(DeviceOptions::default(), Vec::new(), NvidiaGpus::new())
    }
}

impl DeviceManager {
    /// Checks the settings; devices are only searched for when they are needed.
    ///
    /// # Errors
    /// [`DeviceError::Setting`]
    pub fn new(options: DeviceOptions) -> Result<Self> {
        for (kind, declared) in &options.declared {
            declared.check(kind)?;
        }
        let fixed = crate::parse_generic(&options.generic)?;
        Ok(Self::with(options, fixed, NvidiaGpus::new()))
    }

    fn with(options: DeviceOptions, fixed: Vec<InventoryKind>, nvidia: NvidiaGpus) -> Self {
        let inner = DeviceManagerInner {
            nvidia,
            hardware: options.hardware,
            state: Mutex::new(InventoryState::new(options, fixed)),
            books: Mutex::default(),
            changes: AtomicU64::default(),
            measured: AtomicBool::default(),
            side_by_side: AtomicBool::default(),
        };
        Self { inner: Arc::new(inner) }
    }

    #[cfg(test)]
    pub(crate) fn with_nvidia(nvidia: NvidiaGpus) -> Self {
        Self::with(DeviceOptions { spec_dirs: Vec::new(), ..DeviceOptions::default() }, Vec::new(), nvidia)
    }

    /// Locks the list of devices, and updates it with the latest information.
    fn state(&self) -> MutexGuard<'_, InventoryState> {
        let mut state = self.inner.state.lock().unwrap_or_else(PoisonError::into_inner);
        let nvidia = self.inner.hardware.then_some(&self.inner.nvidia);
        state.refresh(nvidia, self.inner.side_by_side.load(Ordering::Relaxed));
        state
    }

    fn books(&self) -> MutexGuard<'_, DeviceAccounting> {
        self.inner.books.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for the driver's first answer, which may take a while.
    fn wait_for_driver(&self) {
        if self.inner.hardware {
            self.inner.nvidia.wait_for_driver();
        }
    }

    /// Sets whether containers that request no share use GPUs concurrently, as with Docker. This is only for a machine
    /// outside a cluster, where nothing else relies on exclusive GPUs. Jobs always get exclusive GPUs.
    pub fn share_gpus(&self, share: bool) {
        if self.inner.side_by_side.swap(share, Ordering::Relaxed) != share {
            self.changed();
        }
    }

    /// Returns the existing devices. May wait for drivers, so do not call it on a thread that must not block.
    pub fn inventory(&self) -> DeviceInventory {
        self.wait_for_driver();
        self.state().inventory.clone()
    }

    fn changed(&self) {
        self.inner.changes.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns a number that increases whenever the devices, their holders or what is set aside change. This is cheap.
    pub fn changes(&self) -> u64 {
        self.inner.changes.load(Ordering::Relaxed)
    }

    /// Returns the existing devices for a remote scheduler. `local` describes a holder if the scheduler does
    /// not know it. May wait for drivers, so do not call this on a thread that must not block.
    pub fn describe_for_scheduler(&self, local: &dyn Fn(&str) -> Option<LocalDeviceClaim>) -> Vec<DeviceKind> {
        self.wait_for_driver();
        let mut kinds: Vec<DeviceKind> =
            self.state().inventory.kinds.iter().map(InventoryKind::to_device_kind).collect();
        let ledger = self.books().ledger.clone();
        for kind in &mut kinds {
            for device in &mut kind.devices {
                let holds = ledger.holds(&(kind.name.clone(), device.name.clone())).iter();
                let held =
                    holds.filter_map(|hold| Some(LocalDeviceClaim { parts: hold.parts, ..local(&hold.holder)? }));
                device.held = held.collect();
            }
        }
        kinds
    }

    /// Returns whether there are GPUs with NVIDIA's driver.
    pub fn has_nvidia(&self) -> bool {
        self.wait_for_driver();
        self.state().inventory.kinds.iter().any(InventoryKind::is_nvidia)
    }

    /// Returns the directories with CDI specifications.
    pub fn spec_dirs(&self) -> Vec<PathBuf> {
        self.state().spec_dirs()
    }

    /// Checks that requests are valid, and that they could be met if all devices were free.
    ///
    /// # Errors
    /// If a request is invalid or can never be met; the message lists the existing devices.
    pub fn check(&self, requests: &[DeviceRequest]) -> Result<()> {
        self.refresh_nvidia_if_needed(requests);
        let state = self.state();
        choose(&state.inventory, &mut DeviceLedger::default(), "", requests, &[], &str::to_owned).map(drop)
    }

    /// Checks that `holder` would get devices again if it gave its own up now.
    ///
    /// # Errors
    /// The same as for [`claim`](Self::claim).
    pub fn check_next_claim(&self, holder: &str, requests: &[DeviceRequest], previous: &[Assigned]) -> Result<()> {
        let state = self.state();
        let mut ledger = self.books().ledger.clone();
        ledger.release(holder);

        choose(&state.inventory, &mut ledger, holder, requests, previous, &str::to_owned).map(drop)
    }

    /// Updates the list of NVIDIA's GPUs if a request may refer to them; returns whether one does.
    fn refresh_nvidia_if_needed(&self, requests: &[DeviceRequest]) -> bool {
        let wanted = self.inner.hardware && requests.iter().any(may_be_nvidia);
        if wanted {
            self.inner.nvidia.refresh();
        }
        wanted
    }

    /// Returns a kind as a CDI specification, which other engines can also use. Without a name, this is the first kind
    /// that comes from a driver, sysfs or the settings.
    ///
    /// # Errors
    /// `Impossible` if there is no such kind, or if it already comes from a specification.
    pub fn specification(&self, kind: &str) -> Result<CdiSpec> {
        self.wait_for_driver();
        let found = specify::find(&self.state().inventory, kind)?;
        let common = if found.is_nvidia() && !found.described {
            let mut common = nvidia::common(&self.inner.nvidia.files().map_err(DeviceError::Missing)?, &[]);
            let driver = found.devices.first().map(|device| device.facts.driver_version.as_str()).unwrap_or_default();
            common.hooks = vec![cdi::hook_for_other_engines(&common, driver)?];
            common
        } else {
            found.common.clone()
        };
        specify::specify(&found, common)
    }

    /// Assigns devices to `holder`: either everything that it requests, or nothing. It gets its `previous` devices
    /// again if they are free. `env` are the container's variables, with which images select features of a driver.
    /// `name` returns the names of other holders for errors. May wait for drivers.
    ///
    /// # Errors
    /// `Held` with the current holders; otherwise those of [`check`](Self::check).
    pub fn claim(
        &self,
        holder: &str,
        requests: &[DeviceRequest],
        previous: &[Assigned],
        env: &[String],
        name: &dyn Fn(&str) -> String,
    ) -> Result<DeviceGrant> {
        let driver = if self.refresh_nvidia_if_needed(requests) { self.inner.nvidia.prerequisites() } else { None };
        let mut state = self.state();
        let (assigned, shares) = {
            let mut books = self.books();
            let mut ledger = books.ledger.clone();
            ledger.release(holder);
            let chosen = choose(&state.inventory, &mut ledger, holder, requests, previous, name)?;
            books.ledger = ledger;
            chosen
        };
        self.changed();
        let given = grant::grant(&state.inventory, driver, requests, assigned.clone(), &shares, env);
        let checked = given.and_then(|grant| match state::missing(&grant.edits) {
            Some((path, reason)) => {
                state.set_aside_for_missing_file(&assigned, path, &reason);
                Err(DeviceError::Missing(reason))
            }
            None => Ok(grant),
        });
        let grant = match checked {
            Ok(grant) => grant,
            Err(error) => {
                self.books().ledger.release(holder);
                drop(state);
                if matches!(error, DeviceError::Missing(_)) && requests.iter().any(may_be_nvidia) && self.inner.hardware
                {
                    // The driver's files have changed. Ask it again, so that its GPUs are set aside and no further
                    // requests are sent here.
                    self.inner.nvidia.force_refresh();
                }
                self.changed();
                return Err(error);
            }
        };
        if grant.assigned.iter().any(|one| state.inventory.kind(&one.kind).is_some_and(InventoryKind::is_nvidia)) {
            self.update_watch_state(&state);
            char_links::ensure(Path::new("/dev"), grant.edits.device_nodes.iter().map(|node| node.host()));
        }
        Ok(grant)
    }

    /// Records the devices that a holder got from an earlier engine.
    pub fn restore(&self, holder: &str, assigned: &[Assigned]) {
        let is_open = |kind: &str| {
            let state = self.inner.state.lock().unwrap_or_else(PoisonError::into_inner);
            state.is_open(kind)
        };
        let counted: Vec<&Assigned> = assigned.iter().filter(|one| !is_open(&one.kind)).collect();
        let mut books = self.books();
        books.ledger.release(holder);
        for one in counted {
            let hold = DeviceHold { holder: holder.to_owned(), parts: one.parts };
            books.ledger.take((one.kind.clone(), one.name.clone()), hold);
        }
        drop(books);
        self.changed();
    }

    /// Releases all devices of a holder, without waiting for a driver.
    pub fn release(&self, holder: &str) {
        if self.books().ledger.release(holder) {
            self.changed();
        }
    }

    /// Returns the holders of a device.
    pub fn holds(&self, kind: &str, name: &str) -> Vec<DeviceHold> {
        self.books().ledger.holds(&(kind.to_owned(), name.to_owned())).to_vec()
    }

    /// Marks a device as unavailable: it is not assigned again until it is [made available](Self::make_available). A
    /// current holder keeps it.
    ///
    /// # Errors
    /// `NoSuchDevice`
    pub fn set_aside(&self, kind: &str, name: &str, reason: &str) -> Result<()> {
        self.wait_for_driver();
        let mut state = self.state();
        let key = state.key(kind, name)?;
        state.change_drained(|drained| drop(drained.insert(key, reason.to_owned())))?;
        self.update_watch_state(&state);
        self.changed();
        Ok(())
    }

    /// Makes a device that was set aside available again.
    ///
    /// # Errors
    /// `NoSuchDevice`
    pub fn make_available(&self, kind: &str, name: &str) -> Result<()> {
        self.wait_for_driver();
        let mut state = self.state();
        let key = state.key(kind, name)?;
        state.change_drained(|drained| drop(drained.remove(&key)))?;
        state.clear_problems(&key);
        self.update_watch_state(&state);
        if kind == nvidia::NVIDIA_GPU_KIND {
            self.inner.nvidia.clear_fault(&key.1);
        }
        self.changed();
        Ok(())
    }

    /// Tells the thread that watches NVIDIA's GPUs whether one is in use, and whether all were set aside by command.
    fn update_watch_state(&self, state: &InventoryState) {
        if !self.inner.hardware {
            return;
        }
        let held = self.books().ledger.kinds().any(|kind| kind == nvidia::NVIDIA_GPU_KIND);
        self.inner.nvidia.update_watch_state(held, state.is_drained(nvidia::NVIDIA_GPU_KIND));
    }

    /// Measures the devices, and sets aside the faulty ones. Must be called every [`MEASURE_INTERVAL`]. Returns whether
    /// there is anything to watch. Reads files, so do not call it on a thread that must not block.
    ///
    /// [`MEASURE_INTERVAL`]: crate::MEASURE_INTERVAL
    pub fn poll_devices(&self) -> bool {
        let mut state = self.state();
        self.update_watch_state(&state);
        let now = Instant::now();
        let span = state.looked.replace(now).map_or(Duration::ZERO, |before| now.duration_since(before));
        let (mut figures, mut changed) = (BTreeMap::new(), false);
        let kinds = std::mem::take(&mut state.inventory.kinds);
        for kind in &kinds {
            for device in &kind.devices {
                let key = (kind.name.clone(), device.name.clone());
                let seen = measure::check_device(&self.inner.nvidia, state.declared.get(&kind.name), kind, device);
                changed |= state.faults.record_check(&key, seen.fault, now);
                figures.extend(seen.figures.map(|found| (key, (device.shares, found))));
            }
        }
        let watched =
            kinds.iter().any(InventoryKind::is_nvidia) || state.declared.values().any(|one| one.health.is_some());
        state.inventory.kinds = kinds;
        changed |= state.has_changed();
        drop(state);
        let any = !figures.is_empty();
        let mut books = self.books();
        let DeviceAccounting { ledger, uses, figures: before } = &mut *books;
        for (key, (shares, found)) in &figures {
            uses.add(ledger, key, *shares, before.get(key), found, span);
        }
        *before = figures.into_iter().map(|(key, (_, found))| (key, found)).collect::<BTreeMap<_, _>>();
        drop(books);
        self.inner.measured.store(any, Ordering::Relaxed);
        if changed {
            self.changed();
        }
        // Without anything to watch, the next call comes much later, so continue until the driver has given its first
        // answer.
        watched || any || (self.inner.hardware && !self.inner.nvidia.has_answered())
    }

    /// Returns whether any device is measured. This is cheap.
    pub fn are_measured(&self) -> bool {
        self.inner.measured.load(Ordering::Relaxed)
    }

    /// Returns the measurements of all devices. The driver is opened for this if it is closed because no GPU is in use.
    pub fn measurements(&self) -> Vec<MeasuredDevice> {
        if self.inner.hardware {
            self.inner.nvidia.measure();
        }
        let state = self.state();
        let mut measured = self.books().figures.clone();
        for device in state.inventory.kinds.iter().filter(|kind| kind.is_nvidia()).flat_map(|kind| &kind.devices) {
            let key = (nvidia::NVIDIA_GPU_KIND.to_owned(), device.name.clone());
            // Use the driver's latest measurements, as `poll_devices` may not have been called since.
            if let (false, Some(figures)) =
                (measured.contains_key(&key), self.inner.nvidia.check_device(device).figures)
            {
                measured.insert(key, figures);
            }
        }
        measured.into_iter().map(|((kind, name), figures)| MeasuredDevice { kind, name, figures }).collect()
    }

    /// Returns the latest measurements of each device that a holder has.
    pub fn metrics_of(&self, holder: &str) -> Vec<DeviceMetrics> {
        let books = self.books();
        let held = |key: &DeviceKey| books.ledger.holds(key).iter().any(|hold| hold.holder == holder);
        books.figures.iter().filter(|(key, _)| held(key)).map(|(_, figures)| figures.clone()).collect()
    }

    /// Returns how much a holder has used its devices so far.
    pub fn usage_of(&self, holder: &str) -> DeviceUsageTotals {
        self.books().uses.of(holder)
    }

    /// Returns how much a holder has used each of its devices so far.
    pub fn usage_by_device(&self, holder: &str) -> Vec<DeviceReport> {
        self.books().uses.by_device(holder)
    }

    /// Returns the device usage of all current and former holders that are `interesting`, and forgets the others.
    pub fn usage_by_holder(&self, interesting: impl Fn(&str) -> bool) -> Vec<(String, DeviceUsageTotals)> {
        let mut books = self.books();
        books.uses.retain_holders(interesting);
        books.uses.all()
    }
}

/// The chosen devices, and how each is shared.
type ChosenDevices = (Vec<Assigned>, Vec<Option<DeviceShare>>);

/// Chooses devices for all requests, or fails.
fn choose(
    inventory: &DeviceInventory,
    ledger: &mut DeviceLedger,
    holder: &str,
    requests: &[DeviceRequest],
    previous: &[Assigned],
    name: &dyn Fn(&str) -> String,
) -> Result<ChosenDevices> {
    let kinds: Vec<DeviceKind> = inventory.kinds.iter().map(InventoryKind::to_device_kind).collect();
    // Requests that may get integrated graphics name them: the cluster's scheduler has chosen the devices.
    let stand_ins = GpuFallbacks { parts: true, graphics: false };
    let pool = DevicePool { kinds: &kinds, warnings: &inventory.warnings, previous, name, stand_ins, exclusive: false };
    Ok(choose_all(&pool, ledger, holder, requests)?)
}

/// Returns whether a request can refer to one of NVIDIA's GPUs.
fn may_be_nvidia(request: &DeviceRequest) -> bool {
    let driver = request.driver.as_deref().unwrap_or_default();
    let others = |name: &String| {
        hoist_choice::QualifiedName::parse(name).is_some_and(|name| name.kind != nvidia::NVIDIA_GPU_KIND)
    };
    let names = &request.device_ids;
    let asks_others = !names.is_empty() && names.iter().all(others);
    let is_ours =
        |name: &String| name == "gpu" || name == "nvidia" || nvidia::DRIVER_CAPABILITIES.contains(&name.as_str());
    matches!(driver, "" | "cdi" | "nvidia" | "nvidia.com" | nvidia::NVIDIA_GPU_KIND)
        && !asks_others
        && (request.capabilities.is_empty() || request.capabilities.iter().flatten().any(is_ours))
}

impl InventoryKind {
    /// Returns whether the kind's devices are queried through NVIDIA's driver library.
    pub(crate) fn is_nvidia(&self) -> bool {
        self.source == Source::Nvidia
    }
}

#[cfg(test)]
mod tests;
