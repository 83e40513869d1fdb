//! `hoist gpu top`

use std::time::Duration;

use hoist_args::gpu::GpuTopArgs;
use hoist_cli_base::{
    CommandResult, Context, Exit,
    format::{ListLayout, ListRow},
};
use hoist_docker::dto::device::DeviceListEntry;
use hoist_proto::unit;

use super::{list, ls};

const GPU_LOAD_LIST: ListLayout<'_> = ListLayout {
    headings: ls::GPU_HEADINGS,
    columns: "{{.Node}}\t{{.Device}}\t{{.Utilisation}}\t{{.Memory}}\t{{.Power}}\t{{.Temperature}}\t{{.Clock}}\t{{.State}}\t{{.Holders}}",
    quiet: "{{.Device}}",
    may_drop: &["Clock", "Temperature", "Power"],
};

const GPU_PROCESS_LIST: ListLayout<'_> = ListLayout {
    headings: &[
        ("Node", "NODE"),
        ("Device", "DEVICE"),
        ("PID", "PID"),
        ("User", "USER"),
        ("Container", "CONTAINER"),
        ("Memory", "MEMORY"),
        ("Command", "COMMAND"),
    ],
    columns: "{{.Node}}\t{{.Device}}\t{{.PID}}\t{{.User}}\t{{.Container}}\t{{.Memory}}\t{{.Command}}",
    quiet: "{{.PID}}",
    may_drop: &["PID", "Command"],
};

/// The time between two updates of the table.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);

/// Shows the load of devices and the processes that use them, once or continuously.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: GpuTopArgs) -> CommandResult {
    let format = args.format.format.as_deref();
    let live =
        !args.no_stream && cx.printer.out_is_terminal() && format.is_none_or(|format| format.starts_with("table"));
    loop {
        let devices = list(cx, &args.which).await?;
        let width = cx.printer.width();
        let mut page = GPU_LOAD_LIST.render(format, false, width, devices.iter().map(ls::row).collect())?;
        let processes: Vec<ListRow> = devices.iter().flat_map(processes).collect();
        if format.is_none() && !processes.is_empty() {
            page.push('\n');
            page.push_str(&GPU_PROCESS_LIST.render(None, false, width, processes)?);
        }
        if live {
            cx.printer.page(&page)?
        } else {
            cx.printer.text(page)?
        }
        if args.no_stream {
            return Ok(Exit::OK);
        }
        tokio::time::sleep(REFRESH_INTERVAL).await;
    }
}

fn processes(device: &DeviceListEntry) -> impl Iterator<Item = ListRow> {
    device.processes.iter().map(|one| {
        ListRow::new()
            .set("Node", device.node.as_str())
            .set("Device", device.qualified_name())
            .set("PID", one.pid.to_string())
            .set("User", one.user.as_str())
            .set("Container", one.container.as_str())
            .set("Memory", one.memory.map(unit::format_bytes_binary).unwrap_or_default())
            .set("Command", one.command.as_str())
    })
}
