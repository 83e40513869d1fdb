//! Parses text into a tree of nodes. Resolves anchors, aliases and merge keys, and rejects text that would exhaust the
//! memory or the stack in later stages.

mod layout;

use saphyr_parser::{Event, Marker, Parser, ScalarStyle, ScanError, Span, StrInput, Tag};
use std::borrow::Cow;
use std::collections::HashMap;

use super::node::{MergeDirective, Node, NodeEntries, SourceMark, Value};
use super::scalar;
use layout::ReindentedText;

/// The maximum number of nodes in one file after aliases are copied: a file of ten lines can describe billions.
const MAX_NODES: usize = 200_000;
/// The maximum number of values that anchors and aliases may copy in one file. A text counts once more for every
/// [`TEXT_BYTES_PER_VALUE`] bytes.
const MAX_COPIED_VALUES: usize = 1_000_000;
/// See [`MAX_COPIED_VALUES`].
const TEXT_BYTES_PER_VALUE: usize = 64;
/// The maximum depth of lists and mappings.
const MAX_NESTING_DEPTH: usize = 64;
/// The maximum size of a file in bytes.
pub(super) const MAX_FILE_BYTES: usize = 8 << 20;

/// An error in a file's YAML.
pub(super) struct SyntaxError {
    pub mark: SourceMark,
    pub message: String,
}

/// Parses all documents of a file.
pub(super) fn parse(text: &str, file: u32) -> Result<Vec<Node>, SyntaxError> {
    if text.len() > MAX_FILE_BYTES {
        return Err(SyntaxError {
            mark: SourceMark { file, line: 1, column: 1 },
            message: format!("the file is larger than {} MiB", MAX_FILE_BYTES >> 20),
        });
    }
    let mut layout = ReindentedText::new(text.strip_prefix('\u{feff}').unwrap_or(text));
    loop {
        let mut builder = YamlTreeBuilder::new(file);
        let Some(error) = builder.read(&layout)? else { return Ok(builder.documents) };
        if !layout.indent(builder.open.iter().map(|open| open.start), builder.last) {
            let mark = mark(file, error.marker(), &layout);
            return Err(SyntaxError { mark, message: format!("invalid YAML: {}", error.info()) });
        }
    }
}

/// Returns the location of a marker in the original file.
fn mark(file: u32, at: &Marker, layout: &ReindentedText<'_>) -> SourceMark {
    let narrow = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
    let column = layout.column(at.line(), at.col());
    SourceMark { file, line: narrow(at.line().max(1)), column: narrow(column + 1) }
}

/// A list or mapping that has not ended yet.
struct OpenCollection {
    node: Node,
    anchor: usize,
    /// In a mapping: the key that waits for its value, and whether it is `<<`.
    key: Option<(String, SourceMark, bool)>,
    /// In a mapping: the values of `<<`, nearest first.
    merges: Vec<Node>,
    /// The number of nodes and bytes of text before the collection.
    before: (usize, usize),
    /// The nesting depth of lists and mappings inside the collection.
    height: usize,
    /// The collection's start offset in the parser's text, in characters.
    start: usize,
}

/// A finished value: its node, the number of nodes and the bytes of text in it, and its levels of lists and mappings.
#[derive(Clone)]
struct FinishedValue {
    node: Node,
    size: usize,
    text: usize,
    height: usize,
}

struct YamlTreeBuilder {
    file: u32,
    open: Vec<OpenCollection>,
    anchors: HashMap<usize, FinishedValue>,
    documents: Vec<Node>,
    nodes: usize,
    /// Bytes of text in all nodes.
    text: usize,
    copied: usize,
    /// Where the last event ended in the parser's text, in characters.
    last: usize,
}

impl YamlTreeBuilder {
    fn new(file: u32) -> Self {
        Self {
            file,
            open: Vec::new(),
            anchors: HashMap::new(),
            documents: Vec::new(),
            nodes: 0,
            text: 0,
            copied: 0,
            last: 0,
        }
    }

