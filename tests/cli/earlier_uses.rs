//! Where releases have behaved differently, the uses of each of them work.

use crate::support::{CommandOutput, HOIST, TestHost, run, wait_until};

const SHOP_FILE: &str = "
x-idle: &idle {image: busybox, command: sleep 1000, stop_grace_period: 0s}
services:
  web: {<<: *idle, volumes: ['cache:/cache']}
  db: {<<: *idle, volumes: ['data:/data'], profiles: [storage]}
volumes: {cache: {}, data: {}}
";

fn host() -> TestHost {
    let host = TestHost::new();
    host.busybox();
    host
}

/// Runs `hoist` with arguments that contain no spaces.
fn hoist(host: &TestHost, line: &str) -> CommandOutput {
    host.hoist(&line.split(' ').collect::<Vec<_>>())
}

fn hoist_in(host: &TestHost, directory: &str, line: &str) -> CommandOutput {
    run(host.command(HOIST).current_dir(host.path().join(directory)).args(line.split(' ')))
}

fn volumes(host: &TestHost) -> Vec<String> {
    let mut names: Vec<String> = hoist(host, "volume ls -q").ok().lines().map(str::to_owned).collect();
    names.sort();
    names
}

#[test]
fn health_check_passes_with_bin_sh_or_the_shell_of_the_image() {
    let host = host();
    let images = [
        ("needs-shell", r#"SHELL ["env", "OWN=1", "sh", "-c"]"#, r#"test -n "$OWN" || exit 1"#),
        ("lacks-sh", "SHELL [\"ash\", \"-c\"]\nRUN rm /bin/sh", "true"),
        ("needs-sh", r#"SHELL ["sh", "-o", "pipefail", "-c"]"#, "false | true"),
    ];

    for (name, shell, check) in images {
        let check = format!("HEALTHCHECK --interval=100ms CMD test ! -e /broken && {check}");
        host.write("context/Dockerfile", &format!("FROM busybox\n{shell}\n{check}\n"));
        hoist(&host, &format!("build -t {name} context")).ok();
        hoist(&host, &format!("run -d --name box {name} sleep 1000")).ok();
        let health = || hoist(&host, "inspect -f {{.State.Health.Status}} box").ok();
        assert!(wait_until(|| health() == "healthy\n"), "{name}");

        hoist(&host, "exec box touch /broken").ok();
        assert!(wait_until(|| health() == "unhealthy\n"), "{name}");
        hoist(&host, "rm -f box").ok();
    }
}

#[test]
fn rmi_by_id_removes_all_tags_of_one_repository_with_or_without_force() {
    let host = TestHost::new();
    for command in ["rmi", "rmi --force"] {
        host.busybox();
        hoist(&host, "tag busybox busybox:second").ok();
        let id = hoist(&host, "inspect -f {{.Id}} busybox").ok();

        hoist(&host, &format!("{command} {}", id.trim())).ok();
        assert_eq!(hoist(&host, "images -q busybox").ok(), "");
    }
}

#[test]
fn init_works_under_any_seccomp_profile_and_the_command_stays_confined() {
    let host = host();
    let run_denying = |calls: &[&str], flag: &str, script: &str| {
        let rule = serde_json::json!({"names": calls, "action": "SCMP_ACT_ERRNO"});
        let profile = serde_json::json!({"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [rule]});
        host.write("profile.json", &profile.to_string());
        host.hoist(&["run", "--init", "--security-opt=seccomp=profile.json", flag, "busybox", "sh", "-c", script])
    };

    let calls_of_init = ["clone", "setpgid", "rt_sigtimedwait", "wait4", "kill"];
    let script = "kill -0 $$ || echo denied; true </proc/1/environ || echo hidden; exec grep Seccomp: /proc/1/status";
    for flag in ["--user=0", "--user=1000", "--security-opt=no-new-privileges"] {
        assert_eq!(run_denying(&calls_of_init, flag, script).ok(), "denied\nhidden\nSeccomp:\t2\n", "{flag}");
    }
    assert!(run_denying(&calls_of_init, "--cap-add=SYS_PTRACE", "true").stderr.contains("init process"));

    run_denying(&["setpgid"], "--rm", "kill -TERM 1; exec sleep 60").fails(143);
    assert_eq!(run_denying(&["chroot"], "--rm", "echo visible >/proc/1/fd/1").ok(), "visible\n");
}

#[test]
fn env_file_of_the_current_directory_names_a_new_project_but_renames_no_existing_one() {
    let host = host();
    host.write("shop/compose.yaml", SHOP_FILE);
    host.write("shop/sub/.env", "COMPOSE_PROJECT_NAME=renamed\n");
    let below = |line: &str| hoist_in(&host, "shop/sub", line).ok();

    below("up -d");
    assert_eq!(volumes(&host), ["renamed_cache"]);

    // Both names exist.
    hoist_in(&host, "shop", "up -d").ok();
    below("down -v");
    assert_eq!(volumes(&host), ["shop_cache"]);

    // Removing the second project again leaves the first alone.
    below("down -v");
    below("compose rm -sf");

    // Only the project's own name exists: first with containers, then with nothing but its volume.
    below("compose exec web touch /cache/kept");
    assert!(below("compose config").contains("name: shop\n"));
    below("down -p shop");
    below("up -d");
    assert_eq!(below("compose exec web ls /cache"), "kept\n");
    assert_eq!(volumes(&host), ["shop_cache"]);
}

#[test]
fn env_file_with_files_and_name_starts_a_second_project_unless_the_first_is_from_an_earlier_release() {
    let host = host();
    host.write("shop/compose.yaml", SHOP_FILE);
    host.write("staging/.env", "COMPOSE_FILE=../shop/compose.yaml\nCOMPOSE_PROJECT_NAME=staging\n");

    hoist_in(&host, "shop", "up -d").ok();
    hoist_in(&host, "staging", "up -d").ok();
    assert_eq!(volumes(&host), ["shop_cache", "staging_cache"]);
    hoist_in(&host, "staging", "down -v").ok();
    hoist_in(&host, "shop", "down -v").ok();

    let labels = "--label com.docker.compose.project=shop --label com.docker.compose.version=0.1.0";
    hoist(&host, &format!("volume create {labels} shop_cache")).ok();
    hoist_in(&host, "staging", "up -d").ok();
    assert_eq!(volumes(&host), ["shop_cache"]);

    hoist_in(&host, "staging", "down -v").ok();
    assert_eq!(hoist(&host, "ps -aq").ok(), "");
    assert_eq!(volumes(&host), ["shop_cache"]);
}

#[test]
fn down_removes_no_further_volumes_because_it_ignores_a_file() {
    let host = host();
    host.write("other/compose.yaml", "services: {other: {image: busybox}}");
    let left_by = |own_file: &str, directory: &str, command: &str| {
        host.write("shop/compose.yaml", SHOP_FILE);
        hoist_in(&host, "shop", "up -d --profile storage").ok();
        host.write("shop/compose.yaml", own_file);
        hoist_in(&host, directory, command).ok();
        assert_eq!(hoist(&host, "ps -aq").ok(), "");
        volumes(&host)
    };

    assert_eq!(left_by("services: [", "shop", "down -p shop -v"), ["shop_cache", "shop_data"]);
    assert_eq!(left_by(SHOP_FILE, "other", "down -p shop -v"), ["shop_data"]);

    assert!(left_by("services: [", "shop", "down -p shop -v --profile *").is_empty());
    assert!(left_by(SHOP_FILE, "other", "down -p shop -v --remove-orphans").is_empty());
    assert!(left_by(SHOP_FILE, ".", "down -p shop -v").is_empty());
}

#[test]
fn compose_run_mounts_an_unprefixed_volume_unless_the_project_has_its_own() {
    let host = host();
    host.write("shop/compose.yaml", SHOP_FILE);
    hoist(&host, "run --rm -v cache:/v busybox touch /v/unprefixed").ok();
    let list = || hoist_in(&host, "shop", "compose run --rm -v cache:/v db ls /v");
    assert_eq!(list().ok(), "unprefixed\n");

    hoist_in(&host, "shop", "compose run --rm web touch /cache/own").ok();
    let listed = list();
    assert!(listed.stderr.contains("to reach volume cache"), "{listed:?}");
    assert_eq!(listed.ok(), "own\n");
}

#[test]
fn compose_run_reads_env_files_with_quoted_or_literal_values() {
    let host = host();
    host.write("shop/compose.yaml", SHOP_FILE);
    let environment = |text: &str| {
        host.write("shop/extra.env", text);
        hoist_in(&host, "shop", "compose run --rm --env-from-file extra.env web env")
    };

    assert!(environment("WORD='a b'\n").ok().contains("WORD=a b\n"));
    assert!(environment("WORD='tis\n").ok().contains("WORD='tis\n"));
    assert!(environment("WORD=${NOT_SET:?}\n").stderr.contains("invalid --env-from-file"));
}

#[test]
fn compose_push_includes_build_tags_except_local_aliases() {
    let host = TestHost::new();
    host.write(
        "compose.yaml",
        "services: {app: {image: 'localhost/app:1', build: {context: ., tags: ['localhost/app:2', 'app:dev']}}}",
    );

    let planned = hoist(&host, "compose --dry-run push").ok();
    assert_eq!(planned, "push image localhost/app:1\npush image localhost/app:2\n");
}

#[test]
fn cp_writes_to_a_device_or_pipe_without_replacing_it() {
    let host = host();
    hoist(&host, "create --name box busybox").ok();

    host.other("mknod", &["null", "c", "1", "3"]).ok();
    hoist(&host, "cp box:/etc/passwd null").ok();
    host.other("test", &["-c", "null"]).ok();

    assert!(hoist(&host, "cp box:/etc/passwd /proc/self/fd/1").ok().starts_with("root:"));
}
