//! Takes one request through all steps.

use std::{
    convert::Infallible,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Instant,
};

use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, StatusCode, Version, header};
use http_body_util::Either;
use hyper::body::{Body, SizeHint};
use tower::BoxError;

use crate::{
    access,
    access_log::{AccessLog, LoggedRequest},
    answer::OwnAnswer,
    body::{NextFrame, ResponseBody},
    compress::{self, CompressedBody},
    forward::{TaskVisit, forward},
    limits::{ClientConnection, OpenRequest},
    origin::Origin,
    routing::{self, RequestHost, Target},
    table::ProxyTable,
    upload::RequestBody,
};

/// What is kept of a request until its response or its tunnel has ended.
struct Exchange {
    open: OpenRequest,
    visit: Option<TaskVisit>,
    logged: Option<LoggedRequest>,
}

pub(crate) struct TrackedBody {
    body: ResponseBody,
    /// `None` if a tunnel has it.
    exchange: Option<Box<Exchange>>,
}

pub(crate) async fn respond(
    table: Arc<ProxyTable>,
    connection: Arc<ClientConnection>,
    log: Option<&'static AccessLog>,
    request: Request<RequestBody>,
) -> Result<Response<Either<TrackedBody, CompressedBody>>, Infallible> {
    let origin = Origin::of(&connection.peer, request.headers(), &table.settings);
    let host = RequestHost::of(&request);
    let open = connection.begin_request(origin.client);
    let is_health_check = routing::is_health_check(&table, host.as_ref(), request.uri());

    let target = if open.is_one_too_many() {
        Err(OwnAnswer::new(StatusCode::TOO_MANY_REQUESTS, "Too many requests"))
    } else if is_health_check {
        Err(OwnAnswer::new(StatusCode::OK, "OK"))
    } else {
        routing::find_target(&table, &origin, host.as_ref(), &request)
    };
    drop(table);

    let served = target.as_ref().ok().map(|target| &target.served);
    let logged = log.filter(|_| !is_health_check).map(|log| LoggedRequest::new(log, &request, &origin, host, served));
    let mut exchange = Box::new(Exchange { open, visit: None, logged });
    let encodings = served.filter(|served| served.route.compress).map(|_| compress::accepted_encodings(&request));
    // A server in front of this one may have found the end of a chunked body elsewhere, so nothing may follow it.
    let is_last = request.headers().contains_key(header::TRANSFER_ENCODING);

    let mut response = match target {
        Ok(target) => exchange.serve(&target, &origin, request).await,
        Err(answer) => answer.into_response(request.method() == Method::HEAD),
    };
    *response.version_mut() = Version::HTTP_11;
    if is_last {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }

    let response = exchange.attach_to(response);
    match encodings {
        Some(encodings) => Ok(Box::pin(compress::apply(encodings, response)).await),
        None => Ok(response.map(Either::Left)),
    }
}

impl Exchange {
    async fn serve(
        &mut self,
        target: &Target,
        origin: &Origin<'_>,
        request: Request<RequestBody>,
    ) -> Response<ResponseBody> {
        let served = &target.served;
        let is_head = request.method() == Method::HEAD;
        let began = Instant::now();

        let answered = match access::admit(target, origin, self.open.client(), request).await {
            Err(refusal) => Err(refusal),
            Ok(_) if target.is_in_maintenance => Err(OwnAnswer::maintenance()),
            Ok(_) if served.destination.is_stopped => Err(OwnAnswer::unavailable("The service is not available")),
            Ok(admitted) => forward(target, origin, admitted).await,
        };
        let mut response = match answered {
            Ok((response, visit)) => {
                self.visit = Some(visit);
                response
            }
            Err(answer) => answer.with_page_from(&served.pages).into_response(is_head),
        };

        for served in target.routes_of_service() {
            served.response_headers.apply(response.headers_mut());
        }
        served.destination.traffic.record_response(response.status(), began.elapsed());
        response
    }

    fn attach_to(mut self: Box<Self>, response: Response<ResponseBody>) -> Response<TrackedBody> {
        if let Some(logged) = &mut self.logged {
            logged.set_response(response.status(), self.visit.as_ref().map(|visit| &visit.lease.upstream));
        }

        let Some(tunnel) = self.visit.as_mut().and_then(|visit| visit.tunnel.take()) else {
            return response.map(|body| TrackedBody { body, exchange: Some(self) });
        };
        tokio::spawn(async move {
            tunnel.run().await;
            drop(self);
        });
        response.map(|body| TrackedBody { body, exchange: None })
    }
}

impl Body for TrackedBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> NextFrame<BoxError> {
        let next = Pin::new(&mut self.body).poll_frame(cx);
        if let Poll::Ready(Some(Ok(frame))) = &next
            && let Some(logged) = self.exchange.as_mut().and_then(|exchange| exchange.logged.as_mut())
        {
            logged.bytes += frame.data_ref().map_or(0, Bytes::len) as u64;
        }
        next
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
