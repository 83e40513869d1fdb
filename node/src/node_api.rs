use std::pin::Pin;

use hoist_image::ImageStore;
use hoist_manager::control::ControlApi;
use tokio::io::DuplexStream;
use tokio_util::sync::CancellationToken;

/// The part of this node's API that another node may use.
#[derive(Clone)]
pub enum NodeApiAccess {
    /// The whole API: for managers.
    All,
    /// This node's images.
    Images(ImageStore),
    /// A manager's queries and commands for jobs: for users on workers.
    Queue(ControlApi),
}

/// Responds to other nodes. The API server implements it, as this crate has no routes.
pub trait NodeApi: Send + Sync {
    /// Serves one connection until it ends or the token is cancelled.
    fn serve(
        &self,
        access: NodeApiAccess,
        stream: DuplexStream,
        cancel: CancellationToken,
    ) -> Pin<Box<dyn Future<Output = ()> + Send>>;
}
