//! `hoist ps`

use hoist_args::container::PsArgs;
pub use hoist_cli_base::format::short_id;
use hoist_cli_base::{
    CommandResult, Context, Exit,
    client::filters,
    format::{ListLayout, ListRow, Value, time},
};
use hoist_docker::dto::container::ContainerListEntry;
use hoist_proto::{label, unit};

use crate::container::port_list::describe;

const CONTAINER_TABLE: ListLayout<'_> = ListLayout {
    headings: &[
        ("ID", "CONTAINER ID"),
        ("Names", "NAMES"),
        ("Image", "IMAGE"),
        ("Command", "COMMAND"),
        ("CreatedAt", "CREATED AT"),
        ("RunningFor", "CREATED"),
        ("Ports", "PORTS"),
        ("State", "STATE"),
        ("Status", "STATUS"),
        ("HealthStatus", "HEALTH STATUS"),
        ("Size", "SIZE"),
        ("Labels", "LABELS"),
        ("Mounts", "MOUNTS"),
        ("LocalVolumes", "LOCAL VOLUMES"),
        ("Networks", "NETWORKS"),
        ("Platform", "PLATFORM"),
    ],
    columns: "{{.ID}}\t{{.Image}}\t{{.Command}}\t{{.RunningFor}}\t{{.Status}}\t{{.Ports}}\t{{.Names}}",
    quiet: "{{.ID}}",
    may_drop: &["Command", "RunningFor", "ID", "Image"],
};

/// Lists containers.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: PsArgs) -> CommandResult {
    let mut format = args.format.format.as_deref().filter(|format| !format.is_empty());
    if args.quiet && format.take().is_some_and(|format| format != "table") {
        cx.printer.warn("ignoring --format because of --quiet");
    }
    let size = args.size || format.is_some_and(wants_size);
    let last = if args.latest { Some(1) } else { args.last.filter(|last| *last > 0) };
    let mut found: Vec<ContainerListEntry> = cx
        .client
        .get("/containers/json")
        .flag("all", args.all || last.is_some())
        .flag("size", size)
        .query_opt("limit", last.map(|last| last.to_string()))
        .query_opt("filters", filters(&args.filters)?)
        .answer()
        .await?;
    if args.all && !args.quiet && format.is_none() && args.filters.is_empty() && last.is_none() {
        // Containers of finished jobs are kept for their logs, and there may be thousands.
        let before = found.len();
        found.retain(|container| container.state != "exited" || !container.labels.contains_key(label::JOB));
        if found.len() < before {
            cx.printer.say(format!(
                "containers of finished jobs are not listed ({}): see hoist job ls -a",
                before - found.len()
            ));
        }
    }
    let rows = found.iter().map(|container| row(container, args.no_trunc)).collect();
    let sized = ListLayout { columns: &format!("{}\t{{{{.Size}}}}", CONTAINER_TABLE.columns), ..CONTAINER_TABLE };
    let list = if args.size { sized } else { CONTAINER_TABLE };
    list.print(cx.printer, format, args.quiet, args.no_trunc, rows)?;
    Ok(Exit::OK)
}

/// Returns whether a template shows sizes, which are slow to compute: by name, or together with all other fields.
fn wants_size(format: &str) -> bool {
    format.contains(".Size") || (format.contains("json") && format != "json")
}

/// Returns a container's fields for templates.
pub fn row(container: &ContainerListEntry, whole: bool) -> ListRow {
    let mut names: Vec<&str> = container.names.iter().map(|name| name.trim_start_matches('/')).collect();
    if !whole && let Some(own) = names.iter().copied().find(|name| !name.contains('/')) {
        // The other names are link aliases that other containers use for this container.
        names = vec![own];
    }
    let mounts: Vec<String> = container
        .mounts
        .iter()
        .map(|mount| if mount.name.is_empty() { &mount.source } else { &mount.name })
        .map(|name| if whole { name.clone() } else { ellipsis(name, 15) })
        .collect();
    let networks: Vec<&str> = container.network_settings.networks.keys().map(String::as_str).collect();
    let command = if whole { container.command.clone() } else { ellipsis(&container.command, 20) };
    let local = container.mounts.iter().filter(|mount| mount.driver == "local").count();
    ListRow::new()
        .set("Command", hoist_cli_base::escape::quoted(&command))
        .set("CreatedAt", time::go_timestamp(container.created))
        .set("HealthStatus", container.health.as_ref().map_or("", |health| &health.status))
        .set("ID", short_id(&container.id, whole))
        .set("Image", image(container, whole))
        .labels(&container.labels)
        .set("LocalVolumes", local.to_string())
        .set("Mounts", mounts.join(","))
        .set("Names", names.join(","))
        .set("Networks", networks.join(","))
        .set("Platform", platform(container))
        .set("Ports", describe(&container.ports))
        .set("RunningFor", time::ago(container.created))
        .set("Size", size(container))
        .set("State", container.state.clone())
        .set("Status", container.status.clone())
}

