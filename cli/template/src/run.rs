//! Executes compiled templates.

use std::{fmt::Write, ops::Range};

use crate::{
    TemplateError, UnknownName, Value,
    functions::{self, FieldMatching},
    program::{CompiledTemplate, TemplateOp, TemplateRoutine},
    value::MapKind,
};

/// The limits for rendering a template; exceeding one is an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RenderLimits {
    /// The maximum number of steps to execute.
    pub steps: u64,
    /// The maximum size of the result, and of each intermediate text, in bytes.
    pub length: usize,
    /// The maximum depth of nested templates.
    pub depth: usize,
}

impl Default for RenderLimits {
    fn default() -> Self {
        Self { steps: 100_000_000, length: 256 << 20, depth: 100_000 }
    }
}

pub fn render(
    program: &CompiledTemplate,
    data: &Value,
    names: FieldMatching,
    limits: RenderLimits,
) -> Result<String, TemplateError> {
    let mut run = TemplateInterpreter { stack: Vec::new(), out: String::new(), names, limits };
    let mut calls = vec![CallFrame::new(program.main, data.clone(), 0)];
    let mut next = program.main.start;
    let mut left = limits.steps;
    while let Some(call) = calls.last_mut() {
        let Some(step) = program.steps.get(next) else { break };
        next += 1;
        let fail = |message: String| TemplateError::new(step.at, message);
        left = left.checked_sub(1).ok_or_else(|| {
            fail(format!("the template takes more than {} steps; it may contain an infinite loop", limits.steps))
        })?;
        match &step.act {
            TemplateOp::Jump { to } => next = *to,
            TemplateOp::JumpUnless { to } => {
                if !run.pop().is_true() {
                    next = *to;
                }
            }
            TemplateOp::Load(slot) => run.stack.push(call.slots[*slot].clone()),
            TemplateOp::Store(slot) => call.slots[*slot] = run.pop(),
            TemplateOp::Range { number, otherwise } => match RangeItems::of(run.pop()).map_err(fail)? {
                Some(items) => call.loops[*number] = items,
                None => next = *otherwise,
            },
            TemplateOp::Next { number, dot, key, value, end } => match call.loops[*number].next() {
                None => next = *end,
                Some((index, item)) => {
                    if let Some(slot) = key {
                        call.slots[*slot] = index;
                    }
                    if let Some(slot) = value {
                        call.slots[*slot] = item.clone();
                    }
                    call.slots[*dot] = item;
                }
            },
            TemplateOp::Template(name) => {
                let routine =
                    program.defined.get(name).ok_or_else(|| fail(format!("template {name:?} not defined")))?;
                if calls.len() >= limits.depth {
                    return Err(fail(format!("templates are nested more than {} deep", limits.depth)));
                }
                calls.push(CallFrame::new(*routine, run.pop(), next));
                next = routine.start;
            }
            TemplateOp::Return => {
                next = call.back;
                calls.pop();
            }
            act => {
                if let Some(to) = run.act(act).map_err(|mistake| mistake.at(step.at))? {
                    next = to;
                }
            }
        }
    }
    Ok(run.out)
}

/// A body that is being executed.
struct CallFrame {
    slots: Vec<Value>,
    loops: Vec<RangeItems>,
    /// The step to return to.
    back: usize,
}

impl CallFrame {
    fn new(routine: TemplateRoutine, dot: Value, back: usize) -> Self {
        let mut slots = vec![Value::Missing; routine.slots.max(1)];
        slots[0] = dot;
        Self { slots, loops: (0..routine.loops).map(|_| RangeItems::Numbers(0..0)).collect(), back }
    }
}

/// The remaining items of a loop.
enum RangeItems {
    Pairs(std::vec::IntoIter<(Value, Value)>),
    Numbers(Range<i64>),
}

impl RangeItems {
    /// Returns the items of a value, or `None` if there are none.
    fn of(value: Value) -> Result<Option<Self>, String> {
        let pairs: Vec<(Value, Value)> = match value {
            Value::Missing | Value::Nil | Value::List(None) => return Ok(None),
            Value::Int(count) => return Ok((count > 0).then_some(Self::Numbers(0..count))),
            Value::List(Some(values)) => (0..).map(Value::Int).zip(values.iter().cloned()).collect(),
            Value::Bytes(bytes) => {
                (0..).map(Value::Int).zip(bytes.iter().map(|byte| Value::Int(i64::from(*byte)))).collect()
            }
            Value::Map(map) => {
                // Go iterates over maps in the order of their keys.
                let mut entries: Vec<_> = map.entries.iter().collect();
                entries.sort_by_key(|(key, _)| *key);
                entries.into_iter().map(|(key, value)| (Value::Str(key.clone()), value.clone())).collect()
            }
            other => return Err(format!("cannot range over {}", other.kind())),
        };
        Ok((!pairs.is_empty()).then(|| Self::Pairs(pairs.into_iter())))
    }

