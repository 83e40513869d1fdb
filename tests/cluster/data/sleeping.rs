//! Services that sleep, with their data and their dependencies.

use super::commands::one_machine;
use crate::support::wait_until;

/// A web server that sleeps, with one line in its anonymous volume for each start.
const SLEEPING_YAML: &str = "
services:
  web:
    image: busybox
    init: true
    command: sh -c 'echo started >>/site/starts; sync /site/starts; exec httpd -f -h /site'
    volumes: [/site]
    x-hoist-route: shop.test:80
    x-hoist-scale: {idle: 1s}
";

const GET_STARTS: &str = "curl -sf -m 50 --noproxy '*' -H Host:shop.test http://10.213.0.1/starts";

#[test]
fn a_sleeping_service_is_woken_for_one_that_depends_on_it() {
    let shop = one_machine(&serde_json::json!({}));
    let file = "
services:
  api: {image: busybox, init: true, command: httpd -f -h /etc, x-hoist-route: 'api.test:80', x-hoist-scale: {idle: 1s}}
  client: {image: busybox, init: true, command: sleep 1000, depends_on: [api]}
";
    shop.up(file).ok();
    shop.m1("compose stop client").ok();
    shop.wait_for("m1", "route ls --format {{.Ready}}", "asleep");

    shop.m1("compose start client").ok();
    shop.m1("compose exec -T client sh -c 'sleep 3; wget -q -O /dev/null api/passwd'").ok();
}

#[test]
fn a_sleeping_service_wakes_after_a_failed_up_and_without_its_migration() {
    let shop = one_machine(&serde_json::json!({}));
    let file = "
services:
  migrate: {image: busybox, command: mkdir /once}
  api:
    {image: busybox, init: true, command: httpd -f -h /etc, x-hoist-route: 'api.test:80', x-hoist-scale: {idle: 1s},
     depends_on: {migrate: {condition: service_completed_successfully}}}
";
    shop.up(file).ok();
    shop.wait_for("m1", "route ls --format {{.Ready}}", "asleep");
    shop.up(file).fails(1);
    shop.wait_for("m1", "route ls --format {{.Ready}}", "asleep");

    shop.m1("compose rm -f migrate").ok();
    shop.shell("m1", "curl -sf --noproxy '*' -H 'Host: api.test' 10.213.0.1/passwd").ok();
}

#[test]
fn a_sleeping_service_keeps_its_data_when_its_container_is_removed() {
    let shop = one_machine(&serde_json::json!({}));
    shop.up(SLEEPING_YAML).ok();
    shop.wait_for("m1", "ps -a --format {{.State}}", "exited");

    shop.shell("m1", "hoist rm shop-web-1; hoist system prune -f --volumes").ok();

    assert_eq!(shop.shell("m1", GET_STARTS).ok(), "started\nstarted\n");
}

#[test]
fn a_request_wakes_a_service_that_a_power_cut_has_stopped() {
    let shop = one_machine(&serde_json::json!({}));
    let database = "db: {image: busybox, init: true, command: sleep 1000, healthcheck: {test: 'true', interval: 1s}}";
    let file = SLEEPING_YAML.replace("idle: 1s", "idle: 1h");
    shop.up(&format!("{file}    depends_on: {{db: {{condition: service_healthy}}}}\n  {database}")).ok();
    shop.shell("m1", GET_STARTS).ok();

    shop.lab(&["kill", "m1"]).ok();
    shop.lab(&["start", "m1"]).ok();

    shop.wait_for("m1", "route ls --format {{.Ready}}", "asleep");
    assert_eq!(shop.shell("m1", GET_STARTS).ok(), "started\nstarted\n");
}

#[test]
fn a_prune_after_a_power_cut_keeps_what_a_sleeping_service_depends_on() {
    let shop = one_machine(&serde_json::json!({}));
    shop.m1("import -c 'ENV ROLE=db' root.tar database").ok();
    let database =
        "db: {image: database, init: true, command: sh -c 'echo row >>/data/rows; exec sleep 1000', volumes: [/data]}";
    let file = SLEEPING_YAML.replace("idle: 1s", "idle: 1h");
    shop.up(&format!("{file}    depends_on: [db]\n  {database}")).ok();
    shop.shell("m1", GET_STARTS).ok();
    shop.wait_for("m1", "compose exec -T db sh -c 'sync /data/rows; cat /data/rows'", "row");

    shop.lab(&["kill", "m1"]).ok();
    shop.lab(&["start", "m1"]).ok();
    shop.m1("system prune -af --volumes").ok();

    shop.shell("m1", GET_STARTS).ok();
    shop.wait_for("m1", "compose exec -T db cat /data/rows", "row\nrow\n");
}

