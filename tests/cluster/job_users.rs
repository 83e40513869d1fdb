//! Several users and one queue: fair share, priorities, and unprivileged users.

use crate::support::{self, TestHost, cluster::TestCluster, processors, wait_until};

#[test]
fn three_users_share_one_queue_by_priority() {
    use std::{fs, os::unix::fs::PermissionsExt as _};

    let host = TestHost::new();
    host.busybox();
    // Other members of the socket's group may use the daemon.
    for dir in [host.path().to_owned(), host.run_root()] {
        fs::set_permissions(dir, fs::Permissions::from_mode(0o711)).unwrap();
    }
    std::os::unix::fs::chown(host.socket(), None, Some(0)).unwrap();
    let by = |user: &str, words: &[&str]| {
        let mut command = host.command("setpriv");
        command.args(["--reuid", user, "--regid", "root", "--clear-groups", "--", support::HOIST]).args(words);
        support::run(&mut command)
    };
    let rules = host.write("rules.yaml", "partitions:\n  - {name: all, preempt: true}\n");
    host.hoist(&["queue", "rules", &rules.display().to_string()]).ok();
    let go = host.path().join("go");
    fs::create_dir(&go).unwrap();
    let mount = format!("{}:/go", go.display());
    let all = processors();
    let train = "until [ -e /go/now ]; do sleep 0.1; done; echo trained $HOIST_ARRAY_INDEX of $HOIST_JOB_USER";
    let submit = |user: &str, array: &str, priority: &str| {
        let flags = ["job", "submit", "--name", user, "--array", array, "--priority", priority, "--cpus", &all];
        let command = ["--grace", "0s", "-v", &mount, "busybox", "sh", "-c", train];
        by(user, &[&flags[..], &command[..]].concat()).ok()
    };
    let is = |job: &str, wanted: &str| {
        assert!(wait_until(|| host.job_state(job) == wanted), "{job}: {}", host.job_state(job))
    };

    // Twenty jobs: those with a higher priority preempt those with a lower one.
    assert_eq!(submit("daemon", "1-8", "0"), "1\n");
    is("1_1", "running");
    assert_eq!(submit("bin", "1-8", "5"), "2\n");
    is("2_1", "running");
    is("1_1", "pending");
    assert_eq!(submit("sys", "1-4", "10"), "3\n");
    is("3_1", "running");
    is("2_1", "pending");

    // The queue is sorted by priority, and shows what each job waits for.
    let queue = host.hoist(&["queue", "--format", "{{.Job}} {{.User}} {{.Priority}} {{.Reason}}"]).ok();
    let owners: Vec<&str> = queue.lines().map(|line| line.split(' ').nth(1).unwrap()).collect();
    assert_eq!(owners, [vec!["sys"; 3], vec!["bin"; 8], vec!["daemon"; 8]].concat(), "{queue}");
    assert!(queue.lines().all(|line| line.contains("waiting for") || line.contains("behind")), "{queue}");

    // Users can change only their own jobs.
    let told = by("daemon", &["job", "cancel", "2"]).fails(1);
    assert!(told.contains("belongs to user bin"), "{told}");
    assert_eq!(by("bin", &["job", "cancel", "2_8"]).ok(), "2_8\n");
    assert_eq!(by("sys", &["job", "hold", "3_4"]).ok(), "3_4\n");
    // The owner can change a waiting job, within the rules.
    let rules = host.write("rules.yaml", "max_priority: 10\npartitions:\n  - {name: all, preempt: true}\n");
    host.hoist(&["queue", "rules", &rules.display().to_string()]).ok();
    let told = by("bin", &["job", "update", "--priority", "11", "2_7"]).fails(1);
    assert!(told.contains("the maximum for others is 10"), "{told}");
    assert_eq!(by("bin", &["job", "update", "--priority", "4", "--time", "1:00:00", "2_7"]).ok(), "2_7\n");
    let mine = by("bin", &["job", "ls", "--me", "--format", "{{.Job}} {{.Priority}}"]).ok();
    assert!(mine.contains("2_7 4\n") && mine.lines().count() == 7, "{mine}");
    assert_eq!(by("daemon", &["job", "cancel", "--user", "bin", "--state", "pending"]).code, 1);

    fs::write(go.join("now"), "").unwrap();
    assert_eq!(by("daemon", &["job", "wait", "1"]).code, 0);
    assert_eq!(host.job_state("3_4"), "held");
    by("sys", &["job", "release", "3_4"]).ok();
    let ended = by("sys", &["job", "wait", "2", "3"]);
    assert_eq!(ended.stdout.matches("completed (0)").count(), 11, "{}", ended.stdout);
    assert!(ended.stdout.contains("2_8 cancelled"), "{}", ended.stdout);
    // The preempted job was started twice, but has written its line only once.
    assert_eq!(host.hoist(&["job", "show", "1_1", "--format", "{{.Attempts}}"]).ok(), "2\n");
    assert_eq!(host.hoist(&["job", "logs", "1_1"]).ok(), "trained 1 of daemon\n");
    // The accounts contain each job once, however often it was started.
    let used = host.hoist(&["usage", "--format", "{{.Account}} {{.Jobs}}"]).ok();
    let mut used: Vec<&str> = used.lines().collect();
    used.sort_unstable();
    assert_eq!(used, ["bin 7", "daemon 8", "sys 4"]);
}

