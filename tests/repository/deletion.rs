//! One function deletes the files of volumes, so that its check of the claims cannot be bypassed.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// The files of the volume store that may remove a tree, each with what it removes.
const MAY_REMOVE_TREES: [(&str, &str); 2] =
    [("first_copy.rs", "its own copy of an image's files"), ("volumes/deletion.rs", "volumes, after the check")];

fn rust_files(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let files = paths.flat_map(|path| if path.is_dir() { rust_files(&path) } else { vec![path] });
    files.filter(|path| path.extension().is_some_and(|extension| extension == "rs")).collect()
}

/// Returns the files below a directory whose code, without its tests, has one of these texts.
fn files_with(directory: &str, texts: &[&str]) -> Vec<String> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join(directory);
    let has_text = |path: &PathBuf| {
        let source = fs::read_to_string(path).unwrap();
        let code = source.split("#[cfg(test)]").next().unwrap_or_default();
        !path.to_string_lossy().ends_with("tests.rs") && texts.iter().any(|text| code.contains(text))
    };

    let found = rust_files(&directory).into_iter().filter(has_text);
    let mut names: Vec<String> =
        found.map(|path| path.strip_prefix(&directory).unwrap().display().to_string()).collect();
    names.sort();
    names
}

#[test]
fn only_one_file_of_the_volume_store_removes_trees() {
    let allowed = MAY_REMOVE_TREES.map(|(file, _)| file);
    assert_eq!(files_with("agent/volume/src", &["remove_dir_all"]), allowed);
}

#[test]
fn nothing_outside_the_volume_store_builds_the_path_of_its_directory() {
    for directory in ["agent/src", "agent/engine/src", "api/src", "automation/src", "dashboard/src", "node/src"] {
        assert_eq!(files_with(directory, &["join(\"volumes\")"]), [""; 0], "in {directory}");
    }
}
