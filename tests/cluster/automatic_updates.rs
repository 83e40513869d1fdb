//! What the leader changes by itself: images with `x-hoist-update`, and replicas with `x-hoist-scale`.

use crate::support::{
    cluster::until,
    lab_registry::{LabRegistry, REGISTRY},
    shop::ShopLab,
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
    assert!(until(|| checks() > 0));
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
        until(|| hook.titles("/ops").contains(&"service shop_web was rolled back".to_owned())),
        "{:?}",
        hook.titles("/ops")
    );
    shop.wait_for("m1", RELEASE, "good");

    registry.publish(&shop, "web:stable", "repaired", 0);
    // A change of the policy causes a check at once.
    shop.up(&following("stable", "{action: apply, min_age: 1s}")).ok();
    shop.wait_for("m1", RELEASE, "repaired");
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
