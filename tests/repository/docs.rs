//! The documentation's links lead somewhere, and its references are complete.

use std::{
    fs,
    path::{Path, PathBuf},
};

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(root().join(path)).unwrap()
}

/// Returns the pages in the groups of `docs/`.
fn pages() -> Vec<PathBuf> {
    let entries = |directory: PathBuf| fs::read_dir(directory).into_iter().flatten().map(|entry| entry.unwrap().path());
    entries(root().join("docs"))
        .flat_map(entries)
        .filter(|path| path.extension().is_some_and(|end| end == "md"))
        .collect()
}

fn has_anchor(page: &str, anchor: &str) -> bool {
    let slug = |title: &str| {
        title.trim().to_lowercase().replace(|c: char| !c.is_alphanumeric() && !" -_".contains(c), "").replace(' ', "-")
    };
    page.contains(&format!("<a id=\"{anchor}\">"))
        || page.lines().any(|line| line.starts_with('#') && slug(line.trim_start_matches('#')) == anchor)
}

#[test]
fn every_page_is_in_the_index() {
    let index = read("docs/README.md");
    assert!(!pages().is_empty());
    for page in pages() {
        let link = format!("]({})", page.strip_prefix(root().join("docs")).unwrap().display());
        assert!(index.contains(&link), "docs/README.md has no link to {}", page.display());
    }
}

#[test]
fn relative_links_lead_to_files_and_headings() {
    let others = [
        "README.md",
        "CHANGELOG.md",
        "CONTRIBUTING.md",
        "SECURITY.md",
        "docs/README.md",
        "examples/production/README.md",
    ]
    .map(|name| root().join(name));
    let mut broken = Vec::new();
    for page in pages().into_iter().chain(others) {
        let text = read(&page);
        let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        for link in links.filter(|link| !link.contains("://")) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { page.clone() } else { page.with_file_name(file) };
            if !target.exists() || !anchor.is_empty() && !has_anchor(&read(&target), anchor) {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert_eq!(broken, [""; 0]);
}

#[test]
fn the_api_reference_has_exactly_the_routes_of_hoist() {
    let (source, page) = (read("api/src/routes.rs"), read("docs/reference/api.md"));
    let mut routes: Vec<&str> =
        source.split("(\"/hoist/v1").skip(1).filter_map(|rest| rest.split('"').next()).collect();
    let mut documented: Vec<&str> =
        page.lines().filter_map(|row| row.split(" | ").nth(1)?.strip_prefix('`')?.split('`').next()).collect();
    routes.sort_unstable();
    documented.sort_unstable();
    assert_eq!(documented, routes);
}

#[test]
fn the_reference_of_daemon_json_has_every_key() {
    let (source, page) = (read("src/daemon/keys.rs"), read("docs/reference/daemon-json.md"));
    let list = source.split_once(": &[&str] = &[").unwrap().1.split_once("];").unwrap().0;
    let missing: Vec<&str> =
        list.split('"').skip(1).step_by(2).filter(|key| !page.contains(&format!("`{key}`"))).collect();
    assert!(list.contains("data-root") && missing.is_empty(), "{missing:?}");
}

/// Collects the lines of the Rust files that make up the binary, without comments and tests.
fn collect_source_lines(directory: &Path, lines: &mut Vec<String>) {
    for entry in fs::read_dir(directory).unwrap() {
        let entry = entry.unwrap();
        let name = entry.file_name().to_string_lossy().into_owned();
        let stem = name.trim_end_matches(".rs");
        if name.starts_with('.') || stem.ends_with("tests") || ["target", "benches", "examples", "fuzz"].contains(&stem)
        {
            continue;
        }

        if entry.file_type().unwrap().is_dir() {
            collect_source_lines(&entry.path(), lines);
        } else if name.ends_with(".rs") {
            lines.extend(source_lines(&read(entry.path())));
        }
    }
}

/// Returns the lines of code before a file's tests, with string literals joined and unescaped as users see them.
fn source_lines(source: &str) -> Vec<String> {
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let trimmed: Vec<&str> = code.lines().map(str::trim_start).filter(|line| !line.starts_with("//")).collect();
    trimmed.join("\n").replace("\\\n", "").replace("\\\"", "\"").lines().map(str::to_owned).collect()
}

/// Returns the code spans in the first column of each table whose first heading is "message".
fn quoted_messages(page: &str) -> Vec<&str> {
    page.split("\n| message |")
        .skip(1)
        .flat_map(|table| table.lines().skip(2).take_while(|row| row.starts_with('|')))
        .flat_map(|row| row.split('|').nth(1).unwrap_or_default().split('`').skip(1).step_by(2))
        .collect()
}

/// Returns whether the line has the parts of the message in order. `…` stands for any text.
fn contains_message(line: &str, message: &str) -> bool {
    message.split('…').try_fold(line, |rest, part| Some(rest.split_once(part)?.1)).is_some()
}

#[test]
fn troubleshooting_quotes_only_messages_that_are_in_the_source() {
    let page = read("docs/guides/troubleshooting.md");
    let messages = quoted_messages(&page);
    assert!(messages.len() > 50, "the tables of messages were not recognised: {messages:?}");

    let mut lines = Vec::new();
    collect_source_lines(root(), &mut lines);
    lines.retain(|line| line.contains('"'));

    let missing: Vec<&str> =
        messages.into_iter().filter(|message| !lines.iter().any(|line| contains_message(line, message))).collect();
    assert!(
        missing.is_empty(),
        "docs/guides/troubleshooting.md quotes messages that no string literal has: {missing:#?}"
    );
}

#[test]
fn changelog_begins_with_this_version() {
    let changelog = read("CHANGELOG.md");
    let newest = changelog.lines().find_map(|line| line.strip_prefix("## "));
    assert_eq!(newest, Some(env!("CARGO_PKG_VERSION")));
}
