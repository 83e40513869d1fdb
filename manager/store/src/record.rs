//! The records that the tables hold.

use std::{fmt, hash::Hash, sync::Arc};

use hoist_proto::{
    id::{
        AttachmentId, BackupJobId, BackupReportId, CertificateId, ClaimId, ClusterId, ConfigId, JobId, ManifestId,
        NetworkId, NodeId, RevisionId, SecretId, ServiceId, TaskId, TokenId, VolumeId,
    },
    spec::{
        Access, Attachment, Automation, BackupJob, BackupReport, Certificate, Cluster, ClusterClaim, ClusterNetwork,
        ClusterVolume, Config, Job, Node, PushedManifest, Queue, RecordMeta, Revision, Secret, Service,
        ServiceLifecycle, Task, Token,
    },
};
use serde::{
    Deserialize, Deserializer, Serialize,
    de::{Error as _, MapAccess, Visitor},
};

use crate::{ArchivedAttempt, JobIndex, Table, Tables};

/// A kind of record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RecordKind {
    Cluster,
    Node,
    Service,
    Task,
    Network,
    Volume,
    Secret,
    Config,
    Job,
    Queue,
    Attachment,
    Revision,
    Automation,
    Certificate,
    Claim,
    BackupJob,
    BackupReport,
    Access,
    Token,
    Manifest,
    ArchivedAttempt,
}

impl fmt::Display for RecordKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Cluster => "cluster",
            Self::Node => "node",
            Self::Service => "service",
            Self::Task => "task",
            Self::Network => "network",
            Self::Volume => "volume",
            Self::Secret => "secret",
            Self::Config => "config",
            Self::Job => "job",
            Self::Queue => "queue",
            Self::Attachment => "attachment",
            Self::Revision => "revision",
            Self::Automation => "automation",
            Self::Certificate => "certificate",
            Self::Claim => "claim",
            Self::BackupJob => "backup-job",
            Self::BackupReport => "backup-report",
            Self::Access => "access",
            Self::Token => "token",
            Self::Manifest => "manifest",
            Self::ArchivedAttempt => "archived-attempt",
        })
    }
}

/// The keys by which records are found, besides their id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RecordIndex {
    Name,
    Project,
    Service,
    Node,
    /// The network on which a record was given addresses.
    Network,
    /// The node of a task that has not ended.
    ActiveOn,
    /// The name of a service that a service depends on.
    Dependency,
    /// A volume or a path of the host that is claimed, or a blob of a manifest.
    Source,
    /// One of the [`subset`]s of a table.
    Subset,
}

impl RecordIndex {
    pub(crate) const COUNT: usize = Self::Subset as usize + 1;
}

/// The records that loops look for after most writes. Finished jobs stay in their table for days, so searching all of it
/// would take longer with every job that has ever run.
pub(crate) mod subset {
    pub(crate) const OPEN_JOBS: &str = "open";
    pub(crate) const OPEN_REPLICA_JOBS: &str = "open replicas";
    pub(crate) const REMOVED_SERVICES: &str = "removed";
    pub(crate) const QUEUED_SERVICES: &str = "queued";
}

/// What a table knows about its records beyond their keys.
pub trait DerivedIndex<T>: Clone + Default + fmt::Debug + Send + Sync {
    fn update(&mut self, before: Option<&T>, now: Option<&Arc<T>>);
}

impl<T> DerivedIndex<T> for () {
    fn update(&mut self, _before: Option<&T>, _now: Option<&Arc<T>>) {}
}

/// A type that the store keeps a table of.
pub trait Record: Clone + fmt::Debug + Send + Sync + Sized + 'static {
    type Id: Clone + Ord + Hash + fmt::Debug + fmt::Display + Send + Sync + 'static;
    type Derived: DerivedIndex<Self>;
    const KIND: RecordKind;
    /// Whether the names of records of this kind must be unique.
    const UNIQUE_NAME: bool;

    fn id(&self) -> &Self::Id;
    fn meta(&self) -> &RecordMeta;
    fn meta_mut(&mut self) -> &mut RecordMeta;
    /// Returns the keys under which the record is found.
    fn keys(&self) -> Vec<(RecordIndex, &str)>;
    /// Converts the record to an [`AnyRecord`].
    fn wrap(this: Arc<Self>) -> AnyRecord;
    /// Returns the record from an object, if it is of this kind.
    fn unwrap(object: &AnyRecord) -> Option<&Arc<Self>>;
    fn table(tables: &Tables) -> &Table<Self>;
    fn table_mut(tables: &mut Tables) -> &mut Table<Self>;
}

