//! Does the work that NVIDIA's toolkit leaves to hooks, without running them.
//!
//! The toolkit's specifications name a program, `nvidia-cdi-hook` or previously `nvidia-ctk hook`, that would run as
//! root on the files of each container to create links, write the loader's cache, and find newer libraries in the
//! image. Here, links are replaced by mounts of their targets. Libraries are mounted where the image's loader searches
//! by default, and are added to its cache. Thus no program has to run, or even be installed.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use hoist_toolbox::rooted_path;

use super::{ContainerEdits, DeviceNode, Hook, Mount, cuda_compat::is_preferred};
use crate::loader_cache::LoaderLibrary;
use crate::{DeviceError, Result};

const TOOLKIT_HOOK_PROGRAMS: [&str; 2] = ["nvidia-cdi-hook", "nvidia-ctk"];
/// The first argument of Hoist's binary in the hooks of specifications that it generates.
pub(super) const HOOK_SUBCOMMAND: &str = "cdi-hook";

/// The queries about an image's files.
pub trait ImageFileLookup {
    fn is_dir(&self, path: &str) -> bool;
    /// Returns the names in a directory; none if it does not exist.
    fn names(&self, dir: &str) -> Vec<String>;
    /// Returns at most `max` bytes of a regular file.
    fn read_start(&self, path: &str, max: u64) -> Option<Vec<u8>>;
}

/// Returns the image's library directory that its loader searches even without a cache.
pub(crate) fn library_dir(image: &dyn ImageFileLookup) -> Option<String> {
    let multiarch = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
    // Debian's comes first: Debian also has the other two, but its loader does not search the second.
    [multiarch.as_str(), "/usr/lib64", "/usr/lib"].into_iter().find(|dir| image.is_dir(dir)).map(str::to_owned)
}

/// Everything that the hooks of one container request.
#[derive(Debug, Default)]
pub(super) struct HookRequests {
    /// `(target, link)`
    links: Vec<(String, String)>,
    /// Directories with libraries that the loader must find.
    pub folders: BTreeSet<String>,
    /// The image's directory with CUDA's libraries for older drivers, and the version of the host's driver.
    pub compat: Option<(String, String)>,
}

/// The work that remains for the caller, who writes the loader's cache.
#[derive(Debug, Default)]
pub(crate) struct PendingLoaderWork {
    /// Directories with libraries that the loader must find.
    pub folders: BTreeSet<String>,
    /// The image's directory with CUDA's libraries for older drivers, and the version of the host's driver.
    pub compat: Option<(String, String)>,
}

/// Removes the toolkit's hooks and does their work, except for the loader's cache.
pub(crate) fn replace_toolkit_hooks(edits: &mut ContainerEdits, image: &dyn ImageFileLookup) -> PendingLoaderWork {
    let mut wanted = HookRequests::default();
    edits.hooks.retain(|hook| match command(hook) {
        Some((name, arguments)) => {
            wanted.add(name, arguments);
            false
        }
        None => true,
    });
    library_names(edits, &wanted.folders);
    links(edits, wanted.links);
    let mut folders = wanted.folders;
    place(edits, &folders, image);
    folders.extend(library_dir(image).filter(|_| !folders.is_empty()));
    PendingLoaderWork { folders, compat: wanted.compat }
}

/// Returns the hook with which other engines add the libraries of these edits to a container's loader cache. It runs
/// Hoist's binary, so that NVIDIA's toolkit need not be installed.
pub(crate) fn hook_for_other_engines(edits: &ContainerEdits, driver: &str) -> Result<Hook> {
    let program = std::env::current_exe().map_err(|error| DeviceError::Missing(format!("/proc/self/exe: {error}")))?;
    let program = program.to_string_lossy().into_owned();
    // The file may have been replaced by a newer version since this process started.
    let path = program.strip_suffix(" (deleted)").unwrap_or(&program).to_owned();
    let libraries = edits.mounts.iter().filter(|mount| is_library(mount));
    let folders: BTreeSet<&str> =
        libraries.filter_map(|mount| Some(mount.container_path.rsplit_once('/')?.0)).collect();
    let mut args = vec!["hoist".to_owned(), HOOK_SUBCOMMAND.to_owned(), "update-ldcache".to_owned()];
    args.extend(folders.iter().flat_map(|folder| ["--folder".to_owned(), (*folder).to_owned()]));
    args.push(format!("--host-driver-version={driver}"));
    Ok(Hook { hook_name: "createContainer".to_owned(), path, args, ..Hook::default() })
}

