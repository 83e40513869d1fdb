//! Builds images from a Dockerfile and the files that it copies.
//!
//! [`dockerfile`], from `hoist-build-base`, implements the language: it turns text into instructions, stages and
//! warnings, and every word keeps its position in the file. [`Builder`] lowers the stages that a target needs to a graph of steps, reuses
//! the results that are already known, runs the other steps, and creates an image. This crate does not deal with
//! containers or registries itself: a [`BuildBackend`], which the engine supplies, runs steps, mounts layers and fetches base
//! images.
//!
//! The entry point is [`Builder::build`]: it takes a [`BuildRequest`], sends [`BuildEvent`]s while it works, and
//! returns a [`BuildResult`]. A context is a directory on this machine.
//!
//! Start reading at [`dockerfile`] for the language, and at `solve/` for how steps are run.
#![forbid(unsafe_code)]

mod attest;
mod bases;
mod builder;
mod cache;
pub mod context;
mod export;
mod graph;
mod portable;
mod solve;
mod tree;
mod worker;

pub use builder::{Builder, BuilderOptions};
pub use hoist_build_base::{
    Attestations, BuildError, BuildEvent, BuildEventSender, BuildOutput, BuildRequest, BuildResult, BuildSecret,
    CacheEntry, CacheLocation, Entitlement, GitAccess, GitCheckout, GitSource, ImageOutput, Keychain, LocalContext,
    NamedContext, NetworkChoice, ProvenanceOptions, PruneOptions, PruneReport, PushMode, RegistryLogins, StepId,
    StepInfo, StepOutputStream, dockerfile,
};
pub use hoist_oci::{Attestation, Compression, Digest, LayerCompressionOptions, Platform};
pub use hoist_proto::spec::RegistryCredentials;
pub use worker::{
    BaseImage, BuildBackend, CacheDocument, DraftLayer, ExternalCache, ImageRequest, IndexedImage, LayerBlob,
    LayerDigest, MountSource, NamedDevices, NewImage, NewIndex, OutputSink, ProgressCallback, RunMount, RunRequest,
};
