//! The deserializer that reads typed values from a [`JsonTape`].
//!
//! The compiler instantiates the generic methods for every type that is read. So they only forward the results of
//! non-generic functions, and call only the visitor method for the form that was requested.

use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error as _, Expected, MapAccess, SeqAccess, Unexpected, VariantAccess,
    Visitor,
};
use serde::forward_to_deserialize_any;
use serde_json::Error;

use super::name::KeyDeserializer;
use super::tape::{JsonTape, JsonToken};

/// One value of the document.
#[derive(Clone, Copy)]
pub(super) struct TapeDeserializer<'a> {
    pub(super) tape: &'a JsonTape,
    pub(super) at: usize,
}

impl<'a> TapeDeserializer<'a> {
    fn token(self) -> JsonToken {
        self.tape.token(self.at)
    }

    /// Moves to another value, to which later errors refer.
    fn enter(self, at: usize) -> Self {
        self.tape.last.set(at);
        Self { at, ..self }
    }

    #[cold]
    fn wrong(self, expected: &dyn Expected) -> Error {
        Error::invalid_type(self.tape.unexpected(self.at), expected)
    }

    fn content(self, length: u32) -> RemainingItems<'a> {
        RemainingItems { outer: self, next: self.at + 1, left: length as usize, are_fields: false }
    }

    #[inline(never)]
    fn text(self, expected: &dyn Expected) -> Result<&'a str, Error> {
        let empty = || self.tape.is_zero_value(self.at).then_some("");
        self.tape.text(self.at).or_else(empty).ok_or_else(|| self.wrong(expected))
    }

    #[inline(never)]
    fn items(self, expected: &dyn Expected) -> Result<RemainingItems<'a>, Error> {
        match self.token() {
            JsonToken::Array { length, .. } => Ok(self.content(length)),
            _ if self.tape.is_zero_value(self.at) => Ok(self.content(0)),
            _ => Err(self.wrong(expected)),
        }
    }

    /// Like [`Self::items`], for a visitor that stops after `length` items.
    #[inline(never)]
    fn tuple(self, length: usize, expected: &dyn Expected) -> Result<RemainingItems<'a>, Error> {
        match self.items(expected)? {
            items if items.left > length => Err(Error::invalid_length(items.left, &"fewer elements in array")),
            items => Ok(items),
        }
    }

    #[inline(never)]
    fn entries(self, expected: &dyn Expected) -> Result<RemainingItems<'a>, Error> {
        match self.token() {
            JsonToken::Object { length, .. } => Ok(self.content(length)),
            _ if self.tape.is_zero_value(self.at) => Ok(self.content(0)),
            _ => Err(self.wrong(expected)),
        }
    }

    #[inline(never)]
    fn fields(self, names: &'static [&'static str], expected: &dyn Expected) -> Result<RemainingItems<'a>, Error> {
        // Languages such as PHP write an empty object as an empty array.
        if let JsonToken::Array { length: 0, .. } = self.token() {
            return Ok(self.content(0));
        }
        let entries = self.entries(expected)?;
        self.tape.correct_names(self.at, names);
        Ok(RemainingItems { are_fields: true, ..entries })
    }

    /// Splits the value of an enum into the name of the variant and its content.
    #[inline(never)]
    fn variant(self) -> Result<EnumVariantAccess<'a>, Error> {
        match self.token() {
            JsonToken::Object { length: 1, .. } => Ok(EnumVariantAccess { outer: self, name: self.at + 1 }),
            JsonToken::Object { .. } => Err(Error::invalid_value(Unexpected::Map, &"map with a single key")),
            _ => self.text(&"string or map").map(|_| EnumVariantAccess { outer: self, name: self.at }),
        }
    }
}

