//! Parses `--bind`, `--mount`, and the bind paths of a site's configuration.

use std::path::{Path, PathBuf};

use hoist_toolbox::{parse_bool, split_quoted_list};

use crate::failure::{ApptainerError, Result};

/// Apptainer's configuration files, in which a site may list paths to mount in every container.
const SITE_CONFIG_FILES: [&str; 2] = ["/etc/apptainer/apptainer.conf", "/etc/singularity/singularity.conf"];

/// A file or directory of the host, and where it is in the container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct BindSpec {
    pub source: PathBuf,
    pub target: PathBuf,
    pub read_only: bool,
}

impl BindSpec {
    fn new(source: &str, target: Option<&str>) -> Result<BindSpec> {
        let (source, target) = (PathBuf::from(source), PathBuf::from(target.unwrap_or(source)));
        // A relative source without a target is mounted at its absolute path.
        let target = if target.is_absolute() { target } else { std::path::absolute(&target)? };
        Ok(BindSpec { source, target, read_only: false })
    }
}

/// Splits at a character, unless it is escaped with a backslash.
fn split(text: &str, at: char) -> Vec<String> {
    let mut parts = vec![String::new()];
    let mut characters = text.chars().peekable();
    while let Some(c) = characters.next() {
        let last = parts.last_mut().expect("there is always a part");
        match c {
            '\\' if characters.peek() == Some(&at) => last.extend(characters.next()),
            c if c == at => parts.push(String::new()),
            c => last.push(c),
        }
    }
    parts
}

/// Parses a comma-separated list of `SOURCE[:TARGET[:OPTION]]`.
pub(crate) fn parse(text: &str) -> Result<Vec<BindSpec>> {
    let mut binds: Vec<BindSpec> = Vec::new();
    for part in split(text, ',').iter().filter(|part| !part.is_empty()) {
        let bad =
            |why: &str| ApptainerError::new(format!("invalid --bind {part:?}: {why}")).code(ApptainerError::USAGE);
        let fields = split(part, ':');
        let fields: Vec<&str> = fields.iter().map(String::as_str).collect();
        let (source, target, option) = match fields[..] {
            [source] => (source, None, None),
            [source, target] => (source, Some(target), None),
            [source, target, option] => (source, Some(target), Some(option)),
            _ => return Err(bad("expected SOURCE[:DESTINATION[:ro]]")),
        };
        if source.is_empty() || target.is_some_and(|target| !target.starts_with('/')) {
            return Err(bad("the source is empty, or the destination is not an absolute path"));
        }
        let read_only = match option {
            None | Some("rw") => false,
            Some("ro") => true,
            Some(option) if option.contains('=') => {
                return Err(bad("cannot mount files inside an image; unpack them first"));
            }
            Some(_) => return Err(bad("expected the option ro or rw")),
        };
        binds.push(BindSpec { read_only, ..BindSpec::new(source, target)? });
    }
    Ok(binds)
}

/// Parses `type=bind,source=PATH,destination=PATH[,ro]`.
pub(crate) fn parse_mount(text: &str) -> Result<BindSpec> {
    let bad = |why: String| ApptainerError::new(format!("invalid --mount {text:?}: {why}")).code(ApptainerError::USAGE);
    let (mut source, mut target, mut read_only, mut kind) = (None, None, false, None);
    for field in split_quoted_list(text).ok_or_else(|| bad("unterminated quote".into()))? {
        let (key, value) = field.split_once('=').map_or((field.as_str(), None), |(key, value)| (key, Some(value)));
        match (key, value) {
            ("type", Some(value)) => kind = Some(value.to_owned()),
            ("source" | "src", Some(value)) => source = Some(value.to_owned()),
            ("destination" | "dst" | "target", Some(value)) => target = Some(value.to_owned()),
            ("ro" | "readonly", value) => {
                read_only =
                    value.map_or(Some(true), parse_bool).ok_or_else(|| bad(format!("{key} must be true or false")))?;
            }
            ("image-src" | "id", _) => {
                return Err(bad("cannot mount files inside an image; unpack them first".into()));
            }
            (key, _) => return Err(bad(format!("{key} is not supported"))),
        }
    }
    if kind.as_deref() != Some("bind") {
        return Err(bad("only type=bind is supported".into()));
    }
    let (Some(source), Some(target)) = (source, target) else {
        return Err(bad("source= and destination= are required".into()));
    };
    if !target.starts_with('/') {
        return Err(bad("the destination is not an absolute path".into()));
    }
    Ok(BindSpec { read_only, ..BindSpec::new(&source, Some(&target))? })
}

/// Returns the `bind path` lines of the site's Apptainer configuration, if there is one.
pub(crate) fn load_site_binds() -> Vec<BindSpec> {
    let text = SITE_CONFIG_FILES.iter().find_map(|path| std::fs::read_to_string(path).ok()).unwrap_or_default();
    site_binds(&text)
}

fn site_binds(text: &str) -> Vec<BindSpec> {
    let lines = text.lines().filter_map(|line| line.trim().strip_prefix("bind path")?.trim().strip_prefix('='));
    // Skip the two files that are always mounted.
    let usual =
        |bind: &BindSpec| [Path::new("/etc/localtime"), Path::new("/etc/hosts")].contains(&bind.target.as_path());
    lines.filter_map(|value| parse(value.trim()).ok()).flatten().filter(|bind| !usual(bind)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(binds: &[BindSpec]) -> String {
        let one = |bind: &BindSpec| {
            format!("{} {}{}", bind.source.display(), bind.target.display(), if bind.read_only { " ro" } else { "" })
        };
        binds.iter().map(one).collect::<Vec<_>>().join(" | ")
    }

    #[test]
    fn specifications_are_read_as_apptainer_reads_them() {
        for (text, wanted) in
            [("/a", "/a /a"), ("/a:/b,/c:/d:ro", "/a /b | /c /d ro"), (r"/a\,b:/c\:d:rw", "/a,b /c:d")]
        {
            assert_eq!(shown(&parse(text).unwrap()), wanted, "{text}");
        }
        for text in ["/a:b", ":/b", "/a:/b:exec", "/a:/b:ro:x", "/x.sif:/b:image-src=/b"] {
            assert_eq!(parse(text).unwrap_err().code, ApptainerError::USAGE, "{text}");
        }
        let mount = |text| parse_mount(text).map(|bind| shown(&[bind])).map_err(|error| error.message);
        assert_eq!(mount("type=bind,source=/a,dst=/b,ro").unwrap(), "/a /b ro");
        assert_eq!(mount(r#"type=bind,"src=/a,b",destination=/b,ro=false"#).unwrap(), "/a,b /b");
        for text in ["type=tmpfs,dst=/b", "type=bind,src=/a", "type=bind,src=/a,dst=/b,bind-propagation=shared"] {
            mount(text).unwrap_err();
        }
    }

    #[test]
    fn bind_paths_are_read_from_site_config() {
        let text = "# bind path = /no\nbind path = /etc/hosts\n bind path=/scratch\nbind path = /a:/b\nbindpath = /c\n";
        assert_eq!(shown(&site_binds(text)), "/scratch /scratch | /a /b");
    }
}
