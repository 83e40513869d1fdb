//! Carries out a plan. Everything that can be done while the containers run is done first.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Instant,
};

use futures_util::future::join_all;
use hoist_cli_base::{
    Context,
    client::path_segment,
    failure::Failure,
    progress::{Mode, ProgressBoard, ProgressStatus},
};
use hoist_docker::dto::{
    config::Config,
    container::{ContainerCreateResponse, ContainerListEntry},
};
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::{
    image_fallback, images,
    inventory::{self, Container},
    networks,
    plan::Plan,
    projects,
    source::SourceEngine,
    step::{Action, ObjectKey, Step},
    volumes::{self, PlannedVolume},
    workloads::{Definition, Workload},
};

const INTERRUPTED_EXIT_CODE: u8 = 130;

/// Catches the signals that end a command, including that of a lost SSH connection, so that a move can be undone.
struct Interrupts([Signal; 3]);

impl Interrupts {
    fn catch() -> std::io::Result<Self> {
        Ok(Self([signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?, signal(SignalKind::hangup())?]))
    }

    /// Runs `work`, unless a signal has arrived or arrives meanwhile.
    async fn or<T>(&mut self, work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
        let [interrupt, terminate, hangup] = &mut self.0;
        tokio::select! {
            biased;
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
            result = Box::pin(work) => return result,
        }
        Err(Failure::new("interrupted").code(INTERRUPTED_EXIT_CODE).hint("run the command again to continue"))
    }
}

struct Migration<'a> {
    context: &'a Context,
    source: &'a SourceEngine,
    plan: &'a Plan,
    board: ProgressBoard,
    /// The id of each copied image in Hoist, by its original id.
    image_ids: BTreeMap<String, String>,
    failed: BTreeSet<ObjectKey>,
    failures: Vec<Failure>,
}

/// What a move has done under Hoist so far.
#[derive(Default)]
struct MoveLog<'a> {
    volumes: Vec<String>,
    created: Vec<&'a Workload>,
    has_started: bool,
}

/// Returns the errors of the objects that were not migrated. Fails only if it is interrupted.
pub async fn run(context: &Context, source: &SourceEngine, plan: &Plan, mode: Mode) -> Result<Vec<Failure>, Failure> {
    let mut interrupts = Interrupts::catch()?;
    let board = ProgressBoard::new(context.printer, mode, "Migrating");
    let (image_ids, failed, failures) = Default::default();
    let mut migration = Migration { context, source, plan, board, image_ids, failed, failures };
    let result = migration.run(&mut interrupts).await;
    migration.board.finish();
    result.map(|()| migration.failures)
}

impl<'a> Migration<'a> {
    async fn run(&mut self, interrupts: &mut Interrupts) -> Result<(), Failure> {
        let (context, source, plan) = (self.context, self.source, self.plan);
        for image in plan.images.iter().filter(|image| image.step.action == Action::Copy) {
            let result = interrupts.or(images::copy(context, source, image, &mut self.board)).await;
            let result = result.map(|id| drop(self.image_ids.insert(image.step.key.1.clone(), id)));
            self.record(&[&image.step], result)?;
        }
        for network in plan.networks.iter().filter(|network| network.step.action == Action::Create) {
            let result = interrupts.or(networks::create(context, network)).await;
            self.record(&[&network.step], result)?;
        }
        for volume in &plan.volumes {
            let result = match volume.step.action {
                Action::Create => interrupts.or(volumes::create(context, &volume.volume)).await,
                Action::Copy if volume.writers.is_empty() && volume.slot.is_none() => {
                    interrupts.or(volumes::copy(context, source, volume, &volume.volume.name, &mut self.board)).await
                }
                _ => continue,
            };
            self.record(&[&volume.step], result)?;
        }
        for batch in batches(plan) {
            let result = self.move_batch(&batch, interrupts).await;
            if result.is_err() {
                self.failed.extend(self.written_by(&batch).map(|volume| volume.step.key.clone()));
            }
            self.record(&batch.iter().map(|workload| &workload.step).collect::<Vec<_>>(), result)?;
        }
        for workload in plan.workloads.iter().filter(|workload| workload.step.action == Action::Create) {
            let create = async {
                self.prepare(workload).await?;
                self.create(workload, &mut MoveLog::default()).await
            };
            let result = interrupts.or(create).await;
            self.record(&[&workload.step], result)?;
        }
        if let Some(settings) = &plan.settings {
            let steps: Vec<&Step> = settings.steps.iter().filter(|step| step.action == Action::Copy).collect();
            if !steps.is_empty() {
                let result = settings.write().map_err(Failure::from);
                if result.is_ok() {
                    let path = settings.path.display();
                    self.board.say(&format!("The settings in {path} apply when Hoist's daemon is restarted."));
                }
                self.record(&steps, result)?;
            }
        }
        Ok(())
    }

