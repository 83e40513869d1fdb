use std::path::Path;

use futures_util::FutureExt;
use hoist_proto::{clock::Timestamp, label, spec::ContainerSpec};

use super::*;
use crate::container::write_json;
use crate::model::{ContainerRunState, ContainerStatus, EffectiveConfig};
use crate::record::ContainerRecord;

const JOB_LABELS: [(&str, &str); 2] = [(label::JOB, "1"), (label::TASK, "t")];

fn registry_in(root: &Path) -> ContainerRegistry {
    ContainerRegistry::new(ContainerDirs::new(&root.join("data"), &root.join("run")))
}

/// Adds a container that has exited, whose id begins with `prefix`.
fn add_exited(registry: &ContainerRegistry, name: &str, prefix: &str, labels: &[(&str, &str)]) -> ContainerId {
    let id: ContainerId = format!("{prefix:7<64}").parse().unwrap();
    let labels: BTreeMap<_, _> = labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    let record = ContainerRecord {
        version: ContainerRecord::FORMAT_VERSION,
        id: id.clone(),
        name: registry.reserve(name, &id).unwrap(),
        created: Timestamp::UNIX_EPOCH,
        spec: ContainerSpec { labels: labels.clone(), ..ContainerSpec::default() },
        image_id: format!("sha256:{}", "1".repeat(64)),
        platform: "linux".into(),
        effective: EffectiveConfig { labels, ..EffectiveConfig::default() },
        mounts: Vec::new(),
        selinux: None,
    };
    let state = ContainerRunState { status: ContainerStatus::Exited, exit_code: Some(3), ..Default::default() };

    let dirs = &registry.dirs;
    let dir = dirs.container(&id);
    fs_err::create_dir_all(&dir).unwrap();
    fs_err::create_dir_all(dirs.states()).unwrap();
    write_json(&dir.join("container.json"), &record, false).unwrap();
    write_json(&dir.join("state.json"), &state, false).unwrap();

    registry.insert(Arc::new(ContainerHandle::new(dir, dirs.run(&id), &dirs.states(), record, state)));
    id
}

fn loaded_names(registry: &ContainerRegistry) -> Vec<String> {
    registry.loaded().iter().map(|handle| handle.record().name.clone()).collect()
}

#[test]
fn the_holder_of_a_reserved_name_is_awaited() {
    let registry = registry_in(Path::new("/nonexistent"));
    let id = ContainerId::random();
    registry.reserve("web", &id).unwrap();

    let mut holder = std::pin::pin!(registry.await_holder("web"));
    assert!(holder.as_mut().now_or_never().is_none());

    registry.release_name("web", &id);
    assert!(matches!(holder.now_or_never(), Some(None)));
}

#[test]
fn container_names_are_unique_and_validated() {
    let registry = registry_in(Path::new("/nonexistent"));
    let (one, two) = (ContainerId::random(), ContainerId::random());
    assert_eq!(registry.reserve("/web", &one).unwrap(), "web");
    let error = registry.reserve("web", &two).unwrap_err().to_string();
    assert!(error.contains(one.as_str()), "{error}");
    registry.release_name("web", &two);
    assert!(registry.reserve("web", &two).is_err());
    registry.release_name("web", &one);
    assert!(registry.reserve("web", &two).is_ok());
    assert!(registry.reserve("", &one).unwrap().contains('_'));
    for bad in ["a", ".web", "we b", "a/b"] {
        assert!(matches!(registry.reserve(bad, &one), Err(EngineError::InvalidParameter(_))), "{bad}");
    }
}

#[test]
fn only_finished_jobs_that_nothing_holds_are_shelved() {
    let root = tempfile::tempdir().unwrap();
    let registry = registry_in(root.path());
    add_exited(&registry, "plain", "1", &[]);
    add_exited(&registry, "session", "2", &[JOB_LABELS[0], JOB_LABELS[1], (label::SESSION, "dev")]);
    add_exited(&registry, "held", "3", &JOB_LABELS);
    add_exited(&registry, "killed", "4", &JOB_LABELS);
    add_exited(&registry, "finished", "5", &JOB_LABELS);

    let killed = registry.find("killed").unwrap();
    killed.cell().oom_events = 1;
    killed.cell().exited = Some(std::time::Instant::now());
    drop(killed);
    let held = registry.find("held").unwrap();
    registry.shelve_finished_jobs();

    assert_eq!(loaded_names(&registry), ["plain", "session", "held", "killed"]);
    assert!(Arc::ptr_eq(&held, &registry.find("held").unwrap()));
}

