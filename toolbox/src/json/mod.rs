//! Reads typed values from JSON, with errors that name the field.
//!
//! The compiler generates code for every type and each deserializer that reads it: for Hoist's types and
//! `serde_json`'s three, that would be a sixth of the program. So `serde_json` only parses, and all types are read from
//! the result by one small deserializer. Unlike with `serde_json`'s, a struct's fields cannot be given as the items of
//! an array, strings cannot be borrowed, and the limits on depth and numbers also hold for fields that are ignored.

mod name;
mod reader;
mod tape;
#[cfg(test)]
mod tests;
mod undecodable;

use serde::Serialize;
use serde::de::{DeserializeOwned, DeserializeSeed, Error as _, IgnoredAny};
use serde_json::{Error, Value};
use sha2::{Digest, Sha256};

use reader::TapeDeserializer;
use tape::JsonTape;

/// Parses JSON. An error includes the position of a syntax error, or the path of an invalid value.
pub fn from_slice<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    JsonDocument::parse(bytes)?.read()
}

/// Like [`from_slice`], for a string.
pub fn from_str<T: DeserializeOwned>(text: &str) -> Result<T, Error> {
    from_slice(text.as_bytes())
}

/// Reads an untyped value. An error has the path of the wrong value.
pub fn from_value<T: DeserializeOwned>(value: &Value) -> Result<T, Error> {
    JsonDocument::of(value)?.read()
}

/// JSON with valid syntax, which has not been given a type yet.
pub struct JsonDocument {
    tape: JsonTape,
    /// The error for reading a string that is not Unicode, if there is one.
    undecodable: String,
}

impl JsonDocument {
    pub fn parse(bytes: &[u8]) -> Result<Self, Error> {
        let error = match JsonTape::parse(bytes) {
            Ok(tape) => return Ok(Self { tape, undecodable: String::new() }),
            Err(error) => error,
        };
        if serde_json::from_slice::<IgnoredAny>(bytes).is_err() {
            return Err(error);
        }
        let (bytes, positions) = undecodable::emptied(bytes);
        let Ok(tape) = JsonTape::parse(&bytes) else { return Err(error) };
        tape.mark_undecodable(&positions);
        Ok(Self { tape, undecodable: error.to_string() })
    }

    pub fn of(value: &Value) -> Result<Self, Error> {
        let mut tape = JsonTape::default();
        tape.deserialize(value)?;
        Ok(Self { tape, undecodable: String::new() })
    }

    /// Parses a document that was written for a Go program. In addition to [`Self::case_insensitive`], invalid Unicode
    /// becomes U+FFFD, and objects with the same name are merged.
    pub fn parse_like_go(bytes: &[u8]) -> Result<Self, Error> {
        let tape = JsonTape::parse(bytes).or_else(|_| JsonTape::parse(&undecodable::replaced(bytes)))?;
        Ok(Self::of(&tape.value(0))?.case_insensitive())
    }

    /// Reads fields as Go's decoder does: the case of their names is ignored, the last of several counts, and one that
    /// is `null` is absent. Maps keep their keys as they are; there and in lists, `null` is the empty value.
    #[must_use]
    pub fn case_insensitive(mut self) -> Self {
        self.tape.any_case = true;
        self
    }

    /// Deserializes the document. An error begins with the path of the invalid value, such as `map.a[1]: `, unless that
    /// is the whole document.
    pub fn read<T: DeserializeOwned>(&self) -> Result<T, Error> {
        match self.read_bare() {
            Ok(value) => Ok(value),
            Err(error) => Err(self.with_path(error)),
        }
    }

    /// Like [`Self::read`], but the error contains only the reason; [`Self::path`] returns the location.
    pub fn read_bare<T: DeserializeOwned>(&self) -> Result<T, Error> {
        self.tape.rewind();
        let read = T::deserialize(TapeDeserializer { tape: &self.tape, at: 0 });
        match self.read_undecodable() {
            Some(error) => Err(error),
            None => read,
        }
    }

    fn read_undecodable(&self) -> Option<Error> {
        self.tape.met_undecodable.get().then(|| {
            // The error has a position instead of a path.
            self.tape.rewind();
            Error::custom(&self.undecodable)
        })
    }

    /// Returns the path of the value at which reading failed. It is empty for the whole document.
    pub fn path(&self) -> String {
        self.tape.path()
    }

    fn with_path(&self, error: Error) -> Error {
        match self.path() {
            path if path.is_empty() => error,
            path => Error::custom(format_args!("{path}: {error}")),
        }
    }
}

/// Like `serde_json`'s function, but goes through compact JSON text, the only format to which types are serialized.
pub fn to_value<T: Serialize + ?Sized>(value: &T) -> Result<Value, Error> {
    untyped(serde_json::to_vec(value))
}

/// Returns JSON that is indented by two spaces.
pub fn to_string_pretty<T: Serialize + ?Sized>(value: &T) -> Result<String, Error> {
    indented(serde_json::to_vec(value))
}

/// Returns the SHA-256 of a record's JSON, in hexadecimal.
///
/// # Panics
/// Panics if the value has a map whose keys are not strings.
pub fn digest(value: &impl Serialize) -> String {
    let json = serde_json::to_vec(value).expect("records have string keys");
    crate::hex(&Sha256::digest(json))
}

fn untyped(text: Result<Vec<u8>, Error>) -> Result<Value, Error> {
    let text = text?;
    let (mut tape, mut parser) = (JsonTape::default(), serde_json::Deserializer::from_slice(&text));
    // The text is only as deep as the value that it was just written from.
    parser.disable_recursion_limit();
    tape.deserialize(&mut parser)?;
    Ok(tape.value(0))
}

fn indented(text: Result<Vec<u8>, Error>) -> Result<String, Error> {
    serde_json::to_string_pretty(&untyped(text)?)
}
