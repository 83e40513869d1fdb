//! Requests that `docker buildx` and Compose make, but the packaged client of BuildKit's protocol does not.

use std::{collections::HashMap, sync::Arc};

use prost::Message;

use crate::{
    grpc::{
        self, CacheOptions, LlbDefinition, SessionClient, SolveRequest, SolveResponse, TypedAttributes, ask, attributes,
    },
    support::TestHost,
};

const SOLVE_METHOD: &str = "/moby.buildkit.v1.Control/Solve";

/// Returns a host with an image to build on.
fn ready() -> TestHost {
    let host = TestHost::new();
    host.busybox();
    host
}

/// Returns the request to build a client's Dockerfile into an image with this name.
fn build(name: &str, session: &str, more: &[(&str, &str)]) -> SolveRequest {
    let mut attributes = attributes(&[("filename", "Dockerfile"), ("force-network-mode", "none")]);
    attributes.extend(grpc::attributes(more));
    SolveRequest {
        name: format!("{name}-{}", fastrand::u64(..)),
        session: session.to_owned(),
        frontend: "dockerfile.v0".to_owned(),
        attributes,
        exporters: vec![TypedAttributes { kind: "moby".to_owned(), attributes: grpc::attributes(&[("name", name)]) }],
        ..SolveRequest::default()
    }
}

fn cat(host: &TestHost, image: &str, file: &str) -> String {
    host.hoist(&["run", "--rm", "--network", "none", image, "cat", file]).ok()
}

/// Removes an image and the build cache.
fn forget(host: &TestHost, image: &str) {
    host.hoist(&["rmi", "-f", image]).ok();
    host.hoist(&["builder", "prune", "-af"]).ok();
}

