//! Sequences of commands that work with Docker, and that users' scripts rely on.

mod builders;
mod limits;
mod plugins;
mod scripts;

use std::{
    fs::File,
    os::unix::fs::{FileTypeExt, MetadataExt},
    process::Command,
};

use crate::support::{HOIST, TestHost, wait_until};

/// Runs a command whose arguments have no spaces, and returns its output.
#[track_caller]
pub fn run(host: &TestHost, command: &str) -> String {
    host.hoist(&command.split(' ').collect::<Vec<_>>()).ok().trim().to_owned()
}

fn host() -> TestHost {
    let host = TestHost::new();
    host.busybox();
    host
}

#[test]
fn containers_start_and_restart_in_the_order_of_their_names() {
    let host = host();
    run(&host, "create --name vpn busybox sleep 1000");
    run(&host, "create --name app --network container:vpn busybox sleep 1000");
    for command in ["start vpn app", "restart -t0 vpn app"] {
        run(&host, command);
        assert_eq!(run(&host, "exec app readlink /proc/1/ns/net"), run(&host, "exec vpn readlink /proc/1/ns/net"));
    }
}

#[test]
fn link_reaches_a_container_that_joins_later_from_no_network() {
    let host = host();
    for command in [
        "network create own",
        "run -d --name app --network own --link db:store busybox sleep 1000",
        "run -d --name db --network none busybox sleep 1000",
        "network disconnect none db",
        "network connect own db",
    ] {
        run(&host, command);
    }
    assert!(run(&host, "exec app ping -c1 store").contains("1 packets received"));
}

#[test]
fn cp_follows_a_chain_of_links() {
    let host = host();
    let script = "mkdir -p /a/b; echo text >/a/file; ln -s a/b /dir; ln -s ../next /a/b/link; ln -s ./file /a/next";
    host.hoist(&["run", "--name", "box", "busybox", "sh", "-c", script]).ok();
    run(&host, "cp -L box:/dir/link copy");
    assert_eq!(std::fs::read_to_string(host.path().join("copy")).unwrap(), "text\n");
}

#[test]
fn cp_reads_archives_with_and_without_compression() {
    let host = host();
    run(&host, "create --name box busybox cat /BZh");
    for flags in ["-czf", "-cf"] {
        // An archive of this file begins like a bzip2 stream.
        host.write("BZh", flags);
        assert!(
            Command::new("tar").args([flags, "archive", "BZh"]).current_dir(host.path()).status().unwrap().success()
        );
        let archive = File::open(host.path().join("archive")).unwrap();
        assert!(host.command(HOIST).args(["cp", "-", "box:/"]).stdin(archive).status().unwrap().success());
        assert_eq!(run(&host, "start -a box"), flags);
    }
}

#[test]
fn ancestor_filter_finds_containers_of_committed_images() {
    let host = host();
    for command in ["create --name first busybox true", "commit first child", "create --name second child"] {
        run(&host, command);
    }
    assert_eq!(run(&host, "ps -a -f ancestor=busybox --format {{.Names}}"), "second\nfirst");
    assert_eq!(run(&host, "ps -a -f ancestor=child --format {{.Names}}"), "second");
}

#[test]
fn build_argument_replaces_the_check_directive() {
    let host = host();
    host.write("Dockerfile", "# check=error=true\nFROM busybox as Base\n");
    host.hoist(&["build", "."]).fails(1);
    run(&host, "build --build-arg BUILDKIT_DOCKERFILE_CHECK=skip=all .");
    let error = host.hoist(&["build", "--build-arg", "BUILDKIT_DOCKERFILE_CHECK=skp=all", "."]).fails(1);
    assert!(error.contains("skp"), "{error}");
}

#[test]
fn buildkit_request_without_a_session_builds_its_body() {
    let host = host();
    host.write("Dockerfile", "FROM busybox\nCOPY Dockerfile /\n");
    let script =
        r#"tar c Dockerfile | curl -sf --unix-socket "$0" --data-binary @- 'localhost/build?version=2&t=built'"#;
    assert!(host.command("sh").args(["-c", script]).arg(host.socket()).output().unwrap().status.success());
    assert!(run(&host, "run --rm built cat /Dockerfile").starts_with("FROM"));
}

