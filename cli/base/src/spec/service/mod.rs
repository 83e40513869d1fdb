//! Converts the flags of `service create` and `service update` to a `ServiceSpec` of the API.

mod create;
mod files;
mod parse;
mod shared;
mod update;
mod words;

pub use create::create;
pub use files::SecretAndConfigIds;
pub use update::update;

#[cfg(test)]
mod tests;
