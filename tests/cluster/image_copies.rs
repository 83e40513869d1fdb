//! What the cluster needs and no registry has is kept on two nodes.

use crate::support::{
    lab_registry::{LabRegistry, REGISTRY},
    shop::ShopLab,
    wait_until,
};

fn set_availability(shop: &ShopLab, nodes: &[&str], availability: &str) {
    for node in nodes {
        shop.m1(&format!("node update --availability {availability} {node}")).ok();
    }
}

fn holders<'a>(shop: &ShopLab, nodes: &[&'a str], id: &str) -> Vec<&'a str> {
    nodes.iter().copied().filter(|node| shop.at(node, &format!("image inspect {id}")).code == 0).collect()
}

#[test]
fn releases_files_and_job_images_survive_the_node_that_built_them() {
    let shop = ShopLab::new(3, 0);
    set_availability(&shop, &["m2", "m3"], "pause");
    shop.shell("m1", "hoist import -c 'ENV WHOSE=mine' root.tar own; hoist save -o own.tar own; hoist rmi own").ok();
    let job = shop.m1("job submit --hold ./own.tar sh -c 'test $WHOSE = mine'").ok();

    shop.write("Dockerfile", "FROM busybox\nCOPY release /release\n");
    shop.write(".dockerignore", "*\n!release\n");
    shop.write(
        "compose.yaml",
        "services: {web: {build: ., init: true, command: sleep 1000, volumes: ['./page:/page:ro']}}",
    );
    for release in ["1", "2"] {
        shop.write("release", release);
        shop.write("page", release);
        shop.m1("up -d --build").ok();
    }
    shop.lab(&["kill", "m1"]).ok();

    assert!(wait_until(|| shop.at("m2", "node update --availability active m2").code == 0));
    let read = "exec $(hoist ps -q) cat /release /page";
    shop.wait_for("m2", read, "22");
    shop.at("m2", "compose rollback").ok();
    shop.wait_for("m2", read, "11");

    shop.at("m2", &format!("job release {job}")).ok();
    shop.at("m2", &format!("job wait {job}")).ok();
}

#[test]
fn copies_are_restored_survive_pruning_and_go_with_their_last_user() {
    let shop = ShopLab::new(1, 3);
    let mut workers = vec!["w1", "w2", "w3"];
    let id = shop.m1("image inspect -f {{.Id}} busybox").ok();
    shop.m1("service create -d --name idle --no-resolve-image --replicas 0 busybox true").ok();
    let [first] = holders(&shop, &workers, &id)[..] else { panic!("exactly one worker has a copy") };

    shop.lab(&["kill", first]).ok();
    workers.retain(|node| *node != first);
    assert!(wait_until(|| holders(&shop, &workers, &id).len() == 1));
    set_availability(&shop, &["m1"], "drain");
    assert!(wait_until(|| holders(&shop, &workers, &id) == workers));

    shop.m1("swarm update --image-copies 0").fails(1);
    shop.m1("swarm update --image-copies 3").ok();
    let up = shop.up("services: {idle: {image: busybox, command: 'true', deploy: {replicas: 0}}}");
    assert!(up.code == 0 && up.stderr.contains("image busybox has 2 of 3 copies"), "{up:?}");

    let prune = |node: &str| {
        shop.at(node, "image prune -af").ok();
        assert_eq!(holders(&shop, &[node], &id), [node]);
    };
    for node in ["m1", workers[0], workers[1]] {
        prune(node);
    }
    shop.signal_daemon("m1", "STOP");
    prune(workers[0]);
    shop.signal_daemon("m1", "CONT");

    shop.m1("service rm idle").ok();
    shop.m1("down").ok();
    assert!(wait_until(|| holders(&shop, &workers, &id).is_empty()));
    shop.m1("image inspect busybox").ok();
}

#[test]
fn task_waits_for_the_only_copy_and_asks_no_registry() {
    let (shop, registry) = LabRegistry::with_lab(3, 0);
    let image = format!("{REGISTRY}/loaded");
    shop.m1("swarm update --image-copies 1").ok();
    shop.m1(&format!("tag busybox {image}")).ok();
    shop.m1(&format!("import -c 'ENV A=b' root.tar {image}:idle")).ok();
    shop.m1(&format!("service create -d --name idle --no-resolve-image --replicas 0 {image}:idle true")).ok();
    set_availability(&shop, &["m2", "m3"], "pause");
    shop.up(&format!("services: {{web: {{image: '{image}', init: true, command: sleep 1000}}}}")).ok();
    set_availability(&shop, &["m2"], "active");
    set_availability(&shop, &["m1"], "pause");

    shop.lab(&["kill", "m1"]).ok();
    let waiting = format!("waiting for node m1, which has the only copy of image {image}");
    shop.wait_for("m2", "service ps --no-trunc shop_web", &waiting);
    shop.lab(&["start", "m1"]).ok();
    shop.wait_for("m2", "ps", "shop-web-1");
    assert_eq!(registry.count("/loaded/"), 0);

    shop.at("m2", "node demote m1").ok();
    let removed = shop.at("m2", "node rm -f m1");
    assert!(removed.stderr.contains(&format!("node m1 has the only copy of image {image}:idle")), "{removed:?}");
    assert_eq!(removed.stderr.matches("only copy").count(), 1, "{removed:?}");
}
