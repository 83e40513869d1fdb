//! The pages, one per file. Each page reads only the data that it shows, and shows nothing twice.

pub mod actions;
pub mod backups;
pub mod container;
pub mod containers;
pub mod disk;
pub mod enter;
pub mod events;
pub mod find;
pub mod gpus;
pub mod images;
pub mod job;
pub mod job_form;
pub mod jobs;
pub mod logs;
pub mod machines;
pub mod node;
pub mod notifications;
pub mod overview;
pub mod project;
pub mod project_editor;
pub mod projects;
pub mod routes;
pub mod service;
pub mod services;
pub mod terminal;
pub mod volume;
