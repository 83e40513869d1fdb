//! Copies volumes. Hoist's daemon reads their files directly.

use hoist_cli_base::{
    Context,
    failure::Failure,
    format::short_id,
    progress::{ProgressBoard, ProgressStatus},
};
use hoist_docker::dto::{
    container::ContainerListEntry,
    volume::{Volume, VolumeCopyEvent, VolumeCopyRequest, VolumeCreateRequest, VolumeMeasureResponse},
};
use hoist_proto::label;

use super::{
    inventory::{self, Inventory},
    source::SourceEngine,
    step::{Action, ObjectKind, Step},
};

#[derive(Debug)]
pub struct PlannedVolume {
    pub step: Step,
    pub volume: Volume,
    /// Set for an anonymous volume of a project, whose name means nothing to `up`.
    pub slot: Option<VolumeSlot>,
    /// The ids and names of the running containers that can write to it.
    pub writers: Vec<(String, String)>,
}

/// The place of an anonymous volume in a project. The data is copied into the volume that Hoist creates at this place.
#[derive(Debug, Clone)]
pub struct VolumeSlot {
    pub project: String,
    pub service: String,
    pub number: String,
    pub target: String,
}

impl VolumeSlot {
    /// Returns the name of the volume at this place among Hoist's containers.
    pub fn find<'a>(&self, containers: &'a [ContainerListEntry]) -> Option<&'a str> {
        let wanted = [(label::PROJECT, &self.project), (label::SERVICE, &self.service), (label::NUMBER, &self.number)];
        let is_it = |container: &&ContainerListEntry| {
            wanted.iter().all(|(key, value)| container.labels.get(*key) == Some(*value))
                && container.labels.get(label::ONE_OFF).is_none_or(|value| value != "True")
        };
        let mut mounts = containers.iter().find(is_it)?.mounts.iter();
        mounts.find(|mount| mount.kind == "volume" && mount.destination == self.target).map(|mount| mount.name.as_str())
    }
}

impl PlannedVolume {
    pub fn new(volume: &Volume, slot: Option<VolumeSlot>, writers: Vec<(String, String)>) -> Self {
        let mut step = Step::new(ObjectKind::Volume, &volume.name, Action::Copy);
        if inventory::is_anonymous(&volume.name) {
            step.name = short_id(&volume.name, false);
        }
        step.notes.extend(slot.iter().map(|slot| format!("{} of service {}", slot.target, slot.service)));
        Self { step, volume: volume.clone(), slot, writers }
    }

    /// Returns whether the volume mounts a file system or a directory that is outside of the engine.
    pub fn is_mount(&self) -> bool {
        self.volume.options.as_ref().is_some_and(|options| options.contains_key("device"))
    }

    /// Returns Hoist's volume that would receive the data.
    pub fn counterpart<'a>(&self, hoist: &'a Inventory) -> Option<&'a Volume> {
        match &self.slot {
            Some(slot) => hoist.volume(slot.find(&hoist.containers)?),
            None => hoist.volume(&self.volume.name),
        }
    }

    /// Decides what to do, given the sizes of the volume and of its counterpart.
    pub fn decide(&mut self, source: &SourceEngine, hoist: &Inventory, sizes: &VolumeMeasureResponse, same_ids: bool) {
        let (ours, engine) = (self.counterpart(hoist), source.name);
        let conflict = |ours: &Volume| {
            format!(
                "Hoist has other data in this volume; to replace it, remove its containers and run \"hoist volume rm {}\" first",
                ours.name
            )
        };
        if self.volume.driver != "local" {
            return self.step.decide(Action::Blocked, format!("the driver {} is not supported", self.volume.driver));
        }
        if self.is_mount() {
            return match ours {
                None => self.step.decide(Action::Create, "mounts the same data as before"),
                Some(ours) if ours.options == self.volume.options => self.step.action = Action::Exists,
                Some(ours) => self.step.decide(Action::Blocked, conflict(ours)),
            };
        }
        let theirs = sizes.directories.get(&self.volume.mountpoint).cloned().unwrap_or_default();
        if let Some(error) = theirs.error {
            return self.step.decide(Action::Blocked, error);
        }
        self.step.size = Some(theirs.bytes);
        let has_data = |ours: &Volume| {
            ours.options.is_some() || sizes.directories.get(&ours.mountpoint).is_none_or(|size| size.files > 0)
        };
        let is_idle = self.writers.is_empty();
        match ours {
            Some(ours) if is_idle && (theirs.files == 0 || theirs.copies.contains(&ours.name)) => {
                self.step.action = Action::Exists;
            }
            Some(ours) if has_data(ours) => self.step.decide(Action::Blocked, conflict(ours)),
            _ if !same_ids => self.step.decide(
                Action::Blocked,
                format!("its owners would be wrong, because {engine} and Hoist map user ids differently (rootless or userns-remap)"),
            ),
            _ => {}
        }
    }
}

/// Creates a volume that mounts the same thing as the original.
pub async fn create(context: &Context, volume: &Volume) -> Result<(), Failure> {
    let mut driver_opts = volume.options.clone().unwrap_or_default();
    // Podman adds options of its own, which repeat parts of `o`.
    driver_opts.retain(|key, _| matches!(key.as_str(), "type" | "o" | "device"));
    let labels = volume.labels.clone().unwrap_or_default();
    let request =
        VolumeCreateRequest { name: volume.name.clone(), driver_opts, labels, ..VolumeCreateRequest::default() };
    Ok(context.client.post("/volumes/create").json(&request)?.done().await?)
}

/// Copies a volume's files into Hoist's volume `name`.
pub async fn copy(
    context: &Context,
    source: &SourceEngine,
    planned: &PlannedVolume,
    name: &str,
    board: &mut ProgressBoard,
) -> Result<(), Failure> {
    let volume = &planned.volume;
    // A container may have been started since the plan was made.
    let running: Vec<ContainerListEntry> = source.client.get("/containers/json").answer().await?;
    if let Some(writer) = running.iter().find(|container| inventory::writes_to(&container.mounts, volume)) {
        let writer = writer.names.first().unwrap_or(&writer.id).trim_start_matches('/');
        return Err(Failure::new(format!("container {writer} is running and can write to volume {}", volume.name)));
    }
    let labels = volume.labels.clone().unwrap_or_default();
    let request = VolumeCopyRequest { name: name.to_owned(), labels, source: volume.mountpoint.clone() };
    let row = planned.step.to_string();
    board.set(&row, &row, "Copying", ProgressStatus::Working, None);
    let mut events = context.client.post("/hoist/v1/volumes/copy").json(&request)?.lines().await?;
    loop {
        let (state, bar) = match events.next().await? {
            Some(VolumeCopyEvent::Copying { done, total }) => ("Copying", (done, total)),
            Some(VolumeCopyEvent::Verifying { done, total }) => ("Verifying", (done, total)),
            Some(VolumeCopyEvent::Done) => return Ok(()),
            Some(VolumeCopyEvent::Error { message }) => return Err(Failure::new(message)),
            None => return Err(Failure::new("the daemon stopped before the copy was complete")),
        };
        board.set(&row, &row, state, ProgressStatus::Working, Some(bar));
    }
}
