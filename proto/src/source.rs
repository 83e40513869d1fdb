//! The commit that this binary was built from.
//!
//! `main` sets it at run time. As a constant of a library, it would make every commit recompile the crates above.

use std::sync::OnceLock;

const SHORT_ID_DIGITS: usize = 8;

static CURRENT: OnceLock<SourceCommit> = OnceLock::new();

/// A commit. Its fields are empty if the binary was built from a plain copy of the source.
#[derive(Debug, Clone, Copy, Default)]
pub struct SourceCommit {
    pub id: &'static str,
    /// In the form of RFC 3339. It stands for the time of the build, so that a build can be reproduced.
    pub time: &'static str,
}

impl SourceCommit {
    /// Sets this binary's commit from the text of [`hoist_toolbox::source_commit`]. Only the first call counts.
    pub fn set_current(description: &'static str) {
        let (id, time) = description.split_once(' ').unwrap_or_default();
        CURRENT.get_or_init(|| Self { id: id.get(..SHORT_ID_DIGITS).unwrap_or(id), time });
    }

    pub fn current() -> Self {
        CURRENT.get().copied().unwrap_or_default()
    }
}
