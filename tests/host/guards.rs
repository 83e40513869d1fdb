//! Only root can access the daemon's files, and Hoist's own commands can free space on a disk that others have filled.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::Path,
    process::{Command, Stdio},
};

use crate::support::{TestHost, run, wait_until};

/// Returns what a user without groups can read, write or list below a directory.
fn seen_by_others(roots: &[&Path]) -> Vec<String> {
    let mut find = Command::new("setpriv");
    find.args(["--reuid", "65534", "--regid", "65534", "--clear-groups", "find"]).args(roots);
    // Names alone reveal nothing. Directories that cannot be entered are reported on standard error.
    find.args(["(", "-type", "d", "-o", "-type", "f", ")", "(", "-readable", "-o", "-writable", ")", "-print"]);
    run(&mut find).stdout.lines().map(str::to_owned).collect()
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o7777
}

#[test]
fn other_users_cannot_read_daemon_files() {
    let mut host = TestHost::new();
    // The test's own directory is not accessible to others, but the parents of a real root are.
    set_mode(host.path(), 0o755);
    host.busybox();
    host.write("context/Dockerfile", "FROM busybox\nRUN echo built > /f && chmod 4755 /bin/busybox\n");
    host.hoist(&["build", "-t", "app", "context"]).ok();
    host.hoist(&["swarm", "init", "--advertise-addr", "127.0.0.1"]).ok();
    let secret = host.write("secret", "hidden");
    host.hoist(&["secret", "create", "word", &secret.display().to_string()]).ok();
    let service = ["service", "create", "--name", "job", "--secret", "word", "--user", "65534", "app"];
    host.hoist(&[&service[..], &["sh", "-c", "cat /run/secrets/word; echo; sleep 600"]].concat()).ok();
    host.hoist(&[
        "run",
        "--name",
        "over",
        "-e",
        "PASSWORD=1",
        "-v",
        "data:/data",
        "app",
        "sh",
        "-c",
        "echo x > /data/f",
    ])
    .ok();
    // A user other than root in a container can still access the container's own files.
    let reads = "cat /etc/hosts /etc/resolv.conf /etc/hostname /data/f > /dev/null && echo fine && exec sleep 600";
    host.hoist(&["run", "-d", "--name", "runs", "-u", "65534", "-v", "data:/data", "app", "sh", "-c", reads]).ok();
    assert!(wait_until(|| host.hoist(&["logs", "runs"]).stdout == "fine\n"), "{:?}", host.hoist(&["logs", "runs"]));
    assert!(wait_until(|| host.hoist(&["service", "logs", "job"]).stdout.contains("hidden")));

    let (data, run_root) = (host.data_root(), host.run_root());
    let open = |host: &TestHost| {
        let mut seen = seen_by_others(&[&data, &run_root]);
        // The run root must be accessible because of the socket, and the daemon's process id is not secret.
        // `job-commands` only has a link to the queue's public socket.
        let public = [run_root.clone(), run_root.join("hoist.pid"), run_root.join("job-commands")];
        seen.retain(|path| public.iter().all(|public| public.as_os_str() != path.as_str()));
        assert!(host.hoist(&["ps"]).ok().contains("runs"));
        seen
    };
    assert_eq!(open(&host), [""; 0]);

    // A service that publishes a port will need the routing mesh's network, so it can only be removed by name.
    assert_eq!(host.hoist(&["network", "prune", "-f"]).ok(), "");
    host.hoist(&["network", "rm", "ingress"]).ok();
    let late = ["service", "create", "-d", "--name", "late", "-p", "8088:80", "busybox", "true"];
    let warned = host.hoist(&late);
    assert!(warned.stderr.contains("hoist network create -d overlay --ingress"), "{warned:?}");
    host.hoist(&["service", "rm", "late"]).ok();

    // Restore the permissions that an earlier version used.
    let id = host.hoist(&["inspect", "-f", "{{.Id}}", "runs"]).ok().trim().to_owned();
    let record = data.join("containers").join(&id).join("container.json");
    let log = data.join("containers").join(&id).join(format!("{id}-json.log"));
    host.kill_daemon();
    set_mode(&data, 0o711);
    for root in [&data, &run_root] {
        let dirs = fs::read_dir(root).unwrap().flatten().filter(|entry| entry.path().is_dir());
        dirs.for_each(|entry| set_mode(&entry.path(), 0o755));
    }
    [&record, &log].into_iter().for_each(|file| set_mode(file, 0o644));
    assert!(seen_by_others(&[&record]).len() == 1, "an open root is seen to be open");
    host.start_daemon();
    assert_eq!(open(&host), [""; 0]);
    assert_eq!((mode(&data), mode(&record), mode(&log)), (0o710, 0o600, 0o600));
    assert_eq!(host.hoist(&["exec", "runs", "cat", "/data/f"]).ok(), "x\n");
}

/// A host whose data root is on a small separate disk.
struct SmallDiskHost(TestHost);

impl SmallDiskHost {
    fn new() -> Self {
        Self::with_megabytes(48)
    }

