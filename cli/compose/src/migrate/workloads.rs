//! Groups containers into projects and standalone containers, and decides what is done with each.

use std::collections::{BTreeMap, BTreeSet};

use hoist_args::migrate::MigrateArgs;
use hoist_cli_base::Context;
use hoist_docker::dto::config::Config;
use hoist_proto::label;

use super::{
    containers::{self, ORIGINAL_ID_LABEL},
    image_fallback, images,
    inventory::{self, Container, Inventory, label_of},
    networks,
    projects::{self, LoadedProject},
    source::SourceEngine,
    step::{Action, ObjectKey, ObjectKind, Step},
    volumes::VolumeSlot,
};

const SWARM_SERVICE_LABEL: &str = "com.docker.swarm.service.id";

/// A project or a standalone container.
#[derive(Debug)]
pub struct Workload {
    pub step: Step,
    /// The oldest first.
    pub containers: Vec<Container>,
    /// The images, volumes and networks that it uses.
    pub needs: BTreeSet<ObjectKey>,
    /// A name of each container's image, by the container's id.
    pub image_names: BTreeMap<String, String>,
    pub definition: Definition,
}

/// How Hoist creates a workload.
#[derive(Debug)]
pub enum Definition {
    /// It need not or cannot be created.
    None,
    Project(Box<LoadedProject>),
    Container(Box<Config>),
}

/// What decisions about workloads depend on.
pub struct Surroundings<'a> {
    pub context: &'a Context,
    pub source: &'a SourceEngine,
    pub args: &'a MigrateArgs,
    pub theirs: &'a Inventory,
    pub hoist: &'a Inventory,
    pub containers: &'a [Container],
}

/// Returns the workloads in the order of their oldest containers, so each comes after those that it refers to.
pub fn group(containers: &[Container], theirs: &Inventory) -> Vec<Workload> {
    let mut workloads: Vec<Workload> = Vec::new();
    for container in containers.iter().filter(|container| label_of(container, label::ONE_OFF) != Some("True")) {
        // An image that Compose has built gives the project's label to all containers.
        let step = match label_of(container, label::PROJECT).filter(|_| label_of(container, label::NUMBER).is_some()) {
            Some(project) => Step::new(ObjectKind::Project, project, Action::Skip),
            None => Step::new(ObjectKind::Container, inventory::name_of(container), Action::Skip),
        };
        let index = workloads.iter().position(|workload| workload.step.key == step.key).unwrap_or_else(|| {
            let (containers, needs, image_names) = Default::default();
            workloads.push(Workload { step, containers, needs, image_names, definition: Definition::None });
            workloads.len() - 1
        });
        workloads[index].add(container, theirs);
    }
    workloads
}

impl Workload {
    fn add(&mut self, container: &Container, theirs: &Inventory) {
        self.containers.push(container.clone());
        self.image_names.extend(images::name_for(container, &theirs.images).map(|name| (container.id.clone(), name)));
        // The image of a stopped container can be removed by force.
        let id = images::full_id(&container.image);
        if theirs.images.iter().any(|image| images::full_id(&image.id) == id) {
            self.needs.insert((ObjectKind::Image, id));
        }
        if self.step.kind == ObjectKind::Project {
            // `up` uses the image that has the name now.
            let has_name = |tag: &str| images::is_same_name(tag, &container.config.image);
            let named = theirs.images.iter().find(|image| images::tags(image).any(has_name));
            self.needs.extend(named.map(|image| (ObjectKind::Image, images::full_id(&image.id))));
        }
        self.needs.extend(inventory::volume_mounts(container).map(|mount| (ObjectKind::Volume, mount.name.clone())));
        let networks = container.network_settings.networks.keys().filter(|name| !networks::is_predefined(name));
        self.needs.extend(networks.map(|name| (ObjectKind::Network, name.clone())));
    }

    /// Returns whether the other engine still has a container's image.
    pub fn has_image_of(&self, container: &Container) -> bool {
        self.needs.contains(&(ObjectKind::Image, images::full_id(&container.image)))
    }

    pub fn is_active(&self) -> bool {
        self.containers.iter().any(inventory::is_active)
    }

    pub fn decide(&mut self, around: &Surroundings<'_>) {
        let engine = around.source.name;
        if self.containers.iter().any(|container| label_of(container, SWARM_SERVICE_LABEL).is_some()) {
            return self
                .step
                .decide(Action::Skip, "belongs to a swarm service; deploy that with \"hoist stack deploy\"");
        }
        if self.is_active() && !around.args.move_running {
            return self
                .step
                .decide(Action::Blocked, format!("runs under {engine}; use --move, or stop it there first"));
        }
        if self.containers.iter().any(|container| container.host_config.auto_remove) {
            return self.step.decide(Action::Blocked, format!("{engine} would remove it when it stops (--rm)"));
        }
        let decided = match self.step.kind {
            ObjectKind::Project => self.decide_project(around),
            _ => self.decide_container(around),
        };
        match decided {
            Ok(()) => self.add_warnings(around),
            Err(reason) => self.step.decide(Action::Blocked, reason),
        }
    }