    /// Reads the whole text, or as much of it as is valid YAML, and then returns the error.
    fn read(&mut self, layout: &ReindentedText<'_>) -> Result<Option<ScanError>, SyntaxError> {
        for event in Parser::<StrInput<'_>>::new_from_str(layout.text()) {
            match event {
                Ok((event, span)) => {
                    self.last = span.end.index();
                    self.event(event, span, layout)?;
                }
                Err(error) => return Ok(Some(error)),
            }
        }
        Ok(None)
    }

    fn event(&mut self, event: Event<'_>, span: Span, layout: &ReindentedText<'_>) -> Result<(), SyntaxError> {
        let at = mark(self.file, &span.start, layout);
        let start = span.start.index();
        match event {
            Event::Scalar(text, style, anchor, tag) => {
                let length = text.len();
                self.text += length;
                if self.wants_key() {
                    let merge = text == "<<" && style == ScalarStyle::Plain;
                    self.count(1, at)?;
                    if anchor > 0 {
                        let node = Node::new(Value::String(text.to_string()), at);
                        self.anchors.insert(anchor, FinishedValue { node, size: 1, text: length, height: 0 });
                    }
                    return self.key(text.into_owned(), at, merge);
                }
                let node = scalar_node(text, style, tag.as_deref(), at)?;
                self.count(1, at)?;
                self.value(FinishedValue { node, size: 1, text: length, height: 0 }, anchor)
            }
            Event::SequenceStart(anchor, tag) => self.begin(Value::Seq(Vec::new()), anchor, tag, at, start),
            Event::MappingStart(anchor, tag) => self.begin(Value::Map(NodeEntries::new()), anchor, tag, at, start),
            Event::SequenceEnd | Event::MappingEnd => self.end(at),
            Event::Alias(anchor) => {
                let Some((size, text)) = self.anchors.get(&anchor).map(|named| (named.size, named.text)) else {
                    return self.error(at, "an alias refers to a value that contains it");
                };
                self.count(size, at)?;
                self.copy(size, text, at)?;
                self.text += text;
                let finished = self.anchors[&anchor].clone();
                self.check_depth(finished.height, at)?;
                if self.wants_key() {
                    return match finished.node.text() {
                        Some(text) => self.key(text, at, false),
                        None => self.error(at, "a key must be text"),
                    };
                }
                self.value(finished, 0)
            }
            Event::DocumentStart(_) | Event::DocumentEnd | Event::StreamStart | Event::StreamEnd | Event::Nothing => {
                Ok(())
            }
        }
    }

    fn error<T>(&self, mark: SourceMark, message: impl Into<String>) -> Result<T, SyntaxError> {
        Err(SyntaxError { mark, message: message.into() })
    }

    fn count(&mut self, nodes: usize, at: SourceMark) -> Result<(), SyntaxError> {
        self.nodes = self.nodes.saturating_add(nodes);
        if self.nodes > MAX_NODES {
            return self.error(at, format!("more than {MAX_NODES} values in one file, aliases included"));
        }
        Ok(())
    }

    /// Counts a copied value before the copy is made.
    fn copy(&mut self, nodes: usize, text: usize, at: SourceMark) -> Result<(), SyntaxError> {
        self.copied = self.copied.saturating_add(nodes).saturating_add(text / TEXT_BYTES_PER_VALUE);
        if self.copied > MAX_COPIED_VALUES {
            return self.error(at, "anchors and aliases copy too much: the file would need more than 100 MiB");
        }
        Ok(())
    }

    /// Rejects a value that is nested too deeply here; an alias counts with everything that it contains.
    fn check_depth(&self, height: usize, at: SourceMark) -> Result<(), SyntaxError> {
        if self.open.len() + height > MAX_NESTING_DEPTH {
            return self.error(at, format!("lists and mappings nest deeper than {MAX_NESTING_DEPTH}"));
        }
        Ok(())
    }

    fn wants_key(&self) -> bool {
        self.open.last().is_some_and(|open| open.key.is_none() && matches!(open.node.value, Value::Map(_)))
    }

    fn begin(
        &mut self,
        value: Value,
        anchor: usize,
        tag: Option<Cow<'_, Tag>>,
        at: SourceMark,
        start: usize,
    ) -> Result<(), SyntaxError> {
        if self.wants_key() {
            return self.error(at, "a key must be text, not a list or a mapping");
        }
        self.check_depth(1, at)?;
        self.count(1, at)?;
        let mut node = Node::new(value, at);
        node.directive = match tag.as_deref().map(tag_name).as_deref() {
            None | Some("!" | "!!map" | "!!seq") => MergeDirective::None,
            Some("!reset") => MergeDirective::Reset,
            Some("!override") => MergeDirective::Override,
            Some(other) => return self.error(at, unknown_tag(other)),
        };
        let before = (self.nodes - 1, self.text);
        self.open.push(OpenCollection { node, anchor, key: None, merges: Vec::new(), before, height: 0, start });
        Ok(())
    }

    fn key(&mut self, text: String, at: SourceMark, merge: bool) -> Result<(), SyntaxError> {
        if let Some(open) = self.open.last_mut() {
            if let Some(first) = open.node.as_map().and_then(|map| map.get(&text))
                && !merge
            {
                let line = first.key.line;
                return self.error(at, format!("duplicate key \"{text}\"; the first one is on line {line}"));
            }
            open.key = Some((text, at, merge));
        }
        Ok(())
    }

    fn end(&mut self, at: SourceMark) -> Result<(), SyntaxError> {
        let Some(mut open) = self.open.pop() else {
            return self.error(at, "unexpected end of a list or mapping");
        };
        let merged = open.merges;
        if let Some(map) = open.node.as_map_mut() {
            for source in merged {
                if let Value::Map(source) = source.value {
                    for (key, value) in source {
                        map.entry(key).or_insert(value);
                    }
                }
            }
        }
        let (size, text) = (self.nodes - open.before.0, self.text - open.before.1);
        self.value(FinishedValue { node: open.node, size, text, height: open.height + 1 }, open.anchor)
    }

    /// Adds a finished value to its parent.
    fn value(&mut self, finished: FinishedValue, anchor: usize) -> Result<(), SyntaxError> {
        if anchor > 0 {
            self.copy(finished.size, finished.text, finished.node.mark)?;
            self.anchors.insert(anchor, finished.clone());
        }
        let FinishedValue { mut node, height, .. } = finished;
        let Some(open) = self.open.last_mut() else {
            self.documents.push(node);
            self.anchors.clear();
            return Ok(());
        };
        open.height = open.height.max(height);
        match &mut open.node.value {
            Value::Seq(items) => {
                node.key = node.mark;
                items.push(node);
            }
            Value::Map(map) => {
                let Some((key, at, merge)) = open.key.take() else {
                    return self.error(node.mark, "a value without a key");
                };
                if !merge {
                    node.key = at;
                    map.insert(key, node);
                    return Ok(());
                }
                match node.value {
                    Value::Map(_) => open.merges.push(node),
                    Value::Seq(items) if items.iter().all(|item| item.as_map().is_some()) => open.merges.extend(items),
                    Value::Null => {}
                    _ => return self.error(node.mark, "\"<<\" requires a mapping or a list of mappings"),
                }
            }
            _ => {}
        }
        Ok(())
    }
}

