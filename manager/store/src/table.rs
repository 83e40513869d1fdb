//! One table for each kind, and the ways to find a record in it.

use std::{
    collections::{BTreeMap, HashMap, hash_map::Entry},
    sync::Arc,
};

use hoist_proto::{
    id::{NodeId, ServiceId},
    protocol::Protocol,
    spec::{
        Access, AccessRules, Attachment, Automation, BackupJob, BackupReport, Certificate, Cluster, ClusterClaim,
        ClusterNetwork, ClusterVolume, Config, Job, JobSpec, Node, PushedManifest, Queue, Revision, Secret, Service,
        Task, TaskSpec, TaskState, Token,
    },
};

use crate::{
    AnyRecord, ArchivedAttempt, DerivedIndex, JobIndex, Record, RecordChange, RecordEvent, RecordIndex, RecordKind,
    id_set::IdSet, record::subset, shelf::Shelf, texts::TaskStringInterner,
};

/// How many jobs of its name a finished job is compared with, to share a definition with one.
const MAX_COMPARED_NAMESAKES: usize = 16;

/// All records of one kind, by their id and by the other keys under which they are found.
#[derive(Debug, Clone)]
pub struct Table<T: Record> {
    rows: BTreeMap<T::Id, Arc<T>>,
    /// One map for each [`RecordIndex`].
    index: [HashMap<String, IdSet<T::Id>>; RecordIndex::COUNT],
    derived: T::Derived,
}

impl<T: Record> Default for Table<T> {
    fn default() -> Self {
        Self { rows: BTreeMap::new(), index: Default::default(), derived: T::Derived::default() }
    }
}

impl<T: Record> Table<T> {
    pub fn get(&self, id: &T::Id) -> Option<&Arc<T>> {
        self.rows.get(id)
    }

    /// Iterates over all records, in the order of their ids.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<T>> {
        self.rows.values()
    }

    pub fn len(&self) -> usize {
        self.rows.len()
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Returns the records that have `key` in `index`.
    pub fn by(&self, index: RecordIndex, key: &str) -> impl Iterator<Item = &Arc<T>> {
        let ids = self.index[index as usize].get(key);
        ids.into_iter().flat_map(IdSet::iter).filter_map(|id| self.rows.get(id))
    }

    /// Returns the first record of that name, which is the only one where names are unique.
    pub fn named(&self, name: &str) -> Option<&Arc<T>> {
        self.by(RecordIndex::Name, name).next()
    }

    /// Inserts a record, and returns the one that it replaces.
    pub(crate) fn insert(&mut self, record: Arc<T>) -> Option<Arc<T>> {
        let before = self.rows.insert(record.id().clone(), record.clone());
        self.index(before.as_deref(), Some(&record));
        self.derived.update(before.as_deref(), Some(&record));
        before
    }

    pub(crate) fn remove(&mut self, id: &T::Id) -> Option<Arc<T>> {
        let record = self.rows.remove(id)?;
        self.index(Some(&record), None);
        self.derived.update(Some(&record), None);
        Some(record)
    }

    /// Updates the keys under which a record is found. They seldom change.
    fn index(&mut self, before: Option<&T>, now: Option<&T>) {
        let (old, new) = (before.map(T::keys).unwrap_or_default(), now.map(T::keys).unwrap_or_default());
        let Some(id) = now.or(before).map(T::id) else { return };
        for (index, key) in old.iter().filter(|key| !new.contains(key)) {
            let keys = &mut self.index[*index as usize];
            if keys.get_mut(*key).is_some_and(|ids| ids.remove(id)) {
                keys.remove(*key);
            }
        }
        for (index, key) in new.iter().filter(|key| !old.contains(key)) {
            match self.index[*index as usize].entry((*key).to_owned()) {
                Entry::Occupied(mut ids) => ids.get_mut().insert(id.clone()),
                Entry::Vacant(entry) => _ = entry.insert(IdSet::One(id.clone())),
            }
        }
    }
}

