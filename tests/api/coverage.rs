//! Which parts of Docker's API and command line, and which keys of compose files, are supported: determined from the
//! program itself and listed in `docs/reference/docker.md` and `docs/guides/compose.md`.
//!
//! `tests/data/` lists every path and every flag. If the program supports more than before, this test fails until the
//! pages are updated: `HOIST_UPDATE=1 cargo test --test api coverage` writes them again.

use std::{
    collections::BTreeSet,
    fmt::Write as _,
    io::{Read, Write},
    os::unix::net::UnixStream,
    process::Command,
    time::Duration,
};

use crate::support::{HOIST, TestHost, run};

const DOCKER_API_PATHS: &str = include_str!("../data/docker-api.txt");
const DOCKER_CLI_FLAGS: &str = include_str!("../data/docker-cli.txt");
const DOCKER_PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/docker.md");
/// The test writes the rest of the page below this heading.
const DOCKER_HEADING: &str = "## The Engine API\n";
/// Uses each key of a service, in a service of the same name.
const COMPOSE_KEYS_YAML: &str = include_str!("../data/compose-keys.yaml");
const COMPOSE_SCHEMA: &str = include_str!("../../compose/src/load/schema/compose-spec.json");
const COMPOSE_PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/guides/compose.md");
/// The test writes the rest of the page below this heading.
const COMPOSE_HEADING: &str = "## Keys of a service\n";

/// Flags that have no effect on Linux, or no longer have one.
const NOT_APPLICABLE_FLAGS: &[&str] = &[
    "--cpu-count",
    "--cpu-percent",
    "--disable-content-trust",
    "--io-maxbandwidth",
    "--io-maxiops",
    "--isolation",
    "--kernel-memory",
    "--orchestrator",
    "--kubeconfig",
    "--compress",
];

/// Sends a request and returns the response, up to the first longer pause.
fn exchange(host: &TestHost, method: &str, target: &str, body: &[u8]) -> (u16, String) {
    let mut stream = UnixStream::connect(host.socket()).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(2))).unwrap();
    let length = body.len();
    let head = format!(
        "{method} {target} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).unwrap();
    // The daemon may refuse a request by its headers and close the connection before the body is written.
    let _ = stream.write_all(body);
    let mut answer = Vec::new();
    // Endless streams stop at the timeout; the part until then is enough.
    let _ = stream.take(64 << 10).read_to_end(&mut answer);
    let text = String::from_utf8_lossy(&answer).into_owned();
    let status = text.split(' ').nth(1).and_then(|code| code.parse().ok()).unwrap_or(0);
    let body = text.split_once("\r\n\r\n").map(|(_, body)| body.to_owned()).unwrap_or_default();
    (status, body)
}

/// Returns each method, its path with names that do not exist, and the names of its parameters.
fn paths() -> impl Iterator<Item = (&'static str, &'static str, Vec<&'static str>)> {
    DOCKER_API_PATHS.lines().map(|line| {
        let (endpoint, parameters) = line.split_once(':').unwrap();
        let (method, path) = endpoint.split_once(' ').unwrap();
        (method, path, parameters.split_whitespace().collect())
    })
}

fn target(path: &str) -> String {
    let mut out = String::new();
    for part in path.split('/').skip(1) {
        let _ = write!(out, "/{}", if part.starts_with('{') { "nothing-has-this-name" } else { part });
    }
    out
}

fn message(body: &str) -> String {
    let value: serde_json::Value = serde_json::from_str(body.trim()).unwrap_or_default();
    value["message"].as_str().unwrap_or_default().trim_end_matches('.').to_owned()
}

fn api_table(host: &TestHost) -> String {
    let mut out = String::from("| endpoint | support |\n|---|---|\n");
    for (method, path, _) in paths() {
        let query = if path == "/events" { "?until=1" } else { "" };
        let (status, body) = exchange(host, method, &format!("{}{query}", target(path)), b"");
        assert_ne!(status, 0, "{method} {path}: no answer");
        let here = match status {
            404 if path.starts_with("/plugins/") => "always answers 404, because no plugin can exist".to_owned(),
            404 if body.contains("page not found") => "not implemented".to_owned(),
            501 => format!("refused: {}", message(&body)),
            503 if body.contains("only cluster volumes") => "refused: cluster volumes are not supported".to_owned(),
            503 if body.contains("not a swarm manager") => "only on a swarm manager".to_owned(),
            _ => "works".to_owned(),
        };
        let _ = writeln!(out, "| `{method} {path}` | {here} |");
    }
    out
}

