//! A client of BuildKit's protocol that is newer than the packaged ones: it calls the builder's services, and opens a
//! session that offers files, credentials and a cache directory.
#![allow(dead_code)] // not every test uses all of it

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, Mutex},
};

use axum::{extract::Request, response::IntoResponse};
use futures_util::{Stream, StreamExt, stream};
use hyper_util::rt::TokioIo;
use prost::Message;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::UnixStream,
};
use tonic::{Status, Streaming, client::Grpc, codegen::http::uri::PathAndQuery, transport::Endpoint};
use tonic_prost::ProstCodec;

use super::support::TestHost;

#[derive(Clone, PartialEq, Message)]
pub struct EmptyMessage {}

#[derive(Clone, PartialEq, Message)]
pub struct SolveRequest {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(message, optional, tag = "2")]
    pub definition: Option<LlbDefinition>,
    #[prost(string, tag = "5")]
    pub session: String,
    #[prost(string, tag = "6")]
    pub frontend: String,
    #[prost(map = "string, string", tag = "7")]
    pub attributes: HashMap<String, String>,
    #[prost(message, optional, tag = "8")]
    pub caches: Option<CacheOptions>,
    #[prost(map = "string, message", tag = "10")]
    pub inputs: HashMap<String, LlbDefinition>,
    #[prost(message, repeated, tag = "13")]
    pub exporters: Vec<TypedAttributes>,
}

#[derive(Clone, PartialEq, Message)]
pub struct LlbDefinition {
    #[prost(bytes = "vec", repeated, tag = "1")]
    pub def: Vec<Vec<u8>>,
}

#[derive(Clone, PartialEq, Message)]
pub struct CacheOptions {
    #[prost(message, repeated, tag = "4")]
    pub exports: Vec<TypedAttributes>,
    #[prost(message, repeated, tag = "5")]
    pub imports: Vec<TypedAttributes>,
}

#[derive(Clone, PartialEq, Message)]
pub struct TypedAttributes {
    #[prost(string, tag = "1")]
    pub kind: String,
    #[prost(map = "string, string", tag = "2")]
    pub attributes: HashMap<String, String>,
}

#[derive(Clone, PartialEq, Message)]
pub struct SolveResponse {
    #[prost(map = "string, string", tag = "1")]
    pub facts: HashMap<String, String>,
}

/// Returns a map of attributes.
pub fn attributes(pairs: &[(&str, &str)]) -> HashMap<String, String> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

/// Opens a connection and upgrades it.
async fn upgraded(host: &TestHost, path: &str, headers: &str) -> UnixStream {
    let mut stream = UnixStream::connect(host.socket()).await.expect("the daemon listens");
    let request = format!("POST {path} HTTP/1.1\r\nHost: d\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n{headers}\r\n");
    stream.write_all(request.as_bytes()).await.expect("it is read");
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.expect("an answer"));
    }
    let head = String::from_utf8(head).expect("a head");
    assert!(head.starts_with("HTTP/1.1 101"), "{head}");
    stream
}

/// Calls the builder on a new connection.
pub async fn ask<A: Message + Default + 'static>(
    host: &TestHost,
    method: &'static str,
    question: impl Message + 'static,
) -> Result<A, Status> {
    let stream = Mutex::new(Some(upgraded(host, "/grpc", "").await));
    let connector = tower::service_fn(move |_: tonic::codegen::http::Uri| {
        let stream = stream.lock().expect("nobody panics").take();
        async move { stream.map(TokioIo::new).ok_or_else(|| std::io::Error::other("once")) }
    });
    let channel = Endpoint::from_static("http://d").connect_with_connector(connector).await.expect("a connection");
    let mut grpc = Grpc::new(channel);
    grpc.ready().await.expect("it is ready");
    let path = PathAndQuery::from_static(method);
    let codec = ProstCodec::default();
    Ok(grpc.unary(tonic::Request::new(question), path, codec).await?.into_inner())
}

/// The content that a client offers, and the requests that it received.
#[derive(Clone, Default)]
pub struct SessionClient {
    /// The files of each directory, sorted by name.
    pub directories: Arc<BTreeMap<String, Vec<(String, String)>>>,
    /// The registries for which credentials were requested. The user is `me`, and the password `secret`.
    pub registries: Arc<Mutex<Vec<String>>>,
    /// The blobs of a cache's directory, by digest.
    pub blobs: Arc<Mutex<BTreeMap<String, Vec<u8>>>>,
}