    fn next(&mut self) -> Option<(Value, Value)> {
        match self {
            Self::Pairs(pairs) => pairs.next(),
            Self::Numbers(numbers) => numbers.next().map(|number| (Value::Int(number), Value::Int(number))),
        }
    }
}

/// An error without its position, which is added later.
struct EvalError(String, Option<UnknownName>);

impl EvalError {
    fn at(self, at: usize) -> TemplateError {
        let error = TemplateError::new(at, self.0);
        match self.1 {
            Some(unknown) => error.unknown(unknown),
            None => error,
        }
    }
}

impl From<String> for EvalError {
    fn from(message: String) -> Self {
        Self(message, None)
    }
}

struct TemplateInterpreter {
    stack: Vec<Value>,
    out: String,
    names: FieldMatching,
    limits: RenderLimits,
}

impl TemplateInterpreter {
    /// Removes the top value. The parser guarantees that there is one.
    fn pop(&mut self) -> Value {
        self.stack.pop().unwrap_or_default()
    }

    /// Executes an operation; returns the step to continue with, unless it is the next one.
    fn act(&mut self, act: &TemplateOp) -> Result<Option<usize>, EvalError> {
        match act {
            TemplateOp::Text(text) => self.write(format_args!("{text}"))?,
            TemplateOp::Print => {
                let value = self.pop();
                self.write(format_args!("{value}"))?;
            }
            TemplateOp::Push(value) => self.stack.push(value.clone()),
            TemplateOp::Field { name, is_condition } => {
                let value = self.pop();
                let field = self.field(&value, name, *is_condition)?;
                self.stack.push(field);
            }
            TemplateOp::Call { function, arguments, is_piped } => {
                let values = self.arguments(*arguments, *is_piped);
                let result = functions::call(function, &values, self.names, self.limits.length);
                self.stack.push(result.map_err(|message| format!("{function}: {message}"))?);
            }
            TemplateOp::Apply { arguments, is_piped } => {
                let values = self.stack.split_off(self.stack.len().saturating_sub(*arguments));
                let result = match self.pop() {
                    Value::Method(method) => {
                        let piped = if *is_piped { Some(self.pop()) } else { None };
                        method(&values.into_iter().chain(piped).collect::<Vec<_>>())?
                    }
                    value if *arguments > 0 || *is_piped => {
                        return Err(format!("{} takes no arguments", value.kind()).into());
                    }
                    value => value,
                };
                self.stack.push(result);
            }
            TemplateOp::Decide { on, is_piped, to } => {
                let value = self.pop();
                if value.is_true() == *on {
                    if *is_piped {
                        self.pop();
                    }
                    self.stack.push(value);
                    return Ok(Some(*to));
                }
            }
            // The caller's loop handles the remaining operations.
            _ => {}
        }
        Ok(None)
    }

    /// Takes the arguments of a call from the stack; a piped value is the last one.
    fn arguments(&mut self, count: usize, is_piped: bool) -> Vec<Value> {
        let mut values = self.stack.split_off(self.stack.len().saturating_sub(count));
        if is_piped {
            values.push(self.pop());
        }
        values
    }

    fn write(&mut self, text: std::fmt::Arguments<'_>) -> Result<(), String> {
        // Writing to a string does not fail.
        let _ = self.out.write_fmt(text);
        if self.out.len() > self.limits.length {
            return Err(format!("the result is longer than {} bytes", self.limits.length));
        }
        Ok(())
    }

    fn field(&self, value: &Value, name: &str, is_condition: bool) -> Result<Value, EvalError> {
        let found = match value {
            Value::Object(object) => match self.names {
                FieldMatching::Exact => object.field(name),
                FieldMatching::Any => object.field_of_any_name(name),
            },
            Value::Map(map) => {
                let exact = map.entries.get(name).cloned();
                match (&map.of, self.names) {
                    (MapKind::Data { .. }, _) => Some(exact.unwrap_or_default()),
                    (_, FieldMatching::Exact) => exact,
                    (of, FieldMatching::Any) => {
                        let near = || map.entries.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
                        let may_be_missing = is_condition && matches!(of, MapKind::Json);
                        let found = exact.or_else(|| near().map(|(_, value)| value.clone()));
                        found.or(may_be_missing.then_some(Value::Missing))
                    }
                }
            }
            // If a map does not have a key, everything below that key is missing too.
            Value::Missing => Some(Value::Missing),
            Value::Nil => return Err(format!("cannot read .{name}: the value before it is not set").into()),
            other => return Err(format!("{} has no field .{name}", other.kind()).into()),
        };
        found.ok_or_else(|| {
            let mut known = match value {
                Value::Object(object) => object.names(),
                Value::Map(map) => map.entries.keys().cloned().collect(),
                _ => Vec::new(),
            };
            known.sort_unstable();
            let otherwise = format!("available fields: {}", known.join(", "));
            let unknown = UnknownName { name: name.to_owned(), known, otherwise };
            EvalError(format!("there is no field .{name}"), Some(unknown))
        })
    }
}
