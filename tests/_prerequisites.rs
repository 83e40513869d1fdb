//! Fails `cargo test` with one line if this machine cannot run the tests, before hundreds of them fail for that reason.
//! Cargo runs test binaries in the order of their names, so this one is the first.

use std::{env, io::Write, path::Path};

/// What `tests/run` installs from other sources than Debian, below `target/`.
const DOWNLOADED_TOOLS: [(&str, &str); 2] = [
    ("axe-core", "axe/node_modules/axe-core/axe.min.js"),
    ("submitit, Snakemake, Dask and JupyterHub", "slurm/installed.txt"),
];

fn missing() -> Vec<&'static str> {
    if !rustix::process::geteuid().is_root() {
        return vec!["root"];
    }
    let path = env::var_os("PATH").unwrap_or_default();
    let packages = include_str!("packages.txt").lines().filter(|line| !line.starts_with('#'));
    // Joining an absolute path replaces the directory.
    let packages = packages
        .filter_map(|line| line.split_once(' '))
        .filter(|(_, file)| !env::split_paths(&path).any(|dir| dir.join(file).exists()));
    let target = Path::new(env!("CARGO_MANIFEST_DIR")).join("target");
    let downloads = DOWNLOADED_TOOLS.into_iter().filter(|(_, file)| !target.join(file).exists());
    packages.chain(downloads).map(|(name, _)| name).collect()
}

#[test]
#[expect(clippy::exit, reason = "a panic would bury the line in the test runner's report")]
fn machine_has_root_and_all_test_packages() {
    let missing = missing().join(", ");
    if !missing.is_empty() {
        // Unlike `eprintln!`, this is not captured by the test runner.
        let remedy = "run tests/run as root, or only the unit tests with cargo test --workspace --lib";
        let _ = writeln!(std::io::stderr(), "these tests need {missing}: {remedy}");
        std::process::exit(1);
    }
}
