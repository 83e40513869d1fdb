//! `POST /build` as Docker's classic builder answers it, and `POST /build/prune`.

mod classic;
pub mod params;

use std::sync::Arc;

use axum::{
    Json,
    body::Body,
    extract::State,
    http::{HeaderMap, header},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use hoist_build::{
    BuildError, PruneOptions,
    dockerfile::{self, Platform},
};
use serde_json::{Value, json};

use self::classic::ClassicBuildReporter;
use super::images::reader;
use crate::{
    ApiState,
    build::{self, PendingBuildData, ReadyContext, RunningBuild},
    buildkit,
    error::ApiError,
    params::QueryParams,
    stream::alive::with_keepalive,
};

/// `POST /build`.
///
/// # Errors
/// 400 for unsupported parameters and for an invalid Dockerfile; later errors are reported in the stream.
pub async fn build(
    State(state): State<ApiState>,
    headers: HeaderMap,
    query: QueryParams,
    body: Body,
) -> Result<Response, ApiError> {
    if query.text("version") == Some("2") {
        return buildkit::build(state, &headers, &query, body).await;
    }
    let mut order = params::order(&query, &headers)?;
    let mut name = query.text("dockerfile").unwrap_or("Dockerfile").to_owned();
    let dir = match query.text("remote").filter(|remote| *remote != "client-session") {
        Some(url) => {
            let keep = order.args.get("BUILDKIT_CONTEXT_KEEP_GIT_DIR").is_some_and(|value| value == "1");
            build::fetch_context(&state, url, keep).await?
        }
        None => build::unpack_context(&state.builds, reader(body)).await?,
    };
    let context = Arc::new(ReadyContext::Unpacked(dir));
    // For the default file, some clients send the path on their disk.
    if name.starts_with('/') {
        name = "Dockerfile".to_owned();
    }
    order.dockerfile = build::read_context_file(context.path(), &name)?;
    order.dockerfile_name = name.rsplit('/').next().unwrap_or("Dockerfile").to_owned();
    let ignore = build::read_ignore_file(context.path(), &name)?;
    order.platforms.iter().try_for_each(|platform| known_platform(platform))?;
    let wrong = |error: dockerfile::Error| ApiError::bad_request(format!("dockerfile parse error: {error}"));
    let (file, _, plan) = build::plan(&order).map_err(wrong)?;
    let mut classic = ClassicBuildReporter::new(&file, &plan, query.flag("q"));
    let id = state.builds.store_pending(PendingBuildData::Ready(context));
    order.context = Some(id.clone());
    let ordered = build::request(&state.builds, order);
    // From here on, the prepared build keeps the context alive.
    drop(state.builds.take(&id));
    let mut ordered = ordered?;
    if let (Some(context), Some(text)) = (&mut ordered.request.context, ignore) {
        context.ignore = text.lines().map(str::to_owned).collect();
    }
    let tags = ordered.request.tags.clone();
    let mut run = RunningBuild::start(&state, &state.builds, ordered);
    let lines = async_stream::stream! {
        while let Some(event) = run.next().await {
            let lines = classic.event(event);
            if !lines.is_empty() {
                yield Ok::<_, std::io::Error>(encode(&lines));
            }
        }
        let last = match run.finish().await {
            Ok(result) => classic.succeeded(&result.image.unwrap_or_default(), &tags),
            Err(error) => classic.failed(&error),
        };
        yield Ok(encode(&last));
    };
    Ok(([(header::CONTENT_TYPE, "application/json")], Body::from_stream(with_keepalive(lines))).into_response())
}

/// Rejects platforms for which no image can be built. Call it after the request has been read: a client that is still
/// sending its context would not see the response.
fn known_platform(text: &str) -> Result<(), ApiError> {
    let wrong = |why: &str| ApiError::bad_request(format!("{text:?}: {why}: expected linux/ARCHITECTURE"));
    let is_word = !text.is_empty() && !text.contains('/');
    let unknown = if is_word { "unknown operating system or architecture" } else { "invalid platform" };
    let platform: Platform = text.parse().map_err(|_| wrong(unknown))?;
    match platform.os.as_str() {
        "linux" => Ok(()),
        _ => Err(wrong("unsupported operating system")),
    }
}

fn encode(lines: &[Value]) -> Bytes {
    let mut out = Vec::new();
    for line in lines {
        out.extend_from_slice(line.to_string().as_bytes());
        out.extend_from_slice(b"\r\n");
    }
    out.into()
}

/// `POST /build/prune`.
///
/// # Errors
/// 400 for an unknown filter.
pub async fn prune(State(state): State<ApiState>, query: QueryParams) -> Result<Json<Value>, ApiError> {
    let filters = query.filters()?.only(&["until", "unused-for", "id", "type", "label", "label!"])?;
    // "docker system prune" sends one filter for all kinds of objects, but the build cache has no labels.
    if !filters.get("label").is_empty() {
        return Ok(Json(json!({ "CachesDeleted": null, "SpaceReclaimed": 0 })));
    }
    let now = state.now();
    let bytes = |name: &str| Ok::<_, ApiError>(query.number(name)?.filter(|bytes: &u64| *bytes > 0));
    let age = |name: &str| -> Result<Option<u64>, ApiError> {
        let Some(text) = filters.get(name).first() else { return Ok(None) };
        let moment = crate::params::parse_timestamp(text, name, now)?;
        Ok(Some(u64::try_from(now.as_second() - moment.as_second()).unwrap_or(0)))
    };
    let options = PruneOptions {
        all: query.flag("all"),
        keep: bytes("reserved-space")?.or(bytes("keep-storage")?),
        max_used: bytes("max-used-space")?,
        min_free: bytes("min-free-space")?,
        unused_for: age("until")?.or(age("unused-for")?),
        ids: filters.get("id").to_vec(),
        kinds: filters.get("type").to_vec(),
    };
    let contexts = options == PruneOptions { all: true, ..PruneOptions::default() };
    let report = state.builds.door.prune(options).await?;
    let builds = state.builds.clone();
    let freed = match contexts {
        true => hoist_toolbox::blocking(move || builds.contexts.prune()).await?,
        false => 0,
    };
    let removed = Some(report.removed).filter(|removed| !removed.is_empty());
    Ok(Json(json!({ "CachesDeleted": removed, "SpaceReclaimed": report.reclaimed + freed })))
}

/// `POST /build/cancel`: always fails, because builds end with their connection.
pub async fn cancel() -> ApiError {
    ApiError::not_found("no such build: a build is cancelled when its connection is closed")
}

/// Returns Docker's exit code and message for a failed command, with the command as it ran.
fn docker_exit_code_and_message(error: &BuildError) -> (Option<i32>, String) {
    match error {
        BuildError::Command { instruction, exit_code, .. } => {
            let command = instruction.split_once(char::is_whitespace).map_or("", |(_, command)| command.trim());
            let command = if command.starts_with('[') { command.to_owned() } else { format!("/bin/sh -c {command}") };
            (Some(*exit_code), format!("The command '{command}' returned a non-zero code: {exit_code}"))
        }
        other => (None, other.message()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_linux_platforms_are_accepted() {
        for text in ["linux", "arm64", "x86_64", "linux/arm/v7", "linux/amd64"] {
            assert!(known_platform(text).is_ok(), "{text}");
        }
        for (text, words) in [
            ("foobar", "\"foobar\": unknown operating system or architecture"),
            ("windows/amd64", "unsupported"),
            ("/", "invalid"),
        ] {
            let error = known_platform(text).unwrap_err();
            assert!(error.status == 400 && error.message.contains(words), "{}", error.message);
        }
    }
}