    /// Shows the result for these objects. Only an interruption is returned; the migration continues after other errors.
    fn record(&mut self, steps: &[&Step], result: Result<(), Failure>) -> Result<(), Failure> {
        for step in steps {
            let (state, status) = match (&result, step.action) {
                (Err(_), _) => ("Failed", ProgressStatus::Failed),
                (Ok(()), Action::Move) => ("Moved", ProgressStatus::Done),
                (Ok(()), Action::Create) => ("Created", ProgressStatus::Done),
                (Ok(()), _) => ("Copied", ProgressStatus::Done),
            };
            self.board.set(&step.to_string(), &step.to_string(), state, status, None);
        }
        match result {
            Err(failure) if failure.code != INTERRUPTED_EXIT_CODE => {
                let objects: Vec<String> = steps.iter().map(ToString::to_string).collect();
                let message = format!("cannot migrate {}: {}", objects.join(", "), failure.message);
                self.failed.extend(steps.iter().map(|step| step.key.clone()));
                self.failures.push(Failure { message, ..failure });
                Ok(())
            }
            result => result,
        }
    }

    /// Returns the name or id under which Hoist has a container's image.
    fn image_of(&self, workload: &Workload, container: &Container) -> String {
        let id = images::full_id(&container.image);
        workload.image_names.get(&container.id).or(self.image_ids.get(&id)).cloned().unwrap_or(id)
    }

    /// Checks that Hoist has everything that a workload needs, except the data that is still being written.
    async fn prepare(&mut self, workload: &Workload) -> Result<(), Failure> {
        let is_missing = |step: &&Step| workload.needs.contains(&step.key) && self.failed.contains(&step.key);
        if let Some(step) = self.plan.steps().into_iter().find(is_missing) {
            return Err(Failure::new(format!("it needs {step}")));
        }
        if let (Definition::Container(_), Some(container)) = (&workload.definition, workload.containers.first())
            && !workload.has_image_of(container)
        {
            let row = workload.step.to_string();
            self.board.set(&row, &row, "Copying", ProgressStatus::Working, None);
            return image_fallback::import_files(self.context, self.source, container).await;
        }

        let Definition::Project(project) = &workload.definition else { return Ok(()) };
        let copy = |container: &Container| (container.id.clone(), self.image_of(workload, container));
        let copies =
            workload.containers.iter().filter(|container| workload.has_image_of(container)).map(copy).collect();
        self.board.finish();
        project.prepare_images(self.context, &workload.containers, &copies).await
    }

