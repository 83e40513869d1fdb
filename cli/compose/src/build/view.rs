//! Shows a build to the user: its steps while it runs, and its warnings or its error at the end.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use hoist_args::build::BuildProgressMode;
use hoist_build_base::{
    BuildEvent,
    dockerfile::{Span, check::CheckWarning, describe::DockerfileDescription},
};
use hoist_cli_base::{failure::Failure, printer::Printer};
use hoist_docker::dto::build::BuildFailure;
use hoist_proto::unit;

use super::screen::{BuildLane, BuildScreen, first_line};

/// The view of one build on standard error.
#[derive(Debug)]
pub struct BuildView {
    screen: Arc<Mutex<BuildScreen>>,
    lane: BuildLane,
    printer: Printer,
    name: String,
    text: String,
    warnings: Vec<CheckWarning>,
    called: Option<DockerfileDescription>,
}

/// The view of several builds at once, with each step marked with its build's name.
#[derive(Debug, Clone)]
pub struct MultiBuildView {
    screen: Arc<Mutex<BuildScreen>>,
}

impl MultiBuildView {
    pub fn new(printer: Printer, mode: BuildProgressMode) -> Self {
        Self { screen: Arc::new(Mutex::new(BuildScreen::new(printer, mode))) }
    }

    /// Adds a build. The label is `None` if there is only one build.
    pub fn view(&self, label: Option<&str>) -> BuildView {
        let mut screen = self.screen();
        BuildView {
            lane: screen.add_lane(label.map(str::to_owned)),
            printer: screen.printer,
            screen: Arc::clone(&self.screen),
            name: "Dockerfile".to_owned(),
            text: String::new(),
            warnings: Vec::new(),
            called: None,
        }
    }

    /// Ends the view once all builds have ended.
    pub fn finish(&self) {
        self.screen().keep();
    }

