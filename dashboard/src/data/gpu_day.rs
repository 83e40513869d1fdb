//! A GPU's last day: who held it and when, from the tasks that the cluster remembers.

use std::collections::HashMap;

use askama::Template;
use hoist_proto::{
    clock::Timestamp,
    label,
    spec::{Caller, TaskState, TaskStatus},
};

use crate::{app::App, data::containers::node_names, samples::GpuTrack, text::clock};

const DAY: f64 = 24.0 * 3600.0;
/// The height of the picture of one GPU.
const HEIGHT: f32 = 24.0;
/// The style sheet has so many colours for holders.
const COLOURS: usize = 6;
/// What was held for a shorter part of the day, in percent, would not be seen.
const LEAST: f64 = 0.4;
/// A name needs this part of the day, in percent, to be written into the picture.
const ROOM: f64 = 7.0;

/// A GPU by its node, its kind and its name there.
pub type Key = (String, String, String);

/// The time in which a task held a GPU, in percent of the day.
#[derive(Debug, Clone, PartialEq)]
pub struct Hold {
    pub who: String,
    /// What it was held for, with its times.
    pub title: String,
    pub from: f64,
    pub length: f64,
}

/// Returns who has held each GPU within the last day.
pub fn holds(app: &App) -> HashMap<Key, Vec<Hold>> {
    let Some(control) = app.state.member.control() else { return HashMap::new() };
    let (now, nodes) = (app.state.now(), node_names(app));
    let jobs: HashMap<String, (String, String)> = control
        .jobs(&Caller::default())
        .into_iter()
        .map(|job| (job.id.to_string(), (job.user.clone(), format!("job {} {}", job.label(), job.spec.name))))
        .collect();
    let mut all: HashMap<Key, Vec<Hold>> = HashMap::new();
    for task in control.tasks().iter().filter(|task| !task.devices.is_empty()) {
        let Some((from, length)) = span(&task.status, task.meta.created, now) else { continue };
        let node = task.node.as_ref().and_then(|node| nodes.get(node)).cloned();
        let node = node.unwrap_or_else(|| app.state.facts().host_name.clone());
        let job = task.spec.container.labels.get(label::JOB).and_then(|job| jobs.get(job)).cloned();
        let service = || (task.service_name.to_string(), format!("service {}", task.service_name));
        let (who, what) = job.unwrap_or_else(service);
        let began = now - jiff::SignedDuration::from_secs_f64((100.0 - from) * DAY / 100.0);
        let title = format!("{who}, {what}, from {}", clock(began, now));
        let hold = Hold { who, title, from, length };
        for device in &task.devices {
            let key = (node.clone(), device.kind.clone(), device.name.clone());
            all.entry(key).or_default().push(hold.clone());
        }
    }
    all
}

/// Returns when a task had its devices, as the beginning and the length in percent of the last day.
fn span(status: &TaskStatus, created: Timestamp, now: Timestamp) -> Option<(f64, f64)> {
    let percent = |time: Timestamp| (100.0 - now.duration_since(time).as_secs_f64() * 100.0 / DAY).clamp(0.0, 100.0);
    let is_over = status.state > TaskState::Running;
    let from = percent(status.running_since.unwrap_or(created));
    let until = if is_over { percent(status.at) } else { 100.0 };
    (until > from).then_some((from, until - from))
}

/// Who has held GPUs, with the colour of each; those with the most time first.
#[derive(Debug, Default)]
pub struct Holders(Vec<(String, f64)>);

impl Holders {
    pub fn of(all: &HashMap<Key, Vec<Hold>>) -> Self {
        let mut hours: HashMap<&str, f64> = HashMap::new();
        for hold in all.values().flatten() {
            *hours.entry(&hold.who).or_default() += hold.length * 0.24;
        }
        let mut hours: Vec<_> = hours.into_iter().map(|(who, hours)| (who.to_owned(), hours)).collect();
        hours.sort_by(|a, b| b.1.total_cmp(&a.1).then_with(|| a.0.cmp(&b.0)));
        Self(hours)
    }

