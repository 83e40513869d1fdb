//! NVIDIA's GPUs: what their driver reports (`watch.rs`, through the library in `library.rs`), and what a container
//! with a GPU needs from the driver (`files.rs`, `nodes.rs`).

mod figures;
mod files;
mod library;
mod nodes;
mod watch;
mod xid;

use std::path::Path;
use std::time::Duration;

pub(crate) use files::{Files, NARROW_DIR, is_narrow};

use crate::cdi::{Edits, Mount};
use crate::inventory::{Device, Kind, Source};
use crate::measure::Seen;
use library::{Failure, Library};
use watch::Watch;

/// The kind of all NVIDIA GPUs, as NVIDIA's own CDI files name it.
pub(crate) const KIND: &str = "nvidia.com/gpu";
/// The capabilities that `NVIDIA_DRIVER_CAPABILITIES` can name.
pub(crate) const CAPABILITIES: [&str; 7] = ["compute", "compat32", "graphics", "utility", "video", "display", "ngx"];

/// How long a request for a GPU waits for a driver that does not answer. After that, the last known state is used.
const PATIENCE: Duration = Duration::from_secs(15);
/// The maximum age of the list of GPUs when a container starts.
const FRESH: Duration = Duration::from_secs(30);

/// The driver's GPUs.
pub(crate) struct Nvidia {
    watch: Watch,
}

/// What containers need from the driver, or messages that say why it is missing.
pub(crate) struct Ready {
    pub files: Result<Files, String>,
    /// Whether the device node that CUDA needs exists.
    pub uvm: Result<(), String>,
}

/// The last answer of the driver.
pub(crate) struct Found {
    /// `None` if there are no GPUs.
    pub kind: Option<Kind>,
    pub warnings: Vec<String>,
}

impl Nvidia {
    pub(crate) fn new() -> Self {
        Self { watch: Watch::new(Box::new(Library)) }
    }

    /// Returns the GPUs that are known, without asking the driver.
    pub(crate) fn found(&self) -> Found {
        let answer = self.watch.answer();
        let mut warnings = answer.warnings;
        let unusable = match &answer.failure {
            None => None,
            // Without a driver, a missing library is not a problem.
            Some(_) if answer.devices.is_empty() && files::running_version().is_none() => None,
            Some(Failure::Mismatch) => {
                let running = files::running_version().unwrap_or(answer.version);
                Some(files::mismatch(&running, answer.library.as_deref()))
            }
            Some(Failure::NoLibrary) => Some(
                "NVIDIA's driver is loaded, and its library libnvidia-ml.so.1 is not found: install the driver's \
                 user-space libraries of the same version"
                    .to_owned(),
            ),
            Some(failure) => Some(format!("NVIDIA's driver does not answer: {failure}")),
        };
        warnings.extend(unusable.clone());
        let mut devices = answer.devices;
        devices.iter_mut().for_each(|device| device.set_aside.clone_from(&unusable));
        let kind = Kind {
            name: KIND.to_owned(),
            source: Source::Nvidia,
            capabilities: ["gpu", "nvidia"].into_iter().chain(CAPABILITIES).map(str::to_owned).collect(),
            devices,
            missing_files: answer.missing_files,
            ..Kind::default()
        };
        Found { kind: Some(kind).filter(|kind| !kind.devices.is_empty()), warnings }
    }

    /// Waits for the driver's first answer, if there has been none.
    pub(crate) fn get_to_know(&self) {
        self.watch.refresh(Duration::MAX, PATIENCE);
    }

    /// Returns whether the driver has reported its GPUs, or that there are none.
    pub(crate) fn has_answered(&self) -> bool {
        self.watch.has_answered()
    }

    /// Updates the list of GPUs, unless it is recent.
    pub(crate) fn refresh(&self) {
        self.watch.refresh(FRESH, PATIENCE);
    }

    /// Updates the measurements of the GPUs, unless they are recent.
    pub(crate) fn measure(&self) {
        self.watch.measure(Duration::from_secs(2));
    }

    /// Must be called regularly; see [`Watch::tend`].
    pub(crate) fn tend(&self, held: bool, drained: bool) {
        self.watch.tend(held, drained);
    }

    pub(crate) fn look(&self, device: &Device) -> Seen {
        self.watch.look(device)
    }

    pub(crate) fn forgive(&self, name: &str) {
        self.watch.forgive(name);
    }

    /// Updates the list of GPUs in any case, and looks for the driver's files again.
    pub(crate) fn renew(&self) {
        self.watch.renew(PATIENCE);
    }

    /// Returns what containers need from the driver; `None` if there are no GPUs.
    pub(crate) fn ready(&self) -> Option<Ready> {
        self.found().kind?;
        let files = self.files();
        let uvm = if files.is_ok() { nodes::make_uvm() } else { Ok(()) };
        Some(Ready { files, uvm })
    }

    /// Returns the driver's current files.
    ///
    /// # Errors
    /// A message that says why there are none.
    pub(crate) fn files(&self) -> Result<Files, String> {
        let answer = self.watch.answer();
        Files::find(&answer.version, answer.library.as_deref())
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

/// Finds the files of the running driver without asking it anything; `None` if none runs.
pub fn driver_files() -> Option<DriverFiles> {
    let version = files::running_version();
    if version.is_none() && !Path::new(library::WSL_NODE).exists() {
        return None;
    }
    // 32-bit programs are not among those that compute.
    let capabilities: Vec<String> =
        CAPABILITIES.iter().filter(|name| **name != "compat32").map(|name| (*name).to_owned()).collect();
    Some(match Files::find(&version.unwrap_or_default(), None) {
        Ok(files) => DriverFiles { mounts: files.edits(&capabilities).mounts, problem: nodes::make_uvm().err() },
        Err(problem) => DriverFiles { mounts: Vec::new(), problem: Some(problem) },
    })
}

/// Returns the edits for a container with any GPU, for the capabilities that its image needs, or for all when empty.
pub(crate) fn common(files: &Files, capabilities: &[String]) -> Edits {
    let mut edits = files.edits(capabilities);
    edits.device_nodes = nodes::shared(capabilities.is_empty() || draws(capabilities));
    edits
}

/// Returns whether a container needs graphics.
pub(crate) fn draws(capabilities: &[String]) -> bool {
    capabilities.iter().any(|capability| capability == "graphics" || capability == "display")
}

/// Returns the nodes that a GPU needs for graphics.
pub(crate) fn display(device: &Device) -> Edits {
    Edits { device_nodes: nodes::display(Path::new("/sys"), &device.facts.pci), ..Edits::default() }
}

#[cfg(test)]
pub(crate) mod tests;
