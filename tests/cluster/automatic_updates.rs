//! What the leader changes by itself: images with `x-hoist-update`, and replicas with `x-hoist-scale`.

use crate::support::{
    lab_registry::{LabRegistry, REGISTRY},
    shop::ShopLab,
    wait_until,
    webhook::Webhook,
};

fn following(tag: &str, policy: &str) -> String {
    format!(
        "services:
  web:
    image: {REGISTRY}/web:{tag}
    init: true
    restart: always
    command: sh -c 'grep -q broken /release || exec sleep 1000; exit 3'
    x-hoist-update: {policy}
"
    )
}

const RELEASE: &str = "compose exec -T web cat /release";

#[test]
fn a_service_takes_the_newest_matching_tag_once_it_is_old_enough() {
    let (shop, registry) = LabRegistry::with_lab(1, 1);
    for tag in ["1.27.0", "1.27.1", "1.27.2-alpine", "1.28.0"] {
        registry.publish(&shop, &format!("web:{tag}"), tag, 0);
    }
    shop.up(&following("1.27.0", "{tags: '~1.27', min_age: 1h, action: apply}")).ok();
    let manifests = registry.downloads("manifests").len();
    let checks = || registry.count("HEAD /v2/web/manifests/1.27.1");
    assert!(wait_until(|| checks() > 0));
    assert_eq!(shop.m1(RELEASE).ok(), "1.27.0");
    assert_eq!(registry.downloads("manifests").len(), manifests, "a check downloads no manifest");

    let file = following("1.27.0", "{tags: '~1.27', min_age: 2s, action: apply}");
    shop.up(&file).ok();
    shop.wait_for("m1", RELEASE, "1.27.1");
    // The file still names the tag to start from.
    shop.up(&file).ok();
    assert_eq!(shop.m1(RELEASE).ok(), "1.27.1");
    shop.m1("compose rollback").ok();
    assert_eq!(shop.m1(RELEASE).ok(), "1.27.0");

    // What was applied to a removed service does not count for its successor.
    shop.m1("down").ok();
    shop.up(&file).ok();
    shop.wait_for("m1", RELEASE, "1.27.1");
}

#[test]
fn a_registry_that_cannot_be_read_is_a_problem_until_a_check_succeeds() {
    let (shop, registry) = LabRegistry::with_lab(1, 0);
    let hook = Webhook::start(&shop);
    shop.m1(&format!("notify add ops {}/ops --on update", hook.url)).ok();
    shop.m1(&format!("tag busybox {REGISTRY}/web:1.0.0")).ok();

    // The check is repeated although the schedule is far away.
    shop.up(&following("1.0.0", "{tags: '~1.0', cron: '0 4 29 2 *'}")).ok();
    let problem = "service shop_web cannot follow its image";
    hook.wait_for("/ops", &[problem]);

    registry.publish(&shop, "web:1.0.0", "good", 0);
    shop.up(&following("1.0.0", "{tags: '~1.0'}")).ok();
    hook.wait_for("/ops", &[problem, &format!("Resolved: {problem}")]);
}

#[test]
fn a_newer_image_is_announced_and_a_broken_one_is_rolled_back() {
    let (shop, registry) = LabRegistry::with_lab(1, 0);
    let hook = Webhook::start(&shop);
    shop.m1(&format!("notify add ops {}/ops --on update", hook.url)).ok();
    registry.publish(&shop, "web:stable", "good", 0);
    shop.m1(&format!("pull {REGISTRY}/web:stable")).ok();
    registry.publish(&shop, "web:stable", "broken", 0);
    shop.up(&following("stable", "{}")).ok();
    hook.wait_for("/ops", &["service shop_web has a newer image"]);
    assert_eq!(shop.m1(RELEASE).ok(), "good");

    shop.up(&following("stable", "{action: apply}")).ok();
    assert!(
        wait_until(|| hook.titles("/ops").contains(&"service shop_web was rolled back".to_owned())),
        "{:?}",
        hook.titles("/ops")
    );
    shop.wait_for("m1", RELEASE, "good");

    registry.publish(&shop, "web:stable", "repaired", 0);
    // A change of the policy causes a check at once.
    shop.up(&following("stable", "{action: apply, min_age: 1s}")).ok();
    shop.wait_for("m1", RELEASE, "repaired");

    let history = shop.m1("compose history --format '{{.Cause}}: {{.Outcome}}'").ok();
    assert!(history.contains("automatic update: rolled back\nup: worked\nautomatic update: "), "{history}");
}

/// A release named `broken` or `fragile` migrates its data and exits; the latter passes its check first.
fn migrating(tag: &str, policy: &str) -> String {
    format!(
        "services:
  web:
    image: {REGISTRY}/web:{tag}
    init: true
    restart: always
    command: sh -c 'echo $$(cat /release) >>/state/rows; case $$(cat /release) in broken) rm /state/old; exit 3;; fragile) touch /ready; sleep 4; exit 3;; esac; touch /ready /state/old; exec sleep 1000'
    healthcheck: {{test: test -e /ready, interval: 200ms, retries: 100}}
    volumes: ['data:/state']
    x-hoist-update: {policy}
volumes: {{data: {{}}}}
"
    )
}

