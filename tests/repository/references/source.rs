//! Reads the product's source, for names of which the code has no list.

use std::{
    fs,
    path::{Path, PathBuf},
};

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Returns a file without the unit tests at its end.
pub fn read(path: impl AsRef<Path>) -> String {
    let mut code = fs::read_to_string(root().join(path)).unwrap();
    code.truncate(code.find("#[cfg(test)]\nmod tests {").unwrap_or(code.len()));
    code
}

/// Returns the code and the embedded scripts of all crates, without their tests.
pub fn of_all_crates() -> String {
    let manifest = read("Cargo.toml");
    let members = between(&manifest, "members = [", "]");

    let mut files = Vec::new();
    for directory in string_literals(members).chain(["."]) {
        collect_files(&root().join(directory).join("src"), &mut files);
    }
    files.iter().map(read).collect()
}

fn collect_files(directory: &Path, files: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.file_stem().unwrap().to_string_lossy().ends_with("tests") {
            continue;
        }

        if path.is_dir() {
            collect_files(&path, files);
        } else if path.extension().is_some_and(|extension| extension == "rs" || extension == "sh") {
            files.push(path);
        }
    }
}

/// Returns the text after the first `start`, up to the next `end`.
pub fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    let found = text.split_once(start).and_then(|(_, rest)| rest.split_once(end));
    found.unwrap_or_else(|| panic!("found no {start:?} that is followed by {end:?}")).0
}

/// Returns the strings in a piece of code that has no escaped quotes.
pub fn string_literals(code: &str) -> impl Iterator<Item = &str> {
    code.split('"').skip(1).step_by(2)
}
