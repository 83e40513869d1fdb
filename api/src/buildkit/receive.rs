//! Fetches a client's directory over its session.
//!
//! The client lists its files, each with a number. The daemon requests by number the files whose content it lacks, and
//! signals when it has received everything. The contents of files that were requested together arrive interleaved, so
//! small files are buffered in memory and large ones are requested one at a time.

use std::collections::{BTreeMap, HashMap, VecDeque};

use bytes::Bytes;
use futures_util::StreamExt;
use hoist_build::context::{ContextEntry, ContextLease, ContextManifest, ContextStore, EntryKind};
use tokio::{
    io::AsyncWriteExt,
    sync::mpsc::{Sender, channel},
};
use tokio_util::io::{StreamReader, SyncIoBridge};
use tonic::{Status, Streaming, metadata::MetadataMap};

use super::{
    proto::{
        control::BytesMessage,
        session::{Packet, Stat, packet::Type},
    },
    send::stopped,
    session::BuildkitSession,
};
use crate::{
    build::{BuildApiState, check_file_size, unpack_context},
    error::ApiError,
};

const FILESYNC_DIFF_COPY_METHOD: &str = "/moby.filesync.v1.FileSync/DiffCopy";
const UPLOAD_PULL_METHOD: &str = "/moby.upload.v1.Upload/Pull";

/// The prefix of URLs of archives that the client itself provides.
pub const SESSION_UPLOAD_URL_PREFIX: &str = "http://buildkit-session/";

/// Files up to this size are buffered in memory.
const MAX_BUFFERED_FILE_BYTES: u64 = 256 << 10;
/// Maximum number of small files to request at once.
const SMALL_FILE_BATCH_SIZE: usize = 64;

// Bits of Go's os.FileMode.
const GO_MODE_DIR: u32 = 1 << 31;
const GO_MODE_SYMLINK: u32 = 1 << 27;
const GO_MODE_DEVICE: u32 = 1 << 26;
const GO_MODE_NAMED_PIPE: u32 = 1 << 25;
const GO_MODE_SOCKET: u32 = 1 << 24;
const GO_MODE_SETUID: u32 = 1 << 23;
const GO_MODE_SETGID: u32 = 1 << 22;
const GO_MODE_STICKY: u32 = 1 << 20;
/// The bits that mark anything other than a regular file.
const GO_MODE_TYPE_MASK: u32 = GO_MODE_DIR | GO_MODE_SYMLINK | GO_MODE_DEVICE | GO_MODE_NAMED_PIPE | GO_MODE_SOCKET;

/// The part of a directory to fetch.
#[derive(Debug, Clone, Default)]
pub struct DirectorySelection<'a> {
    /// The client's name for the directory.
    pub name: &'a str,
    /// Patterns of `.dockerignore`.
    pub excluded: Vec<String>,
    /// If not empty, fetch only these files and the targets of their links.
    pub only: Vec<String>,
}

/// The transfer of one directory.
struct DirectoryTransfer {
    sender: Sender<Packet>,
    heard: Streaming<Packet>,
    /// The files in the client's order: a file's number is its index.
    stats: Vec<Stat>,
}

fn failed(name: &str, status: &Status) -> ApiError {
    let why = status.message();
    ApiError::bad_request(format!("cannot read the client's directory {name:?}: {why}"))
}

impl DirectoryTransfer {
    async fn open(session: &BuildkitSession, part: &DirectorySelection<'_>) -> Result<Self, ApiError> {
        if !session.offers(FILESYNC_DIFF_COPY_METHOD) {
            return Err(ApiError::bad_request("the client's session does not offer files (FileSync)"));
        }
        let mut metadata = MetadataMap::new();
        for (key, values) in [
            ("dir-name", std::slice::from_ref(&part.name.to_owned())),
            ("exclude-patterns", part.excluded.as_slice()),
            ("followpaths", part.only.as_slice()),
        ] {
            put(&mut metadata, key, values)?;
        }
        if !part.excluded.is_empty() || !part.only.is_empty() {
            // Older clients would otherwise apply their own patterns.
            put(&mut metadata, "override-excludes", &["true".to_owned()])?;
        }
        let (sender, receiver) = channel(SMALL_FILE_BATCH_SIZE);
        let heard = session
            .call_streaming(FILESYNC_DIFF_COPY_METHOD, metadata, receiver)
            .await
            .map_err(|status| failed(part.name, &status))?;
        let mut transfer = Self { sender, heard, stats: Vec::new() };
        loop {
            let packet = transfer.next(part.name).await?;
            match (packet.r#type(), packet.stat) {
                (Type::Stat, Some(stat)) => transfer.stats.push(stat),
                (Type::Stat, None) => return Ok(transfer),
                (other, _) => return Err(out_of_turn(part.name, other)),
            }
        }
    }

