//! Parses image names.

use hoist_cli_base::failure::Failure;

/// Splits a name into the repository and the tag or digest, which is empty if there is none.
pub fn split(image: &str) -> (&str, &str) {
    if let Some((name, digest)) = image.split_once('@') {
        return (name, digest);
    }
    let has_tag = |name: &str| name.rsplit('/').next().is_some_and(|last| last.contains(':'));
    match image.rsplit_once(':') {
        // A colon before the last slash is a port. One at the end, or a second one, stays in the name, which is then
        // invalid.
        Some((name, tag)) if !tag.is_empty() && !tag.contains('/') && !has_tag(name) => (name, tag),
        _ => (image, ""),
    }
}

/// Like [`split`], for the name of a new image, which cannot have a digest.
///
/// # Errors
/// Returns an error if the name is invalid.
pub fn split_new_name(image: &str) -> Result<(&str, &str), Failure> {
    let wrong = |why: String| Failure::new(format!("invalid image name {image:?}: {why}"));
    let parsed = hoist_registry::Reference::parse(image).map_err(|error| wrong(error.to_string()))?;
    match parsed.digest() {
        Some(_) => Err(wrong("a new name cannot contain a digest".to_owned())),
        None => Ok(split(image)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_names_split_into_repository_and_tag() {
        assert_eq!(split("busybox"), ("busybox", ""));
        assert_eq!(split("a:"), ("a:", ""));
        assert_eq!(split("localhost:5000/a/b"), ("localhost:5000/a/b", ""));
        assert_eq!(split("localhost:5000/a:1"), ("localhost:5000/a", "1"));
        assert_eq!(split("a@sha256:00"), ("a", "sha256:00"));
        assert_eq!(split_new_name("localhost:5000/a:1").unwrap(), ("localhost:5000/a", "1"));
        for wrong in ["a:B:c", "Up", "", &format!("a@sha256:{}", "0".repeat(64))] {
            assert!(split_new_name(wrong).is_err(), "{wrong}");
        }
    }
}
