//! Containers continue from a checkpoint. CRIU does not work with every kernel, so the tests that need it run in the
//! virtual machine.
#![allow(clippy::unwrap_used, reason = "tests, which a harness of their own runs")]

mod support;

use std::assert_matches;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hoist_engine::{StopOptions, *};
use hoist_proto::spec::*;
use support::*;

fn main() -> std::process::ExitCode {
    run_tests(
        &[
            (
                "unusable_criu_is_reported_and_the_container_keeps_running",
                unusable_criu_is_reported_and_the_container_keeps_running,
            ),
            ("invalid_requests_are_refused", invalid_requests_are_refused),
        ],
        &[
            ("restored_process_resumes_its_state", restored_process_resumes_its_state),
            ("restore_keeps_mounts_networks_and_limits", restore_keeps_mounts_networks_and_limits),
            ("checkpoint_restores_into_another_container", checkpoint_restores_into_another_container),
            ("failed_dump_or_restore_leaves_the_container_usable", failed_dump_or_restore_leaves_the_container_usable),
        ],
    )
}

/// CRIU's own check opens a connection, and the loopback interface of a test's machine is down.
fn prepare_for_criu() {
    assert!(std::process::Command::new("ip").args(["link", "set", "lo", "up"]).status().unwrap().success());
}

/// Covers every CRIU on the search path with a program that fails, in the test's own mount namespace.
fn break_criu() {
    for criu in std::env::split_paths(&std::env::var_os("PATH").unwrap()).map(|dir| dir.join("criu")) {
        if criu.is_file() {
            nix::mount::mount(Some("/bin/false"), &criu, None::<&str>, nix::mount::MsFlags::MS_BIND, None::<&str>)
                .unwrap();
        }
    }
}

/// A script that counts until it is told to stop.
const COUNTER_SCRIPT: &str = "i=0; while true; do i=$((i+1)); echo $i; [ -e /ctl/stop ] && exit 7; sleep 0.05; done";

fn counter(m: &EngineTestHost, name: &str) -> ContainerSpec {
    ContainerSpec { name: name.into(), mounts: vec![control(m, name)], ..spec(COUNTER_SCRIPT) }
}

/// Returns a mount through which a test communicates with its container.
fn control(m: &EngineTestHost, name: &str) -> Mount {
    Mount {
        kind: MountKind::Bind,
        target: "/ctl".into(),
        source: Some(m.root().join("ctl").join(name).display().to_string()),
        create_host_path: true,
        ..Mount::default()
    }
}

async fn started(engine: &Engine, spec: ContainerSpec) -> String {
    let id = engine.create(spec).await.unwrap().id.to_string();
    engine.start(&id).await.unwrap();
    id
}

async fn lines(engine: &Engine, id: &str) -> Vec<String> {
    log(engine, id, LogOptions::default()).await
}

