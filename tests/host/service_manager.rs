//! The daemon under a service manager, and access from another machine. Scripts stand in for systemd and ssh.

use std::{
    fs,
    os::unix::{
        fs::{MetadataExt, PermissionsExt},
        net::UnixDatagram,
    },
    path::Path,
    process::{Child, Command},
    time::Duration,
};

use crate::support::{HOIST, TestHost, run, wait_until};

/// Writes a script that commands find before the real program with that name; returns the PATH for it.
fn script(host: &TestHost, name: &str, text: &str) -> String {
    let path = host.write(&format!("bin/{name}"), &format!("#!/bin/sh\n{text}\n"));
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    format!("{}:{}", path.parent().unwrap().display(), std::env::var("PATH").unwrap())
}

/// Starts a daemon on the host's roots in the way that a unit does.
fn unit(host: &TestHost, path: &str) -> (Child, UnixDatagram) {
    let address = host.path().join("notify");
    let _ = fs::remove_file(&address);
    let notes = UnixDatagram::bind(&address).unwrap();
    notes.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let mut command = host.command(HOIST);
    command.args(["daemon", "--data-root"]).arg(host.data_root()).arg("--run-root").arg(host.run_root());
    let daemon = command.env("NOTIFY_SOCKET", &address).env("PATH", path).spawn().unwrap();
    (daemon, notes)
}

fn heard(notes: &UnixDatagram) -> String {
    let mut buffer = [0; 256];
    let length = notes.recv(&mut buffer).unwrap();
    String::from_utf8_lossy(&buffer[..length]).into_owned()
}

fn end(mut daemon: Child) {
    run(Command::new("kill").arg(daemon.id().to_string())).ok();
    assert!(daemon.wait().unwrap().success());
}

fn pid(host: &TestHost) -> String {
    fs::read_to_string(host.run_root().join("hoist.pid")).unwrap().trim().to_owned()
}

#[test]
fn auto_started_daemon_hands_over_to_the_systemd_unit() {
    let mut host = TestHost::new();
    host.busybox();
    let id = host.hoist(&["run", "-d", "busybox", "sleep", "600"]).ok();
    host.kill_daemon();
    let mut first = host.command(HOIST);
    first.args(["ps", "-q"]).env_remove("HOIST_HOST");
    first.env("HOIST_DATA_ROOT", host.data_root()).env("HOIST_RUN_ROOT", host.run_root());
    assert!(id.starts_with(run(&mut first).ok().trim()));
    let before = pid(&host);
    let (daemon, notes) = unit(&host, &std::env::var("PATH").unwrap());
    assert_eq!(heard(&notes), "READY=1");
    assert_ne!(pid(&host), before);
    assert!(!Path::new("/proc").join(before).join("fd/0").exists());
    assert_eq!(host.hoist(&["ps", "-q", "--no-trunc"]).ok(), id);
    run(Command::new("kill").args(["-HUP", &daemon.id().to_string()])).ok();
    assert!(heard(&notes).starts_with("RELOADING=1\nMONOTONIC_USEC="));
    assert_eq!(heard(&notes), "READY=1");
    end(daemon);
}

#[test]
fn when_the_machine_shuts_down_containers_stop_in_order() {
    let mut host = TestHost::new();
    host.busybox();
    host.kill_daemon();
    let (daemon, notes) = unit(&host, &script(&host, "systemctl", "echo stopping; exit 1"));
    assert_eq!(heard(&notes), "READY=1");
    let order = host.path().join("order");
    fs::create_dir(&order).unwrap();
    let mount = format!("{}:/order", order.display());
    for (service, signal, needs) in [("db", "USR1", ""), ("web", "TERM", "db:service_started:false")] {
        // The service that the other one needs stops slowly, so that a wrong order shows.
        let stop = format!("trap 'echo {service} >> /order/log; exit 0' {signal}; while :; do sleep 0.1; done");
        let labels = [("project", "shop"), ("service", service), ("depends_on", needs)];
        let labels = labels.map(|(key, value)| format!("--label=com.docker.compose.{key}={value}"));
        let mut args =
            vec!["run", "-d", "--name", service, "--restart", "always", "--stop-signal", signal, "-v", &mount];
        args.extend(labels.iter().map(String::as_str));
        args.extend(["busybox", "sh", "-c", &stop]);
        host.hoist(&args).ok();
    }
    // The traps are set once the loops are running.
    let pids =
        || host.hoist(&["top", "web"]).stdout.contains("sleep") && host.hoist(&["top", "db"]).stdout.contains("sleep");
    assert!(wait_until(pids));
    end(daemon);
    assert_eq!(fs::read_to_string(order.join("log")).unwrap(), "web\ndb\n");
    assert!(fs::read_dir(host.run_root().join("containers")).unwrap().next().is_none());
    // Both containers were running, so both start again.
    host.start_daemon();
    let names = || host.hoist(&["ps", "--format", "{{.Names}}"]).stdout;
    assert!(wait_until(|| names().lines().count() == 2), "{}", names());
}

