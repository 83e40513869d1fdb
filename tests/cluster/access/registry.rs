//! Pushing to the cluster, with Docker, skopeo and buildah.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, Ordering},
    thread,
};

use super::{ENDPOINT, Holder, RULES, Team};
use crate::support::{CommandOutput, TestHost, disk::TestDisk, dockerd::Dockerd, run, wait_until};

/// Runs a script in which `skopeo` and `buildah` are logged in to all managers.
fn with_login(holder: &Holder<'_>, script: &str) -> CommandOutput {
    let logins = r#"
        export REGISTRY_AUTH_FILE=$(mktemp -p .)
        login='{"auth": "'$(printf "user:$HOIST_TOKEN" | base64 -w0)'"}'
        echo "{\"auths\": {\"10.213.0.1:2378\": $login, \"10.213.0.2:2378\": $login, \"10.213.0.3:2378\": $login}}" >$REGISTRY_AUTH_FILE
        buildah() { command buildah --root $PWD/storage --runroot $PWD/storage-run --storage-driver vfs "$@"; }
        push() { skopeo copy -q --dest-tls-verify=false "$@"; }
        pull() { skopeo copy -q --src-tls-verify=false --all "docker://$1" "dir:$(mktemp -d -p .)"; }
    "#;
    holder.sh(&format!("{logins}\n{script}"))
}

/// Pushes busybox with a text in `/release`.
fn push_release(holder: &Holder<'_>, name: &str, release: &str) {
    let layer = format!("cp ../../root.tar layer.tar; echo {release} >release; tar rf layer.tar release");
    with_login(holder, &format!("{layer}; push tarball:layer.tar docker://{ENDPOINT}/{name}")).ok();
}

#[test]
fn docker_pushes_and_pulls_with_a_token() {
    let host = TestHost::new();
    host.write("access.yaml", "{endpoint: '127.0.0.1:2378', registry: true, projects: {shop: {deploy: [ci]}}}");
    host.hoist(&["access", "rules", "access.yaml"]).ok();
    host.write("token", &host.hoist(&["token", "create", "ci"]).ok());
    let docker = Dockerd::start(&host);
    let sh = |script: &str| {
        run(docker.command("sh").args(["-ec", &format!("docker() {{ sh bin/docker \"$@\"; }}; {script}")]))
    };

    let image = "127.0.0.1:2378/shop/web:1.4";
    sh(&format!("docker tag busybox {image}; docker push {image}")).fails(1);
    sh("echo wrong | docker login 127.0.0.1:2378 -u ci --password-stdin").fails(1);
    sh(&format!("docker login 127.0.0.1:2378 -u ci --password-stdin <token; docker push {image}")).ok();
    let refused = sh("docker tag busybox 127.0.0.1:2378/billing/api; docker push 127.0.0.1:2378/billing/api").fails(1);
    assert!(refused.contains("projects.billing.deploy"), "{refused}");

    let id = sh("docker inspect -f {{.Id}} busybox").ok();
    sh(&format!("docker rmi -f {id}")).ok();
    assert_eq!(sh(&format!("docker pull -q {image} >&2; docker inspect -f {{{{.Id}}}} {image}")).ok(), id);

    assert_eq!(host.hoist(&["run", "--rm", image, "echo", "runs"]).ok(), "runs\n");
    assert_eq!(
        host.hoist(&["registry", "ls", "shop", "--format", "{{.Name}} {{.PushedBy}}"]).ok(),
        "shop/web:1.4 ci\n"
    );
    host.hoist(&["registry", "rm", image]).ok();
    sh(&format!("docker pull {image}")).fails(1);
}

#[test]
fn a_push_is_refused_before_it_fills_the_disk() {
    let mut host = TestHost::new();
    host.kill_daemon();
    let _disk = TestDisk::tmpfs(&host.data_root(), "64m");
    host.start_daemon();
    host.write("access.yaml", "{endpoint: '127.0.0.1:2378', registry: true, projects: {shop: {deploy: [ci]}}}");
    host.hoist(&["access", "rules", "access.yaml"]).ok();
    let token = host.hoist(&["token", "create", "ci"]).ok();

    // Without a length, so that only the bytes that arrive can tell.
    let url = format!("https://127.0.0.1:2378/v2/shop/web/blobs/uploads/?digest=sha256:{}", "0".repeat(64));
    let push = format!("head -c 100M /dev/zero | curl -sk --oauth2-bearer {} -X POST -T - '{url}'", token.trim());
    let answer = host.other("sh", &["-c", &push]);
    assert!(answer.stdout.contains("too little space"), "{answer:?}");

    assert!(wait_until(|| host.data_root().join("registry/uploads").read_dir().unwrap().count() == 0));
    host.hoist(&["token", "rm", "ci"]).ok();
}

