//! Checks that no input makes the loader panic, hang or run out of memory. The program's `tests/repository/fuzz.rs` and cargo-fuzz
//! try modified versions of complete files.

#![allow(clippy::unwrap_used, reason = "a test that panics says where")]

use std::path::Path;

use hoist_compose::model::{DockerHash, Project};
use hoist_compose::{ConfigFile, FileAccess, LoadOptions, ServiceErrorPolicy, dotenv, load_str, load_with};
use proptest::prelude::*;

fn load(text: &str) -> Result<Project, String> {
    let mut options = LoadOptions::new("/project");
    options.env.insert("SET".into(), "value".into());
    load_str(text, &options).map(|loaded| loaded.project).map_err(|error| error.to_string())
}

#[test]
fn alias_bombs_are_refused() {
    let mut text = String::from("x-a0: &a0 [1, 1, 1, 1, 1, 1, 1, 1, 1, 1]\n");
    for i in 1..30 {
        let aliases = vec![format!("*a{}", i - 1); 10].join(", ");
        text.push_str(&format!("x-a{i}: &a{i} [{aliases}]\n"));
    }
    let error = load(&text).unwrap_err();
    assert!(error.contains("more than 200000 values"), "{error}");
    let merges = "x-a: &a {<<: *a}\n";
    assert!(load(merges).is_err());
}

#[test]
fn copies_of_long_texts_are_bounded() {
    let long = "x".repeat(1 << 20);
    let file = |uses: &[&str]| {
        format!("name: p\nx-a: &a {long}\nx-b: [{}]\nservices: {{web: {{image: x}}}}\n", uses.join(", "))
    };
    assert!(load(&file(&["*a"; 20])).is_ok());
    let error = load(&file(&["*a"; 100])).unwrap_err();
    assert!(error.contains("anchors and aliases copy too much"), "{error}");
    let mut options = LoadOptions::new("/project");
    options.env.insert("LONG".into(), long.clone());
    let expand = |uses: usize| load_str(&file(&vec!["$LONG"; uses]), &options).map_err(|error| error.to_string());
    assert!(expand(20).is_ok());
    let error = expand(100).unwrap_err();
    assert!(error.contains("interpolated values expand to more than 64 MiB in total"), "{error}");
}

#[test]
fn yaml_nesting_depth_is_bounded() {
    for (open, close) in [("[", "]"), ("{a: ", "}")] {
        let text = format!("x-a: {}{}", open.repeat(100_000), close.repeat(100_000));
        let error = load(&text).unwrap_err();
        assert!(error.contains("nest deeper") || error.contains("invalid YAML"), "{error}");
    }
    let variables = format!("name: \"{}x{}\"", "${A:-".repeat(5000), "}".repeat(5000));
    assert!(load(&variables).unwrap_err().contains("nest deeper"));
}

#[test]
fn aliases_count_toward_nesting_depth() {
    let mut text = String::from("x-a0: &a0 [1]\n");
    for i in 1..500 {
        text.push_str(&format!("x-a{i}: &a{i} [*a{}]\n", i - 1));
    }
    let error = load(&text).unwrap_err();
    assert!(error.contains(":64:") && error.contains("nest deeper than 64"), "{error}");
}

#[test]
fn long_extends_chains_load_unless_they_exceed_the_size_limit() {
    let chain = |own: fn(usize) -> String| {
        let mut text = String::from("name: p\nservices:\n");
        // The last service is written first.
        for i in (1..3000).rev() {
            text.push_str(&format!("  s{i}: {{extends: s{}, {}}}\n", i - 1, own(i)));
        }
        text + "  s0: {image: x, environment: {ROOT: 1}}\n"
    };
    let project = load(&chain(|i| format!("environment: {{A: {i}}}"))).unwrap();
    let last = &project.services["s2999"];
    assert_eq!(last.image.as_deref(), Some("x"));
    assert_eq!(last.environment["A"].as_deref(), Some("2999"));
    assert!(last.environment.contains_key("ROOT"));
    let error = load(&chain(|i| format!("environment: {{A{i}: 1}}"))).unwrap_err();
    assert!(error.contains("after extends is applied") && !error.contains("cycle"), "{error}");
}

/// Files in memory, each of which includes the next.
struct IncludeChain(usize);

impl FileAccess for IncludeChain {
    fn read(&self, path: &Path) -> std::io::Result<String> {
        let number: usize = path.file_stem().unwrap().to_str().unwrap().parse().unwrap();
        let include = if number < self.0 { format!("include: [{}.yaml]\n", number + 1) } else { String::new() };
        Ok(format!("{include}services: {{s{number}: {{image: x}}}}\n"))
    }

