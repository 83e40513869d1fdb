//! How many GPUs a project has, and may come to have without a further request.

use std::collections::BTreeSet;

use hoist_proto::spec::{
    ContainerSpec, Node, ProjectRule, Service, ServiceLifecycle, ServiceMode, ServiceQueueSettings, ServiceSpec,
    UpdateState,
};
use hoist_store::{RecordIndex, Tables};

use super::{Review, container::gpus_in};
use crate::hash::spec_hash;

/// Returns how many GPUs a container has.
pub(super) fn gpus_of(container: &ContainerSpec) -> u64 {
    container.resources.all_requests().iter().filter_map(gpus_in).fold(0, u64::saturating_add)
}

/// Returns the node and the container's name for each GPU that a project holds outside its services. A node that is down
/// may still run its containers.
pub(super) fn gpus_held_without_task<'a>(
    tables: &'a Tables,
    project: &'a str,
) -> impl Iterator<Item = (&'a Node, &'a str)> {
    tables.nodes().iter().flat_map(move |node| {
        let kinds = node.description.devices.iter();
        let gpus = kinds.filter(|kind| kind.capabilities.iter().any(|capability| capability == "gpu"));
        let claims = gpus.flat_map(|kind| &kind.devices).flat_map(|device| &device.held);

        let own = claims.filter(move |claim| claim.project.as_deref() == Some(project));
        own.map(move |claim| (&**node, claim.holder.as_str()))
    })
}

/// Returns whether the queue counts a service's GPUs against a user's quota, which `queued_gpus` requires.
pub(super) fn is_charged(queue: Option<&ServiceQueueSettings>) -> bool {
    queue.is_some_and(|queue| queue.user.is_some())
}

#[derive(Debug, Clone, Copy, Default)]
struct GpuCount {
    all: u64,
    /// Those that the queue charges to nobody.
    uncharged: u64,
}

impl GpuCount {
    fn plus(self, other: Self) -> Self {
        Self { all: self.all.saturating_add(other.all), uncharged: self.uncharged.saturating_add(other.uncharged) }
    }

    fn or_more(self, other: Self) -> Self {
        Self { all: self.all.max(other.all), uncharged: self.uncharged.max(other.uncharged) }
    }

    /// Returns how many of them `queued_gpus` does not cover.
    fn beyond_queued(self, limits: &ProjectRule) -> u64 {
        self.uncharged.max(self.all.saturating_sub(limits.queued_gpus.into()))
    }
}

/// Whether a failed update to this definition leaves containers of the earlier one, by a rollback or a pause.
fn may_keep_earlier_release(spec: &ServiceSpec) -> bool {
    spec.update.is_some() || spec.task.route_port.is_some() || spec.follow.is_some()
}