/// All tables.
#[derive(Debug, Clone, Default)]
pub struct Tables {
    pub(crate) clusters: Table<Cluster>,
    pub(crate) nodes: Table<Node>,
    pub(crate) services: Table<Service>,
    pub(crate) tasks: Table<Task>,
    pub(crate) networks: Table<ClusterNetwork>,
    pub(crate) volumes: Table<ClusterVolume>,
    pub(crate) secrets: Table<Secret>,
    pub(crate) configs: Table<Config>,
    pub(crate) jobs: Table<Job>,
    pub(crate) queues: Table<Queue>,
    pub(crate) attachments: Table<Attachment>,
    pub(crate) revisions: Table<Revision>,
    pub(crate) automations: Table<Automation>,
    pub(crate) certificates: Table<Certificate>,
    pub(crate) claims: Table<ClusterClaim>,
    pub(crate) backup_jobs: Table<BackupJob>,
    pub(crate) backup_reports: Table<BackupReport>,
    pub(crate) accesses: Table<Access>,
    pub(crate) tokens: Table<Token>,
    pub(crate) manifests: Table<PushedManifest>,
    pub(crate) archived_attempts: Table<ArchivedAttempt>,
    /// Without one, everything stays in memory.
    pub(crate) shelf: Option<Shelf>,
    /// The definition of each service's newest task: the next task most likely has the same one.
    specs: HashMap<ServiceId, Arc<TaskSpec>>,
    /// The definition that the jobs of each array share, by the array's number.
    arrays: HashMap<u64, Arc<JobSpec>>,
    texts: TaskStringInterner,
}

/// Runs `$body` with `$type` as the record type of a kind that is only known at run time.
macro_rules! with_kind {
    ($kind:expr, $type:ident => $body:expr) => {
        match $kind {
            $crate::RecordKind::Cluster => {
                type $type = hoist_proto::spec::Cluster;
                $body
            }
            $crate::RecordKind::Node => {
                type $type = hoist_proto::spec::Node;
                $body
            }
            $crate::RecordKind::Service => {
                type $type = hoist_proto::spec::Service;
                $body
            }
            $crate::RecordKind::Task => {
                type $type = hoist_proto::spec::Task;
                $body
            }
            $crate::RecordKind::Network => {
                type $type = hoist_proto::spec::ClusterNetwork;
                $body
            }
            $crate::RecordKind::Volume => {
                type $type = hoist_proto::spec::ClusterVolume;
                $body
            }
            $crate::RecordKind::Secret => {
                type $type = hoist_proto::spec::Secret;
                $body
            }
            $crate::RecordKind::Config => {
                type $type = hoist_proto::spec::Config;
                $body
            }
            $crate::RecordKind::Job => {
                type $type = hoist_proto::spec::Job;
                $body
            }
            $crate::RecordKind::Queue => {
                type $type = hoist_proto::spec::Queue;
                $body
            }
            $crate::RecordKind::Attachment => {
                type $type = hoist_proto::spec::Attachment;
                $body
            }
            $crate::RecordKind::Revision => {
                type $type = hoist_proto::spec::Revision;
                $body
            }
            $crate::RecordKind::Automation => {
                type $type = hoist_proto::spec::Automation;
                $body
            }
            $crate::RecordKind::Certificate => {
                type $type = hoist_proto::spec::Certificate;
                $body
            }
            $crate::RecordKind::BackupJob => {
                type $type = hoist_proto::spec::BackupJob;
                $body
            }
            $crate::RecordKind::BackupReport => {
                type $type = hoist_proto::spec::BackupReport;
                $body
            }
            $crate::RecordKind::Access => {
                type $type = hoist_proto::spec::Access;
                $body
            }
            $crate::RecordKind::Token => {
                type $type = hoist_proto::spec::Token;
                $body
            }
            $crate::RecordKind::Manifest => {
                type $type = hoist_proto::spec::PushedManifest;
                $body
            }
            $crate::RecordKind::ArchivedAttempt => {
                type $type = $crate::ArchivedAttempt;
                $body
            }
            $crate::RecordKind::Claim => {
                type $type = hoist_proto::spec::ClusterClaim;
                $body
            }
        }
    };
}

impl Tables {
    /// Returns the table of a kind that is known at compile time: `tables.of::<Task>()`.
    pub fn of<T: Record>(&self) -> &Table<T> {
        T::table(self)
    }

    pub fn get<T: Record>(&self, id: &T::Id) -> Option<&Arc<T>> {
        T::table(self).get(id)
    }

    pub fn services(&self) -> &Table<Service> {
        &self.services
    }

    pub fn tasks(&self) -> &Table<Task> {
        &self.tasks
    }

    pub fn nodes(&self) -> &Table<Node> {
        &self.nodes
    }

    pub fn networks(&self) -> &Table<ClusterNetwork> {
        &self.networks
    }

    pub fn volumes(&self) -> &Table<ClusterVolume> {
        &self.volumes
    }

    pub fn secrets(&self) -> &Table<Secret> {
        &self.secrets
    }

    pub fn configs(&self) -> &Table<Config> {
        &self.configs
    }

    pub fn jobs(&self) -> &Table<Job> {
        &self.jobs
    }

