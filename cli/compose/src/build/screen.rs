//! Shows the steps of one or several builds, live or line by line.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use hoist_args::build::BuildProgressMode;
use hoist_build_base::{BuildEvent, StepId};
use hoist_cli_base::{escape, printer::Printer, progress::TerminalCanvas};
use hoist_proto::unit;
use indexmap::IndexMap;
use serde::Serialize;

/// Number of output lines shown for a running step.
const RUNNING_STEP_TAIL_LINES: usize = 5;

/// Number of output lines shown for a failed step.
const FAILED_STEP_TAIL_LINES: usize = 20;

/// Minimum time between two redraws.
const REDRAW_INTERVAL: Duration = Duration::from_millis(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DisplayedStepState {
    Planned,
    Running,
    Cached,
    Done,
    Failed,
    Canceled,
}

#[derive(Debug)]
pub(super) struct DisplayedStep {
    /// The step number in plain output. With a single build, it equals the step's own ID.
    number: StepId,
    pub name: String,
    pub state: DisplayedStepState,
    started: Option<Instant>,
    ended: Option<Instant>,
    pub lines: VecDeque<String>,
    progress: Option<(String, u64, Option<u64>)>,
}

/// A build's number on the screen, and the label for its steps if there are several builds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BuildLane {
    pub number: usize,
    pub label: Option<String>,
}

/// The progress display on standard error.
#[derive(Debug)]
pub(super) struct BuildScreen {
    pub printer: Printer,
    pub mode: BuildProgressMode,
    begun: Instant,
    steps: IndexMap<(usize, StepId), DisplayedStep>,
    canvas: TerminalCanvas,
    last: Option<Instant>,
    lanes: usize,
}

impl BuildScreen {
    pub fn new(printer: Printer, mode: BuildProgressMode) -> Self {
        let live = printer.live();
        let mode = match mode {
            BuildProgressMode::Auto if live => BuildProgressMode::Tty,
            BuildProgressMode::Auto => BuildProgressMode::Plain,
            mode => mode,
        };
        Self {
            printer,
            mode,
            begun: Instant::now(),
            steps: IndexMap::new(),
            canvas: TerminalCanvas::new(printer),
            last: None,
            lanes: 0,
        }
    }

    /// Adds a build.
    pub fn add_lane(&mut self, label: Option<String>) -> BuildLane {
        self.lanes += 1;
        BuildLane { number: self.lanes, label }
    }

    /// Prints text above the steps.
    pub fn say(&mut self, text: &str) {
        if self.mode == BuildProgressMode::Quiet {
            return;
        }
        self.canvas.erase();
        self.printer.say(text);
        self.draw();
    }

    /// Draws the steps a last time and leaves them on the screen; later output appears below.
    pub fn keep(&mut self) {
        self.draw();
        self.canvas.keep();
    }

    /// Returns a build's first failed step.
    pub fn failed(&self, lane: &BuildLane) -> Option<&DisplayedStep> {
        let own = self.steps.iter().filter(|((number, _), _)| *number == lane.number);
        own.map(|(_, step)| step).find(|step| step.state == DisplayedStepState::Failed)
    }

    /// Updates the steps. Warnings are handled by the build's view.
    pub fn event(&mut self, lane: &BuildLane, event: BuildEvent) {
        if self.mode == BuildProgressMode::Rawjson {
            self.raw(lane, &event);
        }
        let now = Instant::now();
        let of = |step: StepId| (lane.number, step);
        match event {
            BuildEvent::Planned(info) => {
                let number = match lane.label {
                    Some(_) => StepId(u32::try_from(self.steps.len() + 1).unwrap_or(u32::MAX)),
                    None => info.id,
                };
                let step = DisplayedStep {
                    number,
                    name: labelled(lane, info.name),
                    state: DisplayedStepState::Planned,
                    started: None,
                    ended: None,
                    lines: VecDeque::new(),
                    progress: None,
                };
                self.steps.insert(of(info.id), step);
            }
            BuildEvent::Started { step } => self.change(of(step), DisplayedStepState::Running, now, String::new),
            BuildEvent::Cached { step } => {
                self.change(of(step), DisplayedStepState::Cached, now, || "CACHED".to_owned())
            }
            BuildEvent::Done { step } => {
                let time = self.steps.get(&of(step)).and_then(|step| step.started).map(|started| now - started);
                let time = time.unwrap_or_default().as_secs_f64();
                self.change(of(step), DisplayedStepState::Done, now, || format!("DONE {time:.1}s"));
            }
            BuildEvent::Failed { step, message } => {
                self.change(of(step), DisplayedStepState::Failed, now, || format!("ERROR: {}", first_line(&message)));
            }
            BuildEvent::Canceled { step } => {
                self.change(of(step), DisplayedStepState::Canceled, now, || "CANCELED".to_owned())
            }
            BuildEvent::Output { step, line, .. } => self.output(of(step), line, now),
            BuildEvent::Progress { step, part, current, total } => {
                if let Some(step) = self.steps.get_mut(&of(step)) {
                    step.progress = Some((part, current, total));
                }
            }
            BuildEvent::Warning { .. } => {}
        }
        if self.mode == BuildProgressMode::Tty && self.last.is_none_or(|last| now - last >= REDRAW_INTERVAL) {
            self.draw();
        }
    }

