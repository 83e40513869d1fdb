//! Snapshots that are sent with jobs, when nodes fail, on older clusters, and with a rootless daemon.

use std::fs;

use crate::support::{TestHost, busybox_tar, lab::TestLab, user::TestUser, wait_until};

#[test]
fn a_waiting_job_and_a_schedule_keep_their_snapshot_when_the_leader_is_lost() {
    let lab = TestLab::up(&["--managers", "3", "--workers", "0"]);
    busybox_tar(&lab.path().join("busybox.tar"));
    lab.on("m2", &["import", "busybox.tar", "busybox"]).ok();
    fs::create_dir(lab.path().join("app")).unwrap();
    fs::write(lab.path().join("app/input"), "first\n").unwrap();

    let job = |words: &[&str]| lab.on("m2", &[&["job"], words].concat());
    let send =
        |verb: &str, flags: &[&str]| job(&[&[verb, "--send", "app"], flags, &["busybox", "cat", "input"]].concat());
    assert_eq!(send("submit", &["--hold"]).ok(), "1\n");
    fs::write(lab.path().join("app/input"), "second\n").unwrap();
    send("submit", &["--name", "nightly", "--cron", "@yearly"]).ok();

    lab.lab(&["kill", "m1"]).ok();
    assert!(wait_until(|| job(&["release", "1"]).code == 0));
    job(&["wait", "1"]).ok();
    assert_eq!(job(&["logs", "1"]).ok(), "first\n");

    // Both snapshots are still needed, although the only job has ended.
    for node in ["m2", "m3"] {
        lab.on(node, &["image", "prune", "--all", "--force"]).ok();
    }
    let snapshots =
        ["m2", "m3"].map(|node| lab.on(node, &["images", "-aq", "--filter", "label=hoist.code.owner"]).ok());
    assert_eq!(snapshots.concat().lines().collect::<std::collections::BTreeSet<_>>().len(), 2, "{snapshots:?}");

    assert_eq!(send("run", &[]).ok(), "second\n");
}

#[test]
fn an_older_cluster_refuses_to_send() {
    let host = TestHost::with_flags(&["--cluster-protocol", "19"]);
    let directory = host.write("app/input", "").with_file_name("");

    let refused = host.hoist(&["job", "submit", "--send", &directory.to_string_lossy(), "busybox"]).fails(125);
    assert!(refused.contains("--send needs version 20 of the cluster's protocol"), "{refused}");
}

#[test]
fn the_copy_belongs_to_the_containers_user_with_a_rootless_daemon() {
    for user in [TestUser::plain(62_101), TestUser::new(62_102, "tester:6210200:65536\n")] {
        user.write(".hoistignore", "*\n!input\n");
        user.write("input", "sent\n");

        let flags = ["job", "run", "--user", "1000", "--network", "none", "--send", ".", "--fetch", "output"];
        user.hoist(&[&flags[..], &["busybox", "sh", "-ec", "id -u >>input; cp input output"]].concat()).ok();
        assert_eq!(fs::read_to_string(user.home().join("output")).unwrap(), "sent\n1000\n");
    }
}
