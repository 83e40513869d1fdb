//! Selects the objects to migrate, and decides what is done with each.

use std::collections::{BTreeMap, BTreeSet};

use hoist_args::migrate::MigrateArgs;
use hoist_cli_base::{Context, failure::Failure};
use hoist_docker::dto::{
    image::ImageListEntry,
    volume::{Volume, VolumeMeasureResponse},
};
use hoist_proto::{label, unit::format_bytes};

use super::{
    images::{self, PlannedImage},
    inventory::{self, Inventory},
    networks::{self, PlannedNetwork},
    settings::{self, PlannedSettings},
    source::SourceEngine,
    step::{Action, ObjectKey, ObjectKind, Step},
    volumes::PlannedVolume,
    workloads::{self, Surroundings, Workload},
};

#[derive(Debug, Default)]
pub struct Plan {
    pub workloads: Vec<Workload>,
    pub images: Vec<PlannedImage>,
    pub volumes: Vec<PlannedVolume>,
    pub networks: Vec<PlannedNetwork>,
    pub settings: Option<PlannedSettings>,
    /// The free bytes in Hoist's data root.
    available: u64,
}

impl Plan {
    pub async fn new(context: &Context, source: &SourceEngine, args: &MigrateArgs) -> Result<Self, Failure> {
        let (theirs, hoist) = (Inventory::read(&source.client).await?, Inventory::read(&context.client).await?);
        let containers = theirs.inspect_containers(&source.client).await?;
        let mut plan = Self { workloads: workloads::group(&containers, &theirs), ..Self::default() };
        check_names(source, &args.names, &plan.workloads, &theirs)?;
        let is_everything = args.names.is_empty();
        plan.workloads.retain(|workload| is_everything || args.names.contains(&workload.step.name));
        let around = Surroundings { context, source, args, theirs: &theirs, hoist: &hoist, containers: &containers };
        for workload in &mut plan.workloads {
            workload.decide(&around);
        }

        let needed: BTreeSet<ObjectKey> = plan.workloads.iter().flat_map(|workload| workload.needs.clone()).collect();
        let is_needed = |kind: ObjectKind, name: &str| needed.contains(&(kind, name.to_owned()));
        // After `compose down`, a project consists of its volumes and images.
        let is_of_project = |labels: &BTreeMap<String, String>| {
            labels.get(label::PROJECT).is_some_and(|project| args.names.contains(project))
        };
        for image in &theirs.images {
            let is_wanted = is_everything || is_of_project(&image.labels) || is_built_for(image, &args.names);
            if is_needed(ObjectKind::Image, &images::full_id(&image.id))
                || is_wanted && images::tags(image).next().is_some()
            {
                plan.images.push(images::plan(context, source, image).await?);
            }
        }
        plan.images.sort_by(|a, b| a.step.name.cmp(&b.step.name));
        for network in theirs.networks.iter().filter(|network| !networks::is_predefined(&network.name)) {
            if is_everything || is_needed(ObjectKind::Network, &network.name) {
                plan.networks.push(networks::plan(source, network, &hoist));
            }
        }
        // The sort is stable, and only moves the projects whose networks others join to the front.
        let joins = |workload: &Workload, network: &PlannedNetwork| {
            workload.needs.contains(&network.step.key) && network.project() != Some(&workload.step.name)
        };
        let shared =
            plan.networks.iter().filter(|network| plan.workloads.iter().any(|workload| joins(workload, network)));
        let owners: BTreeSet<String> = shared.filter_map(|network| network.project().cloned()).collect();
        plan.workloads.sort_by_key(|workload| !owners.contains(&workload.step.name));
        for volume in &theirs.volumes {
            let is_chosen = is_needed(ObjectKind::Volume, &volume.name)
                || args.names.contains(&volume.name)
                || volume.labels.as_ref().is_some_and(is_of_project);
            if is_chosen || is_everything {
                plan.add_volume(volume, &around, is_chosen);
            }
        }
        plan.decide_volumes(&around).await?;
        plan.settings = settings::plan(context, source, args).await?;
        Ok(plan)
    }

    fn add_volume(&mut self, volume: &Volume, around: &Surroundings<'_>, is_chosen: bool) {
        let writers = around.containers.iter();
        let writers =
            writers.filter(|writer| inventory::is_active(writer) && inventory::writes_to(&writer.mounts, volume));
        let writers = writers.map(|writer| (writer.id.clone(), inventory::name_of(writer).to_owned())).collect();
        let slot = self.workloads.iter().find_map(|workload| workload.slot_of(&volume.name));
        let mut planned = PlannedVolume::new(volume, slot, writers);
        if !is_chosen && inventory::is_anonymous(&volume.name) {
            planned.step.name.clone_from(&volume.name);
            planned.step.decide(Action::Skip, "is anonymous and unused; name it to copy it");
        }
        if let Some(slot) = &planned.slot {
            // These would mount it by its old name, and get an empty volume.
            let others = self.workloads.iter_mut().filter(|other| other.step.name != slot.project);
            for other in others.filter(|other| other.needs.contains(&planned.step.key)) {
                other.step.decide(Action::Blocked, format!("shares an anonymous volume with project {}", slot.project));
            }
        }
        self.volumes.push(planned);
    }

