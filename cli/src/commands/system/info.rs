//! `hoist info`

use std::time::Duration;

use hoist_proto::unit;
use serde_json::Value;

use super::version;
use crate::{
    CommandResult, Context, Exit,
    args::system::InfoArgs,
    format::{ApiObjectKind, inspect},
};

/// Shows information about the daemon.
pub async fn run(cx: &Context, args: InfoArgs) -> CommandResult {
    let mut info: Value = cx.client.get("/info").read().await?;
    match args.format.as_deref().filter(|format| !format.is_empty()) {
        Some(format) => {
            info["ClientInfo"] = client(cx);
            cx.printer.text(inspect::render_one(format, (ApiObjectKind::Info, info))?)?;
        }
        None => {
            cx.printer.text(text(&info))?;
            for warning in list(&info["Warnings"]) {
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
    client["Plugins"] = Value::Array(Vec::new());
    client["Warnings"] = Value::Null;
    client
}

fn text(info: &Value) -> String {
    let mut out = format!("Client: Hoist\n Version: {}\n\nServer:\n", env!("CARGO_PKG_VERSION"));
    let mut line = |indent: usize, name: &str, value: String| {
        let colon = if name.is_empty() { "" } else { ": " };
        out.push_str(&format!("{:indent$}{name}{colon}{value}\n", ""));
    };
    let plain = |key: &str| show(&info[key]);
    line(1, "Containers", plain("Containers"));
    line(2, "Running", plain("ContainersRunning"));
    line(2, "Paused", plain("ContainersPaused"));
    line(2, "Stopped", plain("ContainersStopped"));
    line(1, "Images", plain("Images"));
    line(1, "Server Version", plain("ServerVersion"));
    line(1, "Storage Driver", plain("Driver"));
    for pair in info["DriverStatus"].as_array().into_iter().flatten() {
        line(2, &show(&pair[0]), show(&pair[1]));
    }
    line(1, "Logging Driver", plain("LoggingDriver"));
    line(1, "Cgroup Driver", plain("CgroupDriver"));
    line(1, "Cgroup Version", plain("CgroupVersion"));
    line(1, "Plugins", String::new());
    line(2, "Volume", list(&info["Plugins"]["Volume"]).join(" "));
    line(2, "Network", list(&info["Plugins"]["Network"]).join(" "));
    line(2, "Log", list(&info["Plugins"]["Log"]).join(" "));
    swarm(&info["Swarm"], &mut line);
    let runtimes: Vec<String> = info["Runtimes"].as_object().into_iter().flat_map(|map| map.keys().cloned()).collect();
    line(1, "Runtimes", runtimes.join(" "));
    line(1, "Default Runtime", plain("DefaultRuntime"));
    line(1, "Security Options", String::new());
    for option in list(&info["SecurityOptions"]) {
        let name = option.split(',').next().unwrap_or_default().trim_start_matches("name=").to_owned();
        let details: Vec<&str> = option.split(',').skip(1).collect();
        if details.is_empty() {
            line(2, "", name);
        } else {
            line(2, &name, details.join(" "));
        }
    }
    line(1, "Kernel Version", plain("KernelVersion"));
    line(1, "Operating System", plain("OperatingSystem"));
    line(1, "OSType", plain("OSType"));
    line(1, "Architecture", plain("Architecture"));
    line(1, "CPUs", plain("NCPU"));
    line(1, "Total Memory", unit::format_bytes_binary(info["MemTotal"].as_u64().unwrap_or(0)));
    line(1, "Name", plain("Name"));
    line(1, "ID", plain("ID"));
    line(1, "Data Root", plain("DockerRootDir"));
    for label in list(&info["Labels"]) {
        line(1, "Label", label);
    }
    let insecure = list(&info["RegistryConfig"]["InsecureRegistryCIDRs"]).join(" ");
    line(1, "Insecure Registries", insecure);
    out.lines().map(|line| format!("{}\n", line.trim_end())).collect()
}

/// Adds the lines about the cluster.
fn swarm(swarm: &Value, line: &mut impl FnMut(usize, &str, String)) {
    let state = show(&swarm["LocalNodeState"]);
    let is_active = state == "active";
    line(1, "Swarm", state);
    let error = show(&swarm["Error"]);
    if !error.is_empty() {
        line(2, "Error", error);
    }
    if !is_active {
        return;
    }
    line(2, "NodeID", show(&swarm["NodeID"]));
    line(2, "Is Manager", show(&swarm["ControlAvailable"]));
    if swarm["ControlAvailable"] == true {
        manager(swarm, line);
    }
    line(2, "Node Address", show(&swarm["NodeAddr"]));
    let managers = swarm["RemoteManagers"].as_array().into_iter().flatten();
    let mut addresses: Vec<String> = managers.map(|manager| show(&manager["Addr"])).collect();
    addresses.sort();
    if !addresses.is_empty() {
        line(2, "Manager Addresses", String::new());
        addresses.into_iter().for_each(|address| line(3, "", address));
    }
}

/// Adds the lines that only a manager can show.
fn manager(swarm: &Value, line: &mut impl FnMut(usize, &str, String)) {
    let number = |value: &Value| value.as_u64().unwrap_or_default();
    // Shows which manager has the newest state, in case the others are lost.
    let end = &swarm["Log"];
    line(2, "Log", format!("ends at term {}, index {}", number(&end["Term"]), number(&end["Index"])));
    let cluster = &swarm["Cluster"];
    // A new manager has no information yet.
    if cluster.is_null() {
        return;
    }
    let spec = &cluster["Spec"];
    line(2, "ClusterID", show(&cluster["ID"]));
    line(2, "Managers", number(&swarm["Managers"]).to_string());
    line(2, "Nodes", number(&swarm["Nodes"]).to_string());
    line(2, "Default Address Pool", list(&cluster["DefaultAddrPool"]).join("  "));
    line(2, "SubnetSize", show(&cluster["SubnetSize"]));
    line(2, "Data Path Port", show(&cluster["DataPathPort"]));
    line(2, "Orchestration", String::new());
    line(3, "Task History Retention Limit", show(&spec["Orchestration"]["TaskHistoryRetentionLimit"]));
    line(2, "Raft", String::new());
    line(3, "Snapshot Interval", show(&spec["Raft"]["SnapshotInterval"]));
    line(3, "Number of Old Snapshots to Retain", show(&spec["Raft"]["KeepOldSnapshots"]));
    line(3, "Heartbeat Tick", show(&spec["Raft"]["HeartbeatTick"]));
    line(3, "Election Tick", show(&spec["Raft"]["ElectionTick"]));
    line(2, "Dispatcher", String::new());
    let period = |nanoseconds: &Value| unit::format_age(Duration::from_nanos(number(nanoseconds)));
    line(3, "Heartbeat Period", period(&spec["Dispatcher"]["HeartbeatPeriod"]));
    line(2, "CA Configuration", String::new());
    line(3, "Expiry Duration", period(&spec["CAConfig"]["NodeCertExpiry"]));
    line(3, "Force Rotate", show(&spec["CAConfig"]["ForceRotate"]));
    line(2, "Autolock Managers", show(&spec["EncryptionConfig"]["AutoLockManagers"]));
    line(2, "Root Rotation In Progress", show(&cluster["RootRotationInProgress"]));
}

fn show(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        other => other.to_string(),
    }
}

fn list(value: &Value) -> Vec<String> {
    value.as_array().into_iter().flatten().map(show).collect()
}
