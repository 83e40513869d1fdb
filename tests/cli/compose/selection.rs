//! Which project, services and containers a command applies to.

use super::as_docker::project;
use crate::support::{HOIST, TestHost, run, wait_until};

const OTHER_FILE: &str = "services: {other: {image: busybox, command: sleep 1000, stop_grace_period: 0s}}";

/// Returns the service and the state of each container.
fn states(host: &TestHost) -> Vec<String> {
    let listed = host.hoist(&["ps", "-a", "--format", r#"{{.Label "com.docker.compose.service"}} {{.State}}"#]).ok();
    let mut lines: Vec<String> = listed.lines().map(str::to_owned).collect();
    lines.sort();
    lines
}

#[test]
fn named_project_ignores_the_file_of_another_one() {
    let host = project("services: {}");
    host.write("elsewhere/compose.yaml", OTHER_FILE);
    for unrelated in ["services: {web: {image: busybox}}", "services: ["] {
        host.write("compose.yaml", unrelated);
        host.hoist(&["up", "-d", "-f", "elsewhere/compose.yaml"]).ok();
        host.hoist(&["down", "-p", "elsewhere"]).ok();
        assert!(states(&host).is_empty(), "{unrelated}");
    }
}

#[test]
fn named_project_uses_its_own_file() {
    let host = project("services: {web: {IDLE}, tool: {IDLE, profiles: [tools]}}");
    host.hoist(&["up", "-d", "--profile", "tools"]).ok();
    host.hoist(&["down", "-p", "p"]).ok();
    assert_eq!(states(&host), ["tool running"]);
}

#[test]
fn project_name_variable_is_enough_without_a_file() {
    let host =
        project("services: {db: {IDLE}, web: {IDLE, depends_on: {db: {condition: service_started, restart: true}}}}");
    host.hoist(&["up", "-d"]).ok();
    host.hoist(&["compose", "run", "-d", "db"]).ok();
    std::fs::remove_file(host.write("compose.yaml", "")).unwrap();
    let compose = |args: &[&str]| run(host.command(HOIST).env("COMPOSE_PROJECT_NAME", "p").arg("compose").args(args));
    let restart = compose(&["restart", "db"]);
    assert!(restart.stderr.contains("p-web-1  Started"), "{}", restart.stderr);
    compose(&["down", "--remove-orphans"]).ok();
    assert!(states(&host).is_empty());
}

#[test]
fn commands_leave_the_services_of_another_file_alone() {
    let host = project("services: {web: {IDLE}}");
    host.write("other.yaml", OTHER_FILE);
    host.hoist(&["up", "-d"]).ok();
    host.hoist(&["up", "-d", "-p", "p", "-f", "other.yaml"]).ok();
    let other = || host.hoist(&["inspect", "-f", "{{.State.Status}} {{.State.Pid}}", "p-other-1"]).ok();
    let before = other();
    for command in [&["pause"][..], &["unpause"], &["restart"], &["kill"], &["rm", "-sf"]] {
        host.hoist(&[&["compose"], command].concat()).ok();
        assert_eq!(other(), before, "{command:?}");
    }
    assert_eq!(states(&host), ["other running"]);
}

#[test]
fn rm_removes_containers_that_never_started_when_a_pipe_confirms() {
    let host = project("services: {idle: {IDLE}, started: {IDLE}}");
    host.hoist(&["compose", "create"]).ok();
    host.hoist(&["start", "p-started-1"]).ok();
    let rm = |answer| host.other("sh", &["-c", r#"echo "$1" | "$0" compose rm"#, HOIST, answer]);
    rm("n").ok();
    assert_eq!(states(&host), ["idle created", "started running"]);
    rm("y").ok();
    assert_eq!(states(&host), ["started running"]);
}

#[test]
fn up_of_a_service_ends_with_it_and_stops_only_what_it_started() {
    let host = project(
        "services: {db: {IDLE}, cache: {IDLE}, test: {image: busybox, command: echo done, depends_on: [db, cache]}}",
    );
    assert!(host.hoist(&["up", "--attach-dependencies", "test"]).ok().contains("done"));
    assert_eq!(states(&host), ["cache running", "db running", "test exited"]);
    host.hoist(&["compose", "stop", "cache"]).ok();
    host.hoist(&["up", "--attach-dependencies", "--exit-code-from", "test", "test"]).ok();
    assert_eq!(states(&host), ["cache exited", "db running", "test exited"]);
}

#[test]
fn run_does_not_enable_an_optional_dependency() {
    let host = project(
        "services: {app: {IDLE, depends_on: {tool: {condition: service_started, required: false}}}, tool: {IDLE, profiles: [tools]}}",
    );
    host.hoist(&["compose", "run", "app", "true"]).ok();
    assert_eq!(states(&host), ["app exited"]);
}

#[test]
fn exec_enters_a_one_off_container_if_the_service_has_no_other() {
    let host = project("services: {app: {image: busybox, command: cat, stdin_open: true, stop_grace_period: 0s}}");
    host.hoist(&["compose", "run", "-d", "-e", "KIND=one-off", "app"]).ok();
    let kind = || host.hoist(&["compose", "exec", "app", "sh", "-c", "echo ${KIND:-service}"]).ok();
    assert_eq!(kind(), "one-off\n");
    host.hoist(&["compose", "exec", "--index", "1", "app", "true"]).fails(1);
    host.hoist(&["up", "-d"]).ok();
    assert_eq!(kind(), "service\n");
}

#[test]
fn stop_reaches_a_container_that_was_restarted_while_stopped() {
    let host = project("services: {web: {IDLE}}");
    host.hoist(&["up", "-d"]).ok();
    for (command, state) in [("stop", "web exited"), ("restart", "web running"), ("stop", "web exited")] {
        host.hoist(&["compose", command]).ok();
        assert_eq!(states(&host), [state]);
    }
}

#[test]
fn renamed_service_takes_over_its_port_container_name_or_address() {
    for setting in ["ports: ['8080:80']", "container_name: fixed", "networks: {default: {ipv4_address: 10.9.0.9}}"] {
        let file =
            format!("services: {{old: {{image: busybox, command: sleep 1000, stop_grace_period: 1s, {setting}}}}}");
        let file = file + "\nnetworks: {default: {ipam: {config: [{subnet: 10.9.0.0/24}]}}}";
        let host = project(&file);
        host.hoist(&["up", "-d"]).ok();
        host.write("compose.yaml", &format!("name: p\n{}", file.replace("old", "new")));
        if !setting.contains("address") {
            assert!(host.hoist(&["up", "-d"]).fails(1).contains(r#"by service "old""#));
        }
        host.hoist(&["up", "-d", "--remove-orphans"]).ok();
        assert_eq!(states(&host), ["new running"]);
        host.hoist(&["compose", "rollback"]).ok();
        assert_eq!(states(&host), ["old running"]);
    }
}

#[test]
fn port_or_address_moves_from_one_running_service_to_another() {
    for setting in ["ports: ['8080:80']", "networks: {default: {ipv4_address: 10.9.0.9}}"] {
        for order in ["", "depends_on: [quick]"] {
            let host = project(&format!(
                "services:
  slow: {{image: busybox, command: sleep 1000, stop_grace_period: 1s, {order}}}
  quick: {{IDLE}}
networks: {{default: {{ipam: {{config: [{{subnet: 10.9.0.0/24}}]}}}}}}"
            ));
            for owner in ["slow", "quick"] {
                host.write("compose.override.yaml", &format!("services: {{{owner}: {{{setting}}}}}"));
                host.hoist(&["up", "-d"]).ok();
            }
            assert_eq!(states(&host), ["quick running", "slow running"]);
        }
    }
}

#[test]
fn down_keeps_a_volume_that_the_file_has_renamed_or_made_external() {
    let host = project(
        "services: {db: {IDLE, volumes: ['data:/data']}}\nvolumes: {data: {name: '$NAME', external: '${EXTERNAL:-false}'}}",
    );
    let compose = |variables: &str, args: &[&str]| {
        host.write(".env", variables);
        host.hoist(args).ok();
        host.hoist(&["volume", "ls", "-q"]).ok()
    };
    compose("NAME=production", &["up", "-d"]);
    compose("NAME=scratch", &["up", "-d"]);
    assert_eq!(compose("NAME=scratch", &["down", "-v"]), "production\n");
    assert_eq!(compose("NAME=production\nEXTERNAL=true", &["down", "-v"]), "production\n");
    assert_eq!(compose("NAME=production", &["down", "-v"]), "");
}

#[test]
fn container_from_a_built_image_is_not_part_of_the_project() {
    let host = project("services: {app: {build: ., command: sleep 1000, stop_grace_period: 0s}}");
    host.write("Dockerfile", "FROM busybox\n");
    host.hoist(&["up", "-d"]).ok();
    host.hoist(&["run", "-d", "--stop-timeout", "0", "p-app", "sleep", "1000"]).ok();
    for command in ["kill", "stop"] {
        host.hoist(&["compose", command]).ok();
    }
    assert_eq!(states(&host), ["app exited", "app running"]);
}

#[test]
fn project_cannot_replace_a_service_of_another_with_the_same_full_name() {
    let host = project("services: {an_other: {IDLE}}");
    host.write("other.yaml", OTHER_FILE);
    host.hoist(&["up", "-d"]).ok();
    assert!(host.hoist(&["up", "-d", "-p", "p_an", "-f", "other.yaml"]).fails(1).contains("rename one of them"));
    assert_eq!(states(&host), ["an_other running"]);
}

#[test]
fn ports_conflict_only_if_they_are_bound() {
    let host = project(
        "services: {web: {IDLE, ports: ['8080:80']}, spare: {IDLE, ports: ['8080:80'], scale: 0},
  direct: {IDLE, ports: ['8080:80'], network_mode: host}}",
    );
    host.hoist(&["up", "-d"]).ok();
    assert!(host.hoist(&["up", "-d", "-p", "copy"]).fails(1).contains("already published"));
    host.hoist(&["stop", "p-web-1"]).ok();
    assert!(wait_until(|| host.hoist(&["compose", "ls"]).ok().contains("exited(1)")));
    host.hoist(&["up", "-d", "-p", "copy"]).ok();
}
