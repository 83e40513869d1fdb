//! Runs users' commands in containers: that of a dump, and that of a drill.

use hoist_engine::{AttachOptions, Container, Engine, ExecSpec, StreamKind};
use hoist_proto::{label, spec::Claim};
use hoist_volume::StagingDirectory;
use tokio::io::{AsyncWrite, AsyncWriteExt};

use crate::{BackupError, session::Progress, writers::running_users};

/// The name of the file with a dump's output.
const DUMP_FILE: &str = "dump";
const MAX_TAIL_BYTES: usize = 2000;

/// Runs `$1` so that it fails if any command of a pipeline does. Debian's `sh` has long lacked that option.
const WITH_PIPEFAIL: &str = r#"
if (set -o pipefail) 2>/dev/null; then exec /bin/sh -o pipefail -ec "$1"; fi
case $1 in *"|"*) if command -v bash >/dev/null; then exec bash --posix -o pipefail -ec "$1"; fi ;; esac
exec /bin/sh -ec "$1""#;

/// What gzip, bzip2, xz, zstd and lz4 make of no input: how it begins, and its length.
const EMPTY_ARCHIVES: [(&[u8], usize); 5] =
    [(b"\x1f\x8b", 20), (b"BZh", 14), (b"\xfd7zXZ", 32), (b"\x28\xb5\x2f\xfd", 13), (b"\x04\x22\x4d\x18", 15)];

/// The end of a stream.
#[derive(Debug, Default)]
pub(crate) struct Tail(Vec<u8>);

impl Tail {
    pub(crate) fn add(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
        self.0.drain(..self.0.len().saturating_sub(MAX_TAIL_BYTES));
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.0).trim().to_owned()
    }
}

#[derive(Debug, Default)]
pub(crate) struct CommandResult {
    pub(crate) code: i32,
    pub(crate) output: Tail,
    pub(crate) errors: Tail,
}

/// Kills a command that still runs when this is dropped, since it may hold locks of a database.
struct RunningCommand {
    engine: Engine,
    id: String,
}

impl Drop for RunningCommand {
    fn drop(&mut self) {
        let engine = self.engine.clone();
        let id = std::mem::take(&mut self.id);
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            // This fails if it has exited.
            runtime.spawn(async move { engine.exec_kill(&id, "KILL").await });
        }
    }
}

pub(crate) async fn run_command(
    engine: &Engine,
    container: &str,
    command: &str,
    mut output: impl AsyncWrite + Unpin,
    progress: &Progress,
) -> Result<CommandResult, BackupError> {
    let spec = ExecSpec {
        command: ["/bin/sh", "-c", WITH_PIPEFAIL, "sh", command].map(str::to_owned).into(),
        attach: AttachOptions { stdin: false, stdout: true, stderr: true },
        is_contained: true,
        ..ExecSpec::default()
    };
    let running = RunningCommand { engine: engine.clone(), id: engine.exec_create(container, spec).await?.to_string() };
    let mut streams = engine.exec_start(&running.id, None).await?;

    let mut result = CommandResult::default();
    while let Some(chunk) = streams.output.next().await? {
        if chunk.stream == StreamKind::Stdout {
            output.write_all(&chunk.data).await?;
            result.output.add(&chunk.data);
            progress.note_activity();
        } else {
            result.errors.add(&chunk.data);
        }
    }

    output.flush().await?;
    result.code = engine.exec_wait(&running.id).await?;
    Ok(result)
}

/// `service` is its name in the file or in the cluster.
fn belongs_to(container: &Container, service: &str) -> bool {
    let labels = &container.spec.labels;
    labels.get(label::SERVICE).is_some_and(|own| own == service)
        || Claim::of_container(labels).is_some_and(|claim| claim.owner.service_name == service)
}

/// Returns a directory with the output of a command in the container of a service that mounts `source`.
pub(crate) async fn dump(
    engine: &Engine,
    source: &str,
    service: &str,
    command: &str,
    progress: &Progress,
) -> Result<StagingDirectory, BackupError> {
    let mut users = running_users(engine, source).await?;
    users.retain(|container| belongs_to(container, service));
    // One of `compose run` has the service's name too, but not its server.
    users.sort_by_key(|container| container.spec.labels.contains_key(label::TASK));
    let container =
        users.pop().ok_or_else(|| BackupError::NothingToDump { service: service.into(), data: source.into() })?;

    let staging = engine.volumes().staging()?;
    fs_err::tokio::create_dir(staging.data()).await?;
    let file = fs_err::tokio::File::create(staging.data().join(DUMP_FILE)).await?;

    progress.show("Dumping", 0, 0);
    let CommandResult { code, output, errors } =
        run_command(engine, container.id.as_str(), command, file, progress).await?;
    match code {
        0 if is_empty(&output.0) => Err(BackupError::EmptyDump { errors: errors.text() }),
        0 => Ok(staging),
        code => Err(BackupError::DumpFailed { code, errors: errors.text() }),
    }
}

fn is_empty(output: &[u8]) -> bool {
    output.is_empty()
        || EMPTY_ARCHIVES.iter().any(|(magic, length)| output.starts_with(magic) && output.len() <= *length)
}
