//! Sends build contexts and the Dockerfile to the daemon.

use std::path::{Path, PathBuf};

use hoist_build_base::{
    context::{ContextManifest, walk, write_files},
    dockerfile::{IgnoreFile, MAX_FILE_BYTES, check_size, ignore_file_names},
};
use hoist_cli_base::{Context, client::reader_body, failure::Failure};
use hoist_docker::dto::build::{BuildRequestBody, ContextRef, ContextUploadResponse};
use hoist_proto::unit;
use hoist_toolbox::text_file;
use tokio_util::io::SyncIoBridge;

use super::BuildView;

/// A context larger than this is probably a mistake, so the largest files are reported to the user.
const LARGE_CONTEXT_BYTES: u64 = 200 << 20;

/// The location of the main context.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ContextLocation {
    Directory(PathBuf),
    /// An archive or a Dockerfile on standard input.
    Stdin,
    /// A URL, which the daemon fetches.
    Remote(String),
}

impl ContextLocation {
    pub fn parse(text: &str) -> Self {
        let schemes = ["http://", "https://", "git://", "ssh://", "git@", "github.com/"];
        match text {
            "-" => Self::Stdin,
            text if schemes.iter().any(|scheme| text.starts_with(scheme)) => Self::Remote(text.to_owned()),
            text => Self::Directory(PathBuf::from(text)),
        }
    }
}

/// Sends all contexts and completes the request. Adds the ids of the contexts to `sent` for the cleanup.
#[allow(clippy::too_many_arguments)]
pub async fn send_all(
    cx: &Context,
    source: ContextLocation,
    file: Option<String>,
    inline: Option<String>,
    contexts: Vec<(String, String)>,
    order: &mut BuildRequestBody,
    sent: &mut Vec<String>,
    view: &mut BuildView,
) -> Result<(), Failure> {
    order.dockerfile_name = "Dockerfile".to_owned();
    if let Some(text) = &inline {
        order.dockerfile.clone_from(text);
    }
    match source {
        ContextLocation::Directory(dir) => {
            let meta = fs_err::metadata(&dir).map_err(|error| {
                Failure::from(error).hint("the last argument is the directory to build from: hoist build .")
            })?;
            if !meta.is_dir() {
                return Err(Failure::usage(format!("{} is not a directory", dir.display()))
                    .hint("the last argument is the directory to build from; use -f to select a Dockerfile"));
            }
            let path = if inline.is_some() { None } else { dockerfile(&dir, file.as_deref(), order)? };
            let ignore_text = ignore_text(&dir, path.as_deref())?;
            let id = directory(cx, &dir, &ignore_text, view).await?;
            sent.push(id.clone());
            order.context = Some(id);
            order.ignore = ignore_text;
        }
        ContextLocation::Stdin => stdin(cx, file.as_deref(), order, sent).await?,
        ContextLocation::Remote(url) => {
            let keep = order.args.get("BUILDKIT_CONTEXT_KEEP_GIT_DIR").is_some_and(|value| value == "1");
            let answer = remote(cx, &url, keep).await?;
            remote_file(cx, &answer.id, file.as_deref(), order).await?;
            sent.push(answer.id.clone());
            order.context = Some(answer.id);
        }
    }
    for (name, place) in contexts {
        let context = if let Some(image) = place.strip_prefix("docker-image://") {
            ContextRef::Image(image.to_owned())
        } else if let ContextLocation::Remote(url) = ContextLocation::parse(&place) {
            let answer = remote(cx, &url, false).await?;
            sent.push(answer.id.clone());
            ContextRef::Sent(answer.id)
        } else if let Some((scheme, _)) = place.split_once("://") {
            return Err(Failure::usage(format!(
                "--build-context {name}={place}: {scheme}:// is not supported; use a directory, docker-image://, a Git \
                repository or the URL of an archive"
            )));
        } else {
            let dir = PathBuf::from(&place);
            let text = ignore_text(&dir, None)?;
            let id = directory(cx, &dir, &text, view).await?;
            sent.push(id.clone());
            ContextRef::Sent(id)
        };
        order.contexts.insert(name, context);
    }
    Ok(())
}

