//! What the label [`CONFIG_HASH`] of a network or volume means, which depends on the tool that has written it.

use std::collections::BTreeMap;

use crate::label::{COMPOSE_VERSION, CONFIG_HASH};

/// From release 0.8 on, Hoist writes the same digests as Docker Compose.
const FIRST_COMPATIBLE_MINOR: u32 = 8;

/// Returns whether the digest is from an earlier release, and cannot be compared with one of today.
pub fn is_legacy(labels: &BTreeMap<String, String>) -> bool {
    let after_major = labels.get(COMPOSE_VERSION).and_then(|version| version.strip_prefix("0."));
    let minor = after_major.and_then(|rest| rest.split('.').next()?.parse::<u32>().ok());
    minor.is_some_and(|minor| minor < FIRST_COMPATIBLE_MINOR)
}

/// Returns the labels as Docker's API shows them. Docker Compose deletes a volume or network with an unexpected digest,
/// but keeps one that has none.
pub fn without_legacy(labels: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut shown = labels.clone();
    if is_legacy(labels) {
        shown.remove(CONFIG_HASH);
    }
    shown
}

/// Returns whether another tool has written the labels. All of Hoist's versions begin with 0, and none of Compose's does.
pub fn is_foreign(labels: &BTreeMap<String, String>) -> bool {
    labels.get(COMPOSE_VERSION).is_none_or(|version| !version.starts_with("0."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_label_identifies_the_writer() {
        let own = env!("CARGO_PKG_VERSION");
        for (version, legacy, foreign) in
            [("0.7.2", true, false), ("0.10.0", false, false), (own, false, false), ("2.40.3", false, true)]
        {
            let labels = BTreeMap::from([(COMPOSE_VERSION.to_owned(), version.to_owned())]);
            assert_eq!((is_legacy(&labels), is_foreign(&labels)), (legacy, foreign), "{version}");
        }
    }
}