#[test]
fn an_image_for_two_platforms_keeps_its_digest_and_outlives_its_manager() {
    let team = Team::new(3, 0);
    let ci = team.user("ci", "shop");
    assert!(wait_until(|| team.m1("route ca >ca.crt").code == 0));

    let script = format!(
        "buildah manifest create list >&2
        for arch in amd64 arm64; do
            work=$(buildah from --arch $arch scratch); buildah add -q $work ../../root.tar / >&2
            buildah config --arch $arch $work; buildah commit -q --manifest list $work >&2
        done
        buildah manifest push -q --all list oci:layout:both
        skopeo copy -q --all --preserve-digests --dest-cert-dir ../.. oci:layout:both docker://{ENDPOINT}/shop/web:both
        buildah manifest push -q --all --cert-dir ../.. list docker://{ENDPOINT}/shop/other:1
        skopeo inspect --raw oci:layout:both | sha256sum"
    );
    let digest = with_login(&ci, &script).ok();
    team.lab(&["kill", "m1"]).ok();

    let read = "skopeo inspect --raw --tls-verify=false docker://10.213.0.3:2378/shop/web:both | sha256sum";
    assert!(wait_until(|| with_login(&ci, read).stdout == digest));
    with_login(
        &ci,
        "pull 10.213.0.2:2378/shop/web:both; buildah pull -q --tls-verify=false 10.213.0.3:2378/shop/other:1",
    )
    .ok();

    // Nodes need neither the endpoint's address nor a login.
    let service =
        format!("image: '{ENDPOINT}/shop/web:both', init: true, command: sleep 1000, deploy: {{replicas: 2}}");
    ci.write("compose.yaml", &format!("services: {{web: {{{service}}}}}"));
    assert!(wait_until(|| team.at("m2", "node ls --format '{{.Hostname}} {{.Status}}'").stdout.contains("m1 Down")));
    ci.hoist("-H tcp://10.213.0.2 up -d").ok();
    ci.wait_for("-H tcp://10.213.0.2 registry ls shop/web --format '{{.Tag}} {{.Copies}} {{.InUse}}'", "both 2 true");
}

#[test]
fn a_worker_follows_a_pushed_tag_and_pruning_keeps_what_is_used() {
    let team = Team::new(1, 1);
    let ci = team.user("ci", "shop");
    push_release(&ci, "shop/web:1.0.0", "old");

    ci.up(&format!(
        "
services:
  web:
    image: {ENDPOINT}/shop/web:1.0.0
    init: true
    command: /bin/sleep 1000
    x-hoist-update: {{tags: '~1.0', action: apply}}
    deploy: {{placement: {{constraints: [node.role == worker]}}}}"
    ))
    .ok();
    push_release(&ci, "shop/web:1.0.1", "new");
    ci.wait_for("compose exec -T web /bin/cat /release", "new");

    push_release(&ci, "shop/web:unused", "unused");
    push_release(&ci, "shop/web:newest", "newest");
    assert_eq!(ci.hoist("registry prune --keep 1 --dry-run").ok(), "shop/web:unused\n");
    assert_eq!(ci.hoist("registry prune --keep 1").ok(), "shop/web:unused\n");
    ci.is_refused("registry rm shop/web:1.0.0", "force");
    assert_eq!(ci.hoist("registry ls -q").ok().lines().count(), 3);
}

#[test]
fn what_runs_stays_in_use_and_owned_when_its_tag_or_the_endpoint_moves() {
    let team = Team::new(1, 0);
    let ci = team.user("ci", "shop");
    let bea = team.user("bea", "billing");
    let file = format!("services: {{web: {{image: '{ENDPOINT}/shop/web:1', init: true, command: /bin/sleep 1000}}}}");
    push_release(&ci, "shop/web:1", "old");
    ci.up(&file).ok();

    push_release(&ci, "shop/web:1", "new");
    let earlier = ci.hoist("registry ls --format '{{.Tag}} {{.InUse}} {{.Digest}}'").ok();
    let earlier = earlier.lines().find_map(|line| line.strip_prefix("<none> true ")).unwrap();
    ci.is_refused(&format!("registry rm shop/web@{earlier}"), "force");
    ci.hoist("up -d").ok();
    assert_eq!(ci.hoist("compose exec -T web /bin/cat /release").ok(), "new\n");

    team.write("access.yaml", &RULES.replace("endpoint: 10.213.0.1", "endpoint: hoist.localhost"));
    assert!(team.m1("access rules access.yaml").stderr.contains("can no longer be pulled"));
    assert_eq!(ci.hoist("registry prune --keep 0").ok(), "");
    bea.write("compose.yaml", &file);
    bea.is_refused("compose run --rm -T web /bin/cat /release", "projects.billing.external");
}

#[test]
fn an_upload_goes_on_after_a_broken_chunk() {
    let team = Team::new(1, 0);
    let ci = team.user("ci", "shop");
    let ask = |flags: &str, path: &str| {
        let shown = "-o /dev/null -w '%{http_code} %header{range} %header{location}'";
        ci.sh(&format!("curl -sk --oauth2-bearer $HOIST_TOKEN {shown} {flags} 'https://{ENDPOINT}{path}'")).stdout
    };
    let digest = ci.sh("head -c 2000 /dev/urandom >blob; split -b 1000 blob; sha256sum blob").ok();

    let upload = ask("-X POST", "/v2/shop/web/blobs/uploads/");
    let upload = upload.rsplit(' ').next().unwrap();
    assert!(ask("-X PATCH -T xaa", upload).starts_with("202 0-999"));
    ask("-X PATCH -H content-length:1000 --data-binary '' --max-time 2", upload);

    assert!(wait_until(|| ask("", upload).starts_with("204 0-999")));
    assert!(ask("-T xab", &format!("{upload}?digest=sha256:{}", &digest[..64])).starts_with("201"));
}