macro_rules! type_or_unit {
    () => {
        ()
    };
    ($type:ty) => {
        $type
    };
}

macro_rules! records {
    ($($variant:ident($type:ty, $id:ty, $field:ident, unique: $unique:literal, $(derived: $derived:ty,)? |$this:ident| $keys:expr)),* $(,)?) => {
        /// A record of any kind.
        #[derive(Debug, Clone, Serialize)]
        #[serde(tag = "kind", content = "record", rename_all = "lowercase")]
        pub enum AnyRecord {
            $($variant(Arc<$type>),)*
        }

        impl AnyRecord {
            pub fn kind(&self) -> RecordKind {
                match self { $(Self::$variant(_) => RecordKind::$variant,)* }
            }

            /// Returns the id as text.
            pub fn id(&self) -> &str {
                match self { $(Self::$variant(record) => record.id.as_str(),)* }
            }
        }

        impl ObjectVisitor {
            fn record<'de, A: MapAccess<'de>>(kind: RecordKind, map: &mut A) -> Result<AnyRecord, A::Error> {
                Ok(match kind { $(RecordKind::$variant => AnyRecord::$variant(map.next_value()?),)* })
            }
        }

        $(impl Record for $type {
            type Id = $id;
            type Derived = type_or_unit!($($derived)?);
            const KIND: RecordKind = RecordKind::$variant;
            const UNIQUE_NAME: bool = $unique;
            fn id(&self) -> &$id { &self.id }
            fn meta(&self) -> &RecordMeta { &self.meta }
            fn meta_mut(&mut self) -> &mut RecordMeta { &mut self.meta }
            fn keys(&self) -> Vec<(RecordIndex, &str)> { let $this = self; $keys }
            fn wrap(this: Arc<Self>) -> AnyRecord { AnyRecord::$variant(this) }
            fn unwrap(object: &AnyRecord) -> Option<&Arc<Self>> {
                match object { AnyRecord::$variant(record) => Some(record), _ => None }
            }
            fn table(tables: &Tables) -> &Table<Self> { &tables.$field }
            fn table_mut(tables: &mut Tables) -> &mut Table<Self> { &mut tables.$field }
        })*
    };
}

#[derive(Deserialize)]
#[serde(field_identifier, rename_all = "lowercase")]
enum AnyRecordField {
    Kind,
    Record,
}

/// Reads the kind first and then the record, which is the order in which they are written. The derived code would accept
/// both orders, and would need a second copy of everything that reads a record.
struct ObjectVisitor;

impl<'de> Visitor<'de> for ObjectVisitor {
    type Value = AnyRecord;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a record after its kind")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<AnyRecord, A::Error> {
        let Some((AnyRecordField::Kind, kind)) = map.next_entry()? else { return Err(A::Error::missing_field("kind")) };
        let Some(AnyRecordField::Record) = map.next_key()? else { return Err(A::Error::missing_field("record")) };
        Self::record(kind, &mut map)
    }
}

impl<'de> Deserialize<'de> for AnyRecord {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_struct("Object", &["kind", "record"], ObjectVisitor)
    }
}

fn named<'a>(name: &'a str, project: Option<&'a str>) -> Vec<(RecordIndex, &'a str)> {
    let mut keys = vec![(RecordIndex::Name, name)];
    keys.extend(project.map(|project| (RecordIndex::Project, project)));
    keys
}

