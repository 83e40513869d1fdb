//! `--send`: uploads what has changed in a directory since its last snapshot.

mod files;
mod git;

use std::{
    io::{BufWriter, Write},
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use hoist_code::{BASE_HEADER, CodeError, MAX_BYTES_HEADER, Stamp, Upload};
use hoist_docker::JOB_CONTAINER_HEADER;
use hoist_proto::{
    spec::{CodeSnapshot, JobCode},
    unit::format_bytes_binary,
};
use hoist_toolbox::blocking;
use http_body_util::BodyExt;
use tokio_util::io::SyncIoBridge;

use self::files::LocalFile;
use super::transfer::{TransferMeter, describe_files};
use crate::{
    Context,
    client::{Client, ClientError, reader_body},
    failure::Failure,
};

const CODE_PATH: &str = "/hoist/v1/queue/code";
const PIPE_BYTES: usize = 256 << 10;
/// How many entries the error for a directory that is too large names.
const LARGEST_SHOWN: usize = 5;
/// The leader answers with this status if it lacks the last snapshot, as after an election or a prune.
const BASE_GONE_STATUS: u16 = 409;

/// The value of `--send`.
#[derive(Debug, PartialEq, Eq)]
struct SendFlag<'a> {
    directory: &'a str,
    target: &'a str,
}

impl<'a> SendFlag<'a> {
    fn parse(text: &'a str) -> Result<Self, Failure> {
        // A directory may have a colon in its name.
        let split = text.rsplit_once(':').filter(|(_, target)| target.starts_with('/') || !Path::new(text).is_dir());
        let (directory, target) = split.unwrap_or((text, JobCode::DEFAULT_TARGET));

        if directory.is_empty() || !target.starts_with('/') {
            return Err(Failure::usage(format!(
                "invalid --send {text:?}: expected a directory, optionally followed by an absolute path, such as .:/code"
            )));
        }
        Ok(Self { directory, target })
    }
}

/// Returns where a job gets the directory that the flag names.
///
/// # Errors
/// Fails if the flag is invalid.
pub fn target(flag: &str) -> Result<PathBuf, Failure> {
    SendFlag::parse(flag).map(|flag| flag.target.into())
}

/// Stores a snapshot of the directory that the flag names, and returns what the job needs to use it.
///
/// # Errors
/// Fails if a file cannot be read, if the files exceed the user's limit, or if the cluster refuses them.
pub async fn send(cx: &Context, flag: &str) -> Result<JobCode, Failure> {
    let SendFlag { directory, target } = SendFlag::parse(flag)?;

    send_directory(cx, directory, target).await.map_err(|failure| {
        Failure { message: format!("cannot send {directory}: {}", failure.message), ..failure }.code(Failure::USAGE)
    })
}

async fn send_directory(cx: &Context, directory: &str, target: &str) -> Result<JobCode, Failure> {
    let source = CodeSource::new(cx, directory)?;
    let checkout = tokio::task::spawn_blocking({
        let root = source.root.clone();
        move || git::checkout(&root)
    });

    let listing = TransferMeter::new(cx.printer, format!("listing {directory}"));
    let (files, last) = listing.show_during(async { tokio::join!(source.list(), source.last_snapshot()) }).await;
    let files = files?;
    let (snapshot, uploaded) = match source.upload_changes(&files, last?).await {
        Err(failure) if failure.status == Some(BASE_GONE_STATUS) => {
            source.upload_changes(&files, source.last_snapshot().await?).await?
        }
        result => result?,
    };

    if snapshot.files == 0 {
        cx.printer.warn(format!("{directory} has no files that are not ignored"));
    }
    cx.printer.say(format!("sent {directory}: {}; uploaded {uploaded}", describe_files(snapshot.files, snapshot.size)));

    let checkout = checkout.await.ok().flatten();
    Ok(JobCode {
        snapshot,
        target: target.to_owned(),
        has_uncommitted_changes: checkout.as_ref().is_some_and(|checkout| checkout.has_uncommitted_changes),
        commit: checkout.map(|checkout| checkout.commit),
        image: None,
    })
}

/// A directory of this machine.
struct CodeSource<'a> {
    cx: &'a Context,
    client: Client,
    root: PathBuf,
    /// Lets the cluster find the directory's last snapshot among the user's.
    key: String,
}

/// What the cluster has of a directory.
struct LastSnapshot {
    /// Empty if it has nothing.
    name: String,
    /// Sorted.
    stamps: Vec<Stamp>,
    max_bytes: u64,
}

impl<'a> CodeSource<'a> {
    fn new(cx: &'a Context, directory: &str) -> Result<Self, Failure> {
        let root = fs_err::canonicalize(directory)?;
        if !root.is_dir() {
            return Err(Failure::new("it is not a directory"));
        }

        let key = hoist_code::source_key(&hoist_toolbox::host_name(), root.as_os_str().as_bytes());
        Ok(Self { cx, client: cx.client.clone().with_header(JOB_CONTAINER_HEADER), root, key })
    }

