//! The operations. Each may leave the project in any state from which all its writers come to run by themselves.

use std::fs;

use super::{
    kinds::{KINDS, Mode, SESSION},
    world::World,
};
use crate::support::{
    lab_registry::{LabRegistry, REGISTRY},
    wait_until,
};

pub fn update(world: &mut World) {
    world.deploy();
}

pub fn update_with_start_first(world: &mut World) {
    world.release.starts_first = true;
    let messages = world.deploy();
    assert!(messages.contains("service shop_image is updated with stop-first"), "{messages}");
    assert!(!messages.contains("service shop_stateless is updated"), "{messages}");
}

pub fn new_image(world: &mut World) {
    world.import_images("m1");
    world.succeeds("up -d");
}

pub fn followed_tag(world: &mut World) {
    let _registry = LabRegistry::start(world);
    for tag in ["1.0.0", "1.0.1"] {
        world.import_images("m1");
        let push = format!("hoist tag $image {REGISTRY}/$image:{tag}; hoist push -q {REGISTRY}/$image:{tag}");
        world.shell("m1", &format!("for image in plain with-volume; do {push}; done")).ok();
    }

    world.release.follows = true;
    world.deploy();
    let images = |machine: &&str| world.at(machine, "ps --format {{.Image}}").ok();
    assert!(wait_until(|| world.machines.iter().all(|machine| !images(machine).contains(":1.0.0"))));
    assert!(wait_until(|| images(&world.home).contains(":1.0.1")));
}

/// Under a new name, a service has new anonymous volumes.
pub fn rename(world: &mut World) {
    world.release.suffix = "2";
    world.release.resets += 1;
    world.deploy();
}

pub fn rollback(world: &mut World) {
    world.deploy();
    world.assert_all_write();
    world.succeeds("compose rollback");
}

fn prune_everything(world: &World) {
    for machine in world.machines {
        world.shell(machine, "hoist container prune -f; hoist system prune -f --volumes; hoist volume prune -af").ok();
    }
}

fn wait_until_only_global_runs(world: &World) {
    let running = |machine: &&str| world.at(machine, "ps --format {{.Names}}").ok();
    assert!(wait_until(|| world
        .machines
        .iter()
        .all(|machine| running(machine).lines().all(|name| name.contains("global")))));
}

pub fn scale_down_prune_and_scale_up(world: &mut World) {
    let replicated = KINDS.iter().filter(|kind| kind.mode != Mode::Global);
    let zeros: Vec<String> = replicated.map(|kind| format!("{}=0", kind.service)).collect();
    world.succeeds(&format!("compose scale {}", zeros.join(" ")));
    wait_until_only_global_runs(world);

    prune_everything(world);
    world.succeeds("up -d");
}

pub fn sleep_prune_and_wake(world: &mut World) {
    world.release.sleeps = true;
    world.deploy();
    wait_until_only_global_runs(world);

    prune_everything(world);
    world.succeeds("compose start");
    world.release.sleeps = false;
    world.deploy();
}

pub fn stop_and_start(world: &mut World) {
    world.succeeds("compose stop");
    world.succeeds("compose start");
}

pub fn stop_prune_and_up(world: &mut World) {
    world.succeeds("compose stop");
    prune_everything(world);
    world.succeeds("up -d");
}

/// As with Compose, this gives the services new anonymous volumes.
pub fn down_and_up(world: &mut World) {
    world.succeeds("down");
    world.release.resets += 1;
    world.deploy();
}

pub fn down_with_volumes_and_undelete(world: &mut World) {
    world.succeeds("down --volumes");
    assert_eq!(world.m1("volume ls --all-nodes -q").ok(), "");
    assert!(world.m1("volume ls --deleted --format {{.Service}}").ok().contains("shop_anonymous"));

    world
        .shell("m1", "for name in $(hoist volume ls --deleted -q | sort -u); do hoist volume undelete $name; done")
        .ok();
    world.deploy();
}

pub fn reboot(world: &mut World) {
    world.power("kill", world.home);
    world.power("start", world.home);
}

pub fn boot_without_disks(world: &mut World) {
    let home = world.home;
    let volumes = format!("$0/d/lab/lab/{home}/volumes");
    world.power("kill", home);
    world.among_mounts(home, &format!("umount $0/host; mv {volumes} {volumes}.away"));
    world.power("start", home);

    if world.is_cluster() {
        world.assert_tied_wait("is missing");

        // The first refusal is for the container from before the boot, and the next for one that cannot be created.
        let errors = "service ps --no-trunc --format {{.Error}} shop_absolute";
        assert!(wait_until(|| world.m1(errors).ok().matches("mount its disk").count() >= 2));
    }
    let refusal = world.m1("up -d").fails(1);
    assert!(refusal.contains("mount its disk, restore a backup, or start empty"), "{refusal}");
    let states = world.m1("compose data --format '{{.Node}} {{.State}}'").ok();
    assert!(states.contains(&format!("{home} missing")) && !states.contains(&format!("{home} present")), "{states}");
    world.assert_write(|kind| kind.service == "shared");

    world.power("kill", home);
    world.among_mounts(
        home,
        &format!("mount --bind $0/disks/{home} $0/host; rm -r {volumes}; mv {volumes}.away {volumes}"),
    );
    world.power("start", home);
    assert!(wait_until(|| world.m1("up -d").code == 0));
}

