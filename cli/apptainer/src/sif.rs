//! The Singularity Image Format: a header, descriptors, and the objects that they describe. All numbers are
//! little-endian, and nothing is padded.

use std::fs::File;
use std::io::{self, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::squashfs::{self, SquashError, SquashReader};

/// The interpreter line, with which an image can be executed like a program.
const LAUNCH_SCRIPT: &[u8; 32] = b"#!/usr/bin/env run-singularity\n\0";
const SIF_MAGIC_BYTES: &[u8; 10] = b"SIF_MAGIC\0";
const SIF_VERSION: &[u8; 3] = b"01\0";
const HEADER_BYTES: usize = 128;
const DESCRIPTOR_BYTES: usize = 585;
/// The number of descriptors for which new images have room.
const RESERVED_DESCRIPTORS: u64 = 48;
const DESCRIPTORS_OFFSET: u64 = 4096;
const DATA_OFFSET: u64 = 32768;
/// The alignment of objects.
const OBJECT_ALIGNMENT: u64 = 4096;
/// The maximum number of descriptors in an image.
const MAX_DESCRIPTORS: u64 = 4096;
/// The flag that marks the number of a group.
const GROUP_ID_MASK: u32 = 0xf000_0000;

/// The names of architectures in Go and in SIF.
const SIF_ARCHITECTURES: [(&str, &str); 13] = [
    ("386", "01"),
    ("amd64", "02"),
    ("arm", "03"),
    ("arm64", "04"),
    ("ppc64", "05"),
    ("ppc64le", "06"),
    ("mips", "07"),
    ("mipsle", "08"),
    ("mips64", "09"),
    ("mips64le", "10"),
    ("s390x", "11"),
    ("riscv64", "12"),
    ("loong64", "13"),
];

/// The type of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SifDataType(pub i32);

impl SifDataType {
    pub const DEFINITION: SifDataType = SifDataType(0x4001);
    pub const PARTITION: SifDataType = SifDataType(0x4004);
    pub const JSON: SifDataType = SifDataType(0x4006);
    pub const OCI_INDEX: SifDataType = SifDataType(0x400a);

    pub fn name(self) -> &'static str {
        match self.0 {
            0x4001 => "Def.FILE",
            0x4002 => "Env.Vars",
            0x4003 => "JSON.Labels",
            0x4004 => "FS",
            0x4005 => "Signature",
            0x4006 => "JSON.Generic",
            0x4007 => "Generic/Raw",
            0x4008 => "Cryptographic Message",
            0x4009 => "SBOM",
            0x400a => "OCI.RootIndex",
            0x400b => "OCI.Blob",
            _ => "Unknown",
        }
    }
}

/// An object of an image.
#[derive(Debug, Clone)]
pub struct SifObject {
    pub kind: SifDataType,
    pub id: u32,
    /// The object's group, or 0 for none.
    pub group: u32,
    /// The object or group that this object refers to, or 0 for none.
    pub link: u32,
    pub offset: u64,
    pub size: u64,
    pub name: String,
    /// The partition metadata, if the object is a partition.
    pub partition: Option<SifPartition>,
}

/// What a partition contains.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SifPartition {
    /// The file system type; 1 is squashfs.
    pub filesystem: i32,
    /// The partition type; 2 is the image's root.
    pub role: i32,
    /// The architecture's name in Go (`GOARCH`).
    pub architecture: String,
}

impl SifPartition {
    pub fn describe(&self) -> String {
        let filesystem = match self.filesystem {
            1 => "Squashfs",
            2 => "Ext3",
            3 => "Archive",
            4 => "Raw",
            5 => "Encrypted squashfs",
            _ => "Unknown",
        };
        let role = match self.role {
            1 => "System",
            2 => "*System",
            3 => "Data",
            4 => "Overlay",
            _ => "Unknown",
        };
        format!("{filesystem}/{role}/{}", self.architecture)
    }
}

