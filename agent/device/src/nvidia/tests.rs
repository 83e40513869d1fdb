//! Tests with a simulated driver, whose GPUs are lost, disappear or do not answer.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use hoist_proto::spec::{DeviceMetrics, DeviceRequest};

use super::library::{DriverFailure, DriverSession, GpuDriver, GpuMeasurement};
use super::watch::DriverWatcher;
use super::{NVIDIA_GPU_KIND, NvidiaGpus};
use crate::inventory::InventoryDevice;
use crate::{DeviceError, DeviceManager};

/// How long the GPUs in these tests may take to answer.
const GPU_ANSWER_TIMEOUT: Duration = Duration::from_millis(50);
/// Longer than any step of these tests takes.
const LONG_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Default)]
struct FakeMachine {
    gpus: Vec<FakeGpu>,
    failure: Option<DriverFailure>,
    xids: Vec<(u32, u64)>,
    /// The number of sessions that are open.
    open: usize,
}

#[derive(Clone, Default)]
struct FakeGpu {
    uuid: &'static str,
    lost: bool,
    hangs: bool,
    in_fabric: Option<bool>,
}

/// A driver that behaves as the test specifies.
#[derive(Clone, Default)]
struct FakeDriver(Arc<Mutex<FakeMachine>>);

impl FakeDriver {
    fn of(uuids: &[&'static str]) -> Self {
        let fake = Self::default();
        fake.machine().gpus = uuids.iter().map(|&uuid| FakeGpu { uuid, ..FakeGpu::default() }).collect();
        fake
    }

    fn machine(&self) -> MutexGuard<'_, FakeMachine> {
        self.0.lock().unwrap()
    }

    /// Blocks while the GPU hangs.
    fn gpu(&self, index: u32) -> Result<FakeGpu, DriverFailure> {
        loop {
            let gpu = self.machine().gpus[index as usize].clone();
            match gpu {
                FakeGpu { hangs: true, .. } => std::thread::sleep(Duration::from_millis(2)),
                FakeGpu { lost: true, .. } => return Err(DriverFailure::Lost),
                gpu => return Ok(gpu),
            }
        }
    }
}

impl GpuDriver for FakeDriver {
    fn open(&self, work: &mut dyn FnMut(&mut dyn DriverSession)) -> Result<(), DriverFailure> {
        if let Some(failure) = self.machine().failure.clone() {
            return Err(failure);
        }
        self.machine().open += 1;
        work(&mut self.clone());
        self.machine().open -= 1;
        Ok(())
    }
}

impl DriverSession for FakeDriver {
    fn version(&self) -> Result<String, DriverFailure> {
        Ok("0.0".into())
    }

    fn count(&self) -> Result<u32, DriverFailure> {
        Ok(self.machine().gpus.len() as u32)
    }

    fn describe(&mut self, index: u32, _: &str) -> Result<Vec<InventoryDevice>, DriverFailure> {
        Ok(vec![InventoryDevice::named(self.gpu(index)?.uuid, index)])
    }

    fn link(&self, _: &mut [InventoryDevice]) {}

    fn measure(&self, index: u32) -> Result<GpuMeasurement, DriverFailure> {
        let gpu = self.gpu(index)?;
        let figures = [(gpu.uuid.to_owned(), DeviceMetrics::default())].into();
        Ok(GpuMeasurement { figures, in_fabric: gpu.in_fabric, ..GpuMeasurement::default() })
    }

    fn errors(&mut self) -> Vec<(u32, u64)> {
        std::mem::take(&mut self.machine().xids)
    }

    fn missing_files(&self, _: &str) -> Option<String> {
        None
    }

    fn library(&self) -> Option<PathBuf> {
        None
    }
}

fn watch(fake: &FakeDriver) -> DriverWatcher {
    DriverWatcher::with_timeout(Box::new(fake.clone()), GPU_ANSWER_TIMEOUT)
}

/// Returns each GPU with its fault.
fn faults(watch: &DriverWatcher) -> Vec<(String, String)> {
    let devices = watch.last_snapshot().devices;
    devices.iter().map(|device| (device.name.clone(), watch.check_device(device).fault.unwrap_or_default())).collect()
}

fn until(done: impl Fn() -> bool) {
    let begin = Instant::now();
    while !done() {
        assert!(begin.elapsed() < LONG_TIMEOUT, "it did not come to that");
        std::thread::sleep(Duration::from_millis(2));
    }
}

#[test]
fn lost_or_removed_gpu_does_not_affect_the_others() {
    let fake = FakeDriver::of(&["A", "B"]);
    let watch = watch(&fake);
    watch.refresh(LONG_TIMEOUT, LONG_TIMEOUT);
    assert_eq!(faults(&watch), [("A".into(), String::new()), ("B".into(), String::new())]);
    fake.machine().gpus[0].lost = true;
    watch.force_refresh(LONG_TIMEOUT);
    let told = faults(&watch);
    assert!(told[0].1.contains("fallen off the bus") && told[1].1.is_empty(), "{told:?}");
    fake.machine().gpus[0].lost = false;
    watch.force_refresh(LONG_TIMEOUT);
    assert!(faults(&watch).iter().all(|(_, fault)| fault.is_empty()));

    // The driver no longer lists the first GPU, and the second one now has its index.
    fake.machine().gpus.remove(0);
    watch.force_refresh(LONG_TIMEOUT);
    let told = faults(&watch);
    assert_eq!(told[0], ("B".into(), String::new()));
    assert!(told[1].0 == "A" && told[1].1.contains("no longer lists the GPU"), "{told:?}");
    watch.clear_fault("A");
    watch.force_refresh(LONG_TIMEOUT);
    assert_eq!(faults(&watch), [("B".into(), String::new())]);

    fake.machine().xids.push((0, 119));
    watch.force_refresh(LONG_TIMEOUT);
    until(|| faults(&watch)[0].1.starts_with("XID 119"));
}

