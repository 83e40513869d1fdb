//! Archives of images: `get` writes them, `load` reads them.

use std::sync::Arc;

use axum::{
    body::Body,
    extract::State,
    http::header,
    response::{IntoResponse, Response},
};
use futures_util::StreamExt;
use hoist_image::{LoadedImage, SaveFormat};
use tokio_util::io::ReaderStream;

use super::{inspect::platforms, publish, publish_with, reader};
use crate::{
    ApiState,
    dto::image::ProgressMessage,
    error::ApiError,
    params::QueryParams,
    stream::progress::{self, ProgressQueue},
};

/// The size of the buffer between writing and sending an archive.
const ARCHIVE_BUFFER_BYTES: usize = 256 << 10;

/// `GET /images/get?names=…`.
pub async fn save_many(State(state): State<ApiState>, params: QueryParams) -> Result<Response, ApiError> {
    let names: Vec<String> = params
        .all("names")
        .flat_map(|names| names.split(','))
        .filter(|name| !name.is_empty())
        .map(str::to_owned)
        .collect();
    if names.is_empty() {
        return Err(ApiError::bad_request("missing parameter: names"));
    }
    save(state, names, params).await
}

/// Sends an archive while it is being written.
pub async fn save(state: ApiState, names: Vec<String>, params: QueryParams) -> Result<Response, ApiError> {
    let platforms = platforms(&params, "platform")?;
    // Report missing images before the first byte is sent.
    state.engine.images().can_save(&names, &platforms).await?;
    for name in &names {
        // A name without a tag may refer to several images, of which none is `latest`.
        if let Ok(image) = state.engine.images().get(name).await {
            publish_with(&state, "save", (&image.id.to_string(), name), &image);
        }
    }
    let (writer, ours) = tokio::io::duplex(ARCHIVE_BUFFER_BYTES);
    let images = state.engine.images().clone();
    let work = async move {
        let saved = images.save(&names, &platforms, writer, SaveFormat::Docker).await;
        saved.map_err(|err| std::io::Error::other(ApiError::from(err)))
    };
    Ok(tar(streaming_body(ours, work)))
}

/// Returns a response with a tar archive.
pub fn tar(body: Body) -> Response {
    ([(header::CONTENT_TYPE, "application/x-tar")], body).into_response()
}

/// Returns a body with the reader's data that ends with the result of the writer. An error aborts the transfer, so that
/// nobody mistakes an incomplete archive for a complete one.
pub fn streaming_body(
    reader: impl tokio::io::AsyncRead + Send + 'static,
    work: impl Future<Output = std::io::Result<()>> + Send + 'static,
) -> Body {
    Body::from_stream(async_stream::stream! {
        let mut work = Box::pin(work);
        let mut pieces = Box::pin(ReaderStream::with_capacity(reader, ARCHIVE_BUFFER_BYTES / 4));
        let mut written = None;
        loop {
            tokio::select! {
                result = &mut work, if written.is_none() => written = Some(result),
                piece = pieces.next() => match piece {
                    Some(piece) => yield piece,
                    None => break,
                },
            }
        }
        let result = match written {
            Some(result) => result,
            None => work.await,
        };
        if let Err(err) = result {
            yield Err(err);
        }
    })
}

/// `POST /images/load`.
pub async fn load(State(state): State<ApiState>, params: QueryParams, body: Body) -> Result<Response, ApiError> {
    let platforms = platforms(&params, "platform")?;
    let quiet = params.flag("quiet");
    let board = Arc::new(ProgressQueue::default());
    let progress = board.clone();
    let work = async move {
        let loaded = state.engine.images().load(reader(body), platforms, progress).await?;
        for image in &loaded {
            publish(&state, "load", &image.id.to_string(), &image.id.to_string());
        }
        Ok(loaded)
    };
    let answer = progress::respond(board, work, quiet, |loaded: Vec<LoadedImage>| {
        let line = |text: String| ProgressMessage { stream: Some(format!("{text}\n")), ..ProgressMessage::default() };
        loaded
            .into_iter()
            .flat_map(|image| match image.names.as_slice() {
                [] => vec![line(format!("Loaded image ID: {}", image.id))],
                names => names.iter().map(|name| line(format!("Loaded image: {name}"))).collect(),
            })
            .collect()
    });
    Ok(answer.await.unwrap_or_else(|error| progress::failed(&error)))
}
