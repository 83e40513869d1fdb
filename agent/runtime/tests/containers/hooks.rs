//! Hooks: when and where they run, and the state that they receive.

use serde_json::{Value, json};

use crate::harness::TestBundle;

fn hook(script: &str) -> Value {
    json!([{"path": "/bin/sh", "args": ["sh", "-c", script], "env": ["PATH=/bin:/usr/bin"]}])
}

#[test]
fn hooks_run_in_order_with_state_on_stdin() {
    let mut bundle = TestBundle::new("true");
    let log = bundle.dir.path().join("log");
    let note = |kind: &str| format!("echo {kind} $(cat | tr -d ' \\n') >> {}", log.display());
    // The startContainer hook runs in the container's root, and writes to a file that the host also sees.
    let inside = "echo startContainer $(cat | tr -d ' \\n') >> /etc/log; ln /etc/log /etc/log2";
    bundle.spec["hooks"] = json!({
        "prestart": hook(&note("prestart")),
        "createRuntime": hook(&note("createRuntime")),
        "createContainer": hook(&format!("{}; hostname >> {}", note("createContainer"), log.display())),
        "startContainer": hook(inside),
        "poststart": hook(&note("poststart")),
        "poststop": hook(&note("poststop")),
    });
    bundle.spec["annotations"] = json!({"a.b": "c"});
    assert_eq!(bundle.create(&[]), 0, "{}", bundle.file("err"));
    let pid = bundle.pid();
    let log = bundle.file("log");
    let lines: Vec<&str> = log.lines().collect();
    assert_eq!(lines.len(), 4, "{log}");
    for (line, kind) in lines.iter().zip(["prestart", "createRuntime", "createContainer"]) {
        let (name, state) = line.split_once(' ').unwrap();
        assert_eq!(name, kind);
        let state: Value = serde_json::from_str(state).unwrap();
        assert_eq!((state["id"].as_str(), state["status"].as_str()), (Some(bundle.id.as_str()), Some("creating")));
        assert_eq!(state["annotations"]["a.b"], "c");
        // A hook in the container's namespaces receives the process id that is valid there.
        assert_eq!(state["pid"], if kind == "createContainer" { 1 } else { pid });
    }
    assert_eq!(lines[3], "box");
    assert_eq!(bundle.oci(&["start", "{}"]).code, 0);
    assert!(bundle.file("rootfs/etc/log").starts_with("startContainer {"));
    assert!(bundle.file("log").contains("poststart {"));
    bundle.wait_until("the end", || bundle.state()["status"] == "stopped");
    assert_eq!(bundle.oci(&["delete", "{}"]).code, 0);
    assert!(bundle.file("log").lines().last().unwrap().starts_with("poststop {"));
}

#[test]
fn failing_hook_aborts_create() {
    for kind in ["prestart", "createRuntime", "createContainer", "startContainer"] {
        let mut bundle = TestBundle::new("echo ran");
        let stopped = bundle.dir.path().join("stopped");
        bundle.spec["hooks"] = json!({ kind: hook("echo because >&2; exit 3"), "poststop": hook(&format!("echo > {}", stopped.display())) });
        let done = bundle.run();
        assert_eq!((done.code, done.out.as_str()), (1, ""), "{kind}");
        assert!(done.err.contains(&format!("error running {kind} hook #0")), "{}", done.err);
        assert!(done.err.contains("because"), "{}", done.err);
        assert!(!bundle.has_cgroup());
        assert!(stopped.exists(), "{kind}: the container's end has hooks too");
        assert_eq!(bundle.oci(&["state", "{}"]).code, 1);
    }
}

#[test]
fn hook_effects_are_cleaned_up_after_any_failure() {
    let mut bundle = TestBundle::new("");
    bundle.args(&["/bin/nothing"]);
    let made = bundle.dir.path().join("made");
    let (make, take) = (format!("touch {}", made.display()), format!("rm {}", made.display()));
    bundle.spec["hooks"] = json!({"createRuntime": hook(&make), "poststop": hook(&take)});
    assert!(bundle.run().err.contains("not found"));
    assert!(!made.exists());
    assert_eq!(bundle.create(&[]), 1);
    assert!(!made.exists() && !bundle.has_cgroup());
    // A failing poststart hook also stops the container.
    bundle.args(&["sleep", "1000"]);
    bundle.spec["hooks"]["poststart"] = json!([{"path": "/bin/true"}, {"path": "/bin/false"}]);
    let said = bundle.run().err;
    assert!(said.contains("error running poststart hook #1"), "{said}");
    assert!(!made.exists() && !bundle.has_cgroup());
    assert_eq!(bundle.oci(&["state", "{}"]).code, 1);
}

#[test]
fn hooks_without_env_inherit_environment() {
    let mut bundle = TestBundle::new("cat /tmp/inside");
    bundle.spec["process"]["env"] = json!(["PATH=/bin", "ONE=two"]);
    let outside = bundle.dir.path().join("outside");
    let bare = |script: String| json!([{"path": "/bin/sh", "args": ["sh", "-c", script]}]);
    bundle.spec["hooks"] = json!({
        "createRuntime": bare(format!("echo $PATH > {}", outside.display())),
        "startContainer": bare("echo $ONE $HOME > /tmp/inside".into()),
    });
    let done = bundle.run();
    assert_eq!(done.out, "two /\n", "{}", done.err);
    assert_eq!(bundle.file("outside").trim(), std::env::var("PATH").unwrap());
}

#[test]
fn a_hook_that_takes_too_long_is_killed() {
    let mut bundle = TestBundle::new("true");
    bundle.spec["hooks"] = json!({"createRuntime": [{"path": "/bin/sleep", "args": ["sleep", "1000"], "timeout": 1}]});
    let done = bundle.run();
    assert_eq!(done.code, 1);
    assert!(done.err.contains("still running after 1 s"), "{}", done.err);
}

#[test]
fn a_poststop_hook_that_fails_is_a_warning() {
    let mut bundle = TestBundle::new("true");
    bundle.spec["hooks"] = json!({"poststop": hook("exit 1")});
    let done = bundle.run();
    assert_eq!(done.code, 0);
    assert!(done.err.contains("poststop"), "{}", done.err);
}

#[test]
fn invalid_hooks_are_rejected() {
    for hooks in
        [json!({"prestart": [{"path": "relative"}]}), json!({"poststop": [{"path": "/bin/true", "timeout": 0}]})]
    {
        let mut bundle = TestBundle::new("true");
        bundle.spec["hooks"] = hooks;
        assert!(bundle.run().err.contains("hooks."));
    }
}

#[test]
fn create_container_hook_starts_in_the_root_file_system() {
    let mut bundle = TestBundle::new("cat /etc/from-hook");
    bundle.spec["hooks"] = json!({ "createContainer": hook("echo hello > etc/from-hook") });
    let done = bundle.run();
    assert_eq!((done.code, done.out.as_str()), (0, "hello\n"), "{}", done.err);
}
