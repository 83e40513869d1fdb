//! Enforces the rules of routes. `forward` only takes a request that has passed here.

use hoist_toolbox::chain;
use http::{HeaderValue, Request, StatusCode, Version, header, request::Parts};

use crate::{
    answer::OwnAnswer,
    forward_auth::Verdict,
    headers::{self, has_token},
    limits::ClientUsage,
    origin::Origin,
    routing::Target,
    served_route::ServedRoute,
    upload::RequestBody,
};

/// A request whose client is admitted, with nothing in it that a client must not say.
pub(crate) struct AdmittedRequest {
    pub head: Parts,
    pub body: RequestBody,
    /// The protocol that the client asks to switch to.
    pub upgrade: Option<HeaderValue>,
    /// For the response, as the service of `forward_auth` may have renewed a session.
    pub new_cookies: Vec<HeaderValue>,
}

pub(crate) async fn admit(
    target: &Target,
    origin: &Origin<'_>,
    client: &ClientUsage,
    request: Request<RequestBody>,
) -> Result<AdmittedRequest, OwnAnswer> {
    let (mut head, mut body) = request.into_parts();
    let upgrade = headers::upgrade(&head.headers).filter(|_| head.version == Version::HTTP_11);
    clean_headers(&mut head, target, origin);

    for served in target.ruling_routes() {
        check_address(served, origin)?;
    }
    let mut new_cookies = Vec::new();
    for served in target.ruling_routes() {
        if served.route.needs_credentials() {
            new_cookies.extend(Box::pin(check_credentials(served, origin, client, &mut head)).await?);
        }
    }

    for bytes in target.ruling_routes().filter_map(|served| served.route.max_body) {
        body.limit_to(bytes)?;
    }
    Ok(AdmittedRequest { head, body, upgrade, new_cookies })
}

/// Comes before anything is added, which a client could otherwise remove by naming it in `Connection`.
fn clean_headers(head: &mut Parts, target: &Target, origin: &Origin<'_>) {
    let fields = &mut head.headers;
    let takes_trailers = has_token(fields, header::TE, "trailers");
    headers::remove_hop_by_hop(fields);
    for served in target.ruling_routes() {
        headers::remove_alike(fields, &served.identity_headers);
    }

    fields.insert(header::HOST, target.host.clone());
    origin.set_forwarded(fields, &target.host);
    if takes_trailers {
        fields.insert(header::TE, HeaderValue::from_static("trailers"));
    }
    if head.version == Version::HTTP_2 {
        headers::join_cookies(fields);
    }
}

fn check_address(served: &ServedRoute, origin: &Origin<'_>) -> Result<(), OwnAnswer> {
    let allowed = &served.route.allow;
    let is_listed = origin.client.is_some_and(|client| allowed.iter().any(|network| network.contains(&client)));
    if allowed.is_empty() || is_listed {
        return Ok(());
    }
    Err(OwnAnswer::new(StatusCode::FORBIDDEN, "This address is not admitted").with_page_from(&served.pages))
}

/// Returns the cookies for the response.
async fn check_credentials(
    served: &ServedRoute,
    origin: &Origin<'_>,
    client: &ClientUsage,
    head: &mut Parts,
) -> Result<Vec<HeaderValue>, OwnAnswer> {
    if let Some(passwords) = &served.passwords
        && !passwords.admit(&head.headers, client).await
    {
        let challenge = format!("Basic realm=\"{}\", charset=\"UTF-8\"", served.route.host);
        let answer = OwnAnswer::new(StatusCode::UNAUTHORIZED, "A password is required");
        return Err(answer.with_header(header::WWW_AUTHENTICATE, &challenge).with_page_from(&served.pages));
    }

    let Some(gate) = &served.gate else { return Ok(Vec::new()) };
    match gate.ask(head, origin, served.wait()).await {
        Ok(Verdict::Admitted { new_cookies }) => Ok(new_cookies),
        Ok(Verdict::Refused(answer)) => Err(answer),
        Err(error) => {
            let why = format!("forward_auth cannot ask service {}: {}", gate.service_name(), chain(&error));
            served.destination.traffic.record_error(why);
            Err(OwnAnswer::unavailable("The login service is not available"))
        }
    }
}