    async fn next(&mut self, name: &str) -> Result<Packet, ApiError> {
        let packet = self.heard.message().await.map_err(|status| failed(name, &status))?;
        let packet = packet.ok_or_else(|| failed(name, &Status::unknown("the client ended the transfer")))?;
        if packet.r#type() == Type::Err {
            return Err(failed(name, &Status::unknown(String::from_utf8_lossy(&packet.data))));
        }
        Ok(packet)
    }

    async fn say(&self, r#type: Type, id: u32) -> Result<(), ApiError> {
        let packet = Packet { r#type: r#type.into(), id, ..Packet::default() };
        self.sender.send(packet).await.map_err(|_| ApiError::bad_request("the client ended the transfer"))
    }

    /// Tells the client that everything was received, and waits until it closes the transfer.
    async fn end(mut self) -> Result<(), ApiError> {
        self.say(Type::Fin, 0).await?;
        while let Ok(Some(packet)) = self.heard.message().await {
            if packet.r#type() == Type::Fin {
                break;
            }
        }
        Ok(())
    }
}

fn out_of_turn(name: &str, what: Type) -> ApiError {
    ApiError::bad_request(format!("the client's directory {name:?}: unexpected message {}", what.as_str_name()))
}

/// Adds a header. Headers are ASCII: if one of a key's values is not, all of them are percent-encoded.
fn put(metadata: &mut MetadataMap, key: &'static str, values: &[String]) -> Result<(), ApiError> {
    let encoded = values.iter().any(|value| !value.is_ascii());
    for value in values {
        let text =
            if encoded { hoist_toolbox::percent_encode(value, hoist_toolbox::URL_UNRESERVED) } else { value.clone() };
        let text =
            text.parse().map_err(|_| ApiError::bad_request(format!("invalid value {value:?} for the header {key}")))?;
        metadata.append(key, text);
    }
    if encoded {
        let key = format!("{key}-encoded");
        if let (Ok(key), Ok(yes)) = (tonic::metadata::MetadataKey::from_bytes(key.as_bytes()), "1".parse()) {
            metadata.append(key, yes);
        }
    }
    Ok(())
}

