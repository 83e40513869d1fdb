//! Translates a client's build options into a request for the builder.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

use base64::Engine as _;
use hoist_build::{
    BuildOutput, BuildRequest, BuildSecret, LocalContext, NamedContext, NetworkChoice, RegistryCredentials,
    dockerfile::{self, Dockerfile, GlobalScope, Platform, StagePlan},
};

use super::{BuildApiState, ReadyContext};
use crate::{
    docker::auth,
    dto::build::{BuildRequestBody, ContextRef, RequestedOutput},
    error::ApiError,
};

/// A build request, with the files that it depends on.
pub struct PreparedBuild {
    pub request: BuildRequest,
    /// Contexts that must be kept while the build runs.
    pub held: Vec<Arc<ReadyContext>>,
    /// The file in `scratch` of each output, then of each local cache to write; `None` for outputs without a file.
    pub results: Vec<Option<PathBuf>>,
    pub scratch: Arc<tempfile::TempDir>,
}

/// Parses the requested Dockerfile and plans the build for the first platform.
///
/// # Errors
/// Fails if the Dockerfile is invalid.
pub fn plan(order: &BuildRequestBody) -> Result<(Dockerfile, GlobalScope, StagePlan), dockerfile::Error> {
    let mut file = dockerfile::parse(&order.dockerfile_name, order.dockerfile.as_bytes())?;
    if let Some(value) = order.args.get("BUILDKIT_DOCKERFILE_CHECK").filter(|value| !value.is_empty()) {
        dockerfile::check::override_directive(&mut file, value)?;
    }
    let (global, plan) = plan_for(order, &file, order.platforms.first())?;
    Ok((file, global, plan))
}

/// Parses the requested Dockerfile and plans the build for each platform.
///
/// # Errors
/// Fails if the Dockerfile is invalid.
pub fn plans(order: &BuildRequestBody) -> Result<(Dockerfile, Vec<StagePlan>), dockerfile::Error> {
    let file = dockerfile::parse(&order.dockerfile_name, order.dockerfile.as_bytes())?;
    let mut plans = vec![plan_for(order, &file, order.platforms.first())?.1];
    for platform in order.platforms.iter().skip(1) {
        plans.push(plan_for(order, &file, Some(platform))?.1);
    }
    Ok((file, plans))
}

fn plan_for(
    order: &BuildRequestBody,
    file: &Dockerfile,
    platform: Option<&String>,
) -> Result<(GlobalScope, StagePlan), dockerfile::Error> {
    let local = Platform::host();
    let target = platform.and_then(|platform| platform.parse().ok());
    let global =
        GlobalScope::for_stage(file, &order.args, target.as_ref().unwrap_or(&local), &local, order.target.as_deref())?;
    let plan = StagePlan::new(file, &global, order.contexts.keys().cloned(), order.target.as_deref())?;
    Ok((global, plan))
}

