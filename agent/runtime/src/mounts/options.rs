//! Parses mount options.

use crate::sys::{
    MOUNT_ATTR_ATIME, MOUNT_ATTR_NOATIME, MOUNT_ATTR_NODEV, MOUNT_ATTR_NODIRATIME, MOUNT_ATTR_NOEXEC,
    MOUNT_ATTR_NOSUID, MOUNT_ATTR_NOSYMFOLLOW, MOUNT_ATTR_RDONLY, MOUNT_ATTR_STRICTATIME, MountAttr,
};

/// The parsed form of a list of mount options.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct MountOptions {
    /// The source is a file or directory that exists already.
    pub bind: bool,
    /// With `bind`: whether the mounts below the source are included.
    pub recursive: bool,
    /// The mount exists already and is to be changed.
    pub remount: bool,
    /// Attributes for this mount alone.
    pub attr: MountAttr,
    /// Attributes for this mount and those below it.
    pub recursive_attr: MountAttr,
    /// Propagation types in the order given, each with whether it is recursive.
    pub propagation: Vec<(u64, bool)>,
    /// Superblock options that are the same for all file systems (`sync`, `lazytime`).
    pub superblock: Vec<&'static str>,
    /// The file system's own options.
    pub data: Vec<(String, Option<String>)>,
    /// For a tmpfs: whether it starts with the contents of the directory that it covers.
    pub copy_up: bool,
    /// Whether the mount's owners are mapped; `Some(true)` if recursively.
    pub idmap: Option<bool>,
}

/// The effect of one option.
#[derive(Clone, Copy)]
enum MountOptionEffect {
    /// Sets and clears attributes of the mount.
    Attr {
        set: u64,
        clear: u64,
    },
    /// Sets and clears attributes of the mount and of all mounts below it.
    RecursiveAttr {
        set: u64,
        clear: u64,
    },
    /// A propagation type, recursively or not.
    Propagation(u64, bool),
    /// An option of the superblock.
    Superblock,
    /// No effect: the opposite of an option, or one that requests the kernel's default.
    Default,
    Bind,
    RecursiveBind,
    Remount,
    CopyUp,
    Idmap(bool),
}

const fn set(bits: u64) -> MountOptionEffect {
    MountOptionEffect::Attr { set: bits, clear: 0 }
}
const fn clear(bits: u64) -> MountOptionEffect {
    MountOptionEffect::Attr { set: 0, clear: bits }
}
const fn atime(bits: u64) -> MountOptionEffect {
    MountOptionEffect::Attr { set: bits, clear: MOUNT_ATTR_ATIME }
}
const fn set_all(bits: u64) -> MountOptionEffect {
    MountOptionEffect::RecursiveAttr { set: bits, clear: 0 }
}
const fn clear_all(bits: u64) -> MountOptionEffect {
    MountOptionEffect::RecursiveAttr { set: 0, clear: bits }
}
const fn atime_all(bits: u64) -> MountOptionEffect {
    MountOptionEffect::RecursiveAttr { set: bits, clear: MOUNT_ATTR_ATIME }
}

/// Every option that does not belong to a particular file system. OCI runtime specification, config.md, "Linux mount
/// options".
const GENERIC_MOUNT_OPTIONS: &[(&str, MountOptionEffect)] = &[
    ("async", MountOptionEffect::Default),
    ("atime", atime(0)),
    ("bind", MountOptionEffect::Bind),
    ("defaults", MountOptionEffect::Default),
    ("dev", clear(MOUNT_ATTR_NODEV)),
    ("diratime", clear(MOUNT_ATTR_NODIRATIME)),
    ("dirsync", MountOptionEffect::Superblock),
    ("exec", clear(MOUNT_ATTR_NOEXEC)),
    ("idmap", MountOptionEffect::Idmap(false)),
    ("iversion", MountOptionEffect::Superblock),
    ("lazytime", MountOptionEffect::Superblock),
    ("loud", MountOptionEffect::Default),
    ("mand", MountOptionEffect::Superblock),
    ("noatime", atime(MOUNT_ATTR_NOATIME)),
    ("nodev", set(MOUNT_ATTR_NODEV)),
    ("nodiratime", set(MOUNT_ATTR_NODIRATIME)),
    ("noexec", set(MOUNT_ATTR_NOEXEC)),
    ("noiversion", MountOptionEffect::Default),
    ("nolazytime", MountOptionEffect::Default),
    ("nomand", MountOptionEffect::Default),
    ("norelatime", atime(0)),
    ("nostrictatime", atime(0)),
    ("nosuid", set(MOUNT_ATTR_NOSUID)),
    ("nosymfollow", set(MOUNT_ATTR_NOSYMFOLLOW)),
    ("private", MountOptionEffect::Propagation(libc::MS_PRIVATE, false)),
    ("ratime", atime_all(0)),
    ("rbind", MountOptionEffect::RecursiveBind),
    ("rdev", clear_all(MOUNT_ATTR_NODEV)),
    ("rdiratime", clear_all(MOUNT_ATTR_NODIRATIME)),
    ("relatime", atime(0)),
    ("remount", MountOptionEffect::Remount),
    ("rexec", clear_all(MOUNT_ATTR_NOEXEC)),
    ("ridmap", MountOptionEffect::Idmap(true)),
    ("rnoatime", atime_all(MOUNT_ATTR_NOATIME)),
    ("rnodev", set_all(MOUNT_ATTR_NODEV)),
    ("rnodiratime", set_all(MOUNT_ATTR_NODIRATIME)),
    ("rnoexec", set_all(MOUNT_ATTR_NOEXEC)),
    ("rnorelatime", atime_all(0)),
    ("rnostrictatime", atime_all(0)),
    ("rnosuid", set_all(MOUNT_ATTR_NOSUID)),
    ("rnosymfollow", set_all(MOUNT_ATTR_NOSYMFOLLOW)),
    ("ro", set(MOUNT_ATTR_RDONLY)),
    ("rprivate", MountOptionEffect::Propagation(libc::MS_PRIVATE, true)),
    ("rrelatime", atime_all(0)),
    ("rro", set_all(MOUNT_ATTR_RDONLY)),
    ("rrw", clear_all(MOUNT_ATTR_RDONLY)),
    ("rshared", MountOptionEffect::Propagation(libc::MS_SHARED, true)),
    ("rslave", MountOptionEffect::Propagation(libc::MS_SLAVE, true)),
    ("rstrictatime", atime_all(MOUNT_ATTR_STRICTATIME)),
    ("rsuid", clear_all(MOUNT_ATTR_NOSUID)),
    ("rsymfollow", clear_all(MOUNT_ATTR_NOSYMFOLLOW)),
    ("runbindable", MountOptionEffect::Propagation(libc::MS_UNBINDABLE, true)),
    ("rw", clear(MOUNT_ATTR_RDONLY)),
    ("shared", MountOptionEffect::Propagation(libc::MS_SHARED, false)),
    ("silent", MountOptionEffect::Default),
    ("slave", MountOptionEffect::Propagation(libc::MS_SLAVE, false)),
    ("strictatime", atime(MOUNT_ATTR_STRICTATIME)),
    ("suid", clear(MOUNT_ATTR_NOSUID)),
    ("symfollow", clear(MOUNT_ATTR_NOSYMFOLLOW)),
    ("sync", MountOptionEffect::Superblock),
    ("tmpcopyup", MountOptionEffect::CopyUp),
    ("unbindable", MountOptionEffect::Propagation(libc::MS_UNBINDABLE, false)),
];

