//! Which images a command builds, pulls, pushes and removes.

use std::process::Stdio;

use super::as_docker::project;
use crate::support::{HOIST, wait_until};

const DOCKERFILE: &str = "FROM busybox\nENV ORIGIN=built\nCMD [\"true\"]\n";

#[test]
fn run_and_scale_build_what_they_start() {
    let host = project("services: {app: {IDLE, depends_on: [db]}, db: {build: .}, worker: {build: .}}");
    host.write("Dockerfile", DOCKERFILE);
    host.hoist(&["compose", "run", "--rm", "app", "true"]).ok();
    host.hoist(&["compose", "scale", "worker=2"]).ok();
    host.hoist(&["inspect", "p-db-1", "p-worker-2"]).ok();
}

#[test]
fn build_takes_parallel_without_a_number_and_pushes_no_default_name() {
    let host = project("services: {app: {build: .}}");
    host.write("Dockerfile", DOCKERFILE);
    for flags in [&["--parallel"][..], &["--parallel", "app"], &["--parallel", "2"], &["--parallel", "--push"]] {
        host.hoist(&[&["compose", "build", "--force-rm"], flags].concat()).ok();
    }
    host.hoist(&["compose", "build", "--parallel", "0"]).fails(125);
}

#[test]
fn buildable_image_is_pulled_if_the_registry_has_it() {
    let mut host = project("services: {}");
    let image = format!("{}/app", host.registry());
    host.write("Dockerfile", DOCKERFILE);
    let origin = |settings: &str| {
        host.write("compose.yaml", &format!("name: p\nservices: {{app: {{image: '{image}', {settings}}}}}"));
        let origin = host.hoist(&["compose", "run", "--rm", "app", "sh", "-c", "echo ${ORIGIN:-pulled}"]).ok();
        host.hoist(&["rmi", "-f", &image]).ok();
        origin
    };
    assert_eq!(origin("build: ., pull_policy: missing"), "built\n");
    host.hoist(&["tag", "busybox", &image]).ok();
    host.hoist(&["push", &image]).ok();
    host.hoist(&["rmi", &image]).ok();
    assert_eq!(origin("build: ., pull_policy: missing"), "pulled\n");
    assert_eq!(origin("build: ./absent"), "pulled\n");
    assert_eq!(origin("build: ."), "pulled\n");
    assert_eq!(origin("build: ., pull_policy: build"), "built\n");

    super::files::leave_legacy_volume(&host, "p");
    assert_eq!(origin("build: ."), "built\n");
    assert_eq!(origin("build: {dockerfile: absent}"), "pulled\n");
}

#[test]
fn run_builds_only_the_platform_that_it_needs() {
    let host = project("services: {app: {build: {platforms: [linux/amd64, linux/arm64, linux/s390x]}}}");
    host.write("Dockerfile", DOCKERFILE);
    host.hoist(&["compose", "run", "--rm", "app"]).ok();
}

#[test]
fn pull_uses_the_default_platform_and_digests_are_resolved_with_the_login() {
    let mut host = project("services: {app: {image: '$IMAGE'}}");
    let registry = host.registry_with_login("user", "password");
    let image = format!("{registry}/app");
    host.hoist(&["login", "-u", "user", "-p", "password", &registry]).ok();
    host.write("source/Dockerfile", "FROM scratch\nCOPY Dockerfile /\n");
    host.hoist(&["build", "--platform", "linux/amd64,linux/arm64,linux/s390x", "--push", "-t", &image, "source"]).ok();
    host.hoist(&["rmi", &image]).ok();
    host.write(".env", &format!("IMAGE={image}\nDOCKER_DEFAULT_PLATFORM=linux/s390x\n"));
    host.hoist(&["compose", "pull", "--no-parallel"]).ok();
    assert_eq!(host.hoist(&["image", "inspect", "-f", "{{.Architecture}}", &image]).ok(), "s390x\n");
    assert!(host.hoist(&["compose", "config", "--resolve-image-digests"]).ok().contains("/app@sha256:"));
}

