//! Projects whose file, containers, networks or volumes change between two commands.

use super::as_docker::{project, write_project};
use crate::{
    docker_habits::run,
    support::{HOIST, wait_until},
};

#[test]
fn up_waits_for_the_new_run_of_a_dependency() {
    let host = project(
        "services:
  migrate: {image: busybox, command: test -e /d/ok, volumes: [data:/d]}
  app: {IDLE, depends_on: {migrate: {condition: service_completed_successfully}}}
volumes: {data: }",
    );
    host.hoist(&["up", "-d"]).fails(1);
    run(&host, "run --rm -v p_data:/d busybox touch /d/ok");
    run(&host, "up -d");
    run(&host, "exec p-app-1 true");

    run(&host, "compose stop");
    run(&host, "run --rm -v p_data:/d busybox rm /d/ok");
    host.hoist(&["up", "-d"]).fails(1);
    assert_eq!(run(&host, "ps -q"), "", "the earlier success does not count");
}

#[test]
fn services_stop_after_their_dependency_was_reversed() {
    let host = project("services: {a: {IDLE, depends_on: [b]}, b: {IDLE, depends_on: [c]}, c: {IDLE}}");
    run(&host, "up -d");
    write_project(&host, "services: {a: {IDLE}, b: {IDLE}, c: {IDLE, depends_on: [a]}}");
    for command in ["up -d --no-deps c", "compose stop", "compose start", "down"] {
        run(&host, command);
    }
    assert_eq!(run(&host, "ps -aq"), "");
}

#[test]
fn anonymous_volumes_stay_with_services_that_swap_container_names() {
    let file = |a: &str, b: &str| {
        format!(
            "services:
  a: {{IDLE, container_name: {a}, volumes: [/d]}}
  b: {{IDLE, container_name: {b}, volumes: [/d], pre_stop: [{{command: sleep 1}}]}}"
        )
    };
    let host = project(&file("one", "two"));
    for command in ["up -d", "exec one touch /d/a", "exec two touch /d/b"] {
        run(&host, command);
    }
    write_project(&host, &file("two", "one"));
    run(&host, "up -d");
    assert_eq!([run(&host, "exec two ls /d"), run(&host, "exec one ls /d")], ["a", "b"]);
}

#[test]
fn removed_volume_is_created_with_its_new_definition() {
    let file = |n| format!("services: {{a: {{IDLE, volumes: [data:/d]}}}}\nvolumes: {{data: {{labels: [n={n}]}}}}");
    let host = project(&file(1));
    for command in ["up -d", "down", "volume rm p_data"] {
        run(&host, command);
    }
    write_project(&host, &file(2));
    run(&host, "up -d");
    assert_eq!(run(&host, "volume inspect -f {{.Labels.n}} p_data"), "2");
}

#[test]
fn external_volume_can_become_the_projects_and_be_shared_by_name() {
    let file = |volume| format!("services: {{a: {{IDLE, volumes: [data:/d]}}}}\nvolumes: {{data: {{{volume}}}}}");
    let host = project(&file("external: true"));
    for command in ["volume create data", "up -d", "exec p-a-1 touch /d/row"] {
        run(&host, command);
    }
    write_project(&host, &file("name: data"));
    for command in ["up -d", "down", "compose -p other up -d", "exec other-a-1 ls /d/row", "compose -p other down -v"] {
        run(&host, command);
    }
    assert_eq!(run(&host, "run --rm -v data:/d busybox ls /d"), "row", "only its own project removes it");
}

#[test]
fn down_keeps_a_network_that_has_become_external() {
    let host = project("services: {a: {IDLE}}\nnetworks: {default: {name: shared}}");
    run(&host, "up -d");
    write_project(&host, "services: {a: {IDLE}}\nnetworks: {default: {name: shared, external: true}}");
    for command in ["down", "network inspect shared", "up -d"] {
        run(&host, command);
    }
}

