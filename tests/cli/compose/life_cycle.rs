//! The order of a project's containers, the end of a command, and `deploy` on one machine.

use super::{
    BackgroundCommand,
    as_docker::{project, write_project},
};
use crate::{
    docker_habits::run,
    support::{TestHost, wait_until},
};

/// `sh /w/serve NAME` notes its start and its end. It does not end while the file `hold-NAME` exists.
const SERVE: &str = r#"trap "touch /w/ending-$1; while [ -e /w/hold-$1 ]; do sleep 0.1; done; sleep ${2:-0}; echo $1-down >>/w/log; exit" TERM
echo $1-up >>/w/log; sleep 300 & wait"#;

fn logging(text: &str) -> String {
    text.replace("SERVE", "image: busybox, stop_grace_period: 2m, volumes: ['./w:/w'], command: sh /w/serve")
}

fn logging_project(text: &str) -> TestHost {
    let host = project(&logging(text));
    host.write("w/serve", SERVE);
    host
}

/// Waits for so many lines in the log, and empties it.
#[track_caller]
fn take_log(host: &TestHost, lines: usize) -> String {
    let read = || std::fs::read_to_string(host.path().join("w/log")).unwrap_or_default();
    assert!(wait_until(|| read().lines().count() >= lines), "{}", read());

    let log = read().trim().replace('\n', " ");
    host.write("w/log", "");
    log
}

fn state(host: &TestHost, container: &str) -> String {
    host.hoist(&["inspect", "-f", "{{.State.Status}}", container]).stdout.trim().to_owned()
}

fn has_health(host: &TestHost, container: &str, health: &str) -> bool {
    wait_until(|| host.hoist(&["inspect", "-f", "{{.State.Health.Status}}", container]).stdout.trim() == health)
}

/// Gives the control plane the time for a container's whole life, in which it would have acted on the project too.
fn let_control_plane_act(host: &TestHost) {
    host.write("other.yaml", "{name: other, services: {a: {image: busybox, command: sleep 1.5}}}");
    run(host, "compose -f other.yaml up");
}

const THROUGH_MIGRATION: &str = "services:
  db: {SERVE db}
  migrate: {image: busybox, command: 'true', depends_on: [db]}
  app: {SERVE app 0.5, depends_on: {migrate: {condition: service_completed_successfully}}}";

#[test]
fn a_database_ends_after_what_depends_on_it_through_a_finished_service() {
    let host = logging_project(THROUGH_MIGRATION);
    for commands in [&["compose stop"][..], &["compose rm -fs"], &["down"], &["compose rm -f migrate", "down"]] {
        run(&host, "up -d");
        take_log(&host, 2);
        commands.iter().for_each(|command| drop(run(&host, command)));
        assert_eq!(take_log(&host, 2), "app-down db-down", "{commands:?}");
    }
}

#[test]
fn all_replaced_containers_end_in_order_before_any_starts() {
    let host = logging_project(THROUGH_MIGRATION);
    run(&host, "up -d");
    take_log(&host, 2);

    write_project(&host, &logging(&format!("{THROUGH_MIGRATION}\n  new: {{SERVE new}}")));
    run(&host, "up -d --force-recreate");
    let log = take_log(&host, 5);
    assert!(log.starts_with("app-down db-down "), "{log}");
}

#[test]
fn a_stopped_database_is_recreated_before_what_depends_on_it_through_a_running_service() {
    let file = "services:
  db: {SERVE db, hostname: first, healthcheck: {test: grep -q db-up /w/log, interval: 100ms, retries: 100000}}
  api: {IDLE, depends_on: {db: {condition: service_healthy}}}";
    let host = logging_project(file);
    run(&host, "up -d");
    run(&host, "stop p-db-1");
    take_log(&host, 2);

    // The order in which the orchestrator looks at services is random, so some of these come before the database.
    let dependents: String =
        (1..=6).map(|number| format!("\n  web{number}: {{SERVE web, depends_on: [api]}}")).collect();
    write_project(&host, &logging(&(file.replace("first", "second") + &dependents)));
    run(&host, "up -d");
    assert_eq!(take_log(&host, 7), format!("db-up{}", " web-up".repeat(6)));
}

const BEHIND_GATE: &str = "services:
  db: {SERVE db, healthcheck: {test: test -e /w/open, interval: 100ms, retries: 100000}}
  app: {IDLE, restart: always, depends_on: {db: {condition: service_healthy}}}";

