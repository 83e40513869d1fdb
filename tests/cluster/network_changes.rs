//! Releases that change a project's network, together with failures and with other projects.

use std::thread;

use crate::support::{lab::TestLab, shop::ShopLab};

/// `STEP` stands for the migration, and `LABEL` for a setting of the network.
const FILE: &str = "
x-common: &common {image: busybox, init: true, restart: unless-stopped}
services:
  db: {<<: *common, command: sh -c 'echo row >/data/rows; exec httpd -f -h /data', volumes: ['data:/data']}
  web:
    <<: *common
    command: httpd -f -h /etc
    depends_on: [db]
    pre_start: [{command: [sh, -c, STEP]}]
    x-hoist-route: shop.localhost:80
networks: {default: {labels: {setting: LABEL}}}
volumes: {data: {}}
";

const READ_ROWS: &str = "compose exec -T web timeout 2 wget -qO- db/rows";
const SHOW_LABEL: &str = "network inspect shop_default -f {{.Labels.setting}}";

fn release(step: &str, label: &str) -> String {
    FILE.replace("STEP", step).replace("LABEL", label)
}

#[test]
fn a_failed_release_is_rolled_back_together_with_the_network_that_it_has_changed() {
    let shop = ShopLab::new(1, 1);
    shop.up(&release("exit 0", "one")).ok();

    let failed = shop.up(&release("exit 1", "two"));
    assert!(failed.code != 0 && failed.stderr.contains("was rolled back"), "{failed:#?}");
    assert!(failed.stderr.contains("network shop_default was rolled back"), "{failed:#?}");
    assert!(!failed.stderr.contains("is in use by"), "{failed:#?}");
    shop.wait_for("m1", READ_ROWS, "row");
    assert_eq!(shop.m1(SHOW_LABEL).ok().trim(), "one");

    shop.up(&release("exit 0", "two")).ok();
    shop.wait_for("m1", READ_ROWS, "row");
    assert_eq!(shop.m1(SHOW_LABEL).ok().trim(), "two");
}

#[test]
fn a_rollback_does_not_take_a_change_of_the_network_for_an_undone_failure() {
    let shop = ShopLab::new(1, 0);
    shop.write("compose.yaml", &release("exit 0", "one"));
    shop.m1("up -d --wait db").ok();
    shop.m1("up -d --wait").ok();
    shop.wait_for("m1", "compose history 2", "worked");
    assert_ne!(shop.up(&release("exit 1", "one")).code, 0);
    shop.up(&release("exit 0", "two")).ok();
    shop.wait_for("m1", "compose history 4", "worked");

    let plan = shop.m1("compose rollback --dry-run");
    assert!(plan.stdout.contains("revision 2"), "{plan:#?}");
}

#[test]
fn a_network_is_not_replaced_while_its_database_is_on_a_node_that_does_not_answer() {
    let shop = ShopLab::new(1, 1);
    let on = |node: &str| format!("deploy: {{placement: {{constraints: [node.hostname=={node}]}}}}");
    let placed = |label: &str| {
        let file = release("exit 0", label).replace("volumes: ['data", &format!("{}, volumes: ['data", on("w1")));
        file.replace("depends_on: [db]", &format!("depends_on: [db]\n    {}", on("m1")))
    };
    shop.up(&placed("one")).ok();
    let container = shop.m1("compose ps -q web").ok();

    shop.lab(&["kill", "w1"]).ok();
    shop.wait_until_down("w1");

    let refused = shop.up(&placed("two"));
    assert!(refused.code != 0 && refused.stderr.contains("is on node w1, which does not answer"), "{refused:#?}");
    assert_eq!(shop.m1("compose ps -q web").ok(), container);
}

#[test]
fn a_stopped_service_of_another_project_starts_on_the_network_that_has_replaced_its_own() {
    let shop = ShopLab::new(1, 1);
    let other = "compose -p other -f other.yaml";
    shop.up(&release("exit 0", "one")).ok();
    shop.write(
        "other.yaml",
        "{services: {web: {image: busybox, init: true, command: sleep 1000}}, networks: {default: {name: shop_default, external: true}}}",
    );
    shop.m1(&format!("{other} up -d")).ok();

    assert!(shop.up(&release("exit 0", "two")).stderr.contains("stop that container's service first"));
    shop.m1(&format!("{other} stop")).ok();
    shop.m1("up -d").ok();

    shop.m1(&format!("{other} start")).ok();
    shop.wait_for("m1", &READ_ROWS.replace("compose", other), "row");
}

