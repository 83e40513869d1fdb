//! `hoist images`

use hoist_args::image::LsArgs;
use hoist_cli_base::{
    CommandResult, Context, Exit,
    client::filters,
    format::{ListLayout, ListRow, time},
};
use hoist_docker::dto::image::ImageListEntry;
use hoist_proto::unit;

use super::{name, tree};
use crate::container::ls::short_id;

const IMAGE_TABLE: ListLayout<'_> = ListLayout {
    headings: &[
        ("ID", "IMAGE ID"),
        ("Repository", "REPOSITORY"),
        ("Tag", "TAG"),
        ("Digest", "DIGEST"),
        ("CreatedSince", "CREATED"),
        ("CreatedAt", "CREATED AT"),
        ("Size", "SIZE"),
        ("VirtualSize", "VIRTUAL SIZE"),
        ("SharedSize", "SHARED SIZE"),
        ("UniqueSize", "UNIQUE SIZE"),
        ("Containers", "CONTAINERS"),
    ],
    columns: "{{.Repository}}\t{{.Tag}}\t{{.ID}}\t{{.CreatedSince}}\t{{.Size}}",
    quiet: "{{.ID}}",
    may_drop: &["CreatedSince", "ID"],
};

/// Lists images.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: LsArgs) -> CommandResult {
    let mut filter = args.filters.clone();
    if let Some(repository) = &args.repository {
        filter.push(format!("reference={repository}"));
    }
    let found: Vec<ImageListEntry> = cx
        .client
        .get("/images/json")
        .flag("all", args.all)
        .flag("digests", args.digests)
        .flag("manifests", args.tree)
        .query_opt("filters", filters(&filter)?)
        .answer()
        .await?;
    if args.tree {
        return tree::print(cx, &found);
    }
    let dangling = args.filters.iter().any(|filter| filter == "dangling=true");
    let rows = found
        .iter()
        .flat_map(|image| {
            rows(image, args.no_trunc, args.digests, args.all || dangling || args.quiet || !args.filters.is_empty())
        })
        .collect();
    let digests = ListLayout {
        columns: "{{.Repository}}\t{{.Tag}}\t{{.Digest}}\t{{.ID}}\t{{.CreatedSince}}\t{{.Size}}",
        ..IMAGE_TABLE
    };
    let list = if args.digests { digests } else { IMAGE_TABLE };
    list.print(cx.printer, args.format.format.as_deref(), args.quiet, args.no_trunc, rows)?;
    Ok(Exit::OK)
}

/// Returns a row for each name of an image. An image with neither name nor digest has a row only if `nameless` is set.
pub fn rows(image: &ImageListEntry, whole: bool, digests: bool, nameless: bool) -> Vec<ListRow> {
    const NONE_PLACEHOLDER: &str = "<none>";
    let tags: Vec<&str> = image.repo_tags.iter().map(String::as_str).filter(|tag| *tag != "<none>:<none>").collect();
    let known: Vec<(&str, &str)> = image
        .repo_digests
        .iter()
        .filter_map(|text| text.split_once('@'))
        .filter(|(repository, _)| *repository != NONE_PLACEHOLDER)
        .collect();
    let row = |repository: &str, tag: &str, digest: &str| {
        let size = unit::format_bytes_short(image.size.unsigned_abs());
        let optional = |size: i64| u64::try_from(size).map_or_else(|_| "N/A".to_owned(), unit::format_bytes);
        let unique = if image.shared_size < 0 { -1 } else { (image.size - image.shared_size).max(0) };
        ListRow::new()
            .set("Containers", if image.containers < 0 { "N/A".to_owned() } else { image.containers.to_string() })
            .set("CreatedAt", time::go_timestamp(image.created))
            .set("CreatedSince", if image.created > 0 { time::ago(image.created) } else { "N/A".to_owned() })
            .set("Digest", digest)
            .set("ID", short_id(&image.id, whole))
            .set("Repository", repository)
            .set("SharedSize", optional(image.shared_size))
            .set("Size", size.clone())
            .set("Tag", tag)
            .set("UniqueSize", optional(unique))
            .set("VirtualSize", size)
    };
    let mut all: Vec<ListRow> = tags
        .iter()
        .map(|text| {
            let (repository, tag) = name::split(text);
            let digest =
                known.iter().find(|(name, _)| *name == repository).map_or(NONE_PLACEHOLDER, |(_, digest)| digest);
            row(repository, tag, digest)
        })
        .collect();
    if tags.is_empty() && (nameless || !known.is_empty()) {
        match known.first() {
            Some((repository, digest)) => {
                all.push(row(repository, NONE_PLACEHOLDER, if digests { digest } else { NONE_PLACEHOLDER }))
            }
            None => all.push(row(NONE_PLACEHOLDER, NONE_PLACEHOLDER, NONE_PLACEHOLDER)),
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_has_a_row_for_each_name() {
        let image: ImageListEntry = serde_json::from_value(serde_json::json!({
            "Id": "sha256:0123456789abcdef", "RepoTags": ["localhost:5000/a:1", "b:latest"],
            "RepoDigests": ["b@sha256:ffff"], "Created": 0, "Size": 4_261_502
        }))
        .unwrap();
        let list = ListLayout { columns: "{{.Repository}}\t{{.Tag}}\t{{.Digest}}\t{{.ID}}\t{{.Size}}", ..IMAGE_TABLE };
        assert_eq!(
            list.render(None, false, None, rows(&image, false, true, false)).unwrap(),
            "REPOSITORY         TAG       DIGEST        IMAGE ID       SIZE\n\
             localhost:5000/a   1         <none>        0123456789ab   4.26MB\n\
             b                  latest    sha256:ffff   0123456789ab   4.26MB\n"
        );
        let nameless = ImageListEntry { id: "sha256:01".into(), ..ImageListEntry::default() };
        assert!(rows(&nameless, false, false, false).is_empty());
        assert_eq!(rows(&nameless, false, false, true).len(), 1);
    }
}
