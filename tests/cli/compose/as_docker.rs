//! Behaviour of Docker Compose that files and tools rely on.

use std::process::Stdio;

use serde_json::Value;

use crate::support::{self, HOIST, TestHost, wait_until};

/// The settings of a service that runs until it is stopped.
const IDLE: &str = "image: busybox, command: sleep 1000, stop_grace_period: 0s";

pub(super) fn project(text: &str) -> TestHost {
    let host = TestHost::new();
    host.busybox();
    write_project(&host, text);
    host
}

pub(super) fn write_project(host: &TestHost, text: &str) {
    host.write("compose.yaml", &format!("name: p\n{}", text.replace("IDLE", IDLE)));
}

fn config(host: &TestHost) -> Value {
    serde_json::from_str(&host.hoist(&["compose", "config", "--format", "json"]).ok()).unwrap()
}

/// Returns the steps that a command reports for an object.
fn steps(host: &TestHost, args: &[&str], object: &str) -> Vec<String> {
    let done = host.hoist(args);
    let lines = done.stderr.lines().filter_map(|line| line.trim().strip_prefix(object));
    let steps = lines.map(|step| step.trim().to_owned()).collect();
    done.ok();
    steps
}

#[test]
fn empty_values_leave_settings_unset() {
    let host = project(
        "services:
  web: {IDLE, platform: '${X:-}', restart: '', mac_address: '', dns: '', network_mode: '', stop_signal: '',
    environment: ['${X:+DEBUG=1}', EMPTY=], ports: [':8443:443'], networks: {default: {ipv4_address: ''}}}
  db: {IDLE, user: nobody, expose: [80]}
",
    );
    host.write("compose.override.yaml", "services:\n  web:\n  db:\n    user: ''\n    expose:\n");
    let services = config(&host)["services"].take();
    for key in ["platform", "restart", "mac_address", "dns", "network_mode", "stop_signal"] {
        assert_eq!(services["web"].get(key), None, "{key}");
    }
    assert_eq!(services["web"]["environment"], serde_json::json!({ "EMPTY": "" }));
    assert_eq!(services["web"]["ports"][0].get("host_ip"), None);
    assert_eq!((services["db"].get("user"), &services["db"]["expose"][0]), (None, &Value::from("80")));
    host.hoist(&["up", "-d"]).ok();
}

#[test]
fn errors_in_disabled_services_are_reported_once_they_are_enabled() {
    let host = project("services: {web: {IDLE}, extra: {profiles: [tools], networks: [elsewhere]}}");
    host.hoist(&["compose", "config", "-q"]).ok();
    assert!(host.hoist(&["compose", "--profile", "tools", "config", "-q"]).fails(1).contains("elsewhere"));
}

#[test]
fn pwd_is_set_without_a_shell_and_env_files_warn_of_unset_variables() {
    let host = project("services: {web: {IDLE, env_file: web.env, volumes: ['${PWD}/data:/data']}}");
    host.write(".env", "A=abc$first\n");
    host.write("web.env", "\nB=\"x$second\"\nC='$third'\n");
    let done = support::run(host.command(HOIST).env_remove("PWD").args(["compose", "config"]));
    let warnings = done.stderr.clone();
    assert!(warnings.contains("A: the variable first") && warnings.contains("web.env:2"), "{warnings}");
    assert!(!warnings.contains("third") && !warnings.contains("PWD"), "{warnings}");
    assert!(!done.ok().contains("source: /data"));
}

#[test]
fn progress_reports_every_step() {
    let host = project("services: {db: {IDLE, healthcheck: {test: 'true', interval: 1h}}}");
    let of_db = |args: &[&str]| steps(&host, args, "Container p-db-1");
    assert_eq!(of_db(&["up", "-d"]), ["Creating", "Created", "Starting", "Started"]);
    assert_eq!(of_db(&["up", "-d"]), ["Running"]);
    assert_eq!(of_db(&["compose", "stop"]), ["Stopping", "Stopped"]);
    assert_eq!(of_db(&["compose", "start"]), ["Starting", "Started"]);
    assert_eq!(of_db(&["down"]), ["Stopping", "Stopped", "Removing", "Removed"]);
}