const DIFF_COPY_METHOD: &str = "/moby.filesync.v1.FileSync/DiffCopy";
const CREDENTIALS_METHOD: &str = "/moby.filesync.v1.Auth/Credentials";
const CONTENT_READ_METHOD: &str = "/containerd.services.content.v1.Content/Read";
const CONTENT_WRITE_METHOD: &str = "/containerd.services.content.v1.Content/Write";

impl SessionClient {
    /// Returns a client with one directory of files, sorted by name, and the context that clients always offer.
    pub fn with(directory: &str, files: &[(&str, &str)]) -> Self {
        let files = files.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect();
        let context = ("context".to_owned(), Vec::new());
        let directories = Arc::new(BTreeMap::from([context, (directory.to_owned(), files)]));
        Self { directories, ..Self::default() }
    }

    /// Opens a session with this id. It ends with the test.
    pub async fn open(&self, host: &TestHost, id: &str) {
        let methods = [DIFF_COPY_METHOD, CREDENTIALS_METHOD, CONTENT_READ_METHOD, CONTENT_WRITE_METHOD];
        let methods: String =
            methods.iter().map(|method| format!("X-Docker-Expose-Session-Grpc-Method: {method}\r\n")).collect();
        let headers = format!("X-Docker-Expose-Session-Uuid: {id}\r\n{methods}");
        let stream = upgraded(host, "/session", &headers).await;
        let client = self.clone();
        let answer = move |request: Request| client.clone().answer(request);
        let router = axum::Router::new().fallback(answer);
        let lines = stream::iter([Ok::<_, std::io::Error>(stream)]).chain(stream::pending());
        tokio::spawn(tonic::transport::Server::builder().add_routes(router.into()).serve_with_incoming(lines));
    }

    async fn answer(self, request: Request) -> axum::response::Response {
        match request.uri().path() {
            DIFF_COPY_METHOD => serve(request, move |request| self.files(request)).await,
            CREDENTIALS_METHOD => serve(request, move |request| self.credentials(request)).await,
            CONTENT_READ_METHOD => serve(request, move |request| self.read(request)).await,
            CONTENT_WRITE_METHOD => serve(request, move |request| self.write(request)).await,
            other => panic!("the daemon asks for {other}"),
        }
    }

    fn files(
        &self,
        request: tonic::Request<Streaming<FileSyncPacket>>,
    ) -> impl Stream<Item = Result<FileSyncPacket, Status>> + use<> {
        let name =
            request.metadata().get("dir-name").and_then(|name| name.to_str().ok()).unwrap_or_default().to_owned();
        let files = self.directories.get(&name).cloned();
        let mut asked = request.into_inner();
        async_stream(move |to| async move {
            let Some(files) = files else {
                return to.send(Err(Status::not_found(format!("no directory {name}")))).await.unwrap_or_default();
            };
            for (path, text) in &files {
                let stat = FileSyncStat { path: path.clone(), mode: 0o644, size: text.len() as i64 };
                to.send(Ok(FileSyncPacket { stat: Some(stat), ..FileSyncPacket::default() }))
                    .await
                    .expect("it listens");
            }
            to.send(Ok(FileSyncPacket::default())).await.expect("it listens");
            while let Ok(Some(packet)) = asked.message().await {
                let answers = match packet.kind {
                    1 => {
                        let data = files[packet.id as usize].1.clone().into_bytes();
                        vec![
                            FileSyncPacket { kind: 2, id: packet.id, data, stat: None },
                            FileSyncPacket { kind: 2, id: packet.id, ..FileSyncPacket::default() },
                        ]
                    }
                    3 => vec![packet],
                    kind => panic!("a packet of kind {kind}"),
                };
                for answer in answers {
                    if to.send(Ok(answer)).await.is_err() {
                        return;
                    }
                }
            }
        })
    }