/// Returns whether a command's help says that it is not supported.
fn is_refused(words: &[&str]) -> bool {
    let done = run(Command::new(HOIST).args(words).arg("--help").env("NO_COLOR", "1"));
    done.stdout.starts_with("Not supported")
}

/// Returns the flags in a command's help; `None` if the command does not exist.
fn flags(words: &[&str]) -> Option<BTreeSet<String>> {
    let done = run(Command::new(HOIST).args(words).arg("--help").env("NO_COLOR", "1"));
    if done.code != 0 || done.stderr.contains("is not a command") {
        return None;
    }
    let flag = |word: &str| {
        let end = word.find(|c: char| !(c.is_ascii_alphanumeric() || c == '-')).unwrap_or(word.len());
        word.starts_with("--").then(|| word[..end].to_owned())
    };
    Some(done.stdout.split([' ', '\n', '[', ',', '(']).filter_map(flag).collect())
}

fn cli_table() -> String {
    let mut out = String::from("| command | supported | refused | not applicable |\n|---|---|---|---|\n");
    for line in DOCKER_CLI_FLAGS.lines() {
        let (command, wanted) = line.split_once(':').unwrap();
        let words: Vec<&str> = command.split(' ').collect();
        let Some(known) = flags(&words) else {
            let _ = writeln!(out, "| `{command}` | not implemented | | |");
            continue;
        };
        // These commands are parsed, but have nothing to act on.
        if let ["plugin", action] = words[..]
            && !is_refused(&words)
        {
            let result = if action == "ls" { "always prints an empty list" } else { "always fails" };
            let _ = writeln!(out, "| `{command}` | {result}, because no plugin can exist | | |");
            continue;
        }
        if is_refused(&words) {
            let _ = writeln!(
                out,
                "| `{command}` | refused | {} | |",
                wanted.split_whitespace().map(|flag| format!("`{flag}`")).collect::<Vec<_>>().join(" ")
            );
            continue;
        }
        let (mut works, mut refused, mut moot) = (Vec::new(), Vec::new(), Vec::new());
        for flag in wanted.split_whitespace() {
            let list = match known.contains(flag) {
                true => &mut works,
                false if NOT_APPLICABLE_FLAGS.contains(&flag) => &mut moot,
                false => &mut refused,
            };
            list.push(format!("`{flag}`"));
        }
        let works = if works.is_empty() { "works".to_owned() } else { works.join(" ") };
        let _ = writeln!(out, "| `{command}` | {works} | {} | {} |", refused.join(" "), moot.join(" "));
    }
    out
}

/// Lists the responses for values that known flags may refuse.
fn values_table(host: &TestHost, manager: &TestHost) -> String {
    let mut out = String::from("| flag and value | result |\n|---|---|\n");
    for flag in [
        "--runtime runc",
        "--runtime crun",
        "--userns host",
        "--userns private",
        "--log-driver journald",
        "--log-driver syslog",
        "--log-driver fluentd",
        "--log-driver splunk",
        "--log-opt compress=true",
        "--log-opt mode=non-blocking",
        "--log-opt tag=x",
        "--volume-driver other --volume data:/data",
        "--isolation hyperv",
        "--platform linux/s390x",
        "--cgroupns host",
    ] {
        let words: Vec<&str> = flag.split(' ').collect();
        let done = host.hoist(&[&["create", "--pull", "never"], &words[..], &["busybox", "true"]].concat());
        let said = done.stderr.lines().next().unwrap_or_default().trim_start_matches("hoist: ").replace('|', "\\|");
        let _ = writeln!(out, "| `{flag}` | {} |", if done.code == 0 { "works" } else { said.as_str() });
    }
    // These results depend on the machine.
    out.push_str(
        "| `--security-opt apparmor=PROFILE` | works where the kernel has AppArmor, fails at the start elsewhere |\n",
    );
    out.push_str(
        "| `--storage-opt size=10m` | works on ext4 and xfs that are mounted with prjquota, refused elsewhere |\n",
    );
    out.push_str("| `network create -d ipvlan` | works where the kernel has ipvlan, refused elsewhere |\n");

    host.hoist(&["network", "create", "--config-only", "template"]).ok();
    // Only a manager can create an overlay network.
    for (host, flags) in
        [(host, "-d macvlan"), (manager, "-d overlay"), (host, "--config-only"), (host, "--config-from template")]
    {
        let words: Vec<&str> = flags.split(' ').collect();
        let done = host.hoist(&[&["network", "create"], &words[..], &["net"]].concat());
        let said = done.stderr.lines().next().unwrap_or_default().trim_start_matches("hoist: ").to_owned();
        let _ =
            writeln!(out, "| `network create {flags}` | {} |", if done.code == 0 { "works" } else { said.as_str() });
        host.hoist(&["network", "rm", "net"]);
    }
    out
}

