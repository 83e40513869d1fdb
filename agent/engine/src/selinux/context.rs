//! The parts of a label.

use std::fmt;

/// A label: `user:role:type`, and a level if the policy has levels.
pub(super) struct SelinuxContext<'a> {
    pub user: &'a str,
    pub role: &'a str,
    pub kind: &'a str,
    /// The sensitivity and the categories, such as `s0:c1,c2`.
    pub level: Option<&'a str>,
}

impl<'a> SelinuxContext<'a> {
    pub(super) fn parse(label: &'a str) -> Option<Self> {
        let mut parts = label.splitn(4, ':');
        Some(Self { user: parts.next()?, role: parts.next()?, kind: parts.next()?, level: parts.next() })
    }
}

impl fmt::Display for SelinuxContext<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.user, self.role, self.kind)?;
        self.level.map_or(Ok(()), |level| write!(f, ":{level}"))
    }
}