#[test]
fn up_repairs_a_container_that_was_disconnected() {
    let host = project("services: {a: {IDLE}, b: {IDLE}}");
    for command in ["up -d", "network disconnect p_default p-a-1", "up -d", "exec p-b-1 ping -c1 a"] {
        run(&host, command);
    }
    let before = run(&host, "compose ps -q");
    run(&host, "up -d");
    assert_eq!(run(&host, "compose ps -q"), before);
}

#[test]
fn name_of_a_removed_container_is_free_for_another_project() {
    let host = project("services: {a: {IDLE, container_name: db}}");
    run(&host, "up -d");
    run(&host, "compose stop");
    assert!(host.hoist(&["compose", "-p", "other", "up", "-d"]).fails(1).contains("is used by"));
    for command in ["rm db", "compose -p other up -d", "compose -p other up -d"] {
        run(&host, command);
    }
    assert!(host.hoist(&["up", "-d"]).fails(1).contains("is used by"));
    run(&host, "down");
    run(&host, "exec db true");
}

#[test]
fn port_of_a_completed_dependency_is_free() {
    let host = project(
        "services:
  setup: {image: busybox, command: 'true', ports: ['8080:80']}
  app: {IDLE, ports: ['8080:80'], depends_on: {setup: {condition: service_completed_successfully}}}",
    );
    run(&host, "up -d");
    assert_eq!(run(&host, "compose port app 80"), "0.0.0.0:8080");
}

#[test]
fn ls_counts_containers_that_were_started_by_hand() {
    let host = project("services: {a: {IDLE}}");
    for command in ["up -d", "compose stop", "start p-a-1"] {
        run(&host, command);
    }
    assert!(run(&host, "compose ls").contains("running(1)"));
}

#[test]
fn recent_image_needs_no_registry() {
    let file =
        |policy| format!("services: {{a: {{image: '127.0.0.1:1/app', command: 'true', pull_policy: {policy}}}}}");
    let host = project(&file("weekly"));
    run(&host, "tag busybox 127.0.0.1:1/app");
    run(&host, "up -d");
    host.hoist(&["up", "-d", "--pull", "always"]).fails(1);
    write_project(&host, &file("every_1s"));
    assert!(wait_until(|| host.hoist(&["up", "-d"]).code == 1), "an older image is pulled");
}

#[test]
fn anonymous_volumes_are_renewed_only_by_the_command_that_asks_for_it() {
    let host = project("services: {a: {IDLE, volumes: [/d]}}");
    for command in ["up -d", "exec p-a-1 touch /d/old", "up -d -V", "exec p-a-1 touch /d/new"] {
        run(&host, command);
    }
    write_project(&host, "services: {a: {IDLE, volumes: [/d], environment: [A=1]}}");
    run(&host, "up -d");
    run(&host, "compose rollback");
    assert_eq!(run(&host, "exec p-a-1 ls /d"), "new");
}

#[test]
fn start_waits_for_dependencies_after_an_up_without_them() {
    let host = project(
        "services:
  setup: {image: busybox, command: 'false'}
  app: {IDLE, depends_on: {setup: {condition: service_completed_successfully}}}",
    );
    for command in ["compose create", "up -d --no-deps app", "compose stop"] {
        run(&host, command);
    }
    assert!(host.hoist(&["compose", "start"]).fails(1).contains("did not complete"));
}

#[test]
fn replica_that_is_scaled_away_does_not_fail_up() {
    let host = project("services: {a: {IDLE, ports: ['8080:80']}}");
    run(&host, "up -d");
    host.hoist(&["up", "-d", "--scale", "a=2"]).fails(1);
    run(&host, "up -d");
    assert_eq!(run(&host, "ps -a --format {{.Names}}"), "p-a-1");
}

