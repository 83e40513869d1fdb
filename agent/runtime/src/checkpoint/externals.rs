//! Determines which of a container's mounts CRIU recreates, and which it must be given from the host.

use std::path::{Path, PathBuf};

use hoist_toolbox::mount_table::MountEntry;
use oci_spec::runtime::{Mount, Spec};

use super::CheckpointError;
use super::manifest::ExternalMount;

/// Returns the mounts that CRIU must be given, from those of the container's first process.
pub(super) fn externals(spec: &Spec, mounts: &[MountEntry]) -> Result<Vec<ExternalMount>, CheckpointError> {
    let mut found = Vec::new();
    for mounted in mounts {
        if mounted.fs_type == "cgroup" {
            return Err(CheckpointError::Unsupported(
                "checkpoints need a host with cgroup v2 only, but this host has v1".into(),
            ));
        }
        let target = mounted.mount_point.to_string_lossy().into_owned();
        if target != "/" && source(spec, &target, mounted.root != Path::new("/"))?.is_some() {
            found.push(ExternalMount { key: format!("hoist-{}", found.len()), target });
        }
    }
    Ok(found)
}

/// Returns the host's path that is mounted on `target`, or `None` if it is one of the container's own file systems.
/// `part` is set if a directory or file is mounted rather than the whole file system.
pub(super) fn source(spec: &Spec, target: &str, part: bool) -> Result<Option<PathBuf>, CheckpointError> {
    let target = Path::new(target);
    let masked = spec.linux().as_ref().and_then(|linux| linux.masked_paths().as_deref()).unwrap_or_default();
    if part && masked.iter().any(|path| Path::new(path) == target) {
        // A file is masked by the null device, a directory by an empty file system.
        return Ok(Some("/dev/null".into()));
    }
    let above = |mount: &&Mount| target.starts_with(mount.destination());
    let depth = |mount: &&Mount| mount.destination().components().count();
    // If two mounts have the same target, the later one is visible.
    let Some(mount) = spec.mounts().iter().flatten().filter(above).max_by_key(depth) else { return Ok(None) };
    let options = mount.options().as_deref().unwrap_or_default();
    let kind = mount.typ().as_deref().unwrap_or_default();
    if kind == "overlay" {
        let place = mount.destination().display();
        return Err(CheckpointError::Unsupported(format!(
            "an image is mounted on {place}, which checkpoints do not support: mount a volume instead"
        )));
    }
    if kind != "bind" && !options.iter().any(|option| option == "bind" || option == "rbind") {
        return Ok(None);
    }
    let below = target.strip_prefix(mount.destination()).unwrap_or(Path::new(""));
    let source = mount.source().clone().unwrap_or_default();
    Ok(Some(if below.as_os_str().is_empty() { source } else { source.join(below) }))
}

#[cfg(test)]
mod tests {
    use hoist_toolbox::mount_table::parse;

    use super::*;

    const SAMPLE_MOUNTINFO: &str = "\
        607 500 0:52 / / rw,relatime - overlay overlay rw,lowerdir=/a\n\
        608 607 0:55 / /proc rw,nosuid - proc proc rw\n\
        609 607 0:56 / /dev rw,nosuid - tmpfs tmpfs rw,mode=755\n\
        612 607 0:30 /hosts /etc/hosts rw - tmpfs tmpfs rw\n\
        613 607 8:1 /srv/my\\040data /my\\040data rw - ext4 /dev/sda1 rw\n\
        614 613 8:2 / /my\\040data/below rw - ext4 /dev/sda2 rw\n\
        615 608 0:6 /null /proc/kcore rw - devtmpfs devtmpfs rw\n\
        616 608 0:60 / /proc/acpi ro - tmpfs tmpfs ro\n\
        617 608 0:55 /bus /proc/bus ro - proc proc rw\n";

    fn spec(mounts: &str) -> Spec {
        let text = format!(
            r#"{{"ociVersion":"1.0.2","linux":{{"maskedPaths":["/proc/kcore","/proc/acpi"]}},"mounts":[{mounts}]}}"#
        );
        serde_json::from_str(&text).unwrap()
    }

    #[test]
    fn host_backed_mounts_are_declared_external() {
        let spec = spec(
            r#"{"destination":"/proc","type":"proc","source":"proc"},
               {"destination":"/dev","type":"tmpfs","source":"tmpfs"},
               {"destination":"/etc/hosts","type":"bind","source":"/run/c/hosts","options":["bind"]},
               {"destination":"/my data","type":"none","source":"/srv/my data","options":["rbind"]}"#,
        );
        let found = externals(&spec, &parse(SAMPLE_MOUNTINFO.as_bytes())).unwrap();
        let targets: Vec<&str> = found.iter().map(|mount| mount.target.as_str()).collect();
        assert_eq!(targets, ["/etc/hosts", "/my data", "/my data/below", "/proc/kcore"]);
        assert_eq!(source(&spec, "/my data/below", false).unwrap(), Some("/srv/my data/below".into()));
        assert_eq!(source(&spec, "/etc/hosts", true).unwrap(), Some("/run/c/hosts".into()));
        assert_eq!(source(&spec, "/proc/kcore", true).unwrap(), Some("/dev/null".into()));
        assert_eq!(source(&spec, "/proc/bus", true).unwrap(), None);
    }

    #[test]
    fn unsupported_mounts_are_reported() {
        let line = "620 607 0:30 /x /sys/fs/cgroup/cpu ro - cgroup cgroup rw,cpu\n";
        assert!(externals(&spec(""), &parse(line.as_bytes())).unwrap_err().to_string().contains("has v1"));
        let image = spec(r#"{"destination":"/model","type":"overlay","source":"overlay"}"#);
        let line = "620 607 0:30 / /model ro - overlay overlay rw\n";
        assert!(externals(&image, &parse(line.as_bytes())).unwrap_err().to_string().contains("/model"));
    }
}
