//! Lists the tags of a repository, and searches registries.

use hoist_proto::spec::RegistryCredentials;
use hoist_toolbox::json;
use hoist_toolbox::{URL_UNRESERVED, percent_encode};
use http::{Method, header};
use reqwest::Url;
use serde::Deserialize;

use crate::auth::Authenticator;
use crate::client::RegistryPool;
use crate::error::Error;
use crate::repository::Repository;
use crate::site::{RegistrySession, RequestPurpose};

/// A result of a registry's search.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct RegistrySearchResult {
    /// The repository's name.
    pub name: String,
    pub description: String,
    /// Number of users who have starred the repository.
    pub star_count: i64,
    /// Whether the registry marks the repository as official.
    pub is_official: bool,
}

/// Maximum number of pages to request, as a faulty registry may always name another one.
const MAX_TAG_PAGES: usize = 1000;

impl Repository {
    /// Returns all tags (OCI distribution, "Listing Tags") in the registry's order.
    pub async fn tags(&self) -> Result<Vec<String>, Error> {
        let name = self.reference().familiar_name();
        self.with_retries(&name, || async {
            let mut last = None;
            for site in self.sites() {
                match self.tags_at(site, &name).await {
                    Ok(tags) => return Ok(tags),
                    Err(error) => last = Some(self.record_site_failure(site, error)),
                }
            }
            Err(last.expect("a repository has at least one site"))
        })
        .await
    }

    async fn tags_at(&self, site: &RegistrySession, name: &str) -> Result<Vec<String>, Error> {
        #[derive(Deserialize)]
        struct TagListPage {
            #[serde(default)]
            tags: Option<Vec<String>>,
        }
        let mut all = Vec::new();
        let mut next = Some(self.path("tags/list"));
        for _ in 0..MAX_TAG_PAGES {
            let Some(path) = next.take() else { break };
            let answer = site
                .send_checked(&site.call(Method::GET, &path), (RequestPurpose::Tags, name), self.progress())
                .await?;
            let links = answer.headers().get_all(header::LINK).iter().filter_map(|value| value.to_str().ok());
            if let Some(target) = links.filter_map(next_link).next() {
                next = Some(next_page(answer.url(), target).ok_or_else(|| Error::Protocol {
                    registry: site.endpoint.name.clone(),
                    message: format!("the next page of tags for {name} is on another host: {target}"),
                })?);
            }
            let bytes = site.endpoint.small_body(answer).await?;
            let page: TagListPage = json::from_slice(&bytes)
                .map_err(|source| Error::Malformed { what: format!("list of tags of {name}"), source })?;
            all.extend(page.tags.unwrap_or_default());
        }
        Ok(all)
    }
}

/// Returns the target of the link to the next page in a `Link` header (RFC 8288, 3): `<a>; rel=prev, <b>; rel="last
/// next"`.
fn next_link(mut header: &str) -> Option<&str> {
    while let Some((_, rest)) = header.split_once('<') {
        let (target, rest) = rest.split_once('>')?;
        let (parameters, rest) = split_unquoted(rest, ',');
        if relations(parameters).any(|relation| relation.eq_ignore_ascii_case("next")) {
            return Some(target);
        }
        header = rest;
    }
    None
}

/// Returns the relations in a link's parameters; only the first `rel` counts.
fn relations(mut parameters: &str) -> impl Iterator<Item = &str> {
    let mut found = "";
    while !parameters.is_empty() {
        let (parameter, rest) = split_unquoted(parameters, ';');
        match parameter.split_once('=') {
            Some((name, value)) if name.trim().eq_ignore_ascii_case("rel") => {
                found = value.trim().trim_matches('"');
                break;
            }
            _ => parameters = rest,
        }
    }
    found.split_ascii_whitespace()
}

/// Splits a text at the first such character outside of quotes; the rest is empty if there is none.
fn split_unquoted(text: &str, at: char) -> (&str, &str) {
    let mut quoted = false;
    let end = text.find(|c| {
        quoted ^= c == '"';
        c == at && !quoted
    });
    end.map_or((text, ""), |end| (&text[..end], &text[end + at.len_utf8()..]))
}

/// Returns the address of the next page if it has the same host. Scheme and port are ignored, as registries behind a
/// proxy that adds TLS name their own.
fn next_page(this: &Url, target: &str) -> Option<String> {
    let next = this.join(target).ok().filter(|next| next.host_str() == this.host_str())?;
    let mut page = this.clone();
    page.set_path(next.path());
    page.set_query(next.query());
    Some(page.into())
}

/// Percent-encodes a text for a query.
fn encoded(text: &str) -> String {
    percent_encode(text, URL_UNRESERVED)
}

impl RegistryPool {
    /// Searches a registry. The search belongs to the protocol's first version, and few registries besides Docker Hub
    /// have it.
    pub async fn search(
        &self,
        domain: &str,
        words: &str,
        limit: u32,
        auth: Option<RegistryCredentials>,
    ) -> Result<Vec<RegistrySearchResult>, Error> {
        #[derive(Deserialize)]
        struct SearchResponse {
            #[serde(default)]
            results: Vec<RegistrySearchResult>,
        }
        let endpoint = self.endpoint_of(domain).await?;
        let site = RegistrySession::new(endpoint, Authenticator::new(auth, Vec::new()), false);
        let path = format!("/v1/search?q={}&n={limit}", encoded(words));
        // A user is waiting for the result, so the request is not repeated.
        let answer = site.send(&site.call(Method::GET, &path), &()).await?;
        let bytes = match answer.status().as_u16() {
            200..=299 => site.endpoint.small_body(answer).await?,
            404 => return Err(Error::NoSearch { registry: domain.to_owned() }),
            _ => return Err(site.response_error(answer, RequestPurpose::Search, words).await),
        };
        let answer: SearchResponse = json::from_slice(&bytes)
            .map_err(|source| Error::Malformed { what: format!("result of the search at {domain}"), source })?;
        Ok(answer.results)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_page_link_is_parsed_in_every_form() {
        let this: Url = "http://r.example:5000/v2/a/tags/list?n=2".parse().unwrap();
        let page = |link: &str| next_page(&this, next_link(link)?);
        let next = "http://r.example:5000/v2/a/tags/list?last=b&n=2";
        for link in [
            "</v2/a/tags/list?last=b&n=2>; rel=\"next\"",
            "<http://r.example:5000/v2/a/tags/list?last=b&n=2>; rel=next",
            "<https://r.example/v2/a/tags/list?last=b&n=2>;rel=\"last next\"",
            "<list?last=b&n=2>; title=\"a, b; rel=prev\"; REL = Next",
            "</v2/a>; rel=\"prev\", <?last=b&n=2>; rel=\"next\"",
        ] {
            assert_eq!(page(link).as_deref(), Some(next), "{link}");
        }
        assert_eq!(next_link("</v2/a>; rel=\"prev\""), None);
        assert_eq!(next_link("nonsense"), None);
        assert_eq!(next_page(&this, next_link("<https://elsewhere/v2/a/tags/list>; rel=\"next\"").unwrap()), None);
    }

    #[test]
    fn search_terms_are_percent_encoded() {
        assert_eq!(encoded("a b&n=1#\u{e9}"), "a%20b%26n%3D1%23%C3%A9");
    }
}
