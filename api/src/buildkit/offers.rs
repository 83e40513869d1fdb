//! Requests credentials, secrets and ssh agents from a client, limited to those that a build names.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::Arc,
};

use base64::Engine as _;
use futures_util::{FutureExt, future::BoxFuture};
use hoist_build::{
    BuildError, Keychain, RegistryCredentials,
    dockerfile::{Dockerfile, InstructionKind, MountKind, StagePlan},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{UnixListener, UnixStream},
};
use tokio_util::{
    sync::CancellationToken,
    task::{AbortOnDropHandle, TaskTracker},
};
use tonic::{Code, metadata::MetadataMap};

use super::{
    proto::{
        control::BytesMessage,
        session::{
            CheckAgentRequest, CheckAgentResponse, CredentialsRequest, CredentialsResponse, GetSecretRequest,
            GetSecretResponse,
        },
    },
    session::BuildkitSession,
};
use crate::error::ApiError;

pub const CREDENTIALS_METHOD: &str = "/moby.filesync.v1.Auth/Credentials";
const GET_SECRET_METHOD: &str = "/moby.buildkit.secrets.v1.Secrets/GetSecret";
const CHECK_AGENT_METHOD: &str = "/moby.sshforward.v1.SSH/CheckAgent";
const FORWARD_AGENT_METHOD: &str = "/moby.sshforward.v1.SSH/ForwardAgent";

/// The secrets and ssh agents that a Dockerfile may use.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct SessionRequirements {
    pub secrets: BTreeSet<String>,
    pub agents: BTreeSet<String>,
}

impl SessionRequirements {
    /// Returns the secrets and ssh agents used by the stages that are built.
    pub fn for_plans(file: &Dockerfile, plans: &[StagePlan]) -> Self {
        let mut needs = Self::default();
        for (plan, index) in plans.iter().flat_map(|plan| plan.order.iter().map(move |index| (plan, index))) {
            for instruction in &file.instructions[plan.stages[*index].body.clone()] {
                let InstructionKind::Run(run) = &instruction.kind else { continue };
                for mount in &run.mounts {
                    match &mount.kind {
                        MountKind::Secret { id, .. } => {
                            let named = id.as_ref().or(mount.target.as_ref()).map(|word| word.text.as_str());
                            let name = named.unwrap_or_default();
                            let name = if id.is_some() { name } else { name.rsplit('/').next().unwrap_or(name) };
                            needs.secrets.insert(name.to_owned());
                        }
                        MountKind::Ssh { id, .. } => {
                            let name = id.as_ref().map_or("default", |word| word.text.as_str());
                            needs.agents.insert(name.to_owned());
                        }
                        _ => {}
                    }
                }
            }
        }
        needs
    }
}

/// The client's credentials, requested when they are needed.
pub struct ClientLogins(pub Arc<BuildkitSession>);

impl Keychain for ClientLogins {
    fn credentials(&self, registry: String) -> BoxFuture<'_, Result<Option<RegistryCredentials>, BuildError>> {
        async move {
            // Clients know Docker's registry by its host name.
            let host = if registry == "docker.io" { "registry-1.docker.io".to_owned() } else { registry.clone() };
            let answer = self.0.call_unary(CREDENTIALS_METHOD, CredentialsRequest { host }).await;
            let CredentialsResponse { username, secret } = answer.map_err(|status| {
                BuildError::Engine(format!(
                    "the client cannot provide credentials for {registry}: {}",
                    status.message()
                ))
            })?;
            Ok(match (username.is_empty(), secret.is_empty()) {
                (_, true) => None,
                // Without a user name, the secret is a token.
                (true, false) => {
                    Some(RegistryCredentials { identity_token: Some(secret), ..RegistryCredentials::default() })
                }
                (false, false) => {
                    Some(RegistryCredentials { username, password: secret, ..RegistryCredentials::default() })
                }
            })
        }
        .boxed()
    }
}

/// Returns secrets by id, in base64 as in a build request; omits those that the client does not have.
///
/// # Errors
/// Fails if the client reports an error, for example because it cannot read a file.
pub async fn secrets(session: &BuildkitSession, ids: &BTreeSet<String>) -> Result<BTreeMap<String, String>, ApiError> {
    let mut found = BTreeMap::new();
    for id in ids.iter().filter(|_| session.offers(GET_SECRET_METHOD)) {
        match session.call_unary::<_, GetSecretResponse>(GET_SECRET_METHOD, GetSecretRequest { id: id.clone() }).await {
            Ok(answer) => drop(found.insert(id.clone(), base64::prelude::BASE64_STANDARD.encode(answer.data))),
            Err(status) if status.code() == Code::NotFound => {}
            Err(status) => return Err(ApiError::bad_request(format!("the secret {id:?}: {}", status.message()))),
        }
    }
    Ok(found)
}

