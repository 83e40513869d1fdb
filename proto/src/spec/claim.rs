//! Claims: who has written data where.
//!
//! A node records a claim when it starts a task's container, keeps it on its disk, and reports it to the managers.
//! Placement, starts and deletions all ask the claims, so no feature has an idea of its own of what data is.

use std::{collections::BTreeMap, fmt, path::Path};

use serde::{Deserialize, Serialize};

use super::{Mount, MountKind, RecordMeta, ServiceSpec, Task, VolumePolicy};
use crate::{
    id::{ClaimId, ContainerId, NodeId, ServiceId},
    label,
};

/// How many sources that a slot no longer mounts are remembered for a rollback.
const MAX_EARLIER_DATA: usize = 16;
/// The digits of an anonymous volume's name that messages show.
const SHORT_NAME_LENGTH: usize = 12;

/// Every machine has these directories, and their content belongs to the machine.
const SYSTEM_TREES: [&str; 13] = [
    "/boot",
    "/dev",
    "/etc/ssl",
    "/lib",
    "/proc",
    "/run",
    "/sys",
    "/usr/bin",
    "/usr/lib",
    "/usr/sbin",
    "/usr/share/zoneinfo",
    "/var/lock",
    "/var/run",
];
/// The same, but what is below them may be a service's own.
const SYSTEM_PATHS: [&str; 13] = [
    "/",
    "/etc",
    "/etc/group",
    "/etc/hosts",
    "/etc/localtime",
    "/etc/machine-id",
    "/etc/os-release",
    "/etc/passwd",
    "/etc/resolv.conf",
    "/etc/timezone",
    "/tmp",
    "/tmp/.X11-unix",
    "/var/log",
];
/// Desktops mount removable disks here.
const REMOVABLE_DISKS: &str = "/run/media";
/// File systems on a device that several machines can mount at once.
const CLUSTER_FILE_SYSTEMS: [&str; 2] = ["gfs2", "ocfs2"];

/// A slot of a service. The name identifies the service, because it is the same after `down` and `up`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClaimOwner {
    pub service_name: String,
    /// 0 for a global service, which has one owner on each node.
    pub slot: u32,
}

impl ClaimOwner {
    pub fn of(task: &Task) -> Self {
        Self { service_name: task.service_name.to_string(), slot: task.slot }
    }
}

impl fmt::Display for ClaimOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.service_name, self.slot)
    }
}

/// What an owner has written on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    pub owner: ClaimOwner,
    /// The service that wrote last. The claim protects its volumes from deletion only while this service exists.
    pub service: ServiceId,
    pub project: Option<String>,
    /// What its last container could write to.
    pub data: Vec<WrittenData>,
    /// What containers before that could write to, the latest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier: Vec<WrittenData>,
    /// A restore makes this higher than in the owner's claims on all other nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generation: Option<u64>,
}

impl Claim {
    /// Returns a claim without data for the container with these labels; `None` unless it belongs to a service. Jobs
    /// claim nothing: they do not come back for their data.
    pub fn of_container(labels: &BTreeMap<String, String>) -> Option<Self> {
        if labels.contains_key(label::JOB) {
            return None;
        }

        let (service_name, slot) = labels.get(label::TASK_NAME)?.rsplit_once('.')?;
        Some(Self {
            owner: ClaimOwner { service_name: service_name.to_owned(), slot: slot.parse().ok()? },
            service: labels.get(label::TASK_SERVICE)?.parse().ok()?,
            project: labels.get(label::PROJECT).cloned(),
            data: Vec::new(),
            earlier: Vec::new(),
            generation: None,
        })
    }

    /// Returns this claim as the successor of the owner's last one, whose other sources it remembers.
    #[must_use]
    pub fn after(mut self, last: &Self) -> Self {
        let others = last.all_data().filter(|old| !self.data.iter().any(|new| new.replaces(old)));
        self.earlier = others.take(MAX_EARLIER_DATA).cloned().collect();
        self.generation = last.generation;
        self
    }

    pub fn all_data(&self) -> impl Iterator<Item = &WrittenData> {
        self.data.iter().chain(&self.earlier)
    }

    pub fn retain(&mut self, mut keep: impl FnMut(&WrittenData) -> bool) {
        self.data.retain(&mut keep);
        self.earlier.retain(keep);
    }

    pub fn is_empty(&self) -> bool {
        self.data.is_empty() && self.earlier.is_empty()
    }
}

/// A path on a shared file system to which a task's slot has written from another node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedPath {
    pub path: String,
    /// Not after `down`, when deleting a directory is the usual way to start afresh.
    pub must_exist: bool,
}

