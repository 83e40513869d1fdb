//! Git repositories as sources of files: parses their addresses and fetches them.

mod address;
mod fetch;

pub use address::GitSource;
pub use fetch::{GitAccess, GitCheckout};
