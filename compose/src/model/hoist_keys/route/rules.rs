//! Reads the keys of a route that are mappings: `headers`, `forward_auth`, `verify` and `error_pages`.

use std::collections::BTreeMap;

use hoist_proto::spec::{ErrorPage, ForwardAuth, HeaderChanges, RouteHeaders, TaskVerification, route_host};
use serde_json::Value;

use super::{KeyError, ROUTE, Settings};

const MAX_HEADER_CHANGES: usize = 32;
const MAX_HEADER_NAME_BYTES: usize = 256;
const MAX_HEADER_VALUE_BYTES: usize = 8 << 10;
const HEADER_NAME_FORM: &str = "the name of a header, such as Remote-User";

pub(super) fn headers(value: &Value) -> Result<RouteHeaders, KeyError> {
    let settings = Settings::new(value, &[ROUTE, "headers"], &["request", "response"])?;
    let request = header_changes(&settings, "request")?;
    let response = header_changes(&settings, "response")?;

    match request.get("host") {
        Some(None) => Err(settings.error_at("request", "Host can be set, but not removed: every request needs it")),
        Some(Some(host)) if !is_authority(host) => {
            Err(settings.error_at("request", format!("invalid Host {host:?}: expected HOST or HOST:PORT")))
        }
        _ => Ok(RouteHeaders { request, response }),
    }
}

fn header_changes(headers: &Settings<'_>, direction: &str) -> Result<HeaderChanges, KeyError> {
    let mut changes = HeaderChanges::new();
    let Some(value) = headers.entries.get(direction) else { return Ok(changes) };
    let Some(entries) = value.as_object().filter(|entries| entries.len() <= MAX_HEADER_CHANGES) else {
        let message = format!("expected a mapping of at most {MAX_HEADER_CHANGES} headers, such as {{Server: null}}");
        return Err(headers.error_at(direction, message));
    };
    let settings = Settings { entries, path: [ROUTE, "headers", direction].map(str::to_owned).into() };

    for key in entries.keys() {
        let name = header_name(key).ok_or_else(|| settings.error_at(key, format!("expected {HEADER_NAME_FORM}")))?;
        if RouteHeaders::is_reserved(&name) {
            return Err(settings.error_at(key, "only the proxy can set or remove this header"));
        }

        let value = settings.read(key, "one line of at most 8 KiB, or null to remove the header", header_value)?;
        if changes.insert(name, value).is_some() {
            return Err(settings.error_at(key, "the header is named twice; upper and lower case are the same"));
        }
    }
    Ok(changes)
}

pub(super) fn forward_auth(value: &Value) -> Result<ForwardAuth, KeyError> {
    let settings = Settings::new(value, &[ROUTE, "forward_auth"], &["service", "path", "headers", "sign_in"])?;
    let service = settings.read("service", "the name of a service", name)?;
    let service = service.ok_or_else(|| settings.error("service is required"))?;
    let path = settings.read("path", "a path such as /oauth2/auth", |text| is_path(text).then(|| text.to_owned()))?;
    let sign_in = settings.read("sign_in", "a path or a URL, such as https://auth.example.com/", |text| {
        (is_path(text) || is_url(text)).then(|| text.to_owned())
    })?;

    let headers = settings.list("headers", HEADER_NAME_FORM, header_name)?;
    if let Some(name) = headers.iter().find(|name| RouteHeaders::is_reserved(name) || *name == "host") {
        return Err(settings.error_at("headers", format!("{name} cannot be copied from the service's answer")));
    }
    if headers.is_empty() && settings.entries.contains_key("headers") {
        return Err(settings.error_at("headers", "the list is empty; remove the key to copy the usual headers"));
    }
    Ok(ForwardAuth { service, path: path.unwrap_or_else(|| "/".to_owned()), headers, sign_in })
}

pub(super) fn verify(value: &Value) -> Result<TaskVerification, KeyError> {
    let settings = Settings::new(value, &[ROUTE, "verify"], &["ca", "name"])?;
    let exact_host = |text: &str| route_host(text).filter(|host| !host.starts_with('*'));

    Ok(TaskVerification {
        ca: settings.read("ca", "the name of a secret", name)?.ok_or_else(|| settings.error("ca is required"))?,
        name: settings.read("name", "a host name without a wildcard", exact_host)?,
    })
}

pub(super) fn error_pages(value: &Value) -> Result<BTreeMap<ErrorPage, String>, KeyError> {
    let keys = ErrorPage::ALL.map(ErrorPage::key);
    let path = [ROUTE, "error_pages"].map(str::to_owned).into();
    let Some(entries) = value.as_object() else {
        return Err(KeyError { path, message: "expected a mapping such as {503: CONFIG}".to_owned() });
    };
    let settings = Settings { entries, path };

    let mut pages = BTreeMap::new();
    for key in entries.keys() {
        // The most similar number would be no useful hint, so the error lists all keys.
        let page = ErrorPage::ALL.into_iter().find(|page| page.key() == key);
        let page = page.ok_or_else(|| settings.error_at(key, format!("unknown key; expected {}", keys.join(", "))))?;
        pages.extend(settings.read(key, "the name of a config", name)?.map(|config| (page, config)));
    }
    Ok(pages)
}

fn name(text: &str) -> Option<String> {
    consists_of(text, "._-").then(|| text.to_owned())
}

