//! `hoist stack ls`

use std::collections::BTreeMap;

use super::STACK_NAMESPACE_LABEL;
use crate::{
    CommandResult, Context, Exit,
    args::stack::LsArgs,
    client::filters,
    commands::service::ls as services_ls,
    format::{ListLayout, ListRow},
};

const STACK_TABLE: ListLayout<'_> = ListLayout {
    headings: &[("Name", "NAME"), ("Services", "SERVICES"), ("Orchestrator", "ORCHESTRATOR")],
    columns: "{{.Name}}\t{{.Services}}",
    quiet: "{{.Name}}",
    may_drop: &[],
};

/// Lists stacks.
pub async fn run(cx: &Context, args: LsArgs) -> CommandResult {
    let services = services_ls::list(cx, filters(&[format!("label={STACK_NAMESPACE_LABEL}")])?).await?;
    let mut stacks: BTreeMap<String, usize> = BTreeMap::new();
    for service in services {
        if let Some(stack) = service.spec.labels.get(STACK_NAMESPACE_LABEL) {
            *stacks.entry(stack.clone()).or_default() += 1;
        }
    }
    let row = |(name, services): (String, usize)| {
        ListRow::new().set("Name", name).set("Services", services.to_string()).set("Orchestrator", "Swarm")
    };
    let rows = stacks.into_iter().map(row).collect();
    STACK_TABLE.print(cx.printer, args.format.format.as_deref(), false, false, rows)?;
    Ok(Exit::OK)
}
