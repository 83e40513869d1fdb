//! `hoist device inspect`

use hoist_args::device::DeviceInspectArgs;
use hoist_cli_base::{CommandResult, Context, each::print_inspected, failure::Failure, format::ApiObjectKind};

use super::{list, split};

/// Shows details of devices.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: DeviceInspectArgs) -> CommandResult {
    let listed = list(cx).await?;
    let (mut found, mut failures) = (Vec::new(), Vec::new());
    for wanted in &args.devices {
        let (kind, name) = split(wanted)?;
        match listed.devices.iter().find(|device| device.kind == kind && device.names().contains(&name)) {
            Some(device) => found.push(serde_json::to_value(device)?),
            None => {
                failures.push(Failure::new(format!("no such device: {wanted}")).hint("list them with: hoist device ls"))
            }
        }
    }
    print_inspected(cx, args.format.as_deref(), ApiObjectKind::Other, found, &failures)
}
