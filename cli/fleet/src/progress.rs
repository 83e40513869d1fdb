//! Shows a line for each machine, while several of them are worked on at once.

use std::{cell::RefCell, time::Duration};

use hoist_cli_base::{
    printer::Printer,
    progress::{Mode, ProgressBoard, ProgressStatus},
};

const TICK_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(crate) struct Progress(RefCell<ProgressBoard>);

#[derive(Debug)]
pub(crate) struct ProgressLine<'a> {
    board: &'a RefCell<ProgressBoard>,
    name: String,
}

impl Progress {
    /// Shows the lines that `work` sets, until it ends.
    pub(crate) async fn show<T>(printer: Printer, title: &str, work: impl AsyncFnOnce(&Self) -> T) -> T {
        let progress = Self(RefCell::new(ProgressBoard::new(printer, Mode::Auto, title)));
        let mut work = std::pin::pin!(work(&progress));
        let mut ticks = tokio::time::interval(TICK_INTERVAL);

        let result = loop {
            tokio::select! {
                result = &mut work => break result,
                _ = ticks.tick() => progress.0.borrow_mut().tick(),
            }
        };
        progress.0.borrow_mut().finish();
        result
    }

    pub(crate) fn line(&self, name: &str) -> ProgressLine<'_> {
        ProgressLine { board: &self.0, name: name.to_owned() }
    }
}

impl ProgressLine<'_> {
    pub(crate) fn working(&self, state: &str) {
        self.set(state, ProgressStatus::Working, None);
    }

    pub(crate) fn transferring(&self, state: &str, bytes: u64, size: u64) {
        self.set(state, ProgressStatus::Working, Some((bytes, size)));
    }

    /// Shows `state` for a success. Errors are printed in full at the end of the command.
    pub(crate) fn end<T, E>(&self, state: &str, result: Result<T, E>) -> Result<T, E> {
        match result {
            Ok(_) => self.set(state, ProgressStatus::Done, None),
            Err(_) => self.set("failed", ProgressStatus::Failed, None),
        }
        result
    }

    pub(crate) fn warn(&self, text: &str) {
        self.board.borrow_mut().warn(&format!("{}: {text}", self.name));
    }

    fn set(&self, state: &str, status: ProgressStatus, bar: Option<(u64, u64)>) {
        self.board.borrow_mut().set(&self.name, &self.name, state, status, bar);
    }
}
