//! `hoist node ps`

use hoist_args::node::PsArgs;
use hoist_cli_base::{CommandResult, Context, Exit, failure::Failure};

use crate::service::ps;

/// Lists the tasks of nodes, or of this node if none is given.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: PsArgs) -> CommandResult {
    let mut names = args.nodes.clone();
    if names.is_empty() {
        names.push("self".to_owned());
    }
    let mut filter = ps::user_filters(&args.list)?;
    let mut failures: Vec<Failure> = Vec::new();
    for name in &names {
        match super::get(cx, name).await {
            Ok(node) => filter.entry("node".into()).or_default().push(node.id),
            Err(error) => failures.push(error.into()),
        }
    }
    if failures.len() < names.len() {
        ps::show(cx, &filter, &args.list).await?;
    }
    for failure in &failures {
        cx.printer.failure(failure);
    }
    Ok(if failures.is_empty() { Exit::OK } else { Exit::FAILED })
}
