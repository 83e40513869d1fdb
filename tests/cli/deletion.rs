//! Hoist deletes only what it created, and only when told to. A new volume is complete before anything sees it.

use std::fs;

use crate::support::{HOIST, TestHost};

#[test]
fn services_of_inactive_profiles_keep_their_containers_and_volumes() {
    let host = TestHost::new();
    host.busybox();
    host.write(
        "compose.yaml",
        "name: shop
x-common: &common {image: busybox, init: true, command: sleep 1000}
services:
  web: {<<: *common, volumes: ['cache:/cache']}
  db: {<<: *common, volumes: ['data:/data'], profiles: [storage]}
volumes: {cache: {}, data: {}}
",
    );
    host.hoist(&["compose", "--profile", "storage", "up", "-d"]).ok();
    let running = || host.hoist(&["ps", "--format", "{{.Names}}"]).ok();
    for command in [&["kill"][..], &["stop"], &["rm", "-sfv"], &["down", "-v"]] {
        host.hoist(&[&["compose"], command].concat()).ok();
        assert!(running().contains("shop-db-1"), "{command:?}");
    }
    host.hoist(&["compose", "--profile", "storage", "down"]).ok();
    host.hoist(&["down", "-v"]).ok();
    assert_eq!(host.hoist(&["volume", "ls", "-q"]).ok(), "shop_data\n");
    host.hoist(&["compose", "--profile", "storage", "down", "-v"]).ok();
    assert_eq!(host.hoist(&["volume", "ls", "-q"]).ok(), "");
}

#[test]
fn the_data_root_of_docker_is_refused() {
    let host = TestHost::new();
    let container = host.write(&format!("docker/containers/{}/config.v2.json", "a1".repeat(32)), "{}");
    host.write("docker/volumes/metadata.db", "");
    let root = host.path().join("docker").display().to_string();
    let run = host.path().join("other-run").display().to_string();
    let done = host.other("timeout", &["60", HOIST, "daemon", "--data-root", &root, "--run-root", &run]);
    assert!(done.fails(1).contains("belongs to Docker"));
    assert!(container.exists());
    assert_eq!(fs::read_dir(&root).unwrap().count(), 2);
}

#[test]
fn a_container_with_an_unreadable_record_keeps_its_files() {
    let mut host = TestHost::new();
    host.busybox();
    let id = host.hoist(&["run", "-d", "busybox", "echo", "only copy"]).ok();
    host.hoist(&["wait", id.trim()]).ok();
    host.kill_daemon();
    let record = host.data_root().join("containers").join(id.trim()).join("container.json");
    let whole = fs::read(&record).unwrap();
    fs::write(&record, &whole[..whole.len() / 2]).unwrap();
    host.start_daemon();
    host.kill_daemon();
    fs::write(&record, whole).unwrap();
    host.start_daemon();
    assert_eq!(host.hoist(&["logs", id.trim()]).ok(), "only copy\n");
}

#[test]
fn services_that_share_a_new_volume_all_see_its_whole_content() {
    let host = TestHost::new();
    host.busybox();
    host.write("many/Dockerfile", "FROM busybox\nRUN mkdir /d && cd /d && seq 2000 | xargs touch\n");
    host.hoist(&["build", "-t", "many", "many"]).ok();
    host.write(
        "compose.yaml",
        "name: shop
x-count: &count {image: many, command: [sh, -c, 'echo files=$$(ls -A /d | wc -l)'], volumes: ['files:/d']}
services: {a: *count, b: *count, c: *count, d: *count}
volumes: {files: {}}
",
    );
    let output = host.hoist(&["up"]).ok();
    assert_eq!(output.matches("files=2000").count(), 4, "{output}");
}

#[test]
fn a_second_container_keeps_the_mode_that_a_running_one_gave_an_empty_volume() {
    let host = TestHost::new();
    host.busybox();
    let mode_at = |path: &str| {
        host.hoist(&["run", "--rm", "-v", &format!("data:{path}"), "busybox", "stat", "-c", "%a", path]).ok()
    };

    // PostgreSQL's initdb does this before it writes its first file.
    host.hoist(&["run", "-d", "--name", "first", "-v", "data:/home", "busybox", "sleep", "1000"]).ok();
    host.hoist(&["exec", "first", "chmod", "700", "/home"]).ok();
    assert_eq!(mode_at("/home"), "700\n");

    // Permissions that the volume has not had yet still apply, and all do once it is unused.
    assert_eq!(mode_at("/tmp"), "1777\n");
    host.hoist(&["rm", "-f", "first"]).ok();
    assert_eq!(mode_at("/home"), "755\n");
}
