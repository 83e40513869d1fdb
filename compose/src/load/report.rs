//! Collects errors and warnings, so that all of them are reported at once.

use std::{
    collections::BTreeSet,
    path::{Path as FsPath, PathBuf},
};

use super::node::SourceMark;
use super::options::ServiceErrorPolicy;
use super::pattern::KeyPath;
use crate::diagnostic::{Diagnostic, LoadError, SourceLocation};

/// The maximum number of errors that a single load reports.
const MAX_ERRORS: usize = 100;

#[derive(Debug, Default)]
pub(super) struct LoadReport {
    /// The user's current directory; messages name files below it by their relative paths.
    directory: PathBuf,
    /// The table of files that marks refer to.
    files: Vec<PathBuf>,
    errors: Vec<RecordedError>,
    warnings: Vec<Diagnostic>,
    /// The service that is being checked.
    service: Option<String>,
}

#[derive(Debug)]
struct RecordedError {
    mark: Option<SourceMark>,
    diagnostic: Diagnostic,
    /// The service that cannot be started because of this error; `None` if the project cannot be loaded.
    service: Option<String>,
    /// Whether the service is defined correctly, but starting it would fail.
    late: bool,
}

impl LoadReport {
    pub fn new(directory: PathBuf) -> LoadReport {
        LoadReport { directory, ..LoadReport::default() }
    }

    /// Returns a file's name for messages.
    pub fn display_name(&self, path: &FsPath) -> PathBuf {
        path.strip_prefix(&self.directory).unwrap_or(path).to_owned()
    }

    /// Returns the index of a file for marks.
    pub fn file(&mut self, path: PathBuf) -> u32 {
        let index = self.files.iter().position(|known| *known == path).unwrap_or_else(|| {
            self.files.push(path);
            self.files.len() - 1
        });
        u32::try_from(index).unwrap_or(u32::MAX)
    }

    pub fn place(&self, mark: SourceMark) -> Option<SourceLocation> {
        let file = self.display_name(self.files.get(mark.file as usize)?);
        (mark.line > 0).then_some(SourceLocation { file, line: mark.line as usize, column: mark.column as usize })
    }

    /// Returns every file that was read.
    pub fn files(&self) -> &[PathBuf] {
        &self.files
    }

    /// Sets the service to which the following errors belong, or none.
    pub fn set_service(&mut self, service: Option<&str>) {
        self.service = service.map(str::to_owned);
    }

    pub fn error(&mut self, mark: SourceMark, message: impl Into<String>) {
        self.push(Some(mark), message.into(), self.service.clone(), false);
    }

    /// Reports an error that would only occur when the service is started.
    pub fn late_error(&mut self, mark: SourceMark, message: impl Into<String>) {
        self.push(Some(mark), message.into(), self.service.clone(), true);
    }

    pub fn error_at(&mut self, mark: SourceMark, path: &KeyPath, message: impl std::fmt::Display) {
        let subject = path.subject();
        let message = if subject.is_empty() { message.to_string() } else { format!("{subject}: {message}") };
        let service = match path.steps() {
            [section, service, ..] if section == "services" => Some(service.clone()),
            _ => self.service.clone(),
        };
        self.push(Some(mark), message, service, false);
    }

    pub fn plain_error(&mut self, message: impl Into<String>) {
        self.push(None, message.into(), None, false);
    }

    fn push(&mut self, mark: Option<SourceMark>, message: String, service: Option<String>, late: bool) {
        let diagnostic = Diagnostic { place: mark.and_then(|mark| self.place(mark)), message };
        let known = self.errors.iter().any(|found| found.diagnostic == diagnostic);
        if !known && self.errors.len() < MAX_ERRORS {
            self.errors.push(RecordedError { mark, diagnostic, service, late });
        }
    }

    /// Ignores errors in services that will not be started, and returns those services.
    pub fn ignore_unneeded_services(
        &mut self,
        faults: ServiceErrorPolicy,
        is_needed: impl Fn(&str) -> bool,
    ) -> BTreeSet<String> {
        let mut passed = BTreeSet::new();
        for found in std::mem::take(&mut self.errors) {
            match &found.service {
                Some(service) if faults == ServiceErrorPolicy::PassOver || !is_needed(service) => {
                    passed.insert(service.clone());
                }
                Some(_) if faults == ServiceErrorPolicy::Check && found.late => self.warnings.push(found.diagnostic),
                _ => self.errors.push(found),
            }
        }
        passed
    }

    pub fn warn(&mut self, mark: Option<SourceMark>, message: impl Into<String>) {
        let diagnostic = Diagnostic { place: mark.and_then(|m| self.place(m)), message: message.into() };
        if !self.warnings.contains(&diagnostic) && self.warnings.len() < MAX_ERRORS {
            self.warnings.push(diagnostic);
        }
    }

    pub fn has_errors(&self) -> bool {
        !self.errors.is_empty()
    }

    pub fn take_warnings(&mut self) -> Vec<Diagnostic> {
        std::mem::take(&mut self.warnings)
    }

    /// Returns the error that ends the load, with its parts in the order of files and lines.
    pub fn fail(&mut self) -> LoadError {
        let mut errors = std::mem::take(&mut self.errors);
        errors.sort_by_key(|found| found.mark.map(|m| (m.file, m.line, m.column)));
        let errors = errors.into_iter().map(|found| found.diagnostic).collect();
        LoadError { errors, warnings: self.take_warnings() }
    }

    /// Ends the load if there are any errors so far.
    pub fn checkpoint(&mut self) -> Result<(), LoadError> {
        if self.has_errors() { Err(self.fail()) } else { Ok(()) }
    }
}
