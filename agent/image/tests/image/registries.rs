//! Pulls from and pushes to registries that are slow, overloaded, lose uploads, deny access or deviate from the
//! specification, as real ones can.

use std::assert_matches;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hoist_image::{
    CommitOptions, Digest, Error, Image, LayerPhase, PullEvent, PullOptions, PushOptions, Reference,
    RegistryCredentials, RegistryOptions, RegistryProxies, RetryPolicy, TransferProgress, media_type,
};
use serde_json::{Value, json};

use crate::support::{
    self, LocalRegistry, TempImageStore, TestRegistryOptions,
    faulty_registry::{MockRegistry, MockRequest, MockResponse, PortSwitch, gzip},
    noise, publish,
};

/// Returns the usual options with much shorter pauses. The time limits stay, so that a busy machine causes no retry.
fn quick() -> RegistryOptions {
    let retry = RetryPolicy {
        first_pause: Duration::from_millis(20),
        longest_pause: Duration::from_secs(2),
        ..RetryPolicy::default()
    };
    RegistryOptions { retry, ..RegistryOptions::default() }
}

const SHORT_TIME_LIMIT: Duration = Duration::from_secs(2);

/// Returns the options for a test of the time limits.
fn impatient() -> RegistryOptions {
    let retry = RetryPolicy { answer: SHORT_TIME_LIMIT, stalled: SHORT_TIME_LIMIT, ..quick().retry };
    RegistryOptions { retry, ..quick() }
}

/// The reported progress.
#[derive(Clone, Default)]
struct RecordedProgress(Arc<Mutex<Vec<PullEvent>>>);

impl TransferProgress for RecordedProgress {
    fn report(&self, event: PullEvent) {
        self.0.lock().unwrap().push(event);
    }
}

impl RecordedProgress {
    fn phases(&self) -> Vec<LayerPhase> {
        let phase = |event: &PullEvent| if let PullEvent::Layer { phase, .. } = event { Some(*phase) } else { None };
        self.0.lock().unwrap().iter().filter_map(phase).collect()
    }

    fn retried(&self) -> usize {
        self.phases().iter().filter(|phase| matches!(phase, LayerPhase::Retrying(_))).count()
    }

    fn said(&self, part: &str) -> bool {
        let said = |event: &PullEvent| matches!(event, PullEvent::Status { message, .. } if message.contains(part));
        self.0.lock().unwrap().iter().any(said)
    }
}

struct MockRegistryFixture {
    odd: MockRegistry,
    store: TempImageStore,
    heard: RecordedProgress,
}

impl MockRegistryFixture {
    async fn new(odd: MockRegistry) -> MockRegistryFixture {
        MockRegistryFixture::with(odd, quick()).await
    }

    async fn with(odd: MockRegistry, options: RegistryOptions) -> MockRegistryFixture {
        MockRegistryFixture { odd, store: TempImageStore::with(options).await, heard: RecordedProgress::default() }
    }

    async fn pull_with(&self, name: &Reference, options: PullOptions) -> Result<Image, Error> {
        self.store.images.pull(name, options, Arc::new(self.heard.clone())).await
    }

    async fn pull(&self, path: &str) -> Result<Image, Error> {
        self.pull_with(&self.odd.name(path), PullOptions::default()).await
    }

    /// Gives a local image another name, and pushes it.
    async fn push_as(&self, image: &Image, path: &str) -> Result<Digest, Error> {
        self.push_to(&self.odd, image, path).await
    }

    async fn push_to(&self, odd: &MockRegistry, image: &Image, path: &str) -> Result<Digest, Error> {
        let name = odd.name(path);
        self.store.images.tag(&image.id.to_string(), &name).await.unwrap();
        let pushed = self.store.images.push(&name, PushOptions::default(), Arc::new(self.heard.clone())).await;
        pushed.map(|pushed| pushed.digest)
    }
}

/// Returns this answer to the first requests of a kind.
fn first(
    times: usize,
    method: &'static str,
    part: impl Into<String>,
    answer: MockResponse,
) -> impl FnMut(&MockRequest) -> Option<MockResponse> {
    let (mut left, part) = (times, part.into());
    move |request| {
        if left == 0 || !request.is(method, &part) {
            return None;
        }
        left -= 1;
        Some(answer.clone())
    }
}

