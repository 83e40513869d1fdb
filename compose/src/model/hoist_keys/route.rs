//! Reads `x-hoist-route`.

mod rules;

use std::net::IpAddr;

use hoist_proto::spec::{IpNet, Route, RouteProtocol, RouteTls, route_host, route_path};
use hoist_toolbox::{
    parse_bool,
    unit::{compose_duration, parse_bytes},
};
use serde_json::Value;

use super::{KeyError, ROUTE, Settings, one_or_many, port};

const KEYS: [&str; 18] = [
    "host",
    "path",
    "port",
    "protocol",
    "strip",
    "redirect_from",
    "allow",
    "basic_auth",
    "sticky",
    "tls",
    "wait",
    "https_redirect",
    "headers",
    "max_body",
    "compress",
    "forward_auth",
    "verify",
    "error_pages",
];
const HOST_FORM: &str = "a host name such as shop.example.com, in ASCII and without a scheme";

/// Reads the routes of a service. Secrets, configs and services have their keys in the file; a missing port is 0.
///
/// # Errors
/// Returns the first mistake.
pub fn routes(value: &Value) -> Result<Vec<Route>, KeyError> {
    one_or_many(value).iter().map(route).collect()
}

/// Returns the keys of the secrets that the routes of a service use.
pub fn route_secrets(value: &Value) -> Vec<String> {
    routes(value).unwrap_or_default().iter().flat_map(Route::secrets).cloned().collect()
}

/// Returns the keys of the configs that the routes of a service use.
pub fn route_configs(value: &Value) -> Vec<String> {
    routes(value).unwrap_or_default().into_iter().flat_map(|route| route.error_pages.into_values()).collect()
}

fn route(value: &Value) -> Result<Route, KeyError> {
    if let Some(text) = value.as_str() {
        let message = format!("invalid value {value}: expected {HOST_FORM}; :PORT and /PATH may follow");
        return Route::parse(text).ok_or_else(|| KeyError { path: vec![ROUTE.to_owned()], message });
    }
    let settings = Settings::new(value, &[ROUTE], &KEYS)?;
    let protocol = |text: &str| match text {
        "http" => Some(RouteProtocol::Http),
        "h2c" => Some(RouteProtocol::H2c),
        "https" => Some(RouteProtocol::Https),
        "h2" => Some(RouteProtocol::H2),
        _ => None,
    };
    let network = |text: &str| text.parse::<IpNet>().ok().or_else(|| Some(text.parse::<IpAddr>().ok()?.into()));
    let route = Route {
        host: settings.read("host", HOST_FORM, route_host)?.ok_or_else(|| settings.error("host is required"))?,
        path: settings.read("path", "a path such as /api", route_path)?.unwrap_or_default(),
        port: settings.read("port", "a port", port)?.unwrap_or(0),
        protocol: settings.read("protocol", "http, h2c, https or h2", protocol)?.unwrap_or_default(),
        strip: settings.flag("strip")?,
        redirect_from: settings.list("redirect_from", HOST_FORM, route_host)?,
        allow: settings.list("allow", "a network such as 10.0.0.0/8", network)?,
        basic_auth: settings.read("basic_auth", "the name of a secret", |text| Some(text.to_owned()))?,
        sticky: settings.flag("sticky")?,
        tls: tls(&settings)?,
        wait: settings.read("wait", "a duration from 1s to 1h", |text| {
            compose_duration(text).filter(|wait| (1..=3600).contains(&wait.as_secs()))
        })?,
        https_redirect: settings.read("https_redirect", "true or false", parse_bool)?,
        headers: settings.entries.get("headers").map(rules::headers).transpose()?.unwrap_or_default(),
        max_body: settings.read("max_body", "a size above 0, such as 10m", |text| {
            parse_bytes(text).ok().filter(|bytes| *bytes > 0)
        })?,
        compress: settings.flag("compress")?,
        forward_auth: settings.entries.get("forward_auth").map(rules::forward_auth).transpose()?,
        verify: settings.entries.get("verify").map(rules::verify).transpose()?,
        error_pages: settings.entries.get("error_pages").map(rules::error_pages).transpose()?.unwrap_or_default(),
    };

    check_combination(&route, &settings)?;
    Ok(route)
}

fn check_combination(route: &Route, settings: &Settings<'_>) -> Result<(), KeyError> {
    if route.allow.is_empty() && settings.entries.contains_key("allow") {
        return Err(settings.error_at("allow", "the list is empty; remove the key to admit all clients"));
    }
    if route.host.starts_with('*') && !route.redirect_from.is_empty() {
        return Err(settings.error_at("redirect_from", "a wildcard cannot be the target of a redirect"));
    }

    let Some(verify) = &route.verify else { return Ok(()) };
    if !route.protocol.has_tls() {
        return Err(settings.error_at("verify", "it checks the certificates of tasks, and needs protocol https or h2"));
    }
    if verify.name.is_none() && route.host.starts_with('*') {
        return Err(settings.error_at("verify", "name is required, because the route's host is a wildcard"));
    }
    Ok(())
}

fn tls(settings: &Settings<'_>) -> Result<RouteTls, KeyError> {
    if let Some(value) = settings.entries.get("tls").filter(|value| value.is_object()) {
        let own = Settings::new(value, &[ROUTE, "tls"], &["secret"])?;
        let secret = own.read("secret", "the name of a secret", |text| Some(text.to_owned()))?;
        return secret.map(RouteTls::Secret).ok_or_else(|| own.error("secret is required"));
    }
    let source = |text: &str| match text {
        "auto" | "true" => Some(RouteTls::Auto),
        "local" => Some(RouteTls::Local),
        "off" | "false" => Some(RouteTls::Off),
        _ => None,
    };
    Ok(settings.read("tls", "auto, local, off or {secret: NAME}", source)?.unwrap_or_default())
}
