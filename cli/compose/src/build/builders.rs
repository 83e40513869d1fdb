//! `hoist buildx ls|inspect|use|version`, and the commands that are refused because the daemon is the only builder.

use hoist_args::build::{BuilderChoice, BuildxInspectArgs, BuildxLsArgs, BuildxUseArgs};
use hoist_build::{CacheEntry, Platform};
use hoist_cli_base::{
    CommandResult, Context, Exit,
    failure::Failure,
    format::{ListLayout, ListRow},
};
use hoist_proto::unit;

/// The name of the only builder.
const DEFAULT_BUILDER: &str = "default";

/// The name by which tools recognise a builder that is part of the daemon, and whose images are stored there.
const BUILDER_DRIVER: &str = "docker";

const BUILDER_LIST: ListLayout<'_> = ListLayout {
    headings: &[
        ("Name", "NAME/NODE"),
        ("Current", ""),
        ("DriverEndpoint", "DRIVER/ENDPOINT"),
        ("Status", "STATUS"),
        ("Buildkit", "BUILDKIT"),
        ("Platforms", "PLATFORMS"),
    ],
    columns: "{{.Name}}{{if .Current}}*{{end}}\t{{.DriverEndpoint}}\t{{.Status}}\t{{.Buildkit}}\t{{.Platforms}}",
    quiet: "{{.Name}}",
    may_drop: &[],
};

/// Checks that `--builder` names the daemon's builder.
///
/// # Errors
/// Returns an error for any other name.
pub fn check(choice: &BuilderChoice) -> Result<(), Failure> {
    choice.name.as_deref().map_or(Ok(()), known)
}

fn known(name: &str) -> Result<(), Failure> {
    if name.is_empty() || name == DEFAULT_BUILDER {
        return Ok(());
    }
    Err(Failure::new(format!("there is no builder {name:?}: the daemon's builder {DEFAULT_BUILDER:?} is the only one"))
        .hint("to build on another machine, use --host or a context"))
}

/// Lists the daemon's builder.
pub fn ls(cx: &Context, args: BuildxLsArgs) -> CommandResult {
    let version = concat!("v", env!("CARGO_PKG_VERSION"));
    let node = ListRow::new()
        .set("Name", DEFAULT_BUILDER)
        .set("Endpoint", DEFAULT_BUILDER)
        .set("Status", "running")
        .set("Version", version)
        .set("Platforms", serde_json::json!([Platform::host().to_string()]));
    let row = ListRow::new()
        .set("Name", DEFAULT_BUILDER)
        .set("Current", true)
        .set("Driver", BUILDER_DRIVER)
        .set("DriverEndpoint", BUILDER_DRIVER)
        .set("Dynamic", false)
        .list("Nodes", vec![node])
        .set("Status", "running")
        .set("Buildkit", version)
        .set("Platforms", Platform::host().to_string());
    BUILDER_LIST.print(cx.printer, args.format.format.as_deref(), false, true, vec![row])?;
    Ok(Exit::OK)
}

/// Shows details of the builder.
#[hoist_toolbox::boxed(local)]
pub async fn inspect(cx: &Context, args: BuildxInspectArgs) -> CommandResult {
    check(&args.builder)?;
    args.name.as_deref().map_or(Ok(()), known)?;
    let entries: Vec<CacheEntry> = cx.client.get("/hoist/v1/build/cache").read().await?;
    let size: u64 = entries.iter().map(|entry| entry.size).sum();
    cx.printer.text(format!(
        "Name:      {DEFAULT_BUILDER}\nDriver:    {BUILDER_DRIVER}\n\nNodes:\n\
         Name:      {DEFAULT_BUILDER}\nEndpoint:  {DEFAULT_BUILDER}\nStatus:    running\nVersion:   {}\nPlatforms: {}\nCache:     {} in {} entries\n",
        env!("CARGO_PKG_VERSION"),
        Platform::host(),
        unit::format_bytes(size),
        entries.len()
    ))?;
    Ok(Exit::OK)
}

/// Accepts the only builder, which is always in use.
pub fn use_builder(args: &BuildxUseArgs) -> CommandResult {
    known(&args.name)?;
    Ok(Exit::OK)
}

/// Prints the version, in the format that scripts expect from buildx.
pub fn version(cx: &Context) -> CommandResult {
    cx.printer.line(format!("hoist/buildx v{}", hoist_docker::BUILDX_VERSION))?;
    Ok(Exit::OK)
}

/// Refuses a command that needs several builders or a build history.
pub fn reject_unsupported(verb: &str) -> CommandResult {
    let why = match verb {
        "history" => "finished builds are not recorded; use --metadata-file or --progress=rawjson when building",
        _ => "the daemon is the only builder",
    };
    Err(Failure::new(format!("buildx {verb} is not supported: {why}")))
}
