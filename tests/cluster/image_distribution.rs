//! A cluster downloads each blob once, and its nodes pass it on.

use std::fs;

use crate::support::{
    lab_registry::{LabRegistry, REGISTRY},
    run,
    shop::ShopLab,
    wait_until,
};

const LAYER_BYTES: usize = 6 << 20;

fn layers(registry: &LabRegistry) -> Vec<usize> {
    registry.downloads("blobs").into_iter().filter(|bytes| *bytes > 10_000).collect()
}

fn start_everywhere(shop: &ShopLab, flags: &str) {
    shop.m1(&format!("service create -d --name all --mode global {flags} --init {REGISTRY}/app sleep 1000")).ok();
}

/// Waits until a node runs the image that was published last.
#[track_caller]
fn wait_until_running(shop: &ShopLab, node: &str) {
    let expected = shop.shell(node, "sha256sum <data").ok();
    shop.wait_for(node, "exec $(hoist ps -q) sh -c 'sha256sum </data'", &expected);
}

/// Limits the speed at which the registry, and each of these nodes, sends.
fn limit_speed(shop: &ShopLab, nodes: &[&str]) {
    let link = "$(ip -o -4 address show to 10.213.0.254 | cut -d' ' -f2)";
    shop.shell("m1", &format!("tc qdisc add dev {link} root tbf rate 8mbit burst 100k latency 200ms")).ok();
    shop.lab(&[&["slow", "--rate", "2m"], nodes].concat()).ok();
}

/// Returns the source of a node's download of the layer, once a part has arrived.
fn source_of(shop: &ShopLab, node: &str) -> Option<serde_json::Value> {
    let socket = format!("r/lab/lab/{node}/hoist.sock");
    let list = run(shop.command("curl").args(["-s", "--unix-socket", &socket, "http://x/hoist/v1/images/transfers"]));
    let list: Vec<serde_json::Value> = serde_json::from_str(&list.stdout).ok()?;
    list.iter().find(|layer| layer["bytes"].as_u64() > Some(1 << 20)).map(|layer| layer["source"].clone())
}

#[test]
fn five_nodes_download_each_blob_once_and_a_later_job_none() {
    let (shop, registry) = LabRegistry::with_lab(1, 5);
    registry.publish(&shop, "app:latest", "1", LAYER_BYTES);
    start_everywhere(&shop, "--constraint node.hostname!=w5");
    ["m1", "w1", "w2", "w3", "w4"].iter().for_each(|node| wait_until_running(&shop, node));
    assert_eq!(layers(&registry).len(), 1);
    assert_eq!(registry.downloads("blobs").len(), 2, "the layer and the configuration");

    let job = format!("job run --constraint node.hostname==w5 {REGISTRY}/app cat /release");
    assert_eq!(shop.m1(&job).ok(), "1");
    assert_eq!(registry.downloads("blobs").len(), 2);
}

