//! A registry in memory that tests can make misbehave as real ones sometimes do.

use std::collections::HashMap;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hoist_image::{Digest, Reference, media_type};
use serde_json::{Value, json};

/// A request as it was received.
#[derive(Clone, Debug)]
pub struct MockRequest {
    pub method: String,
    pub path: String,
    pub query: Vec<(String, String)>,
    /// The request headers, with names in lower case.
    pub headers: HashMap<String, String>,
    pub body: Vec<u8>,
}

/// A response, and how it is sent.
#[derive(Clone, Debug, Default)]
pub struct MockResponse {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
    /// A pause before the first byte.
    pub pause: Duration,
    /// Sends nothing more after this many bytes of the body.
    pub stall_at: Option<usize>,
}

/// Sees every request first; a response that it returns replaces the usual one.
pub type RequestInterceptor = dyn FnMut(&MockRequest) -> Option<MockResponse> + Send;

#[derive(Default)]
struct MockRegistryContent {
    blobs: HashMap<(String, String), Vec<u8>>,
    manifests: HashMap<(String, String), (String, Vec<u8>)>,
    /// The parts of blobs that have arrived, by the upload's number.
    uploads: Vec<Vec<u8>>,
    /// The smallest part that is accepted, if it is stated.
    least_part: Option<usize>,
}

struct MockRegistryState {
    port: u16,
    content: Mutex<MockRegistryContent>,
    requests: Mutex<Vec<MockRequest>>,
    mischief: Mutex<Box<RequestInterceptor>>,
    tokens: AtomicBool,
    /// Repositories for which no tokens are issued.
    closed: Mutex<Vec<String>>,
}

/// The registry. Its threads end with the test's process.
#[derive(Clone)]
pub struct MockRegistry(Arc<MockRegistryState>);

impl MockRequest {
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", String::as_str)
    }

    pub fn is(&self, method: &str, part: &str) -> bool {
        self.method == method && self.path.contains(part)
    }

    fn asked(&self, name: &str) -> Vec<&str> {
        self.query.iter().filter(|(key, _)| key == name).map(|(_, value)| value.as_str()).collect()
    }
}

impl MockResponse {
    pub fn new(status: u16) -> MockResponse {
        MockResponse { status, ..MockResponse::default() }
    }

    pub fn error(status: u16, code: &str) -> MockResponse {
        let body = json!({"errors": [{"code": code, "message": code.to_lowercase()}]}).to_string();
        MockResponse { body: body.into(), ..MockResponse::new(status) }
    }

    pub fn with(mut self, name: &str, value: impl Into<String>) -> MockResponse {
        self.headers.push((name.into(), value.into()));
        self
    }
}

