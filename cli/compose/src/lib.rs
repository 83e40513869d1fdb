//! hoist-cli-compose: the commands of [`compose`] and those that [`build`] images.
//!
//! They share a crate because each uses the other: Compose builds its services' images, and `bake` reads compose files.
//! [`migrate`] starts the projects that it takes over from Docker, and Compose warns about those that Docker still has.

#![forbid(unsafe_code)]

pub mod build;
pub mod compose;
pub mod migrate;
