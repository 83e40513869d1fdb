//! Determines what a container sees of its devices.

use std::path::Path;

use hoist_choice::DeviceShare;
use hoist_proto::spec::DeviceRequest;

use crate::cdi::{self, ContainerEdits, Mount};
use crate::inventory::{DeviceInventory, InventoryDevice, InventoryKind, Source};
use crate::loader_cache::LoaderLibrary;
use crate::nvidia::{self, DRIVER_CAPABILITIES, DriverPrerequisites, LIB32_DIR};
use crate::{Assigned, DeviceError, Result};

/// The devices of a container, and what it needs to use them.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct DeviceGrant {
    pub assigned: Vec<Assigned>,
    /// The changes to the container.
    pub edits: ContainerEdits,
    /// Libraries that the container's loader must find in addition to the image's, for `/etc/ld.so.cache`.
    pub libraries: Vec<LoaderLibrary>,
    /// The host's directory with the driver's libraries. They are mounted where the image has its libraries.
    library_dir: Option<String>,
    /// Libraries in directories that are mounted as a whole.
    inside: Vec<String>,
    /// The directory of the image's own CUDA libraries, if they are newer than the driver's.
    compat: Option<String>,
    /// The version of NVIDIA's driver, if the container has one of its GPUs.
    driver: Option<String>,
}

/// Combines the edits: once those of each kind, then those of each device, numbered from 0. `ready` is what NVIDIA's
/// driver provides for containers.
pub(crate) fn grant(
    inventory: &DeviceInventory,
    mut ready: Option<DriverPrerequisites>,
    requests: &[DeviceRequest],
    assigned: Vec<Assigned>,
    shares: &[Option<DeviceShare>],
    env: &[String],
) -> Result<DeviceGrant> {
    let mut grant = DeviceGrant::default();
    for kind in &inventory.kinds {
        let given: Vec<(&InventoryDevice, &Assigned, &Option<DeviceShare>)> = assigned
            .iter()
            .zip(shares)
            .filter(|(one, _)| one.kind == kind.name)
            .filter_map(|(one, share)| Some((kind.devices.iter().find(|device| device.name == one.name)?, one, share)))
            .collect();
        let Some((first, ..)) = given.first() else { continue };
        let edits = &mut grant.edits;
        let mut draws = false;
        if kind.is_nvidia() {
            let Some(ready) = ready.take() else {
                return Err(DeviceError::Missing("NVIDIA's driver has only just been found: try again".into()));
            };
            grant.driver = Some(first.facts.driver_version.clone());
            let wanted = capabilities(requests, env)?;
            if wanted.iter().any(|name| name == "compute") {
                ready.uvm.map_err(DeviceError::Missing)?;
            }
            if !kind.described {
                let files = ready.files.map_err(DeviceError::Missing)?;
                edits.extend(nvidia::common(&files, &wanted));
                (grant.library_dir, grant.inside) = (Some(files.library_dir), files.inside);
                draws = nvidia::needs_graphics(&wanted);
            }
        }
        edits.extend(kind.common.clone());
        let mut groups: Vec<&str> = Vec::new();
        for (index, (device, one, share)) in given.iter().enumerate() {
            match one.group.as_deref().and_then(|name| Some((name, kind.groups.get(name)?))) {
                Some((name, _)) if groups.contains(&name) => {}
                Some((name, group)) => {
                    groups.push(name);
                    edits.extend(group.edits.clone());
                }
                None => edits.extend(numbered(device, index)),
            }
            if draws {
                edits.extend(nvidia::display(device));
            }
            if let Some(share) = share.as_ref().filter(|share| share.mps) {
                edits.extend(mps(kind, share)?);
            }
        }
        let names: Vec<&str> = given.iter().map(|(device, ..)| device.name.as_str()).collect();
        match kind.source {
            Source::Nvidia => edits.env.push(format!("NVIDIA_VISIBLE_DEVICES={}", names.join(","))),
            // dockerd passes generic resources to tasks in the same variable.
            Source::Declared => edits.env.push(format!("DOCKER_RESOURCE_{}={}", variable(&kind.name), names.join(","))),
            Source::Sysfs | Source::Cdi => {}
        }
    }
    grant.edits.device_nodes = once(grant.edits.device_nodes, |node| node.path.clone());
    grant.edits.mounts = once(grant.edits.mounts, |mount| mount.container_path.clone());
    grant.assigned = assigned;
    Ok(grant)
}

