//! A volume's data is found where it is, and is not deleted or created empty elsewhere.

use crate::support::shop::{DATABASE_YAML, ShopLab};

#[test]
fn jobs_run_on_the_volume_node_and_containers_elsewhere_are_refused() {
    let shop = ShopLab::new(1, 2);
    shop.up(DATABASE_YAML).ok();
    let (node, rows) = (shop.node_of("shop_db"), shop.rows());
    assert_eq!(shop.m1("job run -v shop_data:/data:ro busybox cat /data/rows").ok(), rows);
    for line in [
        "run --rm -v shop_data:/data busybox true",
        "compose run --rm -T db true",
        &format!("job submit --constraint node.hostname!={node} -v shop_data:/data busybox true"),
    ] {
        let done = shop.m1(line);
        assert!(done.code != 0 && done.stderr.contains(&format!("node {node}")), "{line}: {done:?}");
    }
    assert_eq!(shop.m1("volume ls -q").ok(), "");

    // The same goes for a volume that no service has created.
    shop.at(&node, "run --rm -v notes:/notes busybox sh -c 'echo kept >/notes/file'").ok();
    shop.wait_for("m1", "volume ls --all-nodes --format '{{.Name}} {{.Node}}'", &format!("notes {node}"));
    shop.m1("service create -q --name reader --init --mount source=notes,target=/notes busybox tail -f /notes/file")
        .ok();
    shop.wait_for("m1", "service logs reader", "kept");
}

#[test]
fn a_drained_node_keeps_the_volume_that_a_task_waits_for() {
    let shop = ShopLab::new(1, 2);
    shop.up(DATABASE_YAML).ok();
    let (node, rows) = (shop.node_of("shop_db"), shop.rows());
    let drained = shop.m1(&format!("node update --availability drain --wait {node}"));
    assert!(drained.code == 0 && drained.stderr.contains("its volume shop_data is on this node"), "{drained:?}");
    assert_eq!(shop.at(&node, "ps -q").ok(), "");
    shop.at(&node, "system prune -af").ok();
    shop.at(&node, "volume prune -af").ok();
    assert!(shop.at(&node, "volume rm shop_data").fails(1).contains("service shop_db"));
    shop.m1(&format!("node update --availability active {node}")).ok();
    assert_eq!(shop.rows(), rows);
}

#[test]
fn files_that_only_the_client_has_are_not_replaced_by_an_empty_directory() {
    let shop = ShopLab::new(1, 0);
    let script = format!(
        "mount -t tmpfs none laptop; cd laptop; mkdir site; echo hello >site/index.html
        echo 'services: {{web: {{image: busybox, volumes: [./site:/www]}}}}' >compose.yaml
        exec '{}' -c lab-m1 up -d",
        crate::support::HOIST
    );
    shop.write("script", &script);
    let error = shop.shell("m1", "mkdir laptop; unshare --mount --propagation private sh -e script").fails(1);
    assert!(error.contains("mounts ./site, which is on this machine but not on the daemon's"), "{error}");
    assert_eq!(shop.m1("service ls -q").ok(), "");
}

#[test]
fn stopped_containers_keep_their_files() {
    let shop = ShopLab::new(1, 1);
    let file = "services: {web: {image: busybox, pull_policy: never, init: true, command: sleep 1000, ports: ['8080:80'], deploy: {replicas: 2}}}";
    shop.up(file).ok();
    let in_both = |command: &str| {
        shop.shell("m1", &format!("for i in 1 2; do hoist compose exec -T --index $i web {command}; done"))
    };
    in_both("touch /written").ok();
    for start in ["compose start", "up -d"] {
        shop.m1("compose stop").ok();
        shop.m1(start).ok();
        in_both("test -e /written").ok();
    }
}
