//! Rootless containers, networks and builds, with users that exist only in these tests.

mod batch;
mod corpus;

use std::{
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt, chown},
    path::Path,
    process::Command,
};

use nix::sched::{CloneFlags, unshare};

use crate::support::{
    self, HOIST, TestHost, run,
    user::{TestUser, machine, processes},
    wait_until,
};

#[test]
fn routes_are_served_at_ports_that_the_user_may_open() {
    let user = TestUser::plain(64130);
    let settings = r#"{
        "routes": {"http-port": 8080, "https-port": 8443},
        "dashboard": {"address": "127.0.0.1:8002", "route": "board.localhost"}
    }"#;
    user.write(".config/hoist/daemon.json", settings);
    run(Command::new("kill").arg(user.daemon())).ok();
    assert!(wait_until(|| user.daemon().is_empty()));
    user.write("compose.yaml", "services: {web: {image: hoist/hello, command: serve, x-hoist-route: shop.localhost}}");
    let up = user.hoist(&["up", "-d"]);
    assert!(up.code == 0 && up.stderr.contains("https://shop.localhost:8443/"), "{up:?}");
    assert!(run(user.command("curl").args(["-sSk", "https://shop.localhost:8443/"])).ok().contains("Hello"));

    let on_host = "image: busybox, init: true, command: httpd -f -p 8001 -h /etc, network_mode: host";
    user.write("compose.yaml", &format!("services: {{near: {{{on_host}, x-hoist-route: 'near.localhost:8001'}}}}"));
    user.hoist(&["up", "-d", "--wait"]).ok();
    for (url, text) in
        [("https://near.localhost:8443/hosts", "localhost"), ("https://board.localhost:8443/enter", "Password")]
    {
        assert!(wait_until(|| run(user.command("curl").args(["-sSkL", url])).stdout.contains(text)), "{url}");
    }
}

#[test]
fn jobs_have_own_cpus_and_limited_scratch_space_without_a_cgroup() {
    let user = TestUser::plain(64187);
    let script = "trap exit TERM; nproc; exec 3>/tmp/big; rm /tmp/big; head -c 3000000 /dev/zero >&3; sleep 60 & wait";

    let ended = user.hoist(&["job", "run", "--scratch", "1m", "busybox", "sh", "-c", script]);
    assert!(ended.stdout == "1\n" && ended.stderr.contains("exceeded its scratch space"), "{ended:?}");
}

#[test]
fn a_test_user_does_not_find_the_daemon_of_the_machine_that_runs_the_tests() {
    // A mount namespace belongs to the thread that makes it, and to the processes that this thread starts.
    let with_stopped_daemon = std::thread::spawn(|| {
        unshare(CloneFlags::CLONE_NEWNS).unwrap();
        let script = "mount --make-rprivate /; mount -t tmpfs run /run; mkdir /run/hoist; touch /run/hoist/daemon.lock";
        run(Command::new("sh").args(["-ec", script])).ok();

        TestUser::plain(64188).hoist(&["job", "run", "busybox", "echo", "own queue"])
    });

    assert_eq!(with_stopped_daemon.join().unwrap().ok(), "own queue\n");
}

#[test]
fn cp_reaches_the_mounts_of_a_stopped_container() {
    for user in [TestUser::plain(64171), TestUser::new(64172, "tester:3200000:65536\n")] {
        user.write("in", "in");
        chown(user.home().join("in"), Some(user.id), Some(user.id)).unwrap();
        let script = "cp /top/v/in /top/v/out; rm /etc/group";
        user.hoist(&["create", "--name", "box", "-v", "vol:/top/v", "busybox", "sh", "-c", script]).ok();
        user.hoist(&["cp", "in", "box:/top/v/"]).ok();
        user.hoist(&["start", "-a", "box"]).ok();
        user.hoist(&["cp", "box:/top", "top"]).ok();
        assert_eq!(fs::read_to_string(user.home().join("top/v/out")).unwrap(), "in");
        assert!(user.hoist(&["cp", "box:/etc/group", "group"]).fails(1).contains("/etc/group"));
    }
}

