//! Calls the driver's own library (NVML), if it is installed. Each call can take long or never return, so only the
//! thread in `watch.rs` makes them.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use hoist_proto::spec::DeviceMetrics;
use nvml_wrapper::bitmasks::event::EventTypes;
use nvml_wrapper::enum_wrappers::device::TopologyLevel;
use nvml_wrapper::enums::event::XidError;
use nvml_wrapper::error::NvmlError;
use nvml_wrapper::{Device as Gpu, EventSet, Nvml};

use super::files::{NvidiaFileSet, WSL_NODE};
use super::metrics::{in_fabric, memory_total, read_metrics, recovery, remapped_rows};
use super::xid::GpuRecoveryAction;
use crate::cdi::DeviceNode;
use crate::inventory::{Facts, InventoryDevice, near};

/// Maximum number of NVLinks of a GPU; queries beyond it return an error.
const MAX_NVLINKS: u32 = 18;

/// The reason why the driver does not answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DriverFailure {
    #[error("the library libnvidia-ml.so.1 cannot be loaded")]
    NoLibrary,
    #[error("no driver is loaded")]
    NoDriver,
    #[error("its installed libraries have a different version")]
    Mismatch,
    #[error("the GPU has fallen off the bus")]
    Lost,
    #[error("{0}")]
    Other(String),
}

impl From<NvmlError> for DriverFailure {
    fn from(error: NvmlError) -> Self {
        match error {
            NvmlError::LibloadingError(_) => Self::NoLibrary,
            NvmlError::DriverNotLoaded => Self::NoDriver,
            NvmlError::LibRmVersionMismatch => Self::Mismatch,
            NvmlError::GpuLost => Self::Lost,
            other => Self::Other(other.to_string()),
        }
    }
}

/// The interface to a driver, which the tests replace.
pub(crate) trait GpuDriver: Send + Sync {
    /// Opens the driver while `work` runs. During this time, it cannot be reset or replaced.
    ///
    /// # Errors
    /// If the driver cannot be opened.
    fn open(&self, work: &mut dyn FnMut(&mut dyn DriverSession)) -> Result<(), DriverFailure>;
}

/// An open driver.
pub(crate) trait DriverSession {
    /// Returns the version of the running driver.
    fn version(&self) -> Result<String, DriverFailure>;
    fn count(&self) -> Result<u32, DriverFailure>;
    /// Describes a GPU, or its parts if it is divided.
    fn describe(&mut self, index: u32, version: &str) -> Result<Vec<InventoryDevice>, DriverFailure>;
    /// Records how close the GPUs are to each other.
    fn link(&self, devices: &mut [InventoryDevice]);
    fn measure(&self, index: u32) -> Result<GpuMeasurement, DriverFailure>;
    /// Returns the errors since the last call: the GPU's index, and the XID.
    fn errors(&mut self) -> Vec<(u32, u64)>;
    /// Returns why containers cannot get the driver's files; `None` if they can.
    fn missing_files(&self, version: &str) -> Option<String>;
    /// Returns the path of the library.
    fn library(&self) -> Option<PathBuf>;
}

/// The measurements of a GPU.
#[derive(Debug, Clone, Default)]
pub(crate) struct GpuMeasurement {
    /// The metrics of the GPU, or of each of its parts, by name.
    pub figures: BTreeMap<String, DeviceMetrics>,
    /// Whether rows of the GPU's memory are broken and could not be remapped.
    pub broken_rows: bool,
    /// Whether rows will be remapped at the next reset; until then, the GPU continues to work.
    pub waiting_rows: bool,
    /// The recommended recovery action; `None` if the driver does not report one.
    pub recovery: Option<GpuRecoveryAction>,
    /// Whether NVIDIA's fabric manager has connected the GPU to the machine's NVLink switches; `None` on machines
    /// without any.
    pub in_fabric: Option<bool>,
}

/// The library that is installed on the machine.
pub(crate) struct NvmlDriver;

