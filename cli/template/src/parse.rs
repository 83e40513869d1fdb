//! Compiles actions to a program.
//!
//! Open blocks and open parentheses are kept in lists, so that deeply nested templates do not cause deep recursion.

use crate::{
    TemplateError, Unknown, Value, functions,
    lex::{self, Piece, Token, Word},
    program::{Act, Program, Routine, Step},
};

pub fn parse(text: &str) -> Result<Program, TemplateError> {
    let mut parser = Parser { body: Body::new(), ..Parser::default() };
    for piece in lex::pieces(text)? {
        match piece {
            Piece::Text(text) => parser.step(0, Act::Text(text)),
            Piece::Action { at, words } => parser.action(at, &words)?,
        }
    }
    if let Some(block) = parser.blocks.last() {
        return Err(TemplateError::new(
            text.len(),
            format!("the {} is not closed: {{{{end}}}} is missing", block.keyword),
        ));
    }
    parser.step(text.len(), Act::Return);
    parser.program.main = parser.body.routine(0);
    Ok(parser.program)
}

#[derive(Default)]
struct Parser {
    program: Program,
    blocks: Vec<Block>,
    body: Body,
}

/// The template itself, or one that it defines; each has its own variables.
#[derive(Default)]
struct Body {
    /// The visible variables with their slots.
    names: Vec<(String, usize)>,
    /// The slot of `.`.
    dot: usize,
    slots: usize,
    loops: usize,
    /// The number of open loops.
    open: usize,
}

impl Body {
    fn new() -> Self {
        Self { names: vec![(String::new(), 0)], dot: 0, slots: 1, loops: 0, open: 0 }
    }

    fn slot(&mut self) -> usize {
        self.slots += 1;
        self.slots - 1
    }

    fn routine(&self, start: usize) -> Routine {
        Routine { start, slots: self.slots, loops: self.loops }
    }
}

/// An open block.
struct Block {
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
    defines: Option<(String, Body)>,
}

/// The variables that an action assigns.
struct Target {
    names: Vec<String>,
    declares: bool,
}

impl Parser {
    fn step(&mut self, at: usize, act: Act) {
        self.program.steps.push(Step { at, act });
    }

    fn here(&self) -> usize {
        self.program.steps.len()
    }

    /// Sets the target of a jump to the next step.
    fn lands_here(&mut self, step: usize) {
        let here = self.here();
        match &mut self.program.steps[step].act {
            Act::Jump { to } | Act::JumpUnless { to } | Act::Decide { to, .. } => *to = here,
            Act::Range { otherwise: to, .. } | Act::Next { end: to, .. } => *to = here,
            _ => {}
        }
    }

