//! Creates values of a type with every field set, by answering whatever its `Deserialize` asks for.

use std::{any::type_name, collections::BTreeMap, marker::PhantomData, sync::LazyLock, vec};

use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error as _, IntoDeserializer, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};
use serde_json::{Error, Value};

/// Values by the name of their type, for types that accept only certain texts or do not name their fields.
static GIVEN: LazyLock<Value> = LazyLock::new(|| {
    let text = fs_err::read(format!("{}/given.json", crate::STORED_DIRECTORY)).expect("the repository has this file");
    serde_json::from_slice(&text).expect("given.json is valid")
});

/// Also valid as Base64 and as a path.
const TEXT: &str = "text";
const NUMBER: u8 = 7;

/// Returns values that together have every field, every variant and both truth values, in every place.
///
/// # Panics
/// Panics if a type needs an entry in `given.json`.
pub fn samples<T: DeserializeOwned>() -> Vec<T> {
    let mut sampler = Sampler::default();
    let mut samples = Vec::new();
    loop {
        match sampler.field("", PhantomData) {
            Ok(sample) => samples.push(sample),
            Err(error) => panic!("{error}; add a value to tests/data/stored/given.json"),
        }
        if sampler.choices.values().all(|choice| choice.taken >= choice.alternatives) {
            return samples;
        }
    }
}

#[derive(Default)]
struct Sampler {
    path: Vec<String>,
    choices: BTreeMap<Vec<String>, Choice>,
}

/// A place with several possible values, which are taken in turn.
struct Choice {
    alternatives: usize,
    taken: usize,
}

impl Sampler {
    fn choose(&mut self, alternatives: usize) -> usize {
        let choice = self.choices.entry(self.path.clone()).or_insert(Choice { alternatives, taken: 0 });
        choice.taken += 1;
        (choice.taken - 1) % alternatives
    }

    fn field<'de, S: DeserializeSeed<'de>>(&mut self, name: &str, seed: S) -> Result<S::Value, Error> {
        let depth = self.path.len();
        self.path.push(name.to_owned());
        let value = match GIVEN.get(short_name(type_name::<S::Value>())) {
            Some(given) => seed.deserialize(given.clone()),
            None => seed.deserialize(&mut *self),
        };
        self.path.truncate(depth);

        value.map_err(|error| Error::custom(format!("{error}, in {}", type_name::<S::Value>())))
    }

    fn fields(&mut self, names: impl Iterator<Item = impl ToString>) -> Fields<'_> {
        let names: Vec<String> = names.map(|name| name.to_string()).collect();
        Fields { sampler: self, names: names.into_iter() }
    }
}

/// Returns a type's name without its module, and without the wrappers that JSON does not show.
fn short_name(name: &str) -> &str {
    match name.strip_suffix('>').and_then(|name| name.split_once('<')) {
        Some((outer, inner)) if ["Option", "Box", "Arc"].contains(&short_name(outer)) => short_name(inner),
        Some(_) => name,
        None => name.rsplit("::").next().unwrap_or(name),
    }
}

macro_rules! answer {
    ($visit:ident($value:expr): $($method:ident)*) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            visitor.$visit($value)
        })*
    };
}

impl<'de> Deserializer<'de> for &mut Sampler {
    type Error = Error;

    answer!(visit_u8(NUMBER): deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_f32);
    answer!(visit_u8(NUMBER): deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_f64);
    answer!(visit_str(TEXT): deserialize_str deserialize_string deserialize_bytes deserialize_byte_buf);
    answer!(visit_char('c'): deserialize_char);
    serde::forward_to_deserialize_any!(identifier ignored_any unit unit_struct);

    /// Flattened structs and tagged enums get here. Guessing would leave their fields unprotected.
    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(Error::custom("the type does not name its fields"))
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(self.choose(2) == 0)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_tuple(1, visitor)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_tuple(1, visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.fields(0..length))
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(self, _: &str, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(self.fields(["key", "value"].iter()))
    }

    /// Answers with the fields in their order: as a map, a field with an alias would be given twice.
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_seq(self.fields(names.iter()))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let name = variants[self.choose(variants.len())];
        self.path.push(name.to_owned());
        visitor.visit_enum(Variant { sampler: self, name })
    }
}

/// The remaining parts of a struct, a sequence or a map.
struct Fields<'a> {
    sampler: &'a mut Sampler,
    names: vec::IntoIter<String>,
}

impl<'de> SeqAccess<'de> for Fields<'_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        self.names.next().map(|name| self.sampler.field(&name, seed)).transpose()
    }
}

impl<'de> MapAccess<'de> for Fields<'_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        self.next_element_seed(seed)?.ok_or_else(|| Error::custom("a value was requested without a key"))
    }
}

struct Variant<'a> {
    sampler: &'a mut Sampler,
    name: &'static str,
}

impl<'de> EnumAccess<'de> for Variant<'_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        seed.deserialize(self.name.into_deserializer()).map(|variant| (variant, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        self.sampler.field("content", seed)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.sampler.deserialize_tuple(length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, names: &'static [&'static str], visitor: V) -> Result<V::Value, Error> {
        self.sampler.deserialize_struct(self.name, names, visitor)
    }
}
