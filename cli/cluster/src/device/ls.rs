//! `hoist device ls`

use hoist_args::device::DeviceLsArgs;
use hoist_cli_base::{
    CommandResult, Context, Exit,
    format::{ListLayout, ListRow},
};
use hoist_docker::dto::device::{DeviceHolderEntry, DeviceListEntry};
use hoist_proto::unit;

use super::list;

const DEVICE_LIST: ListLayout<'_> = ListLayout {
    headings: &[
        ("Device", "DEVICE"),
        ("Model", "MODEL"),
        ("Memory", "MEMORY"),
        ("Holders", "HELD BY"),
        ("State", "STATE"),
        ("Source", "SOURCE"),
        ("ID", "ID"),
    ],
    columns: "{{.Device}}\t{{.Model}}\t{{.Memory}}\t{{.State}}\t{{.Holders}}",
    quiet: "{{.Device}}",
    may_drop: &["Model", "Memory"],
};

/// Lists devices.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: DeviceLsArgs) -> CommandResult {
    let listed = list(cx).await?;
    for warning in &listed.warnings {
        cx.printer.warn(warning);
    }
    let rows = listed.devices.iter().map(row).collect();
    DEVICE_LIST.print(cx.printer, args.format.format.as_deref(), args.quiet, false, rows)?;
    Ok(Exit::OK)
}

fn row(device: &DeviceListEntry) -> ListRow {
    let holders: Vec<String> = device.holders.iter().map(|holder| holder_of(device, holder)).collect();
    let state = match &device.set_aside {
        Some(reason) => format!("set aside: {reason}"),
        None if device.open => "open".to_owned(),
        None if holders.is_empty() => "free".to_owned(),
        None => "held".to_owned(),
    };
    ListRow::new()
        .set("Device", device.qualified_name())
        .set("ID", device.name.as_str())
        .set("Kind", device.kind.as_str())
        .set("Model", device.model.as_str())
        .set("Memory", device.memory.map(unit::format_bytes_binary).unwrap_or_default())
        .set("Source", serde_json::to_value(device.source).unwrap_or_default())
        .set("State", state)
        .set("Holders", holders.join(", "))
}

fn holder_of(device: &DeviceListEntry, holder: &DeviceHolderEntry) -> String {
    match holder.parts {
        Some(parts) => format!("{} ({parts}/{})", holder.name, device.shares),
        None => holder.name.clone(),
    }
}
