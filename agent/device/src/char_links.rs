//! Creates the links in `/dev/char` for device nodes that were created without udev.
//!
//! At every `daemon-reload`, systemd writes the device rules of its units again, and finds a device by the link that is
//! named after its numbers. udev creates these links for the devices that it manages, but NVIDIA's nodes are created
//! without it. Without the links, a container below a unit would lose its GPU.

use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt, symlink};
use std::path::Path;

/// Creates the missing links for nodes below `dev` (usually `/dev`). If one cannot be created, this only logs a
/// warning, as the container runs without it.
pub(crate) fn ensure<'a>(dev: &Path, nodes: impl Iterator<Item = &'a str>) {
    for node in nodes {
        if let Err(error) = link(dev, Path::new(node)) {
            tracing::warn!(node, %error, "cannot create a link: when systemd reloads its units, the container may lose the device");
        }
    }
}

fn link(dev: &Path, node: &Path) -> io::Result<()> {
    let Ok(below) = node.strip_prefix(dev) else { return Ok(()) };
    let Ok(metadata) = std::fs::metadata(node) else { return Ok(()) };
    if !metadata.file_type().is_char_device() {
        return Ok(());
    }
    let (major, minor) = numbers(metadata.rdev());
    let links = dev.join("char");
    fs_err::create_dir_all(&links)?;
    match symlink(Path::new("..").join(below), links.join(format!("{major}:{minor}"))) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        other => other,
    }
}

/// Returns the major and minor number from the C library's packed form.
fn numbers(packed: u64) -> (u64, u64) {
    let major = ((packed >> 8) & 0xfff) | ((packed >> 32) & !0xfff);
    let minor = (packed & 0xff) | ((packed >> 12) & 0xffff_ff00);
    (major, minor)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn device_numbers_are_unpacked() {
        assert_eq!(numbers(0x0c83), (12, 0x83));
    }

    #[test]
    #[ignore = "needs root; tests/run runs it"]
    fn nodes_are_linked_by_their_numbers() {
        let dir = tempfile::tempdir().unwrap();
        let node = dir.path().join("caps/cap1");
        std::fs::create_dir_all(node.parent().unwrap()).unwrap();
        let made = std::process::Command::new("mknod").arg(&node).args(["c", "510", "70000"]).status().unwrap();
        assert!(made.success());
        let plain = dir.path().join("file");
        std::fs::write(&plain, "").unwrap();
        for _ in 0..2 {
            ensure(dir.path(), [node.to_str().unwrap(), plain.to_str().unwrap(), "/none"].into_iter());
        }
        let link = dir.path().join("char/510:70000");
        assert_eq!(std::fs::read_link(&link).unwrap(), Path::new("../caps/cap1"));
        assert!(std::fs::metadata(link).unwrap().file_type().is_char_device());
        assert_eq!(std::fs::read_dir(dir.path().join("char")).unwrap().count(), 1);
    }
}