    fn action(&mut self, at: usize, words: &[Word]) -> Result<(), TemplateError> {
        let keyword = match words.first() {
            Some(Word { token: Token::Name(name), .. }) => name.as_str(),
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
                let [Word { token: Token::Text(name), .. }] = &words[1..] else {
                    return Err(TemplateError::new(at, "define takes a name in quotes"));
                };
                if !self.blocks.is_empty() {
                    return Err(TemplateError::new(at, "define inside another block"));
                }
                self.define(at, "define", name.clone());
                Ok(())
            }
            "template" | "block" => {
                let Some((Word { token: Token::Text(name), .. }, value)) = words[1..].split_first() else {
                    return Err(TemplateError::new(at, format!("{keyword} takes a name in quotes")));
                };
                match value {
                    [] if keyword == "template" => self.step(at, Act::Push(Value::Missing)),
                    value => self.expression(at, value, false)?,
                }
                self.step(at, Act::Template(name.clone()));
                if keyword == "block" {
                    self.define(at, "block", name.clone());
                }
                Ok(())
            }
            _ => {
                let (target, words) = target(words);
                self.expression(at, words, false)?;
                match target {
                    None => self.step(at, Act::Print),
                    Some(target) => self.set(at, &target)?,
                }
                Ok(())
            }
        }
    }

    fn block(&self, keyword: &'static str) -> Block {
        Block {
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

    fn open(&mut self, at: usize, keyword: &'static str, words: &[Word]) -> Result<(), TemplateError> {
        let mut block = self.block(keyword);
        self.condition(at, &mut block, words)?;
        self.blocks.push(block);
        Ok(())
    }

    /// Compiles the condition of `if`, `with` or `range`, also after `else`.
    fn condition(&mut self, at: usize, block: &mut Block, words: &[Word]) -> Result<(), TemplateError> {
        let (target, words) = target(words);
        self.expression(at, words, true)?;
        if block.keyword == "range" {
            self.range(at, block, target.as_ref())?;
        } else {
            if let Some(target) = target {
                self.set(at, &target)?;
                let slot = self.variable(at, &target.names[0])?;
                self.step(at, Act::Load(slot));
            }
            if block.keyword == "with" {
                let slot = self.body.slot();
                self.step(at, Act::Store(slot));
                self.step(at, Act::Load(slot));
                self.body.dot = slot;
            }
            block.otherwise = Some(self.here());
            self.step(at, Act::JumpUnless { to: 0 });
        }
        block.known = self.body.names.len();
        Ok(())
    }

    fn range(&mut self, at: usize, block: &mut Block, target: Option<&Target>) -> Result<(), TemplateError> {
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
        self.step(at, Act::Range { number, otherwise: 0 });
        block.round = self.here();
        block.ends.push(block.round);
        let dot = self.body.slot();
        self.step(at, Act::Next { number, dot, key, value, end: 0 });
        self.body.dot = dot;
        Ok(())
    }

    fn otherwise(&mut self, at: usize, words: &[Word]) -> Result<(), TemplateError> {
        let Some(mut block) = self.blocks.pop().filter(|block| block.defines.is_none()) else {
            return Err(TemplateError::new(at, "else without an if, with or range before it"));
        };
        if block.is_in_else {
            return Err(TemplateError::new(at, "unexpected else"));
        }
        let jump = self.here();
        if block.keyword == "range" {
            self.step(at, Act::Jump { to: block.round });
        } else {
            self.step(at, Act::Jump { to: 0 });
            block.ends.push(jump);
        }
        if let Some(step) = block.otherwise.take() {
            self.lands_here(step);
        }
        self.body.names.truncate(block.known);
        self.body.dot = block.dot;
        match words.split_first() {
            None => block.is_in_else = true,
            Some((Word { token: Token::Name(next), .. }, rest))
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
            return Err(TemplateError::new(at, "end without an if, with or range before it"));
        };
        if let Some((name, around)) = block.defines {
            self.step(at, Act::Return);
            let start = block.round;
            self.program.defined.insert(name, self.body.routine(start));
            self.body = around;
        } else if block.keyword == "range" {
            self.body.open -= 1;
            if !block.is_in_else {
                self.step(at, Act::Jump { to: block.round });
            }
        }
        for step in block.ends.into_iter().chain(block.otherwise) {
            self.lands_here(step);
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
        self.step(at, Act::Jump { to });
        Ok(())
    }

    fn define(&mut self, at: usize, keyword: &'static str, name: String) {
        let mut block = self.block(keyword);
        block.ends.push(self.here());
        self.step(at, Act::Jump { to: 0 });
        block.round = self.here();
        block.defines = Some((name, std::mem::replace(&mut self.body, Body::new())));
        self.blocks.push(block);
    }

    /// Stores the top value in a variable.
    fn set(&mut self, at: usize, target: &Target) -> Result<(), TemplateError> {
        let [name] = target.names.as_slice() else {
            return Err(TemplateError::new(at, "only range can set two variables"));
        };
        let slot = self.slot_of(at, name, target.declares)?;
        self.step(at, Act::Store(slot));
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
        found.map(|(_, slot)| *slot).ok_or_else(|| TemplateError::new(at, format!("there is no variable ${name}")))
    }

    /// Compiles a pipeline, which leaves its value on top of the stack.
    fn expression(&mut self, at: usize, words: &[Word], is_condition: bool) -> Result<(), TemplateError> {
        let mut open = vec![Pipeline::new(at, is_condition)];
        for word in words {
            // There always is one, because an unmatched closing parenthesis is refused below.
            let Some(pipeline) = open.last_mut() else { break };
            match &word.token {
                Token::Field(name) if !word.spaced && pipeline.operands > 0 => {
                    let is_condition = pipeline.is_condition();
                    self.step(word.at, Act::Field { name: name.clone(), is_condition });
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

    fn operand(&mut self, word: &Word, is_condition: bool) -> Result<(), TemplateError> {
        let act = match &word.token {
            Token::Dot => Act::Load(self.body.dot),
            Token::Variable(name) => Act::Load(self.variable(word.at, name)?),
            Token::Field(name) => {
                self.step(word.at, Act::Load(self.body.dot));
                Act::Field { name: name.clone(), is_condition }
            }
            Token::Name(name) => match function(name, word.at)? {
                Some(function) => Act::Call { function, arguments: 0, is_piped: false },
                None if name == "nil" => Act::Push(Value::Missing),
                None => Act::Push(Value::Bool(name == "true")),
            },
            Token::Text(text) => Act::Push(Value::Str(text.clone())),
            Token::Int(value) => Act::Push(Value::Int(*value)),
            Token::Float(value) => Act::Push(Value::Float(*value)),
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
            let act = Act::Decide { on: function == "or", is_piped: pipeline.is_piped, to: 0 };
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
                    return Err(TemplateError::new(at, format!("{function}: a value is needed")));
                }
                if is_piped {
                    self.decide(pipeline);
                }
                for step in std::mem::take(&mut pipeline.decisions) {
                    self.lands_here(step);
                }
            }
            Some(function) => self.step(at, Act::Call { function, arguments: operands, is_piped }),
            None if pipeline.is_literal && (is_piped || operands > 1) => {
                return Err(TemplateError::new(at, "this is not a function"));
            }
            None => self.step(at, Act::Apply { arguments: operands - 1, is_piped }),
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
fn target(words: &[Word]) -> (Option<Target>, &[Word]) {
    let (names, token, rest) = match words {
        [
            Word { token: Token::Variable(name), .. },
            Word { token: token @ (Token::Declare | Token::Assign), .. },
            rest @ ..,
        ] => (vec![name.clone()], token, rest),
        [
            Word { token: Token::Variable(first), .. },
            Word { token: Token::Comma, .. },
            Word { token: Token::Variable(second), .. },
            Word { token: token @ (Token::Declare | Token::Assign), .. },
            rest @ ..,
        ] => (vec![first.clone(), second.clone()], token, rest),
        _ => return (None, words),
    };
    (Some(Target { names, declares: *token == Token::Declare }), rest)
}

/// Returns the function with this name, or `None` for the constants that look like one.
fn function(name: &str, at: usize) -> Result<Option<&'static str>, TemplateError> {
    if matches!(name, "true" | "false" | "nil") {
        return Ok(None);
    }
    functions::NAMES.into_iter().find(|known| *known == name).map(Some).ok_or_else(|| {
        TemplateError::new(at, format!("there is no function {name:?}")).unknown(Unknown {
            name: name.to_owned(),
            known: functions::NAMES.map(str::to_owned).to_vec(),
            otherwise: format!("fields start with a dot: .{name}"),
        })
    })
}