#[test]
fn another_project_can_neither_list_nor_read_nor_mount() {
    let team = Team::new(1, 0);
    let ci = team.user("ci", "shop");
    let bea = team.user("bea", "billing");
    push_release(&ci, "shop/web:1", "1");
    push_release(&bea, "billing/api:1", "2");

    let inspect = format!("skopeo inspect --raw --tls-verify=false docker://{ENDPOINT}/shop/web:1");
    let text = with_login(&ci, &inspect).ok();
    let manifest: serde_json::Value = serde_json::from_str(&text).unwrap();
    let blob = manifest["layers"][0]["digest"].as_str().unwrap();

    for outsider in [&bea, &team.user("support", "shop")] {
        for path in ["tags/list".to_owned(), "manifests/1".to_owned(), format!("blobs/{blob}")] {
            assert_eq!(outsider.status("GET", &format!("/v2/shop/web/{path}")), "403", "{path}");
        }
    }
    assert_eq!(bea.status("GET", "/v2/billing/%2E%2E/shop/web/tags/list"), "400");
    assert_eq!(bea.hoist("registry ls -q").ok(), "billing/api:1\n");
    bea.is_refused("registry rm shop/web:1", "projects.shop.deploy");
    bea.hoist("registry prune --keep 0").ok();

    // A digest is no permission: the mount becomes an ordinary upload.
    let mount = |into: &str| format!("/v2/{into}/blobs/uploads/?mount={blob}&from=shop/web");
    assert_eq!(bea.status("POST", &mount("billing/api")), "202");
    assert_eq!(bea.status("GET", &format!("/v2/billing/api/blobs/{blob}")), "404");
    bea.write("manifest", &text);
    let put = format!(
        "curl -sk --oauth2-bearer $HOIST_TOKEN -T manifest -H content-type:a/b https://{ENDPOINT}/v2/billing/api/manifests/2"
    );
    assert!(bea.sh(&put).ok().contains("MANIFEST_BLOB_UNKNOWN"));
    assert_eq!(ci.status("POST", &mount("pr-1/web")), "201");

    bea.write("compose.yaml", &format!("services: {{api: {{image: '{ENDPOINT}/shop/web:1'}}}}"));
    bea.is_refused("up -d", "projects.billing.external");
    bea.is_refused("compose pull", "projects.billing.external");
    with_login(&ci, &format!("pull {ENDPOINT}/shop/web:1")).ok();
}

#[test]
fn acknowledged_images_stay_complete_despite_pruning_and_a_crash() {
    push_during_pruning_and_a_crash(20);
}

#[test]
#[ignore = "takes several minutes; tests/soak runs it"]
fn a_hundred_acknowledged_images_stay_complete_despite_pruning_and_a_crash() {
    push_during_pruning_and_a_crash(100);
}

fn push_during_pruning_and_a_crash(pushes: usize) {
    let team = Team::new(3, 0);
    let ci = team.user("ci", "shop");
    let is_pushing = AtomicBool::new(true);

    // Each image is first pushed to a repository that is pruned, so that it shares all its blobs with a doomed one.
    let push = |number: usize| {
        let manager = format!("10.213.0.{}:2378", number % 3 + 1);
        let layers = format!("tarball:shared.tar:{number}.tar");
        let script = format!(
            "echo {number} >{number}; tar cf {number}.tar {number}
            push {layers} docker://{manager}/shop/doomed:{number} || true
            push {layers} docker://{manager}/shop/kept:{number}"
        );
        with_login(&ci, &script).code == 0
    };
    ci.sh("head -c 100000 /dev/urandom >shared; tar cf shared.tar shared").ok();

    let mut acknowledged = BTreeSet::new();
    thread::scope(|scope| {
        scope.spawn(|| {
            for _ in (0..50 * pushes).take_while(|_| is_pushing.load(Ordering::Relaxed)) {
                ci.hoist("-H tcp://10.213.0.3 registry prune --keep 0 shop/doomed");
                thread::sleep(std::time::Duration::from_millis(500));
            }
        });

        acknowledged.extend((0..pushes / 2).filter(|number| push(*number)));
        let crash = scope.spawn(|| {
            team.signal_daemon("m1", "KILL");
            team.lab(&["kill", "m1"]).ok();
            team.lab(&["start", "m1"]).ok();
        });
        // A push that the crash has interrupted is repeated, as CI would.
        acknowledged.extend((pushes / 2..pushes).filter(|number| wait_until(|| push(*number))));
        is_pushing.store(false, Ordering::Relaxed);
        crash.join().unwrap();
    });

    assert_eq!(acknowledged.len(), pushes);
    with_login(&ci, &format!("for number in $(seq 0 {}); do pull 10.213.0.2:2378/shop/kept:$number; done", pushes - 1))
        .ok();
}
