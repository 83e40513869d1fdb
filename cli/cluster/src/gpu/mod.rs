//! Shows the GPUs of all nodes: their load, the containers that use them, and their problems.

mod ls;
mod top;

use hoist_args::gpu::{GpuCommand, GpuFilterArgs};
use hoist_cli_base::{CommandResult, Context, each::each, failure::Failure};
use hoist_docker::dto::device::DeviceListResponse;
use serde_json::{Value, json};

use super::device::{names, split, text};
use crate::node;

#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, command: GpuCommand) -> CommandResult {
    match command {
        GpuCommand::Ls(args) => ls::run(cx, args).await,
        GpuCommand::Top(args) => top::run(cx, args).await,
        GpuCommand::Drain(args) => {
            let body = json!({ "Reason": args.reason.unwrap_or_default() });
            change(cx, "aside", args.node.as_deref(), &args.devices, &body).await
        }
        GpuCommand::Return(args) => change(cx, "return", args.node.as_deref(), &args.devices, &json!({})).await,
    }
}

async fn change(cx: &Context, verb: &str, node: Option<&str>, devices: &[String], body: &Value) -> CommandResult {
    each(cx, devices, |device| async move {
        let (kind, name) = split(device)?;
        let mut body = body.clone();
        (body["Kind"], body["Name"]) = (kind.into(), name.into());
        let request = cx.client.post(format!("/hoist/v1/devices/{verb}")).query("node", node.unwrap_or_default());
        request.json(&body)?.done().await?;
        Ok(device.to_owned())
    })
    .await
}

/// Returns the devices of all nodes, or only those of this node if it is not a manager.
async fn list(cx: &Context, which: &GpuFilterArgs) -> Result<Vec<Value>, Failure> {
    // An unknown node is an error, not a node without GPUs.
    let node = match &which.node {
        Some(name) => Some(cx.client.get(node::path(name)).read::<Value>().await?["ID"].clone()),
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
    let is_gpu = |device: &Value| device["Capabilities"].as_array().into_iter().flatten().any(|one| one == "gpu");
    let wanted =
        |device: &Value| (which.all || is_gpu(device)) && node.as_ref().is_none_or(|node| device["NodeID"] == *node);
    Ok(listed.devices.into_iter().filter(wanted).collect())
}

/// Returns a device's full name, such as `nvidia.com/gpu=0`.
fn name(device: &Value) -> String {
    format!("{}={}", text(device, "Kind"), names(device).first().copied().unwrap_or_default())
}