    fn credentials(
        &self,
        request: tonic::Request<Streaming<StringMessage>>,
    ) -> impl Stream<Item = Result<CredentialsResponse, Status>> + use<> {
        let registries = Arc::clone(&self.registries);
        request.into_inner().map(move |host| {
            registries.lock().expect("nobody panics").push(host?.text);
            Ok(CredentialsResponse { name: "me".into(), secret: "secret".into() })
        })
    }

    fn read(
        &self,
        request: tonic::Request<Streaming<StringMessage>>,
    ) -> impl Stream<Item = Result<ReadContentResponse, Status>> + use<> {
        let blobs = Arc::clone(&self.blobs);
        request.into_inner().map(move |digest| {
            let digest = digest?.text;
            let data = blobs.lock().expect("nobody panics").get(&digest).cloned();
            Ok(ReadContentResponse { data: data.ok_or_else(|| Status::not_found(format!("no blob {digest}")))? })
        })
    }

    fn write(
        &self,
        request: tonic::Request<Streaming<WriteContentMessage>>,
    ) -> impl Stream<Item = Result<WriteContentMessage, Status>> + use<> {
        let blobs = Arc::clone(&self.blobs);
        let mut data = Vec::new();
        request.into_inner().map(move |message| {
            let message = message?;
            let mut blobs = blobs.lock().expect("nobody panics");
            if blobs.contains_key(&message.expected) {
                return Err(Status::already_exists("it is there"));
            }
            assert_eq!(message.offset, data.len() as i64);
            data.extend_from_slice(&message.data);
            if message.action == 2 {
                assert_eq!(message.total, data.len() as i64);
                blobs.insert(message.expected, std::mem::take(&mut data));
            }
            Ok(WriteContentMessage { action: message.action, ..WriteContentMessage::default() })
        })
    }
}

/// Serves a gRPC call of any kind; on the wire, all calls are streams.
async fn serve<Q, A, S>(
    request: Request,
    answer: impl FnOnce(tonic::Request<Streaming<Q>>) -> S + Send + 'static,
) -> axum::response::Response
where
    Q: Message + Default + 'static,
    A: Message + Default + 'static,
    S: Stream<Item = Result<A, Status>> + Send + 'static,
{
    let mut answer = Some(answer);
    let service = tower::service_fn(move |request| {
        let answer = answer.take().expect("one call");
        std::future::ready(Ok::<_, Status>(tonic::Response::new(answer(request))))
    });
    tonic::server::Grpc::new(ProstCodec::<A, Q>::default()).streaming(service, request).await.into_response()
}

/// Returns a stream of the items that a task sends.
fn async_stream<T: Send + 'static, F: Future<Output = ()> + Send + 'static>(
    work: impl FnOnce(tokio::sync::mpsc::Sender<T>) -> F,
) -> impl Stream<Item = T> {
    let (to, mut from) = tokio::sync::mpsc::channel(4);
    tokio::spawn(work(to));
    stream::poll_fn(move |cx| from.poll_recv(cx))
}

#[derive(Clone, PartialEq, Message)]
struct FileSyncPacket {
    #[prost(int32, tag = "1")]
    kind: i32,
    #[prost(message, optional, tag = "2")]
    stat: Option<FileSyncStat>,
    #[prost(uint32, tag = "3")]
    id: u32,
    #[prost(bytes = "vec", tag = "4")]
    data: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct FileSyncStat {
    #[prost(string, tag = "1")]
    path: String,
    #[prost(uint32, tag = "2")]
    mode: u32,
    #[prost(int64, tag = "5")]
    size: i64,
}

#[derive(Clone, PartialEq, Message)]
struct StringMessage {
    #[prost(string, tag = "1")]
    text: String,
}

#[derive(Clone, PartialEq, Message)]
struct CredentialsResponse {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    secret: String,
}

#[derive(Clone, PartialEq, Message)]
struct ReadContentResponse {
    #[prost(bytes = "vec", tag = "2")]
    data: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct WriteContentMessage {
    #[prost(int32, tag = "1")]
    action: i32,
    #[prost(int64, tag = "3")]
    total: i64,
    #[prost(string, tag = "4")]
    expected: String,
    #[prost(int64, tag = "5")]
    offset: i64,
    #[prost(bytes = "vec", tag = "6")]
    data: Vec<u8>,
}
