//! Sends the requests of ACME with the daemon's client, which knows its proxies and the authorities that it trusts.

use std::{pin::Pin, time::Duration};

use bytes::Bytes;
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct AcmeTransport(pub reqwest::Client);

impl HttpClient for AcmeTransport {
    fn request(
        &self,
        request: http::Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let (head, body) = request.into_parts();
        let request = self.0.request(head.method, head.uri.to_string()).headers(head.headers);
        let sent = request.body(reqwest::Body::wrap(body)).timeout(REQUEST_TIMEOUT).send();
        Box::pin(async move {
            let response = sent.await.map_err(|error| Error::Other(hoist_toolbox::chain(&error).into()))?;
            Ok(http::Response::<reqwest::Body>::from(response).into())
        })
    }
}