/// Returns the names of all options that do not belong to a particular file system.
pub(crate) fn names() -> impl Iterator<Item = &'static str> {
    GENERIC_MOUNT_OPTIONS.iter().map(|(name, _)| *name)
}

impl MountOptions {
    /// Parses a list of options. An unknown option is passed to the file system, which accepts or refuses it.
    pub(crate) fn parse<S: AsRef<str>>(options: impl IntoIterator<Item = S>) -> Self {
        let mut parsed = Self::default();
        for option in options {
            let option = option.as_ref();
            match GENERIC_MOUNT_OPTIONS.binary_search_by_key(&option, |(name, _)| name) {
                Ok(index) => parsed.take(GENERIC_MOUNT_OPTIONS[index].0, GENERIC_MOUNT_OPTIONS[index].1),
                Err(_) if option.is_empty() => {}
                Err(_) => parsed.data.push(match option.split_once('=') {
                    Some((key, value)) => (key.to_owned(), Some(value.to_owned())),
                    None => (option.to_owned(), None),
                }),
            }
        }
        parsed
    }

    fn take(&mut self, name: &'static str, effect: MountOptionEffect) {
        let apply = |attr: &mut MountAttr, set: u64, clear: u64| {
            attr.set = attr.set & !clear | set;
            attr.clear = attr.clear & !(set & !MOUNT_ATTR_ATIME) | clear;
        };
        match effect {
            MountOptionEffect::Attr { set, clear } => apply(&mut self.attr, set, clear),
            MountOptionEffect::RecursiveAttr { set, clear } => apply(&mut self.recursive_attr, set, clear),
            MountOptionEffect::Propagation(flag, recursive) => self.propagation.push((flag, recursive)),
            MountOptionEffect::Superblock => self.superblock.push(name),
            MountOptionEffect::Default => {}
            MountOptionEffect::Bind => self.bind = true,
            MountOptionEffect::RecursiveBind => {
                self.bind = true;
                self.recursive = true;
            }
            MountOptionEffect::Remount => self.remount = true,
            MountOptionEffect::CopyUp => self.copy_up = true,
            MountOptionEffect::Idmap(recursive) => self.idmap = Some(recursive),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mount_option_table_is_sorted() {
        assert!(GENERIC_MOUNT_OPTIONS.is_sorted_by(|a, b| a.0 < b.0));
    }

    #[test]
    fn later_mount_options_override_earlier_ones() {
        let options = MountOptions::parse(["ro", "nosuid", "rw", "noatime", "strictatime"]);
        assert_eq!(options.attr.set, MOUNT_ATTR_NOSUID | MOUNT_ATTR_STRICTATIME);
        assert_eq!(options.attr.clear, MOUNT_ATTR_RDONLY | MOUNT_ATTR_ATIME);
    }

    #[test]
    fn relatime_undoes_noatime() {
        let options = MountOptions::parse(["noatime", "relatime"]);
        assert_eq!((options.attr.set, options.attr.clear), (0, MOUNT_ATTR_ATIME));
    }

    #[test]
    fn unknown_options_are_passed_to_the_file_system() {
        let options = MountOptions::parse(["size=64k", "newinstance", "rbind", "rslave", "rro"]);
        assert_eq!(options.data, [("size".into(), Some("64k".into())), ("newinstance".into(), None)]);
        assert!(options.bind && options.recursive);
        assert_eq!(options.propagation, [(libc::MS_SLAVE, true)]);
        assert_eq!(options.recursive_attr.set, MOUNT_ATTR_RDONLY);
    }
}
