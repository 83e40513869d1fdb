//! Commands for devices.

pub mod aside;
pub mod cdi;
pub mod inspect;
pub mod ls;

use hoist_cli_base::{Context, failure::Failure};
use hoist_docker::dto::device::DeviceListResponse;
use serde_json::Value;

#[hoist_toolbox::boxed(local)]
pub async fn list(cx: &Context) -> Result<DeviceListResponse, Failure> {
    Ok(cx.client.get("/hoist/v1/devices").answer().await?)
}

/// Returns the text of a field.
pub fn text<'a>(device: &'a Value, field: &str) -> &'a str {
    device[field].as_str().unwrap_or_default()
}

/// Returns all names of a device, the shortest first.
pub fn names(device: &Value) -> Vec<&str> {
    let aliases = device["Aliases"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let mut names: Vec<&str> = std::iter::once(text(device, "Name")).chain(aliases).collect();
    names.sort_by_key(|name| name.len());
    names
}

/// Splits `KIND=NAME`, as typed by the user.
pub fn split(text: &str) -> Result<(&str, &str), Failure> {
    text.split_once('=')
        .filter(|(kind, name)| !kind.is_empty() && !name.is_empty())
        .ok_or_else(|| Failure::usage(format!("invalid device {text:?}: expected KIND=NAME, such as nvidia.com/gpu=0")))
}