#[test]
fn restart_follows_dependencies_and_their_conditions() {
    let host = project(
        "services:
  vpn: {IDLE, healthcheck: {test: 'echo >>/probes', interval: 100ms}}
  client: {IDLE, network_mode: 'service:vpn', depends_on: {vpn: {condition: service_healthy, restart: true}}}
",
    );
    host.hoist(&["up", "-d"]).ok();
    let namespace = |service| host.hoist(&["compose", "exec", "-T", service, "readlink", "/proc/1/ns/net"]).ok();
    for command in [&["compose", "restart", "vpn"][..], &["compose", "restart"]] {
        let order = steps(&host, command, "Container p-");
        assert_eq!(order, ["vpn-1  Restarting", "vpn-1  Started", "client-1  Restarting", "client-1  Started"]);
        assert_eq!(host.hoist(&["inspect", "-f", "{{.State.Health.Status}}", "p-vpn-1"]).ok(), "healthy\n");
        assert_eq!(namespace("client"), namespace("vpn"));
    }
}

#[test]
fn restart_reads_secret_and_config_files_again() {
    let host = project(
        "services: {web: {IDLE, secrets: [cert], configs: [conf]}}\nsecrets: {cert: {file: cert}}\nconfigs: {conf: {file: conf}}",
    );
    let write = |text| [host.write("cert", text), host.write("conf", text)];
    let seen_after_restart = || {
        host.hoist(&["compose", "restart"]).ok();
        host.hoist(&["compose", "exec", "-T", "web", "cat", "/run/secrets/cert", "/conf"]).ok()
    };
    write("old\n");
    host.hoist(&["up", "-d"]).ok();
    let files = write("new\n");
    assert_eq!(seen_after_restart(), "new\nnew\n");
    for file in files {
        std::fs::remove_file(file).unwrap();
    }
    assert_eq!(seen_after_restart(), "new\nnew\n", "without its file, the content stays");
}

#[test]
fn watch_gives_files_and_new_directories_to_the_containers_user() {
    let host = project(
        "services: {app: {IDLE, user: '33:44', develop: {watch: [{action: sync, path: src, target: /tmp/app, initial_sync: true}]}}}",
    );
    host.write("src/deep/main", "code");
    host.hoist(&["up", "-d"]).ok();
    let mut watch = host.command(HOIST).args(["watch", "--no-up"]).stderr(Stdio::null()).spawn().unwrap();
    let owners = || host.hoist(&["exec", "p-app-1", "stat", "-c", "%u:%g", "/tmp", "/tmp/app", "/tmp/app/deep/main"]);
    wait_until(|| owners().stdout == "0:0\n33:44\n33:44\n");
    watch.kill().unwrap();
    watch.wait().unwrap();
    assert_eq!(owners().ok(), "0:0\n33:44\n33:44\n");
}

#[test]
fn built_image_without_a_name_is_not_pushed_and_is_removed_without_containers() {
    let host = project("services: {app: {build: {no_cache_filter: last}}}");
    host.write("Dockerfile", "FROM busybox AS first\nRUN cat /proc/sys/kernel/random/uuid >/a\nFROM first AS last\nRUN cat /proc/sys/kernel/random/uuid >/b\n");
    let build = || {
        host.hoist(&["compose", "build"]).ok();
        ["/a", "/b"].map(|file| host.hoist(&["run", "--rm", "p-app", "cat", file]).ok())
    };
    let (first, second) = (build(), build());
    assert!(first[0] == second[0] && first[1] != second[1], "{first:?} {second:?}");
    assert_eq!(host.hoist(&["compose", "--dry-run", "push"]).ok(), "");
    host.hoist(&["down", "--rmi", "local"]).ok();
    assert_eq!(host.hoist(&["images", "-q", "p-app"]).ok(), "");
}