    async fn decide_volumes(&mut self, around: &Surroundings<'_>) -> Result<(), Failure> {
        let mut paths = Vec::new();
        for volume in self.volumes.iter().filter(|volume| volume.step.action == Action::Copy && !volume.is_mount()) {
            paths.push(&volume.volume.mountpoint);
            paths.extend(
                volume.counterpart(around.hoist).filter(|ours| ours.options.is_none()).map(|ours| &ours.mountpoint),
            );
        }
        let sizes: VolumeMeasureResponse =
            around.context.client.post("/hoist/v1/volumes/measure").json(&paths)?.answer().await?;
        self.available = sizes.available;
        let same_ids = around.theirs.has_same_user_ids(around.hoist);
        for volume in self.volumes.iter_mut().filter(|volume| volume.step.action == Action::Copy) {
            volume.decide(around.source, around.hoist, &sizes, same_ids);
        }
        // A stopped project needs containers under Hoist only to receive its anonymous volumes.
        for workload in
            self.workloads.iter_mut().filter(|found| matches!(found.step.action, Action::Skip | Action::Exists))
        {
            let is_its =
                |volume: &PlannedVolume| volume.slot.as_ref().is_some_and(|slot| slot.project == workload.step.name);
            if self.volumes.iter().any(|volume| volume.step.action == Action::Copy && is_its(volume)) {
                workload.step.action = Action::Create;
            }
        }
        while self.block_dependents() {}
        Ok(())
    }

    /// Blocks the workloads that need a blocked object, and the volumes whose writers keep running. Returns whether it
    /// has changed anything.
    fn block_dependents(&mut self) -> bool {
        let is_started = |project: &String| {
            self.workloads.iter().any(|workload| workload.step.name == *project && workload.step.action.is_work())
        };
        let absent = self
            .networks
            .iter()
            .filter(|network| network.step.action == Action::Skip && !network.project().is_some_and(is_started));
        let blocked = self.steps().into_iter().filter(|step| step.action == Action::Blocked);
        let blocked = blocked.chain(absent.map(|network| &network.step));
        let blocked: BTreeMap<ObjectKey, String> = blocked.map(|step| (step.key.clone(), step.to_string())).collect();
        let mut has_changed = false;
        for workload in self.workloads.iter_mut().filter(|workload| workload.step.action.is_work()) {
            if let Some(object) = workload.needs.iter().find_map(|key| blocked.get(key)) {
                workload.step.decide(Action::Blocked, format!("needs {object}"));
                has_changed = true;
            }
        }
        let moved = self.workloads.iter().filter(|workload| workload.step.action == Action::Move);
        let stopped: BTreeSet<&String> =
            moved.flat_map(|workload| &workload.containers).map(|found| &found.id).collect();
        for volume in self.volumes.iter_mut().filter(|volume| volume.step.action == Action::Copy) {
            let project =
                volume.slot.as_ref().and_then(|slot| blocked.get(&(ObjectKind::Project, slot.project.clone())));
            let reason = match volume.writers.iter().find(|(id, _)| !stopped.contains(id)) {
                Some((_, writer)) => Some(format!("container {writer} is running and can write to it")),
                None => project.map(|project| format!("needs {project}")),
            };
            if let Some(reason) = reason {
                volume.step.decide(Action::Blocked, reason);
                has_changed = true;
            }
        }
        has_changed
    }

    pub fn steps(&self) -> Vec<&Step> {
        let mut steps: Vec<&Step> = self.workloads.iter().map(|workload| &workload.step).collect();
        steps.extend(self.images.iter().map(|image| &image.step));
        steps.extend(self.volumes.iter().map(|volume| &volume.step));
        steps.extend(self.networks.iter().map(|network| &network.step));
        steps.extend(self.settings.iter().flat_map(|settings| &settings.steps));
        steps
    }

    /// Fails if the copies cannot fit, and warns if they may not: it is not known which layers the images share.
    pub fn check_space(&self, context: &Context) -> Result<(), Failure> {
        let size = |step: &Step| step.size.filter(|_| step.action == Action::Copy).unwrap_or(0);
        let volumes: u64 = self.volumes.iter().map(|volume| size(&volume.step)).sum();
        // A layer is stored as an archive and unpacked.
        let images: Vec<u64> = self.images.iter().map(|image| 2 * size(&image.step)).collect();
        let (least, most) = (volumes + images.iter().max().unwrap_or(&0), volumes + images.iter().sum::<u64>());
        let free = format_bytes(self.available);
        if least > self.available {
            return Err(Failure::new(format!(
                "not enough space: the copies need at least {}, and Hoist's data root has {free} free",
                format_bytes(least)
            ))
            .hint("free some space, or migrate one project at a time: hoist migrate NAME"));
        }
        if most > self.available {
            context
                .printer
                .warn(format!("the copies need up to {}, and Hoist's data root has {free} free", format_bytes(most)));
        }
        Ok(())
    }
}

/// Returns whether an image has the name that Compose gives to the images of one of these projects.
fn is_built_for(image: &ImageListEntry, projects: &[String]) -> bool {
    let has_prefix =
        |tag: &str, project: &str| tag.strip_prefix(project).is_some_and(|rest| rest.starts_with(['-', '_']));
    images::tags(image).any(|tag| projects.iter().any(|project| has_prefix(tag, project)))
}

fn check_names(
    source: &SourceEngine,
    names: &[String],
    workloads: &[Workload],
    theirs: &Inventory,
) -> Result<(), Failure> {
    let mut known: BTreeSet<&str> = workloads.iter().map(|workload| workload.step.name.as_str()).collect();
    for volume in &theirs.volumes {
        known.insert(&volume.name);
        known.extend(volume.labels.iter().filter_map(|labels| labels.get(label::PROJECT)).map(String::as_str));
    }
    match names.iter().find(|name| !known.contains(name.as_str())) {
        Some(name) => {
            Err(Failure::new(format!("{} has no project, standalone container or volume named {name:?}", source.name))
                .hint("\"hoist migrate --dry-run\" lists what it has"))
        }
        None => Ok(()),
    }
}
