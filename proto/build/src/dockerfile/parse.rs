//! Parses a file's text to a [`Dockerfile`].

use std::ops::Range;

use super::{
    Dockerfile, Error, Heredoc, Instruction, InstructionKind, SourcePos, Span, SpannedWord,
    flags::{InstructionFlags, extract},
    instructions::{self, InstructionParser},
    limits,
    reader::{DockerfileReader, LogicalLine},
    text::InstructionText,
    words::{HeredocMarker, closest_match},
};

/// The keywords of all instructions.
pub(super) const INSTRUCTION_KEYWORDS: [&str; 18] = [
    "ADD",
    "ARG",
    "CMD",
    "COPY",
    "ENTRYPOINT",
    "ENV",
    "EXPOSE",
    "FROM",
    "HEALTHCHECK",
    "LABEL",
    "MAINTAINER",
    "ONBUILD",
    "RUN",
    "SHELL",
    "STOPSIGNAL",
    "USER",
    "VOLUME",
    "WORKDIR",
];

/// Parses a Dockerfile. `name` is its name in errors.
///
/// # Errors
/// The first error, with its position: bytes that are not UTF-8, an unknown instruction or flag, a missing argument, an
/// unclosed heredoc, an instruction before the first `FROM`, or no `FROM` at all. Also if the file is too large.
pub fn parse(name: &str, source: &[u8]) -> Result<Dockerfile, Error> {
    limits::check(name, source, limits::MAX_DOCKERFILE_LINES)?;

    let source = match std::str::from_utf8(source) {
        Ok(source) => source,
        Err(error) => return Err(not_text(source, error.valid_up_to()).in_file(name)),
    };
    parse_text(name, source).map_err(|error| {
        // A file for another frontend is not a Dockerfile, and usually names its frontend.
        let other = DockerfileReader::new(source).ok().and_then(|reader| reader.directives.check_frontend(None).err());
        other.unwrap_or(error).in_file(name)
    })
}

/// Parses one instruction from an image's `OnBuild` list.
///
/// # Errors
/// As [`parse`], and for instructions that are not allowed there; `name` should identify the image and the trigger.
pub fn parse_trigger(name: &str, source: &str) -> Result<Instruction, Error> {
    let read = || {
        let mut reader = DockerfileReader::new(source)?;
        let Some(logical) = reader.next() else {
            return Err(Error::at(Span::default(), "found an empty trigger, expected an instruction"));
        };
        let trigger = instruction(&mut reader, &logical)?;
        instructions::check_trigger(&trigger)?;
        match reader.next() {
            Some(next) => {
                Err(Error::at(next.text.full_span(), "found a second instruction in a trigger, expected only one"))
            }
            None => Ok(trigger),
        }
    };
    read().map_err(|error| error.in_file(name))
}

fn not_text(source: &[u8], valid: usize) -> Error {
    let before = String::from_utf8_lossy(source.get(..valid).unwrap_or_default()).into_owned();
    let line = before.matches('\n').count() as u32 + 1;
    let column = before.rsplit('\n').next().map_or(0, |text| text.chars().count()) as u32 + 1;
    let at = SourcePos { line, column };
    Error::at(Span { start: at, end: at }, "found bytes that are not UTF-8, expected text")
}

fn parse_text(name: &str, source: &str) -> Result<Dockerfile, Error> {
    let mut reader = DockerfileReader::new(source)?;
    let mut instructions: Vec<Instruction> = Vec::new();
    let mut empty_continuations = Vec::new();
    let mut in_stage = false;
    while let Some(logical) = reader.next() {
        let found = instruction(&mut reader, &logical)?;
        match found.kind {
            InstructionKind::From(_) => in_stage = true,
            InstructionKind::Arg(_) => {}
            _ if in_stage => {}
            _ => {
                let message = format!("found {} before the first FROM, expected FROM or ARG", found.name());
                return Err(Error::at(found.keyword.span, message));
            }
        }
        empty_continuations.extend(logical.empty.iter().map(|span| (instructions.len(), *span)));
        instructions.push(found);
    }
    if !in_stage {
        let at = SourcePos { line: source.lines().count().max(1) as u32, column: 1 };
        let why = match (source.is_empty(), instructions.is_empty()) {
            (true, _) => "the Dockerfile cannot be empty",
            (false, true) => "file with no instructions",
            (false, false) => "found no FROM",
        };
        return Err(Error::at(Span { start: at, end: at }, format!("{why}, expected at least one FROM")));
    }
    Ok(Dockerfile { name: name.to_owned(), directives: reader.directives, instructions, empty_continuations })
}