/// Fetches a directory into the store of contexts; returns it and the number of bytes received.
///
/// # Errors
/// Fails if the client reports an error, its files are invalid, or the disk cannot be written.
pub async fn directory(
    session: &BuildkitSession,
    part: &DirectorySelection<'_>,
    store: &ContextStore,
    mut progress: impl FnMut(u64),
) -> Result<ContextLease, ApiError> {
    let mut transfer = DirectoryTransfer::open(session, part).await?;
    measure_links(&mut transfer.stats)?;
    let mut entries = Vec::new();
    let mut numbers = Vec::new();
    for (number, stat) in transfer.stats.iter().enumerate() {
        if let Some(entry) = entry(stat)? {
            entries.push(entry);
            numbers.push(u32::try_from(number).unwrap_or(u32::MAX));
        }
    }
    let key = format!("session:{}:{}", session.shared_key, part.name);
    let (store, manifest) = (store.clone(), ContextManifest { entries });
    let sizes: Vec<(String, u64)> = manifest.entries.iter().map(|entry| (entry.path.clone(), size(entry))).collect();
    let incoming = tokio::task::spawn_blocking(move || store.begin(&key, manifest)).await.map_err(stopped)??;
    let missing = incoming.missing();
    let (reader, mut writer) = tokio::io::duplex(512 << 10);
    let receiving = tokio::task::spawn_blocking(move || {
        incoming.receive(&mut std::io::BufReader::with_capacity(64 << 10, SyncIoBridge::new(reader)))
    });
    let sending = async {
        let mut left: VecDeque<u32> = missing.into();
        let mut asked: VecDeque<u32> = VecDeque::new();
        let mut gathered: HashMap<u32, (Vec<u8>, bool)> = HashMap::new();
        loop {
            while let Some(index) = left.front().copied()
                && asked.len() < SMALL_FILE_BATCH_SIZE
                && (asked.is_empty() || sizes[index as usize].1 <= MAX_BUFFERED_FILE_BYTES)
            {
                left.pop_front();
                transfer.say(Type::Req, numbers[index as usize]).await?;
                asked.push_back(index);
                gathered.insert(numbers[index as usize], (Vec::new(), false));
                if sizes[index as usize].1 > MAX_BUFFERED_FILE_BYTES {
                    break;
                }
            }
            let Some(first) = asked.front().copied() else { break };
            let (path, size) = &sizes[first as usize];
            if *size > MAX_BUFFERED_FILE_BYTES {
                head(&mut writer, first, *size).await?;
                let mut came = 0;
                loop {
                    let data = data(&mut transfer, part.name).await?.1;
                    if data.is_empty() {
                        break;
                    }
                    came += data.len() as u64;
                    if came > *size {
                        return Err(changed(path, "the file grew during the transfer"));
                    }
                    writer.write_all(&data).await.map_err(cut)?;
                    progress(data.len() as u64);
                }
                if came < *size {
                    return Err(changed(path, "the file shrank during the transfer"));
                }
                asked.pop_front();
                gathered.remove(&numbers[first as usize]);
                continue;
            }
            while let Some(index) = asked.front().copied()
                && gathered.get(&numbers[index as usize]).is_some_and(|(_, done)| *done)
            {
                let (content, _) = gathered.remove(&numbers[index as usize]).unwrap_or_default();
                if content.is_empty() && sizes[index as usize].1 > 0 {
                    return Err(changed(&sizes[index as usize].0, "it was removed or cannot be read"));
                }
                head(&mut writer, index, content.len() as u64).await?;
                writer.write_all(&content).await.map_err(cut)?;
                asked.pop_front();
            }
            if asked.is_empty() {
                continue;
            }
            let (number, data) = data(&mut transfer, part.name).await?;
            let Some((content, done)) = gathered.get_mut(&number) else {
                return Err(out_of_turn(part.name, Type::Data));
            };
            match data.is_empty() {
                true => *done = true,
                false => {
                    progress(data.len() as u64);
                    content.extend_from_slice(&data);
                    if content.len() as u64 > 4 * MAX_BUFFERED_FILE_BYTES {
                        return Err(changed(part.name, "a file grew during the transfer"));
                    }
                }
            }
        }
        // If nothing changed, nobody reads the end marker; a reader that needs it reports that it is missing.
        let _ = writer.write_all(&u32::MAX.to_be_bytes()).await;
        Ok(())
    };
    let sent = sending.await;
    drop(writer);
    let received = receiving.await.map_err(stopped)?;
    // If both sides fail, report the first error, which caused the other.
    let lease = match (sent, received) {
        (Ok(()), Ok(lease)) => lease,
        (Err(error), Ok(_) | Err(hoist_build::context::ContextError::Cut(_))) => return Err(error),
        (_, Err(error)) => return Err(error.into()),
    };
    transfer.end().await?;
    Ok(lease)
}

async fn data(transfer: &mut DirectoryTransfer, name: &str) -> Result<(u32, Vec<u8>), ApiError> {
    let packet = transfer.next(name).await?;
    match packet.r#type() {
        Type::Data => Ok((packet.id, packet.data)),
        other => Err(out_of_turn(name, other)),
    }
}

async fn head(writer: &mut (impl AsyncWriteExt + Unpin), index: u32, length: u64) -> Result<(), ApiError> {
    writer.write_all(&index.to_be_bytes()).await.map_err(cut)?;
    writer.write_all(&length.to_be_bytes()).await.map_err(cut)
}

fn cut(error: std::io::Error) -> ApiError {
    ApiError::internal(format!("cannot store the context: {error}"))
}

