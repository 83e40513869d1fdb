//! hoist-macros: the attribute `boxed`. Other crates use it as `hoist_toolbox::boxed`, where it is documented.

#![forbid(unsafe_code)]

mod boxed;

use proc_macro::TokenStream;
use syn::{Item, parse_macro_input};

mod word {
    syn::custom_keyword!(local);
}

#[proc_macro_attribute]
pub fn boxed(options: TokenStream, item: TokenStream) -> TokenStream {
    let local = parse_macro_input!(options as Option<word::local>);
    boxed::expand(parse_macro_input!(item as Item), local.is_none()).into()
}
