//! Compares what a project asks for with the current state, and returns the steps, each with its cause, and the writes
//! that carry them out. Planning itself changes nothing.

mod conflicts;
mod containers;
mod existing;
mod files;
mod hidden_routes;
mod networks;
mod recreation;
mod revision;
mod sent_files;
mod service;
mod undo_data;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};

use hoist_convert::{DesiredProject, pre_start};
use hoist_proto::{
    id::{ConfigId, NodeId, SecretId, ServiceId, TaskId, VolumeId},
    spec::{
        ClusterNetwork, ClusterVolume, Config, Confinement, Plan, PlanAction, PlanStep, ProjectInputs, ResourceKind,
        Secret, SentFiles, Service, ServiceSpec, Task, TaskImage, TaskState, UpOptions, VolumeSpec,
    },
};
use hoist_store::{RecordIndex, StoreError, Tables, Tx};

use super::{
    ControlError, FoundContainer,
    confine::{FoundObjects, Review},
    data_notices, devices,
};
use crate::{jobs::replicas, marks::OUTDATED_SPEC_HASH, placement, routes, tasks};

pub(crate) use revision::plan as plan_rollback;
pub(crate) use service::exact_image;
pub(crate) use volumes::is_template;

/// The writes of a plan, in the order in which they are made.
#[derive(Debug, Default)]
pub(crate) struct PlanWrites {
    pub(crate) remove_networks: Vec<ClusterNetwork>,
    pub(crate) networks: Vec<ClusterNetwork>,
    pub(crate) volumes: Vec<ClusterVolume>,
    pub(crate) secrets: Vec<Secret>,
    pub(crate) configs: Vec<Config>,
    pub(crate) services: Vec<Service>,
    /// Tasks that have ended and whose slots are to be filled again.
    pub(crate) end: Vec<TaskId>,
    /// Tasks whose containers stay, although their services change.
    pub(crate) keep: Vec<TaskId>,
    /// Tasks whose containers are replaced, although their services do not change.
    pub(crate) outdated: Vec<TaskId>,
    /// Tasks that do not restart, although a dependency with `restart: true` is recreated.
    pub(crate) undisturbed: Vec<TaskId>,
    /// Removed services whose routes are no longer held.
    pub(crate) released_routes: Vec<String>,
    pub(crate) unused_secrets: Vec<SecretId>,
    pub(crate) unused_configs: Vec<ConfigId>,
}

/// A plan with the writes that carry it out.
#[derive(Debug, Default)]
pub(crate) struct PreparedPlan {
    pub(crate) plan: Plan,
    pub(crate) writes: PlanWrites,
    /// The services that are started, in order; `removed` has those that are removed.
    pub(crate) services: Vec<ServiceId>,
    pub(crate) removed: Vec<ServiceId>,
    /// The volumes that must be deleted first, each with the keys of the services that mount it.
    pub(crate) outdated_volumes: BTreeMap<VolumeId, Vec<String>>,
}

/// Facts that planning needs besides the records.
#[derive(Debug, Clone, Default)]
pub(crate) struct PlanningFacts {
    /// The node that has these images.
    pub(crate) node: Option<NodeId>,
    /// Ids of the images on that node, by the name that services use.
    pub(crate) images: BTreeMap<String, String>,
    /// Whether the request was made without the project's directory, from the files of a revision.
    pub(crate) is_from_stored_files: bool,
    /// The images that stay as they are deployed, by name: the built ones of such a request, and those with outdated names.
    pub(crate) kept_images: BTreeMap<String, TaskImage>,
    /// The TCP ports that the images of routed services expose, by the same names.
    pub(crate) exposed_ports: BTreeMap<String, Vec<u16>>,
    /// The node that received the request; `own_paths` are the paths that exist only on its disks.
    pub(crate) asked: Option<NodeId>,
    pub(crate) own_paths: Vec<String>,
    /// The images that replace bind mounts, by path; `None` if the client cannot send files.
    pub(crate) sent_files: Option<BTreeMap<String, SentFiles>>,
    /// Where these images are, by name. A plan that is only shown may lack them.
    pub(crate) file_images: BTreeMap<String, TaskImage>,
    /// The project's volumes as this node has them, by name. Another tool may have recreated them.
    pub(crate) volumes: BTreeMap<String, VolumeSpec>,
    /// The inputs with which the client read the compose files.
    pub(crate) inputs: Option<ProjectInputs>,
    /// The paths of the secrets and configs whose files this node has, by reference (`secret:KEY`, `config:KEY`).
    pub(crate) file_sources: BTreeMap<String, String>,
    /// The networks, volumes and named containers that this node does not have; `None` if that could not be determined.
    pub(crate) missing: Option<BTreeSet<(ResourceKind, String)>>,
    /// The project's containers on this node, by id.
    pub(crate) containers: BTreeMap<String, FoundContainer>,
    /// The services of the active profiles, whether they are selected or not.
    pub(crate) active: BTreeSet<String>,
    /// The settings of the file that have no effect here.
    pub(crate) ignored: Vec<String>,
    /// The limits of the user who makes the request.
    pub(crate) confinement: Option<Confinement>,
    /// What the nodes have of the project's volumes and networks; only looked up for a confined user.
    pub(crate) found: FoundObjects,
    /// The GPUs of the project's one-off containers; only counted for a confined user.
    pub(crate) one_off_gpus: u64,
}

