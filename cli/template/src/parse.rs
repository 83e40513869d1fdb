//! Compiles actions to a program.
//!
//! Open blocks and open parentheses are kept in lists, so that deeply nested templates do not cause deep recursion.

use crate::{
    TemplateError, UnknownName, Value, functions,
    lex::{self, SpannedToken, TemplateSegment, Token},
    program::{CompiledTemplate, TemplateInstruction, TemplateOp, TemplateRoutine},
};

pub fn parse(text: &str) -> Result<CompiledTemplate, TemplateError> {
    let mut parser = TemplateParser { body: TemplateScope::new(), ..TemplateParser::default() };
    for piece in lex::pieces(text)? {
        match piece {
            TemplateSegment::Text(text) => parser.step(0, TemplateOp::Text(text)),
            TemplateSegment::Action { at, words } => parser.action(at, &words)?,
        }
    }
    if let Some(block) = parser.blocks.last() {
        return Err(TemplateError::new(
            text.len(),
            format!("the {} is not closed: {{{{end}}}} is missing", block.keyword),
        ));
    }
    parser.step(text.len(), TemplateOp::Return);
    parser.program.main = parser.body.routine(0);
    Ok(parser.program)
}

#[derive(Default)]
struct TemplateParser {
    program: CompiledTemplate,
    blocks: Vec<OpenBlock>,
    body: TemplateScope,
}

/// The template itself, or one that it defines; each has its own variables.
#[derive(Default)]
struct TemplateScope {
    /// The visible variables with their slots.
    names: Vec<(String, usize)>,
    /// The slot of `.`.
    dot: usize,
    slots: usize,
    loops: usize,
    /// The number of open loops.
    open: usize,
}

impl TemplateScope {
    fn new() -> Self {
        Self { names: vec![(String::new(), 0)], dot: 0, slots: 1, loops: 0, open: 0 }
    }

    fn slot(&mut self) -> usize {
        self.slots += 1;
        self.slots - 1
    }

    fn routine(&self, start: usize) -> TemplateRoutine {
        TemplateRoutine { start, slots: self.slots, loops: self.loops }
    }
}

/// An open block.
struct OpenBlock {
    keyword: &'static str,
    /// The jump to the `else` part.
    otherwise: Option<usize>,
    /// The jumps to the end of the block.
    ends: Vec<usize>,
    /// The step at which a loop starts its next iteration.
    round: usize,
    is_in_else: bool,
    /// The number of variables outside the block, and that number including those of the condition.
    outside: usize,
    known: usize,
    /// The slot of `.` outside the block.
    dot: usize,
    /// For a `define`: its name, and the surrounding body.
    defines: Option<(String, TemplateScope)>,
}

/// The variables that an action assigns.
struct AssignmentTarget {
    names: Vec<String>,
    declares: bool,
}

impl TemplateParser {
    fn step(&mut self, at: usize, act: TemplateOp) {
        self.program.steps.push(TemplateInstruction { at, act });
    }

    fn here(&self) -> usize {
        self.program.steps.len()
    }

    /// Sets the target of a jump to the next step.
    fn patch_jump(&mut self, step: usize) {
        let here = self.here();
        match &mut self.program.steps[step].act {
            TemplateOp::Jump { to } | TemplateOp::JumpUnless { to } | TemplateOp::Decide { to, .. } => *to = here,
            TemplateOp::Range { otherwise: to, .. } | TemplateOp::Next { end: to, .. } => *to = here,
            _ => {}
        }
    }