    pub fn job_index(&self) -> &JobIndex {
        &self.jobs.derived
    }

    pub fn archived_attempts(&self) -> &Table<ArchivedAttempt> {
        &self.archived_attempts
    }

    pub fn attachments(&self) -> &Table<Attachment> {
        &self.attachments
    }

    /// Returns the queue's record, which exists once something was set or submitted.
    pub fn queue(&self) -> Option<&Arc<Queue>> {
        self.queues.iter().next()
    }

    /// Returns a project's revisions, the oldest first.
    pub fn revisions_of(&self, project: &str) -> Vec<&Arc<Revision>> {
        let mut revisions: Vec<_> = self.revisions.by(RecordIndex::Project, project).collect();
        revisions.sort_by_key(|revision| revision.number);
        revisions
    }

    pub fn certificates(&self) -> &Table<Certificate> {
        &self.certificates
    }

    pub fn claims(&self) -> &Table<ClusterClaim> {
        &self.claims
    }

    pub fn backup_jobs(&self) -> &Table<BackupJob> {
        &self.backup_jobs
    }

    /// Returns the backup jobs that have not ended.
    pub fn open_backup_jobs(&self) -> impl Iterator<Item = &Arc<BackupJob>> {
        self.backup_jobs.by(RecordIndex::Subset, subset::OPEN_JOBS)
    }

    /// Returns whether a backup is running a dump command in the service with this name, or is about to.
    pub fn is_being_dumped(&self, service: &str) -> bool {
        self.open_backup_jobs().any(|job| job.dumped_services().any(|name| name == service))
    }

    /// Returns whether a reboot has stopped all tasks of a service, and nothing has taken their place.
    pub fn was_interrupted(&self, service: &ServiceId) -> bool {
        let mut wanted = self.tasks_of(service).filter(|task| task.desired <= TaskState::Running).peekable();
        wanted.peek().is_some() && wanted.all(|task| task.status.state.is_final() && task.status.interrupted)
    }

    /// Returns whether no task of a service could start its container, and nothing has taken their place.
    pub fn was_rejected(&self, service: &ServiceId) -> bool {
        let mut wanted = self.tasks_of(service).filter(|task| task.desired <= TaskState::Running).peekable();
        wanted.peek().is_some() && wanted.all(|task| task.status.state == TaskState::Rejected)
    }

    pub fn backup_reports(&self) -> &Table<BackupReport> {
        &self.backup_reports
    }

    pub fn access(&self) -> Option<&Arc<Access>> {
        self.accesses.iter().next()
    }

    /// Returns the access rules, unless there are none or they are empty.
    pub fn access_rules(&self) -> Option<&AccessRules> {
        self.access().map(|access| &access.rules).filter(|rules| **rules != AccessRules::default())
    }

    pub fn tokens(&self) -> &Table<Token> {
        &self.tokens
    }

    pub fn manifests(&self) -> &Table<PushedManifest> {
        &self.manifests
    }

    /// Returns the record of notifications and followed images, which exists once one of them was used.
    pub fn automation(&self) -> Option<&Arc<Automation>> {
        self.automations.iter().next()
    }

    /// Returns the cluster's own record, once it has been created.
    pub fn cluster(&self) -> Option<&Arc<Cluster>> {
        self.clusters.iter().next()
    }

    /// Returns the version of the cluster's protocol that all managers support.
    pub fn protocol(&self) -> Protocol {
        self.cluster().map(|cluster| cluster.protocol).unwrap_or_default()
    }

    /// Returns the tasks of a service, in the order of their ids.
    pub fn tasks_of(&self, service: &ServiceId) -> impl Iterator<Item = &Arc<Task>> {
        self.tasks.by(RecordIndex::Service, service.as_str())
    }

    /// Returns the tasks that were assigned to a node.
    pub fn tasks_on(&self, node: &NodeId) -> impl Iterator<Item = &Arc<Task>> {
        self.tasks.by(RecordIndex::Node, node.as_str())
    }

    /// Returns the tasks on a node that have not ended.
    pub fn active_tasks_on(&self, node: &NodeId) -> impl Iterator<Item = &Arc<Task>> {
        self.tasks.by(RecordIndex::ActiveOn, node.as_str())
    }

    /// Returns the jobs that wait or run, in the order of their ids.
    pub fn open_jobs(&self) -> impl Iterator<Item = &Arc<Job>> {
        self.jobs.by(RecordIndex::Subset, subset::OPEN_JOBS)
    }

