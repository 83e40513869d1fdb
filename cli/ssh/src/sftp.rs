//! The SFTP server, for `sftp` and `scp`. It is a process of its own with one client, so its calls may block.

use std::{
    collections::HashMap,
    fs::{self, DirBuilder, File, Metadata, OpenOptions, Permissions, ReadDir},
    io,
    os::{
        fd::AsRawFd,
        unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt},
    },
    path::{Path, PathBuf},
};

use bytes::Bytes;
use russh_sftp::{
    extensions::{
        self, ExpandPathExtension, FsyncExtension, HardlinkExtension, LimitsExtension, Statvfs, StatvfsExtension,
    },
    protocol::{
        self, Attrs, Data, ExtendedReply, FileAttributes, Handle, Name, OpenFlags, Packet, SftpHandle, Status,
        StatusCode, Version,
    },
    server::{Handler, StatusReply},
};
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps};
use tokio::sync::oneshot;

/// The argument with which Hoist's program becomes this server.
pub const SFTP_SERVER_COMMAND: &str = "__sftp-server";

const POSIX_RENAME: &str = "posix-rename@openssh.com";
/// The limits of OpenSSH's own server.
const MAX_PACKET_BYTES: u32 = 256 << 10;
const MAX_DATA_BYTES: u32 = MAX_PACKET_BYTES - 1024;
/// So many names of the greatest length fit into a packet.
const NAMES_PER_PACKET: usize = 100;
const PERMISSION_BITS: u32 = 0o7777;

/// Serves the files of this machine on the standard streams, until the input ends.
///
/// # Errors
/// Fails if the streams are not pipes or sockets.
pub fn serve_files() -> io::Result<()> {
    tokio::runtime::Builder::new_current_thread().enable_io().build()?.block_on(async {
        let (alive, ended) = oneshot::channel();
        let server = FileServer { files: HashMap::new(), directories: HashMap::new(), last_handle: 0, _alive: alive };
        russh_sftp::server::run(crate::stdio::open()?, server).await;
        // The library runs the server in the background, and drops it at the end.
        let _ = ended.await;
        Ok(())
    })
}

struct FileServer {
    files: HashMap<SftpHandle, File>,
    directories: HashMap<SftpHandle, ReadDir>,
    last_handle: u64,
    _alive: oneshot::Sender<()>,
}

struct SftpError(StatusReply);

type SftpResult<T> = Result<T, SftpError>;

impl From<io::Error> for SftpError {
    fn from(error: io::Error) -> Self {
        let code = match error.kind() {
            io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => StatusCode::NoSuchFile,
            io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => StatusCode::PermissionDenied,
            _ => StatusCode::Failure,
        };
        Self(code.with_message(error.to_string()))
    }
}

impl From<StatusCode> for SftpError {
    fn from(code: StatusCode) -> Self {
        Self(code.into())
    }
}

impl From<SftpError> for StatusReply {
    fn from(error: SftpError) -> Self {
        error.0
    }
}

impl FileServer {
    fn new_handle(&mut self) -> SftpHandle {
        self.last_handle += 1;
        self.last_handle.to_string().into()
    }

    fn file(&self, handle: &SftpHandle) -> SftpResult<&File> {
        self.files.get(handle).ok_or(StatusCode::Failure.into())
    }
}

impl Handler for FileServer {
    type Error = SftpError;

    fn unimplemented(&self) -> SftpError {
        StatusCode::OpUnsupported.into()
    }

    async fn init(&mut self, _version: u32, _extensions: HashMap<String, String>) -> SftpResult<Version> {
        let first =
            [POSIX_RENAME, extensions::LIMITS, extensions::HARDLINK, extensions::FSYNC, extensions::EXPAND_PATH];
        let all = first.into_iter().map(|name| (name, "1")).chain([(extensions::STATVFS, "2")]);
        Ok(Version { extensions: all.map(|(name, version)| (name.into(), version.into())).collect(), ..Version::new() })
    }

    async fn open(&mut self, id: u32, path: String, flags: OpenFlags, attrs: FileAttributes) -> SftpResult<Handle> {
        let file = OpenOptions::from(flags).mode(attrs.permissions.unwrap_or(0o666) & PERMISSION_BITS).open(path)?;
        let handle = self.new_handle();
        self.files.insert(handle.clone(), file);
        Ok(Handle { id, handle })
    }

