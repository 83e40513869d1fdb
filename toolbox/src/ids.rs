//! The user and group ids that this process can use.
//!
//! Root outside of user namespaces can use all ids. In a user namespace, only the ids that were mapped into it exist;
//! an ordinary user often has a single one. All files then belong to that user, and [`RecordedOwner`] records the owner
//! from the image in an extended attribute, so that the image can be written again unchanged.

use std::{
    ffi::OsStr,
    io,
    os::fd::{AsFd, AsRawFd},
    path::Path,
    sync::OnceLock,
};

use rustix::{fs::XattrFlags, io::Errno};

/// The ids that this process can use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AvailableIds {
    /// All ids: the process is not in a user namespace.
    All,
    /// Several ids of a user namespace.
    Some,
    /// Only root's id, which maps to an ordinary user outside of the namespace.
    One,
}

impl AvailableIds {
    /// Returns the ids of this process. They are read once.
    pub fn get() -> Self {
        static AVAILABLE_IDS: OnceLock<AvailableIds> = OnceLock::new();
        *AVAILABLE_IDS.get_or_init(|| Self::of(&std::fs::read_to_string("/proc/self/uid_map").unwrap_or_default()))
    }

    /// Returns whether the process is in a user namespace.
    pub fn are_mapped() -> bool {
        Self::get() != Self::All
    }

    /// Returns whether there is only one id.
    pub fn is_single_id() -> bool {
        Self::get() == Self::One
    }

    fn of(map: &str) -> Self {
        let ranges: Vec<[u32; 3]> = map.lines().filter_map(range).collect();
        match ranges.iter().map(|[_, _, count]| u64::from(*count)).sum::<u64>() {
            // Without a readable map, the kernel has no user namespaces.
            0 => Self::All,
            _ if ranges == [[0, 0, u32::MAX]] => Self::All,
            1 => Self::One,
            _ => Self::Some,
        }
    }
}

/// Stands for `--group-add keep-groups` as a process's only additional group. As in chown(2), -1 means no change.
pub const UNCHANGED_GROUPS: [u32; 1] = [u32::MAX];

/// Parses a line of a map (user_namespaces(7)): the first id inside, the first id outside, and the number of ids.
fn range(line: &str) -> Option<[u32; 3]> {
    let mut numbers = line.split_whitespace().map(str::parse);
    Some([numbers.next()?.ok()?, numbers.next()?.ok()?, numbers.next()?.ok()?])
}

/// Returns the user id that root of this process's user namespace has outside of it: the owner of a rootless daemon.
pub fn owner_uid() -> Option<u32> {
    let map = std::fs::read_to_string("/proc/self/uid_map").ok().filter(|_| AvailableIds::are_mapped())?;
    map.lines().filter_map(range).find_map(|[inside, outside, _]| (inside == 0).then_some(outside))
}

/// Returns the highest group id that this process can use.
pub fn highest_group() -> u32 {
    let map = std::fs::read_to_string("/proc/self/gid_map").unwrap_or_default();
    map.lines().filter_map(range).map(|[first, _, count]| first.saturating_add(count - 1)).max().unwrap_or(u32::MAX - 1)
}

/// Returns the name of the attribute with which overlay file systems hide the contents of a directory in lower layers.
/// In a user namespace, it is one that ordinary users may set.
pub fn opaque_attribute() -> &'static str {
    if AvailableIds::are_mapped() { "user.overlay.opaque" } else { "trusted.overlay.opaque" }
}

/// The prefix of Hoist's own attributes, which are not part of images.
pub const HOIST_XATTR_PREFIX: &str = "user.hoist.";
const OWNER_XATTR: &str = "user.hoist.owner";

/// The owner that an image gives to a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordedOwner {
    pub uid: u32,
    pub gid: u32,
    /// The mode that the image gives to a directory, if it is not the one on the disk.
    pub mode: Option<u32>,
}

impl RecordedOwner {
    /// Records the owner of a file that cannot actually have this owner. For root, which is the default, it removes the
    /// record.
    ///
    /// # Errors
    /// Fails if the attribute cannot be set, except on file systems without extended attributes.
    pub fn record(self, file: impl AsFd) -> io::Result<()> {
        let result = if (self.uid, self.gid, self.mode) == (0, 0, None) {
            rustix::fs::fremovexattr(file, OWNER_XATTR)
        } else {
            let mode = self.mode.map(|mode| format!(":{mode:o}")).unwrap_or_default();
            let text = format!("{}:{}{mode}", self.uid, self.gid);
            rustix::fs::fsetxattr(file, OWNER_XATTR, text.as_bytes(), XattrFlags::empty())
        };
        match result {
            Ok(()) | Err(Errno::NOTSUP | Errno::NODATA) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the recorded owner of an open file, if there is one.
    pub fn read(file: impl AsFd) -> Option<Self> {
        let mut text = [0; 64];
        let length = rustix::fs::fgetxattr(file, OWNER_XATTR, &mut text[..]).ok()?;
        Self::parse(text.get(..length)?)
    }

    /// Returns the recorded owner of the file `name` in a directory, or of the open file itself without a name. An
    /// `O_PATH` descriptor is sufficient.
    pub fn read_at(at: impl AsFd, name: Option<&OsStr>) -> Option<Self> {
        let at = format!("/proc/self/fd/{}", at.as_fd().as_raw_fd());
        let mut text = [0; 64];
        let length = match name {
            Some(name) => rustix::fs::lgetxattr(Path::new(&at).join(name), OWNER_XATTR, &mut text[..]),
            None => rustix::fs::getxattr(at, OWNER_XATTR, &mut text[..]),
        };
        Self::parse(text.get(..length.ok()?)?)
    }

    fn parse(text: &[u8]) -> Option<Self> {
        let mut parts = std::str::from_utf8(text).ok()?.split(':');
        let (uid, gid) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
        let mode = parts.next().map(|mode| u32::from_str_radix(mode, 8)).transpose().ok()?;
        Some(Self { uid, gid, mode })
    }
}

/// Returns the mode to use on disk for a directory. An ordinary user must be able to delete everything, and needs these
/// permissions to delete a directory's contents.
pub fn deletable(mode: u32) -> u32 {
    if AvailableIds::is_single_id() { mode | 0o700 } else { mode }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_maps_are_parsed() {
        assert_eq!(AvailableIds::of("         0          0 4294967295\n"), AvailableIds::All);
        assert_eq!(AvailableIds::of(""), AvailableIds::All);
        assert_eq!(AvailableIds::of("0 1000 1\n"), AvailableIds::One);
        assert_eq!(AvailableIds::of("0 1000 1\n1 100000 65536\n"), AvailableIds::Some);
        assert_eq!(AvailableIds::of("0 100000 65536\n"), AvailableIds::Some);
    }

    #[test]
    fn owners_are_recorded_in_extended_attributes() {
        let file = tempfile::tempfile_in("/var/tmp").unwrap();
        assert_eq!(RecordedOwner::read(&file), None);
        for noted in
            [RecordedOwner { uid: 33, gid: 34, mode: None }, RecordedOwner { uid: 0, gid: 0, mode: Some(0o555) }]
        {
            noted.record(&file).unwrap();
            assert_eq!(RecordedOwner::read(&file), Some(noted));
        }
        RecordedOwner { uid: 0, gid: 0, mode: None }.record(&file).unwrap();
        assert_eq!(RecordedOwner::read(&file), None);
    }
}