#[test]
fn ps_and_images_have_the_fields_of_compose() {
    let host = project("services: {web: {IDLE, volumes: ['data:/data']}}\nvolumes: {data: {}}");
    host.hoist(&["up", "-d"]).ok();
    let image = host.hoist(&["image", "inspect", "-f", "{{.Id}}", "busybox"]).ok();
    let format = r#"{{.Mounts}} {{.LocalVolumes}} {{.Networks}} {{.Label "com.docker.compose.image"}}"#;
    assert_eq!(host.hoist(&["compose", "ps", "--format", format]).ok(), format!("p_data 1 p_default {image}"));
    let images: Value = serde_json::from_str(&host.hoist(&["compose", "images", "--format", "json"]).ok()).unwrap();
    assert!(images[0]["ID"] == image.trim() && images[0]["Size"].is_u64(), "{images}");
}

#[test]
fn services_that_were_never_created_can_be_stopped_and_removed() {
    let host = project("services: {a: {IDLE}, b: {IDLE}}");
    host.hoist(&["compose", "stop"]).ok();
    host.hoist(&["up", "-d", "a"]).ok();
    host.hoist(&["compose", "stop", "b"]).ok();
    host.hoist(&["down", "b"]).ok();
    assert_eq!(host.hoist(&["ps", "--format", "{{.Names}}"]).ok(), "p-a-1\n");
    host.hoist(&["down", "a", "b"]).ok();
    assert_eq!(host.hoist(&["ps", "-aq"]).ok(), "");
}

#[test]
fn down_removes_what_run_has_created() {
    let host = project("services: {web: {IDLE, volumes: ['data:/data']}}\nvolumes: {data: {}}");
    host.hoist(&["compose", "run", "web", "true"]).ok();
    host.hoist(&["down", "--remove-orphans"]).ok();
    assert_eq!(host.hoist(&["ps", "-aq"]).ok(), "");
    assert_eq!(host.hoist(&["network", "ls", "-q", "--filter", "name=p_default"]).ok(), "");
    assert_eq!(host.hoist(&["volume", "ls", "-q"]).ok(), "p_data\n");
    host.hoist(&["down", "--volumes"]).ok();
    assert_eq!(host.hoist(&["volume", "ls", "-q"]).ok(), "");
}

#[test]
fn run_waits_only_for_the_conditions_of_its_dependencies() {
    let host = project(
        "services:
  job: {image: busybox, command: 'false'}
  started: {image: busybox, depends_on: [job]}
  completed: {image: busybox, depends_on: {job: {condition: service_completed_successfully}}}
",
    );
    assert_eq!(host.hoist(&["compose", "run", "--rm", "started", "echo", "hi"]).ok(), "hi\n");
    let refused = host.hoist(&["compose", "run", "--rm", "completed", "echo", "hi"]);
    assert!(refused.code != 0 && refused.stderr.contains("p-job-1 exited (1)"), "{refused:?}");
}

#[test]
fn projects_share_a_network_of_the_same_name_with_a_warning() {
    let host = project("services: {web: {IDLE}}\nnetworks: {default: {name: shared}}");
    host.hoist(&["up", "-d"]).ok();
    let second = host.hoist(&["up", "-d", "-p", "other"]);
    assert!(second.code == 0 && second.stderr.contains("declare it as external"), "{second:?}");
    host.hoist(&["exec", "p-web-1", "ping", "-c1", "other-web-1"]).ok();
    assert_eq!(steps(&host, &["down"], "Network shared"), ["Kept  service other_web uses it"]);
    host.hoist(&["down", "-p", "other"]).ok();
    assert_ne!(host.hoist(&["network", "ls", "-q", "--filter", "name=shared"]).ok(), "");
    host.hoist(&["down"]).ok();
    assert_eq!(host.hoist(&["network", "ls", "-q", "--filter", "name=shared"]).ok(), "");
}

#[test]
fn run_splits_the_entrypoint_into_words() {
    let host = project("services: {web: {IDLE}}");
    assert_eq!(host.hoist(&["compose", "run", "--rm", "--entrypoint", "sh -c", "web", "echo a"]).ok(), "a\n");
}

