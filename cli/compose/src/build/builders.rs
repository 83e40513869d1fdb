//! `hoist buildx ls|inspect|use|version`, and the commands that are refused because the daemon is the only builder.

use hoist_args::build::{BuilderArgs, BuilderChoice, BuildersArgs, UseArgs};
use hoist_build::{CacheEntry, Platform};
use hoist_cli_base::{
    Context, Exit, Outcome,
    failure::Failure,
    format::{List, Row},
};
use hoist_proto::unit;

/// The name of the only builder.
const NAME: &str = "default";

const LIST: List<'_> = List {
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
    may_cut: &[],
};

/// Checks that `--builder` names the daemon's builder.
///
/// # Errors
/// Returns an error for any other name.
pub fn check(choice: &BuilderChoice) -> Result<(), Failure> {
    choice.name.as_deref().map_or(Ok(()), known)
}

fn known(name: &str) -> Result<(), Failure> {
    if name.is_empty() || name == NAME {
        return Ok(());
    }
    Err(Failure::new(format!("there is no builder {name:?}: the daemon's builder {NAME:?} is the only one"))
        .hint("to build on another machine, use --host or a context"))
}

/// Lists the daemon's builder.
pub fn ls(cx: &Context, args: BuildersArgs) -> Outcome {
    let row = Row::new()
        .set("Name", NAME)
        .set("Current", true)
        .set("DriverEndpoint", "hoist")
        .set("Status", "running")
        .set("Buildkit", concat!("v", env!("CARGO_PKG_VERSION")))
        .set("Platforms", Platform::host().to_string());
    LIST.print(cx.printer, args.format.format.as_deref(), false, true, vec![row])?;
    Ok(Exit::OK)
}

/// Shows details of the builder.
#[hoist_toolbox::boxed(local)]
pub async fn inspect(cx: &Context, args: BuilderArgs) -> Outcome {
    check(&args.builder)?;
    args.name.as_deref().map_or(Ok(()), known)?;
    let entries: Vec<CacheEntry> = cx.client.get("/hoist/v1/build/cache").read().await?;
    let size: u64 = entries.iter().map(|entry| entry.size).sum();
    cx.printer.text(format!(
        "Name:      {NAME}\nDriver:    hoist\nStatus:    running\nVersion:   {}\nPlatforms: {}\nCache:     {} in {} entries\n",
        env!("CARGO_PKG_VERSION"),
        Platform::host(),
        unit::format_bytes(size),
        entries.len()
    ))?;
    Ok(Exit::OK)
}

/// Accepts the only builder, which is always in use.
pub fn choose(args: &UseArgs) -> Outcome {
    known(&args.name)?;
    Ok(Exit::OK)
}

/// Prints the version, in the format that scripts expect from buildx.
pub fn version(cx: &Context) -> Outcome {
    cx.printer.line(format!("hoist/buildx v{}", env!("CARGO_PKG_VERSION")))?;
    Ok(Exit::OK)
}

/// Refuses a command that needs several builders or a build history.
pub fn refused(verb: &str) -> Outcome {
    let why = match verb {
        "history" => "finished builds are not recorded; use --metadata-file or --progress=rawjson when building",
        _ => "the daemon is the only builder",
    };
    Err(Failure::new(format!("buildx {verb} is not supported: {why}")))
}