/// Translates a build order into a request for the builder.
///
/// # Errors
/// 400 for invalid values, 404 for unknown contexts, 409 for incomplete ones.
pub fn request(builds: &BuildApiState, order: BuildRequestBody) -> Result<PreparedBuild, ApiError> {
    for name in order.names() {
        hoist_image::Reference::parse(name)?;
    }
    let scratch = Arc::new(builds.scratch()?);
    let mut held = Vec::new();
    let mut hold = |id: &str| {
        let context = builds.context(id)?;
        let root = context.path().to_owned();
        held.push(context);
        Ok::<_, ApiError>(LocalContext { root, ignore: Vec::new(), lasting: true })
    };
    let context = order.context.as_deref().map(&mut hold).transpose()?;
    let mut contexts = BTreeMap::new();
    for (name, context) in order.contexts {
        let context = match context {
            ContextRef::Sent(id) => NamedContext::Directory(hold(&id)?),
            ContextRef::Image(image) => NamedContext::Image(image),
        };
        contexts.insert(name, context);
    }
    let mut outputs = Vec::new();
    let mut results = Vec::new();
    for (index, output) in order.outputs.iter().enumerate() {
        let path = scratch.path().join(index.to_string());
        let (output, file) = match output {
            RequestedOutput::Image(how) => (BuildOutput::Image(how.clone()), None),
            RequestedOutput::Local => (BuildOutput::Local(path.clone()), Some(path)),
            RequestedOutput::Tar => (BuildOutput::Tar(path.clone()), Some(path)),
            RequestedOutput::Docker(how) => (BuildOutput::Docker(path.clone(), how.clone()), Some(path)),
            RequestedOutput::Oci(how) => (BuildOutput::Oci(path.clone(), how.clone()), Some(path)),
            RequestedOutput::Cacheonly => (BuildOutput::Cache, None),
        };
        outputs.push(output);
        results.push(file);
    }
    let mut cache_from = Vec::new();
    for mut location in order.cache_from {
        if location.kind == "local" {
            // The client has uploaded its directory like a context.
            let id = location.options.remove("context").ok_or_else(|| {
                ApiError::bad_request(
                    "a local cache must be uploaded as a context first, and its id passed in the context option",
                )
            })?;
            let sent = hold(&id)?.root.to_string_lossy().into_owned();
            let name = location.options.insert("src".to_owned(), sent);
            location.options.extend(name.map(|name| ("name".to_owned(), name)));
        }
        cache_from.push(location);
    }
    let mut cache_to = Vec::new();
    for (index, mut location) in order.cache_to.into_iter().enumerate() {
        if location.kind == "local" {
            // The client fetches the cache after the outputs.
            let path = scratch.path().join(format!("cache-{index}"));
            let name = location.options.insert("dest".to_owned(), path.to_string_lossy().into_owned());
            let name = name.ok_or_else(|| ApiError::bad_request("--cache-to type=local: needs dest=…"))?;
            location.options.insert("name".to_owned(), name);
            results.push(Some(path));
        }
        cache_to.push(location);
    }
    let secrets = order.secrets.into_iter().map(|(id, text)| match base64::prelude::BASE64_STANDARD.decode(text) {
        Ok(bytes) => Ok((id, BuildSecret(bytes))),
        Err(_) => Err(ApiError::bad_request(format!("the secret {id:?} is not valid base64"))),
    });
    let request = BuildRequest {
        dockerfile: order.dockerfile,
        dockerfile_name: order.dockerfile_name,
        context,
        contexts,
        target: order.target.filter(|target| !target.is_empty()),
        args: order.args,
        labels: order.labels,
        annotations: order.annotations,
        index_annotations: order.index_annotations,
        platforms: order.platforms,
        no_cache: order.no_cache,
        no_cache_filter: order.no_cache_filter.into_iter().collect(),
        pull: order.pull,
        network: network(&order.network),
        extra_hosts: order.extra_hosts,
        shm_size: order.shm_size,
        ulimits: order.ulimits,
        cgroup_parent: order.cgroup_parent.filter(|parent| !parent.is_empty()),
        secrets: secrets.collect::<Result<BTreeMap<_, _>, _>>()?,
        ssh: order.ssh.into_iter().map(|(id, path)| (id, PathBuf::from(path))).collect(),
        entitlements: order
            .allow
            .iter()
            .map(|name| name.parse())
            .collect::<Result<_, _>>()
            .map_err(|error: String| ApiError::bad_request(error))?,
        outputs,
        tags: order.tags,
        logins: credentials(&order.auth)?.into(),
        source_date_epoch: order.source_date_epoch,
        attestations: order.attestations,
        resources: order.resources,
        cache_from,
        cache_to,
        confinement: None,
    };
    Ok(PreparedBuild { request, held, results, scratch })
}

/// Parses a network as given by `--network`.
fn network(name: &str) -> NetworkChoice {
    match name {
        "" | "default" | "bridge" => NetworkChoice::Default,
        "none" => NetworkChoice::None,
        "host" => NetworkChoice::Host,
        other => NetworkChoice::Named(other.to_owned()),
    }
}

fn credentials(headers: &BTreeMap<String, String>) -> Result<BTreeMap<String, RegistryCredentials>, ApiError> {
    let mut found = BTreeMap::new();
    for (registry, header) in headers {
        if let Some(credentials) = auth::decode(header)? {
            found.insert(registry.clone(), credentials);
        }
    }
    Ok(found)
}
