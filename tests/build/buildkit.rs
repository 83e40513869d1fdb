//! Clients of BuildKit's protocol: the one inside Docker's command line as Debian packages it, and direct calls of the
//! builder's services.

use std::{path::PathBuf, process::Command};

use tonic::Code;

use crate::{
    grpc::{EmptyMessage, LlbDefinition, SolveRequest, ask},
    support::{CommandOutput, TestHost, run},
};

/// Debian's Docker CLI. Newer versions have the BuildKit client in a separate plugin, which is not packaged.
const DOCKER_CLI: &str = "/usr/bin/docker";

fn put(host: &TestHost, name: &str, text: &str) -> PathBuf {
    let path = host.path().join("context").join(name);
    std::fs::create_dir_all(path.parent().expect("a path below the host")).expect("a directory");
    std::fs::write(&path, text).expect("a file");
    path
}

fn ready() -> TestHost {
    let host = TestHost::new();
    host.busybox();
    host
}

/// Makes Docker's client use BuildKit's protocol with the host.
fn with_client<'c>(command: &'c mut Command, host: &TestHost) -> &'c mut Command {
    command.env("DOCKER_BUILDKIT", "1").env("BUILDKIT_PROGRESS", "plain").env("DOCKER_HOST", host.docker_host())
}

/// Runs `docker build` on the `context` directory, without a network.
fn build(host: &TestHost, args: &[&str]) -> CommandOutput {
    let context = host.path().join("context").display().to_string();
    let args = [&["build", "--network", "none"], args, &[&context]].concat();
    run(with_client(host.command(DOCKER_CLI).args(args), host))
}

fn cat(host: &TestHost, image: &str, file: &str) -> String {
    host.hoist(&["run", "--rm", "--network", "none", image, "cat", file]).ok()
}

/// Returns the lines of a build's output that belong to a step.
fn step_lines<'t>(text: &'t str, step: &str) -> Vec<&'t str> {
    let number = text.lines().find(|line| line.ends_with(step)).and_then(|line| line.split(' ').next());
    let number = number.unwrap_or_else(|| panic!("nothing is said of {step}: {text}"));
    text.lines().filter(|line| line.split(' ').next() == Some(number)).collect()
}

#[test]
fn session_transfers_the_context_and_resends_only_changes() {
    let host = ready();
    put(
        &host,
        "Dockerfile",
        "FROM busybox\nARG A\nCOPY . /c\nRUN echo \"$A\" > /a; ls -l /c/dir\nCOPY --from=busybox /bin/busybox /again\n",
    );
    put(&host, ".dockerignore", "# not this\n/skipped\n**/*.o\n!dir/kept.o\n");
    put(&host, "skipped/secret", "no");
    put(&host, "dir/gone.o", "no");
    put(&host, "dir/kept.o", "kept");
    put(&host, "large", &"0123456789".repeat(100_000));
    for number in 0..300 {
        put(&host, &format!("many/{number}"), &number.to_string());
    }
    std::os::unix::fs::symlink("dir/kept.o", host.path().join("context/link")).expect("a link");
    let done = build(&host, &["-t", "one", "--build-arg", "A=hello", "--label", "l=v"]);
    let text = done.stderr.clone();
    done.ok();
    assert!(step_lines(&text, "[2/4] COPY . /c").iter().any(|line| line.contains("DONE")), "{text}");
    assert!(step_lines(&text, "ls -l /c/dir").iter().any(|line| line.contains("kept.o")), "{text}");
    assert_eq!(cat(&host, "one", "/a"), "hello\n");
    assert_eq!(cat(&host, "one", "/c/link"), "kept");
    let listing = ["run", "--rm", "--network", "none", "one", "sh", "-c", "cd /c; echo *; ls dir; ls many | wc -l"];
    let listed = host.hoist(&listing).ok();
    assert!(listed.starts_with("Dockerfile dir large link many\nkept.o\n300\n"), "{listed}");
    assert_eq!(host.hoist(&["inspect", "-f", "{{.Config.Labels.l}}", "one"]).ok(), "v\n");
    // Nothing changed: every step is cached, and the client sends only the list of files.
    let again = build(&host, &["-t", "one", "--build-arg", "A=hello", "--label", "l=v"]);
    assert!(
        step_lines(&again.stderr, "[2/4] COPY . /c").iter().any(|line| line.contains("CACHED")),
        "{}",
        again.stderr
    );
    again.ok();
    put(&host, "many/7", "seven");
    std::fs::remove_file(host.path().join("context/large")).expect("the file was there");
    build(&host, &["-t", "one", "--build-arg", "A=hello"]).ok();
    assert_eq!(cat(&host, "one", "/c/many/7"), "seven");
    assert_eq!(
        host.hoist(&["run", "--rm", "--network", "none", "one", "ls", "/c"]).ok(),
        "Dockerfile\ndir\nlink\nmany\n"
    );
    assert_eq!(host.leftovers(), [] as [String; 0]);
}