/// Requests that the daemon fetch a remote context.
async fn remote(cx: &Context, url: &str, keep_git_dir: bool) -> Result<ContextUploadResponse, Failure> {
    let keep = if keep_git_dir { "1" } else { "0" };
    let request = cx.client.post("/hoist/v1/build/contexts/remote").query("url", url).query("keep-git-dir", keep);
    Ok(request.read().await?)
}

/// Sends the directories of local caches like contexts. Those that do not exist yet are skipped.
pub async fn send_caches(
    cx: &Context,
    order: &mut BuildRequestBody,
    sent: &mut Vec<String>,
    view: &mut BuildView,
) -> Result<(), Failure> {
    let mut kept = Vec::new();
    for mut location in std::mem::take(&mut order.cache_from) {
        if location.kind == "local"
            && let Some(src) = location.options.get("src").map(PathBuf::from)
        {
            if !src.join("index.json").is_file() {
                view.say(&format!("skipping cache {}: it does not exist yet", src.display()));
                continue;
            }
            let id = directory(cx, &src, "", view).await?;
            location.options.insert("context".to_owned(), id.clone());
            sent.push(id);
        }
        kept.push(location);
    }
    order.cache_from = kept;
    Ok(())
}

/// Reads the Dockerfile. Returns its path unless it came from standard input.
fn dockerfile(dir: &Path, file: Option<&str>, order: &mut BuildRequestBody) -> Result<Option<PathBuf>, Failure> {
    if file == Some("-") {
        order.dockerfile = text_file::read_stdin()?;
        return Ok(None);
    }
    let path = match file {
        Some(file) => PathBuf::from(file),
        None => {
            let usual = dir.join("Dockerfile");
            let lower = dir.join("dockerfile");
            if !usual.exists() && lower.exists() { lower } else { usual }
        }
    };
    order.dockerfile = text_file::read_at(&path).map_err(|error| {
        let missing = error.kind() == std::io::ErrorKind::NotFound;
        let failure = Failure::from(error);
        if !missing {
            return failure;
        }
        match file {
            None => failure.hint("use -f to select another file"),
            Some(file) if dir.join(file).exists() => {
                failure.hint(format!("-f is relative to this directory: -f {}", dir.join(file).display()))
            }
            Some(_) => failure,
        }
    })?;
    order.dockerfile_name = path.file_name().map_or_else(|| "Dockerfile".into(), |name| name.to_string_lossy().into());
    Ok(Some(path))
}