/// Returns the command in a hook of the toolkit or of a generated specification, and its arguments; `None` for other
/// hooks.
fn command(hook: &Hook) -> Option<(&str, &[String])> {
    let program = Path::new(&hook.path).file_name()?.to_str()?;
    let words = hook.args.get(1..)?;
    let is_own = words.first().is_some_and(|word| word == HOOK_SUBCOMMAND);
    if hook.hook_name != "createContainer" || !is_own && !TOOLKIT_HOOK_PROGRAMS.contains(&program) {
        return None;
    }
    let words = if is_own || words.first().is_some_and(|word| word == "hook") { &words[1..] } else { words };
    words.split_first().map(|(name, arguments)| (name.as_str(), arguments))
}

impl HookRequests {
    pub fn add(&mut self, name: &str, arguments: &[String]) {
        match name {
            "create-symlinks" => {
                let pairs = values(arguments, "--link");
                self.links.extend(pairs.filter_map(|pair| {
                    let (target, link) = pair.split_once("::")?;
                    Some((target.to_owned(), link.to_owned()))
                }));
            }
            // The toolkit has a separate hook for each of these commands; generated specifications have one hook for
            // both.
            "update-ldcache" | "enable-cuda-compat" => {
                self.folders.extend(values(arguments, "--folder").map(str::to_owned));
                let driver = values(arguments, "--host-driver-version").last().map(str::to_owned);
                let dir = values(arguments, "--cuda-compat-container-root").last();
                let dir = dir.unwrap_or("/usr/local/cuda/compat").to_owned();
                self.compat = driver.map(|driver| (dir, driver)).or(self.compat.take());
            }
            // Neither is needed. Directories are created with the right mode. A device node that a library creates
            // itself is useless, as the container's cgroup only allows the nodes that it was given.
            "chmod" | "disable-device-node-modification" => {}
            // The toolkit also ignores hooks that it does not know.
            other => tracing::warn!(hook = other, "ignoring an unknown hook of NVIDIA's toolkit"),
        }
    }
}

/// Returns the values of an option that can occur several times, as `--name value` or `--name=value`.
fn values<'a>(arguments: &'a [String], name: &'a str) -> impl Iterator<Item = &'a str> {
    arguments.iter().enumerate().filter_map(move |(index, word)| match word.strip_prefix(name) {
        Some("") => arguments.get(index + 1).map(String::as_str),
        Some(rest) => rest.strip_prefix('='),
        None => None,
    })
}

/// Mounts libraries under all names that the loader's cache would contain, which are those of links to them on the
/// host.
fn library_names(edits: &mut ContainerEdits, folders: &BTreeSet<String>) {
    let mut more = Vec::new();
    for mount in edits.mounts.iter().filter(|mount| is_library(mount)) {
        let (inside, host) = (Path::new(&mount.container_path), Path::new(&mount.host_path));
        let (Some(folder), Some(host_dir)) = (inside.parent(), host.parent()) else { continue };
        if !folders.contains(&*folder.to_string_lossy()) {
            continue;
        }
        let stem = |name: &str| name.split(".so").next().unwrap_or_default().to_owned();
        let own = inside.file_name().map(|name| stem(&name.to_string_lossy())).unwrap_or_default();
        let Ok(file) = std::fs::canonicalize(host) else { continue };
        for entry in std::fs::read_dir(host_dir).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let leads = || std::fs::canonicalize(entry.path()).is_ok_and(|end| end == file);
            if name.contains(".so") && stem(&name) == own && leads() {
                more.push((folder.join(name), mount.clone()));
            }
        }
    }
    for (place, mount) in more {
        add(&mut edits.mounts, &place, &mount);
    }
}

/// Replaces links by mounts or device nodes of their targets. Links can refer to each other in any order. A link whose
/// target the container does not get is dropped.
fn links(edits: &mut ContainerEdits, mut links: Vec<(String, String)>) {
    loop {
        let before = links.len();
        links.retain(|(target, link)| {
            let link = PathBuf::from(rooted_path::absolute(link));
            let end = Path::new("/").join(rooted_path::relative(link.parent().unwrap_or(Path::new("/")).join(target)));
            if let Some(mount) = edits.mounts.iter().find(|mount| Path::new(&mount.container_path) == end).cloned() {
                add(&mut edits.mounts, &link, &mount);
                return false;
            }
            if let Some(node) = edits.device_nodes.iter().find(|node| Path::new(&node.path) == end).cloned() {
                let path = link.to_string_lossy().into_owned();
                let host = node.host().to_owned();
                edits.device_nodes.push(DeviceNode { path, host_path: Some(host), ..node });
                return false;
            }
            true
        });
        if links.len() == before {
            break;
        }
    }
    for (target, link) in links {
        tracing::debug!(
            target,
            link,
            "ignoring a link of a CDI specification: its target is not available in the container"
        );
    }
}

