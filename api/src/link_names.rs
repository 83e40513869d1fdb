//! Container names that come from links, such as `web/db`, in paths: `/containers/web/db/json` refers to one container.

use axum::http::{Method, Request, Uri};

use super::routes;

/// Escapes the slash in a link name, so that the name is a single path segment.
pub fn escape<B>(request: &mut Request<B>) {
    let parts: Vec<&str> = request.uri().path().split('/').collect();
    let path = match parts.as_slice() {
        // In a DELETE request, this path refers to a checkpoint, which may have any name.
        ["", "containers", holder, alias, verb]
            if *request.method() != Method::DELETE && routes::is_container_verb(verb) =>
        {
            format!("/containers/{holder}%2F{alias}/{verb}")
        }
        ["", "containers", holder, alias] if *request.method() == Method::DELETE => {
            format!("/containers/{holder}%2F{alias}")
        }
        _ => return,
    };
    let target = match request.uri().query() {
        Some(query) => format!("{path}?{query}"),
        None => path,
    };
    // Escaping does not make a valid URI invalid.
    if let Ok(uri) = target.parse::<Uri>() {
        *request.uri_mut() = uri;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_name_is_escaped_to_one_path_segment() {
        for (method, uri, want) in [
            ("GET", "/containers/web/db/json?size=1", "/containers/web%2Fdb/json?size=1"),
            ("DELETE", "/containers/web/db?link=1", "/containers/web%2Fdb?link=1"),
            ("GET", "/containers/web/json", "/containers/web/json"),
            ("GET", "/containers/web/attach/ws", "/containers/web/attach/ws"),
            ("DELETE", "/containers/web/checkpoints/start", "/containers/web/checkpoints/start"),
            ("GET", "/images/a/b/json", "/images/a/b/json"),
        ] {
            let mut request = Request::builder().method(method).uri(uri).body(()).unwrap();
            escape(&mut request);
            assert_eq!(request.uri(), want);
        }
    }
}