    fn action(&mut self, at: usize, words: &[SpannedToken]) -> Result<(), TemplateError> {
        let keyword = match words.first() {
            Some(SpannedToken { token: Token::Name(name), .. }) => name.as_str(),
            _ => "",
        };
        match keyword {
            "if" => self.open(at, "if", &words[1..]),
            "with" => self.open(at, "with", &words[1..]),
            "range" => self.open(at, "range", &words[1..]),
            "else" => self.otherwise(at, &words[1..]),
            "end" if words.len() == 1 => self.end(at),
            "break" | "continue" if words.len() == 1 => self.leave(at, keyword),
            "define" => {
                let [SpannedToken { token: Token::Text(name), .. }] = &words[1..] else {
                    return Err(TemplateError::new(at, "define requires a quoted name"));
                };
                if !self.blocks.is_empty() {
                    return Err(TemplateError::new(at, "define inside another block"));
                }
                self.define(at, "define", name.clone());
                Ok(())
            }
            "template" | "block" => {
                let Some((SpannedToken { token: Token::Text(name), .. }, value)) = words[1..].split_first() else {
                    return Err(TemplateError::new(at, format!("{keyword} requires a quoted name")));
                };
                match value {
                    [] if keyword == "template" => self.step(at, TemplateOp::Push(Value::Missing)),
                    value => self.expression(at, value, false)?,
                }
                self.step(at, TemplateOp::Template(name.clone()));
                if keyword == "block" {
                    self.define(at, "block", name.clone());
                }
                Ok(())
            }
            _ => {
                let (target, words) = target(words);
                self.expression(at, words, false)?;
                match target {
                    None => self.step(at, TemplateOp::Print),
                    Some(target) => self.set(at, &target)?,
                }
                Ok(())
            }
        }
    }

    fn block(&self, keyword: &'static str) -> OpenBlock {
        OpenBlock {
            keyword,
            otherwise: None,
            ends: Vec::new(),
            round: 0,
            is_in_else: false,
            outside: self.body.names.len(),
            known: self.body.names.len(),
            dot: self.body.dot,
            defines: None,
        }
    }

    fn open(&mut self, at: usize, keyword: &'static str, words: &[SpannedToken]) -> Result<(), TemplateError> {
        let mut block = self.block(keyword);
        self.condition(at, &mut block, words)?;
        self.blocks.push(block);
        Ok(())
    }

    /// Compiles the condition of `if`, `with` or `range`, also after `else`.
    fn condition(&mut self, at: usize, block: &mut OpenBlock, words: &[SpannedToken]) -> Result<(), TemplateError> {
        let (target, words) = target(words);
        self.expression(at, words, true)?;
        if block.keyword == "range" {
            self.range(at, block, target.as_ref())?;
        } else {
            if let Some(target) = target {
                self.set(at, &target)?;
                let slot = self.variable(at, &target.names[0])?;
                self.step(at, TemplateOp::Load(slot));
            }
            if block.keyword == "with" {
                let slot = self.body.slot();
                self.step(at, TemplateOp::Store(slot));
                self.step(at, TemplateOp::Load(slot));
                self.body.dot = slot;
            }
            block.otherwise = Some(self.here());
            self.step(at, TemplateOp::JumpUnless { to: 0 });
        }
        block.known = self.body.names.len();
        Ok(())
    }

    fn range(
        &mut self,
        at: usize,
        block: &mut OpenBlock,
        target: Option<&AssignmentTarget>,
    ) -> Result<(), TemplateError> {
        let mut slots = Vec::new();
        if let Some(target) = target {
            for name in &target.names {
                slots.push(self.slot_of(at, name, target.declares)?);
            }
        }
        let (key, value) = match slots.as_slice() {
            [] => (None, None),
            [value] => (None, Some(*value)),
            [key, value, ..] => (Some(*key), Some(*value)),
        };
        let number = self.body.open;
        self.body.open += 1;
        self.body.loops = self.body.loops.max(self.body.open);
        block.otherwise = Some(self.here());
        self.step(at, TemplateOp::Range { number, otherwise: 0 });
        block.round = self.here();
        block.ends.push(block.round);
        let dot = self.body.slot();
        self.step(at, TemplateOp::Next { number, dot, key, value, end: 0 });
        self.body.dot = dot;
        Ok(())
    }

