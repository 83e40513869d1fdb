//! The files of a project travel with `up`, and `compose rollback` restores an earlier revision.

use std::fs;

use crate::support::{
    CommandOutput, HOIST,
    lab_registry::{LabRegistry, REGISTRY},
    shop::ShopLab,
    wait_until,
};

const WITH_FILES: &str = "
x-common: &common {image: busybox, init: true, command: sleep 1000}
services:
  web:
    <<: *common
    volumes: ['./app.conf:/etc/app.conf:ro', './site:/www:ro']
    deploy: {replicas: 3, placement: {max_replicas_per_node: 1}, update_config: {parallelism: 0}}
  other: {<<: *common, volumes: ['./site:/www:ro']}
";

/// Runs `hoist` in the directory `laptop`, at a path that no node can see.
fn from_laptop(shop: &ShopLab, line: &str) -> CommandOutput {
    let script = format!(
        "mkdir -p private; mount -t tmpfs none private; cp -a laptop private; cd private/laptop; exec '{HOIST}' {line}"
    );
    shop.write("script", &script);
    shop.shell("m1", "unshare --mount --propagation private sh -e script")
}

fn containers(shop: &ShopLab, service: &str) -> String {
    shop.m1(&format!("service ps -q -f desired-state=running shop_{service}")).ok()
}

fn read_on(shop: &ShopLab, node: &str, paths: &str) -> String {
    shop.shell(node, &format!("hoist exec $(hoist ps -q -f label=com.docker.compose.service=web) cat {paths}")).stdout
}

#[test]
fn files_of_a_laptop_reach_every_node_and_a_change_replaces_only_their_users() {
    let shop = ShopLab::new(1, 2);
    fs::create_dir_all(shop.path().join("laptop/site/a b")).unwrap();
    shop.write("laptop/compose.yaml", &format!("x-hoist-context: lab-m1\n{WITH_FILES}"));
    shop.write("laptop/app.conf", "one ");
    shop.write("laptop/site/a b/ü.html", "page");
    let read_everywhere = |expected: &str| {
        for node in ["m1", "w1", "w2"] {
            assert_eq!(read_on(&shop, node, "/etc/app.conf '/www/a b/ü.html'"), expected, "{node}");
        }
    };
    let first = from_laptop(&shop, "up -d");
    assert!(first.code == 0 && first.stderr.contains("Sending ./site"), "{first:?}");
    read_everywhere("one page");
    assert_ne!(from_laptop(&shop, "compose exec -T other touch /www/new").code, 0);

    let before = ["web", "other"].map(|service| containers(&shop, service));
    shop.shell("m1", "chown -R 1234:1234 laptop").ok();
    let unchanged = from_laptop(&shop, "up -d");
    assert!(unchanged.code == 0 && !unchanged.stderr.contains("Sending"), "{unchanged:?}");
    assert_eq!(containers(&shop, "web"), before[0]);

    shop.write("laptop/app.conf", "two ");
    from_laptop(&shop, "up -d").ok();
    read_everywhere("two page");
    assert_eq!(containers(&shop, "other"), before[1]);
    assert_eq!(from_laptop(&shop, "compose run --rm -T web cat /etc/app.conf").ok(), "two ");

    // The laptop is not needed after a reboot, and a prune leaves what a rollback needs.
    shop.lab(&["kill", "w1"]).ok();
    shop.lab(&["start", "w1"]).ok();
    assert!(wait_until(|| read_on(&shop, "w1", "/etc/app.conf") == "two "));
    for node in ["m1", "w1", "w2"] {
        shop.at(node, "system prune -af").ok();
    }
    from_laptop(&shop, "compose rollback").ok();
    read_everywhere("one page");
}

#[test]
fn a_single_machine_and_x_hoist_send_keep_live_mounts() {
    for (workers, key) in [(0, ""), (1, "x-hoist-send: false")] {
        let shop = ShopLab::new(1, workers);
        shop.write("app.conf", "one");
        shop.up(&format!(
            "{key}\nservices: {{web: {{image: busybox, init: true, command: sleep 1000, volumes: ['./app.conf:/app.conf:ro']}}}}"
        ))
        .ok();
        shop.write("app.conf", "two");
        assert_eq!(shop.m1("compose exec -T web cat /app.conf").ok(), "two", "{key}");
    }
}

