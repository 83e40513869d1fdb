//! Converts the records of the cluster and its nodes to and from Docker's format.

use std::time::Duration;

use base64::{Engine, engine::general_purpose::STANDARD};
use hoist_link::TrustedRoot;
use hoist_proto::spec::{
    Availability, Cluster, ClusterSpec, DeviceKind, Node, NodeDescription, NodeSpec, NodeState, NodeTls, Role,
};
use hoist_raft::{ENTRIES_FOR_SLOW_FOLLOWERS, SNAPSHOT_INTERVAL};

use super::time;
use crate::{
    dto::{
        node as node_dto,
        service::{DiscreteResource, GenericResource, ObjectVersion, Platform},
        swarm as dto,
    },
    error::ApiError,
};

/// The election and heartbeat ticks of Raft, which cannot be changed.
const RAFT_TICKS: (i64, i64) = (10, 1);

fn moment(at: hoist_proto::clock::Timestamp) -> String {
    time::format_rfc3339(Some(at))
}

/// Converts a cluster, without its join tokens.
pub fn cluster(cluster: &Cluster) -> dto::Swarm {
    let spec = &cluster.spec;
    let trust = cluster.pki.as_ref().and_then(|pki| TrustedRoot::from_pem(&pki.root).ok());
    dto::Swarm {
        id: cluster.id.to_string(),
        version: ObjectVersion { index: cluster.meta.version },
        created_at: moment(cluster.meta.created),
        updated_at: moment(cluster.meta.updated),
        spec: cluster_spec(cluster),
        tls_info: dto::TlsInfo {
            trust_root: trust.as_ref().map(|trust| trust.pem().into()),
            cert_issuer_subject: trust.as_ref().map(|trust| STANDARD.encode(trust.subject())),
            cert_issuer_public_key: trust.as_ref().map(|trust| STANDARD.encode(trust.public_key())),
        },
        protocol: cluster.protocol.number(),
        root_rotation_in_progress: cluster.pki.as_ref().is_some_and(|pki| pki.rotation.is_some()),
        default_addr_pool: spec.address_pools.clone(),
        subnet_size: spec.subnet_size,
        data_path_port: spec.data_port,
        join_tokens: None,
    }
}

