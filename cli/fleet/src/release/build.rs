//! The order of builds.

use std::cmp::Ordering;

use jiff::Timestamp;

/// A version, with the time of its commit if that is known.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Build {
    pub(crate) version: String,
    date: Option<Timestamp>,
}

impl Build {
    pub(crate) fn new(version: &str, date: &str) -> Self {
        Self { version: version.to_owned(), date: date.parse().ok() }
    }

    /// Returns false if that cannot be told.
    pub(crate) fn is_earlier_than(&self, other: &Self) -> bool {
        // Packages write the hyphen of a pre-release as a tilde.
        let parse = |text: &str| semver::Version::parse(&text.replace('~', "-")).ok();
        let Some((own, others)) = parse(&self.version).zip(parse(&other.version)) else { return false };

        match own.cmp_precedence(&others) {
            Ordering::Equal => self.date.zip(other.date).is_some_and(|(own, others)| own < others),
            order => order.is_lt(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn builds_are_ordered_by_version_and_then_by_date() {
        let monday = "2027-01-04T10:00:00Z";
        let tuesday = "2027-01-05T10:00:00+01:00";

        for (earlier, later) in [
            (Build::new("0.9.0", tuesday), Build::new("0.13.0", monday)),
            (Build::new("1.0.0~rc1", ""), Build::new("1.0.0", "")),
            (Build::new("0.13.0", monday), Build::new("0.13.0", tuesday)),
        ] {
            assert!(earlier.is_earlier_than(&later) && !later.is_earlier_than(&earlier), "{earlier:?} {later:?}");
        }
        assert!(!Build::new("0.13.0", "").is_earlier_than(&Build::new("0.13.0", monday)));
    }
}