#[test]
fn single_id_mapping_runs_containers_and_user_owns_all_files() {
    let user = TestUser::plain(64101);
    assert_eq!(user.hoist(&["run", "--rm", "busybox", "id", "-u"]).ok(), "0\n");
    let info = user.hoist(&["info"]).ok();
    assert!(info.contains("User IDs: one id: /etc/subuid has no line for tester"), "{info}");
    assert!(info.contains("rootless"), "{info}");

    let home = user.home().display().to_string();
    user.hoist(&["run", "--rm", "-v", &format!("{home}:/w"), "busybox", "touch", "/w/made"]).ok();
    assert_eq!(fs::metadata(user.home().join("made")).unwrap().uid(), user.id);

    // Programs that change owners or drop their rights keep working, and an image's user has its own user id.
    let drops = "touch /f && chown 33:33 /f && mknod /null c 1 3 && su nobody -s /bin/sh -c true && id -u";
    assert_eq!(user.hoist(&["run", "--rm", "busybox", "sh", "-c", drops]).ok(), "0\n");
    let own = "id -u; id -g; touch /tmp/x && stat -c %u /tmp/x";
    assert_eq!(user.hoist(&["run", "--rm", "--user", "999:998", "busybox", "sh", "-c", own]).ok(), "999\n998\n999\n");

    user.hoist(&["run", "-d", "--name", "box", "-v", "data:/data", "busybox", "sh", "-c", "echo hello; sleep 600"])
        .ok();
    for code in [0, 1, 42] {
        assert_eq!(user.hoist(&["exec", "box", "sh", "-c", &format!("exit {code}")]).code, code);
    }
    assert_eq!(user.hoist(&["exec", "box", "no-such-command"]).code, 127);
    assert_eq!(user.hoist(&["exec", "-u", "7", "box", "id", "-u"]).ok(), "7\n");
    assert!(user.hoist(&["top", "box"]).ok().contains("sleep 600"));
    let limits = ["--memory", "64m", "--cpus", "0.5", "--pids-limit", "9"];
    let limited = user.hoist(&[&["run", "--rm"], &limits[..], &["busybox", "true"]].concat());
    let wanted = "the memory limit is ignored: an ordinary user needs a cgroup";
    assert!(limited.code == 0 && limited.stderr.contains(wanted), "{limited:?}");

    let limited = user.hoist(&["run", "--rm", "--ulimit", "nofile=9999999", "busybox", "true"]);
    assert!(limited.stderr.contains("set ulimit nofile to 9999999:9999999, which is above"), "{limited:?}");
    let of_host = "touch /t/x && grep -q hoist-superviso[r] /proc/[0-9]*/cmdline";
    let shared = ["--tmpfs", "/t:uid=1000,gid=7", "--pid", "host", "--ipc", "host"];
    user.hoist(&[&["run", "--rm"], &shared[..], &["busybox", "sh", "-c", of_host]].concat()).ok();

    // A batch job has its own daemon, which has the job's devices and limits and ends with it.
    let scratch = user.root.path().join("run").display().to_string();
    let in_job = |args: &[&str]| {
        let mut command = user.command("env");
        run(command.args(["SLURM_JOB_ID=7", &format!("TMPDIR={scratch}")]).arg(&user.program).args(args))
    };
    let info = in_job(&["info"]).ok();
    assert!(info.contains(&format!("Data Root: {scratch}/hoist-{}-7\n", user.id)), "{info}");
    // The script's containers end with it, even if the batch system leaves them alone.
    let script = "\"$0\" run -d --name left hoist/hello serve && \"$0\" ps --format '{{.Names}}'";
    let mut command = user.command("env");
    command.args(["SLURM_JOB_ID=8", &format!("TMPDIR={scratch}"), "sh", "-c", script]).arg(&user.program);
    assert_eq!(run(&mut command).ok().lines().last(), Some("left"));
    let is_serving =
        |pid: &String| fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line.ends_with(b"serve\0"));
    assert!(wait_until(|| !processes(user.id).iter().any(is_serving)), "a container has outlived its job");
    assert!(wait_until(|| !user.root.path().join("run/hoist-8/hoist.pid").exists()));

    // Containers survive the daemon, and no line of their logs is lost.
    let lines = "for i in $(seq 300); do seq $((i * 100 - 99)) $((i * 100)); sleep 0.01; done";
    user.hoist(&["run", "-d", "--name", "lines", "busybox", "sh", "-c", lines]).ok();
    assert!(wait_until(|| !user.hoist(&["logs", "-n", "1", "lines"]).stdout.is_empty()));
    let before = user.daemon();
    run(Command::new("kill").args(["-9", &before])).ok();
    assert!(wait_until(|| !Path::new("/proc").join(&before).exists()));
    assert_eq!(user.hoist(&["logs", "box"]).ok(), "hello\n");
    assert_ne!(user.daemon(), before);
    assert_eq!(user.hoist(&["exec", "box", "hostname"]).ok().trim().len(), 12);
    assert_eq!(user.hoist(&["wait", "lines"]).ok(), "0\n");
    let logged = user.hoist(&["logs", "lines"]).ok();
    assert!(logged.lines().map(str::parse).eq((1..=30_000).map(Ok)), "{} lines", logged.lines().count());

    user.hoist(&["rm", "-f", "box", "lines"]).ok();
    user.hoist(&["system", "prune", "-af", "--volumes"]).ok();
    run(Command::new("kill").arg(user.daemon())).ok();
    assert!(wait_until(|| user.daemon().is_empty()));
    run(user.command("rm").arg("-rf").arg(user.data_root())).ok();
    assert!(!user.data_root().exists());
}