#[test]
fn docker_compatibility_table_is_up_to_date() {
    let host = TestHost::new();
    host.busybox();
    // Only a manager has services, nodes and secrets, so ask one.
    let manager = TestHost::new();
    manager.hoist(&["swarm", "init", "--advertise-addr", "127.0.0.1"]).ok();
    let page = std::fs::read_to_string(DOCKER_PAGE).unwrap();
    let (handwritten, _) = page.split_once(DOCKER_HEADING).expect("the page has the heading");
    let table = format!(
        "{handwritten}{DOCKER_HEADING}\n\
         `tests/api/coverage.rs` generates the rest of this page, and fails if the page is out of date.\n\
         The endpoints for services, tasks, nodes, secrets and configs need a manager.\n\n{}\n\
         ## The command line\n\n\
         If you pass a refused flag, the command prints the flag's name and exits with code 125. A flag is not applicable \
         if it has no effect on\nLinux, or is obsolete. Some supported flags accept only certain [values](#values).\n\n{}\n\
         ## Values\n\n\
         Some flags do not support all of Docker's values. The table shows the result of `hoist create` or \
         `hoist network create` for each value.\nOverlay networks need a manager.\n\n{}",
        api_table(&manager),
        cli_table(),
        values_table(&host, &manager)
    );
    if std::env::var_os("HOIST_UPDATE").is_some() {
        std::fs::write(DOCKER_PAGE, &table).unwrap();
    }
    let kept = std::fs::read_to_string(DOCKER_PAGE).unwrap_or_default();
    let differ: Vec<String> = table
        .lines()
        .filter(|line| !kept.lines().any(|other| other == *line))
        .map(|line| format!("now:  {line}"))
        .chain(
            kept.lines().filter(|line| !table.lines().any(|other| other == *line)).map(|line| format!("kept: {line}")),
        )
        .collect();
    assert!(differ.is_empty(), "docs/reference/docker.md: HOIST_UPDATE=1 writes it anew\n{}", differ.join("\n"));
}

/// Returns the generated part of `docs/guides/compose.md`: the keys that `hoist up` accepts, and its answers to the others.
fn compose_keys(host: &TestHost) -> String {
    let schema: serde_json::Value = serde_json::from_str(COMPOSE_SCHEMA).unwrap();
    let specified = schema["definitions"]["service"]["properties"].as_object().unwrap().keys().map(String::as_str);
    let tried: BTreeSet<&str> = COMPOSE_KEYS_YAML
        .lines()
        .filter_map(|line| line.strip_prefix("  ")?.split_once(": {").map(|(key, _)| key))
        .collect();
    let missing: Vec<&str> = specified.filter(|key| !tried.contains(key)).collect();
    assert!(missing.is_empty(), "tests/data/compose-keys.yaml lacks {missing:?}");

    host.write("labels", "a=b\n");
    host.write("Dockerfile", "FROM busybox\n");
    let file = host.write("compose.yaml", COMPOSE_KEYS_YAML);
    let file = file.to_str().unwrap();
    let plan = ["up", "--dry-run", "--profile", "*", "-f"];
    let refusals = host.hoist(&[&plan[..], &[file]].concat()).stderr;
    let refused: Vec<(&str, &str)> = refusals
        .lines()
        .map(|line| {
            let problem =
                line.trim_start_matches("hoist: ").strip_prefix("service \"").and_then(|line| line.split_once("\": "));
            problem.unwrap_or_else(|| panic!("not about a key: {line}"))
        })
        .collect();

    // Everything else must be accepted.
    let accepted: String = COMPOSE_KEYS_YAML
        .lines()
        .filter(|line| !refused.iter().any(|(key, _)| line.starts_with(&format!("  {key}: "))))
        .map(|line| format!("{line}\n"))
        .collect();
    let file = host.write("accepted.yaml", &accepted);
    host.hoist(&[&plan[..], &[file.to_str().unwrap()]].concat()).ok();

    let works: Vec<String> = tried
        .iter()
        .filter(|key| !refused.iter().any(|(other, _)| other == *key))
        .map(|key| format!("`{key}`"))
        .collect();
    let mut out = String::from("Hoist accepts these keys:\n");
    for line in works.chunks(8) {
        let _ = writeln!(out, "{},", line.join(", "));
    }
    out.truncate(out.len() - 2);
    out.push_str(
        ".\n\nHoist refuses these keys instead of ignoring them:\n\n| key | error of `hoist up` |\n|---|---|\n",
    );
    for (key, problem) in refused {
        let _ = writeln!(out, "| `{key}` | {problem} |");
    }
    out
}

