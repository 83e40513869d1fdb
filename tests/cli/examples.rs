//! Every compose file under `examples/` runs unchanged.

use crate::support::{self, TestHost};

fn file(name: &str) -> String {
    format!("{}/examples/{name}/compose.yaml", env!("CARGO_MANIFEST_DIR"))
}

#[test]
fn every_example_is_a_valid_file() {
    let root = format!("{}/examples", env!("CARGO_MANIFEST_DIR"));
    let mut seen = 0;
    for entry in std::fs::read_dir(root).unwrap() {
        let name = entry.unwrap().file_name().to_string_lossy().into_owned();
        if !std::path::Path::new(&file(&name)).exists() {
            // A script for the queue: tests/cluster/slurm.rs runs it.
            continue;
        }
        let mut command = std::process::Command::new(support::HOIST);
        let done = support::run(
            command.args(["compose", "-f", &file(&name), "config", "-q"]).envs([("TOKEN", "x"), ("DB_PASSWORD", "x")]),
        );
        assert_eq!(done.ok(), "", "{name}");
        seen += 1;
    }
    assert!(seen >= 3);
}

#[test]
fn the_compose_file_of_the_readme_runs() {
    let readme = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/README.md")).unwrap();
    let file = readme.split("```yaml\n").nth(1).unwrap().split("```").next().unwrap();

    let mut host = TestHost::new();
    let settings = host.write("daemon.json", r#"{"devices": {"lab.example/gpu": {"nodes": ["/dev/full"]}}}"#);
    host.restart_with(&["--config-file", &settings.display().to_string()]);
    host.busybox();
    host.write(
        "app/Dockerfile",
        "FROM busybox\nSTOPSIGNAL KILL\nCMD echo row >/data/index.html; httpd -f -p 8000 -h /data\n",
    );
    let file = host.write("app/compose.yaml", file).display().to_string();

    host.hoist(&["backup", "target", "add", "offsite", &host.path().join("offsite").display().to_string()]).ok();
    host.hoist(&["up", "-d", "--wait", "-f", &file]).ok();

    assert!(host.hoist(&["route", "ls"]).ok().contains("app.example.com"));
    assert!(host.hoist(&["gpu", "ls"]).ok().contains("app"));
    host.hoist(&["backup", "run", "app"]).ok();
}

#[test]
fn scale_example_responds_from_three_workers() {
    let host = TestHost::new();
    host.hoist(&["up", "-d", "--wait", "-f", &file("scale")]).ok();
    let mut seen = std::collections::BTreeSet::new();
    for _ in 0..60 {
        let page = host.get("http://127.0.0.1:8081/");
        let worker = page.lines().filter(|line| line.trim().starts_with("task:")).nth(1).map(str::to_owned);
        seen.extend(worker);
        if seen.len() == 3 {
            break;
        }
    }
    assert_eq!(seen.len(), 3, "{seen:?}");
    host.hoist(&["down", "-f", &file("scale")]).ok();
    assert_eq!(host.leftovers(), [] as [String; 0]);
}

#[test]
fn files_example_shows_configs_and_secrets() {
    let host = TestHost::new();
    let mut up = host.command(support::HOIST);
    support::run(up.args(["up", "-d", "-f", &file("files")]).env("TOKEN", "sesame").env("GREETING", "ahoy")).ok();
    let page = host.get("http://127.0.0.1:8082/");
    assert!(page.contains("ahoy, world") && page.contains("sesame"), "{page}");
    // The secret is not on disk, neither in the container's record nor in the cluster's.
    let found = host.other("grep", &["-rl", "sesame", &host.data_root().display().to_string()]);
    assert_eq!(found.stdout, "");
}