#[test]
fn a_link_among_the_files_is_not_followed_on_a_node() {
    let shop = ShopLab::new(1, 0);
    fs::create_dir_all(shop.path().join("laptop/site")).unwrap();
    shop.write("outside", "private");
    std::os::unix::fs::symlink(shop.path().join("outside"), shop.path().join("laptop/site/link")).unwrap();
    shop.write(
        "laptop/compose.yaml",
        "services: {web: {image: busybox, init: true, command: sleep 1000, volumes: ['./site:/www:ro']}}",
    );
    from_laptop(&shop, "-c lab-m1 up -d").ok();
    let listing = from_laptop(&shop, "-c lab-m1 compose exec -T web sh -c 'test -L /www/link && ! cat /www/link'");
    assert_eq!(listing.ok(), "");
}

#[test]
fn rollback_restores_images_files_and_settings_while_the_registry_is_down() {
    let (shop, registry) = LabRegistry::with_lab(1, 1);
    let release = |number: &str, more: &str| {
        registry.publish(&shop, "web:latest", number, 0);
        shop.write("app.conf", number);
        shop.write("key", number);
        shop.up(&format!(
            "secrets: {{key: {{file: key}}}}
services:
  web:
    image: {REGISTRY}/web
    pull_policy: always
    init: true
    command: sleep 1000
    environment: {{RELEASE: {number}}}
    secrets: [key]
    volumes: ['./app.conf:/app.conf:ro']
    deploy: {{placement: {{constraints: [node.role == worker]}}}}
{more}"
        ))
        .ok();
    };
    let running = || shop.m1("compose exec -T web sh -c 'cat /release /app.conf /run/secrets/key; echo $RELEASE'").ok();
    release("1", "");
    assert!(shop.m1("compose rollback").fails(1).contains("has no earlier revision"));
    release("2", "");
    release("3", "  new: {image: busybox, init: true, command: sleep 1000}");
    assert_eq!(running(), "3333\n");
    drop(registry);
    for node in ["m1", "w1"] {
        shop.at(node, "system prune -af").ok();
    }

    shop.m1("compose rollback 1").ok();
    assert_eq!(running(), "1111\n");
    shop.wait_for("m1", "service ls --format '<{{.Name}}>' | tr -d '\\n' | sed 's/.*/[&]/'", "[<shop_web>]");
    shop.m1("compose rollback").ok();
    assert_eq!(running(), "3333\n");
    let history = shop.m1("compose history --format '{{.Revision}} {{.Cause}}'").ok();
    assert_eq!(history, "1 up\n2 up\n3 up\n4 rollback to 1\n5 rollback to 3\n");
    assert!(shop.m1("compose rollback 9").fails(1).contains("has no revision 9"));
}

#[test]
fn mistakes_in_hoists_keys_are_reported_with_their_line() {
    let shop = ShopLab::new(1, 0);
    let file = |key: &str| format!("services:\n  web:\n    image: busybox\n    command: 'true'\n    {key}\n");
    for (key, expected) in [
        ("x-hoist-probe: {redy: {tcp: 80}}", "did you mean \"ready\""),
        ("x-hoist-probe: {live: {tcp: 80, http: 80}}", "exactly one of"),
        ("x-hoist-probe: {live: {tcp: 70000}}", "expected a port"),
        ("x-hoist-scale: {min: 3, max: 2, cpu: 50}", "less than min"),
        ("x-hoist-update: {tags: '~1.2'}", "is not a version"),
        ("x-hoist-update: {cron: never}", "cron"),
        ("x-hoist-send: perhaps", "true or false"),
    ] {
        let error = shop.up(&file(key)).fails(1);
        assert!(error.contains(expected) && error.contains("compose.yaml:5"), "{key}: {error}");
    }
    let typo = shop.up(&file("x-hoist-prob: {}"));
    assert!(typo.code == 0 && typo.stderr.contains("x-hoist-probe"), "{typo:?}");
}
