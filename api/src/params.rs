//! Parses the query parameters of a request as Docker does.

use std::collections::BTreeMap;

use axum::{
    extract::{FromRequestParts, Query},
    http::request::Parts,
};
use hoist_proto::{clock::Timestamp, unit};
use hoist_toolbox::json;

use super::error::ApiError;

/// The parameter by which the access check says that a container may not start again once it has exited.
pub const QUEUED_FLAG: &str = "hoist-queued";

/// The query of a request. A name may occur several times; unknown ones are ignored, as the API specifies.
#[derive(Debug, Clone, Default)]
pub struct QueryParams(Vec<(String, String)>);

impl<S: Sync> FromRequestParts<S> for QueryParams {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        Query::<Vec<(String, String)>>::try_from_uri(&parts.uri)
            .map(|Query(pairs)| Self(pairs))
            .map_err(|err| ApiError::bad_request(format!("invalid query: {err}")))
    }
}

impl QueryParams {
    /// Returns the first value, if there is one that is not empty.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.raw(name).filter(|value| !value.is_empty())
    }

    /// Returns the first value, which may be empty.
    pub fn raw(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Returns whether the parameter is true in Docker's sense: present, and not `0`, `no`, `false` or `none`.
    pub fn flag(&self, name: &str) -> bool {
        self.raw(name).is_some_and(truth)
    }

    /// Like [`flag`](Self::flag), with another default.
    pub fn flag_or(&self, name: &str, default: bool) -> bool {
        self.raw(name).map_or(default, truth)
    }

    /// Parses the first value as a number.
    pub fn number<T: std::str::FromStr>(&self, name: &str) -> Result<Option<T>, ApiError> {
        self.text(name)
            .map(|text| {
                text.parse()
                    .map_err(|_| ApiError::bad_request(format!("invalid value {text:?} for {name}: expected a number")))
            })
            .transpose()
    }

    /// Parses a time: seconds since the epoch with an optional fraction, RFC 3339, a date, or a duration before `now`.
    pub fn timestamp(&self, name: &str, now: Timestamp) -> Result<Option<Timestamp>, ApiError> {
        self.text(name).filter(|text| *text != "0").map(|text| parse_timestamp(text, name, now)).transpose()
    }

    /// Parses the `filters` parameter.
    pub fn filters(&self) -> Result<QueryFilters, ApiError> {
        self.text("filters").map_or(Ok(QueryFilters::default()), QueryFilters::parse)
    }
}

fn truth(text: &str) -> bool {
    !matches!(text.trim().to_ascii_lowercase().as_str(), "" | "0" | "no" | "false" | "none")
}

/// Parses a time in any of the formats that Docker accepts.
pub fn parse_timestamp(text: &str, name: &str, now: Timestamp) -> Result<Timestamp, ApiError> {
    let fail = || {
        ApiError::bad_request(format!(
            "invalid value {text:?} for {name}: expected seconds since the epoch, RFC 3339 or a duration"
        ))
    };
    if text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.' || byte == b'-')
        && text.bytes().filter(|byte| *byte == b'-').count() <= 1
        && !text.contains("-0")
    {
        let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
        if let Ok(seconds) = seconds.parse::<i64>() {
            let nanos = if fraction.is_empty() {
                0
            } else {
                format!("{fraction:0<9}").get(..9).and_then(|digits| digits.parse::<i32>().ok()).ok_or_else(fail)?
            };
            return Timestamp::new(seconds, nanos).map_err(|_| fail());
        }
    }
    if let Ok(moment) = text.parse::<Timestamp>() {
        return Ok(moment);
    }
    if let Ok(civil) = text.parse::<jiff::civil::DateTime>() {
        return civil.to_zoned_datetime(jiff::tz::TimeZone::UTC).map(|zoned| zoned.timestamp()).map_err(|_| fail());
    }
    let back = unit::parse_duration(text).map_err(|_| fail())?;
    let back = jiff::SignedDuration::try_from(back).map_err(|_| fail())?;
    now.checked_sub(back).map_err(|_| fail())
}

/// The `filters` of a request, such as `{"label": ["a=b"], "status": ["running"]}`. An object must match one value of
/// each key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct QueryFilters(BTreeMap<String, Vec<String>>);

impl QueryFilters {
    /// Parses both formats: lists, and the older `{"label": {"a=b": true}}`.
    pub fn parse(text: &str) -> Result<Self, ApiError> {
        use serde_json::Value;
        let fail = || ApiError::bad_request(format!("invalid filter: {text:?} is not a map of lists of strings"));
        let Ok(Value::Object(map)) = json::from_str(text) else { return Err(fail()) };
        let mut filters = BTreeMap::new();
        for (key, value) in map {
            let values = match value {
                Value::Array(items) => items
                    .into_iter()
                    .map(|item| match item {
                        Value::String(text) => Ok(text),
                        _ => Err(fail()),
                    })
                    .collect::<Result<_, _>>()?,
                Value::Object(items) => {
                    items.into_iter().filter(|(_, on)| on.as_bool() == Some(true)).map(|(text, _)| text).collect()
                }
                Value::Null => Vec::new(),
                _ => return Err(fail()),
            };
            filters.insert(key, values);
        }
        Ok(Self(filters))
    }

