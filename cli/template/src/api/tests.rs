//! Compares the types with the API's own description, and tests the results.

use std::assert_matches;

use super::*;

/// Every field in the API's description (version 1.56) of the objects that can be inspected, with its kind. The paths
/// consist of the names in JSON, `[]` for the items of a list and `{}` for those of a map. Fields whose names in the
/// description differ from those that daemons send are left out.
const API_FIELDS: &str = include_str!("fields.txt");

/// Returns the name of the type, if it has one.
fn named(of: &GoType) -> Option<&'static str> {
    match of {
        GoType::Shape(name) => Some(name),
        GoType::Pointer(of) | GoType::List(of) | GoType::Pair(of) | GoType::Map { of, .. } => named(of),
        _ => None,
    }
}

/// Returns the type at one component of a path.
fn step(of: &'static GoType, part: &str) -> Option<&'static GoType> {
    match (of, part) {
        (GoType::Pointer(of), part) => step(of, part),
        (GoType::List(of) | GoType::Pair(of), "[]") | (GoType::Map { of, .. }, "{}") => Some(of),
        (GoType::Shape(name), part) => field(API_STRUCTS.get(name)?, part),
        _ => None,
    }
}

fn field(shape: &'static GoStruct, name: &str) -> Option<&'static GoType> {
    let own = shape.fields.iter().find(|field| !field.is_embedded && field.json.eq_ignore_ascii_case(name));
    let embedded = || shape.fields.iter().filter(|field| field.is_embedded).find_map(|field| step(&field.of, name));
    own.map(|field| &field.of).or_else(embedded)
}

fn fits(of: &GoType, kind: &str) -> bool {
    match (of, kind) {
        (GoType::Pointer(of), kind) => fits(of, kind),
        (GoType::Text | GoType::Time | GoType::Bytes, "text") | (GoType::Bool, "bool") => true,
        (GoType::Int | GoType::Float | GoType::Duration | GoType::Mode, "number") => true,
        // In some places, the description treats bytes as a list of numbers.
        (GoType::List(_) | GoType::Pair(_) | GoType::Bytes, "list") | (GoType::Map { .. }, "map") => true,
        (GoType::Shape(_) | GoType::Any | GoType::Map { .. }, "object") => true,
        (_, "any") => true,
        _ => false,
    }
}

#[test]
fn every_field_of_the_api_has_its_type() {
    let mut wrong = Vec::new();
    for line in API_FIELDS.lines() {
        let (path, kind) = line.rsplit_once(' ').expect("a path and a kind");
        let (root, path) = path.split_once('/').unwrap_or((path, ""));
        let shape = &API_STRUCTS[root];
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
fn every_referenced_type_is_defined() {
    for shape in API_STRUCTS.values() {
        for field in &shape.fields {
            let name = named(&field.of);
            assert!(name.is_none_or(|name| API_STRUCTS.contains_key(name)), "{}.{}: {name:?}", shape.name, field.name);
        }
    }
    let count: usize = TYPE_DEFINITIONS.iter().map(|text| text.split("\n\n").count()).sum();
    assert_eq!(API_STRUCTS.len(), count, "a type is defined twice");
    for kind in ApiObjectKind::TYPED_KINDS {
        assert_matches!(value(kind, Json::Null), Value::Object(_), "{kind:?}");
    }
}
