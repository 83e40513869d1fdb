//! A route keeps its rules in every state of its service, and against the labels of containers.

use super::{
    Background, curl,
    releases::{one_machine, web},
    status,
};
use crate::support::{HOIST, lab::TestLab, shop::ShopLab, wait_until};

const SHOP_YAML: &str = "
x-server: &server {image: hoist/hello, command: serve, deploy: {update_config: {monitor: 0s}}}
services:
  web: {<<: *server, x-hoist-route: 'shop.localhost:80'}
  admin:
    <<: *server
    x-hoist-route: {host: shop.localhost, path: /admin, port: 80, wait: 1s, basic_auth: users, error_pages: {503: sorry}}
secrets: {users: {file: users}}
configs: {sorry: {file: sorry.html}}
";
const ADMIN: &str = "-k https://shop.localhost/admin";

fn write_project(shop: &ShopLab) {
    shop.write("compose.yaml", SHOP_YAML);
    shop.write("users", "ann:word");
    shop.write("sorry.html", "Back soon");
}

/// Waits until a user with the password gets a text. Others are refused all the time.
#[track_caller]
fn wait_for_admin_page(shop: &ShopLab, text: &str) {
    let page = || curl(shop, 1, &format!("-m 3 -u ann:word -H 'Accept: text/html' {ADMIN}"));
    let has_text = wait_until(|| {
        assert!(!curl(shop, 1, ADMIN).stdout.contains("nothing at /admin"));
        page().stdout.contains(text)
    });
    assert!(has_text, "{:?}", page());
}

#[test]
fn path_stays_protected_until_its_service_leaves_the_file() {
    let shop = ShopLab::in_lab(TestLab::up(&["--managers", "1", "--workers", "0", "--no-swarm"]));
    write_project(&shop);
    shop.m1("up -d --wait").ok();
    wait_for_admin_page(&shop, "nothing at /admin");

    for command in ["compose stop admin", "compose rm -f admin", "up -d web", "compose create admin", "down admin"] {
        shop.m1(command).ok();
        wait_for_admin_page(&shop, "Back soon");
    }
    shop.m1("compose stop").ok();
    assert!(wait_until(|| status(&shop, "-k https://shop.localhost/") == "503"));

    shop.up(SHOP_YAML.split_once("  admin:").unwrap().0).ok();
    assert_eq!(shop.m1("route ls -q").ok(), "https://shop.localhost/\n");
}

#[test]
fn rollback_restores_pages_and_keeps_forward_auth() {
    let shop = ShopLab::new(1, 0);
    write_project(&shop);
    shop.m1("stack deploy --detach=false -c compose.yaml shop").ok();
    wait_for_admin_page(&shop, "nothing at /admin");

    shop.write("sorry.html", "Back later");
    shop.write("compose.yaml", &SHOP_YAML.replace("wait: 1s", "wait: 1s, forward_auth: {service: web}"));
    shop.m1("stack deploy --detach=false -c compose.yaml shop").ok();
    assert!(shop.m1("config rm shop_sorry").fails(1).contains("in use"));
    shop.m1("compose pause admin").ok();
    wait_for_admin_page(&shop, "Back later");
    shop.m1("compose unpause admin").ok();

    let rollback = shop.m1("compose rollback 1");
    assert!(rollback.code == 0 && rollback.stderr.contains("forward_auth stays"), "{rollback:?}");
    shop.m1("service scale -d shop_admin=0").ok();
    wait_for_admin_page(&shop, "Back soon");

    shop.m1("stack rm shop").ok();
    assert!(wait_until(|| shop
        .shell("m1", "hoist route ls -q; hoist config ls -q; hoist secret ls -q")
        .ok()
        .is_empty()));
}

#[test]
fn label_neither_takes_nor_opens_a_path() {
    let shop = ShopLab::new(1, 1);
    let run = |node, flags: &str| shop.at(node, &format!("run -d -l hoist.route={flags} hoist/hello serve"));
    run("m1", "shop.localhost:80/admin/early").ok();
    write_project(&shop);
    shop.m1("up -d --wait").ok();
    assert!(wait_until(|| status(&shop, &format!("{ADMIN}/early")) == "401"));
    assert!(wait_until(|| curl(&shop, 2, "http://shop.localhost/").stdout.contains("Hello")));

    for node in ["m1", "w1"] {
        assert!(run(node, "shop.localhost").fails(125).contains("HOST:PORT"));
        assert!(run(node, "shop.localhost:80").fails(125).contains("already routed to service shop_web"));
        assert!(run(node, "shop.localhost:80/Admin/a").fails(125).contains("protected by service shop_admin"));
    }

    assert!(shop.m1("create -l hoist.route=shop.localhost:80 hoist/hello").stderr.contains("already routed"));

    let of_compose = "blog.test:80 -l com.docker.compose.project=blog -l com.docker.compose.service=web";
    for is_one_off in ["False", "False", "True"] {
        run("m1", &format!("{of_compose} -l com.docker.compose.oneoff={is_one_off}")).ok();
    }
    assert!(run("m1", "blog.test:80").fails(125).contains("already routed to container"));
}

#[test]
fn a_release_opens_no_path_before_it_has_taken_over_and_none_by_failing() {
    let shop = one_machine();
    shop.up(&web("one", "", &[])).ok();
    assert_eq!(status(&shop, "http://shop.test/admin"), "200");

    let guarded = "[shop.test:8000, {host: shop.test, port: 8000, path: /admin, allow: 192.0.2.1}]";
    shop.up(&web("two", "finish", &[]).replace("shop.test:8000", guarded)).fails(1);
    assert_eq!(status(&shop, "http://shop.test/admin"), "403");

    shop.write("compose.yaml", &web("three", "crash-later", &[]).replace("shop.test:8000", "shop.test:9000"));
    let mut up = Background::start(shop.command(HOIST).args(["-c", "lab-m1", "compose", "-p", "shop", "up", "-d"]));
    assert!(wait_until(|| {
        assert_eq!(status(&shop, "http://shop.test/admin"), "403");
        up.0.try_wait().unwrap().is_some()
    }));
    assert_eq!(up.0.wait().unwrap().code(), Some(1));

    shop.up(&web("four", "", &[])).ok();
    assert!(wait_until(|| status(&shop, "http://shop.test/admin") == "200"));
}