/// Keeps the first item with each key.
fn once<T>(list: Vec<T>, key: impl Fn(&T) -> String) -> Vec<T> {
    let mut seen = std::collections::HashSet::new();
    list.into_iter().filter(|one| seen.insert(key(one))).collect()
}

fn numbered(device: &InventoryDevice, index: usize) -> ContainerEdits {
    let mut edits = device.edits.clone();
    if device.renumbered {
        for node in &mut edits.device_nodes {
            node.path = node.path.replace("{index}", &index.to_string());
        }
    }
    edits
}

/// Converts a kind to the name of a variable: `lab.example/gpu` becomes `LAB_EXAMPLE_GPU`.
fn variable(kind: &str) -> String {
    kind.chars().map(|c| if c.is_ascii_alphanumeric() { c.to_ascii_uppercase() } else { '_' }).collect()
}

/// Returns the features of the driver that are needed: those in the requests, or else those in the image's variable.
fn capabilities(requests: &[DeviceRequest], env: &[String]) -> Result<Vec<String>> {
    const CAPABILITIES_VARIABLE: &str = "NVIDIA_DRIVER_CAPABILITIES";
    let asked = requests.iter().flat_map(|request| request.capabilities.iter().flatten());
    let asked: Vec<String> = asked.filter(|name| DRIVER_CAPABILITIES.contains(&name.as_str())).cloned().collect();
    if !asked.is_empty() {
        return Ok(asked);
    }
    let said = env.iter().rev().find_map(|variable| variable.strip_prefix(CAPABILITIES_VARIABLE)?.strip_prefix('='));
    let said = said.filter(|text| !text.trim().is_empty()).unwrap_or("utility,compute");
    let words = || said.split(',').map(str::trim).filter(|word| !word.is_empty());
    if let Some(unknown) = words().find(|word| *word != "all" && !DRIVER_CAPABILITIES.contains(word)) {
        return Err(DeviceError::Request(format!(
            "{CAPABILITIES_VARIABLE}={said}: invalid value {unknown:?}: expected all, {}",
            DRIVER_CAPABILITIES.join(", ")
        )));
    }
    if words().any(|word| word == "all") {
        return Ok(DRIVER_CAPABILITIES.map(str::to_owned).to_vec());
    }
    Ok(words().map(str::to_owned).collect())
}

/// Returns the edits for NVIDIA's multi-process service on the host, which lets processes share a GPU and enforces
/// their limits.
fn mps(kind: &InventoryKind, share: &DeviceShare) -> Result<ContainerEdits> {
    const MPS_PIPE_DIR: &str = "/tmp/nvidia-mps";
    if !kind.is_nvidia() {
        return Err(DeviceError::Impossible(format!("mps is only supported for NVIDIA's GPUs, not for {}", kind.name)));
    }
    if !Path::new(MPS_PIPE_DIR).join("control").exists() {
        return Err(DeviceError::Missing(format!(
            "mps: no server is running at {MPS_PIPE_DIR}: start it on this machine with nvidia-cuda-mps-control -d"
        )));
    }
    let mut edits = ContainerEdits {
        env: vec![
            format!("CUDA_MPS_PIPE_DIRECTORY={MPS_PIPE_DIR}"),
            format!("CUDA_MPS_ACTIVE_THREAD_PERCENTAGE={}", (share.fraction * 100.0).round()),
        ],
        ..ContainerEdits::default()
    };
    if let Some(bytes) = share.memory {
        edits.env.push(format!("CUDA_MPS_PINNED_DEVICE_MEM_LIMIT=0={}M", bytes >> 20));
    }
    // Server and clients also exchange data through files in the host's /dev/shm.
    edits.mounts.extend([MPS_PIPE_DIR, "/dev/shm"].map(|path| Mount {
        host_path: path.into(),
        container_path: path.into(),
        kind: None,
        options: ["rbind", "rw", "nosuid", "nodev"].map(str::to_owned).to_vec(),
    }));
    Ok(edits)
}

