//! `hoist migrate` and the warnings of `up`, beside a real dockerd.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Stdio,
};

use serde_json::{Value, json};

use crate::support::{HOIST, TestHost, dockerd::Dockerd, run, wait_until};

const CREATE_FILES: &str = r#"
import os, socket, stat, struct, sys
os.chdir(sys.argv[1])
os.makedirs("private/empty")
open("private/file", "w").write("content" * 100000)
os.link("private/file", "hard")
os.symlink("/etc/passwd", "absolute")
os.symlink("nowhere", "dangling")
open(b"not \xff text\n", "w").close()
with open("sparse", "w") as file:
    file.seek(1 << 30); file.write("middle"); file.truncate(1 << 32)
os.mkfifo("pipe")
os.link("pipe", "same-pipe")
os.mknod("device", stat.S_IFCHR | 0o640, os.makedev(1, 3))
socket.socket(socket.AF_UNIX).bind("socket")
open("program", "w").write("binary")
for name in [".", "private", "private/file", "dangling", "pipe", "program"]:
    os.chown(name, 999, 70000, follow_symlinks=False)
os.chmod("program", 0o6755)
os.chmod("private", 0o2500)
os.setxattr("program", "security.capability", struct.pack("<5I", 0x02000001, 1 << 10, 0, 0, 0))
os.setxattr("private/file", "user.note", b"\0value" * 100)
os.setxattr(".", "user.empty", b"")
os.setxattr("dangling", "trusted.note", b"link", follow_symlinks=False)
acl = struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in [(1, 7, -1), (2, 5, 33), (4, 5, -1), (16, 5, -1), (32, 0, -1)])
os.setxattr("private", "system.posix_acl_default", acl)
for name in [".", "private", "hard", "dangling", "device"]:
    os.utime(name, ns=(1_000_000_000_123_456_789, 1_100_000_000_987_654_321), follow_symlinks=False)
"#;

const DESCRIBE_FILES: &str = r#"
import hashlib, os, stat, sys
os.chdir(sys.argv[1])
first = {}
for path in sorted([b"."] + [os.path.join(top, name) for top, dirs, files in os.walk(b".") for name in dirs + files]):
    s, content = os.lstat(path), None
    if stat.S_ISLNK(s.st_mode):
        content = os.readlink(path)
    if stat.S_ISREG(s.st_mode):
        with open(path, "rb") as file:
            data = file.read(1 << 20) + os.pread(file.fileno(), 100, 1 << 30)
        content = s.st_size, hashlib.sha256(data).hexdigest(), s.st_blocks < 10000
    xattrs = sorted((key, os.getxattr(path, key, follow_symlinks=False)) for key in os.listxattr(path, follow_symlinks=False))
    print(path, oct(s.st_mode), s.st_uid, s.st_gid, s.st_rdev, s.st_mtime_ns, first.setdefault(s.st_ino, path), xattrs, content)
"#;

/// Its service counts its starts in a named volume, and is healthy unless `/data/starts` has `FAILS_AT` lines.
const PROJECT_YAML: &str = r#"
services:
  db:
    image: busybox
    init: true
    environment: {FAILS_AT: "${FAILS_AT:-0}"}
    command: sh -c 'echo start >>/data/starts; echo start >>/cache/starts; touch /ready; exec sleep 600'
    volumes: ["data:/data", "/cache"]
    healthcheck:
      test: test -e /ready -a "$$(wc -l </data/starts)" != "$$FAILS_AT"
      interval: 200ms
      retries: 25
  unused:
    image: busybox
    profiles: [other]
volumes:
  data: {}
"#;

fn describe(host: &TestHost, directory: &Path) -> String {
    host.other("python3", &["-c", DESCRIBE_FILES, directory.to_str().unwrap()]).ok()
}

fn mountpoint(host: &TestHost, volume: &str) -> PathBuf {
    host.hoist(&["volume", "inspect", "-f", "{{.Mountpoint}}", volume]).ok().trim().into()
}

