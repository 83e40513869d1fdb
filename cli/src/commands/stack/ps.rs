//! `hoist stack ps`

use super::{STACK_NAMESPACE_LABEL, nothing_in};
use crate::{CommandResult, Context, Exit, args::stack::PsArgs, commands::service::ps as tasks};

/// Lists the tasks of a stack.
pub async fn run(cx: &Context, args: PsArgs) -> CommandResult {
    let mut filter = tasks::user_filters(&args.list)?;
    filter.entry("label".to_owned()).or_default().push(format!("{STACK_NAMESPACE_LABEL}={}", args.stack));
    // Without a heading: scripts wait for the removal of a stack until the output is empty.
    let found = tasks::find(cx, &filter).await?;
    if found.is_empty() {
        return Err(nothing_in(&args.stack));
    }
    tasks::print(cx, found, &args.list).await?;
    Ok(Exit::OK)
}