    async fn list(&self) -> Result<Vec<LocalFile>, Failure> {
        let root = self.root.clone();
        blocking(move || files::list(&root)).await.map_err(|error| Failure::from_error(&error))
    }

    async fn last_snapshot(&self) -> Result<LastSnapshot, Failure> {
        let request = self.client.post(format!("{CODE_PATH}/stamps")).query("source", &self.key);
        let response = request.send().await.map_err(|error| match Failure::from(error) {
            failure if failure.is_not_found() => Failure::new("the daemon is too old for --send; upgrade it"),
            failure => failure,
        })?;

        let header = |name| response.headers().get(name).and_then(|value| value.to_str().ok());
        let name = header(BASE_HEADER).unwrap_or_default().to_owned();
        let max_bytes = header(MAX_BYTES_HEADER).and_then(|text| text.parse().ok());

        let body = response.into_body().collect().await.map_err(ClientError::Broken)?;
        let mut stamps = Stamp::decode_all(&body.to_bytes());
        stamps.sort_unstable();
        Ok(LastSnapshot { name, stamps, max_bytes: max_bytes.unwrap_or(JobCode::DEFAULT_MAX_BYTES) })
    }

    /// Returns the new snapshot, and a description of what was uploaded for it.
    async fn upload_changes(&self, files: &[LocalFile], last: LastSnapshot) -> Result<(CodeSnapshot, String), Failure> {
        check_size(files, last.max_bytes)?;
        let (changed, removed) = compare(files, &last.stamps);
        let size = changed.iter().map(|file| file.size).sum();
        let uploaded = describe_files(changed.len() as u64, size);

        let meter = TransferMeter::new(self.cx.printer, format!("uploading {uploaded}")).with_total(size);
        let (reader, writer) = tokio::io::duplex(PIPE_BYTES);
        let out = BufWriter::with_capacity(PIPE_BYTES, meter.count(SyncIoBridge::new(writer)));
        let root = self.root.clone();
        let paths: Vec<PathBuf> = changed.iter().map(|file| file.path.clone()).collect();
        let writing = blocking(move || write_upload(out, &root, &paths, &removed));

        let request = self.client.post(CODE_PATH).query("source", &self.key).query("base", &last.name);
        let storing = request.stream(reader_body(reader), "application/octet-stream").read::<CodeSnapshot>();
        let storing = async { Ok(storing.await?) };
        let writing = async {
            match writing.await {
                // The daemon's answer says why it has stopped reading.
                Ok(()) | Err(CodeError::Send(_)) => Ok(()),
                Err(error) => Err(Failure::from_error(&error)),
            }
        };

        let ((), snapshot) = meter.show_during(async { tokio::try_join!(biased; writing, storing) }).await?;
        Ok((snapshot, uploaded))
    }
}

fn check_size(files: &[LocalFile], max_bytes: u64) -> Result<(), Failure> {
    let size: u64 = files.iter().map(|file| file.size).sum();
    if size <= max_bytes {
        return Ok(());
    }

    let largest = files::largest(files, LARGEST_SHOWN).into_iter();
    let largest: Vec<_> = largest.map(|(name, size)| format!("{name} ({})", format_bytes_binary(size))).collect();
    let size = format_bytes_binary(size);
    let limit = format_bytes_binary(max_bytes);

    Err(Failure::new(format!("it has {size}, but your send_size is {limit}"))
        .hint(format!("the largest entries: {}", largest.join(", ")))
        .hint("list data sets and checkpoints in .hoistignore and mount them, or ask an admin to raise send_size"))
}

/// Returns the files that the last snapshot lacks, and the stamps of those that only it has.
fn compare<'a>(files: &'a [LocalFile], stamps: &[Stamp]) -> (Vec<&'a LocalFile>, Vec<Stamp>) {
    let mut is_kept = vec![false; stamps.len()];
    let mut changed = Vec::new();
    for file in files {
        match stamps.binary_search(&file.stamp) {
            Ok(position) => is_kept[position] = true,
            Err(_) => changed.push(file),
        }
    }

    let removed = stamps.iter().zip(is_kept).filter(|(_, is_kept)| !is_kept);
    (changed, removed.map(|(stamp, _)| *stamp).collect())
}

fn write_upload(out: impl Write, root: &Path, paths: &[PathBuf], removed: &[Stamp]) -> Result<(), CodeError> {
    let mut upload = Upload::begin(out, removed)?;
    for path in paths {
        upload.add(root, path)?;
    }
    upload.finish().map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flag_has_a_directory_and_an_optional_target() {
        assert_eq!(SendFlag::parse("src").unwrap(), SendFlag { directory: "src", target: "/code" });
        assert_eq!(SendFlag::parse("a:b:/app").unwrap(), SendFlag { directory: "a:b", target: "/app" });

        for wrong in ["", ":/code", ".:code", ".:", ".:/code:ro"] {
            assert!(SendFlag::parse(wrong).is_err(), "{wrong:?}");
        }
    }
}