/// Returns the plan's lines as `KIND NAME ACTION`.
fn plan(host: &TestHost, args: &[&str]) -> Vec<String> {
    let output = host.hoist(&[&["migrate", "--dry-run", "--format", "json"], args].concat()).ok();
    let line = |step: Value| ["Kind", "Name", "Action"].map(|key| step[key].as_str().unwrap().to_owned()).join(" ");
    output.lines().map(|text| line(serde_json::from_str(text).unwrap())).collect()
}

/// Starts the project `app` under Docker, and waits until it has written its files.
fn start_project(host: &TestHost, docker: &Dockerd, variables: &[(&str, &str)]) {
    host.write("app/compose.yaml", PROJECT_YAML);
    let mut compose = docker.command("sh");
    run(compose.args(["-c", "cd app && docker compose up -d"]).envs(variables.iter().copied())).ok();
    assert!(wait_until(|| docker.run(&["exec", "app_db_1", "cat", "/cache/starts"]).stdout == "start\n"));
}

#[test]
fn volume_is_copied_exactly_and_never_overwritten() {
    let host = TestHost::new();
    let docker = Dockerd::start(&host);
    let source = docker.volume("files");
    host.other("python3", &["-c", CREATE_FILES, source.to_str().unwrap()]).ok();
    docker.run(&["volume", "create", "-o", "type=tmpfs", "-o", "device=tmpfs", "--label", "a=b", "memory"]).ok();
    let before = describe(&host, &source);

    assert_eq!(plan(&host, &[]), ["image busybox:latest copy", "volume files copy", "volume memory create"]);
    assert!(host.hoist(&["migrate"]).fails(1).contains("--yes"));
    assert!(host.hoist(&["migrate", "-y", "typo"]).fails(1).contains("no project, standalone container or volume"));
    assert_eq!(host.hoist(&["volume", "ls", "-q"]).ok(), "");
    // An empty volume has nothing to lose.
    host.hoist(&["volume", "create", "files"]).ok();
    host.hoist(&["migrate", "-y"]).ok();
    let copy = mountpoint(&host, "files");
    assert_eq!(describe(&host, &copy), before);
    assert_eq!(describe(&host, &source), before);
    assert_eq!(host.hoist(&["volume", "inspect", "-f", "{{.Options.type}} {{.Labels.a}}", "memory"]).ok(), "tmpfs b\n");
    assert_eq!(host.hoist(&["run", "--rm", "-v", "files:/v", "busybox", "cat", "/v/program"]).ok(), "binary");
    assert_eq!(plan(&host, &[]), ["image busybox:latest exists", "volume files exists", "volume memory exists"]);

    fs::write(source.join("newer"), "").unwrap();
    let refused = host.hoist(&["migrate", "-y"]);
    assert!(refused.stdout.contains("hoist volume rm files"), "{}", refused.stdout);
    assert!(refused.fails(1).contains("not migrated: volume files"));
    let (socket, body) = (host.socket(), json!({"Name": "files", "Source": source}).to_string());
    let request = ["-s", "--unix-socket", socket.to_str().unwrap(), "--json", &body, "http://x/hoist/v1/volumes/copy"];
    assert!(host.other("curl", &request).ok().contains("is not empty"));
    assert_eq!(describe(&host, &copy), before);
}

#[test]
fn crash_during_a_copy_leaves_no_partial_volume() {
    let mut host = TestHost::new();
    let docker = Dockerd::start(&host);
    let source = docker.volume("many");
    for number in 0..5000 {
        fs::write(source.join(number.to_string()), "content").unwrap();
    }
    let volumes = host.data_root().join("volumes");
    let mut command = host.command(HOIST);
    let mut client =
        command.args(["migrate", "-y", "many"]).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    assert!(wait_until(|| crate::support::observed(fs::read_dir(&volumes).unwrap().count()) > 0));
    host.kill_daemon();
    client.wait().unwrap();
    host.start_daemon();
    // The copy may have been completed before the daemon was killed.
    for entry in fs::read_dir(&volumes).unwrap() {
        assert_eq!(entry.unwrap().file_name(), "many");
        assert_eq!(describe(&host, &mountpoint(&host, "many")), describe(&host, &source));
    }
    host.hoist(&["migrate", "-y", "many"]).ok();
    assert_eq!(describe(&host, &mountpoint(&host, "many")), describe(&host, &source));
}

