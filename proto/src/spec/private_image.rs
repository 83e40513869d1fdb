//! The names of images that a user has sent to the cluster for their own jobs.
//!
//! Such a name contains the user's id and a digest of the image, so it cannot be the name of anyone else's image. Its
//! domain is reserved and never belongs to a registry.

const PRIVATE_IMAGE_PREFIX: &str = "hoist.invalid/user-";

/// Returns the name for a user's image. `stem` is shown to users; `key` identifies the content.
pub fn private_image_name(uid: u32, stem: &str, key: &str) -> String {
    let words = stem.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let stem = words.take(8).map(|word| word[..word.len().min(20)].to_ascii_lowercase()).collect::<Vec<_>>().join("-");
    let key: String = key.chars().filter(char::is_ascii_alphanumeric).take(32).collect();
    format!("{PRIVATE_IMAGE_PREFIX}{uid}/{}:{key}", if stem.is_empty() { "image" } else { &stem })
}

/// Returns the user whose image this is, or `None` for an ordinary name.
pub fn private_image_owner(name: &str) -> Option<u32> {
    name.strip_prefix(PRIVATE_IMAGE_PREFIX)?.split('/').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_text_gives_a_name_within_the_users_namespace() {
        assert_eq!(private_image_name(7, "My Model.sif", "ab12"), "hoist.invalid/user-7/my-model-sif:ab12");
        assert_eq!(private_image_name(7, "../ä/..", "x/y:z"), "hoist.invalid/user-7/image:xyz");
        assert_eq!(["hoist.invalid/user-7/image:x", "user-7/image"].map(private_image_owner), [Some(7), None]);
    }
}
