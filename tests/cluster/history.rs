//! The history of projects in a cluster, and what a rollback does to routes.

use crate::support::{run, shop::ShopLab, wait_until};

#[test]
fn a_detached_stack_and_its_service_updates_get_outcomes() {
    let shop = ShopLab::new(1, 0);
    let wait_for =
        |text: &str| shop.wait_for("m1", "compose history --format '{{.Revision}} {{.Cause}}: {{.Outcome}}'", text);
    let deploy = |command: &str| {
        shop.write("compose.yaml", &format!("services: {{web: {{image: busybox, init: true, command: '{command}'}}}}"));
        shop.m1("stack deploy -d --resolve-image never -c compose.yaml shop").ok();
    };

    deploy("sleep 1000");
    wait_for("1 up: worked");
    shop.m1("service update -d --no-resolve-image --env-add FIX=yes shop_web").ok();
    wait_for("2 service update: worked");
    deploy("false");
    wait_for("3 up: failed");

    shop.m1("compose rollback").ok();
    wait_for("3 up: failed\n4 rollback to 2: worked");
    assert!(shop.m1("compose exec -T web env").ok().contains("FIX=yes"));
}

#[test]
fn rollback_does_not_bring_back_a_removed_user() {
    let shop = ShopLab::new(1, 0);
    let release = |name: &str, users: &str| {
        shop.write("users", users);
        shop.up(&format!(
            "secrets: {{users: {{file: users}}}}
services:
  web:
    image: busybox
    init: true
    command: sh -c 'echo {name} >/index.html; exec busybox httpd -f -p 8000 -h /'
    x-hoist-route: {{host: shop.test, port: 8000, basic_auth: users, tls: 'off'}}
    deploy: {{update_config: {{monitor: 100ms}}}}"
        ))
        .ok();
    };
    let get = |login: &str| {
        let flags = ["-s", "-w", "%{http_code}", "-H", "Host: shop.test", "-u", login, "http://10.213.0.1/"];
        run(shop.command("curl").args(flags)).stdout
    };
    release("one", "ann:a\nbob:b\n");
    release("two", "ann:a\n");

    assert!(shop.m1("compose history 2").ok().contains("web: basic_auth of route shop.test changed"));
    assert!(shop.m1("compose rollback --dry-run").ok().contains("basic_auth is not restored"));
    shop.m1("compose rollback").ok();
    assert!(wait_until(|| get("ann:a") == "one\n200"));
    assert!(get("bob:b").ends_with("401"));
}

#[test]
fn rollback_restores_a_renamed_service_with_its_secret() {
    let shop = ShopLab::new(1, 0);
    let write = |service: &str| {
        let settings = "image: busybox, init: true, command: sleep 1000, volumes: ['data:/data'], secrets: [key]";
        let rest = "volumes: {data: {}}\nsecrets: {key: {file: key}}";
        shop.write("compose.yaml", &format!("services: {{{service}: {{{settings}}}}}\n{rest}"));
    };
    shop.write("key", "sesame");
    write("app");
    shop.m1("up -d --wait").ok();
    write("wiki");
    shop.m1("up -d --wait --remove-orphans").ok();

    shop.m1("compose rollback 1").ok();
    assert_eq!(shop.m1("compose exec -T app cat /run/secrets/key").ok(), "sesame");

    assert!(shop.m1("down 2>&1").ok().contains("not in the compose file, and stay: app"));
    shop.shell("m1", "hoist service rm shop_app; hoist down").ok();
    assert!(wait_until(|| shop.m1("secret ls -q").ok().is_empty()));
}

#[test]
fn a_release_that_only_waited_in_the_queue_is_no_target_of_a_rollback() {
    let shop = ShopLab::with_gpus(1);
    let up = |keys: &str| {
        shop.up(&format!("services: {{llm: {{image: busybox, init: true, command: sleep 1000, {keys}}}}}"))
    };
    shop.m1("job submit --gpus 1 busybox sleep 1000").ok();
    shop.wait_for("m1", "job show 1 --format {{.State}}", "running");

    for keys in ["environment: [RELEASE=1]", "gpus: [{count: 1}], x-hoist-queue: {}", "environment: [RELEASE=3]"] {
        up(keys).ok();
    }

    assert!(shop.m1("compose rollback --dry-run").ok().starts_with("Would roll back to revision 1\n"));
}