/// The reason why a file cannot be used as an image.
#[derive(Debug, thiserror::Error)]
pub enum SifError {
    #[error("not an image: it is neither a .sif file nor a squashfs file system")]
    Unknown,
    #[error("ext3 images are not supported; convert it with Singularity 2")]
    Ext3,
    #[error("the file is damaged: {0}")]
    Damaged(&'static str),
    #[error("the image has no root file system")]
    NoRoot,
    #[error("OCI-SIF images are not supported; build a native one with \"singularity build\" without --oci")]
    OciSif,
    #[error("the file system is encrypted, which is not supported")]
    Encrypted,
    #[error("unsupported type of file system ({0})")]
    Filesystem(String),
    #[error("the image is for {image}, but this machine is {machine}")]
    Architecture { image: String, machine: &'static str },
    #[error(transparent)]
    Squash(#[from] SquashError),
    #[error("cannot {0} the file")]
    Io(&'static str, #[source] io::Error),
}

/// An open image.
pub struct SifImage {
    pub file: File,
    /// The image's objects; empty for a bare squashfs file system.
    pub objects: Vec<SifObject>,
    /// The offset of the root file system.
    root: u64,
}

/// Returns the name of this machine's architecture.
pub(crate) fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "x86" => "386",
        "loongarch64" => "loong64",
        "powerpc64" if cfg!(target_endian = "little") => "ppc64le",
        other => other,
    }
}

fn number<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    bytes[at..at + N].try_into().expect("the range has this length")
}

fn text(bytes: &[u8]) -> String {
    let end = bytes.iter().position(|byte| *byte == 0).unwrap_or(bytes.len());
    String::from_utf8_lossy(&bytes[..end]).into_owned()
}

impl SifImage {
    /// Opens a `.sif` file, or a file that contains only a squashfs file system.
    pub fn open(path: &Path) -> Result<SifImage, SifError> {
        let file = File::open(path).map_err(|e| SifError::Io("open", e))?;
        let mut head = [0; HEADER_BYTES];
        file.read_exact_at(&mut head, 0).map_err(|e| match e.kind() {
            io::ErrorKind::UnexpectedEof => SifError::Unknown,
            _ => SifError::Io("read", e),
        })?;
        if head.starts_with(squashfs::SQUASHFS_MAGIC) {
            return Ok(SifImage { file, objects: Vec::new(), root: 0 });
        }
        if head[32..42] != *SIF_MAGIC_BYTES {
            // Singularity 2 put a line for the interpreter before the file system.
            let start = head.iter().position(|byte| *byte == b'\n').map_or(0, |end| end + 1);
            if head.starts_with(b"#!") && head[start..].starts_with(squashfs::SQUASHFS_MAGIC) {
                return Ok(SifImage { file, objects: Vec::new(), root: start as u64 });
            }
            let mut mark = [0; 2];
            let ext3 = file.read_exact_at(&mut mark, start as u64 + 1080).is_ok() && mark == [0x53, 0xef];
            return Err(if ext3 { SifError::Ext3 } else { SifError::Unknown });
        }
        let at = |place| u64::from_le_bytes(number(&head, place));
        let (count, start) = (at(88), at(96));
        if count > MAX_DESCRIPTORS {
            return Err(SifError::Damaged("too many descriptors"));
        }
        let mut table = vec![0; count as usize * DESCRIPTOR_BYTES];
        file.read_exact_at(&mut table, start).map_err(|_| SifError::Damaged("incomplete descriptors"))?;
        let (descriptors, _) = table.as_chunks::<DESCRIPTOR_BYTES>();
        let objects: Vec<SifObject> =
            descriptors.iter().filter(|entry| entry[4] != 0).map(|entry| object(entry)).collect();
        let root = objects.iter().find(|object| object.partition.as_ref().is_some_and(|part| part.role == 2));
        let is_oci = objects.iter().any(|object| object.kind == SifDataType::OCI_INDEX);
        let root = root.ok_or(if is_oci { SifError::OciSif } else { SifError::NoRoot })?.offset;
        Ok(SifImage { file, objects, root })
    }

    /// Returns the root file system of an image for this machine, and warns if that leaves out an overlay partition.
    pub fn root(&self) -> Result<SquashReader, SifError> {
        if let Some(id) = self.overlay_partition() {
            crate::console::warning(format!(
                "ignoring the files in the image's overlay partition (object {id}), which is not supported; \
                 use --overlay DIRECTORY"
            ));
        }
        self.system_partition()
    }

    fn overlay_partition(&self) -> Option<u32> {
        let overlay =
            self.objects.iter().find(|object| object.partition.as_ref().is_some_and(|part| part.role == 4))?;
        Some(overlay.id)
    }

