//! Plans the return of a project to one of its revisions.

use hoist_convert::{DesiredProject, DesiredService};
use hoist_proto::spec::{ServiceLifecycle, ServiceSpec, UpOptions};
use hoist_store::Tables;

use super::{PlanningFacts, PreparedPlan, ProjectPlanner, orphans, service};
use crate::{control::ControlError, revisions, routes, tasks::missing_record};

/// Plans that the project has exactly these services again. Its networks and volumes stay as they are.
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
    planner.finish()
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