impl<'de> Deserializer<'de> for TapeDeserializer<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.token() {
            JsonToken::Null | JsonToken::Superseded => visitor.visit_unit(),
            JsonToken::Bool(truth) => visitor.visit_bool(truth),
            JsonToken::Unsigned(number) => visitor.visit_u64(number),
            JsonToken::Signed(number) => visitor.visit_i64(number),
            JsonToken::Float(number) => visitor.visit_f64(number),
            JsonToken::Text { .. } | JsonToken::Field(_) | JsonToken::Undecodable => {
                visitor.visit_str(self.tape.text(self.at).unwrap_or_default())
            }
            JsonToken::Array { length, .. } => visitor.visit_seq(self.content(length)),
            JsonToken::Object { length, .. } => visitor.visit_map(self.content(length)),
        }
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.text(&visitor) {
            Ok(text) => visitor.visit_str(text),
            Err(error) => Err(error),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.token() {
            JsonToken::Null => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.items(&visitor) {
            Ok(items) => visitor.visit_seq(items),
            Err(error) => Err(error),
        }
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        match self.tuple(length, &visitor) {
            Ok(items) => visitor.visit_seq(items),
            Err(error) => Err(error),
        }
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.entries(&visitor) {
            Ok(entries) => visitor.visit_map(entries),
            Err(error) => Err(error),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.fields(fields, &visitor) {
            Ok(entries) => visitor.visit_map(entries),
            Err(error) => Err(error),
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.variant() {
            Ok(variant) => visitor.visit_enum(variant),
            Err(error) => Err(error),
        }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char bytes byte_buf unit unit_struct
    }
}

/// The remaining items of an array or an object.
struct RemainingItems<'a> {
    outer: TapeDeserializer<'a>,
    next: usize,
    left: usize,
    /// Whether the entries are a struct's fields rather than a map's.
    are_fields: bool,
}

impl<'a> RemainingItems<'a> {
    /// Counts one more item or entry. An error that follows, such as a missing field, refers to the whole array or
    /// object.
    #[inline(never)]
    fn has_more(&mut self) -> bool {
        self.outer.enter(self.outer.at);
        let left = self.left.checked_sub(1);
        self.left = left.unwrap_or(0);
        left.is_some()
    }

    #[inline(never)]
    fn name(&mut self) -> Option<KeyDeserializer<'a>> {
        let tape = self.outer.tape;
        while self.has_more() {
            let name = self.next;
            if matches!(tape.token(name), JsonToken::Superseded) || self.are_fields && tape.is_zero_value(name + 1) {
                self.next = tape.after(name + 1);
                continue;
            }
            self.next += 1;
            return Some(KeyDeserializer(tape.text(name).unwrap_or_default()));
        }
        None
    }

    #[inline(never)]
    fn value(&mut self) -> TapeDeserializer<'a> {
        let value = self.outer.enter(self.next);
        self.next = value.tape.after(value.at);
        value
    }
}

impl<'de> SeqAccess<'de> for RemainingItems<'_> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        if !self.has_more() {
            return Ok(None);
        }
        match seed.deserialize(self.value()) {
            Ok(item) => Ok(Some(item)),
            Err(error) => Err(error),
        }
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }
}

impl<'de> MapAccess<'de> for RemainingItems<'_> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Error> {
        let Some(name) = self.name() else { return Ok(None) };
        match seed.deserialize(name) {
            Ok(key) => Ok(Some(key)),
            Err(error) => Err(error),
        }
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        seed.deserialize(self.value())
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }
}

/// The value of an enum: a name, or an object with one entry.
struct EnumVariantAccess<'a> {
    outer: TapeDeserializer<'a>,
    name: usize,
}

impl<'a> EnumVariantAccess<'a> {
    #[inline(never)]
    fn name(&self) -> KeyDeserializer<'a> {
        KeyDeserializer(self.outer.tape.text(self.name).unwrap_or_default())
    }

    #[inline(never)]
    fn content(self, expected: &str) -> Result<TapeDeserializer<'a>, Error> {
        match self.name == self.outer.at {
            true => {
                self.outer.tape.lacks_content.set(true);
                Err(Error::invalid_type(Unexpected::UnitVariant, &expected))
            }
            false => Ok(self.outer.enter(self.name + 1)),
        }
    }
}

impl<'de> EnumAccess<'de> for EnumVariantAccess<'_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self), Error> {
        match seed.deserialize(self.name()) {
            Ok(variant) => Ok((variant, self)),
            Err(error) => Err(error),
        }
    }
}

impl<'de> VariantAccess<'de> for EnumVariantAccess<'_> {
    type Error = Error;

    #[inline(never)]
    fn unit_variant(self) -> Result<(), Error> {
        if self.name == self.outer.at {
            return Ok(());
        }
        let content = self.outer.enter(self.name + 1);
        match content.token() {
            JsonToken::Null => Ok(()),
            _ => Err(content.wrong(&"unit variant")),
        }
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Error> {
        seed.deserialize(self.content("newtype variant")?)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.content("tuple variant")?.deserialize_tuple(length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: &'static [&'static str], visitor: V) -> Result<V::Value, Error> {
        self.content("struct variant")?.deserialize_struct("", fields, visitor)
    }
}
