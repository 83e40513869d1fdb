//! What a path below `/v2/` refers to.

use hoist_image::{Algorithm, Digest, Reference};

use super::RegistryError;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Resource<'a> {
    /// By a tag or a digest.
    Manifest(&'a str),
    Blob(&'a str),
    NewUpload,
    Upload(&'a str),
    Tags,
}

/// Returns the repository and the resource. A repository may have segments such as `blobs`, so the end decides.
pub(super) fn parse(path: &str) -> Result<(&str, Resource<'_>), RegistryError> {
    let unknown = || {
        RegistryError::unknown("UNSUPPORTED", "this registry has manifests, blobs and lists of tags, and nothing else")
    };
    let (rest, last) = path.rsplit_once('/').ok_or_else(unknown)?;
    let (repository, kind) = rest.rsplit_once('/').ok_or_else(unknown)?;

    let (repository, resource) = match (kind, last, repository.strip_suffix("/blobs")) {
        ("uploads", "", Some(repository)) => (repository, Resource::NewUpload),
        ("uploads", id, Some(repository)) => (repository, Resource::Upload(id)),
        ("blobs", "uploads", _) => (repository, Resource::NewUpload),
        ("blobs", digest, _) => (repository, Resource::Blob(digest)),
        ("manifests", reference, _) => (repository, Resource::Manifest(reference)),
        ("tags", "list", _) => (repository, Resource::Tags),
        _ => return Err(unknown()),
    };
    check_repository(repository)?;
    Ok((repository, resource))
}

fn reference_to(repository: &str) -> Option<Reference> {
    Reference::parse(&format!("hoist.invalid/{repository}")).ok().filter(|reference| reference.path() == repository)
}

pub(super) fn check_repository(repository: &str) -> Result<(), RegistryError> {
    let why = || format!("invalid repository {repository:?}: expected PROJECT/NAME, in lower case");
    reference_to(repository).map(drop).ok_or_else(|| RegistryError::invalid("NAME_INVALID", why()))
}

pub(super) fn is_tag(text: &str) -> bool {
    reference_to("any").is_some_and(|reference| reference.with_tag(text).is_ok())
}

pub(super) fn parse_digest(text: &str) -> Result<Digest, RegistryError> {
    let digest = text.parse::<Digest>().ok().filter(|digest| digest.algorithm() == Algorithm::Sha256);
    digest.ok_or_else(|| {
        RegistryError::invalid(
            "DIGEST_INVALID",
            format!("invalid digest {text:?}: expected sha256: and 64 hexadecimal digits"),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_path_tells_its_resource() {
        assert_eq!(parse("shop/blobs/manifests/1").unwrap(), ("shop/blobs", Resource::Manifest("1")));
        assert_eq!(parse("shop/web/blobs/uploads/").unwrap(), ("shop/web", Resource::NewUpload));
        assert_eq!(parse("shop/blobs/uploads/x").unwrap(), ("shop", Resource::Upload("x")));

        for path in
            ["_catalog", "shop/web/referrers/x", "shop/../other/tags/list", "shop/Web/tags/list", "shop/a:1/tags/list"]
        {
            assert!(parse(path).is_err(), "{path}");
        }
    }
}
