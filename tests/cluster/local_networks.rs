//! Networks that exist on single nodes, in a cluster whose services move.

use crate::support::{lab::TestLab, shop::ShopLab, wait_until};

/// `NETWORK` stands for the definition of the project's network.
const FILE: &str = "
x-common: &common {image: busybox, init: true, restart: unless-stopped}
services:
  db: {<<: *common, command: sh -c 'echo row >>/data/rows; exec httpd -f -h /data', volumes: ['data:/data']}
  web: {<<: *common, command: sleep 1000, scale: 2}
networks: {default: NETWORK}
volumes: {data: {x-hoist-move: on-drain}}
";

const READ_ROWS: &str = "timeout 2 wget -qO- db/rows";

fn wait_until_web_is_beside_the_database(shop: &ShopLab, node: &str) {
    assert!(wait_until(|| shop.nodes_of("shop_web") == [node, node]), "{}", shop.m1("service ps shop_web").stdout);
    for index in [1, 2] {
        shop.wait_for("m1", &format!("compose exec -T --index {index} web {READ_ROWS}"), "row");
    }
}

#[test]
fn the_services_of_a_bridge_stay_with_their_database() {
    let shop = ShopLab::new(1, 2);
    shop.up(&FILE.replace("NETWORK", "{driver: bridge}")).ok();
    let first = shop.node_of("shop_db");
    wait_until_web_is_beside_the_database(&shop, &first);

    let second = if first == "w1" { "w2" } else { "w1" };
    shop.m1(&format!("volume move shop_data {second}")).ok();
    wait_until_web_is_beside_the_database(&shop, second);

    shop.m1(&format!("node update --availability drain --wait {second}")).ok();
    wait_until_web_is_beside_the_database(&shop, &shop.node_of("shop_db"));
}

#[test]
fn a_volume_moves_only_to_a_node_that_has_the_external_network_of_its_service() {
    let shop = ShopLab::new(1, 2);
    shop.m1("network create edge").ok();
    shop.m1("node update --availability pause w1").ok();
    shop.m1("node update --availability pause w2").ok();
    shop.up(&FILE.replace("NETWORK", "{name: edge, external: true}").replace("scale: 2", "scale: 0")).ok();
    shop.m1("node update --availability active w1").ok();
    shop.m1("node update --availability active w2").ok();

    let refused = shop.m1("volume move shop_data w1");
    assert!(refused.code != 0 && refused.stderr.contains("no network edge"), "{refused:#?}");
    assert_eq!(shop.rows(), "row\n", "the database has not been restarted");

    shop.at("w2", "network create edge").ok();
    shop.m1("node update --availability drain m1").ok();
    assert!(wait_until(|| shop.nodes_of("shop_db") == ["w2"]), "{}", shop.m1("service ps shop_db").stdout);
}

#[test]
fn a_container_that_was_connected_by_hand_stays_on_a_network_that_is_replaced() {
    let shop = ShopLab::in_lab(TestLab::up(&["--managers", "1", "--workers", "1", "--no-swarm"]));
    let is_connected = || {
        shop.wait_for("m1", &format!("exec guest {READ_ROWS}"), "row");
        shop.wait_for("m1", "compose exec -T db timeout 2 wget -qO- visitor/hostname", "guest");
    };
    shop.up(&FILE.replace("NETWORK", "{}")).ok();
    shop.m1(
        "run -d --init --name guest -h guest --network shop_default --network-alias visitor busybox httpd -f -h /etc",
    )
    .ok();

    let changed = FILE.replace("NETWORK", "{labels: {changed: 'yes'}}");
    shop.up(&changed).ok();
    is_connected();

    shop.m1("swarm init --advertise-addr 10.213.0.1").ok();
    shop.join("w1");
    shop.wait_for("m1", "node ls --format '{{.Hostname}} {{.Status}}'", "w1 Ready");
    shop.up(&changed).ok();
    assert_eq!(shop.m1("network inspect -f {{.Driver}} shop_default").ok().trim(), "overlay");
    is_connected();
}

#[test]
fn a_drain_takes_the_volumes_of_one_bridge_to_one_node_and_a_move_says_what_it_separates() {
    let shop = ShopLab::new(1, 2);
    let file = FILE.replace("NETWORK", "{driver: bridge}").replace("scale: 2", "scale: 1");
    shop.up(&file).ok();
    let second = if shop.node_of("shop_db") == "w1" { "w2" } else { "w1" };
    shop.m1(&format!("volume move shop_data {second}")).ok();
    assert!(wait_until(|| shop.nodes_of("shop_web") == [second]));

    let with_volume = file.replace("scale: 1", "volumes: ['cache:/cache']");
    shop.up(&with_volume.replace("volumes: {", "volumes: {cache: {x-hoist-move: on-drain}, ")).ok();
    assert_eq!(shop.node_of("shop_web"), second, "a new volume does not take it back to an earlier node");

    shop.m1(&format!("node update --availability drain --wait {second}")).ok();
    assert_eq!(shop.node_of("shop_web"), shop.node_of("shop_db"));

    shop.m1(&format!("node update --availability active {second}")).ok();
    let moves = || {
        let output = shop.m1(&format!("volume move shop_data {second}"));
        assert!(output.code != 0 || output.stderr.contains("service shop_web is on another node"), "{output:#?}");
        output.code == 0
    };
    assert!(wait_until(moves), "the drain's own move has to end first");
    shop.wait_for("m1", "system check", "cannot reach a service on its network");
}

#[test]
fn a_replica_in_the_queue_stays_beside_the_data_on_its_bridge() {
    let config = serde_json::json!({ "devices": { "lab.example/gpu": { "count": 1 } } });
    let shop = ShopLab::in_lab(TestLab::with_config(&config, &["--managers", "1", "--workers", "2"]));
    let file = FILE.replace("NETWORK", "{driver: bridge}").replace("scale: 2", "gpus: [{count: 1}], x-hoist-queue: {}");
    shop.write("compose.yaml", &file);
    shop.m1("up -d db").ok();
    if shop.node_of("shop_db") != "w2" {
        shop.m1("volume move shop_data w2").ok();
    }

    shop.m1("up -d --wait").ok();
    assert_eq!(shop.node_of("shop_web"), "w2");
    assert!(shop.m1("job logs 1").stderr.contains("is the replica"));

    shop.m1("job submit --hold --gpus 1 busybox true").ok();
    shop.m1("volume move shop_data w1").ok();
    assert!(wait_until(|| shop.nodes_of("shop_web") == ["w1"]), "{}", shop.m1("service ps shop_web").stdout);

    shop.m1("job submit --gpus 1 --cpus 0.1 --grace 1s --constraint node.hostname==w2 busybox sleep 900").ok();
    shop.wait_for("m1", "job ls", "w2");
    shop.m1("node update --availability drain --wait w1").ok();
    assert_eq!([shop.node_of("shop_web"), shop.node_of("shop_db")], ["m1", "m1"]);
}

#[test]
fn a_drain_warns_of_an_external_network_that_no_other_node_is_known_to_have() {
    let shop = ShopLab::new(1, 1);
    shop.m1("network create edge").ok();
    shop.m1("node update --availability pause w1").ok();
    shop.write("compose.yaml", &FILE.replace("NETWORK", "{name: edge, external: true}"));
    shop.m1("up -d web").ok();
    shop.m1("node update --availability active w1").ok();

    let drain = shop.m1("node update --availability drain m1");
    assert!(drain.stderr.contains("no other node is known to have its network edge"), "{drain:#?}");
}
