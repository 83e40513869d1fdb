//! The parameters of `POST /build`.

use std::collections::BTreeMap;

use axum::http::HeaderMap;
use base64::Engine as _;
use hoist_build::CacheLocation;
use hoist_proto::spec::{Resources, Ulimit};
use hoist_toolbox::json;
use serde::{Deserialize, de::DeserializeOwned};

use crate::{
    docker::auth,
    dto::build::{BuildRequestBody, RequestedOutput},
    error::ApiError,
    params::QueryParams,
};

/// Options of the classic builder that are not supported, with the values that change nothing, and the reason.
const UNSUPPORTED_BUILD_OPTIONS: [(&str, &[&str], &str); 4] = [
    ("squash", &["0", "false", "False"], "a final stage with COPY --from has the same effect"),
    ("isolation", &["default"], "it only applies to Windows"),
    ("securityopt", &["null", "[]"], "use RUN --security=insecure for commands that need more privileges"),
    ("outputs", &["null", "[]"], "it needs BuildKit; use hoist build --output"),
];

/// Translates the query parameters into build options.
///
/// # Errors
/// 400 for malformed parameters, and for unsupported ones by name.
pub fn order(query: &QueryParams, headers: &HeaderMap) -> Result<BuildRequestBody, ApiError> {
    for (name, nothing, why) in UNSUPPORTED_BUILD_OPTIONS {
        if name == "outputs" && query.text("version") == Some("2") {
            continue;
        }
        if let Some(value) = query.text(name).filter(|value| !nothing.contains(value)) {
            return Err(ApiError::bad_request(format!("{name}={value} is not supported: {why}")));
        }
    }
    let args: BTreeMap<String, Option<String>> = json(query, "buildargs")?;
    let labels: BTreeMap<String, String> = json(query, "labels")?;
    let ulimits: Vec<UlimitParam> = json(query, "ulimits")?;
    let cache_from: Vec<String> = json(query, "cachefrom")?;
    let mut hosts = Vec::new();
    for entry in query.all("extrahosts").flat_map(|hosts| hosts.split(',')).filter(|entry| !entry.is_empty()) {
        let parts = entry.split_once('=').or_else(|| entry.split_once(':'));
        let (name, address) = parts
            .ok_or_else(|| ApiError::bad_request(format!("invalid extra host {entry:?}: expected name:address")))?;
        hosts.push((name.to_owned(), address.trim_matches(['[', ']']).to_owned()));
    }
    let tags = query.all("t").filter(|tag| !tag.is_empty()).map(str::to_owned).collect();
    Ok(BuildRequestBody {
        target: query.text("target").map(str::to_owned),
        args: args.into_iter().filter_map(|(name, value)| Some((name, value?))).collect(),
        labels,
        platforms: query.text("platform").map(str::to_owned).into_iter().collect(),
        no_cache: query.flag("nocache"),
        pull: query.flag("pull"),
        network: query.text("networkmode").unwrap_or_default().to_owned(),
        extra_hosts: hosts,
        shm_size: query.number("shmsize")?.filter(|bytes| *bytes > 0),
        ulimits: ulimits.into_iter().map(|UlimitParam { name, soft, hard }| Ulimit { name, soft, hard }).collect(),
        cgroup_parent: query.text("cgroupparent").map(str::to_owned),
        resources: resources(query)?,
        // The classic API allows the host's network to any build that requests it.
        allow: if query.text("networkmode") == Some("host") { vec!["network.host".to_owned()] } else { Vec::new() },
        outputs: vec![RequestedOutput::stored_image(false)],
        tags,
        auth: credentials(headers),
        cache_from: cache_from
            .into_iter()
            .map(|image| CacheLocation {
                kind: "registry".to_owned(),
                options: BTreeMap::from([("ref".to_owned(), image)]),
            })
            .collect(),
        ..BuildRequestBody::default()
    })
}

/// Returns the limits of the containers in which steps run; 0 or an empty value means no limit.
fn resources(query: &QueryParams) -> Result<Resources, ApiError> {
    let text = |name: &str| query.text(name).filter(|text| !text.is_empty()).map(str::to_owned);
    let memory = query.number::<u64>("memory")?.filter(|bytes| *bytes > 0);
    let swap = query.number::<i64>("memswap")?.filter(|bytes| *bytes != 0);
    Ok(Resources {
        memory,
        memory_swap: swap,
        cpu_shares: query.number("cpushares")?.filter(|shares: &u64| *shares > 0),
        cpu_period: query.number("cpuperiod")?.filter(|period: &u64| *period > 0),
        cpu_quota: query.number("cpuquota")?.filter(|quota: &i64| *quota != 0),
        cpuset_cpus: text("cpusetcpus"),
        cpuset_mems: text("cpusetmems"),
        ..Resources::default()
    })
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct UlimitParam {
    name: String,
    soft: i64,
    hard: i64,
}

/// Parses a parameter that contains JSON; a missing one, an empty one and `null` mean the default.
fn json<T: DeserializeOwned + Default>(query: &QueryParams, name: &str) -> Result<T, ApiError> {
    let Some(text) = query.text(name) else { return Ok(T::default()) };
    let value: Option<T> =
        json::from_str(text).map_err(|error| ApiError::bad_request(format!("invalid value for {name}: {error}")))?;
    Ok(value.unwrap_or_default())
}

/// Parses `X-Registry-Config`: credentials by registry, each in the format that build requests use. Entries that cannot
/// be parsed are ignored, as in dockerd: base images may need no credentials.
fn credentials(headers: &HeaderMap) -> BTreeMap<String, String> {
    let text = headers.get("x-registry-config").and_then(|header| header.to_str().ok());
    let Some(bytes) = text.and_then(auth::decode_base64) else { return BTreeMap::new() };
    let configs: Option<BTreeMap<String, serde_json::Value>> = json::from_slice(&bytes).unwrap_or_default();
    let mut found = BTreeMap::new();
    for (registry, config) in configs.unwrap_or_default() {
        let header = base64::prelude::BASE64_URL_SAFE.encode(config.to_string());
        if auth::decode(&header).is_err() {
            tracing::debug!(registry, "ignoring credentials that cannot be read");
            continue;
        }
        let host = registry.trim_start_matches("https://").trim_start_matches("http://");
        let host = host.split('/').next().unwrap_or_default();
        let host = if host == "index.docker.io" { "docker.io" } else { host };
        found.insert(host.to_owned(), header);
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_that_cannot_be_read_are_ignored() {
        let read = |text: &str| {
            let headers = HeaderMap::from_iter([("x-registry-config".parse().unwrap(), text.parse().unwrap())]);
            credentials(&headers).into_keys().collect::<Vec<_>>()
        };
        let encode = |text: &str| base64::prelude::BASE64_URL_SAFE.encode(text);
        let config = r#"{"https://index.docker.io/v1/":{"username":"a"},"r.example":3,"s.example":{}}"#;
        assert_eq!(read(&encode(config)), ["docker.io", "s.example"]);
        for other in ["", "%%", "null", &encode("null"), &encode("x"), &encode("[]")] {
            assert!(read(other).is_empty(), "{other}");
        }
    }
}
