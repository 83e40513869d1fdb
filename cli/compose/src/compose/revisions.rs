//! `hoist compose history` and `rollback`.

use hoist_cli_base::{
    CommandResult, Context, Exit,
    client::path_segment,
    failure::Failure,
    format::{ListRow, time},
};
use hoist_proto::spec::{RevisionSummary, RollbackOptions};

use super::{
    args::{HistoryArgs, ProjectArgs, RollbackArgs},
    follow, project, rows,
};

async fn path(context: &Context, args: &ProjectArgs, verb: &str) -> Result<String, Failure> {
    Ok(format!("/hoist/v1/projects/{}/{verb}", path_segment(&project::resolve_project(context, args).await?.name)))
}

#[hoist_toolbox::boxed(local)]
pub async fn history(context: &Context, args: &ProjectArgs, flags: &HistoryArgs) -> CommandResult {
    let revisions: Vec<RevisionSummary> = context.client.get(path(context, args, "revisions").await?).read().await?;
    let row = |revision: RevisionSummary| {
        ListRow::new()
            .set("Revision", serde_json::Value::from(revision.number))
            .set("Created", time::ago(revision.created.as_second()))
            .set("CreatedAt", time::rfc3339(revision.created.as_second()))
            .set("Cause", revision.cause)
            .set("Changes", revision.changes.join("; "))
            .set("Images", serde_json::Value::from_iter(revision.images))
    };
    let columns = [("REVISION", "Revision"), ("CREATED", "Created"), ("CAUSE", "Cause"), ("CHANGES", "Changes")];
    let others = [("CREATED AT", "CreatedAt"), ("IMAGES", "Images")];
    rows::print_rows(context, Some(&flags.format), &columns, &others, revisions.into_iter().map(row).collect())
}

#[hoist_toolbox::boxed(local)]
pub async fn rollback(context: &Context, args: &ProjectArgs, flags: &RollbackArgs) -> CommandResult {
    if args.dry_run {
        return Err(
            Failure::usage("rollback does not support --dry-run").hint("hoist compose history shows the changes")
        );
    }
    let options = RollbackOptions { revision: flags.revision, wait: flags.wait };
    let request = context.client.post(path(context, args, "rollback").await?).json(&options)?;
    follow::follow(context, args, "rollback", request).await?;
    Ok(Exit::OK)
}
