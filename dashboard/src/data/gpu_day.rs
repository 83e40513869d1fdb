//! A GPU's allocations over the last day, from the cluster's task history.

use std::collections::HashMap;

use askama::Template;
use hoist_proto::{
    clock::Timestamp,
    label,
    spec::{QueueCaller, TaskState, TaskStatus},
};

use crate::{
    app::DashboardApp,
    data::{containers::node_names, usage_history::GpuHistory},
    text::short_time,
};

const SECONDS_PER_DAY: f64 = 24.0 * 3600.0;
/// The height of one GPU's timeline.
const TIMELINE_HEIGHT: f32 = 24.0;
/// The number of holder colours in the style sheet.
const HOLDER_COLOUR_COUNT: usize = 6;
/// The minimum visible width of an allocation, in percent of the day.
const MIN_BLOCK_PERCENT: f64 = 0.4;
/// The minimum width of a block that shows its holder's name, in percent of the day.
const MIN_LABEL_PERCENT: f64 = 7.0;

/// Identifies a GPU by its node, its kind and its name on that node.
pub type GpuKey = (String, String, String);

/// The time in which a task held a GPU, in percent of the day.
#[derive(Debug, Clone, PartialEq)]
pub struct GpuAllocation {
    pub who: String,
    /// A description of the allocation, with its start and end times.
    pub title: String,
    pub from: f64,
    pub length: f64,
}

/// Returns each GPU's allocations within the last day.
pub fn holds(app: &DashboardApp) -> HashMap<GpuKey, Vec<GpuAllocation>> {
    let Some(control) = app.state.member.control() else { return HashMap::new() };
    let (now, nodes) = (app.state.now(), node_names(app));
    let jobs: HashMap<String, (String, String)> = control
        .jobs(&QueueCaller::default())
        .into_iter()
        .map(|job| (job.id.to_string(), (job.user.clone(), format!("job {} {}", job.label(), job.spec.name))))
        .collect();
    let mut all: HashMap<GpuKey, Vec<GpuAllocation>> = HashMap::new();
    let archived = control.archived_tasks_with_devices(now - jiff::SignedDuration::from_secs_f64(SECONDS_PER_DAY));
    for task in control.tasks().iter().chain(archived.iter().flatten()).filter(|task| !task.devices.is_empty()) {
        let Some((from, length)) = span(&task.status, task.meta.created, now) else { continue };
        let node = task.node.as_ref().and_then(|node| nodes.get(node)).cloned();
        let node = node.unwrap_or_else(|| app.state.facts().host_name.clone());
        let job = task.spec.container.labels.get(label::JOB).and_then(|job| jobs.get(job)).cloned();
        let service = || (task.service_name.to_string(), format!("service {}", task.service_name));
        let (who, what) = job.unwrap_or_else(service);
        let began = now - jiff::SignedDuration::from_secs_f64((100.0 - from) * SECONDS_PER_DAY / 100.0);
        let title = format!("{who}, {what}, from {}", short_time(began, now));
        let hold = GpuAllocation { who, title, from, length };
        for device in &task.devices {
            let key = (node.clone(), device.kind.clone(), device.name.clone());
            all.entry(key).or_default().push(hold.clone());
        }
    }
    all
}

/// Returns when a task had its devices, as the beginning and the length in percent of the last day.
fn span(status: &TaskStatus, created: Timestamp, now: Timestamp) -> Option<(f64, f64)> {
    let percent =
        |time: Timestamp| (100.0 - now.duration_since(time).as_secs_f64() * 100.0 / SECONDS_PER_DAY).clamp(0.0, 100.0);
    let is_over = status.state > TaskState::Running;
    let from = percent(status.running_since.unwrap_or(created));
    let until = if is_over { percent(status.at) } else { 100.0 };
    (until > from).then_some((from, until - from))
}

/// The holders of GPUs with their hours, longest first. The order determines their colours.
#[derive(Debug, Default)]
pub struct GpuHolders(Vec<(String, f64)>);

impl GpuHolders {
    pub fn of(all: &HashMap<GpuKey, Vec<GpuAllocation>>) -> Self {
        let mut hours: HashMap<&str, f64> = HashMap::new();
        for hold in all.values().flatten() {
            *hours.entry(&hold.who).or_default() += hold.length * 0.24;
        }
        let mut hours: Vec<_> = hours.into_iter().map(|(who, hours)| (who.to_owned(), hours)).collect();
        hours.sort_by(|a, b| b.1.total_cmp(&a.1).then_with(|| a.0.cmp(&b.0)));
        Self(hours)
    }

