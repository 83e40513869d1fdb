//! `hoist buildx imagetools inspect`

use hoist_args::build::ImagetoolsInspectArgs;
use hoist_cli_base::{
    CommandResult, Context, Exit,
    failure::Failure,
    format::{ApiObjectKind, inspect::render_one},
};
use hoist_cli_engine::manifest::{failed, indented};
use hoist_oci::{AnyManifest, Descriptor};
use hoist_registry::{Reference, RemoteManifest};
use hoist_toolbox::json;
use serde_json::{Map, Value, json};

use super::{RegistryAccess, name, parts};
use crate::build::builders;

/// Shows an image or index in a registry.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: ImagetoolsInspectArgs) -> CommandResult {
    builders::activate(cx, &args.builder)?;
    let name = name(&args.name)?;
    let registries = RegistryAccess::for_images(cx, [&name].into_iter(), args.insecure)?;
    let found = registries.manifest(&name).await?;
    if args.raw {
        use std::io::Write;
        std::io::stdout().write_all(&found.bytes)?;
        return Ok(Exit::OK);
    }
    let Some(format) = &args.format else {
        cx.printer.text(listing(&name, &found))?;
        return Ok(Exit::OK);
    };
    let mut manifest = json::to_value(&found.descriptor)?;
    let content: Map<String, Value> = json::from_slice(&found.bytes)?;
    if let Value::Object(fields) = &mut manifest {
        // Merge the manifest's own fields with its digest and size.
        fields.extend(content);
        fields.remove("platform");
    }
    let mut object = json!({ "name": name.to_string(), "manifest": manifest });
    // Fetch the image configurations only if needed, because each requires another request.
    if format.to_ascii_lowercase().contains("image") {
        object["image"] = images(&registries, &name, &found).await?;
    }
    match format.as_str() {
        "json" => cx.printer.line(indented(&object, "  ")?)?,
        format => cx.printer.text(render_one(format, (ApiObjectKind::Other, object))?)?,
    }
    Ok(Exit::OK)
}

/// Returns the configuration of an image, or those of an index by platform.
async fn images(registries: &RegistryAccess, name: &Reference, found: &RemoteManifest) -> Result<Value, Failure> {
    let config = async |image: &RemoteManifest| -> Result<Value, Failure> {
        let AnyManifest::Image(manifest) = &image.content else { return Ok(Value::Null) };
        let bytes = registries.remote.blob(name, registries.auth(name), &manifest.config).await;
        Ok(json::from_slice(&bytes.map_err(|error| failed(&error))?)?)
    };
    if let AnyManifest::Image(_) = &found.content {
        return config(found).await;
    }
    let mut all = Map::new();
    for part in parts(found).iter().filter(|part| !is_attestation_entry(part)) {
        let image = registries.manifest(&name.repository().with_digest(part.digest.clone())).await?;
        let platform = part.platform.as_ref().or(image.descriptor.platform.as_ref()).map(ToString::to_string);
        all.insert(platform.unwrap_or_else(|| part.digest.to_string()), config(&image).await?);
    }
    Ok(Value::Object(all))
}

/// Returns whether an entry of an index is an attestation, not an image.
pub(super) fn is_attestation_entry(part: &Descriptor) -> bool {
    part.annotations.contains_key("vnd.docker.reference.type")
}

fn listing(name: &Reference, found: &RemoteManifest) -> String {
    let mut text = format!(
        "Name:      {name}\nMediaType: {}\nDigest:    {}\n",
        found.descriptor.media_type, found.descriptor.digest
    );
    if let AnyManifest::Index(index) = &found.content {
        text.push_str("\nManifests:\n");
        for part in &index.manifests {
            text.push_str(&format!("  Name:        {name}@{}\n  MediaType:   {}\n", part.digest, part.media_type));
            if let Some(platform) = &part.platform {
                text.push_str(&format!("  Platform:    {platform}\n"));
            }
            if !part.annotations.is_empty() {
                text.push_str("  Annotations:\n");
                for (key, value) in &part.annotations {
                    text.push_str(&format!("    {key}: {value}\n"));
                }
            }
            text.push('\n');
        }
    }
    text
}