    fn is_file(&self, path: &Path) -> bool {
        path.extension().is_some_and(|extension| extension == "yaml")
    }
}

#[test]
fn includes_nest_up_to_a_limit() {
    let options = LoadOptions {
        files: vec![ConfigFile::Path("/project/0.yaml".into())],
        project_name: Some("p".into()),
        ..LoadOptions::new("/project")
    };
    assert_eq!(load_with(&options, &IncludeChain(50)).unwrap().project.services.len(), 51);
    let error = load_with(&options, &IncludeChain(1000)).unwrap_err().to_string();
    assert!(error.contains("50.yaml:1:11: files are included more than 50 levels deep"), "{error}");
}

#[test]
fn many_unindented_closing_brackets_load() {
    let mut text = String::from("name: p\nservices:\n  web:\n    image: x\n    command: [\n    a\n    ]\n");
    for i in 0..300 {
        text.push_str(&format!("x-{i}: {{\na: [\n1\n],\n}}\n"));
    }
    let project = load(&text).unwrap();
    assert_eq!(project.extensions.get("x-299"), Some(&serde_json::json!({"a": [1]})));
}

#[test]
fn text_that_a_strict_parser_refuses_still_loads() {
    let values = [
        ("\"\x1b[1m\"", serde_json::json!("\x1b[1m")),
        ("a # twice encoded: \u{e2}\u{80}\u{99}", serde_json::json!("a")),
        ("[echo, a, >, b]", serde_json::json!(["echo", "a", ">", "b"])),
        ("\n  - \"a\n  b\"", serde_json::json!(["a b"])),
    ];

    for (written, value) in values {
        let project = load(&format!("name: p\nservices:\n  web: {{image: x}}\nx-value: {written}\n")).unwrap();
        assert_eq!(project.extensions.get("x-value"), Some(&value), "{written}");
    }
}

#[test]
fn invalid_service_fails_the_load_only_when_it_is_needed() {
    let text = "name: p\nservices:\n  web: {image: x}\n  other: {image: x, volumes: [workspace], mem_limit: 512}\n  \
                last: {image: x, depends_on: [other]}\n";
    let load = |services: &[&str], faults| {
        let services = services.iter().map(|name| (*name).to_owned()).collect();
        load_str(text, &LoadOptions { services, faults, ..LoadOptions::new("/") })
    };
    assert!(load(&["web"], ServiceErrorPolicy::Refuse).unwrap().project.services.contains_key("other"));
    for names in [&["other"][..], &["last"], &[]] {
        let error = load(names, ServiceErrorPolicy::Refuse).unwrap_err().to_string();
        assert!(error.contains("\"workspace\" is not an absolute path"), "{error}");
        assert!(error.contains("512 means 512 bytes; did you mean 512m?"), "{error}");
    }
    assert_eq!(load(&[], ServiceErrorPolicy::Check).unwrap().warnings.len(), 2);
    assert_eq!(load(&[], ServiceErrorPolicy::PassOver).unwrap().warnings, []);
}

#[test]
fn long_chains_of_dependencies_load() {
    let mut text = String::from("name: p\nservices:\n  s0: {image: x}\n");
    for i in 1..5000 {
        text.push_str(&format!("  s{i}: {{image: x, depends_on: [s{}]}}\n", i - 1));
    }
    let order = load(&text).unwrap().dependency_order().unwrap();
    assert_eq!(order.layers.len(), 5000);
}

/// The expected values are from Docker Compose 5.5.1.
#[test]
fn docker_hashes_match_those_of_docker_compose() {
    let project = load(include_str!("docker-hashes.yaml")).unwrap();
    for (service, expected) in [
        ("connected", "32de6c1a5f1557aa"),
        ("hooks", "cfa1b38af55c22eb"),
        ("limits", "a6d7501e56f4aa93"),
        ("mounts", "1dbebd0e94907631"),
        ("plain", "d5457d0b2799957b"),
        ("text", "594dd90be7920a73"),
        ("uncounted", "d5457d0b2799957b"),
        ("zeros", "2d06ede4c478548b"),
    ] {
        assert_eq!(&project.docker_hash(&project.services[service])[..16], expected, "{service}");
    }

    assert_eq!(&project.volumes["data"].docker_hash()[..16], "96e7528be1656fba");
    assert_eq!(&project.networks["back"].docker_hash()[..16], "5fa2ea162b2e66a9");
}

