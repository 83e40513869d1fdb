//! Go's text/template as container tools use it for `--format`, and the types of Docker's API for templates.
//!
//! [`Template`] parses a template and renders a [`Value`]: `lex` splits the text into actions and words, `parse`
//! converts them to a flat [program](program), `run` executes it, and `functions` contains the functions that templates
//! can call. No function here recurses along a user's input, and the resources of a template are [limited](RenderLimits).
//!
//! [`api`] contains all fields that the API can return, so that unset ones are empty, and only names that the API does
//! not have are errors.
//!
//! This crate does not depend on the command line or the daemon.
#![forbid(unsafe_code)]

pub mod api;
mod display;
mod functions;
mod lex;
mod parse;
mod printf;
mod program;
mod run;
#[cfg(test)]
mod tests;
mod value;

pub use functions::FieldMatching;
pub use run::RenderLimits;
pub use value::{RowMethod, TemplateMap, TypedObject, Value};

/// A template that cannot be parsed or rendered.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("template column {column}: {message}")]
pub struct TemplateError {
    /// The column, counted from one.
    pub column: usize,
    pub message: String,
    pub unknown: Option<UnknownName>,
}

/// An unknown name, with suggestions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnknownName {
    pub name: String,
    /// The names that exist at this place.
    pub known: Vec<String>,
    /// The hint if none of them is similar.
    pub otherwise: String,
}

impl TemplateError {
    fn new(at: usize, message: impl Into<String>) -> Self {
        Self { column: at + 1, message: message.into(), unknown: None }
    }

    fn unknown(mut self, unknown: UnknownName) -> Self {
        self.unknown = Some(unknown);
        self
    }
}

/// A parsed template.
#[derive(Debug, Clone)]
pub struct Template {
    program: program::CompiledTemplate,
}

impl Template {
    /// Parses a template.
    ///
    /// # Errors
    /// Returns a [`TemplateError`] for the first invalid part.
    pub fn parse(text: &str) -> Result<Self, TemplateError> {
        Ok(Self { program: parse::parse(text)? })
    }

    /// Renders a value. Its fields are found by their names in Go or JSON, ignoring case.
    ///
    /// # Errors
    /// [`TemplateError`] if a field does not exist, a function does not support its arguments, or [`RenderLimits`] are
    /// exceeded.
    pub fn render(&self, data: &Value) -> Result<String, TemplateError> {
        self.render_within(data, FieldMatching::Any, RenderLimits::default())
    }

    /// Like [`render`](Self::render), but with explicit names and limits.
    ///
    /// # Errors
    /// Fails in the same cases as [`render`](Self::render).
    pub fn render_within(
        &self,
        data: &Value,
        names: FieldMatching,
        limits: RenderLimits,
    ) -> Result<String, TemplateError> {
        run::render(&self.program, data, names, limits)
    }

    /// Renders an object as Docker's client does: first with the field names of its type, then with those in its JSON.
    /// A template that mixes both is an error in Docker, but works here.
    ///
    /// # Errors
    /// Fails in the same cases as [`render`](Self::render).
    pub fn render_object(&self, kind: api::ApiObjectKind, object: serde_json::Value) -> Result<String, TemplateError> {
        let typed = api::value(kind, object.clone());
        let exact = |value: &Value| self.render_within(value, FieldMatching::Exact, RenderLimits::default());
        exact(&typed).or_else(|_| exact(&Value::from(object))).or_else(|_| self.render(&typed))
    }
}