    async fn close(&mut self, id: u32, handle: SftpHandle) -> SftpResult<Status> {
        let was_open = self.files.remove(&handle).is_some() || self.directories.remove(&handle).is_some();
        if was_open { done(id, Ok(())) } else { Err(StatusCode::Failure.into()) }
    }

    async fn read(&mut self, id: u32, handle: SftpHandle, offset: u64, length: u32) -> SftpResult<Data> {
        let mut data = vec![0; length.min(MAX_DATA_BYTES) as usize];
        let count = self.file(&handle)?.read_at(&mut data, offset)?;
        data.truncate(count);
        if count == 0 && length > 0 { Err(StatusCode::Eof.into()) } else { Ok(Data { id, data }) }
    }

    async fn write(&mut self, id: u32, handle: SftpHandle, offset: u64, data: Vec<u8>) -> SftpResult<Status> {
        done(id, self.file(&handle)?.write_all_at(&data, offset))
    }

    async fn lstat(&mut self, id: u32, path: String) -> SftpResult<Attrs> {
        Ok(Attrs { id, attrs: attributes(&fs::symlink_metadata(path)?) })
    }

    async fn stat(&mut self, id: u32, path: String) -> SftpResult<Attrs> {
        Ok(Attrs { id, attrs: attributes(&fs::metadata(path)?) })
    }

    async fn fstat(&mut self, id: u32, handle: SftpHandle) -> SftpResult<Attrs> {
        Ok(Attrs { id, attrs: attributes(&self.file(&handle)?.metadata()?) })
    }

    async fn setstat(&mut self, id: u32, path: String, attrs: FileAttributes) -> SftpResult<Status> {
        if let Some(size) = attrs.size {
            OpenOptions::new().write(true).open(&path)?.set_len(size)?;
        }
        done(id, set_attributes(&path, &attrs))
    }

    async fn fsetstat(&mut self, id: u32, handle: SftpHandle, attrs: FileAttributes) -> SftpResult<Status> {
        let file = self.file(&handle)?;
        if let Some(size) = attrs.size {
            file.set_len(size)?;
        }
        done(id, set_attributes(&format!("/proc/self/fd/{}", file.as_raw_fd()), &attrs))
    }

    async fn opendir(&mut self, id: u32, path: String) -> SftpResult<Handle> {
        let (entries, handle) = (fs::read_dir(path)?, self.new_handle());
        self.directories.insert(handle.clone(), entries);
        Ok(Handle { id, handle })
    }

    async fn readdir(&mut self, id: u32, handle: SftpHandle) -> SftpResult<Name> {
        let mut files = Vec::new();
        for entry in self.directories.get_mut(&handle).ok_or(StatusCode::Failure)? {
            let entry = entry?;
            // The file may have been removed in the meantime.
            let Ok(metadata) = entry.metadata() else { continue };
            files.push(protocol::File::new(entry.file_name().to_string_lossy(), attributes(&metadata)));
            if files.len() == NAMES_PER_PACKET {
                break;
            }
        }
        if files.is_empty() { Err(StatusCode::Eof.into()) } else { Ok(Name { id, files }) }
    }

    async fn remove(&mut self, id: u32, path: String) -> SftpResult<Status> {
        done(id, fs::remove_file(path))
    }

    async fn mkdir(&mut self, id: u32, path: String, attrs: FileAttributes) -> SftpResult<Status> {
        done(id, DirBuilder::new().mode(attrs.permissions.unwrap_or(0o777) & PERMISSION_BITS).create(path))
    }

    async fn rmdir(&mut self, id: u32, path: String) -> SftpResult<Status> {
        done(id, fs::remove_dir(path))
    }

    async fn realpath(&mut self, id: u32, path: String) -> SftpResult<Name> {
        Ok(name(id, &resolve(Path::new(&path))?))
    }

    async fn rename(&mut self, id: u32, old: String, new: String) -> SftpResult<Status> {
        // Only the extension replaces files.
        let exists = fs::symlink_metadata(&new).is_ok();
        done(id, if exists { Err(io::ErrorKind::AlreadyExists.into()) } else { fs::rename(old, new) })
    }

    async fn readlink(&mut self, id: u32, path: String) -> SftpResult<Name> {
        Ok(name(id, &fs::read_link(path)?))
    }

    /// OpenSSH sends the target first, unlike the specification, and all clients follow it.
    async fn symlink(&mut self, id: u32, target: String, link: String) -> SftpResult<Status> {
        done(id, std::os::unix::fs::symlink(target, link))
    }