/// The expected value is from Docker Compose 2.40.3.
#[test]
fn compose_2_has_other_hashes_only_for_bind_mounts() {
    let mut project = load(include_str!("docker-hashes.yaml")).unwrap();
    project.record_docker_hashes();

    assert_eq!(Vec::from_iter(project.compose_2_hashes.keys()), ["mounts"]);
    assert_eq!(&project.compose_2_hashes["mounts"][..16], "98698b4aa58943e1");
}

#[test]
fn config_hash_is_stable_and_detects_changes() {
    let hash = |text: &str| {
        let project = load(&format!("name: p\nservices:\n  web: {text}\n")).unwrap();
        project.config_hash(&project.services["web"])
    };
    let base = hash("{image: x, environment: {A: 1, B: 2}, ports: [\"80:80\"]}");
    assert_eq!(base, hash("{environment: [B=2, A=1], ports: [{target: 80, published: 80}], image: x, scale: 3}"));
    assert_ne!(base, hash("{image: y, environment: {A: 1, B: 2}, ports: [\"80:80\"]}"));
    assert_eq!(base.len(), 64);
}

#[test]
fn project_round_trips_through_json_and_canonical_yaml() {
    let text = include_str!("cases/services/compose.yaml");
    let project = load(&format!("name: p\n{text}")).unwrap();
    let json = serde_json::to_string(&project).unwrap();
    let mut back: Project = serde_json::from_str(&json).unwrap();
    back.environment = project.environment.clone();
    back.variables = project.variables.clone();
    assert_eq!(back, project);
    let again = load(&project.to_yaml()).unwrap();
    assert_eq!(again.to_yaml(), project.to_yaml());
    let unknown = json.replacen("\"image\"", "\"imgae\"", 1);
    assert!(serde_json::from_str::<Project>(&unknown).unwrap_err().to_string().contains("imgae"));
}

/// Failures are printed, and nothing is written next to the tests. `PROPTEST_CASES` may ask for more cases.
fn config(cases: u32) -> ProptestConfig {
    let usual = ProptestConfig::default();
    ProptestConfig { cases: cases.max(usual.cases), failure_persistence: None, ..usual }
}

/// Generates YAML-like text from words that the loader knows.
fn document() -> impl Strategy<Value = String> {
    let word = prop::sample::select(vec![
        "services",
        "web",
        "image",
        "build",
        "ports",
        "volumes",
        "networks",
        "environment",
        "depends_on",
        "extends",
        "include",
        "deploy",
        "healthcheck",
        "command",
        "secrets",
        "configs",
        "x-a",
        "name",
        ":",
        ": ",
        "- ",
        "\n",
        "\n  ",
        "\n    ",
        "\n      ",
        "{",
        "}",
        "[",
        "]",
        ",",
        "&a",
        "*a",
        "<<: ",
        "!reset",
        "!override",
        "!!str",
        "\"",
        "'",
        "$SET",
        "${SET",
        "${A:-",
        "}",
        "$$",
        "80:80",
        "[::1]:1-2:3-4/udp",
        "./a:/b:ro",
        "1g",
        "10s",
        "0755",
        "null",
        "true",
        "|\n",
        ">\n",
        "#",
        "A=b",
        "service:web",
        "\t",
        "\u{feff}",
        "é",
        "\0",
    ]);
    prop::collection::vec(word, 0..60).prop_map(|words| words.concat())
}

proptest! {
    #![proptest_config(config(600))]

    #[test]
    fn arbitrary_bytes_do_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        let text = String::from_utf8_lossy(&bytes);
        let _ = load(&text);
        let _ = dotenv::parse(&text, &|_| None);
        let _ = dotenv::parse_raw(&text);
    }

    #[test]
    fn generated_documents_that_load_round_trip(text in document()) {
        if let Ok(project) = load(&text) {
            // Any project that loads can be printed, and the output loads as the same project.
            let printed = project.to_yaml();
            let again = load(&printed).map(|again| again.to_yaml());
            prop_assert_eq!(again, Ok(printed));
        }
    }

    #[test]
    fn arbitrary_service_values_do_not_panic(key in prop::sample::select(vec![
        "ports", "volumes", "environment", "command", "mem_limit", "depends_on", "networks", "healthcheck", "build",
        "devices", "ulimits", "extra_hosts", "gpus", "deploy", "secrets", "tmpfs", "extends", "env_file", "restart",
    ]), text in "\\PC{0,40}") {
        let quoted = serde_json::to_string(&text).unwrap();
        for value in [quoted.clone(), format!("[{quoted}]"), format!("{{{quoted}: {quoted}}}"), text] {
            let _ = load(&format!("services: {{web: {{image: x, {key}: {value}}}}}\n"));
        }
    }
}