#[test]
fn json_progress_with_quiet_pull_has_steps_warnings_and_errors() {
    let host = project("services: {web: {IDLE, environment: ['A=$NOT_SET']}}");
    let lines = |service: &str| -> Vec<Value> {
        let done = host.hoist(&["compose", "--progress", "json", "up", "-d", "--quiet-pull", service]);
        done.stderr.lines().map(|line| serde_json::from_str(line).expect(line)).collect()
    };
    let first = lines("web");
    assert!(first.iter().any(|line| line["level"] == "warning"), "{first:?}");
    assert!(first.iter().any(|line| line["id"] == "Container p-web-1" && line["status"] == "Creating"), "{first:?}");
    assert_eq!(lines("other").last().unwrap()["error"], true);
}

#[test]
fn ps_uses_the_format_from_the_client_configuration() {
    let host = project("services: {web: {IDLE}}");
    host.write(".docker/config.json", r#"{"psFormat": "table {{.Names}}"}"#);
    host.hoist(&["up", "-d"]).ok();
    assert_eq!(host.hoist(&["compose", "ps"]).ok(), "NAMES\np-web-1\n");
}

#[test]
fn env_flags_without_a_value_read_the_dotenv_file() {
    let host = project("services: {web: {IDLE, environment: {A: file}}}");
    host.write(".env", "A=dotenv\n");
    host.hoist(&["up", "-d"]).ok();
    for command in ["run", "exec"] {
        assert_eq!(host.hoist(&["compose", command, "-T", "-e", "A", "web", "sh", "-c", "echo $A"]).ok(), "dotenv\n");
    }
}

#[test]
fn override_file_may_repeat_list_entries() {
    let host = project("services: {web: {IDLE, dns: 10.0.0.1, dns_search: [a.test], tmpfs: [/t]}}");
    let again = "services: {web: {dns: [10.0.0.1, 10.0.0.2], dns_search: a.test, tmpfs: '/t:size=1m'}}";
    host.write("compose.override.yaml", again);
    let web = config(&host)["services"]["web"].take();
    let expected = serde_json::json!([["10.0.0.1", "10.0.0.2"], ["a.test"], ["/t:size=1m"]]);
    assert_eq!(serde_json::json!([web["dns"], web["dns_search"], web["tmpfs"]]), expected);
}

#[test]
fn links_work_on_the_default_bridge_and_follow_a_recreated_target() {
    let host = project(
        "services:
  db: {IDLE, network_mode: bridge, environment: [VERSION]}
  web: {IDLE, network_mode: bridge, links: ['db:base']}
",
    );
    for version in ["1", "2"] {
        host.write(".env", &format!("VERSION={version}\n"));
        host.hoist(&["up", "-d"]).ok();
        let script = "ping -c1 base >/dev/null && echo $BASE_ENV_VERSION";
        assert_eq!(host.hoist(&["compose", "exec", "-T", "web", "sh", "-c", script]).ok().trim(), version);
    }
}

#[test]
fn ls_counts_paused_containers() {
    let host = project("services: {web: {IDLE}, db: {IDLE}}");
    host.hoist(&["up", "-d"]).ok();
    host.hoist(&["compose", "pause", "db"]).ok();
    assert!(wait_until(|| host.hoist(&["compose", "ls"]).ok().contains("paused(1), running(1)")));
    host.hoist(&["compose", "unpause", "db"]).ok();
    assert!(wait_until(|| host.hoist(&["compose", "ls"]).ok().contains("running(2)")));
}

#[test]
fn env_file_of_the_current_directory_overrides_that_of_the_project() {
    let host = project("services: {}");
    host.write(".env", "COMPOSE_FILE=deploy/compose.yaml\nNAME=outer\nCOMPOSE_PROFILES=extra\n");
    host.write("deploy/.env", "NAME=inner\nTAG=of-${NAME}\n");
    host.write("deploy/compose.yaml", "services: {web: {image: '$NAME:$TAG', profiles: [extra]}}");
    assert_eq!(config(&host)["services"]["web"]["image"], "outer:of-outer");
    let variables = host.hoist(&["compose", "config", "--variables", "--format", "yaml"]).ok();
    assert!(variables.starts_with("NAME:\n  name: NAME\n"), "{variables}");
}

#[test]
fn included_project_takes_values_from_its_own_env_file() {
    let host = project("include: [part/compose.yaml]\nservices: {outer: {IDLE, environment: [WORD]}}");
    host.write("part/.env", "WORD=inner\n");
    let part =
        "services: {inner: {image: busybox, environment: [WORD], secrets: [s]}}\nsecrets: {s: {environment: WORD}}";
    host.write("part/compose.yaml", part);
    let script = "echo $WORD $(cat /run/secrets/s)";
    assert_eq!(host.hoist(&["compose", "run", "--rm", "inner", "sh", "-c", script]).ok(), "inner inner\n");
    assert_eq!(config(&host)["services"]["outer"]["environment"]["WORD"], Value::Null);
}

#[test]
fn flags_of_run_override_the_service() {
    let host = project("services: {app: {IDLE, cap_drop: [ALL], cap_add: [CAP_CHOWN, KILL]}}");
    host.write("extra.env", "A=\"a b\"\nexport B=${A}c\nC=file\n");
    let script = "echo $A/$B/$C $(grep CapEff /proc/self/status)";
    let flags = ["compose", "run", "--rm", "--cap-drop=chown", "-eC=flag", "--env-from-file=extra.env", "--labels=a=b"];
    let output = host.hoist(&[&flags[..], &["app", "sh", "-c", script]].concat()).ok();
    assert_eq!(output, "a b/a bc/flag CapEff: 0000000000000020\n");
}

#[test]
fn empty_command_without_an_entrypoint_runs_that_of_the_image() {
    let host = project("services: {app: {build: ., command: '${COMMAND:-}'}}");
    host.write("Dockerfile", "FROM busybox\nCMD [\"echo\", \"default\"]\n");
    assert_eq!(host.hoist(&["compose", "run", "--rm", "app"]).ok(), "default\n");
}

#[test]
fn compose_variables_set_progress_and_names() {
    let host = project("services: {app: {IDLE}}");
    host.write(".env", "COMPOSE_COMPATIBILITY=true\n");
    let variables = [("COMPOSE_PROGRESS", "quiet"), ("COMPOSE_ANSI", "")];
    let done = support::run(host.command(HOIST).envs(variables).args(["compose", "--no-ansi", "up", "-d"]));
    assert_eq!((done.code, done.stderr.as_str()), (0, ""));
    assert_eq!(host.hoist(&["ps", "--format", "{{.Names}}"]).ok(), "p_app_1\n");
}

#[test]
fn watch_follows_directories_that_appear_and_disappear() {
    let host = project(
        "services: {app: {IDLE, develop: {watch: [{action: sync, path: first, target: /tmp/first, x-initialSync: true},
  {action: sync, path: later, target: /tmp/later}]}}}",
    );
    host.write("first", "");
    host.hoist(&["up", "-d"]).ok();
    let mut watch = host.command(HOIST).args(["watch", "--no-up"]).stderr(Stdio::null()).spawn().unwrap();
    let has = |path| host.hoist(&["exec", "p-app-1", "test", "-e", path]).code == 0;
    let started = wait_until(|| has("/tmp/first"));
    host.write("later/kept", "");
    let file = host.write("later/old/file", "");
    let copied = wait_until(|| has("/tmp/later/old/file") && has("/tmp/later/kept"));
    std::fs::rename(file.parent().unwrap(), host.path().join("moved")).unwrap();
    let removed = wait_until(|| !has("/tmp/later/old"));
    watch.kill().unwrap();
    watch.wait().unwrap();
    assert_eq!([started, copied, removed, has("/tmp/later/kept")], [true; 4]);
}