/// Returns the text of the `.dockerignore` file that applies to a build of this directory.
///
/// # Errors
/// Returns an error if the file cannot be read.
pub fn ignore_text(dir: &Path, dockerfile: Option<&Path>) -> Result<String, Failure> {
    let [beside, general] = ignore_file_names(&dockerfile.unwrap_or(Path::new("Dockerfile")).to_string_lossy());
    let candidates = dockerfile.map(|_| PathBuf::from(beside)).into_iter().chain([dir.join(general)]);
    for path in candidates {
        match text_file::read_at(&path) {
            Ok(text) => return Ok(text),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(String::new())
}

/// Sends the files of a directory that the daemon does not have yet.
async fn directory(cx: &Context, dir: &Path, ignore: &str, view: &mut BuildView) -> Result<String, Failure> {
    let whole = fs_err::canonicalize(dir)?;
    let rules = IgnoreFile::parse(".dockerignore", ignore).map_err(|error| Failure::new(error.to_string()))?;
    let root = whole.clone();
    let manifest: ContextManifest = tokio::task::spawn_blocking(move || walk(&root, &rules))
        .await
        .map_err(|error| Failure::new(format!("cannot read the context: {error}")))?
        .map_err(|error| Failure::from_error(&error))?;
    let host = hoist_toolbox::host_name();
    let key = format!("{host}:{}", whole.display());
    let body = serde_json::to_vec(&manifest)?;
    let request = cx.client.post("/hoist/v1/build/contexts").query("key", &key);
    let body = reader_body(std::io::Cursor::new(body));
    let answer: ContextUploadResponse = request.stream(body, "application/json").read().await?;
    if answer.missing.is_empty() {
        return Ok(answer.id);
    }
    let size: u64 = answer
        .missing
        .iter()
        .filter_map(|index| manifest.entries.get(*index as usize))
        .map(|entry| match entry.kind {
            hoist_build_base::context::EntryKind::File { size, .. } => size,
            _ => 0,
        })
        .sum();
    if size > LARGE_CONTEXT_BYTES {
        let largest: Vec<String> = manifest
            .largest(3)
            .into_iter()
            .map(|(name, bytes)| format!("{name} ({})", unit::format_bytes(bytes)))
            .collect();
        view.say(&format!(
            "sending a context of {}; largest entries: {}; list what the build does not need in .dockerignore",
            unit::format_bytes(size),
            largest.join(", ")
        ));
    }
    let (reader, writer) = tokio::io::duplex(512 << 10);
    let missing = answer.missing.clone();
    let work = tokio::task::spawn_blocking(move || {
        let mut bridge = std::io::BufWriter::with_capacity(256 << 10, SyncIoBridge::new(writer));
        write_files(&whole, &manifest, &missing, &mut bridge, &mut |_| {})
    });
    let path = format!("/hoist/v1/build/contexts/{}", answer.id);
    let done = cx.client.put(&path).stream(reader_body(reader), "application/octet-stream").done().await;
    // A local error is the cause of the daemon's error, so it is reported first.
    match work.await.map_err(|error| Failure::new(format!("cannot send the context: {error}")))? {
        Err(error)
            if done.is_err()
                && !matches!(&error, hoist_build_base::context::ContextError::Io { action: "send", .. }) =>
        {
            return Err(Failure::from_error(&error));
        }
        _ => done?,
    }
    view.report_sent(size);
    Ok(answer.id)
}

async fn stdin(
    cx: &Context,
    file: Option<&str>,
    order: &mut BuildRequestBody,
    sent: &mut Vec<String>,
) -> Result<(), Failure> {
    use tokio::io::AsyncReadExt;
    if file == Some("-") {
        return Err(Failure::usage("the context and the Dockerfile cannot both come from standard input"));
    }
    let mut input = tokio::io::stdin();
    let mut start = vec![0; 512];
    let mut read = 0;
    while read < start.len() {
        match input.read(&mut start[read..]).await? {
            0 => break,
            more => read += more,
        }
    }
    start.truncate(read);
    let compressed: [&[u8]; 4] = [&[0x1f, 0x8b], &[0x28, 0xb5, 0x2f, 0xfd], b"BZh", &[0xfd, b'7', b'z', b'X', b'Z']];
    let is_archive =
        start.get(257..262) == Some(b"ustar".as_slice()) || compressed.iter().any(|magic| start.starts_with(magic));
    if !is_archive {
        let mut text = start;
        input.take(MAX_FILE_BYTES as u64).read_to_end(&mut text).await?;
        check_size("standard input", &text).map_err(|error| Failure::from_error(&error))?;

        order.dockerfile = String::from_utf8(text).map_err(|_| {
            Failure::new("standard input is neither an archive (tar, plain or compressed) nor a Dockerfile")
        })?;
        return Ok(());
    }
    let body = reader_body(AsyncReadExt::chain(std::io::Cursor::new(start), input));
    let request = cx.client.post("/hoist/v1/build/contexts/tar").stream(body, "application/x-tar");
    let answer: ContextUploadResponse = request.read().await?;
    sent.push(answer.id.clone());
    remote_file(cx, &answer.id, file, order).await?;
    order.context = Some(answer.id);
    Ok(())
}

/// Fetches the Dockerfile of a context that only the daemon has.
async fn remote_file(cx: &Context, id: &str, file: Option<&str>, order: &mut BuildRequestBody) -> Result<(), Failure> {
    if !order.dockerfile.is_empty() {
        return Ok(());
    }
    let name = file.unwrap_or("Dockerfile");
    let request = cx.client.get(format!("/hoist/v1/build/contexts/{id}/file")).query("path", name);
    order.dockerfile = String::from_utf8_lossy(&request.bytes().await?).into_owned();
    order.dockerfile_name = name.rsplit('/').next().unwrap_or(name).to_owned();
    Ok(())
}
