//! The revisions of projects: what each change has left, whether it has worked, and what is kept for a rollback.
//!
//! A change calls [`begin`] before its writes and [`record`] after them, in one transaction. `outcome` derives the newest
//! revision's outcome from the tables, and the leader's loop in `tracking` stores it.

mod difference;
mod files;
mod outcome;
#[cfg(test)]
mod tests;
mod tracking;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use hoist_proto::{
    clock::Timestamp,
    id::{NetworkId, RevisionId},
    protocol::Protocol,
    spec::{
        GitCommit, RecordMeta, Revision, RevisionCause, RevisionOutcome, RevisionStatus, Service, ServiceLifecycle,
        ServiceSpec, TaskImage, TaskState,
    },
};
use hoist_store::{RecordIndex, StoreError, Tables, Tx};

use crate::hash::spec_hash;

pub(crate) use difference::{differences, service_differences};
pub(crate) use files::RevisionFiles;
pub(crate) use tracking::run;

const MAX_REVISIONS: usize = 10;
/// Images, files and secrets are kept for this many of the newest revisions, and of the newest good ones.
const RESTORABLE_REVISIONS: usize = 3;

/// A project before a change.
pub(crate) struct ProjectBaseline {
    project: String,
    services: BTreeMap<String, ServiceSpec>,
    /// The newest revision as it ends, if the change replaces it.
    replaced: Option<Revision>,
    /// Its services that have never got their turn in the queue.
    only_queued: Vec<String>,
}

impl ProjectBaseline {
    /// Returns the image that a service ran.
    pub(crate) fn image_of(&self, service: &str) -> Option<TaskImage> {
        self.services.get(service)?.task.image.clone()
    }
}

/// What a change knows besides the definitions that it has written.
#[derive(Default)]
pub(crate) struct RevisionSource {
    pub(crate) cause: String,
    pub(crate) author: Option<Arc<str>>,
    pub(crate) commit: Option<GitCommit>,
    pub(crate) files: RevisionFiles,
    /// The images that new containers get, by name.
    pub(crate) images: BTreeMap<String, TaskImage>,
    /// The keys of the services in the project's file, if the change comes from one.
    pub(crate) in_file: Option<Vec<String>>,
}

impl RevisionSource {
    pub(crate) fn new(cause: RevisionCause) -> Self {
        Self { cause: cause.to_string(), ..Self::default() }
    }
}

/// Returns the definitions whose images, files and secrets a rollback of the project may need.
pub(crate) fn restorable<'a>(tables: &'a Tables, project: &str) -> impl Iterator<Item = &'a ServiceSpec> + use<'a> {
    newest_and_good(tables, project, RESTORABLE_REVISIONS).into_iter().flat_map(|revision| &revision.services)
}

/// Returns the `count` newest revisions, and the good ones that failures must not push out.
fn newest_and_good<'a>(tables: &'a Tables, project: &str, count: usize) -> Vec<&'a Revision> {
    let mut kept = Vec::new();
    let mut good = 0;
    for (age, revision) in tables.revisions_of(project).into_iter().rev().enumerate() {
        good += usize::from(revision.is_good());
        if age < count || revision.is_good() && good <= RESTORABLE_REVISIONS {
            kept.push(&**revision);
        }
    }
    kept
}

/// Returns a project's revisions, the oldest first, with an outcome that the leader's loop may not have stored yet.
pub(crate) fn history(tables: &Tables, project: &str, now: Timestamp) -> Vec<Arc<Revision>> {
    let mut all: Vec<Arc<Revision>> = tables.revisions_of(project).into_iter().cloned().collect();
    if let Some(newest) = all.last_mut()
        && let Some(changed) = outcome::assess(tables, newest, now).changed
    {
        *newest = Arc::new(changed);
    }
    all
}

/// Returns the revision to which a rollback without a number goes.
pub(crate) fn last_good(history: &[Arc<Revision>]) -> Option<&Arc<Revision>> {
    let (newest, earlier) = history.split_last()?;
    let mut good = earlier.iter().rev().filter(|revision| revision.is_good());
    let last = good.next()?;

    // If the newest revision has only undone a failure, going to the one that it has restored would change nothing.
    let differs = |revision: &&Arc<Revision>| !differences(&revision.services, &newest.services).is_empty();
    let has_same_networks = networks_of(last) == networks_of(newest)
        || RevisionCause::parse(&newest.cause) == Some(RevisionCause::RollbackTo(last.number));
    let has_undone_failure =
        newest.is_good() && last.number + 1 < newest.number && !differs(&last) && has_same_networks;
    if has_undone_failure { good.find(differs).or(Some(last)) } else { Some(last) }
}

