//! Sends results to the client over its session.

use std::{
    ffi::OsString,
    io::Read,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use prost::Message;
use rustix::fs::{Mode, OFlags};
use tokio::sync::mpsc::{Sender, channel};
use tonic::{Status, metadata::MetadataMap};

use super::{
    proto::{
        control::BytesMessage,
        session::{Packet, Stat, packet::Type},
    },
    session::BuildkitSession,
};
use crate::error::ApiError;

const FILESEND_DIFF_COPY_METHOD: &str = "/moby.filesync.v1.FileSend/DiffCopy";
/// Bytes per message.
const FILE_CHUNK_BYTES: usize = 32 << 10;
/// Maximum number of messages queued for the client.
const MAX_QUEUED_MESSAGES: usize = 32;

fn failed(status: &Status) -> ApiError {
    ApiError::bad_request(format!("the client could not receive the result: {}", status.message()))
}

fn local(path: &Path) -> impl FnOnce(std::io::Error) -> ApiError + '_ {
    move |error| ApiError::internal(format!("cannot read the result {}: {error}", path.display()))
}

pub(super) fn stopped(error: tokio::task::JoinError) -> ApiError {
    ApiError::internal(format!("the transfer stopped: {error}"))
}

/// Returns the metadata that selects one of the client's outputs. Clients with a single output ignore it.
fn metadata(output: usize) -> MetadataMap {
    let mut metadata = MetadataMap::new();
    metadata.insert("buildkit-attachable-exporter-id", output.into());
    metadata
}

fn offered(session: &BuildkitSession) -> Result<(), ApiError> {
    match session.offers(FILESEND_DIFF_COPY_METHOD) {
        true => Ok(()),
        false => Err(ApiError::bad_request("the client's session does not accept results (FileSend)")),
    }
}

/// Sends a file.
///
/// # Errors
/// Fails if the client reports an error.
pub async fn file(session: &BuildkitSession, output: usize, path: PathBuf) -> Result<(), ApiError> {
    offered(session)?;
    let (sender, receiver) = channel::<BytesMessage>(MAX_QUEUED_MESSAGES);
    let reading = tokio::task::spawn_blocking(move || {
        let mut file = std::fs::File::open(&path).map_err(local(&path))?;
        loop {
            let mut data = vec![0; FILE_CHUNK_BYTES];
            let read = file.read(&mut data).map_err(local(&path))?;
            data.truncate(read);
            // If the client has stopped reading, its response contains the reason.
            if read == 0 || sender.blocking_send(BytesMessage { data }).is_err() {
                return Ok::<_, ApiError>(());
            }
        }
    });
    let answer = async {
        let mut answers =
            session.call_streaming::<_, BytesMessage>(FILESEND_DIFF_COPY_METHOD, metadata(output), receiver).await?;
        while answers.message().await?.is_some() {}
        Ok::<_, Status>(())
    };
    let (answer, read) = tokio::join!(answer, reading);
    read.map_err(stopped)??;
    answer.map_err(|status| failed(&status))
}

