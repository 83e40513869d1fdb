//! The pages of `docs/reference/` that list keys, rules, variables and flags agree with the code.

mod cli;
mod compose_keys;
mod compose_schema;
mod page;
mod rules;
mod source;
mod variables;