    fn screen(&self) -> MutexGuard<'_, BuildScreen> {
        self.screen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl BuildView {
    /// Creates the view of a single build.
    pub fn new(printer: Printer, mode: BuildProgressMode) -> Self {
        MultiBuildView::new(printer, mode).view(None)
    }

    fn screen(&self) -> MutexGuard<'_, BuildScreen> {
        self.screen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the Dockerfile whose lines are shown with warnings and errors.
    pub fn dockerfile(&mut self, name: &str, text: &str) {
        name.clone_into(&mut self.name);
        text.clone_into(&mut self.text);
    }

    /// Returns whether the checks reported any warnings.
    pub fn has_warnings(&self) -> bool {
        !self.warnings.is_empty()
    }

    /// Prints text above the steps.
    pub fn say(&mut self, text: &str) {
        self.screen().say(text);
    }

    /// Prints a warning above the steps.
    pub fn warn(&mut self, text: &str) {
        let text = format!("{} {text}", self.printer.paint("WARNING:", "33"));
        self.tell(&text);
    }

    /// Reports how much of a context was sent.
    pub fn report_sent(&mut self, bytes: u64) {
        let label = self.lane.label.as_ref().map(|label| format!("[{label}] ")).unwrap_or_default();
        if self.screen().mode == BuildProgressMode::Plain {
            self.printer.say(format!("#0 {label}transferred context: {}", unit::format_bytes(bytes)));
        }
    }

    /// Stores the description of the Dockerfile that was requested with `--call`.
    pub fn set_call_result(&mut self, description: DockerfileDescription) {
        self.called = Some(description);
    }

    pub fn call_result(&self) -> Option<&DockerfileDescription> {
        self.called.as_ref()
    }

    pub fn checks(&mut self, warnings: Vec<CheckWarning>) {
        self.warnings = warnings;
    }

    pub fn event(&mut self, event: BuildEvent) {
        if let BuildEvent::Warning { message, span } = &event {
            let place = span.map(|span| format!("{}:{}: ", self.name, span.start)).unwrap_or_default();
            self.say(&format!("{} {place}{message}", self.printer.paint("WARNING:", "33")));
        }
        self.screen().event(&self.lane, event);
    }

    /// Updates the running times. Must be called regularly.
    pub fn tick(&mut self) {
        self.screen().tick();
    }

    /// Shows the end of a successful build, or the result of the checks.
    pub fn finish(&mut self, check: bool) {
        let alone = self.lane.label.is_none();
        let quiet = {
            let mut screen = self.screen();
            if alone {
                screen.keep();
            }
            screen.mode == BuildProgressMode::Quiet
        };
        if quiet && !check {
            return;
        }
        if check {
            for warning in &self.warnings {
                let line = warning.span.start.line;
                self.tell(&format!(
                    "{} {} - {}\n{}\n\n{}:{line}\n{}",
                    self.printer.paint("WARNING:", "33"),
                    warning.rule,
                    warning.url(),
                    warning.message,
                    self.name,
                    self.excerpt(warning.span)
                ));
            }
            self.tell(&match self.warnings.len() {
                0 => "Check complete, no warnings found.".to_owned(),
                1 => "Check complete, 1 warning has been found!".to_owned(),
                count => format!("Check complete, {count} warnings have been found!"),
            });
        } else {
            self.tell_warnings();
        }
    }

    fn tell_warnings(&self) {
        let count = self.warnings.len();
        if count == 0 {
            return;
        }
        let mut text = format!("\n {count} warning{} found:", if count == 1 { "" } else { "s" });
        for warning in &self.warnings {
            text.push_str(&format!(
                "\n - {}: {} ({}:{})",
                warning.rule,
                first_line(&warning.message),
                self.name,
                warning.span.start
            ));
        }
        self.tell(&self.printer.paint(&text, "33"));
    }

    /// Ends the view of a failed build. The returned failure contains the step's last lines, the lines of the
    /// Dockerfile and the error.
    pub fn failed(&mut self, failure: BuildFailure) -> Failure {
        let (name, mut lines): (String, Vec<String>) = {
            let mut screen = self.screen();
            screen.keep();
            match screen.failed(&self.lane) {
                Some(step) => (step.name.clone(), step.lines.iter().cloned().collect()),
                None => (String::new(), Vec::new()),
            }
        };
        self.tell_warnings();
        if lines.is_empty() {
            lines.clone_from(&failure.last_lines);
        }
        if !lines.is_empty() {
            let rule = "------";
            self.printer.say(format!("{rule}\n > {name}:\n{}\n{rule}", lines.join("\n")));
        }
        if let Some(span) = failure.span.filter(|span| span.start.line > 0) {
            self.printer.say(format!("{}:{}\n{}", self.name, span.start.line, self.excerpt(span)));
        }
        Failure::new(failure.message)
    }

    /// Prints text that the user has requested, even in quiet mode.
    fn tell(&self, text: &str) {
        let mut screen = self.screen();
        match screen.mode {
            BuildProgressMode::Quiet => self.printer.say(text),
            _ => screen.say(text),
        }
    }

    /// Returns the lines around a location, with its own lines marked.
    fn excerpt(&self, span: Span) -> String {
        let rule = "--------------------";
        let (first, last) = (span.start.line.max(1), span.end.line.max(span.start.line).min(span.start.line + 10));
        let mut text = format!("{rule}\n");
        for (index, line) in self.text.lines().enumerate() {
            let number = index as u32 + 1;
            if number + 2 >= first && number <= last + 2 {
                let mark = if (first..=last).contains(&number) { ">>>" } else { "   " };
                text.push_str(format!("{number:>4} | {mark} {line}").trim_end());
                text.push('\n');
            }
        }
        text.push_str(rule);
        text
    }
}

#[cfg(test)]
mod tests {
    use hoist_build_base::dockerfile::SourcePos;

    use super::*;

    #[test]
    fn excerpt_shows_the_surrounding_lines() {
        let mut view = BuildView::new(Printer::new(), BuildProgressMode::Quiet);
        view.dockerfile("Dockerfile", "FROM a\n\nRUN x \\\n  y\nCMD z\n\n\nEND");
        let span = Span { start: SourcePos { line: 3, column: 1 }, end: SourcePos { line: 4, column: 4 } };
        let rule = "--------------------";
        assert_eq!(
            view.excerpt(span),
            format!(
                "{rule}\n   1 |     FROM a\n   2 |\n   3 | >>> RUN x \\\n   4 | >>>   y\n   5 |     CMD z\n   6 |\n{rule}"
            )
        );
    }
}