#[test]
fn uninstall_stops_containers_and_service_tasks() {
    let mut host = TestHost::new();
    host.busybox();
    host.kill_daemon();
    let (daemon, notes) = unit(&host, &std::env::var("PATH").unwrap());
    assert_eq!(heard(&notes), "READY=1");
    host.hoist(&["run", "-d", "--stop-timeout", "0", "--restart", "always", "busybox", "sleep", "600"]).ok();
    host.hoist(&["swarm", "init", "--advertise-addr", "127.0.0.1"]).ok();
    host.hoist(&["service", "create", "--stop-grace-period", "0s", "busybox", "sleep", "600"]).ok();
    let running = || fs::read_dir(host.run_root().join("containers")).unwrap().count();
    assert_eq!(running(), 2);
    let request = host.run_root().join("stop-containers");
    fs::write(&request, "").unwrap();
    end(daemon);
    assert_eq!(running(), 0);
    assert!(!request.exists(), "the next daemon would stop containers too");
}

#[test]
fn old_kernel_is_refused_with_a_short_error() {
    let mut host = TestHost::new();
    host.kill_daemon();
    let mut command = host.command("setarch");
    command.args(["--uname-2.6", HOIST, "daemon", "--data-root"]).arg(host.data_root());
    let said = run(command.arg("--run-root").arg(host.run_root())).fails(1);
    assert!(said.contains("is too old: Hoist needs Linux 5.12 or later; install a newer kernel"), "{said}");
}

#[test]
fn activated_socket_is_accessible_to_the_group() {
    let mut host = TestHost::new();
    host.kill_daemon();
    let socket = host.path().join("handed.sock");
    // Opens the socket, and then becomes the daemon with the socket as descriptor 3.
    let program = "import os, socket, sys\n\
                   s = socket.socket(socket.AF_UNIX); s.bind(sys.argv[1]); s.listen(); os.dup2(s.fileno(), 3); os.set_inheritable(3, True)\n\
                   os.environ.update(LISTEN_FDS='1', LISTEN_PID=str(os.getpid()))\n\
                   os.execv(sys.argv[2], sys.argv[2:])";
    let mut command = host.command("python3");
    command.args(["-c", program]).arg(&socket).args([HOIST, "daemon", "--host", "fd://", "--group", "daemon"]);
    command.arg("--data-root").arg(host.data_root()).arg("--run-root").arg(host.run_root());
    let daemon = command.spawn().unwrap();
    let ping = || {
        let mut ping = host.command("curl");
        run(ping.args(["-sf", "--unix-socket"]).arg(&socket).arg("http://x/_ping")).code == 0
    };
    assert!(wait_until(ping));
    let groups = fs::read_to_string("/etc/group").unwrap();
    let group = groups.lines().find_map(|line| line.strip_prefix("daemon:x:")?.split(':').next()?.parse::<u32>().ok());
    assert_eq!(Some(fs::metadata(&socket).unwrap().gid()), group);
    end(daemon);
    assert!(socket.exists(), "it is the service manager's");
}

/// Returns a PATH whose ssh runs its command on this machine, with further variables, and notes it in `ssh.log`.
fn fake_ssh(host: &TestHost, variables: &str) -> String {
    let log = host.path().join("ssh.log");
    let far = host.path().join("far");
    fs::create_dir(&far).unwrap();
    for name in ["hoist", "docker"] {
        std::os::unix::fs::symlink(HOIST, far.join(name)).unwrap();
    }

    let there = format!("{variables} PATH={}:$PATH", far.display());
    let skip = "while [ \"$1\" != -- ]; do shift; done; shift 2";
    script(host, "ssh", &format!("echo \"$*\" >> {}\n{skip}\nexport {there}\nexec sh -c \"$*\"", log.display()))
}