    fn otherwise(&mut self, at: usize, words: &[SpannedToken]) -> Result<(), TemplateError> {
        let Some(mut block) = self.blocks.pop().filter(|block| block.defines.is_none()) else {
            return Err(TemplateError::new(at, "else without a matching if, with or range"));
        };
        if block.is_in_else {
            return Err(TemplateError::new(at, "unexpected else"));
        }
        let jump = self.here();
        if block.keyword == "range" {
            self.step(at, TemplateOp::Jump { to: block.round });
        } else {
            self.step(at, TemplateOp::Jump { to: 0 });
            block.ends.push(jump);
        }
        if let Some(step) = block.otherwise.take() {
            self.patch_jump(step);
        }
        self.body.names.truncate(block.known);
        self.body.dot = block.dot;
        match words.split_first() {
            None => block.is_in_else = true,
            Some((SpannedToken { token: Token::Name(next), .. }, rest))
                if matches!(next.as_str(), "if" | "with") && block.keyword != "range" =>
            {
                block.keyword = if next == "if" { "if" } else { "with" };
                self.condition(at, &mut block, rest)?;
            }
            Some((word, _)) => return Err(TemplateError::new(word.at, "expected if after else")),
        }
        self.blocks.push(block);
        Ok(())
    }

    fn end(&mut self, at: usize) -> Result<(), TemplateError> {
        let Some(block) = self.blocks.pop() else {
            return Err(TemplateError::new(at, "end without a matching if, with or range"));
        };
        if let Some((name, around)) = block.defines {
            self.step(at, TemplateOp::Return);
            let start = block.round;
            self.program.defined.insert(name, self.body.routine(start));
            self.body = around;
        } else if block.keyword == "range" {
            self.body.open -= 1;
            if !block.is_in_else {
                self.step(at, TemplateOp::Jump { to: block.round });
            }
        }
        for step in block.ends.into_iter().chain(block.otherwise) {
            self.patch_jump(step);
        }
        self.body.names.truncate(block.outside);
        self.body.dot = block.dot;
        Ok(())
    }

    /// Compiles `break` and `continue`.
    fn leave(&mut self, at: usize, keyword: &str) -> Result<(), TemplateError> {
        let here = self.here();
        let inside = self.blocks.iter_mut().rev().take_while(|block| block.defines.is_none());
        let Some(block) = inside.into_iter().find(|block| block.keyword == "range" && !block.is_in_else) else {
            return Err(TemplateError::new(at, format!("{keyword} outside a range")));
        };
        let to = block.round;
        if keyword == "break" {
            block.ends.push(here);
        }
        self.step(at, TemplateOp::Jump { to });
        Ok(())
    }

    fn define(&mut self, at: usize, keyword: &'static str, name: String) {
        let mut block = self.block(keyword);
        block.ends.push(self.here());
        self.step(at, TemplateOp::Jump { to: 0 });
        block.round = self.here();
        block.defines = Some((name, std::mem::replace(&mut self.body, TemplateScope::new())));
        self.blocks.push(block);
    }

    /// Stores the top value in a variable.
    fn set(&mut self, at: usize, target: &AssignmentTarget) -> Result<(), TemplateError> {
        let [name] = target.names.as_slice() else {
            return Err(TemplateError::new(at, "only range can set two variables"));
        };
        let slot = self.slot_of(at, name, target.declares)?;
        self.step(at, TemplateOp::Store(slot));
        Ok(())
    }

    fn slot_of(&mut self, at: usize, name: &str, declares: bool) -> Result<usize, TemplateError> {
        if !declares {
            return self.variable(at, name);
        }
        let slot = self.body.slot();
        self.body.names.push((name.to_owned(), slot));
        Ok(slot)
    }