#[test]
fn volume_flag_of_run_names_a_volume_of_the_project() {
    let host =
        project("services: {db: {IDLE, volumes: ['data:/data']}, tool: {IDLE}}\nvolumes: {data: {labels: [a=b]}}");
    host.hoist(&["compose", "run", "--rm", "-v", "data:/restore", "tool", "touch", "/restore/rows"]).ok();
    assert_eq!(host.hoist(&["compose", "run", "--rm", "db", "ls", "/data"]).ok(), "rows\n");
    assert_eq!(host.hoist(&["volume", "ls", "--format", r#"{{.Name}} {{.Label "a"}}"#]).ok(), "p_data b\n");
}

#[test]
fn publish_filter_matches_the_port_of_the_host() {
    let host = project("services: {web: {IDLE, ports: ['8080:80'], expose: [81]}}");
    host.hoist(&["up", "-d"]).ok();
    let count = |filter| host.hoist(&["ps", "-qf", filter]).ok().lines().count();
    assert_eq!(["publish=8080", "publish=80", "publish=81", "expose=8080"].map(count), [1, 1, 0, 0]);
}

#[test]
fn run_refuses_a_missing_external_volume() {
    let host = project("services: {db: {IDLE, volumes: ['data:/data']}}\nvolumes: {data: {external: true}}");
    assert!(host.hoist(&["compose", "run", "--rm", "db", "true"]).fails(1).contains("external volume \""));
    assert_eq!(host.hoist(&["volume", "ls", "-q"]).ok(), "");
}

#[test]
fn env_files_expand_the_value_that_takes_precedence() {
    let host = project(
        "services: {app: {IDLE, hostname: $BOTH}, files: {IDLE, env_file: [1.env, 2.env], environment: [B=own]}}",
    );
    host.write("1.env", "A=1\nB=1\n");
    host.write("2.env", "A=2\nBOTH=$A-$B\n");
    let args = ["compose", "--env-file", "1.env", "--env-file", "2.env", "config", "app"];
    assert!(support::run(host.command(HOIST).env("B", "shell").args(args)).ok().contains("2-shell"));
    assert_eq!(config(&host)["services"]["files"]["environment"]["BOTH"], "2-own");
}

#[test]
fn executable_config_runs_and_logs_skip_a_service_that_keeps_none() {
    let host = project(
        "services: {blind: {image: busybox, logging: {driver: none}}, app: {image: busybox, command: /script, configs: [script]}}
configs: {script: {file: script}}",
    );
    host.write("script", "#!/bin/sh\necho ran\n");
    host.other("chmod", &["+x", "script"]).ok();
    host.hoist(&["up"]).ok();
    for flag in ["--no-color", "--follow"] {
        assert_eq!(host.hoist(&["compose", "logs", "--no-log-prefix", flag]).ok(), "ran\n");
    }
}

#[test]
fn anonymous_volumes_survive_repeated_and_failed_recreation() {
    let host = project("services: {db: {build: ., command: sleep 1000, stop_grace_period: 0s, volumes: [/listed]}}");
    host.write("Dockerfile", "FROM busybox\nVOLUME /declared\n");
    let up = |settings: &str| {
        host.write("compose.override.yaml", &format!("services: {{db: {{{settings}}}}}"));
        host.hoist(&["up", "-d", "--force-recreate"])
    };
    let rows = || host.hoist(&["exec", "p-db-1", "ls", "/declared/rows", "/listed/rows"]).stdout;
    up("").ok();
    host.hoist(&["exec", "p-db-1", "touch", "/declared/rows", "/listed/rows"]).ok();
    for broken in ["command: absent", "cpuset: '9999'"] {
        assert_ne!(up(broken).code, 0);
        up("").ok();
        assert_eq!(rows(), "/declared/rows\n/listed/rows\n", "{broken}");
    }
    up("volumes: !reset []").ok();
    assert_eq!(rows(), "/declared/rows\n");
}

#[test]
fn anonymous_volumes_survive_a_restart_of_the_daemon_between_two_containers() {
    let mut host = project("services: {db: {IDLE, volumes: [/data]}}");
    host.hoist(&["up", "-d"]).ok();
    host.hoist(&["exec", "p-db-1", "touch", "/data/rows"]).ok();
    // Only the creation of the new container finds this mistake.
    host.write("broken.yaml", r#"services: {db: {volumes_from: ["container:absent"]}}"#);
    assert_ne!(host.hoist(&["compose", "-f", "compose.yaml", "-f", "broken.yaml", "up", "-d"]).code, 0);
    assert_eq!(host.hoist(&["ps", "-aq"]).ok().trim(), "");
    host.restart_with(&[]);
    host.hoist(&["up", "-d"]).ok();
    host.hoist(&["exec", "p-db-1", "ls", "/data/rows"]).ok();
}

#[test]
fn seccomp_profile_is_relative_to_the_project() {
    let host = project("services: {}");
    host.write("part/compose.yaml", "services: {app: {image: busybox, security_opt: [seccomp=./profile.json]}}");
    host.write("part/profile.json", r#"{"defaultAction": "SCMP_ACT_ALLOW"}"#);
    for command in ["create", "run"] {
        host.hoist(&["compose", "-f", "part/compose.yaml", command, "app"]).ok();
    }
}

#[test]
fn keys_with_the_same_name_are_one_object() {
    let host = project(
        "services:
  a: {IDLE, volumes: ['one:/own', 'ext1:/ext'], networks: [one, ext1], configs: [one]}
  b: {IDLE, volumes: ['two:/own', 'ext2:/ext'], networks: [alias, ext2], configs: [two]}
volumes: {one: {name: own}, two: {name: own}, ext1: {name: ext, external: true}, ext2: {name: ext, external: true}}
networks:
  {alias: {name: own, external: true}, one: {name: own}, ext1: {name: ext, external: true}, ext2: {name: ext, external: true}}
configs: {one: {name: conf, content: text}, two: {name: conf, content: text}}",
    );
    host.hoist(&["volume", "create", "ext"]).ok();
    host.hoist(&["network", "create", "ext"]).ok();
    for _ in 0..2 {
        host.hoist(&["up", "-d"]).ok();
        host.hoist(&["exec", "p-a-1", "touch", "/own/file", "/ext/file"]).ok();
        host.hoist(&["exec", "p-b-1", "sh", "-c", "ls /own/file /ext/file /two && ping -c1 a.own"]).ok();
    }
    host.hoist(&["down", "-v"]).ok();
    assert_eq!(host.hoist(&["volume", "ls", "-q"]).ok(), "ext\n");
    // `down` never removes a network that any key declares as external.
    assert_eq!(host.hoist(&["network", "ls", "-f", "type=custom", "--format", "{{.Name}}"]).ok(), "ext\nown\n");
}

#[test]
fn create_leaves_a_changed_service_stopped_and_others_running() {
    let file = "services: {same: {IDLE}, web: {IDLE, environment: [V=1]}}";
    let host = project(file);
    host.hoist(&["up", "-d"]).ok();
    write_project(&host, &file.replace("V=1", "V=2"));
    host.hoist(&["compose", "create"]).ok();
    assert_eq!(
        host.hoist(&["compose", "ps", "-a", "--format", "{{.Service}} {{.State}}"]).ok(),
        "same running\nweb created\n"
    );
    host.hoist(&["compose", "start"]).ok();
    assert_eq!(host.hoist(&["exec", "p-web-1", "sh", "-c", "echo $V"]).ok(), "2\n");
}

#[test]
fn service_on_two_keys_of_one_network_has_the_aliases_of_both() {
    let host = project(
        "services: {web: {IDLE, networks: {a: {aliases: [one]}, b: {aliases: [two]}}}}
networks: {a: {name: shared}, b: {name: shared}}",
    );
    host.hoist(&["up", "-d"]).ok();
    host.hoist(&["run", "--rm", "--network", "shared", "busybox", "sh", "-c", "ping -c1 one && ping -c1 two"]).ok();
}

#[test]
fn watch_creates_and_removes_empty_directories_and_ends_on_sigterm() {
    let host = project(
        "services: {app: {IDLE, develop: {watch: [{action: sync, path: src, target: /app, initial_sync: true}]}}}",
    );
    host.write("src/main", "code");
    let empty = host.path().join("src/empty");
    std::fs::create_dir(&empty).unwrap();
    host.hoist(&["up", "-d"]).ok();
    let mut watch = host.command(HOIST).args(["watch", "--no-up"]).stderr(Stdio::null()).spawn().unwrap();
    let shows = |names: &str| wait_until(|| host.hoist(&["exec", "p-app-1", "ls", "-p", "/app"]).stdout == names);
    let created = shows("empty/\nmain\n");
    std::fs::remove_dir(&empty).unwrap();
    let removed = shows("main\n");
    // The removal has run a command in the container, which must not have left signals caught.
    host.other("kill", &[&watch.id().to_string()]).ok();
    let ended = wait_until(|| watch.try_wait().unwrap().is_some());
    watch.kill().unwrap();
    watch.wait().unwrap();
    assert_eq!((created, removed, ended), (true, true, true));
}

#[test]
fn name_in_the_file_is_corrected_or_if_empty_ignored() {
    let host = TestHost::new();
    for (written, used) in [("MyApp", "myapp"), ("_my app.2", "myapp2"), ("'${UNSET:-}'", "folder")] {
        host.write("folder/compose.yaml", &format!("name: {written}\nservices: {{web: {{image: busybox}}}}"));
        let shown = host.hoist(&["compose", "-f", "folder/compose.yaml", "config"]).ok();
        assert_eq!(shown.lines().next(), Some(format!("name: {used}").as_str()));
    }
}

#[test]
fn override_replaces_a_mount_whose_path_is_spelled_differently() {
    let host = project("services: {web: {IDLE, volumes: ['./one:/data/'], tmpfs: ['/run/:size=1m']}}");
    host.write("compose.override.yaml", "services: {web: {volumes: ['./two:/data'], tmpfs: [/run]}}");
    host.write("two/file", "second");
    assert_eq!(host.hoist(&["compose", "run", "--rm", "-T", "web", "cat", "/data/file"]).ok(), "second");
}

#[test]
fn failed_post_start_hook_fails_up_once_and_leaves_the_container_running() {
    let host = project("services: {web: {IDLE, post_start: [{command: [sh, -c, 'echo no table; exit 3']}]}}");
    let first = host.hoist(&["compose", "up", "-d"]);
    assert!(first.code != 0 && first.stderr.contains("exited with code 3: no table"), "{}", first.stderr);
    assert_eq!(host.hoist(&["compose", "ps", "--format", "{{.State}}"]).ok(), "running\n");
    host.hoist(&["compose", "up", "-d"]).ok();
}

#[test]
fn hook_that_fails_after_a_restart_does_not_start_the_container_again() {
    let host = project(
        "services:
  web:
    image: busybox
    restart: always
    stop_grace_period: 0s
    command: [sh, -c, 'until rm /crash 2>/dev/null; do sleep 0.05; done']
    post_start: [{command: [sh, -c, 'echo >>/hooks; mkdir /once']}]",
    );
    host.hoist(&["compose", "up", "-d"]).ok();
    host.hoist(&["exec", "-d", "p-web-1", "touch", "/crash"]).ok();
    assert!(wait_until(|| host.hoist(&["exec", "p-web-1", "cat", "/hooks"]).stdout == "\n\n"));
    // An update waits for the restart and its hook.
    host.hoist(&["update", "--restart", "always", "p-web-1"]).ok();
    assert_eq!(host.hoist(&["inspect", "-f", "{{.State.Status}} {{.RestartCount}}", "p-web-1"]).ok(), "running 1\n");
}

#[test]
fn keys_of_other_tools_do_not_recreate_a_service() {
    let file = |n| format!("services: {{web: {{IDLE, x-note: {n}, deploy: {{x-note: {n}}}, labels: {{x-note: a}}}}}}");
    let host = project(&file(1));
    host.hoist(&["compose", "up", "-d"]).ok();
    write_project(&host, &file(2));
    assert_eq!(steps(&host, &["compose", "up", "-d"], "Container p-web-1"), ["Running"]);
    write_project(&host, &file(2).replace("x-note: a", "x-note: b"));
    assert!(steps(&host, &["compose", "up", "-d"], "Container p-web-1").contains(&"Created".to_owned()));
}
