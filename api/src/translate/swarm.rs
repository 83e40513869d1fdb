//! Converts the records of the cluster and its nodes to and from Docker's format.

use std::time::Duration;

use base64::{Engine, engine::general_purpose::STANDARD};
use hoist_link::TrustedRoot;
use hoist_proto::spec::{Availability, Cluster, ClusterSpec, DeviceKind, Node, NodeSpec, NodeState, NodeTls, Role};
use hoist_raft::{ENTRIES_FOR_SLOW_FOLLOWERS, SNAPSHOT_INTERVAL};
use serde_json::{Map, Value, json};

use super::time;
use crate::{dto::swarm as dto, error::ApiError};

/// The election and heartbeat ticks of Raft, which cannot be changed.
const RAFT_TICKS: (i64, i64) = (10, 1);

fn moment(at: hoist_proto::clock::Timestamp) -> String {
    time::format_rfc3339(Some(at))
}

/// Converts a cluster, without its join tokens.
pub fn cluster(cluster: &Cluster) -> Value {
    let spec = &cluster.spec;
    let tls = cluster.pki.as_ref().and_then(|pki| TrustedRoot::from_pem(&pki.root).ok()).map(|trust| {
        json!({
            "TrustRoot": trust.pem(),
            "CertIssuerSubject": STANDARD.encode(trust.subject()),
            "CertIssuerPublicKey": STANDARD.encode(trust.public_key()),
        })
    });
    json!({
        "ID": cluster.id.as_str(),
        "Version": { "Index": cluster.meta.version },
        "CreatedAt": moment(cluster.meta.created),
        "UpdatedAt": moment(cluster.meta.updated),
        "Spec": {
            "Name": cluster.name,
            "Labels": spec.labels,
            "Orchestration": { "TaskHistoryRetentionLimit": cluster.task_history_limit },
            "Raft": {
                "SnapshotInterval": spec.snapshot_interval.unwrap_or(SNAPSHOT_INTERVAL),
                "KeepOldSnapshots": 0,
                "LogEntriesForSlowFollowers":
                    spec.entries_for_slow_followers.unwrap_or(ENTRIES_FOR_SLOW_FOLLOWERS),
                "ElectionTick": RAFT_TICKS.0,
                "HeartbeatTick": RAFT_TICKS.1,
            },
            "Dispatcher": { "HeartbeatPeriod": nanoseconds(spec.heartbeat) },
            "CAConfig": { "NodeCertExpiry": nanoseconds(spec.certificate_life), "ForceRotate": spec.force_rotate },
            "TaskDefaults": {},
            "EncryptionConfig": { "AutoLockManagers": spec.autolock },
        },
        "TLSInfo": tls.unwrap_or_else(|| json!({})),
        // A Hoist extension: the protocol version that all managers support.
        "Protocol": cluster.protocol.number(),
        "RootRotationInProgress": cluster.pki.as_ref().is_some_and(|pki| pki.rotation.is_some()),
        "DefaultAddrPool": spec.address_pools,
        "SubnetSize": spec.subnet_size,
        "DataPathPort": spec.data_port,
    })
}

fn nanoseconds(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}

fn duration(nanoseconds: i64, what: &str) -> Result<Duration, ApiError> {
    u64::try_from(nanoseconds)
        .ok()
        .filter(|nanoseconds| *nanoseconds > 0)
        .map(Duration::from_nanos)
        .ok_or_else(|| ApiError::bad_request(format!("{what} must be greater than zero")))
}