/// What the next container of a slot is going to mount.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PlannedMounts {
    /// Its owner, as a claim without data.
    pub claimant: Claim,
    pub mounts: Vec<Mount>,
}

/// A running container of a service that can write where another one does.
#[derive(Debug, Clone)]
pub struct OtherWriter {
    pub id: ContainerId,
    pub name: String,
    /// Its owner, as a claim without data.
    pub claimant: Claim,
}

/// A source that a container could write to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrittenData {
    pub kind: DataKind,
    /// The name of a volume, or a path or device of the host.
    pub source: String,
    /// The path in the container.
    pub target: String,
    /// Whether it is on a file system that other nodes can mount too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_shared: bool,
}

impl WrittenData {
    /// Returns a named volume of one node, wherever containers mount it.
    pub fn named_volume(name: &str) -> Self {
        Self { kind: DataKind::Volume, source: name.to_owned(), target: String::new(), is_shared: false }
    }

    /// Returns whether this takes the place of other data. Only its target identifies an anonymous volume.
    pub fn replaces(&self, other: &Self) -> bool {
        match (self.kind, other.kind) {
            (DataKind::AnonymousVolume, DataKind::AnonymousVolume) => self.is_at(&other.target),
            _ => self.source == other.source,
        }
    }

    pub fn is_at(&self, target: &str) -> bool {
        Path::new(&self.target) == Path::new(target)
    }

    /// Returns the source as users see and type it.
    pub fn short_source(&self) -> &str {
        match self.kind {
            DataKind::AnonymousVolume => self.source.get(..SHORT_NAME_LENGTH).unwrap_or(&self.source),
            _ => &self.source,
        }
    }

    pub fn is_named(&self, name: &str) -> bool {
        self.short_source() == name || Path::new(&self.source) == Path::new(name)
    }
}

impl fmt::Display for WrittenData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.short_source())?;
        match self.kind {
            DataKind::AnonymousVolume => write!(f, " at {}", self.target),
            _ => Ok(()),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DataKind {
    Volume,
    /// This includes the volume for an image's `VOLUME`.
    AnonymousVolume,
    Directory,
    File,
    /// A device of the node with a file system, which a volume's options mount.
    Disk,
}

impl DataKind {
    pub fn is_volume(self) -> bool {
        matches!(self, Self::Volume | Self::AnonymousVolume)
    }
}

impl fmt::Display for DataKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Volume => "volume",
            Self::AnonymousVolume => "anonymous volume",
            Self::Directory => "directory",
            Self::File => "file",
            Self::Disk => "disk",
        })
    }
}

/// Which part of what a service writes counts as its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClaimScope {
    Everything,
    /// Swarm's behaviour, for `service create` and `stack deploy`.
    NamedVolumes,
    Nothing,
}

impl ClaimScope {
    pub fn of_service(spec: &ServiceSpec) -> Self {
        let unlabelled = Self::unlabelled(spec.compose.is_some() && !spec.task.is_stack());
        Self::of_labels(&spec.labels).unwrap_or(unlabelled)
    }

    /// Returns the scope that the task's service had when the task was created.
    pub fn of_task(task: &Task) -> Self {
        task.spec.claim_scope.unwrap_or(Self::unlabelled(task.project.is_some() && !task.spec.is_stack()))
    }

    /// Returns the scope that a service's labels choose, if they do.
    pub fn of_labels(labels: &BTreeMap<String, String>) -> Option<Self> {
        labels.get(VolumePolicy::VOLUMES_LABEL)?;
        match VolumePolicy::of_labels(labels).ok()? {
            VolumePolicy::Stay => Some(Self::Everything),
            VolumePolicy::Anywhere => Some(Self::Nothing),
        }
    }

    pub fn unlabelled(is_compose: bool) -> Self {
        if is_compose { Self::Everything } else { Self::NamedVolumes }
    }

    pub fn covers(self, data: &WrittenData) -> bool {
        match self {
            Self::Everything => true,
            Self::NamedVolumes => data.kind == DataKind::Volume,
            Self::Nothing => false,
        }
    }
}

/// The services whose claims protect volumes from deletion.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClaimHolders {
    /// No manager has said which services exist, so every claim counts.
    #[default]
    Unknown,
    Services(BTreeMap<ServiceId, ClaimScope>),
}

impl ClaimHolders {
    /// For an order that names the data, and so overrules its claims.
    pub fn none() -> Self {
        Self::Services(BTreeMap::new())
    }

    pub fn holds(&self, claim: &Claim, data: &WrittenData) -> bool {
        match self {
            Self::Unknown => true,
            Self::Services(services) => services.get(&claim.service).is_some_and(|scope| scope.covers(data)),
        }
    }
}

