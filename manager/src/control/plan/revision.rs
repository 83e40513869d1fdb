//! Plans the return of a project to one of its revisions.

use hoist_convert::{DesiredProject, DesiredService};
use hoist_proto::{
    id::NetworkId,
    spec::{ClusterNetwork, PlanAction, PlanStep, ResourceKind, ServiceLifecycle, ServiceSpec, UpOptions},
};
use hoist_store::Tables;

use super::{PlanWrites, PlanningFacts, PreparedPlan, ProjectPlanner, orphans, service};
use crate::{control::ControlError, revisions, rollback, routes, tasks::missing_record};

/// Plans that the project has exactly these services again. Its volumes stay as they are.
pub(crate) fn plan(
    tables: &Tables,
    project: &str,
    services: &[ServiceSpec],
    facts: &PlanningFacts,
) -> Result<PreparedPlan, ControlError> {
    let known = services.iter().map(|spec| revisions::key(spec).to_owned()).collect();
    let mut desired = DesiredProject { project: project.to_owned(), known, ..DesiredProject::default() };
    let options = UpOptions { remove_orphans: true, ..UpOptions::default() };
    let mut planned = PreparedPlan::default();
    planned.plan.project = project.to_owned();
    restore_networks(tables, project, services, &mut planned);

    let held = routes::held::of_project(tables, project);
    for spec in services {
        let there = tables.services().named(&spec.name);
        let runs = |spec: &ServiceSpec| spec.lifecycle == ServiceLifecycle::Running;
        if !runs(spec) && !there.is_some_and(|there| runs(&there.spec)) {
            continue;
        }
        let mut spec = with_present_networks(tables, spec.clone());
        if let Some(there) = there {
            spec = spec.with_backups_of(&there.spec).with_credentials_of(&there.spec);
        }
        if let Some(missing) = missing_record(tables, &spec.task) {
            let service = revisions::key(&spec);
            return Err(ControlError::Refused(format!("service {service} needs {missing}, which no longer exists")));
        }
        move_to_restored_networks(&mut spec, &planned.writes);
        spec.wake();
        service::keep_autoscaled_count(tables, &mut spec);
        // Two services may have different images of the same name.
        let image = spec.task.image.iter().map(|image| (spec.task.container.image.clone(), image.id.clone()));
        let known = PlanningFacts { images: image.collect(), ..facts.clone() };
        let wanted = DesiredService {
            key: revisions::key(&spec).to_owned(),
            spec: spec.clone(),
            networks: Vec::new(),
            volumes: Vec::new(),
            bound_to: Vec::new(),
            chosen: true,
        };
        let mut planner = ProjectPlanner { tables, desired: &desired, options: &options, known: &known, planned };
        planner.planned.writes.released_routes.extend(held.iter().filter(|name| **name == spec.name).cloned());
        service::one(&mut planner, &wanted, spec);
        planned = planner.planned;

        // The `pre_start` steps that a later release has added are only removed for the services in this list.
        desired.services.push(wanted);
    }

    let mut planner = ProjectPlanner { tables, desired: &desired, options: &options, known: facts, planned };
    orphans(&mut planner);
    planner
        .review(|review| planner.planned.writes.networks.iter().for_each(|network| review.network(&network.spec)))?;
    planner.finish()
}

/// Brings back the networks of these services that have been replaced by ones on which no revision has worked.
///
/// Any other network keeps its settings. They may have been meant to last, such as `internal`.
fn restore_networks(tables: &Tables, project: &str, services: &[ServiceSpec], planned: &mut PreparedPlan) {
    let uses = |specs: &[ServiceSpec], id: &NetworkId| specs.iter().any(|spec| spec.task.networks.contains(id));
    let history = tables.revisions_of(project);

    for network in tables.networks().iter().filter(|network| network.project.as_deref() == Some(project)) {
        let Some(replaced) = network.replaced.as_ref().filter(|replaced| uses(services, &replaced.id)) else {
            continue;
        };
        let name = &network.spec.name;

        let has_worked = history.iter().any(|revision| revision.is_good() && uses(&revision.services, &network.id));
        let obstacle = match has_worked {
            true => Some("a revision has worked with them".to_owned()),
            false => rollback::why_network_stays(tables, network, replaced),
        };
        if let Some(why) = obstacle {
            planned.plan.warnings.push(format!(
                "network {name} keeps its present settings, because {why}; to change them, edit the file and run \"hoist up\""
            ));
            continue;
        }

        planned.plan.steps.push(PlanStep {
            action: PlanAction::Recreate,
            resource: ResourceKind::Network,
            name: name.clone(),
            service: None,
            cause: "no revision has worked with its present settings".to_owned(),
        });
        planned.writes.remove_networks.push(ClusterNetwork::clone(network));
        planned.writes.networks.push(rollback::restored_network(network, replaced));
    }
}

fn move_to_restored_networks(spec: &mut ServiceSpec, writes: &PlanWrites) {
    for (present, restored) in writes.remove_networks.iter().zip(&writes.networks) {
        for id in spec.task.networks.iter_mut().filter(|id| **id == present.id) {
            id.clone_from(&restored.id);
        }
        if let Some(replaced) = &present.replaced {
            rollback::restore_addresses(spec, replaced);
        }
    }
}

/// Refers to the networks that now have the names of the definition's, which may have been created again since.
fn with_present_networks(tables: &Tables, mut spec: ServiceSpec) -> ServiceSpec {
    for (id, attachment) in spec.task.networks.iter_mut().zip(&spec.task.container.networks) {
        if let Some(network) = tables.networks().named(&attachment.network) {
            id.clone_from(&network.id);
        }
    }
    spec
}
