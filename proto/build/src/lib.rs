//! hoist-build-base: what the builder and its clients share. It builds without the daemon, and for other systems than
//! Linux.
//!
//! - [`dockerfile`] implements the language and `.dockerignore`.
//! - [`context`] lists and sends a directory; [`GitSource`] and [`GitAccess`] fetch a repository.
//! - A build takes a [`BuildRequest`], sends [`BuildEvent`]s, and ends with a [`BuildResult`] or a [`BuildError`].
#![forbid(unsafe_code)]

pub mod context;
pub mod dockerfile;
mod error;
mod event;
mod git;
mod logins;
mod request;
mod result;

pub use error::BuildError;
pub use event::{BuildEvent, BuildEventSender, StepId, StepInfo, StepOutputStream};
pub use git::{GitAccess, GitCheckout, GitSource};
pub use logins::{Keychain, RegistryLogins};
pub use request::{
    Attestations, BuildOutput, BuildRequest, BuildSecret, CacheLocation, Entitlement, ImageOutput, LocalContext,
    NamedContext, NetworkChoice, ProvenanceOptions, PushMode,
};
pub use result::{BuildResult, CacheEntry, PruneOptions, PruneReport};
