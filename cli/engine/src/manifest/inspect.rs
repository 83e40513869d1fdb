//! `hoist manifest inspect`

use hoist_args::manifest::InspectArgs;
use hoist_cli_base::{CommandResult, Context, Exit, failure::Failure};
use hoist_oci::AnyManifest;
use hoist_toolbox::json;
use serde_json::Value;

use super::{
    ManifestListStore, StoredManifest, failed, image, name, registry,
    store::{indented, index},
};

/// Shows a local manifest list or an image in it, or the manifest that a registry has under the name.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: InspectArgs) -> CommandResult {
    let store = ManifestListStore::of(&cx.config_dir);
    if let [list, manifest] = args.names.as_slice() {
        let (list, manifest) = (name(list)?, name(manifest)?);
        let kept = store
            .get(&list, &manifest)?
            .ok_or_else(|| Failure::new(format!("No such manifest: {manifest} in {list}")))?;
        return one(cx, &kept, args.verbose);
    }
    let wanted = name(&args.names[0])?;
    if let Some(kept) = store.list(&wanted)? {
        return list(cx, &kept, args.verbose);
    }
    let (remote, auth) = registry(cx, &wanted, args.insecure)?;
    let found = remote.manifest(&wanted, auth).await.map_err(|err| failed(&err))?;
    match &found.content {
        AnyManifest::Image(_) => one(cx, &StoredManifest::new(&wanted, found)?, args.verbose),
        AnyManifest::Index(_) if !args.verbose => {
            cx.printer.line(indented(&json::from_slice::<Value>(&found.bytes)?, "   ")?)?;
            Ok(Exit::OK)
        }
        AnyManifest::Index(offered) => {
            let mut all = Vec::new();
            for entry in &offered.manifests {
                // Keep the tag in the output.
                let exact = name(&format!("{}@{}", wanted, entry.digest))?;
                let mut kept = image(cx, None, &exact, args.insecure).await?;
                kept.descriptor.platform.clone_from(&entry.platform);
                all.push(kept);
            }
            list(cx, &all, true)
        }
    }
}

fn one(cx: &Context, kept: &StoredManifest, verbose: bool) -> CommandResult {
    let text =
        if verbose { indented(kept, "\t")? } else { indented(&json::from_slice::<Value>(&kept.bytes()?)?, "\t")? };
    cx.printer.line(text)?;
    Ok(Exit::OK)
}

fn list(cx: &Context, all: &[StoredManifest], verbose: bool) -> CommandResult {
    cx.printer.line(if verbose { indented(&all, "\t")? } else { indented(&index(all), "   ")? })?;
    Ok(Exit::OK)
}