impl GpuDriver for NvmlDriver {
    fn open(&self, work: &mut dyn FnMut(&mut dyn DriverSession)) -> Result<(), DriverFailure> {
        let nvml = Nvml::builder().lib_path(OsStr::new("libnvidia-ml.so.1")).init()?;
        work(&mut NvmlSession { nvml: &nvml, gpus: BTreeMap::new(), events: None, heard: Vec::new() });
        Ok(())
    }
}

struct NvmlSession<'a> {
    nvml: &'a Nvml,
    /// Handles are kept because the library cannot find any GPU by its UUID while one of them is lost.
    gpus: BTreeMap<u32, GpuHandles<'a>>,
    events: Option<EventSet<'a>>,
    /// The GPUs that existed when `events` was created.
    heard: Vec<u32>,
}

struct GpuHandles<'a> {
    whole: Gpu<'a>,
    /// Empty for a divided GPU.
    name: String,
    parts: Vec<(String, Gpu<'a>)>,
}

impl DriverSession for NvmlSession<'_> {
    fn version(&self) -> Result<String, DriverFailure> {
        Ok(self.nvml.sys_driver_version()?)
    }

    fn count(&self) -> Result<u32, DriverFailure> {
        Ok(self.nvml.device_count()?)
    }

    fn describe(&mut self, index: u32, version: &str) -> Result<Vec<InventoryDevice>, DriverFailure> {
        if !self.gpus.contains_key(&index) {
            let whole = self.nvml.device_by_index(index)?;
            self.gpus.insert(index, GpuHandles { whole, name: String::new(), parts: Vec::new() });
        }
        let Some(known) = self.gpus.get_mut(&index) else { return Err(DriverFailure::Lost) };
        let device = whole(&known.whole, index, version)?;
        // A divided GPU cannot be assigned as a whole.
        if known.whole.mig_mode().is_ok_and(|mode| mode.current == 1) {
            let parts = parts(self.nvml, &known.whole, &device);
            let devices = parts.iter().map(|(device, _)| device.clone()).collect();
            known.parts = parts.into_iter().map(|(device, gpu)| (device.name, gpu)).collect();
            known.name.clear();
            return Ok(devices);
        }
        known.parts.clear();
        known.name.clone_from(&device.name);
        Ok(vec![device])
    }

    fn link(&self, devices: &mut [InventoryDevice]) {
        let handle = |device: &InventoryDevice| self.gpus.get(&device.index).filter(|_| device.facts.parent.is_empty());
        let gpus: Vec<Option<&Gpu<'_>>> = devices.iter().map(|device| Some(&handle(device)?.whole)).collect();
        let lines: Vec<Vec<String>> = gpus.iter().map(|gpu| gpu.map(nvlinks).unwrap_or_default()).collect();
        for one in 0..devices.len() {
            for other in (0..devices.len()).filter(|other| *other != one) {
                let (Some(a), Some(b)) = (gpus[one], gpus[other]) else { continue };
                // On a machine with NVLink switches, each GPU reaches all others through all of its links.
                let direct = lines[one].iter().filter(|pci| **pci == devices[other].facts.pci).count();
                let switched = direct == 0 && lines[one].iter().any(|pci| lines[other].contains(pci));
                let nvlinks = u32::try_from(direct + usize::from(switched)).unwrap_or(0);
                let near = if nvlinks > 0 { near::NVLINK * nvlinks } else { pcie(self.nvml, a, b) };
                let name = devices[other].name.clone();
                devices[one].facts.links.insert(name, near);
            }
        }
    }

    fn measure(&self, index: u32) -> Result<GpuMeasurement, DriverFailure> {
        let Some(known) = self.gpus.get(&index) else { return Err(DriverFailure::Lost) };
        // Only this call distinguishes a lost GPU from one that does not support a measurement.
        known.whole.uuid()?;
        let (waiting_rows, broken_rows) = remapped_rows(self.nvml, &known.whole).unwrap_or_default();
        let own = Some((&known.name, &known.whole)).filter(|(name, _)| !name.is_empty());
        let devices = own.into_iter().chain(known.parts.iter().map(|(name, gpu)| (name, gpu)));
        Ok(GpuMeasurement {
            figures: devices.map(|(name, gpu)| (name.clone(), read_metrics(gpu))).collect(),
            broken_rows,
            waiting_rows,
            recovery: recovery(&known.whole),
            in_fabric: in_fabric(self.nvml, &known.whole),
        })
    }

    fn errors(&mut self) -> Vec<(u32, u64)> {
        let known: Vec<u32> = self.gpus.keys().copied().collect();
        if self.heard != known {
            self.events = listen(self.nvml, &self.gpus);
            self.heard = known;
        }
        let mut found = Vec::new();
        while let Some(event) = self.events.as_ref().and_then(|set| set.wait(0).ok()) {
            let gpu = self.gpus.iter().find(|(_, known)| is_same(&known.whole, &event.device));
            if let (Some((index, _)), Some(XidError::Value(xid))) = (gpu, event.event_data) {
                found.push((*index, xid));
            }
        }
        found
    }

    fn missing_files(&self, version: &str) -> Option<String> {
        NvidiaFileSet::find(version, self.library().as_deref()).err()
    }

    fn library(&self) -> Option<PathBuf> {
        let maps = std::fs::read_to_string("/proc/self/maps").ok()?;
        let path = maps
            .lines()
            .find_map(|line| Some(&line[line.find('/')?..]).filter(|path| path.contains("/libnvidia-ml.so")));
        path.map(|path| PathBuf::from(path.trim_end_matches(" (deleted)")))
    }
}