/// Applies the fields of Docker's spec to a cluster; missing fields keep their values.
///
/// # Errors
/// Fails if a field is not supported, and names it.
pub fn set(record: &mut Cluster, spec: &dto::SwarmSpec) -> Result<(), ApiError> {
    let refuse = |text: &str| Err(ApiError::bad_request(text));
    if !spec.name.is_empty() && spec.name != record.name {
        return refuse("the cluster's name is always \"default\" and cannot be changed");
    }
    if let Some(labels) = &spec.labels {
        record.spec.labels.clone_from(labels);
    }
    if let Some(limit) = spec.orchestration.as_ref().and_then(|one| one.task_history_retention_limit) {
        // Docker's -1 means no limit.
        record.task_history_limit = u32::try_from(limit).unwrap_or(u32::MAX);
    }
    if let Some(raft) = &spec.raft {
        for (set, only, name) in
            [(raft.election_tick, RAFT_TICKS.0, "ElectionTick"), (raft.heartbeat_tick, RAFT_TICKS.1, "HeartbeatTick")]
        {
            if set != 0 && set != only {
                return refuse(&format!("{name} can only be {only}"));
            }
        }
        if raft.keep_old_snapshots.is_some_and(|kept| kept != 0) {
            return refuse("KeepOldSnapshots is not supported: only the newest snapshot is kept");
        }
        // Clients send back the value that they have read, or 0 for the default.
        let kept = &mut record.spec.entries_for_slow_followers;
        for (given, usual, setting) in [
            (raft.snapshot_interval, SNAPSHOT_INTERVAL, &mut record.spec.snapshot_interval),
            (raft.log_entries_for_slow_followers, ENTRIES_FOR_SLOW_FOLLOWERS, kept),
        ] {
            if let Some(given) = given.filter(|given| *given != 0) {
                *setting = Some(given).filter(|given| *given != usual);
            }
        }
    }
    if let Some(period) = spec.dispatcher.as_ref().and_then(|one| one.heartbeat_period).filter(|period| *period != 0) {
        record.spec.heartbeat = duration(period, "the dispatcher's heartbeat period")?;
    }
    if let Some(ca) = &spec.ca_config {
        if ca.external_cas.as_ref().is_some_and(|all| !all.is_empty()) {
            return refuse("external CAs are not supported");
        }
        if let Some(life) = ca.node_cert_expiry.filter(|life| *life != 0) {
            record.spec.certificate_life = duration(life, "the certificates' expiry")?;
        }
    }
    if let Some(encryption) = &spec.encryption_config {
        record.spec.autolock = encryption.auto_lock_managers;
    }
    if spec
        .task_defaults
        .as_ref()
        .is_some_and(|defaults| defaults.log_driver.as_ref().is_some_and(|one| !one.is_null()))
    {
        return refuse("a default log driver for tasks is not supported; set it on each service");
    }
    Ok(())
}

/// Applies the settings that `init` has besides the spec.
///
/// # Errors
/// Fails if a pool or port is invalid.
pub fn set_networks(spec: &mut ClusterSpec, init: &dto::SwarmInitRequest) -> Result<(), ApiError> {
    if let Some(pools) = init.default_addr_pool.as_ref().filter(|pools| !pools.is_empty()) {
        for pool in pools {
            let fits = pool.split_once('/').is_some_and(|(base, size)| {
                base.parse::<std::net::IpAddr>().is_ok() && size.parse::<u8>().is_ok_and(|size| size <= 128)
            });
            if !fits {
                return Err(ApiError::bad_request(format!("invalid address pool {pool:?}: expected ADDRESS/SIZE")));
            }
        }
        spec.address_pools.clone_from(pools);
    }
    if init.subnet_size != 0 {
        if init.subnet_size > 29 {
            return Err(ApiError::bad_request("subnet size must be at most 29"));
        }
        spec.subnet_size = init.subnet_size;
    }
    if init.data_path_port != 0 {
        if !(1024..=49151).contains(&init.data_path_port) {
            return Err(ApiError::bad_request("Datapath port number must be between 1024 and 49151"));
        }
        spec.data_port = init.data_path_port;
    }
    Ok(())
}

/// Converts a node.
pub fn node(node: &Node, leader: Option<u64>) -> Value {
    let description = &node.description;
    let mut shown = json!({
        "ID": node.id.as_str(),
        "Version": { "Index": node.meta.version },
        "CreatedAt": moment(node.meta.created),
        "UpdatedAt": moment(node.meta.updated),
        "Spec": {
            "Labels": node.spec.labels,
            "Role": role(node.spec.role),
            "Availability": availability(node.spec.availability),
        },
        "Description": {
            "Hostname": description.hostname,
            "Platform": { "Architecture": machine(&description.architecture), "OS": description.os },
            "Resources": {
                "NanoCPUs": description.nano_cpus,
                "MemoryBytes": description.memory,
            },
            "Engine": { "EngineVersion": description.engine_version },
            // A Hoist extension: the newest protocol version that the node supports.
            "Protocol": description.protocol.number(),
            "TLSInfo": description.tls.as_ref().map_or_else(|| json!({}), tls),
        },
        "Status": { "State": state(node.status.state), "Addr": node.status.address },
    });
    if let Some(name) = &node.spec.name {
        shown["Spec"]["Name"] = name.as_str().into();
    }
    if !node.status.message.is_empty() {
        shown["Status"]["Message"] = node.status.message.as_str().into();
    }
    if !description.engine_labels.is_empty() {
        shown["Description"]["Engine"]["Labels"] = json!(description.engine_labels);
    }
    if !description.generic_resources.is_empty() {
        let all: Vec<Value> = description
            .generic_resources
            .iter()
            .map(|(kind, value)| json!({ "DiscreteResourceSpec": { "Kind": kind, "Value": value } }))
            .collect();
        shown["Description"]["Resources"]["GenericResources"] = all.into();
    }
    if !description.devices.is_empty() {
        shown["Description"]["Devices"] = description.devices.iter().flat_map(devices).collect();
    }
    if let Some(raft) = &node.raft {
        let mut status = Map::new();
        if leader == Some(raft.id) {
            status.insert("Leader".into(), true.into());
        }
        status.insert("Reachability".into(), if raft.reachable { "reachable" } else { "unreachable" }.into());
        status.insert("Addr".into(), node.address.as_str().into());
        shown["ManagerStatus"] = status.into();
    }
    shown
}

