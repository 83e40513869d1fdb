//! Scales a service to zero when it has had no request for its `idle` time, and back when one arrives.

use std::{collections::HashMap, sync::Arc, time::Duration};

use hoist_manager::chronicle::about_service;
use hoist_proto::{
    id::ServiceId,
    spec::{Service, ServiceLifecycle, TaskState, UpdateState},
};
use hoist_store::Tables;
use hoist_timeline::{Entry, EntryKind};
use tokio::time::Instant;

use crate::Leader;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How often waiting requests make a service try again to start.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);
/// After a reboot, a node reports its tasks one by one, so a service may still count as serving when its dependency does not.
const REPORTS_SETTLE: Duration = Duration::from_secs(5);

/// The last sign of life of a service.
struct Activity {
    at: Instant,
    /// The number of its requests so far, and the version of its record.
    marks: (u64, u64),
}

fn may_sleep(service: &Service) -> bool {
    service.spec.sleep_after.is_some() && service.spec.lifecycle == ServiceLifecycle::Running
}

/// What a service has to do, apart from requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Duty {
    /// An update has to be watched, a backup dumps its data, or a service that depends on it runs.
    Needed,
    Serving,
    /// It has woken up, and does not serve yet. A restart policy need not be there to repeat a start that has failed.
    Starting,
    Asleep,
    /// It is asleep, and a start would make a restore of its data fail.
    BeingRestored,
    /// A reboot has stopped its containers, and no restart policy brings them back. A request can, once it is asleep.
    Interrupted,
}

fn is_being_restored(tables: &Tables, service: &Service) -> bool {
    let mut parts = tables.open_backup_jobs().flat_map(|job| job.restored_parts());
    parts.any(|restored| restored.is_in_place && restored.snapshot.note.part.belongs_to(&service.spec.name))
}

fn duty(tables: &Tables, service: &Service) -> Duty {
    let update = service.update.as_ref().map(|update| update.state);
    let is_updating = matches!(update, Some(UpdateState::Updating | UpdateState::RollbackStarted));
    let mut dependent_tasks = tables.dependents_of(&service.spec.name).flat_map(|other| tables.tasks_of(&other.id));

    if service.spec.is_asleep() && is_being_restored(tables, service) {
        Duty::BeingRestored
    } else if !is_updating && !service.spec.is_asleep() && tables.was_interrupted(&service.id) {
        Duty::Interrupted
    } else if is_updating
        || tables.is_being_dumped(&service.spec.name)
        || dependent_tasks.any(|task| task.desired <= TaskState::Running && !task.status.state.is_final())
    {
        Duty::Needed
    } else if tables.tasks_of(&service.id).any(|task| task.status.is_serving()) {
        Duty::Serving
    } else if service.spec.is_asleep() {
        Duty::Asleep
    } else {
        Duty::Starting
    }
}

/// Returns whether a reboot has stopped a dependency of a service. A rollback can start the service without it.
fn has_interrupted_dependency(tables: &Tables, service: &Service) -> bool {
    let mut dependencies = service.spec.depends_on.iter().filter_map(|other| tables.services().named(&other.service));
    dependencies.any(|other| other.spec.lifecycle == ServiceLifecycle::Running && tables.was_interrupted(&other.id))
}

async fn set_asleep(leader: &Leader, service: &Service, is_asleep: bool, duty: Duty) {
    if let Err(error) = leader.control.set_asleep(&service.id, is_asleep).await {
        tracing::warn!(service = service.spec.name, %error, "cannot scale the service");
        return;
    }

    let (what, cause) = match duty {
        Duty::Interrupted => ("went to sleep", "a reboot has stopped it"),
        _ if is_asleep => ("went to sleep", "it has had no request for its idle time"),
        Duty::Needed => ("woke up", "an update, a backup or another service needs it"),
        _ => ("woke up", "a request has arrived"),
    };
    let entry = Entry::new(leader.now(), EntryKind::Scale, format!("service {}", service.spec.name), what);
    about_service(service, entry).because(cause).record();
}

async fn retry_wake_up(leader: &Leader, service: &Service) {
    if let Err(error) = leader.control.retry_wake_up(&service.id).await {
        tracing::warn!(service = service.spec.name, %error, "cannot start the service again");
    }
}

pub(crate) async fn run(leader: &Leader) {
    let mut reports = leader.control.proxy_reports();
    let mut activities = HashMap::<ServiceId, Activity>::new();
    let mut retries = HashMap::<ServiceId, Instant>::new();
    let mut serving_alone_since = HashMap::<ServiceId, Instant>::new();

    loop {
        leader.wait_for(may_sleep).await;
        let services: Vec<(Arc<Service>, Duty)> = leader.view(|tables| {
            let sleepers = tables.services().iter().filter(|service| may_sleep(service));
            sleepers.map(|service| (service.clone(), duty(tables, service))).collect()
        });
        activities.retain(|id, _| services.iter().any(|(service, _)| service.id == *id));
        retries.retain(|_, at| at.elapsed() < RETRY_INTERVAL);
        let mut earlier_alone = std::mem::take(&mut serving_alone_since);

        for (service, duty) in services {
            let load = leader.control.service_load(&service.spec.name);
            let now = Activity { at: Instant::now(), marks: (load.total, service.meta.version) };
            // A service that is still starting is not idle.
            let unchanged = activities
                .remove(&service.id)
                .filter(|last| last.marks == now.marks && load.open == 0 && duty == Duty::Serving);
            let last = activities.entry(service.id.clone()).or_insert(unchanged.unwrap_or(now));
            let is_asleep = match service.spec.is_asleep() {
                _ if duty == Duty::Needed => false,
                _ if duty == Duty::Interrupted => true,
                true => load.open == 0 || duty == Duty::BeingRestored,
                false => service.spec.sleep_after.is_some_and(|idle| last.at.elapsed() >= idle),
            };
            let is_incomplete = match duty {
                Duty::Starting => load.open > 0,
                Duty::Serving if leader.view(|tables| has_interrupted_dependency(tables, &service)) => {
                    let since = earlier_alone.remove(&service.id).unwrap_or_else(Instant::now);
                    serving_alone_since.insert(service.id.clone(), since);
                    since.elapsed() >= REPORTS_SETTLE
                }
                _ => false,
            };

            if is_asleep != service.spec.is_asleep() {
                set_asleep(leader, &service, is_asleep, duty).await;
            } else if is_incomplete && !retries.contains_key(&service.id) {
                retries.insert(service.id.clone(), Instant::now());
                retry_wake_up(leader, &service).await;
            }
        }
        let _ = tokio::time::timeout(CHECK_INTERVAL, reports.changed()).await;
    }
}
