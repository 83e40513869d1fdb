//! Projects whose containers users, updaters or another Compose create, rename and remove.

use super::as_docker::{project, write_project};
use crate::{
    docker_habits::run,
    support::{TestHost, wait_until},
};

/// Starts a container of a service with only the labels that Docker's Compose gives it. Returns its id.
fn run_as_compose(host: &TestHost, service: &str, number: u32) -> String {
    let hash = run(host, &format!("compose config --hash {service}")).replace(&format!("{service} "), "");
    run_with_labels(host, service, number, &format!("config-hash={hash}"))
}

fn run_with_labels(host: &TestHost, service: &str, number: u32, more: &str) -> String {
    let labels = format!("project=p service={service} oneoff=False container-number={number} {more}");
    let flags: Vec<String> = labels.split(' ').map(|label| format!("-l com.docker.compose.{label}")).collect();
    let create = format!(
        "create --init --network none -v /d --name p-{service}-{number} {} busybox sleep 1000",
        flags.join(" ")
    );

    let id = run(host, &create);
    run(host, &format!("start {id}"))
}

fn all_ids(host: &TestHost) -> String {
    run(host, "ps -aq --no-trunc")
}

#[test]
fn commands_act_on_the_containers_of_another_compose() {
    let file = "services: {db: {IDLE, network_mode: none, volumes: [/d]}}";
    let mut host = project(file);
    let id = run_as_compose(&host, "db", 3);
    run(&host, "exec p-db-3 touch /d/row");
    assert_eq!(run(&host, "compose ls -q"), "p");
    assert!(!run(&host, "up -d --dry-run").contains("create"));

    run(&host, "compose stop");
    assert_eq!(run(&host, "ps -q"), "");
    for command in ["compose start", "up -d", "compose stop", "up -d"] {
        run(&host, command);
        assert_eq!(all_ids(&host), id, "{command}");
    }
    host.restart_with(&[]);
    run(&host, "up -d");
    assert_eq!(run(&host, "ps -q --no-trunc"), id);

    write_project(&host, &file.replace("IDLE", "IDLE, hostname: new"));
    run(&host, "up -d");
    assert_eq!(run(&host, "compose exec db hostname"), "new");
    assert_eq!(run(&host, "compose exec db ls /d"), "row");

    run_as_compose(&host, "db", 1);
    run(&host, "down -v");
    assert_eq!(all_ids(&host) + &run(&host, "volume ls -q"), "");
}

#[test]
fn commands_skip_a_service_of_another_compose_whose_container_was_removed() {
    let host = project("services: {db: {IDLE, network_mode: none}, web: {IDLE, network_mode: none, depends_on: [db]}}");
    run_as_compose(&host, "db", 1);

    for (command, running) in [("compose stop web", ""), ("compose rm -f web", ""), ("compose start web", "p-db-1")] {
        run_as_compose(&host, "web", 1);
        run(&host, "compose stop");
        run(&host, "rm p-web-1");

        run(&host, command);
        assert_eq!(run(&host, "ps --format {{.Names}}"), running, "{command}");
    }
}

#[test]
fn the_data_of_another_composes_container_counts_before_that_of_an_earlier_one() {
    let host = project("services: {db: {IDLE, network_mode: none, volumes: [/d]}}");
    for command in ["up -d", "exec p-db-1 touch /d/old", "rm -f p-db-1"] {
        run(&host, command);
    }
    run_as_compose(&host, "db", 1);
    run(&host, "exec p-db-1 touch /d/new");

    run(&host, "up -d --force-recreate");
    assert_eq!(run(&host, "exec p-db-1 ls /d"), "new");
}

#[test]
fn an_updaters_copy_takes_the_place_of_its_original() {
    let host = project("services: {app: {IDLE, deploy: {restart_policy: {delay: 10ms}}}}");
    run(&host, "up -d");
    let labels = "{{range $k, $v := .Config.Labels}}{{$k}}={{$v}}{{println}}{{end}}";
    host.write("labels", &host.hoist(&["inspect", "-f", labels, "p-app-1"]).ok());

    run(&host, "stop p-app-1");
    run(&host, "rm p-app-1");
    let id = run(&host, "run -d --init --name p-app-1 --label-file labels --network p_default busybox sleep 1000");
    assert!(wait_until(|| host.daemon_log().contains("another tool has recreated")));
    run(&host, "up -d");
    assert_eq!(all_ids(&host), id);

    run(&host, "down");
    assert_eq!(all_ids(&host), "");
    run(&host, "up -d");
}

#[test]
fn a_renamed_container_stays_its_services() {
    let host = project("services: {app: {IDLE}}");
    run(&host, "up -d");
    run(&host, "rename p-app-1 mine");
    let id = all_ids(&host);

    // Often enough for the task with the first name to leave the history.
    for command in ["compose stop", "compose start", "compose stop", "up -d"].repeat(4) {
        run(&host, command);
        assert_eq!(all_ids(&host), id, "{command}");
    }

    run(&host, "compose stop");
    run(&host, "up -d --force-recreate");
    assert_eq!(run(&host, "ps -a --format {{.Names}}"), "p-app-1");
}

#[test]
fn a_rollout_by_scaling_keeps_the_new_container() {
    let file = |release: u32| format!("services: {{web: {{IDLE, hostname: v{release}}}}}");
    let host = project(&file(1));
    run(&host, "up -d");

    for release in 2..=4 {
        let old = all_ids(&host);
        write_project(&host, &file(release));
        run(&host, "up -d --no-recreate --scale web=2 web");
        assert_eq!(run(&host, &format!("exec {old} hostname")), format!("v{}", release - 1));
        let new = all_ids(&host).replace(&old, "").trim().to_owned();

        // Otherwise `up` chooses the outdated one.
        if release != 3 {
            run(&host, &format!("stop {old}"));
            run(&host, "compose rm -f");
            run(&host, "compose start");
            assert_eq!(all_ids(&host), new);
        }
        run(&host, "up -d");
        assert_eq!(all_ids(&host), new);
        assert_eq!(run(&host, "compose exec web hostname"), format!("v{release}"));
    }
}