/// Returns whether two handles are for the same GPU. UUIDs cannot be compared: a lost GPU no longer reports its own,
/// and its errors are the most important ones.
#[allow(unsafe_code, reason = "a handle can be read by an unsafe call only")]
fn is_same(one: &Gpu<'_>, other: &Gpu<'_>) -> bool {
    // SAFETY: the handles are compared, and not used.
    unsafe { one.handle() == other.handle() }
}

/// Subscribes to the errors of all GPUs that support this. If a GPU refuses, the set of events is lost, so a new one is
/// created without that GPU.
fn listen<'a>(nvml: &'a Nvml, gpus: &BTreeMap<u32, GpuHandles<'a>>) -> Option<EventSet<'a>> {
    let tells =
        |gpu: &Gpu<'_>| gpu.supported_event_types().is_ok_and(|types| types.contains(EventTypes::CRITICAL_XID_ERROR));
    let mut telling: Vec<&Gpu<'a>> = gpus.values().map(|known| &known.whole).filter(|gpu| tells(gpu)).collect();
    while !telling.is_empty() {
        let set = nvml.create_event_set().ok()?;
        let register = |set, (place, gpu): (usize, &&Gpu<'a>)| {
            gpu.register_events(EventTypes::CRITICAL_XID_ERROR, set).map_err(|_| place)
        };
        match telling.iter().enumerate().try_fold(set, register) {
            Ok(set) => return Some(set),
            Err(place) => drop(telling.remove(place)),
        }
    }
    None
}

fn whole(gpu: &Gpu<'_>, index: u32, version: &str) -> Result<InventoryDevice, DriverFailure> {
    let mut device = InventoryDevice::named(gpu.uuid()?, index);
    let pci = gpu.pci_info().map(|pci| plain_address(&pci.bus_id)).unwrap_or_default();
    device.aliases = [index.to_string(), pci.clone()].into_iter().filter(|alias| !alias.is_empty()).collect();
    device.facts = Facts {
        model: gpu.name().unwrap_or_default(),
        memory: memory_total(gpu),
        driver_version: version.to_owned(),
        compute: gpu.cuda_compute_capability().map(|c| format!("{}.{}", c.major, c.minor)).unwrap_or_default(),
        numa: gpu.numa_node_id().ok(),
        pci,
        ..Facts::default()
    };
    let node = match gpu.minor_number() {
        Ok(minor) => format!("/dev/nvidia{minor}"),
        // WSL has one device node for all GPUs, and no minor numbers.
        Err(NvmlError::NotSupported) if Path::new(WSL_NODE).exists() => WSL_NODE.to_owned(),
        Err(error) => return Err(error.into()),
    };
    device.edits.device_nodes = vec![DeviceNode::at(node)];
    Ok(device)
}