#[test]
fn network_change_that_cannot_succeed_stops_nothing() {
    let file = |more| {
        let network = format!("ipam: {{config: [{{subnet: 10.81.0.0/24}}]}}, {more}");
        format!("services: {{a: {{IDLE}}, b: {{IDLE}}}}\nnetworks: {{default: {{{network}}}}}")
    };
    let host = project(&file(""));
    run(&host, "up -d");
    let before = run(&host, "compose ps -q");
    for (change, word, error) in [
        ("name: renamed", "--wait", "overlaps that of network p_default"),
        ("internal: true", "a", "p-b-1 would keep running"),
        ("internal: true", "--no-recreate", "would keep running"),
    ] {
        write_project(&host, &file(change));
        assert!(host.hoist(&["up", "-d", word]).fails(1).contains(error), "{word}");
        assert_eq!(run(&host, "compose ps -q"), before);
    }
    run(&host, "up -d");
}

#[test]
fn create_does_not_start_a_container_that_has_exited() {
    let host = project("services: {a: {image: busybox, command: echo ran}}");
    run(&host, "up");
    let started = || run(&host, "inspect -f {{.State.StartedAt}} p-a-1");
    let before = started();
    assert!(wait_until(|| run(&host, "up --dry-run").contains("exited")));
    run(&host, "compose create");
    assert_eq!(started(), before);
    run(&host, "compose create --force-recreate");
    assert_eq!(run(&host, "ps -a --format {{.State}}"), "created");
}

#[test]
fn no_recreate_applies_the_file_to_a_service_without_containers() {
    let host = project("services: {a: {IDLE, hostname: old}}");
    run(&host, "up -d");
    write_project(&host, "services: {a: {IDLE, hostname: new}}");
    for (command, hostname) in [("inspect p-a-1", "old"), ("rm p-a-1", "new")] {
        for command in ["compose stop", command, "up -d --no-recreate"] {
            run(&host, command);
        }
        assert_eq!(run(&host, "exec p-a-1 hostname"), hostname);
    }
}

#[test]
fn updated_dependency_neither_starts_nor_strands_its_dependents() {
    let host = project(
        "services:
  db: {IDLE}
  cache: {IDLE}
  web: {IDLE, links: [db], depends_on: [cache]}
  halted: {IDLE, links: [db]}
  witness: {IDLE, links: [db]}",
    );
    for command in ["up -d", "stop p-halted-1", "compose stop cache"] {
        run(&host, command);
    }
    assert!(wait_until(|| run(&host, "up --dry-run halted").contains("it is stopped")));
    let pid = |service| run(&host, &format!("inspect -f {{{{.State.Pid}}}} p-{service}-1"));
    let (web, witness) = (pid("web"), pid("witness"));
    run(&host, "up -d --force-recreate db");
    assert!(wait_until(|| ![witness.as_str(), "0"].contains(&pid("witness").as_str())));
    assert_eq!([pid("web"), pid("halted")], [web.as_str(), "0"]);
}

#[test]
fn setting_that_the_engine_rejects_leaves_the_old_container_running() {
    let host = project("services: {a: {IDLE}}");
    run(&host, "up -d");
    let before = run(&host, "ps -q");
    for setting in [
        "cap_add: [NOSUCH]",
        "logging: {driver: nosuch}",
        "cpus: 9999",
        "runtime: nosuch",
        "tmpfs: [relative]",
        "working_dir: relative",
        "stop_signal: NOSUCH",
        "extra_hosts: [name=nowhere]",
        "volumes: [{type: bind, source: ./missing, target: /x, bind: {create_host_path: false}}]",
    ] {
        write_project(&host, &format!("services: {{a: {{IDLE, {setting}}}}}"));
        host.hoist(&["up", "-d"]).fails(1);
        assert_eq!(run(&host, "ps -q"), before, "{setting}");
    }
}

#[test]
fn host_port_zero_is_any_free_port() {
    let host = project("services: {a: {IDLE, ports: ['0:80']}, b: {IDLE, ports: [{published: 0, target: 80}]}}");
    run(&host, "up -d");
    assert_ne!(run(&host, "compose port a 80"), run(&host, "compose port b 80"));
}