    fn variable(&self, at: usize, name: &str) -> Result<usize, TemplateError> {
        let found = self.body.names.iter().rev().find(|(known, _)| known == name);
        found.map(|(_, slot)| *slot).ok_or_else(|| TemplateError::new(at, format!("undefined variable ${name}")))
    }

    /// Compiles a pipeline, which leaves its value on top of the stack.
    fn expression(&mut self, at: usize, words: &[SpannedToken], is_condition: bool) -> Result<(), TemplateError> {
        let mut open = vec![Pipeline::new(at, is_condition)];
        for word in words {
            // A pipeline is always open, because an unmatched closing parenthesis is rejected below.
            let Some(pipeline) = open.last_mut() else { break };
            match &word.token {
                Token::Field(name) if !word.spaced && pipeline.operands > 0 => {
                    let is_condition = pipeline.is_condition();
                    self.step(word.at, TemplateOp::Field { name: name.clone(), is_condition });
                    continue;
                }
                Token::Pipe => {
                    if pipeline.is_empty() {
                        return Err(TemplateError::new(word.at, "missing value before |"));
                    }
                    self.command(pipeline)?;
                    pipeline.next();
                    continue;
                }
                Token::Close => {
                    let Some(mut inner) = open.pop().filter(|_| !open.is_empty()) else {
                        return Err(TemplateError::new(word.at, "unexpected )"));
                    };
                    self.command(&mut inner)?;
                    continue;
                }
                Token::Comma | Token::Declare | Token::Assign => {
                    return Err(TemplateError::new(word.at, "only a variable can be set, with $name := …"));
                }
                _ => {}
            }
            self.decide(pipeline);
            if pipeline.is_empty() {
                pipeline.first = word.at;
                if let Token::Name(name) = &word.token
                    && let Some(function) = function(name, word.at)?
                {
                    pipeline.function = Some(function);
                    continue;
                }
                pipeline.is_literal =
                    !matches!(word.token, Token::Open | Token::Field(_) | Token::Dot | Token::Variable(_));
            }
            pipeline.operands += 1;
            if word.token == Token::Open {
                let is_condition = pipeline.is_condition();
                open.push(Pipeline::new(word.at, is_condition));
                continue;
            }
            let is_condition = pipeline.is_condition();
            self.operand(word, is_condition)?;
        }
        match open.as_mut_slice() {
            [pipeline] => self.command(pipeline),
            [.., unclosed] => Err(TemplateError::new(unclosed.at, ") is missing")),
            [] => Ok(()),
        }
    }

    fn operand(&mut self, word: &SpannedToken, is_condition: bool) -> Result<(), TemplateError> {
        let act = match &word.token {
            Token::Dot => TemplateOp::Load(self.body.dot),
            Token::Variable(name) => TemplateOp::Load(self.variable(word.at, name)?),
            Token::Field(name) => {
                self.step(word.at, TemplateOp::Load(self.body.dot));
                TemplateOp::Field { name: name.clone(), is_condition }
            }
            Token::Name(name) => match function(name, word.at)? {
                Some(function) => TemplateOp::Call { function, arguments: 0, is_piped: false },
                None if name == "nil" => TemplateOp::Push(Value::Missing),
                None => TemplateOp::Push(Value::Bool(name == "true")),
            },
            Token::Text(text) => TemplateOp::Push(Value::Str(text.clone())),
            Token::Int(value) => TemplateOp::Push(Value::Int(*value)),
            Token::Float(value) => TemplateOp::Push(Value::Float(*value)),
            _ => return Err(TemplateError::new(word.at, "a value is missing")),
        };
        self.step(word.at, act);
        Ok(())
    }

    /// Ends an argument of `and` or `or`: if it decides the result, the remaining ones are skipped.
    fn decide(&mut self, pipeline: &mut Pipeline) {
        if let Some(function @ ("and" | "or")) = pipeline.function
            && pipeline.operands > pipeline.decisions.len()
        {
            pipeline.decisions.push(self.here());
            let act = TemplateOp::Decide { on: function == "or", is_piped: pipeline.is_piped, to: 0 };
            self.step(pipeline.first, act);
        }
    }

