//! Parses the addresses of repositories, as Docker's builders do.

use crate::BuildError;

/// A repository, the requested version, and the directory in it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GitSource {
    /// The repository's URL.
    pub url: String,
    /// A branch, a tag, a commit or a full reference; the default branch when `None`.
    pub reference: Option<String>,
    /// The subdirectory to use; `None` means the whole repository.
    pub directory: Option<String>,
    /// The required prefix of the commit hash, in lower case; a full hash can be used without a reference.
    pub checksum: Option<String>,
    /// Whether git's own directory is kept, if the address specifies it.
    pub keep_git_dir: Option<bool>,
    /// Whether submodules are fetched as well; they are, unless the address disables it.
    pub submodules: Option<bool>,
}

/// The schemes that only repositories use.
const GIT_ONLY_SCHEMES: [&str; 3] = ["git://", "ssh://", "git@"];

impl GitSource {
    /// Parses an address: `git@…`, `git://…`, `ssh://…` or `http(s)://…/….git`, each optionally with a query
    /// (`?branch=…&subdir=…`) or `#reference:directory` at its end. Returns `None` if it is not a repository.
    ///
    /// # Errors
    /// If the query contains an unknown key, or contradicts itself.
    pub fn parse(text: &str) -> Result<Option<Self>, BuildError> {
        let (address, fragment) = text.split_once('#').unwrap_or((text, ""));
        let (url, query) = address.split_once('?').unwrap_or((address, ""));
        let web = url.starts_with("http://") || url.starts_with("https://");
        let git = GIT_ONLY_SCHEMES.iter().any(|scheme| url.starts_with(scheme))
            || (web && url.trim_end_matches('/').ends_with(".git"));
        if !git {
            return Ok(None);
        }
        let (reference, directory) = fragment.split_once(':').unwrap_or((fragment, ""));
        let some = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
        let mut source =
            Self { url: url.to_owned(), reference: some(reference), directory: some(directory), ..Self::default() };
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            source
                .apply_query_key(key, &percent_decode(value))
                .map_err(|why| BuildError::Request(format!("{url}: {why} in the URL's query string")))?;
        }
        Ok(Some(source))
    }

    /// Applies one key of the query.
    fn apply_query_key(&mut self, key: &str, value: &str) -> Result<(), String> {
        let flag = || match value {
            "" => Ok(Some(true)),
            _ => match hoist_toolbox::parse_bool(value) {
                None => Err(format!("found {key}={value}, expected true or false")),
                known => Ok(known),
            },
        };
        let below = |prefix: &str| {
            if value.starts_with(prefix) { value.to_owned() } else { format!("{prefix}{value}") }
        };
        let (slot, value) = match key {
            "keep-git-dir" => {
                self.keep_git_dir = flag()?;
                return Ok(());
            }
            "submodules" => {
                self.submodules = flag()?;
                return Ok(());
            }
            "ref" | "tag" | "branch" | "subdir" | "checksum" | "commit" if value.is_empty() => {
                return Err(format!("found {key} without a value, expected {key}=…"));
            }
            "ref" => (&mut self.reference, value.to_owned()),
            "tag" => (&mut self.reference, below("refs/tags/")),
            "branch" => (&mut self.reference, below("refs/heads/")),
            "subdir" => (&mut self.directory, value.to_owned()),
            "checksum" | "commit" => {
                if !value.bytes().all(|byte| byte.is_ascii_hexdigit()) {
                    return Err(format!("found {key}={value}, expected a full or abbreviated commit hash"));
                }
                (&mut self.checksum, value.to_ascii_lowercase())
            }
            other => {
                let known = ["ref", "tag", "branch", "subdir", "checksum", "commit", "keep-git-dir", "submodules"];
                let near = crate::dockerfile::closest_match(other, known).map(|near| format!("; did you mean {near}?"));
                return Err(format!("found {other:?}, expected {}{}", known.join(", "), near.unwrap_or_default()));
            }
        };
        match slot.replace(value.clone()) {
            Some(before) if before != value => {
                Err(format!("found {key}={value} together with {before:?}, expected only one of them"))
            }
            _ => Ok(()),
        }
    }

    /// Returns the repository's name, as used for the directory of a clone.
    pub fn name(&self) -> &str {
        let path = self.url.trim_end_matches('/');
        let last = path.rsplit(['/', ':']).next().unwrap_or(path);
        last.strip_suffix(".git").unwrap_or(last)
    }
}

/// Decodes a value of the query: `%2F` and similar codes, and `+` for a space.
fn percent_decode(text: &str) -> String {
    let mut bytes = Vec::new();
    let mut rest = text.as_bytes();
    while let Some((first, more)) = rest.split_first() {
        let digits = more.get(..2).filter(|_| *first == b'%').and_then(|digits| std::str::from_utf8(digits).ok());
        match digits.and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            Some(byte) => {
                bytes.push(byte);
                rest = &more[2..];
            }
            None => {
                bytes.push(if *first == b'+' { b' ' } else { *first });
                rest = more;
            }
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repository_urls_are_distinguished_from_file_urls() {
        let parts = |text| GitSource::parse(text).unwrap().map(|git| (git.url, git.reference, git.directory));
        let whole = |url: &str, reference: Option<&str>, directory: Option<&str>| {
            Some((url.to_owned(), reference.map(str::to_owned), directory.map(str::to_owned)))
        };
        assert_eq!(parts("https://x/y.git#v1:sub/dir"), whole("https://x/y.git", Some("v1"), Some("sub/dir")));
        assert_eq!(parts("git@x:y.git"), whole("git@x:y.git", None, None));
        assert_eq!(parts("git://x/y#:d"), whole("git://x/y", None, Some("d")));
        assert_eq!(parts("https://x/y.git/"), whole("https://x/y.git/", None, None));
        assert_eq!((parts("https://x/y.tar.gz"), parts("x/y.git"), parts("http://x/#a.git")), (None, None, None));
        assert_eq!(parts("https://x/y?z=a.git"), None);
        let name = |text| GitSource::parse(text).unwrap().unwrap().name().to_owned();
        assert_eq!((name("git@x:user/y.git"), name("https://x/z.git/#b")), ("y".into(), "z".into()));
    }

    #[test]
    fn url_query_options_are_parsed_and_validated() {
        let read = |query: &str| GitSource::parse(&format!("https://x/y.git{query}"));
        let source = read("?branch=a%2Fb&subdir=docs&commit=AB12&keep-git-dir&submodules=false").unwrap().unwrap();
        let wanted = GitSource {
            url: "https://x/y.git".into(),
            reference: Some("refs/heads/a/b".into()),
            directory: Some("docs".into()),
            checksum: Some("ab12".into()),
            keep_git_dir: Some(true),
            submodules: Some(false),
        };
        assert_eq!(source, wanted);
        assert_eq!(read("?tag=v1").unwrap().unwrap().reference.as_deref(), Some("refs/tags/v1"));
        assert_eq!(read("?ref=pull/42/head#").unwrap().unwrap().reference.as_deref(), Some("pull/42/head"));
        for (query, words) in [
            ("?brunch=x", "did you mean branch?"),
            ("?tag=a&branch=b", "found branch=refs/heads/b together with \"refs/tags/a\""),
            ("?ref=a#b", "together with \"b\""),
            ("?ref", "found ref without a value"),
            ("?checksum=xyz", "abbreviated commit hash"),
            ("?submodules=maybe", "expected true or false"),
        ] {
            let error = read(query).unwrap_err().message();
            assert!(error.starts_with("https://x/y.git: ") && error.contains(words), "{query}: {error}");
        }
    }
}