#[test]
fn up_reports_a_failed_migration_of_a_service_that_keeps_running() {
    let host = project(
        "services:
  migrate: {image: busybox, command: mkdir /once}
  app: {IDLE, depends_on: {migrate: {condition: service_completed_successfully}}}",
    );
    run(&host, "up -d");
    assert!(host.hoist(&["up", "-d"]).fails(1).contains("did not complete successfully"));
    run(&host, "exec p-app-1 true");
}

#[test]
fn up_with_yes_recreates_a_volume_whose_options_changed() {
    let file = |volume: &str| format!("services: {{a: {{IDLE, volumes: [data:/d]}}}}\nvolumes: {{data: {volume}}}");
    let host = project(&file(""));
    run(&host, "up -d");
    run(&host, "exec p-a-1 touch /d/plain");
    write_project(&host, &file("{labels: {only: labels}}"));
    run(&host, "up -d -y");

    for (before, directory) in [("plain", "one"), ("one", "two")] {
        let device = host.path().join(directory);
        write_project(&host, &file(&format!("{{driver_opts: {{type: none, o: bind, device: {device:?}}}}}")));
        assert!(host.hoist(&["up", "-d", "-y"]).fails(1).contains("nothing was changed"));

        host.write(&format!("{directory}/{directory}"), "");
        assert!(host.hoist(&["up", "-d"]).stderr.contains("up -y"));
        assert_eq!(run(&host, "exec p-a-1 ls /d"), before);
        run(&host, "up -d -y");
        assert_eq!(run(&host, "exec p-a-1 ls /d"), directory);
    }

    assert!(host.path().join("one/one").exists());
    run(&host, "volume undelete p_data --as before");
    assert_eq!(run(&host, "run --rm -v before:/d busybox ls /d"), "plain");
}

#[test]
fn named_volume_that_becomes_anonymous_stays_mounted_until_renewed() {
    let host = project("");
    for renewal in ["up -d -V", "down -v"] {
        write_project(&host, "services: {a: {IDLE, volumes: [data:/d]}}\nvolumes: {data: }");
        run(&host, "up -d");
        run(&host, "exec p-a-1 touch /d/rows");

        write_project(&host, "services: {a: {IDLE, volumes: [/d]}}");
        run(&host, "up -d");
        run(&host, "up -d --force-recreate");
        assert_eq!(run(&host, "exec p-a-1 ls /d"), "rows");

        run(&host, renewal);
        run(&host, "up -d");
        assert_eq!(run(&host, "exec p-a-1 ls /d"), "");
        assert_eq!(run(&host, "run --rm -v p_data:/d busybox ls /d"), "rows");
    }
}

#[test]
fn network_of_another_tool_is_used_and_removed() {
    let host = project("services: {a: {IDLE}}");
    let network = run(&host, "network create --label com.docker.compose.project=p p_default");
    let hash = run(&host, "compose config --hash a").replace("a ", "config-hash=");
    let labels = ["project=p", "service=a", "container-number=1", "oneoff=False", &hash];
    let labels = labels.map(|label| format!("-l com.docker.compose.{label}")).join(" ");
    run(&host, &format!("run -d --name p-a-1 --network p_default --stop-timeout 1 {labels} busybox sleep 1000"));
    let container = run(&host, "ps -q");
    run(&host, "up -d");

    write_project(&host, "services: {a: {IDLE}}\nnetworks: {default: {x-note: 1}}");
    run(&host, "up -d");
    assert_eq!(run(&host, "ps -q"), container);
    assert_eq!(run(&host, "network inspect -f {{.Id}} p_default"), network);

    run(&host, "down");
    host.hoist(&["network", "inspect", "p_default"]).fails(1);
}

#[test]
fn volume_of_an_earlier_release_shows_no_digest() {
    let host = project("");
    let labels = "--label com.docker.compose.version=0.7.2 --label com.docker.compose.config-hash=old";
    run(&host, &format!("volume create {labels} data"));
    assert!(!run(&host, "volume inspect data").contains("config-hash"));
}

