//! Tasks start although their node cannot use the registry.

use std::{
    io::{Read, Write},
    net::TcpListener,
    thread,
};

use serde_json::json;

use crate::support::{
    lab::{LAB_HOST, TestLab},
    lab_registry::{LabRegistry, REGISTRY},
    shop::ShopLab,
    wait_until,
};

fn log_in(shop: &ShopLab) {
    shop.m1(&format!("login -u ann -p secret {REGISTRY}")).ok();
}

/// Answers every request with 429. The thread ends with the test's process.
fn limit_requests(listener: TcpListener) {
    let answer = "HTTP/1.1 429 Too Many Requests\r\nratelimit-remaining: 0;w=21600\r\nretry-after: 3600\r\n\
                  content-length: 0\r\nconnection: close\r\n\r\n";
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let _ = client.read(&mut [0; 8192]).and_then(|_| client.write_all(answer.as_bytes()));
        }
    });
}

#[test]
fn workers_without_a_route_get_private_images_through_a_manager() {
    let (shop, registry) = LabRegistry::with_lab(1, 2);
    for name in ["service", "job", "early"] {
        registry.publish(&shop, name, name, 0);
    }
    let registry = registry.into_private(&shop);
    for node in ["w1", "w2"] {
        shop.lab(&["exec", node, "--", "ip", "route", "add", "unreachable", LAB_HOST]).ok();
    }

    let on_workers = "--constraint node.role==worker --init";
    let job = format!("job run {on_workers} {REGISTRY}/job cat /release");
    let refused = shop.m1(&job);
    assert!(refused.code != 0 && refused.stderr.contains("requires a login"), "{refused:?}");

    log_in(&shop);
    shop.m1(&format!(
        "service create -d --name web --mode global --with-registry-auth {on_workers} {REGISTRY}/service sleep 1000"
    ))
    .ok();
    for node in ["w1", "w2"] {
        shop.wait_for(node, "exec $(hoist ps -q) cat /release", "service");
    }
    assert_eq!(shop.m1(&job).ok(), "job");
    shop.m1(&format!("pull --nodes node.role==worker {REGISTRY}/early")).ok();

    assert_eq!(registry.downloads("blobs").len(), 6, "the layer and the configuration of each image");
    // With the tag, later services would get the manager's image even after a push.
    shop.m1(&format!("image inspect {REGISTRY}/service")).fails(1);
}

#[test]
fn scaling_and_failover_work_while_the_registry_is_off_hangs_or_limits_requests() {
    let (shop, registry) = LabRegistry::with_lab(1, 4);
    registry.publish(&shop, "app", "1", 0);
    registry.publish(&shop, "tool", "2", 0);
    shop.m1(&format!(
        "service create -q --name tool --constraint node.role==manager --init {REGISTRY}/tool sleep 1000"
    ))
    .ok();
    // With a digest in its name, other nodes would answer in the registry's place.
    let flags = "--no-resolve-image --constraint node.role==worker --replicas-max-per-node 1 --init";
    shop.m1(&format!("service create -d --name web {flags} {REGISTRY}/app sleep 1000")).ok();
    let first = shop.node_of("web");
    let scale = |replicas: usize| {
        shop.m1(&format!("service scale -d web={replicas}")).ok();
        assert!(wait_until(|| shop.nodes_of("web").len() == replicas));
    };

    drop(registry);
    scale(2);
    let hanging = shop.listen_on(5000);
    scale(3);

    limit_requests(hanging);
    shop.lab(&["kill", &first]).ok();
    assert!(wait_until(|| shop.nodes_of("web").iter().filter(|node| **node != first).count() == 3));
    assert_eq!(shop.m1(&format!("job run --constraint node.role==manager {REGISTRY}/app cat /release")).ok(), "1");
    assert_eq!(shop.m1(&format!("job run --constraint node.role==worker {REGISTRY}/tool cat /release")).ok(), "2");

    let error = shop.m1(&format!("pull {REGISTRY}/app")).fails(1);
    assert!(error.contains("ratelimit-remaining: 0;w=21600") && error.contains("hoist login"), "{error}");
}

#[test]
fn daemon_uses_the_mirror_of_its_settings_with_the_stored_login() {
    let closed = format!("{LAB_HOST}:1");
    let config =
        json!({ "insecure-registries": [REGISTRY], "mirrors": { &closed: [format!("http://{REGISTRY}/v2/cache")] } });
    let shop = ShopLab::in_lab(TestLab::with_config(&config, &["--managers", "1", "--workers", "0"]));
    let mirror = LabRegistry::start(&shop);
    mirror.publish(&shop, "cache/app", "1", 0);
    let _mirror = mirror.into_private(&shop);

    shop.m1(&format!("pull {closed}/app")).fails(1);
    log_in(&shop);
    shop.m1(&format!("pull {closed}/app")).ok();
}