    /// Rejects filters that the resource does not support.
    pub fn only(self, allowed: &[&str]) -> Result<Self, ApiError> {
        match self.0.keys().find(|key| !allowed.contains(&key.as_str())) {
            Some(key) => Err(ApiError::bad_request(format!("invalid filter '{key}'"))),
            None => Ok(self),
        }
    }

    /// Returns the values of a filter; empty if the filter is absent.
    pub fn get(&self, key: &str) -> &[String] {
        self.0.get(key).map_or(&[], Vec::as_slice)
    }

    /// Returns whether the filter has a value.
    pub fn has(&self, key: &str) -> bool {
        !self.get(key).is_empty()
    }

    /// Returns whether the filter is absent or one of its values matches.
    pub fn any(&self, key: &str, fits: impl FnMut(&String) -> bool) -> bool {
        let values = self.get(key);
        values.is_empty() || values.iter().any(fits)
    }

    /// Returns a test for the filter `name`, whose values are parts of a name or regular expressions.
    pub fn name_matcher(&self) -> impl Fn(&str) -> bool {
        let patterns: Vec<_> = self.get("name").iter().filter_map(|value| regex::Regex::new(value).ok()).collect();
        move |name| {
            self.any("name", |value| name.contains(value.as_str()))
                || patterns.iter().any(|pattern| pattern.is_match(name))
        }
    }

    /// Parses the filter as a boolean; rejects conflicting values.
    pub fn flag(&self, key: &str) -> Result<Option<bool>, ApiError> {
        let mut answer = None;
        for value in self.get(key) {
            let this = hoist_toolbox::parse_bool(value)
                .ok_or_else(|| ApiError::bad_request(format!("invalid filter '{key}={value}'")))?;
            if answer.is_some_and(|answer| answer != this) {
                return Err(ApiError::bad_request(format!("invalid filter '{key}': conflicting values")));
            }
            answer = Some(this);
        }
        Ok(answer)
    }

    /// Returns whether the labels match all `label` filters and no `label!` filter.
    pub fn labels(&self, labels: &BTreeMap<String, String>) -> bool {
        let holds = |filter: &String| match filter.split_once('=') {
            Some((key, value)) => labels.get(key).is_some_and(|have| have == value),
            None => labels.contains_key(filter.as_str()),
        };
        self.get("label").iter().all(holds) && !self.get("label!").iter().any(holds)
    }

    /// Parses the `until` filter.
    pub fn until(&self, now: Timestamp) -> Result<Option<Timestamp>, ApiError> {
        match self.get("until") {
            [] => Ok(None),
            [text] => parse_timestamp(text, "until", now).map(Some),
            _ => Err(ApiError::bad_request("more than one until filter specified")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn params(query: &str) -> QueryParams {
        let uri = format!("/x?{query}").parse().unwrap();
        QueryParams(Query::try_from_uri(&uri).unwrap().0)
    }

    #[test]
    fn boolean_params_parse_as_in_docker() {
        let params = params("a=1&b=0&c=&d=True&e=none&f=yes");
        let flags: Vec<bool> = ["a", "b", "c", "d", "e", "f", "g"].iter().map(|name| params.flag(name)).collect();
        assert_eq!(flags, [true, false, false, true, false, true, false]);
        assert!(params.flag_or("g", true));
    }

    #[test]
    fn timestamps_parse_in_all_formats() {
        let now = Timestamp::from_second(1_000_000).unwrap();
        for (text, millis) in [
            ("5", 5000),
            ("5.25", 5250),
            ("1970-01-01T00:00:05Z", 5000),
            ("1970-01-01T00:00:05.5+00:00", 5500),
            ("1970-01-02", 86_400_000),
            ("10s", 999_990_000),
        ] {
            assert_eq!(parse_timestamp(text, "since", now).unwrap().as_millisecond(), millis, "{text}");
        }
        for text in ["x", "99999999999999999999", "1.x", "--1"] {
            assert!(parse_timestamp(text, "since", now).is_err(), "{text}");
        }
    }

    #[test]
    fn filters_parse_in_list_and_map_form() {
        let new = QueryFilters::parse(r#"{"label":["a=b","c"],"status":["running"]}"#).unwrap();
        let old = QueryFilters::parse(r#"{"label":{"a=b":true,"c":true},"status":{"running":true}}"#).unwrap();
        assert_eq!(new, old);
        let labels = BTreeMap::from([("a".to_owned(), "b".to_owned()), ("c".to_owned(), String::new())]);
        assert!(new.labels(&labels));
        assert!(!QueryFilters::parse(r#"{"label!":["c"]}"#).unwrap().labels(&labels));
        assert!(new.clone().only(&["label"]).unwrap_err().message.contains("'status'"));
        for text in ["[]", "{", r#"{"a":1}"#, r#"{"a":[1]}"#] {
            assert!(QueryFilters::parse(text).is_err(), "{text}");
        }
    }
}