    fn colour(&self, who: &str) -> usize {
        self.0.iter().position(|(known, _)| known == who).unwrap_or(0).min(COLOURS - 1)
    }

    /// Returns each name with its colour and its hours.
    pub fn legend(&self) -> Vec<(usize, String)> {
        let line = |(who, hours): &(String, f64)| (self.colour(who), format!("{who} {}", hours_in_words(*hours)));
        self.0.iter().take(COLOURS * 2).map(line).collect()
    }
}

/// Returns `1.5 h`, or minutes for less than an hour.
pub fn hours_in_words(hours: f64) -> String {
    if hours < 1.0 { format!("{:.0} min", (hours * 60.0).ceil()) } else { format!("{hours:.1} h") }
}

/// The picture of one GPU's day.
#[derive(Template)]
#[template(path = "gpu_day.html")]
pub struct Day {
    pub name: String,
    /// `held 6.5 h, busy 40 %`.
    pub said: String,
    blocks: Vec<Block>,
    /// How busy it was: x and width in percent, y and height in pixels.
    busy: Vec<[f32; 4]>,
}

struct Block {
    x: f64,
    width: f64,
    colour: usize,
    /// Empty if there is no room for it.
    name: String,
    title: String,
}

impl Day {
    pub fn new(name: String, holds: &[Hold], holders: &Holders, track: Option<&GpuTrack>) -> Self {
        let block = |hold: &Hold| Block {
            x: hold.from.min(100.0 - LEAST),
            width: hold.length.max(LEAST),
            colour: holders.colour(&hold.who),
            name: if hold.length < ROOM { String::new() } else { hold.who.clone() },
            title: hold.title.clone(),
        };
        let measured: Vec<_> = track.map(|track| track.day().collect()).unwrap_or_default();
        let place = |age: std::time::Duration| 100.0 - (age.as_secs_f64() * 100.0 / DAY).min(100.0) as f32;
        let bar = |(from, until, busy): &(std::time::Duration, std::time::Duration, f32)| {
            let (x, height) = (place(*from), busy * (HEIGHT - 2.0));
            [x, place(*until) - x, HEIGHT - height, height]
        };
        let hours = holds.iter().map(|hold| hold.length * 0.24).sum::<f64>();
        let mut said = if hours > 0.0 { format!("held {}", hours_in_words(hours)) } else { "not held".to_owned() };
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
    fn a_day_has_the_times_in_which_a_gpu_was_held() {
        let now = Timestamp::from_second(1_000_000).unwrap();
        let ago = |hours: i64| now - jiff::SignedDuration::from_hours(hours);
        let span = |state, since: i64, at: i64| {
            let status = TaskStatus { state, running_since: Some(ago(since)), at: ago(at), ..TaskStatus::default() };
            span(&status, now, now)
        };
        assert_eq!(span(TaskState::Running, 12, 11), Some((50.0, 50.0)));
        assert_eq!(span(TaskState::Complete, 36, 18), Some((0.0, 25.0)));
        assert_eq!(span(TaskState::Failed, 48, 30), None);
        let hold = |who: &str, length| Hold { who: who.into(), title: String::new(), from: 0.0, length };
        let key = |name: &str| ("vm".to_owned(), "nvidia.com/gpu".to_owned(), name.to_owned());
        let holds = HashMap::from([
            (key("0"), vec![hold("anna", 10.0), hold("bert", 40.0)]),
            (key("1"), vec![hold("anna", 1.0)]),
        ]);
        let holders = Holders::of(&holds);
        assert_eq!(holders.legend(), [(0, "bert 9.6 h".to_owned()), (1, "anna 2.6 h".to_owned())]);
        let day = Day::new("GPU 0".into(), &holds[&key("0")], &holders, None).render().unwrap();
        assert!(day.contains("held 12.0 h") && day.contains(">anna<"), "{day}");
        assert_eq!(hours_in_words(0.01), "1 min");
    }
}
