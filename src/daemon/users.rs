//! The nodes' user databases, for the control plane.

use std::{
    pin::Pin,
    sync::{Arc, OnceLock},
};

use hoist_api::ApiState;
use hoist_manager::control::{UserDirectory, UserLookupError, UserLookupResult};
use hoist_proto::spec::{Node, UserQuery};

pub struct NodeUsers {
    /// Set before the daemon takes requests.
    pub api: Arc<OnceLock<ApiState>>,
}

impl UserDirectory for NodeUsers {
    fn look_up(
        &self,
        node: Option<Arc<Node>>,
        query: UserQuery,
    ) -> Pin<Box<dyn Future<Output = UserLookupResult> + Send>> {
        let api = self.api.clone();

        Box::pin(async move {
            let api = api.get().ok_or_else(|| UserLookupError("the leader is still starting".into()))?;
            hoist_api::look_up_user(api, node.as_deref(), query).await
        })
    }
}
