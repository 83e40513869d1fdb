//! A container's settings: the requested spec combined with the image, and stored on disk (`container.json`).

mod effective;
mod links;

use hoist_image::ImageId;
use hoist_proto::clock::Timestamp;
use hoist_proto::id::ContainerId;
use hoist_proto::label;
use hoist_proto::spec::{ContainerSpec, Mount};
use serde::{Deserialize, Serialize};

use crate::model::{ContainerHealth, EffectiveConfig, SelinuxLabels};

pub(crate) use effective::{effective, signal_number, stop_signal};
pub(crate) use links::{DEFAULT_NETWORK, links};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ContainerRecord {
    pub version: u32,
    pub id: ContainerId,
    pub name: String,
    pub created: Timestamp,
    /// The spec, without the contents of secrets.
    pub spec: ContainerSpec,
    pub image_id: String,
    pub platform: String,
    pub effective: EffectiveConfig,
    pub mounts: Vec<PlannedMount>,
    /// `None` if the daemon did not label containers when this one was created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selinux: Option<SelinuxLabels>,
}

impl ContainerRecord {
    /// The version of the file's format.
    pub(crate) const FORMAT_VERSION: u32 = 1;
}

/// A mount with everything that was determined when the container was created.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PlannedMount {
    /// The mount, whose source is a volume's name, a path on the host or an image's name.
    pub mount: Mount,
    /// Whether the volume was created for this container.
    pub anonymous: bool,
    /// The mounted image. `None` in older records and if the image was missing: each start then looks up the name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<ImageId>,
}

impl ContainerRecord {
    /// Returns whether the container's command runs under an init process.
    pub(crate) fn has_init(&self) -> bool {
        self.spec.init.unwrap_or(self.effective.default_init)
    }

    /// Returns whether the container runs a task, so that the node's agent decides when it starts.
    pub(crate) fn belongs_to_task(&self) -> bool {
        // Do not use the effective labels: an image that was committed from a task's container has this label too.
        self.spec.labels.contains_key(label::TASK)
    }

    /// Returns whether the container runs a task of a job that is not a session.
    pub(crate) fn is_batch_job(&self) -> bool {
        let labels = &self.spec.labels;
        self.belongs_to_task() && labels.contains_key(label::JOB) && !labels.contains_key(label::SESSION)
    }

    /// Returns the images that the container mounts, with the names by which they were requested.
    pub(crate) fn mounted_images(&self) -> impl Iterator<Item = (ImageId, String)> {
        self.mounts.iter().filter_map(|planned| planned.image.clone().zip(planned.mount.source.clone()))
    }

    /// Returns the container's own image, and then those that it mounts.
    pub(crate) fn images(&self) -> Vec<(ImageId, String)> {
        let own = self.image_id.parse().ok().map(|image| (image, self.spec.image.clone()));
        own.into_iter().chain(self.mounted_images()).collect()
    }
}

/// Returns the health with which a container begins, if a check or a probe determines one.
pub(crate) fn initial_health(spec: &ContainerSpec, effective: &EffectiveConfig) -> Option<ContainerHealth> {
    let is_probed = spec
        .probes
        .as_ref()
        .is_some_and(|probes| probes.ready.is_some() || probes.startup.is_some() || probes.route.is_some());
    (effective.healthcheck.is_some() || is_probed).then(Default::default)
}

#[cfg(test)]
mod tests {
    #[test]
    fn frozen_records_open_whole() {
        hoist_frozen::check::<super::ContainerRecord>("container");
        hoist_frozen::check::<crate::model::ContainerRunState>("container-state");
    }
}