impl PlanningFacts {
    /// Returns whether a task has ended on this node, and its container is gone.
    fn lacks_container_of(&self, task: &Task) -> bool {
        self.missing.is_some()
            && task.node == self.node
            && task.status.state.is_final()
            && self.container_of(task).is_none()
    }

    fn container_of(&self, task: &Task) -> Option<&FoundContainer> {
        self.containers.get(task.status.container_id.as_ref()?)
    }

    /// Returns whether the node that received the request is known to lack the object.
    pub(crate) fn lacks(&self, kind: ResourceKind, name: &str) -> bool {
        self.missing.as_ref().is_some_and(|missing| missing.contains(&(kind, name.to_owned())))
    }
}

/// A plan under construction, with all its inputs.
pub(crate) struct ProjectPlanner<'a> {
    pub(crate) tables: &'a Tables,
    pub(crate) desired: &'a DesiredProject,
    pub(crate) options: &'a UpOptions,
    pub(crate) known: &'a PlanningFacts,
    pub(crate) planned: PreparedPlan,
}

impl ProjectPlanner<'_> {
    fn step(&mut self, action: PlanAction, resource: ResourceKind, name: &str, service: Option<&str>, cause: &str) {
        self.planned.plan.steps.push(PlanStep {
            action,
            resource,
            name: name.to_owned(),
            service: service.map(str::to_owned),
            cause: cause.to_owned(),
        });
    }

    /// Returns whether a stored service is no longer in the project's file, and is removed for that reason.
    fn removes_as_orphan(&self, spec: &ServiceSpec) -> bool {
        let origin = spec.compose.as_ref().filter(|origin| origin.project == self.desired.project);
        self.options.remove_orphans && origin.is_some_and(|origin| !self.desired.known.contains(&origin.service))
    }

    fn warn(&mut self, warning: String) {
        self.planned.plan.warnings.push(warning);
    }

    /// Checks something against the limits of a confined user, with the services that are planned so far.
    fn review(&self, check: impl FnOnce(&mut Review<'_>)) -> Result<(), ControlError> {
        let Some(confinement) = &self.known.confinement else { return Ok(()) };
        let writes = &self.planned.writes;

        let written = writes.services.iter().map(|service| &service.spec);
        let is_unwritten = |name: &&String| writes.services.iter().all(|service| service.spec.name != **name);
        let unwritten = self.desired.services.iter().map(|wanted| &wanted.spec.name).filter(is_unwritten);
        let specs: Vec<_> =
            written.chain(unwritten.filter_map(|name| Some(&self.tables.services().named(name)?.spec))).collect();

        let mut review = Review::new(self.tables, confinement, &self.known.found).with_plan(
            &specs,
            &writes.secrets,
            &writes.configs,
        );
        check(&mut review);
        review.finish()
    }

    /// Returns the plan, unless it must be refused. Every plan ends here.
    fn finish(mut self) -> Result<PreparedPlan, ControlError> {
        self.review(|review| review.planned_services(self.known.one_off_gpus))?;
        self.review(|review| review.declared_objects(self.desired))?;
        self.planned.check(self.tables)?;
        Ok(self.planned)
    }
}

