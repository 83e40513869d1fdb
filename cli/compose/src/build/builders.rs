//! The commands of `hoist buildx` that manage builders.
//!
//! Scripts create a builder because Docker's default one cannot build for several platforms or export caches. The
//! daemon's can, so a created builder is only another name for it.

mod create;
mod store;

use hoist_args::{
    build::{BuilderChoice, BuildxInspectArgs, BuildxLsArgs, BuildxUseArgs},
    builders::{BuildxRmArgs, BuildxStopArgs},
};
use hoist_build_base::CacheEntry;
use hoist_cli_base::{
    CommandResult, Context, Exit,
    failure::Failure,
    format::{ListLayout, ListRow},
};
use hoist_cli_engine::prompt::confirm;
use hoist_proto::unit;

pub use create::create;
use store::{BuilderStatus, BuilderStore, NamedBuilder};

/// The name of the builder that always exists.
const DEFAULT_BUILDER: &str = "default";

/// The name by which tools recognise a builder that is part of the daemon, and whose images are stored there.
const DEFAULT_DRIVER: &str = "docker";

/// The driver that scripts look for before they build for several platforms.
const CREATED_DRIVER: &str = "docker-container";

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

/// Checks that the chosen builder exists, and marks it as running.
///
/// # Errors
/// Returns an error for an unknown name.
pub fn activate(cx: &Context, choice: &BuilderChoice) -> Result<(), Failure> {
    set_status(cx, choice.name.as_deref(), BuilderStatus::Running)
}

fn set_status(cx: &Context, name: Option<&str>, status: BuilderStatus) -> Result<(), Failure> {
    match find(cx, name)? {
        Some(builder) if builder.status != status => store_of(cx).put(&NamedBuilder { status, ..builder }),
        _ => Ok(()),
    }
}

fn store_of(cx: &Context) -> BuilderStore {
    BuilderStore::in_config_dir(&cx.config_dir)
}

/// Returns the builder with this name, or else the current one. `None` is the default builder, which also has the name
/// of the current context.
fn find(cx: &Context, name: Option<&str>) -> Result<Option<NamedBuilder>, Failure> {
    let store = store_of(cx);
    match name {
        None | Some("") => store.get(&store.current_name()),
        Some(DEFAULT_BUILDER) => Ok(None),
        Some(name) => match store.get(name)? {
            None if name != cx.name => Err(Failure::new(format!("there is no builder {name:?}"))
                .hint(format!("create it with: hoist buildx create --name {name}"))),
            found => Ok(found),
        },
    }
}

fn default_builder() -> NamedBuilder {
    NamedBuilder {
        name: DEFAULT_BUILDER.to_owned(),
        node: DEFAULT_BUILDER.to_owned(),
        platforms: Vec::new(),
        status: BuilderStatus::Running,
    }
}

fn driver_of(builder: &NamedBuilder) -> &'static str {
    if builder.name == DEFAULT_BUILDER { DEFAULT_DRIVER } else { CREATED_DRIVER }
}

fn platforms_of(cx: &Context, builder: &NamedBuilder) -> Vec<String> {
    let mut platforms = builder.platforms.clone();
    let native = cx.client.platform().to_string();
    if !platforms.contains(&native) {
        platforms.push(native);
    }
    platforms
}

/// Asks for the daemon's platform, for a command that also works without the daemon.
pub(super) async fn learn_platform_or_warn(cx: &Context) {
    if let Err(error) = cx.client.learn_platform().await {
        cx.printer.warn(format!("assuming that the daemon's platform is {}: {error}", cx.client.platform()));
    }
}

/// Lists the builders.
#[hoist_toolbox::boxed(local)]
pub async fn ls(cx: &Context, args: BuildxLsArgs) -> CommandResult {
    learn_platform_or_warn(cx).await;

    // A script may set BUILDX_BUILDER first, and then look here whether it has to create that builder.
    let current = find(cx, args.builder.name.as_deref()).ok().flatten().unwrap_or_else(default_builder);
    let mut builders = store_of(cx).list()?;
    builders.push(default_builder());

    let rows = builders.iter().map(|builder| row(cx, builder, builder.name == current.name)).collect();
    BUILDER_LIST.print(cx.printer, args.format.format.as_deref(), false, true, rows)?;
    Ok(Exit::OK)
}

