//! The steps that a pass decides on.

use std::{collections::BTreeMap, fmt, sync::Arc};

use hoist_proto::{
    clock::Timestamp,
    id::{ConfigId, NetworkId, SecretId, ServiceId, TaskId, VolumeId},
    spec::{
        ClusterNetwork, ClusterVolume, Config, DependencyCondition, Secret, Service, ServiceDependency,
        ServiceLifecycle, Task, TaskState,
    },
};
use hoist_store::{StoreError, Tx};

use crate::placement::checkpoints;
use crate::tasks::skip_allocator;
use crate::{rollback, routes};

/// One write, with its cause.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum ReconcileStep {
    Create { task: Box<Task>, cause: String },
    Desire { task: TaskId, name: String, desired: TaskState, cause: String },
    Start { task: TaskId, name: String, with: BTreeMap<String, String> },
    Rename { task: TaskId, name: String },
    Forget { task: TaskId, name: String, cause: String },
    Service { service: Box<Service>, cause: String },
    RemoveService { service: ServiceId, name: String },
    RemoveNetwork { network: NetworkId, name: String },
    RemoveVolume { volume: VolumeId, name: String },
    RemoveSecret { secret: SecretId, name: String },
    RemoveConfig { config: ConfigId, name: String },
}

/// Everything that a pass decides, and when to check again even if nothing changes.
#[derive(Debug, Default)]
pub(crate) struct ReconcileDecision {
    pub(crate) steps: Vec<ReconcileStep>,
    pub(crate) wake: Option<Timestamp>,
    /// Whether the next decision depends on what the scheduler does with one of the service's tasks.
    pub(crate) awaits_placement: bool,
    /// The services whose progress the next decision depends on, because they end or start first.
    pub(crate) awaits: Vec<ServiceId>,
}

impl ReconcileDecision {
    pub(crate) fn wake_at(&mut self, at: Timestamp) {
        self.wake = Some(self.wake.map_or(at, |earlier| earlier.min(at)));
    }

    pub(crate) fn set_desired_state(&mut self, task: &Task, desired: TaskState, cause: impl Into<String>) {
        self.steps.push(ReconcileStep::Desire {
            task: task.id.clone(),
            name: name(task),
            desired,
            cause: cause.into(),
        });
    }

    pub(crate) fn delete_task(&mut self, task: &Task, cause: impl Into<String>) {
        self.steps.push(ReconcileStep::Forget { task: task.id.clone(), name: name(task), cause: cause.into() });
    }
}

/// Returns a task's name for messages.
pub(crate) fn name(task: &Task) -> String {
    format!("{}.{}", task.service_name, task.slot)
}

impl fmt::Display for ReconcileStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Create { task, cause } => {
                write!(f, "create {} desired {} ({cause})", name(task), task.desired)?;
                if let Some(at) = task.start_after {
                    write!(f, " not before {at}")?;
                }
                Ok(())
            }
            Self::Desire { name, desired, cause, .. } => write!(f, "{name} is to be {desired} ({cause})"),
            Self::Start { name, .. } => write!(f, "{name} is to be running (nothing to wait for)"),
            Self::Rename { task, name } => write!(f, "rename {task} to {name} (its predecessor is gone)"),
            Self::Forget { name, cause, .. } => write!(f, "forget {name} ({cause})"),
            Self::Service { service, cause } => write!(f, "write service {} ({cause})", service.spec.name),
            Self::RemoveService { name, .. } => write!(f, "remove service {name}"),
            Self::RemoveNetwork { name, .. } => write!(f, "remove network {name}"),
            Self::RemoveVolume { name, .. } => write!(f, "remove volume {name}"),
            Self::RemoveSecret { name, .. } => write!(f, "remove secret {name}"),
            Self::RemoveConfig { name, .. } => write!(f, "remove config {name}"),
        }
    }
}

impl fmt::Display for ReconcileDecision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for step in &self.steps {
            writeln!(f, "{step}")?;
        }
        match self.wake {
            Some(at) => writeln!(f, "check again at {at}"),
            None => Ok(()),
        }
    }
}

/// What the log says about a step, once that has been committed.
pub(crate) enum StepLine {
    Decision { text: String, task: Option<TaskId> },
    Routine(String),
}

