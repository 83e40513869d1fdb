//! Finds the files of NVIDIA's driver: libraries, programs, and the files by which other software finds them.
//!
//! The search is repeated whenever a container gets a GPU, as an update can replace the files while the daemon runs. A
//! library is mounted under its own name and under the name of every link to it, so that no links have to be created
//! and no programs have to be run in the container.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use crate::cdi::{ContainerEdits, Mount};
use crate::loader_cache::LoaderCache;

/// Where distributions keep shared libraries, including 32-bit ones.
const LIBRARY_DIRS: [&str; 9] = [
    "/usr/lib/x86_64-linux-gnu",
    "/usr/lib/aarch64-linux-gnu",
    "/usr/lib64",
    "/usr/lib",
    "/usr/lib/x86_64-linux-gnu/nvidia/current",
    "/usr/lib/aarch64-linux-gnu/nvidia/current",
    "/usr/local/nvidia/lib64",
    "/usr/lib/i386-linux-gnu",
    "/usr/lib32",
];
const PROGRAM_DIRS: [&str; 4] = ["/usr/bin", "/usr/local/bin", "/usr/local/nvidia/bin", "/opt/bin"];
/// Where a container's 32-bit libraries are, unless its image has them elsewhere.
pub(crate) const LIB32_DIR: &str = "/usr/lib/i386-linux-gnu";
const WSL_DIR: &str = "/usr/lib/wsl";

/// The capabilities that need each library of the driver. Libraries that are not listed count as `graphics`: every
/// version of the driver adds new ones, and most of them are for that.
const LIBRARY_CAPABILITIES: &[(&str, &[&str])] = &[
    ("libnvidia-ml", &["utility"]),
    ("libnvidia-cfg", &["utility"]),
    ("libnvidia-nscq", &["utility"]),
    ("libcuda", &["compute"]),
    ("libcudadebugger", &["compute"]),
    ("libnvidia-opencl", &["compute"]),
    ("libnvidia-ptxjitcompiler", &["compute"]),
    ("libnvidia-nvvm", &["compute"]),
    ("libnvidia-nvvm70", &["compute"]),
    ("libnvidia-tileiras", &["compute"]),
    ("libnvidia-sandboxutils", &["compute"]),
    ("libnvidia-pkcs11", &["compute"]),
    ("libnvidia-pkcs11-openssl3", &["compute"]),
    ("libnvidia-gpucomp", &["compute", "graphics", "video"]),
    ("libnvidia-allocator", &["compute", "graphics"]),
    ("libvdpau_nvidia", &["video"]),
    ("libnvidia-encode", &["video"]),
    ("libnvidia-opticalflow", &["video"]),
    ("libnvcuvid", &["video"]),
    ("libnvidia-ngx", &["ngx"]),
];
/// Libraries of the driver whose versions differ from the driver's own.
const SEPARATELY_VERSIONED_LIBRARIES: [&str; 7] = [
    "libnvidia-egl-gbm",
    "libnvidia-egl-wayland",
    "libnvidia-egl-wayland2",
    "libnvidia-egl-xcb",
    "libnvidia-egl-xlib",
    "libnvidia-nvvm70",
    "libnvidia-api",
];
const DRIVER_PROGRAMS: [(&str, &[&str]); 2] = [
    ("utility", &["nvidia-smi", "nvidia-debugdump", "nvidia-persistenced"]),
    ("compute", &["nvidia-cuda-mps-control", "nvidia-cuda-mps-server"]),
];
/// Directories in which Vulkan, EGL, OpenCL and OptiX look for drivers. NVIDIA's files are recognised by their names.
const DRIVER_DATA_DIRS: [(&str, &str); 6] = [
    ("graphics", "vulkan/icd.d"),
    ("graphics", "vulkan/implicit_layer.d"),
    ("graphics", "glvnd/egl_vendor.d"),
    ("graphics", "egl/egl_external_platform.d"),
    ("graphics", "nvidia"),
    ("compute", "OpenCL/vendors"),
];

/// A mount, and the capabilities that need it.
type CapabilityMount = (&'static [&'static str], Mount);

/// The driver's files.
#[derive(Debug, Default)]
pub(crate) struct NvidiaFileSet {
    /// The directory of the libraries in the mounts, for containers whose image has no library directory.
    pub library_dir: String,
    mounts: Vec<CapabilityMount>,
    /// Mounts for every container.
    always: Vec<Mount>,
    /// Libraries in directories that are mounted as a whole.
    pub inside: Vec<String>,
}

