//! A parsed JSON document as one flat list of tokens. Unlike a tree of values it takes two allocations, whatever it
//! contains.

use std::cell::Cell;
use std::fmt::{self, Write};

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Unexpected, Visitor};
use serde_json::{Map, Value};

/// An array is followed by its items, an object by the name and the value of each entry. `end` is the index of the
/// first token after them.
#[derive(Debug, Clone, Copy)]
pub(super) enum JsonToken {
    Null,
    Bool(bool),
    Unsigned(u64),
    Signed(i64),
    Float(f64),
    Text {
        start: usize,
        length: u32,
    },
    /// A string that is not Unicode.
    Undecodable,
    /// The name of an entry, after its case was corrected.
    Field(&'static &'static str),
    /// The name of an entry that a later one for the same field replaces.
    Superseded,
    Array {
        end: usize,
        length: u32,
    },
    Object {
        end: usize,
        length: u32,
    },
}

#[derive(Default)]
pub(super) struct JsonTape {
    tokens: Vec<Cell<JsonToken>>,
    texts: String,
    pub(super) any_case: bool,
    /// The value that was read last, which is the one that an error is about.
    pub(super) last: Cell<usize>,
    /// Whether the last value read is the name of a variant whose content is missing.
    pub(super) lacks_content: Cell<bool>,
    /// Whether a [`JsonToken::Undecodable`] was read, as an empty text.
    pub(super) met_undecodable: Cell<bool>,
}

impl JsonTape {
    pub(super) fn parse(bytes: &[u8]) -> serde_json::Result<Self> {
        let (mut tape, mut parser) = (Self::default(), serde_json::Deserializer::from_slice(bytes));
        tape.deserialize(&mut parser)?;
        parser.end()?;
        Ok(tape)
    }

    /// Marks strings by their positions among all strings, in ascending order.
    pub(super) fn mark_undecodable(&self, positions: &[usize]) {
        let strings = self.tokens.iter().filter(|token| matches!(token.get(), JsonToken::Text { .. }));
        for (position, token) in strings.enumerate() {
            if positions.binary_search(&position).is_ok() {
                token.set(JsonToken::Undecodable);
            }
        }
    }

    /// Resets the record of which values were read.
    pub(super) fn rewind(&self) {
        self.last.set(0);
        self.lacks_content.set(false);
        self.met_undecodable.set(false);
    }

    pub(super) fn token(&self, at: usize) -> JsonToken {
        self.tokens[at].get()
    }

    /// Returns the text at this index, if there is one.
    pub(super) fn text(&self, at: usize) -> Option<&str> {
        match self.token(at) {
            JsonToken::Text { start, length } => Some(&self.texts[start..start + length as usize]),
            JsonToken::Field(name) => Some(name),
            JsonToken::Undecodable => {
                self.met_undecodable.set(true);
                Some("")
            }
            _ => None,
        }
    }

    /// Returns the index of the first token after the value at this index.
    pub(super) fn after(&self, at: usize) -> usize {
        match self.token(at) {
            JsonToken::Array { end, .. } | JsonToken::Object { end, .. } => end,
            _ => at + 1,
        }
    }

    /// Returns the value at this index. `Value`'s own deserializer would give a special meaning to one name.
    pub(super) fn value(&self, at: usize) -> Value {
        let mut next = at + 1;
        match self.token(at) {
            JsonToken::Null | JsonToken::Superseded => Value::Null,
            JsonToken::Bool(truth) => truth.into(),
            JsonToken::Unsigned(number) => number.into(),
            JsonToken::Signed(number) => number.into(),
            JsonToken::Float(number) => number.into(),
            JsonToken::Text { .. } | JsonToken::Field(_) | JsonToken::Undecodable => self.text(at).into(),
            JsonToken::Array { end, length } => {
                let mut items = Vec::with_capacity(length as usize);
                while next < end {
                    items.push(self.value(next));
                    next = self.after(next);
                }
                items.into()
            }
            JsonToken::Object { end, length } => {
                let mut entries = Map::with_capacity(length as usize);
                while next < end {
                    merge_entry(&mut entries, self.text(next).unwrap_or_default().to_owned(), self.value(next + 1));
                    next = self.after(next + 1);
                }
                entries.into()
            }
        }
    }

