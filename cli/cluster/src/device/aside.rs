//! `hoist device set-aside`, `hoist device return`

use hoist_args::device::{DeviceReturnArgs, SetAsideArgs};
use hoist_cli_base::{CommandResult, Context, each::each};
use hoist_docker::dto::device::DeviceSelectionBody;

use super::split;

/// Takes devices out of service.
#[hoist_toolbox::boxed(local)]
pub async fn set_aside(cx: &Context, args: SetAsideArgs) -> CommandResult {
    change(cx, "aside", None, &args.devices, &args.reason).await
}

/// Makes devices available again.
#[hoist_toolbox::boxed(local)]
pub async fn return_to_service(cx: &Context, args: DeviceReturnArgs) -> CommandResult {
    change(cx, "return", None, &args.devices, "").await
}

/// Sends one request for each device, which is on `node` or else on the daemon's own machine.
pub(crate) async fn change(
    cx: &Context,
    verb: &str,
    node: Option<&str>,
    devices: &[String],
    reason: &str,
) -> CommandResult {
    each(cx, devices, |device| async move {
        let (kind, name) = split(device)?;
        let body = DeviceSelectionBody { kind: kind.into(), name: name.into(), reason: reason.into() };
        cx.client.post(format!("/hoist/v1/devices/{verb}")).query_opt("node", node).json(&body)?.done().await?;
        Ok(device.to_owned())
    })
    .await
}
