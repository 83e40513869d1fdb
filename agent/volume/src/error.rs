//! Errors of volume operations.

use std::io;

use hoist_proto::spec::WrittenData;

use crate::Absence;

/// A volume operation that failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// No volume has this name.
    #[error("no such volume: {0}")]
    NotFound(String),
    /// A volume with this name exists and has different settings.
    #[error("volume {0} already exists with different settings")]
    Exists(String),
    /// The volume is in use by containers.
    #[error("volume is in use: {name} by container {}", users.join(", "))]
    InUse {
        /// The volume's name.
        name: String,
        /// Short ids of the containers.
        users: Vec<String>,
    },
    /// A service that exists has written to the volume.
    #[error("volume is in use: {name} has the data of service {service}")]
    Claimed {
        /// The volume's name.
        name: String,
        /// The service's name.
        service: String,
    },
    /// What a service has written is not there, and nothing empty may take its place.
    #[error(
        "{data}, to which service {service} has written, {absence}: mount its disk, restore a backup, or {} with \
         \"hoist volume forget {}\"",
        absence.way_on(),
        data.short_source()
    )]
    Missing {
        /// What is claimed.
        data: Box<WrittenData>,
        /// The service's name.
        service: String,
        /// What was found instead.
        absence: Absence,
    },
    /// The trash has no such volume.
    #[error("no such deleted volume: {0}; \"hoist volume ls --deleted\" lists them")]
    NotDeleted(String),
    /// A deleted volume cannot get its name back.
    #[error("volume {0} exists; add --replace to exchange their files, or give the deleted one another name with --as")]
    NameTaken(String),
    /// A deleted anonymous volume would take the place of its successor.
    #[error("service {service} has had a new volume at {target} since; give the deleted one a name with --as")]
    Superseded {
        /// The service's name.
        service: String,
        /// The path in the container.
        target: String,
    },
    /// The driver does not exist. Docker's clients recognise the error by its first words.
    #[error("error looking up volume plugin {0}: plugin {0:?} not found: the only driver is \"local\"")]
    NoDriver(String),
    /// A name, option or path is not valid.
    #[error("{0}")]
    Invalid(String),
    /// The volume's file system could not be mounted.
    #[error("volume {name}: cannot mount {device} ({kind})")]
    Mount {
        /// The volume's name.
        name: String,
        /// The device to mount.
        device: String,
        /// The type of the file system.
        kind: String,
        /// The kernel's error.
        #[source]
        source: io::Error,
    },
    /// A copy would overwrite the volume's data.
    #[error("volume {0} already exists and is not empty; remove it with \"hoist volume rm {0}\" to replace it")]
    NotEmpty(String),
    /// The volume is being moved, or has been.
    #[error("volume {name} is being moved to another node; if no cluster will finish that, remove {} to use this copy", marker.display())]
    Sealed {
        /// The volume.
        name: String,
        /// The file that says so.
        marker: std::path::PathBuf,
    },
    /// A step of a move does not find what the one before it has left.
    #[error("the move was given up, or the daemon was restarted")]
    MoveLost,
    /// Some of the data of a restore is in place, and some is not.
    #[error(
        "the restore of {name} is not complete; if it has failed, restart the daemon to complete it, or first remove {} \
         to use the files as they are",
        journal.display()
    )]
    Restoring {
        /// The volume or the path.
        name: String,
        /// The file that says so.
        journal: std::path::PathBuf,
    },
    /// A copy does not fit on the disk.
    #[error("volume {name} needs {needed}, but only {available} is free in the data root")]
    NoSpace {
        /// The volume.
        name: String,
        /// Its size, with a unit.
        needed: String,
        /// The free space, with a unit.
        available: String,
    },
    /// A copy failed.
    #[error(transparent)]
    Copy(#[from] crate::CopyError),
    /// A file operation failed; the error names the path.
    #[error(transparent)]
    Io(#[from] io::Error),
}
