//! `compose history` and `compose rollback` on one machine.

use super::as_docker::{project, write_project};
use crate::{
    docker_habits::run,
    support::{TestHost, observed, wait_until},
};

fn outcomes(host: &TestHost) -> Vec<String> {
    observed(run(host, "compose history --format {{.Outcome}}").lines().map(str::to_owned).collect())
}

/// Returns a variable from the environment that a command prints.
fn variable(host: &TestHost, command: &str, name: &str) -> String {
    run(host, command).lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('=')).unwrap().to_owned()
}

#[test]
fn rollback_passes_over_a_release_that_was_rolled_back() {
    let host = project(
        "services:
  migrate: {image: app, command: env}
  web:
    image: app
    init: true
    command: sh -c 'test $$RELEASE != bad && exec sleep 1000'
    healthcheck: {test: 'test $$RELEASE != bad', interval: 100ms}
    depends_on: {migrate: {condition: service_completed_successfully}}
    deploy: {update_config: {order: start-first, failure_action: rollback, monitor: 200ms}}",
    );
    let release = |name: &str| {
        host.write("app/Dockerfile", &format!("FROM busybox\nENV RELEASE={name}\n"));
        run(&host, "build -q -t app app");
        host.hoist(&["up", "-d"])
    };
    let running = || ["compose exec -T web env", "logs p-migrate-1"].map(|command| variable(&host, command, "RELEASE"));

    release("a").ok();
    release("b").ok();
    release("bad").fails(1);
    assert!(run(&host, "compose rollback --dry-run").starts_with("Would roll back to revision 2\n  migrate: image"));
    assert_eq!(outcomes(&host), ["worked", "worked", "rolled back"]);
    run(&host, "compose rollback");
    assert_eq!(running(), ["b", "b"]);

    release("bad").fails(1);
    release("c").ok();
    release("d").ok();
    run(&host, "compose rollback");
    assert_eq!(running(), ["c", "c"]);
    assert_eq!(outcomes(&host)[3..], ["worked", "rolled back", "worked", "worked", "worked"]);
}

#[test]
fn history_shows_failures_and_commits_but_no_values() {
    let host = project("services: {web: {IDLE, environment: [KEY=first]}}");
    let script =
        "git init -q; git add compose.yaml; git -c user.name=a -c user.email=a@b commit -qm a; git rev-parse HEAD";
    let commit = host.other("sh", &["-ec", script]).ok();
    run(&host, "up -d");

    write_project(&host, "services: {web: {image: busybox, command: 'false', environment: [KEY=hunter2]}}");
    host.hoist(&["up", "-d"]);
    assert!(wait_until(|| outcomes(&host) == ["worked", "failed"]));
    let details = run(&host, "compose history 2");
    for expected in ["p-web-1 exited (1)", "web: environment KEY changed", &format!("{commit:.12}-dirty")] {
        assert!(details.contains(expected), "{details}");
    }

    write_project(&host, "services: {web: {IDLE, pre_start: [{command: 'false'}], environment: [KEY=hunter2]}}");
    host.hoist(&["up", "-d"]).fails(1);
    for command in ["compose history --format json", "compose rollback --dry-run --format json"] {
        let output = run(&host, command);
        assert!(output.contains("KEY") && !output.contains("hunter2"), "{output}");
    }

    run(&host, "compose rollback");
    assert_eq!(variable(&host, "exec p-web-1 env", "KEY"), "first");
    assert_eq!(outcomes(&host), ["worked", "failed", "failed", "worked"]);
    assert_eq!(run(&host, "compose history 4 --format {{.Commit}}"), commit[..12]);
}