fn cluster_spec(cluster: &Cluster) -> dto::SwarmSpec {
    let spec = &cluster.spec;
    dto::SwarmSpec {
        name: cluster.name.clone(),
        labels: Some(spec.labels.clone()),
        orchestration: Some(dto::SwarmOrchestrationConfig {
            task_history_retention_limit: Some(cluster.task_history_limit.into()),
            image_copies: spec.image_copies,
        }),
        raft: Some(dto::SwarmRaftConfig {
            snapshot_interval: Some(spec.snapshot_interval.unwrap_or(SNAPSHOT_INTERVAL)),
            keep_old_snapshots: Some(0),
            log_entries_for_slow_followers: Some(spec.entries_for_slow_followers.unwrap_or(ENTRIES_FOR_SLOW_FOLLOWERS)),
            election_tick: RAFT_TICKS.0,
            heartbeat_tick: RAFT_TICKS.1,
        }),
        dispatcher: Some(dto::SwarmDispatcherConfig { heartbeat_period: Some(nanoseconds(spec.heartbeat)) }),
        ca_config: Some(dto::CaConfig {
            node_cert_expiry: Some(nanoseconds(spec.certificate_life)),
            force_rotate: spec.force_rotate,
            ..dto::CaConfig::default()
        }),
        task_defaults: Some(dto::TaskDefaults::default()),
        encryption_config: Some(dto::EncryptionConfig { auto_lock_managers: spec.autolock }),
    }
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
    if let Some(copies) = spec.orchestration.as_ref().and_then(|one| one.image_copies) {
        if copies == 0 {
            return refuse("invalid number of image copies 0: expected 1 or more");
        }
        record.spec.image_copies = Some(copies);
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

/// Applies the network settings that an `init` request has in addition to the spec.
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
pub fn node(node: &Node, leader: Option<u64>) -> node_dto::Node {
    node_dto::Node {
        id: node.id.to_string(),
        version: ObjectVersion { index: node.meta.version },
        created_at: moment(node.meta.created),
        updated_at: moment(node.meta.updated),
        spec: node_dto::NodeSpec {
            labels: node.spec.labels.clone(),
            role: role(node.spec.role).into(),
            availability: availability(node.spec.availability).into(),
            name: node.spec.name.clone().unwrap_or_default(),
        },
        description: node_description(&node.description),
        status: node_dto::NodeStatus {
            state: state(node.status.state).into(),
            addr: node.status.address.clone(),
            message: match node.status.fault.as_ref().filter(|_| node.status.message.is_empty()) {
                Some(fault) => format!("set aside for new jobs: {}", fault.reason),
                None => node.status.message.clone(),
            },
        },
        manager_status: node.raft.as_ref().map(|raft| node_dto::ManagerStatus {
            leader: leader == Some(raft.id),
            reachability: if raft.reachable { "reachable" } else { "unreachable" }.into(),
            addr: node.address.clone(),
        }),
    }
}

fn node_description(description: &NodeDescription) -> node_dto::NodeDescription {
    let generic = |(kind, count): (&String, &u64)| GenericResource {
        discrete_resource_spec: Some(DiscreteResource {
            kind: kind.clone(),
            value: i64::try_from(*count).unwrap_or(i64::MAX),
        }),
        named_resource_spec: None,
    };
    node_dto::NodeDescription {
        hostname: description.hostname.clone(),
        platform: Platform { architecture: machine(&description.architecture).into(), os: description.os.clone() },
        resources: node_dto::NodeResources {
            nano_cpus: description.nano_cpus,
            memory_bytes: description.memory,
            generic_resources: description.generic_resources.iter().map(generic).collect(),
        },
        engine: node_dto::EngineDescription {
            engine_version: description.engine_version.clone(),
            git_commit: description.engine_commit.clone(),
            build_time: description.engine_commit_time.clone(),
            labels: description.engine_labels.clone(),
        },
        protocol: description.protocol.number(),
        tls_info: description.tls.as_ref().map(tls).unwrap_or_default(),
        devices: description.devices.iter().flat_map(devices).collect(),
    }
}

fn devices(kind: &DeviceKind) -> impl Iterator<Item = node_dto::NodeDevice> + '_ {
    kind.devices.iter().map(|device| node_dto::NodeDevice {
        kind: kind.name.clone(),
        name: device.name.clone(),
        index: device.index,
        shares: device.shares,
        model: device.facts.model.clone(),
        driver_version: device.facts.driver_version.clone(),
        compute_capability: device.facts.compute.clone(),
        mig_profile: device.facts.mig_profile.clone(),
        memory: device.facts.memory,
        set_aside: device.set_aside.clone(),
        held_by: device.held.iter().map(|held| held.holder.clone()).collect(),
    })
}

fn tls(tls: &NodeTls) -> dto::TlsInfo {
    let issuer = pem_blocks(&tls.trust)
        .filter_map(|pem| TrustedRoot::from_pem(&pem).ok())
        .find(|trust| trust.key_id() == tls.issuer_key);
    dto::TlsInfo {
        trust_root: Some(tls.trust.clone()),
        cert_issuer_subject: Some(STANDARD.encode(&tls.issuer)),
        cert_issuer_public_key: Some(issuer.map(|trust| STANDARD.encode(trust.public_key())).unwrap_or_default()),
    }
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
pub fn node_spec(spec: node_dto::NodeSpec) -> Result<NodeSpec, ApiError> {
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
        labels: spec.labels,
        availability: read_availability(&spec.availability)?,
        role,
    })
}
