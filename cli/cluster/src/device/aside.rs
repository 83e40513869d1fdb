//! `hoist device set-aside`, `hoist device return`

use hoist_args::device::{DeviceReturnArgs, SetAsideArgs};
use hoist_cli_base::{CommandResult, Context, each::each};
use serde_json::json;

use super::split;

/// Takes devices out of service.
#[hoist_toolbox::boxed(local)]
pub async fn set_aside(cx: &Context, args: SetAsideArgs) -> CommandResult {
    let reason = &args.reason;
    each(cx, &args.devices, |device| async move {
        let (kind, name) = split(device)?;
        let body = json!({ "Kind": kind, "Name": name, "Reason": reason });
        cx.client.post("/hoist/v1/devices/aside").json(&body)?.done().await?;
        Ok(device.to_owned())
    })
    .await
}

/// Makes devices available again.
#[hoist_toolbox::boxed(local)]
pub async fn return_to_service(cx: &Context, args: DeviceReturnArgs) -> CommandResult {
    each(cx, &args.devices, |device| async move {
        let (kind, name) = split(device)?;
        cx.client.post("/hoist/v1/devices/return").json(&json!({ "Kind": kind, "Name": name }))?.done().await?;
        Ok(device.to_owned())
    })
    .await
}
