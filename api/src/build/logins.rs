//! Asks the client for credentials that a build needs.

use std::time::Duration;

use futures_util::{FutureExt, future::BoxFuture};
use hoist_build::{BuildError, Keychain, RegistryCredentials};
use tokio::sync::{mpsc::UnboundedSender, oneshot};

use super::{BuildApiState, PendingBuildData};
use crate::{docker::auth, dto::build::BuildLine};

/// How long a client may take to return credentials: it runs a credential helper, which may prompt the user.
const CREDENTIALS_TIMEOUT: Duration = Duration::from_mins(2);

/// Requests credentials with a line in the build's response; the client replies in a separate request.
pub struct ClientCredentialPrompt {
    pub builds: BuildApiState,
    pub lines: UnboundedSender<BuildLine>,
}

impl Keychain for ClientCredentialPrompt {
    fn credentials(&self, registry: String) -> BoxFuture<'_, Result<Option<RegistryCredentials>, BuildError>> {
        async move {
            let (answer, heard) = oneshot::channel();
            let id = self.builds.store_pending(PendingBuildData::Login(answer));
            let _ = self.lines.send(BuildLine::Login { id, registry: registry.clone() });
            let failed = |why: &dyn std::fmt::Display| {
                BuildError::Engine(format!("cannot get credentials for {registry} from the client: {why}"))
            };
            let waited = tokio::time::timeout(CREDENTIALS_TIMEOUT, heard).await;
            let answer =
                waited.map_err(|_| failed(&format!("no response within {} s", CREDENTIALS_TIMEOUT.as_secs())))?;
            let header: Option<String> = answer.map_err(|_| failed(&"the client cancelled the request"))?;
            header.map_or(Ok(None), |header| auth::decode(&header).map_err(|error| failed(&error.message)))
        }
        .boxed()
    }
}