/// Creates sockets in `dir` that lead to the client's ssh agents, by id; they are closed when the tasks are dropped.
///
/// # Errors
/// Fails if a socket cannot be created.
pub async fn agents(
    session: &Arc<BuildkitSession>,
    ids: &BTreeSet<String>,
    dir: &Path,
) -> Result<(BTreeMap<String, String>, Vec<AbortOnDropHandle<()>>), ApiError> {
    let (mut sockets, mut tasks) = (BTreeMap::new(), Vec::new());
    for (index, id) in ids.iter().enumerate().filter(|_| session.offers(FORWARD_AGENT_METHOD)) {
        let check =
            session.call_unary::<_, CheckAgentResponse>(CHECK_AGENT_METHOD, CheckAgentRequest { id: id.clone() });
        if check.await.is_err() {
            // If a step needs this agent, that step reports that it is missing.
            continue;
        }
        let path = dir.join(format!("ssh{index}"));
        let listener = UnixListener::bind(&path)
            .map_err(|error| ApiError::internal(format!("cannot create {}: {error}", path.display())))?;
        sockets.insert(id.clone(), path.to_string_lossy().into_owned());
        let (session, id) = (Arc::clone(session), id.clone());
        tasks.push(AbortOnDropHandle::new(tokio::spawn(async move {
            let (open, stop) = (TaskTracker::new(), CancellationToken::new());
            let _stop = stop.clone().drop_guard();
            while let Ok((stream, _)) = listener.accept().await {
                let (session, id) = (Arc::clone(&session), id.clone());
                open.spawn(stop.clone().run_until_cancelled_owned(async move { forward(&session, &id, stream).await }));
            }
        })));
    }
    Ok((sockets, tasks))
}

/// Forwards one connection to an agent.
async fn forward(session: &BuildkitSession, id: &str, stream: UnixStream) {
    let mut metadata = MetadataMap::new();
    let Ok(value) = id.parse() else { return };
    metadata.insert("buildkit.ssh.id", value);
    let (mut reader, mut writer) = stream.into_split();
    let (sender, receiver) = tokio::sync::mpsc::channel(8);
    let there = async move {
        let mut buffer = vec![0; 32 << 10];
        while let Ok(read @ 1..) = reader.read(&mut buffer).await {
            if sender.send(BytesMessage { data: buffer[..read].to_vec() }).await.is_err() {
                break;
            }
        }
    };
    let back = async move {
        let mut answers = session.call_streaming::<_, BytesMessage>(FORWARD_AGENT_METHOD, metadata, receiver).await?;
        while let Some(message) = answers.message().await? {
            if writer.write_all(&message.data).await.is_err() {
                break;
            }
        }
        Ok::<_, tonic::Status>(())
    };
    if let (_, Err(status)) = tokio::join!(there, back) {
        tracing::debug!(%status, id, "forwarding to an ssh agent ended");
    }
}

#[cfg(test)]
mod tests {
    use hoist_build::dockerfile::{GlobalScope, Platform, parse};

    use super::*;

    #[test]
    fn only_built_stages_require_secrets_or_ssh() {
        let text = "FROM a AS unused\nRUN --mount=type=secret,id=no true\nFROM r.io/b AS one\n\
            RUN --mount=type=secret,id=s --mount=type=ssh true\nFROM scratch\nCOPY --from=one / /\n\
            COPY --from=r2.io/c / /\nRUN --mount=type=secret,target=/run/t --mount=type=ssh,id=k true\n";
        let file = parse("Dockerfile", text.as_bytes()).unwrap();
        let local = Platform::host();
        let global = GlobalScope::new(&file, &BTreeMap::new(), &local, &local).unwrap();
        let plan = StagePlan::new(&file, &global, [], None).unwrap();
        let set = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<BTreeSet<_>>();
        assert_eq!(
            SessionRequirements::for_plans(&file, &[plan]),
            SessionRequirements { secrets: set(&["s", "t"]), agents: set(&["default", "k"]) }
        );
    }
}
