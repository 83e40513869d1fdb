//! `hoist push`

use hoist_args::image::PushArgs;
use hoist_cli_base::{
    CommandResult, Context, Exit,
    credentials::{self, Credentials},
    progress::{Mode, TransferProgress},
    spec::SpecError,
};

use super::{name, path, platform_json};

/// Pushes an image to its registry.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: PushArgs) -> CommandResult {
    let (repository, tag) = name::split(&args.image);
    if args.all_tags && !tag.is_empty() {
        return Err(SpecError::value("all-tags", &args.image, "the name must not have a tag").into_late_failure());
    }
    let tag = if tag.is_empty() && !args.all_tags { "latest" } else { tag };
    // The API requires this header, even without credentials.
    let auth = credentials::header_for(cx, &args.image)?.unwrap_or_else(|| Credentials::default().header());
    let mut request = cx.client.post(path(repository, "push")).header("x-registry-auth", auth);
    if !tag.is_empty() {
        request = request.query("tag", tag);
    }
    let lines = request.query_opt("platform", args.platform.as_deref().map(platform_json).transpose()?).lines().await?;
    let mode = if args.quiet { Mode::Quiet } else { args.progress };
    let mut progress = TransferProgress::new(cx.printer, mode, "Pushing");
    if cx.printer.is_docker() && !args.quiet {
        progress.show_with_results_as_data(lines, cx.printer).await?;
    } else {
        progress.show(lines).await?;
        cx.printer.line(if tag.is_empty() { repository.to_owned() } else { format!("{repository}:{tag}") })?;
    }
    Ok(Exit::OK)
}
