//! `hoist manifest rm`

use hoist_args::manifest::RmArgs;
use hoist_cli_base::{CommandResult, Context, Exit, failure::Failure};

use super::{ManifestListStore, name};

/// Deletes local manifest lists. Missing ones are reported and do not stop the others.
pub fn run(cx: &Context, args: RmArgs) -> CommandResult {
    let store = ManifestListStore::of(&cx.config_dir);
    let mut exit = Exit::OK;
    for text in &args.lists {
        let removed = name(text).and_then(|list| match store.remove(&list)? {
            true => Ok(()),
            false => Err(Failure::new(format!("No such manifest: {list}"))),
        });
        if let Err(failure) = removed {
            cx.printer.failure(&failure);
            exit = Exit::FAILED;
        }
    }
    Ok(exit)
}
