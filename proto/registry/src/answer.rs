//! Parses errors and warnings in registries' responses, and checks digests.

use hoist_oci::{Digest, DigestHasher};
use hoist_toolbox::json;
use http::{HeaderMap, StatusCode};

use crate::endpoint::RegistryEndpoint;
use crate::error::Error;
use crate::retry::retry_after;

/// Computes the digest of a document, and compares it with the expected one.
pub fn verify(bytes: &[u8], wanted: Option<Digest>, what: &str) -> Result<Digest, Error> {
    let Some(wanted) = wanted else { return Ok(Digest::of(bytes)) };
    let mut hasher = DigestHasher::new(wanted.algorithm());
    hasher.update(bytes);
    let actual = hasher.finish();
    if actual != wanted {
        return Err(Error::Corrupt { what: format!("manifest of {what}"), expected: wanted, actual });
    }
    Ok(actual)
}

/// Returns the error for a status that has no more specific one.
pub fn server_error(
    endpoint: &RegistryEndpoint,
    status: StatusCode,
    headers: &HeaderMap,
    body: &[u8],
    what: String,
) -> Error {
    let mut message =
        error_text(body).unwrap_or_else(|| status.canonical_reason().unwrap_or("no reason given").to_owned());
    if status == StatusCode::TOO_MANY_REQUESTS {
        if let Some(remaining) = headers.get("ratelimit-remaining").and_then(|value| value.to_str().ok()) {
            message += &format!(" (ratelimit-remaining: {remaining:.100})");
        }
        message += &format!("; the limit may be higher after \"hoist login {}\"", endpoint.name);
    }

    Error::Registry {
        registry: endpoint.name.clone(),
        status: status.as_u16(),
        what,
        message,
        retry_after: retry_after(headers, jiff::Timestamp::now()),
    }
}

/// Returns the messages of an error document (OCI distribution, "Error Codes"; token servers use `details`).
pub fn error_text(body: &[u8]) -> Option<String> {
    let value: serde_json::Value = json::from_slice(body).ok()?;
    let one = |e: &serde_json::Value| {
        let text =
            |key: &str| e.get(key).and_then(serde_json::Value::as_str).filter(|t| !t.is_empty()).map(str::to_owned);
        text("message").or_else(|| text("error_description")).or_else(|| text("details")).or_else(|| text("code"))
    };
    let texts: Vec<String> = match value.get("errors").and_then(serde_json::Value::as_array) {
        Some(errors) => errors.iter().filter_map(one).collect(),
        None => one(&value).into_iter().collect(),
    };
    let joined = texts.join("; ");
    let line: String = joined.chars().filter(|c| !c.is_control()).take(500).collect();
    (!line.is_empty()).then_some(line)
}

/// Returns the text of a `Warning` header that is intended for users: `299 - "text"` (OCI distribution, "Warnings").
pub(crate) fn warning(header: &str) -> Option<String> {
    let quoted = header.trim().strip_prefix("299 - \"")?.strip_suffix('"')?;
    let mut text = String::new();
    let mut chars = quoted.chars();
    while let Some(c) = chars.next() {
        text.extend(if c == '\\' { chars.next() } else { Some(c) });
    }
    let line: String = text.chars().filter(|c| !c.is_control()).take(500).collect();
    (!line.trim().is_empty()).then_some(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_header_text_is_extracted() {
        assert_eq!(warning(r#"299 - "the \"old\" tags go in May""#).unwrap(), r#"the "old" tags go in May"#);
        for other in ["", "299 - x", r#"199 - "x""#, r#"299 - """#, r#"299 - "\""#] {
            assert_eq!(warning(other), None, "{other}");
        }
    }
}
