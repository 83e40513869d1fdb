//! What the roles are for: a release from CI, and a colleague who looks at it.

use super::{ENDPOINT, IDLE, RULES, Team};
use crate::support::{postgres, run, wait_until};

const SHOP_YAML: &str = "
services:
  web:
    build: .
    init: true
    command: sh -c 'echo serving $$(cat /release); exec httpd -f -h /'
    environment: {PASSWORD: hidden-variable}
    volumes: ['./page:/page:ro']
    secrets: [key]
    ports: ['8080:80']
    x-hoist-route: {host: shop.localhost, port: 80}
    deploy: {replicas: 3}
secrets: {key: {file: ./key}}
";

#[test]
fn a_token_builds_deploys_and_rolls_back_through_any_manager() {
    let team = Team::new(3, 0);
    let ci = team.user("ci", "shop");
    ci.write("Dockerfile", "FROM busybox\nCOPY release /release\nRUN --mount=type=cache,target=/cache true\n");
    ci.write("compose.yaml", SHOP_YAML);
    ci.write("key", "k");

    for (release, manager) in [("1", ""), ("2", "-H tcp://10.213.0.2")] {
        ci.write("release", release);
        ci.write("page", release);
        // The runner's own Docker is not where the token goes.
        ci.sh(&format!("DOCKER_HOST=tcp://127.0.0.1:1 hoist {manager} up -d --build")).ok();
    }
    ci.wait_for("-H tcp://10.213.0.3 compose logs web", "serving 2");
    for index in 1..=3 {
        assert_eq!(
            ci.hoist(&format!("compose exec -T --index {index} web cat /release /page /run/secrets/key")).ok(),
            "22k"
        );
    }

    ci.hoist("-H tcp://10.213.0.3 compose rollback").ok();
    assert_eq!(ci.hoist("compose exec -T web cat /release /page").ok(), "11");
    let history = ci.hoist("compose history").ok();
    assert_eq!(history.lines().filter(|line| line.ends_with(" ci")).count(), 3, "{history}");

    ci.hoist("compose scale web=2").ok();
    ci.hoist("compose restart").ok();
    ci.sh("hoist compose cp key web:/tmp/key; hoist compose cp --index 2 web:/tmp/key back; cmp key back").ok();
    ci.hoist("down").ok();
    assert_eq!(team.m1("service ls -q").ok(), "");
    team.assert_nothing_was_refused();
}

#[test]
fn deploy_has_the_commands_of_compose_and_view_those_that_show_no_secret() {
    let team = Team::new(1, 0);
    let ci = team.user("ci", "shop");
    let support = team.user("support", "shop");
    ci.write("Dockerfile", "FROM busybox\nCOPY release /release\n");
    ci.write("compose.yaml", &SHOP_YAML.replace("replicas: 3", "replicas: 1"));
    ci.sh("echo 1 >release; echo page >page; echo key >key; hoist compose build; hoist compose create; hoist up -d --wait").ok();

    assert_eq!(ci.hoist("compose run --rm -T web cat /release /page /run/secrets/key").ok(), "1\npage\nkey\n");
    for line in ["up -d --dry-run", "compose top", "compose pause", "compose unpause", "compose stop", "compose start"]
    {
        ci.hoist(line).ok();
    }

    for (line, shown) in [
        ("compose -p shop ps", "shop-web-1"),
        ("compose -p shop logs", "serving 1"),
        ("compose -p shop history", "ci"),
        ("compose -p shop stats --no-stream", "shop-web-1"),
        ("compose -p shop images", "shop-web"),
        ("compose -p shop port web 80", "8080"),
        ("compose ls", "shop"),
        ("ps --no-trunc", "shop-web-1"),
        ("container inspect shop-web-1", "running"),
        ("route ls", "shop.localhost"),
        ("timeline", "shop"),
        ("events --since 1h --until 0s", "container start"),
        ("access show", "view"),
    ] {
        support.wait_for(line, shown);
        let output = support.hoist(line).ok();
        assert!(!output.contains("hidden-variable") && !output.contains("httpd"), "{line}: {output}");
    }
    team.assert_nothing_was_refused();

    for line in
        ["compose -p shop restart", "compose -p shop exec -T web env", "compose -p shop down", "cp shop-web-1:/page ."]
    {
        support.is_refused(line, "projects.shop.deploy");
    }
    for line in
        ["run busybox true", "service ls", "token create boss", "access rules", "audit", "swarm join-token worker"]
    {
        ci.is_refused(line, "needs an admin");
    }

    ci.sh("hoist compose kill; hoist compose rm -f; hoist down -v").ok();
    team.user("boss", "any").hoist("run --rm --privileged busybox true").ok();
}

