//! Resolves relative paths against the directory of their project, or of the file that another one extends; `~` is the
//! user's home directory.

use std::path::{Component, Path as FsPath, PathBuf};
use std::sync::LazyLock;

use super::node::{Node, Value};
use super::pattern::{KeyPath, PatternTable};

/// The kinds of values that may contain a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PathValueKind {
    /// Always a path.
    Local,
    /// A path, a URL, or another builder's source.
    Context,
    /// `default` or a path.
    Ssh,
    /// A mount, whose source is a path if it is a bind mount.
    Mount,
    /// A volume. The `device` of the `local` driver is a path if `o` contains `bind`.
    Volume,
}

static PATH_RULES: LazyLock<PatternTable<PathValueKind>> = LazyLock::new(|| {
    PatternTable::new(&[
        ("services.*.build.context", PathValueKind::Context),
        ("services.*.build.additional_contexts.*", PathValueKind::Context),
        ("services.*.build.ssh.*", PathValueKind::Ssh),
        ("services.*.credential_spec.file", PathValueKind::Local),
        ("services.*.develop.watch.*.path", PathValueKind::Local),
        ("services.*.env_file.*.path", PathValueKind::Local),
        ("services.*.label_file.*", PathValueKind::Local),
        ("services.*.volumes.*", PathValueKind::Mount),
        ("volumes.*", PathValueKind::Volume),
        ("configs.*.file", PathValueKind::Local),
        ("secrets.*.file", PathValueKind::Local),
    ])
});

/// The base directory for relative paths.
#[derive(Debug, Clone)]
pub(super) struct PathBase {
    /// The directory. It is itself relative if paths are not resolved.
    pub directory: PathBuf,
    /// The directory that `~` stands for.
    pub home: Option<PathBuf>,
}

impl PathBase {
    /// Returns the path that a text stands for.
    pub fn resolve(&self, text: &str) -> String {
        let path = match (text.strip_prefix('~'), &self.home) {
            (Some(rest), Some(home)) if rest.is_empty() || rest.starts_with('/') => {
                home.join(rest.trim_start_matches('/'))
            }
            _ => self.directory.join(text),
        };
        clean(&path).to_string_lossy().into_owned()
    }
}

/// Returns the path without `.`, and with each `..` applied to the component before it.
pub(crate) fn clean(path: &FsPath) -> PathBuf {
    let mut clean = PathBuf::new();
    for component in path.components() {
        match component {
            Component::CurDir => {}
            Component::ParentDir => match clean.components().next_back() {
                Some(Component::Normal(_)) => {
                    clean.pop();
                }
                Some(Component::RootDir) => {}
                _ => clean.push(".."),
            },
            other => clean.push(other),
        }
    }
    if clean.as_os_str().is_empty() {
        clean.push(".");
    }
    clean
}

pub(super) fn resolve(node: &mut Node, base: &PathBase) {
    walk(node, &mut KeyPath::default(), base);
}

fn walk(node: &mut Node, path: &mut KeyPath, base: &PathBase) {
    match PATH_RULES.get(path) {
        Some(PathValueKind::Mount) if is_bind(node) => return resolve_field(node, "source", base),
        Some(PathValueKind::Volume) => {
            if let Some(options) = node.as_map_mut().and_then(|map| map.get_mut("driver_opts"))
                && options
                    .get("o")
                    .and_then(Node::as_str)
                    .is_some_and(|o| o.split(',').any(|o| o == "bind" || o == "rbind"))
            {
                resolve_field(options, "device", base);
            }
            return;
        }
        Some(kind) => {
            if let Value::String(text) = &mut node.value
                && is_local(text, kind)
            {
                *text = base.resolve(text);
            }
        }
        None => {}
    }
    match &mut node.value {
        Value::Map(map) => {
            for (key, value) in map.iter_mut() {
                path.push(key.as_str());
                walk(value, path, base);
                path.pop();
            }
        }
        Value::Seq(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                path.push(index.to_string());
                walk(item, path, base);
                path.pop();
            }
        }
        _ => {}
    }
}

fn is_bind(node: &Node) -> bool {
    node.get("type").and_then(Node::as_str) == Some("bind")
}

fn resolve_field(node: &mut Node, field: &str, base: &PathBase) {
    if let Some(Value::String(text)) = node.as_map_mut().and_then(|map| map.get_mut(field)).map(|n| &mut n.value)
        && !text.is_empty()
    {
        *text = base.resolve(text);
    }
}

fn is_local(text: &str, kind: PathValueKind) -> bool {
    // If a path begins with a variable that has not been replaced, it is still unknown.
    if text.starts_with('$') {
        return false;
    }
    match kind {
        PathValueKind::Context => {
            !(text.contains("://")
                || text.starts_with("git@")
                || text.starts_with("github.com/")
                || text.starts_with("service:")
                || text.starts_with("target:"))
        }
        PathValueKind::Ssh => !text.is_empty(),
        _ => !text.is_empty(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relative_and_home_paths_are_resolved() {
        let base = PathBase { directory: "/p/dir".into(), home: Some("/home/u".into()) };
        for (text, path) in [
            (".", "/p/dir"),
            ("./a", "/p/dir/a"),
            ("../a/./b", "/p/a/b"),
            ("/abs/../x", "/x"),
            ("~", "/home/u"),
            ("~/x", "/home/u/x"),
            ("~other/x", "/p/dir/~other/x"),
            ("../../../..", "/"),
        ] {
            assert_eq!(base.resolve(text), path, "{text}");
        }
        assert_eq!(clean(FsPath::new("../a/..")), PathBuf::from(".."));
        assert!(!is_local("https://github.com/a/b.git#x:y", PathValueKind::Context));
        assert!(is_local("./dir", PathValueKind::Context));
    }
}
