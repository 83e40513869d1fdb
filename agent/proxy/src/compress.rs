//! Compresses the responses of routes with `compress`.

use std::{convert::Infallible, future::ready};

use bytes::Bytes;
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Either, combinators::UnsyncBoxBody};
use hyper::body::Body;
use tokio::sync::Semaphore;
use tower::{BoxError, ServiceExt, service_fn};
use tower_http::compression::{Compression, CompressionLevel, predicate::SizeAbove};

use crate::headers::has_token;

const MIN_BYTES: u64 = 1024;
const LEVEL: CompressionLevel = CompressionLevel::Precise(3);
/// An encoder holds up to a few megabytes for as long as its client takes. Further responses stay as they are.
static ENCODERS: Semaphore = Semaphore::const_new(128);

pub(crate) type CompressedBody = UnsyncBoxBody<Bytes, BoxError>;

pub(crate) fn accepted_encodings<B>(request: &Request<B>) -> Vec<HeaderValue> {
    request.headers().get_all(header::ACCEPT_ENCODING).iter().cloned().collect()
}

pub(crate) async fn apply<B>(accepted: Vec<HeaderValue>, response: Response<B>) -> Response<Either<B, CompressedBody>>
where
    B: Body<Data = Bytes, Error = BoxError> + Send + 'static,
{
    let Some(permit) = is_compressible(&response).then(|| ENCODERS.try_acquire().ok()).flatten() else {
        return response.map(Either::Left);
    };

    let mut request = Request::new(response);
    for encodings in accepted {
        request.headers_mut().append(header::ACCEPT_ENCODING, encodings);
    }
    // The library wraps services, so the response travels to one as the body of a request.
    let unwrap = service_fn(|request: Request<Response<B>>| ready(Ok::<_, Infallible>(request.into_body())));
    let Ok(mut response) =
        Compression::new(unwrap).quality(LEVEL).compress_when(SizeAbove::new(0)).oneshot(request).await;

    let is_compressed = response.headers().contains_key(header::CONTENT_ENCODING);
    if is_compressed && let Some(tag) = response.headers_mut().get_mut(header::ETAG) {
        weaken(tag);
    }

    let permit = is_compressed.then_some(permit);
    let hold_permit = move |frame| {
        let _held = &permit;
        frame
    };
    response.map(|body| Either::Right(body.map_frame(hold_permit).boxed_unsync()))
}

fn is_compressible(response: &Response<impl Body>) -> bool {
    let fields = response.headers();
    let kind = fields.get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    let kind = kind.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    let is_text =
        kind.starts_with("text/") || ["json", "xml", "javascript", "wasm"].iter().any(|end| kind.ends_with(end));
    let is_stream = kind == "text/event-stream" || kind.starts_with("application/grpc");

    let is_small =
        response.body().is_end_stream() || response.body().size_hint().exact().is_some_and(|size| size < MIN_BYTES);
    let must_stay = response.status() == StatusCode::PARTIAL_CONTENT
        || has_token(fields, header::CACHE_CONTROL, "no-transform")
        || ["content-encoding", "content-digest", "content-md5"].iter().any(|name| fields.contains_key(*name));
    is_text && !is_stream && !is_small && !must_stay
}

/// A strong tag promises the same bytes, with which a client could continue a download.
fn weaken(tag: &mut HeaderValue) {
    if !tag.as_bytes().starts_with(b"W/")
        && let Ok(weak) = HeaderValue::from_bytes(&[b"W/", tag.as_bytes()].concat())
    {
        *tag = weak;
    }
}