#[test]
fn stream_that_reconnects_over_ssh_starts_no_daemon() {
    let mut host = TestHost::new();
    host.busybox();
    host.hoist(&["run", "-d", "--init", "--name", "web", "busybox", "sh", "-c", "echo ready; sleep 600"]).ok();

    let roots = format!("HOIST_DATA_ROOT={} HOIST_RUN_ROOT={}", host.data_root().display(), host.run_root().display());
    let mut follow = host.command("sh");
    follow.env("PATH", fake_ssh(&host, &roots)).env_remove("HOIST_HOST");
    follow.args(["-c", r#"exec timeout 120 "$0" -H ssh://node1 logs -f web >followed 2>said"#, HOIST]);
    let mut following = follow.spawn().unwrap();

    let dir = host.path().to_owned();
    let read = |name: &str| fs::read_to_string(dir.join(name)).unwrap_or_default();
    assert!(wait_until(|| read("followed") == "ready\n"));

    host.kill_daemon();
    let logins = read("ssh.log").lines().count();
    assert!(wait_until(|| read("ssh.log").lines().count() >= logins + 3));
    assert!(host.hoist(&["ps"]).fails(1).contains("cannot connect"));

    host.start_daemon();
    host.hoist(&["stop", "web"]).ok();
    assert!(following.wait().unwrap().success(), "{}", read("said"));
    assert_eq!(read("said"), "WARNING: the log of web was interrupted; reconnecting\n");
}

#[test]
fn a_daemon_is_reached_by_ssh() {
    let host = TestHost::new();
    host.busybox();
    let log = host.path().join("ssh.log");
    let path = fake_ssh(&host, &format!("HOIST_HOST={}", host.docker_host()));
    let from_afar = |args: &[&str]| {
        let mut command = host.command(HOIST);
        run(command.env("PATH", &path).env_remove("HOIST_HOST").args(args))
    };
    let host_name = "ssh://ann@node1:2222";
    assert_eq!(from_afar(&["-H", host_name, "run", "--rm", "busybox", "echo", "hello"]).ok(), "hello\n");
    let login = "-o ServerAliveInterval=15 -o ConnectTimeout=30 -T -l ann -p 2222 -- node1 sh -c ";
    assert!(fs::read_to_string(&log).unwrap().starts_with(login));
    from_afar(&["context", "create", "far", "--docker", "host=ssh://node1"]).ok();
    assert!(from_afar(&["-c", "far", "images"]).ok().contains("busybox"));
    host.write("ssh.log", "");
    from_afar(&["-c", "far", "inspect", "busybox", "bridge"]).ok();
    assert_eq!(fs::read_to_string(&log).unwrap().lines().count(), 1, "all requests of a command share one login");
    // The container sees the end of its input, with both clients and both variables.
    for (client, variable) in [(HOIST, "HOIST_HOST"), (HOIST, "DOCKER_HOST"), ("docker", "DOCKER_HOST")] {
        let mut command = host.command("sh");
        command.args(["-c", "echo piped | timeout 60 \"$0\" run --rm -i busybox cat", client]);
        command.env("PATH", &path).env_remove("HOIST_HOST").env(variable, host_name);
        assert_eq!(run(&mut command).ok(), "piped\n", "{client} with {variable}");
    }
    // A machine that cannot be reached.
    script(&host, "ssh", "echo 'ssh: Could not resolve hostname node1' >&2; exit 255");
    let said = from_afar(&["-H", host_name, "ps"]).fails(1);
    assert!(said.contains("Could not resolve") && said.contains("ssh://ann@node1:2222 did not answer"), "{said}");
}

#[test]
fn system_check_works_with_and_without_a_daemon() {
    let mut host = TestHost::new();
    let all = host.hoist(&["system", "check"]);
    for part in ["kernel", "cgroups", "firewall", "forwarding", "storage", "clock", "ports", "gpu", "engines", "daemon"]
    {
        assert!(all.stdout.lines().any(|line| line.split_whitespace().nth(1) == Some(part)), "{part}: {}", all.stdout);
    }
    assert!(all.stdout.lines().any(|line| line.split_whitespace().skip(1).eq(["daemon", "running"])), "{}", all.stdout);
    host.other("iptables-legacy", &["-P", "FORWARD", "DROP"]).ok();
    let dropping = host.hoist(&["system", "check"]);
    assert!(dropping.fails(1).is_empty());
    let lines = host.hoist(&["system", "check"]).stdout;
    assert!(lines.contains("to fix it: iptables-legacy -I FORWARD -i hst-+ -j ACCEPT"), "{lines}");
    let objects = host.hoist(&["system", "check", "--format", "json"]);
    let mut findings = objects.stdout.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
    let firewall = findings.find(|finding| finding["Part"] == "firewall").unwrap();
    assert_eq!((objects.code, firewall["State"].as_str()), (1, Some("problem")));
    assert!(firewall["Remedy"].as_str().unwrap().starts_with("iptables-legacy -I FORWARD"), "{firewall}");
    // A user who publishes a port is warned at once.
    host.busybox();
    let said = host.hoist(&["run", "--rm", "-p", "8080:80", "busybox", "true"]);
    assert!(said.code == 0 && said.stderr.contains("drops forwarded packets by default"), "{}", said.stderr);
    host.kill_daemon();
    assert!(host.hoist(&["system", "check"]).stdout.contains("not running"));
}