/// Plans `up`.
pub(crate) fn plan(
    tables: &Tables,
    desired: &DesiredProject,
    options: &UpOptions,
    known: &PlanningFacts,
) -> Result<PreparedPlan, ControlError> {
    let mut planner = ProjectPlanner { tables, desired, options, known, planned: PreparedPlan::default() };
    planner.planned.plan.project.clone_from(&desired.project);
    planner.planned.plan.warnings.extend(known.ignored.iter().cloned());
    // Later steps would tell what others have.
    planner.review(|review| review.declared_names(desired))?;
    conflicts::check(&planner)?;
    if let Some(warning) = conflicts::renamed_project(&planner).filter(|_| known.confinement.is_none()) {
        planner.warn(warning);
    }
    let networks = networks::plan(&mut planner)?;
    let volumes = volumes::plan(&mut planner)?;
    let files = files::plan(&mut planner)?;
    service::plan(&mut planner, &networks, &volumes, &files)?;
    restarting_dependents(&mut planner);
    orphans(&mut planner);
    held_routes(&mut planner);
    files::unused(&mut planner);
    planner.finish()
}

/// On one machine, makes the restart of dependents that were not selected a part of the command. Orphans, inactive
/// profiles and containers that have ended are left alone.
fn restarting_dependents(planner: &mut ProjectPlanner<'_>) {
    let tables = planner.tables;
    let is_recreated = |service: &&Service| {
        tables.services().get(&service.id).is_none_or(|there| there.spec_hash != service.spec_hash)
    };
    let recreated: BTreeSet<String> =
        planner.planned.writes.services.iter().filter(is_recreated).map(|service| service.spec.name.clone()).collect();

    for service in tables.services().by(RecordIndex::Project, &planner.desired.project) {
        let restarts = service.spec.depends_on.iter().any(|on| on.restart && recreated.contains(&on.service));
        if !restarts
            || !tasks::is_on_one_machine(tables, &service.spec)
            || planner.planned.services.contains(&service.id)
        {
            continue;
        }

        let is_active = planner.known.active.contains(tasks::short_name(service));
        let wanted = tables.tasks_of(&service.id).filter(|task| task.desired == TaskState::Running);
        let (running, others): (Vec<_>, Vec<_>) =
            wanted.partition(|task| is_active && task.status.state == TaskState::Running);
        planner.planned.services.extend(running.first().map(|task| task.service.clone()));
        planner.planned.writes.undisturbed.extend(others.iter().map(|task| task.id.clone()));
    }
}

/// Removes the project's services that are no longer in its file, or warns about them.
fn orphans(planner: &mut ProjectPlanner<'_>) {
    let (tables, desired) = (planner.tables, planner.desired);
    let is_desired = |name: &String| desired.services.iter().any(|service| service.key == *name);
    let orphans: Vec<_> = tables
        .services()
        .by(RecordIndex::Project, &desired.project)
        .filter(|service| service.spec.compose.as_ref().is_some_and(|origin| !desired.known.contains(&origin.service)))
        // Keep the steps of services that this request does not affect.
        .filter(|service| {
            pre_start::owner(service).is_none_or(|owner| is_desired(owner) || !desired.known.contains(owner))
        })
        .filter(|service| service.spec.lifecycle != hoist_proto::spec::ServiceLifecycle::Removed)
        .cloned()
        .collect();
    let mut left = Vec::new();
    for service in orphans {
        let names = container_names(tables, &service);
        let stale_step = pre_start::owner(&service).is_some_and(is_desired);
        if !planner.options.remove_orphans && !stale_step {
            left.extend(names);
            continue;
        }
        let key = service.spec.compose.as_ref().map(|origin| origin.service.clone());
        for name in names {
            planner.step(
                PlanAction::Remove,
                ResourceKind::Container,
                &name,
                key.as_deref(),
                "the file has no such service",
            );
        }
        let mut removed = (*service).clone();
        removed.spec.lifecycle = hoist_proto::spec::ServiceLifecycle::Removed;
        removed.spec.stop_timeout = planner.options.timeout;
        planner.planned.removed.push(removed.id.clone());
        planner.planned.writes.services.push(removed);
    }
    if !left.is_empty() && !planner.options.ignore_orphans {
        planner.warn(format!(
            "found orphan containers ({}) for this project: if you removed or renamed a service in the compose file, \
             run this command with --remove-orphans to clean up",
            left.join(", ")
        ));
    }
}

