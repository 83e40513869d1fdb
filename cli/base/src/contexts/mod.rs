//! Contexts, which are named daemons. They are stored in Docker's directory and format, so that both programs can use
//! them.
//!
//! A context is defined in `contexts/meta/<sha256 of the name>/meta.json`, and its certificates are in
//! `contexts/tls/<the same>/docker/`, or its token in `hoist/` beside that. The current context is not shared, because
//! `docker` and `hoist` usually connect to different daemons.

mod archive;
mod store;

use hoist_link::access::AccessToken;
pub use store::{ContextEndpoint, ContextMeta, ContextStore, DEFAULT_CONTEXT};

use super::{
    client::{Client, DaemonHost, TlsFiles},
    failure::Failure,
};

/// The variable with a user's token.
const TOKEN_VARIABLE: &str = "HOIST_TOKEN";

/// The parts of the command line and the environment that select the daemon.
#[derive(Debug, Clone, Default)]
pub struct DaemonSelection {
    /// `-H`
    pub host: Option<String>,
    /// `--context`
    pub context: Option<String>,
    /// The certificates from flags or the environment.
    pub tls: Option<TlsFiles>,
    /// `--run-root`, for a token of a cluster without an endpoint.
    pub run_root: std::path::PathBuf,
}

/// Returns whether a flag or a variable selects the daemon, and not the stored current context.
pub fn is_explicit(choice: &DaemonSelection) -> bool {
    let variables = [TOKEN_VARIABLE, "HOIST_HOST", "DOCKER_HOST", "HOIST_CONTEXT", "DOCKER_CONTEXT"];
    choice.context.is_some() || choice.host.is_some() || variables.into_iter().any(|name| env(name).is_some())
}

/// Returns the name of the current context.
///
/// # Errors
/// Returns an error if both `-H` and `--context` are given, or if the stored name cannot be read.
pub fn current(choice: &DaemonSelection, store: &ContextStore) -> Result<String, Failure> {
    match (&choice.context, &choice.host) {
        (Some(_), Some(_)) => Err(Failure::usage("--context and --host cannot be used together")),
        (Some(name), None) => Ok(name.clone()),
        (None, Some(_)) => Ok(DEFAULT_CONTEXT.to_owned()),
        (None, None) => match [TOKEN_VARIABLE, "HOIST_HOST", "DOCKER_HOST"].into_iter().find_map(env) {
            Some(_) => Ok(DEFAULT_CONTEXT.to_owned()),
            None => match env("HOIST_CONTEXT").or_else(|| env("DOCKER_CONTEXT")) {
                Some(name) => Ok(name),
                None => store.current(),
            },
        },
    }
}

/// Returns a client for the selected daemon, or `None` for this machine's own.
///
/// # Errors
/// Returns an error if the context does not exist or the host is invalid.
pub fn client(choice: &DaemonSelection, store: &ContextStore) -> Result<Option<Client>, Failure> {
    let name = current(choice, store)?;
    if name != DEFAULT_CONTEXT {
        let meta = store.get(&name)?;
        let host = DaemonHost::parse(&meta.docker().host)?;
        if let Some(token) = store.token(&name)? {
            return Ok(Some(Client::with_token(host, token)));
        }

        let unverified = meta.docker().skip_tls_verify && matches!(host, DaemonHost::Tcp(_));
        let unverified = unverified.then(|| TlsFiles { skip_verify: true, ..TlsFiles::in_dir(&store.tls_dir(&name)) });
        return Ok(Some(match unverified.or_else(|| store.tls(&name)) {
            Some(files) => Client::over_tls(host, files),
            None => Client::new(host),
        }));
    }
    if let Some(token) = env(TOKEN_VARIABLE) {
        let token = token.parse().map_err(|error| Failure::usage(format!("invalid {TOKEN_VARIABLE}: {error}")))?;
        return Ok(Some(Client::with_token(host_for_token(choice, &token)?, token)));
    }

    let Some(text) = choice.host.clone().or_else(|| env("HOIST_HOST")).or_else(|| env("DOCKER_HOST")) else {
        return Ok(None);
    };
    let host = DaemonHost::parse_for(&text, choice.tls.is_some())?;
    Ok(Some(match (&host, &choice.tls) {
        (DaemonHost::Tcp(_), Some(files)) => Client::over_tls(host, files.clone()),
        _ => Client::new(host),
    }))
}

/// Returns where a token is sent. `DOCKER_HOST` does not count: in CI, it names the runner's own Docker.
///
/// # Errors
/// Returns an error if the host is invalid.
pub fn host_for_token(choice: &DaemonSelection, token: &AccessToken) -> Result<DaemonHost, Failure> {
    let Some(text) = choice.host.clone().or_else(|| env("HOIST_HOST")) else {
        return Ok(token.endpoint.clone().map_or_else(|| DaemonHost::from_run_root(&choice.run_root), DaemonHost::Tcp));
    };

    // Every manager has the same port.
    let port = token.endpoint.as_deref().and_then(|endpoint| endpoint.rsplit_once(':')?.1.parse().ok());
    Ok(DaemonHost::parse_with_port(&text, port.unwrap_or(DaemonHost::TLS_PORT))?)
}

/// Checks the name for a new context.
///
/// # Errors
/// States the rule that the name breaks.
pub fn check_name(name: &str) -> Result<(), Failure> {
    if name == DEFAULT_CONTEXT {
        return Err(Failure::new("\"default\" is the built-in context; choose another name"));
    }
    let good = |c: char| c.is_ascii_alphanumeric() || "_.+-".contains(c);
    if name.len() < 2 || !name.starts_with(|c: char| c.is_ascii_alphanumeric()) || !name.chars().all(good) {
        let rule = "expected two or more letters, digits, '_', '.', '+' or '-', starting with a letter or digit";
        return Err(Failure::new(format!("invalid context name {name:?}: {rule}")));
    }
    Ok(())
}

/// Returns the value of an environment variable if it is set and not empty.
pub fn env(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}