fn changed(path: &str, how: &'static str) -> ApiError {
    hoist_build::context::ContextError::Changed { path: path.into(), how }.into()
}

fn size(entry: &ContextEntry) -> u64 {
    if let EntryKind::File { size, .. } = entry.kind { size } else { 0 }
}

/// Fills in the sizes of hard links: clients send a file's size with its first name only, and refer to it by that name.
fn measure_links(stats: &mut [Stat]) -> Result<(), ApiError> {
    let mut sizes: HashMap<String, i64> = HashMap::new();
    for stat in stats.iter_mut().filter(|stat| stat.mode & GO_MODE_TYPE_MASK == 0) {
        if stat.linkname.is_empty() {
            sizes.insert(stat.path.clone(), stat.size);
        } else {
            let first = sizes.get(stat.linkname.trim_start_matches('/'));
            let missing = || {
                let (path, first) = (&stat.path, &stat.linkname);
                ApiError::bad_request(format!("the client sent {path} as a hard link to {first}, which is missing"))
            };
            stat.size = *first.ok_or_else(missing)?;
        }
    }
    Ok(())
}

/// Converts a file to an entry of the store; returns `None` for sockets, which are left out.
fn entry(stat: &Stat) -> Result<Option<ContextEntry>, ApiError> {
    let mut mode = stat.mode & 0o777;
    for (theirs, ours) in [(GO_MODE_SETUID, 0o4000), (GO_MODE_SETGID, 0o2000), (GO_MODE_STICKY, 0o1000)] {
        if stat.mode & theirs != 0 {
            mode |= ours;
        }
    }
    let kind = if stat.mode & GO_MODE_DIR != 0 {
        EntryKind::Directory
    } else if stat.mode & GO_MODE_SYMLINK != 0 {
        EntryKind::Link { target: stat.linkname.clone() }
    } else if stat.mode & GO_MODE_SOCKET != 0 {
        return Ok(None);
    } else if stat.mode & GO_MODE_NAMED_PIPE != 0 {
        EntryKind::Pipe
    } else if stat.mode & GO_MODE_DEVICE != 0 {
        let path = stat.path.clone().into();
        return Err(hoist_build::context::ContextError::Kind { path, what: "a device" }.into());
    } else {
        EntryKind::File { size: u64::try_from(stat.size).unwrap_or(0), stamp: stamp(stat) }
    };
    Ok(Some(ContextEntry { path: stat.path.trim_end_matches('/').to_owned(), kind, mode, modified: stat.mod_time }))
}

/// Returns a value that changes whenever the file's size or time changes.
fn stamp(stat: &Stat) -> u64 {
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    for byte in [stat.size, stat.mod_time].iter().flat_map(|part| part.to_le_bytes()) {
        hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    }
    hash.max(1)
}

/// Fetches and unpacks an archive that the client received and passes on; `path` is the client's name for it.
///
/// # Errors
/// Fails if the client reports an error; 400 if the data is not a valid archive.
pub async fn archive(
    session: &BuildkitSession,
    path: &str,
    builds: &BuildApiState,
) -> Result<tempfile::TempDir, ApiError> {
    let wrong = |why: &str| ApiError::bad_request(format!("cannot read the client's archive: {why}"));
    let mut metadata = MetadataMap::new();
    metadata.insert("urlpath", format!("/{path}").parse().map_err(|_| wrong("its name is not ASCII"))?);
    metadata.insert("urlhost", tonic::metadata::MetadataValue::from_static("buildkit-session"));
    // Nothing is sent, but this direction must stay open until the response is complete.
    let (_sender, receiver) = channel::<BytesMessage>(1);
    let pieces = session.call_streaming::<_, BytesMessage>(UPLOAD_PULL_METHOD, metadata, receiver).await;
    let pieces = pieces.map_err(|status| wrong(status.message()))?;
    let pieces = pieces.map(|piece| piece.map(|piece| Bytes::from(piece.data)).map_err(std::io::Error::other));
    unpack_context(builds, StreamReader::new(pieces)).await
}