#[test]
fn lack_of_space_is_reported_before_anything_is_copied() {
    let host = TestHost::new();
    let docker = Dockerd::start(&host);
    fs::write(docker.volume("large").join("file"), vec![1; 2 << 20]).unwrap();
    host.other("mount", &["-t", "tmpfs", "-o", "size=1m", "tmpfs", host.data_root().join("volumes").to_str().unwrap()])
        .ok();
    assert!(host.hoist(&["migrate", "-y"]).fails(1).contains("not enough space"));
    assert_eq!(host.hoist(&["images", "-q", "busybox"]).ok(), "");
}

#[test]
fn standalone_containers_move_with_their_settings_and_data() {
    let host = TestHost::new();
    let docker = Dockerd::start(&host);
    let docker_run = |line: &str| run(docker.command("sh").args(["-ec", line])).ok();
    docker_run(
        "docker network create --label a=b back
         docker run -d --name web --init --network back --network-alias site -p 8080:80 -e A=1 -u 0:10 \
             --restart unless-stopped -v pages:/pages -v /scratch busybox httpd -f -h /pages
         docker exec web sh -c 'echo page >/pages/index.html; echo kept >/scratch/file'
         docker run -d --name sidecar --init --network container:web --volumes-from web:ro busybox sleep 600
         docker commit web unnamed
         docker create --name client --network back unnamed wget -qO- http://site/
         docker tag busybox unnamed
         docker run -d --name temporary --rm --init busybox sleep 600",
    );
    let refused = host.hoist(&["migrate", "-y", "web"]);
    assert!(refused.stdout.contains("container web is running and can write to it"), "{}", refused.stdout);
    refused.fails(1);
    assert_eq!(host.hoist(&["volume", "ls", "-q"]).ok(), "");

    // Stopping this one would delete it.
    assert!(host.hoist(&["migrate", "-y", "--move"]).fails(1).contains("not migrated: container temporary\n"));
    assert_eq!(docker.running(), ["temporary"]);
    assert_eq!(host.get("http://127.0.0.1:8080/"), "page\n");
    assert_eq!(host.hoist(&["start", "-a", "client"]).ok(), "page\n");
    let script = "cat /scratch/file; wget -qO- http://127.0.0.1/; touch /pages/new 2>&- || echo read-only";
    assert_eq!(host.hoist(&["exec", "sidecar", "sh", "-c", script]).ok(), "kept\npage\nread-only\n");
    let format = "{{.Config.Image}} {{.Config.User}} {{.HostConfig.RestartPolicy.Name}}";
    assert_eq!(host.hoist(&["inspect", "-f", format, "web"]).ok(), "busybox 0:10 unless-stopped\n");
    assert_eq!(host.hoist(&["exec", "web", "sh", "-c", "echo $A"]).ok(), "1\n");
    assert!(host.hoist(&["migrate", "--move", "web", "sidecar", "client"]).stderr.contains("Nothing to migrate"));
}

#[test]
fn images_that_docker_cannot_save_come_from_the_registry_or_the_container() {
    let mut host = TestHost::new();
    let image = format!("{}/app:1", host.registry());
    let docker = Dockerd::start(&host);
    // Without the record of a layer's archive, saving fails as it does when containerd's store lacks a blob.
    let script = "docker import -c 'ENV A=kept' busybox.tar gone
         docker create --name orphan gone sh -c 'echo $A'
         docker rmi -f $(docker images -q gone)
         docker tag busybox $0
         docker push $0
         docker create --name pulled $0 echo pulled
         rm docker/image/*/layerdb/sha256/*/tar-split.json.gz
         ! docker save $0 -o saved.tar";
    run(docker.command("sh").args(["-ec", script, &image])).ok();

    assert!(host.hoist(&["migrate", "-y", "orphan", "pulled"]).ok().contains("its files become the image"));

    assert_eq!(host.hoist(&["start", "-a", "orphan"]).ok(), "kept\n");
    assert_eq!(host.hoist(&["start", "-a", "pulled"]).ok(), "pulled\n");
}

