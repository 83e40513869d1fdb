//! What a user who may deploy a project, and is no admin, may ask for.
//!
//! The check runs on the planned records, which `up`, `rollback` and the dashboard's editor all arrive at. It takes each
//! type apart without `..`, so a new field does not compile until someone has decided whether it is harmless.
//!
//! - `container` and `service`: the settings. `objects`: whose the volumes, networks, secrets and hosts are.
//! - `gpus`: what all of a project's containers have together.
//! - `request`: what must be refused before the daemon reads a file or fetches an image.
//! - `standalone`: containers, volumes and networks that go straight to the engine, as for `compose run`.
//! - `turns`: the order in which such containers with GPUs are checked.
//! - `start`: existing containers and services that a user starts again.
//! - `job_images`: the other direction, in which a user of the queue asks for a project's image.

mod container;
mod gpus;
mod job_images;
mod objects;
mod request;
mod service;
mod standalone;
mod start;
#[cfg(test)]
mod tests;
mod turns;

use std::collections::{BTreeMap, BTreeSet};

use hoist_proto::spec::{Config, Confinement, NotAllowed, ResourceKind, Secret, ServiceSpec};
use hoist_store::Tables;

pub(super) use self::{
    objects::{confined_owner_of_volume, is_under_rules},
    request::check_project,
    standalone::objects_of,
    turns::GpuTurns,
};
use super::ControlError;

pub use start::StartPermission;
pub use turns::GpuTurn;

/// The volumes and networks that some node has, each with the project in its labels.
pub(crate) type FoundObjects = BTreeMap<(ResourceKind, String), Option<String>>;

/// Collects what a request asks for beyond its limits.
pub(super) struct Review<'a> {
    tables: &'a Tables,
    confinement: &'a Confinement,
    found: &'a FoundObjects,
    /// The definitions that take the place of the stored ones of their names.
    planned: &'a [&'a ServiceSpec],
    new_secrets: &'a [Secret],
    new_configs: &'a [Config],
    /// The stored services that were checked because a container shares something with them.
    shared: BTreeSet<String>,
    /// What the next refusals are about, such as `service web`.
    subject: String,
    refusals: Vec<String>,
}

impl<'a> Review<'a> {
    pub(super) fn new(tables: &'a Tables, confinement: &'a Confinement, found: &'a FoundObjects) -> Self {
        Self {
            tables,
            confinement,
            found,
            planned: &[],
            new_secrets: &[],
            new_configs: &[],
            shared: BTreeSet::new(),
            subject: String::new(),
            refusals: Vec::new(),
        }
    }

    /// Adds the records that are not stored yet.
    pub(super) fn with_plan(
        self,
        planned: &'a [&'a ServiceSpec],
        secrets: &'a [Secret],
        configs: &'a [Config],
    ) -> Self {
        Self { planned, new_secrets: secrets, new_configs: configs, ..self }
    }

    /// Fails with a line for each refusal.
    pub(super) fn finish(self) -> Result<(), ControlError> {
        if self.refusals.is_empty() { Ok(()) } else { Err(ControlError::Forbidden(self.refusals.join("\n"))) }
    }

    fn refuse(&mut self, refusal: NotAllowed) {
        let line = if self.subject.is_empty() { refusal.0 } else { format!("{}: {refusal}", self.subject) };
        if !self.refusals.contains(&line) {
            self.refusals.push(line);
        }
    }

    fn needs_trust_if(&mut self, is_asked: bool, what: &str) {
        if is_asked {
            self.refuse(self.confinement.needs_trust(what));
        }
    }

    fn needs_listing(&mut self, what: &str, key: &str, value: &str) {
        self.refuse(self.confinement.needs_listing(what, key, value));
    }
}

impl From<NotAllowed> for ControlError {
    fn from(refusal: NotAllowed) -> Self {
        Self::Forbidden(refusal.0)
    }
}
