//! Records for tests.

use hoist_proto::{
    id::{ServiceId, TaskId},
    spec::{RecordMeta, Task, TaskState, TaskStatus},
};

pub(crate) fn task() -> Task {
    Task {
        id: TaskId::random(),
        meta: RecordMeta::default(),
        service: ServiceId::random(),
        service_name: "web".into(),
        project: None,
        slot: 2,
        node: None,
        name: String::new(),
        spec: Default::default(),
        spec_hash: Default::default(),
        desired: TaskState::Running,
        status: TaskStatus::default(),
        start_after: None,
        restarts: 0,
        started_with: Default::default(),
        addresses: Vec::new(),
        devices: Vec::new(),
        signal: None,
        checkpoint_on_stop: false,
        job_orders: Default::default(),
        freeze: None,
        replaces: None,
        rejected_on: Vec::new(),
        is_on_trial: false,
        is_recovered: false,
        has_interim_name: false,
        adopted: None,
        deployed_image: None,
        revision: None,
    }
}
