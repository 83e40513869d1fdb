//! Reads the tables and examples of a reference page.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

pub fn path_of(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference").join(name)
}

pub fn read(name: &str) -> String {
    fs::read_to_string(path_of(name)).unwrap()
}

/// Returns the text below a heading of the second level, with its subsections.
pub fn section<'a>(page: &'a str, heading: &str) -> &'a str {
    let (_, rest) = page.split_once(&format!("\n## {heading}\n")).unwrap_or_else(|| panic!("no section {heading}"));
    rest.split_once("\n## ").map_or(rest, |(section, _)| section)
}

/// Returns the cells of the rows that begin with a name in backticks, which may be a link.
pub fn rows(text: &str) -> Vec<Vec<&str>> {
    let rows = text.lines().filter(|line| line.starts_with("| `") || line.starts_with("| [`"));
    rows.map(|row| row.trim_matches('|').split('|').map(str::trim).collect()).collect()
}

/// Returns the words that are in backticks.
pub fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// Returns the names in the first column of all tables.
pub fn listed_names(text: &str) -> BTreeSet<String> {
    rows(text).iter().flat_map(|row| quoted(row[0])).map(str::to_owned).collect()
}

pub fn yaml_examples(text: &str) -> Vec<&str> {
    text.split("```yaml\n").skip(1).map(|rest| rest.split_once("```").unwrap().0).collect()
}

/// Fails with the names that only one of the two sets has.
#[track_caller]
pub fn assert_same_names(place: &str, documented: &BTreeSet<String>, in_code: &BTreeSet<String>) {
    let missing: Vec<&String> = in_code.difference(documented).collect();
    let outdated: Vec<&String> = documented.difference(in_code).collect();

    assert!(missing.is_empty() && outdated.is_empty(), "{place}: add {missing:?}, and remove {outdated:?}");
}