#[test]
fn docker_compose_gets_no_manifest_to_compare_with_the_image_label() {
    let host = project("");
    let socket = host.socket().display().to_string();
    let url = "http://localhost/images/busybox/json?manifests=1";

    for (agent, is_shown) in [("compose/v5.5.1", false), ("Docker-Client/29", true)] {
        let image = host.other("curl", &["-sf", "--unix-socket", &socket, "-A", agent, url]).ok();
        assert_eq!(image.contains("\"Manifests\":["), is_shown, "{agent}");
    }
}

#[test]
fn projects_stay_when_the_last_manager_leaves() {
    let host = project("services: {a: {IDLE, ports: [80], volumes: [/d]}}");
    run(&host, "up -d");
    let on_bridge = run(&host, "ps -q");
    run(&host, "swarm init --advertise-addr 127.0.0.1");
    run(&host, "compose -p later up -d");
    run(&host, "exec later-a-1 touch /d/rows");
    let on_overlay = run(&host, "ps -q -f name=later");
    run(&host, "service create --detach=false --name web --stop-grace-period 0s busybox sleep 1000");
    let key = run(&host, "swarm snapshot save --quiet snapshot");

    run(&host, "swarm leave --force");
    assert!(wait_until(|| {
        let running = run(&host, "ps");
        running.contains("later-a-1") && !running.contains(&on_overlay) && !running.contains("web.")
    }));
    assert_eq!(run(&host, "exec later-a-1 ls /d"), "rows");
    run(&host, "compose -p later down");
    run(&host, "up -d");
    assert_eq!(run(&host, "ps -aq -f name=-a-1"), on_bridge);

    let restore = format!("echo {key} | {HOIST} swarm snapshot restore --advertise-addr 127.0.0.1 snapshot");
    host.other("sh", &["-c", &restore]).ok();
}

#[test]
fn a_shared_volume_has_its_images_files_before_any_service_writes_to_it() {
    let host = project(
        r#"services:
  init:
    build: {dockerfile_inline: "FROM busybox\nRUN mkdir /out && chown 1000 /out"}
    user: "1000"
    command: touch /out/written
    volumes: [data:/out]
  web:
    build: {dockerfile_inline: "FROM busybox\nRUN mkdir /site && touch /site/built"}
    command: "true"
    volumes: [data:/site]
    depends_on: {init: {condition: service_completed_successfully}}
volumes: {data: }"#,
    );
    for _ in 0..2 {
        run(&host, "up -d");
        assert_eq!(run(&host, "run --rm -v p_data:/d busybox ls /d"), "built\nwritten");
        run(&host, "down");
        run(&host, "volume rm p_data");
    }
}

#[test]
fn a_service_without_replicas_gets_its_network_and_volume() {
    let host = project("services: {a: {IDLE, scale: 0, volumes: [data:/d]}}\nvolumes: {data: }");
    for command in ["up -d", "volume inspect p_data", "run --rm --network p_default busybox true", "down -v"] {
        run(&host, command);
    }
    assert_eq!(run(&host, "volume ls -q") + &run(&host, "network ls -q -f name=p_"), "");
}

#[test]
fn rollback_to_a_deleted_release_changes_nothing() {
    let host = project("");
    for release in ["one", "two"] {
        let service = "{image: busybox, init: true, command: sleep 1000, volumes: ['./site:/site:ro']}";
        host.write(&format!("{release}/compose.yaml"), &format!("{{name: p, services: {{web: {service}}}}}"));
        host.write(&format!("{release}/site/{release}"), "");
        run(&host, &format!("compose -f {release}/compose.yaml up -d"));
    }

    std::fs::remove_dir_all(host.path().join("one/site")).unwrap();
    assert!(host.hoist(&["compose", "-f", "two/compose.yaml", "rollback"]).fails(1).contains("no longer exists"));
    assert_eq!(run(&host, "exec p-web-1 ls /site"), "two");
}