    /// Like [`root`](Self::root), but without the warning, for reading the image's metadata.
    pub fn system_partition(&self) -> Result<SquashReader, SifError> {
        if let Some(part) = self.objects.iter().filter_map(|o| o.partition.as_ref()).find(|part| part.role == 2) {
            match part.filesystem {
                1 => {}
                5 => return Err(SifError::Encrypted),
                _ => return Err(SifError::Filesystem(part.describe())),
            }
            let (image, machine) = (part.architecture.clone(), architecture());
            let suits = image == machine || image == "unknown" || (image == "386" && machine == "amd64");
            if !suits {
                return Err(SifError::Architecture { image, machine });
            }
        }
        let file = self.file.try_clone().map_err(|e| SifError::Io("open", e))?;
        Ok(SquashReader::open(file, self.root)?)
    }
}

fn object(entry: &[u8]) -> SifObject {
    let u32_at = |at| u32::from_le_bytes(number(entry, at));
    let u64_at = |at| u64::from_le_bytes(number(entry, at));
    let kind = SifDataType(u32_at(0) as i32);
    let extra = &entry[DESCRIPTOR_BYTES - 384..];
    let partition = (kind == SifDataType::PARTITION).then(|| {
        let code = text(&extra[8..11]);
        let known = SIF_ARCHITECTURES.iter().find(|(_, number)| *number == code);
        SifPartition {
            filesystem: i32::from_le_bytes(number(extra, 0)),
            role: i32::from_le_bytes(number(extra, 4)),
            architecture: known.map_or("unknown", |(name, _)| name).to_owned(),
        }
    });
    SifObject {
        kind,
        id: u32_at(5),
        group: u32_at(9) & !GROUP_ID_MASK,
        link: u32_at(13),
        offset: u64_at(17),
        size: u64_at(25),
        name: text(&entry[73..201]),
        partition,
    }
}

/// Returns the temporary name under which the file at `path` is written.
pub(crate) fn partial_path(path: &Path) -> PathBuf {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    path.with_file_name(format!(".{name}.{}.part", std::process::id()))
}

/// Writes an image of the directory `root`. `objects` come before the file system, each with its type and name. The
/// file appears at `path` when it is complete.
pub(crate) fn create(
    path: &Path,
    root: &Path,
    architecture: &str,
    objects: &[(SifDataType, &str, Vec<u8>)],
) -> Result<(), SifError> {
    let broken = |e| SifError::Io("write", e);
    let code = SIF_ARCHITECTURES.iter().find(|(name, _)| *name == architecture).map_or("00", |(_, code)| code);
    let beside = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let mut builder = tempfile::Builder::new();
    // Let everyone read and execute the file, as far as the umask allows.
    let permissions = std::os::unix::fs::PermissionsExt::from_mode(0o777);
    let name = partial_path(path);
    let _ = std::fs::remove_file(&name);
    let mut temporary = builder
        .prefix(name.file_name().unwrap_or_default())
        .rand_bytes(0)
        .permissions(permissions)
        .tempfile_in(beside)
        .map_err(|e| SifError::Io("create", e))?;
    let out = temporary.as_file_mut();
    out.seek(SeekFrom::Start(DATA_OFFSET)).map_err(broken)?;

    let now = jiff::Timestamp::now().as_second().to_le_bytes();
    let mut table = Vec::new();
    let mut end = DATA_OFFSET;
    let mut describe = |kind: SifDataType, name: &str, (offset, size): (u64, u64), end: &mut u64, extra: &[u8]| {
        let id = (table.len() / DESCRIPTOR_BYTES) as u32 + 1;
        table.extend(kind.0.to_le_bytes());
        table.push(1);
        for number in [id, GROUP_ID_MASK | 1, 0] {
            table.extend(number.to_le_bytes());
        }
        for number in [offset, size, offset + size - *end] {
            table.extend(number.to_le_bytes());
        }
        table.extend([now, now, [0; 8], [0; 8]].concat());
        table.extend(padded(name.as_bytes(), 128));
        table.extend(padded(extra, 384));
        *end = offset + size;
    };
    for (kind, name, content) in objects {
        let offset = end.next_multiple_of(OBJECT_ALIGNMENT);
        out.seek(SeekFrom::Start(offset)).and_then(|_| out.write_all(content)).map_err(broken)?;
        describe(*kind, name, (offset, content.len() as u64), &mut end, &[]);
    }
    let offset = end.next_multiple_of(OBJECT_ALIGNMENT);
    out.seek(SeekFrom::Start(offset)).map_err(broken)?;
    let size = squashfs::write(root, out)?;
    let extra = [&1i32.to_le_bytes(), &2i32.to_le_bytes(), code.as_bytes()].concat();
    describe(SifDataType::PARTITION, "", (offset, size), &mut end, &extra);

    let used = (table.len() / DESCRIPTOR_BYTES) as u64;
    let all = RESERVED_DESCRIPTORS as usize * DESCRIPTOR_BYTES;
    out.seek(SeekFrom::Start(DESCRIPTORS_OFFSET)).and_then(|_| out.write_all(&padded(&table, all))).map_err(broken)?;
    let mut head =
        [LAUNCH_SCRIPT.as_slice(), SIF_MAGIC_BYTES, SIF_VERSION, code.as_bytes(), &[0], &uuid(), &now, &now].concat();
    for number in [
        RESERVED_DESCRIPTORS - used,
        RESERVED_DESCRIPTORS,
        DESCRIPTORS_OFFSET,
        all as u64,
        DATA_OFFSET,
        end - DATA_OFFSET,
    ] {
        head.extend(number.to_le_bytes());
    }
    out.rewind().and_then(|()| out.write_all(&head)).and_then(|()| out.sync_all()).map_err(broken)?;
    temporary.persist(path).map_err(|e| SifError::Io("write", e.error))?;
    Ok(())
}

fn padded(bytes: &[u8], length: usize) -> Vec<u8> {
    let mut bytes = bytes[..bytes.len().min(length)].to_vec();
    bytes.resize(length, 0);
    bytes
}

/// Returns a random UUID (RFC 9562, version 4).
fn uuid() -> [u8; 16] {
    let mut id = hoist_toolbox::random::<16>();
    id[6] = id[6] & 0x0f | 0x40;
    id[8] = id[8] & 0x3f | 0x80;
    id
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn created_image_has_the_standard_sif_layout() {
        let place = tempfile::tempdir().unwrap();
        let (root, path) = (place.path().join("root"), place.path().join("x.sif"));
        std::fs::create_dir_all(root.join("etc")).unwrap();
        std::fs::write(root.join("etc/file"), "content").unwrap();
        create(&path, &root, "arm64", &[(SifDataType::DEFINITION, "", b"bootstrap: scratch\n".to_vec())]).unwrap();
        let bytes = std::fs::read(&path).unwrap();
        assert!(bytes.starts_with(b"#!/usr/bin/env run-singularity\n\0SIF_MAGIC\x0001\x0004\0"));
        let number = |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().unwrap());
        assert_eq!([80, 88, 96, 104, 112].map(number), [46, 48, 4096, 48 * 585, 32768]);
        assert_eq!(number(112) + number(120), bytes.len() as u64);
        let image = SifImage::open(&path).unwrap();
        let found: Vec<_> = image.objects.iter().map(|o| (o.kind.name(), o.id, o.group, o.offset)).collect();
        assert_eq!(found, [("Def.FILE", 1, 1, 32768), ("FS", 2, 1, 36864)]);
        assert_eq!(image.objects[1].partition.as_ref().unwrap().describe(), "Squashfs/*System/arm64");
        let refused = image.root().err().map(|error| error.to_string());
        assert_eq!(
            refused,
            (architecture() != "arm64")
                .then(|| format!("the image is for arm64, but this machine is {}", architecture()))
        );
    }