fn no_change(_: &mut Value, _: &mut Value) {}

/// Returns the blob of a layer with this data.
fn layer(data: &[u8]) -> Vec<u8> {
    gzip(&support::tree(&[("data", data)]))
}

fn blob(data: &[u8]) -> Digest {
    Digest::of(&layer(data))
}

#[tokio::test(flavor = "multi_thread")]
async fn push_mounts_layers_from_other_repositories_with_one_token() {
    let case = MockRegistryFixture::new(MockRegistry::start().with_tokens()).await;
    case.odd.image("library/base:1", &[&noise(0, 10_000), &noise(1, 10_000)], no_change);
    let base = case.pull("library/base:1").await.unwrap();
    case.odd.requests();
    case.push_as(&base, "me/base:1").await.unwrap();
    let requests = case.odd.requests();
    assert_eq!(requests.iter().filter(|r| r.path == "/token").count(), 1, "{requests:#?}");
    assert_eq!(requests.iter().filter(|r| r.is("PUT", "/blobs/")).count(), 0, "{requests:#?}");
    assert_eq!(case.heard.phases().iter().filter(|phase| **phase == LayerPhase::Mounted).count(), 2);

    // For an image that is based on the pushed one, only the new layer is sent.
    case.store.images.prepare("box", &base.id).await.unwrap();
    let snapshot = case.store.images.snapshot("box").await.unwrap();
    fs_err::write(snapshot.upper.join("new"), "x").unwrap();
    let built = case.store.images.commit("box", CommitOptions::default()).await.unwrap();
    case.odd.requests();
    case.push_as(&built, "me/built:1").await.unwrap();
    let sent: Vec<usize> =
        case.odd.requests().iter().filter(|r| r.is("PUT", "/blobs/")).map(|r| r.body.len()).collect();
    assert!(sent.len() == 2 && sent.iter().all(|size| *size < 5000), "a layer and the configuration: {sent:?}");
    assert!([0, 1].iter().all(|seed| case.odd.has("me/built", &blob(&noise(*seed, 10_000)))));
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_blob_mount_falls_back_to_upload() {
    let case = MockRegistryFixture::new(MockRegistry::start().with_tokens()).await;
    case.odd.image("library/base:1", &[&noise(0, 10_000)], no_change);
    let base = case.pull("library/base:1").await.unwrap();
    case.odd.close("library/base");
    case.push_as(&base, "me/no-token:1").await.unwrap();
    assert!(case.odd.has("me/no-token", &blob(&noise(0, 10_000))));
    for status in [403, 404, 500] {
        case.odd.misbehave(move |r| {
            (!r.query.is_empty() && r.method == "POST").then(|| MockResponse::error(status, "DENIED"))
        });
        let path = format!("me/refused-{status}");
        case.push_as(&base, &format!("{path}:1")).await.unwrap();
        assert!(case.odd.has(&path, &blob(&noise(0, 10_000))));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_are_not_sent_to_other_hosts() {
    let storage = MockRegistry::start();
    let case = MockRegistryFixture::new(MockRegistry::start().with_tokens()).await;
    case.odd.image("a:1", &[&noise(0, 10_000)], no_change);
    let image = case.pull("a:1").await.unwrap();
    let elsewhere = format!("http://{}/v2/x/blobs/uploads/1?signature=s", storage.address());
    case.odd.close("a");
    case.odd.misbehave(first(1, "POST", "/b/", MockResponse::new(202).with("Location", elsewhere)));
    case.push_as(&image, "b:1").await.unwrap();
    let sent = storage.requests();
    assert!(sent.len() == 1 && sent[0].is("PUT", "uploads/1"), "{sent:?}");
    assert_eq!(sent[0].header("authorization"), "");
    assert!(sent[0].query.contains(&("signature".into(), "s".into())), "{sent:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn denied_access_is_not_reported_as_a_failed_login() {
    let case = MockRegistryFixture::new(MockRegistry::start().with_tokens()).await;
    case.odd.image("mine:1", &[b"1"], no_change);
    let image = case.pull("mine:1").await.unwrap();
    case.odd.close("theirs");
    let login =
        RegistryCredentials { username: "me".into(), password: "right".into(), ..RegistryCredentials::default() };
    let name = case.odd.name("theirs:1");
    let with_login =
        case.pull_with(&name, PullOptions { auth: Some(login.clone()), ..Default::default() }).await.unwrap_err();
    assert_matches!(with_login, Error::NotAtRegistry { logged_in: true, .. }, "{with_login}");
    let without = case.pull("theirs:1").await.unwrap_err();
    assert!(without.to_string().ends_with("or it requires a login"), "{without}");
    case.store.images.tag(&image.id.to_string(), &name).await.unwrap();
    let push = PushOptions { auth: Some(login.clone()), ..Default::default() };
    let refused = case.store.images.push(&name, push, Arc::new(())).await.unwrap_err();
    assert_matches!(refused, Error::Denied { .. });
    assert!(refused.to_string().contains("your credentials do not grant access"), "{refused}");

    // This server issues refresh tokens at a login.
    let kept = case.store.images.check_login(&case.odd.address(), login).await.unwrap();
    assert_eq!(kept.as_deref(), Some("to be kept"));
}

#[tokio::test(flavor = "multi_thread")]
async fn outages_are_retried_and_reported() {
    let case = MockRegistryFixture::new(MockRegistry::start()).await;
    case.odd.image("a:1", &[&noise(0, 10_000)], no_change);
    for (path, times, answer) in [
        ("/manifests/", 3, MockResponse::error(503, "UNAVAILABLE")),
        ("/blobs/", 1, MockResponse::error(429, "TOOMANYREQUESTS").with("Retry-After", "1")),
    ] {
        case.odd.misbehave(first(times, "GET", path, answer));
        let before = case.heard.retried();
        case.pull("a:1").await.unwrap();
        assert_eq!(case.heard.retried(), before + times, "{path}: {:?}", case.heard.phases());
        case.store.images.remove(&case.odd.name("a:1").familiar(), Default::default()).await.unwrap();
    }
    assert!(case.heard.phases().contains(&LayerPhase::Retrying(1)));
    let image = case.pull("a:1").await.unwrap();
    for (method, part, answer) in [
        ("POST", "/uploads/", MockResponse::error(503, "UNAVAILABLE")),
        ("PUT", "/uploads/", MockResponse::error(404, "BLOB_UPLOAD_UNKNOWN")),
        ("PUT", "/manifests/", MockResponse::error(502, "UNAVAILABLE")),
    ] {
        let target = MockRegistry::start();
        target.misbehave(first(2, method, part, answer));
        let before = case.heard.retried();
        case.push_to(&target, &image, "a:1").await.unwrap();
        assert_eq!(case.heard.retried(), before + 2, "{method} {part}");
    }
    // The registry asks for a longer pause than the policy allows.
    case.odd.misbehave(|request| {
        request
            .is("GET", "/manifests/")
            .then(|| MockResponse::error(429, "TOOMANYREQUESTS").with("Retry-After", "3600"))
    });
    let error = case.pull("other:1").await.unwrap_err();
    assert!(error.to_string().ends_with("try again in 3600 s"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_stalled_transfers_time_out() {
    let case = MockRegistryFixture::with(MockRegistry::start(), impatient()).await;
    let data = noise(0, 1 << 20);
    case.odd.image("a:1", &[&data], no_change);
    // This takes longer than small requests may: a cache first fetches the layer, and a registry first stores it.
    let slow = |answer| MockResponse { pause: SHORT_TIME_LIMIT * 3 / 2, ..answer };
    let whole = MockResponse { body: layer(&data), ..MockResponse::new(200) };
    case.odd.misbehave(first(1, "GET", blob(&data).to_string(), slow(whole.clone())));
    let image = case.pull("a:1").await.unwrap();
    assert_eq!(case.heard.retried(), 0);
    let target = MockRegistry::start();
    target.misbehave(first(1, "PUT", "/uploads/", slow(MockResponse::new(201))));
    case.push_to(&target, &image, "a:1").await.unwrap();
    assert_eq!(case.heard.retried(), 0);

    // A transfer that stalls in the middle is resumed there.
    let case = MockRegistryFixture::with(case.odd, impatient()).await;
    case.odd.misbehave(first(1, "GET", blob(&data).to_string(), MockResponse { stall_at: Some(300_000), ..whole }));
    case.odd.requests();
    case.pull("a:1").await.unwrap();
    assert!(case.odd.requests().iter().any(|request| request.header("range") == "bytes=300000-"));
    assert_eq!(case.heard.retried(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn token_expiring_during_upload_is_renewed() {
    let case = MockRegistryFixture::new(MockRegistry::start().with_tokens()).await;
    case.odd.image("a:1", &[&noise(0, 10_000)], no_change);
    let image = case.pull("a:1").await.unwrap();
    case.odd.close("a");
    let realm = format!("Bearer realm=\"http://{}/token\",error=\"invalid_token\"", case.odd.address());
    case.odd.misbehave(first(
        1,
        "PUT",
        "/uploads/",
        MockResponse::error(401, "UNAUTHORIZED").with("WWW-Authenticate", realm),
    ));
    case.push_as(&image, "b:1").await.unwrap();
    assert!(case.odd.has("b", &blob(&noise(0, 10_000))));
    assert_eq!(case.heard.retried(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn local_image_is_not_downloaded_again() {
    let case = MockRegistryFixture::new(MockRegistry::start()).await;
    let entry = |odd: &MockRegistry, data: &[u8]| {
        let mut entry = odd.image("a:one", &[data], no_change);
        entry["platform"] = json!({"os": "linux", "architecture": hoist_image::Platform::host().architecture});
        json!({"schemaVersion": 2, "mediaType": media_type::OCI_INDEX, "manifests": [entry]})
    };
    case.odd.manifest("a", "1", media_type::OCI_INDEX, &entry(&case.odd, b"1"));
    let image = case.pull("a:1").await.unwrap();
    case.odd.requests();
    assert_eq!(case.pull("a:1").await.unwrap().id, image.id);
    let requests = case.odd.requests();
    assert!(requests.iter().all(|request| request.method == "HEAD"), "{requests:#?}");
    // The tag now refers to another image.
    case.odd.manifest("a", "1", media_type::OCI_INDEX, &entry(&case.odd, b"2"));
    assert_ne!(case.pull("a:1").await.unwrap().id, image.id);
}

#[tokio::test(flavor = "multi_thread")]
async fn pull_handles_legacy_and_unusual_manifests() {
    let case = MockRegistryFixture::new(MockRegistry::start()).await;
    for kind in ["application/octet-stream", "application/json", "text/html", ""] {
        case.odd.image("old:1", &[kind.as_bytes()], |_, manifest| manifest["config"]["mediaType"] = kind.into());
        case.pull("old:1").await.unwrap();
    }
    // Images for another architecture, or without any.
    let other = if cfg!(target_arch = "x86_64") { "s390x" } else { "amd64" };
    for (architecture, warned) in [("", false), (other, true)] {
        case.odd.image("other:1", &[b"x"], |config, _| config["architecture"] = architecture.into());
        case.pull("other:1").await.unwrap();
        assert_eq!(case.heard.said("only if an emulator is set up"), warned, "{architecture}");
    }
    let wanted = PullOptions { platform: Some(hoist_image::Platform::host()), ..Default::default() };
    let error = case.pull_with(&case.odd.name("other:1"), wanted).await.unwrap_err();
    assert_matches!(error, Error::NoPlatform { .. }, "{error}");

    // An index within an index, after a malformed entry.
    let index = |entries: &[Value]| json!({"schemaVersion": 2, "manifests": entries});
    let mut image = case.odd.image("nested:x", &[b"y"], no_change);
    image["platform"] = json!({"architecture": hoist_image::Platform::host().architecture});
    let inner = case.odd.manifest("nested", "inner", media_type::OCI_INDEX, &index(&[image.clone()]));
    let odd = json!({"mediaType": media_type::OCI_MANIFEST, "digest": "?", "size": "large"});
    case.odd.manifest("nested", "1", media_type::OCI_INDEX, &index(&[odd, inner]));
    case.pull("nested:1").await.unwrap();

    // A document that is both an index and an image.
    let mut both = index(&[image]);
    both["layers"] = json!([case.odd.blob("both", vec![1])]);
    case.odd.manifest("both", "1", media_type::OCI_INDEX, &both);
    let error = case.pull("both:1").await.unwrap_err();
    assert_matches!(error, Error::Manifest { .. }, "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn pull_handles_foreign_layers_duplicate_layers_and_warnings() {
    let (case, maker) = (MockRegistryFixture::new(MockRegistry::start()).await, MockRegistry::start());
    let archive = gzip(&support::tree(&[("data", b"maker's")]));
    let blob = maker.blob("x", archive);
    let digest = blob["digest"].as_str().unwrap().to_owned();
    let address = format!("http://{}/v2/x/blobs/{digest}", maker.address());
    case.odd.image("foreign:1", &[b"maker's"], |_, manifest| {
        manifest["layers"][0]["mediaType"] = "application/vnd.docker.image.rootfs.foreign.diff.tar.gzip".into();
        manifest["layers"][0]["urls"] = json!([address]);
    });
    let missing = digest.clone();
    case.odd
        .misbehave(move |request| request.path.ends_with(&missing).then(|| MockResponse::error(404, "BLOB_UNKNOWN")));
    case.pull("foreign:1").await.unwrap();

    case.odd.image("twice:1", &[b"same", b"same"], no_change);
    let image = case.pull("twice:1").await.unwrap();
    let target = MockRegistry::start();
    case.push_to(&target, &image, "twice:1").await.unwrap();
    assert_eq!(target.requests().iter().filter(|request| request.is("PUT", "/blobs/")).count(), 2);

    case.odd.misbehave(first(
        1,
        "HEAD",
        "/manifests/",
        MockResponse::new(404).with("Warning", r#"299 - "tags go in May""#),
    ));
    case.pull("twice:1").await.unwrap();
    assert!(case.heard.said("tags go in May"));
}

#[tokio::test(flavor = "multi_thread")]
async fn mirror_of_any_registry_gets_only_its_own_login_and_is_skipped_when_it_fails() {
    const REGISTRY_LOGIN: &str = "Basic cjpy";
    const MIRROR_LOGIN: &str = "Basic bTpt";
    let [registry, mirror] = [REGISTRY_LOGIN, MIRROR_LOGIN].map(|login| {
        let server = MockRegistry::start();
        let challenge = || MockResponse::new(401).with("www-authenticate", "Basic realm=\"test\"");
        server.misbehave(move |request| (request.header("authorization") != login).then(challenge));
        server
    });
    mirror.image("a:1", &[b"1"], no_change);
    registry.image("a:2", &[b"2"], no_change);

    let logins = tempfile::NamedTempFile::new().unwrap();
    let stored = serde_json::json!({ "auths": { mirror.address(): { "username": "m", "password": "m" } } });
    fs_err::write(logins.path(), stored.to_string()).unwrap();
    let options = RegistryOptions {
        mirrors_by_registry: [(registry.address(), vec![format!("http://{}", mirror.address())])].into(),
        mirror_auth_file: Some(logins.path().to_owned()),
        ..quick()
    };
    let store = TempImageStore::with(options).await;
    let auth = hoist_image::RegistryCredentials { username: "r".into(), password: "r".into(), ..Default::default() };
    let options = PullOptions { auth: Some(auth), ..PullOptions::default() };

    store.images.pull(&registry.name("a:1"), options.clone(), Arc::new(())).await.unwrap();
    assert!(registry.requests().is_empty());

    mirror.misbehave(|_| Some(MockResponse::new(503)));
    store.images.pull(&registry.name("a:2"), options, Arc::new(())).await.unwrap();
    assert!(mirror.requests().iter().all(|request| ["", MIRROR_LOGIN].contains(&request.header("authorization"))));
}

/// This test must not contact Docker Hub: all requests except those to the mirrors go to a proxy that does not exist.
#[tokio::test(flavor = "multi_thread")]
async fn hanging_mirror_is_tried_only_once() {
    let (hanging, working) = (MockRegistry::start(), MockRegistry::start());
    hanging.misbehave(|_| Some(MockResponse { pause: Duration::from_secs(60), ..MockResponse::new(200) }));
    working.image("library/a:1", &[b"1", b"2", b"3"], no_change);
    let nowhere = Some("http://127.0.0.1:1".to_owned());
    let proxies = RegistryProxies { http: nowhere.clone(), https: nowhere, none_for: Some(String::new()) };
    let mirrors = [&hanging, &working].map(|odd| format!("http://{}", odd.address())).to_vec();
    let store = TempImageStore::with(RegistryOptions { mirrors, proxies, ..impatient() }).await;
    let name = Reference::parse("a:1").unwrap();
    store.images.pull(&name, PullOptions::default(), Arc::new(())).await.unwrap();
    store.images.pull(&name, PullOptions::default(), Arc::new(())).await.unwrap();
    assert!(working.requests().len() > 5);
    assert_eq!(hanging.requests().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn registry_can_switch_to_tls_and_proxy_can_be_bypassed() {
    let plain = LocalRegistry::start();
    let switch = PortSwitch::to(plain.port);
    let name = support::at(switch.port, "a:1");
    publish(&plain.name("a:1"), &[("f", b"1")]).await;
    let store = TempImageStore::with(quick()).await;
    store.images.pull(&name, PullOptions::default(), Arc::new(())).await.unwrap();
    let secure = LocalRegistry::with(TestRegistryOptions { tls: true, ..Default::default() });
    publish(&secure.name("a:1"), &[("f", b"2")]).await;
    switch.turn_to(secure.port);
    drop(plain);
    let image = store.images.pull(&name, PullOptions::default(), Arc::new(())).await.unwrap();
    assert_eq!(fs_err::read(image.layer_dirs[0].join("f")).unwrap(), b"2");

    // Proxies are not used for loopback, so this is another address of the same machine.
    let name = Reference::parse(&format!("0.0.0.0:{}/a:1", switch.port)).unwrap();
    let nowhere = Some("http://127.0.0.1:1".to_owned());
    for (none_for, reached) in [("x.example", false), ("*", true), (&*format!("0.0.0.0:{}", switch.port), true)] {
        let proxies =
            RegistryProxies { http: nowhere.clone(), https: nowhere.clone(), none_for: Some(none_for.into()) };
        let insecure_registries = vec!["0.0.0.0".into()];
        let store = TempImageStore::with(RegistryOptions { proxies, insecure_registries, ..quick() }).await;
        let pulled = store.images.pull(&name, PullOptions::default(), Arc::new(())).await;
        assert_eq!(pulled.is_ok(), reached, "{none_for}: {pulled:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn upload_is_chunked_when_a_proxy_rejects_large_requests() {
    const MAX_BODY_BYTES: usize = 150_000;
    let case = MockRegistryFixture::new(MockRegistry::start()).await;
    case.odd.image("a:1", &[&noise(0, 1_000_000)], no_change);
    let image = case.pull("a:1").await.unwrap();
    let behind_proxy = MockRegistry::start();
    behind_proxy.state_least_part(100_000);
    let mut parts = 0;
    behind_proxy.misbehave(move |request| {
        parts += usize::from(request.method == "PATCH" && request.body.len() <= MAX_BODY_BYTES);
        match request.body.len() {
            0..=MAX_BODY_BYTES if parts == 3 && request.method == "PATCH" => {
                Some(MockResponse::error(503, "UNAVAILABLE"))
            }
            0..=MAX_BODY_BYTES => None,
            // This response comes from a proxy, not from a registry.
            _ => Some(MockResponse { body: b"<html>Too large</html>".into(), ..MockResponse::new(413) }),
        }
    });
    case.push_to(&behind_proxy, &image, "me/a:1").await.unwrap();
    assert!(behind_proxy.has("me/a", &blob(&noise(0, 1_000_000))));
    let sent: Vec<usize> =
        behind_proxy.requests().iter().filter(|r| r.method == "PATCH").map(|r| r.body.len()).collect();
    // One attempt with a part that is still too large, ten parts, and the one that was interrupted.
    assert_eq!(sent.len(), 1 + 11 + 1, "{sent:?}");
    assert!(sent[1..sent.len() - 1].iter().all(|part| *part == 100_000), "{sent:?}");
}