#[test]
fn networks_resolve_names_and_published_ports_preserve_client_address() {
    let user = TestUser::plain(64102);
    // Another machine, whose address the server must see.
    let mut other = machine(user.root.path(), "true");
    let (near, far) = (user.machine.id(), other.id());
    let wire = format!(
        "ip link add wire type veth peer name far netns {far}; ip addr add 198.51.100.1/24 dev wire; ip link set wire up
        nsenter -t {far} --net sh -ec 'ip addr add 198.51.100.7/24 dev far; ip link set far up'"
    );
    run(Command::new("nsenter").args(["-t", &near.to_string(), "--net", "sh", "-ec", &wire])).ok();
    let there = |script: &str| {
        let mut command = Command::new("nsenter");
        command.args(["-t", &far.to_string(), "--net", "busybox", "sh", "-c", script]);
        command
    };

    user.hoist(&["network", "create", "n"]).ok();
    user.hoist(&["run", "-d", "--name", "web", "--network", "n", "-p", "8080:80", "hoist/hello", "serve"]).ok();
    let ask = |target: &str| {
        format!(
            "for i in $(seq 50); do printf 'GET / HTTP/1.0\\r\\n\\r\\n' | nc {target} && exit; sleep 0.1; done; exit 1"
        )
    };
    let page = user.hoist(&["run", "--rm", "--network", "n", "busybox", "sh", "-c", &ask("web 80")]).ok();
    assert!(page.contains("Hello"), "{page}");
    let page = run(&mut there(&ask("198.51.100.1 8080"))).ok();
    assert!(page.lines().any(|line| line.starts_with("client:") && line.contains(" 198.51.100.7:")), "{page}");

    // Containers can open outgoing connections.
    let mut server = there("echo outside | nc -l -p 90").spawn().unwrap();
    let ask = "for i in $(seq 50); do nc 198.51.100.7 90 </dev/null && exit; sleep 0.1; done; exit 1";
    assert_eq!(user.hoist(&["run", "--rm", "busybox", "sh", "-c", ask]).ok(), "outside\n");

    let low = user.hoist(&["run", "--rm", "-p", "80:80", "busybox", "true"]);
    assert!(low.stderr.contains("sysctl -w net.ipv4.ip_unprivileged_port_start=80"), "{low:?}");
    let cluster = user.hoist(&["swarm", "init"]);
    assert!(cluster.code != 0 && cluster.stderr.contains("needs root"), "{cluster:?}");
    for child in [&mut server, &mut other] {
        let _ = child.kill();
        let _ = child.wait();
    }
}

