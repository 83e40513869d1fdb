//! Files that are far larger than real ones are refused with their limit.

use super::run;
use crate::support::{HOIST, TestHost};

#[test]
fn oversized_files_are_refused_on_every_route() {
    let host = TestHost::new();
    let large = format!("FROM scratch\n#{}\n", "x".repeat(8 << 20));
    host.write("large/Dockerfile", &large);
    host.write("long/Dockerfile", &"#\n".repeat(250_001));
    host.write("ignore/Dockerfile", "FROM scratch\nCOPY . /\n");
    host.write("ignore/.dockerignore", &large);
    host.write("compose.yaml", "{name: demo, services: {app: {build: large}}}");
    host.write("deep", &"[".repeat(100_000));

    for (script, expected) in [
        ("$0 build large", "larger than 8 MiB"),
        ("$0 build - <large/Dockerfile", "larger than 8 MiB"),
        ("$0 build long", "more than 250000 lines"),
        ("$0 build ignore", "larger than 8 MiB"),
        ("$0 compose build", "larger than 8 MiB"),
        ("$0 bake", "larger than 8 MiB"),
        ("$0 bake -f deep", "more than 1000 deep"),
        ("$0 queue rules large/Dockerfile", "larger than 8 MiB"),
        ("$0 queue rules deep", "more than 64 deep"),
        ("tar -cC large . | curl -s --unix-socket $1 --data-binary @- http://x/build >&2", "larger than 8 MiB"),
        ("tar -cC ignore . | curl -s --unix-socket $1 --data-binary @- http://x/build >&2", "larger than 8 MiB"),
    ] {
        let refused = host.other("sh", &["-c", script, HOIST, host.socket().to_str().unwrap()]);
        assert!(refused.stderr.contains(expected), "{script}: {}", refused.stderr);
    }
}

#[test]
fn times_in_the_rules_may_have_fractions() {
    let host = TestHost::new();
    host.write("rules.yaml", "partitions: [{name: all, default_time_hours: 1.5, max_time_hours: 2}]");
    host.write("negative.yaml", "keep_hours: -1");

    run(&host, "queue rules rules.yaml");

    assert!(run(&host, "scontrol show partition").contains("DefaultTime=01:30:00 MaxTime=02:00:00"));
    assert!(host.hoist(&["queue", "rules", "negative.yaml"]).fails(125).contains("expected a number from 0"));
}