#[test]
fn a_stop_without_a_time_limit_can_be_cut_short() {
    let host = host();
    let script = "trap 'touch /stopping' TERM; touch /ready; for _ in $(seq 9000); do sleep 0.1; done";
    for (name, command) in [("one", "stop -t0 one"), ("two", "rm -f two")] {
        host.hoist(&["run", "-d", "--name", name, "busybox", "sh", "-c", script]).ok();
        let has = |file| wait_until(|| host.hoist(&["exec", name, "ls", file]).code == 0);
        assert!(has("/ready"));
        let mut patient = host.command(HOIST).args(["stop", "-t", "-1", name]).spawn().unwrap();
        assert!(has("/stopping"));
        run(&host, command);
        assert!(patient.wait().unwrap().success());
    }
}

#[test]
fn container_that_never_starts_fills_its_volumes() {
    let host = host();
    run(&host, "create -v filled:/bin -v empty:/etc:nocopy busybox");
    assert_eq!(run(&host, "run --rm -v filled:/v busybox ls /v/sh"), "/v/sh");
    assert_eq!(run(&host, "run --rm -v empty:/v busybox ls /v"), "");
}

#[test]
fn name_filters_are_regular_expressions() {
    let host = host();
    for kind in ["volume", "network"] {
        for name in ["app", "app_old"] {
            run(&host, &format!("{kind} create {name}"));
        }
        assert_eq!(run(&host, &format!("{kind} ls -f name=^app$ --format {{{{.Name}}}}")), "app");
    }
}

#[test]
fn network_flag_takes_quoted_fields() {
    let host = host();
    run(&host, "network create own");
    let sysctls = "net.ipv4.conf.IFNAME.log_martians=1,net.ipv4.conf.IFNAME.arp_ignore=2";
    let network = format!("name=own,\"driver-opt=com.docker.network.endpoint.sysctls={sysctls}\"");
    assert_eq!(
        run(&host, &format!("run --rm --network {network} busybox cat /proc/sys/net/ipv4/conf/eth0/arp_ignore")),
        "2"
    );
}

#[test]
fn prune_by_type_empties_cache_mounts() {
    let host = host();
    host.write("Dockerfile", "FROM busybox\nARG N\nRUN --mount=type=cache,target=/cache mkdir /cache/once\n");
    run(&host, "build .");
    host.hoist(&["build", "--build-arg", "N=2", "."]).fails(1);
    run(&host, "builder prune -f --filter type=exec.cachemount");
    run(&host, "build --build-arg N=2 .");
}

#[test]
fn restart_by_hand_resets_the_count_of_restarts() {
    let host = host();
    host.hoist(&[
        "run",
        "-d",
        "--name",
        "box",
        "--restart",
        "always",
        "busybox",
        "sh",
        "-c",
        "mkdir /once || sleep 1000",
    ])
    .ok();
    let state = || run(&host, "inspect -f {{.State.Status}},{{.RestartCount}} box");
    assert!(wait_until(|| state() == "running,1"));
    run(&host, "restart -t0 box");
    assert_eq!(state(), "running,0");
}

#[test]
fn pattern_of_directories_or_archives_needs_no_slash_at_its_destination() {
    let host = host();
    let script = "mkdir d1 d2; touch d1/a d2/b; tar -C d1 -cf 1.tar a; tar -C d2 -cf 2.tar b";
    assert!(host.command("sh").args(["-ec", script]).status().unwrap().success());
    host.write("Dockerfile", "FROM busybox\nCOPY d? /x\nADD *.tar /y\nRUN ls /x/a /x/b /y/a /y/b\n");
    run(&host, "build .");
}

#[test]
fn build_steps_know_the_target_stage_and_their_host_name() {
    let host = host();
    host.write(
        "Dockerfile",
        "FROM busybox AS first
ARG TARGETSTAGE
RUN --network=none --mount=type=secret,id=key,ro echo $TARGETSTAGE $(grep -c $(hostname) /etc/hosts) >/seen
COPY --from=optional / /
FROM first",
    );
    for (flag, seen) in [("--target=first", "first 1"), ("-q", "default 1")] {
        run(&host, &format!("build {flag} --build-context optional=docker-image://scratch -t built ."));
        assert_eq!(run(&host, "run --rm built cat /seen"), seen);
    }
}