#[test]
fn rollback_restores_secrets_and_configs_and_names_what_stays() {
    let host = project(
        "services: {web: {IDLE, secrets: [key, renewed], configs: [conf], volumes: ['./site:/site:ro', 'data:/d']}}
secrets: {key: {file: key}, renewed: {file: renewed}}
configs: {conf: {file: conf}}
volumes: {data: }",
    );
    let edit = |content: &str| ["key", "conf", "site/page"].map(|name| host.write(name, content));
    let read = || run(&host, "exec p-web-1 cat /run/secrets/key /conf /site/page /run/secrets/renewed");
    host.write("renewed", "old");
    for content in ["1", "2"] {
        edit(content);
        run(&host, "up -d");
    }
    host.write("renewed", "new");

    let rollback = host.hoist(&["compose", "rollback"]);
    for expected in ["/site", "p_data", "renewed is not restored"] {
        assert!(rollback.code == 0 && rollback.stderr.contains(expected), "{rollback:?}");
    }
    assert_eq!(read(), "112new");
    run(&host, "compose restart");
    assert_eq!(read(), "112new");

    edit("1");
    host.write("renewed", "old");
    run(&host, "up -d");
    edit("3");
    assert_eq!(read(), "333old", "the files are live again");
}

#[test]
fn prune_keeps_the_images_to_which_a_project_was_rolled_back() {
    let host = project(
        "services:
  migrate: {image: migrate, pull_policy: never, command: env}
  web:
    image: web
    pull_policy: never
    init: true
    command: sleep 1000
    depends_on: {migrate: {condition: service_completed_successfully}}",
    );
    for release in ["good", "bad"] {
        for image in ["migrate", "web"] {
            host.write("app/Dockerfile", &format!("FROM busybox\nENV RELEASE={release} PART={image}\n"));
            run(&host, &format!("build -q -t {image} app"));
        }
        run(&host, "up -d");
    }
    run(&host, "compose rollback 1");

    for command in ["system prune -f", "compose stop", "system prune -f", "compose start"] {
        run(&host, command);
    }

    assert_eq!(variable(&host, "compose exec -T web env", "RELEASE"), "good");
}

/// Returns a project that runs the release `deployed`, while its image's name refers to the build `undeployed`.
fn project_with_undeployed_build(keys: &str) -> TestHost {
    let host = project(&format!("services: {{web: {{image: web, pull_policy: never, init: true, {keys}}}}}"));
    for release in ["deployed", "undeployed"] {
        host.write("app/Dockerfile", &format!("FROM busybox\nENV RELEASE={release}\n"));
        run(&host, "build -q -t web app");
        if release == "deployed" {
            run(&host, "up -d");
        }
    }
    host
}

#[test]
fn a_pruned_container_returns_with_the_deployed_image_until_the_next_up() {
    let host = project_with_undeployed_build("command: sleep 1000");
    let release = || variable(&host, "compose exec -T web env", "RELEASE");

    for _ in 0..2 {
        for command in ["compose stop", "system prune -f", "compose start"] {
            run(&host, command);
        }
        assert_eq!(release(), "deployed");
    }

    for command in ["compose stop", "system prune -f", "up -d"] {
        run(&host, command);
    }
    assert_eq!(release(), "undeployed");
}

#[test]
fn containers_that_up_creates_without_recreating_others_get_the_new_image() {
    let host = project_with_undeployed_build("command: sleep 1000");
    let release = |index: u32| variable(&host, &format!("exec p-web-{index} env"), "RELEASE");

    run(&host, "up -d --no-recreate --scale web=2");
    assert_eq!([release(1), release(2)], ["deployed", "undeployed"]);

    for command in ["stop p-web-1", "rm p-web-1", "up -d --no-recreate --scale web=2"] {
        run(&host, command);
    }
    for id in run(&host, "compose ps -q").lines() {
        assert_eq!(variable(&host, &format!("exec {id} env"), "RELEASE"), "undeployed");
    }
}

#[test]
fn pruning_all_images_frees_those_of_a_stopped_project() {
    let host = project_with_undeployed_build("command: sleep 1000");
    let deployed = run(&host, "inspect -f {{.Image}} p-web-1");

    for command in ["compose stop", "system prune -af"] {
        run(&host, command);
    }

    host.hoist(&["image", "inspect", deployed.trim()]).fails(1);
}
