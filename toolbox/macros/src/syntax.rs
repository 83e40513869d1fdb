//! Reads the parts of a struct that both derives need.

use syn::{
    Attribute, Data, DeriveInput, Error, Expr, ExprLit, Field, Fields, GenericArgument, Ident, Lit, LitStr,
    PathArguments, Result, Token, Type,
    ext::IdentExt,
    parse::{Parse, ParseStream},
    punctuated::Punctuated,
};

/// One entry of an attribute: `name` or `name = value`.
pub struct Setting {
    pub name: Ident,
    pub value: Option<Expr>,
}

impl Parse for Setting {
    fn parse(input: ParseStream<'_>) -> Result<Self> {
        let name = input.call(Ident::parse_any)?;
        let value = input.parse::<Option<Token![=]>>()?.map(|_| input.parse()).transpose()?;
        Ok(Self { name, value })
    }
}

impl Setting {
    /// Returns the value, which must be a string literal.
    pub fn text(&self) -> Result<&LitStr> {
        match &self.value {
            Some(Expr::Lit(ExprLit { lit: Lit::Str(text), .. })) => Ok(text),
            _ => Err(self.error("expected a string as its value")),
        }
    }

    pub fn error(&self, message: &str) -> Error {
        Error::new(self.name.span(), format!("{}: {message}", self.name))
    }
}

/// Returns the entries of all attributes with this name.
pub fn settings(attributes: &[Attribute], name: &str) -> Result<Vec<Setting>> {
    let mut settings = Vec::new();
    for attribute in attributes.iter().filter(|attribute| attribute.path().is_ident(name)) {
        settings.extend(attribute.parse_args_with(Punctuated::<Setting, Token![,]>::parse_terminated)?);
    }
    Ok(settings)
}

/// Returns a struct's fields with their names.
pub fn named_fields(item: &DeriveInput) -> Result<Vec<(&Ident, &Field)>> {
    match &item.data {
        Data::Struct(data) if item.generics.params.is_empty() && !matches!(data.fields, Fields::Unnamed(_)) => {
            Ok(data.fields.iter().filter_map(|field| Some((field.ident.as_ref()?, field))).collect())
        }
        _ => Err(Error::new(item.ident.span(), "expected a struct with named fields and without type parameters")),
    }
}

/// Returns the `T` of a type that is written as `outer<T>`.
pub fn inside<'a>(outer: &str, whole: &'a Type) -> Option<&'a Type> {
    let Type::Path(whole) = whole else { return None };
    let last = whole.path.segments.last().filter(|last| last.ident == outer)?;
    let PathArguments::AngleBracketed(arguments) = &last.arguments else { return None };
    match arguments.args.first()? {
        GenericArgument::Type(inner) => Some(inner),
        _ => None,
    }
}

/// Returns whether a type is written as this one word.
pub fn is(word: &str, whole: &Type) -> bool {
    matches!(whole, Type::Path(whole) if whole.path.is_ident(word))
}
