//! Which of its node's GPUs a job sees and can open.
//!
//! A job may have its devices under other names than the node. The mounts of the node's device nodes tell their numbers,
//! and show whether the kernel refuses a GPU that is not in the job's `/dev`.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::{FileTypeExt, MetadataExt},
    path::{Path, PathBuf},
};

use hoist_cli_cluster::gpu::probe::{Access, DeviceNodeView, mount_point};
use rustix::{
    fs::{Mode, OFlags},
    io::Errno,
};

pub(super) fn inspect(paths: &[String]) -> Vec<DeviceNodeView> {
    let mut own = BTreeMap::new();
    find_devices(Path::new("/dev"), &mut own);

    let view = |path: &String| {
        let mounted = PathBuf::from(mount_point(path));
        let visible = fs::metadata(&mounted).ok().and_then(|meta| own.get(&meta.rdev()));
        DeviceNodeView { path: path.clone(), is_visible: visible.is_some(), access: open(visible.unwrap_or(&mounted)) }
    };
    paths.iter().map(view).collect()
}

fn find_devices(dir: &Path, found: &mut BTreeMap<u64, PathBuf>) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        match entry.metadata() {
            Ok(meta) if meta.is_dir() => find_devices(&entry.path(), found),
            Ok(meta) if meta.file_type().is_char_device() => drop(found.insert(meta.rdev(), entry.path())),
            _ => {}
        }
    }
}

fn open(path: &Path) -> Access {
    match rustix::fs::open(path, OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty()) {
        Ok(_) | Err(Errno::NXIO | Errno::NODEV) => Access::Allowed,
        Err(Errno::PERM) => Access::Denied,
        Err(error) => Access::Unknown(error.to_string()),
    }
}