impl MockRegistry {
    pub fn start() -> MockRegistry {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let odd = MockRegistry(Arc::new(MockRegistryState {
            port: listener.local_addr().unwrap().port(),
            content: Mutex::default(),
            requests: Mutex::default(),
            mischief: Mutex::new(Box::new(|_| None)),
            tokens: AtomicBool::new(false),
            closed: Mutex::default(),
        }));
        let shared = Arc::clone(&odd.0);
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let shared = Arc::clone(&shared);
                std::thread::spawn(move || drop(shared.serve(client)));
            }
        });
        odd
    }

    /// Requires a token with the scopes that a request needs, like distribution's registry.
    pub fn with_tokens(self) -> MockRegistry {
        self.0.tokens.store(true, Ordering::SeqCst);
        self
    }

    pub fn close(&self, repository: &str) {
        self.0.closed.lock().unwrap().push(repository.into());
    }

    /// States the smallest part of a blob that is accepted.
    pub fn state_least_part(&self, bytes: usize) {
        self.0.content.lock().unwrap().least_part = Some(bytes);
    }

    pub fn misbehave(&self, mischief: impl FnMut(&MockRequest) -> Option<MockResponse> + Send + 'static) {
        *self.0.mischief.lock().unwrap() = Box::new(mischief);
    }

    pub fn port(&self) -> u16 {
        self.0.port
    }

    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.0.port)
    }

    pub fn name(&self, path: &str) -> Reference {
        super::at(self.0.port, path)
    }

    /// Returns the requests since the last call.
    pub fn requests(&self) -> Vec<MockRequest> {
        std::mem::take(&mut self.0.requests.lock().unwrap())
    }

    pub fn has(&self, repository: &str, digest: &Digest) -> bool {
        self.0.content.lock().unwrap().blobs.contains_key(&(repository.into(), digest.to_string()))
    }

    pub fn blob(&self, repository: &str, data: Vec<u8>) -> Value {
        let digest = Digest::of(&data).to_string();
        let size = data.len();
        self.0.content.lock().unwrap().blobs.insert((repository.into(), digest.clone()), data);
        json!({"mediaType": media_type::OCI_LAYER_GZIP, "digest": digest, "size": size})
    }

    pub fn manifest(&self, repository: &str, tag: &str, kind: &str, document: &Value) -> Value {
        let bytes = document.to_string().into_bytes();
        self.0.content.lock().unwrap().manifest(repository, tag, kind, bytes)
    }

    /// Adds an image with these layers, each with one file `data`; `change` can modify the configuration and the
    /// manifest.
    pub fn image(&self, name: &str, layers: &[&[u8]], change: impl FnOnce(&mut Value, &mut Value)) -> Value {
        let (repository, tag) = name.split_once(':').unwrap();
        let archives: Vec<Vec<u8>> = layers.iter().map(|data| super::tree(&[("data", data)])).collect();
        let diff_ids: Vec<String> = archives.iter().map(|archive| Digest::of(archive).to_string()).collect();
        let mut config = json!({
            "os": "linux", "architecture": hoist_image::Platform::host().architecture, "config": {"Cmd": ["/x"]},
            "rootfs": {"type": "layers", "diff_ids": diff_ids},
        });
        let blobs: Vec<Value> = archives.iter().map(|archive| self.blob(repository, gzip(archive))).collect();
        let mut manifest = json!({"schemaVersion": 2, "mediaType": media_type::OCI_MANIFEST, "layers": blobs});
        manifest["config"] = json!({"mediaType": media_type::OCI_CONFIG});
        change(&mut config, &mut manifest);
        let blob = self.blob(repository, config.to_string().into_bytes());
        manifest["config"]["digest"] = blob["digest"].clone();
        manifest["config"]["size"] = blob["size"].clone();
        self.manifest(repository, tag, media_type::OCI_MANIFEST, &manifest)
    }
}

pub fn gzip(data: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(data).unwrap();
    encoder.finish().unwrap()
}

impl MockRegistryContent {
    fn manifest(&mut self, repository: &str, tag: &str, kind: &str, bytes: Vec<u8>) -> Value {
        let digest = Digest::of(&bytes).to_string();
        let described = json!({"mediaType": kind, "digest": digest, "size": bytes.len()});
        for place in [tag.to_owned(), digest] {
            self.manifests.insert((repository.into(), place), (kind.into(), bytes.clone()));
        }
        described
    }
}

impl MockRegistryState {
    fn serve(&self, mut client: TcpStream) -> std::io::Result<()> {
        let Some(request) = read(&mut client)? else { return Ok(()) };
        let told = self.mischief.lock().unwrap()(&request);
        let answer = told.or_else(|| self.unauthorized(&request)).unwrap_or_else(|| self.answer(&request));
        let without_body = request.method == "HEAD";
        self.requests.lock().unwrap().push(request);
        std::thread::sleep(answer.pause);
        let mut head = format!("HTTP/1.1 {} X\r\nConnection: close\r\n", answer.status);
        for (name, value) in &answer.headers {
            head += &format!("{name}: {value}\r\n");
        }
        write!(client, "{head}Content-Length: {}\r\n\r\n", answer.body.len())?;
        if without_body {
            return Ok(());
        }
        let end = answer.stall_at.unwrap_or(answer.body.len());
        client.write_all(&answer.body[..end])?;
        if answer.stall_at.is_some() {
            client.flush()?;
            // Wait until the client gives up.
            let _ = client.read(&mut [0]);
        }
        Ok(())
    }

