//! NVIDIA's GPUs: what their driver reports (`watch.rs`, through the library in `library.rs`), and what a container
//! with a GPU needs from the driver (`files.rs`, `nodes.rs`).

mod files;
mod library;
mod metrics;
mod nodes;
mod watch;
mod xid;

use std::path::Path;
use std::time::Duration;

pub(crate) use files::{LIB32_DIR, NvidiaFileSet, is_32_bit};

use crate::cdi::{ContainerEdits, Mount};
use crate::check_result::DeviceCheckResult;
use crate::inventory::{InventoryDevice, InventoryKind, Source};
use library::{DriverFailure, NvmlDriver};
use watch::DriverWatcher;

/// The kind of all NVIDIA GPUs, as NVIDIA's own CDI files name it.
pub(crate) const NVIDIA_GPU_KIND: &str = "nvidia.com/gpu";
/// The capabilities that `NVIDIA_DRIVER_CAPABILITIES` can name.
pub(crate) const DRIVER_CAPABILITIES: [&str; 7] =
    ["compute", "compat32", "graphics", "utility", "video", "display", "ngx"];

/// How long a request for a GPU waits for a driver that does not answer. After that, the last known state is used.
const DRIVER_TIMEOUT: Duration = Duration::from_secs(15);
/// The maximum age of the list of GPUs when a container starts.
const MAX_GPU_LIST_AGE: Duration = Duration::from_secs(30);

/// The driver's GPUs.
pub(crate) struct NvidiaGpus {
    watch: DriverWatcher,
}

/// What containers need from the driver, or messages that say why it is missing.
pub(crate) struct DriverPrerequisites {
    pub files: Result<NvidiaFileSet, String>,
    /// Whether the device node that CUDA needs exists.
    pub uvm: Result<(), String>,
}

/// The last answer of the driver.
pub(crate) struct DiscoveredGpus {
    /// `None` if there are no GPUs.
    pub kind: Option<InventoryKind>,
    pub warnings: Vec<String>,
}

impl NvidiaGpus {
    pub(crate) fn new() -> Self {
        Self { watch: DriverWatcher::new(Box::new(NvmlDriver)) }
    }

    /// Returns the GPUs that are known, without asking the driver.
    pub(crate) fn discovered(&self) -> DiscoveredGpus {
        let answer = self.watch.last_snapshot();
        let mut warnings = answer.warnings;
        let unusable = match &answer.failure {
            None => None,
            // Without a driver, a missing library is not a problem.
            Some(_) if answer.devices.is_empty() && files::running_version().is_none() => None,
            Some(DriverFailure::Mismatch) => {
                let running = files::running_version().unwrap_or(answer.version);
                Some(files::mismatch(&running, answer.library.as_deref()))
            }
            Some(DriverFailure::NoLibrary) => Some(
                "NVIDIA's driver is loaded, but its library libnvidia-ml.so.1 was not found: install the driver's \
                 user-space libraries of the same version"
                    .to_owned(),
            ),
            Some(failure) => Some(format!("NVIDIA's driver does not answer: {failure}")),
        };
        warnings.extend(unusable.clone());
        let mut devices = answer.devices;
        devices.iter_mut().for_each(|device| device.set_aside.clone_from(&unusable));
        let kind = InventoryKind {
            name: NVIDIA_GPU_KIND.to_owned(),
            source: Source::Nvidia,
            capabilities: ["gpu", "nvidia"].into_iter().chain(DRIVER_CAPABILITIES).map(str::to_owned).collect(),
            devices,
            missing_files: answer.missing_files,
            ..InventoryKind::default()
        };
        DiscoveredGpus { kind: Some(kind).filter(|kind| !kind.devices.is_empty()), warnings }
    }

    /// Waits for the driver's first answer, if there has been none.
    pub(crate) fn wait_for_driver(&self) {
        self.watch.refresh(Duration::MAX, DRIVER_TIMEOUT);
    }