/// Returns the devices of a kind, with their properties and the containers outside the cluster that hold them.
fn devices(kind: &DeviceKind) -> impl Iterator<Item = Value> + '_ {
    kind.devices.iter().map(|device| {
        let facts = &device.facts;
        let mut shown =
            json!({ "Kind": kind.name, "Name": device.name, "Index": device.index, "Shares": device.shares });
        let texts = [
            ("Model", &facts.model),
            ("DriverVersion", &facts.driver_version),
            ("ComputeCapability", &facts.compute),
            ("MigProfile", &facts.mig_profile),
        ];
        for (key, text) in texts.into_iter().filter(|(_, text)| !text.is_empty()) {
            shown[key] = text.as_str().into();
        }
        if let Some(memory) = facts.memory {
            shown["Memory"] = memory.into();
        }
        if let Some(reason) = &device.set_aside {
            shown["SetAside"] = reason.as_str().into();
        }
        if !device.held.is_empty() {
            shown["HeldBy"] = device.held.iter().map(|held| held.holder.as_str()).collect();
        }
        shown
    })
}

fn tls(tls: &NodeTls) -> Value {
    let issuer = pem_blocks(&tls.trust)
        .filter_map(|pem| TrustedRoot::from_pem(&pem).ok())
        .find(|trust| trust.key_id() == tls.issuer_key);
    json!({
        "TrustRoot": tls.trust,
        "CertIssuerSubject": STANDARD.encode(&tls.issuer),
        "CertIssuerPublicKey": issuer.map(|trust| STANDARD.encode(trust.public_key())).unwrap_or_default(),
    })
}

fn pem_blocks(text: &str) -> impl Iterator<Item = String> {
    const PEM_CERTIFICATE_END: &str = "-----END CERTIFICATE-----\n";
    text.split_inclusive(PEM_CERTIFICATE_END).map(str::to_owned)
}

/// Returns the kernel's name for an architecture, which Docker shows for nodes.
fn machine(architecture: &str) -> &str {
    match architecture {
        "amd64" => "x86_64",
        "arm64" => "aarch64",
        other => other,
    }
}

pub fn role(role: Role) -> &'static str {
    match role {
        Role::Worker => "worker",
        Role::Manager => "manager",
    }
}

pub fn availability(availability: Availability) -> &'static str {
    match availability {
        Availability::Active => "active",
        Availability::Pause => "pause",
        Availability::Drain => "drain",
    }
}

fn state(state: NodeState) -> &'static str {
    match state {
        NodeState::Unknown => "unknown",
        NodeState::Down => "down",
        NodeState::Ready => "ready",
        NodeState::Disconnected => "disconnected",
    }
}

/// Parses an availability; an empty text means active.
///
/// # Errors
/// Fails for any other value.
pub fn read_availability(text: &str) -> Result<Availability, ApiError> {
    Ok(match text.to_ascii_lowercase().as_str() {
        "" | "active" => Availability::Active,
        "pause" => Availability::Pause,
        "drain" => Availability::Drain,
        _ => return Err(ApiError::bad_request(format!("invalid availability: {text:?}"))),
    })
}

/// Converts a node's settings from Docker's format.
///
/// # Errors
/// Fails if a value is unknown.
pub fn node_spec(spec: dto::NodeSpec) -> Result<NodeSpec, ApiError> {
    let role = match spec.role.to_ascii_lowercase().as_str() {
        "worker" => Role::Worker,
        "manager" => Role::Manager,
        _ => return Err(ApiError::bad_request(format!("invalid Role: {:?}", spec.role))),
    };
    if spec.availability.is_empty() {
        return Err(ApiError::bad_request("invalid Availability: \"\""));
    }
    Ok(NodeSpec {
        name: Some(spec.name).filter(|name| !name.is_empty()),
        labels: spec.labels.unwrap_or_default(),
        availability: read_availability(&spec.availability)?,
        role,
    })
}