    /// Acts as the token server, and refuses requests whose token does not allow them.
    fn unauthorized(&self, request: &MockRequest) -> Option<MockResponse> {
        if !self.tokens.load(Ordering::SeqCst) {
            return None;
        }
        if request.path == "/token" {
            let closed = self.closed.lock().unwrap();
            let granted: Vec<&str> = request
                .asked("scope")
                .into_iter()
                .filter(|scope| !closed.iter().any(|name| scope.split(':').nth(1) == Some(name)))
                .collect();
            let mut answer =
                json!({"token": URL_SAFE_NO_PAD.encode(format!("for {}", granted.join(" "))), "expires_in": 300});
            if request.asked("offline_token") == ["true"] {
                answer["refresh_token"] = "to be kept".into();
            }
            return Some(MockResponse { body: answer.to_string().into(), ..MockResponse::new(200) });
        }
        let mut needs = Vec::new();
        if let Some((repository, _, _)) = parts(&request.path) {
            let actions = if matches!(request.method.as_str(), "GET" | "HEAD") { "pull" } else { "pull,push" };
            needs.push((repository.to_owned(), actions));
            needs.extend(request.asked("from").into_iter().map(|from| (from.to_owned(), "pull")));
        }
        let token = request
            .header("authorization")
            .strip_prefix("Bearer ")
            .map(|token| String::from_utf8(URL_SAFE_NO_PAD.decode(token).unwrap_or_default()).unwrap_or_default());
        let allows = |(name, actions): &(String, &str)| {
            let scopes = token.as_deref().unwrap_or_default().split(' ');
            scopes
                .filter_map(|scope| scope.strip_prefix(&format!("repository:{name}:")))
                .any(|have| actions.split(',').all(|action| have.split(',').any(|given| given == action)))
        };
        if token.is_some() && needs.iter().all(allows) {
            return None;
        }
        let scope: Vec<String> = needs.iter().map(|(name, actions)| format!("repository:{name}:{actions}")).collect();
        let error = if token.is_some() { ",error=\"insufficient_scope\"" } else { "" };
        let challenge = format!(
            "Bearer realm=\"http://127.0.0.1:{}/token\",service=\"odd\",scope=\"{}\"{error}",
            self.port,
            scope.join(" ")
        );
        Some(MockResponse::error(401, "UNAUTHORIZED").with("WWW-Authenticate", challenge))
    }

    fn answer(&self, request: &MockRequest) -> MockResponse {
        if request.path == "/v2/" {
            return MockResponse::new(200);
        }
        let Some((repository, what, key)) = parts(&request.path) else { return MockResponse::error(404, "NOT_FOUND") };
        let place = (repository.to_owned(), key.to_owned());
        let mut content = self.content.lock().unwrap();
        match (request.method.as_str(), what) {
            ("PUT", "manifests") => {
                let kind = request.header("content-type");
                let made = content.manifest(repository, key, kind, request.body.clone());
                MockResponse::new(201).with("Docker-Content-Digest", made["digest"].as_str().unwrap())
            }
            (_, "manifests") => match content.manifests.get(&place) {
                Some((kind, bytes)) => MockResponse { body: bytes.clone(), ..MockResponse::new(200) }
                    .with("Content-Type", kind)
                    .with("Docker-Content-Digest", Digest::of(bytes).to_string()),
                None => MockResponse::error(404, "MANIFEST_UNKNOWN"),
            },
            ("POST", "uploads") => {
                if let (Some(mount), Some(from)) = (request.asked("mount").first(), request.asked("from").first())
                    && let Some(blob) = content.blobs.get(&((*from).to_owned(), (*mount).to_owned())).cloned()
                {
                    content.blobs.insert((repository.to_owned(), (*mount).to_owned()), blob);
                    return MockResponse::new(201);
                }
                content.uploads.push(Vec::new());
                let number = content.uploads.len() - 1;
                let answer = MockResponse::new(202)
                    .with("Location", format!("/v2/{repository}/blobs/uploads/{number}?state=a%2Bb"));
                match content.least_part {
                    Some(least) => answer.with("OCI-Chunk-Min-Length", least.to_string()),
                    None => answer,
                }
            }
            (method, "uploads") => {
                // An upload may have begun at another registry, which has sent the client here.
                let number: usize = key.parse().unwrap();
                let known = content.uploads.len().max(number + 1);
                content.uploads.resize(known, Vec::new());
                let upload = &mut content.uploads[number];
                let start = request.header("content-range").split('-').next().and_then(|start| start.parse().ok());
                if start.is_some_and(|start: usize| start != upload.len()) {
                    return MockResponse::error(416, "BLOB_UPLOAD_INVALID");
                }
                upload.extend(&request.body);
                if method != "PUT" {
                    let status = if method == "GET" { 204 } else { 202 };
                    return MockResponse::new(status)
                        .with("Location", format!("{}?state=a%2Bb", request.path))
                        .with("Range", format!("0-{}", upload.len().saturating_sub(1)));
                }
                let whole = std::mem::take(upload);
                let digest = Digest::of(&whole).to_string();
                if request.asked("digest") != [digest.as_str()] {
                    return MockResponse::error(400, "DIGEST_INVALID");
                }
                content.blobs.insert((repository.to_owned(), digest), whole);
                MockResponse::new(201)
            }
            (_, "blobs") => match content.blobs.get(&place) {
                Some(blob) => {
                    let range = request.header("range").strip_prefix("bytes=").and_then(|r| r.strip_suffix('-'));
                    match range.and_then(|start| start.parse::<usize>().ok()) {
                        Some(start) => MockResponse { body: blob[start..].to_vec(), ..MockResponse::new(206) }
                            .with("Content-Range", format!("bytes {start}-{}/{}", blob.len() - 1, blob.len())),
                        None => MockResponse { body: blob.clone(), ..MockResponse::new(200) },
                    }
                }
                None => MockResponse::error(404, "BLOB_UNKNOWN"),
            },
            _ => MockResponse::error(404, "NOT_FOUND"),
        }
    }
}

