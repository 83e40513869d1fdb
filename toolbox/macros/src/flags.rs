//! The derive `Flags`. The code that it calls is in `cli/args/src/table.rs`.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{Attribute, DeriveInput, Expr, ExprLit, Field, Ident, Lit, Meta, Result, Type, ext::IdentExt};

use crate::syntax::{Setting, inside, is, named_fields, settings};

const UNSUPPORTED: &str = "not supported by Flags without a value";

/// A field's share of the generated code.
enum Part {
    /// A row of the table.
    Flag(TokenStream),
    /// A function that adds another type's flags or commands.
    Flattened(TokenStream),
    Commands(TokenStream),
    Skipped,
}

pub fn expand(item: &DeriveInput) -> Result<TokenStream> {
    let (mut rows, mut values) = (Vec::new(), Vec::new());
    for (name, field) in named_fields(item)? {
        let (part, value) = part(name, field)?;
        values.push(quote!(#name: #value));
        rows.push(match part {
            Part::Flag(flag) => quote!(table::Row::Flag(#flag)),
            Part::Flattened(add) => quote!(table::Row::Flattened(#add)),
            Part::Commands(add) => quote!(table::Row::Commands(#add)),
            Part::Skipped => continue,
        });
    }
    // A heading applies to the flags that are added after it; everything else overrides what flattened types have set.
    let (mut before, mut after) = (Vec::new(), Vec::new());
    if let Some((short, long)) = documentation(&item.attrs) {
        let long = long.map_or_else(|| quote!(None), |long| quote!(#long));
        after.push(quote!(.about(#short).long_about(#long)));
    }
    for setting in settings(&item.attrs, "command")? {
        if setting.name == "next_help_heading" { &mut before } else { &mut after }.push(call(&setting)?);
    }
    let (own_type, name) = (&item.ident, item.ident.to_string());
    Ok(quote! {
        const _: () = {
            use crate::table;

            #[automatically_derived]
            impl clap::Args for #own_type {
                fn augment_args(command: clap::Command) -> clap::Command {
                    const ROWS: &[table::Row] = &[#(#rows),*];
                    table::add(command #(#before)*, #name, ROWS) #(#after)*
                }

                fn augment_args_for_update(command: clap::Command) -> clap::Command {
                    Self::augment_args(command)
                }
            }

            #[automatically_derived]
            impl clap::FromArgMatches for #own_type {
                fn from_arg_matches_mut(matches: &mut clap::ArgMatches) -> ::std::result::Result<Self, clap::Error> {
                    Ok(Self { #(#values),* })
                }

                #[inline]
                fn from_arg_matches(matches: &clap::ArgMatches) -> ::std::result::Result<Self, clap::Error> {
                    Self::from_arg_matches_mut(&mut matches.clone())
                }

                fn update_from_arg_matches(&mut self, _: &clap::ArgMatches) -> ::std::result::Result<(), clap::Error> {
                    table::refuse_update()
                }
            }
        };
    })
}

/// Returns a field's definition, and the expression that takes its value from `matches`.
fn part(name: &Ident, field: &Field) -> Result<(Part, TokenStream)> {
    let own_type = &field.ty;
    match (settings(&field.attrs, "command")?.as_slice(), inside("Option", own_type)) {
        ([], _) => flag(name, field),
        ([only], None) if only.name == "flatten" => Ok((
            Part::Flattened(quote!(<#own_type as clap::Args>::augment_args)),
            quote!(clap::FromArgMatches::from_arg_matches_mut(matches)?),
        )),
        ([only], Some(commands)) if only.name == "subcommand" => Ok((
            Part::Commands(quote!(<#commands as clap::Subcommand>::augment_subcommands)),
            quote!(table::optional_command(matches)?),
        )),
        ([.., last], _) => Err(last.error("expected flatten on a struct, or subcommand on an Option")),
    }
}

fn flag(name: &Ident, field: &Field) -> Result<(Part, TokenStream)> {
    let settings = settings(&field.attrs, "arg")?;
    let find = |name: &str| settings.iter().find(|setting| setting.name == name);
    if find("skip").is_some() {
        return Ok((Part::Skipped, quote!(Default::default())));
    }
    let id = match find("id") {
        Some(id) => id.text()?.value(),
        None => name.unraw().to_string(),
    };
    let has_default = find("default_value").or(find("default_value_t")).is_some();
    let (kind, item_type, value) = match (inside("Option", &field.ty), inside("Vec", &field.ty)) {
        (Some(item), _) => (quote!(Optional), item, quote!(matches.remove_one(#id))),
        (_, Some(item)) => (quote!(List), item, quote!(table::list(matches, #id))),
        _ if is("bool", &field.ty) => (quote!(Switch), &field.ty, quote!(matches.get_flag(#id))),
        _ if has_default => (quote!(Optional), &field.ty, quote!(table::single(matches, #id)?)),
        _ => (quote!(Required), &field.ty, quote!(table::single(matches, #id)?)),
    };
    // A leading underscore only marks a field that is never read.
    let word = id.trim_start_matches('_');
    let (mut long, mut short, mut value_name) = (quote!(None), quote!(None), word.to_uppercase());
    let (mut parser, mut calls) = (usual_parser(item_type), Vec::new());
    let (dashed, initial) = (word.replace('_', "-"), word.chars().next());
    for setting in &settings {
        match (setting.name.to_string().as_str(), &setting.value) {
            // `value_parser!` recognises enums by itself.
            ("id", _) | ("value_enum", None) => {}
            ("long", None) => long = quote!(Some(#dashed)),
            ("long", Some(value)) => long = quote!(Some(#value)),
            ("short", None) => short = quote!(Some(#initial)),
            ("short", Some(value)) => short = quote!(Some(#value)),
            ("value_name", _) => value_name = setting.text()?.value(),
            ("value_parser", Some(value)) => parser = quote!(|| (#value).into()),
            ("default_value_t", Some(value)) => calls.push(quote!(.default_value(<#item_type>::to_string(&#value)))),
            _ => calls.push(call(setting)?),
        }
    }
    let (help, long_help) = documentation(&field.attrs).unzip();
    let [help, long_help] =
        [help, long_help.flatten()].map(|text| text.map_or(quote!(None), |text| quote!(Some(#text))));
    let finish = if calls.is_empty() { quote!(None) } else { quote!(Some(|flag| flag #(#calls)*)) };
    let flag = quote! {
        table::Flag {
            id: #id, kind: table::Kind::#kind, long: #long, short: #short, value_name: #value_name,
            help: #help, long_help: #long_help, parser: #parser, finish: #finish,
        }
    };
    Ok((Part::Flag(flag), value))
}

/// Returns a function that makes clap's parser for a type. Most flags have one of two types, and need no closure.
fn usual_parser(item_type: &Type) -> TokenStream {
    if is("String", item_type) {
        quote!(clap::builder::ValueParser::string)
    } else if is("bool", item_type) {
        quote!(clap::builder::ValueParser::bool)
    } else {
        quote!(|| clap::value_parser!(#item_type).into())
    }
}

/// Converts `name = value` to a call of the builder's method.
fn call(setting: &Setting) -> Result<TokenStream> {
    let (name, value) = (&setting.name, setting.value.as_ref().ok_or_else(|| setting.error(UNSUPPORTED))?);
    Ok(quote!(.#name(#value)))
}

/// Returns a doc comment's first paragraph without its full stop, and all paragraphs if there are several.
fn documentation(attributes: &[Attribute]) -> Option<(String, Option<String>)> {
    let lines = attributes.iter().filter_map(|attribute| match &attribute.meta {
        Meta::NameValue(entry) if entry.path.is_ident("doc") => match &entry.value {
            Expr::Lit(ExprLit { lit: Lit::Str(line), .. }) => Some(line.value().trim().to_owned()),
            _ => None,
        },
        _ => None,
    });
    let lines: Vec<String> = lines.collect();
    let paragraphs: Vec<String> =
        lines.split(String::is_empty).filter(|lines| !lines.is_empty()).map(|lines| lines.join(" ")).collect();
    let first = paragraphs.first()?;
    let short = first.strip_suffix('.').filter(|rest| !rest.ends_with('.')).unwrap_or(first);
    Some((short.to_owned(), (paragraphs.len() > 1).then(|| paragraphs.join("\n\n"))))
}