/// A network gets another id whenever its settings change.
fn networks_of(revision: &Revision) -> BTreeSet<&NetworkId> {
    revision.services.iter().flat_map(|spec| &spec.task.networks).collect()
}

/// Notes a project's state before a change. One that has no history gets a revision, so that the change can be undone.
pub(crate) fn begin(tx: &mut Tx<'_>, project: &str) -> Result<ProjectBaseline, StoreError> {
    let services = present(tx, project);
    if tx.revisions_of(project).is_empty() && !services.is_empty() && tx.protocol() >= Protocol::RELEASES {
        let changes = difference::changes(&[], &services);
        tx.put(Revision {
            changes,
            ..next_revision(tx, project, &RevisionCause::Existing.to_string(), services.clone())
        })?;
    }

    tracking::store_outcome(tx, project)?;
    let replaced = tx.revisions_of(project).last().and_then(|newest| outcome::when_replaced(tx, newest, tx.now()));
    let only_queued =
        tx.revisions_of(project).last().map(|newest| outcome::only_queued(tx, newest)).unwrap_or_default();
    let services = services.into_iter().map(|spec| (spec.name.clone(), spec)).collect();
    Ok(ProjectBaseline { project: project.to_owned(), services, replaced, only_queued })
}

/// Records the project's state after a change, unless it is the same as before and as in the newest revision.
pub(crate) fn record(tx: &mut Tx<'_>, baseline: ProjectBaseline, source: &RevisionSource) -> Result<(), StoreError> {
    if tx.protocol() < Protocol::RELEASES {
        return Ok(());
    }

    let project = baseline.project.as_str();
    let services = definitions(tx, project, |service| image_after_change(tx, service, &baseline, source));
    let before: Vec<ServiceSpec> = baseline.services.into_values().collect();
    let newest = tx.revisions_of(project).last().copied().cloned();
    let recorded = newest.as_ref().map_or(&[][..], |newest| &newest.services);

    // After an automatic rollback, the newest revision is not what ran.
    let was_rolled_back = newest.as_ref().and_then(|newest| newest.outcome()) == Some(RevisionOutcome::RolledBack);
    let starts_from_before = difference::replaces_tasks(&before, &services)
        && (was_rolled_back || difference::changes(recorded, &services).is_empty());
    let base = if starts_from_before { &before } else { recorded };
    let changes = difference::changes(base, &services);
    if changes.is_empty() {
        source.files.amend(tx, newest.as_deref())?;
        return outcome::watch_started_only(tx, project);
    }

    let mut revision = Revision { changes, ..next_revision(tx, project, &source.cause, services) };
    revision.files = source.files.after(tx, newest.as_deref());
    revision.author = source.author.as_deref().filter(|_| tx.protocol() >= Protocol::TIMELINE).map(str::to_owned);
    if tx.protocol() >= Protocol::SAFE_RELEASES {
        let predecessor = baseline.replaced.as_ref().or(newest.as_deref());
        let mut watched = BTreeSet::new();
        watched.extend(predecessor.into_iter().flat_map(|predecessor| outcome::unproven_services(tx, predecessor)));

        // Taking a failed service out of the file repairs the project, even if its container stays as an orphan.
        if let Some(in_file) = &source.in_file {
            for orphan in revision.services.iter().filter(|spec| !in_file.iter().any(|known| known == key(spec))) {
                watched.remove(&orphan.name);
            }
        }
        watched.extend(difference::changed_services(&before, &revision.services));

        revision.status = Some(RevisionStatus { since: tx.now(), watched, ..RevisionStatus::default() });
        revision.commit = source.commit.clone().filter(GitCommit::is_valid);
        revision.differences = differences(base, &revision.services);
    }

    if let Some(mut replaced) = baseline.replaced {
        let changed = difference::changed_services(&before, &revision.services);
        if let Some(status) = &mut replaced.status
            && baseline.only_queued.iter().any(|name| changed.contains(name))
        {
            status.outcome = RevisionOutcome::Replaced;
        }
        tracking::put(tx, replaced)?;
    }
    tx.put(revision)?;
    remove_old(tx, project)
}

fn next_revision(tables: &Tables, project: &str, cause: &str, services: Vec<ServiceSpec>) -> Revision {
    Revision {
        id: RevisionId::random(),
        meta: RecordMeta::default(),
        project: project.to_owned(),
        number: tables.revisions_of(project).last().map_or(1, |last| last.number + 1),
        cause: cause.to_owned(),
        changes: Vec::new(),
        services,
        status: None,
        commit: None,
        author: None,
        files: None,
        differences: Vec::new(),
    }
}

