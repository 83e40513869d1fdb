//! `hoist info`

use std::fmt::Display;
use std::time::Duration;

use hoist_docker::dto::system::{SwarmInfo, SystemInfoResponse};
use hoist_docker::{BUILDX_VERSION, COMPOSE_VERSION, DOCKER_VERSION};
use hoist_proto::unit;
use serde_json::{Value, json};

use super::version;
use crate::{
    CommandResult, Context, Exit,
    args::system::InfoArgs,
    format::{ApiObjectKind, inspect},
};

/// Shows information about the daemon.
pub async fn run(cx: &Context, args: InfoArgs) -> CommandResult {
    match args.format.as_deref().filter(|format| !format.is_empty()) {
        Some(format) => {
            // Templates see every field of the response, also those of a later release.
            let mut info: Value = cx.client.get("/info").read().await?;
            info["ClientInfo"] = client(cx);
            cx.printer.text(inspect::render_one(format, (ApiObjectKind::Info, info))?)?;
        }
        None => {
            let info = cx.client.info().await?;
            cx.printer.text(text(&info))?;
            for warning in info.warnings {
                cx.printer.say(warning);
            }
        }
    }
    Ok(Exit::OK)
}

/// Returns the client's version, with the fields that Docker's client adds.
fn client(cx: &Context) -> Value {
    let mut client = version::client(cx);
    client["Debug"] = Value::Bool(false);
    // Tools look here to find out whether `docker buildx` and `docker compose` exist.
    let binary = std::env::current_exe().unwrap_or_default();
    let plugin = |name: &str, version: &str| json!({ "SchemaVersion": "0.1.0", "Vendor": "Hoist", "Version": format!("v{version}"), "Name": name, "Path": binary.to_string_lossy() });
    client["Plugins"] = json!([plugin("buildx", BUILDX_VERSION), plugin("compose", COMPOSE_VERSION)]);
    client["Warnings"] = Value::Null;
    client
}

/// Indented lines of names and values.
struct InfoLines(String);

impl InfoLines {
    fn item(&mut self, indent: usize, text: &str) {
        self.0.push_str(format!("{:indent$}{text}", "").trim_end());
        self.0.push('\n');
    }

    fn field(&mut self, indent: usize, name: &str, value: impl Display) {
        self.item(indent, &format!("{name}: {value}"));
    }

    fn heading(&mut self, indent: usize, name: &str) {
        self.field(indent, name, "");
    }
}

fn text(info: &SystemInfoResponse) -> String {
    let mut out = InfoLines(format!("Client: Hoist\n Version: {DOCKER_VERSION}\n\nServer:\n"));
    out.field(1, "Containers", info.containers);
    out.field(2, "Running", info.containers_running);
    out.field(2, "Paused", info.containers_paused);
    out.field(2, "Stopped", info.containers_stopped);
    out.field(1, "Images", info.images);
    out.field(1, "Server Version", &info.server_version);
    out.field(1, "Storage Driver", &info.driver);
    for (name, value) in &info.driver_status {
        out.field(2, name, value);
    }
    out.field(1, "Logging Driver", &info.logging_driver);
    out.field(1, "Cgroup Driver", &info.cgroup_driver);
    out.field(1, "Cgroup Version", &info.cgroup_version);
    out.heading(1, "Plugins");
    out.field(2, "Volume", info.plugins.volume.join(" "));
    out.field(2, "Network", info.plugins.network.join(" "));
    out.field(2, "Log", info.plugins.log.join(" "));
    swarm(&info.swarm, &mut out);
    out.field(1, "Runtimes", info.runtimes.keys().cloned().collect::<Vec<_>>().join(" "));
    out.field(1, "Default Runtime", &info.default_runtime);
    out.heading(1, "Security Options");
    for option in &info.security_options {
        let option = option.trim_start_matches("name=");
        match option.split_once(',') {
            Some((name, details)) => out.field(2, name, details.replace(',', " ")),
            None => out.item(2, option),
        }
    }
    out.field(1, "Kernel Version", &info.kernel_version);
    out.field(1, "Operating System", &info.operating_system);
    out.field(1, "OSType", &info.os_type);
    out.field(1, "Architecture", &info.architecture);
    out.field(1, "CPUs", info.n_cpu);
    out.field(1, "Total Memory", unit::format_bytes_binary(info.mem_total));
    out.field(1, "Name", &info.name);
    out.field(1, "ID", &info.id);
    out.field(1, "Data Root", &info.docker_root_dir);
    // Scripts that were written for Docker search for this label.
    out.field(1, "Docker Root Dir", &info.docker_root_dir);
    for label in &info.labels {
        out.field(1, "Label", label);
    }
    out.field(1, "Insecure Registries", info.registry_config.insecure_registry_cidrs.join(" "));
    out.0
}

