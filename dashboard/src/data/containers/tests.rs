use hoist_proto::{
    id::{ServiceId, TaskId},
    spec::{RecordMeta, TaskStatus},
};

use super::*;

fn task(service: &ServiceId, second: i64, desired: TaskState) -> Task {
    Task {
        id: TaskId::random(),
        meta: RecordMeta { created: Timestamp::from_second(second).unwrap(), ..RecordMeta::default() },
        service: service.clone(),
        service_name: "web".into(),
        project: None,
        slot: 1,
        node: None,
        name: "web-1".into(),
        spec: Arc::default(),
        spec_hash: "".into(),
        desired,
        status: TaskStatus { at: Timestamp::UNIX_EPOCH, ..TaskStatus::default() },
        start_after: None,
        restarts: 0,
        started_with: BTreeMap::new(),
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

#[test]
fn container_state_shows_whether_attention_is_needed() {
    let ended = |code, by_hand| {
        let ended = ContainerRunState {
            status: ContainerStatus::Exited,
            exit_code: Some(code),
            stopped_by_hand: by_hand,
            ..ContainerRunState::default()
        };
        state(&ended)
    };
    assert_eq!(ended(0, false), (StatusTone::Idle, "stopped".into()));
    assert_eq!(ended(137, true), (StatusTone::Idle, "stopped".into()));
    assert_eq!(ended(3, false), (StatusTone::Bad, "exited (3)".into()));
}

#[test]
fn restarting_task_needs_attention() {
    let mut task = task(&ServiceId::random(), 0, TaskState::Running);
    task.status.state = TaskState::Running;
    assert_eq!(task_state(&task), (StatusTone::Good, "running".into()));
    (task.status.exit_code, task.status.restart_count) = (Some(1), 3);
    let one = remote_task_row(&task, &BTreeMap::new(), Timestamp::UNIX_EPOCH);
    assert_eq!((one.state.as_str(), one.trouble.as_deref()), ("restarting (1)", Some("restarted 3 times")));
    assert!(one.restarts && !one.is_up);
}

#[test]
fn stopped_task_does_not_count_as_replaced() {
    let service = ServiceId::random();
    let tasks = [1, 2].map(|second| Arc::new(task(&service, second, TaskState::Shutdown)));
    assert_eq!(replaced(&tasks), HashSet::from([tasks[0].id.as_str()]));
}

#[test]
fn long_image_names_are_split_over_two_lines() {
    let cell = image("registry.example.com:5000/data/nightly:2026");
    assert_eq!((cell.text.as_str(), cell.below.as_str()), ("nightly:2026", "registry.example.com:5000/data"));
    assert_eq!(image("library/nginx").text, "library/nginx");
}

#[test]
fn container_names_omit_the_task_id() {
    assert_eq!(short_name("web.1.ip4hpyr4qj8gfk8m3ism31j4b", "ip4hpyr4qj8gfk8m3ism31j4b"), "web.1");
    assert_eq!(short_name("shop-web-1", "ip4hpyr4qj8gfk8m3ism31j4b"), "shop-web-1");
    assert_eq!(short_name("web.", ""), "web.");
}