    fn raw(&self, lane: &BuildLane, event: &BuildEvent) {
        #[derive(Serialize)]
        struct RawJsonLine<'a> {
            #[serde(skip_serializing_if = "Option::is_none")]
            build: &'a Option<String>,
            #[serde(flatten)]
            event: &'a BuildEvent,
        }
        if let Ok(line) = serde_json::to_string(&RawJsonLine { build: &lane.label, event }) {
            self.printer.say_verbatim(line);
        }
    }

    fn change(&mut self, id: (usize, StepId), state: DisplayedStepState, now: Instant, word: impl FnOnce() -> String) {
        let Some(step) = self.steps.get_mut(&id) else { return };
        step.state = state;
        match state {
            DisplayedStepState::Running => step.started = Some(now),
            _ => step.ended = Some(now),
        }
        if self.mode != BuildProgressMode::Plain {
            return;
        }
        let (number, name) = (step.number, step.name.clone());
        match state {
            DisplayedStepState::Running => self.printer.build_log(format!("{number} {name}")),
            DisplayedStepState::Cached if step.started.is_none() => {
                self.printer.build_log(format!("{number} {name}\n{number} {}", word()));
            }
            _ => self.printer.build_log(format!("{number} {}", word())),
        }
    }

    fn output(&mut self, id: (usize, StepId), line: String, now: Instant) {
        let line = if self.printer.err_is_terminal() { escape::strip_ansi(&line) } else { line };
        let Some(step) = self.steps.get_mut(&id) else { return };
        let since = step.started.map(|started| now - started).unwrap_or_default().as_secs_f64();
        if self.mode == BuildProgressMode::Plain {
            self.printer.build_log(format!("{} {since:.3} {line}", step.number));
        }
        if step.lines.len() == FAILED_STEP_TAIL_LINES {
            step.lines.pop_front();
        }
        step.lines.push_back(format!("{since:.3} {line}"));
    }

    /// Updates the running times. Must be called regularly.
    pub fn tick(&mut self) {
        let due = self.last.is_none_or(|last| last.elapsed() >= REDRAW_INTERVAL);
        if self.mode == BuildProgressMode::Tty
            && due
            && self.steps.values().any(|step| step.state == DisplayedStepState::Running)
        {
            self.draw();
        }
    }

    fn draw(&mut self) {
        if self.mode != BuildProgressMode::Tty || self.steps.is_empty() {
            return;
        }
        let (width, height) = TerminalCanvas::size();
        let now = Instant::now();
        self.last = Some(now);
        let lines = self.lines(width, height, now);
        self.canvas.draw(&lines);
    }

    fn lines(&self, width: usize, height: usize, now: Instant) -> Vec<String> {
        let over =
            |step: &&DisplayedStep| !matches!(step.state, DisplayedStepState::Planned | DisplayedStepState::Running);
        let shown: Vec<&DisplayedStep> =
            self.steps.values().filter(|step| step.state != DisplayedStepState::Planned).collect();
        let done = shown.iter().filter(|step| over(step)).count();
        let elapsed = (now - self.begun).as_secs_f64();
        let mut lines = vec![format!("[+] Building {elapsed:.1}s ({done}/{})", self.steps.len())];
        // If not everything fits, leave out finished steps first.
        let running = shown.iter().filter(|step| step.state == DisplayedStepState::Running).count();
        let tail = (height.saturating_sub(2 + running) / running.max(1)).min(RUNNING_STEP_TAIL_LINES);
        let needed: usize = shown.iter().map(|step| 1 + self.tail(step, tail).len()).sum();
        let mut skip = needed.saturating_sub(height - 2);
        for step in shown {
            if skip > 0 && over(&step) {
                skip -= 1;
                continue;
            }
            lines.push(self.line(step, width, now));
            lines.extend(self.tail(step, tail).into_iter().map(|line| {
                let line = clip(&format!("   {line}"), width);
                self.printer.paint(&line, "2")
            }));
        }
        lines.truncate(height.max(2) - 1);
        lines
    }

    fn tail<'s>(&self, step: &'s DisplayedStep, count: usize) -> Vec<&'s str> {
        if step.state != DisplayedStepState::Running {
            return Vec::new();
        }
        let skip = step.lines.len().saturating_sub(count);
        step.lines.iter().skip(skip).map(String::as_str).collect()
    }

    fn line(&self, step: &DisplayedStep, width: usize, now: Instant) -> String {
        const SPINNER_FRAMES: [char; 10] = ['⠋', '⠙', '⠹', '⠸', '⠼', '⠴', '⠦', '⠧', '⠇', '⠏'];
        let elapsed = step.started.map_or(Duration::ZERO, |started| step.ended.unwrap_or(now) - started);
        let (mark, colour, word) = match step.state {
            DisplayedStepState::Planned => (' ', "0", ""),
            DisplayedStepState::Running => {
                (SPINNER_FRAMES[(elapsed.as_millis() / 100) as usize % SPINNER_FRAMES.len()], "36", "")
            }
            DisplayedStepState::Cached => ('✔', "32", "CACHED "),
            DisplayedStepState::Done => ('✔', "32", ""),
            DisplayedStepState::Failed => ('✘', "31", "ERROR "),
            DisplayedStepState::Canceled => ('!', "33", "CANCELED "),
        };
        let progress = match (&step.progress, step.state) {
            (Some((part, current, total)), DisplayedStepState::Running) => {
                let total = total.map(|total| format!("/{}", unit::format_bytes(total))).unwrap_or_default();
                format!("  {part} {}{total}", unit::format_bytes(*current))
            }
            _ => String::new(),
        };
        let time = format!("{:.1}s", elapsed.as_secs_f64());
        let name = first_line(&step.name);
        let left = clip(&format!(" {mark} {word}{name}{progress}"), width.saturating_sub(time.len() + 1));
        let padding = width.saturating_sub(1 + time.len() + left.chars().count());
        let painted = left.replacen(mark, &self.printer.paint(&mark.to_string(), colour), 1);
        format!("{painted}{}{time}", " ".repeat(padding))
    }
}