#[test]
fn an_admin_and_a_token_take_turns_without_going_back_to_old_code() {
    let team = Team::new(1, 1);
    team.set_rules(&RULES.replace("shop: {", "shop: {external: [shared], "));
    team.m1("volume create shared").ok();
    let ci = team.user("ci", "shop");
    let admin = |line: &str| team.shell("m1", &format!("cd ci/shop; hoist {line}"));
    ci.write("Dockerfile", "FROM busybox\nCOPY release /release\n");
    ci.write("page", "");
    ci.write(
        "compose.yaml",
        "
services:
  web: {build: ., image: 'app:1', init: true, command: sleep 1000, volumes: ['./page:/page:ro']}
  job: {image: 'app:1', profiles: [tools], command: cat /release, volumes: ['shared:/shared']}
volumes: {shared: {external: true}}",
    );

    ci.sh("printf first >release; hoist up -d --build").ok();
    assert_eq!(admin("compose run --rm -T job").ok(), "first");

    ci.write("release", "hotfix");
    admin("up -d --build").ok();
    assert_eq!(ci.hoist("compose run --rm -T job").ok(), "hotfix");
    ci.hoist("up -d").ok();
    assert_eq!(ci.hoist("compose exec -T web cat /release").ok(), "hotfix");

    ci.sh("printf third >release; hoist up -d --build").ok();
    assert_eq!(admin("compose run --rm -T job").ok(), "third");
    ci.hoist("compose rollback 2").ok();
    assert_eq!(ci.hoist("compose exec -T web cat /release /page").ok(), "hotfix");
    team.assert_nothing_was_refused();

    ci.write("Dockerfile", "FROM busybox\nRUN false\n");
    ci.hoist("compose build").fails(1);
    assert!(team.m1("audit --format '{{.Action}}: {{.Result}}'").ok().contains("could not be built: failed"));
}

#[test]
fn postgres_with_a_volume_and_a_secret_needs_no_exception() {
    let team = Team::new(1, 0);
    let import = postgres::import_arguments(team.path(), "postgres");
    team.on("m1", &import.iter().map(String::as_str).collect::<Vec<_>>()).ok();

    let ci = team.user("ci", "pr-7");
    ci.write("password", "secret");
    ci.up("
services:
  db:
    image: postgres
    stop_signal: SIGINT
    environment: {POSTGRES_PASSWORD_FILE: /run/secrets/password}
    healthcheck: {test: pg_isready, interval: 1s}
    secrets: [password]
    shm_size: 128m
    volumes: ['data:/var/lib/postgresql/data']
secrets: {password: {file: ./password}}
volumes: {data: {}}")
        .ok();

    ci.wait_for("compose exec -T db psql -c 'create table rows as select 42'", "SELECT 1");
    ci.sh("hoist down; hoist up -d").ok();
    ci.wait_for("compose exec -T db psql -Atc 'table rows'", "42");
    assert_eq!(ci.hoist("compose exec -T db cat /run/secrets/password").ok(), "secret");
}

#[test]
fn a_context_and_the_client_of_docker_can_hold_a_token() {
    let team = Team::new(1, 0);
    let ci = team.user("ci", "shop");
    ci.up(&format!("services: {{web: {{{IDLE}}}}}")).ok();
    team.user("bea", "billing").up(&format!("services: {{api: {{{IDLE}}}}}")).ok();

    ci.sh("echo $HOIST_TOKEN >token; unset HOIST_TOKEN; hoist context login prod <token").ok();
    let shown = ci.sh("unset HOIST_TOKEN; hoist context create copy --from prod; hoist -c copy access show").ok();
    assert!(shown.contains("User:      ci") && shown.contains("hosts shop.localhost; ports 8080"), "{shown}");
    assert_eq!(ci.sh("stat -c %a ../.docker/contexts/tls/*/hoist/token").ok(), "600\n600\n");
    ci.sh("echo $HOIST_TOKEN | cut -c-60 | hoist context login other").fails(1);

    assert!(wait_until(|| team.m1("route ca >ca.pem").code == 0));
    ci.write("config.json", &format!(r#"{{"HttpHeaders": {{"Authorization": "Bearer {}"}}}}"#, ci.token));
    let docker = format!("docker --config . --tlsverify --tlscacert ../../ca.pem -H tcp://{ENDPOINT}");
    assert!(wait_until(|| ci.sh(&format!("{docker} ps --format '{{{{.Names}}}}'")).stdout == "shop-web-1\n"));
    ci.sh(&format!("{docker} logs shop-web-1; {docker} restart shop-web-1")).ok();
    assert!(ci.sh(&format!("{docker} logs billing-api-1")).fails(1).contains("No such container"));
    assert_ne!(ci.sh(&format!("{docker} run --rm busybox true")).code, 0);

    // Without a token, the same port tells nothing.
    let anonymous =
        run(team.command("curl").args(["-sS", "--cacert", "ca.pem", &format!("https://{ENDPOINT}/version")]));
    assert!(anonymous.ok().contains("this needs a token"));
}
