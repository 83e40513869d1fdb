//! Records on the timeline what the store's commits mean, whichever feature has made them.
//!
//! Only the leader does so. It begins to watch after it has applied the entries of earlier terms, and before its own first
//! write, so a replayed log records nothing twice. The API records what users request, and each engine how its containers end.

mod backups;
mod jobs;
pub(crate) mod leaders;
mod moves;
mod nodes;
mod releases;
mod tasks;
#[cfg(test)]
mod tests;

use hoist_proto::{
    clock::Timestamp,
    id::NodeId,
    label,
    spec::{Service, Task},
};
use hoist_store::{Commit, CommitWatch, Record, RecordIndex, Store, StoreError, Tables, WatchWakeup};
use hoist_timeline::{Entry, EntryKind, LogPointer, Severity};
use tokio_util::sync::CancellationToken;

use self::tasks::SlotNodes;

/// The observer of one term's commits.
pub(crate) struct Chronicle {
    store: Store,
    watch: CommitWatch,
    slots: SlotNodes,
}

impl Chronicle {
    /// Takes note of every commit from now on.
    pub(crate) fn begin(store: &Store) -> Self {
        let (slots, watch) = store.watch(SlotNodes::of);
        Self { store: store.clone(), watch, slots }
    }

    pub(crate) async fn run(mut self, cancel: CancellationToken) -> Result<(), StoreError> {
        while !cancel.is_cancelled() {
            // The last commits of a term come before its end.
            tokio::select! {
                biased;
                entries = self.next() => entries.into_iter().for_each(Entry::record),
                () = cancel.cancelled() => {}
            }
        }
        Ok(())
    }

    /// Waits for commits, and returns their entries. Cancel-safe.
    async fn next(&mut self) -> Vec<Entry> {
        let wakeup = self.watch.next().await;
        let now = self.store.clock().now();

        let WatchWakeup::Commits(commits) = wakeup else {
            self.slots = self.store.view(SlotNodes::of);
            let gap = Entry::new(now, EntryKind::Problem, "the timeline", "lacks some of the cluster's changes");
            return vec![gap.with_severity(Severity::Warning).because("the leader could not keep up with them")];
        };

        let mut entries = Vec::new();
        for commit in &commits {
            self.store.view(|tables| {
                let seen = ObservedCommit { commit, tables, now };
                entries.extend(nodes::entries(&seen));
                entries.extend(tasks::failures(&seen));
                entries.extend(releases::entries(&seen));
                entries.extend(moves::entries(&seen));
                entries.extend(self.slots.moves(&seen));
                entries.extend(backups::entries(&seen));
                entries.extend(jobs::entries(&seen));
            });
        }
        entries
    }
}

struct ObservedCommit<'a> {
    commit: &'a Commit,
    /// They may be a few commits ahead.
    tables: &'a Tables,
    now: Timestamp,
}

impl ObservedCommit<'_> {
    /// Returns the records that were created or changed, as they were and as they are.
    fn written<T: Record>(&self) -> impl Iterator<Item = (Option<&T>, &T)> {
        let events = self.commit.events.iter().filter_map(|event| event.of::<T>());
        events.filter_map(|(before, after)| Some((before.map(|before| &**before), &**after?)))
    }

    fn changed<T: Record>(&self) -> impl Iterator<Item = (&T, &T)> {
        self.written::<T>().filter_map(|(before, after)| Some((before?, after)))
    }

    fn removed<T: Record>(&self) -> impl Iterator<Item = &T> {
        let events = self.commit.events.iter().filter(|event| event.after.is_none());
        events.filter_map(|event| Some(&**event.of::<T>()?.0?))
    }
}

fn node_name(tables: &Tables, id: &NodeId) -> String {
    tables.nodes().get(id).map_or(id.short(), |node| node.display_name()).to_owned()
}

/// Gives an entry the project and the log of a service.
pub fn about_service(service: &Service, entry: Entry) -> Entry {
    let project = service.spec.compose.as_ref().map(|origin| origin.project.clone());
    let log = LogPointer { service: Some(crate::revisions::key(&service.spec).to_owned()), ..LogPointer::default() };
    Entry { project, ..entry }.with_log(log)
}

/// Gives an entry the project, the node and the log of a task.
pub fn about_task(tables: &Tables, task: &Task, entry: Entry) -> Entry {
    let labels = &task.spec.container.labels;
    let service = labels.get(label::SERVICE).cloned().unwrap_or_else(|| task.service_name.to_string());
    let log = task.status.container_id.clone().map(|container| LogPointer {
        service: Some(service),
        container: Some(container),
        ..LogPointer::default()
    });

    let project = task.project.as_ref().map(ToString::to_string);
    let node = task.node.as_ref().map(|id| node_name(tables, id));
    Entry { project, node, log, ..entry }
}

/// Returns the project that has this name, or a volume, a service or a `SERVICE:PATH` of this name.
pub fn project_of(tables: &Tables, name: &str) -> Option<String> {
    let of_volume = tables.volumes().named(name).and_then(|volume| volume.project.clone());
    let service = name.split(':').next().and_then(|name| tables.services().named(name));
    let service = service.or_else(|| tables.services().by(RecordIndex::Project, name).next());

    of_volume
        .or_else(|| Some(service?.spec.compose.as_ref()?.project.clone()))
        .or_else(|| tables.claims().by(RecordIndex::Source, name).next()?.claim.project.clone())
}

/// Returns an error up to where it quotes a health check, a hook or a log, any of which may contain secrets.
pub fn without_output(error: &str) -> String {
    let mut text = error.lines().next().unwrap_or_default().to_owned();
    for (quotation, summary) in
        [(hoist_proto::spec::TaskStatus::UNHEALTHY_PREFIX, "unhealthy"), (" hook \"", " hook failed")]
    {
        if let Some(start) = text.find(quotation) {
            text.replace_range(start.., summary);
        }
    }
    text
}

/// Returns an error or a reason as the cause of an entry, unless it is empty.
fn cause_from(text: &str) -> Option<String> {
    Some(without_output(text)).filter(|cause| !cause.is_empty())
}
