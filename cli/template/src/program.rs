//! A compiled template: a flat list of steps, with jumps for its blocks and a stack for its values.

use std::collections::HashMap;

use crate::Value;

#[derive(Debug, Clone, Default)]
pub struct CompiledTemplate {
    pub steps: Vec<TemplateInstruction>,
    pub main: TemplateRoutine,
    /// The bodies of `{{define}}` and `{{block}}`.
    pub defined: HashMap<String, TemplateRoutine>,
}

/// The start of a body, and the resources that it needs.
#[derive(Debug, Clone, Copy, Default)]
pub struct TemplateRoutine {
    pub start: usize,
    /// The number of variables, including the values of `.`; the first one is `$`.
    pub slots: usize,
    /// The maximum number of nested loops.
    pub loops: usize,
}

#[derive(Debug, Clone)]
pub struct TemplateInstruction {
    /// The position in the template's text.
    pub at: usize,
    pub act: TemplateOp,
}

/// An operation. `to`, `end` and `otherwise` are indices of steps.
#[derive(Debug, Clone)]
pub enum TemplateOp {
    /// Writes text.
    Text(String),
    /// Writes the top value.
    Print,
    Push(Value),
    Load(usize),
    Store(usize),
    /// Replaces the top value by one of its fields.
    Field {
        name: String,
        /// In a condition, an object of unknown type may lack the field.
        is_condition: bool,
    },
    /// Calls a function with the top values, and with the one below them if it is piped in.
    Call {
        function: &'static str,
        arguments: usize,
        is_piped: bool,
    },
    /// Like `Call`, but for a value, which accepts arguments only if it is a method.
    Apply {
        arguments: usize,
        is_piped: bool,
    },
    /// Short-circuits an `and` or `or` if the top value determines the result.
    Decide {
        on: bool,
        is_piped: bool,
        to: usize,
    },
    Jump {
        to: usize,
    },
    JumpUnless {
        to: usize,
    },
    /// Starts a loop over the top value.
    Range {
        number: usize,
        otherwise: usize,
    },
    /// Moves to the next item of a loop.
    Next {
        number: usize,
        dot: usize,
        key: Option<usize>,
        value: Option<usize>,
        end: usize,
    },
    /// Runs a defined body with the top value as its `.`.
    Template(String),
    Return,
}