    /// Describes the value at this index for an error message.
    pub(super) fn unexpected(&self, at: usize) -> Unexpected<'_> {
        match self.token(at) {
            JsonToken::Null | JsonToken::Superseded => Unexpected::Unit,
            JsonToken::Bool(truth) => Unexpected::Bool(truth),
            JsonToken::Unsigned(number) => Unexpected::Unsigned(number),
            JsonToken::Signed(number) => Unexpected::Signed(number),
            JsonToken::Float(number) => Unexpected::Float(number),
            JsonToken::Text { .. } | JsonToken::Field(_) | JsonToken::Undecodable => {
                Unexpected::Str(self.text(at).unwrap_or_default())
            }
            JsonToken::Array { .. } => Unexpected::Seq,
            JsonToken::Object { .. } => Unexpected::Map,
        }
    }

    /// Gives the entries of an object the names of the fields that they mean, if case is ignored. Of several entries for
    /// one field, the last counts.
    pub(super) fn correct_names(&self, object: usize, fields: &'static [&'static str]) {
        if !self.any_case || fields.is_empty() {
            return;
        }
        let mut latest = vec![None::<usize>; fields.len()];
        let mut entry = object + 1;
        while entry < self.after(object) {
            let name = self.text(entry).unwrap_or_default();
            let exact = fields.iter().position(|field| *field == name);
            let meant = exact.or_else(|| fields.iter().position(|field| field.eq_ignore_ascii_case(name)));
            if let Some(field) = meant.filter(|_| !self.is_zero_value(entry + 1)) {
                self.tokens[entry].set(JsonToken::Field(&fields[field]));
                if let Some(earlier) = latest[field].replace(entry) {
                    self.tokens[earlier].set(JsonToken::Superseded);
                }
            }
            entry = self.after(entry + 1);
        }
    }

    /// Returns whether the value at this index is a `null` that stands for the empty value of any type, as in Go.
    pub(super) fn is_zero_value(&self, at: usize) -> bool {
        self.any_case && matches!(self.token(at), JsonToken::Null)
    }

    /// Returns the path of the value that was read last, such as `map.a[1]`. It is empty for the whole document.
    pub(super) fn path(&self) -> String {
        let (goal, mut at, mut path) = (self.last.get(), 0, String::new());
        while at < goal {
            let is_object = matches!(self.token(at), JsonToken::Object { .. });
            let to_value = usize::from(is_object);
            let (mut entry, mut index) = (at + 1, 0);
            while self.after(entry + to_value) <= goal {
                (entry, index) = (self.after(entry + to_value), index + 1);
            }
            // Writing to a string cannot fail.
            let _ = match self.text(entry).filter(|_| is_object) {
                Some(name) if path.is_empty() => write!(path, "{name}"),
                Some(name) => write!(path, ".{name}"),
                None => write!(path, "[{index}]"),
            };
            at = entry + to_value;
        }
        if let Some(variant) = self.text(goal).filter(|_| self.lacks_content.get()) {
            path = if path.is_empty() { variant.to_owned() } else { format!("{path}.{variant}") };
        }
        path
    }

    fn push<E>(&mut self, token: JsonToken) -> Result<(), E> {
        self.tokens.push(Cell::new(token));
        Ok(())
    }
}

/// Adds an entry to an object. It replaces one with the same name, unless both are objects.
fn merge_entry(entries: &mut Map<String, Value>, name: String, value: Value) {
    match (entries.entry(name).or_insert(Value::Null), value) {
        (Value::Object(earlier), Value::Object(later)) => {
            for (name, value) in later {
                merge_entry(earlier, name, value);
            }
        }
        (earlier, later) => *earlier = later,
    }
}

/// Appends one value. The recursion is as deep as the document, which the parser limits to 128 levels.
impl<'de> DeserializeSeed<'de> for &mut JsonTape {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &mut JsonTape {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        self.push(JsonToken::Null)
    }

    fn visit_bool<E>(self, truth: bool) -> Result<(), E> {
        self.push(JsonToken::Bool(truth))
    }

    fn visit_u64<E>(self, number: u64) -> Result<(), E> {
        self.push(JsonToken::Unsigned(number))
    }

    fn visit_i64<E>(self, number: i64) -> Result<(), E> {
        self.push(JsonToken::Signed(number))
    }

    fn visit_f64<E>(self, number: f64) -> Result<(), E> {
        self.push(JsonToken::Float(number))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        let length = u32::try_from(text.len()).map_err(|_| E::custom("a string is longer than 4 GiB"))?;
        let start = self.texts.len();
        self.texts.push_str(text);
        self.push(JsonToken::Text { start, length })
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let (at, mut length) = (self.tokens.len(), 0u32);
        self.push(JsonToken::Null)?;
        while items.next_element_seed(&mut *self)?.is_some() {
            length = length.saturating_add(1);
        }
        self.tokens[at].set(JsonToken::Array { end: self.tokens.len(), length });
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        let (at, mut length) = (self.tokens.len(), 0u32);
        self.push(JsonToken::Null)?;
        while entries.next_key_seed(&mut *self)?.is_some() {
            entries.next_value_seed(&mut *self)?;
            length = length.saturating_add(1);
        }
        self.tokens[at].set(JsonToken::Object { end: self.tokens.len(), length });
        Ok(())
    }
}
