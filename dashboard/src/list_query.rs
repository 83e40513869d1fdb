//! A page's query parameters: filter, sort order and pagination.

use std::convert::Infallible;

use axum::{
    extract::{FromRequestParts, Query},
    http::{Uri, request::Parts},
};

use crate::api::url_encode;

/// The path and the parameters of a request.
#[derive(Debug, Clone, Default)]
pub struct PageQuery {
    pub path: String,
    pairs: Vec<(String, String)>,
}

impl<S: Sync> FromRequestParts<S> for PageQuery {
    type Rejection = Infallible;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(Self::of(&parts.uri))
    }
}

impl PageQuery {
    pub fn of(uri: &Uri) -> Self {
        let pairs = Query::<Vec<(String, String)>>::try_from_uri(uri).map(|Query(pairs)| pairs).unwrap_or_default();
        Self { path: uri.path().to_owned(), pairs }
    }

    /// Reads the fields of a form, which are written like a query.
    pub fn from_form(body: &str) -> Self {
        Self { path: String::new(), pairs: serde_urlencoded::from_str(body).unwrap_or_default() }
    }

    /// Returns a parameter without spaces around it; empty if it is missing.
    pub fn text(&self, name: &str) -> &str {
        self.exact(name).trim()
    }

    /// Returns a parameter as it was typed.
    pub fn exact(&self, name: &str) -> &str {
        self.pairs.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value)
    }

    pub fn number(&self, name: &str) -> Option<usize> {
        self.text(name).parse().ok()
    }

    /// Returns the page's URL with one parameter changed, or removed if the value is empty.
    pub fn with(&self, name: &str, value: &str) -> String {
        let kept = self.pairs.iter().filter(|(key, old)| key != name && !old.is_empty() && key != "page");
        let changed = (name.to_owned(), value.to_owned());
        let pairs = kept.chain(std::iter::once(&changed).filter(|(_, value)| !value.is_empty()));
        let query: Vec<String> =
            pairs.map(|(key, value)| format!("{}={}", url_encode(key), url_encode(value))).collect();
        if query.is_empty() { self.path.clone() } else { format!("{}?{}", self.path, query.join("&")) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changing_one_query_parameter_keeps_the_others() {
        let wish = PageQuery::of(&"/containers?q=a%26b&sort=name&page=3".parse().unwrap());
        assert_eq!(wish.text("q"), "a&b");
        assert_eq!(wish.with("sort", "cpu"), "/containers?q=a%26b&sort=cpu");
        assert_eq!(wish.with("page", "4"), "/containers?q=a%26b&sort=name&page=4");
        assert_eq!(PageQuery::of(&"/containers?q=x".parse().unwrap()).with("q", ""), "/containers");
        assert_eq!(PageQuery::from_form("line=a+b%26c&x=").text("line"), "a b&c");
    }
}
