//! Shows the GPUs of all nodes: their load, the containers that use them, and their problems.

mod check;
mod ls;
pub mod probe;
mod top;

use hoist_args::gpu::{GpuCommand, GpuFilterArgs};
use hoist_cli_base::{CommandResult, Context, failure::Failure};
use hoist_docker::dto::device::{DeviceListEntry, DeviceListResponse};

use super::device::aside::change;
use crate::node;

#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, command: GpuCommand) -> CommandResult {
    match command {
        GpuCommand::Ls(args) => ls::run(cx, args).await,
        GpuCommand::Check(args) => check::run(cx, args).await,
        GpuCommand::Top(args) => top::run(cx, args).await,
        GpuCommand::Drain(args) => {
            change(cx, "aside", args.node.as_deref(), &args.devices, &args.reason.unwrap_or_default()).await
        }
        GpuCommand::Return(args) => change(cx, "return", args.node.as_deref(), &args.devices, "").await,
    }
}

/// Returns the devices of all nodes, or only those of this node if it is not a manager.
async fn list(cx: &Context, which: &GpuFilterArgs) -> Result<Vec<DeviceListEntry>, Failure> {
    // An unknown node is an error, not a node without GPUs.
    let node = match &which.node {
        Some(name) => Some(node::get(cx, name).await?.id),
        None => None,
    };
    let asked = cx.client.get("/hoist/v1/devices").query("nodes", "all").answer::<DeviceListResponse>().await;
    let listed = match asked {
        Ok(listed) => listed,
        Err(error) => {
            let listed: DeviceListResponse = cx.client.get("/hoist/v1/devices").answer().await?;
            cx.printer.warn(format!("showing only this node: {error}"));
            listed
        }
    };
    for warning in &listed.warnings {
        cx.printer.warn(warning);
    }
    let wanted =
        |device: &DeviceListEntry| (which.all || device.is_gpu()) && (node.is_none() || device.node_id == node);
    Ok(listed.devices.into_iter().filter(wanted).collect())
}