/// Waits until the log has three more lines.
async fn more_lines(engine: &Engine, id: &str) -> Vec<String> {
    let before = lines(engine, id).await.len();
    loop {
        let now = lines(engine, id).await;
        if now.len() >= before + 3 {
            return now;
        }
        assert!(engine.inspect(id).await.unwrap().state.status == ContainerStatus::Running, "it has ended: {now:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

async fn status(engine: &Engine, id: &str) -> ContainerStatus {
    engine.inspect(id).await.unwrap().state.status
}

fn options(name: &str) -> CheckpointOptions {
    CheckpointOptions { name: name.into(), ..CheckpointOptions::default() }
}

/// Checks that no number is missing or repeated, whatever happened in between.
fn counts(lines: &[String]) {
    for (index, line) in lines.iter().enumerate() {
        assert_eq!(*line, (index + 1).to_string(), "{lines:?}");
    }
}

fn unusable_criu_is_reported_and_the_container_keeps_running() {
    machine(|m| async move {
        break_criu();
        let engine = m.engine().await;
        let id = started(&engine, counter(&m, "counter")).await;
        more_lines(&engine, &id).await;
        let error = engine.checkpoint(&id, options("one")).await.unwrap_err().message();
        assert!(error.contains("criu does not work with this kernel: ") || error.contains("install it"), "{error}");
        counts(&more_lines(&engine, &id).await);
        assert!(engine.checkpoints(&id, None).await.unwrap().is_empty());
        remove_all(&m, engine).await;
    });
}

fn restored_process_resumes_its_state() {
    machine(|m| async move {
        prepare_for_criu();
        let engine = m.engine().await;
        let id =
            started(&engine, ContainerSpec { restart: RestartPolicy::UnlessStopped, ..counter(&m, "counter") }).await;
        more_lines(&engine, &id).await;
        engine.checkpoint(&id, options("one")).await.unwrap();
        assert_eq!(status(&engine, &id).await, ContainerStatus::Exited, "the restart policy leaves it");
        assert_eq!(engine.checkpoints(&id, None).await.unwrap(), ["one"]);
        let at = lines(&engine, &id).await.len();
        // A restarted daemon knows the checkpoint too.
        engine.close().await;
        drop(engine);
        let engine = m.engine().await;
        engine.restore(&id, "one", None).await.unwrap();
        let now = more_lines(&engine, &id).await;
        assert!(now.len() > at, "{now:?}");
        counts(&now);
        // Another restarted daemon finds the restored container.
        engine.close().await;
        drop(engine);
        let engine = m.engine().await;
        assert_eq!(status(&engine, &id).await, ContainerStatus::Running);
        assert_eq!(exec(&engine, &id, "echo inside").await, (0, "inside\n".into()));
        // A checkpoint after which the container continues, and which is restored later.
        let dir = m.root().join("kept");
        let kept = CheckpointOptions { dir: Some(dir.clone()), leave_running: true, ..options("two") };
        engine.checkpoint(&id, kept.clone()).await.unwrap();
        let error = engine.checkpoint(&id, kept).await.unwrap_err().message();
        assert!(error.contains("checkpoint with name two already exists"), "{error}");
        let at_two = more_lines(&engine, &id).await.len();
        engine
            .stop(&id, StopOptions { timeout: Some(StopTimeout::After(Duration::ZERO)), ..StopOptions::default() })
            .await
            .unwrap();
        let before = lines(&engine, &id).await.len();
        engine.restore(&id, "two", Some(&dir)).await.unwrap();
        let now = more_lines(&engine, &id).await;
        let first: usize = now[before].parse().unwrap();
        assert!(first > at && first <= at_two, "{first} of {at} to {at_two}");
        engine
            .update(&id, UpdateOptions { restart: Some(RestartPolicy::No), ..UpdateOptions::default() })
            .await
            .unwrap();
        std::fs::write(m.root().join("ctl/counter/stop"), "").unwrap();
        assert_eq!(engine.wait(&id, WaitCondition::NotRunning).await.unwrap().exit_code, 7);
        // A removed checkpoint can no longer be restored.
        engine.remove_checkpoint(&id, "two", Some(&dir)).await.unwrap();
        let error = engine.restore(&id, "two", Some(&dir)).await.unwrap_err();
        assert_matches!(error, EngineError::NoSuchCheckpoint { .. }, "{error}");
        engine.remove(&id, ContainerRemoveOptions { force: true, volumes: true }).await.unwrap();
        clean(&m);
        engine.close().await;
    });
}

fn clean(m: &EngineTestHost) {
    let traces = m.traces();
    assert!(traces.starts_with("containers [] run [] snapshots []") && traces.ends_with("cgroups 0"), "{traces}");
}

fn restore_keeps_mounts_networks_and_limits() {
    machine(|m| async move {
        prepare_for_criu();
        let engine = m.engine().await;
        let volume =
            Mount { kind: MountKind::Volume, target: "/vol".into(), source: Some("notes".into()), ..Mount::default() };
        let tmpfs = Mount { kind: MountKind::Tmpfs, target: "/fast".into(), ..Mount::default() };
        let spec = ContainerSpec {
            name: "full".into(),
            network_mode: NetworkMode::Networks,
            mounts: vec![control(&m, "full"), volume, tmpfs],
            read_only: true,
            hostname: Some("counting".into()),
            ..spec(
                "echo in memory >/dev/shm/note; echo of the tmpfs >/fast/note; exec 5>/vol/count; \
                 i=0; (while true; do sleep 1; done) & \
                 while true; do i=$((i+1)); echo $i >&5; echo $i; sleep 0.05; done",
            )
        };
        let id = started(&engine, spec).await;
        more_lines(&engine, &id).await;
        engine.checkpoint(&id, options("one")).await.unwrap();
        engine.restore(&id, "one", None).await.unwrap();
        counts(&more_lines(&engine, &id).await);
        let (code, out) =
            exec(&engine, &id, "cat /dev/shm/note /fast/note /proc/sys/kernel/hostname; ls /sys/class/net").await;
        assert_eq!((code, out.as_str()), (0, "in memory\nof the tmpfs\ncounting\neth0\nlo\n"));
        let (_, wrote) =
            exec(&engine, &id, "cat /vol/count | wc -l; touch /new 2>/dev/null || echo read-only; ls /sys/fs/cgroup")
                .await;
        assert!(wrote.contains("read-only") && wrote.contains("cgroup.procs"), "{wrote}");
        let stats = engine.inspect(&id).await.unwrap().state.pid.unwrap();
        let cgroup = std::fs::read_to_string(format!("/proc/{stats}/cgroup")).unwrap();
        assert!(cgroup.contains(&id), "{cgroup}");
        // The restored container can be checkpointed again.
        engine.checkpoint(&id, options("two")).await.unwrap();
        engine.restore(&id, "two", None).await.unwrap();
        counts(&more_lines(&engine, &id).await);
        engine.remove(&id, ContainerRemoveOptions { force: true, volumes: true }).await.unwrap();
        clean(&m);
        engine.close().await;
    });
}

fn checkpoint_restores_into_another_container() {
    machine(|m| async move {
        prepare_for_criu();
        let engine = m.engine().await;
        let own = "rm /data/seed; exec 5>/own; i=0; while true; do i=$((i+1)); echo $i >&5; echo $i; sleep 0.05; done";
        let first = ContainerSpec { mounts: vec![control(&m, "both")], ..spec(own) };
        let second = first.clone();
        let first = started(&engine, first).await;
        let last = more_lines(&engine, &first).await.len();
        let dir = m.root().join("shared");
        let kept = CheckpointOptions { dir: Some(dir.clone()), ..options("job") };
        engine.checkpoint_with_files(&first, kept).await.unwrap();
        engine.remove(&first, ContainerRemoveOptions { force: true, volumes: true }).await.unwrap();
        let second = engine.create(second).await.unwrap().id.to_string();
        engine.restore(&second, "job", Some(&dir)).await.unwrap();
        let lines = more_lines(&engine, &second).await;
        assert!(lines[0].parse::<usize>().unwrap() > last.min(2), "{lines:?}");
        let (code, files) = exec(&engine, &second, "test -e /data/seed || echo removed; head -n 1 /own").await;
        assert_eq!((code, files.as_str()), (0, "removed\n1\n"));
        engine.remove(&second, ContainerRemoveOptions { force: true, volumes: true }).await.unwrap();
        clean(&m);
        engine.close().await;
    });
}

async fn refused(engine: &Engine, id: &str, options: CheckpointOptions, message: &str) {
    let error = engine.checkpoint(id, options).await.unwrap_err().message();
    assert!(error.contains(message), "{error:?} has no {message:?}");
}

async fn remove_all(m: &EngineTestHost, engine: Engine) {
    for container in engine.list(ContainerListOptions { all: true, labels: Vec::new() }).await.unwrap() {
        engine.remove(container.id.as_str(), ContainerRemoveOptions { force: true, volumes: true }).await.unwrap();
    }
    clean(m);
    engine.close().await;
}

fn invalid_requests_are_refused() {
    machine(|m| async move {
        let engine = m.engine().await;
        let id = engine.create(counter(&m, "counter")).await.unwrap().id.to_string();
        refused(&engine, &id, options("one"), "is not running").await;
        engine.start(&id).await.unwrap();
        refused(&engine, &id, options("../one"), "invalid checkpoint name").await;
        refused(&engine, &id, CheckpointOptions { dir: Some("here".into()), ..options("one") }, "not an absolute path")
            .await;
        engine.pause(&id).await.unwrap();
        refused(&engine, &id, options("one"), "is paused").await;
        engine.unpause(&id).await.unwrap();
        let error = engine.restore(&id, "none", None).await.unwrap_err();
        assert_matches!(error, EngineError::NoSuchCheckpoint { .. }, "{error}");
        let with_init = started(&engine, ContainerSpec { init: Some(true), ..counter(&m, "with-init") }).await;
        refused(&engine, &with_init, options("one"), "--init=false").await;
        engine.stop(&with_init, StopOptions::default()).await.unwrap();
        let short = ContainerSpec { auto_remove: true, ..counter(&m, "short") };
        let short = started(&engine, short).await;
        refused(&engine, &short, options("one"), "--checkpoint-dir").await;
        remove_all(&m, engine).await;
    });
}

fn failed_dump_or_restore_leaves_the_container_usable() {
    machine(|m| async move {
        prepare_for_criu();
        let engine = m.engine().await;
        let id = started(&engine, counter(&m, "counter")).await;
        let terminal = ContainerSpec { tty: true, ..counter(&m, "terminal") };
        let terminal = started(&engine, terminal).await;
        refused(&engine, &terminal, options("one"), "has a terminal").await;
        assert_eq!(status(&engine, &terminal).await, ContainerStatus::Running);
        // CRIU itself refuses a deleted file that is larger than the limit.
        let large = spec(
            "exec 5<>/tmp/large; rm /tmp/large; dd if=/dev/zero bs=1M count=1 seek=300 >&5 2>/dev/null; \
                 i=0; while true; do i=$((i+1)); echo $i; sleep 0.05; done",
        );
        let large = started(&engine, ContainerSpec { restart: RestartPolicy::Always, ..large }).await;
        more_lines(&engine, &large).await;
        refused(&engine, &large, options("one"), "criu dump: ").await;
        counts(&more_lines(&engine, &large).await);
        assert!(engine.checkpoints(&large, None).await.unwrap().is_empty());
        // With a damaged checkpoint, the container stays stopped and can be started.
        engine.checkpoint(&id, options("bad")).await.unwrap();
        let images = m.data().join("containers").join(&id).join("checkpoints/bad");
        let core = core_of(&images);
        std::fs::write(&core, vec![0; std::fs::metadata(&core).unwrap().len().try_into().unwrap()]).unwrap();
        let error = engine.restore(&id, "bad", None).await.unwrap_err().message();
        assert!(error.contains("criu restore: "), "{error}");
        std::fs::write(&core, "").unwrap();
        let error = engine.restore(&id, "bad", None).await.unwrap_err().message();
        assert!(error.contains("it is damaged: core-"), "{error}");
        assert_eq!(status(&engine, &id).await, ContainerStatus::Exited);
        assert_eq!(engine.inspect(&id).await.unwrap().state.error, error);
        engine.start(&id).await.unwrap();
        remove_all(&m, engine).await;
    });
}

/// Returns the file that contains the registers of the first process.
fn core_of(images: &Path) -> PathBuf {
    let cores = std::fs::read_dir(images).unwrap().flatten().map(|entry| entry.path());
    cores.filter(|path| path.file_name().unwrap().to_string_lossy().starts_with("core-")).min().unwrap()
}