    /// Returns whether the driver has reported its GPUs, or that there are none.
    pub(crate) fn has_answered(&self) -> bool {
        self.watch.has_answered()
    }

    /// Updates the list of GPUs, unless it is recent.
    pub(crate) fn refresh(&self) {
        self.watch.refresh(MAX_GPU_LIST_AGE, DRIVER_TIMEOUT);
    }

    /// Updates the measurements of the GPUs, unless they are recent.
    pub(crate) fn measure(&self) {
        self.watch.measure(Duration::from_secs(2));
    }

    /// Must be called regularly; see [`DriverWatcher::update_watch_state`].
    pub(crate) fn update_watch_state(&self, held: bool, drained: bool) {
        self.watch.update_watch_state(held, drained);
    }

    pub(crate) fn check_device(&self, device: &InventoryDevice) -> DeviceCheckResult {
        self.watch.check_device(device)
    }

    pub(crate) fn clear_fault(&self, name: &str) {
        self.watch.clear_fault(name);
    }

    /// Updates the list of GPUs unconditionally, and searches for the driver's files again.
    pub(crate) fn force_refresh(&self) {
        self.watch.force_refresh(DRIVER_TIMEOUT);
    }

    /// Returns what containers need from the driver; `None` if there are no GPUs.
    pub(crate) fn prerequisites(&self) -> Option<DriverPrerequisites> {
        self.discovered().kind?;
        let files = self.files();
        let uvm = if files.is_ok() { nodes::create_uvm_node() } else { Ok(()) };
        Some(DriverPrerequisites { files, uvm })
    }

    /// Returns the driver's current files.
    ///
    /// # Errors
    /// If the files are unavailable; the message explains why.
    pub(crate) fn files(&self) -> Result<NvidiaFileSet, String> {
        let answer = self.watch.last_snapshot();
        NvidiaFileSet::find(&answer.version, answer.library.as_deref())
    }
}

/// What a program needs from NVIDIA's driver if all devices of the host are visible to it.
#[derive(Debug, Default)]
pub struct DriverFiles {
    /// The driver's files, and where a container expects them.
    pub mounts: Vec<Mount>,
    /// Why GPUs may not work.
    pub problem: Option<String>,
}

/// Finds the files of the running driver without querying it; `None` if no driver is running.
pub fn driver_files() -> Option<DriverFiles> {
    let version = files::running_version();
    if version.is_none() && !Path::new(files::WSL_NODE).exists() {
        return None;
    }
    // Compute workloads do not need the 32-bit libraries.
    let capabilities: Vec<String> =
        DRIVER_CAPABILITIES.iter().filter(|name| **name != "compat32").map(|name| (*name).to_owned()).collect();
    Some(match NvidiaFileSet::find(&version.unwrap_or_default(), None) {
        Ok(files) => DriverFiles { mounts: files.edits(&capabilities).mounts, problem: nodes::create_uvm_node().err() },
        Err(problem) => DriverFiles { mounts: Vec::new(), problem: Some(problem) },
    })
}

/// Returns the edits for a container with any GPU, for the capabilities that its image needs, or for all when empty.
pub(crate) fn common(files: &NvidiaFileSet, capabilities: &[String]) -> ContainerEdits {
    let mut edits = files.edits(capabilities);
    edits.device_nodes = nodes::shared(capabilities.is_empty() || needs_graphics(capabilities));
    edits
}

/// Returns whether a container needs graphics.
pub(crate) fn needs_graphics(capabilities: &[String]) -> bool {
    capabilities.iter().any(|capability| capability == "graphics" || capability == "display")
}

/// Returns the nodes that a GPU needs for graphics.
pub(crate) fn display(device: &InventoryDevice) -> ContainerEdits {
    ContainerEdits { device_nodes: nodes::display(Path::new("/sys"), &device.facts.pci), ..ContainerEdits::default() }
}

#[cfg(test)]
pub(crate) mod tests;