#[test]
fn images_are_built_and_projects_come_up() {
    let user = TestUser::plain(64103);
    user.write(
        "made/Dockerfile",
        "FROM busybox\nRUN echo 'ann:x:1000:1000::/home/ann:/bin/sh' >>/etc/passwd && mkdir /home/ann && chown ann /home/ann\n\
         COPY --chown=33:34 Dockerfile /srv/copied\nUSER ann\nRUN test \"$(id -u)\" = 1000 && touch /home/ann/own\n",
    );
    user.hoist(&["build", "-t", "made", "made"]).ok();
    assert_eq!(user.hoist(&["run", "--rm", "made", "id", "-un"]).ok(), "ann\n");
    // The archive contains the owner that the image gives to the file, although the file on disk belongs to the user.
    user.hoist(&["save", "-o", "made.tar", "made"]).ok();
    let unpack = "mkdir t && tar -xf made.tar -C t && for blob in $(find t -type f); do tar -tvf $blob 2>/dev/null || true; done";
    let listed = run(user.command("sh").args(["-c", unpack])).ok();
    let copied = listed.lines().find(|line| line.ends_with("srv/copied")).expect("the copied file is in a layer");
    assert!(copied.contains(" 33/34 ") || copied.contains("www-data/"), "{copied}");

    // An entrypoint that starts itself again as a user is that user from the beginning: nobody can become another one.
    // The context is the home directory, without the data root in it.
    user.write(
        "entry.sh",
        "#!/bin/sh\nif [ \"$(id -u)\" = 0 ] && [ \"$1\" != sh ]; then\n  exec gosu app \"$0\" \"$@\"\nfi\nexec \"$@\"\n",
    );
    user.write(
        "Dockerfile",
        "FROM busybox\nRUN echo 'app:x:999:999::/srv:/bin/sh' >>/etc/passwd\nCOPY --chmod=755 . /srv/\n\
         RUN test -e /srv/.local && test ! -e /srv/.local/share/hoist\nENTRYPOINT [\"/srv/entry.sh\"]\nCMD [\"id\", \"-un\"]\n",
    );
    user.hoist(&["build", "-t", "entry", "."]).ok();
    assert_eq!(user.hoist(&["run", "--rm", "entry"]).ok(), "app\n");
    assert_eq!(user.hoist(&["run", "--rm", "entry", "sh", "-c", "id -u"]).ok(), "0\n");

    user.write(
        "compose.yaml",
        "services:\n  web:\n    image: hoist/hello\n    command: [serve, --peer, store]\n    ports: ['8080:80']\n    \
         depends_on: {store: {condition: service_healthy}}\n  store:\n    image: hoist/hello\n    \
         command: [serve, --visits, /data/visits]\n    volumes: ['visits:/data']\n    healthcheck: {test: [CMD, /hello, \
         check], start_period: 5s, start_interval: 100ms}\nvolumes: {visits: {}}\n",
    );
    user.hoist(&["up", "-d", "--wait"]).ok();
    let page = run(user.command("curl").args(["-sS", "--max-time", "10", "http://127.0.0.1:8080/"])).ok();
    assert!(page.contains("store"), "{page}");
    user.hoist(&["down", "-v"]).ok();
    user.hoist(&["system", "prune", "-af"]).ok();
    let left = user.hoist(&["system", "df", "--format", "{{.Type}}: {{.TotalCount}}"]).ok();
    assert!(left.contains("Build Cache: 0\n"), "{left}");
}

