//! Why a node could not take a step.

use std::{io, time::Duration};

use hoist_engine::EngineError;
use hoist_toolbox::unit::format_duration;

#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("restic is not installed on this node; install it, for example with: apt-get install restic")]
    NotInstalled,
    #[error(
        "invalid target {0:?}: expected an absolute path, ssh://USER@HOST/PATH, s3://HOST/BUCKET or s3+http://HOST/BUCKET"
    )]
    Address(String),
    #[error("restic {command} has failed: {why}")]
    Restic { command: String, why: String },
    #[error("the target has not answered for {}", format_duration(*.0))]
    SilentTarget(Duration),
    #[error("the daemon was restarted, or has given the work up; it has changed no data, so try again")]
    SessionLost,
    #[error("cannot freeze its containers, which mode: stop and mode: live do not need")]
    Freeze(#[source] EngineError),
    #[error("a container was started while its data was being copied; try again")]
    StartedMeanwhile,
    #[error(
        "a file was changed during the backup and has kept its size and its time; try again, which reads all files"
    )]
    ChangedUnnoticed,
    #[error(
        "restic has taken {taken} files from the last backup instead of {expected}; try again, which reads all files"
    )]
    ParentNotUsed { taken: u64, expected: u64 },
    #[error("container {container} has {data} mounted, and belongs to no service; stop it first")]
    NotStoppable { container: String, data: String },
    #[error("{0} is in use; stop its services first, add --restart, or restore it under another name with --as")]
    InUse(String),
    #[error("{data} is in use by container {container}, which --restart does not stop; stop that container first")]
    OtherUser { data: String, container: String },
    #[error("no container of service {service} is running with {data}")]
    NothingToDump { service: String, data: String },
    #[error("the dump command has exited with {code}: {errors}")]
    DumpFailed { code: i32, errors: String },
    #[error("the dump command has printed nothing, or an empty archive: {errors}")]
    EmptyDump { errors: String },
    #[error(
        "cannot read backup {id:.8}: {why}; choose another one from \"hoist backup ls\", or keep the files that can be read \
         with --salvage --as NAME"
    )]
    Unreadable { id: String, why: String },
    #[error("the service has no health check, so its drill needs a command: --command, or drill.command in its policy")]
    NothingToCheck,
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error(transparent)]
    Volume(#[from] hoist_volume::Error),
    #[error(transparent)]
    Copy(#[from] hoist_volume::CopyError),
    #[error(transparent)]
    Io(#[from] io::Error),
}