#[test]
fn an_interrupted_up_starts_nothing_later() {
    for args in [&["up", "-d"][..], &["up", "-d", "--no-deps"]] {
        let host = logging_project(BEHIND_GATE);
        let up = BackgroundCommand::new(&host, args);
        assert!(wait_until(|| state(&host, "p-db-1") == "running" && state(&host, "p-app-1") == "created"));
        drop(up);
        assert!(wait_until(|| host.daemon_log().contains("so the service is not started")));

        host.write("w/open", "");
        assert!(has_health(&host, "p-db-1", "healthy"));
        let_control_plane_act(&host);
        assert_eq!(state(&host, "p-app-1"), "created");

        run(&host, "compose start");
        assert_eq!(state(&host, "p-app-1"), "running");
    }
}

#[test]
fn an_interrupted_down_leaves_the_rest_running() {
    let host = logging_project(THROUGH_MIGRATION);
    run(&host, "up -d");
    take_log(&host, 2);
    let hold = host.write("w/hold-app", "");

    let down = BackgroundCommand::new(&host, &["down"]);
    assert!(wait_until(|| host.path().join("w/ending-app").exists()));
    drop(down);
    assert!(wait_until(|| host.daemon_log().contains("so the service stays as it is")));

    std::fs::remove_file(hold).unwrap();
    assert!(wait_until(|| state(&host, "p-app-1").is_empty()));
    let_control_plane_act(&host);
    assert_eq!(state(&host, "p-db-1"), "running");
    run(&host, "compose rollback 1");
}

#[test]
fn a_failed_up_does_not_take_a_port_later() {
    let host = project("services: {web: {IDLE, restart: always, ports: ['8080:80']}, other: {IDLE}}");
    run(&host, "run -d --init --name owner -p 8080:80 busybox sleep 1000");
    host.hoist(&["up", "-d"]).fails(1);
    assert_eq!(state(&host, "p-other-1"), "running");

    run(&host, "stop owner");
    let_control_plane_act(&host);
    assert_eq!(state(&host, "p-web-1"), "created");

    run(&host, "up -d");
    assert_eq!(state(&host, "p-web-1"), "running");
}

#[test]
fn a_failed_up_starts_the_services_that_do_not_need_the_failed_one() {
    let host = project(
        "services:
  db: {IDLE, healthcheck: {test: sleep 1, interval: 100ms}}
  migrate: {image: busybox, command: sleep 0.5, depends_on: {db: {condition: service_healthy}}}
  app: {IDLE, depends_on: {migrate: {condition: service_completed_successfully}}}
  admin: {IDLE, ports: ['8080:80']}
  monitor: {IDLE, depends_on: {admin: {condition: service_started}, db: {condition: service_healthy}}}",
    );
    run(&host, "run -d --init -p 8080:80 busybox sleep 1000");

    host.hoist(&["up", "-d"]).fails(1);
    assert_eq!([state(&host, "p-app-1"), state(&host, "p-monitor-1")], ["running", "created"]);
}

#[test]
fn a_failed_up_awaits_no_dependency_beyond_its_time_limit() {
    // The health check passes after the limit, but before a failed command would give up by itself.
    let host = logging_project(&BEHIND_GATE.replace("test -e /w/open", "sleep 25"));
    host.hoist(&["up", "--wait", "--wait-timeout", "1"]).fails(1);
    assert_eq!(state(&host, "p-app-1"), "created");
}

#[test]
fn a_changed_dependency_without_replicas_restarts_no_dependent() {
    let file = "services:
  db: {IDLE, hostname: first, scale: 0}
  app: {IDLE, depends_on: {db: {condition: service_started, restart: true}}}";
    let host = project(file);
    run(&host, "up -d");
    let started = || run(&host, "inspect -f {{.State.StartedAt}} p-app-1");
    let before = started();

    write_project(&host, &file.replace("first", "second"));
    run(&host, "up -d");
    assert_eq!(started(), before);
}

#[test]
fn renewing_a_service_spares_the_data_of_a_dependency_whose_secret_has_changed() {
    let file = "services:
  db: {IDLE, hostname: first, volumes: [/d], secrets: [key]}
  app: {IDLE, depends_on: [db]}
secrets: {key: {file: key}}";
    let host = project(file);
    host.write("key", "old");
    run(&host, "up -d");
    run(&host, "exec p-db-1 touch /d/row");

    host.write("key", "new");
    run(&host, "up -d -V app");
    assert_eq!(run(&host, "exec p-db-1 ls /d"), "row");

    write_project(&host, &file.replace("first", "second"));
    run(&host, "up -d -V app");
    assert_eq!(run(&host, "exec p-db-1 ls /d"), "");
}

