//! Reads and writes caches in a client's directory (`type=local`) over its session. They are OCI image layouts, to
//! which the client gives access blob by blob.

use std::{
    io::Read,
    path::{Path, PathBuf},
};

use hoist_image::Digest;
use hoist_toolbox::json;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::{io::AsyncWriteExt, sync::mpsc::channel};
use tonic::{Code, Status, metadata::MetadataMap};

use super::{
    proto::session::{ReadContentRequest, ReadContentResponse, WriteAction, WriteContentRequest, WriteContentResponse},
    session::BuildkitSession,
};

const CONTENT_READ_METHOD: &str = "/containerd.services.content.v1.Content/Read";
const CONTENT_WRITE_METHOD: &str = "/containerd.services.content.v1.Content/Write";

const OCI_MANIFEST_MEDIA_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";
/// Bytes per message.
const BLOB_CHUNK_BYTES: usize = 256 << 10;
/// Maximum number of messages queued for the client.
const MAX_QUEUED_MESSAGES: usize = 8;
/// The largest manifest or configuration that is read; even that of a cache with many thousands of steps is smaller.
const MAX_DOCUMENT_BYTES: u64 = 64 << 20;

/// The reference to a blob in a manifest or an index.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct BlobDescriptor {
    digest: Digest,
}

#[derive(Deserialize)]
struct CacheManifest {
    /// The manifest's configuration; an index has none.
    config: Option<BlobDescriptor>,
    #[serde(default)]
    layers: Vec<BlobDescriptor>,
}

#[derive(Deserialize)]
struct CacheLayoutIndex {
    manifests: Vec<Value>,
}

/// Returns the metadata that selects the client's directory `path`.
fn store(path: &str) -> Result<MetadataMap, String> {
    let mut metadata = MetadataMap::new();
    let value = format!("local:{path}").parse();
    metadata.insert("buildkit-attachable-store-id", value.map_err(|_| format!("the path {path:?} is not ASCII"))?);
    Ok(metadata)
}

fn blob_path(layout: &Path, digest: &Digest) -> PathBuf {
    layout.join("blobs").join(digest.algorithm().name()).join(digest.hex())
}

/// Fetches a cache into a directory, as an image layout. `digest` is the digest of its manifest, as sent by the client.
///
/// # Errors
/// Returns the reason why the cache cannot be used.
pub async fn fetch(session: &BuildkitSession, from: &str, digest: &str, layout: &Path) -> Result<(), String> {
    if !session.offers(CONTENT_READ_METHOD) {
        return Err("the client's session does not provide the content".into());
    }
    let digest: Digest = digest.parse().map_err(|_| format!("{digest:?} is not a digest"))?;
    let (bytes, found) = document::<CacheManifest>(session, from, &digest, layout).await?;
    let config = found.config.ok_or("it was written by another builder, whose cache keys Hoist cannot use")?;
    let (_, steps) = document::<Value>(session, from, &config.digest, layout).await?;
    // Do not fetch the layers of other builders' caches, which are useless here.
    if steps.get("hoist").is_some_and(|steps| !steps.is_null()) {
        for layer in found.layers {
            read(session, from, &layer.digest, layout).await?;
        }
    }
    let entry = json!({ "mediaType": OCI_MANIFEST_MEDIA_TYPE, "digest": digest.to_string(), "size": bytes });
    let index = json!({ "schemaVersion": 2, "manifests": [entry] });
    let write = |name: &str, text: String| std::fs::write(layout.join(name), text);
    write("index.json", index.to_string())
        .and_then(|()| write("oci-layout", json!({ "imageLayoutVersion": "1.0.0" }).to_string()))
        .map_err(|error| format!("it cannot be stored: {error}"))
}

/// Fetches and parses a small blob; returns its size as well.
async fn document<T: serde::de::DeserializeOwned>(
    session: &BuildkitSession,
    from: &str,
    digest: &Digest,
    layout: &Path,
) -> Result<(u64, T), String> {
    let path = read(session, from, digest, layout).await?;
    let wrong = |error: &dyn std::fmt::Display| format!("its blob {digest} is damaged: {error}");
    let size = std::fs::metadata(&path).map_err(|error| wrong(&error))?.len();
    if size > MAX_DOCUMENT_BYTES {
        return Err(wrong(&format!("it is larger than {MAX_DOCUMENT_BYTES} bytes")));
    }
    let bytes = std::fs::read(&path).map_err(|error| wrong(&error))?;
    Ok((size, json::from_slice(&bytes).map_err(|error| wrong(&error))?))
}

