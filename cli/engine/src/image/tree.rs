//! `hoist images --tree`: lists the platforms below each image.

use hoist_cli_base::{
    CommandResult, Context, Exit,
    format::{ListLayout, ListRow},
};
use hoist_docker::dto::image::{ImageListEntry, ImageManifestSummary};
use hoist_proto::unit;

use crate::container::ls::short_id;

const IMAGE_TREE_TABLE: ListLayout<'_> = ListLayout {
    headings: &[
        ("Image", "IMAGE"),
        ("ID", "ID"),
        ("Usage", "DISK USAGE"),
        ("Content", "CONTENT SIZE"),
        ("Extra", "EXTRA"),
    ],
    columns: "{{.Image}}\t{{.ID}}\t{{.Usage}}\t{{.Content}}\t{{.Extra}}",
    quiet: "{{.ID}}",
    may_drop: &[],
};

/// Prints the images with their local platforms below; `U` marks those that containers use.
pub fn print(cx: &Context, images: &[ImageListEntry]) -> CommandResult {
    cx.printer.say("U = in use by a container");
    IMAGE_TREE_TABLE.print(cx.printer, None, false, false, images.iter().flat_map(branch).collect())?;
    Ok(Exit::OK)
}

fn branch(image: &ImageListEntry) -> Vec<ListRow> {
    let names = image.repo_tags.iter().filter(|tag| *tag != "<none>:<none>");
    let mut names: Vec<String> = names.cloned().collect();
    if names.is_empty() {
        names.push("<untagged>".into());
    }
    let manifests = image.manifests.as_deref().unwrap_or_default();
    let is_used =
        |manifest: &ImageManifestSummary| manifest.image_data.as_ref().is_some_and(|data| !data.containers.is_empty());
    let row = |name: String, id: &str, (usage, content): (u64, u64), used: bool| {
        ListRow::new()
            .set("Image", name)
            .set("ID", short_id(id, false))
            .set("Usage", unit::format_bytes_short(usage))
            .set("Content", unit::format_bytes_short(content))
            .set("Extra", if used { "U" } else { "" })
    };
    let all = (
        manifests.iter().map(|manifest| manifest.size.total).sum(),
        manifests.iter().map(|manifest| manifest.size.content).sum(),
    );
    let used = manifests.iter().any(is_used);
    let mut rows: Vec<ListRow> = names.into_iter().map(|name| row(name, &image.id, all, used)).collect();
    for (at, manifest) in manifests.iter().enumerate() {
        let platform = manifest.image_data.as_ref().map(|data| data.platform.to_string()).unwrap_or_default();
        let branch = if at + 1 == manifests.len() { "└─" } else { "├─" };
        let size = (manifest.size.total, manifest.size.content);
        rows.push(row(format!("{branch} {platform}"), &manifest.id, size, is_used(manifest)));
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tree_lists_platforms_below_image_names() {
        let image: ImageListEntry = serde_json::from_str(
            r#"{"Id": "sha256:0123456789abcdef", "RepoTags": ["a:1", "b:latest"], "Manifests": [
                {"ID": "sha256:1111111111111111", "Size": {"Content": 1000000, "Total": 3000000},
                 "ImageData": {"Platform": {"os": "linux", "architecture": "amd64"}, "Containers": []}},
                {"ID": "sha256:2222222222222222", "Size": {"Content": 500000, "Total": 1261502},
                 "ImageData": {"Platform": {"os": "linux", "architecture": "arm64", "variant": "v8"},
                               "Containers": ["c"]}}]}"#,
        )
        .unwrap();
        let shown = IMAGE_TREE_TABLE.render(None, false, None, branch(&image)).unwrap();
        let lines: Vec<String> =
            shown.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
        assert_eq!(
            lines,
            [
                "IMAGE ID DISK USAGE CONTENT SIZE EXTRA",
                "a:1 0123456789ab 4.26MB 1.5MB U",
                "b:latest 0123456789ab 4.26MB 1.5MB U",
                "├─ linux/amd64 111111111111 3MB 1MB",
                "└─ linux/arm64/v8 222222222222 1.26MB 500kB U"
            ]
        );
    }
}
