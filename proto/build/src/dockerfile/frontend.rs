//! Checks `# syntax=…`, which names the language of a file.

use super::{Error, ParserDirectives, Span};

impl ParserDirectives {
    /// Refuses files in languages other than Dockerfile's, as these need a frontend program from a registry. `chosen`
    /// is the build's replacement for the file's own directive (`BUILDKIT_SYNTAX`).
    ///
    /// # Errors
    /// If the file requests another frontend. The error has the position of the directive.
    pub fn check_frontend(&self, chosen: Option<&str>) -> Result<(), Error> {
        let expected = "expected docker/dockerfile: other frontends are not supported";
        match (chosen.filter(|text| !text.is_empty()), &self.syntax) {
            (Some(text), _) if !is_dockerfile(text) => {
                Err(Error::at(Span::default(), format!("found {text:?}, {expected}")).in_file("BUILDKIT_SYNTAX"))
            }
            (None, Some(word)) if !is_dockerfile(&word.text) => {
                Err(Error::at(word.span, format!("found the syntax {:?}, {expected}", word.text)))
            }
            _ => Ok(()),
        }
    }
}

/// Returns whether a reference names Docker's own frontend, in any version and at any registry, as air-gapped networks
/// use a mirror.
pub fn is_dockerfile(reference: &str) -> bool {
    // Arguments may follow the reference.
    let reference = reference.split_whitespace().next().unwrap_or_default();
    let path = reference.split('@').next().unwrap_or_default();
    let (parents, last) = path.rsplit_once('/').unwrap_or(("", path));
    let last = last.split(':').next().unwrap_or_default();
    match last {
        "dockerfile.v0" => parents.is_empty(),
        "dockerfile" | "dockerfile-upstream" => parents == "docker" || parents.ends_with("/docker"),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use crate::dockerfile::parse;

    #[test]
    fn only_the_dockerfile_frontend_is_accepted() {
        for syntax in [
            "docker/dockerfile:1",
            "docker.io/docker/dockerfile:1.7-labs@sha256:00",
            "mirror.example:5000/hub/docker/dockerfile-upstream:master",
            "dockerfile.v0",
        ] {
            let file = parse("Dockerfile", format!("# syntax={syntax}\nFROM a").as_bytes()).unwrap();
            assert_eq!(file.directives.check_frontend(None), Ok(()), "{syntax}");
        }
        let other = parse("Dockerfile", b"# syntax = x/mocker:1\napiVersion: v1\nimages: []").unwrap_err();
        assert_eq!(
            other.to_string(),
            "Dockerfile:1:12: found the syntax \"x/mocker:1\", expected docker/dockerfile: other frontends are \
             not supported"
        );
        assert!(!super::is_dockerfile("mydocker/dockerfile") && !super::is_dockerfile("docker/dockerfile/x"));
        let file = parse("Dockerfile", b"# syntax=x/y\nFROM a").unwrap();
        assert!(file.directives.check_frontend(None).is_err());
        assert_eq!(file.directives.check_frontend(Some("dockerfile.v0")), Ok(()));
        let chosen = file.directives.check_frontend(Some("x/z")).unwrap_err().to_string();
        assert!(chosen.starts_with("BUILDKIT_SYNTAX: found \"x/z\""), "{chosen}");
    }
}