    /// Ends a command, which leaves its value on top of the stack.
    fn command(&mut self, pipeline: &mut Pipeline) -> Result<(), TemplateError> {
        let (at, is_piped, operands) = (pipeline.first, pipeline.is_piped, pipeline.operands);
        if pipeline.is_empty() {
            return Err(TemplateError::new(pipeline.at, "a value is missing"));
        }
        match pipeline.function {
            Some(function @ ("and" | "or")) => {
                if operands == 0 && !is_piped {
                    return Err(TemplateError::new(at, format!("{function}: expected at least one argument")));
                }
                if is_piped {
                    self.decide(pipeline);
                }
                for step in std::mem::take(&mut pipeline.decisions) {
                    self.patch_jump(step);
                }
            }
            Some(function) => self.step(at, TemplateOp::Call { function, arguments: operands, is_piped }),
            None if pipeline.is_literal && (is_piped || operands > 1) => {
                return Err(TemplateError::new(at, "this is not a function"));
            }
            None => self.step(at, TemplateOp::Apply { arguments: operands - 1, is_piped }),
        }
        Ok(())
    }
}

/// A pipeline that is being compiled: `command | command`, with or without parentheses.
struct Pipeline {
    at: usize,
    /// The position of the command.
    first: usize,
    function: Option<&'static str>,
    /// The number of values in the command so far, without the function.
    operands: usize,
    is_literal: bool,
    is_piped: bool,
    in_condition: bool,
    decisions: Vec<usize>,
}

impl Pipeline {
    fn new(at: usize, in_condition: bool) -> Self {
        Self {
            at,
            first: at,
            function: None,
            operands: 0,
            is_literal: false,
            is_piped: false,
            in_condition,
            decisions: Vec::new(),
        }
    }

    /// Starts the command after a `|`.
    fn next(&mut self) {
        *self = Self { is_piped: true, ..Self::new(self.at, self.in_condition) };
    }

    fn is_empty(&self) -> bool {
        self.function.is_none() && self.operands == 0
    }

    fn is_condition(&self) -> bool {
        self.in_condition || matches!(self.function, Some("and" | "or" | "not"))
    }
}

/// Parses the targets of an assignment: `$a := …`, `$a, $b = …`.
fn target(words: &[SpannedToken]) -> (Option<AssignmentTarget>, &[SpannedToken]) {
    let (names, token, rest) = match words {
        [
            SpannedToken { token: Token::Variable(name), .. },
            SpannedToken { token: token @ (Token::Declare | Token::Assign), .. },
            rest @ ..,
        ] => (vec![name.clone()], token, rest),
        [
            SpannedToken { token: Token::Variable(first), .. },
            SpannedToken { token: Token::Comma, .. },
            SpannedToken { token: Token::Variable(second), .. },
            SpannedToken { token: token @ (Token::Declare | Token::Assign), .. },
            rest @ ..,
        ] => (vec![first.clone(), second.clone()], token, rest),
        _ => return (None, words),
    };
    (Some(AssignmentTarget { names, declares: *token == Token::Declare }), rest)
}

/// Returns the function with this name, or `None` for the constants that look like one.
fn function(name: &str, at: usize) -> Result<Option<&'static str>, TemplateError> {
    if matches!(name, "true" | "false" | "nil") {
        return Ok(None);
    }
    functions::FUNCTION_NAMES.into_iter().find(|known| *known == name).map(Some).ok_or_else(|| {
        TemplateError::new(at, format!("there is no function {name:?}")).unknown(UnknownName {
            name: name.to_owned(),
            known: functions::FUNCTION_NAMES.map(str::to_owned).to_vec(),
            otherwise: format!("fields start with a dot: .{name}"),
        })
    })
}