#[test]
fn project_moves_with_its_anonymous_volumes_if_its_variables_match() {
    let host = TestHost::new();
    let docker = Dockerd::start(&host);
    docker.volume("unrelated");
    start_project(&host, &docker, &[("FAILS_AT", "9")]);
    let refused = host.hoist(&["migrate", "-y", "--move", "app"]);
    assert!(refused.stdout.contains("another value of FAILS_AT"), "{}", refused.stdout);
    refused.fails(1);
    assert_eq!(docker.running(), ["app_db_1"]);

    host.write("app/.env", "FAILS_AT=9\n");
    host.hoist(&["migrate", "-y", "--move", "app"]).ok();
    assert_eq!(docker.running(), [""; 0]);
    assert!(wait_until(
        || host.hoist(&["exec", "app-db-1", "cat", "/data/starts", "/cache/starts"]).ok() == "start\n".repeat(4)
    ));
    assert!(!host.hoist(&["volume", "ls", "-q"]).ok().contains("unrelated"));
    assert!(host.hoist(&["migrate", "--move", "app"]).stderr.contains("Nothing to migrate"));
    let id = host.hoist(&["ps", "-q"]).ok();
    let up = host.hoist(&["up", "-d", "-f", "app/compose.yaml"]);
    assert!(up.code == 0 && !up.stderr.contains("WARNING"), "{up:?}");
    assert_eq!(host.hoist(&["ps", "-q"]).ok(), id);
}

#[test]
fn failed_move_starts_the_project_under_docker_again() {
    let host = TestHost::new();
    let docker = Dockerd::start(&host);
    host.write("app/.env", "FAILS_AT=3\n");
    start_project(&host, &docker, &[]);
    let starts = |count: usize| {
        wait_until(|| docker.run(&["exec", "app_db_1", "cat", "/cache/starts"]).stdout == "start\n".repeat(count))
    };

    // A failure before the start leaves nothing under Hoist.
    host.hoist(&["network", "create", "app_default"]).ok();
    let error = host.hoist(&["migrate", "-y", "--move", "app"]).fails(1);
    assert!(error.contains("runs under Docker again"), "{error}");
    assert!(starts(2));
    assert_eq!(host.hoist(&["volume", "ls", "-q"]).ok(), "");
    host.hoist(&["network", "rm", "app_default"]).ok();

    // After the start, the copies may have data that Docker lacks.
    let error = host.hoist(&["migrate", "-y", "--move", "app"]).fails(1);
    assert!(error.contains("unhealthy") && error.contains("hoist volume rm app_data"), "{error}");
    assert!(starts(3));
    assert_eq!(host.hoist(&["ps", "-aq"]).ok(), "");
    assert!(plan(&host, &["--move", "app"]).contains(&"project app blocked".to_owned()));
}

#[test]
fn up_warns_about_dockers_project_and_data() {
    const ANSWER_NO: &str = "import os, pty, sys
pid, terminal = pty.fork()
if pid == 0: os.execv(sys.argv[1], sys.argv[1:])
seen = b''
while b'[y/N]' not in seen: seen += os.read(terminal, 1000)
os.write(terminal, b'n\\n')
sys.exit(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) + 10)";
    let host = TestHost::new();
    host.busybox();
    let mut docker = Dockerd::start(&host);
    start_project(&host, &docker, &[]);
    let warnings = || host.hoist(&["up", "--dry-run", "-f", "app/compose.yaml"]).stderr;
    let running = warnings();
    for text in ["Docker is running project app", "volume app_data will be empty", "run: hoist migrate --move app\n"] {
        assert!(running.contains(text), "{running}");
    }
    run(host.command("python3").args(["-c", ANSWER_NO, HOIST, "up", "-d", "-f", "app/compose.yaml"])).fails(11);
    assert_eq!(host.hoist(&["volume", "ls", "-q"]).ok(), "");

    docker.run(&["stop", "app_db_1"]).ok();
    assert!(warnings().contains("run: hoist migrate app\n"));
    docker.stop();
    assert!(warnings().contains("start Docker and run: hoist migrate app_data\n"));
    // Without a terminal nobody can be asked.
    let up = host.hoist(&["up", "-d", "-f", "app/compose.yaml"]);
    assert!(up.code == 0 && up.stderr.contains("volume app_data will be empty"), "{up:?}");
    assert!(!warnings().contains("WARNING"));
}