/// Splits a path such as `/v2/a/b/manifests/1` into repository, kind and key.
fn parts(path: &str) -> Option<(&str, &str, &str)> {
    let (rest, key) = path.strip_prefix("/v2/")?.rsplit_once('/')?;
    if let Some(repository) = rest.strip_suffix("/blobs/uploads") {
        return Some((repository, "uploads", key));
    }
    let (repository, what) = rest.rsplit_once('/')?;
    matches!(what, "manifests" | "blobs" | "tags").then_some((repository, what, key))
}

/// Reads one request; `None` if the client uses TLS or sends nothing.
fn read(client: &mut TcpStream) -> std::io::Result<Option<MockRequest>> {
    let mut head = Vec::new();
    let mut byte = [0u8; 1];
    while !head.ends_with(b"\r\n\r\n") {
        if client.read(&mut byte)? == 0 || head.first() == Some(&0x16) {
            return Ok(None);
        }
        head.push(byte[0]);
    }
    let text = String::from_utf8_lossy(&head).into_owned();
    let mut lines = text.lines();
    let mut words = lines.next().unwrap_or_default().split(' ');
    let (method, target) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    let headers = lines.filter_map(|line| line.split_once(": "));
    let headers: HashMap<String, String> =
        headers.map(|(name, value)| (name.to_ascii_lowercase(), value.to_owned())).collect();
    let length = headers.get("content-length").and_then(|length| length.parse().ok()).unwrap_or(0);
    let mut body = vec![0; length];
    client.read_exact(&mut body)?;
    let url = reqwest::Url::parse(&format!("http://odd{target}")).unwrap();
    let query = url.query_pairs().into_owned().collect();
    Ok(Some(MockRequest { method: method.to_owned(), path: url.path().to_owned(), query, headers, body }))
}

/// Forwards connections to a port that can be changed.
pub struct PortSwitch {
    pub port: u16,
    target: Arc<AtomicU16>,
}

impl PortSwitch {
    pub fn to(port: u16) -> PortSwitch {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let target = Arc::new(AtomicU16::new(port));
        let switch = PortSwitch { port: listener.local_addr().unwrap().port(), target: Arc::clone(&target) };
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let Ok(server) = TcpStream::connect(("127.0.0.1", target.load(Ordering::SeqCst))) else { continue };
                for (mut from, mut to) in [(client.try_clone().unwrap(), server.try_clone().unwrap()), (server, client)]
                {
                    std::thread::spawn(move || {
                        let _ = std::io::copy(&mut from, &mut to);
                        let _ = to.shutdown(std::net::Shutdown::Both);
                    });
                }
            }
        });
        switch
    }

    pub fn turn_to(&self, port: u16) {
        self.target.store(port, Ordering::SeqCst);
    }
}
