//! What the cluster needs and no registry has is kept on two nodes.

use crate::support::{
    disk::TestDisk,
    lab::TestLab,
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

#[test]
fn up_through_a_manager_with_an_older_build_keeps_the_deployed_image() {
    let shop = ShopLab::new(3, 0);
    shop.at("m2", "import root.tar busybox").ok();
    shop.write("Dockerfile", "FROM busybox\nCOPY release /release\n");
    shop.write(".dockerignore", "*\n!release\n");
    shop.write(
        "compose.yaml",
        "services:
  web: {build: ., init: true, command: sleep 1000, deploy: {placement: {constraints: [node.hostname == m3]}}}",
    );
    let deploy = |node: &str, release: &str, script: &str| {
        shop.write("release", release);
        let messages = shop.shell(node, &format!("exec 2>&1; {script}")).ok();
        (shop.m1("compose exec -T web cat /release").ok(), messages)
    };
    deploy("m2", "1", "hoist up -d --build");
    deploy("m1", "2", "hoist up -d --build");

    let (release, messages) = deploy("m2", "2", "hoist up -d");
    assert_eq!(release, "2");
    assert!(messages.contains("older than the deployed one"), "{messages}");

    // The build cache returns the very image that was passed over.
    assert_eq!(deploy("m2", "1", "hoist compose build; hoist up -d").0, "1");
    assert_eq!(deploy("m1", "3", "hoist compose build; hoist up -d").0, "3");
    assert_eq!(deploy("m1", "3", "hoist compose rollback").0, "1");
    assert_eq!(deploy("m1", "3", "hoist up -d").0, "3");
}

#[test]
fn a_sleeping_service_wakes_with_the_deployed_image_after_a_prune() {
    let shop = ShopLab::in_lab(TestLab::up(&["--managers", "1", "--workers", "0", "--no-swarm"]));
    shop.m1("import -c 'ENV RELEASE=deployed' root.tar web").ok();
    shop.up("services:
  web:
    image: web
    init: true
    command: sh -c 'echo $$RELEASE >/etc/release; exec httpd -f -h /etc'
    x-hoist-route: shop.test:80
    x-hoist-scale: {idle: 1s}")
        .ok();
    shop.m1("import -c 'ENV RELEASE=undeployed' root.tar web").ok();
    shop.wait_for("m1", "ps -a --format {{.State}}", "exited");

    shop.m1("system prune -af").ok();

    assert_eq!(shop.shell("m1", "curl -sf -H Host:shop.test http://10.213.0.1/release").ok(), "deployed\n");
}

#[test]
fn up_after_an_election_does_not_return_to_an_image_that_the_new_leader_once_pulled() {
    let (shop, registry) = LabRegistry::with_lab(3, 1);
    let image = format!("{REGISTRY}/web");
    let release = || shop.at("w1", "exec shop-web-1 cat /release").ok();
    registry.publish(&shop, "web", "1", 1);
    shop.m1(&format!("pull --nodes all {image}")).ok();
    registry.publish(&shop, "web", "2", 1);
    let placement = "deploy: {placement: {constraints: [node.role == worker]}}";
    shop.write(
        "compose.yaml",
        &format!("services: {{web: {{image: '{image}', init: true, command: sleep 1000, {placement}}}}}"),
    );
    shop.m1("up -d --pull always").ok();

    shop.lab(&["kill", "m1"]).ok();
    shop.wait_for("m2", "node ls --format '{{.Hostname}} {{.Status}}'", "m1 Down");
    shop.at("m2", "up -d").ok();
    assert_eq!(release().trim(), "2");

    registry.publish(&shop, "web", "3", 1);
    shop.at("m2", "up -d --pull always").ok();
    assert_eq!(release().trim(), "3");
}

#[test]
fn up_through_a_follower_deploys_the_image_that_was_last_given_the_name() {
    let shop = ShopLab::new(3, 0);
    shop.write("compose.yaml", "services: {web: {image: web, init: true, command: sleep 1000}}");
    let import =
        |node: &str, release: &str| shop.at(node, &format!("import -c 'ENV RELEASE={release}' root.tar web")).ok();
    let deploy = |node: &str| shop.shell(node, "hoist up -d; hoist compose exec -T web sh -c 'echo $RELEASE'").ok();
    import("m1", "draft");

    for (builder, release) in [("m2", "1"), ("m2", "2"), ("m1", "3")] {
        import(builder, release);
        assert_eq!(deploy("m2").trim(), release);
        assert_eq!(deploy("m3").trim(), release);
    }
}

#[test]
fn up_fails_if_the_leader_cannot_get_the_image_of_a_follower() {
    let shop = ShopLab::new(1, 1);
    shop.lab(&["stop", "m1"]).ok();
    let _disk = TestDisk::tmpfs(&shop.data_root("m1"), "100m");
    shop.lab(&["start", "m1"]).ok();
    shop.wait_for("m1", "node ls --format '{{.Hostname}} {{.Status}}'", "w1 Ready");
    shop.m1("node promote w1").ok();
    shop.wait_for("w1", "node ls", "Reachable");

    let built = "services: {web: {image: web, build: ., init: true, command: sleep 1000}}";
    shop.write("Dockerfile", "FROM scratch\nADD root.tar /\nCOPY release /\n");
    shop.write("release", "1");
    shop.up(built).ok();
    shop.shell("w1", "head -c 110M /dev/urandom >release; hoist build -t web .").ok();

    for file in [built, &built.replace("build: ., ", "")] {
        shop.write("compose.yaml", file);
        assert!(shop.at("w1", "up -d").fails(1).contains("cannot copy image web from manager w1"), "{file}");
    }
}