    #[test]
    fn invalid_image_files_are_rejected_with_a_reason() {
        let place = tempfile::tempdir().unwrap();
        let path = place.path().join("x");
        let mut ext3 = vec![0; 4096];
        ext3[1080..1082].copy_from_slice(&[0x53, 0xef]);
        let mut many = [LAUNCH_SCRIPT.as_slice(), SIF_MAGIC_BYTES, SIF_VERSION].concat();
        many.resize(4096, 0xff);
        for (content, wanted) in
            [(vec![], "not an image"), (vec![b'x'; 500], "not an image"), (ext3, "ext3"), (many, "too many")]
        {
            std::fs::write(&path, content).unwrap();
            let error = SifImage::open(&path).err().unwrap().to_string();
            assert!(error.contains(wanted), "{error}");
        }
    }

    #[test]
    fn image_with_an_overlay_partition_opens_and_oci_image_is_rejected() {
        let place = tempfile::tempdir().unwrap();
        let (root, path) = (place.path().join("root"), place.path().join("x.sif"));
        fs_err::create_dir(&root).unwrap();
        create(&path, &root, architecture(), &[(SifDataType::PARTITION, "", vec![0])]).unwrap();
        let file = File::options().write(true).open(&path).unwrap();
        let descriptor = |index: u64| DESCRIPTORS_OFFSET + index * DESCRIPTOR_BYTES as u64;
        let role_offset = DESCRIPTOR_BYTES as u64 - 380;
        file.write_all_at(&4i32.to_le_bytes(), descriptor(0) + role_offset).unwrap();
        let image = SifImage::open(&path).unwrap();
        assert_eq!(image.overlay_partition(), Some(1));
        assert!(image.root().is_ok());
        assert!(image.system_partition().is_ok());
        file.write_all_at(&SifDataType::OCI_INDEX.0.to_le_bytes(), descriptor(1)).unwrap();
        assert!(matches!(SifImage::open(&path), Err(SifError::OciSif)));
    }
}
