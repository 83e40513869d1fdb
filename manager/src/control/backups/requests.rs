//! Turns users' commands into jobs.

use std::collections::{BTreeMap, BTreeSet};

use hoist_proto::spec::{BackupJob, BackupPolicy, BackupWork, CoveredPart, DrillPolicy, RestoreOptions};
use hoist_proto::spec::{ProjectRole, ResourceKind};
use hoist_store::Tables;

use super::{
    catalog::Choice,
    coverage, destination,
    jobs::{self, RequestedJobs},
    relevance,
    search::Search,
    session::BackupNodes,
    status,
    subject::{Subject, list},
    targets,
};
use crate::{
    backup_reports,
    control::{ControlApi, ControlError},
};

type Labels = BTreeMap<String, String>;

#[derive(Debug, Clone, Default)]
pub struct BackupOptions {
    /// Another target than that of the policy.
    pub to: Option<String>,
    /// Whether the data is rightly empty, or much smaller than before.
    pub accepts_size: bool,
}

/// Returns the parts of each backup that a name asks for.
fn groups_named(
    tables: &Tables,
    name: &str,
    control: &ControlApi,
    local_labels: Option<Labels>,
) -> Result<Vec<Vec<CoveredPart>>, ControlError> {
    let mut parts = coverage::all_parts(tables);
    // A standalone machine has no records of plain volumes.
    if let Some(labels) = local_labels.filter(|_| !parts.iter().any(|covered| covered.part.source == name)) {
        let policy = coverage::policy_of_volume(tables, name).or_else(|| BackupPolicy::of_labels(&labels).ok());
        parts.push(CoveredPart {
            policy: policy.unwrap_or_default(),
            ..coverage::volume_part(tables, name, &control.inner.node)
        });
    }
    parts.retain(|covered| control.may_have_part(ProjectRole::View, &covered.part));

    let Some(subject) = Subject::find(name, &parts.iter().map(|covered| &covered.part).collect::<Vec<_>>())? else {
        return Err(ControlError::Refused(format!(
            "no such volume: {name}, and no service or project of this name has written data"
        )));
    };

    let has_policy = parts.iter().any(|covered| covered.policy.to.is_some() && subject.covers(&covered.part));
    parts.retain(|covered| if has_policy { covered.policy.to.is_some() } else { subject.covers(&covered.part) });
    Ok(coverage::groups(parts, |covered| subject.covers(&covered.part)))
}

fn backup_job(tables: &Tables, parts: Vec<CoveredPart>, options: &BackupOptions) -> Result<BackupJob, ControlError> {
    let only_one = || targets::names(tables).next().filter(|_| targets::names(tables).count() == 1).cloned();
    let Some(target) = options.to.clone().or_else(|| parts.first()?.policy.to.clone()).or_else(only_one) else {
        return Err(ControlError::Refused(
            "no x-hoist-backup names a target for this data: add that key, or name a target with --to; hoist backup target ls lists them, and hoist backup target add adds one".into(),
        ));
    };

    targets::find(tables, &target)?;
    Ok(BackupJob {
        warnings: coverage::gaps_in_backup(tables, &parts),
        ..jobs::new_backup(parts, target, options.accepts_size)
    })
}

/// Chooses the snapshots that a restore of this name takes.
fn choose(tables: &Tables, mut search: Search, name: &str, options: &RestoreOptions) -> Result<Choice, ControlError> {
    search.catalog.entries.retain(|entry| {
        options.at.is_none_or(|at| entry.set().moment.as_second() <= at.as_second())
            && options.origin.as_ref().is_none_or(|origin| entry.set().origin == *origin)
    });

    let subject = search.catalog.find_subject(name)?;
    let mut choice = subject.as_ref().map(|subject| search.catalog.choose(subject)).transpose()?.unwrap_or_default();
    if subject.is_none() {
        search.find_id(name).into_iter().for_each(|entry| choice.take(entry));
    }

    if let Some(Subject::Project(project)) = &subject {
        relevance::leave_out_former_services(tables, project, &mut choice);
    }
    match subject {
        Some(Subject::Service(_) | Subject::Project(_)) => relevance::keep_mounted(tables, &mut choice.entries),
        _ if options.only || options.name.is_some() => {}
        _ => {
            let mut mates = choice.entries.iter().flat_map(|entry| search.catalog.mates(entry)).cloned().collect();
            relevance::keep_mounted(tables, &mut mates);
            mates.iter().for_each(|mate| choice.take(mate));
        }
    }

    if choice.entries.is_empty() {
        return Err(search.not_found(name));
    }
    choice.warnings.append(&mut search.failures);
    Ok(choice)
}

/// A dump is not the files of its volume, so it must never take their place. Returns what to do instead.
fn leave_out_dumps(choice: &mut Choice) -> Result<Option<String>, ControlError> {
    let dumps =
        list(choice.entries.extract_if(.., |entry| entry.snapshot.note.is_dump).map(|entry| entry.part().name()));
    let advice = format!("the backup of {dumps} is a dump; restore it with --as NAME, and load its file \"dump\"");

    if choice.entries.is_empty() {
        return Err(ControlError::Refused(advice));
    }
    Ok((!dumps.is_empty()).then_some(advice))
}