#[test]
fn a_service_that_can_sleep_and_has_restarted_gets_its_dependencies_back() {
    let shop = one_machine(&serde_json::json!({}));
    let file = SLEEPING_YAML.replace("idle: 1s", "idle: 1h");
    let database = "db: {image: busybox, init: true, command: sleep 1000}";
    shop.up(&format!("{file}    restart: always\n    depends_on: [db]\n  {database}")).ok();

    shop.lab(&["kill", "m1"]).ok();
    shop.lab(&["start", "m1"]).ok();

    shop.wait_for("m1", "compose exec -T db echo running", "running");
}

#[test]
fn a_service_that_wakes_after_a_failed_migration_waits_for_its_database() {
    let shop = one_machine(&serde_json::json!({}));
    let file = |release: u8| {
        format!(
            "
services:
  db:
    {{image: busybox, init: true, command: sh -c 'sleep 2; exec httpd -f -h /etc',
     healthcheck: {{test: 'wget -qO- 127.0.0.1/passwd', interval: 200ms, start_period: 1m}}}}
  migrate: {{image: busybox, command: sh -c 'exit {release}'}}
  web:
    image: busybox
    init: true
    command: sh -c 'wget -O /tmp/starts db/passwd && exec httpd -f -h /tmp; echo {release}'
    depends_on: {{db: {{condition: service_healthy}}, migrate: {{condition: service_completed_successfully}}}}
    x-hoist-route: shop.test:80
    x-hoist-scale: {{idle: 1h}}
"
        )
    };
    shop.up(&file(0)).ok();
    shop.shell("m1", GET_STARTS).ok();
    shop.up(&file(1)).fails(1);

    shop.lab(&["kill", "m1"]).ok();
    shop.lab(&["start", "m1"]).ok();

    shop.wait_for("m1", "route ls --format {{.Ready}}", "asleep");
    shop.shell("m1", GET_STARTS).ok();
}

#[test]
fn a_request_wakes_a_service_whose_last_wake_up_has_failed() {
    let shop = one_machine(&serde_json::json!({}));
    let database =
        "db: {image: busybox, init: true, command: sh -c 'touch /db/rows; exec sleep 1000', volumes: ['./db:/db']}";
    let file = SLEEPING_YAML.replace("idle: 1s", "idle: 1h").replace("[/site]", "['./site:/site']");
    shop.up(&format!("{file}    depends_on: [db]\n  {database}")).ok();
    shop.shell("m1", GET_STARTS).ok();

    for (directory, service) in [("db", "db"), ("site", "web")] {
        shop.lab(&["kill", "m1"]).ok();
        shop.lab(&["start", "m1"]).ok();
        shop.wait_for("m1", "route ls --format {{.Ready}}", "asleep");

        shop.shell("m1", &format!("mv {directory} away; {} || true", GET_STARTS.replace("-m 50", "-m 2"))).ok();
        let has_failed = || shop.m1(&format!("compose ps -a {service}")).stdout.contains("Exited (125)");
        assert!(wait_until(has_failed), "{}", shop.m1("compose ps -a").stdout);

        shop.shell("m1", &format!("mv away {directory}; {GET_STARTS}")).ok();
    }
}

#[test]
fn a_prune_keeps_the_anonymous_volume_of_a_mistyped_mount() {
    let shop = one_machine(&serde_json::json!({}));
    let file = SLEEPING_YAML.replace("idle: 1s", "idle: 1h");
    shop.up(&file).ok();
    shop.shell("m1", GET_STARTS).ok();

    shop.up(&file.replace("/site", "/stie")).ok();
    shop.m1("volume prune -f").ok();
    shop.up(&file).ok();

    assert_eq!(shop.shell("m1", GET_STARTS).ok(), "started\nstarted\n");
}
