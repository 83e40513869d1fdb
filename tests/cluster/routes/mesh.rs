//! Routes beside the cluster's networks and published ports.

use super::{curl, status};
use crate::support::{lab::TestLab, shop::ShopLab, wait_until};

/// Returns the line of a service that answers with its name on port 8000.
fn server(name: &str, keys: &str) -> String {
    let command = format!("[sh, -c, 'echo {name} >/index.html; exec httpd -f -p 8000 -h /']");
    format!("  {name}: {{image: busybox, init: true, restart: always, command: {command}, {keys}}}\n")
}

#[track_caller]
fn wait_for_page(shop: &ShopLab, machine: usize, url: &str, page: &str) {
    assert!(wait_until(|| curl(shop, machine, &format!("-m 2 {url}")).stdout.trim() == page), "{url} at {machine}");
}

fn assert_web_is_apart(shop: &ShopLab) {
    assert!(!shop.m1("compose exec -T web ip route").ok().contains("default"));

    let address = shop.m1("inspect -f '{{.NetworkSettings.Networks.ingress.IPAddress}}' shop-web-1").ok();
    let get = |seconds, address: &str| shop.m1(&format!("compose exec -T blog timeout {seconds} wget -qO- {address}"));
    assert_eq!(get(30, "10.213.0.2:8080").ok(), "blog\n");
    assert_eq!(get(1, &format!("{}:8000", address.trim())).stdout, "");
}

#[test]
fn a_new_cluster_serves_the_routes_of_its_first_machine_and_keeps_their_tasks_apart() {
    let shop = ShopLab::in_lab(TestLab::up(&["--managers", "1", "--workers", "1", "--no-swarm"]));
    let here = "deploy: {placement: {constraints: [node.role == manager]}}";
    let web = server("web", &format!("x-hoist-route: 'shop.test:8000', networks: [back], {here}"));
    let blog = server("blog", &format!("x-hoist-route: 'blog.test:8000', ports: ['8080:8000'], {here}"));
    shop.up(&format!("networks: {{back: {{internal: true}}}}\nservices:\n{web}{blog}")).ok();

    let processes = || shop.m1("inspect -f {{.State.Pid}} shop-web-1 shop-blog-1").ok();
    let wait_until_served = || {
        for machine in [1, 2] {
            wait_for_page(&shop, machine, "http://shop.test/", "web");
            wait_for_page(&shop, machine, "http://blog.test/", "blog");
            wait_for_page(&shop, machine, "http://blog.test:8080/", "blog");
        }
    };

    let before = processes();
    shop.m1("swarm init --advertise-addr 10.213.0.1").ok();
    shop.join("w1");
    wait_until_served();
    assert_eq!(processes(), before);
    assert_web_is_apart(&shop);

    shop.lab(&["kill", "m1"]).ok();
    shop.lab(&["start", "m1"]).ok();
    wait_until_served();

    shop.m1("down").ok();
    shop.m1("up -d --wait").ok();
    wait_until_served();
    assert_web_is_apart(&shop);

    for command in ["create -d -p 443:8000 busybox", "update -d --publish-add 443:8000 shop_blog"] {
        let error = shop.m1(&format!("service {command}")).fails(1);
        assert!(error.contains("publishes port 443, which the proxy"), "{error}");
    }
}

/// Managers do not store the routes of containers, so this conflict is not refused.
#[test]
fn a_reboot_leaves_a_contested_port_with_its_owner() {
    let shop = ShopLab::new(1, 0);
    let run_routed = || {
        shop.m1("run -d --name box --init --restart always -l hoist.route=shop.test:80 busybox sh -c 'echo box >/index.html; exec httpd -f -h /'").ok()
    };
    let reboot_with_owner = |owner: &str| {
        assert!(wait_until(|| shop.shell("m1", "cat d/lab/lab/m1/proxy-ports.json").stdout.contains(owner)));
        shop.lab(&["kill", "m1"]).ok();
        shop.lab(&["start", "m1"]).ok();
        shop.wait_for("m1", "service ls --format {{.Replicas}}", "1/1");
    };

    let file = format!("services:\n{}", server("web", "ports: ['80:8000']"));
    shop.up(&file).ok();
    wait_for_page(&shop, 1, "http://shop.test/", "web");
    run_routed();
    reboot_with_owner("container");
    wait_for_page(&shop, 1, "http://shop.test/", "web");

    shop.m1("down").ok();
    wait_for_page(&shop, 1, "http://shop.test/", "box");
    shop.up(&file).ok();
    reboot_with_owner("proxy");
    wait_for_page(&shop, 1, "http://shop.test/", "box");
}

#[test]
fn a_stopped_container_keeps_its_path_until_another_takes_it() {
    let shop = ShopLab::new(1, 0);
    let server = "busybox sh -c 'echo page >/admin; exec httpd -f -h /'";
    let run = |name, path| shop.m1(&format!("run -d --name {name} -l hoist.route=shop.test:80{path} {server}")).ok();
    let wait_for_status = |code| assert!(wait_until(|| status(&shop, "http://shop.test/admin") == code), "{code}");

    run("web", "");
    run("admin", "/admin");
    wait_for_status("200");

    shop.m1("kill admin").ok();
    wait_for_status("503");

    run("successor", "/admin");
    wait_for_status("200");
}