#[test]
fn a_created_container_may_be_started_or_removed_by_hand() {
    let host = project("services: {a: {IDLE}, b: {IDLE}}");
    for command in ["compose create", "start p-a-1", "rm p-b-1"] {
        run(&host, command);
    }
    let started = run(&host, "inspect -f {{.State.StartedAt}} p-a-1");

    run(&host, "up -d");
    assert_eq!(run(&host, "inspect -f {{.State.StartedAt}} p-a-1"), started);
    run(&host, "exec p-b-1 true");

    run(&host, "rm -f p-b-1");
    assert!(wait_until(|| run(&host, "compose create --dry-run").contains("it was removed")));
    run(&host, "compose create");
    assert_eq!(run(&host, "inspect -f {{.State.Status}} p-b-1"), "created");
}

#[test]
fn a_service_keeps_its_data_and_its_history_when_another_compose_recreates_it() {
    let host = project("services: {db: {IDLE, hostname: first, network_mode: none, volumes: [/d]}}");
    run(&host, "up -d");
    run(&host, "rm -f p-db-1");
    run_as_compose(&host, "db", 1);
    assert!(wait_until(|| host.daemon_log().contains("adopting a container")), "routes must not wait for a command");
    assert!(wait_until(|| run(&host, "compose data").contains("/d")), "backups go by this");

    run(&host, "compose rollback 1");
    assert_eq!(run(&host, "exec p-db-1 hostname"), "first");
}

#[test]
fn each_compose_gets_its_own_digest_and_keeps_its_container() {
    let host = project("services: {db: {IDLE, network_mode: none, volumes: ['.:/w:ro']}}");
    run(&host, "up -d");
    let socket = host.socket().display().to_string();
    let digest_for = |agent: &str| {
        let url = "http://localhost/containers/json";
        let answer = host.other("curl", &["-sf", "--unix-socket", &socket, "-A", agent, url]).ok();
        let listed: serde_json::Value = serde_json::from_str(&answer).unwrap();
        listed[0]["Labels"]["com.docker.compose.config-hash"].as_str().unwrap().to_owned()
    };

    let of_compose_2 = digest_for("compose/v2.40.3");
    let of_compose_5 = digest_for("compose/v5.5.1");
    assert_eq!(run(&host, "compose config --hash db"), format!("db {of_compose_5}"));
    assert_ne!(of_compose_2, of_compose_5);

    run(&host, "down");
    let id = run_with_labels(&host, "db", 1, &format!("config-hash={of_compose_2}"));
    run(&host, "up -d");
    assert_eq!(all_ids(&host), id);
}

#[test]
fn hooks_run_once_for_either_compose() {
    let host = project(
        "services:
  db: {IDLE, post_start: [{command: sh -c 'echo started >>/log'}], pre_stop: [{command: sh -c 'echo stopping >>/log'}]}",
    );
    let socket = host.socket().display().to_string();
    let post_as_compose = |path: &str, body: &str| {
        let url = format!("http://localhost/containers/{path}");
        let json = "Content-Type: application/json";
        host.other("curl", &["-sf", "--unix-socket", &socket, "-A", "compose/v5.5.1", "-H", json, "-d", body, &url])
            .ok()
    };

    run(&host, "up -d");
    for action in ["p-db-1/stop", "p-db-1/start", "p-db-1/restart"] {
        post_as_compose(action, "");
    }
    assert_eq!(run(&host, "exec p-db-1 cat /log"), "started");

    let mut config: serde_json::Value =
        serde_json::from_str(&host.hoist(&["inspect", "-f", "{{json .Config}}", "p-db-1"]).ok()).unwrap();
    config["Labels"].as_object_mut().unwrap().retain(|label, _| label.starts_with("com.docker.compose."));
    run(&host, "rm -f p-db-1");
    post_as_compose("create?name=p-db-1", &config.to_string());
    post_as_compose("p-db-1/start", "");

    run(&host, "compose stop -t 0");
    run(&host, "compose start");
    assert_eq!(run(&host, "exec p-db-1 cat /log"), "stopping\nstarted");
}

#[test]
fn down_removes_another_composes_container_of_a_global_service() {
    let host = project("services: {agent: {IDLE, deploy: {mode: global}}}");
    run(&host, "up -d");
    run(&host, "rm -f p-agent-1");
    run_as_compose(&host, "agent", 1);

    run(&host, "down");
    assert_eq!(all_ids(&host), "");
}

#[test]
fn start_needs_no_dependency_without_replicas() {
    let host = project("services: {db: {IDLE, scale: 0}, app: {IDLE, depends_on: {db: {condition: service_healthy}}}}");
    run_with_labels(&host, "app", 1, "config-hash=any depends_on=db:service_healthy:false");
    run(&host, "stop p-app-1");

    run(&host, "compose start");
    run(&host, "exec p-app-1 true");
}

#[test]
fn down_keeps_the_network_of_another_composes_orphan() {
    let host = project("services: {app: {IDLE}}");
    run(&host, "network create --label com.docker.compose.project=p p_default");
    let labels = ["project=p", "service=old", "container-number=1", "oneoff=False", "config-hash=any"];
    let flags = labels.map(|label| format!("-l com.docker.compose.{label}")).join(" ");
    run(&host, &format!("create --name p-old-1 --network p_default {flags} busybox true"));

    for command in ["up -d", "down", "start -a p-old-1"] {
        run(&host, command);
    }
}