/// The directories to search, best first.
struct DriverSearchDirs {
    libraries: Vec<PathBuf>,
    programs: Vec<PathBuf>,
    /// The data directories, each with the corresponding directory in a container.
    data: Vec<(PathBuf, &'static str)>,
}

impl DriverSearchDirs {
    /// Returns the directories near the loaded NVML library, then those where the loader finds NVIDIA's libraries, then
    /// the usual ones.
    fn of(library: Option<&Path>) -> Self {
        let near = library.and_then(Path::parent).map(Path::to_owned);
        let cache = std::fs::read("/etc/ld.so.cache").ok().and_then(|file| LoaderCache::parse(&file));
        let known = cache.iter().flat_map(LoaderCache::paths).map(Path::new);
        let known = known.filter(|path| path.file_name().is_some_and(|name| is_ours(&name.to_string_lossy())));
        let known: BTreeSet<PathBuf> = known.filter_map(|path| Some(path.parent()?.to_owned())).collect();
        let beside = |name: &str| near.as_ref().and_then(|dir| Some(dir.parent()?.join(name))).into_iter();
        let share = beside("share").map(|dir| (dir, "/usr/share"));
        Self {
            programs: beside("bin").chain(PROGRAM_DIRS.map(PathBuf::from)).collect(),
            data: share.chain([("/usr/share".into(), "/usr/share"), ("/etc".into(), "/etc")]).collect(),
            libraries: near.iter().cloned().chain(known).chain(LIBRARY_DIRS.map(PathBuf::from)).collect(),
        }
    }
}

fn is_ours(name: &str) -> bool {
    name.starts_with("libcuda.so") || name.contains("nvidia")
}

/// Returns the version of the driver that the kernel has loaded.
pub(crate) fn running_version() -> Option<String> {
    let text = std::fs::read_to_string("/proc/driver/nvidia/version").ok()?;
    let is_version = |word: &&str| word.contains('.') && word.chars().all(|c| c.is_ascii_digit() || c == '.');
    text.lines().next()?.split_whitespace().find(is_version).map(str::to_owned)
}

/// Returns a message that the running driver and its files have different versions, as after an update.
pub(crate) fn mismatch(running: &str, library: Option<&Path>) -> String {
    said_mismatch(running, &DriverSearchDirs::of(library))
}

fn said_mismatch(running: &str, places: &DriverSearchDirs) -> String {
    let installed = places.libraries.iter().find_map(|dir| {
        let names = names(dir);
        let versions = names.iter().filter_map(|name| name.strip_prefix("libnvidia-ml.so."));
        versions.filter(|version| version.contains('.')).max().map(str::to_owned)
    });
    match installed {
        Some(installed) if installed != running => format!(
            "NVIDIA's driver {running} is running, but {installed} is installed: restart the machine, or load the new module"
        ),
        _ => format!(
            "NVIDIA's driver {running} is running, but its libraries were not found: install the matching version, or describe \
             them in a CDI specification"
        ),
    }
}

impl NvidiaFileSet {
    /// Finds the files of the running driver, and ignores leftovers of other versions.
    ///
    /// # Errors
    /// If the files are missing; the message names the version that is installed instead.
    pub(crate) fn find(version: &str, library: Option<&Path>) -> Result<Self, String> {
        if Path::new(WSL_NODE).exists() && Path::new(WSL_DIR).is_dir() {
            return Ok(Self::of_wsl(Path::new(WSL_DIR)));
        }
        Self::find_in(version, &DriverSearchDirs::of(library))
    }

    fn find_in(version: &str, places: &DriverSearchDirs) -> Result<Self, String> {
        let found = libraries(version, &places.libraries);
        // Search for the file's own name, as links to it can be in other directories.
        let main = ["libcuda", "libnvidia-ml"].into_iter().find_map(|stem| {
            let file = format!("{stem}.so.{version}");
            found.iter().find(|((narrow, name), _)| !narrow && *name == file).map(|(_, library)| library)
        });
        let Some(library_dir) = main.and_then(|library| library.dir.to_str()).map(str::to_owned) else {
            return Err(said_mismatch(version, places));
        };
        let mut mounts = Vec::new();
        for ((narrow, name), library) in &found {
            let dir = if *narrow { LIB32_DIR } else { &library_dir };
            let of = LIBRARY_CAPABILITIES
                .iter()
                .find(|(stem, _)| *stem == library.stem)
                .map_or(&["graphics"][..], |(_, of)| *of);
            let of = if *narrow { &["compat32"][..] } else { of };
            mounts.push((of, bind(&library.file, &Path::new(dir).join(name))));
        }
        for (capability, names) in &DRIVER_PROGRAMS {
            let find = |name: &&str| places.programs.iter().map(|dir| dir.join(name)).find(|path| path.is_file());
            let programs = names.iter().filter_map(|name| Some((find(name)?, Path::new("/usr/bin").join(name))));
            mounts.extend(programs.map(|(file, place)| (std::slice::from_ref(capability), bind(&file, &place))));
        }
        for (capability, dir) in &DRIVER_DATA_DIRS {
            for (root, inside) in &places.data {
                let names =
                    names(&root.join(dir)).into_iter().filter(|name| name.contains("nvidia") || name == "nvoptix.bin");
                for name in names {
                    let file = root.join(dir).join(&name);
                    if file.is_file() {
                        let place = Path::new(inside).join(dir).join(&name);
                        mounts.push((std::slice::from_ref(capability), bind(&file, &place)));
                    }
                }
            }
        }
        let firmware = PathBuf::from("/lib/firmware/nvidia").join(version);
        let sockets = ["/run/nvidia-persistenced/socket", "/run/nvidia-fabricmanager/socket"].map(PathBuf::from);
        let firmware = names(&firmware).into_iter().map(|name| firmware.join(name));
        let always = sockets.into_iter().chain(firmware).filter(|path| path.exists());
        let always = always.map(|path| bind(&path, &path)).collect();
        Ok(Self { library_dir, mounts, always, inside: Vec::new() })
    }