#[test]
fn a_database_stays_reachable_if_the_release_that_has_renamed_their_network_is_rolled_back() {
    let shop = ShopLab::new(1, 0);
    shop.up(&release("exit 0", "one")).ok();

    let renamed = |step: &str| release(step, "one").replace("{default: {", "{default: {name: back, ");
    let failed = shop.up(&renamed("exit 1"));
    assert!(failed.stderr.contains("was rolled back") && !failed.stderr.contains("no longer reach"), "{failed:#?}");
    assert!(shop.m1("inspect shop-db-1 -f {{.NetworkSettings.Networks}}").ok().contains("shop_default"));
    shop.wait_for("m1", READ_ROWS, "row");

    shop.up(&renamed("exit 0")).ok();
    shop.wait_for("m1", READ_ROWS, "row");
    let networks = shop.m1("inspect shop-db-1 -f {{.NetworkSettings.Networks}}").ok();
    assert!(networks.contains("back") && !networks.contains("shop_default"), "{networks}");
}

#[test]
fn a_rollback_does_not_reconnect_a_database_that_an_earlier_release_has_taken_off_the_network() {
    let shop = single_machine();
    let separated = |step: &str| {
        let file = release(step, "one").replace("volumes: ['data", "networks: [back], volumes: ['data");
        file.replace("networks: {default", "networks: {back: {}, default")
    };
    shop.up(&release("exit 0", "one")).ok();
    shop.up(&separated("exit 0")).ok();
    let database = shop.m1("compose ps -q db").ok();

    let failed = shop.up(&separated("exit 1").replace("depends_on: [db]", "depends_on: [db]\n    networks: [back]"));
    assert!(failed.stderr.contains("was rolled back"), "{failed:#?}");
    assert_eq!(shop.m1("compose ps -q db").ok(), database);
}

fn single_machine() -> ShopLab {
    ShopLab::in_lab(TestLab::up(&["--managers", "1", "--workers", "0", "--no-swarm"]))
}

/// A service's port cannot be published on this network.
const FOREIGN_BINDING: &str = "{driver_opts: {com.docker.network.bridge.host_binding_ipv4: 203.0.113.9}}";
const TOO_SMALL: &str = "{ipam: {config: [{subnet: 172.29.1.0/30}]}}";

fn assert_mistake_is_undone(shop: &ShopLab, mistake: &str) {
    let with_port = |network: &str| with_network(network).replace("volumes: ['data", "ports: ['80'], volumes: ['data");
    shop.up(&with_port("{labels: {setting: one}}")).ok();

    let failed = shop.up(&with_port(mistake));
    assert!(failed.code != 0 && !failed.stderr.contains("is still being"), "{mistake}: {failed:#?}");
    shop.wait_for("m1", READ_ROWS, "row");
    assert_eq!(shop.m1(SHOW_LABEL).ok().trim(), "one", "{mistake}");
}

#[test]
fn services_that_cannot_start_on_a_changed_network_get_the_earlier_one_back() {
    for mistake in [FOREIGN_BINDING, TOO_SMALL] {
        assert_mistake_is_undone(&single_machine(), mistake);
    }
}

#[test]
fn tasks_that_get_no_address_on_a_changed_overlay_get_the_earlier_one_back() {
    assert_mistake_is_undone(&ShopLab::new(1, 1), TOO_SMALL);
}

#[test]
fn a_manual_rollback_restores_a_network_unless_a_revision_has_worked_with_it() {
    let shop = single_machine();
    let without_route = |network: &str| with_network(network).replace("x-hoist-route: shop.localhost:80", "");
    shop.up(&without_route("{labels: {setting: one}}")).ok();
    shop.wait_for("m1", "compose history 1", "worked");

    assert_ne!(shop.up(&without_route(TOO_SMALL)).code, 0);
    shop.m1("compose rollback").ok();
    shop.wait_for("m1", READ_ROWS, "row");
    shop.wait_for("m1", "compose history 3", "worked");

    shop.up(&without_route("{labels: {setting: two}}")).ok();
    shop.wait_for("m1", "compose history 4", "worked");
    let rollback = shop.m1("compose rollback 3");
    assert!(rollback.code == 0 && rollback.stderr.contains("keeps its present settings"), "{rollback:#?}");
    assert_eq!(shop.m1(SHOW_LABEL).ok().trim(), "two");
}

#[test]
fn containers_that_share_the_network_of_a_service_follow_it_through_rollbacks() {
    let shop = single_machine();
    let with_sidecars = |step: &str, label: &str| {
        let sidecars = "services:
  backup: {<<: *common, command: sleep 1000, network_mode: 'service:db'}
  agent: {<<: *common, command: sleep 1000, network_mode: 'service:web'}";
        release(step, label).replace("services:", sidecars)
    };
    let assert_connected = || {
        shop.wait_for("m1", "compose exec -T backup timeout 2 wget -qO- 127.0.0.1/rows", "row");
        shop.wait_for("m1", "compose exec -T agent timeout 2 wget -qO- db/rows", "row");
    };
    shop.up(&with_sidecars("exit 0", "one")).ok();
    shop.up(&with_sidecars("exit 0", "one").replace("-h /etc", "-h /bin")).ok();

    assert_ne!(shop.up(&with_sidecars("exit 1", "two")).code, 0);
    assert_connected();

    shop.m1("compose rollback 1").ok();
    assert_connected();
}

