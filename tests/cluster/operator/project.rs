//! The project that the operator runs: a database on a local volume, a single writer on a shared volume, and a web service
//! that gets the releases.
//!
//! All machines of a lab see one file system. Containers leave their traces in one directory of it, where the checks read
//! them without asking Hoist.

use std::{collections::BTreeMap, fs, os::unix::fs::PermissionsExt, path::PathBuf};

use super::{MANAGERS, NODES, plan::Quality};
use crate::support::{busybox_tar, disk::TestDisk, lab::TestLab};

pub const PORT: u16 = 8080;

/// Appends an id of this process to the file of `$1`, `$2` times or for ever. Two at once interleave their lines.
const BEAT: &str = "id=$(hostname)-$(cat /proc/sys/kernel/random/uuid) left=${2:--1}
while [ $left != 0 ]; do echo $id >>/trace/beats/$1; sleep 0.25; left=$((left - 1)); done
echo $id >>/trace/finished/$1
";

const APPEND: &str = "#!/bin/sh
test -s /run/secrets/password && echo $QUERY_STRING >>/data/rows && sync /data/rows &&
    printf 'Content-Type: text/plain\\r\\n\\r\\nstored'
";

/// Only the very first start may find the volume empty.
const DATABASE: &str = "test -e /trace/beats/db || { echo 0 >/data/rows; sync /data/rows; }
sh /trace/check-volume 'the database'
sh /trace/beat db &
exec httpd -f -h /trace/www
";

const CHECK_VOLUME: &str = "test -s /data/rows || echo \"$1 started on an empty volume\" >>/trace/violations\n";

pub fn traces(lab: &TestLab) -> PathBuf {
    lab.traces().to_owned()
}

pub fn compose_file(lab: &TestLab) -> String {
    lab.path().join("shop/compose.yaml").display().to_string()
}

/// Starts a lab, and writes the scripts and the archive of the common image.
pub fn start_lab() -> TestLab {
    let lab = TestLab::up(&["--managers", "3", "--workers", "2"]);
    for directory in ["shop", "shared"] {
        fs::create_dir_all(lab.path().join(directory)).unwrap();
    }
    for directory in ["beats", "finished", "www/cgi-bin"] {
        fs::create_dir_all(traces(&lab).join(directory)).unwrap();
    }
    for (name, text) in
        [("beat", BEAT), ("www/cgi-bin/append", APPEND), ("db", DATABASE), ("check-volume", CHECK_VOLUME)]
    {
        fs::write(traces(&lab).join(name), text).unwrap();
        fs::set_permissions(traces(&lab).join(name), fs::Permissions::from_mode(0o755)).unwrap();
    }
    fs::write(lab.path().join("shop/password"), "hunter2").unwrap();
    busybox_tar(&lab.path().join("root.tar"));
    lab.on(MANAGERS[0], &["import", "root.tar", "busybox"]).ok();
    lab.on(MANAGERS[0], &["save", "-o", "busybox.tar", "busybox"]).ok();
    lab
}

/// Moves each machine's data root to a disk of its own. Managers and workers have both file systems among them.
pub fn give_disks(lab: &TestLab) -> BTreeMap<&'static str, TestDisk> {
    lab.lab(&[&["stop"], &NODES[..]].concat()).ok();
    let file_systems = NODES.into_iter().zip(["ext4", "xfs"].into_iter().cycle());
    let disks = file_systems.map(|(node, kind)| (node, TestDisk::with_cache(&lab.data_root(node), kind))).collect();
    lab.lab(&[&["start"], &NODES[..]].concat()).ok();
    disks
}

/// Writes the files of a release. Each has an image, a secret and a mounted file of its own.
pub fn write_release(lab: &TestLab, number: u32, quality: Quality) {
    let command = match quality {
        Quality::Good => "cmp /release /run/secrets/release && touch /healthy; exec sleep 100000",
        Quality::Crashing => "touch /healthy; sleep 1; exit 3",
        Quality::Unhealthy => "exec sleep 100000",
    };
    let (traces, shared) = (traces(lab), lab.path().join("shared"));
    let (traces, shared) = (traces.display(), shared.display());
    let file = format!(
        "x-common: &common {{init: true, restart: always, pull_policy: never, stop_grace_period: 1s}}
services:
  db:
    <<: *common
    image: busybox
    command: sh /trace/db
    secrets: [password]
    ports: ['{PORT}:80']
    volumes: ['data:/data', '{traces}:/trace']
    deploy: {{placement: {{constraints: [node.role == worker]}}}}
  writer:
    <<: *common
    image: busybox
    command: sh /trace/beat writer
    volumes: ['shared:/shared', '{traces}:/trace']
  web:
    <<: *common
    image: web:{number}
    command: [sh, -c, '{command}']
    environment: {{QUALITY: {quality:?}, RELEASE: {number}}}
    secrets: [release]
    volumes: ['./release:/release:ro']
    healthcheck: {{test: [CMD, test, -e, /healthy], interval: 1s, retries: 3}}
    deploy:
      replicas: 2
      update_config: {{parallelism: 2, monitor: 5s, failure_action: rollback}}
secrets:
  password: {{file: password}}
  release: {{file: release}}
volumes:
  data: {{}}
  shared: {{driver_opts: {{type: none, o: bind, device: '{shared}'}}}}
"
    );
    fs::write(compose_file(lab), file).unwrap();
    fs::write(lab.path().join("shop/release"), number.to_string()).unwrap();
}