    /// On WSL, the host provides the driver's libraries in one directory. They look for each other there, so it is
    /// mounted as a whole.
    fn of_wsl(dir: &Path) -> Self {
        let lib = dir.join("lib");
        let inside = names(&lib).into_iter().filter(|name| name.contains(".so"));
        let inside = inside.map(|name| lib.join(name).to_string_lossy().into_owned()).collect();
        let smi = Some(lib.join("nvidia-smi")).filter(|path| path.is_file());
        let always =
            std::iter::once(bind(dir, dir)).chain(smi.map(|file| bind(&file, Path::new("/usr/bin/nvidia-smi"))));
        Self { library_dir: lib.to_string_lossy().into_owned(), always: always.collect(), inside, ..Self::default() }
    }

    /// Returns the mounts for some capabilities, or for all when empty.
    pub(crate) fn edits(&self, capabilities: &[String]) -> ContainerEdits {
        let wanted = |of: &&str| {
            // `display` and `graphics` need the same libraries.
            let same = |asked: &String| asked == *of || (asked == "display" && *of == "graphics");
            capabilities.is_empty() || capabilities.iter().any(same)
        };
        let mounts = self.mounts.iter().filter(|(of, _)| of.iter().any(wanted)).map(|(_, mount)| mount);
        ContainerEdits { mounts: self.always.iter().chain(mounts).cloned().collect(), ..ContainerEdits::default() }
    }
}

/// A file of the driver, under one of its names.
#[derive(Debug)]
struct DriverLibrary {
    /// The path without links.
    file: PathBuf,
    /// The directory in which the name was found.
    dir: PathBuf,
    /// The name up to `.so`.
    stem: String,
}

/// Finds the libraries of one version, by whether they are 32-bit and by all their names, including those of links. If
/// several directories contain a name, the first one is used.
fn libraries(version: &str, dirs: &[PathBuf]) -> BTreeMap<(bool, String), DriverLibrary> {
    let ending = format!(".so.{version}");
    let stem = |name: &str| name.split(".so").next().unwrap_or_default().to_owned();
    let all: Vec<(&PathBuf, Vec<String>)> = dirs.iter().map(|dir| (dir, names(dir))).collect();
    let own = all.iter().flat_map(|(_, names)| names).filter(|name| name.ends_with(&ending)).map(|name| stem(name));
    let stems: BTreeSet<String> = own.chain(SEPARATELY_VERSIONED_LIBRARIES.map(str::to_owned)).collect();
    let mut found = BTreeMap::new();
    for (dir, names) in all {
        let ours = names.into_iter().filter(|name| name.contains(".so") && stems.contains(&stem(name)));
        // GBM looks up NVIDIA's memory allocator under this name.
        for name in ours.chain(["gbm/nvidia-drm_gbm.so".to_owned()]) {
            let Ok(file) = std::fs::canonicalize(dir.join(&name)) else { continue };
            let target = file.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let stem = stem(&target);
            if target.ends_with(&ending) || SEPARATELY_VERSIONED_LIBRARIES.contains(&stem.as_str()) {
                let key = (is_32_bit(&file), name);
                found.entry(key).or_insert_with(|| DriverLibrary { file, dir: dir.clone(), stem });
            }
        }
    }
    found
}

/// Returns whether a library is for 32-bit programs.
pub(crate) fn is_32_bit(file: &Path) -> bool {
    use std::io::Read;
    let mut begin = [0; 5];
    let read = std::fs::File::open(file).and_then(|mut file| file.read_exact(&mut begin));
    read.is_ok() && begin == *b"\x7fELF\x01"
}

fn names(dir: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let mut names: Vec<String> = entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names
}

fn bind(file: &Path, place: &Path) -> Mount {
    Mount {
        host_path: file.to_string_lossy().into_owned(),
        container_path: place.to_string_lossy().into_owned(),
        kind: None,
        options: ["ro", "nosuid", "nodev", "rbind", "rprivate"].map(str::to_owned).to_vec(),
    }
}

/// The one device node for all GPUs under WSL.
pub(super) const WSL_NODE: &str = "/dev/dxg";

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    fn write(path: &Path, content: &[u8]) {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }

