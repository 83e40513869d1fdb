//! Checks the code's structure: which crate may import which, and which crates may contain `unsafe`.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    process::Command,
};

/// The crate that every crate may import.
const TOOLBOX_CRATE: &str = "hoist-toolbox";
/// Like the log, the timeline takes entries from every crate.
const TIMELINE_CRATE: &str = "hoist-timeline";

/// Hoist's crates, each with the other crates of Hoist that it may import. Imports only go from upper to lower layers.
const ALLOWED_CRATE_DEPENDENCIES: &[(&str, &[&str])] = &[
    ("hoist-macros", &[]),
    ("hoist-frozen", &[]),
    (TOOLBOX_CRATE, &["hoist-macros"]),
    ("hoist-proto", &[]),
    (TIMELINE_CRATE, &["hoist-proto"]),
    ("hoist-journal", &["hoist-proto"]),
    ("hoist-code", &[]),
    ("hoist-oci", &["hoist-proto"]),
    ("hoist-registry", &["hoist-proto", "hoist-oci"]),
    ("hoist-build-base", &["hoist-proto", "hoist-oci"]),
    ("hoist-compose", &["hoist-proto"]),
    ("hoist-convert", &["hoist-proto", "hoist-compose"]),
    ("hoist-link", &["hoist-proto"]),
    ("hoist-template", &[]),
    ("hoist-store", &["hoist-proto"]),
    ("hoist-raft", &["hoist-proto", "hoist-store"]),
    ("hoist-choice", &["hoist-proto"]),
    ("hoist-scheduler", &["hoist-proto", "hoist-store", "hoist-choice"]),
    ("hoist-queue", &["hoist-proto", "hoist-choice"]),
    ("hoist-runtime", &["hoist-proto"]),
    ("hoist-image", &["hoist-proto", "hoist-oci", "hoist-registry"]),
    ("hoist-network", &["hoist-proto"]),
    ("hoist-proxy", &["hoist-proto", "hoist-link", "hoist-network", "hoist-runtime"]),
    ("hoist-backup", &["hoist-proto", "hoist-engine", "hoist-volume"]),
    ("hoist-volume", &["hoist-proto"]),
    ("hoist-build", &["hoist-proto", "hoist-oci", "hoist-build-base"]),
    ("hoist-device", &["hoist-proto", "hoist-choice"]),
    (
        "hoist-engine",
        &[
            "hoist-code",
            "hoist-proto",
            "hoist-runtime",
            "hoist-image",
            "hoist-build",
            "hoist-network",
            "hoist-volume",
            "hoist-device",
        ],
    ),
    (
        "hoist-manager",
        &[
            "hoist-proto",
            "hoist-choice",
            "hoist-compose",
            "hoist-convert",
            "hoist-link",
            "hoist-store",
            "hoist-raft",
            "hoist-scheduler",
            "hoist-queue",
        ],
    ),
    ("hoist-apptainer", &["hoist-image", "hoist-device"]),
    ("hoist-docker", &["hoist-proto", "hoist-oci", "hoist-registry", "hoist-build-base"]),
    (
        "hoist-cluster",
        &[
            "hoist-proto",
            "hoist-link",
            "hoist-manager",
            "hoist-raft",
            "hoist-agent",
            "hoist-engine",
            "hoist-image",
            "hoist-proxy",
        ],
    ),
    (
        "hoist-api",
        &[
            "hoist-code",
            "hoist-journal",
            "hoist-docker",
            "hoist-backup",
            "hoist-proxy",
            "hoist-cluster",
            "hoist-proto",
            "hoist-link",
            "hoist-manager",
            "hoist-store",
            "hoist-raft",
            "hoist-engine",
            "hoist-runtime",
            "hoist-image",
            "hoist-network",
            "hoist-volume",
            "hoist-build",
            "hoist-device",
        ],
    ),
    // The dashboard displays data from the API's handlers, and reloads compose files to bring projects up.
    (
        "hoist-dashboard",
        &[
            "hoist-api",
            "hoist-compose",
            "hoist-docker",
            "hoist-cluster",
            "hoist-proto",
            "hoist-link",
            "hoist-convert",
            "hoist-store",
            "hoist-raft",
            "hoist-engine",
            "hoist-runtime",
            "hoist-image",
            "hoist-network",
            "hoist-volume",
            "hoist-build",
            "hoist-device",
        ],
    ),
    ("hoist-automation", &["hoist-api", "hoist-link", "hoist-proto", "hoist-manager", "hoist-store", "hoist-image"]),
    ("hoist-args", &["hoist-proto"]),
    // The command line knows the API's types, but not the server.
    ("hoist-cli-base", &["hoist-args", "hoist-docker", "hoist-proto", "hoist-template", "hoist-oci", "hoist-link"]),
    ("hoist-ssh", &["hoist-cli-base", "hoist-docker", "hoist-proto"]),
    (
        "hoist-cli-engine",
        &["hoist-args", "hoist-cli-base", "hoist-docker", "hoist-proto", "hoist-oci", "hoist-registry"],
    ),
    (
        "hoist-cli-compose",
        &[
            "hoist-args",
            "hoist-cli-base",
            "hoist-cli-engine",
            "hoist-docker",
            "hoist-proto",
            "hoist-compose",
            "hoist-convert",
            "hoist-oci",
            "hoist-registry",
            "hoist-build-base",
        ],
    ),
    ("hoist-cli-cluster", &["hoist-args", "hoist-cli-base", "hoist-docker", "hoist-proto", "hoist-link"]),
    (
        "hoist-cli-fleet",
        &["hoist-args", "hoist-cli-base", "hoist-cli-cluster", "hoist-cli-engine", "hoist-docker", "hoist-proto"],
    ),
    (
        "hoist-cli",
        &[
            "hoist-cli-fleet",
            "hoist-link",
            "hoist-code",
            "hoist-args",
            "hoist-cli-base",
            "hoist-cli-engine",
            "hoist-cli-compose",
            "hoist-cli-cluster",
            "hoist-docker",
            "hoist-proto",
            "hoist-compose",
            "hoist-convert",
            "hoist-oci",
            "hoist-ssh",
        ],
    ),
    (
        "hoist-cli-local",
        &[
            "hoist-args",
            "hoist-cli-base",
            "hoist-cli-cluster",
            "hoist-docker",
            "hoist-proto",
            "hoist-apptainer",
            "hoist-runtime",
            "hoist-network",
        ],
    ),
    (
        "hoist-agent",
        &[
            "hoist-proto",
            "hoist-proxy",
            "hoist-link",
            "hoist-engine",
            "hoist-image",
            "hoist-build",
            "hoist-network",
            "hoist-volume",
            "hoist-runtime",
        ],
    ),
    // The simulation runs the real agent on machines without an engine.
    ("hoist-simulation", &["hoist-proto", "hoist-store", "hoist-raft", "hoist-manager", "hoist-agent"]),
];

