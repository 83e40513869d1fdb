//! `hoist buildx imagetools`: inspects and combines images in registries, without the daemon.

mod create;
mod inspect;

pub use create::{ManifestPushPlan, send};

use std::collections::BTreeMap;

use hoist_args::build::ImagetoolsCommand;
use hoist_cli_base::{CommandResult, Context, failure::Failure};
use hoist_cli_engine::manifest::{credentials, failed, name};
use hoist_oci::{AnyManifest, Descriptor};
use hoist_proto::spec::RegistryCredentials;
use hoist_registry::{Reference, RegistryOptions, RemoteManifest, RemoteRegistryClient};

/// Runs an `imagetools` command.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, command: ImagetoolsCommand) -> CommandResult {
    match command {
        ImagetoolsCommand::Create(args) => create::run(cx, args).await,
        ImagetoolsCommand::Inspect(args) => inspect::run(cx, args).await,
    }
}

/// A client for registries, with the user's credentials.
pub struct RegistryAccess {
    pub remote: RemoteRegistryClient,
    auth: BTreeMap<String, Option<RegistryCredentials>>,
}

impl RegistryAccess {
    pub fn for_images<'r>(
        cx: &Context,
        names: impl Iterator<Item = &'r Reference>,
        insecure: bool,
    ) -> Result<Self, Failure> {
        let mut options = RegistryOptions::default();
        let mut auth = BTreeMap::new();
        for name in names {
            if insecure {
                options.insecure_registries.push(name.domain().to_owned());
            }
            auth.insert(name.domain().to_owned(), credentials(cx, name)?);
        }
        Ok(Self { remote: RemoteRegistryClient::new(options), auth })
    }

    pub fn auth(&self, name: &Reference) -> Option<RegistryCredentials> {
        self.auth.get(name.domain()).cloned().flatten()
    }

    pub async fn manifest(&self, name: &Reference) -> Result<RemoteManifest, Failure> {
        self.remote.manifest(name, self.auth(name)).await.map_err(|error| failed(&error))
    }
}

/// Returns the images of an index, or a single image itself.
pub fn parts(found: &RemoteManifest) -> Vec<Descriptor> {
    match &found.content {
        AnyManifest::Index(index) => index.manifests.clone(),
        AnyManifest::Image(_) => vec![found.descriptor.clone()],
    }
}
