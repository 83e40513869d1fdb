//! `hoist gpu ls`

use hoist_args::gpu::GpuLsArgs;
use hoist_cli_base::{
    CommandResult, Context, Exit,
    format::{ListLayout, ListRow},
};
use hoist_docker::dto::device::{DeviceHolderEntry, DeviceListEntry, DeviceProcessEntry};
use hoist_proto::unit;

use super::list;

/// A device's fields in templates, with the headings of their columns.
pub(super) const GPU_HEADINGS: &[(&str, &str)] = &[
    ("Node", "NODE"),
    ("Device", "DEVICE"),
    ("ID", "ID"),
    ("Kind", "KIND"),
    ("Model", "MODEL"),
    ("State", "STATE"),
    ("Utilisation", "USED"),
    ("Memory", "MEMORY"),
    ("Power", "POWER"),
    ("Temperature", "TEMP"),
    ("Clock", "CLOCK"),
    ("Holders", "HELD BY"),
    ("Processes", "PROCESSES"),
];

const GPU_LIST: ListLayout<'_> = ListLayout {
    headings: GPU_HEADINGS,
    columns: "{{.Node}}\t{{.Device}}\t{{.Model}}\t{{.Utilisation}}\t{{.Memory}}\t{{.State}}\t{{.Holders}}",
    quiet: "{{.Device}}",
    may_drop: &["Model", "Memory"],
};

/// Lists GPUs.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: GpuLsArgs) -> CommandResult {
    let rows = list(cx, &args.which).await?.iter().map(row).collect();
    GPU_LIST.print(cx.printer, args.format.format.as_deref(), args.quiet, false, rows)?;
    Ok(Exit::OK)
}

/// Returns a device's fields for templates.
pub(super) fn row(device: &DeviceListEntry) -> ListRow {
    let holders: Vec<String> = device.holders.iter().map(|one| holder(device, one)).collect();
    let state = match &device.set_aside {
        Some(reason) if device.faulty => format!("faulty: {reason}"),
        Some(reason) => format!("set aside: {reason}"),
        None if device.open => "open".to_owned(),
        None if holders.is_empty() && device.blocked => "blocked".to_owned(),
        None if holders.is_empty() => "free".to_owned(),
        None => "held".to_owned(),
    };
    let figures = device.figures.clone().unwrap_or_default();
    let memory = match (figures.memory_used, figures.memory_total.or(device.memory)) {
        (Some(used), Some(total)) => {
            format!("{} / {}", unit::format_bytes_binary(used), unit::format_bytes_binary(total))
        }
        (None, Some(bytes)) | (Some(bytes), None) => unit::format_bytes_binary(bytes),
        (None, None) => String::new(),
    };
    let processes: Vec<String> = device.processes.iter().map(process).collect();
    let watts = |milliwatts: u64| format!("{:.0}W", milliwatts as f64 / 1000.0);
    ListRow::new()
        .set("Node", device.node.as_str())
        .set("Device", device.qualified_name())
        .set("ID", device.name.as_str())
        .set("Kind", device.kind.as_str())
        .set("Model", device.model.as_str())
        .set("State", state)
        .set("Utilisation", figures.utilisation.map(|percent| format!("{percent}%")).unwrap_or_default())
        .set("Memory", memory)
        .set("Power", figures.power_milliwatts.map(watts).unwrap_or_default())
        .set("Temperature", figures.temperature.map(|degrees| format!("{degrees}C")).unwrap_or_default())
        .set("Clock", figures.clock.map(|megahertz| format!("{megahertz}MHz")).unwrap_or_default())
        .set("Holders", holders.join(", "))
        .set("Processes", processes.join(", "))
}

/// Describes a user of a device: `job 12 of ann`, `job 12 of ann (1/2)`, or a container's name.
fn holder(device: &DeviceListEntry, one: &DeviceHolderEntry) -> String {
    let mut words = match &one.job {
        Some(job) => format!("job {job}"),
        None => one.name.clone(),
    };
    if let Some(user) = &one.user {
        words.push_str(&format!(" of {user}"));
    }
    if let Some(parts) = one.parts {
        words.push_str(&format!(" ({parts}/{})", device.shares));
    }
    words
}

/// Describes a process, such as `python(4711) 3GiB`.
fn process(one: &DeviceProcessEntry) -> String {
    let memory = one.memory.map(|bytes| format!(" {}", unit::format_bytes_binary(bytes)));
    format!("{}({}){}", one.command, one.pid, memory.unwrap_or_default())
}
