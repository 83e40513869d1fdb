//! Filters for `du` and `prune`, in containerd's syntax, such as `type==regular,inuse`.

use hoist_build::CacheEntry;
use regex::Regex;

/// A filter for entries of the build cache: an entry must meet all conditions of at least one group.
#[derive(Debug, Default)]
pub struct CacheFilter(Vec<Vec<FilterCondition>>);

#[derive(Debug)]
struct FilterCondition {
    field: FilterField,
    test: FilterPredicate,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FilterField {
    Id,
    Parents,
    Description,
    Type,
    InUse,
    Mutable,
    Immutable,
    Shared,
    Private,
}

#[derive(Debug)]
enum FilterPredicate {
    /// A bare field name: the field must be true, or not empty.
    Set,
    Is(String),
    IsNot(String),
    Matches(Regex),
}

const FILTER_FIELDS: [(&str, FilterField); 9] = [
    ("id", FilterField::Id),
    ("parents", FilterField::Parents),
    ("description", FilterField::Description),
    ("type", FilterField::Type),
    ("inuse", FilterField::InUse),
    ("mutable", FilterField::Mutable),
    ("immutable", FilterField::Immutable),
    ("shared", FilterField::Shared),
    ("private", FilterField::Private),
];

/// Splits a filter at its commas, except those in double quotes.
fn parts(text: &str) -> impl Iterator<Item = &str> {
    let mut quoted = false;
    let separates = move |c: char| {
        quoted ^= c == '"';
        c == ',' && !quoted
    };
    text.split(separates).map(str::trim).filter(|part| !part.is_empty())
}

impl FilterCondition {
    fn parse(part: &str) -> Result<Self, String> {
        let end = part.find(['=', '!', '~']).unwrap_or(part.len());
        let (name, rest) = part.split_at(end);
        let field = FILTER_FIELDS.iter().find(|(known, _)| *known == name.trim()).map(|(_, field)| *field);
        let field = field.ok_or_else(|| {
            let known: Vec<&str> = FILTER_FIELDS.iter().map(|(name, _)| *name).collect();
            format!("invalid filter {part:?}: expected one of the fields {}", known.join(", "))
        })?;
        let value = |text: &str| text.trim().trim_matches('"').to_owned();
        let test = if rest.is_empty() {
            FilterPredicate::Set
        } else if let Some(text) = rest.strip_prefix("!=") {
            FilterPredicate::IsNot(value(text))
        } else if let Some(text) = rest.strip_prefix("~=") {
            FilterPredicate::Matches(
                Regex::new(&value(text)).map_err(|error| format!("invalid filter {part:?}: {error}"))?,
            )
        } else if let Some(text) = rest.strip_prefix("==").or_else(|| rest.strip_prefix('=')) {
            FilterPredicate::Is(value(text))
        } else {
            return Err(format!("invalid filter {part:?}: expected ==, != or ~= after the field"));
        };
        Ok(Self { field, test })
    }

    fn fits(&self, entry: &CacheEntry) -> bool {
        let mutable = entry.kind == "exec.cachemount";
        let value = match self.field {
            FilterField::Id => entry.id.clone(),
            FilterField::Parents => entry.parents.join(";"),
            FilterField::Description => entry.description.clone(),
            FilterField::Type => entry.kind.clone(),
            FilterField::InUse => entry.in_use.to_string(),
            FilterField::Mutable => mutable.to_string(),
            FilterField::Immutable => (!mutable).to_string(),
            FilterField::Shared => entry.shared.to_string(),
            FilterField::Private => (!entry.shared).to_string(),
        };
        match &self.test {
            FilterPredicate::Set => !["", "false"].contains(&value.as_str()),
            FilterPredicate::Is(wanted) => value == *wanted,
            FilterPredicate::IsNot(other) => value != *other,
            FilterPredicate::Matches(pattern) => pattern.is_match(&value),
        }
    }
}

impl CacheFilter {
    /// Parses all filters of a request. Clients send an empty one if they have none.
    ///
    /// # Errors
    /// Returns an error that names the malformed part.
    pub fn parse(texts: &[String]) -> Result<Self, String> {
        let read = |text: &String| parts(text).map(FilterCondition::parse).collect::<Result<Vec<_>, _>>();
        let all = texts.iter().map(read).collect::<Result<Vec<_>, _>>()?;
        Ok(Self(all.into_iter().filter(|conditions| !conditions.is_empty()).collect()))
    }

    /// Returns whether there are no conditions, so that every entry matches.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn matches(&self, entry: &CacheEntry) -> bool {
        self.is_empty() || self.0.iter().any(|all| all.iter().all(|condition| condition.fits(entry)))
    }

    /// Returns whether the filter can select entries that images share: by their id, or because they are shared.
    pub fn can_select_shared(&self) -> bool {
        self.0.iter().flatten().any(|condition| matches!(condition.field, FilterField::Id | FilterField::Shared))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filter_selects_cache_entries_by_field() {
        let entry = CacheEntry {
            id: "abc".into(),
            parents: Vec::new(),
            kind: "regular".into(),
            description: "RUN a, b".into(),
            size: 0,
            created_at: 0,
            last_used_at: 0,
            usage_count: 0,
            shared: false,
            in_use: true,
        };
        let fits = |texts: &[&str]| {
            let texts: Vec<String> = texts.iter().map(|text| (*text).to_owned()).collect();
            CacheFilter::parse(&texts).map(|filter| filter.matches(&entry))
        };
        for texts in [
            [].as_slice(),
            &[""],
            &["id~=b"],
            &["id==x", "type=regular"],
            &["type==regular,inuse,private"],
            &["description==\"RUN a, b\""],
            &["shared!=true"],
        ] {
            assert_eq!(fits(texts), Ok(true), "{texts:?}");
        }
        for texts in [["id==ab"], ["type==regular,shared"], ["parents"], ["mutable==true"]] {
            assert_eq!(fits(&texts), Ok(false), "{texts:?}");
        }
        assert!(fits(&["size==1"]).unwrap_err().contains("expected one of the fields id,"));
        assert!(fits(&["id!x"]).unwrap_err().contains("expected ==, != or ~="));
        assert!(fits(&["id~=("]).unwrap_err().contains("invalid filter"));
    }
}