/// Releases the routes of removed services that return, or are no longer in the file.
fn held_routes(planner: &mut ProjectPlanner<'_>) {
    let desired = planner.desired;
    let returns = |name: &String| desired.services.iter().any(|service| service.spec.name == *name);
    let is_in_file =
        |name: &String| desired.known.iter().any(|key| hoist_convert::service_name(&desired.project, key) == *name);

    let held = routes::held::of_project(planner.tables, &desired.project);
    planner.planned.writes.released_routes =
        held.into_iter().filter(|name| returns(name) || !is_in_file(name)).collect();
}

/// Returns the names of a service's containers.
pub(crate) fn container_names(tables: &Tables, service: &Service) -> Vec<String> {
    let mut names: Vec<String> = tables
        .tasks_of(&service.id)
        .filter(|task| task.desired != TaskState::Remove)
        .map(|task| task.name.clone())
        .collect();
    names.sort();
    names.dedup();
    names
}

impl PreparedPlan {
    /// Refuses what cannot be carried out, and warns of what is carried out differently than the file asks.
    fn check(&mut self, tables: &Tables) -> Result<(), ControlError> {
        let specs: Vec<_> = self.writes.services.iter().map(|service| &service.spec).collect();
        let files = routes::RouteFiles { tables, new_secrets: &self.writes.secrets, new_configs: &self.writes.configs };
        routes::check(files, &specs).map_err(|refusal| ControlError::Conflict(refusal.to_string()))?;
        self.plan.warnings.extend(routes::warnings(tables, &self.plan.project, &specs));

        for service in &self.writes.services {
            placement::check_change(tables, service).map_err(ControlError::Precondition)?;
            self.plan.warnings.extend(data_notices::of_change(tables, service));
            self.plan.warnings.extend(replicas::lost_turn(tables, &service.spec));
            self.plan.warnings.extend(hidden_routes::check(tables, &self.writes.networks, &service.spec)?);
        }
        Ok(())
    }
}

impl PlanWrites {
    /// Refuses a definition that could never get its devices or its turn in the queue. It would replace one that works.
    pub(crate) fn check_requests(&self, tx: &Tx<'_>) -> Result<(), ControlError> {
        for service in &self.services {
            let before = tx.services().get(&service.id).map(|there| &there.spec);
            devices::check(tx, &service.spec, before)?;
            replicas::check_service(tx, &service.spec, before)?;
        }
        Ok(())
    }

    /// Applies all of the plan's writes.
    pub(crate) fn write(self, tx: &mut Tx<'_>) -> Result<(), StoreError> {
        for network in &self.remove_networks {
            tx.remove::<ClusterNetwork>(&network.id)?;
        }
        self.networks.into_iter().try_for_each(|network| tx.put(network))?;
        self.volumes.into_iter().try_for_each(|volume| tx.put(volume))?;
        self.secrets.into_iter().try_for_each(|secret| tx.put(secret))?;
        self.configs.into_iter().try_for_each(|config| tx.put(config))?;
        tasks::follow_new_dependencies(tx, &self.services)?;
        for mut service in self.services {
            let stored = tx.services().get(&service.id).and_then(|there| there.update.as_ref());
            if let Some(update) = service.update.as_mut().filter(|update| Some(&**update) != stored) {
                update.started = tx.now();
            }
            tx.put(service)?;
        }
        self.remove_networks.iter().try_for_each(|old| networks::carry_over(tx, old))?;
        for task in &self.end {
            tx.modify::<Task>(task, |task| task.desired = TaskState::Shutdown)?;
        }
        self.keep.iter().try_for_each(|task| tasks::keep_container(tx, task))?;
        self.undisturbed.iter().try_for_each(|task| tasks::skip_restart(tx, task))?;
        for task in &self.outdated {
            tx.modify::<Task>(task, |task| task.spec_hash = OUTDATED_SPEC_HASH.into())?;
        }
        routes::held::release(tx, &self.released_routes)?;
        self.unused_secrets.iter().try_for_each(|id| tx.remove::<Secret>(id))?;
        self.unused_configs.iter().try_for_each(|id| tx.remove::<Config>(id))
    }
}

#[cfg(test)]
mod tests;