#[test]
fn the_list_of_compose_keys_is_current() {
    let host = TestHost::new();
    host.busybox();
    let keys = compose_keys(&host);
    let page = std::fs::read_to_string(COMPOSE_PAGE).unwrap();
    let (head, kept) = page.split_once(COMPOSE_HEADING).expect("the page has the heading");
    if std::env::var_os("HOIST_UPDATE").is_some() {
        std::fs::write(COMPOSE_PAGE, format!("{head}{COMPOSE_HEADING}\n{keys}")).unwrap();
    } else {
        assert_eq!(kept.trim_start(), keys, "HOIST_UPDATE=1 updates docs/guides/compose.md");
    }
}

#[test]
fn invalid_requests_never_cause_server_errors() {
    let host = TestHost::new();
    host.busybox();
    host.hoist(&["run", "-d", "--name", "box", "--stop-signal", "KILL", "busybox", "sleep", "1000"]).ok();
    let bodies: [&[u8]; 12] = [
        b"",
        b"{",
        b"[]",
        b"null",
        b"\"text\"",
        b"{\"a\":",
        b"\xff\xfe\x00",
        br#"{"Image":3,"HostConfig":[],"Cmd":{},"Name":[],"Container":{},"Names":1}"#,
        br#"{"Image":"busybox","HostConfig":{"Memory":-1e300,"Binds":"x","PortBindings":[1]}}"#,
        br#"{"Name":"../../x","Driver":"../x","IPAM":{"Config":[{"Subnet":"nowhere"}]},"Image":"../.."}"#,
        br#"{"Image":"busybox","Healthcheck":{"Interval":-1},"StopTimeout":-99999999999}"#,
        br#"{"Cmd":[""],"User":"\u0000","Env":["=","\u0000"],"WorkingDir":"\u0000","Tty":"maybe"}"#,
    ];
    let values = [
        "",
        "%00",
        "%FF%FE",
        "-1",
        "99999999999999999999",
        "..%2F..%2Fetc",
        "{",
        "%7B%22x%22%3A1%7D",
        "%7B%22label%22%3A%5B1%5D%7D",
        "a%20b",
    ];
    let mut seen = 0;
    let mut check = |method: &str, target: &str, body: &[u8]| {
        let (status, said) = exchange(&host, method, target, body);
        seen += 1;
        let body = String::from_utf8_lossy(body);
        let unreachable = said.contains("cannot reach registry");
        assert!(
            (100..500).contains(&status) || matches!(status, 501 | 503) || unreachable,
            "{method} {target} with {body:?}: {status} {said}"
        );
        if (400..500).contains(&status) && method != "HEAD" {
            assert!(!message(&said).is_empty(), "{method} {target} with {body:?}: {status} without a word: {said:?}");
        }
    };
    for (method, path, parameters) in paths().filter(|(_, path, _)| *path != "/events") {
        for name in ["box", "busybox", "%00", "..%2Fx", "sha256:zz", "a%2520b"] {
            let target: String = path
                .split('/')
                .skip(1)
                .map(|part| format!("/{}", if part.starts_with('{') { name } else { part }))
                .collect();
            // The container is needed until the end, and following its log or waiting for it never ends.
            let ends = !["/wait", "/attach", "/stats", "/attach/ws"].iter().any(|verb| path.ends_with(verb));
            let harmless = !(name == "box" && (method == "DELETE" || !ends));
            if harmless {
                check(method, &target, if path.contains("{") { b"{" } else { b"[]" });
            }
            if !path.contains('{') {
                break;
            }
        }
        let nobody = target(path);
        if matches!(method, "POST" | "PUT") {
            for body in bodies {
                check(method, &nobody, body);
            }
        }
        for parameter in parameters {
            for value in values {
                check(method, &format!("{nobody}?{parameter}={value}"), b"");
            }
        }
    }
    assert!(seen > 2000, "{seen} requests");
    // The daemon still responds, and nothing has panicked.
    assert_eq!(exchange(&host, "GET", "/_ping", b"").1.trim_end_matches(['\r', '\n', '0']), "OK");
    assert!(!host.daemon_log().contains("panicked"), "a panic is in the daemon's log");
}
