//! Containers outlive the process that started them: the host process is killed, and nothing is lost.
#![allow(clippy::unwrap_used, reason = "tests, which a harness of their own runs")]

mod support;

use std::io::Write;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use hoist_engine::*;
use hoist_proto::spec::*;
use hoist_runtime::cgroup::{Cgroup, CgroupPath};
use support::*;

fn main() -> std::process::ExitCode {
    run_tests(
        &[
            ("nothing_is_lost_when_the_daemon_is_killed", nothing_is_lost_when_the_daemon_is_killed),
            ("recovery_after_a_power_cut_leaves_no_resources", recovery_after_a_power_cut_leaves_no_resources),
            ("processes_without_a_record_are_killed", processes_without_a_record_are_killed),
        ],
        &[],
    )
}

fn host(machine: &EngineTestHost) -> Child {
    Command::new(host_program())
        .arg(machine.root())
        .arg(machine.cgroup_parent())
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .unwrap()
}

fn nothing_is_lost_when_the_daemon_is_killed() {
    machine(|m| async move {
        // The image must exist before the host opens the store.
        m.engine().await.close().await;
        let mut host = host(&m);
        let mut input = host.stdin.take().unwrap();
        let mut specs = Vec::new();
        for number in 0..4 {
            specs.push(ContainerSpec {
                name: format!("writer{number}"),
                ..spec("i=0; while [ ! -e /ctl/stop ]; do i=$((i+1)); echo $i; sleep 0.002; done; echo last $i; exit 9")
            });
            specs.push(ContainerSpec {
                name: format!("ender{number}"),
                ..spec(&format!("while [ ! -e /ctl/stop ]; do sleep 0.02; done; exit {}", 10 + number))
            });
        }
        let again = ContainerSpec {
            name: "again".into(),
            restart: RestartPolicy::Always,
            ..spec(
                "while [ ! -e /ctl/stop ]; do sleep 0.02; done; test -e /ctl/rest && sleep 1000; touch /ctl/rest; exit 1",
            )
        };
        specs.push(again);
        for spec in &mut specs {
            // Use a mount, because changes below a mounted overlay are not visible.
            let source = m.root().join("ctl").join(&spec.name).display().to_string();
            let (kind, target) = (MountKind::Bind, "/ctl".into());
            spec.mounts =
                vec![Mount { kind, target, source: Some(source), create_host_path: true, ..Mount::default() }];
        }
        let count = specs.len();
        for spec in &specs {
            writeln!(input, "{}", serde_json::to_string(spec).unwrap()).unwrap();
        }
        let started = || {
            std::fs::read_dir(m.root())
                .unwrap()
                .flatten()
                .filter(|e| e.path().extension().is_some_and(|x| x == "started"))
                .count()
        };
        while started() < count {
            assert!(host.try_wait().unwrap().is_none(), "the host has ended");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        host.kill().unwrap();
        host.wait().unwrap();
        // Some containers end while no daemon is running.
        let stop = |name: &str| std::fs::write(m.root().join("ctl").join(name).join("stop"), "").unwrap();
        for number in 0..4 {
            stop(&format!("ender{number}"));
        }
        stop("writer0");
        stop("again");
        tokio::time::sleep(Duration::from_millis(500)).await;

        let engine = m.engine().await;
        for number in 0..4 {
            let end = engine.wait(&format!("ender{number}"), WaitCondition::NotRunning).await.unwrap();
            assert_eq!(end.exit_code, 10 + number);
        }
        assert_eq!(engine.wait("writer0", WaitCondition::NotRunning).await.unwrap().exit_code, 9);
        while engine.inspect("again").await.unwrap().state.restart_count == 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        for number in 1..4 {
            let name = format!("writer{number}");
            assert_eq!(engine.inspect(&name).await.unwrap().state.status, ContainerStatus::Running);
            // The container may exit, and kill this command, before the command has finished.
            let code = exec(&engine, &name, "touch /ctl/stop").await.0;
            assert!(code == 0 || code == 137, "{code}");
            assert_eq!(engine.wait(&name, WaitCondition::NotRunning).await.unwrap().exit_code, 9);
        }
        for number in 0..4 {
            let lines = log(&engine, &format!("writer{number}"), LogOptions::default()).await;
            let last = lines.len() - 1;
            for (index, line) in lines[..last].iter().enumerate() {
                assert_eq!(*line, (index + 1).to_string());
            }
            assert_eq!(lines[last], format!("last {last}"));
        }
        for container in engine.list(ContainerListOptions { all: true, labels: Vec::new() }).await.unwrap() {
            engine.remove(container.id.as_str(), ContainerRemoveOptions { force: true, volumes: true }).await.unwrap();
        }
        let traces = m.traces();
        assert!(
            traces.starts_with("containers [] run [] snapshots [] volumes []") && traces.ends_with("cgroups 0"),
            "{traces}"
        );
        engine.close().await;
    });
}

fn recovery_after_a_power_cut_leaves_no_resources() {
    machine(|m| async move {
        m.engine().await.close().await;
        let mut host = host(&m);
        let mut input = host.stdin.take().unwrap();
        let kept = ContainerSpec { name: "kept".into(), ..spec("sleep 1000") };
        let gone = ContainerSpec { name: "gone".into(), auto_remove: true, ..spec("sleep 1000") };
        for spec in [&kept, &gone] {
            writeln!(input, "{}", serde_json::to_string(spec).unwrap()).unwrap();
        }
        let started = || {
            std::fs::read_dir(m.root())
                .unwrap()
                .flatten()
                .filter(|e| e.path().extension().is_some_and(|x| x == "started"))
                .count()
        };
        while started() < 2 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        host.kill().unwrap();
        host.wait().unwrap();
        // Simulate a power failure: everything that runs dies, memory is lost, and files that were not synced are
        // incomplete.
        m.kill_all();
        // Supervisors notice the death of their containers, write their last files and exit.
        while let Err(error) = std::fs::remove_dir_all(m.run().join("containers")) {
            assert_eq!(error.kind(), std::io::ErrorKind::DirectoryNotEmpty, "{error}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        for dir in std::fs::read_dir(m.data().join("containers")).unwrap().flatten() {
            let state = dir.path().join("state.json");
            let text = std::fs::read(&state).unwrap();
            std::fs::write(&state, &text[..text.len() / 2]).unwrap();
        }
        std::fs::create_dir_all(m.data().join("containers").join("ab".repeat(32))).unwrap();
        std::fs::write(m.data().join("containers").join("ab".repeat(32)).join("container.json"), "{\"version\":1,")
            .unwrap();
        let engine = m.engine().await;
        let names: Vec<String> = engine
            .list(ContainerListOptions { all: true, labels: Vec::new() })
            .await
            .unwrap()
            .into_iter()
            .map(|c| c.name)
            .collect();
        assert!(names.contains(&"kept".to_owned()) && names.len() <= 2, "{names:?}");
        engine.start("kept").await.unwrap();
        for name in names {
            engine.remove(&name, ContainerRemoveOptions { force: true, volumes: true }).await.unwrap();
        }
        let traces = m.traces();
        assert!(
            traces.starts_with("containers [] run [] snapshots [] volumes []") && traces.ends_with("cgroups 0"),
            "{traces}"
        );
        engine.close().await;
    });
}

/// Covers the loss of the supervisor and of the container's state while its processes are frozen.
fn processes_without_a_record_are_killed() {
    machine(|m| async move {
        let engine = m.engine().await;
        engine.create(ContainerSpec { name: "lost".into(), ..spec("sleep 1000") }).await.unwrap();
        engine.start("lost").await.unwrap();
        let lost = engine.inspect("lost").await.unwrap();
        engine.close().await;
        drop(engine);
        let pid = lost.state.pid.unwrap();
        let cgroup = format!("{}/{}", m.cgroup_parent(), lost.id);
        let cgroup = Cgroup::open(&CgroupPath::new(cgroup).unwrap()).unwrap();
        cgroup.freeze().unwrap();
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
        let supervisor = stat.rsplit_once(')').unwrap().1.split_whitespace().nth(1).unwrap().parse().unwrap();
        nix::sys::signal::kill(nix::unistd::Pid::from_raw(supervisor), nix::sys::signal::Signal::SIGKILL).unwrap();
        std::fs::remove_file(m.data().join("containers").join(lost.id.as_str()).join("state.json")).unwrap();
        std::fs::remove_file(m.run().join("states").join(lost.id.as_str())).unwrap();

        let engine = m.engine().await;
        assert_eq!(engine.inspect("lost").await.unwrap().state.status, ContainerStatus::Created);
        assert_eq!(cgroup.procs().unwrap(), Vec::<i32>::new());
        engine.remove("lost", ContainerRemoveOptions { force: false, volumes: true }).await.unwrap();
        assert!(m.traces().ends_with("cgroups 0"), "{}", m.traces());
        engine.close().await;
    });
}
