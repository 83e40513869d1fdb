//! hoist-cli-compose: the commands of [`compose`] and those that [`build`] images.
//!
//! They share a crate because each uses the other: Compose builds its services' images, and `bake` reads compose files.

#![forbid(unsafe_code)]

pub mod build;
pub mod compose;