    /// Returns the volumes that can only be copied when these workloads are stopped.
    fn written_by<'b>(&self, batch: &'b [&'a Workload]) -> impl Iterator<Item = &'a PlannedVolume> + use<'a, 'b> {
        self.plan.volumes.iter().filter(move |volume| {
            volume.step.action == Action::Copy && batch.iter().any(|workload| is_writer(workload, volume))
        })
    }

    async fn move_batch(&mut self, batch: &[&'a Workload], interrupts: &mut Interrupts) -> Result<(), Failure> {
        for workload in batch {
            interrupts.or(self.prepare(workload)).await?;
        }
        let (stages, began, mut log) = (start_order(batch), Instant::now(), MoveLog::default());
        // This is not interrupted, because a container cannot be started again before it has stopped.
        let mut result = Ok(());
        for stage in stages.iter().rev() {
            result = self.control(stage, "stop", ["Stopping", "Stopped"]).await;
            if result.is_err() {
                break;
            }
        }
        if result.is_ok() {
            result = interrupts.or(self.take_over(batch, &mut log)).await;
        }
        match result {
            Ok(()) => {
                let names: Vec<String> = batch.iter().map(|workload| workload.step.to_string()).collect();
                self.board.say(&format!("Downtime of {}: {:.1} s", names.join(", "), began.elapsed().as_secs_f64()));
                Ok(())
            }
            Err(failure) => Err(self.undo(batch, &stages, log, failure).await),
        }
    }

    /// Stops or starts containers of the other engine, all at once.
    async fn control(&mut self, containers: &[&Container], verb: &str, states: [&str; 2]) -> Result<(), Failure> {
        let source = self.source;
        let mut show = |container: &Container, state: &str, status: ProgressStatus| {
            let row = format!("{}'s container {}", source.name, inventory::name_of(container));
            self.board.set(&row, &row, state, status, None);
        };
        for container in containers {
            show(container, states[0], ProgressStatus::Working);
        }
        let requests =
            containers.iter().map(|found| source.client.post(format!("/containers/{}/{verb}", found.id)).done());
        let mut result = Ok(());
        for (container, answer) in containers.iter().zip(join_all(requests).await) {
            if let Err(error) = answer {
                show(container, "Failed", ProgressStatus::Failed);
                let (engine, name) = (source.name, inventory::name_of(container));
                result =
                    Err(Failure::new(format!("{engine} cannot {verb} container {name}: {}", Failure::from(error))));
            } else {
                show(container, states[1], ProgressStatus::Done);
            }
        }
        result
    }

    async fn take_over(&mut self, batch: &[&'a Workload], log: &mut MoveLog<'a>) -> Result<(), Failure> {
        for volume in self.written_by(batch).filter(|volume| volume.slot.is_none()) {
            self.copy_volume(volume, &volume.volume.name, log).await?;
        }
        for workload in batch {
            self.create(workload, log).await?;
        }
        log.has_started = true;
        self.board.finish();
        for workload in batch {
            match &workload.definition {
                Definition::Project(project) => project.start(self.context, &workload.containers).await?,
                _ => {
                    self.change_ports(workload, "withhold").await?;
                    self.context.client.post(format!("{}/start", container_path(workload))).done().await?;
                }
            }
        }

        // Only now is the move final, so that no client has written what a failure would have discarded.
        for workload in batch {
            match &workload.definition {
                Definition::Project(project) => project.publish_ports(self.context).await?,
                _ => self.change_ports(workload, "publish").await?,
            }
        }
        Ok(())
    }

    /// Withholds or publishes the ports of a standalone container.
    async fn change_ports(&self, workload: &Workload, verb: &str) -> Result<(), Failure> {
        let path = format!("/hoist/v1{}/{verb}-ports", container_path(workload));
        Ok(self.context.client.post(path).done().await?)
    }

    async fn copy_volume(&mut self, volume: &PlannedVolume, name: &str, log: &mut MoveLog<'a>) -> Result<(), Failure> {
        let result = volumes::copy(self.context, self.source, volume, name, &mut self.board).await;
        let row = volume.step.to_string();
        if result.is_ok() {
            log.volumes.push(name.to_owned());
            self.board.set(&row, &row, "Copied", ProgressStatus::Done, None);
        } else {
            self.board.set(&row, &row, "Failed", ProgressStatus::Failed, None);
        }
        result
    }

    /// Creates a workload's containers without starting them, and fills their anonymous volumes.
    async fn create(&mut self, workload: &'a Workload, log: &mut MoveLog<'a>) -> Result<(), Failure> {
        let (context, plan) = (self.context, self.plan);
        match (&workload.definition, workload.containers.first()) {
            (Definition::Container(request), Some(container)) => {
                let request = Config { image: self.image_of(workload, container), ..Config::clone(request) };
                let create = context.client.post("/containers/create").query("name", &workload.step.name);
                let created: ContainerCreateResponse = create.json(&request)?.answer().await?;
                log.created.push(workload);
                for warning in created.warnings {
                    self.board.say(&format!("WARNING: {}: {warning}", workload.step));
                }
            }
            (Definition::Project(project), _) => {
                log.created.push(workload);
                self.board.finish();
                project.create(context, &workload.containers).await?;
                let ours: Vec<ContainerListEntry> =
                    context.client.get("/containers/json").flag("all", true).answer().await?;
                for volume in plan.volumes.iter().filter(|volume| volume.step.action == Action::Copy) {
                    let Some(slot) = volume.slot.as_ref().filter(|slot| slot.project == workload.step.name) else {
                        continue;
                    };
                    let missing = || format!("service {} has no volume at {} under Hoist", slot.service, slot.target);
                    self.copy_volume(volume, slot.find(&ours).ok_or_else(|| Failure::new(missing()))?, log).await?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the workloads to the other engine after a failed move, and adds the outcome to its error.
    async fn undo(
        &mut self,
        batch: &[&Workload],
        stages: &[Vec<&Container>],
        log: MoveLog<'_>,
        failure: Failure,
    ) -> Failure {
        let (context, engine) = (self.context, self.source.name);
        let mut problems = Vec::new();
        self.board.finish();
        for workload in batch.iter().rev() {
            let is_new = log.created.iter().any(|created| created.step.key == workload.step.key);
            let path = container_path(workload);
            let removed = match &workload.definition {
                Definition::Project(project) if is_new => project.remove(context).await,
                Definition::Container(_) if is_new => {
                    context.client.delete(path).flag("force", true).done().await.map_err(Failure::from)
                }
                Definition::None => match context.client.post(format!("{path}/stop")).done().await {
                    // It stays under Hoist, and must have its ports at its next start.
                    Ok(()) => self.change_ports(workload, "publish").await,
                    Err(error) => Err(error.into()),
                },
                _ => Ok(()),
            };
            problems.extend(removed.err().map(|error| format!("cannot remove {} from Hoist: {error}", workload.step)));
        }
        let mut is_back = true;
        for stage in stages {
            if let Err(error) = self.control(stage, "start", ["Starting", "Started"]).await {
                is_back = false;
                problems.push(error.message);
            }
        }
        if is_back {
            problems.push(format!("it runs under {engine} again, with the data that it had before"));
        }
        // The copies are kept if containers may have written to them.
        let mut kept = Vec::new();
        for name in log.volumes {
            let remove = context.client.delete(format!("/volumes/{}", path_segment(&name)));
            if log.has_started || remove.done().await.is_err() {
                kept.push(name);
            }
        }
        if !kept.is_empty() {
            problems.push(format!(
                "Hoist's copies have whatever its containers wrote meanwhile; before the next attempt, remove those containers, and then the copies: hoist volume rm {}",
                kept.join(" ")
            ));
        }
        problems.into_iter().fold(failure, |failure, problem| failure.hint(problem))
    }
}

fn container_path(workload: &Workload) -> String {
    format!("/containers/{}", path_segment(&workload.step.name))
}

fn is_writer(workload: &Workload, volume: &PlannedVolume) -> bool {
    volume.writers.iter().any(|(id, _)| workload.containers.iter().any(|container| container.id == *id))
}

/// Groups the workloads to move. Those that share a volume that is being written are stopped and started together.
fn batches(plan: &Plan) -> Vec<Vec<&Workload>> {
    let moved: Vec<&Workload> = plan.workloads.iter().filter(|workload| workload.step.action == Action::Move).collect();
    let mut batch_of: Vec<usize> = (0..moved.len()).collect();
    for volume in plan.volumes.iter().filter(|volume| !volume.writers.is_empty()) {
        let uses = |index: &usize| moved[*index].needs.contains(&volume.step.key) || is_writer(moved[*index], volume);
        let joined: BTreeSet<usize> = (0..moved.len()).filter(uses).map(|index| batch_of[index]).collect();
        // The last one, so that all members still come after what they refer to.
        let Some(last) = joined.last() else { continue };
        for batch in batch_of.iter_mut().filter(|batch| joined.contains(&**batch)) {
            *batch = *last;
        }
    }
    let mut batches: BTreeMap<usize, Vec<&Workload>> = BTreeMap::new();
    for (workload, batch) in moved.into_iter().zip(batch_of) {
        batches.entry(batch).or_default().push(workload);
    }
    batches.into_values().collect()
}

/// Returns the running containers in stages, each of which depends only on earlier ones.
fn start_order<'a>(batch: &[&'a Workload]) -> Vec<Vec<&'a Container>> {
    let mut stages: BTreeMap<(usize, usize), Vec<&Container>> = BTreeMap::new();
    for (index, workload) in batch.iter().enumerate() {
        for container in workload.containers.iter().filter(|container| inventory::is_active(container)) {
            let depth = match &workload.definition {
                Definition::Project(project) => project.depth(projects::service_of(container)),
                _ => 0,
            };
            stages.entry((index, depth)).or_default().push(container);
        }
    }
    stages.into_values().collect()
}