records! {
    Cluster(Cluster, ClusterId, clusters, unique: true, |this| named(&this.name, None)),
    Node(Node, NodeId, nodes, unique: false, |this| named(&this.description.hostname, None)),
    Service(Service, ServiceId, services, unique: true,
        |this| {
            let mut keys = named(&this.spec.name, this.spec.compose.as_ref().map(|origin| origin.project.as_str()));
            keys.extend(this.virtual_ips.iter().map(|given| (RecordIndex::Network, given.network.as_str())));
            keys.extend(this.mesh.iter().map(|mesh| (RecordIndex::Network, mesh.network.as_str())));
            keys.extend(this.spec.depends_on.iter().map(|needed| (RecordIndex::Dependency, needed.service.as_str())));
            let is_removed = this.spec.lifecycle == ServiceLifecycle::Removed;
            keys.extend(is_removed.then_some((RecordIndex::Subset, subset::REMOVED_SERVICES)));
            keys.extend(this.is_in_queue().then_some((RecordIndex::Subset, subset::QUEUED_SERVICES)));
            keys
        }),
    Task(Task, TaskId, tasks, unique: false, |this| {
        let mut keys = vec![(RecordIndex::Service, this.service.as_str())];
        keys.extend(this.node.as_ref().map(|node| (RecordIndex::Node, node.as_str())));
        let active_on = this.node.as_ref().filter(|_| !this.status.state.is_final());
        keys.extend(active_on.map(|node| (RecordIndex::ActiveOn, node.as_str())));
        keys.extend(this.project.as_deref().map(|project| (RecordIndex::Project, project)));
        keys.extend(this.addresses.iter().map(|given| (RecordIndex::Network, given.network.as_str())));
        keys
    }),
    Network(ClusterNetwork, NetworkId, networks, unique: true,
        |this| named(&this.spec.name, this.project.as_deref())),
    Volume(ClusterVolume, VolumeId, volumes, unique: true,
        |this| named(&this.spec.name, this.project.as_deref())),
    Secret(Secret, SecretId, secrets, unique: true, |this| named(&this.name, None)),
    Config(Config, ConfigId, configs, unique: true, |this| named(&this.name, None)),
    Job(Job, JobId, jobs, unique: false, derived: JobIndex, |this| {
        let mut keys = named(&this.spec.name, None);
        if !this.status.state.is_final() {
            keys.push((RecordIndex::Subset, subset::OPEN_JOBS));
            keys.extend(this.spec.replica.is_some().then_some((RecordIndex::Subset, subset::OPEN_REPLICA_JOBS)));
        }
        keys
    }),
    Queue(Queue, ClusterId, queues, unique: false, |_this| Vec::new()),
    Attachment(Attachment, AttachmentId, attachments, unique: false,
        |this| vec![(RecordIndex::Network, this.network.as_str()), (RecordIndex::Node, this.node.as_str())]),
    Revision(Revision, RevisionId, revisions, unique: false, |this| vec![(RecordIndex::Project, this.project.as_str())]),
    Automation(Automation, ClusterId, automations, unique: false, |_this| Vec::new()),
    Certificate(Certificate, CertificateId, certificates, unique: true, |this| vec![(RecordIndex::Name, this.host.as_str())]),
    BackupJob(BackupJob, BackupJobId, backup_jobs, unique: false,
        |this| (!this.phase.is_final()).then_some((RecordIndex::Subset, subset::OPEN_JOBS)).into_iter().collect()),
    BackupReport(BackupReport, BackupReportId, backup_reports, unique: true, |this| named(&this.name, None)),
    Access(Access, ClusterId, accesses, unique: false, |_this| Vec::new()),
    Token(Token, TokenId, tokens, unique: false, |this| named(&this.user, None)),
    Manifest(PushedManifest, ManifestId, manifests, unique: false, |this| {
        let mut keys = named(&this.repository, None);
        keys.extend(this.blobs.keys().map(|digest| (RecordIndex::Source, digest.as_str())));
        keys
    }),
    ArchivedAttempt(ArchivedAttempt, ServiceId, archived_attempts, unique: false, |this| {
        let nodes = this.tasks.iter().filter_map(|task| task.node.as_ref());
        nodes.map(|node| (RecordIndex::Node, node.as_str())).collect()
    }),
    Claim(ClusterClaim, ClaimId, claims, unique: false, |this| {
        let mut keys = named(&this.name, this.claim.project.as_deref());
        keys.push((RecordIndex::Service, this.claim.owner.service_name.as_str()));
        keys.push((RecordIndex::Node, this.node.as_str()));
        keys.extend(this.claim.all_data().map(|data| (RecordIndex::Source, data.source.as_str())));
        keys
    }),
}
