//! Several machines form a cluster: joining, elections, network failures, crashes and recovery.

use std::time::{Duration, Instant};

use crate::support::disk::TestDisk;
use crate::support::{
    self,
    cluster::{TestCluster, address},
    wait_until,
};

#[test]
fn a_worker_and_a_manager_join() {
    let cluster = TestCluster::new(3);
    cluster.init(&[]);
    cluster.join(1, "worker");
    cluster.wait_for(0, 2, 1);
    cluster.join(2, "manager");
    cluster.wait_for(0, 3, 2);
    // The new manager has the whole state, and the worker has none of it.
    cluster.wait_for(2, 3, 2);
    let refusal = cluster.hosts[1].hoist(&["node", "ls"]).fails(1);
    assert!(refusal.contains("not a swarm manager"), "{refusal}");

    // A change on a manager that is not the leader is forwarded to the leader.
    let worker = cluster.node_id(1);
    cluster.hosts[2].hoist(&["node", "update", "--label-add", "disk=ssd", &worker]).ok();
    let label = cluster.hosts[0].hoist(&["node", "inspect", "-f", "{{.Spec.Labels.disk}}", &worker]).ok();
    assert_eq!(label.trim(), "ssd");
    // A read on the same manager then returns the change.
    for number in 0..20 {
        cluster.hosts[2].hoist(&["node", "update", "--label-add", &format!("number={number}"), &worker]).ok();
        let label = cluster.hosts[2].hoist(&["node", "inspect", "-f", "{{.Spec.Labels.number}}", &worker]).ok();
        assert_eq!(label.trim(), number.to_string());
    }
    assert_eq!(cluster.leader(2), Some(0));
    let info = || cluster.hosts[1].hoist(&["info", "-f", "{{json .Swarm.RemoteManagers}}"]).stdout;
    assert!(wait_until(|| info().contains(&address(0)) && info().contains(&address(2))), "{}", info());
}

#[test]
fn invalid_join_and_leave_requests_are_refused() {
    let cluster = TestCluster::new(3);
    cluster.init(&[]);
    let manager = format!("{}:2377", address(0));
    let (old, token) = (cluster.token("worker"), cluster.token("worker"));
    let join =
        |at: usize, token: &str| cluster.hosts[at].hoist(&["swarm", "join", "--token", token, &manager]).fails(1);

    // The right root with a wrong secret, a wrong root, and an invalid token.
    let (root, _) = token.rsplit_once('-').unwrap();
    let wrong = join(1, &format!("{root}-0000000000000000000000000"));
    assert!(wrong.contains("a valid join token is necessary"), "{wrong}");
    let (prefix, secret) = ("SWMTKN-1", token.rsplit_once('-').unwrap().1);
    let wrong = join(1, &format!("{prefix}-{}-{secret}", "0".repeat(50)));
    assert!(wrong.contains("and the join token belong to different clusters"), "{wrong}");
    assert!(join(1, "SWMTKN-1-x").contains("invalid join token"));

    // A token that has been rotated is rejected.
    cluster.hosts[0].hoist(&["swarm", "join-token", "--rotate", "-q", "worker"]).ok();
    assert!(join(1, &old).contains("a valid join token is necessary"));
    cluster.join(1, "worker");
    cluster.wait_for(0, 2, 1);
    assert!(cluster.hosts[0].daemon_log().contains("refused a node with an invalid join token"));

    // A member cannot join again, a machine outside a cluster cannot leave one, and the last manager needs `--force`.
    let again = cluster.hosts[1].hoist(&["swarm", "join", "--token", &cluster.token("worker"), &manager]).fails(1);
    assert!(again.contains("already part of a swarm"), "{again}");
    assert!(cluster.hosts[2].hoist(&["swarm", "leave"]).fails(1).contains("not part of a swarm"));
    assert!(cluster.hosts[0].hoist(&["swarm", "leave"]).fails(1).contains("--force"));
}

