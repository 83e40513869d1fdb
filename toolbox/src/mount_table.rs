//! The mounts that a process sees, as `/proc/PID/mountinfo` lists them.

use std::{
    ffi::OsString,
    io,
    os::unix::ffi::OsStringExt,
    path::{Path, PathBuf},
};

/// One line of `mountinfo`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MountEntry {
    /// The file system's device, as `MAJOR:MINOR`.
    pub device: String,
    /// The directory or file of the file system that is mounted.
    pub root: PathBuf,
    pub mount_point: PathBuf,
    pub fs_type: String,
    /// The source that was given to mount(2).
    pub source: OsString,
}

/// Returns the mounts of this process, in the order in which they were mounted.
pub fn current() -> io::Result<Vec<MountEntry>> {
    read(Path::new("/proc/self/mountinfo"))
}

/// Reads a `mountinfo` file.
pub fn read(path: &Path) -> io::Result<Vec<MountEntry>> {
    Ok(parse(&fs_err::read(path)?))
}

/// Parses the content of a `mountinfo` file. Paths in it need not be UTF-8.
pub fn parse(table: &[u8]) -> Vec<MountEntry> {
    table.split(|byte| *byte == b'\n').filter_map(parse_line).collect()
}

fn parse_line(line: &[u8]) -> Option<MountEntry> {
    let text = |field| String::from_utf8_lossy(field).into_owned();
    let mut fields = line.split(|byte| *byte == b' ').skip(2);
    let (device, root, mount_point) = (fields.next()?, fields.next()?, fields.next()?);
    // The number of fields before the separator varies.
    fields.find(|field| *field == b"-")?;
    Some(MountEntry {
        device: text(device),
        root: unescape(root).into(),
        mount_point: unescape(mount_point).into(),
        fs_type: text(fields.next()?),
        source: unescape(fields.next()?),
    })
}

/// Decodes white space and backslashes, which the kernel writes as octal numbers.
fn unescape(mut field: &[u8]) -> OsString {
    let mut bytes = Vec::with_capacity(field.len());
    while let [first, rest @ ..] = field {
        let digits = rest.get(..3).filter(|_| *first == b'\\').and_then(|digits| str::from_utf8(digits).ok());
        let escaped = digits.and_then(|digits| u8::from_str_radix(digits, 8).ok());
        bytes.push(escaped.unwrap_or(*first));
        field = if escaped.is_some() { &rest[3..] } else { rest };
    }
    OsString::from_vec(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_optional_fields_and_other_encodings_are_read() {
        let mounts = parse(
            b"613 607 8:1 /a\\040b\\134c\\ /caf\xe9 rw shared:1 master:2 - ext4 /dev/sda1 rw\n\
              614 607 0:5 / /tmp rw - tmpfs  rw\n",
        );
        let first = MountEntry {
            device: "8:1".into(),
            root: "/a b\\c\\".into(),
            mount_point: OsString::from_vec(b"/caf\xe9".into()).into(),
            fs_type: "ext4".into(),
            source: "/dev/sda1".into(),
        };
        assert_eq!(mounts[0], first);
        assert_eq!((mounts.len(), &*mounts[1].fs_type, mounts[1].source.len()), (2, "tmpfs", 0));
    }
}