#[test]
fn an_update_that_never_becomes_ready_is_undone_with_its_data() {
    let (shop, registry) = LabRegistry::with_lab(1, 1);
    for (tag, release) in [("1.0.0", "good"), ("1.0.1", "broken"), ("2.0.0", "fragile"), ("3.0.0", "better")] {
        registry.publish(&shop, &format!("web:{tag}"), release, 0);
    }
    let rows_after = |state: &str| {
        shop.wait_for("m1", "service inspect -f '{{.UpdateStatus.State}}' shop_web", state);
        shop.wait_for("m1", "compose exec -T web ls /ready", "/ready");
        shop.m1("compose exec -T web cat /state/rows").ok()
    };
    let shared = migrating("1.0.0", "{undo_data: true}")
        .replace("services:", "services:\n  other: {image: busybox, volumes: ['data:/data']}");
    assert!(shop.up(&shared).fails(1).contains("service shop_other mounts its volume shop_data too"));

    shop.up(&migrating("1.0.0", "{undo_data: true}")).ok();
    shop.up(&migrating("1.0.0", "{tags: '~1.0', action: apply, undo_data: true}"));
    assert_eq!(rows_after("rollback_completed"), "good\ngood\n");

    assert!(shop.up(&migrating("2.0.0", "{undo_data: true}")).fails(1).contains("rolled back"));
    let rows = rows_after("rollback_completed");
    assert!(
        rows.starts_with("good\ngood\nfragile\n") && rows.ends_with("good\n"),
        "it was ready, so its writes stay: {rows}"
    );

    shop.up(&migrating("3.0.0", "{undo_data: true}")).ok();
    assert_eq!(rows_after("completed"), rows + "better\n");
}

#[test]
fn writes_of_an_update_that_never_completes_are_not_undone_by_a_later_change() {
    let (shop, registry) = LabRegistry::with_lab(1, 0);
    ["old", "new"].iter().for_each(|tag| registry.publish(&shop, &format!("web:{tag}"), tag, 0));
    let file = |tag: &str, replicas: u32, command: &str| {
        let deploy = format!("{{replicas: {replicas}, placement: {{max_replicas_per_node: 1}}}}");
        let keys =
            format!("init: true, volumes: ['data:/state'], x-hoist-update: {{undo_data: true}}, deploy: {deploy}");
        format!(
            "services:\n  web: {{image: '{REGISTRY}/web:{tag}', command: \"{command}\", {keys}}}\nvolumes: {{data: {{}}}}\n"
        )
    };
    shop.up(&file("old", 1, "sleep 1000")).ok();
    // The second replica finds no node. The first writes after it has run for longer than an update is watched.
    shop.up(&file("new", 2, "sh -c 'sleep 12; touch /state/order; exec sleep 1000'")).fails(1);
    shop.wait_for("m1", "run --rm -v shop_data:/state busybox ls /state", "order");
    assert_eq!(shop.m1("service inspect -f '{{.UpdateStatus.State}}' shop_web").ok(), "updating\n");
    shop.up(&file("new", 1, "sleep 1000")).ok();
    assert_eq!(shop.m1("compose exec -T web ls /state").ok(), "order\n");
}

#[test]
fn load_adds_replicas_and_up_keeps_their_number() {
    let shop = ShopLab::new(1, 1);
    let file = "
services:
  web:
    image: busybox
    init: true
    command: sleep 1000
    deploy: {resources: {limits: {cpus: '0.05'}}}
    x-hoist-scale: {min: 2, max: 3, cpu: 10}
";
    let replicas = "service ls --format {{.Replicas}}";
    shop.up(file).ok();
    assert_eq!(shop.m1(replicas).ok(), "2/2\n");
    shop.m1("compose exec -d web sh -c 'while :; do :; done'").ok();
    shop.wait_for("m1", replicas, "3/3");
    shop.up(file).ok();
    assert_eq!(shop.m1(replicas).ok(), "3/3\n");
    shop.up(&file.replace("max: 3", "max: 2")).ok();
    shop.wait_for("m1", replicas, "2/2");
}

#[test]
fn a_sleeping_service_is_woken_for_a_followed_image_and_rolled_back_with_its_data() {
    let (shop, registry) = LabRegistry::with_lab(1, 0);
    registry.publish(&shop, "web:1.0.0", "good", 0);
    let sleeping = |policy: &str| {
        let keys = "    x-hoist-route: shop.test:80\n    x-hoist-scale: {idle: 1s}\n    volumes:";
        migrating("1.0.0", policy).replace("exec sleep 1000", "exec httpd -f").replace("    volumes:", keys)
    };
    shop.up(&sleeping("{tags: '~1.0', action: apply, undo_data: true}")).ok();
    shop.wait_for("m1", "route ls --format {{.Ready}}", "asleep");
    shop.wait_for("m1", "compose ps -a", "Exited");

    registry.publish(&shop, "web:1.0.1", "broken", 0);
    // A change of the policy causes a check at once, and the service is asleep again before the image is old enough.
    shop.up(&sleeping("{tags: '~1.0', action: apply, undo_data: true, min_age: 5s}")).ok();
    shop.wait_for("m1", "service inspect -f '{{.UpdateStatus.State}}' shop_web", "rollback_completed");
    assert!(!shop.m1("run --rm -v shop_data:/state busybox cat /state/rows /state/old").ok().contains("broken"));
}
