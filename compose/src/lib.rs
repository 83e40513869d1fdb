//! hoist-compose: loads compose files into a [`Project`](model::Project).
//!
//! It implements the whole Compose Specification, independently of where a project is deployed: no daemon, no network, no
//! clock. [`load()`] finds and reads the files, replaces variables, resolves `include` and `extends`, merges the files,
//! checks the result and fills in defaults; [`LoadError`] lists everything that is wrong, each with its file, line and
//! column. [`model`] is the result, which can be printed as by `config`.
//!
//! Start reading in `load/mod.rs`, which runs the stages in order.

#![forbid(unsafe_code)]

mod diagnostic;
mod load;
pub mod model;

pub use diagnostic::{Diagnostic, LoadError, SourceLocation};
pub use load::discover::find_files;
pub use load::dotenv;
pub use load::template::{self, VariableReference};
pub use load::words;
pub use load::{
    ConfigFile, DiskFiles, FileAccess, LoadOptions, LoadedModel, LoadedProject, NoFiles, ProjectIdentity,
    RenamedProject, ServiceErrorPolicy, context_of, identify, load, load_model, load_model_with, load_str, load_with,
    renamed_project,
};