#[test]
fn cp_copies_a_named_pipe() {
    let host = host();
    run(&host, "run --name box busybox mkfifo /pipe");
    run(&host, "cp box:/pipe copy");
    assert!(host.path().join("copy").metadata().unwrap().file_type().is_fifo());
}

#[test]
fn exited_container_is_not_healthy() {
    let host = host();
    run(&host, "create --name web --health-cmd true --health-interval 50ms busybox sleep 1000");
    let health = || run(&host, "inspect -f {{.State.Health.Status}} web");
    for _ in 0..2 {
        run(&host, "start web");
        assert!(wait_until(|| health() == "healthy"));
        run(&host, "stop -t 0 web");
        assert_eq!(health(), "unhealthy");
        assert_eq!(run(&host, "ps -aq -f health=healthy"), "");
    }
}

#[test]
fn variable_of_a_base_stage_hides_its_argument() {
    let host = host();
    host.write(
        "Dockerfile",
        "FROM busybox AS base\nENV A=env\nARG A=arg B=arg\nRUN echo $A $B >/seen\nFROM base\nRUN echo $A $B >>/seen\nENTRYPOINT []\n",
    );
    run(&host, "build -t built .");
    assert_eq!(run(&host, "run built cat /seen"), "arg arg\nenv arg");
    assert_eq!(host.hoist(&["inspect", "-f", "{{json .Config.Entrypoint}}", "built"]).ok().trim(), "null");
}

#[test]
fn exported_archive_has_no_entry_for_its_root() {
    let host = host();
    host.write("Dockerfile", "FROM scratch\nCOPY Dockerfile /dir/\n");
    let archive = host.hoist(&["build", "-o", "-", "."]).ok();
    let mut archive = tar::Archive::new(archive.as_bytes());
    let names: Vec<_> = archive.entries().unwrap().map(|entry| entry.unwrap().path().unwrap().into_owned()).collect();
    assert_eq!(names, ["dir", "dir/Dockerfile"].map(std::path::PathBuf::from));
}

#[test]
fn home_comes_from_a_mounted_passwd() {
    let host = host();
    host.write("etc/passwd", "me:x:4000:4001::/home/me:/bin/sh\n");
    for mount in ["./etc/passwd:/etc/passwd:ro", "./etc:/etc/"] {
        let id = run(&host, &format!("run -d -u 4000 -v {mount} busybox sleep 1000"));
        assert!(run(&host, &format!("exec {id} cat /proc/1/environ")).contains("HOME=/home/me"), "{mount}");
        assert!(run(&host, &format!("exec {id} env")).contains("HOME=/home/me"), "{mount}");
    }
}

#[test]
fn cp_out_of_a_container_keeps_the_tree_for_every_spelling_of_the_source() {
    let host = host();
    let script = "mkdir -p /m/d; echo 1 >/m/a; echo 2 >/m/d/a; ln /m/d/a /m/hard; ln -s d/a /m/link; mkfifo /m/pipe; \
        chown 7:8 /m/d /m/pipe; touch -d @978307200 /m/d";
    host.hoist(&["run", "--name", "box", "-w", "/", "busybox", "sh", "-c", script]).ok();
    for (at, (source, exists, top)) in [
        ("/m", false, ""),
        ("/m/", false, ""),
        ("/m/.", false, ""),
        ("/m", true, "m"),
        ("/m/.", true, ""),
        ("m/./", true, ""),
        ("/m/d/..", false, ""),
        ("/", false, "m"),
        ("/.", true, "m"),
        (".", true, "m"),
    ]
    .into_iter()
    .enumerate()
    {
        let out = host.path().join(format!("out{at}"));
        if exists {
            std::fs::create_dir(&out).unwrap();
        }
        run(&host, &format!("cp -a box:{source} out{at}"));
        let path = |name: &str| out.join(top).join(name);
        let read = |name| std::fs::read_to_string(path(name)).unwrap_or_else(|error| format!("{name}: {error}"));
        assert_eq!(["a", "d/a", "hard", "link"].map(read), ["1\n", "2\n", "2\n", "2\n"], "{source}");
        let (directory, pipe) = (path("d").metadata().unwrap(), path("pipe").metadata().unwrap());
        assert_eq!((directory.uid(), directory.mtime(), pipe.gid()), (7, 978_307_200, 8), "{source}");
    }
}

