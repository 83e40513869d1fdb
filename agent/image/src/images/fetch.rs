//! Downloads files that do not belong to an image.

use std::path::Path;
use std::time::Duration;

use hoist_registry::{Error, RegistryEndpoint, server_error, with_retries, with_timeout};
use http::{StatusCode, header};
use reqwest::{Response, Url};
use tokio::io::AsyncWriteExt as _;

use super::ImageStore;

impl ImageStore {
    /// Returns a client for a server (`host[:port]`), with the proxies and certificates that apply to registries.
    ///
    /// # Errors
    /// Fails if these settings are invalid.
    pub fn http_client(&self, authority: &str) -> Result<reqwest::Client, Error> {
        Ok(self.inner.registries.host(authority)?.client)
    }

    /// Downloads a file over HTTP or HTTPS with the same settings as for registries, but without their credentials:
    /// `auth` is a complete `Authorization` header, which is not sent to other hosts. Returns when the file was last
    /// modified (seconds since 1970), if the server says so. `report` receives the bytes so far, and the total if it is
    /// known.
    ///
    /// # Errors
    /// Fails if the server cannot be reached or refuses the request, or if the disk is full.
    #[hoist_toolbox::boxed]
    pub async fn fetch(
        &self,
        url: &str,
        auth: Option<&[u8]>,
        to: &Path,
        report: &(dyn Fn(u64, Option<u64>) + Send + Sync),
    ) -> Result<Option<i64>, Error> {
        let parsed = Url::parse(url).map_err(|e| Error::invalid(format!("address {url}"), e.to_string()))?;
        let host = parsed.host_str().unwrap_or_default().to_owned();
        let authority = parsed.port().map_or_else(|| host.clone(), |port| format!("{host}:{port}"));
        let server = self.inner.registries.host(&authority)?;
        let auth = match auth {
            Some(auth) => {
                let mut value = header::HeaderValue::from_bytes(auth.trim_ascii())
                    .map_err(|_| Error::invalid(url, "the secret for the server is not a valid header"))?;
                value.set_sensitive(true);
                Some(value)
            }
            None => None,
        };
        let attempts = self.inner.registries.attempts();
        with_retries(attempts, &|_| (), || async {
            let mut request = server.client.get(parsed.clone());
            if let Some(auth) = &auth {
                request = request.header(header::AUTHORIZATION, auth);
            }
            let failed = |failure| server.transport_error(failure);
            let answer = with_timeout(server.policy.layer_answer, request.send()).await.map_err(failed)?;
            server.health.record_response();
            save(&server, answer, url, to, report).await
        })
        .await
        // The server is not a registry, and the full address is more helpful than its name.
        .map_err(|error| match error {
            Error::Unreachable { reason, .. } | Error::Interrupted { reason, .. } => Error::invalid(url, reason),
            Error::Protocol { message, .. } => Error::invalid(url, message),
            Error::Registry { status: 404, .. } => Error::UrlNotFound(url.to_owned()),
            Error::Registry { status, .. } => Error::invalid(url, format!("the server answered {}", shown(status))),
            other => other,
        })
    }
}

/// Formats a status together with its name.
fn shown(status: u16) -> String {
    StatusCode::from_u16(status).map_or_else(|_| status.to_string(), |status| status.to_string())
}

async fn save(
    server: &RegistryEndpoint,
    mut answer: Response,
    url: &str,
    to: &Path,
    report: &(dyn Fn(u64, Option<u64>) + Send + Sync),
) -> Result<Option<i64>, Error> {
    if !answer.status().is_success() {
        return Err(server_error(server, answer.status(), answer.headers(), &[], url.to_owned()));
    }
    let modified = answer
        .headers()
        .get(header::LAST_MODIFIED)
        .and_then(|value| value.to_str().ok())
        .and_then(|text| jiff::fmt::rfc2822::parse(text).ok())
        .map(|time| time.timestamp().as_second());
    let total = answer.content_length();
    let mut file = tokio::fs::File::create(to).await.map_err(|e| Error::io("create", to, e))?;
    let (mut done, limit): (u64, Duration) = (0, server.policy.stalled);
    while let Some(part) =
        with_timeout(limit, answer.chunk()).await.map_err(|failure| server.transport_error(failure))?
    {
        file.write_all(&part).await.map_err(|e| Error::io("write", to, e))?;
        done += part.len() as u64;
        report(done, total);
    }
    file.flush().await.map_err(|e| Error::io("write", to, e))?;
    Ok(modified)
}
