//! The derive `DeserializeFields`. The code that it calls is in `toolbox/src/fields.rs`.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::{DeriveInput, Error, ExprPath, Field, Ident, Result, ext::IdentExt};

use crate::syntax::{Setting, inside, named_fields, settings};

const UNSUPPORTED: &str = "not supported by DeserializeFields; derive serde's Deserialize instead";

/// The settings of the struct.
struct Whole {
    has_default: bool,
    is_strict: bool,
    rename: fn(&str) -> String,
}

/// The settings of a field.
struct Part {
    key: String,
    default: Option<TokenStream>,
    /// The function that reads it instead of its type's `deserialize`.
    with: Option<TokenStream>,
    source: Source,
}

enum Source {
    Key,
    /// `flatten`: the keys that no other field has.
    OtherKeys,
    /// `skip`.
    Nothing,
}

pub fn expand(item: &DeriveInput) -> Result<TokenStream> {
    let whole = Whole::of(item)?;
    let (mut keys, mut required) = (Vec::new(), 0_u128);
    let mut others = if whole.is_strict { quote!(Refuse) } else { quote!(Ignore) };
    let mut can_flatten = !whole.is_strict;
    // The variables that are read into, all slots in the order of the keys, and the fields that are set afterwards.
    let (mut variables, mut slots, mut results) = (Vec::new(), Vec::new(), Vec::new());
    for (name, field) in named_fields(item)? {
        let Part { key, default, with, source } = Part::of(name, field, &whole)?;
        match source {
            Source::Nothing if whole.has_default => results.extend(default.map(|default| (name, default))),
            Source::Nothing => results.push((name, default.unwrap_or_else(|| quote!(Default::default())))),
            Source::OtherKeys if std::mem::take(&mut can_flatten) && with.is_none() => {
                others = quote!(Keep);
                results.push((name, quote!(fields::flattened::<_, A::Error>(others)?)));
            }
            Source::OtherKeys => return Err(Error::new(name.span(), format!("this flatten is {UNSUPPORTED}"))),
            Source::Key if keys.len() == u128::BITS as usize => {
                return Err(Error::new(name.span(), format!("more than {} fields are {UNSUPPORTED}", u128::BITS)));
            }
            Source::Key if whole.has_default && default.is_none() && with.is_none() => {
                keys.push(key);
                slots.push(quote!(value.#name));
            }
            Source::Key => {
                let (variable, own_type) = (format_ident!("field{}", keys.len()), &field.ty);
                let is_optional = with.is_none() && inside("Option", own_type).is_some();
                let mut default = default
                    .or_else(|| whole.has_default.then(|| quote!(value.#name)))
                    .or_else(|| is_optional.then(|| quote!(None)));
                let (mut read_type, mut unwrap) = (quote!(#own_type), quote!());
                if let Some(with) = with {
                    let wrapper = format_ident!("With{}", keys.len());
                    variables.push(wrapper_type(&wrapper, &read_type, &with));
                    default = default.map(|default| quote!(#wrapper(#default)));
                    (read_type, unwrap) = (quote!(#wrapper), quote!(.0));
                }
                if let Some(default) = default {
                    variables.push(quote!(let mut #variable: #read_type = #default;));
                    results.push((name, quote!(#variable #unwrap)));
                } else {
                    required |= 1 << keys.len();
                    variables.push(quote!(let mut #variable = fields::Required::<#read_type>(None);));
                    results.push((name, quote!(#variable.into_inner() #unwrap)));
                }
                keys.push(key);
                slots.push(quote!(#variable));
            }
        }
    }
    let (names, results): (Vec<_>, Vec<_>) = results.into_iter().unzip();
    let (start, end) = match whole.has_default {
        true => (quote!(let mut value: Self = Default::default();), quote!(#(value.#names = #results;)* Ok(value))),
        false => (quote!(), quote!(Ok(Self { #(#names: #results),* }))),
    };
    let (own_type, name) = (&item.ident, item.ident.to_string());
    Ok(quote! {
        const _: () = {
            use ::hoist_toolbox::fields;

            #[automatically_derived]
            impl fields::Fields for #own_type {
                const SHAPE: &'static fields::Shape =
                    &fields::Shape { name: #name, keys: &[#(#keys),*], required: #required, others: fields::Others::#others };

                fn read<'de, A: fields::MapAccess<'de>>(map: A) -> ::std::result::Result<Self, A::Error> {
                    #start
                    #(#variables)*
                    let others = fields::fill(map, Self::SHAPE, &mut [#(&mut #slots),*])?;
                    #end
                }
            }

            #[automatically_derived]
            impl<'de> fields::Deserialize<'de> for #own_type {
                fn deserialize<D: fields::Deserializer<'de>>(source: D) -> ::std::result::Result<Self, D::Error> {
                    fields::deserialize(source)
                }
            }
        };
    })
}

/// Defines a type that is read by the function `with`.
fn wrapper_type(name: &Ident, inner: &TokenStream, with: &TokenStream) -> TokenStream {
    quote! {
        struct #name(#inner);
        impl<'de> fields::Deserialize<'de> for #name {
            fn deserialize<D: fields::Deserializer<'de>>(source: D) -> ::std::result::Result<Self, D::Error> {
                #with(source).map(Self)
            }
        }
    }
}

impl Whole {
    fn of(item: &DeriveInput) -> Result<Self> {
        let mut whole = Self { has_default: false, is_strict: false, rename: str::to_owned };
        for setting in settings(&item.attrs, "serde")? {
            match setting.name.to_string().as_str() {
                "default" if setting.value.is_none() => whole.has_default = true,
                "deny_unknown_fields" => whole.is_strict = true,
                "rename_all" => whole.rename = rule(&setting)?,
                _ => return Err(setting.error(UNSUPPORTED)),
            }
        }
        Ok(whole)
    }
}

impl Part {
    fn of(name: &Ident, field: &Field, whole: &Whole) -> Result<Self> {
        let key = (whole.rename)(&name.unraw().to_string());
        let mut part = Self { key, default: None, with: None, source: Source::Key };
        for setting in settings(&field.attrs, "serde")? {
            let path = || setting.text()?.parse::<ExprPath>();
            match setting.name.to_string().as_str() {
                "rename" => part.key = setting.text()?.value(),
                "default" if setting.value.is_none() => part.default = Some(quote!(Default::default())),
                "default" => part.default = Some(path().map(|function| quote!(#function()))?),
                "deserialize_with" => part.with = Some(path().map(|function| quote!(#function))?),
                "with" => part.with = Some(path().map(|module| quote!(#module::deserialize))?),
                "flatten" => part.source = Source::OtherKeys,
                "skip" => part.source = Source::Nothing,
                "serialize_with" | "skip_serializing" | "skip_serializing_if" => {}
                _ => return Err(setting.error(UNSUPPORTED)),
            }
        }
        Ok(part)
    }
}

fn rule(setting: &Setting) -> Result<fn(&str) -> String> {
    Ok(match setting.text()?.value().as_str() {
        "lowercase" | "snake_case" => str::to_owned,
        "kebab-case" => |name| name.replace('_', "-"),
        "PascalCase" => pascal_case,
        "camelCase" => |name| with_first(&pascal_case(name), char::to_ascii_lowercase),
        _ => return Err(setting.error(UNSUPPORTED)),
    })
}

fn pascal_case(name: &str) -> String {
    name.split('_').map(|word| with_first(word, char::to_ascii_uppercase)).collect()
}

/// Returns the word with its first letter changed.
fn with_first(word: &str, change: fn(&char) -> char) -> String {
    let mut letters = word.chars();
    letters.next().iter().map(change).chain(letters).collect()
}
