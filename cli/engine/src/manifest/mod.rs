//! Commands for manifest lists. They communicate with registries directly, without the daemon.

pub mod annotate;
pub mod create;
pub mod inspect;
pub mod push;
pub mod rm;
mod store;

use hoist_args::manifest::ManifestCommand;
use hoist_cli_base::{
    CommandResult, Context,
    credentials::{for_registry, registry_of},
    failure::Failure,
};
use hoist_proto::spec::RegistryCredentials;
use hoist_registry::{Reference, RegistryOptions, RemoteRegistryClient};

pub use store::indented;
use store::{ManifestListStore, StoredManifest};

/// Runs a subcommand.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, command: ManifestCommand) -> CommandResult {
    use ManifestCommand as C;
    match command {
        C::Annotate(args) => annotate::run(cx, args),
        C::Create(args) => create::run(cx, args).await,
        C::Inspect(args) => inspect::run(cx, args).await,
        C::Push(args) => push::run(cx, args).await,
        C::Rm(args) => rm::run(cx, args),
    }
}

/// Parses the name of a list or manifest, and adds missing parts: `docker.io/library/busybox:latest`.
pub fn name(text: &str) -> Result<Reference, Failure> {
    let reference = Reference::parse(text).map_err(|err| Failure::new(format!("{text}: {err}")))?;
    Ok(reference.with_default_tag())
}

/// Returns the user's credentials for a name's registry.
pub fn credentials(cx: &Context, name: &Reference) -> Result<Option<RegistryCredentials>, Failure> {
    let found = for_registry(cx, registry_of(&name.to_string()))?;
    Ok(found.map(|found| RegistryCredentials {
        username: found.username,
        password: found.password,
        identity_token: Some(found.identitytoken).filter(|token| !token.is_empty()),
        registry_token: Some(found.registrytoken).filter(|token| !token.is_empty()),
    }))
}

/// Returns the client for a name's registry, and the user's credentials.
fn registry(
    cx: &Context,
    name: &Reference,
    insecure: bool,
) -> Result<(RemoteRegistryClient, Option<RegistryCredentials>), Failure> {
    let auth = credentials(cx, name)?;
    let mut options = RegistryOptions::default();
    if insecure {
        options.insecure_registries.push(name.domain().to_owned());
    }
    Ok((RemoteRegistryClient::new(options), auth))
}

/// Converts an error of a registry. If it is unreachable, a hint mentions `--insecure`.
pub fn failed(error: &hoist_registry::Error) -> Failure {
    let failure = Failure::from_error(error);
    match error {
        hoist_registry::Error::Unreachable { .. } => {
            failure.hint("use --insecure if the registry has only plain HTTP or an untrusted certificate")
        }
        hoist_registry::Error::Unauthorized { .. } => failure.hint("log in with: hoist login REGISTRY"),
        _ => failure,
    }
}

/// Returns an image's manifest, from the local list if possible and otherwise from its registry.
async fn image(
    cx: &Context,
    list: Option<&Reference>,
    name: &Reference,
    insecure: bool,
) -> Result<StoredManifest, Failure> {
    if let Some(list) = list
        && let Some(kept) = ManifestListStore::of(&cx.config_dir).get(list, name)?
    {
        return Ok(kept);
    }
    let (remote, auth) = registry(cx, name, insecure)?;
    let found = remote.manifest(name, auth).await.map_err(|err| failed(&err))?;
    match found.content {
        hoist_oci::AnyManifest::Image(_) => StoredManifest::new(name, found),
        hoist_oci::AnyManifest::Index(_) => Err(Failure::new(format!("{name} is a manifest list"))
            .hint("use its images by digest; list them with \"hoist manifest inspect\"")),
    }
}