#[test]
fn subordinate_ids_are_used_when_available() {
    let user = TestUser::new(64104, "tester:3000000:65536\n");
    let info = user.hoist(&["info"]).ok();
    assert!(info.contains("User IDs: subordinate ids"), "{info}");
    let script = "touch /w/f && chown 33 /w/f && stat -c %u /w/f && su nobody -s /bin/sh -c 'id -u'";
    let home = format!("{}:/w", user.home().display());
    assert_eq!(user.hoist(&["run", "--rm", "-v", &home, "busybox", "sh", "-c", script]).ok(), "33\n65534\n");
    assert_eq!(fs::metadata(user.home().join("f")).unwrap().uid(), 3_000_032);

    // Directories that a container gave to others can be removed, and the data root too.
    let given = "mkdir /w/d /v/d && touch /w/d/f /v/d/f && chown -R 33:33 /w/d /v/d && chmod 700 /w/d /v/d";
    user.hoist(&["run", "--rm", "-v", &home, "-v", "named:/v", "busybox", "sh", "-c", given]).ok();
    run(user.command("rm").args(["-r", "d"])).fails(1);
    assert_eq!(
        user.hoist(&["unshare", "sh", "-c", "pwd; rm -r d; exit 7"]).stdout,
        format!("{}\n", user.home().display())
    );
    assert!(!user.home().join("d").exists());
    assert_eq!(user.hoist(&["unshare", "none"]).code, 127);
    user.hoist(&["volume", "rm", "named"]).ok();
    user.hoist(&["system", "prune", "-af", "--volumes"]).ok();
    run(Command::new("kill").arg(user.daemon())).ok();
    assert!(wait_until(|| user.daemon().is_empty()));
    run(user.command("rm").arg("-rf").arg(user.data_root())).ok();
}

#[test]
fn containers_can_keep_the_users_id_and_groups() {
    for (id, subordinate) in [(64120, "tester:3100000:65536\n"), (64121, "")] {
        let data = "mkdir -m 750 data; echo cats >data/set; chgrp 64122 data";
        let user = TestUser::on(id, subordinate, data);
        // The daemon must be started by a login that is in the group.
        run(std::process::Command::new("kill").arg(user.daemon())).ok();
        assert!(wait_until(|| user.daemon().is_empty()));
        let hoist = |line: &str| {
            let mut command = user.command_in_groups("64122", "sh");
            run(command.args(["-ec", &format!("ulimit -l 64; ../hoist {line}")]))
        };
        let data = format!("-v {}/data:/data", user.root.path().display());
        assert_eq!(hoist(&format!("run --rm --group-add keep-groups {data} busybox cat /data/set")).ok(), "cats\n");
        hoist(&format!("run -d --name me --as-me {data} busybox sh -c 'id -u >made; sleep 600'")).ok();
        assert_eq!(hoist("exec me sh -c 'id -u; cat /data/set'").ok(), format!("{id}\ncats\n"));
        assert_eq!(hoist("exec -u 0 me id -u").ok(), "0\n");
        let made = user.home().join("made");
        assert!(wait_until(
            || crate::support::observed(fs::read_to_string(&made)).is_ok_and(|text| text == format!("{id}\n"))
        ));
        assert_eq!(fs::metadata(made).unwrap().uid(), id);
        assert_eq!(hoist("run --rm --ulimit memlock=-1 busybox sh -c 'ulimit -l'").ok(), "64\n");
    }
}