#[test]
fn session_transfers_secrets_and_build_outputs() {
    let host = ready();
    put(
        &host,
        "Dockerfile",
        "# syntax=docker/dockerfile:1\nFROM busybox AS a\n\
         RUN --mount=type=secret,id=s,required=true --mount=type=secret,id=none tr a-z A-Z < /run/secrets/s > /out\n\
         FROM scratch\nCOPY --from=a /out /deep/out\nCOPY name /\n",
    );
    put(&host, "name", "ü");
    let secret = host.write("secret", "hush");
    let secret = format!("id=s,src={}", secret.display());
    let (dir, tar) = (host.path().join("dir"), host.path().join("tar"));
    build(&host, &["--secret", &secret, "--output", &format!("type=local,dest={}", dir.display())]).ok();
    assert_eq!(std::fs::read_to_string(dir.join("deep/out")).expect("the result"), "HUSH");
    assert_eq!(std::fs::read_to_string(dir.join("name")).expect("the result"), "ü");
    build(&host, &["--secret", &secret, "--output", &format!("type=tar,dest={}", tar.display())]).ok();
    let listed = run(Command::new("tar").arg("tf").arg(&tar)).ok();
    assert!(listed.contains("deep/out") && listed.contains("name"), "{listed}");
    let id = host.path().join("id");
    let quiet = build(&host, &["-q", "--secret", &secret, "--iidfile", &id.display().to_string(), "-t", "two"]).ok();
    assert_eq!(quiet.trim(), std::fs::read_to_string(&id).expect("the id"));
    assert_eq!(host.hoist(&["image", "inspect", "-f", "{{.Id}}", "two"]).ok(), quiet);
    let failed = build(&host, &["--no-cache"]);
    assert!(failed.stderr.contains("the secret \"s\" was not given"), "{}", failed.stderr);
    failed.fails(1);
    assert_eq!(host.leftovers(), [] as [String; 0]);
}

#[test]
fn session_provides_registry_credentials() {
    let mut host = ready();
    let registry = host.registry_with_login("me", "secret");
    let (base, app) = (format!("{registry}/base:1"), format!("{registry}/app:1"));
    host.hoist(&["login", "-u", "me", "-p", "secret", &registry]).ok();
    host.hoist(&["tag", "busybox", &base]).ok();
    host.hoist(&["push", &base]).ok();
    host.hoist(&["rmi", &base]).ok();
    put(&host, "Dockerfile", &format!("FROM {base}\nRUN echo mine > /mine\n"));
    build(&host, &["--output", &format!("type=image,name={app},push=true")]).ok();
    host.hoist(&["rmi", "-f", &app]).ok();
    host.hoist(&["pull", &app]).ok();
    assert_eq!(cat(&host, &app, "/mine"), "mine\n");
    host.hoist(&["logout", &registry]).ok();
    let done = build(&host, &["--pull"]);
    assert!(done.stderr.to_lowercase().contains("auth"), "{}", done.stderr);
    assert_ne!(done.code, 0);
    assert_eq!(host.leftovers(), [] as [String; 0]);
}