/// Returns the service of this name, or those whose backups cover the volume or the project.
fn services_named(tables: &Tables, name: &str, parts: &[CoveredPart]) -> Result<BTreeSet<String>, ControlError> {
    if coverage::existing_service(tables, name).is_some() {
        return Ok([name.to_owned()].into());
    }

    let mut services = match Subject::find(name, &parts.iter().map(|covered| &covered.part).collect::<Vec<_>>())? {
        None => BTreeSet::new(),
        Some(Subject::Service(service)) => [service].into(),
        Some(subject) => {
            let named = || parts.iter().filter(|covered| subject.covers(&covered.part));
            let has_policy = named().any(|covered| covered.policy.to.is_some());
            let backed_up = named().filter(|covered| covered.policy.to.is_some() == has_policy);
            backed_up.flat_map(|covered| covered.part.services()).map(str::to_owned).collect()
        }
    };

    services.retain(|service| coverage::drilled_service(tables, service).is_some());
    if services.is_empty() { Err(ControlError::NoSuchService(name.to_owned())) } else { Ok(services) }
}

impl ControlApi {
    /// Backs up a volume, a service or a project. `local_labels` are those of this node's volume of that name.
    #[hoist_toolbox::boxed]
    pub async fn request_backup(
        &self,
        name: &str,
        local_labels: Option<Labels>,
        options: BackupOptions,
    ) -> Result<RequestedJobs, ControlError> {
        self.request_jobs(|tables| {
            let groups = groups_named(tables, name, self, local_labels)?;
            groups.into_iter().map(|parts| backup_job(tables, parts, &options)).collect()
        })
        .await
    }

    /// Restores a volume, a service, a project, or the snapshot with this id.
    pub async fn request_restore(
        &self,
        nodes: &impl BackupNodes,
        name: &str,
        mut options: RestoreOptions,
    ) -> Result<RequestedJobs, ControlError> {
        options.name.take_if(|new_name| new_name == name);
        if options.salvage && options.name.is_none() {
            return Err(ControlError::Refused(
                "damaged files must not replace others; use --salvage with --as NAME".into(),
            ));
        }
        if options.restart && options.name.is_some() {
            return Err(ControlError::Refused("a restore with --as needs no --restart: it replaces no data".into()));
        }

        let wanted = options.node.as_deref().map(|node| self.node(node)).transpose()?.map(|node| node.id);
        let search = self.search(nodes, Some(name), options.from.as_deref()).await?;

        let sources = search.catalog.entries.iter().map(|entry| entry.part().source.as_str());
        let volumes = sources.chain(options.name.as_deref()).filter(|_| self.rights.is_some());
        let found = self.find_objects(volumes.map(|name| (ResourceKind::Volume, name)).collect()).await;

        self.request_jobs_for(&found, |tables| {
            let mut choice = choose(tables, search, name, &options)?;
            let trusted = choice.entries.iter().filter(|entry| entry.is_own && entry.is_good());
            let doubts = trusted.filter_map(|entry| backup_reports::why_none_counts(tables, entry.part()));
            choice.warnings.extend(doubts.cloned());

            let planner = destination::RestorePlanner { tables, wanted: wanted.as_ref(), leader: &self.inner.node };
            let omission = if options.name.is_none() { leave_out_dumps(&mut choice)? } else { None };
            let parts = match &options.name {
                Some(new_name) => vec![planner.under_new_name(choice.entries, new_name)?],
                None => planner.in_place(choice.entries)?,
            };
            choice.warnings.extend(relevance::nested_data(tables, &parts));
            choice.warnings.extend(parts.iter().find_map(|restored| destination::unsuitable_node(tables, restored)));

            let subject = list(parts.iter().map(|restored| restored.snapshot.note.part.name()));
            let targets = parts.iter().map(|restored| restored.target.clone()).collect();
            let work =
                BackupWork::Restore { parts, salvages: options.salvage, omission, restarts_users: options.restart };
            let job = jobs::new(subject, targets, work);
            Ok(vec![BackupJob { warnings: choice.warnings, ..job }])
        })
        .await
    }

    /// Tries out the backup that a restore of each service would take. `settings` override those of its policy.
    #[hoist_toolbox::boxed]
    pub async fn request_drill(&self, name: &str, settings: DrillPolicy) -> Result<RequestedJobs, ControlError> {
        self.request_jobs(|tables| {
            let mut parts = coverage::all_parts(tables);
            parts.retain(|covered| self.may_have_part(ProjectRole::View, &covered.part));
            let drill_of = |service: String| {
                let own = status::drill_policy(tables, &service, parts.iter());
                let drill = DrillPolicy {
                    cron: None,
                    command: settings.command.clone().or(own.command),
                    timeout: settings.timeout.or(own.timeout),
                };
                jobs::new(service, Vec::new(), BackupWork::Drill(drill))
            };
            Ok(services_named(tables, name, &parts)?.into_iter().map(drill_of).collect())
        })
        .await
    }

    /// Reads and verifies all data of a target.
    #[hoist_toolbox::boxed]
    pub async fn request_check(&self, target: &str) -> Result<RequestedJobs, ControlError> {
        self.backup_target(target)?;
        self.request_jobs(|_| {
            Ok(vec![jobs::new(target.to_owned(), vec![target.to_owned()], BackupWork::Check { slice: None })])
        })
        .await
    }
}