#[test]
fn insecure_network_covers_the_names_that_resolve_into_it() {
    let mut host = project("services: {}");
    // Only the resolver takes this for an address.
    let image = format!("{}/app", host.registry().replace("127.0.0.1", "127.1"));
    host.hoist(&["tag", "busybox", &image]).ok();
    host.restart_with(&["--insecure-registry", "10.0.0.0/8"]);
    host.hoist(&["push", &image]).fails(1);
    host.restart_with(&["--insecure-registry", "127.0.0.0/8"]);
    host.hoist(&["push", &image]).ok();
}

#[test]
fn ssh_key_files_reach_the_build_through_an_agent() {
    let host = project("services: {app: {build: {context: source, ssh: [deploy=key]}}}");
    host.other("ssh-keygen", &["-q", "-t", "ed25519", "-N", "", "-C", "the-deploy-key", "-f", "key"]).ok();
    host.write(
        "list.c",
        r#"#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>
int main(void) {
    struct sockaddr_un address = {AF_UNIX};
    char reply[999], request_identities[] = {0, 0, 0, 1, 11};
    int agent = socket(AF_UNIX, SOCK_STREAM, 0);
    strcpy(address.sun_path, getenv("SSH_AUTH_SOCK"));
    if (connect(agent, (void *)&address, sizeof address) || write(agent, request_identities, 5) != 5) return 1;
    return write(1, reply, read(agent, reply, sizeof reply)) < 0;
}"#,
    );
    host.write(
        "source/Dockerfile",
        "FROM busybox\nCOPY list /\nRUN --mount=type=ssh,id=deploy /list | strings >/keys\n",
    );
    host.other("cc", &["-static", "-o", "source/list", "list.c"]).ok();
    assert!(host.hoist(&["compose", "run", "--rm", "app", "cat", "/keys"]).ok().contains("the-deploy-key"));
    let error = host.hoist(&["build", "--ssh", "deploy=key,key.pub", "source"]).fails(1);
    assert!(error.contains("cannot load the SSH key key.pub"), "{error}");
}

#[test]
fn watch_prunes_the_unused_images_of_a_rebuilt_service() {
    let host = project(
        "services: {app: {build: source, develop: {watch: [{action: rebuild, path: source, initial_sync: true}]}}}",
    );
    host.write("source/Dockerfile", DOCKERFILE);
    let unrelated = host.hoist(&["build", "-q", "--label", "a=b", "source"]).ok();
    host.hoist(&["compose", "build"]).ok();
    let old = host.hoist(&["images", "-q", "p-app"]).ok();
    host.write("source/Dockerfile", &DOCKERFILE.replace("built", "rebuilt"));
    let mut watch = host.command(HOIST).args(["watch", "--no-up"]).stderr(Stdio::null()).spawn().unwrap();
    let pruned = wait_until(|| host.hoist(&["image", "inspect", old.trim()]).code != 0);
    watch.kill().unwrap();
    watch.wait().unwrap();
    assert!(pruned);
    host.hoist(&["image", "inspect", unrelated.trim(), "p-app"]).ok();
}

#[test]
fn pull_always_does_not_need_or_replace_built_images() {
    let mut host = project("services: {unnamed: {build: .}, named: {build: ., image: '$IMAGE'}}");
    let image = format!("{}/app", host.registry());
    host.write(".env", &format!("IMAGE={image}"));
    host.write("Dockerfile", DOCKERFILE);
    let is_built = |flags: &[&str]| {
        host.hoist(&[&["compose", "create", "--pull", "always"], flags].concat()).ok();
        host.hoist(&["inspect", "-f", "{{.Config.Env}}", "p-named-1"]).ok().contains("ORIGIN=built")
    };
    assert_eq!([is_built(&[]), is_built(&[])], [true, true]);
    host.hoist(&["compose", "run", "--rm", "--pull", "always", "unnamed"]).ok();
    host.hoist(&["tag", "busybox", &image]).ok();
    host.hoist(&["push", &image]).ok();
    assert_eq!([is_built(&["--build"]), is_built(&[])], [true, false]);
}