/// Converts a PCI address to the kernel's form: the library uses eight digits for the domain.
fn plain_address(pci: &str) -> String {
    let pci = pci.to_lowercase();
    pci.strip_prefix("0000").filter(|rest| rest.len() >= 12).unwrap_or(&pci).to_owned()
}

/// Returns the instances of a divided GPU, with the nodes that control access to each.
fn parts<'a>(nvml: &Nvml, gpu: &Gpu<'a>, whole: &InventoryDevice) -> Vec<(InventoryDevice, Gpu<'a>)> {
    let (Ok(count), Ok(minor)) = (gpu.mig_device_count(), gpu.minor_number()) else { return Vec::new() };
    let mut found = Vec::new();
    for place in 0..count {
        let Ok(part) = gpu.mig_device_by_index(place) else { continue };
        let (Ok(uuid), Some((instance, compute))) = (part.uuid(), instance_ids(nvml, &part)) else { continue };
        let mut device = InventoryDevice::named(uuid, whole.index);
        device.aliases = vec![format!("{}:{place}", whole.index)];
        device.facts = whole.facts.clone();
        device.facts.memory = memory_total(&part);
        let name = part.name().unwrap_or_default();
        device.facts.mig_profile =
            name.rsplit("MIG ").next().filter(|_| name.contains("MIG ")).unwrap_or_default().into();
        device.facts.model = name;
        device.facts.parent.clone_from(&whole.name);
        device.edits = whole.edits.clone();
        let base = format!("/proc/driver/nvidia/capabilities/gpu{minor}/mig/gi{instance}");
        for access in [format!("{base}/access"), format!("{base}/ci{compute}/access")] {
            if let Some(cap) = capability_minor(Path::new(&access)) {
                device.edits.device_nodes.push(DeviceNode::at(format!("/dev/nvidia-caps/nvidia-cap{cap}")));
            }
        }
        found.push((device, part));
    }
    found
}

/// Reads the number from the line `DeviceFileMinor: 12` in one of the driver's files.
fn capability_minor(path: &Path) -> Option<u32> {
    let text = std::fs::read_to_string(path).ok()?;
    text.lines().find_map(|line| line.strip_prefix("DeviceFileMinor:")?.trim().parse().ok())
}

/// Returns the IDs of the GPU instance and the compute instance, for which the wrapper has no function.
#[allow(unsafe_code, reason = "two NVML calls that have no safe wrapper")]
fn instance_ids(nvml: &Nvml, part: &Gpu<'_>) -> Option<(u32, u32)> {
    let library = nvml.lib();
    let (gpu, compute) =
        (library.nvmlDeviceGetGpuInstanceId.as_ref().ok()?, library.nvmlDeviceGetComputeInstanceId.as_ref().ok()?);
    let (mut gpu_id, mut compute_id) = (0, 0);
    // SAFETY: the handle came from this library, which lives as long as `nvml`; both calls write one integer to memory
    // that we own for the duration of the call.
    let answers = unsafe { [gpu(part.handle(), &raw mut gpu_id), compute(part.handle(), &raw mut compute_id)] };
    (answers == [0, 0]).then_some((gpu_id, compute_id))
}

fn pcie(nvml: &Nvml, one: &Gpu<'_>, other: &Gpu<'_>) -> u32 {
    match nvml.topology_common_ancestor(one, other) {
        Ok(TopologyLevel::Internal) => near::SAME_BOARD,
        Ok(TopologyLevel::Single) => near::SAME_SWITCH,
        Ok(TopologyLevel::Multiple) => near::SEVERAL_SWITCHES,
        Ok(TopologyLevel::HostBridge) => near::SAME_HOST_BRIDGE,
        Ok(TopologyLevel::Node) => near::SAME_NUMA_NODE,
        _ => near::SAME_MACHINE,
    }
}

/// Returns the PCI addresses at the other ends of a GPU's active links.
fn nvlinks(gpu: &Gpu<'_>) -> Vec<String> {
    let active =
        (0..MAX_NVLINKS).map(|link| gpu.link_wrapper_for(link)).filter(|link| link.is_active().unwrap_or(false));
    active.filter_map(|link| link.remote_pci_info().ok()).map(|pci| plain_address(&pci.bus_id)).collect()
}