/// Adds the build's label to a step name: `[stage 1/2] RUN …` becomes `[label stage 1/2] RUN …`.
fn labelled(lane: &BuildLane, name: String) -> String {
    match (&lane.label, name.strip_prefix('[')) {
        (Some(label), Some(rest)) => format!("[{label} {rest}"),
        (Some(label), None) => format!("[{label}] {name}"),
        (None, _) => name,
    }
}

pub(super) fn first_line(text: &str) -> &str {
    text.lines().next().unwrap_or_default()
}

/// Truncates text to the given width and removes control characters.
fn clip(text: &str, width: usize) -> String {
    let clean = escape::one_line(text);
    if clean.chars().count() <= width {
        return clean;
    }
    let mut short: String = clean.chars().take(width.saturating_sub(1)).collect();
    short.push('…');
    short
}

#[cfg(test)]
mod tests {
    use hoist_build_base::{StepInfo, StepOutputStream};

    use super::*;

    fn planned(screen: &mut BuildScreen, lane: &BuildLane, id: u32, name: &str) {
        let info = StepInfo { id: StepId(id), name: name.into(), stage: None, span: None, inputs: Vec::new() };
        screen.event(lane, BuildEvent::Planned(info));
    }

    #[test]
    fn small_terminal_still_shows_running_steps() {
        let mut screen = BuildScreen::new(Printer::new(), BuildProgressMode::Quiet);
        let lane = screen.add_lane(None);
        for id in 1..=9 {
            planned(&mut screen, &lane, id, &format!("[{id}/9] RUN step {id}"));
        }
        for id in 1..=7 {
            screen.event(&lane, BuildEvent::Cached { step: StepId(id) });
        }
        screen.event(&lane, BuildEvent::Started { step: StepId(8) });
        for line in 0..30 {
            let line = format!("line {line}\x1b[2J");
            screen.event(&lane, BuildEvent::Output { step: StepId(8), stream: StepOutputStream::Stdout, line });
        }
        let lines = screen.lines(40, 8, Instant::now());
        assert!(lines.len() < 8, "{lines:?}");
        assert!(lines[0].ends_with("(7/9)"));
        assert!(lines.iter().any(|line| line.contains("RUN step 8")), "{lines:?}");
        assert!(lines.iter().any(|line| line.contains("line 29") && !line.contains("\x1b[2J")), "{lines:?}");
    }

    #[test]
    fn steps_of_parallel_builds_are_labelled() {
        let mut screen = BuildScreen::new(Printer::new(), BuildProgressMode::Quiet);
        let lanes = ["app", "docs"].map(|label| screen.add_lane(Some(label.to_owned())));
        for lane in &lanes {
            planned(&mut screen, lane, 1, "load image busybox");
            planned(&mut screen, lane, 2, "[base 1/2] RUN x");
        }
        screen.event(&lanes[1], BuildEvent::Failed { step: StepId(2), message: "it broke".into() });
        let names: Vec<String> = screen.steps.values().map(|step| format!("{} {}", step.number, step.name)).collect();
        assert_eq!(
            names,
            [
                "#1 [app] load image busybox",
                "#2 [app base 1/2] RUN x",
                "#3 [docs] load image busybox",
                "#4 [docs base 1/2] RUN x"
            ]
        );
        assert!(screen.failed(&lanes[0]).is_none());
        assert_eq!(screen.failed(&lanes[1]).unwrap().name, "[docs base 1/2] RUN x");
    }
}
