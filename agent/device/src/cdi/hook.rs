//! The hook of generated specifications: other engines run `hoist cdi-hook` in the mount namespace of a new container,
//! before its first process, with the container's state on standard input.

use std::ffi::OsString;
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::ExitCode;

use hoist_toolbox::json;
use rustix::fs::{CWD, Dir, Mode, OFlags, ResolveFlags, openat2};

use super::ImageFileLookup;
use super::nvidia_hooks::{HOOK_SUBCOMMAND, HookRequests, complete_loader_libraries};
use crate::add_to_loader_cache;
use crate::loader_cache::LoaderLibrary;
use crate::nvidia;

/// Limits the bytes that are read from the engine.
const MAX_HOOK_INPUT_BYTES: u64 = 16 << 20;

/// The root directory of a container. Symbolic links in it cannot lead out of it.
struct ContainerRootDir(OwnedFd);

impl ContainerRootDir {
    fn open(&self, path: &str) -> io::Result<OwnedFd> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        Ok(openat2(&self.0, path, flags, Mode::empty(), ResolveFlags::IN_ROOT)?)
    }
}

impl ImageFileLookup for ContainerRootDir {
    fn is_dir(&self, path: &str) -> bool {
        self.open(path).is_ok()
    }

    fn names(&self, dir: &str) -> Vec<String> {
        let entries = self.open(dir).and_then(|dir| Ok(Dir::new(dir)?));
        entries.into_iter().flatten().flatten().map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
    }

    fn read_start(&self, path: &str, max: u64) -> Option<Vec<u8>> {
        let open = |flags: OFlags| {
            let file = openat2(&self.0, path, flags | OFlags::CLOEXEC, Mode::empty(), ResolveFlags::IN_ROOT);
            file.ok().map(std::fs::File::from)
        };
        // An image could have a device or a pipe there.
        open(OFlags::PATH)?.metadata().ok().filter(std::fs::Metadata::is_file)?;

        let mut bytes = Vec::new();
        open(OFlags::RDONLY | OFlags::NONBLOCK)?.take(max).read_to_end(&mut bytes).ok()?;
        Some(bytes)
    }
}

/// Runs the hook if this is its command line: `hoist cdi-hook update-ldcache --folder DIR…`.
#[allow(clippy::print_stderr)] // engines show a failed hook's standard error
pub fn run_hook_if_invoked(words: impl Iterator<Item = OsString>) -> Option<ExitCode> {
    let mut words = words.skip(1);
    if words.next()? != HOOK_SUBCOMMAND {
        return None;
    }
    let words: Vec<String> = words.map(|word| word.to_string_lossy().into_owned()).collect();
    let (name, arguments) = words.split_first().map_or(("", &[][..]), |(name, rest)| (name.as_str(), rest));
    let done = match name {
        "update-ldcache" => update(arguments, io::stdin().lock()),
        _ => Err(io::Error::other("this command is only for engines that use a generated CDI specification")),
    };
    Some(match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("hoist {HOOK_SUBCOMMAND}: {error}");
            ExitCode::FAILURE
        }
    })
}

fn read_json(file: impl Read) -> io::Result<serde_json::Value> {
    Ok(json::from_str(&io::read_to_string(file.take(MAX_HOOK_INPUT_BYTES))?)?)
}

/// Adds the libraries that are mounted in these folders to the container's loader cache.
fn update(arguments: &[String], state: impl Read) -> io::Result<()> {
    let mut wanted = HookRequests::default();
    wanted.add("update-ldcache", arguments);
    let state = read_json(state)?;
    let bundle =
        state["bundle"].as_str().ok_or_else(|| io::Error::other("the container's state has no bundle path"))?;
    let bundle = Path::new(bundle);
    let spec = read_json(fs_err::File::open(bundle.join("config.json"))?)?;
    let root = spec["root"]["path"].as_str().unwrap_or("rootfs");
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let root = ContainerRootDir(rustix::fs::openat(CWD, bundle.join(root), flags, Mode::empty())?);
    let mut libraries = Vec::new();
    for mount in spec["mounts"].as_array().into_iter().flatten() {
        let place = mount["destination"].as_str().unwrap_or_default();
        let Some((dir, name)) = place.rsplit_once('/') else { continue };
        if wanted.folders.contains(dir) && name.starts_with("lib") && name.contains(".so") {
            let narrow = mount["source"].as_str().map(Path::new).is_some_and(nvidia::is_32_bit);
            libraries.push(LoaderLibrary { path: place.to_owned(), narrow });
        }
    }
    complete_loader_libraries(&mut libraries, &root, wanted.compat);
    if libraries.is_empty() { Ok(()) } else { add_to_loader_cache(&root.0, &libraries) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::LoaderCache;

    #[test]
    fn hook_adds_mounted_libraries_to_the_loader_cache() {
        let bundle = tempfile::tempdir().unwrap();
        let root = bundle.path().join("rootfs");
        std::fs::create_dir_all(root.join("lib64")).unwrap();
        let mount = |place: &str| serde_json::json!({ "destination": place, "source": "/none", "options": ["rbind"] });
        let config = serde_json::json!({ "ociVersion": "1.0.2", "root": { "path": "rootfs" },
            "mounts": [mount("/usr/lib64/libcuda.so.1"), mount("/opt/libother.so.1"), mount("/usr/lib64/settings")] });
        std::fs::write(bundle.path().join("config.json"), config.to_string()).unwrap();
        let arguments = ["--folder", "/usr/lib64", "--host-driver-version=550.1"].map(str::to_owned);
        let run = || update(&arguments, serde_json::json!({ "bundle": bundle.path() }).to_string().as_bytes());
        // Without glibc's loader there is nothing to do.
        run().unwrap();
        assert!(!root.join("etc").exists());
        std::fs::write(root.join("lib64/ld-linux-x86-64.so.2"), "").unwrap();
        let paths = || {
            let cache = LoaderCache::parse(&std::fs::read(root.join("etc/ld.so.cache")).unwrap()).unwrap();
            cache.paths().map(str::to_owned).collect::<Vec<_>>()
        };
        run().unwrap();
        assert_eq!(paths(), ["/usr/lib64/libcuda.so.1"]);
        // The image's newer CUDA takes precedence.
        let compat = root.join("usr/local/cuda/compat");
        std::fs::create_dir_all(&compat).unwrap();
        std::fs::write(compat.join("libcuda.so.570.1"), "").unwrap();
        std::os::unix::fs::symlink("libcuda.so.570.1", compat.join("libcuda.so.1")).unwrap();
        run().unwrap();
        assert!(paths().contains(&"/usr/local/cuda/compat/libcuda.so.1".to_owned()), "{:?}", paths());
        assert!(!paths().contains(&"/usr/lib64/libcuda.so.1".to_owned()), "{:?}", paths());
        assert!(update(&arguments, &b"{}"[..]).is_err());
    }
}
