//! Encodes names and filters for URLs.

use std::collections::BTreeMap;

use hoist_toolbox::percent_encode;

use crate::failure::Failure;

/// Encodes a name for use in a path. Slashes are kept because image names contain them.
pub fn path_segment(text: &str) -> String {
    percent_encode(text, b"-._~/:@")
}

/// Encodes a value for use in a query.
pub fn query_value(text: &str) -> String {
    percent_encode(text, b"-._~/:@,")
}

/// Converts `--filter key=value` flags to the API's `filters` parameter. Returns `None` if there are none.
pub fn filters(flags: &[String]) -> Result<Option<String>, Failure> {
    let mut map: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for flag in flags.iter().filter(|flag| !flag.is_empty()) {
        let (key, value) = flag
            .split_once('=')
            .ok_or_else(|| Failure::usage(format!("invalid filter {flag:?}: expected KEY=VALUE")))?;
        map.entry(key.trim().to_lowercase()).or_default().push(value.trim());
    }
    Ok((!map.is_empty()).then(|| serde_json::json!(map).to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_are_grouped_by_key() {
        let flags = ["label=a=b".to_owned(), "status=running".to_owned(), "status=paused".to_owned()];
        assert_eq!(filters(&flags).unwrap().unwrap(), r#"{"label":["a=b"],"status":["running","paused"]}"#);
        assert_eq!(filters(&[]).unwrap(), None);
        assert_eq!(filters(&["x".to_owned()]).unwrap_err().code, 125);
    }

    #[test]
    fn special_characters_are_percent_encoded() {
        assert_eq!(path_segment("localhost:5000/a b@sha256:00"), "localhost:5000/a%20b@sha256:00");
        assert_eq!(query_value("{\"a\":1}&"), "%7B%22a%22:1%7D%26");
    }
}
