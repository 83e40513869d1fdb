//! Commands for devices.

pub mod aside;
pub mod cdi;
pub mod inspect;
pub mod ls;

use hoist_cli_base::{Context, failure::Failure};
use hoist_docker::dto::device::DeviceListResponse;

#[hoist_toolbox::boxed(local)]
pub async fn list(cx: &Context) -> Result<DeviceListResponse, Failure> {
    Ok(cx.client.get("/hoist/v1/devices").answer().await?)
}

/// Splits `KIND=NAME`, as typed by the user.
pub fn split(text: &str) -> Result<(&str, &str), Failure> {
    text.split_once('=')
        .filter(|(kind, name)| !kind.is_empty() && !name.is_empty())
        .ok_or_else(|| Failure::usage(format!("invalid device {text:?}: expected KIND=NAME, such as nvidia.com/gpu=0")))
}