#[test]
fn rules_for_clusters_do_not_stop_a_project() {
    let host = project(
        "services:
  big: {IDLE, deploy: {resources: {reservations: {cpus: '4000', memory: 9000g}}}}
  placed: {IDLE, deploy: {replicas: 2, placement: {constraints: [node.role == worker], max_replicas_per_node: 1}}}
  first: {IDLE, deploy: {update_config: {order: start-first}}}",
    );
    let up = host.hoist(&["up", "-d"]);
    assert!(up.stderr.contains(r#"service "placed": deploy.placement is ignored"#), "{up:?}");
    up.ok();
    run(&host, "exec p-first-1 true");

    run(&host, "up -d --force-recreate first");
    let ids = run(&host, "compose ps -aq");
    assert_eq!(ids.lines().count(), 4);
    run(&host, "compose stop");
    run(&host, "compose start");
    assert_eq!(run(&host, "compose ps -aq"), ids);
}

#[test]
fn a_restart_policy_spares_a_slow_starter_and_what_a_user_has_stopped() {
    let host = logging_project(
        "x-check: &check {test: test -e /w/open, interval: 100ms, retries: 1}
services:
  a: {SERVE a, healthcheck: *check, deploy: {restart_policy: {condition: on-failure, max_attempts: 3}}}
  b: {SERVE b, healthcheck: *check, deploy: {restart_policy: {delay: 10ms}}}",
    );
    run(&host, "up -d");
    let ids = run(&host, "compose ps -q");
    assert!(has_health(&host, "p-a-1", "unhealthy") && has_health(&host, "p-b-1", "unhealthy"));
    host.write("w/open", "");
    assert!(has_health(&host, "p-a-1", "healthy") && has_health(&host, "p-b-1", "healthy"));
    assert_eq!(run(&host, "compose ps -q"), ids);
    assert_eq!(run(&host, "inspect -f {{.HostConfig.RestartPolicy.Name}} p-a-1"), "on-failure");

    run(&host, "rm -f p-a-1");
    run(&host, "stop p-b-1");
    let_control_plane_act(&host);
    assert_eq!(run(&host, "compose ps -q"), "");
}

#[test]
fn a_restart_policy_with_times_does_not_undo_a_forced_removal() {
    let host = project(
        "services:
  a: {IDLE, deploy: {restart_policy: {delay: 10ms}}}
  b: {IDLE, deploy: {restart_policy: {condition: on-failure, window: 1m}}}",
    );
    run(&host, "up -d");

    run(&host, "rm -f p-a-1 p-b-1");
    let_control_plane_act(&host);
    assert_eq!(run(&host, "compose ps -aq"), "");
}

#[test]
fn an_unhealthy_container_does_not_return_unasked() {
    let host = project(
        "x-check: &check {test: 'false', interval: 100ms, retries: 1}
services:
  crashes: {IDLE, init: true, healthcheck: *check}
  removed: {IDLE, healthcheck: *check}
  patient: {IDLE, healthcheck: *check, deploy: {restart_policy: {delay: 10ms}}}",
    );
    run(&host, "up -d");
    for container in ["p-crashes-1", "p-removed-1", "p-patient-1"] {
        assert!(has_health(&host, container, "unhealthy"));
    }

    run(&host, "rm -f p-removed-1 p-patient-1");
    run(&host, "exec -d p-crashes-1 kill 1");
    assert!(wait_until(|| state(&host, "p-crashes-1") == "exited"));
    let_control_plane_act(&host);
    assert_eq!(run(&host, "compose ps -q"), "");
}

#[test]
fn a_restart_after_a_delay_needs_no_dependency() {
    let host = logging_project(
        "services: {db: {IDLE}, app: {SERVE app, depends_on: [db], deploy: {restart_policy: {delay: 10ms}}}}",
    );
    run(&host, "up -d");
    take_log(&host, 1);
    run(&host, "compose stop db");

    host.hoist(&["exec", "-d", "p-app-1", "kill", "1"]).ok();
    assert_eq!(take_log(&host, 2), "app-down app-up");
}

#[test]
fn a_service_that_is_scaled_to_zero_needs_no_port() {
    let host = project("services: {blue: {IDLE, ports: ['8080:80']}, green: {IDLE, ports: ['8080:80']}}");
    run(&host, "up -d --scale green=0");
    assert_eq!(run(&host, "ps --format {{.Names}}"), "p-blue-1");
}

#[test]
fn up_reports_a_rollback_that_follows_the_start() {
    let file = "services: {web: {image: busybox, init: true, command: RUN, deploy: {update_config: {failure_action: rollback}}}}";
    let host = project(&file.replace("RUN", "sleep 1000"));
    run(&host, "up -d");

    write_project(&host, &file.replace("RUN", "sh -c 'sleep 0.5; exit 3'"));
    assert!(host.hoist(&["up", "-d"]).fails(1).contains("was rolled back"));
    assert!(wait_until(|| state(&host, "p-web-1") == "running"));
}

#[test]
fn commands_act_on_the_services_and_volumes_that_they_name() {
    let host = project(
        "services: {db: {IDLE, volumes: ['own:/a', 'shared:/b']}, app: {IDLE, volumes: ['shared:/b']}}\nvolumes: {own: , shared: }",
    );
    host.write("more.yaml", "{name: p, services: {more: {image: busybox, init: true, command: sleep 1000}}}");
    run(&host, "volume create p_own");
    run(&host, "down -v");
    assert_eq!(run(&host, "volume ls -q"), "");

    for command in ["volume create p_own", "up -d", "compose -f more.yaml up -d", "compose -f more.yaml stop"] {
        run(&host, command);
    }
    assert_eq!([state(&host, "p-db-1"), state(&host, "p-more-1")], ["running", "exited"]);

    run(&host, "down -v db");
    assert_eq!(run(&host, "volume ls -q"), "p_shared");
    assert!(host.hoist(&["compose", "rollback", "1"]).fails(1).contains("needs volume p_own"));
    run(&host, "compose start db");

    run(&host, "compose run -d app");
    run(&host, "compose kill");
    assert!(wait_until(|| run(&host, "ps -q").is_empty()));
}

#[test]
fn up_of_a_dependency_restarts_only_running_dependents_and_waits_for_them() {
    let host = project(
        "x-on: &on {db: {condition: service_started, restart: true}}
services: {db: {IDLE}, app: {IDLE, depends_on: *on}, job: {image: busybox, command: 'true', depends_on: *on}}",
    );
    run(&host, "up -d");
    run(&host, "wait p-job-1");
    let started = |name: &str| run(&host, &format!("inspect -f {{{{.State.StartedAt}}}} p-{name}-1"));
    let app = started("app");
    let job = started("job");

    run(&host, "up -d --force-recreate db");
    assert_ne!(started("app"), app);
    assert_eq!(started("job"), job);
}

#[test]
fn create_starts_no_additional_replica() {
    let host = project("services: {web: {IDLE}}");
    run(&host, "up -d");
    run(&host, "up --no-start --wait --scale web=2");
    assert_eq!([state(&host, "p-web-1"), state(&host, "p-web-2")], ["running", "created"]);

    run(&host, "compose start");
    assert_eq!(state(&host, "p-web-2"), "running");
}

#[test]
fn a_dependent_stops_before_a_service_with_an_update_config() {
    let host = logging_project(
        "services:
  db: {SERVE db, ports: ['8080:80'], deploy: {update_config: {order: start-first}}}
  app: {SERVE app 0.5, depends_on: {db: {condition: service_started, restart: true}}}",
    );
    run(&host, "up -d");
    take_log(&host, 2);

    run(&host, "up -d --force-recreate db");
    let log = take_log(&host, 4);
    assert!(log.starts_with("app-down db-down "), "{log}");
}

#[test]
fn restart_follows_the_dependencies_that_the_file_has_now() {
    let host = logging_project("services: {a: {SERVE a}, b: {SERVE b 0.5}}");
    run(&host, "up -d");
    take_log(&host, 2);

    write_project(&host, &logging("services: {a: {SERVE a, depends_on: [b]}, b: {SERVE b 0.5}}"));
    run(&host, "compose restart");
    let log = take_log(&host, 4);
    assert!(log.starts_with("b-down "), "{log}");
}

#[test]
fn start_needs_no_dependency_that_was_removed() {
    let host = project("services: {db: {IDLE}, app: {IDLE, depends_on: [db]}}");
    for command in ["up -d", "compose stop", "compose rm -f db", "compose start"] {
        run(&host, command);
    }
    assert_eq!(run(&host, "ps -a --format {{.Names}}={{.State}}"), "p-app-1=running");
}

#[test]
fn containers_end_in_the_order_that_the_file_has_now() {
    let host = logging_project("");
    for command in ["compose stop", "compose rm -fs", "down"] {
        write_project(&host, &logging("services: {db: {SERVE db}, app: {SERVE app 0.5}}"));
        run(&host, "up -d");
        take_log(&host, 2);

        write_project(&host, &logging(THROUGH_MIGRATION));
        run(&host, command);
        assert_eq!(take_log(&host, 2), "app-down db-down", "{command}");
    }
}

#[test]
fn start_takes_along_the_dependencies_that_the_file_has_now() {
    let host = project("services: {a: {IDLE, depends_on: [b]}, b: {IDLE}, c: {IDLE}}");
    run(&host, "compose create");

    let healthy = "{c: {condition: service_healthy}}";
    write_project(
        &host,
        &format!("services: {{a: {{IDLE, depends_on: {healthy}}}, b: {{IDLE, depends_on: [a]}}, c: {{IDLE}}}}"),
    );
    run(&host, "compose start a");
    assert_eq!(["p-a-1", "p-b-1", "p-c-1"].map(|name| state(&host, name)), ["running", "created", "running"]);

    write_project(&host, "services: {b: {IDLE}, new: {IDLE, depends_on: [b]}}");
    run(&host, "compose start new");
    assert_eq!(state(&host, "p-b-1"), "running");
}

#[test]
fn down_of_one_service_removes_orphans_if_asked_to() {
    let host = project("services: {a: {IDLE}, b: {IDLE}, old: {IDLE}}");
    for command in ["up -d", "compose run b true", "compose run -d --name busy b"] {
        run(&host, command);
    }

    write_project(&host, "services: {a: {IDLE}, b: {IDLE}}");
    run(&host, "down --remove-orphans a");
    assert_eq!(run(&host, "ps -a --format {{.Names}}"), "busy\np-b-1");
}

#[test]
fn one_machine_runs_a_service_of_another_platform() {
    let host = project("services: {a: {image: foreign, platform: linux/riscv64, command: /bin/echo ran}}");
    for command in [
        "create --name files busybox",
        "export -o files.tar files",
        "import --platform linux/riscv64 files.tar foreign",
    ] {
        run(&host, command);
    }
    assert!(run(&host, "up").contains("ran"));
}

#[test]
fn a_running_service_restarts_with_a_dependency_that_it_has_gained() {
    let host = project("services: {app: {IDLE}}");
    run(&host, "up -d");
    let started = || run(&host, "inspect -f {{.State.StartedAt}} p-app-1");
    let before = started();

    write_project(
        &host,
        "services: {db: {IDLE}, app: {IDLE, depends_on: {db: {condition: service_started, restart: true}}}}",
    );
    run(&host, "up -d");
    assert_eq!(started(), before);
    run(&host, "up -d --force-recreate db");
    assert_ne!(started(), before);
}

#[test]
fn up_awaits_an_optional_dependency_of_a_service_that_keeps_running() {
    let file = "services:
  db: {IDLE, hostname: first, healthcheck: {test: sleep 1, interval: 100ms}}
  app: {IDLE, depends_on: {db: {condition: service_healthy, required: false}}}";
    let host = project(file);
    run(&host, "up -d");

    write_project(&host, &file.replace("first", "second"));
    run(&host, "up -d");
    assert_eq!(run(&host, "inspect -f {{.State.Health.Status}} p-db-1"), "healthy");
}

#[test]
fn a_failed_update_that_is_not_undone_starts_no_dependent_later() {
    let file = BEHIND_GATE.replace("retries: 100000}", "retries: 1}, deploy: {update_config: {monitor: 1h}}");
    let host = logging_project(&file);
    let gate = host.write("w/open", "");
    run(&host, "up -d");

    std::fs::remove_file(gate).unwrap();
    host.hoist(&["up", "-d", "--force-recreate"]).fails(1);
    host.write("w/open", "");
    assert!(has_health(&host, "p-db-1", "healthy"));
    let_control_plane_act(&host);
    assert_eq!(state(&host, "p-app-1"), "created");

    run(&host, "up -d");
    assert_eq!(state(&host, "p-app-1"), "running", "the pause of the update no longer matters");
}

#[test]
fn an_unhealthy_container_stays_once_its_attempts_are_used_up() {
    let policy = "deploy: {restart_policy: {max_attempts: 1, delay: 10ms}}";
    let check = "healthcheck: {test: test ! -e /sick, interval: 100ms, retries: 1}";
    let host = project(&format!("services: {{a: {{IDLE, {check}, {policy}}}}}"));
    run(&host, "up -d --wait");

    host.hoist(&["exec", "p-a-1", "touch", "/sick"]);
    assert!(wait_until(|| host.hoist(&["exec", "p-a-1", "test", "!", "-e", "/sick"]).code == 0));
    run(&host, "up -d --wait");

    run(&host, "exec p-a-1 touch /sick");
    assert!(has_health(&host, "p-a-1", "unhealthy"));
    let_control_plane_act(&host);
    assert_eq!(state(&host, "p-a-1"), "running");
}

#[test]
fn a_service_changes_its_mode_and_keeps_its_data() {
    let file = |deploy: &str| format!("services: {{a: {{IDLE, volumes: [/d], deploy: {{{deploy}}}}}}}");
    let host = project(&file("mode: global"));
    run(&host, "up -d");
    run(&host, "exec p-a-1 touch /d/row");

    for (deploy, count) in [("replicas: 2", 2), ("mode: global", 1)] {
        write_project(&host, &file(deploy));
        run(&host, "up -d");
        assert_eq!(run(&host, "ps -aq").lines().count(), count, "{deploy}");
        assert_eq!(run(&host, "exec p-a-1 ls /d"), "row", "{deploy}");
    }
}

#[test]
fn up_reports_the_rollback_of_a_dependency_that_is_unhealthy() {
    let file = "services:
  db: {IDLE, healthcheck: {test: exit 0, interval: 100ms}, deploy: {update_config: {failure_action: rollback}}}
  app: {IDLE, depends_on: {db: {condition: service_healthy, restart: true}}}";
    let host = project(file);
    run(&host, "up -d");

    write_project(&host, &file.replace("exit 0", "exit 1"));
    assert!(host.hoist(&["up", "-d"]).fails(1).contains("was rolled back"));
    assert!(wait_until(|| state(&host, "p-app-1") == "running"));
}

#[test]
fn an_optional_dependency_that_keeps_crashing_is_not_awaited() {
    let host = project(
        "services:
  cache: {image: busybox, command: 'false', restart: always, healthcheck: {test: 'false'}}
  app: {IDLE, depends_on: {cache: {condition: service_healthy, required: false}}}",
    );
    run(&host, "up -d");
    assert_eq!(state(&host, "p-app-1"), "running");
}

#[test]
fn an_orphan_is_not_restarted_for_a_new_dependency() {
    let host =
        project("services: {db: {IDLE}, old: {IDLE, depends_on: {db: {condition: service_started, restart: true}}}}");
    run(&host, "up -d");
    let started = run(&host, "inspect -f {{.State.StartedAt}} p-old-1");

    write_project(&host, "services: {db: {IDLE, hostname: new}}");
    run(&host, "down");
    run(&host, "up -d");
    let_control_plane_act(&host);
    assert_eq!(run(&host, "inspect -f {{.State.StartedAt}} p-old-1"), started);
}

#[test]
fn an_orphan_that_has_never_run_is_no_second_writer() {
    let file = "services: {old: {IDLE, volumes: [data:/d]}}\nvolumes: {data: }";
    let host = project(file);
    run(&host, "compose create");

    write_project(&host, &file.replace("old", "new"));
    run(&host, "up -d");
    assert_eq!([state(&host, "p-old-1"), state(&host, "p-new-1")], ["created", "running"]);
}

#[test]
fn create_replaces_all_containers_of_a_rolling_update() {
    let host = project("services: {web: {IDLE, deploy: {replicas: 2, update_config: {order: start-first}}}}");
    run(&host, "up -d");
    run(&host, "compose create --force-recreate");
    assert_eq!(run(&host, "ps -a --format {{.State}}"), "created\ncreated");
}

#[test]
fn services_that_are_scaled_away_end_in_order() {
    let host = logging_project(THROUGH_MIGRATION);
    run(&host, "up -d");
    take_log(&host, 2);

    run(&host, "up -d --scale db=0 --scale app=0");
    assert_eq!(take_log(&host, 2), "app-down db-down");
}
