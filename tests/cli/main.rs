//! The command line for containers, images and compose files, with a real daemon.
#![allow(clippy::unwrap_used)] // a failure in a helper must fail the test

#[path = "../support/mod.rs"]
mod support;

mod autostart;
mod bridge_options;
mod client;
mod completion;
mod compose;
mod containers;
mod credentials;
mod deletion;
mod docker_habits;
mod earlier_uses;
mod examples;
mod finished_jobs;
mod ignored_settings;
mod log_collectors;
mod manifest;
mod messages;
mod migrate;
mod objects;
mod readme;
mod settings;
mod terminal;
mod text_files;
mod tutorials;
mod up;