fn instruction(reader: &mut DockerfileReader<'_>, logical: &LogicalLine) -> Result<Instruction, Error> {
    let text = &logical.text;
    let mut found = single(reader, text, 0..text.text.len(), true)?;
    found.doc.clone_from(&logical.doc);
    Ok(found)
}

/// Parses one instruction in a range of a text; for a trigger, the range begins after `ONBUILD`.
pub(super) fn single(
    reader: &mut DockerfileReader<'_>,
    text: &InstructionText,
    range: Range<usize>,
    outermost: bool,
) -> Result<Instruction, Error> {
    let range = text.trim(range);
    let source = text.text.get(range.clone()).unwrap_or_default();
    let length = source.find(char::is_whitespace).unwrap_or(source.len());
    let keyword = text.word(range.start..range.start + length);
    let name = keyword.text.to_ascii_uppercase();
    if !INSTRUCTION_KEYWORDS.contains(&name.as_str()) {
        return Err(Error::at(
            keyword.span,
            format!(
                "found unknown instruction {:?}, expected one of {}",
                keyword.text,
                INSTRUCTION_KEYWORDS.join(", ")
            ),
        )
        .suggest(closest_match(&name, INSTRUCTION_KEYWORDS)));
    }
    let escape = reader.directives.escape;
    let arguments = range.start + length..range.end;
    let (kind, heredocs) = if name == "ONBUILD" {
        let rest = text.trim(arguments);
        if rest.is_empty() {
            return Err(Error::at(keyword.span, "found ONBUILD without an instruction"));
        }
        if !outermost {
            return Err(Error::at(keyword.span, "found ONBUILD in ONBUILD, expected another instruction"));
        }
        let mut trigger = single(reader, text, rest, false)?;
        instructions::check_trigger(&trigger)?;
        for heredoc in heredocs_of(&trigger.kind) {
            trigger.source.push('\n');
            trigger.source.push_str(&heredoc.content);
            trigger.source.push_str(&heredoc.name);
        }
        (InstructionKind::Onbuild(Box::new(trigger)), Vec::new())
    } else {
        let (flags, rest) = extract(text, arguments, escape);
        let heredocs = match name.as_str() {
            "RUN" | "COPY" | "ADD" => heredocs(reader, text, rest.clone(), escape)?,
            _ => Vec::new(),
        };
        let mut context = InstructionParser {
            text,
            rest,
            escape,
            keyword: &keyword,
            name: &name,
            flags: InstructionFlags::new(&name, flags),
        };
        if !["FROM", "RUN", "COPY", "ADD", "HEALTHCHECK"].contains(&name.as_str()) {
            context.flags.check()?;
        }
        let kind = context.kind(&heredocs)?;
        context.flags.check()?;
        (kind, heredocs)
    };
    let mut span = text.span(range);
    if let Some(last) = heredocs.last() {
        span.end = last.content_span.end;
    }
    Ok(Instruction { keyword, span, source: source.to_owned(), doc: Vec::new(), kind })
}

fn heredocs(
    reader: &mut DockerfileReader<'_>,
    text: &InstructionText,
    range: Range<usize>,
    escape: char,
) -> Result<Vec<Heredoc>, Error> {
    let mut heredocs = Vec::new();
    if !text.text.get(range.clone()).unwrap_or_default().contains("<<") {
        return Ok(heredocs);
    }
    for field in text.quoted_fields(range, escape) {
        let Some(marker) = text.text.get(field.clone()).and_then(HeredocMarker::parse) else { continue };
        let span = text.span(field);
        let (content, content_span) = reader.heredoc(&marker.name, marker.strip_tabs, span)?;
        let HeredocMarker { name, fd, strip_tabs, expand } = marker;
        heredocs.push(Heredoc { name, content, expand, strip_tabs, fd, span, content_span });
    }
    Ok(heredocs)
}

fn heredocs_of(kind: &InstructionKind) -> Vec<&Heredoc> {
    let transfer = match kind {
        InstructionKind::Run(run) => return run.heredocs.iter().collect(),
        InstructionKind::Copy(copy) => &copy.transfer,
        InstructionKind::Add(add) => &add.transfer,
        _ => return Vec::new(),
    };
    transfer
        .sources
        .iter()
        .filter_map(|source| match source {
            super::CopySource::Heredoc(heredoc) => Some(heredoc),
            super::CopySource::Path(_) => None,
        })
        .collect()
}

/// Creates a word without a position, for callers that expand text from outside a file.
impl std::convert::From<&str> for SpannedWord {
    fn from(text: &str) -> Self {
        SpannedWord::new(text, Span::default())
    }
}
