//! `hoist audit`: the timeline's entries about requests, as a table.

use hoist_cli_cluster::access::or_too_old;
use hoist_timeline::{Entry, EntryKind, Severity};

use super::{Span, fetch, say_what_is_missing};
use crate::{
    CommandResult, Context, Exit,
    args::access::AuditArgs,
    format::{ListLayout, ListRow},
};

const REQUEST_LIST: ListLayout<'_> = ListLayout {
    headings: &[
        ("Time", "TIME"),
        ("User", "USER"),
        ("Token", "TOKEN"),
        ("Address", "ADDRESS"),
        ("Project", "PROJECT"),
        ("Object", "OBJECT"),
        ("Action", "ACTION"),
        ("Result", "RESULT"),
        ("Reason", "REASON"),
    ],
    columns: "{{.Time}}\t{{.User}}\t{{.Token}}\t{{.Address}}\t{{.Object}}\t{{.Action}}\t{{.Result}}\t{{.Reason}}",
    quiet: "",
    may_drop: &["Token", "Address"],
};

/// Shows the requests, oldest first.
pub async fn run(cx: &Context, args: AuditArgs) -> CommandResult {
    let request = || {
        cx.client
            .get("/hoist/v1/audit")
            .query_opt("project", args.project.as_ref())
            .query_opt("user", args.user.as_ref())
    };
    let span = Span { since: args.since.as_deref(), until: args.until.as_deref(), limit: args.limit };
    let audit = fetch(span, request, or_too_old).await?;

    let rows = audit.entries.iter().map(|found| row(&found.entry)).collect();
    REQUEST_LIST.print(cx.printer, args.format.format.as_deref(), false, false, rows)?;

    say_what_is_missing(cx, &audit, args.limit);
    Ok(Exit::OK)
}

fn row(entry: &Entry) -> ListRow {
    let result = match (entry.kind, entry.severity) {
        (EntryKind::Refusal, _) => "refused",
        _ if matches!(entry.cause.as_deref(), Some(Entry::DETACHED | Entry::DISCONNECTED)) => "unknown",
        (_, Severity::Info) => "ok",
        (_, Severity::Warning | Severity::Error) => "failed",
    };
    let text = |value: &Option<String>| value.clone().unwrap_or_default();

    ListRow::new()
        .set("Time", format!("{:.0}", entry.time))
        .set("User", text(&entry.user))
        .set("Token", text(&entry.token))
        .set("Address", text(&entry.address))
        .set("Project", text(&entry.project))
        .set("Object", entry.subject.clone())
        .set("Action", entry.what.clone())
        .set("Result", result)
        .set("Reason", text(&entry.cause))
}