    fn decide_project(&mut self, around: &Surroundings<'_>) -> Result<(), String> {
        let (name, engine) = (self.step.name.clone(), around.source.name);
        let ours = around.hoist.containers.iter().filter(|ours| ours.labels.get(label::PROJECT) == Some(&name));
        let states: Vec<&str> = ours.map(|ours| ours.state.as_str()).collect();
        let load = || LoadedProject::load(around.context, &name, &self.containers, around.args.progress);
        if self.is_active() {
            if states.contains(&"running") {
                return Err(format!("runs under both {engine} and Hoist; stop one of them"));
            }
            let by_hand = format!("run \"hoist migrate {name}\" and \"hoist up\"");
            let loaded = load().map_err(|why| format!("{why}; fix that, or stop it under {engine}, then {by_hand}"))?;
            let mut networks = loaded.project.networks.values().filter(|network| !network.external);
            if let Some(fixed) = networks.find(|network| {
                !network.ipam.config.is_empty() && network.driver.as_deref().is_none_or(|driver| driver == "bridge")
            }) {
                return Err(format!(
                    "{engine} keeps the fixed subnet of network {}; take the project down there (without -v), then {by_hand}",
                    fixed.name
                ));
            }
            self.step.action = Action::Move;
            self.definition = Definition::Project(Box::new(loaded));
            return Ok(());
        }
        let mut mounts = self.containers.iter().flat_map(inventory::volume_mounts);
        let loaded = mounts.any(|mount| inventory::is_anonymous(&mount.name)).then(load);
        // An interrupted move leaves containers that have never run.
        if states.iter().all(|state| *state == "created") {
            let directory = projects::working_dir(&self.containers).unwrap_or("its directory");
            self.step.notes.push(format!("is stopped; start it with \"hoist up\" in {directory}"));
        }
        if !states.is_empty() {
            self.step.action = Action::Exists;
        }
        match loaded {
            Some(Ok(loaded)) => self.definition = Definition::Project(Box::new(loaded)),
            Some(Err(why)) => self.step.notes.push(format!("its anonymous volumes are copied but not attached: {why}")),
            None => {}
        }
        Ok(())
    }

    fn decide_container(&mut self, around: &Surroundings<'_>) -> Result<(), String> {
        let Some(container) = self.containers.first() else { return Ok(()) };
        let is_active = self.is_active();
        let has_name = |names: &[String]| names.iter().any(|name| name.trim_start_matches('/') == self.step.name);
        match around.hoist.containers.iter().find(|ours| has_name(&ours.names)) {
            Some(ours) if ours.labels.get(ORIGINAL_ID_LABEL) != Some(&container.id) => {
                return Err("Hoist has another container of this name".to_owned());
            }
            Some(ours) if is_active && ours.state == "running" => {
                return Err(format!("runs under both {} and Hoist; stop one of them", around.source.name));
            }
            Some(_) => self.step.action = if is_active { Action::Move } else { Action::Exists },
            None => {
                let (networks, is_podman) = (&around.theirs.networks, around.source.is_podman());
                let request = containers::create_request(container, around.containers, networks, is_podman)?;
                self.definition = Definition::Container(Box::new(request));
                self.step.action = if is_active { Action::Move } else { Action::Create };

                if !self.has_image_of(container) {
                    let image = image_fallback::name_of_export(container);
                    self.step.notes.push(format!("its image has been removed, so its files become the image {image}"));
                    self.image_names.insert(container.id.clone(), image);
                }
            }
        }
        Ok(())
    }

    fn add_warnings(&mut self, around: &Surroundings<'_>) {
        self.step.notes.extend(self.reboot_warnings(around.source.name));
    }

    /// The original would then run beside the migrated container, and write to the same directories of the host.
    pub fn reboot_warnings(&self, engine: &str) -> Vec<String> {
        let warning = |name: &str| {
            let command = format!("{} update --restart no {name}", engine.to_lowercase());
            format!("{engine} starts {name} again after a reboot, unless you run \"{command}\"")
        };

        let restarting =
            self.containers.iter().filter(|container| container.host_config.restart_policy.name == "always");
        restarting.map(|container| warning(inventory::name_of(container))).collect()
    }

    /// Returns the place of one of the project's anonymous volumes.
    pub fn slot_of(&self, volume: &str) -> Option<VolumeSlot> {
        let Definition::Project(loaded) = &self.definition else { return None };
        if !inventory::is_anonymous(volume) || loaded.project.volumes.values().any(|named| named.name == volume) {
            return None;
        }
        let known = |container: &&Container| loaded.project.services.contains_key(projects::service_of(container));
        self.containers.iter().filter(known).find_map(|container| {
            Some(VolumeSlot {
                target: inventory::volume_mounts(container).find(|mount| mount.name == volume)?.destination.clone(),
                project: self.step.name.clone(),
                service: projects::service_of(container).to_owned(),
                number: label_of(container, label::NUMBER)?.to_owned(),
            })
        })
    }
}
