//! Finds the host's GPU drivers. Their libraries are mounted in one directory, which is on every container's library
//! path.

use std::path::{Path, PathBuf};

use hoist_device::LoaderCache;

use super::environment::GPU_LIBRARIES_DIR;
use super::root::{ContainerMountSource, PlannedMount};
use crate::console;

/// The prefixes of ROCm libraries that must match the host's driver.
const ROCM_LIBRARY_PREFIXES: [&str; 20] = [
    "libamd_comgr.so",
    "libamdhip64.so",
    "libdrm.so",
    "libdrm_amdgpu.so",
    "libhipblas.so",
    "libhipfft.so",
    "libhiprand.so",
    "libhipsparse.so",
    "libhsa-amd-aqlprofile64.so",
    "libhsa-runtime64.so",
    "libhsakmt.so",
    "libMIOpen.so",
    "libOpenCL.so",
    "librccl.so",
    "librocblas.so",
    "librocfft.so",
    "librocm_smi64.so",
    "librocrand.so",
    "librocsolver.so",
    "librocsparse.so",
];
const ROCM_PROGRAMS: [&str; 3] = ["rocm-smi", "rocminfo", "amd-smi"];

/// Files of the host with their names in the library directory, and mounts for everything else.
#[derive(Debug, Default)]
pub(crate) struct GpuDriverFiles {
    libraries: Vec<(String, PathBuf)>,
    mounts: Vec<PlannedMount>,
}

impl GpuDriverFiles {
    /// Finds the files of NVIDIA's driver.
    pub fn add_nvidia(&mut self) {
        let Some(found) = hoist_device::driver_files() else {
            // Print a message instead of failing, because scripts may also use --nv on machines without GPUs.
            return console::info("no NVIDIA driver found on this machine; ignoring --nv");
        };
        if let Some(problem) = found.problem {
            console::warning(problem);
        }
        for mount in found.mounts {
            let (file, place) = (PathBuf::from(mount.host_path), PathBuf::from(mount.container_path));
            if file.is_dir() {
                // In WSL, all libraries are in one directory.
                let names = std::fs::read_dir(file.join("lib")).into_iter().flatten().flatten();
                let names = names.map(|entry| (entry.file_name().to_string_lossy().into_owned(), entry.path()));
                self.libraries.extend(names.filter(|(name, _)| name.contains(".so")));
                self.mounts.push(PlannedMount::default_mount(ContainerMountSource::Host(file), place));
            } else if place.starts_with("/lib/firmware") {
                // Firmware is only read by the kernel.
            } else {
                self.add(file, &place);
            }
        }
    }

    /// Finds the files of ROCm.
    pub fn add_rocm(&mut self) {
        if !Path::new("/dev/kfd").exists() {
            return console::info("no AMD compute driver found on this machine; ignoring --rocm");
        }
        let cache =
            std::fs::read("/etc/ld.so.cache").ok().and_then(|file| LoaderCache::parse(&file)).unwrap_or_default();
        let libraries: Vec<PathBuf> = cache.paths().map(PathBuf::from).collect();
        for path in libraries {
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            if ROCM_LIBRARY_PREFIXES.iter().any(|known| name.starts_with(known))
                && let Ok(file) = std::fs::canonicalize(&path)
            {
                self.add(file, &path);
            }
        }
        let directories = ["/usr/bin", "/opt/rocm/bin"].map(Path::new);
        for name in ROCM_PROGRAMS {
            let found = directories.iter().find_map(|directory| std::fs::canonicalize(directory.join(name)).ok());
            self.mounts.extend(found.map(|file| {
                PlannedMount::default_mount(ContainerMountSource::Host(file), Path::new("/usr/bin").join(name))
            }));
        }
    }

    fn add(&mut self, file: PathBuf, place: &Path) {
        let Some(name) = place.file_name().map(|name| name.to_string_lossy().into_owned()) else { return };
        if !name.contains(".so") {
            return self.mounts.push(PlannedMount::default_mount(ContainerMountSource::Host(file), place));
        }
        // The GBM loader expects its drivers in a subdirectory.
        let name =
            if place.parent().is_some_and(|parent| parent.ends_with("gbm")) { format!("gbm/{name}") } else { name };
        if !self.libraries.iter().any(|(known, _)| *known == name) {
            self.libraries.push((name, file));
        }
    }

    /// Returns the mounts that a container needs to use the drivers.
    pub fn mounts(self) -> Vec<PlannedMount> {
        let mut mounts = self.mounts;
        if !self.libraries.is_empty() {
            let source = ContainerMountSource::Files(self.libraries);
            mounts.push(PlannedMount { source, target: GPU_LIBRARIES_DIR.into(), read_only: false, optional: false });
        }
        mounts
    }
}

/// Returns the device nodes of GPUs, for containers that have only a few devices.
pub(crate) fn nodes(nvidia: bool, rocm: bool) -> Vec<PathBuf> {
    let names = std::fs::read_dir("/dev").into_iter().flatten().flatten().map(|entry| entry.file_name());
    let wanted = |name: &str| {
        (nvidia && (name.starts_with("nvidia") || name == "dxg"))
            || (rocm && name == "kfd")
            || ((nvidia || rocm) && name == "dri")
    };
    let names = names.filter(|name| wanted(&name.to_string_lossy()));
    names.map(|name| Path::new("/dev").join(name)).collect()
}
