//! Paths inside a root that they cannot leave, such as a container's.
//!
//! `.`, `..` and repeated slashes are resolved from the text alone, as Docker does: the file system is not read, and the
//! component before a `..` need not exist. A `..` at the root is dropped.

use std::path::{Component, Path, PathBuf};

/// Returns the path relative to the root; the root itself is empty.
pub fn relative(path: impl AsRef<Path>) -> PathBuf {
    let mut resolved = PathBuf::new();

    for component in path.as_ref().components() {
        match component {
            Component::Normal(name) => resolved.push(name),
            Component::ParentDir => {
                resolved.pop();
            }
            Component::RootDir | Component::CurDir | Component::Prefix(_) => {}
        }
    }
    resolved
}

/// Returns the path with one leading slash.
pub fn absolute(path: &str) -> String {
    format!("/{}", relative(path).display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_stay_below_the_root() {
        let cases =
            [("/", ""), ("", ""), ("/a/./b/", "a/b"), ("./a//b/../c", "a/c"), ("a/../../b", "b"), ("/../x", "x")];

        for (path, expected) in cases {
            assert_eq!(relative(path).as_os_str(), expected, "{path}");
            assert_eq!(absolute(path), format!("/{expected}"), "{path}");
        }
    }
}