/// The managers' copy of a node's claim. Where the two differ, the node is right.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterClaim {
    pub id: ClaimId,
    pub meta: RecordMeta,
    /// The owner as text, under which the record is found.
    pub name: String,
    /// The claim stays when this node is removed.
    pub node: NodeId,
    pub node_name: String,
    pub standing: ClaimStanding,
    pub claim: Claim,
}

/// Which of an owner's claims counts, if it has written on several nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClaimStanding {
    Current,
    /// The owner has since run on another node.
    LeftBehind,
    /// The node lacks these anonymous volumes, and no other has reported them: the records are older than a move.
    Vanished,
}

/// The changes of a node's claims, for the managers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClaimReport {
    /// Set once in a session: the node has no claims of other owners.
    pub all_owners: Option<Vec<ClaimOwner>>,
    pub changed: Vec<Claim>,
    pub ended: Vec<ClaimOwner>,
}

impl Mount {
    /// Returns the volume's name or the host's path, unless the definition alone shows that no data is written there.
    pub fn written_source(&self) -> Option<&str> {
        let source = self.source.as_deref().filter(|source| !self.read_only && !source.is_empty())?;
        match self.kind {
            MountKind::Volume => Some(source),
            MountKind::Bind if !is_system_path(Path::new(source)) => Some(source),
            _ => None,
        }
    }

    /// Returns whether both mounts can write to the same files.
    pub fn writes_same_data(&self, other: &Self) -> bool {
        let Some((one, other)) = self.written_source().zip(other.written_source()) else { return false };
        Path::new(one).starts_with(other) || Path::new(other).starts_with(one)
    }
}

/// Returns whether a path of the host belongs to the machine, and so is no service's data.
pub fn is_system_path(path: &Path) -> bool {
    let is_in_system_tree = SYSTEM_TREES.iter().any(|tree| path.starts_with(tree));
    is_in_system_tree && !path.starts_with(REMOVABLE_DISKS)
        || SYSTEM_PATHS.iter().any(|system| path == Path::new(system))
}

/// Returns the host's directory that a volume with these driver options mounts, if it is such a volume.
pub fn bound_directory(options: &BTreeMap<String, String>) -> Option<&str> {
    let is_bind = options.get("o")?.split(',').any(|option| matches!(option, "bind" | "rbind"));
    options.get("device").map(String::as_str).filter(|_| is_bind)
}

/// Returns the node's own disk that a volume with these driver options mounts, if it is such a volume.
pub fn mounted_disk(options: &BTreeMap<String, String>) -> Option<&str> {
    let file_system = options.get("type")?.as_str();
    let device = options.get("device")?.as_str();

    let is_local = device.starts_with("/dev/") || file_system == "zfs";
    (is_local && !CLUSTER_FILE_SYSTEMS.contains(&file_system)).then_some(device)
}

impl ClusterClaim {
    /// Returns whether its owner runs elsewhere now, and has left an anonymous volume on this claim's node.
    pub fn has_left_anonymous_volume(&self) -> bool {
        self.standing == ClaimStanding::LeftBehind
            && self.claim.all_data().any(|data| data.kind == DataKind::AnonymousVolume)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn data(kind: DataKind, source: &str, target: &str) -> WrittenData {
        WrittenData { kind, source: source.into(), target: target.into(), is_shared: false }
    }

    fn claim(data: Vec<WrittenData>) -> Claim {
        let owner = ClaimOwner { service_name: "db".into(), slot: 1 };
        Claim { owner, service: ServiceId::random(), project: None, data, earlier: Vec::new(), generation: None }
    }

    #[test]
    fn a_claim_remembers_what_its_owner_no_longer_mounts() {
        let old_directory = data(DataKind::Directory, "/srv/old", "/data");
        let first = claim(vec![old_directory.clone(), data(DataKind::AnonymousVolume, "one", "/cache")]);
        let new =
            vec![data(DataKind::Directory, "/srv/new", "/data"), data(DataKind::AnonymousVolume, "two", "/cache/")];

        assert_eq!(claim(new).after(&first).earlier, [old_directory]);
    }

    #[test]
    fn paths_of_the_machine_are_not_data() {
        for path in ["/", "/var/run/docker.sock", "/etc/localtime", "/dev/shm/x", "/tmp/", "/lib/modules"] {
            assert!(is_system_path(Path::new(path)), "{path}");
        }
        for path in ["/srv/db", "/etc/shop", "/tmp/shop", "/run/media/ann/disk", "/library", "/var/log/shop"] {
            assert!(!is_system_path(Path::new(path)), "{path}");
        }
    }
}
