//! Credentials that the command line finds: helpers are asked once a registry is needed, and public images need none.

use std::{os::unix::fs::PermissionsExt, process::Command};

use crate::support::{CommandOutput, HOIST, TestHost, run};

/// Runs `hoist` with the host's own helpers in its PATH.
fn hoist(host: &TestHost, args: &[&str]) -> CommandOutput {
    let path = format!("{}:{}", host.path().join("bin").display(), std::env::var("PATH").unwrap_or_default());
    let command: &mut Command = &mut host.command(HOIST);
    run(command.args(args).env("PATH", path))
}

/// Makes `config.json` name a helper for the registry.
fn with_helper(host: &TestHost, registry: &str, name: &str) {
    host.write(".docker/config.json", &format!(r#"{{"credHelpers":{{"{registry}":"{name}"}},"auths":null}}"#));
}

#[test]
fn build_calls_the_credential_helper_of_each_registry() {
    let mut host = TestHost::new();
    host.busybox();
    let registry = host.registry_with_login("me", "secret");
    // The helper does not read its input, and records each call.
    let answer = r#"{"Username":"me","Secret":"secret"}"#;
    let script = format!("#!/bin/sh\necho asked >> {}\necho '{answer}'\n", host.path().join("asked").display());
    let helper = host.write("bin/docker-credential-test", &script);
    std::fs::set_permissions(helper, PermissionsExt::from_mode(0o755)).expect("a mode");
    with_helper(&host, &registry, "test");
    let base = format!("{registry}/base:1");
    hoist(&host, &["tag", "busybox", &base]).ok();
    hoist(&host, &["push", &base]).ok();
    hoist(&host, &["rmi", &base]).ok();
    host.write(
        "context/Dockerfile",
        "ARG REGISTRY\nFROM $REGISTRY/base:1\nRUN --mount=from=other,target=/o cat /o/etc/passwd > /passwd\n",
    );
    let (app, cache) =
        (format!("{registry}/app:1"), format!("type=registry,ref={registry}/cache:1,compression-level=1"));
    let (other, argument) = (format!("other=docker-image://{registry}/base:1"), format!("REGISTRY={registry}"));
    let asked = || std::fs::read_to_string(host.path().join("asked")).unwrap_or_default().lines().count();
    let before = asked();
    let flags = ["--network", "none", "--build-arg", &argument, "--build-context", &other, "--cache-to", &cache];
    hoist(&host, &[&["build", "--push", "-t", &app], flags.as_slice(), &["context"]].concat()).ok();
    // The helper is called for the base images, again when the push starts, and for the cache.
    assert_eq!(asked() - before, 3);
    assert_eq!(host.leftovers(), [] as [String; 0]);
}

#[test]
fn public_images_need_no_credential_helper() {
    let mut host = TestHost::new();
    host.busybox();
    let registry = host.registry();
    let image = format!("{registry}/public:1");
    host.hoist(&["tag", "busybox", &image]).ok();
    host.hoist(&["push", &image]).ok();
    host.hoist(&["rmi", &image]).ok();
    with_helper(&host, &registry, "of-nobody");
    let warning = format!("continuing without a login for {registry}: cannot run docker-credential-of-nobody");
    let pulled = hoist(&host, &["pull", &image]);
    assert!(pulled.stderr.contains(&warning), "{}", pulled.stderr);
    pulled.ok();
    host.hoist(&["rmi", &image]).ok();
    host.write("context/Dockerfile", &format!("FROM {image}\n"));
    let built = hoist(&host, &["build", "context"]);
    assert!(built.stderr.contains(&warning), "{}", built.stderr);
    built.ok();
    let done = hoist(&host, &["logout", &registry]);
    assert!(done.stderr.contains("may still have the credentials: cannot run"), "{}", done.stderr);
    done.ok();
    assert_eq!(host.leftovers(), [] as [String; 0]);
}