/// The crates that call the kernel directly. All others forbid `unsafe`; the binary needs it for the programs that run
/// inside containers.
const UNSAFE_ALLOWED: &[&str] =
    &["hoist-runtime", "hoist-image", "hoist-network", "hoist-device", "hoist-apptainer", "hoist"];

fn metadata() -> serde_json::Value {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--no-deps", "--format-version=1", "--offline"])
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "cargo metadata: {}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).expect("cargo metadata prints JSON")
}

/// With a second binary `cargo run` would not know which one to run.
#[test]
fn workspace_has_one_binary() {
    let metadata = metadata();
    let targets =
        metadata["packages"].as_array().unwrap().iter().flat_map(|package| package["targets"].as_array().unwrap());
    let binaries = targets.filter(|target| target["kind"].as_array().unwrap().iter().any(|kind| kind == "bin"));
    assert_eq!(binaries.map(|target| target["name"].as_str().unwrap()).collect::<Vec<_>>(), ["hoist"]);
}

#[test]
fn crates_depend_only_on_lower_layers() {
    let house: BTreeMap<&str, &[&str]> = ALLOWED_CRATE_DEPENDENCIES.iter().copied().collect();
    let mut wrong = Vec::new();
    for package in metadata()["packages"].as_array().unwrap() {
        let name = package["name"].as_str().unwrap();
        if name == "hoist" {
            continue;
        }
        let Some(allowed) = house.get(name) else {
            wrong.push(format!("{name} has no floor in the house"));
            continue;
        };
        for dependency in package["dependencies"].as_array().unwrap() {
            let import = dependency["name"].as_str().unwrap();
            let for_tests = dependency["kind"].as_str() == Some("dev");
            let is_for_all = [TOOLBOX_CRATE, TIMELINE_CRATE].contains(&import);
            if import.starts_with("hoist") && !is_for_all && !for_tests && !allowed.contains(&import) {
                wrong.push(format!("{name} may not import {import}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// The directories of the crates that the client may contain. Those of the daemon's parts are not among them.
const CLIENT_DIRECTORIES: &[&str] = &["cli", "compose", "proto", "toolbox", "api/types"];

#[test]
fn client_contains_no_crate_of_the_daemon() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let tree = Command::new(env!("CARGO"))
        .args(["tree", "--offline", "--package=hoist", "--no-default-features", "--edges=normal", "--prefix=none"])
        .current_dir(root)
        .output()
        .expect("cargo runs");
    assert!(tree.status.success(), "cargo tree: {}", String::from_utf8_lossy(&tree.stderr));

    let tree = String::from_utf8(tree.stdout).unwrap();
    let inside = format!("({}/", root.display());
    let directories: Vec<&str> =
        tree.lines().filter_map(|line| line.split_once(&inside)?.1.split(')').next()).collect();
    assert!(directories.contains(&"cli/compose"), "{tree}");

    let is_allowed = |directory: &&str| CLIENT_DIRECTORIES.iter().any(|own| Path::new(directory).starts_with(own));
    let others: Vec<&str> = directories.into_iter().filter(|directory| !is_allowed(directory)).collect();
    assert!(others.is_empty(), "the client depends on {others:?}");
}

#[test]
fn unsafe_is_limited_to_kernel_interface_crates() {
    let mut wrong = Vec::new();
    for package in metadata()["packages"].as_array().unwrap() {
        let name = package["name"].as_str().unwrap();
        if UNSAFE_ALLOWED.contains(&name) {
            continue;
        }
        let root = Path::new(package["manifest_path"].as_str().unwrap()).with_file_name("src").join("lib.rs");
        let text = std::fs::read_to_string(&root).unwrap();
        if !text.contains("#![forbid(unsafe_code)]") {
            wrong.push(format!("{name} does not forbid unsafe code"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Crates whose name in the code differs from the package's.
const RENAMED_CRATES: &[(&str, &str)] = &[("hcl-rs", "hcl")];

/// An unused dependency costs build time.
#[test]
fn dependencies_are_used() {
    let mut unused = Vec::new();
    for package in metadata()["packages"].as_array().unwrap() {
        let directory = Path::new(package["manifest_path"].as_str().unwrap()).parent().unwrap();
        let code = |places: &[&str]| places.iter().map(|place| sources(&directory.join(place))).collect::<String>();
        let product = code(&["src"]);
        let development = code(&["tests", "examples", "benches", "fuzz/src"]);
        // Only generated code uses these dependencies.
        let generated = if product.contains("include_proto!") { "prost tonic_prost" } else { "" };
        for dependency in package["dependencies"].as_array().unwrap() {
            let name = dependency["name"].as_str().unwrap();
            let name = dependency["rename"].as_str().unwrap_or(name);
            let word = RENAMED_CRATES.iter().find(|(package, _)| *package == name).map_or(name, |(_, word)| word);
            let word = word.replace('-', "_");
            let is_used = match dependency["kind"].as_str() {
                Some("build") => has_word(&code(&["build.rs"]), &word),
                Some("dev") => has_word(&development, &word) || has_word(&product, &word),
                _ => has_word(generated, &word) || has_word(&product, &word),
            };
            if !is_used {
                unused.push(format!("{} does not use {name}", package["name"].as_str().unwrap()));
            }
        }
    }
    assert!(unused.is_empty(), "{}", unused.join("\n"));
}

fn has_word(code: &str, word: &str) -> bool {
    let is_in_word = |c: char| c.is_alphanumeric() || c == '_';
    code.match_indices(word)
        .any(|(at, _)| !code[..at].ends_with(is_in_word) && !code[at + word.len()..].starts_with(is_in_word))
}

/// Returns the text of a file, or of all Rust files in a directory.
fn sources(path: &Path) -> String {
    files(path).into_iter().map(|(_, text)| text).collect()
}

/// Returns a file, or all Rust files in a directory, with their text.
fn files(path: &Path) -> Vec<(PathBuf, String)> {
    if path.is_file() {
        return vec![(path.to_owned(), std::fs::read_to_string(path).unwrap())];
    }
    let entries = std::fs::read_dir(path).into_iter().flatten().map(|entry| entry.unwrap().path());
    entries
        .filter(|path| path.is_dir() || path.extension().is_some_and(|end| end == "rs"))
        .flat_map(|path| files(&path))
        .collect()
}

/// Returns the source files of all crates that have a matching line, relative to the repository's root.
fn places_of(line: impl Fn(&str) -> bool) -> Vec<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let packages = metadata()["packages"].as_array().unwrap().clone();
    let sources = packages
        .iter()
        .flat_map(|package| files(&Path::new(package["manifest_path"].as_str().unwrap()).with_file_name("src")));
    let found = sources.filter(|(_, code)| code.lines().any(&line));
    let mut found: Vec<String> =
        found.map(|(path, _)| path.strip_prefix(root).unwrap().to_str().unwrap().to_owned()).collect();
    found.sort();
    found
}

/// Code that must exist only once: its description, a text that every copy would contain, and its file.
const SINGLE_DEFINITIONS: &[(&str, &str, &str)] = &[
    ("the label of a Compose project", "\"com.docker.compose.project\"", "proto/src/label.rs"),
    ("a blocking call that passes panics on", ".try_into_panic()", "toolbox/src/blocking.rs"),
    ("the units of durations", "\"us\" |", "toolbox/src/unit/duration.rs"),
    ("the units of sizes", "\"gb\" | \"gib\"", "toolbox/src/unit/bytes.rs"),
    ("a TLS check that accepts any certificate", "ServerCertVerified::assertion()", "toolbox/src/tls.rs"),
];

#[test]
fn each_shared_helper_is_defined_once() {
    for (what, text, home) in SINGLE_DEFINITIONS {
        assert_eq!(places_of(|line| line.contains(text)), [*home], "{what}");
    }
}

/// The agent uses the engine only through two traits, so that the simulation can run the real agent without one.
#[test]
fn only_one_agent_folder_imports_the_engine() {
    const ENGINE_CRATES: &[&str] = &["hoist_engine", "hoist_image", "hoist_network", "hoist_volume"];
    let mut users = places_of(|line| ENGINE_CRATES.iter().any(|name| line.contains(name)));
    users.retain(|file| file.starts_with("agent/src/"));
    assert!(!users.is_empty(), "the agent uses the engine");
    users.retain(|file| !file.starts_with("agent/src/engine/"));
    assert!(users.is_empty(), "outside agent/src/engine: {users:?}");
}

/// A route outside the table would not say which node answers it. The exchange of images between nodes is not part of
/// the API.
#[test]
fn all_routes_are_in_the_route_table() {
    let routers: Vec<String> =
        places_of(|line| line.contains(".route(")).into_iter().filter(|file| file.starts_with("api/")).collect();
    assert_eq!(routers, ["api/src/peers.rs", "api/src/routes.rs"]);
}

/// Places where the command line reads JSON that is not a response of the API: its own files, those that users write,
/// and what other programs print.
const NON_API_JSON_READERS: &[&str] = &[
    "cli/apptainer/",
    "cli/compose/src/build/",
    "cli/compose/src/compose/providers.rs",
    "cli/compose/src/compose/remote.rs",
    "cli/cluster/src/gpu/probe.rs",
    "cli/local/src/gpu_probe/",
    "cli/local/src/lab/state.rs",
    "cli/engine/src/manifest/store.rs",
    "cli/fleet/src/machine/survey.rs",
    "cli/fleet/src/release/manifest.rs",
    "cli/base/src/contexts/",
    "cli/base/src/credentials.rs",
    "cli/base/src/credentials/",
    "cli/base/src/plugins.rs",
    "cli/src/client_plugin.rs",
    "cli/src/preferences.rs",
];

#[test]
fn cli_parses_responses_with_the_api_types() {
    let mut readers = places_of(|line| line.trim_start().starts_with("#[derive(") && line.contains("Deserialize"));
    readers.retain(|file| file.starts_with("cli/") && !NON_API_JSON_READERS.iter().any(|own| file.starts_with(own)));
    assert!(readers.is_empty(), "types of answers belong in api/types/src/dto: {readers:?}");
}

/// The page that introduces newcomers to the code must name existing files.
#[test]
fn the_architecture_page_is_up_to_date() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let page = std::fs::read_to_string(root.join("docs/internals/architecture.md")).unwrap();
    let (_, table) = page.split_once("\n## Where is").expect("the page has its table");
    let files: Vec<&str> = table.split('`').filter(|word| word.ends_with(".rs")).collect();
    assert!(files.len() > 10, "the table names files: {files:?}");
    let missing: Vec<&&str> = files.iter().filter(|file| !root.join(file).is_file()).collect();
    assert!(missing.is_empty(), "docs/internals/architecture.md names files that are gone: {missing:?}");
    for package in metadata()["packages"].as_array().unwrap() {
        let directory = Path::new(package["manifest_path"].as_str().unwrap()).parent().unwrap();
        let name =
            directory.strip_prefix(root).unwrap().iter().next_back().map_or("src", |name| name.to_str().unwrap());
        assert!(page.contains(name), "docs/internals/architecture.md says nothing of {name}");
    }
}
