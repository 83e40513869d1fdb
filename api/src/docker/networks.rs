//! `/networks`.

mod spanning;

pub use spanning::to_leader;

use std::collections::{BTreeMap, BTreeSet};

use axum::{
    Json,
    extract::{Path, State},
    http::StatusCode,
};
use hoist_engine::EventActor;
use hoist_network::{Endpoint, Network, Subnet, SubnetUsage, ignored_network_settings};
use hoist_proto::spec::{IpamPool, IpamSpec, NetworkSpec};

use crate::{
    ApiState,
    access::Confined,
    body::JsonBody,
    dto::network as dto,
    error::ApiError,
    params::{QueryFilters, QueryParams},
    translate::{networks::endpoint, time},
    version::ApiVersion,
};

pub async fn list(State(state): State<ApiState>, params: QueryParams) -> Result<Json<Vec<dto::Network>>, ApiError> {
    let filters = params.filters()?.only(&["dangling", "driver", "id", "label", "label!", "name", "scope", "type"])?;
    let dangling = filters.flag("dangling")?;
    if let Some(bad) = filters.get("type").iter().find(|kind| !matches!(kind.as_str(), "custom" | "builtin")) {
        return Err(ApiError::bad_request(format!("invalid filter 'type={bad}'")));
    }
    let mut found = Vec::new();
    let wide = spanning::all(&state);
    for network in &wide {
        let used = || spanning::is_used(&state, network);
        if spanning::matches_filters(network, &filters) && dangling.is_none_or(|wanted| wanted != used()) {
            found.push(spanning::show(network));
        }
    }
    for network in state.engine.networks().list().await {
        if !fits(&network, &filters) || spanning::is_local_instance(&wide, &network) {
            continue;
        }
        if let Some(wanted) = dangling {
            let unused = !network.is_predefined() && state.engine.networks().endpoints(&network.id).await.is_empty();
            if unused != wanted {
                continue;
            }
        }
        found.push(show(&network));
    }
    let is_named = filters.name_matcher();
    found.retain(|network| is_named(&network.name));
    Ok(Json(found))
}

fn fits(network: &Network, filters: &QueryFilters) -> bool {
    filters.any("driver", |value| *value == driver(network))
        && filters.any("id", |value| network.id.starts_with(value.as_str()))
        && filters.any("scope", |value| value == scope(network))
        && filters.any("type", |value| network.is_predefined() == (value == "builtin"))
        && filters.labels(&network.spec.labels)
}

pub async fn inspect(
    State(state): State<ApiState>,
    Path(id): Path<String>,
    version: ApiVersion,
    params: QueryParams,
) -> Result<Json<dto::Network>, ApiError> {
    let scoped = params.text("scope").map(str::to_owned);
    let wide = spanning::find(&state, &id);
    if let Some(wide) = wide.filter(|_| scoped.as_deref().is_none_or(|scope| scope == "swarm")) {
        let mut shown = spanning::show(&wide);
        if let Some(network) = spanning::local_instance(&state, &wide).await {
            members(&state, &network, &mut shown).await;
        }
        return Ok(Json(shown));
    }
    let network = state.engine.networks().inspect(&id).await?;
    if scoped.is_some_and(|wanted| wanted != scope(&network)) {
        return Err(ApiError::not_found(format!("network {id} not found")));
    }
    let mut shown = show(&network);
    members(&state, &network, &mut shown).await;
    // This machine does not know all addresses of a network that spans nodes.
    if version >= ApiVersion(1, 52) && network.overlay.is_none() {
        shown.status = Some(status(&network, &state.engine.networks().endpoints(&network.id).await));
    }
    Ok(Json(shown))
}

fn status(network: &Network, endpoints: &[Endpoint]) -> dto::NetworkStatus {
    let subnets = network.subnets.iter().map(|own| {
        let usage = SubnetUsage::of(own, endpoints);
        (own.subnet.to_string(), dto::SubnetStatus { in_use: usage.in_use, available: usage.available })
    });
    dto::NetworkStatus { ipam: dto::IpamStatus { subnets: subnets.collect() } }
}

/// Adds this machine's containers on a network.
async fn members(state: &ApiState, network: &Network, shown: &mut dto::Network) {
    for endpoint in state.engine.networks().endpoints(&network.id).await {
        let name = match state.engine.inspect(&endpoint.container).await {
            Ok(container) => container.name,
            Err(_) => continue,
        };
        shown.containers.insert(endpoint.container.clone(), member(name, &endpoint));
    }
}

fn member(name: String, endpoint: &Endpoint) -> dto::NetworkContainer {
    let cidr = |address: String, length: u8| format!("{address}/{length}");
    dto::NetworkContainer {
        name,
        endpoint_id: endpoint.id.clone(),
        mac_address: endpoint.mac.map(|mac| mac.to_string()).unwrap_or_default(),
        ipv4_address: endpoint.ipv4.map(|(ip, length)| cidr(ip.to_string(), length)).unwrap_or_default(),
        ipv6_address: endpoint.ipv6.map(|(ip, length)| cidr(ip.to_string(), length)).unwrap_or_default(),
    }
}