impl StepLine {
    pub(crate) fn log(&self) {
        match self {
            Self::Decision { text, task } => {
                tracing::info!(id = task.as_ref().map(tracing::field::display), "{}", text.escape_debug());
            }
            Self::Routine(text) => tracing::debug!("{}", text.escape_debug()),
        }
    }
}

impl ReconcileStep {
    pub(crate) fn log_line(&self) -> StepLine {
        let text = self.to_string();
        match self {
            Self::Create { task, .. } => StepLine::Decision { text, task: Some(task.id.clone()) },
            Self::Desire { task, .. } => StepLine::Decision { text, task: Some(task.clone()) },
            Self::Start { .. } | Self::Rename { .. } | Self::Forget { .. } => StepLine::Routine(text),
            _ => StepLine::Decision { text, task: None },
        }
    }

    /// Carries the step out.
    pub(crate) fn write(self, tx: &mut Tx<'_>) -> Result<(), StoreError> {
        match self {
            Self::Create { mut task, .. } => {
                skip_allocator(tx, &mut task);
                tx.put(*task)
            }
            Self::Desire { task, desired, .. } => {
                let Some(service) = tx.get::<Task>(&task).map(|task| task.service.clone()) else { return Ok(()) };
                let wish = tx.get::<Service>(&service).map(|s| (s.spec.stop_timeout, s.spec.remove_volumes));
                tx.modify::<Task>(&task, |task| {
                    task.desired = desired;
                    if let Some((timeout, volumes)) = wish
                        && (task.spec.stop_timeout, task.spec.remove_volumes) != (timeout, volumes)
                    {
                        let spec = Arc::make_mut(&mut task.spec);
                        spec.stop_timeout = timeout;
                        spec.remove_volumes = volumes;
                    }
                })
            }
            Self::Start { task, with, .. } => tx.modify::<Task>(&task, |task| {
                task.desired = TaskState::Running;
                task.started_with = with;
            }),
            Self::Rename { task, name } => tx.modify::<Task>(&task, |task| {
                task.name = name;
                task.has_interim_name = false;
            }),
            Self::Forget { task, .. } => tx.remove::<Task>(&task),
            Self::Service { service, .. } => {
                rollback::store(tx, *service).and_then(|()| checkpoints::note_readiness(tx))
            }
            Self::RemoveService { service, .. } => {
                pass_dependencies_on(tx, &service)?;
                tx.remove::<Service>(&service)?;
                routes::held::release_abandoned(tx)
            }
            Self::RemoveNetwork { network, .. } => tx.remove::<ClusterNetwork>(&network),
            Self::RemoveVolume { volume, .. } => tx.remove::<ClusterVolume>(&volume),
            Self::RemoveSecret { secret, .. } => tx.remove::<Secret>(&secret),
            Self::RemoveConfig { config, .. } => tx.remove::<Config>(&config),
        }
    }
}

/// Lets the dependents of a service that goes, such as a finished migration, still stop before its dependencies.
fn pass_dependencies_on(tx: &mut Tx<'_>, id: &ServiceId) -> Result<(), StoreError> {
    let Some(going) = tx.services().get(id).cloned() else { return Ok(()) };
    let staying = tx.dependents_of(&going.spec.name).filter(|other| other.spec.lifecycle != ServiceLifecycle::Removed);

    for dependent in staying.cloned().collect::<Vec<_>>() {
        // It must still be able to wake up, or to replace a container.
        if dependent.spec.lifecycle == ServiceLifecycle::Running {
            tx.modify::<Service>(&dependent.id, |dependent| {
                for dependency in dependent.spec.depends_on.iter_mut().filter(|own| own.service == going.spec.name) {
                    dependency.required &= dependency.condition != DependencyCondition::ServiceCompletedSuccessfully;
                }
            })?;
        }

        let is_new = |name: &String| {
            *name != dependent.spec.name && dependent.spec.depends_on.iter().all(|own| own.service != *name)
        };
        let names = going.spec.depends_on.iter().map(|dependency| dependency.service.clone());
        for service in names.filter(is_new) {
            let condition = DependencyCondition::ServiceStarted;
            let inherited = ServiceDependency { service, condition, required: false, restart: false, own: false };
            tx.modify::<Service>(&dependent.id, |dependent| dependent.spec.depends_on.push(inherited))?;
        }
    }
    Ok(())
}
