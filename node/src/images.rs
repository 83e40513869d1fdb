//! Gives access to other nodes' images: a socket for each node, behind which its store responds like a registry.

use std::{
    collections::HashMap,
    io,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
    time::Duration,
};

use hoist_agent::ImageNodes;
use hoist_image::ImagePeer;
use hoist_link::{DialTarget, NodeLink};
use hoist_proto::{
    id::NodeId,
    spec::{Node, NodeState, TaskImage},
    wire::tunnel_client::TunnelClient,
};
use hoist_toolbox::json;
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use tokio::net::{UnixListener, UnixStream};
use tokio_util::sync::CancellationToken;

use super::{
    Member, MemberError,
    tunnel::{self, MAX_MESSAGE},
};

/// The timeout for an image lookup; a running manager responds within this time.
const IMAGE_LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// The sockets of one daemon, below `<run_root>/peers`.
#[derive(Debug)]
pub struct PeerImageSockets {
    dir: PathBuf,
    link: NodeLink,
    cancel: CancellationToken,
    open: Mutex<HashMap<(NodeId, String), PathBuf>>,
}

impl PeerImageSockets {
    pub fn new(run_root: &Path, link: NodeLink, cancel: CancellationToken) -> Self {
        Self { dir: run_root.join("peers"), link, cancel, open: Mutex::default() }
    }
}

impl ImageNodes for PeerImageSockets {
    fn socket(&self, node: &NodeId, address: &str) -> io::Result<PathBuf> {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (node.clone(), address.to_owned());
        if let Some(path) = open.get(&key) {
            return Ok(path.clone());
        }
        fs_err::create_dir_all(&self.dir)?;
        let path = self.dir.join(format!("{node}.sock"));
        match fs_err::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let listener = UnixListener::bind(&path)?;
        open.retain(|(other, _), _| other != node);
        open.insert(key, path.clone());
        let (link, cancel, node, address) = (self.link.clone(), self.cancel.clone(), node.clone(), address.to_owned());
        tokio::spawn(async move {
            let channel = link.channel(&address, DialTarget::Node(node.clone()));
            loop {
                let accepted = tokio::select! {
                    () = cancel.cancelled() => return,
                    accepted = listener.accept() => accepted,
                };
                let Ok((stream, _)) = accepted else { return };
                let client = TunnelClient::new(channel.clone()).max_decoding_message_size(MAX_MESSAGE);
                tokio::spawn(pass(stream, client, node.clone()));
            }
        });
        Ok(path)
    }
}

/// Passes the bytes of one connection in both directions.
async fn pass(stream: UnixStream, mut client: TunnelClient<tonic::transport::Channel>, node: NodeId) {
    let (reader, writer) = stream.into_split();
    match client.images(tunnel::outgoing(reader)).await {
        Ok(incoming) => tunnel::copy_to_writer(incoming.into_inner(), writer).await,
        Err(status) => tracing::info!(%node, "cannot connect to the node's images: {}", status.message()),
    }
}

/// The image that a name refers to on a node.
#[derive(Debug, serde::Serialize, Deserialize)]
pub struct ImageLookupResponse {
    pub id: String,
    /// How long ago it was last given a name. Unlike a time, this does not depend on the node's clock being right.
    #[serde(default)]
    pub age: Option<std::time::Duration>,
}

/// An image that another manager has.
pub struct FoundImage {
    pub id: String,
    pub age: Option<std::time::Duration>,
    pub peer: ImagePeer,
}

impl Member {
    /// Returns the other managers, if this node is a manager.
    pub fn other_managers(&self) -> Vec<Node> {
        let now = self.now();
        let (Some(control), Some(own)) = (now.control, now.node) else { return Vec::new() };
        let others = control.nodes().into_iter().filter(|node| node.manager && node.id != own);
        others.filter(|node| !node.address.is_empty()).map(|node| Node::clone(&node)).collect()
    }

    /// Returns the image that a name refers to. Looks first on the node that forwarded the request, where the user
    /// typed the name, then here, then on any other manager. Other nodes get exactly this image, whether it is in a
    /// registry or not.
    #[hoist_toolbox::boxed]
    pub async fn resolve_task_image(&self, name: &str, passed_by: Option<&NodeId>) -> Option<TaskImage> {
        let there = async |node: &Node| {
            let found = self.find_image(node, name).await;
            found.ok().flatten().map(|found| TaskImage { id: found.id, node: node.id.clone() })
        };
        if let Some(node) = passed_by.and_then(|node| self.control()?.node(node.as_str()).ok())
            && let Some(image) = there(&node).await
        {
            return Some(image);
        }
        if let Ok(image) = self.inner.parts.engine.images().get(name).await {
            return self.node().map(|node| TaskImage { id: image.id.to_string(), node });
        }
        for node in self.other_managers().iter().filter(|node| node.status.state == NodeState::Ready) {
            if let Some(image) = there(node).await {
                return Some(image);
            }
        }

        // The name was lost with its node, but the copies of the image were not.
        let kept = self.control()?.image_in_use(name).filter(|image| image.is_cluster_only)?;
        Some(TaskImage { id: kept.id, node: kept.lost_origin? })
    }

    /// Returns another node as a source of images, unless this node is not in a cluster.
    pub fn image_peer(&self, node: &NodeId, address: &str) -> Option<ImagePeer> {
        let socket = self.now().place?.images.socket(node, address).ok()?;
        Some(ImagePeer { name: node.to_string(), socket })
    }

    /// Finds the image that a name refers to on another node, if that has one.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    #[hoist_toolbox::boxed]
    pub async fn find_image(&self, node: &Node, name: &str) -> Result<Option<FoundImage>, MemberError> {
        let place = self.now().place.ok_or(MemberError::NotPart)?;
        let socket = place.images.socket(&node.id, &node.address)?;
        let stream = UnixStream::connect(&socket).await?;
        let refused = |error: String| MemberError::Refused(format!("node {}: {error}", node.id));
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
            .await
            .map_err(|error| refused(error.to_string()))?;
        tokio::spawn(connection);
        let name: String = url_encoded(name);
        let request = axum::http::Request::get(format!("/images?name={name}"))
            .header("host", "peer")
            .body(axum::body::Body::empty())
            .map_err(|error| refused(error.to_string()))?;
        let answer = tokio::time::timeout(IMAGE_LOOKUP_TIMEOUT, sender.send_request(request))
            .await
            .map_err(|_| refused("request timed out".into()))?
            .map_err(|error| refused(error.to_string()))?;
        let status = answer.status();
        let body = axum::body::to_bytes(axum::body::Body::new(answer.into_body()), 64 << 10)
            .await
            .map_err(|error| refused(error.to_string()))?;
        if status.is_client_error() {
            return Ok(None);
        }
        if !status.is_success() {
            return Err(refused(String::from_utf8_lossy(&body).into_owned()));
        }
        let found: ImageLookupResponse = json::from_slice(&body).map_err(|error| refused(error.to_string()))?;
        Ok(Some(FoundImage { id: found.id, age: found.age, peer: ImagePeer { name: node.id.to_string(), socket } }))
    }
}

/// Percent-encodes everything except letters, digits and a few punctuation marks.
fn url_encoded(text: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.' | b'~' | b'/');
    text.bytes().map(|b| if plain(b) { char::from(b).to_string() } else { format!("%{b:02X}") }).collect()
}
