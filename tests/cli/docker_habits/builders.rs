//! What build scripts do.

use super::{host, run};
use crate::support::{HOIST, TestHost};

#[test]
fn created_builders_are_remembered_until_they_are_removed() {
    let host = TestHost::new();
    host.write("app/Dockerfile", "FROM scratch\nCOPY Dockerfile /\n");
    host.write("compose.yaml", "{name: demo, services: {app: {build: app}}}");
    let builders = || run(&host, "buildx ls --format {{.Name}}:{{.Status}}:{{.Current}}");

    assert_eq!(run(&host, "buildx create --name ci --driver docker-container --driver-opt network=host --use"), "ci");
    assert!(host.hoist(&["buildx", "create", "--name", "ci"]).fails(1).contains("already exists"));
    assert!(run(&host, "buildx inspect --bootstrap").starts_with("Name:      ci\nDriver:    docker-container\n"));
    run(&host, "buildx stop");
    assert_eq!(builders(), "ci:inactive:true\ndefault:running:false");

    run(&host, "buildx --builder ci build --platform linux/amd64,linux/arm64 app");
    host.other("env", &["BUILDX_BUILDER=ci", HOIST, "compose", "build"]).ok();

    let generated = run(&host, "buildx create");
    run(&host, &format!("buildx use {generated}"));
    run(&host, "buildx rm --all-inactive -f");
    assert_eq!(builders(), "ci:running:false\ndefault:running:true");

    host.hoist(&["buildx", "rm", "default", "ci"]).fails(1);
    assert!(host.hoist(&["compose", "build", "--builder", "ci"]).fails(1).contains("there is no builder"));
}

#[test]
fn builder_that_would_be_elsewhere_or_confined_is_refused() {
    let host = TestHost::without_daemon();

    for flag in
        ["--driver=kubernetes", "--append", "--driver-opt=image=x,memory=1g", "--driver-opt=network=none", "far"]
    {
        assert!(host.hoist(&["buildx", "create", flag]).fails(1).contains("is not supported"), "{flag}");
    }
    assert!(host.hoist(&["buildx", "create", "--name", "../x"]).fails(1).contains("invalid --name"));
}

#[test]
fn last_match_of_a_pattern_becomes_the_destination_file() {
    let host = host();
    host.write("app/app-plain.jar", "plain");
    host.write("app/app.jar", "whole");
    host.write("app/Dockerfile", "FROM busybox\nCOPY *.jar a\nADD *.jar b\nCOPY *.jar /tmp\nCMD cat a b /tmp/*\n");

    let built = host.hoist(&["build", "-t", "app", "app"]);

    assert!(built.stderr.contains("matches 2 files, and /a is the last"), "{}", built.stderr);
    assert_eq!(run(&host, "run --rm app"), "wholewholeplainwhole");
}

#[test]
fn no_cache_empties_the_cache_mounts_of_its_stages_once() {
    let host = host();
    let step = |id: &str| format!("RUN --mount=type=cache,id={id},target=/c printf x >>/c/runs; cp /c/runs /{id}\n");
    host.write(
        "app/Dockerfile",
        &format!("FROM busybox AS first\n{}{}FROM first\n{}", step("a"), step("a"), step("b")),
    );

    for (flag, expected) in
        [("-q", "/a:xx\n/b:x"), ("--no-cache-filter=first", "/a:xx\n/b:xx"), ("--no-cache", "/a:xx\n/b:x")]
    {
        run(&host, &format!("build -t app {flag} app"));
        assert_eq!(run(&host, "run --rm app grep x /a /b"), expected, "{flag}");
    }
}
