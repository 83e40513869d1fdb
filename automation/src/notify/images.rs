//! The images that the cluster needs, and that have too few copies.

use std::collections::BTreeMap;

use hoist_manager::control::CopyShortage;
use hoist_proto::{
    clock::Timestamp,
    spec::{Notice, Topic},
};
use jiff::SignedDuration;

use super::Findings;

/// Outlasts the reboot of a node, and the first repetitions of a copy.
const DELAY: SignedDuration = SignedDuration::from_mins(5);
/// One problem for all images, as they usually have the same cause.
const KEY: &str = "image-copies";

pub(super) fn find(missing: &BTreeMap<String, Option<CopyShortage>>, now: Timestamp, findings: &mut Findings) {
    if let Some(shortage) = missing.values().flatten().next() {
        let notice = Notice {
            topic: Topic::Node,
            subject: "the cluster".to_owned(),
            state: "has too few copies of its images".to_owned(),
            detail: shortage.to_string(),
            since: now,
        };
        findings.problems.insert(KEY.to_owned(), (notice, DELAY));
    } else if !missing.is_empty() {
        findings.unknown.insert(KEY.to_owned());
    }
}