    fn with_megabytes(size: u32) -> Self {
        let mut host = TestHost::new();
        host.kill_daemon();
        let _ = fs::remove_dir_all(host.data_root());
        fs::create_dir(host.data_root()).unwrap();
        let place = host.data_root().display().to_string();
        let options = format!("size={size}m,nr_inodes=6000");
        // The disk is unmounted together with everything else below the host's directory.
        run(Command::new("mount").args(["-t", "tmpfs", "-o", &options, "small", &place])).ok();
        host.start_daemon();
        host.busybox();
        Self(host)
    }

    /// Uses all remaining space, or all inodes.
    fn fill(&self, with: &str) {
        let dir = self.0.data_root().join("volumes/others/_data");
        let script = match with {
            "bytes" => "cat /dev/zero > bytes",
            _ => "mkdir -p names && i=0 && while : > names/$i; do i=$((i+1)); done",
        };
        let mut fill = Command::new("sh");
        fill.args(["-c", script]).current_dir(dir).stderr(Stdio::null());
        assert_ne!(run(&mut fill).code, 0, "it goes on until there is no room");
    }
}

#[test]
fn images_of_jobs_pass_through_a_disk_that_holds_few_of_them() {
    // What must stay takes 44 MB. If that left less than 30 % free, a collection could remove the newest image at any time.
    let SmallDiskHost(mut host) = SmallDiskHost::with_megabytes(80);
    let registry = host.registry();
    let config = host.write("daemon.json", r#"{"image-keep-free": "30%"}"#);
    host.restart_with(&["--config-file", config.to_str().unwrap()]);
    // Each takes about 9 MB, compressed and unpacked.
    for number in 0..15 {
        let image = format!("{registry}/app:{number}");
        let publish = format!(
            "head -c 3000000 /dev/urandom >noise; cp busybox.tar layer.tar; tar rf layer.tar noise
             skopeo copy -q --dest-tls-verify=false tarball:layer.tar docker://{image}"
        );
        host.other("sh", &["-ec", &publish]).ok();
        match number {
            0 => drop(host.hoist(&["pull", "-q", &image]).ok()),
            1 => drop(host.hoist(&["job", "submit", "--init", "--cpus=0.1", &image, "sleep", "1000"]).ok()),
            _ => assert_eq!(host.hoist(&["job", "run", "--cpus=0.1", &image, "echo", "done"]).ok(), "done\n"),
        }
    }
    let has = |number: u32| host.hoist(&["image", "inspect", &format!("{registry}/app:{number}")]).code == 0;
    assert_eq!([0, 1, 2, 14].map(has), [true, true, false, true], "pulled by a user, in use, oldest, newest");
    assert_eq!(host.hoist(&["job", "logs", "2"]).ok(), "done\n");
}

#[test]
fn full_disk_can_be_freed_with_hoist_commands() {
    let mut small = SmallDiskHost::new();
    let project = small
        .0
        .write("app/compose.yaml", "services:\n  web: {image: busybox, command: sleep 600, stop_grace_period: 0s}\n");
    for with in ["bytes", "names"] {
        let host = &small.0;
        host.hoist(&["volume", "create", "others"]).ok();
        host.hoist(&["up", "-d", "-f", &project.display().to_string()]).ok();
        for name in ["one", "two", "three", "four"] {
            host.hoist(&["run", "-d", "--name", name, "busybox", "sleep", "600"]).ok();
        }
        host.hoist(&["run", "--name", "ended", "busybox", "sh", "-c", "exit 7"]).fails(7);
        host.hoist(&["tag", "busybox", "copy"]).ok();
        small.fill(with);

        let host = &small.0;
        host.hoist(&["kill", "one"]).ok();
        host.hoist(&["stop", "-t", "0", "two"]).ok();
        host.hoist(&["rm", "-f", "three"]).ok();
        let state = |host: &TestHost, name: &str| {
            host.hoist(&["inspect", "-f", "{{.State.Status}} {{.State.ExitCode}}", name]).ok()
        };
        assert_eq!(state(host, "one"), "exited 137\n", "{with}");
        host.hoist(&["inspect", "three"]).fails(1);

        // A new daemon starts with the full disk, and has not lost any state.
        small.0.kill_daemon();
        small.0.start_daemon();
        let host = &small.0;
        assert_eq!(
            ["one", "two", "four", "ended"].map(|name| state(host, name)),
            ["exited 137\n", "exited 137\n", "running 0\n", "exited 7\n"],
            "{with}"
        );

        host.hoist(&["rmi", "copy"]).ok();
        host.hoist(&["down", "-f", &project.display().to_string()]).ok();
        host.hoist(&["rm", "-f", "one", "two", "four", "ended"]).ok();
        assert_eq!(host.hoist(&["ps", "-aq"]).ok(), "", "{with}");
        host.hoist(&["volume", "rm", "others"]).ok();
        assert!(
            wait_until(|| host.hoist(&["run", "--rm", "busybox", "true"]).code == 0),
            "there is room again: {with}"
        );
    }
    let host = &small.0;
    host.hoist(&["volume", "create", "others"]).ok();
    small.fill("bytes");
    let pruned = host.hoist(&["system", "prune", "-af", "--volumes"]).ok();
    assert!(pruned.contains("Total reclaimed space") && !pruned.contains("space: 0B"), "{pruned}");
    // A prune never removes the built-in image.
    assert!(host.hoist(&["images", "--format", "{{.Repository}}"]).ok().contains("hoist/hello"));
}
