//! Brings the names in definitions into the short form in which nodes report them.

/// Returns a name without its tag and digest.
pub(super) fn repository(name: &str) -> &str {
    split_tag(name).0
}

/// Returns `repository@digest` if the name has a digest, and otherwise `repository:tag`.
pub(super) fn short_form(name: &str) -> String {
    let (repository, tag) = split_tag(name);
    match name.split_once('@') {
        Some((_, digest)) => format!("{repository}@{digest}"),
        None => format!("{repository}:{tag}"),
    }
}

fn split_tag(name: &str) -> (&str, &str) {
    let name = name.split('@').next().unwrap_or(name);
    let name = name.strip_prefix("docker.io/").or_else(|| name.strip_prefix("index.docker.io/")).unwrap_or(name);
    let name = name.strip_prefix("library/").filter(|rest| !rest.contains('/')).unwrap_or(name);
    name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).unwrap_or((name, "latest"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_a_name_have_one_short_form() {
        assert_eq!(short_form("docker.io/library/nginx"), "nginx:latest");
        assert_eq!(short_form("host:5000/app"), "host:5000/app:latest");
        assert_eq!(short_form("team/app:1@sha256:ab"), "team/app@sha256:ab");
    }
}