    async fn extended(&mut self, id: u32, request: String, data: Vec<u8>) -> SftpResult<Packet> {
        match request.as_str() {
            POSIX_RENAME | extensions::HARDLINK => {
                let HardlinkExtension { oldpath, newpath } = decode(data)?;
                let result = if request == POSIX_RENAME {
                    fs::rename(oldpath, newpath)
                } else {
                    fs::hard_link(oldpath, newpath)
                };
                done(id, result).map(Packet::Status)
            }
            extensions::FSYNC => {
                done(id, self.file(&decode::<FsyncExtension>(data)?.handle)?.sync_all()).map(Packet::Status)
            }
            extensions::EXPAND_PATH => {
                let ExpandPathExtension { path } = decode(data)?;
                let in_home = Path::new(&path).strip_prefix("~").ok().zip(std::env::home_dir());
                let path = in_home.map_or_else(|| PathBuf::from(&path), |(rest, home)| home.join(rest));
                Ok(Packet::Name(name(id, &resolve(&path)?)))
            }
            extensions::LIMITS => {
                let (max_packet_len, most) = (MAX_PACKET_BYTES.into(), MAX_DATA_BYTES.into());
                encode(
                    id,
                    &LimitsExtension { max_packet_len, max_read_len: most, max_write_len: most, max_open_handles: 0 },
                )
            }
            extensions::STATVFS => encode(id, &file_system(&decode::<StatvfsExtension>(data)?.path)?),
            _ => Err(self.unimplemented()),
        }
    }
}

fn done(id: u32, result: io::Result<()>) -> SftpResult<Status> {
    result?;
    Ok(Status { id, status_code: StatusCode::Ok, error_message: "Success".into(), language_tag: String::new() })
}

fn name(id: u32, path: &Path) -> Name {
    Name { id, files: vec![protocol::File::dummy(path.to_string_lossy())] }
}

fn decode<T: serde::de::DeserializeOwned>(data: Vec<u8>) -> SftpResult<T> {
    russh_sftp::de::from_bytes(&mut Bytes::from(data)).map_err(|_| StatusCode::BadMessage.into())
}

fn encode(id: u32, value: &impl serde::Serialize) -> SftpResult<Packet> {
    let data = russh_sftp::ser::to_bytes(value).map_err(|_| StatusCode::Failure)?;
    Ok(Packet::ExtendedReply(ExtendedReply { id, data: data.into() }))
}

/// Returns the absolute path without links. Its last part need not exist: `scp -r` asks before it creates a directory.
fn resolve(path: &Path) -> io::Result<PathBuf> {
    let path = Path::new(".").join(path);
    path.canonicalize().or_else(|error| match path.parent().zip(path.file_name()) {
        Some((parent, last)) if error.kind() == io::ErrorKind::NotFound => Ok(parent.canonicalize()?.join(last)),
        _ => Err(error),
    })
}

fn attributes(metadata: &Metadata) -> FileAttributes {
    // The library's conversion marks devices and pipes as regular files.
    FileAttributes { permissions: Some(metadata.mode()), ..metadata.into() }
}

fn set_attributes(path: &str, attrs: &FileAttributes) -> io::Result<()> {
    if attrs.uid.is_some() {
        std::os::unix::fs::chown(path, attrs.uid, attrs.gid)?;
    }
    if let Some(mode) = attrs.permissions {
        fs::set_permissions(path, Permissions::from_mode(mode & PERMISSION_BITS))?;
    }
    if let Some((accessed, modified)) = attrs.atime.zip(attrs.mtime) {
        let at = |seconds: u32| Timespec { tv_sec: seconds.into(), tv_nsec: 0 };
        let times = Timestamps { last_access: at(accessed), last_modification: at(modified) };
        rustix::fs::utimensat(CWD, path, &times, AtFlags::empty())?;
    }
    Ok(())
}

fn file_system(path: &str) -> io::Result<Statvfs> {
    // The protocol has two flags, with the same values as the kernel's.
    const READ_ONLY_AND_NOSUID: u64 = 0b11;
    let found = rustix::fs::statvfs(path)?;
    Ok(Statvfs {
        block_size: found.f_bsize,
        fragment_size: found.f_frsize,
        blocks: found.f_blocks,
        blocks_free: found.f_bfree,
        blocks_avail: found.f_bavail,
        inodes: found.f_files,
        inodes_free: found.f_ffree,
        inodes_avail: found.f_favail,
        fs_id: found.f_fsid,
        flags: found.f_flag.bits() & READ_ONLY_AND_NOSUID,
        name_max: found.f_namemax,
    })
}
