//! `hoist compose` as users type it, and projects that are started repeatedly.

mod as_docker;
mod changes;
mod files;
mod history;
mod images;
mod life_cycle;
mod other_tools;
mod scripts;
mod secrets;
mod selection;

use std::{
    fs::File,
    process::{Child, Stdio},
};

use crate::support::{self, HOIST, TestHost, run, wait_until};

/// A command in the background; its output is written to a file in the test's directory.
struct BackgroundCommand {
    child: Child,
    log: std::path::PathBuf,
}

impl BackgroundCommand {
    fn new(host: &TestHost, args: &[&str]) -> Self {
        let log = host.path().join(format!("{}.log", args.join("-").replace('/', "_")));
        let file = File::create(&log).unwrap();
        let mut command = host.command(HOIST);
        command.args(args).stdin(Stdio::null()).stdout(file.try_clone().unwrap()).stderr(file);
        Self { child: command.spawn().unwrap(), log }
    }

    fn said(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap()
    }

    #[track_caller]
    fn says(&self, times: usize, text: &str) {
        assert!(wait_until(|| self.said().matches(text).count() == times), "{times} times {text:?}:\n{}", self.said());
    }
}

impl Drop for BackgroundCommand {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn a_job_runs_again_at_each_up_in_its_own_container() {
    let host = TestHost::new();
    host.busybox();
    host.write(
        "compose.yaml",
        "
name: again
services:
  job: {image: busybox, command: 'sh -c \"echo run >> /runs; wc -l < /runs\"'}
  app:
    image: busybox
    command: sleep 1000
    stop_grace_period: 0s
    depends_on: {job: {condition: service_completed_successfully}}
",
    );
    let id = || host.hoist(&["inspect", "-f", "{{.Id}}", "again-job-1"]).ok();
    host.hoist(&["up", "-d"]).ok();
    let first = id();
    // Repeat more times than the task history limit.
    for _ in 0..7 {
        let done = host.hoist(&["up", "-d"]);
        assert!(done.stderr.contains("job-1  Starting") && !done.stderr.contains("Creating"), "{}", done.stderr);
        done.ok();
        assert_eq!(id(), first, "the container is the same");
    }
    host.hoist(&["compose", "start"]).ok();
    let runs = || host.hoist(&["compose", "logs", "--no-log-prefix", "job"]).ok();
    assert!(wait_until(|| runs().lines().eq((1..=9).map(|run| run.to_string()))), "{}", runs());
}

#[test]
fn foreground_up_prints_each_log_line_and_exit_once() {
    let host = TestHost::new();
    host.busybox();
    host.write("compose.yaml", "name: job\nservices:\n  job: {image: busybox, command: echo hello}\n");
    for _ in 0..5 {
        let done = host.hoist(&["up"]);
        assert_eq!(done.stdout, "job-1  | hello\n", "{}", done.stderr);
        assert_eq!(done.stderr.matches("job-1 exited with code 0").count(), 1, "{}", done.stderr);
    }

    // A test that depends on a job: its own exit code is returned, and the end of the job does not stop anything.
    host.write(
        "compose.yaml",
        "
name: tested
services:
  seed: {image: busybox, command: 'true'}
  server: {image: busybox, command: sleep 1000, stop_grace_period: 0s}
  test:
    image: busybox
    command: sh -c 'sleep 0.5; exit 7'
    depends_on: {seed: {condition: service_completed_successfully}}
",
    );
    for flags in [&["--exit-code-from", "test", "--abort-on-container-failure"][..], &["--exit-code-from", "test"]] {
        let done = host.hoist(&[&["up"], flags].concat());
        assert_eq!(done.code, 7, "{flags:?}: {}", done.stderr);
        assert_eq!(done.stderr.matches("seed-1 exited with code 0").count(), 1, "{}", done.stderr);
    }
}

#[test]
fn wait_succeeds_only_when_services_stay_up() {
    let host = TestHost::new();
    host.busybox();
    let file =
        |web: &str| format!("name: up\nservices:\n  web:\n    image: busybox\n    stop_grace_period: 0s\n    {web}\n");
    host.write("compose.yaml", &file("command: sh -c 'echo no config; exit 3'\n    restart: always"));
    let error = host.hoist(&["up", "-d", "--wait"]).fails(1);
    assert!(error.contains("web has exited 3 times, most recently with code 3"), "{error}");
    assert!(error.contains("up-web-1 | no config"), "its last lines: {error}");
    host.write("compose.yaml", &file("command: sh -c 'exit 4'"));
    assert!(host.hoist(&["up", "-d", "--wait"]).fails(1).contains("exited (4)"));

    // The new version of a dependency is awaited, although the dependent service already runs.
    let healthy = |version: u32| {
        file(&format!(
            "command: sh -c 'sleep 1; touch /well{version}; sleep 1000'
    healthcheck: {{test: 'test -e /well{version}', interval: 100ms, retries: 100}}
  proxy:
    image: busybox
    command: sleep 1000
    stop_grace_period: 0s
    depends_on: {{web: {{condition: service_healthy}}}}"
        ))
    };
    for version in [1, 2] {
        host.write("compose.yaml", &healthy(version));
        host.hoist(&["up", "-d"]).ok();
        let health = host.hoist(&["inspect", "-f", "{{.State.Health.Status}}", "up-web-1"]).ok();
        assert_eq!(health.trim(), "healthy", "version {version}");
    }
}

#[test]
fn common_flag_spellings_are_accepted() {
    let host = TestHost::new();
    host.busybox();
    host.write(
        "compose.yaml",
        "name: typed\nservices:\n  web: {image: busybox, command: sleep 1000, stop_grace_period: 0s}\n",
    );
    let compose = |args: &[&str]| host.hoist(&[&["compose"], args].concat());
    assert!(compose(&["--version"]).ok().starts_with("Hoist Compose version"));
    for flags in [&["--ansi", "never"][..], &["--ansi=always"], &["--parallel", "2"], &["--parallel=-1"]] {
        compose(&[flags, &["up", "-d", "--menu=false"]].concat()).ok();
    }
    assert!(compose(&["--verbose", "up", "-d"]).ok().is_empty());
    assert!(compose(&["--parallel", "0", "ps"]).fails(125).contains("-1 for no limit"));
    assert!(compose(&["up", "--menu", "web"]).fails(125).contains("--menu is not supported"));
    for flags in [&["-i"][..], &["-i", "-T"], &["-Ti"], &["--interactive=false"]] {
        assert_eq!(compose(&[&["exec"], flags, &["web", "echo", "hi"]].concat()).ok(), "hi\n", "exec {flags:?}");
        assert_eq!(compose(&[&["run", "--rm"], flags, &["web", "echo", "hi"]].concat()).ok(), "hi\n", "run {flags:?}");
    }
    assert!(compose(&["ps", "--orphans", "web"]).ok().contains("typed-web-1"));
    // The names that the first version of Compose used.
    compose(&["--compatibility", "up", "-d"]).ok();
    assert!(compose(&["ps"]).ok().contains("typed_web_1"));
    assert_eq!(compose(&["exec", "-T", "web", "echo", "hi"]).ok(), "hi\n");
}

#[test]
fn commands_affect_only_the_named_services() {
    let host = TestHost::new();
    host.busybox();
    // One service is in a profile, one cannot be started, and one is linked to before it exists.
    host.write(
        "compose.yaml",
        "
name: named
services:
  main: {image: busybox, command: echo main, profiles: [dev]}
  test: {image: busybox, command: echo test, depends_on: [main]}
  broken: {image: busybox, volumes: [workspace]}
  db:
    image: busybox
    command: sleep 1000
    stop_grace_period: 0s
    container_name: my-db
    networks: [back, front, side]
  web: {image: busybox, command: 'nslookup database', links: ['db:database'], networks: [back]}
networks: {back: , front: , side: }
",
    );
    assert_eq!(host.hoist(&["up", "main"]).ok(), "main-1  | main\n");
    assert_eq!(host.hoist(&["compose", "run", "--rm", "-T", "main"]).ok(), "main\n");
    let error = host.hoist(&["up", "-d", "broken"]).fails(1);
    assert!(error.contains("\"workspace\" is not an absolute path"), "{error}");
    host.hoist(&["up", "-d", "web"]).ok();
    let said = || host.hoist(&["compose", "logs", "--no-log-prefix", "web"]).ok();
    assert!(wait_until(|| said().contains("Name:")), "{}", said());

    // A service that is no longer in the file is an orphan, for `run` too.
    let tool = host.write("tool.yaml", "name: named\nservices:\n  tool: {image: busybox, command: 'true'}\n");
    let run = |flags: &[&str]| {
        let args = [&["compose", "-f", tool.to_str().unwrap(), "run", "--rm", "-T"], flags, &["tool"]].concat();
        let done = host.hoist(&args);
        assert_eq!(done.code, 0, "{done:?}");
        done.stderr
    };
    assert!(run(&[]).contains("found orphan containers (my-db, named-main-1, named-web-1)"), "{}", run(&[]));
    run(&["--remove-orphans"]);
    assert_eq!(host.hoist(&["ps", "-aq"]).ok(), "");
}

#[test]
fn logs_are_followed_through_restarts() {
    let host = TestHost::new();
    host.busybox();
    host.write(
        "compose.yaml",
        "
name: followed
services:
  other: {image: busybox, command: sleep 1000, stop_grace_period: 0s}
  test: {image: busybox, command: \"sh -c 'echo begin; sleep 1000'\", stop_grace_period: 0s}
",
    );
    host.hoist(&["up", "-d"]).ok();
    let one = BackgroundCommand::new(&host, &["compose", "logs", "-f", "test"]);
    let all = BackgroundCommand::new(&host, &["compose", "logs", "-f"]);
    for starts in 1..=4 {
        one.says(starts, "begin");
        all.says(starts, "begin");
        if starts < 4 {
            host.hoist(&["compose", "restart", "test"]).ok();
        }
    }
    host.hoist(&["compose", "stop"]).ok();
    for mut logs in [one, all] {
        assert!(wait_until(|| logs.child.try_wait().unwrap().is_some()), "nothing runs any more");
        logs.says(4, "begin");
    }
}

#[test]
fn watch_honours_dockerignore_and_restarts_crashed_services() {
    let host = TestHost::new();
    host.busybox();
    host.write("app/docker/Dockerfile", "FROM busybox\nWORKDIR /app\nCOPY . .\n");
    host.write("app/docker/Dockerfile.dockerignore", "secret\n");
    host.write("app/main", "sleep 1000\n");
    host.write(
        "app/compose.yaml",
        "
name: watched
services:
  web:
    build: {context: ., dockerfile: docker/Dockerfile}
    command: sh /app/main
    stop_grace_period: 0s
    develop: {watch: [{action: sync, path: ., target: /app}]}
",
    );
    let compose = |args: &[&str]| host.hoist(&[&["compose", "-f", "app/compose.yaml"], args].concat());
    compose(&["up", "-d", "--build"]).ok();
    let watch = BackgroundCommand::new(&host, &["watch", "--no-up", "-f", "app/compose.yaml"]);
    watch.says(1, "enabled");
    host.write("app/secret", "x");
    host.write("app/public", "x");
    watch.says(1, "synced");
    compose(&["exec", "-T", "web", "ls", "/app/public"]).ok();
    compose(&["exec", "-T", "web", "ls", "/app/secret"]).fails(1);

    let runs = || !compose(&["ps", "-q"]).ok().is_empty();
    host.write("app/main", "exit 1\n");
    watch.says(2, "synced");
    compose(&["restart", "web"]);
    assert!(wait_until(|| !runs()), "the mistake ends it");
    host.write("app/main", "sleep 1000 # mended\n");
    watch.says(1, "watched-web-1 had exited with code 1; restarted it");
    assert!(wait_until(runs));
    compose(&["stop"]).ok();
    host.write("app/public", "y, and more");
    watch.says(1, "service web is not running");
}

#[test]
fn a_published_project_runs_elsewhere() {
    let mut host = TestHost::new();
    host.busybox();
    let registry = host.registry();
    host.write("shop/common.yaml", "services: {base: {env_file: common.env}}");
    host.write("shop/common.env", "SIZE=large");
    host.write(
        "shop/compose.yaml",
        &format!(
            "
services:
  web:
    image: {registry}/web
    build: {{dockerfile_inline: 'FROM busybox'}}
    extends: {{file: common.yaml, service: base}}
    environment: {{COLOUR: '${{COLOUR:-red}}', API_TOKEN: abc}}
    command: sh -c 'echo $$SIZE $$COLOUR'
"
        ),
    );
    let name = format!("{registry}/projects/shop:1");
    let publish = |flags: &[&str]| {
        host.hoist(&[&["compose", "-f", "shop/compose.yaml", "publish"][..], flags, &[name.as_str()]].concat())
    };
    assert!(publish(&[]).fails(125).contains("--with-env includes their variables"));
    host.hoist(&["compose", "-f", "shop/compose.yaml", "build"]).ok();
    assert!(publish(&["--with-env"]).ok().contains(&format!("{name}@sha256:")));
    host.hoist(&["rmi", "-f", &format!("{registry}/web")]).ok();
    std::fs::remove_dir_all(host.path().join("shop")).unwrap();
    let source = format!("oci://{name}");
    let run = ["compose", "-f", &source, "run", "--rm", "web"];
    assert_eq!(host.hoist(&run).ok().trim(), "large red");
    let blue = support::run(host.command(HOIST).args(run).env("COLOUR", "blue")).ok();
    assert_eq!(blue.trim(), "large blue");
    assert!(host.hoist(&["compose", "-f", &source, "config"]).ok().starts_with("name: shop\n"));
    let image = format!("oci://{registry}/web");
    assert!(host.hoist(&["compose", "-f", &image, "config"]).fails(1).contains("is not a compose project"));
    // The errors for common mistakes contain a correct example.
    assert!(host.hoist(&["compose", "-f", "oci://", "config"]).fails(125).contains("such as oci://"));
    let nowhere = host.hoist(&["compose", "-f", "oci://127.0.0.1:1/shop", "config"]).fails(1);
    assert!(nowhere.contains("--insecure-registry"), "{nowhere}");
}

#[test]
fn services_support_use_api_socket_and_providers() {
    let host = TestHost::new();
    host.busybox();
    let calls = host.path().join("calls");
    let provider = host.write(
        "bin/awesomecloud",
        &format!(
            "#!/bin/sh
echo \"$*\" >>{calls}
[ \"$2\" != metadata ] || exit 1
[ \"$3\" = up ] || exit 0
echo '{{\"type\": \"info\", \"message\": \"preparing\"}}'
echo '{{\"type\": \"get-service-config\"}}'
read -r config
case $config in *mysql*) echo '{{\"type\": \"setenv\", \"message\": \"URL=mysql://there\"}}' ;; esac
",
            calls = calls.display()
        ),
    );
    std::fs::set_permissions(&provider, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    host.write(
        "compose.yaml",
        "
name: cloud
services:
  my-db: {provider: {type: awesomecloud, options: {type: mysql, zone: [a, b]}}}
  app:
    image: busybox
    command: sh -c 'echo $$MY_DB_URL; test -S /var/run/docker.sock && cat $$DOCKER_CONFIG/config.json'
    use_api_socket: true
    depends_on: [my-db]
",
    );
    let path = format!("{}:{}", provider.parent().unwrap().display(), std::env::var("PATH").unwrap());
    let hoist = |args: &[&str]| {
        let login = r#"{"auths": {"registry.example": {"auth": "YTpi"}}}"#;
        run(host.command(HOIST).args(args).env("PATH", &path).env("DOCKER_AUTH_CONFIG", login))
    };
    let plan = hoist(&["up", "--dry-run"]).ok();
    assert!(plan.contains("run provider of service my-db") && !calls.exists(), "{plan}");
    let up = hoist(&["up", "-d"]);
    assert!(up.stderr.contains("Service my-db: preparing"), "{}", up.stderr);
    up.ok();
    let said = "mysql://there\n{\"auths\":{\"registry.example\":{\"auth\":\"YTpi\"}}}";
    let logs = || host.hoist(&["compose", "logs", "--no-log-prefix", "app"]).ok();
    assert!(wait_until(|| logs().trim() == said), "{}", logs());
    assert_eq!(hoist(&["compose", "run", "--rm", "app"]).ok().trim(), said);
    assert!(hoist(&["compose", "run", "my-db"]).fails(125).contains("has a provider"));
    hoist(&["down"]).ok();
    let calls: Vec<String> = std::fs::read_to_string(calls).unwrap().lines().map(str::to_owned).collect();
    let up = "compose --project-name=cloud up --type=mysql --zone=a --zone=b my-db";
    assert_eq!(calls[1], up, "{calls:?}");
    assert_eq!(calls.last().unwrap(), &up.replace(" up ", " down "), "{calls:?}");
    let missing = host.hoist(&["up", "-d"]).fails(1);
    assert!(missing.contains("provider \"awesomecloud\": executable not found"), "{missing}");
}