#[test]
fn downloads_survive_the_loss_of_the_fetcher_a_middle_node_or_the_leader() {
    const WORKERS: [&str; 4] = ["w1", "w2", "w3", "w4"];
    let (shop, registry) = LabRegistry::with_lab(3, WORKERS.len());
    limit_speed(&shop, &WORKERS);
    let managers = shop.m1("node ls --format '{{.Hostname}} {{.ManagerStatus}}'").ok();
    let leader = managers.lines().find_map(|line| line.strip_suffix(" Leader")).unwrap();
    for role in ["fetcher", "middle", "leader"] {
        // Each round has its own repository, because the registry may log a broken download much later.
        registry.publish(&shop, role, role, LAYER_BYTES);
        let flags = "--mode global --constraint node.role==worker --init --stop-grace-period 0s";
        shop.m1(&format!("service create -d --name all {flags} {REGISTRY}/{role} sleep 1000")).ok();
        let mut sources = [const { None }; WORKERS.len()];
        assert!(wait_until(|| {
            sources = WORKERS.map(|node| source_of(&shop, node));
            sources.iter().all(Option::is_some)
        }));
        let is_source =
            |node: &str| sources.contains(&Some(shop.at(node, "info -f {{.Swarm.NodeID}}").ok().trim().into()));
        let mut workers = WORKERS.into_iter().zip(&sources);
        let victim = match role {
            "fetcher" => workers.find(|(_, source)| **source == Some(serde_json::Value::Null)).unwrap().0,
            "middle" => {
                workers.find(|(node, source)| source.as_ref().unwrap().is_string() && is_source(node)).unwrap().0
            }
            _ => leader,
        };
        shop.lab(&["kill", victim]).ok();
        WORKERS.iter().filter(|node| **node != victim).for_each(|node| wait_until_running(&shop, node));
        let sent = registry.downloads(&format!("{role}/blobs"));
        assert!(!sent.is_empty() && sent.iter().sum::<usize>() < 2 * (LAYER_BYTES + (1 << 20)), "{role}: {sent:?}");
        // The victim may ask the registry, as it resumes its download before it has found the leader again.
        shop.lab(&["start", victim]).ok();
        WORKERS.iter().for_each(|node| wait_until_running(&shop, node));
        assert!(wait_until(|| shop.m1("service rm all").code == 0));
        assert!(wait_until(|| WORKERS.iter().all(|node| shop.at(node, "ps -q").ok().is_empty())));
    }
}

#[test]
fn corrupt_bytes_of_a_node_never_reach_a_container() {
    let (shop, registry) = LabRegistry::with_lab(1, 2);
    registry.publish(&shop, "app:latest", "1", LAYER_BYTES);
    shop.m1(&format!("pull --nodes node.hostname==w1 {REGISTRY}/app")).ok();
    assert_ne!(shop.at("w2", &format!("image inspect {REGISTRY}/app")).code, 0);
    let blob = shop.shell("m1", "find d/lab/lab/w1 -path '*blobs*' -type f -size +5M").ok();
    let blob = shop.path().join(blob.trim());
    let mut bytes = fs::read(&blob).unwrap();
    bytes[LAYER_BYTES / 2] ^= 1;
    fs::write(blob, bytes).unwrap();
    start_everywhere(&shop, "--constraint node.hostname==w2");
    wait_until_running(&shop, "w2");
    assert_eq!(layers(&registry).len(), 2);

    shop.m1(&format!("pull --nodes all {REGISTRY}/app")).ok();
    shop.m1(&format!("image inspect {REGISTRY}/app")).ok();
    assert_eq!(layers(&registry).len(), 2);
    assert!(shop.m1(&format!("pull --nodes node.hostname==none {REGISTRY}/app")).fails(1).contains("no node meets"));
}

#[test]
fn a_waiting_job_has_its_image_before_it_starts_and_a_starting_one_shows_its_download() {
    let (shop, registry) = LabRegistry::with_lab(1, 1);
    let submit = "job submit --constraint node.hostname==w1 --layout whole-nodes --init";
    let first = shop.m1(&format!("{submit} busybox sleep 1000")).ok();
    registry.publish(&shop, "app:early", "1", 0);
    let second = shop.m1(&format!("{submit} {REGISTRY}/app:early true")).ok();
    assert!(wait_until(|| shop.at("w1", &format!("image inspect {REGISTRY}/app:early")).code == 0));
    assert_eq!(shop.m1(&format!("job show --format '{{{{.State}}}}' {second}")).ok().to_lowercase(), "pending\n");
    shop.m1(&format!("job cancel {first}")).ok();
    shop.m1(&format!("job wait {second}")).ok();

    limit_speed(&shop, &["w1"]);
    registry.publish(&shop, "app:late", "2", LAYER_BYTES);
    let third = shop.m1(&format!("{submit} {REGISTRY}/app:late true")).ok();
    shop.wait_for("m1", &format!("job show {third}"), "on w1, from the registry");
}