#[tokio::test]
async fn builds_share_a_session_and_use_newer_request_forms() {
    let host = ready();
    let text = "FROM busybox\nCOPY file /\n";
    let mut shared = SessionClient::with("context", &[("file", "shared\n")]);
    Arc::make_mut(&mut shared.directories).insert("dockerfile".into(), vec![("Dockerfile".into(), text.into())]);
    shared.open(&host, "shared").await;
    SessionClient::default().open(&host, "own").await;
    let asked = [
        ("local-sessionid:context", "shared"),
        ("local-sessionid:dockerfile", "shared"),
        ("attest:provenance", "type=provenance,mode=min"),
        ("cache-imports", r#"[{"Type":"registry","Attrs":{"ref":"127.0.0.1:1/none"}}]"#),
    ];
    let solved: SolveResponse = ask(&host, SOLVE_METHOD, build("one", "own", &asked)).await.expect("it is built");
    assert_eq!(cat(&host, "one", "/file"), "shared\n");
    // The result of one build is used as a context of another one.
    let op = |field: u8, message: Vec<u8>| [vec![(field << 3) | 2, message.len() as u8], message].concat();
    let image = format!("docker-image://{}", solved.facts["containerimage.config.digest"]);
    let graph = LlbDefinition { def: vec![op(3, op(1, image.into_bytes())), op(1, Vec::new())] };
    let text = "FROM base\nRUN cat /file /file > /twice\n";
    SessionClient::with("dockerfile", &[("Dockerfile", text)]).open(&host, "next").await;
    let mut next = build("two", "next", &[("context:base", "input:0-one")]);
    next.inputs = HashMap::from([("0-one".to_owned(), graph)]);
    ask::<SolveResponse>(&host, SOLVE_METHOD, next).await.expect("it is built");
    assert_eq!(cat(&host, "two", "/twice"), "shared\nshared\n");
    assert_eq!(host.leftovers(), [] as [String; 0]);
}

#[tokio::test]
async fn cache_is_stored_in_a_client_directory() {
    let host = ready();
    let client = SessionClient::with(
        "dockerfile",
        &[("Dockerfile", "FROM busybox\nRUN cat /proc/sys/kernel/random/uuid > /id\n")],
    );
    client.open(&host, "s").await;
    let local =
        |pairs: &[(&str, &str)]| vec![TypedAttributes { kind: "local".to_owned(), attributes: attributes(pairs) }];
    let mut first = build("one", "s", &[]);
    first.caches = Some(CacheOptions { exports: local(&[("dest", "/there"), ("mode", "max")]), imports: Vec::new() });
    let solved: SolveResponse = ask(&host, SOLVE_METHOD, first).await.expect("it is built");
    let manifest: serde_json::Value = serde_json::from_str(&solved.facts["cache.manifest"]).expect("a descriptor");
    let digest = manifest["digest"].as_str().expect("a digest");
    assert!(client.blobs.lock().expect("nobody panics").contains_key(digest), "{manifest}");
    let id = cat(&host, "one", "/id");
    forget(&host, "one");
    let from = [("src", "/there"), ("digest", digest)];
    let mut second = build("one", "s", &[]);
    second.caches = Some(CacheOptions { exports: Vec::new(), imports: local(&from) });
    ask::<SolveResponse>(&host, SOLVE_METHOD, second).await.expect("it is built");
    assert_eq!(cat(&host, "one", "/id"), id);
    // A damaged cache is ignored.
    forget(&host, "one");
    client.blobs.lock().expect("nobody panics").clear();
    let mut third = build("one", "s", &[]);
    third.caches = Some(CacheOptions { exports: Vec::new(), imports: local(&from) });
    ask::<SolveResponse>(&host, SOLVE_METHOD, third).await.expect("it is built");
    assert_ne!(cat(&host, "one", "/id"), id);
    assert_eq!(host.leftovers(), [] as [String; 0]);
}

#[tokio::test]
async fn credentials_are_requested_when_a_registry_is_accessed() {
    let mut host = ready();
    let registry = host.registry_with_login("me", "secret");
    let base = format!("{registry}/base:1");
    host.hoist(&["login", "-u", "me", "-p", "secret", &registry]).ok();
    host.hoist(&["tag", "busybox", &base]).ok();
    host.hoist(&["push", &base]).ok();
    host.hoist(&["rmi", &base]).ok();
    let text = "ARG REGISTRY\nFROM $REGISTRY/base:1\nRUN echo mine > /mine\n";
    let client = SessionClient::with("dockerfile", &[("Dockerfile", text)]);
    client.open(&host, "s").await;
    let app = format!("{registry}/app:1");
    let mut pushed = build(&app, "s", &[("build-arg:REGISTRY", registry.as_str())]);
    pushed.exporters[0].attributes.insert("push".to_owned(), "true".to_owned());
    ask::<SolveResponse>(&host, SOLVE_METHOD, pushed).await.expect("it is built and pushed");
    // Credentials are requested once for the base image, and again when the push starts.
    assert_eq!(*client.registries.lock().expect("nobody panics"), [registry.as_str(), registry.as_str()]);
    assert_eq!(host.leftovers(), [] as [String; 0]);
}

#[derive(Clone, PartialEq, Message)]
struct DiskUsageRequest {
    #[prost(string, repeated, tag = "1")]
    filter: Vec<String>,
}

#[derive(Clone, PartialEq, Message)]
struct DiskUsageResponse {
    #[prost(message, repeated, tag = "1")]
    record: Vec<DiskUsageRecord>,
}

#[derive(Clone, PartialEq, Message)]
struct DiskUsageRecord {
    #[prost(string, tag = "9")]
    description: String,
}

#[tokio::test]
async fn empty_disk_usage_filter_matches_everything() {
    let host = ready();
    SessionClient::with("dockerfile", &[("Dockerfile", "FROM busybox\nRUN true\n")]).open(&host, "s").await;
    ask::<SolveResponse>(&host, SOLVE_METHOD, build("one", "s", &[])).await.expect("it is built");
    let found = async |filter: &str| {
        let filter = DiskUsageRequest { filter: vec![filter.to_owned()] };
        ask::<DiskUsageResponse>(&host, "/moby.buildkit.v1.Control/DiskUsage", filter).await.map(|usage| usage.record)
    };
    let all = found("").await.expect("an answer");
    assert!(all.iter().any(|record| record.description.contains("RUN true")), "{all:?}");
    assert!(found("description~=nowhere").await.expect("an answer").is_empty());
    assert!(found("size==1").await.expect_err("it is refused").message().contains("invalid filter"));
    assert_eq!(host.leftovers(), [] as [String; 0]);
}
