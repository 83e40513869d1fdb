//! Stops all containers when the machine shuts down: each gets its stop signal and its grace period, dependents first.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::future::join_all;
use hoist_proto::label::{DEPENDS_ON, JOB, PROJECT, SERVICE};
use hoist_proto::spec::{JobBatch, StopCause};

use crate::container::ContainerHandle;
use crate::inner::EngineInner;
use crate::model::StopOptions;

/// A container's position in the dependency graph of its project.
#[derive(Debug, Clone, Default)]
struct ShutdownDependencies {
    service: String,
    depends_on: Vec<String>,
}

impl ShutdownDependencies {
    fn of(labels: &BTreeMap<String, String>) -> Self {
        let depends_on = labels.get(DEPENDS_ON).map(String::as_str).unwrap_or_default().split(',');
        let names = depends_on.filter_map(|one| one.split(':').next()).filter(|name| !name.is_empty());
        Self {
            service: labels.get(SERVICE).cloned().unwrap_or_default(),
            depends_on: names.map(str::to_owned).collect(),
        }
    }
}

impl EngineInner {
    /// Stops all containers. Their saved states still say "running", so that the next engine treats them as after a
    /// power failure.
    pub(crate) async fn shut_down(self: &Arc<Self>) {
        self.going_down.store(true, Ordering::SeqCst);
        let mut projects: HashMap<String, Vec<(ShutdownDependencies, Arc<ContainerHandle>)>> = HashMap::new();
        for handle in self.registry.loaded().into_iter().filter(|handle| handle.status().is_up()) {
            let record = handle.record();
            let labels = &record.effective.labels;
            // A container without a project does not wait for others.
            let project = labels.get(PROJECT).cloned().unwrap_or_else(|| handle.id.to_string());
            projects.entry(project).or_default().push((ShutdownDependencies::of(labels), handle));
        }
        join_all(projects.into_values().map(|containers| self.shut_down_project(containers))).await;
    }

    async fn shut_down_project(self: &Arc<Self>, containers: Vec<(ShutdownDependencies, Arc<ContainerHandle>)>) {
        let (places, handles): (Vec<_>, Vec<_>) = containers.into_iter().unzip();
        for group in shutdown_groups(&places) {
            let ends = group.into_iter().map(|one| self.shut_down_one(&handles[one]));
            join_all(ends).await;
        }
    }

    async fn shut_down_one(self: &Arc<Self>, handle: &Arc<ContainerHandle>) {
        let record = handle.record();
        let program = record.spec.command.as_ref().and_then(|command| command.first());
        if record.spec.labels.contains_key(JOB) && program.is_some_and(|path| path.ends_with(JobBatch::HELPER_NAMES[0]))
        {
            // The script's output then names the cause.
            let _ = self.kill(handle.id.as_str(), StopCause::NodeFailure.signal()).await;
        }

        let _op = handle.op.lock().await;
        if let Err(error) = self.stop_locked(handle, &StopOptions::default()).await {
            tracing::warn!(container = %handle.id, error = %error.message(), "cannot stop a container");
        }
    }
}

/// Returns groups of containers that can stop together, as indexes. Those on which no other depends come first.
fn shutdown_groups(places: &[ShutdownDependencies]) -> Vec<Vec<usize>> {
    let mut left: BTreeSet<usize> = (0..places.len()).collect();
    let mut groups = Vec::new();
    while !left.is_empty() {
        let needed: BTreeSet<&str> = left.iter().flat_map(|one| &places[*one].depends_on).map(String::as_str).collect();
        let mut group: Vec<usize> =
            left.iter().copied().filter(|one| !needed.contains(places[*one].service.as_str())).collect();
        if group.is_empty() {
            // Labels written by hand may contain a cycle.
            group = left.iter().copied().collect();
        }
        for one in &group {
            left.remove(one);
        }
        groups.push(group);
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dependents_stop_before_their_dependencies() {
        let place = |service: &str, depends_on: &str| {
            ShutdownDependencies::of(&BTreeMap::from([
                (SERVICE.into(), service.into()),
                (DEPENDS_ON.into(), depends_on.into()),
            ]))
        };
        let places = [
            place("db", ""),
            place("web", "api:service_started:false,db:service_healthy:true"),
            place("api", "db:service_healthy:true"),
            place("api", "db:service_healthy:true"),
        ];
        assert_eq!(shutdown_groups(&places), [vec![1], vec![2, 3], vec![0]]);
        let circle = [place("a", "b:service_started:false"), place("b", "a:service_started:false")];
        assert_eq!(shutdown_groups(&circle), [vec![0, 1]]);
    }
}