/// Where images have CUDA's libraries for older drivers, unless a CDI specification names another directory.
const CUDA_COMPAT_DIR: &str = "/usr/local/cuda/compat";

impl DeviceGrant {
    /// Adapts the grant to an image: places libraries where the image's loader finds them even without a cache, and
    /// does the work that NVIDIA's toolkit leaves to hooks.
    pub fn adapt_to_image(&mut self, image: &dyn cdi::ImageFileLookup) {
        self.place_libraries(image);
        let done = cdi::replace_toolkit_hooks(&mut self.edits, image);
        let own_dir = self.library_dir.as_ref().and_then(|_| cdi::library_dir(image));
        for mount in &self.edits.mounts {
            let Some((dir, name)) = mount.container_path.rsplit_once('/') else { continue };
            let narrow = || nvidia::is_32_bit(Path::new(&mount.host_path));
            let placed = own_dir.as_deref().or(self.library_dir.as_deref()) == Some(dir) || dir == lib32_dir(image);
            if name.starts_with("lib") && name.contains(".so") && (done.folders.contains(dir) || placed) {
                self.libraries.push(LoaderLibrary { path: mount.container_path.clone(), narrow: narrow() });
            }
        }
        self.libraries.extend(self.inside.drain(..).map(|path| LoaderLibrary { path, narrow: false }));
        let compat = done.compat.or_else(|| Some((CUDA_COMPAT_DIR.to_owned(), self.driver.clone()?)));
        self.compat = cdi::complete_loader_libraries(&mut self.libraries, image, compat);
    }

    /// Describes the problem if the driver is too old for the CUDA that the adapted image requires in its variables.
    pub fn unmet_cuda_requirement(&self, env: &[String]) -> Option<String> {
        cdi::unmet_requirement(env, self.driver.as_ref().filter(|_| self.compat.is_none())?)
    }

    /// Makes processes find the image's newer libraries through `LD_LIBRARY_PATH`, for when the loader's cache is not
    /// written. `env` are the container's variables.
    pub fn without_cache(&mut self, env: &[String]) {
        let Some(dir) = self.compat.take() else { return };
        let before = env.iter().rev().find_map(|variable| variable.strip_prefix("LD_LIBRARY_PATH="));
        let before = before.filter(|text| !text.is_empty()).map(|text| format!(":{text}")).unwrap_or_default();
        self.edits.env.push(format!("LD_LIBRARY_PATH={dir}{before}"));
    }

    /// Moves the driver's libraries to the directories where the image has its own.
    fn place_libraries(&mut self, image: &dyn cdi::ImageFileLookup) {
        let Some(host) = self.library_dir.clone().filter(|_| self.inside.is_empty()) else { return };
        let moves = [(host, cdi::library_dir(image)), (LIB32_DIR.to_owned(), Some(lib32_dir(image).to_owned()))];
        for mount in &mut self.edits.mounts {
            let moved = moves.iter().find_map(|(from, to)| {
                let name = mount.container_path.strip_prefix(from)?.strip_prefix('/')?;
                Some(format!("{}/{name}", to.as_ref()?))
            });
            mount.container_path = moved.unwrap_or_else(|| std::mem::take(&mut mount.container_path));
        }
    }
}