/// Adds the lines about the cluster.
fn swarm(swarm: &SwarmInfo, out: &mut InfoLines) {
    out.field(1, "Swarm", &swarm.local_node_state);
    if !swarm.error.is_empty() {
        out.field(2, "Error", &swarm.error);
    }
    if swarm.local_node_state != "active" {
        return;
    }
    out.field(2, "NodeID", &swarm.node_id);
    out.field(2, "Is Manager", swarm.control_available);
    if swarm.control_available {
        manager(swarm, out);
    }
    out.field(2, "Node Address", &swarm.node_addr);
    let mut addresses: Vec<&String> = swarm.remote_managers.iter().flatten().map(|manager| &manager.addr).collect();
    addresses.sort();
    if !addresses.is_empty() {
        out.heading(2, "Manager Addresses");
        addresses.into_iter().for_each(|address| out.item(3, address));
    }
}

/// Adds the lines that only a manager can show.
fn manager(swarm: &SwarmInfo, out: &mut InfoLines) {
    // Shows which manager has the newest state, in case the others are lost.
    let end = swarm.log.unwrap_or_default();
    out.field(2, "Log", format!("ends at term {}, index {}", end.term, end.index));
    // A new manager has no information yet.
    let Some(cluster) = &swarm.cluster else { return };
    let spec = cluster.spec.clone();
    out.field(2, "ClusterID", &cluster.id);
    out.field(2, "Managers", swarm.managers);
    out.field(2, "Nodes", swarm.nodes);
    out.field(2, "Default Address Pool", cluster.default_addr_pool.join("  "));
    out.field(2, "SubnetSize", cluster.subnet_size);
    out.field(2, "Data Path Port", cluster.data_path_port);
    out.heading(2, "Orchestration");
    let history = spec.orchestration.unwrap_or_default().task_history_retention_limit;
    out.field(3, "Task History Retention Limit", history.unwrap_or_default());
    let raft = spec.raft.unwrap_or_default();
    out.heading(2, "Raft");
    out.field(3, "Snapshot Interval", raft.snapshot_interval.unwrap_or_default());
    out.field(3, "Number of Old Snapshots to Retain", raft.keep_old_snapshots.unwrap_or_default());
    out.field(3, "Heartbeat Tick", raft.heartbeat_tick);
    out.field(3, "Election Tick", raft.election_tick);
    out.heading(2, "Dispatcher");
    out.field(3, "Heartbeat Period", period(spec.dispatcher.unwrap_or_default().heartbeat_period));
    let ca = spec.ca_config.unwrap_or_default();
    out.heading(2, "CA Configuration");
    out.field(3, "Expiry Duration", period(ca.node_cert_expiry));
    out.field(3, "Force Rotate", ca.force_rotate);
    out.field(2, "Autolock Managers", cluster.spec.is_autolocked());
    out.field(2, "Root Rotation In Progress", cluster.root_rotation_in_progress);
}

fn period(nanoseconds: Option<i64>) -> String {
    unit::format_age(Duration::from_nanos(nanoseconds.unwrap_or_default().try_into().unwrap_or_default()))
}