#[test]
fn export_of_a_running_container_has_its_files_without_its_mounts() {
    let host = host();
    run(&host, "run -d --name box -v data:/data --tmpfs /scratch busybox sleep 1000");
    run(&host, "exec box touch /own /data/mounted /scratch/mounted");
    for next in ["stop -t0 box", "start box"] {
        run(&host, "export -o box.tar box");
        let names = host.other("tar", &["tf", "box.tar"]).ok();
        let has = |name: &str| names.lines().any(|line| line == name);
        assert!(has("own") && has("data/") && !has("./") && !names.contains("mounted"), "{names}");
        run(&host, next);
    }
}

#[test]
fn saved_files_have_the_time_of_their_image() {
    let host = host();
    run(&host, "save -o image.tar busybox");
    let created = run(&host, "inspect -f {{.Created}} busybox")[..19].replace('T', " ");
    let listed = host.other("tar", &["tvf", "image.tar", "--utc", "--full-time"]).ok();
    assert!(listed.lines().count() > 3 && listed.lines().all(|line| line.contains(&created)), "{created}\n{listed}");
}

#[test]
fn commit_keeps_the_order_of_the_containers_variables() {
    let host = host();
    run(&host, "run --name box -e Z=1 -e PATH=/bin -e A=2 busybox true");
    run(&host, "commit box copy");
    assert_eq!(run(&host, "inspect -f {{.Config.Env}} copy"), run(&host, "inspect -f {{.Config.Env}} box"));
}

#[test]
fn sharing_of_a_cache_mount_can_be_a_variable() {
    let host = host();
    host.write(
        "c/Dockerfile",
        "FROM busybox\nARG MODE=locked\nRUN --mount=type=cache,target=/c,sharing=$MODE test -d /c\n",
    );
    run(&host, "build c");
    assert!(host.hoist(&["build", "--build-arg", "MODE=own", "c"]).fails(1).contains("sharing=own: expected shared"));
}

#[test]
fn under_the_name_docker_results_of_pull_and_push_are_on_standard_output() {
    let mut host = host();
    let name = format!("{}/app:1", host.registry());
    let link = host.path().join("docker");
    std::os::unix::fs::symlink(HOIST, &link).unwrap();
    let docker = |args: &[&str]| host.other(link.to_str().unwrap(), args).ok();
    docker(&["tag", "busybox", &name]);
    let pushed = docker(&["push", &name]);
    let digest = pushed.strip_prefix("1: digest: ").and_then(|rest| rest.split(' ').next()).expect(&pushed);
    assert_eq!(docker(&["pull", &name]), format!("Digest: {digest}\nStatus: Image is up to date for {name}\n{name}\n"));
    for command in ["pull", "push"] {
        assert_eq!(docker(&[command, "-q", &name]), format!("{name}\n"));
    }
    assert_eq!(docker(&["run", "--rm", "--pull", "always", &name, "echo", "only"]), "only\n");
}

#[test]
fn copy_of_hard_links_over_each_other_keeps_each_files_content() {
    let host = host();
    host.write(
        "c/Dockerfile",
        "FROM busybox AS made
RUN mkdir /a /b /c && echo one >/a/f && ln /a/f /c/f && ln /a/f /c/g && echo two >/b/f
FROM busybox
COPY --from=made /a/f /c/f /twice/
COPY --from=made /a/f /b/f /c/g /replaced/
",
    );
    run(&host, "build -t built c");
    assert_eq!(run(&host, "run --rm built cat /twice/f /replaced/f /replaced/g"), "one\ntwo\none");
}

#[test]
fn image_in_several_repositories_is_removed_by_its_id_only_with_force() {
    let host = host();
    host.hoist(&["tag", "busybox", "other:kept"]).ok();
    let id = host.hoist(&["inspect", "-f", "{{.Id}}", "busybox"]).ok();
    assert!(host.hoist(&["rmi", id.trim()]).stderr.contains("must be forced"));
    host.hoist(&["rmi", "busybox:latest"]).ok();
    host.hoist(&["rmi", id.trim()]).ok();
}