/// Returns the driver's name; Docker calls the driver of the `none` network `null`.
fn driver(network: &Network) -> &str {
    match network.spec.driver.as_str() {
        "none" => "null",
        driver => driver,
    }
}

fn scope(network: &Network) -> &'static str {
    if network.overlay.is_some() { "swarm" } else { "local" }
}

fn show(network: &Network) -> dto::Network {
    let spec = &network.spec;
    dto::Network {
        name: spec.name.clone(),
        id: network.id.clone(),
        created: time::format_rfc3339(Some(network.created)),
        scope: scope(network).to_owned(),
        driver: driver(network).to_owned(),
        enable_ipv4: spec.enable_ipv4,
        enable_ipv6: spec.enable_ipv6,
        ipam: show_ipam(&spec.ipam, &network.pools()),
        internal: spec.internal,
        attachable: spec.attachable,
        ingress: spec.ingress,
        config_from: dto::ConfigFrom { network: spec.config_from.clone().unwrap_or_default() },
        config_only: spec.config_only,
        containers: BTreeMap::new(),
        options: spec.options.clone(),
        labels: hoist_proto::config_hash::without_legacy(&spec.labels),
        status: None,
    }
}

fn show_ipam(spec: &IpamSpec, pools: &[IpamPool]) -> dto::Ipam {
    let config = |pool: &IpamPool| dto::IpamConfig {
        subnet: pool.subnet.clone().unwrap_or_default(),
        ip_range: pool.ip_range.clone().unwrap_or_default(),
        gateway: pool.gateway.map(|address| address.to_string()).unwrap_or_default(),
        auxiliary: pool.aux_addresses.iter().map(|(name, ip)| (name.clone(), ip.to_string())).collect(),
    };
    dto::Ipam {
        driver: if spec.driver.is_empty() { "default".to_owned() } else { spec.driver.clone() },
        options: (!spec.options.is_empty()).then(|| spec.options.clone()),
        config: pools.iter().map(config).collect(),
    }
}

pub async fn create(
    State(state): State<ApiState>,
    Confined(confinement): Confined,
    JsonBody(mut body): JsonBody<dto::NetworkCreateRequest>,
) -> Result<(StatusCode, Json<dto::NetworkCreateResponse>), ApiError> {
    if matches!(body.name.as_str(), "bridge" | "host" | "none" | "default") {
        return Err(ApiError::new(
            StatusCode::FORBIDDEN,
            format!(
                "operation is not permitted on predefined {0} network: {0} is a pre-defined network and cannot be created",
                body.name
            ),
        ));
    }
    if let Some(confinement) = &confinement {
        let plain = spec(dto::NetworkCreateRequest { scope: String::new(), ingress: false, ..body.clone() })?;
        let mut requested = NetworkSpec { ingress: body.ingress, ..plain };
        state.control()?.confine_network(confinement, &mut requested).await?;
        body.labels = requested.labels;
    }
    if spanning::is_requested(&body) {
        return spanning::create(&state, body).await;
    }

    let requested = spec(body)?;
    let network = state.engine.networks().create(requested.clone()).await?;
    publish(&state, "create", &network);

    // The network has the daemon's default options too, but no longer the requested pools.
    let warning = ignored_network_settings(&NetworkSpec { ipam: requested.ipam, ..network.spec }).join("; ");
    Ok((StatusCode::CREATED, Json(dto::NetworkCreateResponse { id: network.id, warning })))
}

fn spec(body: dto::NetworkCreateRequest) -> Result<NetworkSpec, ApiError> {
    if body.ingress {
        return Err(ApiError::bad_request("Ingress networks belong to a cluster, which this node is not part of"));
    }
    if !matches!(body.scope.as_str(), "" | "local") {
        return Err(ApiError::bad_request(format!("invalid scope {:?}: expected local or swarm", body.scope)));
    }
    let ipam = body.ipam.unwrap_or_default();
    let parse = |field: &str, text: &str| {
        text.parse().map_err(|_| ApiError::bad_request(format!("invalid network {field} {text:?}")))
    };
    let subnet = |field: &str, text: &str| match text {
        "" => Ok(None),
        text => match text.parse::<Subnet>() {
            Ok(subnet) => Ok(Some(subnet.to_string())),
            Err(_) => Err(ApiError::bad_request(format!("invalid {field} {text:?}"))),
        },
    };
    let mut pools = Vec::new();
    for pool in ipam.config {
        let mut aux_addresses = BTreeMap::new();
        for (name, address) in pool.auxiliary {
            aux_addresses.insert(name, parse("auxiliary address", &address)?);
        }
        pools.push(IpamPool {
            subnet: subnet("subnet", &pool.subnet)?,
            ip_range: subnet("IP range", &pool.ip_range)?,
            gateway: match pool.gateway.as_str() {
                "" => None,
                text => Some(parse("gateway", text)?),
            },
            aux_addresses,
        });
    }

    let option = |name: &str| hoist_toolbox::parse_bool(body.options.get(name)?);
    Ok(NetworkSpec {
        name: body.name,
        driver: body.driver,
        internal: body.internal,
        attachable: body.attachable,
        ingress: false,
        config_only: body.config_only,
        config_from: body.config_from.map(|from| from.network).filter(|name| !name.is_empty()),
        enable_ipv4: body.enable_ipv4.or(option(NetworkSpec::ENABLE_IPV4_OPTION)).unwrap_or(true),
        enable_ipv6: body.enable_ipv6.or(option(NetworkSpec::ENABLE_IPV6_OPTION)).unwrap_or(false),
        ipam: IpamSpec {
            driver: Some(ipam.driver).filter(|driver| driver != "default").unwrap_or_default(),
            options: ipam.options.unwrap_or_default(),
            pools,
        },
        options: body.options,
        labels: body.labels,
    })
}