fn remove_old(tx: &mut Tx<'_>, project: &str) -> Result<(), StoreError> {
    let kept: Vec<u64> = newest_and_good(tx, project, MAX_REVISIONS).iter().map(|revision| revision.number).collect();
    let old = tx.revisions_of(project).into_iter().filter(|revision| !kept.contains(&revision.number));
    let ids: Vec<RevisionId> = old.map(|revision| revision.id.clone()).collect();

    ids.iter().try_for_each(|id| tx.remove::<Revision>(id))
}

/// Removes the revisions of a project that has no services left.
pub(crate) fn forget_if_gone(tx: &mut Tx<'_>, project: &str) -> Result<(), StoreError> {
    if tx
        .services()
        .by(RecordIndex::Project, project)
        .any(|service| service.spec.lifecycle != ServiceLifecycle::Removed)
    {
        return Ok(());
    }
    let ids: Vec<RevisionId> = tx.revisions_of(project).iter().map(|revision| revision.id.clone()).collect();
    ids.iter().try_for_each(|id| tx.remove::<Revision>(id))
}

/// Returns the project's definitions with the ids of their images, because a name may refer to another image later.
pub(crate) fn present(tables: &Tables, project: &str) -> Vec<ServiceSpec> {
    let recorded = difference::by_name(last_recorded(tables, project));
    definitions(tables, project, |service| {
        image_among(tables, service, recorded.get(service.spec.name.as_str()).copied())
    })
}

/// Returns the image with which a service was deployed, even if it has no container now.
pub(crate) fn present_image(tables: &Tables, service: &Service) -> Option<TaskImage> {
    let project = service.spec.compose.as_ref().map(|origin| &origin.project);
    let recorded = project.map_or(&[][..], |project| last_recorded(tables, project));
    image_among(tables, service, recorded.iter().find(|spec| spec.name == service.spec.name))
}

fn last_recorded<'a>(tables: &'a Tables, project: &str) -> &'a [ServiceSpec] {
    // A hash does not cover the image, so that of a release that was rolled back can be used again.
    let mut revisions = tables.revisions_of(project).into_iter();
    let newest = revisions.rfind(|revision| revision.outcome() != Some(RevisionOutcome::RolledBack));
    newest.map_or(&[], |revision| &revision.services)
}

/// Chooses among the images of a service's definition, its record in a revision, and its containers.
fn image_among(tables: &Tables, service: &Service, recorded: Option<&ServiceSpec>) -> Option<TaskImage> {
    let same = recorded.filter(|spec| spec_hash(spec) == service.spec_hash);
    let noted = same.and_then(|spec| spec.task.image.clone());

    // Nodes may run different images of one name; the choice among them must not change.
    let running = running_images(tables, service);
    let confirmed = noted.filter(|noted| running.is_empty() || running.iter().any(|image| image.id == noted.id));
    service.spec.task.image.clone().or(confirmed).or(running.into_iter().next())
}

fn definitions(tables: &Tables, project: &str, image: impl Fn(&Service) -> Option<TaskImage>) -> Vec<ServiceSpec> {
    let all = tables.services().by(RecordIndex::Project, project);
    let mut specs = Vec::new();
    for service in all.filter(|service| service.spec.lifecycle != ServiceLifecycle::Removed) {
        let mut spec = service.spec.clone();
        spec.task.renew_anon_volumes = false;
        spec.task.image = image(service);
        specs.push(spec);
    }

    specs.sort_by(|a, b| a.name.cmp(&b.name));
    specs
}

/// Returns the images of the containers that have the service's definition.
fn running_images(tables: &Tables, service: &Service) -> Vec<TaskImage> {
    let newest = crate::tasks::newest_by_slot(tables, &service.id).into_values();
    let wanted = tables.tasks_of(&service.id).filter(|task| task.desired <= TaskState::Running).map(AsRef::as_ref);

    wanted
        .chain(newest)
        .filter(|task| task.spec_hash == service.spec_hash)
        .filter_map(|task| Some(TaskImage { id: task.status.image_id.as_ref()?.to_string(), node: task.node.clone()? }))
        .collect()
}

fn image_after_change(
    tables: &Tables,
    service: &Service,
    baseline: &ProjectBaseline,
    source: &RevisionSource,
) -> Option<TaskImage> {
    let task = &service.spec.task;
    let unchanged = baseline.services.get(&service.spec.name).filter(|before| spec_hash(before) == service.spec_hash);
    let kept = unchanged.and_then(|before| before.task.image.clone());
    let new = task.image.clone().or_else(|| source.images.get(&task.container.image).cloned());

    // Without a container there is nothing to recreate, so another image does not change the hash.
    if running_images(tables, service).is_empty() { new.or(kept) } else { kept.or(new) }
}

/// Returns a service's key in the compose file.
pub(crate) fn key(spec: &ServiceSpec) -> &str {
    spec.compose.as_ref().map_or(&spec.name, |origin| &origin.service)
}