/// Fetches a blob and returns its file. The content is verified where it is used.
async fn read(session: &BuildkitSession, from: &str, digest: &Digest, layout: &Path) -> Result<PathBuf, String> {
    let path = blob_path(layout, digest);
    let failed = |error: &dyn std::fmt::Display| format!("cannot fetch its blob {digest}: {error}");
    if let Some(parent) = path.parent() {
        std::fs::create_dir_all(parent).map_err(|error| failed(&error))?;
    }
    let (sender, receiver) = channel(1);
    let question = ReadContentRequest { digest: digest.to_string(), ..ReadContentRequest::default() };
    sender.send(question).await.map_err(|error| failed(&error))?;
    drop(sender);
    let pieces = session.call_streaming::<_, ReadContentResponse>(CONTENT_READ_METHOD, store(from)?, receiver).await;
    let mut pieces = pieces.map_err(|status| failed(&status.message()))?;
    let mut file = tokio::fs::File::create(&path).await.map_err(|error| failed(&error))?;
    while let Some(piece) = pieces.message().await.map_err(|status| failed(&status.message()))? {
        file.write_all(&piece.data).await.map_err(|error| failed(&error))?;
    }
    file.flush().await.map_err(|error| failed(&error))?;
    Ok(path)
}

/// Sends a cache to the client's directory; returns the descriptor of its manifest, which the client adds to its index.
///
/// # Errors
/// Fails if the client reports an error, or the cache cannot be read.
pub async fn send(session: &BuildkitSession, to: &str, layout: &Path) -> Result<Value, String> {
    if !session.offers(CONTENT_WRITE_METHOD) {
        return Err("the client's session does not give access to the directory".into());
    }
    let damaged = |error: &dyn std::fmt::Display| format!("cannot read the cache in {}: {error}", layout.display());
    let json = |path: PathBuf| std::fs::read(path).map_err(|error| damaged(&error));
    let index: CacheLayoutIndex =
        json::from_slice(&json(layout.join("index.json"))?).map_err(|error| damaged(&error))?;
    let entry = index.manifests.into_iter().next().ok_or_else(|| damaged(&"its index is empty"))?;
    let digest = BlobDescriptor::deserialize(&entry).map_err(|error| damaged(&error))?.digest;
    let manifest: CacheManifest =
        json::from_slice(&json(blob_path(layout, &digest))?).map_err(|error| damaged(&error))?;
    // Send every blob before those that refer to it.
    for blob in manifest.layers.iter().chain(&manifest.config).map(|part| &part.digest).chain([&digest]) {
        let sent = write(session, store(to)?, blob, blob_path(layout, blob)).await;
        sent.map_err(|status| format!("the client did not accept the blob {blob}: {}", status.message()))?;
    }
    Ok(json!({ "mediaType": OCI_MANIFEST_MEDIA_TYPE, "digest": digest.to_string(), "size": entry["size"] }))
}

/// Sends a blob, unless the client already has it.
async fn write(session: &BuildkitSession, store: MetadataMap, digest: &Digest, path: PathBuf) -> Result<(), Status> {
    let unread = |error: std::io::Error| Status::internal(error.to_string());
    let mut file = std::fs::File::open(&path).map_err(unread)?;
    let total = file.metadata().map_err(unread)?.len().cast_signed();
    let (expected, name) = (digest.to_string(), format!("hoist-{digest}"));
    let request = move |action: WriteAction, offset: i64, data: Vec<u8>| WriteContentRequest {
        action: action.into(),
        r#ref: name.clone(),
        total,
        expected: expected.clone(),
        offset,
        data,
    };
    let (sender, receiver) = channel(MAX_QUEUED_MESSAGES);
    let _ = sender.send(request(WriteAction::Probe, 0, Vec::new())).await;
    let known = |status: &Status| status.code() == Code::AlreadyExists;
    let mut answers =
        match session.call_streaming::<_, WriteContentResponse>(CONTENT_WRITE_METHOD, store, receiver).await {
            Err(status) if known(&status) => return Ok(()),
            answers => answers?,
        };
    let reading = tokio::task::spawn_blocking(move || {
        let mut offset = 0;
        loop {
            let mut data = vec![0; BLOB_CHUNK_BYTES];
            let read = file.read(&mut data).map_err(unread)?;
            data.truncate(read);
            let action = if read == 0 { WriteAction::Commit } else { WriteAction::Write };
            // If the client has stopped reading, its response contains the reason.
            if sender.blocking_send(request(action, offset, data)).is_err() || read == 0 {
                return Ok::<_, Status>(());
            }
            offset += read.cast_signed() as i64;
        }
    });
    let answered = loop {
        match answers.message().await {
            Ok(Some(_)) => {}
            Ok(None) => break Ok(()),
            Err(status) if known(&status) => break Ok(()),
            Err(status) => break Err(status),
        }
    };
    drop(answers);
    reading.await.map_err(|error| Status::internal(error.to_string()))??;
    answered
}