#[test]
fn stdin_contexts_build_and_errors_are_reported() {
    let host = ready();
    put(&host, "Dockerfile", "FROM busybox\nCOPY file /\n");
    put(&host, "file", "sent\n");
    let whole = host.path().join("whole.tar");
    run(Command::new("tar").arg("cf").arg(&whole).arg("-C").arg(host.path().join("context")).arg(".")).ok();
    let piped = |image: &str, file: &std::path::Path| {
        let shell = format!("exec {DOCKER_CLI} build --network none -t {image} - < {}", file.display());
        run(with_client(host.command("sh").args(["-c", &shell]), &host))
    };
    piped("three", &whole).ok();
    assert_eq!(cat(&host, "three", "/file"), "sent\n");
    let text = host.write("text", "FROM busybox\nRUN echo alone > /file\n");
    piped("four", &text).ok();
    assert_eq!(cat(&host, "four", "/file"), "alone\n");
    for (file, flags, words) in [
        ("FROM busybox\nRUNN x\n", [].as_slice(), "Dockerfile:2:1: found unknown instruction \"RUNN\""),
        ("FROM busybox\nRUN echo so; exit 7\n", &[], "did not complete successfully: exit code: 7"),
        ("FROM busybox\nCOPY fil /\n", &[], "file"),
        ("FROM busybox\n", &["-f", "Nope"], "failed to read dockerfile"),
        ("FROM busybox AS one\n", &["--target", "on"], "one"),
        ("FROM busybox\n", &["--output", "type=gcs"], "\"gcs\" is not supported"),
    ] {
        put(&host, "Dockerfile", file);
        let done = build(&host, flags);
        assert!(done.stderr.contains(words), "{file:?} {flags:?}: {}", done.stderr);
        assert_ne!(done.code, 0);
    }
    assert_eq!(host.leftovers(), [] as [String; 0]);
}

#[derive(Clone, PartialEq, prost::Message)]
struct ListWorkersResponse {
    #[prost(message, repeated, tag = "1")]
    record: Vec<WorkerRecord>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WorkerRecord {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(message, repeated, tag = "3")]
    platforms: Vec<WorkerPlatform>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WorkerPlatform {
    #[prost(string, tag = "1")]
    architecture: String,
    #[prost(string, tag = "2")]
    os: String,
}

#[tokio::test]
async fn control_service_lists_workers_and_rejects_unsupported_requests() {
    let host = TestHost::new();
    let workers: ListWorkersResponse =
        ask(&host, "/moby.buildkit.v1.Control/ListWorkers", EmptyMessage {}).await.expect("an answer");
    let [worker] = workers.record.as_slice() else { panic!("{workers:?}") };
    assert!(!worker.id.is_empty());
    assert_eq!(worker.platforms[0].os, "linux");
    let solve = async |solve: SolveRequest| {
        ask::<EmptyMessage>(&host, "/moby.buildkit.v1.Control/Solve", solve).await.expect_err("it is refused")
    };
    let graph = Some(LlbDefinition { def: vec![vec![1]] });
    let refused = solve(SolveRequest { name: "a".into(), definition: graph, ..SolveRequest::default() }).await;
    assert_eq!((refused.code(), refused.message().contains("LLB")), (Code::Unimplemented, true), "{refused:?}");
    let refused =
        solve(SolveRequest { name: "b".into(), frontend: "gateway.v0".into(), ..SolveRequest::default() }).await;
    assert_eq!(refused.code(), Code::Unimplemented);
    assert!(refused.message().contains("\"gateway.v0\" is not supported"), "{refused:?}");
    let refused =
        solve(SolveRequest { name: "c".into(), frontend: "dockerfile.v0".into(), ..SolveRequest::default() }).await;
    assert!(refused.message().contains("no session"), "{refused:?}");
    assert_eq!(host.leftovers(), [] as [String; 0]);
}
