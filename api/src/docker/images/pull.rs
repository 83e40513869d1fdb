//! `POST /images/create`: pull from a registry, or import a file tree.

use std::sync::Arc;

use axum::{body::Body, extract::State, http::HeaderMap, response::Response};
use hoist_image::{Image, ImportOptions, Platform, PullOptions, PullPolicy, Reference, RegistryCredentials};

use axum::http::StatusCode;
use hoist_proto::spec::{Confinement, NotAllowed, SentFiles};

use super::{inspect::platform, publish_with, reader};
use crate::{
    ApiState,
    access::Confined,
    docker::auth,
    dto::image::ProgressMessage,
    error::ApiError,
    params::QueryParams,
    stream::progress::{self, ProgressQueue},
};

pub async fn create(
    State(state): State<ApiState>,
    Confined(confinement): Confined,
    headers: HeaderMap,
    params: QueryParams,
    body: Body,
) -> Result<Response, ApiError> {
    if let Some(confinement) = confinement {
        return create_confined(state, &confinement, &headers, &params, body).await;
    }

    let imported_name = || params.text("repo").map(|repo| reference(repo, params.text("tag"))).transpose();
    match (params.text("fromImage"), params.text("fromSrc")) {
        (Some(name), _) => {
            let options = PullOptions {
                platform: platform(&params)?,
                auth: auth::from_headers_lenient(&headers),
                policy: PullPolicy::Always,
                ..PullOptions::default()
            };
            let parsed = Reference::parse(name)?;
            if let (None, None, None) = (params.text("tag"), parsed.tag(), parsed.digest()) {
                return pull_all(state, parsed, options).await;
            }
            // A digest in the name is exact, so the tag does not matter.
            let tag = params.text("tag").filter(|_| parsed.digest().is_none());
            pull(state, reference(name, tag)?, options).await
        }
        (None, Some("-")) => import(state, &params, imported_name()?, ImportSource::Body(body)).await,
        (None, Some(source)) => import(state, &params, imported_name()?, ImportSource::Address(address(source)?)).await,
        (None, None) => Err(ApiError::bad_request("missing parameter: fromImage or fromSrc")),
    }
}

/// Pulls one image that the project may use, or takes the files that it sends.
async fn create_confined(
    state: ApiState,
    confinement: &Confinement,
    headers: &HeaderMap,
    params: &QueryParams,
    body: Body,
) -> Result<Response, ApiError> {
    let refused = |refusal: NotAllowed| ApiError::new(StatusCode::FORBIDDEN, refusal.0);

    if let Some(name) = params.text("fromImage") {
        let wanted = reference(name, params.text("tag").filter(|_| !name.contains('@')))?;
        confinement.check_image_name(&wanted.familiar()).map_err(refused)?;

        // Others rely on what an admin has built or loaded under that name.
        let local = state.engine.images().get(&wanted.to_string()).await;
        let policy = if local.is_ok_and(|image| image.repo_digests.is_empty()) {
            PullPolicy::Missing
        } else {
            PullPolicy::Always
        };
        let options = PullOptions {
            platform: platform(params)?,
            auth: auth::from_headers_lenient(headers),
            policy,
            ..PullOptions::default()
        };
        return pull(state, wanted, options).await;
    }

    let files = params
        .text("repo")
        .filter(|name| name.starts_with(SentFiles::REPOSITORY) && params.text("fromSrc") == Some("-"));
    let files = files.ok_or_else(|| refused(confinement.needs_trust("importing an image")))?;
    import(state, params, Some(reference(&confinement.own_image(files), None)?), ImportSource::Body(body)).await
}

/// Returns a reference to `name` with `tag`, which may be a digest; uses `latest` without either.
pub fn reference(name: &str, tag: Option<&str>) -> Result<Reference, ApiError> {
    let reference = Reference::parse(name)?;
    match tag {
        Some(digest) if digest.contains(':') => {
            let digest = digest.parse().map_err(|err| ApiError::bad_request(format!("{err}")))?;
            Ok(reference.with_digest(digest))
        }
        Some(tag) => Ok(reference.with_tag(tag)?),
        None => Ok(reference.with_default_tag()),
    }
}

async fn pull(state: ApiState, reference: Reference, options: PullOptions) -> Result<Response, ApiError> {
    let board = Arc::new(ProgressQueue::default());
    let progress = board.clone();
    let work = async move {
        let pulled = state.engine.images().pull(&reference, options, progress).await;
        let image = pulled.map_err(|error| missing(&reference, error))?;
        publish_with(&state, "pull", (&reference.familiar(), &reference.familiar_name()), &image);
        Ok(image)
    };
    progress::respond(board, work, false, |_: Image| Vec::new()).await
}

/// Pulls all tags of a repository, as Docker does if the request has no tag.
async fn pull_all(state: ApiState, repository: Reference, options: PullOptions) -> Result<Response, ApiError> {
    let board = Arc::new(ProgressQueue::default());
    let progress = board.clone();
    let work = async move {
        let images = state.engine.images();
        let tags = images.remote_tags(&repository, options.auth.clone()).await;
        for tag in tags.map_err(|error| missing(&repository, error))? {
            let reference = repository.with_tag(&tag)?;
            let pulled = images.pull(&reference, options.clone(), progress.clone()).await;
            let image = pulled.map_err(|error| missing(&reference, error))?;
            publish_with(&state, "pull", (&reference.familiar(), &reference.familiar_name()), &image);
        }
        Ok(())
    };
    progress::respond(board, work, false, |()| Vec::new()).await
}