/// Mounts libraries a second time if the image's loader does not search their directory by default.
fn place(edits: &mut ContainerEdits, folders: &BTreeSet<String>, image: &dyn ImageFileLookup) {
    let Some(dir) = library_dir(image) else { return };
    let multiarch = dir.strip_prefix("/usr/lib/").map(|rest| format!("/lib/{rest}"));
    let looks = |folder: &str| match &multiarch {
        Some(short) => [dir.as_str(), short, "/usr/lib", "/lib"].contains(&folder),
        None => ["/usr/lib64", "/lib64", "/usr/lib", "/lib"].contains(&folder),
    };
    let mut more = BTreeMap::new();
    for mount in edits.mounts.iter().filter(|mount| is_library(mount)) {
        let inside = Path::new(&mount.container_path);
        let folder = inside.parent().map(|parent| parent.to_string_lossy().into_owned()).unwrap_or_default();
        if let (true, Some(name)) = (folders.contains(&folder) && !looks(&folder), inside.file_name()) {
            more.entry(Path::new(&dir).join(name)).or_insert_with(|| mount.clone());
        }
    }
    for (place, mount) in more {
        add(&mut edits.mounts, &place, &mount);
    }
}

fn is_library(mount: &Mount) -> bool {
    let name = Path::new(&mount.container_path).file_name();
    name.is_some_and(|name| name.to_string_lossy().contains(".so"))
}

/// Mounts the same file in another place, unless something is already mounted there.
fn add(mounts: &mut Vec<Mount>, place: &Path, mount: &Mount) {
    let place = place.to_string_lossy();
    if mounts.iter().all(|other| other.container_path != *place) {
        mounts.push(Mount { container_path: place.into_owned(), ..mount.clone() });
    }
}

/// Completes a container's additional libraries for its loader's cache. If the image's own CUDA libraries are newer than
/// the driver's, they are added last, as later entries take precedence; returns their directory.
pub(crate) fn complete_loader_libraries(
    libraries: &mut Vec<LoaderLibrary>,
    image: &dyn ImageFileLookup,
    compat: Option<(String, String)>,
) -> Option<String> {
    let newer = compat.filter(|(dir, driver)| is_preferred(image, dir, driver)).map(|(dir, _)| dir);
    if let Some(dir) = &newer {
        let names = image.names(dir).into_iter().filter(|name| name.starts_with("lib") && name.contains(".so"));
        libraries.extend(names.map(|name| LoaderLibrary { path: format!("{dir}/{name}"), narrow: false }));
    }
    let has_loader = ["/lib64", "/lib"]
        .iter()
        .any(|dir| image.names(dir).iter().any(|name| name.starts_with("ld-linux") || name.starts_with("ld64")));
    if !has_loader {
        // C libraries other than glibc do not use this cache.
        libraries.clear();
    }
    newer
}

#[cfg(test)]
mod tests {
    use super::*;