    /// Returns those of the open jobs that stand for a replica of a service.
    pub fn open_replica_jobs(&self) -> impl Iterator<Item = &Arc<Job>> {
        self.jobs.by(RecordIndex::Subset, subset::OPEN_REPLICA_JOBS)
    }

    /// Returns the services that were removed, but still have a record.
    pub fn removed_services(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.services.by(RecordIndex::Subset, subset::REMOVED_SERVICES)
    }

    /// Returns the services that are [in the queue](Service::is_in_queue).
    pub fn queued_services(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.services.by(RecordIndex::Subset, subset::QUEUED_SERVICES)
    }

    /// Returns the services that depend on the one with this name.
    pub fn dependents_of(&self, name: &str) -> impl Iterator<Item = &Arc<Service>> {
        self.services.by(RecordIndex::Dependency, name)
    }

    /// Returns every record of every kind.
    pub fn objects(&self) -> impl Iterator<Item = AnyRecord> {
        let clusters = self.clusters.iter().cloned().map(AnyRecord::Cluster);
        let nodes = self.nodes.iter().cloned().map(AnyRecord::Node);
        let services = self.services.iter().cloned().map(AnyRecord::Service);
        let tasks = self.tasks.iter().cloned().map(AnyRecord::Task);
        let networks = self.networks.iter().cloned().map(AnyRecord::Network);
        let volumes = self.volumes.iter().cloned().map(AnyRecord::Volume);
        let secrets = self.secrets.iter().cloned().map(AnyRecord::Secret);
        let configs = self.configs.iter().cloned().map(AnyRecord::Config);
        let jobs = self.jobs.iter().cloned().map(AnyRecord::Job);
        let queues = self.queues.iter().cloned().map(AnyRecord::Queue);
        let attachments = self.attachments.iter().cloned().map(AnyRecord::Attachment);
        let revisions = self.revisions.iter().cloned().map(AnyRecord::Revision);
        let automations = self.automations.iter().cloned().map(AnyRecord::Automation);
        let certificates = self.certificates.iter().cloned().map(AnyRecord::Certificate);
        let claims = self.claims.iter().cloned().map(AnyRecord::Claim);
        let rest = jobs.chain(queues).chain(attachments).chain(revisions).chain(automations).chain(certificates);
        clusters
            .chain(nodes)
            .chain(services)
            .chain(tasks)
            .chain(networks)
            .chain(volumes)
            .chain(secrets)
            .chain(configs)
            .chain(rest)
            .chain(claims)
            .chain(self.backup_jobs.iter().cloned().map(AnyRecord::BackupJob))
            .chain(self.backup_reports.iter().cloned().map(AnyRecord::BackupReport))
            .chain(self.accesses.iter().cloned().map(AnyRecord::Access))
            .chain(self.tokens.iter().cloned().map(AnyRecord::Token))
            .chain(self.manifests.iter().cloned().map(AnyRecord::Manifest))
            .chain(self.archived_attempts.iter().cloned().map(AnyRecord::ArchivedAttempt))
    }

    /// Makes a record that comes from the log or a snapshot share memory with others: tasks of one definition share it,
    /// as well as texts that they have in common; jobs of one array share their definition, and so do finished jobs that are
    /// alike. An archived attempt goes to the shelf.
    pub(crate) fn share(&mut self, object: AnyRecord) -> AnyRecord {
        match object {
            AnyRecord::Task(mut task) => {
                let own = Arc::make_mut(&mut task);
                self.texts.share(own);
                let known = self.specs.entry(own.service.clone()).or_insert_with(|| own.spec.clone());
                share_one(known, &mut own.spec);
                AnyRecord::Task(task)
            }
            AnyRecord::Job(mut job) if job.array.is_some() => {
                let own = Arc::make_mut(&mut job);
                let known = self.arrays.entry(own.number).or_insert_with(|| own.spec.clone());
                share_one(known, &mut own.spec);
                AnyRecord::Job(job)
            }
            AnyRecord::Job(mut job) if job.status.state.is_final() => {
                if let Some(spec) = self.equal_spec(&job) {
                    Arc::make_mut(&mut job).spec = spec;
                }
                AnyRecord::Job(job)
            }
            AnyRecord::ArchivedAttempt(mut attempt) => {
                if let Some(shelf) = &self.shelf {
                    Arc::make_mut(&mut attempt).move_to(shelf);
                }
                AnyRecord::ArchivedAttempt(attempt)
            }
            other => other,
        }
    }

    fn equal_spec(&self, job: &Job) -> Option<Arc<JobSpec>> {
        let mut namesakes = self.jobs.by(RecordIndex::Name, &job.spec.name).take(MAX_COMPARED_NAMESAKES);
        namesakes.find(|other| other.array.is_none() && other.spec == job.spec).map(|twin| twin.spec.clone())
    }