#[test]
fn cron_jobs_reach_the_log_and_the_variables_through_init() {
    let host = host();
    let job = "tr '\\0' '\\n' </proc/1/environ | grep ^A= >/proc/1/fd/1";
    assert_eq!(host.hoist(&["run", "--rm", "--init", "-e", "A=b", "busybox", "sh", "-c", job]).ok(), "A=b\n");
}

#[test]
fn attach_reports_the_exit_code_of_a_container_that_is_removed_when_it_exits() {
    let host = host();
    host.hoist(&["run", "-di", "--rm", "--name", "box", "busybox", "sh", "-c", "read line; exit 21"]).ok();
    assert_eq!(host.other("sh", &["-c", &format!("echo | {HOIST} attach box")]).code, 21);
}

#[test]
fn run_with_a_terminal_passes_sigterm_on() {
    let host = host();
    let script = format!(
        "{HOIST} run -t --init --name box busybox sh -c 'echo ready; exec sleep 1000' >out &
         for _ in $(seq 600); do grep -q ready out && break; sleep 0.1; done; kill $!; wait $!"
    );
    assert_eq!(host.other("sh", &["-c", &script]).code, 143);
    assert_eq!(host.hoist(&["inspect", "-f", "{{.State.Status}}", "box"]).ok(), "exited\n");
}

#[test]
fn archive_from_standard_input_keeps_its_owners() {
    let host = host();
    host.hoist(&["run", "--name", "old", "busybox", "sh", "-c", "mkdir /db && chown 70:71 /db"]).ok();
    host.hoist(&["create", "--name", "new", "busybox", "stat", "-c", "%u:%g", "/db"]).ok();
    host.other("sh", &["-c", &format!("{HOIST} cp old:/db - | {HOIST} cp - new:/")]).ok();
    assert_eq!(host.hoist(&["start", "-a", "new"]).ok(), "70:71\n");
}

#[test]
fn link_follows_its_container_to_a_new_address() {
    let host = host();
    let idle = |name: &str, flags: &[&str]| {
        host.hoist(&[&["run", "-d", "--init", "--name", name], flags, &["busybox", "sleep", "1000"]].concat()).ok()
    };
    idle("db", &[]);
    idle("app", &["--link", "db:pg"]);
    let old = host.hoist(&["exec", "db", "hostname", "-i"]).ok();
    host.hoist(&["stop", "db"]).ok();
    idle("stranger", &["--ip", old.trim()]);
    host.hoist(&["start", "db"]).ok();
    let new = host.hoist(&["exec", "db", "hostname", "-i"]).ok();
    assert_ne!(new, old);
    assert_eq!(host.hoist(&["exec", "app", "awk", "$2 == \"pg\" {print $1}", "/etc/hosts"]).ok(), new);
}

#[test]
fn name_with_two_tags_is_refused_and_builder_has_the_commands_of_buildx() {
    let host = host();
    assert_ne!(host.hoist(&["tag", "busybox", "app:1:2"]).code, 0);
    assert_eq!(host.hoist(&["images", "-q", "app"]).ok(), "");
    assert!(host.hoist(&["builder", "du"]).ok().contains("Total:"));
}

#[test]
fn sidecar_loses_the_network_when_its_owner_stops() {
    let host = host();
    host.hoist(&["run", "-d", "--init", "--name", "vpn", "-p", "8080:80", "busybox", "sleep", "1000"]).ok();
    host.hoist(&["run", "-d", "--init", "--name", "app", "--network", "container:vpn", "busybox", "sleep", "1000"])
        .ok();
    let links = || host.hoist(&["exec", "app", "ls", "/sys/class/net"]).ok();
    assert!(links().contains("eth0"));
    host.hoist(&["stop", "vpn"]).ok();
    assert!(!links().contains("eth0"));
    host.hoist(&["start", "vpn"]).ok();
    host.hoist(&["restart", "app"]).ok();
    assert!(links().contains("eth0"));
}

#[test]
fn installers_find_their_phrases_under_the_name_docker() {
    let host = host();
    host.other("ln", &["-s", HOIST, "docker"]).ok();
    assert!(host.other("./docker", &["compose", "version"]).ok().starts_with("Docker Compose version v5."));
    let unreachable = host.other("./docker", &["-H", "unix:///nowhere", "ps"]);
    assert!(unreachable.fails(1).contains("Cannot connect to the Docker daemon at unix:///nowhere"));
}