fn header_name(text: &str) -> Option<String> {
    (text.len() <= MAX_HEADER_NAME_BYTES && consists_of(text, "!#$%&'*+-.^_`|~")).then(|| text.to_ascii_lowercase())
}

/// A folded scalar of YAML ends with a line break, which is dropped.
fn header_value(text: &str) -> Option<String> {
    let text = text.trim();
    (text.len() <= MAX_HEADER_VALUE_BYTES && !text.contains(char::is_control)).then(|| text.to_owned())
}

fn is_authority(text: &str) -> bool {
    let (host, port) = text.rsplit_once(':').filter(|_| !text.ends_with(']')).unwrap_or((text, "80"));
    let bracketed = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    let is_ipv6 = bracketed.is_some_and(|address| address.parse::<std::net::Ipv6Addr>().is_ok());

    port.parse::<u16>().is_ok() && (is_ipv6 || consists_of(host, "._-"))
}

fn is_path(text: &str) -> bool {
    text.starts_with('/') && !text.starts_with("//") && consists_of(text, "-._~!$&'()*+,;=:@/?%")
}

fn is_url(text: &str) -> bool {
    let Some(("http" | "https", rest)) = text.split_once("://") else { return false };
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    is_authority(authority) && (path.is_empty() || is_path(path))
}

/// Returns whether a text has letters, digits or these characters, and nothing else.
fn consists_of(text: &str, punctuation: &str) -> bool {
    !text.is_empty() && text.chars().all(|char| char.is_ascii_alphanumeric() || punctuation.contains(char))
}

#[cfg(test)]
mod tests {
    use hoist_proto::spec::Route;

    use super::*;
    use crate::{LoadOptions, load_str};

    /// Loads a route with these keys, from a document that is merged over another one.
    fn route(keys: &str) -> Result<Route, String> {
        let text = format!(
            "name: shop
configs: {{page: {{content: sorry}}}}
secrets: {{ca: {{file: ca.pem}}}}
services: {{web: {{image: web, x-hoist-route: {{host: a.test, headers: {{response: {{Server: one}}}}}}}}}}
---
services: {{web: {{x-hoist-route: {{host: '*.test', {keys}}}}}}}"
        );
        let project = load_str(&text, &LoadOptions::new("/shop")).map_err(|error| error.to_string())?.project;
        Ok(super::super::route(project.services["web"].extensions.get(ROUTE).unwrap()).unwrap())
    }

    #[test]
    fn null_survives_merging_and_interpolation() {
        let keys = "headers: {request: {X-A: '${UNSET:-1}', Host: 'app:80'}, response: {Server: null}}";
        let headers = route(keys).unwrap().headers;

        assert_eq!(headers.request["x-a"].as_deref(), Some("1"));
        assert_eq!(headers.response["server"], None);
    }

    #[test]
    fn valid_rules_are_read() {
        let keys = "max_body: 10m, error_pages: {503: page}, forward_auth: {service: auth, sign_in: 'https://a.test'}";
        let route = route(keys).unwrap();

        assert_eq!(route.max_body, Some(10 << 20));
        assert_eq!(route.error_pages[&ErrorPage::Unavailable], "page");
        assert_eq!(route.forward_auth.unwrap().path, "/");
    }

    #[test]
    fn invalid_rules_are_refused_with_the_expected_form() {
        for (keys, message) in [
            ("https_redirect: always", "https_redirect: invalid value \"always\": expected true or false"),
            ("compress: gzip", "expected true or false"),
            ("max_body: much", "expected a size"),
            ("max_body: 0", "expected a size"),
            ("protocol: h3", "expected http, h2c, https or h2"),
            ("verify: {ca: ca, name: a}", "needs protocol https or h2"),
            ("protocol: h2, verify: {ca: ca}", "name is required"),
            ("protocol: h2, verify: {name: a}", "ca is required"),
            ("protocol: https, verify: {ca: none, name: a}", "the secret \"none\" is not defined"),
            ("headers: {X-A: b}", "expected request, response"),
            ("headers: {request: [a]}", "expected a mapping"),
            ("headers: {request: {'X A': b}}", "expected the name of a header"),
            ("headers: {request: {X-A: \"a\\nb\"}}", "expected one line"),
            ("headers: {request: {X-A: a, x-a: b}}", "named twice"),
            ("headers: {request: {Host: null}}", "not removed"),
            ("headers: {request: {Host: a/b}}", "expected HOST or HOST:PORT"),
            ("headers: {response: {Content-Length: 1}}", "only the proxy"),
            ("forward_auth: null", "expected a mapping"),
            ("forward_auth: {path: /}", "service is required"),
            ("forward_auth: {service: 'http://a'}", "expected the name of a service"),
            ("forward_auth: {service: a, path: auth}", "expected a path"),
            ("forward_auth: {service: a, sign_in: a.test}", "expected a path or a URL"),
            ("forward_auth: {service: a, headers: [Host]}", "host cannot be copied"),
            ("forward_auth: {service: a, headers: [TE]}", "te cannot be copied"),
            ("forward_auth: {service: a, headers: []}", "the list is empty"),
            ("error_pages: {500: page}", "expected 401, 403, 404, 413, 502, 503, maintenance"),
            ("error_pages: {503: ./page.html}", "expected the name of a config"),
            ("error_pages: {503: none}", "the config \"none\" is not defined"),
        ] {
            let error = route(keys).expect_err(keys);
            assert!(error.contains(message), "{keys}: {error}");
        }
    }
}
