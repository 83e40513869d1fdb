//! `hoist device cdi …`

use hoist_args::device::{CdiGenerateArgs, CdiListArgs, CdiSpecFormat};
use hoist_cli_base::{CommandResult, Context, Exit, failure::Failure};
use hoist_toolbox::AtomicWrite;
use hoist_toolbox::json;
use serde_json::Value;

use super::list;

/// Generates a CDI specification for the machine's devices, for use with any engine.
#[hoist_toolbox::boxed(local)]
pub async fn generate(cx: &Context, args: CdiGenerateArgs) -> CommandResult {
    let spec: Value = cx.client.get("/hoist/v1/devices/specification").query("kind", &args.kind).read().await?;
    let by_ending = args.output.as_ref().and_then(|path| path.extension()).and_then(|ending| match ending.to_str() {
        Some("json") => Some(CdiSpecFormat::Json),
        Some("yaml") => Some(CdiSpecFormat::Yaml),
        _ => None,
    });
    if let (Some(path), None) = (&args.output, by_ending) {
        return Err(Failure::usage(format!(
            "{}: the file name of a CDI specification must end in .json or .yaml",
            path.display()
        )));
    }
    let text = match args.format.or(by_ending).unwrap_or(CdiSpecFormat::Yaml) {
        CdiSpecFormat::Json => json::to_string_pretty(&spec)? + "\n",
        CdiSpecFormat::Yaml => serde_yaml::to_string(&spec).map_err(|error| Failure::from_error(&error))?,
    };
    let Some(path) = args.output else {
        cx.printer.text(text)?;
        return Ok(Exit::OK);
    };
    // Replace the file atomically, because an engine may be reading it.
    AtomicWrite::PUBLIC.durable(false).write(&path, text.as_bytes())?;
    cx.printer.line(path.to_string_lossy())?;
    Ok(Exit::OK)
}

/// Lists fully qualified device names, then errors in the files.
#[hoist_toolbox::boxed(local)]
pub async fn ls(cx: &Context, _: CdiListArgs) -> CommandResult {
    let listed = list(cx).await?;
    for device in listed.devices.iter().filter(|device| device.kind.contains('/')) {
        for name in device.names() {
            cx.printer.line(format!("{}={name}", device.kind))?;
        }
    }
    for warning in &listed.warnings {
        cx.printer.warn(warning);
    }
    Ok(Exit::OK)
}