fn publish(state: &ApiState, action: &str, network: &Network) {
    let attributes = BTreeMap::from([
        ("name".to_owned(), network.spec.name.clone()),
        ("type".to_owned(), driver(network).to_owned()),
    ]);
    state.engine.events().publish("network", action, EventActor { id: network.id.clone(), attributes });
}

pub async fn remove(State(state): State<ApiState>, Path(id): Path<String>) -> Result<StatusCode, ApiError> {
    if spanning::find(&state, &id).is_some() {
        return spanning::remove(&state, &id).await;
    }
    let network = state.engine.networks().remove(&id).await?;
    publish(&state, "destroy", &network);
    Ok(StatusCode::NO_CONTENT)
}

pub async fn connect(
    State(state): State<ApiState>,
    Path(id): Path<String>,
    JsonBody(body): JsonBody<dto::NetworkConnectRequest>,
) -> Result<StatusCode, ApiError> {
    let network = state.engine.find_network(&id).await?;
    let attachment = endpoint(&network.spec.name, body.endpoint_config.unwrap_or_default())?;
    let container = state.engine.resolve(&body.container)?;
    state.engine.connect_network(container.as_str(), attachment).await?;
    Ok(StatusCode::OK)
}

pub async fn disconnect(
    State(state): State<ApiState>,
    Path(id): Path<String>,
    JsonBody(body): JsonBody<dto::NetworkDisconnectRequest>,
) -> Result<StatusCode, ApiError> {
    let container = state.engine.resolve(&body.container)?;
    state.engine.disconnect_network(container.as_str(), &id, body.force).await?;
    Ok(StatusCode::OK)
}

pub async fn prune(
    State(state): State<ApiState>,
    params: QueryParams,
) -> Result<Json<dto::NetworkPruneResponse>, ApiError> {
    let filters = params.filters()?.only(&["label", "label!", "until"])?;
    let until = filters.until(state.now())?;
    let used: BTreeSet<String> = attached(&state).await?;
    let mut deleted = Vec::new();
    let wide = spanning::all(&state);
    // The routing mesh's network is kept even if it is unused: services that publish ports will need it.
    let wide = wide.iter().filter(|network| network.project.is_none() && !network.spec.ingress);
    for network in wide.filter(|network| filters.labels(&network.spec.labels)) {
        let old = until.is_none_or(|until| network.meta.created < until);
        if old && spanning::remove(&state, network.id.as_str()).await.is_ok() {
            deleted.push(network.spec.name.clone());
        }
    }
    let unused = state.engine.networks().list().await.into_iter().filter(|network| {
        !network.is_predefined()
            && network.overlay.is_none()
            && filters.labels(&network.spec.labels)
            && until.is_none_or(|until| network.created < until)
            && !used.contains(&network.id)
            && !used.contains(&network.spec.name)
    });
    let unused: Vec<String> = unused.map(|network| network.id).collect();
    for network in state.engine.networks().remove_unused(&unused).await? {
        publish(&state, "destroy", &network);
        deleted.push(network.spec.name);
    }
    let attributes = BTreeMap::from([("reclaimed".to_owned(), "0".to_owned())]);
    state.engine.events().publish("network", "prune", EventActor { id: String::new(), attributes });
    Ok(Json(dto::NetworkPruneResponse { networks_deleted: (!deleted.is_empty()).then_some(deleted) }))
}

/// Returns the networks, by name or id, that containers will use when they start.
async fn attached(state: &ApiState) -> Result<BTreeSet<String>, ApiError> {
    let options = hoist_engine::ContainerListOptions { all: true, ..hoist_engine::ContainerListOptions::default() };
    let networks = state.engine.summaries(options, hoist_engine::FinishedJobs::Include, |one| one.spec.networks).await;
    Ok(networks.into_iter().flatten().map(|network| network.network).collect())
}