/// Runs a command as a user who has no rights on the host's files and no entry in /etc/passwd.
fn as_user(host: &TestHost, user: &str, args: &[&str]) -> support::CommandOutput {
    let mut command = host.command("setpriv");
    command.args(["--reuid", user, "--regid", user, "--clear-groups", support::HOIST]).args(args);
    support::run(&mut command)
}

#[test]
fn unprivileged_users_run_jobs_as_themselves() {
    use std::{
        fs,
        os::unix::fs::{MetadataExt, PermissionsExt, chown},
    };
    const ANN_UID: &str = "61001";
    const BOB_UID: &str = "61002";
    let mut cluster = TestCluster::new(0);
    cluster.add().busybox();
    cluster.add();
    cluster.init(&[]);
    cluster.join(1, "worker");
    cluster.wait_for(0, 2, 1);
    let (manager, worker) = (&cluster.hosts[0], &cluster.hosts[1]);
    for host in [manager, worker] {
        fs::set_permissions(host.path(), fs::Permissions::from_mode(0o755)).unwrap();
    }
    let told = as_user(manager, ANN_UID, &["ps"]).fails(1);
    assert!(told.contains("ermission denied"), "{told}");
    let told = as_user(manager, ANN_UID, &["job", "run", "busybox", "id"]).fails(125);
    assert!(told.contains("unprivileged: true in hoist queue rules"), "{told}");
    let rules = manager.write("rules.yaml", "unprivileged: true\nworkers: true\n").display().to_string();
    manager.hoist(&["queue", "rules", &rules]).ok();

    // In the image, the user's id belongs to root, and there is a link to a directory that only root may write to.
    let dockerfile = "FROM busybox\nRUN echo '61001:x:0:0:r:/:/bin/sh' >/etc/passwd && ln -s /mine /link\n";
    let context = manager.write("trap/Dockerfile", dockerfile).parent().unwrap().display().to_string();
    manager.hoist(&["build", "-q", "-t", "trap", &context]).ok();
    let (own, closed) = (manager.path().join("own"), manager.path().join("closed"));
    fs::create_dir_all(closed.join("open")).unwrap();
    fs::set_permissions(&closed, fs::Permissions::from_mode(0o700)).unwrap();
    fs::create_dir(&own).unwrap();
    chown(&own, Some(61_001), Some(61_001)).unwrap();
    let here = ["--constraint", "node.role==manager"];
    let with = |mount: &str, command: &str| {
        as_user(manager, ANN_UID, &[&["job", "run"], &here[..], &["-v", mount, "trap", "sh", "-c", command]].concat())
    };
    let tries = "id -u; id -g; grep -E 'CapBnd|NoNewPrivs' /proc/self/status; echo x >/mine/file";
    let done = with(&format!("{}:/mine", own.display()), tries);
    assert_eq!(done.ok(), "61001\n61001\nCapBnd:\t0000000000000000\nNoNewPrivs:\t1\n");
    let file = fs::metadata(own.join("file")).unwrap();
    assert_eq!((file.uid(), file.gid()), (61_001, 61_001));
    for (mount, why) in [
        (format!("{}:/x", closed.join("open").display()), "user 61001 cannot mount"),
        (format!("{}:/x", manager.path().join("new").display()), "user 61001 cannot mount"),
        (format!("{}:/link", own.display()), "contains a symbolic link"),
        (format!("{}:/proc/x", own.display()), "a file system of the kernel"),
    ] {
        let done = with(&mount, "echo started");
        assert!(done.code != 0 && done.stderr.contains(why), "{mount}: {}{}", done.stdout, done.stderr);
    }
    // System directories can be read but not written to, whatever their permissions are.
    let done =
        with("/etc:/host", "grep -c '^root:' /host/passwd; grep -o ' /host [a-z0-9]* ro' /proc/mounts | head -n1");
    assert!(done.stdout.starts_with("1\n /host ") && done.stdout.ends_with(" ro\n"), "{}{}", done.stdout, done.stderr);
    for asks in [&["--privileged"][..], &["-u", "0"], &["-v", "db:/x"], &["--cap-add", "SYS_ADMIN"], &["--for", "root"]]
    {
        let done = as_user(manager, ANN_UID, &[&["job", "submit"], asks, &["busybox", "true"]].concat());
        assert!(done.code != 0 && done.stderr.contains("needs root"), "{asks:?}: {}{}", done.stdout, done.stderr);
    }

    // Users only see and change their own jobs, from any node; the admin sees everything.
    let submitted =
        as_user(worker, BOB_UID, &["job", "submit", "--grace", "0s", "--name", "long", "busybox", "sleep", "600"]);
    let of_bob = submitted.ok().trim().to_owned();
    assert!(wait_until(|| as_user(worker, BOB_UID, &["job", "exec", &of_bob, "id", "-u"]).stdout == "61002\n"));
    let users = |done: support::CommandOutput| {
        let mut users: Vec<String> = done.ok().lines().map(str::to_owned).collect();
        users.sort_unstable();
        users.dedup();
        users
    };
    let list = ["job", "ls", "-a", "--format", "{{.User}}"];
    assert_eq!(users(as_user(manager, ANN_UID, &list)), [ANN_UID]);
    assert_eq!(users(as_user(worker, BOB_UID, &list)), [BOB_UID]);
    assert_eq!(users(manager.hoist(&list)), [ANN_UID, BOB_UID]);
    for command in ["show", "logs", "cancel", "exec"] {
        let words = [&["job", command, of_bob.as_str()][..], if command == "exec" { &["id"] } else { &[] }].concat();
        let told = as_user(manager, ANN_UID, &words);
        assert!(told.code != 0 && told.stderr.contains("no such job"), "{command}: {}{}", told.stdout, told.stderr);
    }
    let container = manager.hoist(&["job", "show", &of_bob, "--format", "{{.State}}"]).ok();
    assert_eq!(container, "running\n");
    // Requests that are not about the queue are refused, even for users who know the socket.
    let socket = manager.run_root().join("jobs.sock").display().to_string();
    let asks = ["--clear-groups", "curl", "-s", "--unix-socket", &socket, "http://x/containers/json"];
    let answer =
        support::run(manager.command("setpriv").args(["--reuid", ANN_UID, "--regid", ANN_UID]).args(asks)).ok();
    assert!(answer.contains("this needs root"), "{answer}");
    as_user(worker, BOB_UID, &["job", "cancel", &of_bob]).ok();
    assert!(wait_until(|| manager.job_state(&of_bob) == "cancelled"));
}