/// Sends a directory: its list of files, and then the files that the client requests.
///
/// # Errors
/// Fails if the client reports an error.
pub async fn directory(session: &BuildkitSession, output: usize, root: PathBuf) -> Result<(), ApiError> {
    offered(session)?;
    let (sender, receiver) = channel::<Packet>(MAX_QUEUED_MESSAGES);
    let (top, listed) = (root.clone(), sender.clone());
    let listing = tokio::task::spawn_blocking(move || {
        let mut files = Vec::new();
        list(&top, &listed, &mut files)?;
        // An empty packet ends the list.
        let _ = listed.blocking_send(Packet::default());
        Ok::<_, ApiError>(files)
    });
    let answering = async {
        let mut asks =
            session.call_streaming::<_, Packet>(FILESEND_DIFF_COPY_METHOD, metadata(output), receiver).await?;
        let files = match listing.await {
            Ok(Ok(files)) => files,
            Ok(Err(error)) => return Err(Status::internal(error.message)),
            Err(error) => return Err(Status::internal(error.to_string())),
        };
        while let Some(ask) = asks.message().await? {
            match ask.r#type() {
                Type::Req => {
                    let name = usize::try_from(ask.id).ok().and_then(|id| files.get(id)?.as_ref());
                    let name = name.ok_or_else(|| Status::unknown(format!("unknown file id {}", ask.id)))?;
                    let (path, sender) = (root.join(name), sender.clone());
                    let sent = tokio::task::spawn_blocking(move || content(&path, ask.id, &sender)).await;
                    match sent {
                        Ok(Ok(())) => {}
                        Ok(Err(error)) => return Err(Status::internal(error.message)),
                        Err(error) => return Err(Status::internal(error.to_string())),
                    }
                }
                Type::Fin => {
                    let _ = sender.send(Packet { r#type: Type::Fin.into(), ..Packet::default() }).await;
                    break;
                }
                Type::Err => return Err(Status::unknown(String::from_utf8_lossy(&ask.data))),
                Type::Stat | Type::Data => return Err(Status::unknown("the client sent files back")),
            }
        }
        drop(sender);
        while asks.message().await?.is_some() {}
        Ok(())
    };
    answering.await.map_err(|status: Status| failed(&status))
}

/// Lists everything below a directory in the order of names, and records the paths of regular files by their number.
fn list(root: &Path, to: &Sender<Packet>, files: &mut Vec<Option<String>>) -> Result<(), ApiError> {
    // The directories from the root to the current one, each with the names that are still to be listed, the next one
    // last.
    let mut levels = vec![(String::new(), names(root)?)];
    while let Some((below, left)) = levels.last_mut() {
        let Some(name) = left.pop() else {
            levels.pop();
            continue;
        };
        let path = root.join(below.as_str()).join(&name);
        let Some(name) = name.to_str() else {
            return Err(ApiError::bad_request(format!("the name of {} is not valid UTF-8", path.display())));
        };
        let relative = if below.is_empty() { name.to_owned() } else { format!("{below}/{name}") };
        let meta = path.symlink_metadata().map_err(local(&path))?;
        let Some(stat) = stat(&path, &relative, &meta)? else { continue };
        files.push(meta.is_file().then(|| relative.clone()));
        if to.blocking_send(Packet { stat: Some(stat), ..Packet::default() }).is_err() {
            return Ok(());
        }
        if meta.is_dir() {
            levels.push((relative, names(&path)?));
        }
    }
    Ok(())
}

/// Returns the names in a directory, in reverse order.
fn names(dir: &Path) -> Result<Vec<OsString>, ApiError> {
    let mut names = Vec::new();
    for entry in std::fs::read_dir(dir).map_err(local(dir))? {
        names.push(entry.map_err(local(dir))?.file_name());
    }
    names.sort_by(|a, b| b.cmp(a));
    Ok(names)
}

/// Describes a file to the client; returns `None` for devices and pipes, which are of no use in its directory.
fn stat(path: &Path, relative: &str, meta: &std::fs::Metadata) -> Result<Option<Stat>, ApiError> {
    // Bits of Go's os.FileMode.
    const GO_SPECIAL_MODE_BITS: [(u32, u32); 3] = [(0o4000, 1 << 23), (0o2000, 1 << 22), (0o1000, 1 << 20)];
    let mut stat = Stat {
        path: relative.to_owned(),
        mode: meta.mode() & 0o777,
        uid: meta.uid(),
        gid: meta.gid(),
        mod_time: meta.mtime().saturating_mul(1_000_000_000).saturating_add(meta.mtime_nsec()),
        ..Stat::default()
    };
    for (ours, theirs) in GO_SPECIAL_MODE_BITS {
        if meta.mode() & ours != 0 {
            stat.mode |= theirs;
        }
    }
    if meta.is_dir() {
        stat.mode |= 1 << 31;
    } else if meta.is_symlink() {
        stat.mode |= 1 << 27;
        let target = std::fs::read_link(path).map_err(local(path))?;
        stat.linkname = target.to_string_lossy().into_owned();
    } else if meta.is_file() {
        stat.size = i64::try_from(meta.len()).unwrap_or(i64::MAX);
    } else {
        return Ok(None);
    }
    Ok(Some(stat))
}

fn content(path: &Path, id: u32, to: &Sender<Packet>) -> Result<(), ApiError> {
    // Do not follow a link, which could lead out of the result.
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let file = rustix::fs::open(path, flags, Mode::empty()).map_err(|error| local(path)(error.into()))?;
    let mut file = std::fs::File::from(file);
    loop {
        let mut data = vec![0; FILE_CHUNK_BYTES];
        let read = file.read(&mut data).map_err(local(path))?;
        data.truncate(read);
        let packet = Packet { r#type: Type::Data.into(), id, data, stat: None };
        debug_assert!(packet.encoded_len() <= FILE_CHUNK_BYTES + 16);
        // An empty packet marks the end of the file.
        if to.blocking_send(packet).is_err() || read == 0 {
            return Ok(());
        }
    }
}
