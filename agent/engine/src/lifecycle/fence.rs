//! The part of the access rules that only a container's node can check: what names and paths lead to here.

use std::{
    io,
    os::fd::OwnedFd,
    path::{Component, Path},
};

use hoist_proto::{
    label,
    spec::{ContainerSpec, Fence},
};
use rustix::{
    fs::{Mode, OFlags, ResolveFlags, mkdirat, openat2},
    io::Errno,
};

use crate::{EngineError, Result, inner::EngineInner};

fn refused(why: String) -> EngineError {
    EngineError::InvalidParameter(format!("{why}, which the access rules do not allow"))
}

impl EngineInner {
    /// Refuses names that would find something else than they say, by the beginning of its id.
    pub(super) async fn check_fence(
        &self,
        spec: &ContainerSpec,
        others: &[&str],
        image: &hoist_image::Image,
    ) -> Result<()> {
        let Some(fence) = &spec.fence else { return Ok(()) };

        for name in others {
            let other = self.registry.find(name)?.record();
            let is_own = other.spec.labels.get(label::PROJECT) == Some(&fence.project);
            if !is_own || other.name != name.trim_start_matches('/') {
                return Err(refused(format!("{name} is not the name of a container of project {}", fence.project)));
            }
        }

        for name in spec.networks.iter().map(|attachment| &attachment.network) {
            if self.options.networks.inspect(name).await.is_ok_and(|network| network.spec.name != *name) {
                return Err(refused(format!("{name} is not the name of a network, but a part of an id")));
            }
        }

        // A container inherits them, and a followed tag may bring an image that no manager has looked at.
        match image.config.config.labels.keys().find(|key| key.starts_with("hoist.")) {
            Some(key) => Err(refused(format!("the image has the reserved label {key}"))),
            None => Ok(()),
        }
    }
}

/// Opens a node's path that is to be mounted. Containers may write below the listed paths, so no link there is followed.
pub(super) fn open_listed(fence: &Fence, source: &str, creates: bool) -> Result<OwnedFd> {
    let roots =
        fence.mounts.iter().filter_map(|root| Some((Path::new(root), Path::new(source).strip_prefix(root).ok()?)));
    let Some((root, rest)) = roots.min_by_key(|(root, _)| root.components().count()) else {
        return Err(refused(format!("the container mounts {source}")));
    };

    let open = || {
        if creates && !root.exists() {
            fs_err::create_dir_all(root)?;
        }
        open_below(root, rest, creates)
    };
    open().map_err(|error| match Errno::from_io_error(&error) {
        Some(Errno::LOOP) => refused(format!("the path {source} has a symbolic link below {}", root.display())),
        _ => EngineError::InvalidParameter(format!("cannot mount {source}: {error}")),
    })
}

/// Opens a path below a directory, without following a link, and creates the missing directories if `creates` is set.
pub(super) fn open_below(root: &Path, rest: &Path, creates: bool) -> io::Result<OwnedFd> {
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    let mut opened = rustix::fs::open(root, flags, Mode::empty())?;

    for component in rest.components() {
        let Component::Normal(name) = component else { return Err(Errno::XDEV.into()) };
        let open = |parent: &OwnedFd| openat2(parent, name, flags, Mode::empty(), ResolveFlags::NO_SYMLINKS);

        opened = match open(&opened) {
            Err(Errno::NOENT) if creates => {
                mkdirat(&opened, name, Mode::from_raw_mode(0o755))
                    .or_else(|error| if error == Errno::EXIST { Ok(()) } else { Err(error) })?;
                open(&opened)?
            }
            next => next?,
        };
    }
    Ok(opened)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_listed_path_itself_may_be_a_link() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name).display().to_string();
        std::fs::create_dir(path("real")).unwrap();
        std::os::unix::fs::symlink(path("real"), path("listed")).unwrap();
        std::os::unix::fs::symlink(dir.path(), path("real/out")).unwrap();
        let fence = Fence { project: "shop".into(), mounts: vec![path("listed"), path("listed/out")] };

        assert!(open_listed(&fence, &path("listed/new/deep"), true).is_ok());
        for source in ["listed/out", "listed/out/made", "listed/../real", "real"] {
            assert!(open_listed(&fence, &path(source), true).is_err(), "{source}");
        }
        assert!(!dir.path().join("made").exists());
    }
}