    struct FakeImageFiles(Vec<&'static str>);

    impl ImageFileLookup for FakeImageFiles {
        fn read_start(&self, _: &str, _: u64) -> Option<Vec<u8>> {
            None
        }

        fn is_dir(&self, path: &str) -> bool {
            self.0.iter().any(|there| there.starts_with(&format!("{path}/")))
        }

        fn names(&self, dir: &str) -> Vec<String> {
            let inside = self.0.iter().filter_map(|there| there.strip_prefix(dir)?.strip_prefix('/'));
            inside.map(str::to_owned).collect()
        }
    }

    fn hook(words: &[&str]) -> Hook {
        let path = format!("/nowhere/{}", words[0]);
        let args = words.iter().map(|word| (*word).to_owned()).collect();
        Hook { hook_name: "createContainer".into(), path, args, ..Hook::default() }
    }

    fn places(edits: &ContainerEdits) -> Vec<&str> {
        let mut places: Vec<&str> = edits.mounts.iter().map(|mount| mount.container_path.as_str()).collect();
        places.sort_unstable();
        places
    }

    #[test]
    fn symlink_and_ldcache_hooks_become_mounts() {
        let dir = tempfile::tempdir().unwrap();
        let host = |name: &str| dir.path().join(name).to_string_lossy().into_owned();
        std::fs::write(host("libcuda.so.570.1"), "").unwrap();
        std::os::unix::fs::symlink("libcuda.so.570.1", host("libcuda.so.1")).unwrap();
        std::os::unix::fs::symlink("libcuda.so.570.1", host("libother.so")).unwrap();
        let library = Mount {
            host_path: host("libcuda.so.570.1"),
            container_path: "/usr/lib64/libcuda.so.570.1".into(),
            kind: None,
            options: vec!["ro".into(), "rbind".into()],
        };
        let before = ContainerEdits {
            mounts: vec![library],
            device_nodes: vec![DeviceNode::at("/dev/dri/card1")],
            hooks: vec![
                // One link refers to the other, and the last one to a missing file.
                hook(&["nvidia-ctk", "hook", "create-symlinks", "--link", "libcuda.so::/opt/lib/../again.so"]),
                hook(&[
                    "nvidia-cdi-hook",
                    "create-symlinks",
                    "--link=../usr/lib64/libcuda.so.1::/opt/libcuda.so",
                    "--link",
                    "../card1::/dev/dri/by-path/pci-card",
                    "--link",
                    "nothing.so::/opt/nothing.so",
                ]),
                hook(&["nvidia-cdi-hook", "update-ldcache", "--folder", "/usr/lib64"]),
                hook(&["nvidia-cdi-hook", "chmod", "--mode", "755", "--path", "/dev/dri"]),
                hook(&["vendor-hook", "create-symlinks", "--link", "a::/b"]),
            ],
            ..ContainerEdits::default()
        };
        let mut edits = before.clone();
        let done = replace_toolkit_hooks(&mut edits, &FakeImageFiles(vec!["/usr/lib64/libc.so.6"]));
        assert_eq!(done.folders.into_iter().collect::<Vec<_>>(), ["/usr/lib64"]);
        let here = ["/opt/again.so", "/opt/libcuda.so", "/usr/lib64/libcuda.so.1", "/usr/lib64/libcuda.so.570.1"];
        assert_eq!(places(&edits), here);
        assert!(edits.mounts.iter().all(|mount| mount.host_path == host("libcuda.so.570.1")));
        assert_eq!(edits.device_nodes[1].path, "/dev/dri/by-path/pci-card");
        assert_eq!(edits.device_nodes[1].host(), "/dev/dri/card1");
        // Hooks of other vendors are kept.
        assert_eq!(edits.hooks, [before.hooks[4].clone()]);

        // Debian's loader does not search that directory.
        let debian = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
        let mut edits = before;
        let there: &'static str = format!("{debian}/libc.so.6").leak();
        replace_toolkit_hooks(&mut edits, &FakeImageFiles(vec![there, "/usr/lib64/ld-linux-x86-64.so.2"]));
        let also: Vec<&str> = places(&edits).into_iter().filter(|place| place.starts_with(&debian)).collect();
        assert_eq!(also, [format!("{debian}/libcuda.so.1"), format!("{debian}/libcuda.so.570.1")]);
    }

    #[test]
    fn generated_hook_is_also_replaced_by_hoist() {
        let library = Mount {
            host_path: "/opt/libcuda.so.1".into(),
            container_path: "/usr/lib64/libcuda.so.1".into(),
            kind: None,
            options: Vec::new(),
        };
        let mut edits = ContainerEdits { mounts: vec![library], ..ContainerEdits::default() };
        edits.hooks = vec![hook_for_other_engines(&edits, "550.1").unwrap()];
        let done = replace_toolkit_hooks(&mut edits, &FakeImageFiles(vec!["/usr/lib64/libc.so.6"]));
        assert!(edits.hooks.is_empty() && done.folders.contains("/usr/lib64"), "{done:?}");
        assert_eq!(done.compat.unwrap().1, "550.1");
    }

    #[test]
    fn newer_cuda_libraries_in_an_image_are_detected() {
        let newer = |driver: &str, image: Vec<&'static str>| {
            let version = format!("--host-driver-version={driver}");
            let mut edits = ContainerEdits {
                hooks: vec![hook(&["nvidia-cdi-hook", "enable-cuda-compat", &version])],
                ..ContainerEdits::default()
            };
            let (dir, driver) = replace_toolkit_hooks(&mut edits, &FakeImageFiles(image.clone())).compat.unwrap();
            assert!(edits.hooks.is_empty());
            is_preferred(&FakeImageFiles(image), &dir, &driver)
        };
        let image = || vec!["/usr/local/cuda/compat/libcuda.so.1", "/usr/local/cuda/compat/libcuda.so.570.1"];
        assert!(newer("535.2", image()));
        assert!(!newer("570.9", image()));
        assert!(!newer("535.2", vec!["/usr/lib/libc.so"]));
    }
}