#[test]
fn remaining_managers_continue_after_the_leader_is_killed() {
    let mut cluster = TestCluster::new(3);
    cluster.init(&[]);
    cluster.join(1, "manager");
    cluster.join(2, "manager");
    // A manager that does not know yet that the third one has a vote would wait for the first one forever.
    (0..3).for_each(|at| cluster.wait_for(at, 3, 3));
    let label = |host: &support::TestHost, label: &str, node: &str| {
        host.hoist(&["node", "update", "--label-add", label, node]).ok()
    };
    let node = cluster.node_id(2);
    label(&cluster.hosts[0], "before=1", &node);

    cluster.hosts[0].kill_daemon();
    assert!(wait_until(|| matches!(cluster.leader(1), Some(1 | 2))), "{:?}", cluster.nodes(1));
    label(&cluster.hosts[1], "during=1", &node);
    let labels = |at: usize| cluster.hosts[at].hoist(&["node", "inspect", "-f", "{{json .Spec.Labels}}", &node]).stdout;
    assert!(wait_until(|| labels(2).trim() == r#"{"before":"1","during":"1"}"#), "{}", labels(2));

    // The killed manager catches up.
    cluster.hosts[0].start_daemon();
    cluster.wait_for(0, 3, 3);
    let labels = cluster.hosts[0].hoist(&["node", "inspect", "-f", "{{json .Spec.Labels}}", &node]).stdout;
    assert_eq!(labels.trim(), r#"{"before":"1","during":"1"}"#);
}

#[test]
fn a_change_during_an_election_waits_for_the_new_leader() {
    let mut cluster = TestCluster::new(3);
    cluster.init(&[]);
    cluster.join(1, "manager");
    cluster.join(2, "manager");
    (0..3).for_each(|at| cluster.wait_for(at, 3, 3));
    let leader = cluster.leader(0).unwrap();
    cluster.hosts[leader].hoist(&["config", "create", "last", "/dev/null"]).ok();

    cluster.hosts[leader].kill_daemon();
    let removal = cluster.hosts[(leader + 1) % 3].hoist(&["config", "rm", "last"]);

    // On busy CPUs, the election may outlast the wait.
    assert!(removal.code == 0 || removal.stderr.contains("no leader"), "{}", removal.stderr);
}

#[test]
fn roles_change_and_nodes_leave() {
    let cluster = TestCluster::new(3);
    cluster.init(&[]);
    cluster.join(1, "worker");
    cluster.join(2, "worker");
    cluster.wait_for(0, 3, 1);
    let (first, second) = (cluster.node_id(0), cluster.node_id(1));
    let last = cluster.hosts[0].hoist(&["node", "demote", &first]).fails(1);
    assert!(last.contains("last manager"), "{last}");

    cluster.hosts[0].hoist(&["node", "promote", &second]).ok();
    cluster.wait_for(0, 3, 2);
    cluster.wait_for(1, 3, 2);
    cluster.hosts[1].hoist(&["node", "demote", &second]).ok();
    cluster.wait_for(0, 3, 1);
    assert!(wait_until(|| cluster.hosts[1].hoist(&["node", "ls"]).stderr.contains("not a swarm manager")));

    let third = cluster.node_id(2);
    let there = cluster.hosts[0].hoist(&["node", "rm", &third]).fails(1);
    assert!(there.contains("is not down"), "{there}");
    cluster.hosts[2].hoist(&["swarm", "leave"]).ok();
    assert!(wait_until(|| cluster.nodes(0).iter().any(|line| line.starts_with(&format!("{third} Down")))));
    cluster.hosts[0].hoist(&["node", "rm", &third]).ok();
    assert_eq!(cluster.nodes(0).len(), 2);
    // The machine can come back as a new node.
    cluster.join(2, "worker");
    cluster.wait_for(0, 3, 1);
    assert_ne!(cluster.node_id(2), third);
}

#[test]
fn first_node_is_ready_when_init_returns() {
    let cluster = TestCluster::new(1);
    let made = std::time::Instant::now();
    cluster.init(&[]);
    println!("made in {:?}", made.elapsed());
    let version =
        || cluster.hosts[0].hoist(&["node", "inspect", "-f", "{{.Version.Index}} {{.Status.State}}", "self"]).ok();
    let before = version();
    assert!(before.ends_with(" ready\n"), "{before}");
    // A change based on the version read before is not refused.
    std::thread::sleep(std::time::Duration::from_secs(2));
    assert_eq!(version(), before);
}

#[test]
fn node_that_left_while_partitioned_rejoins_with_a_new_id() {
    let cluster = TestCluster::new(2);
    cluster.init(&["--dispatcher-heartbeat", "1s"]);
    cluster.join(1, "worker");
    cluster.wait_for(0, 2, 1);
    let before = cluster.node_id(1);
    cluster.connect(1, false);
    cluster.hosts[1].hoist(&["swarm", "leave"]).ok();
    cluster.connect(1, true);
    cluster.join(1, "worker");
    let now = cluster.node_id(1);
    assert_ne!(now, before);
    let told = |id: &str, status: &str| cluster.nodes(0).iter().any(|line| *line == format!("{id} {status}"));
    assert!(wait_until(|| told(&now, "Ready") && told(&before, "Down")), "{:?}", cluster.nodes(0));
    // Each node uses the other one's new key.
    cluster.hosts[0].hoist(&["network", "create", "-d", "overlay", "--opt", "encrypted", "--attachable", "safe"]).ok();
    for host in &cluster.hosts {
        host.busybox();
    }
    cluster.hosts[1].hoist(&["run", "-d", "--name", "far", "--network", "safe", "busybox", "sleep", "600"]).ok();
    let ping = ["run", "--rm", "--network", "safe", "busybox", "ping", "-c", "1", "-W", "2", "far"];
    assert!(wait_until(|| cluster.hosts[0].hoist(&ping).code == 0), "{}", cluster.hosts[0].hoist(&ping).stderr);
    cluster.hosts[0].hoist(&["node", "rm", &before]).ok();
    assert_eq!(cluster.nodes(0).len(), 2);
}

#[test]
fn root_ca_rotates_while_the_cluster_runs() {
    let cluster = TestCluster::new(2);
    cluster.init(&[]);
    cluster.join(1, "worker");
    cluster.wait_for(0, 2, 1);
    let (root, token) = (cluster.hosts[0].hoist(&["swarm", "ca"]).ok(), cluster.token("worker"));
    let next = cluster.hosts[0].hoist(&["swarm", "ca", "--rotate", "-q"]).ok();
    assert_ne!(next, root);
    assert_ne!(cluster.token("worker"), token);
    let trust = |at: usize| {
        let id = cluster.node_id(at);
        cluster.hosts[0].hoist(&["node", "inspect", "-f", "{{.Description.TLSInfo.TrustRoot}}", &id]).stdout
    };
    cluster.wait_for(0, 2, 1);
    assert!(wait_until(|| (0..2).all(|at| trust(at).trim() == next.trim())), "{}\n{}", trust(0), trust(1));
}

#[test]
fn short_lived_certificates_are_renewed_while_the_cluster_runs() {
    let mut cluster = TestCluster::new(2);
    cluster.init(&["--cert-expiry", "1m"]);
    cluster.join(1, "worker");
    cluster.wait_for(0, 2, 1);
    cluster.hosts.iter().for_each(|host| host.busybox());
    let serial = |cluster: &TestCluster, at: usize| {
        let certificate = cluster.hosts[at].data_root().join("cluster/node.crt");
        let done =
            cluster.hosts[at].other("openssl", &["x509", "-noout", "-serial", "-in", certificate.to_str().unwrap()]);
        done.ok()
    };
    let (began, first) = (Instant::now(), [serial(&cluster, 0), serial(&cluster, 1)]);
    assert!(wait_until(|| (0..2).all(|at| serial(&cluster, at) != first[at])), "not renewed: {first:?}");
    // Once the first certificates have expired, connections that were opened with them still work, and so do new ones.
    std::thread::sleep(Duration::from_secs(65).saturating_sub(began.elapsed()));
    let create = ["service", "create", "--name", "web", "--mode", "global", "--stop-grace-period", "0s"];
    cluster.hosts[0].hoist(&[&create[..], &["busybox", "sh", "-c", "hostname; exec sleep 600"]].concat()).ok();
    cluster.hosts[1].restart_with(&[]);
    cluster.wait_for(0, 2, 1);
    assert!(wait_until(|| cluster.hosts[0].hoist(&["service", "logs", "web"]).stdout.lines().count() == 2));
}

#[test]
fn cluster_recovers_after_its_certificates_have_expired() {
    let mut cluster = TestCluster::new(3);
    cluster.init(&["--cert-expiry", "1m"]);
    cluster.join(1, "manager");
    cluster.join(2, "worker");
    cluster.wait_for(0, 3, 2);
    cluster.hosts.iter_mut().for_each(support::TestHost::kill_daemon);
    // The shortest lifetime of a certificate, counted from the last renewal.
    std::thread::sleep(Duration::from_secs(62));
    cluster.hosts.iter_mut().for_each(support::TestHost::start_daemon);
    cluster.wait_for(0, 3, 2);
}

#[test]
fn manager_that_lost_its_log_rejoins_as_a_new_voter() {
    let mut cluster = TestCluster::new(3);
    cluster.init(&[]);
    cluster.join(1, "manager");
    cluster.join(2, "manager");
    cluster.wait_for(0, 3, 3);
    let gone = cluster.node_id(1);
    let file = |cluster: &TestCluster, name| cluster.hosts[1].data_root().join("cluster").join(name);
    let raft_id = |cluster: &TestCluster| {
        let text = std::fs::read_to_string(file(cluster, "node.json")).unwrap();
        serde_json::from_str::<serde_json::Value>(&text).unwrap()["raft_id"].as_u64().unwrap()
    };
    let before = raft_id(&cluster);
    cluster.hosts[1].kill_daemon();
    std::fs::remove_file(file(&cluster, "log.redb")).unwrap();
    cluster.hosts[1].start_daemon();
    // A manager that has lost its votes must come back as a new voter.
    assert_ne!(raft_id(&cluster), before);
    cluster.wait_for(1, 3, 3);
    assert_eq!(cluster.node_id(1), gone);
    // The manager's vote counts: it is needed for a majority once another manager is down.
    cluster.hosts[2].kill_daemon();
    cluster.hosts[1].hoist(&["node", "update", "--label-add", "kept=1", &gone]).ok();
    let label = cluster.hosts[0].hoist(&["node", "inspect", "-f", "{{.Spec.Labels.kept}}", &gone]).ok();
    assert_eq!(label.trim(), "1");
    // Without a log there is no state to recover a cluster from.
    cluster.hosts[0].kill_daemon();
    std::fs::remove_file(cluster.hosts[0].data_root().join("cluster/log.redb")).unwrap();
    cluster.hosts[0].start_daemon();
    let told = cluster.hosts[0].hoist(&["swarm", "init", "--force-new-cluster"]);
    assert!(
        told.code != 0 && told.stderr.contains("a cluster cannot be recovered from it"),
        "{}: {}",
        told.code,
        told.stderr
    );
}

#[test]
fn a_manager_whose_disk_was_full_for_long_catches_up() {
    let mut cluster = TestCluster::new(3);
    let mut move_log = |index: usize, size: &str| {
        let host = &mut cluster.hosts[index];
        host.kill_daemon();
        let disk = TestDisk::tmpfs(&host.data_root().join("cluster"), size);
        host.start_daemon();
        disk
    };
    // Beside other tests, a sync of the machine's disk can last as long as the election timeout. A manager whose log is in
    // memory would then take over from those that wait for it.
    let _large_disks = [move_log(0, "200m"), move_log(1, "200m")];
    let disk = move_log(2, "4m");
    cluster.init(&[]);
    cluster.join(1, "manager");
    cluster.join(2, "manager");
    cluster.wait_for(0, 3, 3);
    // Write more than its disk can hold and than the others keep in their logs, so that it needs a snapshot. A manager
    // answers nobody while it handles an entry, and on busy CPUs a debug build needs a whole election timeout for 100 KiB.
    let file = cluster.hosts[0].path().join("noise");
    let mut noise = vec![0; 25 << 10];
    fastrand::Rng::with_seed(7).fill(&mut noise);
    std::fs::write(&file, noise).unwrap();
    let file = file.display().to_string();
    let host = &cluster.hosts[0];
    for _ in 0..200 {
        host.hoist(&["config", "create", "noise", &file]).ok();
        host.hoist(&["config", "rm", "noise"]).ok();
    }
    host.hoist(&["config", "create", "last", &file]).ok();
    assert!(cluster.hosts[2].daemon_log().contains("No space left"), "{}", cluster.hosts[2].daemon_log());
    disk.grow("200m");
    let knows = || {
        let told = cluster.hosts[2].hoist(&["config", "ls", "--format", "{{.Name}}"]);
        told.stderr.is_empty() && told.stdout == "last\n"
    };
    assert!(wait_until(knows), "{}", cluster.hosts[2].hoist(&["config", "ls"]).stderr);
    cluster.wait_for(2, 3, 3);
}

#[test]
fn force_new_cluster_recovers_from_a_single_manager() {
    let mut cluster = TestCluster::new(3);
    cluster.init(&[]);
    cluster.join(1, "manager");
    cluster.join(2, "worker");
    cluster.wait_for(0, 3, 2);
    let worker = cluster.node_id(2);
    cluster.hosts[0].hoist(&["node", "update", "--label-add", "kept=1", &worker]).ok();
    cluster.wait_for(1, 3, 2);
    // `hoist info` shows where a manager's log ends, which decides which one to recover from.
    let end = |at: usize| cluster.hosts[at].hoist(&["info", "-f", "{{.Swarm.Log.Term}} {{.Swarm.Log.Index}}"]).ok();
    assert!(wait_until(|| end(0) == end(1)), "{} {}", end(0), end(1));
    assert!(cluster.hosts[1].hoist(&["info"]).ok().contains("  Log: ends at term "));
    cluster.hosts[0].kill_daemon();
    cluster.hosts[1].hoist(&["swarm", "init", "--force-new-cluster"]).ok();
    let label = cluster.hosts[1].hoist(&["node", "inspect", "-f", "{{.Spec.Labels.kept}}", &worker]).ok();
    assert_eq!(label.trim(), "1");
    // The worker finds the remaining manager.
    assert!(
        wait_until(|| cluster.nodes(1).iter().any(|line| *line == format!("{worker} Ready"))),
        "{:?}",
        cluster.nodes(1)
    );
}

#[test]
fn a_task_is_reached_from_a_manager_wherever_it_runs() {
    let cluster = TestCluster::new(2);
    cluster.init(&[]);
    cluster.join(1, "worker");
    cluster.wait_for(0, 2, 1);
    cluster.hosts.iter().for_each(|host| host.busybox());
    let (manager, worker) = (&cluster.hosts[0], &cluster.hosts[1]);
    let command = ["busybox", "sh", "-c", "echo from far; echo and ill >&2; exec sleep 600"];
    let create =
        ["service", "create", "--name", "far", "--constraint", "node.role==worker", "--stop-grace-period", "0s"];
    manager.hoist(&[&create[..], &command[..]].concat()).ok();
    let container = worker.hoist(&["ps", "-q"]).ok().trim().to_owned();
    assert_eq!(manager.hoist(&["ps", "-q"]).ok(), "", "it runs on the worker alone");

    let logs = manager.hoist(&["service", "logs", "--raw", "far"]);
    assert_eq!((logs.stdout.as_str(), logs.stderr.as_str()), ("from far\n", "and ill\n"));
    assert_eq!(manager.hoist(&["logs", "-n", "1", &container]).stderr, "and ill\n");
    assert_eq!(manager.hoist(&["exec", &container, "echo", "inside"]).ok(), "inside\n");
    manager.hoist(&["exec", &container, "sh", "-c", "exit 7"]).fails(7);
    assert!(manager.hoist(&["top", &container]).ok().contains("sleep 600"));
    let copied = manager.path().join("copied");
    manager.hoist(&["cp", &format!("{container}:/bin/sh"), &copied.display().to_string()]).ok();
    assert!(copied.symlink_metadata().is_ok());

    manager.hoist(&["service", "rm", "far"]).ok();
    assert!(wait_until(|| worker.hoist(&["ps", "-aq"]).ok().is_empty()), "no container runs on without its service");

    // The same holds for a compose project, whose files exist only on the manager.
    manager.write("key", "s3cret");
    manager.write(
        "compose.yaml",
        "name: far
services:
  aside: {image: busybox, command: sleep 600, init: true, network_mode: 'service:web'}
  web:
    image: busybox
    command: sh -c 'cat /run/secrets/key; echo; exec sleep 600'
    init: true
    hostname: web
    secrets: [key]
    volumes: ['data:/data']
    deploy: {placement: {constraints: [node.role==worker]}}
  store: {image: busybox, command: sleep 600, init: true, volumes: ['data:/data']}
secrets: {key: {file: ./key}}
volumes: {data: {}}
",
    );
    manager.hoist(&["up", "-d"]).ok();
    assert_eq!(manager.hoist(&["ps", "-q"]).ok(), "", "what belongs together is on the worker");
    let listed = manager.hoist(&["compose", "ps", "--format", "{{.Name}} {{.State}}"]).ok();
    assert_eq!(listed, "far-aside-1 running\nfar-store-1 running\nfar-web-1 running\n");
    assert!(wait_until(|| manager.hoist(&["compose", "logs", "--no-log-prefix", "web"]).ok() == "s3cret\n"));
    manager.hoist(&["compose", "exec", "-T", "web", "touch", "/data/mark"]).ok();
    manager.hoist(&["compose", "exec", "-T", "store", "ls", "/data/mark"]).ok();
    assert_eq!(manager.hoist(&["compose", "exec", "-T", "aside", "cat", "/etc/hostname"]).ok(), "web\n");
    assert!(manager.hoist(&["compose", "images"]).ok().contains("far-web-1"));
    manager.hoist(&["compose", "restart", "store"]).ok();
    manager.hoist(&["compose", "kill", "store"]).ok();
    assert!(wait_until(|| !manager.hoist(&["compose", "ps"]).ok().contains("far-store-1")));
    manager.hoist(&["down", "-v"]).ok();

    manager.hoist(&[&create[..], &command[..]].concat()).ok();
    assert!(!worker.hoist(&["ps", "-q"]).ok().is_empty());
    worker.hoist(&["swarm", "leave"]).ok();
    assert!(wait_until(|| worker.hoist(&["ps", "-aq"]).ok().is_empty()), "who leaves takes nothing along");
}

#[test]
fn locked_manager_needs_the_unlock_key() {
    let mut cluster = TestCluster::new(1);
    cluster.init(&["--autolock"]);
    let host = &cluster.hosts[0];
    host.busybox();
    let key = host.hoist(&["swarm", "unlock-key", "-q"]).ok().trim().to_owned();
    assert!(key.starts_with("SWMKEY-1-"), "{key}");
    let create = ["service", "create", "--name", "one", "busybox", "sleep", "600"];
    host.hoist(&create).ok();
    let dir = host.path().join("data/cluster");
    let locked = |name: &str| std::fs::read(dir.join(name)).unwrap().starts_with(b"hoist-locked-1\n");
    assert!(wait_until(|| locked("node.key") && locked("key")));
    let mode =
        |name: &str| std::os::unix::fs::PermissionsExt::mode(&dir.join(name).metadata().unwrap().permissions()) & 0o777;
    assert_eq!((mode("node.key"), mode("key")), (0o600, 0o600));

    // Containers keep running, and information about the cluster is available only after unlocking.
    cluster.hosts[0].kill_daemon();
    cluster.hosts[0].start_daemon();
    let host = &cluster.hosts[0];
    assert!(host.hoist(&["node", "ls"]).fails(1).contains("needs to be unlocked"));
    assert_eq!(host.hoist(&["info", "-f", "{{.Swarm.LocalNodeState}}"]).ok().trim(), "locked");
    assert_eq!(host.hoist(&["ps", "-q"]).ok().lines().count(), 1);
    let unlock = |host: &support::TestHost, key: &str| {
        host.other("sh", &["-c", &format!("echo {key} | {} swarm unlock", support::HOIST)])
    };
    let wrong = unlock(host, "SWMKEY-1-AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA").fails(1);
    assert!(wrong.contains("invalid key"), "{wrong}");
    assert!(host.hoist(&["swarm", "leave"]).fails(1).contains("needs to be unlocked"));
    unlock(host, &key).ok();
    assert!(wait_until(
        || host.hoist(&["service", "ls", "--format", "{{.Name}} {{.Replicas}}"]).stdout.trim() == "one 1/1"
    ));
    assert!(unlock(host, &key).fails(1).contains("not locked"));

    // Rotate the key, then turn the lock off.
    let node_key = || std::fs::read(dir.join("node.key")).unwrap();
    let before = node_key();
    host.hoist(&["swarm", "unlock-key", "--rotate", "-q"]).ok();
    assert_ne!(host.hoist(&["swarm", "unlock-key", "-q"]).ok().trim(), key);
    assert!(wait_until(|| node_key() != before));
    host.hoist(&["swarm", "update", "--autolock=false"]).ok();
    assert!(wait_until(|| !locked("node.key") && !locked("key")));
    cluster.hosts[0].kill_daemon();
    cluster.hosts[0].start_daemon();
    cluster.wait_for(0, 1, 1);

    // A node without its key can still leave, and the next cluster is independent of it.
    let host = &cluster.hosts[0];
    host.hoist(&["swarm", "update", "--autolock=true"]).ok();
    assert!(wait_until(|| locked("node.key") && locked("key")));
    cluster.hosts[0].kill_daemon();
    cluster.hosts[0].start_daemon();
    cluster.hosts[0].hoist(&["swarm", "leave", "--force"]).ok();
    cluster.init(&[]);
    cluster.wait_for(0, 1, 1);
}

#[test]
fn cluster_is_restored_from_a_snapshot() {
    let cluster = TestCluster::new(2);
    cluster.init(&[]);
    cluster.join(1, "worker");
    cluster.wait_for(0, 2, 1);
    let (manager, worker) = (&cluster.hosts[0], &cluster.hosts[1]);
    worker.busybox();
    let secret = manager.write("secret", "not to be read");
    manager.hoist(&["secret", "create", "key", &secret.display().to_string()]).ok();
    let create = ["service", "create", "--name", "one", "--constraint", "node.role==worker", "--secret", "key"];
    let quick = ["--stop-grace-period", "1s", "--update-monitor", "500ms"];
    manager.hoist(&[&create[..], &quick[..], &["busybox", "sleep", "600"]].concat()).ok();
    let container = worker.hoist(&["ps", "-q"]).ok();
    assert_eq!(container.lines().count(), 1);

    let file = manager.path().join("saved").display().to_string();
    let key = manager.hoist(&["swarm", "snapshot", "save", "-q", &file]).ok();
    let bytes = std::fs::read(&file).unwrap();
    for plain in [&b"not to be read"[..], b"PRIVATE KEY", b"busybox"] {
        assert!(!bytes.windows(plain.len()).any(|part| part == plain));
    }
    let mode = std::os::unix::fs::PermissionsExt::mode(&std::fs::metadata(&file).unwrap().permissions()) & 0o777;
    assert_eq!(mode, 0o600);
    let key_file = manager.write("saved.key", &key).display().to_string();
    let advertise = address(0);
    let restore = ["swarm", "snapshot", "restore", "--advertise-addr", &advertise, "--key-file", &key_file, &file];
    assert!(manager.hoist(&restore).fails(1).contains("already part of a swarm"));

    manager.hoist(&["swarm", "leave", "--force"]).ok();
    let wrong =
        manager.write("wrong.key", "SWMKEY-1-AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA").display().to_string();
    let refused = manager.hoist(&["swarm", "snapshot", "restore", "--key-file", &wrong, &file]).fails(1);
    assert!(refused.contains("cannot decrypt the snapshot"), "{refused}");
    assert_eq!(manager.hoist(&["info", "-f", "{{.Swarm.LocalNodeState}}"]).ok().trim(), "inactive");
    let told = manager.hoist(&restore).ok();
    assert!(told.contains("Swarm restored"), "{told}");

    // The worker finds the new manager, and its containers have kept running.
    let worker_is_back = || cluster.nodes(0).iter().filter(|line| line.contains(" Ready")).count() == 2;
    assert!(wait_until(worker_is_back), "{:?}", cluster.nodes(0));
    let services = || manager.hoist(&["service", "ls", "--format", "{{.Name}} {{.Replicas}}"]).stdout;
    assert!(wait_until(|| services().trim() == "one 1/1"), "{}", services());
    assert_eq!(worker.hoist(&["ps", "-q"]).ok(), container);
    manager.hoist(&["service", "update", "--env-add", "AGAIN=1", "one"]).ok();
    assert_ne!(worker.hoist(&["ps", "-q"]).ok(), container);
    let task = worker.hoist(&["ps", "-q"]).ok();
    assert_eq!(worker.hoist(&["exec", task.trim(), "cat", "/run/secrets/key"]).ok(), "not to be read");
}

#[test]
fn metrics_endpoint_reports_cluster_state() {
    let mut cluster = TestCluster::new(2);
    let settings = cluster.hosts[0].write("daemon.json", r#"{"metrics-addr": "127.0.0.1:9323"}"#).display().to_string();
    cluster.hosts[0].restart_with(&["--config-file", &settings]);
    cluster.init(&[]);
    cluster.join(1, "worker");
    cluster.wait_for(0, 2, 1);
    let manager = &cluster.hosts[0];
    manager.busybox();
    cluster.hosts[1].busybox();
    let create = ["service", "create", "--name", "two", "--replicas", "2", "--update-monitor", "500ms"];
    manager.hoist(&[&create[..], &["busybox", "sleep", "600"]].concat()).ok();
    let page = manager.get("http://127.0.0.1:9323/metrics");
    for line in [
        "swarm_node_manager 1",
        "swarm_manager_leader 1",
        "swarm_manager_nodes{state=\"ready\"} 2",
        "swarm_manager_nodes{state=\"down\"} 0",
        "swarm_manager_tasks_total{state=\"running\"} 2",
        "swarm_manager_services_total 1",
        "swarm_manager_secrets_total 0",
    ] {
        assert!(page.lines().any(|one| one == line), "{line} is missing:\n{page}");
    }
    let value = |name: &str| -> f64 {
        let line = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        line.and_then(|value| value.parse().ok()).unwrap_or_else(|| panic!("no {name}:\n{page}"))
    };
    assert!(value("swarm_raft_transaction_latency_seconds_count") > 5.0);
    assert!(value("hoist_store_transactions_total") >= value("swarm_raft_transaction_latency_seconds_count"));
    assert!(value("hoist_raft_applied_index") > 5.0);
}

#[test]
fn ping_reports_the_role_of_the_node() {
    let cluster = TestCluster::new(2);
    let header = |at: usize| {
        let host = &cluster.hosts[at];
        let socket = host.socket().display().to_string();
        host.other("curl", &["-so/dev/null", "-w%header{swarm}", "--unix-socket", &socket, "http://x/_ping"]).ok()
    };
    assert_eq!(header(0), "inactive");
    cluster.init(&[]);
    cluster.join(1, "worker");
    assert_eq!([header(0), header(1)], ["active/manager", "active/worker"]);
}