impl Review<'_> {
    /// Checks that all the project's containers, and some beside its services, have no more GPUs than it may.
    pub(super) fn gpus(&mut self, of_others: u64) {
        let others = GpuCount { all: of_others, uncharged: of_others };
        let planned = self.services().map(|spec| self.most_gpus(spec)).fold(others, GpuCount::plus);

        let refusal = self.why_too_many(planned).or_else(|| self.why_too_many_after_failure(others));
        self.refusals.extend(refusal.map(|why| why + &self.unexpected_holders()));
    }

    /// Names what counts against the rule although `compose ps` on this manager may not show it as running.
    fn unexpected_holders(&self) -> String {
        let held = gpus_held_without_task(self.tables, &self.confinement.project);
        let containers = held.map(|(node, name)| format!("container {name} on node {}", node.display_name()));

        let is_stopped = |spec: &&ServiceSpec| spec.lifecycle == ServiceLifecycle::Stopped;
        let stopped = self.services().filter(is_stopped).filter(|spec| self.most_gpus(spec).all > 0);
        let services = stopped.map(|spec| format!("the stopped service {}", spec.name));

        let holders = Vec::from_iter(containers.chain(services).collect::<BTreeSet<_>>());
        if holders.is_empty() { String::new() } else { format!("; these count too: {}", holders.join(", ")) }
    }

    fn why_too_many(&self, count: GpuCount) -> Option<String> {
        let limits = &self.confinement.limits;
        let project = &self.confinement.project;
        let entry = &self.confinement.entry;
        let wanted = count.beyond_queued(limits);
        if wanted <= limits.gpus.into() {
            return None;
        }

        if limits.queued_gpus > 0 {
            return Some(format!(
                "project {project} may have {} GPUs in services with x-hoist-queue: {{user: {}}} and {} others, and asks for {}, of which {} are \
                 not in such services (those of \"compose run\" never are): see queued_gpus and gpus in projects.{entry} of the access rules",
                limits.queued_gpus, self.confinement.rights.user, limits.gpus, count.all, count.uncharged
            ));
        }
        let key = if count.uncharged == 0 { "queued_gpus" } else { "gpus" };
        Some(format!(
            "project {project} may have {} GPUs, and asks for {wanted}: an admin can set {key}: {wanted} in projects.{entry} of the access rules",
            limits.gpus
        ))
    }

    /// A service that gives up GPUs gets them back if its release fails, so no other may take them meanwhile.
    fn why_too_many_after_failure(&self, others: GpuCount) -> Option<String> {
        let stored = self.tables.services().by(RecordIndex::Project, &self.confinement.project);
        let existing = stored.filter(|service| service.spec.lifecycle != ServiceLifecycle::Removed);
        let before = existing.map(|service| self.held_gpus(service)).fold(GpuCount::default(), GpuCount::plus);
        let worst = self.services().map(|spec| self.gpus_after_failure(spec)).fold(others, GpuCount::plus);

        // A project that is above a lowered rule must be able to shrink.
        let limits = &self.confinement.limits;
        let allowed = before.beyond_queued(limits).max(limits.gpus.into());
        (worst.beyond_queued(limits) > allowed).then(|| {
            format!(
                "project {} would have {} GPUs, more than its rule allows, if a service that gives up GPUs were rolled back: \
                 finish the release of that service first",
                self.confinement.project, worst.all
            )
        })
    }

    fn gpus_after_failure(&self, spec: &ServiceSpec) -> GpuCount {
        let planned = self.most_gpus(spec);
        let Some(stored) = self.tables.services().named(&spec.name) else { return planned };

        if spec_hash(spec) == stored.spec_hash {
            planned.or_more(self.gpus_of_earlier_release(stored))
        } else if may_keep_earlier_release(spec) {
            planned.or_more(self.held_gpus(stored))
        } else {
            planned
        }
    }

    fn held_gpus(&self, service: &Service) -> GpuCount {
        self.most_gpus(&service.spec).or_more(self.gpus_of_earlier_release(service))
    }

    /// Returns the GPUs of the definition that an unfinished update may yet return to, or has not replaced everywhere.
    fn gpus_of_earlier_release(&self, service: &Service) -> GpuCount {
        let state = service.update.as_ref().map(|update| update.state);
        let is_undecided = matches!(state, Some(UpdateState::Updating | UpdateState::Paused))
            && may_keep_earlier_release(&service.spec);

        let earlier = service.previous.as_deref().filter(|_| is_undecided);
        earlier.map(|spec| self.most_gpus(spec)).unwrap_or_default()
    }

    fn most_gpus(&self, spec: &ServiceSpec) -> GpuCount {
        let most_tasks = match spec.mode {
            ServiceMode::Replicated { replicas } => {
                let awake = spec
                    .sleep_after
                    .and(spec.compose.as_ref())
                    .map(|origin| origin.replicas_in_file.unwrap_or(1).max(1));
                u64::from(replicas.max(spec.autoscale.map_or(0, |policy| policy.max)).max(awake.unwrap_or(0)))
            }
            ServiceMode::ReplicatedJob { max_concurrent, total_completions } => {
                max_concurrent.max(total_completions).into()
            }
            ServiceMode::Global | ServiceMode::GlobalJob => self.tables.nodes().len() as u64,
        };

        let all = gpus_of(&spec.task.container).saturating_mul(most_tasks);
        GpuCount { all, uncharged: if is_charged(spec.task.queue.as_deref()) { 0 } else { all } }
    }
}