#[test]
fn gpu_is_set_aside_only_until_it_first_joins_the_fabric() {
    let fake = FakeDriver::of(&["A"]);
    let watch = watch(&fake);
    let says = |ready| {
        fake.machine().gpus[0].in_fabric = ready;
        watch.force_refresh(LONG_TIMEOUT);
        until(|| fake.machine().open == 0);
        faults(&watch)[0].1.contains("fabric manager")
    };
    assert_eq!([None, Some(false), Some(true), Some(false)].map(says), [false, true, false, false]);
}

#[test]
fn unresponsive_gpu_is_set_aside_without_affecting_the_others() {
    let fake = FakeDriver::of(&["A", "B", "C"]);
    let watch = watch(&fake);
    watch.refresh(LONG_TIMEOUT, LONG_TIMEOUT);
    fake.machine().gpus[1].hangs = true;
    watch.force_refresh(LONG_TIMEOUT);
    let told = faults(&watch);
    assert!(told[1].1.contains("has not responded"), "{told:?}");
    assert!(told[0].1.is_empty() && told[2].1.is_empty(), "{told:?}");
    fake.machine().gpus[1].hangs = false;
    // The thread that waited for the GPU may not have received its answer yet when the next thread queries it.
    until(|| {
        watch.force_refresh(LONG_TIMEOUT);
        faults(&watch).iter().all(|(_, fault)| fault.is_empty())
    });
    until(|| fake.machine().open == 0);
}

#[test]
fn driver_stays_open_only_while_a_gpu_is_held() {
    let fake = FakeDriver::of(&["A"]);
    let watch = watch(&fake);
    watch.update_watch_state(false, false);
    watch.refresh(LONG_TIMEOUT, LONG_TIMEOUT);
    until(|| fake.machine().open == 0);
    watch.update_watch_state(true, false);
    until(|| fake.machine().open == 1);
    watch.update_watch_state(false, true);
    until(|| fake.machine().open == 0);
    // All GPUs were drained, so they are not accessed even on request.
    fake.machine().gpus[0].hangs = true;
    watch.refresh(Duration::ZERO, LONG_TIMEOUT);
    watch.measure(LONG_TIMEOUT);
    assert_eq!(fake.machine().open, 0);
}

#[test]
fn hanging_gpu_does_not_block_restore_and_release() {
    let fake = FakeDriver::of(&["A"]);
    fake.machine().gpus[0].hangs = true;
    let patient = DriverWatcher::with_timeout(Box::new(fake.clone()), LONG_TIMEOUT);
    let devices = DeviceManager::with_nvidia(NvidiaGpus { watch: patient });
    let asks = devices.clone();
    let asking = std::thread::spawn(move || asks.check(&[gpus()]));
    until(|| fake.machine().open == 1);
    // One container ends, and another one is restored.
    let held = crate::Assigned { kind: NVIDIA_GPU_KIND.into(), name: "A".into(), of: 1, ..crate::Assigned::default() };
    devices.restore("other", std::slice::from_ref(&held));
    devices.release("other");
    assert!(!asking.is_finished(), "it waits for the GPU");
    fake.machine().gpus[0].hangs = false;
    asking.join().unwrap().unwrap();
}

#[test]
fn driver_version_mismatch_sets_gpus_aside() {
    let fake = FakeDriver::of(&["A"]);
    let devices = DeviceManager::with_nvidia(NvidiaGpus { watch: watch(&fake) });
    devices.check(&[gpus()]).unwrap();
    // There are no files for version 0.0 of the driver.
    let told = devices.claim("a", &[gpus()], &[], &[], &str::to_owned).unwrap_err();
    assert!(matches!(told, DeviceError::Missing(_)) && told.to_string().contains("driver 0.0 is running"), "{told}");
    assert!(devices.holds(NVIDIA_GPU_KIND, "A").is_empty());
    // The library on the disk has another version: current holders keep their GPUs, and no new requests are met.
    fake.machine().failure = Some(DriverFailure::Mismatch);
    let gpu = || {
        devices
            .inventory()
            .find(NVIDIA_GPU_KIND, "A")
            .map(|(_, gpu)| (gpu.set_aside.clone().unwrap_or_default(), gpu.faulty))
    };
    // The driver may still be open from the last query, and only reports the mismatch when it is opened again.
    until(|| {
        devices.make_available(NVIDIA_GPU_KIND, "A").unwrap();
        gpu().is_some_and(|(reason, _)| reason.contains("is running"))
    });
    assert!(!gpu().unwrap().1);
    let told = devices.check(&[gpus()]).unwrap_err().to_string();
    assert!(told.contains("is set aside: NVIDIA's driver"), "{told}");
}

fn gpus() -> DeviceRequest {
    DeviceRequest { driver: Some("nvidia".into()), count: Some(1), ..DeviceRequest::default() }
}
