//! Answers the daemon's requests for registry credentials during a build.

use hoist_cli_base::{
    Context,
    credentials::{CredentialsConfig, key_for_host, without_login},
    failure::Failure,
};
use hoist_docker::dto::build::BuildLoginReply;

/// Sends the daemon the credentials for a registry. If they cannot be read, returns a warning instead of failing, as
/// public images need none.
pub async fn send_credentials(cx: &Context, id: String, registry: String) -> Result<Option<String>, Failure> {
    let dir = cx.config_dir.clone();
    let find = move || {
        let found = CredentialsConfig::load(&dir).and_then(|config| config.credentials(key_for_host(&registry)));
        found.map_err(|failure| without_login(&registry, &failure))
    };
    let found = tokio::task::spawn_blocking(find).await;
    let found = found.map_err(|error| Failure::new(format!("cannot look up credentials: {error}")))?;
    let (auth, warning) = match found {
        Ok(found) => (found.map(|found| found.header()), None),
        Err(warning) => (None, Some(warning)),
    };
    let answered = cx.client.post(format!("/hoist/v1/build/{id}/login")).json(&BuildLoginReply { auth })?.done().await;
    match answered {
        // A 404 means that the build has already ended. The build reports the reason itself.
        Err(error) if error.status() != Some(404) => Err(error.into()),
        _ => Ok(warning),
    }
}
