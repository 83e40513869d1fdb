//! The time that a page's charts cover, and the releases within it.

use std::collections::BTreeMap;

use hoist_api::{
    error::ApiError,
    timeline::{TimelineQuery, query_local},
    usage::{KEPT_MINUTES, Minute, minute_of},
};
use hoist_proto::clock::Timestamp;
use hoist_timeline::{Entry, EntryKind};

use crate::{
    api::url_encode,
    app::DashboardApp,
    chart::{ChartMark, ChartTimeRanges},
    text::{plain, short_time},
};

/// The number of timeline entries that are searched for releases.
const MAX_ENTRIES: usize = 2000;

/// A span that users can choose.
pub struct ChartSpan {
    /// The value of the parameter `span`.
    pub name: &'static str,
    pub label: ChartTimeRanges,
    minutes: Minute,
    minutes_per_point: Minute,
}

/// The first is the default.
pub static SPANS: [ChartSpan; 4] = [
    ChartSpan { name: "1h", label: &[(usize::MAX, "last hour")], minutes: 60, minutes_per_point: 1 },
    ChartSpan { name: "12h", label: &[(usize::MAX, "last 12 hours")], minutes: 720, minutes_per_point: 3 },
    ChartSpan { name: "24h", label: &[(usize::MAX, "last 24 hours")], minutes: 1440, minutes_per_point: 5 },
    ChartSpan { name: "7d", label: &[(usize::MAX, "last 7 days")], minutes: KEPT_MINUTES, minutes_per_point: 30 },
];

/// Whose releases a chart shows.
#[derive(Clone, Copy)]
pub enum Releases<'a> {
    All,
    OfProject(&'a str),
    OfService(&'a str),
}

/// A span that ends now.
#[derive(Clone, Copy)]
pub struct ChartWindow {
    pub span: &'static ChartSpan,
    pub first: Minute,
}

impl ChartWindow {
    pub fn new(span: &str, now: Timestamp) -> Self {
        let span = SPANS.iter().find(|known| known.name == span).unwrap_or(&SPANS[0]);
        Self { span, first: (minute_of(now) + 1).saturating_sub(span.minutes) }
    }

    fn place_of(self, minute: Minute) -> Option<usize> {
        let offset = minute.checked_sub(self.first).filter(|offset| *offset < self.span.minutes)?;
        Some((offset / self.span.minutes_per_point) as usize)
    }

    /// Returns the points of a chart. `worst` chooses among the minutes of one point, so that no peak is averaged away.
    pub fn points(self, values: &[(Minute, f32)], worst: fn(f32, f32) -> f32) -> Vec<Option<f32>> {
        let mut points = vec![None; (self.span.minutes / self.span.minutes_per_point) as usize];
        for &(minute, value) in values {
            if let Some(point) = self.place_of(minute).and_then(|place| points.get_mut(place)) {
                *point = Some(point.map_or(value, |other| worst(other, value)));
            }
        }
        points
    }

    /// Formats a minute in the machine's time zone.
    pub fn format(self, minute: Minute) -> String {
        let form = if self.span.minutes == KEPT_MINUTES { "%b %d %H:%M" } else { "%H:%M" };
        start_of(minute).to_zoned_datetime(jiff::tz::TimeZone::system()).strftime(form).to_string()
    }

    /// Returns the labels of the start, the middle and the end.
    pub fn axis(self) -> Vec<String> {
        vec![self.format(self.first), self.format(self.first + self.span.minutes / 2), "now".into()]
    }

    /// Returns at most one mark for each point: its last rollback, or else its last release.
    pub async fn marks(self, app: &DashboardApp, releases: Releases<'_>) -> Result<Vec<ChartMark>, ApiError> {
        let query = TimelineQuery {
            since: Some(start_of(self.first)),
            project: if let Releases::OfProject(name) = releases { Some(name.to_owned()) } else { None },
            kinds: vec![EntryKind::Release, EntryKind::Rollback],
            limit: Some(MAX_ENTRIES),
            unfolded: true,
            ..TimelineQuery::default()
        };
        let rows = query_local(&app.state, query).await?.entries;

        let mut entries: Vec<Entry> = rows.into_iter().map(|row| row.entry).collect();
        entries.retain(Entry::changes_release);
        if let Releases::OfService(name) = releases {
            entries.retain(|entry| entry.subject.strip_prefix("service ") == Some(name));
        }
        entries.sort_by_key(|entry| (entry.kind == EntryKind::Rollback, entry.time));

        let by_place: BTreeMap<usize, &Entry> =
            entries.iter().filter_map(|entry| Some((self.place_of(minute_of(entry.time))?, entry))).collect();
        Ok(by_place.into_iter().map(|(place, entry)| self.mark(place, entry, app.state.now())).collect())
    }

    fn mark(self, place: usize, entry: &Entry, now: Timestamp) -> ChartMark {
        let since = start_of(minute_of(entry.time).saturating_sub(self.span.minutes_per_point));
        let project = url_encode(entry.project.as_deref().unwrap_or_default());
        ChartMark {
            place,
            class: entry.kind.name(),
            title: plain(&format!("{} {} {}", short_time(entry.time, now), entry.subject, entry.what)),
            link: format!("/timeline?project={project}&since={since}"),
        }
    }
}

fn start_of(minute: Minute) -> Timestamp {
    Timestamp::from_second(i64::from(minute) * 60).unwrap_or(Timestamp::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_spans_keep_peaks_and_gaps() {
        let now = 1_000_000;
        let values = [(now - KEPT_MINUTES, 7.0), (now - 60, 2.0), (now - 1, 9.0), (now, 1.0), (now + 1, 20.0)];

        let points = ChartWindow::new("7d", start_of(now)).points(&values, f32::max);

        assert_eq!(points[333..], [Some(2.0), None, Some(9.0)]);
        assert_eq!(points.iter().flatten().count(), 2);
    }
}