    fn colour(&self, who: &str) -> usize {
        self.0.iter().position(|(known, _)| known == who).unwrap_or(0).min(HOLDER_COLOUR_COUNT - 1)
    }

    /// Returns each name with its colour and its hours.
    pub fn legend(&self) -> Vec<(usize, String)> {
        let line = |(who, hours): &(String, f64)| (self.colour(who), format!("{who} {}", format_hours(*hours)));
        self.0.iter().take(HOLDER_COLOUR_COUNT * 2).map(line).collect()
    }
}

/// Returns `1.5 h`, or minutes for less than an hour.
pub fn format_hours(hours: f64) -> String {
    if hours < 1.0 { format!("{:.0} min", (hours * 60.0).ceil()) } else { format!("{hours:.1} h") }
}

/// The timeline of one GPU's last day.
#[derive(Template)]
#[template(path = "gpu_day.html")]
pub struct GpuTimeline {
    pub name: String,
    /// `held 6.5 h, busy 40 %`.
    pub said: String,
    blocks: Vec<TimelineBlock>,
    /// The utilisation bars: x and width in percent, y and height in pixels.
    busy: Vec<[f32; 4]>,
}

struct TimelineBlock {
    x: f64,
    width: f64,
    colour: usize,
    /// The holder's name; empty if the block is too narrow for it.
    name: String,
    title: String,
}

impl GpuTimeline {
    pub fn new(name: String, holds: &[GpuAllocation], holders: &GpuHolders, track: Option<&GpuHistory>) -> Self {
        let block = |hold: &GpuAllocation| TimelineBlock {
            x: hold.from.min(100.0 - MIN_BLOCK_PERCENT),
            width: hold.length.max(MIN_BLOCK_PERCENT),
            colour: holders.colour(&hold.who),
            name: if hold.length < MIN_LABEL_PERCENT { String::new() } else { hold.who.clone() },
            title: hold.title.clone(),
        };
        let measured: Vec<_> = track.map(|track| track.day().collect()).unwrap_or_default();
        let place = |age: std::time::Duration| 100.0 - (age.as_secs_f64() * 100.0 / SECONDS_PER_DAY).min(100.0) as f32;
        let bar = |(from, until, busy): &(std::time::Duration, std::time::Duration, f32)| {
            let (x, height) = (place(*from), busy * (TIMELINE_HEIGHT - 2.0));
            [x, place(*until) - x, TIMELINE_HEIGHT - height, height]
        };
        let hours = holds.iter().map(|hold| hold.length * 0.24).sum::<f64>();
        let mut said = if hours > 0.0 { format!("held {}", format_hours(hours)) } else { "not held".to_owned() };
        if !measured.is_empty() {
            let busy = measured.iter().map(|(_, _, busy)| busy).sum::<f32>() / measured.len() as f32;
            said.push_str(&format!(", busy {:.0} %", busy * 100.0));
        }
        Self { name, said, blocks: holds.iter().map(block).collect(), busy: measured.iter().map(bar).collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeline_shows_when_a_gpu_was_allocated() {
        let now = Timestamp::from_second(1_000_000).unwrap();
        let ago = |hours: i64| now - jiff::SignedDuration::from_hours(hours);
        let span = |state, since: i64, at: i64| {
            let status = TaskStatus { state, running_since: Some(ago(since)), at: ago(at), ..TaskStatus::default() };
            span(&status, now, now)
        };
        assert_eq!(span(TaskState::Running, 12, 11), Some((50.0, 50.0)));
        assert_eq!(span(TaskState::Complete, 36, 18), Some((0.0, 25.0)));
        assert_eq!(span(TaskState::Failed, 48, 30), None);
        let hold = |who: &str, length| GpuAllocation { who: who.into(), title: String::new(), from: 0.0, length };
        let key = |name: &str| ("vm".to_owned(), "nvidia.com/gpu".to_owned(), name.to_owned());
        let holds = HashMap::from([
            (key("0"), vec![hold("anna", 10.0), hold("bert", 40.0)]),
            (key("1"), vec![hold("anna", 1.0)]),
        ]);
        let holders = GpuHolders::of(&holds);
        assert_eq!(holders.legend(), [(0, "bert 9.6 h".to_owned()), (1, "anna 2.6 h".to_owned())]);
        let day = GpuTimeline::new("GPU 0".into(), &holds[&key("0")], &holders, None).render().unwrap();
        assert!(day.contains("held 12.0 h") && day.contains(">anna<"), "{day}");
        assert_eq!(format_hours(0.01), "1 min");
    }
}