#[test]
fn delegated_cgroup_limits_containers() {
    let user = TestUser::plain(64109);
    let pure = Path::new("/sys/fs/cgroup/cgroup.controllers").exists();
    let root = Path::new(if pure { "/sys/fs/cgroup" } else { "/sys/fs/cgroup/unified" });
    if pure {
        // A service manager may have enabled the controllers already.
        let _ = fs::write(root.join("cgroup.subtree_control"), "+memory +pids");
    }
    let given = root.join(format!("hoist-test-{}", std::process::id()));
    fs::create_dir(&given).unwrap();
    for name in ["", "cgroup.procs", "cgroup.subtree_control", "cgroup.threads"] {
        chown(given.join(name), Some(user.id), Some(user.id)).unwrap();
    }
    let read = |name: &str| fs::read_to_string(given.join(name)).unwrap();
    let inside = |args: &[&str]| {
        let hoist = user.command(&user.program);
        let mut command = Command::new("sh");
        // The daemon moves existing processes into a child cgroup, which the kernel requires before containers can be
        // limited.
        let outside = given.join("hoist-outside");
        let current = if outside.exists() { &outside } else { &given };
        command.args(["-c", "echo $$ >\"$0/cgroup.procs\" && exec \"$@\""]).arg(current);
        run(command.arg(hoist.get_program()).args(hoist.get_args()).args(args))
    };
    // The second daemon finds the cgroups of the first.
    for _ in 0..2 {
        run(Command::new("kill").arg(user.daemon())).ok();
        assert!(wait_until(|| user.daemon().is_empty()));
        // Read first, because another test's daemon may pass more controllers down meanwhile.
        let available = read("cgroup.controllers");
        inside(&["run", "--rm", "busybox", "true"]).ok();
        let enabled = read("cgroup.subtree_control");
        for controller in available.split_whitespace() {
            assert!(enabled.split_whitespace().any(|name| name == controller), "{controller} is not in {enabled:?}");
        }
        assert!(!given.join("hoist-outside/hoist-outside").exists());
        let limited = inside(&["run", "--rm", "--memory", "64m", "busybox", "cat", "/sys/fs/cgroup/memory.max"]);
        if read("cgroup.controllers").contains("memory") {
            assert_eq!(limited.ok(), "67108864\n");
        } else {
            assert!(limited.stderr.contains("needs a cgroup with the memory controller"), "{limited:?}");
        }
    }
    drop(user);
    let remove =
        || run(Command::new("find").arg(&given).args(["-depth", "-type", "d", "-exec", "rmdir", "{}", ";"])).code == 0;
    assert!(wait_until(|| remove() && !given.exists()));
}

#[test]
fn package_managers_work_with_one_id() {
    let user = TestUser::plain(64106);
    let dir = user.home().join("build");
    fs::create_dir(&dir).unwrap();
    // Debian's own programs with their libraries, and a package whose files belong to another user.
    let script = r#"
        for program in /usr/bin/dpkg /usr/bin/dpkg-deb /usr/bin/dpkg-split /usr/bin/dpkg-query /usr/bin/tar /usr/bin/find \
            /usr/bin/setpriv /usr/sbin/useradd /usr/sbin/start-stop-daemon /usr/sbin/ldconfig; do
            file=$(command -v "${program##*/}")
            install -D "$file" "root$program"
            for library in $(ldd "$file" 2>/dev/null | grep -o '/[^ ]*\.so[^ ]*'); do install -D "$library" "root$library"; done
        done
        mkdir -p root/var/lib/dpkg/info root/var/lib/dpkg/updates root/etc root/home own/DEBIAN own/srv/own
        : >root/var/lib/dpkg/status
        cp /etc/login.defs root/etc/
        tar -cf tools.tar -C root .
        printf 'Package: own\nVersion: 1\nArchitecture: all\nMaintainer: x <x@example.com>\nDescription: x\n' >own/DEBIAN/control
        printf '#!/bin/sh\nset -e\nchown 33:33 /srv/own/file\nchgrp 7 /srv/own\n' >own/DEBIAN/postinst
        chmod 755 own/DEBIAN/postinst
        echo content >own/srv/own/file
        chown -R 34:34 own/srv/own
        dpkg-deb -b own own.deb >/dev/null
        rm -r root own
        chmod -R a+rX ."#;
    run(Command::new("sh").args(["-ec", script]).current_dir(&dir)).ok();
    user.write(
        "build/Dockerfile",
        "FROM busybox\nADD tools.tar /\nCOPY own.deb /\nRUN touch /etc/shadow && /usr/bin/dpkg -i /own.deb && useradd -m ann && \
         chown -R ann:ann /srv/own && id ann && cat /srv/own/file\n",
    );
    let built = user.hoist(&["build", "-t", "tools", "build"]);
    assert!(built.code == 0 && built.stderr.contains("Setting up own"), "{built:?}");
    // Act like a server that starts as root: drop the supplementary groups, the group and the user, and continue.
    let drops = ["run", "--rm", "tools", "setpriv", "--reuid=33", "--regid=33", "--clear-groups", "echo", "works"];
    assert_eq!(user.hoist(&drops).ok(), "works\n");
}