    fn places(files: &NvidiaFileSet, dir: &Path, capabilities: &[&str]) -> Vec<String> {
        let asked: Vec<String> = capabilities.iter().map(|name| (*name).to_owned()).collect();
        let mounts = files.edits(&asked).mounts.into_iter();
        let ours = mounts.filter(|mount| Path::new(&mount.host_path).starts_with(dir));
        let mut places: Vec<String> =
            ours.map(|mount| mount.container_path.replace(&*dir.to_string_lossy(), "")).collect();
        places.sort();
        places
    }

    #[test]
    fn files_of_the_running_driver_are_mounted_under_all_their_names() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = std::fs::canonicalize(temporary.path()).unwrap();
        // As on Debian, most libraries are in a subdirectory.
        let (up, lib) = (dir.join("lib"), dir.join("lib/nvidia/current"));
        for name in ["libcuda.so.550.54", "libcuda.so.535.1", "libnvidia-ml.so.550.54", "libcudart.so.12"] {
            write(&lib.join(name), b"");
        }
        write(&up.join("libnvidia-eglcore.so.550.54"), b"");
        write(&up.join("libnvidia-egl-gbm.so.1.1.1"), b"");
        write(&dir.join("lib32/libcuda.so.550.54"), b"\x7fELF\x01");
        symlink("nvidia/current/libcuda.so.550.54", up.join("libcuda.so.1")).unwrap();
        symlink("libcuda.so.1", up.join("libcuda.so")).unwrap();
        write(&dir.join("bin/nvidia-smi"), b"");
        write(&dir.join("share/vulkan/icd.d/nvidia_icd.json"), b"");
        write(&dir.join("share/vulkan/icd.d/intel_icd.json"), b"");
        write(&dir.join("etc/OpenCL/vendors/nvidia.icd"), b"");
        let roots = DriverSearchDirs {
            libraries: vec![lib.clone(), up, dir.join("lib32")],
            programs: vec![dir.join("bin")],
            data: vec![(dir.join("share"), "/usr/share"), (dir.join("etc"), "/etc")],
        };
        let files = NvidiaFileSet::find_in("550.54", &roots).unwrap();
        assert_eq!(Path::new(&files.library_dir), lib);
        let compute = [
            "/etc/OpenCL/vendors/nvidia.icd",
            "/lib/nvidia/current/libcuda.so",
            "/lib/nvidia/current/libcuda.so.1",
            "/lib/nvidia/current/libcuda.so.550.54",
        ];
        assert_eq!(places(&files, &dir, &["compute"]), compute);
        assert_eq!(
            places(&files, &dir, &["utility"]),
            ["/lib/nvidia/current/libnvidia-ml.so.550.54", "/usr/bin/nvidia-smi"]
        );
        let graphics = [
            "/lib/nvidia/current/libnvidia-egl-gbm.so.1.1.1",
            "/lib/nvidia/current/libnvidia-eglcore.so.550.54",
            "/usr/share/vulkan/icd.d/nvidia_icd.json",
        ];
        assert_eq!(places(&files, &dir, &["display"]), graphics);
        assert_eq!(places(&files, &dir, &["compat32"]), ["/usr/lib/i386-linux-gnu/libcuda.so.550.54"]);
        assert_eq!(places(&files, &dir, &[]).len(), 10);
        // An update has replaced the files of the driver that is still running.
        let told = NvidiaFileSet::find_in("530.1", &roots).unwrap_err();
        assert!(told.contains("530.1 is running, but 550.54 is installed: restart"), "{told}");
        let none = DriverSearchDirs { libraries: vec![dir.join("none")], ..roots };
        assert!(NvidiaFileSet::find_in("530.1", &none).unwrap_err().contains("install the matching version"));
    }

    #[test]
    fn wsl_driver_is_mounted_as_one_directory() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path().join("wsl");
        write(&dir.join("lib/libcuda.so.1"), b"");
        write(&dir.join("lib/nvidia-smi"), b"");
        let files = NvidiaFileSet::of_wsl(&dir);
        assert_eq!(places(&files, &dir, &["compute"]), ["", "/usr/bin/nvidia-smi"]);
        assert_eq!(files.inside, [dir.join("lib/libcuda.so.1").to_string_lossy()]);
    }
}
