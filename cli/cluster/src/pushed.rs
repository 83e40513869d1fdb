//! `hoist registry`

use hoist_args::registry::{RegistryCommand, RegistryLsArgs, RegistryPruneArgs, RegistryRmArgs};
use hoist_cli_base::{
    CommandResult, Context, Exit,
    client::path_segment,
    each::each,
    format::{ListLayout, ListRow, time},
};
use hoist_proto::{
    spec::{AccessSummary, PushedImage, RegistryPrune},
    unit::format_bytes,
};

use crate::access::or_too_old;

const IMAGES_PATH: &str = "/hoist/v1/registry/images";
const IMAGE_LIST: ListLayout<'_> = ListLayout {
    headings: &[
        ("Name", "NAME"),
        ("Repository", "REPOSITORY"),
        ("Tag", "TAG"),
        ("Digest", "DIGEST"),
        ("Size", "SIZE"),
        ("PushedAt", "PUSHED AT"),
        ("Pushed", "PUSHED"),
        ("PushedBy", "BY"),
        ("Copies", "COPIES"),
        ("InUse", "IN USE"),
    ],
    columns: "{{.Repository}}\t{{.Tag}}\t{{.Digest}}\t{{.Size}}\t{{.Pushed}}\t{{.PushedBy}}\t{{.Copies}}\t{{.InUse}}",
    quiet: "{{.Name}}",
    may_drop: &["PushedBy", "Copies", "Digest"],
};

#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, command: RegistryCommand) -> CommandResult {
    match command {
        RegistryCommand::Ls(args) => ls(cx, args).await,
        RegistryCommand::Prune(args) => prune(cx, args).await,
        RegistryCommand::Rm(args) => rm(cx, &args).await,
    }
}

/// Returns a name without the registry's address, which users have at hand from `docker push`.
async fn without_domain<'a>(cx: &Context, name: &'a str) -> &'a str {
    let Some((domain, rest)) = name.split_once('/').filter(|(domain, _)| domain.contains(':')) else { return name };
    let summary: AccessSummary = cx.client.get("/hoist/v1/access").read().await.unwrap_or_default();

    if summary.endpoint.as_deref() == Some(domain) { rest } else { name }
}

async fn ls(cx: &Context, args: RegistryLsArgs) -> CommandResult {
    let within = without_domain(cx, args.within.as_deref().unwrap_or_default()).await;
    let request = cx.client.get(IMAGES_PATH).query_opt("within", args.within.is_some().then_some(within));
    let images: Vec<PushedImage> = request.read().await.map_err(or_too_old)?;

    let format = args.format.format.as_deref();
    let rows = images.iter().map(|image| row(image, args.no_trunc || format == Some("json"))).collect();
    IMAGE_LIST.print(cx.printer, format, args.quiet, args.no_trunc, rows)?;
    Ok(Exit::OK)
}

fn row(image: &PushedImage, is_whole: bool) -> ListRow {
    let digest_chars = if is_whole { usize::MAX } else { PushedImage::SHORT_DIGEST_CHARS };

    ListRow::new()
        .set("Name", image.name())
        .set("Repository", image.repository.clone())
        .set("Tag", image.tag.as_deref().unwrap_or("<none>"))
        .set("Digest", image.digest.chars().take(digest_chars).collect::<String>())
        .set("Size", format_bytes(image.bytes))
        .set("PushedAt", format!("{:.0}", image.pushed))
        .set("Pushed", time::ago(image.pushed.as_second()))
        .set("PushedBy", image.pushed_by.clone())
        .set("Copies", i64::try_from(image.copies).unwrap_or(i64::MAX))
        .set("InUse", image.is_in_use)
}

async fn rm(cx: &Context, args: &RegistryRmArgs) -> CommandResult {
    each(cx, &args.names, |name| async move {
        let segments: Vec<String> = without_domain(cx, name).await.split('/').map(path_segment).collect();
        let request = cx.client.delete(format!("{IMAGES_PATH}/{}", segments.join("/"))).flag("force", args.force);

        Ok(request.read::<PushedImage>().await.map_err(or_too_old)?.name())
    })
    .await
}

async fn prune(cx: &Context, args: RegistryPruneArgs) -> CommandResult {
    let within = without_domain(cx, args.within.as_deref().unwrap_or_default()).await;
    let options = RegistryPrune {
        within: args.within.is_some().then(|| within.to_owned()),
        keep: args.keep,
        dry_run: args.dry_run,
    };
    let request = cx.client.post("/hoist/v1/registry/prune").json(&options)?;
    let removed: Vec<PushedImage> = request.read().await.map_err(or_too_old)?;

    let format = args.format.format.as_deref();
    let rows = removed.iter().map(|image| row(image, true)).collect();
    IMAGE_LIST.print(cx.printer, format, format.is_none(), true, rows)?;

    let verb = if args.dry_run { "Would remove" } else { "Removed" };
    let noun = if removed.len() == 1 { "image" } else { "images" };
    cx.printer.say(format!("{verb} {} {noun}", removed.len()));
    Ok(Exit::OK)
}
