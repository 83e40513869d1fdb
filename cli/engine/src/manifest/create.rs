//! `hoist manifest create`

use hoist_args::manifest::CreateArgs;
use hoist_cli_base::{CommandResult, Context, Exit, failure::Failure};

use super::{ManifestListStore, image, name};

/// Creates a list of images in a registry. Nothing is stored unless all images are found.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: CreateArgs) -> CommandResult {
    let list = name(&args.list)?;
    let store = ManifestListStore::of(&cx.config_dir);
    if store.list(&list)?.is_some() && !args.amend {
        return Err(Failure::new(format!("refusing to amend the existing manifest list {list} with no --amend flag"))
            .hint("add to it with --amend, or delete it with \"hoist manifest rm\""));
    }
    let mut found = Vec::new();
    for text in &args.manifests {
        let name = name(text)?;
        let kept = image(cx, Some(&list), &name, args.insecure).await?;
        found.push((name, kept));
    }
    for (name, kept) in &found {
        store.save(&list, name, kept)?;
    }
    cx.printer.line(format!("Created manifest list {list}"))?;
    Ok(Exit::OK)
}