fn scalar_node(text: Cow<'_, str>, style: ScalarStyle, tag: Option<&Tag>, at: SourceMark) -> Result<Node, SyntaxError> {
    let error = |message: String| Err(SyntaxError { mark: at, message });
    let resolved =
        |text: &str| if style == ScalarStyle::Plain { scalar::resolve(text) } else { Value::String(text.to_owned()) };
    let Some(tag) = tag.map(tag_name) else {
        return Ok(Node::new(resolved(&text), at));
    };
    let mut node = match tag.as_str() {
        "!" | "!!str" => Node::new(Value::String(text.into_owned()), at),
        "!!int" | "!!float" | "!!bool" | "!!null" => {
            let value = scalar::resolve(&text);
            let fits = match tag.as_str() {
                "!!int" => matches!(value, Value::Int(_)),
                "!!float" => matches!(value, Value::Int(_) | Value::Float(_)),
                "!!bool" => matches!(value, Value::Bool(_)),
                _ => value == Value::Null,
            };
            if !fits {
                return error(format!("\"{text}\" does not match its tag {tag}"));
            }
            Node::new(value, at)
        }
        "!reset" | "!override" => Node::new(resolved(&text), at),
        other => return error(unknown_tag(other)),
    };
    node.directive = match tag.as_str() {
        "!reset" => MergeDirective::Reset,
        "!override" => MergeDirective::Override,
        _ => MergeDirective::None,
    };
    Ok(node)
}

/// Returns a tag in the form that users write: `!!str`, `!reset`.
fn tag_name(tag: &Tag) -> String {
    let full = format!("{}{}", tag.handle, tag.suffix);
    match full.strip_prefix("tag:yaml.org,2002:") {
        Some(core) => format!("!!{core}"),
        None => full,
    }
}

fn unknown_tag(tag: &str) -> String {
    format!("unknown tag {tag}: expected !reset or !override")
}
