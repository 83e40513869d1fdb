//! Compares the types with the API's own description, and tests the results.

use super::*;

/// Every field in the API's description (version 1.56) of the objects that can be inspected, with its kind. The paths
/// consist of the names in JSON, `[]` for the items of a list and `{}` for those of a map. Fields whose names in the
/// description differ from those that daemons send are left out.
const FIELDS: &str = include_str!("fields.txt");

/// Returns the name of the type, if it has one.
fn named(of: &Type) -> Option<&'static str> {
    match of {
        Type::Shape(name) => Some(name),
        Type::Pointer(of) | Type::List(of) | Type::Pair(of) | Type::Map { of, .. } => named(of),
        _ => None,
    }
}

/// Returns the type at one component of a path.
fn step(of: &'static Type, part: &str) -> Option<&'static Type> {
    match (of, part) {
        (Type::Pointer(of), part) => step(of, part),
        (Type::List(of) | Type::Pair(of), "[]") | (Type::Map { of, .. }, "{}") => Some(of),
        (Type::Shape(name), part) => field(SHAPES.get(name)?, part),
        _ => None,
    }
}

fn field(shape: &'static Shape, name: &str) -> Option<&'static Type> {
    let own = shape.fields.iter().find(|field| !field.is_embedded && field.json.eq_ignore_ascii_case(name));
    let embedded = || shape.fields.iter().filter(|field| field.is_embedded).find_map(|field| step(&field.of, name));
    own.map(|field| &field.of).or_else(embedded)
}

fn fits(of: &Type, kind: &str) -> bool {
    match (of, kind) {
        (Type::Pointer(of), kind) => fits(of, kind),
        (Type::Text | Type::Time | Type::Bytes, "text") | (Type::Bool, "bool") => true,
        (Type::Int | Type::Float | Type::Duration | Type::Mode, "number") => true,
        // In some places, the description treats bytes as a list of numbers.
        (Type::List(_) | Type::Pair(_) | Type::Bytes, "list") | (Type::Map { .. }, "map") => true,
        (Type::Shape(_) | Type::Any | Type::Map { .. }, "object") => true,
        (_, "any") => true,
        _ => false,
    }
}

#[test]
fn every_field_of_the_api_has_its_type() {
    let mut wrong = Vec::new();
    for line in FIELDS.lines() {
        let (path, kind) = line.rsplit_once(' ').expect("a path and a kind");
        let (root, path) = path.split_once('/').unwrap_or((path, ""));
        let shape = &SHAPES[root];
        let mut parts = path.split('/').filter(|part| !part.is_empty());
        let Some(first) = parts.next() else { continue };
        let found = parts.try_fold(field(shape, first), |of, part| Some(step(of?, part))).flatten();
        match found {
            None => wrong.push(format!("{line}: not there")),
            Some(of) if !fits(of, kind) => wrong.push(format!("{line}: {of:?}")),
            Some(_) => {}
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_type_that_is_named_exists() {
    for shape in SHAPES.values() {
        for field in &shape.fields {
            let name = named(&field.of);
            assert!(name.is_none_or(|name| SHAPES.contains_key(name)), "{}.{}: {name:?}", shape.name, field.name);
        }
    }
    let count: usize = TABLE.iter().map(|text| text.split("\n\n").count()).sum();
    assert_eq!(SHAPES.len(), count, "a type is defined twice");
    for kind in Kind::TYPED {
        assert!(matches!(value(kind, Json::Null), Value::Object(_)), "{kind:?}");
    }
}
