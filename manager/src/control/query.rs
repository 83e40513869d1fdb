//! Read-only queries.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use hoist_proto::{
    id::{NodeId, TaskId},
    spec::{
        FileMount, HealthState, JobBatch, Node, NodeState, ProjectDetail, ProjectEvent, ProjectSummary, Service, Task,
        TaskState,
    },
};
use hoist_store::{RecordIndex, Tables, WatchWakeup};
use tokio::sync::mpsc;

use super::{ControlApi, ControlError, EventStream, watch::task_event};
use crate::tasks::displayed;

impl ControlApi {
    /// Returns a summary of every project, by name.
    pub fn projects(&self) -> Vec<ProjectSummary> {
        self.inner.store.view(|tables| {
            let mut names: Vec<String> = tables
                .services()
                .iter()
                .filter_map(|service| service.spec.compose.as_ref().map(|origin| origin.project.clone()))
                .collect();
            names.sort();
            names.dedup();
            names.iter().map(|name| summary(tables, name)).collect()
        })
    }

    /// Returns the details of one project.
    pub fn project(&self, name: &str) -> Result<ProjectDetail, ControlError> {
        self.inner.store.view(|tables| {
            let mut services: Vec<Service> =
                tables.services().by(RecordIndex::Project, name).map(|service| (**service).clone()).collect();
            for service in &mut services {
                service.spec.task.registry_auth = None;
                if let Some(previous) = &mut service.previous {
                    previous.task.registry_auth = None;
                }
            }
            let networks: Vec<_> =
                tables.networks().by(RecordIndex::Project, name).map(|network| (**network).clone()).collect();
            let volumes: Vec<_> =
                tables.volumes().by(RecordIndex::Project, name).map(|volume| (**volume).clone()).collect();
            if services.is_empty() && networks.is_empty() && volumes.is_empty() {
                return Err(ControlError::NoSuchProject(name.to_owned()));
            }
            let mut tasks: Vec<Task> = tables
                .tasks()
                .by(RecordIndex::Project, name)
                .map(|task| without_credentials(&displayed(tables, task)))
                .collect();
            tasks.sort_by(|a, b| {
                (&a.service_name, a.slot, a.meta.created).cmp(&(&b.service_name, b.slot, b.meta.created))
            });
            Ok(ProjectDetail { summary: summary(tables, name), services, tasks, networks, volumes })
        })
    }

    /// Returns the nodes that have tasks of a project. A node that is down counts as long as tasks are meant to run
    /// there.
    pub fn nodes_of_project(&self, name: &str) -> Vec<Node> {
        self.inner.store.view(|tables| {
            let is_there = |task: &&Arc<Task>| task.status.state != TaskState::Remove;
            let to_run = |id: &NodeId| tables.tasks_on(id).any(|task| task.desired <= TaskState::Running);
            let tasks = tables.tasks().by(RecordIndex::Project, name).filter(is_there);
            let ids: BTreeSet<&NodeId> = tasks.filter_map(|task| task.node.as_ref()).collect();
            let nodes = ids.into_iter().filter_map(|id| tables.get::<Node>(id));
            nodes
                .filter(|node| node.status.state != NodeState::Down || to_run(&node.id))
                .map(|n| (**n).clone())
                .collect()
        })
    }

    /// Returns a task by its id or id prefix.
    pub fn task(&self, id: &str) -> Result<Task, ControlError> {
        let is_meant = |task: &TaskId| !id.is_empty() && task.as_str().starts_with(id);
        let mut found: Vec<Arc<Task>> = self.inner.store.view(|tables| {
            tables.tasks().iter().filter(|task| is_meant(&task.id)).map(|task| displayed(tables, task)).collect()
        });
        if found.is_empty() {
            found = self.archived_tasks(|task| is_meant(&task.id))?;
        }

        match found.as_slice() {
            [] => Err(ControlError::NoSuchTask(id.to_owned())),
            [task] => Ok(without_credentials(task)),
            _ => Err(ControlError::Conflict(format!("several task ids begin with {id}"))),
        }
    }

    /// Streams every change of every task from now on.
    pub fn events(&self) -> EventStream {
        let (sender, receiver) = mpsc::channel(64);
        let (store, cancel) = (self.inner.store.clone(), self.inner.cancel.clone());
        let ((), mut watch) = store.watch(|_| ());
        self.inner.requests.spawn(async move {
            loop {
                let wake = tokio::select! {
                    () = cancel.cancelled() => return,
                    () = sender.closed() => return,
                    wake = watch.next() => wake,
                };
                let commits = match wake {
                    WatchWakeup::Commits(commits) => commits,
                    WatchWakeup::Resync => continue,
                    WatchWakeup::Closed => return,
                };
                let events: Vec<ProjectEvent> = commits
                    .iter()
                    .flat_map(|commit| &commit.events)
                    .filter_map(|event| event.of::<Task>()?.1.map(|task| task_event(task)))
                    .collect();
                for event in events {
                    if sender.send(event).await.is_err() {
                        return;
                    }
                }
            }
        });
        EventStream::new(receiver)
    }
}

/// Returns a task as callers may see it: without the credentials for its image, which are only for its node.
pub(super) fn without_credentials(task: &Task) -> Task {
    let mut task = task.clone();
    if task.spec.registry_auth.is_some() {
        Arc::make_mut(&mut task.spec).registry_auth = None;
    }
    let is_secret = |file: &FileMount| [JobBatch::TOKEN_FILE, JobBatch::STEP_KEY_FILE].contains(&file.target.as_str());
    if task.spec.container.files.iter().any(is_secret) {
        Arc::make_mut(&mut task.spec).container.files.retain(|file| !is_secret(file));
    }
    task
}

fn summary(tables: &Tables, name: &str) -> ProjectSummary {
    let mut summary = ProjectSummary { name: name.to_owned(), ..ProjectSummary::default() };
    if let Some(origin) =
        tables.services().by(RecordIndex::Project, name).find_map(|service| service.spec.compose.as_ref())
    {
        summary.working_dir.clone_from(&origin.working_dir);
        summary.config_files.clone_from(&origin.config_files);
    }
    // Only the newest task of each container counts.
    let mut containers: BTreeMap<&str, &Arc<Task>> = BTreeMap::new();
    for task in tables.tasks().by(RecordIndex::Project, name) {
        let newest = containers.entry(&task.name).or_insert(task);
        if (task.meta.created, task.meta.version) > (newest.meta.created, newest.meta.version) {
            *newest = task;
        }
    }
    for task in containers.values() {
        *summary.states.entry(word(&displayed(tables, task)).to_owned()).or_default() += 1;
    }
    summary
}

/// Returns the container's state in Docker's terms.
fn word(task: &Task) -> &'static str {
    match task.status.state {
        TaskState::Running if task.status.is_restarting() => "restarting",
        TaskState::Running if task.status.is_paused() => "paused",
        TaskState::Running if task.status.health == HealthState::Unhealthy => "unhealthy",
        TaskState::Running => "running",
        state if state < TaskState::Running => "created",
        _ => "exited",
    }
}