fn row(cx: &Context, builder: &NamedBuilder, is_current: bool) -> ListRow {
    let version = concat!("v", env!("CARGO_PKG_VERSION"));
    let platforms = platforms_of(cx, builder);
    let node = ListRow::new()
        .set("Name", builder.node.clone())
        .set("Endpoint", DEFAULT_BUILDER)
        .set("Status", builder.status.as_str())
        .set("Version", version)
        .set("Platforms", serde_json::json!(platforms));

    ListRow::new()
        .set("Name", builder.name.clone())
        .set("Current", is_current)
        .set("Driver", driver_of(builder))
        .set("DriverEndpoint", driver_of(builder))
        .set("Dynamic", false)
        .list("Nodes", vec![node])
        .set("Status", builder.status.as_str())
        .set("Buildkit", version)
        .set("Platforms", platforms.join(", "))
}

/// Shows details of a builder.
#[hoist_toolbox::boxed(local)]
pub async fn inspect(cx: &Context, args: BuildxInspectArgs) -> CommandResult {
    let name = args.name.or(args.builder.name);
    if args.bootstrap {
        set_status(cx, name.as_deref(), BuilderStatus::Running)?;
    }
    let builder = find(cx, name.as_deref())?.unwrap_or_else(default_builder);

    cx.client.learn_platform().await?;
    let entries: Vec<CacheEntry> = cx.client.get("/hoist/v1/build/cache").read().await?;
    let size: u64 = entries.iter().map(|entry| entry.size).sum();

    let lines = [
        format!("Name:      {}", builder.name),
        format!("Driver:    {}", driver_of(&builder)),
        "\nNodes:".to_owned(),
        format!("Name:      {}", builder.node),
        format!("Endpoint:  {DEFAULT_BUILDER}"),
        format!("Status:    {}", builder.status.as_str()),
        format!("Version:   {}", env!("CARGO_PKG_VERSION")),
        format!("Platforms: {}", platforms_of(cx, &builder).join(", ")),
        format!("Cache:     {} in {} entries", unit::format_bytes(size), entries.len()),
    ];
    cx.printer.text(lines.join("\n") + "\n")?;
    Ok(Exit::OK)
}

/// Selects the current builder.
pub fn use_builder(cx: &Context, args: &BuildxUseArgs) -> CommandResult {
    let name = find(cx, Some(&args.name))?.map(|builder| builder.name);
    store_of(cx).set_current(&name.unwrap_or_default())?;
    Ok(Exit::OK)
}

/// Marks a builder as inactive. The default one keeps running, as with Docker.
pub fn stop(cx: &Context, args: BuildxStopArgs) -> CommandResult {
    set_status(cx, args.name.or(args.builder.name).as_deref(), BuilderStatus::Inactive)?;
    Ok(Exit::OK)
}

/// Removes builders. A failure does not stop the removal of the others.
pub fn rm(cx: &Context, args: BuildxRmArgs) -> CommandResult {
    let mut names = args.names;
    if args.all_inactive {
        if !args.force && !confirm(cx, "This will remove all builders that are not running.")? {
            return Ok(Exit::OK);
        }
        let inactive = store_of(cx).list()?.into_iter().filter(|builder| builder.status == BuilderStatus::Inactive);
        names.extend(inactive.map(|builder| builder.name));
    } else if names.is_empty() {
        names.push(args.builder.name.unwrap_or_default());
    }

    let mut exit = Exit::OK;
    for name in names {
        if let Err(failure) = remove(cx, &name) {
            cx.printer.failure(&Failure::new(failure.message));
            exit = Exit::FAILED;
        }
    }
    Ok(exit)
}

fn remove(cx: &Context, name: &str) -> Result<(), Failure> {
    let Some(builder) = find(cx, Some(name))? else {
        return Err(Failure::new("cannot remove the default builder: it is part of the daemon"));
    };

    store_of(cx).remove(&builder.name)?;
    cx.printer.say(format!("{} removed", builder.name));
    Ok(())
}

/// Prints the version, in the format that scripts expect from buildx.
pub fn version(cx: &Context) -> CommandResult {
    cx.printer.line(format!("hoist/buildx v{}", hoist_docker::BUILDX_VERSION))?;
    Ok(Exit::OK)
}

/// Refuses `buildx history`.
pub fn reject_history() -> CommandResult {
    Err(Failure::new("buildx history is not supported: finished builds are not recorded")
        .hint("use --metadata-file or --progress=rawjson when building"))
}