    /// Inserts a record as it is.
    pub(crate) fn insert(&mut self, object: AnyRecord) -> Option<AnyRecord> {
        with_kind!(object.kind(), T => {
            let record = T::unwrap(&object).expect("the object is of its own kind").clone();
            T::table_mut(self).insert(record).map(T::wrap)
        })
    }

    pub(crate) fn remove(&mut self, kind: RecordKind, id: &str) -> Option<AnyRecord> {
        with_kind!(kind, T => {
            let id = id.parse::<<T as Record>::Id>().ok()?;
            T::table_mut(self).remove(&id).map(T::wrap)
        })
    }

    /// Applies one committed change and returns the resulting event; `None` if nothing changed.
    pub(crate) fn apply(&mut self, index: u64, change: RecordChange) -> Option<RecordEvent> {
        match change {
            RecordChange::Put { object } => {
                let object = self.share(stamp(object, index));
                let before = self.insert(object.clone());
                Some(RecordEvent { before, after: Some(object) })
            }
            RecordChange::Move { mut task } => {
                let before = self.tasks.get(&task.id)?.clone();
                let moved = Arc::make_mut(&mut task);
                moved.spec = before.spec.clone();
                moved.meta.version = index;
                self.texts.share(moved);
                self.tasks.insert(task.clone());
                Some(RecordEvent { before: Some(AnyRecord::Task(before)), after: Some(AnyRecord::Task(task)) })
            }
            RecordChange::Status { task, updated, status } => {
                let before = self.tasks.get(&task)?.clone();
                let mut after = Task { status: *status, ..Task::clone(&before) };
                (after.meta.version, after.meta.updated) = (index, updated);
                self.texts.share(&mut after);
                let after = Arc::new(after);
                self.tasks.insert(after.clone());
                Some(RecordEvent { before: Some(AnyRecord::Task(before)), after: Some(AnyRecord::Task(after)) })
            }
            RecordChange::Job { mut job } => {
                let before = self.jobs.get(&job.id)?.clone();
                let after = Arc::make_mut(&mut job);
                after.spec = before.spec.clone();
                after.meta.version = index;
                self.jobs.insert(job.clone());
                Some(RecordEvent { before: Some(AnyRecord::Job(before)), after: Some(AnyRecord::Job(job)) })
            }
            RecordChange::Remove { kind, id } => {
                if let Some(service) = id.parse::<ServiceId>().ok().filter(|_| kind == RecordKind::Service) {
                    self.specs.remove(&service);
                }
                let before = self.remove(kind, &id)?;
                self.texts.fit(self.tasks.len());
                if let AnyRecord::Job(job) = &before
                    && let Some(known) = self.arrays.get(&job.number)
                    && Arc::strong_count(known) <= 2
                {
                    self.arrays.remove(&job.number);
                }
                Some(RecordEvent { before: Some(before), after: None })
            }
        }
    }

    /// Returns the version of a record, if it exists.
    pub(crate) fn version(&self, kind: RecordKind, id: &str) -> Option<u64> {
        with_kind!(kind, T => {
            let id = id.parse::<<T as Record>::Id>().ok()?;
            T::table(self).get(&id).map(|record| record.meta().version)
        })
    }

    /// Makes one record the same as in `other`.
    pub(crate) fn copy_from(&mut self, other: &Tables, kind: RecordKind, id: &str) {
        with_kind!(kind, T => {
            let Ok(id) = id.parse::<<T as Record>::Id>() else { return };
            match T::table(other).get(&id) {
                Some(record) => drop(T::table_mut(self).insert(record.clone())),
                None => drop(T::table_mut(self).remove(&id)),
            }
        });
    }
}

/// Replaces `own` by `known` if they are equal, and remembers it as `known` if they are not.
fn share_one<T: PartialEq>(known: &mut Arc<T>, own: &mut Arc<T>) {
    if Arc::ptr_eq(known, own) {
        return;
    }
    if *known == *own {
        own.clone_from(known);
    } else {
        known.clone_from(own);
    }
}

fn stamp(object: AnyRecord, index: u64) -> AnyRecord {
    with_kind!(object.kind(), T => {
        let mut record = T::unwrap(&object).expect("the object is of its own kind").clone();
        drop(object);
        // The proposal's own copy has been dropped by now, so this seldom clones.
        Arc::make_mut(&mut record).meta_mut().version = index;
        T::wrap(record)
    })
}
