//! Dockerfiles of any length: an additional step uses memory, but no stack.
#![allow(clippy::unwrap_used)] // a failure in a helper must fail the test

#[path = "../../../fuzz/src/directories.rs"]
mod directories;

use directories::{FuzzBuildResult, build};

#[test]
fn hundreds_of_steps_are_built_and_cached() {
    let dir = tempfile::tempdir().unwrap();
    let lines: String = (0..300).map(|at| format!("RUN true {at}\n")).collect();
    let FuzzBuildResult { config, layers, ran } = build(dir.path(), &format!("FROM scratch\n{lines}")).unwrap();
    assert_eq!((config["history"].as_array().unwrap().len(), layers, ran), (300, 0, 300));
    // All steps except the last are cached.
    let again = build(dir.path(), &format!("FROM scratch\n{lines}RUN more\n")).unwrap();
    assert_eq!(again.ran, 1);
}

#[test]
fn layers_beyond_the_mount_limit_are_merged() {
    let dir = tempfile::tempdir().unwrap();
    let lines: String = (0..420).map(|at| format!("COPY <<f /f{at}\n{at}\nf\n")).collect();
    let built = build(dir.path(), &format!("FROM scratch\n{lines}")).unwrap();
    assert_eq!(built.layers, 21);
}

#[test]
fn a_thousand_chained_stages_are_built() {
    let dir = tempfile::tempdir().unwrap();
    let mut text = "FROM scratch AS s0\nENV A=0\nCOPY <<f /f\nx\nf\n".to_owned();
    for at in 1..1000 {
        // Each stage is based on the previous one, and copies files from the previous one.
        let (base, from) = if at % 2 == 0 { ("scratch".to_owned(), at - 1) } else { (format!("s{}", at - 1), at - 1) };
        text.push_str(&format!("FROM {base} AS s{at}\nENV A={at}\nCOPY --from=s{from} /f /f\n"));
    }
    let FuzzBuildResult { config, layers, .. } = build(dir.path(), &text).unwrap();
    assert_eq!(layers, 2);
    assert!(config["config"]["Env"].as_array().unwrap().contains(&"A=999".into()), "{config}");
}

#[test]
fn a_hundred_thousand_env_instructions_are_built() {
    let dir = tempfile::tempdir().unwrap();
    let lines: String = (0..100_000).map(|at| format!("ENV A{at}=b\n")).collect();
    let FuzzBuildResult { config, ran, .. } = build(dir.path(), &format!("FROM scratch\n{lines}RUN true\n")).unwrap();
    assert_eq!((config["config"]["Env"].as_array().unwrap().len(), ran), (100_001, 1));
}

#[test]
fn total_size_of_environments_is_limited() {
    let dir = tempfile::tempdir().unwrap();
    let text = |commands: usize| {
        let lines: String = (0..commands).map(|at| format!("ENV A={at}\nRUN true\n")).collect();
        format!("FROM scratch\nENV LARGE={}\n{lines}", "x".repeat(1 << 20))
    };
    assert_eq!(build(dir.path(), &text(20)).unwrap().ran, 20);
    let refused = build(dir.path(), &text(300)).unwrap_err().to_string();
    assert!(refused.contains("the variables of all commands and stages take more than 256 MiB together"), "{refused}");
}
