//! Finds the rows of a page in the index.

use std::collections::BTreeMap;

use hoist_proto::clock::Timestamp;
use hoist_timeline::{Entry, EntryKind, Severity};

use crate::{
    fold::{Row, fold},
    index::{Position, Slot, name_key, nanos},
};

/// Which entries to show. An empty list selects everything.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    pub since: Option<Timestamp>,
    pub until: Option<Timestamp>,
    pub project: Option<String>,
    pub nodes: Vec<String>,
    pub kinds: Vec<EntryKind>,
    pub user: Option<String>,
    /// Only refusals, and what some user has asked for.
    pub audit: bool,
    /// The lowest severity.
    pub severity: Option<Severity>,
    /// The number of rows.
    pub limit: usize,
    /// Only rows that begin before this.
    pub before: Option<Position>,
    pub unfolded: bool,
}

/// The newest rows of a selection.
#[derive(Debug)]
pub struct Page {
    /// Newest first.
    pub entries: Vec<FoldedEntry>,
    /// Where the next page ends, if there is one.
    pub next: Option<Position>,
    /// The kinds of which entries in the page's period were removed for lack of space, with the newest such time.
    pub thinned: BTreeMap<EntryKind, Timestamp>,
}

/// An entry and its repetitions.
#[derive(Debug)]
pub struct FoldedEntry {
    /// The first occurrence, with the log of the last.
    pub entry: Entry,
    pub count: u64,
    pub last_time: Timestamp,
}

impl Selection {
    pub(crate) fn has_kind(&self, kind: EntryKind) -> bool {
        self.kinds.is_empty() || self.kinds.contains(&kind)
    }

    /// Returns the page's rows among the slots that match, oldest first, and where the next page ends.
    pub(crate) fn rows<'a>(&self, slots: &'a [Slot]) -> (Vec<Row<'a>>, Option<Position>) {
        let mut matching: Vec<&Slot> = slots.iter().collect();
        matching.sort_by_key(|slot| slot.position);

        // Folding comes before paging, so that counts do not depend on the size of a page.
        let mut rows = if self.unfolded { matching.into_iter().map(Row::single).collect() } else { fold(&matching) };
        if let Some(before) = self.before {
            rows.truncate(rows.partition_point(|row| row.first.position < before));
        }

        let page = rows.split_off(rows.len().saturating_sub(self.limit));
        let next = page.first().filter(|_| !rows.is_empty()).map(|row| row.first.position);
        (page, next)
    }

    pub(crate) fn matcher(&self) -> impl Fn(&Slot) -> bool {
        let period = self.since.map_or(i64::MIN, nanos)..=self.until.map_or(i64::MAX, nanos);
        let project = name_key(self.project.as_deref());
        let user = name_key(self.user.as_deref());
        let nodes: Vec<u64> = self.nodes.iter().map(|node| name_key(Some(node))).collect();

        move |slot| {
            period.contains(&slot.position.time)
                && (self.project.is_none() || slot.project == project)
                && (nodes.is_empty() || nodes.contains(&slot.node))
                && (self.user.is_none() || slot.user == user)
                && (!self.audit || slot.user != name_key(None) || slot.kind == EntryKind::Refusal)
                && self.has_kind(slot.kind)
                && self.severity.is_none_or(|lowest| slot.severity >= lowest)
        }
    }
}
