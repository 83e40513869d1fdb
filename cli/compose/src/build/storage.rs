//! The build cache: `hoist builder prune`, `hoist buildx du|prune`.

use hoist_args::build::{BuilderPruneArgs, BuildxDuArgs};
use hoist_build_base::CacheEntry;
use hoist_cli_base::{
    CommandResult, Context, Exit,
    failure::Failure,
    format::{ListLayout, ListRow},
};
use hoist_cli_engine::prompt::confirm;
use hoist_docker::dto::build::{BuildPruneRequest, BuildPruneResponse};
use hoist_proto::unit;

use super::builders;

/// Removes the build cache that the request selects; returns the report text and the reclaimed space.
#[hoist_toolbox::boxed(local)]
pub async fn remove(cx: &Context, request: &BuildPruneRequest) -> Result<(String, u64), Failure> {
    let answer: BuildPruneResponse = cx.client.post("/hoist/v1/build/prune").json(request)?.read().await?;
    let text = match answer.removed.as_slice() {
        [] => String::new(),
        removed => format!("Deleted build cache objects:\n{}\n\n", removed.join("\n")),
    };
    Ok((text, answer.reclaimed))
}

/// Removes build cache.
#[hoist_toolbox::boxed(local)]
pub async fn prune(cx: &Context, args: BuilderPruneArgs) -> CommandResult {
    builders::activate(cx, &args.builder)?;
    let bytes = |flag: &Option<String>| flag.as_deref().map(unit::parse_bytes).transpose();
    let mut request = BuildPruneRequest {
        all: args.all,
        keep: bytes(&args.keep_storage)?,
        max_used: bytes(&args.max_used_space)?,
        min_free: bytes(&args.min_free_space)?,
        ..BuildPruneRequest::default()
    };
    for filter in &args.filters {
        let (key, value) = filter
            .split_once('=')
            .ok_or_else(|| Failure::usage(format!("invalid value '{filter}' for '--filter': expected KEY=VALUE")))?;
        match key {
            "until" | "unused-for" => request.unused_for = Some(unit::parse_duration(value)?.as_secs()),
            "id" => request.ids = vec![value.into()],
            "type" => request.kinds = vec![value.into()],
            other => {
                let known = "until, unused-for, id or type";
                return Err(Failure::usage(format!("unknown filter '{other}': expected {known}")));
            }
        }
    }
    let question = match args.all {
        true => "WARNING! This will remove all build cache.",
        false => "WARNING! This will remove all dangling build cache.",
    };
    if !args.force && !confirm(cx, question)? {
        return Ok(Exit::OK);
    }
    let (text, space) = remove(cx, &request).await?;
    cx.printer.text(format!("{text}Total reclaimed space: {}\n", unit::format_bytes(space)))?;
    Ok(Exit::OK)
}

const CACHE_USAGE_LIST: ListLayout<'_> = ListLayout {
    headings: &[
        ("ID", "ID"),
        ("Reclaimable", "RECLAIMABLE"),
        ("Size", "SIZE"),
        ("Shared", "SHARED"),
        ("Type", "TYPE"),
        ("Description", "DESCRIPTION"),
        ("UsageCount", "USAGE COUNT"),
        ("Parents", "PARENTS"),
    ],
    columns: "{{.ID}}\t{{.Reclaimable}}\t{{.Size}}",
    quiet: "{{.ID}}",
    may_drop: &[],
};

/// Shows the disk usage of the build cache.
#[hoist_toolbox::boxed(local)]
pub async fn du(cx: &Context, args: BuildxDuArgs) -> CommandResult {
    builders::activate(cx, &args.builder)?;
    let mut entries: Vec<CacheEntry> = cx.client.get("/hoist/v1/build/cache").read().await?;
    for filter in &args.filters {
        match filter.split_once('=') {
            Some(("id", id)) => entries.retain(|entry| entry.id == id),
            Some(("type", kind)) => entries.retain(|entry| entry.kind == kind),
            _ => return Err(Failure::usage(format!("unknown filter '{filter}': expected id=… or type=…"))),
        }
    }
    if args.format.format.is_some() {
        let row = |entry: &CacheEntry| {
            ListRow::new()
                .set("ID", entry.id.as_str())
                .set("Reclaimable", !entry.in_use)
                .set("Size", unit::format_bytes(entry.size))
                .set("Shared", entry.shared)
                .set("Type", entry.kind.as_str())
                .set("Description", entry.description.as_str())
                .set("UsageCount", i64::try_from(entry.usage_count).unwrap_or(i64::MAX))
                .set("Parents", entry.parents.join(","))
        };
        CACHE_USAGE_LIST.print(
            cx.printer,
            args.format.format.as_deref(),
            false,
            true,
            entries.iter().map(row).collect(),
        )?;
        return Ok(Exit::OK);
    }
    let mut text = String::new();
    if args.verbose {
        for entry in &entries {
            text.push_str(&format!("ID:\t\t{}\n", entry.id));
            if !entry.parents.is_empty() {
                text.push_str(&format!("Parents:\t{}\n", entry.parents.join(", ")));
            }
            text.push_str(&format!(
                "Reclaimable:\t{}\nShared:\t\t{}\nSize:\t\t{}\nDescription:\t{}\nUsage count:\t{}\nType:\t\t{}\n\n",
                !entry.in_use,
                entry.shared,
                unit::format_bytes(entry.size),
                entry.description,
                entry.usage_count,
                entry.kind
            ));
        }
    } else {
        let width = entries.iter().map(|entry| entry.id.len()).max().unwrap_or(0).max(2);
        text.push_str(&format!("{:<width$}  RECLAIMABLE  SIZE\n", "ID"));
        for entry in &entries {
            let size = unit::format_bytes(entry.size);
            text.push_str(&format!("{:<width$}  {:<11}  {size}\n", entry.id, !entry.in_use));
        }
    }
    let sum = |wanted: &dyn Fn(&&CacheEntry) -> bool| -> String {
        unit::format_bytes(entries.iter().filter(wanted).map(|entry| entry.size).sum())
    };
    text.push_str(&format!("Reclaimable:\t{}\nTotal:\t\t{}\n", sum(&|entry| !entry.in_use), sum(&|_| true)));
    cx.printer.text(text)?;
    Ok(Exit::OK)
}