#[test]
fn a_container_that_stands_by_for_an_unfinished_release_leaves_a_network_that_is_replaced() {
    let shop = single_machine();
    shop.up(&release("exit 0", "one")).ok();
    let never_ready = release("exit 0", "one")
        .replace("{default: {", "{default: {name: back, ")
        .replace("httpd -f -h /etc", "sleep 1000");

    thread::scope(|scope| {
        scope.spawn(|| shop.up(&never_ready));
        shop.wait_for("m1", "compose ps web", "starting");

        shop.up(&release("exit 0", "two")).ok();
    });
    shop.wait_for("m1", READ_ROWS, "row");
}

#[test]
fn an_up_that_another_has_replaced_leaves_the_database_to_that_one() {
    let shop = single_machine();
    shop.up(&release("exit 0", "one")).ok();

    thread::scope(|scope| {
        scope.spawn(|| shop.up(&release("sleep 1000", "one")));
        shop.wait_for("m1", "ps --no-trunc", "sleep 1000");

        shop.up(&release("exit 0", "two")).ok();
    });
    shop.wait_for("m1", READ_ROWS, "row");
}

#[test]
fn a_working_route_is_not_replaced_by_one_that_the_proxy_cannot_reach() {
    let shop = single_machine();
    let isolated =
        with_network("{internal: true, driver_opts: {com.docker.network.bridge.gateway_mode_ipv4: isolated}}");
    let first = shop.up(&isolated);
    assert!(first.code == 0 && first.stderr.contains("the proxy cannot reach"), "{first:#?}");

    shop.up(&release("exit 0", "one")).ok();
    let containers = shop.m1("compose ps -q").ok();

    let refused = shop.up(&isolated);
    assert!(refused.code != 0 && refused.stderr.contains("the proxy cannot reach"), "{refused:#?}");
    assert_eq!(shop.m1("compose ps -q").ok(), containers);
}

fn with_network(definition: &str) -> String {
    release("exit 0", "one").replace("{labels: {setting: one}}", definition)
}

#[test]
fn a_network_that_cannot_be_created_is_refused_before_its_containers_stop() {
    let alone = single_machine();
    let cluster = ShopLab::new(1, 1);
    alone.m1("network create --subnet 172.30.2.0/24 other").ok();
    cluster.m1("network create -d overlay --subnet 172.30.2.0/24 other").ok();

    for (shop, also) in
        [(&alone, "{driver: macvlan, driver_opts: {parent: nope0}}"), (&cluster, "{enable_ipv4: false}")]
    {
        shop.up(&with_network("{ipam: {config: [{subnet: 172.29.1.0/24}]}}")).ok();
        let containers = shop.m1("compose ps -q").ok();

        for definition in [
            "{ipam: {config: [{subnet: 172.30.2.0/24}]}}",
            "{ipam: {config: [{subnet: 172.29.2.0/24, gateway: 172.29.1.1}]}}",
            "{driver: brigde}",
            also,
        ] {
            for refused in [shop.up(&with_network(definition)), shop.m1("up -d --dry-run")] {
                assert!(
                    refused.code != 0 && refused.stderr.contains("nothing was changed"),
                    "{definition}: {refused:#?}"
                );
            }
        }
        assert_eq!(shop.m1("compose ps -q").ok(), containers);

        shop.up(&with_network("{ipam: {config: [{subnet: 172.29.0.0/16}]}}")).ok();
    }
}

#[test]
fn impossible_addresses_are_refused_and_a_rollback_takes_the_one_that_fits_its_subnet() {
    let shop = single_machine();
    let numbered = |third: u8| {
        let address = format!("depends_on: [db]\n    networks: {{default: {{ipv4_address: 172.29.{third}.9}}}}");
        with_network(&format!("{{ipam: {{config: [{{subnet: 172.29.{third}.0/24}}]}}}}"))
            .replace("depends_on: [db]", &address)
    };
    shop.up(&numbered(1)).ok();

    for impossible in ["172.29.1.1}", "172.29.1.255}"] {
        let refused = shop.up(&numbered(1).replace("172.29.1.9}", impossible));
        assert!(refused.stderr.contains("choose another address"), "{refused:#?}");
    }
    let refused = shop.up(&with_network("{driver_opts: {com.docker.network.bridge.name: lo}}"));
    assert!(refused.stderr.contains("nothing was changed"), "{refused:#?}");

    assert_ne!(shop.up(&numbered(2).replace("exit 0", "exit 1")).code, 0);
    shop.wait_for("m1", "compose exec -T web ip address", "172.29.1.9");

    shop.up(&numbered(2)).ok();
    shop.wait_for("m1", "compose history 3", "worked");
    shop.m1("compose rollback 1").ok();
    shop.wait_for("m1", "compose exec -T web ip address", "172.29.2.9");
    shop.wait_for("m1", READ_ROWS, "row");
}
