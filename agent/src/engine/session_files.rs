//! The containers of interactive sessions, which are kept even if the managers do not know them.

use hoist_engine::{Container, ContainerListOptions, FinishedJobs};
use hoist_proto::{label, spec::FoundSessionFiles};

use super::{EngineMachine, labels::SERVICE_NAME_LABEL};

impl EngineMachine {
    pub(super) async fn find_session_files(&self) -> Vec<FoundSessionFiles> {
        let of_sessions = ContainerListOptions { all: true, labels: vec![label::SESSION.to_owned()] };
        let containers = self.inner.engine.summaries(of_sessions, FinishedJobs::Omit, |container| container).await;

        containers.iter().filter(|container| container.state.started_at.is_some()).filter_map(describe).collect()
    }
}

fn describe(container: &Container) -> Option<FoundSessionFiles> {
    let labels = &container.spec.labels;
    Some(FoundSessionFiles {
        job: labels.get(label::JOB)?.parse().ok()?,
        service: labels.get(label::TASK_SERVICE)?.parse().ok()?,
        service_name: labels.get(SERVICE_NAME_LABEL)?.clone(),
        task: labels.get(label::TASK)?.parse().ok()?,
        container: container.id.to_string(),
        image_id: container.image_id.clone(),
    })
}
