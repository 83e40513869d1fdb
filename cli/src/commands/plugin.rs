//! Commands for plugins. The daemon does not support them: there are none to list, and all other commands fail.

use hoist_docker::dto::plugin::Plugin;
use serde_json::{Value, json};

use crate::{
    CommandResult, Context, Exit,
    args::plugin::{InspectArgs, LsArgs, PluginCommand, PluginRmArgs},
    client::{filters, path_segment},
    commands::each,
    failure::Failure,
    format::{ApiObjectKind, ListLayout, ListRow},
};

const PLUGIN_TABLE: ListLayout<'_> = ListLayout {
    headings: &[("ID", "ID"), ("Name", "NAME"), ("Description", "DESCRIPTION"), ("Enabled", "ENABLED")],
    columns: "{{.ID}}\t{{.Name}}\t{{.Description}}\t{{.Enabled}}",
    quiet: "{{.ID}}",
    may_drop: &["Description"],
};

/// Runs a subcommand.
pub async fn run(cx: &Context, command: PluginCommand) -> CommandResult {
    use PluginCommand as C;
    let path = |name: &str, verb: &str| format!("/plugins/{}/{verb}", path_segment(name));
    match command {
        C::Create(_) => refused("create"),
        C::Install(_) => refused("install"),
        C::Ls(args) => ls(cx, args).await,
        C::Inspect(args) => inspect(cx, args).await,
        C::Rm(args) => rm(cx, args).await,
        C::Disable(args) => done(cx, &args.plugin, path(&args.plugin, "disable"), json!(null)).await,
        C::Enable(args) => done(cx, &args.plugin, path(&args.plugin, "enable"), json!(null)).await,
        C::Push(args) => done(cx, &args.plugin, path(&args.plugin, "push"), json!(null)).await,
        C::Set(args) => done(cx, &args.plugin, path(&args.plugin, "set"), json!(args.values)).await,
        C::Upgrade(args) => done(cx, &args.plugin, path(&args.plugin, "upgrade"), json!([])).await,
    }
}

fn refused(verb: &str) -> CommandResult {
    Err(Failure::new(format!(
        "plugin {verb} is not supported: all drivers for networks, volumes and logs are built in"
    )))
}

async fn ls(cx: &Context, args: LsArgs) -> CommandResult {
    let found: Vec<Plugin> = cx.client.get("/plugins").query_opt("filters", filters(&args.filters)?).answer().await?;
    let rows = found
        .into_iter()
        .map(|plugin| {
            let id = if args.no_trunc { plugin.id } else { plugin.id.chars().take(12).collect() };
            ListRow::new()
                .set("ID", id)
                .set("Name", plugin.name)
                .set("Description", plugin.config.description)
                .set("Enabled", plugin.enabled)
                .set("PluginReference", plugin.plugin_reference)
        })
        .collect();
    PLUGIN_TABLE.print(cx.printer, args.format.format.as_deref(), args.quiet, args.no_trunc, rows)?;
    Ok(Exit::OK)
}

async fn inspect(cx: &Context, args: InspectArgs) -> CommandResult {
    let ask = async |name: &str| -> Result<Value, Failure> {
        Ok(cx.client.get(format!("/plugins/{}/json", path_segment(name))).read().await?)
    };
    let (found, failures) = each::gather(cx, &args.plugins, ask).await;
    each::print_inspected(cx, args.format.as_deref(), ApiObjectKind::Plugin, found, &failures)
}

async fn rm(cx: &Context, args: PluginRmArgs) -> CommandResult {
    let remove = async |name: &str| {
        let request = cx.client.delete(format!("/plugins/{}", path_segment(name)));
        request.flag("force", args.force).done().await?;
        Ok(name.to_owned())
    };
    let mut exit = Exit::OK;
    for name in &args.plugins {
        match remove(name).await {
            Ok(name) => cx.printer.line(name)?,
            Err(failure) => {
                cx.printer.failure(&failure);
                exit = Exit::FAILED;
            }
        }
    }
    Ok(exit)
}

async fn done(cx: &Context, name: &str, path: String, body: Value) -> CommandResult {
    let request = cx.client.post(path);
    let request = if body.is_null() { request } else { request.json(&body)? };
    request.done().await?;
    cx.printer.line(name)?;
    Ok(Exit::OK)
}