#[test]
fn run_warns_about_a_volume_that_only_docker_has() {
    let host = TestHost::new();
    host.busybox();
    let docker = Dockerd::start(&host);
    fs::write(docker.volume("pages").join("index.html"), "page").unwrap();

    let warnings = || host.hoist(&["run", "--rm", "-v", "pages:/pages", "busybox", "true"]).stderr;
    assert!(warnings().contains("hoist migrate pages"));
    assert_eq!(warnings(), "");
}

#[test]
fn a_container_that_is_being_moved_has_no_ports_until_the_move_is_final() {
    let host = TestHost::new();
    host.busybox();
    host.hoist(&["create", "--name", "web", "--init", "-p", "8080:80", "busybox", "httpd", "-f", "-h", "/etc"]).ok();
    let change_ports = |verb: &str| {
        let url = format!("http://hoist/hoist/v1/containers/web/{verb}-ports");
        run(host.command("curl").args(["-fsS", "-XPOST", "--unix-socket"]).arg(host.socket()).arg(url))
    };

    change_ports("withhold").ok();
    host.hoist(&["start", "web"]).ok();
    assert_eq!(host.hoist(&["port", "web"]).ok(), "");
    assert!(change_ports("withhold").fails(22).contains("409"));

    change_ports("publish").ok();
    assert!(host.get("http://127.0.0.1:8080/passwd").contains("root"));
}

#[test]
fn up_warns_if_docker_has_gone_on_after_a_trial() {
    let host = TestHost::new();
    let docker = Dockerd::start(&host);
    start_project(&host, &docker, &[]);
    docker.run(&["stop", "app_db_1"]).ok();
    let warnings = || host.hoist(&["up", "--dry-run", "-f", "app/compose.yaml"]).stderr;

    host.hoist(&["volume", "create", "app_data"]).ok();
    assert!(warnings().contains("volume app_data will be empty"), "{}", warnings());
    assert!(warnings().contains("has an anonymous volume at /cache"), "{}", warnings());

    host.hoist(&["migrate", "-y", "app_data"]).ok();
    let has_run_since = || warnings().contains("has run since Hoist's volume app_data was made");
    assert!(!has_run_since());
    assert!(wait_until(
        || docker.run(&["start", "app_db_1"]).code + docker.run(&["stop", "app_db_1"]).code == 0 && has_run_since()
    ));
}

#[test]
fn hoists_own_socket_is_not_taken_for_dockers() {
    let host = TestHost::new();
    std::os::unix::fs::symlink(host.socket(), host.path().join("docker.sock")).unwrap();
    assert!(host.hoist(&["migrate"]).fails(1).contains("found no socket of Docker or Podman"));
    assert!(host.hoist(&["migrate", "--from", &host.docker_host()]).fails(1).contains("is a socket of Hoist"));
    assert!(host.hoist(&["migrate", "--from", "docker"]).fails(125).contains("invalid --from"));
}

#[test]
fn only_settings_that_apply_are_added_to_hoists_file() {
    let host = TestHost::new();
    let _docker = Dockerd::start(&host);
    let theirs = json!({
        "log-opts": {"max-size": "1m"}, "log-driver": "local", "mtu": 1400, "data-root": "/elsewhere",
        "userns-remap": "default", "live-restore": true, "unheard-of": 1,
    });
    host.write("theirs.json", &theirs.to_string());
    let ours = host.write("ours.json", &json!({"mtu": 1300, "data-root": host.data_root()}).to_string());
    let output = host.hoist(&["migrate", "-y", "--settings-from", "theirs.json", "--settings-to", "ours.json"]).ok();
    assert!(output.contains("userns-remap is not supported"), "{output}");
    let expected =
        json!({"mtu": 1300, "data-root": host.data_root(), "log-driver": "local", "log-opts": {"max-size": "1m"}});
    assert_eq!(serde_json::from_slice::<Value>(&fs::read(ours).unwrap()).unwrap(), expected);
}
