//! Chooses the owner and mode of a secret or config, so that the container's own users can read it.

use std::fs::Metadata;
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use hoist_proto::spec::{FileMount, FileSharing};
use hoist_toolbox::ids::AvailableIds;
use oci_spec::runtime::Capability;

use crate::Result;
use crate::record::ContainerRecord;
use crate::rootfs::{LayerUnion, ResolvedUser, reexec_user, resolve_user};
use crate::spec::capabilities;

const READ: u32 = 0o4;
const EXECUTE: u32 = 0o1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Permissions {
    uid: u32,
    gid: u32,
    mode: u32,
}

impl Permissions {
    pub fn declared(file: &FileMount) -> Self {
        Self { uid: file.uid, gid: file.gid, mode: file.mode.unwrap_or(0o444) & 0o7777 }
    }

    pub fn of(metadata: &Metadata) -> Self {
        Self { uid: metadata.uid(), gid: metadata.gid(), mode: metadata.mode() & 0o777 }
    }

    pub fn apply(self, copy: &Path, file: &FileMount) -> io::Result<()> {
        // With a single id, the copy already belongs to the only user that there is.
        if !(AvailableIds::is_single_id() && file.sharing == Some(FileSharing::ContentAndPermissions)) {
            fs_err::os::unix::fs::chown(copy, Some(self.uid), Some(self.gid))?;
        }
        fs_err::set_permissions(copy, std::fs::Permissions::from_mode(self.mode))
    }

    /// Returns the bits that a user needs: to read the file, and to execute it if anyone may.
    fn needed_bits(self) -> u32 {
        if self.mode & 0o111 == 0 { READ } else { READ | EXECUTE }
    }

    fn allow(self, user: &ResolvedUser) -> bool {
        let granted = if user.uid == self.uid {
            self.mode >> 6
        } else if user.gid == self.gid || user.groups.contains(&self.gid) {
            self.mode >> 3
        } else {
            self.mode
        };
        granted & self.needed_bits() == self.needed_bits()
    }
}

/// The users that a container is known to run as, and whom a file's mode can keep out. The final one comes first.
pub(super) struct FileReaders(Vec<ResolvedUser>);

impl FileReaders {
    pub fn of(record: &ContainerRecord, root: &LayerUnion) -> Result<Self> {
        let first = resolve_user(root, &record.effective.user, &record.spec.group_add)?;
        if first.uid != 0 {
            return Ok(Self(vec![first]));
        }

        let later = reexec_user(root, &record.effective).and_then(|name| resolve_user(root, &name, &[]).ok());
        let mut users = Vec::from_iter(later);
        if !capabilities(&record.spec.security)?.contains(&Capability::DacOverride) {
            users.push(first);
        }
        Ok(Self(users))
    }

    /// Returns the permissions unchanged if they let the readers in. Otherwise one reader becomes the owner, and a
    /// second gets access through its group.
    pub fn admit(&self, mut permissions: Permissions) -> Permissions {
        if self.0.iter().all(|user| permissions.allow(user)) {
            return permissions;
        }

        if let Some(owner) = self.0.first() {
            permissions.uid = owner.uid;
            permissions.mode |= permissions.needed_bits() << 6;
        }
        if let Some(other) = self.0.iter().find(|user| !permissions.allow(user)) {
            permissions.gid = other.gid;
            permissions.mode |= permissions.needed_bits() << 3;
        }
        permissions
    }
}