#[test]
fn shelved_containers_are_found_by_name_id_and_prefix() {
    let root = tempfile::tempdir().unwrap();
    let registry = registry_in(root.path());
    let job = add_exited(&registry, "job", "00ab", &JOB_LABELS);
    add_exited(&registry, "plain", "00ac", &[]);

    for name in ["job", "/job", "00ab", job.as_str()] {
        registry.shelve_finished_jobs();
        assert_eq!(registry.resolve(name).unwrap(), job);
        assert_eq!(loaded_names(&registry), ["plain"]);
        assert_eq!(registry.find(name).unwrap().cell().state.exit_code, Some(3));
    }

    registry.shelve_finished_jobs();
    assert!(matches!(registry.find("00a"), Err(EngineError::Ambiguous(_))));
    assert!(matches!(registry.find("00AB"), Err(EngineError::NoSuchContainer(_))));
    assert!(matches!(registry.reserve("job", &ContainerId::random()), Err(EngineError::Conflict(_))));
    assert!(matches!(registry.await_holder("job").now_or_never(), Some(None)));
}

#[test]
fn a_state_that_only_the_run_root_has_is_written_before_shelving() {
    let root = tempfile::tempdir().unwrap();
    let registry = registry_in(root.path());
    let id = add_exited(&registry, "job", "1", &JOB_LABELS);
    let recent = registry.dirs.states().join(id.as_str());
    registry.find("job").unwrap().change(|cell| cell.state.stopped_by_hand = true);

    // A directory in its place makes the write fail, as a full disk would.
    let durable = registry.dirs.container(&id).join("state.json");
    fs_err::remove_file(&durable).unwrap();
    fs_err::create_dir(&durable).unwrap();
    registry.shelve_finished_jobs();
    assert_eq!((registry.loaded().len(), recent.exists()), (1, true));

    fs_err::remove_dir(&durable).unwrap();
    registry.shelve_finished_jobs();
    assert_eq!((registry.loaded().len(), recent.exists()), (0, false));
    assert!(registry.find("job").unwrap().cell().state.stopped_by_hand);
}

#[test]
fn visiting_all_containers_keeps_few_in_memory() {
    let root = tempfile::tempdir().unwrap();
    let registry = registry_in(root.path());
    let add = |number| add_exited(&registry, &format!("job-{number}"), &format!("{number:04}"), &JOB_LABELS);
    let ids: Vec<_> = (0..=2 * MAX_READS_BETWEEN_SWEEPS).map(add).collect();
    registry.shelve_finished_jobs();
    assert_eq!(registry.loaded_and_shelved(|shelf| shelf.images().count()).1, 1);

    for id in &ids {
        registry.find(id.as_str()).unwrap();
        assert!(registry.loaded().len() <= MAX_READS_BETWEEN_SWEEPS);
    }
}

#[test]
fn concurrent_callers_never_get_two_handles() {
    let root = tempfile::tempdir().unwrap();
    let registry = registry_in(root.path());
    add_exited(&registry, "job", "1", &JOB_LABELS);

    let count = || {
        for _ in 0..25 {
            registry.find("job").unwrap().change(|cell| cell.state.restart_count += 1);
            registry.shelve_finished_jobs();
        }
    };
    std::thread::scope(|scope| (0..4).for_each(|_| drop(scope.spawn(count))));

    assert_eq!(registry.find("job").unwrap().cell().state.restart_count, 100);
}

#[test]
fn label_filters_rule_out_shelved_containers_without_reading_them() {
    let root = tempfile::tempdir().unwrap();
    let registry = registry_in(root.path());
    add_exited(&registry, "job", "1", &[JOB_LABELS[0], JOB_LABELS[1], (label::PROJECT, "shop")]);
    registry.shelve_finished_jobs();
    let candidates = |filter: String| registry.loaded_and_shelved(|shelf| shelf.select(&[filter], |_| true).len()).1;

    assert_eq!(candidates(label::SESSION.into()), 0);
    assert_eq!(candidates(format!("{}=blog", label::PROJECT)), 0);
    assert_eq!(candidates(format!("{}=shop", label::PROJECT)), 1);
    assert_eq!(candidates(format!("{}=2", label::JOB)), 1);
}

#[test]
fn an_unreadable_record_is_an_error_until_it_is_repaired_or_removed() {
    let root = tempfile::tempdir().unwrap();
    let registry = registry_in(root.path());
    let id = add_exited(&registry, "job", "1", &JOB_LABELS);

    for file in ["container.json", "state.json"] {
        registry.shelve_finished_jobs();
        let path = registry.dirs.container(&id).join(file);
        let bytes = fs_err::read(&path).unwrap();

        fs_err::write(&path, "{}").unwrap();
        assert!(
            matches!(registry.find("job"), Err(EngineError::UnreadableRecord { path: named, .. }) if named == path)
        );
        fs_err::write(&path, bytes).unwrap();
        assert!(registry.find("job").is_ok());
    }

    assert_eq!(registry.remove_shelved(&id), None);
    registry.shelve_finished_jobs();
    assert_eq!(registry.remove_shelved(&id).as_deref(), Some("job"));
    assert_eq!(registry.loaded_and_shelved(|shelf| shelf.images().count()).1, 0);
    assert!(registry.reserve("job", &ContainerId::random()).is_ok());
}
