//! Filters of `du` and `prune`, in containerd's language: `type==regular,inuse` and the like.

use hoist_build::CacheEntry;
use regex::Regex;

/// A filter for entries of the build cache: an entry must meet all conditions of at least one group.
#[derive(Debug, Default)]
pub struct Filter(Vec<Vec<Condition>>);

#[derive(Debug)]
struct Condition {
    field: Field,
    test: Test,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Field {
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
enum Test {
    /// Only a field: it must be true, or not empty.
    Set,
    Is(String),
    IsNot(String),
    Matches(Regex),
}

const FIELDS: [(&str, Field); 9] = [
    ("id", Field::Id),
    ("parents", Field::Parents),
    ("description", Field::Description),
    ("type", Field::Type),
    ("inuse", Field::InUse),
    ("mutable", Field::Mutable),
    ("immutable", Field::Immutable),
    ("shared", Field::Shared),
    ("private", Field::Private),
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

impl Condition {
    fn parse(part: &str) -> Result<Self, String> {
        let end = part.find(['=', '!', '~']).unwrap_or(part.len());
        let (name, rest) = part.split_at(end);
        let field = FIELDS.iter().find(|(known, _)| *known == name.trim()).map(|(_, field)| *field);
        let field = field.ok_or_else(|| {
            let known: Vec<&str> = FIELDS.iter().map(|(name, _)| *name).collect();
            format!("invalid filter {part:?}: expected one of the fields {}", known.join(", "))
        })?;
        let value = |text: &str| text.trim().trim_matches('"').to_owned();
        let test = if rest.is_empty() {
            Test::Set
        } else if let Some(text) = rest.strip_prefix("!=") {
            Test::IsNot(value(text))
        } else if let Some(text) = rest.strip_prefix("~=") {
            Test::Matches(Regex::new(&value(text)).map_err(|error| format!("invalid filter {part:?}: {error}"))?)
        } else if let Some(text) = rest.strip_prefix("==").or_else(|| rest.strip_prefix('=')) {
            Test::Is(value(text))
        } else {
            return Err(format!("invalid filter {part:?}: expected ==, != or ~= after the field"));
        };
        Ok(Self { field, test })
    }

    fn fits(&self, entry: &CacheEntry) -> bool {
        let mutable = entry.kind == "exec.cachemount";
        let value = match self.field {
            Field::Id => entry.id.clone(),
            Field::Parents => entry.parents.join(";"),
            Field::Description => entry.description.clone(),
            Field::Type => entry.kind.clone(),
            Field::InUse => entry.in_use.to_string(),
            Field::Mutable => mutable.to_string(),
            Field::Immutable => (!mutable).to_string(),
            Field::Shared => entry.shared.to_string(),
            Field::Private => (!entry.shared).to_string(),
        };
        match &self.test {
            Test::Set => !["", "false"].contains(&value.as_str()),
            Test::Is(wanted) => value == *wanted,
            Test::IsNot(other) => value != *other,
            Test::Matches(pattern) => pattern.is_match(&value),
        }
    }
}

impl Filter {
    /// Parses all filters of a request. Clients send an empty one if they have none.
    ///
    /// # Errors
    /// Names the malformed part.
    pub fn parse(texts: &[String]) -> Result<Self, String> {
        let read = |text: &String| parts(text).map(Condition::parse).collect::<Result<Vec<_>, _>>();
        let all = texts.iter().map(read).collect::<Result<Vec<_>, _>>()?;
        Ok(Self(all.into_iter().filter(|conditions| !conditions.is_empty()).collect()))
    }

    /// Returns whether there are no conditions, so that every entry matches.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn fits(&self, entry: &CacheEntry) -> bool {
        self.is_empty() || self.0.iter().any(|all| all.iter().all(|condition| condition.fits(entry)))
    }

    /// Returns whether it can select entries that images share: by their id, or because they are shared.
    pub fn picks_shared(&self) -> bool {
        self.0.iter().flatten().any(|condition| matches!(condition.field, Field::Id | Field::Shared))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_picked_by_their_fields() {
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
            Filter::parse(&texts).map(|filter| filter.fits(&entry))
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