/// A release before claims has left containers, and no claims. `tests/run --upgrade` uses a real one.
pub fn upgrade_and_update(world: &mut World) {
    for machine in world.machines {
        world.power("stop", machine);
        fs::remove_dir_all(world.path().join("d/lab/lab").join(machine).join("claims")).unwrap();
        world.power("start", machine);
    }

    assert!(wait_until(|| !world.m1("compose data --format {{.State}}").ok().lines().any(|state| state != "present")));
    world.wait_for("m1", "compose data --format {{.Service}}", "anonymous");
    world.deploy();
}

pub fn swarm_init(world: &mut World) {
    world.succeeds("swarm init --advertise-addr 10.213.0.1");
    world.deploy();
}

pub fn drain(world: &mut World) {
    let warnings = world.succeeds("node update --availability drain w1");
    assert!(warnings.contains("its directory") && warnings.contains("its anonymous volume"), "{warnings}");

    world.assert_stateless_fails_over();
    world.assert_tied_wait("waiting for node w1");
    assert!(wait_until(|| world.nodes_of("shop_shared").iter().any(|node| node != "w1")));
    world.assert_write(|kind| kind.service == "shared");
    world.succeeds("node update --availability active w1");
}

pub fn rebalance(world: &mut World) {
    for kind in KINDS.iter().filter(|kind| kind.mode != Mode::Global) {
        world.succeeds(&format!("service rebalance shop_{}", kind.service));
    }
}

/// Moves every volume that a service can follow, with the volumes that it mounts together.
fn move_volumes(world: &World) {
    let sources = world.m1("compose data --format '{{.Service}} {{.Source}}'").ok();
    let anonymous = sources.lines().find_map(|line| line.strip_prefix("image ")).unwrap();

    for volume in ["shop_named", "shop_below", "shop_first", "shop_common", "shop_slot2", anonymous] {
        world.succeeds(&format!("volume move {volume} w2"));
    }
    world.assert_all_write();
    assert!(
        ["named", "below", "two", "left", "right", "image"]
            .iter()
            .all(|name| world.node_of(&format!("shop_{name}")) == "w2")
    );
}

pub fn move_and_update(world: &mut World) {
    move_volumes(world);
    world.deploy();
}

pub fn partition(world: &mut World) {
    world.lab(&["cut", "w1"]).ok();
    world.wait_until_down("w1");

    world.assert_stateless_fails_over();
    world.assert_tied_wait("waiting for node w1");
    world.assert_all_write();
    world.lab(&["heal"]).ok();
    world.wait_for("m1", "node ls --format '{{.Hostname}} {{.Status}}'", "w1 Ready");
}

pub fn remove_node_and_join_again(world: &mut World) {
    world.power("kill", "w1");
    world.wait_until_down("w1");
    let warnings = world.succeeds("node rm w1");
    assert!(warnings.contains("hoist volume forget shop_named") && warnings.contains("host/absolute"), "{warnings}");

    world.assert_tied_wait("hoist volume forget");
    world.assert_write(|kind| kind.service == "shared");
    world.power("start", "w1");
    world.at("w1", "swarm leave --force");
    world.join("w1");
}

pub fn leave_and_join_again(world: &mut World) {
    assert!(world.at("w1", "swarm leave").fails(1).contains(SESSION));
    let warnings = world.at("w1", "swarm leave --force").stderr;
    assert!(warnings.contains("volume shop_named of service shop_named stays on this machine"), "{warnings}");

    world.wait_until_down("w1");
    world.assert_tied_wait("waiting for node w1");
    world.join("w1");
}

pub fn restore_snapshot_older_than_moves(world: &mut World) {
    world.shell("m1", "hoist swarm snapshot save --quiet swarm.snapshot >key").ok();
    move_volumes(world);

    world.succeeds("swarm leave --force");
    world.shell("m1", "hoist swarm snapshot restore --advertise-addr 10.213.0.1 swarm.snapshot <key").ok();
    assert!(wait_until(|| world.m1("up -d").code == 0));
}

pub fn up_from_another_manager(world: &mut World) {
    world.succeeds("node promote w2");
    world.wait_for("w2", "node ls --format {{.ManagerStatus}}", "Reachable");
    // It has the project's directory too, as a second checkout would be.
    fs::create_dir_all(world.path().join("disks/w2/relative/other")).unwrap();

    world.release.number += 1;
    world.write_file();
    world.at("w2", "up -d").ok();
}