/// Twenty services, each of which prints what it finds of one part of the Compose Specification.
#[test]
fn compose_file_behaves_the_same_as_for_root() {
    let file = include_str!("../data/rootless.yaml");
    let host = TestHost::new();
    host.busybox();
    let user = TestUser::plain(64107);
    let printed = |hoist: &dyn Fn(&[&str]) -> support::CommandOutput| {
        let up = hoist(&["up", "-d"]);
        assert_eq!(up.code, 0, "{up:?}");
        let ended = || hoist(&["compose", "ps", "-aq", "--status", "exited"]).stdout.lines().count();
        assert!(wait_until(|| ended() == 19), "{} have ended", ended());
        let logs = hoist(&["compose", "logs", "--no-color"]).ok();
        let mut lines: Vec<String> =
            logs.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
        lines.sort();
        hoist(&["down", "-v", "-t", "0"]).ok();
        lines
    };
    host.write("project/compose.yaml", file);
    host.write("project/words.env", "WORD=from a file\n");
    let of_root = printed(&|args| run(host.command(HOIST).args(args).current_dir(host.path().join("project"))));
    user.write("project/compose.yaml", file);
    user.write("project/words.env", "WORD=from a file\n");
    let project = user.home().join("project");
    let of_user = printed(&|args| run(user.command("env").arg("-C").arg(&project).arg(&user.program).args(args)));
    assert_eq!(of_user, of_root);
    let services: std::collections::BTreeSet<&str> = of_root.iter().filter_map(|line| line.split(' ').next()).collect();
    assert_eq!(services.len(), 20, "{of_root:#?}");
}

#[test]
fn layers_are_stored_elsewhere_if_home_file_system_is_unsuitable() {
    let user = TestUser::on(64108, "", "bindfs home home");
    let elsewhere = format!("/var/tmp/hoist-{}", user.id);
    let info = user.hoist(&["info"]).ok();
    let why =
        format!("images are in {elsewhere}, because {} is on FUSE, which cannot hold layers", user.home().display());
    assert!(info.contains(&why), "{info}");
    user.hoist(&["run", "--rm", "-v", &format!("{}:/w", user.home().display()), "busybox", "touch", "/w/made"]).ok();
    assert!(user.home().join("made").exists());
    user.hoist(&["system", "prune", "-af"]).ok();
    run(Command::new("kill").arg(user.daemon())).ok();
    assert!(wait_until(|| user.daemon().is_empty()));
    run(user.command("rm").args(["-r", &elsewhere])).ok();
}

#[test]
fn disabled_user_namespaces_error_names_the_setting() {
    let id = 64105;
    let root = tempfile::Builder::new().prefix("hoist-user-").tempdir_in("/var/tmp").unwrap();
    fs::set_permissions(root.path(), fs::Permissions::from_mode(0o755)).unwrap();
    let program = root.path().join("hoist");
    fs::hard_link(HOIST, &program).or_else(|_| fs::copy(HOIST, &program).map(drop)).unwrap();
    let home = root.path().join("home");
    fs::create_dir(&home).unwrap();
    chown(&home, Some(id), Some(id)).unwrap();
    // The limit applies to the namespace in which it is set, and to those below.
    let script = format!(
        "echo 0 >/proc/sys/user/max_user_namespaces && exec env -i HOME={0} XDG_RUNTIME_DIR={0} {1} ps",
        home.display(),
        program.display()
    );
    let done = run(Command::new("setpriv").args([
        &format!("--reuid={id}"),
        &format!("--regid={id}"),
        "--clear-groups",
        "unshare",
        "--user",
        "--map-user=1000",
        "--map-group=1000",
        "--keep-caps",
        "sh",
        "-c",
        &script,
    ]));
    let said = done.fails(1);
    assert!(said.contains("its limit for user namespaces is 0"), "{said}");
    assert!(said.contains("sysctl -w user.max_user_namespaces="), "{said}");
}
