//! The loop that reads the fields of every struct with [`DeserializeFields`](crate::DeserializeFields).
//!
//! Only the derived code uses these items.

use std::{fmt, marker::PhantomData};

pub use serde::de::{Deserialize, Deserializer, MapAccess};
use serde::de::{DeserializeOwned, DeserializeSeed, Error, IgnoredAny, Visitor};
use serde_json::{Map, Value};

use crate::json::Document;

/// A struct as it appears in a document.
pub struct Shape {
    pub name: &'static str,
    pub keys: &'static [&'static str],
    /// A bit for each key that must be present; the lowest is for the first key.
    pub required: u128,
    pub others: Others,
}

/// The treatment of keys that belong to no field.
pub enum Others {
    Ignore,
    Refuse,
    /// They are read into a flattened field.
    Keep,
}

/// A struct that is read from a map.
pub trait Fields: Sized {
    const SHAPE: &'static Shape;

    /// Calls [`fill`] with a slot for each key.
    fn read<'de, A: MapAccess<'de>>(map: A) -> Result<Self, A::Error>;
}

pub fn deserialize<'de, T: Fields, D: Deserializer<'de>>(source: D) -> Result<T, D::Error> {
    // The condition is constant, so only one of the calls is compiled.
    if const { matches!(T::SHAPE.others, Others::Keep) } {
        source.deserialize_map(Reads(PhantomData))
    } else {
        source.deserialize_struct(T::SHAPE.name, T::SHAPE.keys, Reads(PhantomData))
    }
}

struct Reads<T>(PhantomData<T>);

impl<'de, T: Fields> Visitor<'de> for Reads<T> {
    type Value = T;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        T::SHAPE.describe(formatter)
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<T, A::Error> {
        T::read(map)
    }
}

impl Shape {
    #[inline(never)]
    fn describe(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "struct {}", self.name)
    }

    /// Keys mostly come in the order of the fields, so the search begins at `next`.
    fn find(&self, key: &str, next: usize) -> Option<usize> {
        (next..self.keys.len()).chain(0..next).find(|&at| self.keys[at] == key)
    }
}

/// A place for a field's value. All fields of one type share its code.
pub trait Slot<'de, A: MapAccess<'de>> {
    fn read(&mut self, map: &mut A) -> Result<(), A::Error>;
}

impl<'de, A: MapAccess<'de>, T: Deserialize<'de>> Slot<'de, A> for T {
    fn read(&mut self, map: &mut A) -> Result<(), A::Error> {
        *self = map.next_value_seed(PhantomData)?;
        Ok(())
    }
}

/// The slot of a field without a default.
pub struct Required<T>(pub Option<T>);

impl<'de, A: MapAccess<'de>, T: Deserialize<'de>> Slot<'de, A> for Required<T> {
    fn read(&mut self, map: &mut A) -> Result<(), A::Error> {
        self.0 = Some(map.next_value_seed(PhantomData)?);
        Ok(())
    }
}

impl<T> Required<T> {
    pub fn into_inner(self) -> T {
        self.0.expect("fill refuses a map without a required key")
    }
}

/// Reads the values of a map into the slots, which have the order of the shape's keys. Returns the entries that are
/// kept for a flattened field.
pub fn fill<'de, A: MapAccess<'de>>(
    mut map: A,
    shape: &'static Shape,
    slots: &mut [&mut dyn Slot<'de, A>],
) -> Result<Option<Box<Map<String, Value>>>, A::Error> {
    let (mut seen, mut next, mut others) = (0_u128, 0, None::<Box<Map<String, Value>>>);
    while let Some(key) = map.next_key_seed(Lookup { shape, next })? {
        match key {
            Key::Field(at) if seen & (1 << at) != 0 => return Err(Error::duplicate_field(shape.keys[at])),
            Key::Field(at) => {
                slots[at].read(&mut map)?;
                (seen, next) = (seen | (1 << at), at + 1);
            }
            Key::Ignored => _ = map.next_value::<IgnoredAny>()?,
            Key::Kept(key) => _ = others.get_or_insert_default().insert(key, map.next_value()?),
        }
    }
    match shape.required & !seen {
        0 => Ok(others),
        missing => Err(Error::missing_field(shape.keys[missing.trailing_zeros() as usize])),
    }
}

/// Reads a flattened field from the entries that [`fill`] has kept.
pub fn flattened<T: DeserializeOwned, E: Error>(others: Option<Box<Map<String, Value>>>) -> Result<T, E> {
    let others = Value::Object(others.map(|others| *others).unwrap_or_default());
    Document::of(&others).and_then(|others| others.read_bare()).map_err(E::custom)
}

enum Key {
    Field(usize),
    Ignored,
    Kept(String),
}

/// Reads a key and finds its field.
struct Lookup {
    shape: &'static Shape,
    next: usize,
}

impl<'de> DeserializeSeed<'de> for Lookup {
    type Value = Key;

    fn deserialize<D: Deserializer<'de>>(self, source: D) -> Result<Key, D::Error> {
        source.deserialize_identifier(self)
    }
}

impl Visitor<'_> for Lookup {
    type Value = Key;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("field identifier")
    }

    fn visit_str<E: Error>(self, key: &str) -> Result<Key, E> {
        match (self.shape.find(key, self.next), &self.shape.others) {
            (Some(at), _) => Ok(Key::Field(at)),
            (None, Others::Ignore) => Ok(Key::Ignored),
            (None, Others::Refuse) => Err(E::unknown_field(key, self.shape.keys)),
            (None, Others::Keep) => Ok(Key::Kept(key.to_owned())),
        }
    }
}
