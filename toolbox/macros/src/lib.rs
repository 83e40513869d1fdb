//! hoist-macros: `boxed` and `source_commit`. Other crates use them through `hoist_toolbox`, where they are documented.

#![forbid(unsafe_code)]

mod boxed;
mod commit;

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

#[proc_macro]
pub fn source_commit(input: TokenStream) -> TokenStream {
    parse_macro_input!(input as syn::parse::Nothing);
    let root = std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_default();
    commit::expand(root.as_ref()).into()
}
