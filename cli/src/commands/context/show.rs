//! Lists and inspects contexts.

use hoist_toolbox::json;
use serde_json::{Value, json};

use crate::{
    args::context::{ContextInspectArgs, ContextLsArgs},
    contexts::{self, ContextStore, DEFAULT_CONTEXT, DaemonSelection},
    failure::Failure,
    format::{ApiObjectKind, ListLayout, ListRow, inspect as rendered},
    printer::Printer,
};

const CONTEXT_TABLE: ListLayout<'_> = ListLayout {
    headings: &[
        ("Name", "NAME"),
        ("Description", "DESCRIPTION"),
        ("DockerEndpoint", "DOCKER ENDPOINT"),
        ("Error", "ERROR"),
        // This field has no heading, because it is shown as an asterisk after the name.
        ("Current", ""),
    ],
    columns: "{{.Name}}{{if .Current}} *{{end}}\t{{.Description}}\t{{.DockerEndpoint}}\t{{.Error}}",
    quiet: "{{.Name}}",
    may_drop: &["Description"],
};

/// Returns the daemon that the default context refers to.
fn default_host(choice: &DaemonSelection) -> String {
    choice
        .host
        .clone()
        .or_else(|| contexts::env("HOIST_HOST"))
        .or_else(|| contexts::env("DOCKER_HOST"))
        .unwrap_or_else(|| "unix:///run/hoist/hoist.sock".to_owned())
}

pub fn list(
    args: ContextLsArgs,
    choice: &DaemonSelection,
    store: &ContextStore,
    printer: Printer,
) -> Result<(), Failure> {
    let current = contexts::current(choice, store)?;
    let row = |name: &str, description: &str, host: String| {
        ListRow::new()
            .set("Current", Value::Bool(name == current))
            .set("Description", description)
            .set("DockerEndpoint", host)
            .set("Error", "")
            .set("Name", name)
    };
    let mut rows =
        vec![row(DEFAULT_CONTEXT, "The daemon from the environment, or the one on this machine", default_host(choice))];
    for meta in store.list()? {
        rows.push(row(&meta.name, &meta.metadata.description, meta.docker().host));
    }
    CONTEXT_TABLE.print(printer, args.format.format.as_deref(), args.quiet, false, rows)
}

pub fn inspect(
    args: ContextInspectArgs,
    choice: &DaemonSelection,
    store: &ContextStore,
    printer: Printer,
) -> Result<(), Failure> {
    let names = if args.names.is_empty() { vec![contexts::current(choice, store)?] } else { args.names };
    let mut objects = Vec::new();
    for name in names {
        if name == DEFAULT_CONTEXT {
            objects.push(json!({
                "Name": DEFAULT_CONTEXT,
                "Metadata": {},
                "Endpoints": {"docker": {"Host": default_host(choice), "SkipTLSVerify": false}},
                "TLSMaterial": {},
                "Storage": {"MetadataPath": "<IN MEMORY>", "TLSPath": "<IN MEMORY>"},
            }));
            continue;
        }
        let meta = store.get(&name)?;
        let tls = store.tls(&name);
        let material = if tls.is_some() { json!({"docker": ["ca.pem", "cert.pem", "key.pem"]}) } else { json!({}) };
        let mut object = json::to_value(&meta)?;
        object["TLSMaterial"] = material;
        object["Storage"] = store.storage_paths(&name);
        objects.push(object);
    }
    let objects = objects.into_iter().map(|object| (ApiObjectKind::Context, object)).collect();
    printer.text(rendered::render(args.format.as_deref(), objects)?)
}
