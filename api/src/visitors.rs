//! Serves requests of other nodes, which arrive through the cluster's port.

use std::{pin::Pin, sync::Arc};

use axum::Router;
use hoist_cluster::{NodeApi, NodeApiAccess};
use tokio::io::DuplexStream;
use tokio_util::sync::CancellationToken;

use crate::{peers, proxy::workers, serve::serve_tunnel};

struct NodeApiRouter(Router);

/// Returns the API for other nodes, which uses this node's routes.
pub fn node_api(router: Router) -> Arc<dyn NodeApi> {
    Arc::new(NodeApiRouter(router))
}

impl NodeApi for NodeApiRouter {
    fn serve(
        &self,
        access: NodeApiAccess,
        stream: DuplexStream,
        cancel: CancellationToken,
    ) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        let router = match access {
            NodeApiAccess::All => self.0.clone(),
            NodeApiAccess::Images(images) => peers::router(images),
            NodeApiAccess::Queue(control) => workers::router(self.0.clone(), control),
        };
        Box::pin(serve_tunnel(stream, router, cancel))
    }
}