/// Returns the platform of the image, if the daemon reports it.
fn platform(container: &ContainerListEntry) -> Value {
    let Some(found) = container.image_manifest_descriptor.as_ref().and_then(|image| image.platform.as_ref()) else {
        return Value::Nil;
    };
    found.to_string().into()
}

/// Returns the image's name, or its ID if it no longer has a name.
fn image(container: &ContainerListEntry, whole: bool) -> String {
    match container.image.strip_prefix("sha256:") {
        Some(hex) if !whole => short_id(hex, false),
        _ if container.image.is_empty() => "<no image>".to_owned(),
        _ => match container.image.split_once('@') {
            Some((name, _)) if !whole => name.to_owned(),
            _ => container.image.clone(),
        },
    }
}

fn size(container: &ContainerListEntry) -> String {
    let own = unit::format_bytes_short(bytes(container.size_rw));
    match bytes(container.size_root_fs) {
        all if all > 0 => format!("{own} (virtual {})", unit::format_bytes_short(all)),
        _ => own,
    }
}

/// Returns a size in bytes; 0 if it was not requested or if Docker reports -1.
pub fn bytes(size: Option<i64>) -> u64 {
    size.and_then(|size| u64::try_from(size).ok()).unwrap_or(0)
}

/// Shortens text to at most `length` characters, the last of which is then an ellipsis.
pub fn ellipsis(text: &str, length: usize) -> String {
    if text.chars().count() <= length {
        return text.to_owned();
    }
    let mut cut: String = text.chars().take(length - 1).collect();
    cut.push('…');
    cut
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn container_list_matches_docker_output() {
        let container: ContainerListEntry = serde_json::from_value(serde_json::json!({
            "Id": "ca5534a51dd04bbcebe9b23ba05f389466cf0c190f1f8f182d7eea92a9671d00", "Names": ["/web"], "Image": "nginx",
            "Command": "/docker-entrypoint.sh nginx -g 'daemon off;'", "Created": 1, "State": "running", "Status": "Up 4 hours",
            "Ports": [{"IP": "0.0.0.0", "PrivatePort": 80, "PublicPort": 8080, "Type": "tcp"},
                      {"IP": "::", "PrivatePort": 80, "PublicPort": 8080, "Type": "tcp"},
                      {"PrivatePort": 443, "Type": "tcp"}],
            "Labels": {"a": "b"}, "Mounts": [{"Type": "volume", "Name": "data", "Driver": "local"}],
            "NetworkSettings": {"Networks": {"bridge": {}}}
        }))
        .unwrap();
        let text = CONTAINER_TABLE
            .render(
                Some("table {{.ID}}\\t{{.Command}}\\t{{.Status}}\\t{{.Ports}}\\t{{.Names}}"),
                false,
                None,
                vec![row(&container, false)],
            )
            .unwrap();
        let lines: Vec<String> =
            text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
        assert_eq!(
            lines,
            [
                "CONTAINER ID COMMAND STATUS PORTS NAMES",
                "ca5534a51dd0 \"/docker-entrypoint.…\" Up 4 hours 443/tcp, 0.0.0.0:8080->80/tcp, [::]:8080->80/tcp web"
            ]
        );
        let text = CONTAINER_TABLE
            .render(
                Some("{{.Image}} {{.Label \"a\"}} {{.Mounts}} {{.Networks}}"),
                false,
                None,
                vec![row(&container, false)],
            )
            .unwrap();
        assert_eq!(text, "nginx b data bridge\n");
    }
}