/// Fetches a few small files of a directory, and the targets of links among them. Missing files are left out.
///
/// # Errors
/// Fails if the client reports an error; 400 for a file that is too large.
pub async fn fetch_small_files(
    session: &BuildkitSession,
    name: &str,
    wanted: &[String],
) -> Result<BTreeMap<String, Bytes>, ApiError> {
    let part = DirectorySelection { name, only: wanted.to_vec(), excluded: Vec::new() };
    let mut transfer = DirectoryTransfer::open(session, &part).await?;
    let mut files: BTreeMap<String, Vec<u8>> = BTreeMap::new();
    let mut links: BTreeMap<String, String> = BTreeMap::new();
    for (number, stat) in std::mem::take(&mut transfer.stats).into_iter().enumerate() {
        if stat.mode & GO_MODE_SYMLINK != 0 {
            links.insert(stat.path, stat.linkname);
        } else if stat.mode & (GO_MODE_DIR | GO_MODE_DEVICE | GO_MODE_NAMED_PIPE | GO_MODE_SOCKET) == 0 {
            transfer.say(Type::Req, u32::try_from(number).unwrap_or(u32::MAX)).await?;
            let mut content = Vec::new();
            loop {
                let (_, piece) = data(&mut transfer, name).await?;
                if piece.is_empty() {
                    break;
                }
                content.extend_from_slice(&piece);
                check_file_size(&stat.path, &content)?;
            }
            files.insert(stat.path, content);
        }
    }
    transfer.end().await?;
    let mut found = BTreeMap::new();
    for path in wanted {
        let mut at = normal(path);
        for _ in 0..16 {
            let Some(target) = links.get(&at) else { break };
            at = match target.strip_prefix('/') {
                Some(absolute) => normal(absolute),
                None => normal(&format!("{}/{target}", at.rsplit_once('/').map_or("", |(parent, _)| parent))),
            };
        }
        if let Some(content) = files.get(&at) {
            found.insert(path.clone(), Bytes::from(content.clone()));
        }
    }
    Ok(found)
}

/// Removes `.` and `..` from a path, which cannot lead above the directory.
fn normal(path: &str) -> String {
    hoist_toolbox::rooted_path::relative(path).display().to_string()
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn go_file_modes_map_to_entry_kinds() {
        let stat = |mode: u32| Stat { path: "a/b".into(), mode, size: 3, linkname: "t".into(), ..Stat::default() };
        let mode = |mode: u32| entry(&stat(mode)).unwrap().map(|entry| (entry.mode, entry.kind));
        assert_eq!(mode(GO_MODE_DIR | GO_MODE_STICKY | 0o777), Some((0o1777, EntryKind::Directory)));
        assert_eq!(mode(GO_MODE_SYMLINK | 0o777), Some((0o777, EntryKind::Link { target: "t".into() })));
        assert_matches!(mode(GO_MODE_SETUID | 0o755), Some((0o4755, EntryKind::File { size: 3, .. })));
        assert_eq!(mode(GO_MODE_SOCKET), None);
        assert_eq!(mode(GO_MODE_NAMED_PIPE | 0o600), Some((0o600, EntryKind::Pipe)));
        assert!(entry(&stat(GO_MODE_DEVICE)).unwrap_err().message.contains("is a device"));
    }

    #[test]
    fn normalized_paths_cannot_escape_directory() {
        for (path, plain) in [("./a//b/../c", "a/c"), ("../../x", "x"), ("Dockerfile", "Dockerfile")] {
            assert_eq!(normal(path), plain);
        }
    }

    #[test]
    fn non_ascii_header_values_are_percent_encoded() {
        let mut metadata = MetadataMap::new();
        put(&mut metadata, "exclude-patterns", &["a b".into(), "ü".into()]).unwrap();
        put(&mut metadata, "followpaths", &["a b".into()]).unwrap();
        let all = |key: &str| -> Vec<String> {
            metadata.get_all(key).iter().map(|value| value.to_str().unwrap().to_owned()).collect()
        };
        assert_eq!(all("exclude-patterns"), ["a%20b", "%C3%BC"]);
        assert_eq!(all("exclude-patterns-encoded"), ["1"]);
        assert_eq!(all("followpaths"), ["a b"]);
    }
}
