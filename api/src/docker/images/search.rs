//! `GET /images/search`.

use axum::{Json, extract::State, http::HeaderMap};

use crate::{ApiState, docker::auth, dto::image::SearchResult, error::ApiError, params::QueryParams};

/// Docker Hub searches on a different host than it serves images from.
const DOCKER_HUB_SEARCH_HOST: &str = "index.docker.io";
/// The default limit, and the largest one allowed.
const SEARCH_RESULT_LIMITS: (u32, u32) = (25, 100);

pub async fn search(
    State(state): State<ApiState>,
    headers: HeaderMap,
    params: QueryParams,
) -> Result<Json<Vec<SearchResult>>, ApiError> {
    let term = params.text("term").ok_or_else(|| ApiError::bad_request("missing parameter: term"))?;
    if term.contains("://") {
        return Err(ApiError::bad_request(format!(
            "invalid repository name: repository name ({term}) should not have a scheme"
        )));
    }
    let limit = match params.number::<u32>("limit")? {
        None | Some(0) => SEARCH_RESULT_LIMITS.0,
        Some(limit) if limit <= SEARCH_RESULT_LIMITS.1 => limit,
        Some(limit) => {
            return Err(ApiError::bad_request(format!(
                "limit {limit} is outside the range of [1, {}]",
                SEARCH_RESULT_LIMITS.1
            )));
        }
    };
    let filters = params.filters()?.only(&["is-automated", "is-official", "stars"])?;
    let (automated, official) = (filters.flag("is-automated")?, filters.flag("is-official")?);
    let mut stars = 0;
    for text in filters.get("stars") {
        let number: i64 = text.parse().map_err(|_| ApiError::bad_request(format!("invalid filter 'stars={text}'")))?;
        stars = stars.max(number);
    }
    let (domain, words) = split(term);
    let found = state.engine.images().search(domain, words, limit, auth::from_headers_lenient(&headers)).await?;
    let fits = |line: &hoist_image::RegistrySearchResult| {
        automated != Some(true)
            && official.is_none_or(|official| line.is_official == official)
            && line.star_count >= stars
    };
    let shown = found.into_iter().filter(fits).map(|line| SearchResult {
        star_count: line.star_count,
        is_official: line.is_official,
        name: line.name,
        is_automated: false,
        description: line.description,
    });
    Ok(Json(shown.take(limit as usize).collect()))
}

/// Splits a search term into the registry, if it begins with one, and the words to search for.
fn split(term: &str) -> (&str, &str) {
    match term.split_once('/') {
        Some(("docker.io" | "index.docker.io", words)) => (DOCKER_HUB_SEARCH_HOST, words),
        Some((host, words)) if host.contains(['.', ':']) || host == "localhost" => (host, words),
        Some(("library", words)) => (DOCKER_HUB_SEARCH_HOST, words),
        _ => (DOCKER_HUB_SEARCH_HOST, term),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn registry_prefix_is_split_from_search_term() {
        assert_eq!(split("busybox"), (DOCKER_HUB_SEARCH_HOST, "busybox"));
        assert_eq!(split("library/busybox"), (DOCKER_HUB_SEARCH_HOST, "busybox"));
        assert_eq!(split("me/app"), (DOCKER_HUB_SEARCH_HOST, "me/app"));
        assert_eq!(split("localhost:5000/app"), ("localhost:5000", "app"));
        assert_eq!(split("docker.io/app"), (DOCKER_HUB_SEARCH_HOST, "app"));
    }
}