/// Returns the image's directory for 32-bit libraries.
fn lib32_dir(image: &dyn cdi::ImageFileLookup) -> &'static str {
    [LIB32_DIR, "/usr/lib32"].into_iter().find(|dir| image.is_dir(dir)).unwrap_or(LIB32_DIR)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn driver_capabilities_come_from_the_request_or_the_image_env() {
        let of = |env: &[&str]| capabilities(&[], &env.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>());
        assert_eq!(of(&[]).unwrap(), ["utility", "compute"]);
        assert_eq!(of(&["NVIDIA_DRIVER_CAPABILITIES="]).unwrap(), ["utility", "compute"]);
        assert_eq!(of(&["NVIDIA_DRIVER_CAPABILITIES=all"]).unwrap(), DRIVER_CAPABILITIES);
        // The last value of a variable wins, as in a process's environment.
        let twice = ["NVIDIA_DRIVER_CAPABILITIES=all", "NVIDIA_DRIVER_CAPABILITIES=video, compute,"];
        assert_eq!(of(&twice).unwrap(), ["video", "compute"]);
        // The capabilities of a request replace those of the image.
        let utility = DeviceRequest { capabilities: vec![vec!["gpu".into(), "utility".into()]], ..Default::default() };
        assert_eq!(capabilities(&[utility], &["NVIDIA_DRIVER_CAPABILITIES=all".into()]).unwrap(), ["utility"]);
        let told = of(&["NVIDIA_DRIVER_CAPABILITIES=compute,fast"]).unwrap_err().to_string();
        assert!(told.contains("invalid value \"fast\": expected all, compute"), "{told}");
    }
    struct FakeImageFiles(Vec<&'static str>);

    impl cdi::ImageFileLookup for FakeImageFiles {
        fn read_start(&self, _: &str, _: u64) -> Option<Vec<u8>> {
            None
        }

        fn is_dir(&self, path: &str) -> bool {
            self.0.iter().any(|there| there.starts_with(&format!("{path}/")))
        }

        fn names(&self, dir: &str) -> Vec<String> {
            self.0.iter().filter_map(|there| there.strip_prefix(dir)?.strip_prefix('/')).map(str::to_owned).collect()
        }
    }

    #[test]
    fn driver_libraries_are_mounted_in_the_loader_path_and_cached() {
        let mount = |place: &str| Mount {
            host_path: "/none".into(),
            container_path: place.into(),
            kind: None,
            options: Vec::new(),
        };
        let fitted = |driver: &str, image: Vec<&'static str>| {
            let mounts =
                ["/opt/driver/lib/libcuda.so.1", "/opt/driver/lib/gbm/nvidia-drm_gbm.so", "/usr/bin/nvidia-smi"];
            let mut grant = DeviceGrant {
                edits: ContainerEdits { mounts: mounts.map(mount).into(), ..ContainerEdits::default() },
                library_dir: Some("/opt/driver/lib".into()),
                driver: Some(driver.into()),
                ..DeviceGrant::default()
            };
            grant.adapt_to_image(&FakeImageFiles(image));
            grant
        };
        let red_hat = ["/usr/lib64/libc.so.6", "/lib64/ld-linux-x86-64.so.2"];
        let grant = fitted("550.1", red_hat.to_vec());
        let places: Vec<&str> = grant.edits.mounts.iter().map(|mount| mount.container_path.as_str()).collect();
        assert_eq!(places, ["/usr/lib64/libcuda.so.1", "/usr/lib64/gbm/nvidia-drm_gbm.so", "/usr/bin/nvidia-smi"]);
        let paths = |grant: &DeviceGrant| grant.libraries.iter().map(|one| one.path.clone()).collect::<Vec<_>>();
        assert_eq!(paths(&grant), ["/usr/lib64/libcuda.so.1"]);

        // The image has a newer CUDA, whose libraries come last and thus take precedence.
        let compat = ["/usr/local/cuda/compat/libcuda.so.570.1", "/usr/local/cuda/compat/libcuda.so.1"];
        let mut newer = fitted("550.1", [&red_hat[..], &compat[..]].concat());
        assert_eq!(paths(&newer).last().unwrap(), compat[1]);
        newer.without_cache(&["LD_LIBRARY_PATH=/a".into()]);
        assert_eq!(newer.edits.env, ["LD_LIBRARY_PATH=/usr/local/cuda/compat:/a"]);
        assert_eq!(paths(&fitted("580.1", [&red_hat[..], &compat[..]].concat())).len(), 1);
        // Without glibc there is no cache.
        assert!(fitted("550.1", vec!["/usr/lib/libz.so", "/lib/ld-musl-x86_64.so.1"]).libraries.is_empty());
    }
}
