//! hoist-macros: macros that generate less code than their usual counterparts, which keeps builds short.
//!
//! They need a crate of their own. Other crates use them as `hoist_toolbox::boxed`, `hoist_toolbox::DeserializeFields`
//! and, inside `hoist-args`, `Flags`; they are documented there.

#![forbid(unsafe_code)]

mod boxed;
mod fields;
mod flags;
mod syntax;

use proc_macro::TokenStream;
use syn::{DeriveInput, Error, Item, parse_macro_input};

mod word {
    syn::custom_keyword!(local);
}

#[proc_macro_attribute]
pub fn boxed(options: TokenStream, item: TokenStream) -> TokenStream {
    let local = parse_macro_input!(options as Option<word::local>);
    boxed::expand(parse_macro_input!(item as Item), local.is_none()).into()
}

#[proc_macro_derive(DeserializeFields, attributes(serde))]
pub fn deserialize_fields(item: TokenStream) -> TokenStream {
    fields::expand(&parse_macro_input!(item as DeriveInput)).unwrap_or_else(Error::into_compile_error).into()
}

#[proc_macro_derive(Flags, attributes(arg, command))]
pub fn flags(item: TokenStream) -> TokenStream {
    flags::expand(&parse_macro_input!(item as DeriveInput)).unwrap_or_else(Error::into_compile_error).into()
}