/// Converts an error. If the registry does not have the image or cannot be reached, the result is a 404 in Docker's
/// words, by which its clients recognise the case.
fn missing(reference: &Reference, error: hoist_image::Error) -> ApiError {
    let asked_in_vain = matches!(
        &error,
        hoist_image::Error::NotAtRegistry { .. }
            | hoist_image::Error::Unreachable { .. }
            | hoist_image::Error::Interrupted { .. }
    );
    if !asked_in_vain {
        return error.into();
    }
    let (name, why) = (reference.familiar(), error.to_string());
    let why = why.strip_prefix(&format!("image not found: {name}: ")).unwrap_or(&why);
    ApiError::not_found(format!("No such image: {name}: {why}"))
}

/// Pulls an image and reports the progress to `board`, for callers that have their own stream.
///
/// # Errors
/// Returns the image store's error if the pull fails.
pub async fn pull_for(
    state: &ApiState,
    name: &str,
    platform: Option<&str>,
    auth: Option<RegistryCredentials>,
    policy: PullPolicy,
    board: Arc<ProgressQueue>,
) -> Result<Image, ApiError> {
    let reference = Reference::parse(name)?.with_default_tag();
    let platform =
        platform.map(str::parse::<Platform>).transpose().map_err(|err| ApiError::bad_request(err.to_string()))?;
    let image = state
        .engine
        .images()
        .pull(&reference, PullOptions { platform, auth, policy, ..PullOptions::default() }, board)
        .await
        .map_err(|error| missing(&reference, error))?;
    publish_with(state, "pull", (&reference.familiar(), &reference.familiar_name()), &image);
    Ok(image)
}

/// The source of an import's archive.
enum ImportSource {
    Body(Body),
    Address(String),
}

/// Checks the URL of an import. Without a scheme it is HTTP, as in Docker.
fn address(source: &str) -> Result<String, ApiError> {
    let whole = match source.split_once("://") {
        Some(("http" | "https", _)) => source.to_owned(),
        Some((scheme, _)) => {
            return Err(ApiError::bad_request(format!(
                "cannot import from {source}: {scheme:?} is neither http nor https"
            )));
        }
        None => format!("http://{source}"),
    };
    let host = whole.parse::<axum::http::Uri>().ok().and_then(|uri| Some(uri.host()?.to_owned()));
    // The host is invalid if the URL was escaped twice.
    match host {
        Some(host) if !host.is_empty() && !host.contains('%') => Ok(whole),
        _ => Err(ApiError::bad_request(format!("cannot import from {source}: it is not a valid URL"))),
    }
}

async fn import(
    state: ApiState,
    params: &QueryParams,
    name: Option<Reference>,
    source: ImportSource,
) -> Result<Response, ApiError> {
    let options = ImportOptions {
        reference: name.clone(),
        changes: params.all("changes").filter(|line| !line.is_empty()).map(str::to_owned).collect(),
        message: match (params.text("message"), &source) {
            (None, ImportSource::Address(address)) => Some(format!("Imported from {address}")),
            (message, _) => message.map(str::to_owned),
        },
        platform: platform(params)?,
    };
    if let Some(platform) = options.platform.as_ref().filter(|platform| platform.os != "linux") {
        return Err(ApiError::bad_request(format!(
            "operating system is not supported: {}; expected linux",
            platform.os
        )));
    }
    let work = async move {
        let images = state.engine.images();
        let image = match source {
            ImportSource::Body(body) => images.import(reader(body), options).await?,
            ImportSource::Address(address) => {
                let dir = state.builds.scratch()?;
                let file = dir.path().join("archive");
                images.fetch(&address, None, &file, &|_, _| ()).await?;
                let archive = fs_err::tokio::File::open(&file).await.map_err(hoist_engine::EngineError::from)?;
                images.import(archive, options).await?
            }
        };
        let shown = name.map_or_else(|| image.id.to_string(), |name| name.familiar());
        publish_with(&state, "import", (&image.id.to_string(), &shown), &image);
        Ok(image)
    };
    progress::respond(Arc::default(), work, false, |image: Image| {
        vec![ProgressMessage { status: Some(image.id.to_string()), ..ProgressMessage::default() }]
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn import_urls_are_validated() {
        assert_eq!(address("example.com/a.tar").unwrap(), "http://example.com/a.tar");
        assert_eq!(address("https://example.com/a.tar").unwrap(), "https://example.com/a.tar");
        assert!(address("ftp://example.com/a.tar").unwrap_err().message.contains("\"ftp\""));
        for wrong in ["https%3A%2F%2Fexample.com%2Fa.tar", "http://", "http://a b/", "", "http:///a.tar"] {
            assert!(address(wrong).unwrap_err().message.contains("not a valid URL"), "{wrong}");
        }
    }

    #[test]
    fn pull_reference_accepts_tag_or_digest() {
        let digest = format!("sha256:{}", "a".repeat(64));
        assert_eq!(reference("busybox", None).unwrap().familiar(), "busybox:latest");
        assert_eq!(reference("busybox:1", None).unwrap().familiar(), "busybox:1");
        assert_eq!(reference("localhost:5000/a/b", Some("2")).unwrap().familiar(), "localhost:5000/a/b:2");
        assert_eq!(reference("busybox", Some(&digest)).unwrap().familiar(), format!("busybox@{digest}"));
        assert!(reference("Busybox", None).is_err());
        assert!(reference("busybox", Some("sha256:x")).is_err());
    }
}
