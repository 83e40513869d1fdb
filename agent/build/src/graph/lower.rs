//! Converts stages to steps: the target and the stages that it depends on, in dependency order.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use hoist_oci::{ImageConfig, Platform};

use super::stage::{StageLowering, scratch};
use super::{BuildGraph, FileOrigin, FinishedStage, NodeId, StepNode, StepOp};
use crate::dockerfile::{self, Dockerfile, GlobalScope, InstructionKind, Span, StagePlan};
use crate::{BaseImage, BuildError, BuildRequest, NamedContext, NamedDevices};

/// The source of everything that is not in the Dockerfile or its contexts: base images, each requested once, and
/// devices.
pub(crate) trait BaseImageProvider: Send + Sync {
    fn image(&self, reference: String, platform: Option<String>) -> BoxFuture<'_, Result<BaseImage, BuildError>>;

    fn devices(&self, pattern: String) -> BoxFuture<'_, Result<NamedDevices, BuildError>>;
}

/// The inputs of the conversion, and the graph that it builds.
pub(crate) struct GraphLowerer<'a> {
    pub file: &'a Dockerfile,
    pub plan: &'a StagePlan,
    pub global: &'a GlobalScope,
    pub request: &'a BuildRequest,
    pub bases: &'a dyn BaseImageProvider,
    pub platform: &'a Platform,
    pub nodes: Vec<StepNode>,
    pub warnings: Vec<(String, Span)>,
    /// The stages that are complete.
    pub(super) done: BTreeMap<usize, LoweredStage>,
    /// For each stage, how many of the remaining ones are based on it.
    begins: Vec<usize>,
    /// Stages that are waiting for another stage, which an `ONBUILD` trigger of their base image refers to.
    open: Vec<usize>,
    /// The total size of all expanded words in bytes.
    expanded: AtomicUsize,
    /// The total size of all environments of commands, and of all copies of stages, in bytes.
    copied: usize,
    images: HashMap<(String, Option<String>), NodeId>,
}

/// A complete stage.
pub(super) struct LoweredStage {
    pub tree: Option<NodeId>,
    /// The whole state of the stage, kept as long as another one may be based on it.
    whole: Option<StageLowering>,
}

/// How many stages may wait for each other because triggers of their base images name them.
const MAX_TRIGGER_DEPTH: usize = 50;

/// The maximum size in bytes of all expanded words of a file together.
const MAX_TOTAL_EXPANDED_BYTES: usize = 64 << 20;
/// The maximum size in bytes of the environments of all commands and of all stages that others are based on together.
const MAX_TOTAL_COPIED_BYTES: usize = 256 << 20;

/// Creates the graph of a target. Runs nothing, but requests the base images, whose configuration affects the
/// instructions.
///
/// # Errors
/// If a variable cannot be expanded, an image does not exist, a secret was not provided, or an instruction is not
/// allowed or not supported.
pub(crate) async fn lower(
    file: &Dockerfile,
    plan: &StagePlan,
    global: &GlobalScope,
    request: &BuildRequest,
    bases: &dyn BaseImageProvider,
    (platform, several): (&Platform, bool),
) -> Result<BuildGraph, BuildError> {
    let mut lower = GraphLowerer {
        file,
        plan,
        global,
        request,
        bases,
        platform,
        nodes: Vec::new(),
        warnings: Vec::new(),
        done: BTreeMap::new(),
        begins: vec![0; plan.stages.len()],
        open: Vec::new(),
        expanded: AtomicUsize::new(0),
        copied: 0,
        images: HashMap::new(),
    };
    for stage in &plan.stages {
        if let dockerfile::StageOrigin::Stage(base) = stage.base {
            lower.begins[base] += 1;
        }
    }
    lower.stage(plan.target, &file.instructions[plan.stages[plan.target].from]).await?;
    let target: FinishedStage = match lower.done.remove(&plan.target).and_then(|done| done.whole) {
        Some(lowering) => lowering.stage,
        None => return Err(BuildError::Request("the Dockerfile has no stage to build".into())),
    };
    let mut graph = BuildGraph { nodes: lower.nodes, target, warnings: lower.warnings };
    number(&mut graph.nodes, several.then_some(platform));
    Ok(graph)
}

/// Numbers the steps in their names, by stage, and adds the platform if the build has several.
fn number(nodes: &mut [StepNode], platform: Option<&Platform>) {
    let mut counts: HashMap<String, usize> = HashMap::new();
    for node in nodes.iter() {
        *counts.entry(node.stage.clone()).or_default() += 1;
    }
    let several = counts.len() > 1;
    let mut seen: HashMap<String, usize> = HashMap::new();
    for node in nodes {
        let at = seen.entry(node.stage.clone()).or_default();
        *at += 1;
        let place = format!("{at}/{}", counts[&node.stage]);
        let label = if several { format!("{} {place}", node.stage) } else { place };
        let platform = platform.map(|platform| format!("{platform} ")).unwrap_or_default();
        node.name = format!("[{platform}{label}] {}", node.name);
    }
}

impl GraphLowerer<'_> {
    /// Creates the error for an instruction, with its position.
    pub(super) fn instruction_error(
        &self,
        instruction: &dockerfile::Instruction,
        message: impl Into<String>,
    ) -> BuildError {
        BuildError::Step {
            file: self.file.name.clone(),
            line: instruction.span.start.line,
            span: instruction.span,
            instruction: instruction.source.clone(),
            message: message.into(),
        }
    }

    pub(super) fn in_file(&self, error: dockerfile::Error) -> BuildError {
        BuildError::Dockerfile(if error.file.is_empty() { error.in_file(&self.file.name) } else { error })
    }

    /// Refuses a file whose expanded words become too long.
    pub(super) fn account_expanded_bytes(
        &self,
        instruction: &dockerfile::Instruction,
        bytes: usize,
    ) -> Result<(), BuildError> {
        if self.expanded.fetch_add(bytes, Ordering::Relaxed).saturating_add(bytes) <= MAX_TOTAL_EXPANDED_BYTES {
            return Ok(());
        }
        let most = MAX_TOTAL_EXPANDED_BYTES >> 20;
        Err(self
            .instruction_error(instruction, format!("the words of the file expand to more than {most} MiB together")))
    }

    /// Counts copied variables, and rejects the file once those of its commands and stages exceed the size limit.
    pub(super) fn copied(&mut self, instruction: &dockerfile::Instruction, bytes: usize) -> Result<(), BuildError> {
        self.copied = self.copied.saturating_add(bytes);
        if self.copied <= MAX_TOTAL_COPIED_BYTES {
            return Ok(());
        }
        let most = MAX_TOTAL_COPIED_BYTES >> 20;
        let why = format!("the variables of all commands and stages take more than {most} MiB together");
        Err(self.instruction_error(instruction, why))
    }

    /// Creates a stage's steps, after those of the stages that it needs. `user` is the instruction that needs the
    /// stage.
    pub(super) fn stage<'s>(
        &'s mut self,
        index: usize,
        user: &'s dockerfile::Instruction,
    ) -> BoxFuture<'s, Result<(), BuildError>> {
        async move {
            if self.done.contains_key(&index) {
                return Ok(());
            }
            for index in self.plan.needed(index) {
                if self.done.contains_key(&index) {
                    continue;
                }
                if self.open.contains(&index) {
                    let names: Vec<String> =
                        self.open.iter().chain([&index]).map(|stage| self.plan.label(*stage)).collect();
                    return Err(self.instruction_error(user, format!("found a cycle of stages: {}", names.join(" → "))));
                }
                if self.open.len() == MAX_TRIGGER_DEPTH {
                    let why =
                        format!("ONBUILD triggers of base images form a chain of more than {MAX_TRIGGER_DEPTH} stages");
                    return Err(self.instruction_error(user, why));
                }
                self.open.push(index);
                let made = self.steps(index).await?;
                self.open.pop();
                let tree = made.stage.tree;
                let wanted = self.begins[index] > 0 || index == self.plan.target;
                self.done.insert(index, LoweredStage { tree, whole: wanted.then_some(made) });
            }
            Ok(())
        }
        .boxed()
    }

    /// Returns a stage for another one that is based on it; the last of these gets the original instead of a copy.
    fn base(&mut self, base: usize, from: &dockerfile::Instruction) -> Result<StageLowering, BuildError> {
        self.begins[base] = self.begins[base].saturating_sub(1);
        let last = self.begins[base] == 0 && base != self.plan.target;
        let whole = self.done.get_mut(&base).and_then(|done| if last { done.whole.take() } else { None });
        if let Some(whole) = whole {
            return Ok(whole);
        }
        let size = self.done.get(&base).and_then(|done| done.whole.as_ref()).map(StageLowering::size);
        self.copied(from, size.unwrap_or_default())?;
        let copy = self.done.get(&base).and_then(|done| done.whole.clone());
        copy.ok_or_else(|| self.instruction_error(from, "its base stage was not planned"))
    }

    async fn steps(&mut self, index: usize) -> Result<StageLowering, BuildError> {
        let stage = &self.plan.stages[index];
        let label = self.plan.label(index);
        let from = &self.file.instructions[stage.from];
        let mut lowering = match &stage.base {
            dockerfile::StageOrigin::Stage(base) => {
                let base = self.base(*base, from)?;
                StageLowering::from_base_stage(base, index, label)
            }
            dockerfile::StageOrigin::Scratch => {
                let own = stage.platform.as_deref().and_then(|text| text.parse().ok());
                let config = scratch(own.as_ref().unwrap_or(self.platform));
                StageLowering::new(FinishedStage { tree: None, config, history: Vec::new() }, index, label)
            }
            origin => {
                let platform = stage.platform.clone();
                match self.origin(origin, platform, &label, from).await? {
                    FileOrigin::Tree(node) => {
                        let config = match node.map(|node| &self.nodes[node].op) {
                            Some(StepOp::Image(image)) => ImageConfig::clone(&image.config),
                            _ => scratch(self.platform),
                        };
                        StageLowering::new(FinishedStage { tree: node, config, history: Vec::new() }, index, label)
                    }
                    context @ FileOrigin::Context(_) => {
                        let config = scratch(self.platform);
                        let stage = FinishedStage { tree: None, config, history: Vec::new() };
                        let mut lowering = StageLowering::new(stage, index, label);
                        lowering.copy_all(self, from, context);
                        lowering
                    }
                }
            }
        };
        lowering.triggers(self, from).await?;
        for instruction in &self.file.instructions[stage.body.clone()] {
            lowering.instruction(self, instruction).await?;
        }
        lowering.stage.config.config.env = lowering.scope.env();
        Ok(lowering)
    }

    /// Returns the source of an instruction's files: a step's tree, or a context.
    pub(super) async fn origin(
        &mut self,
        origin: &dockerfile::StageOrigin,
        platform: Option<String>,
        label: &str,
        instruction: &dockerfile::Instruction,
    ) -> Result<FileOrigin, BuildError> {
        let (reference, written) = match origin {
            dockerfile::StageOrigin::Scratch => return Ok(FileOrigin::Tree(None)),
            dockerfile::StageOrigin::Stage(_) => {
                return Err(self.instruction_error(instruction, "internal error: unresolved reference to a stage"));
            }
            dockerfile::StageOrigin::Context(name) => match named(self.request, name) {
                Some((key, NamedContext::Directory(_))) => return Ok(FileOrigin::Context(Some(key.clone()))),
                Some((_, NamedContext::Image(reference))) if reference == "scratch" => {
                    return Ok(FileOrigin::Tree(None));
                }
                Some((_, NamedContext::Image(reference))) => (reference.clone(), false),
                None => {
                    return Err(self.instruction_error(instruction, format!("build context {name:?} does not exist")));
                }
            },
            dockerfile::StageOrigin::Image { reference } => (reference.clone(), true),
        };
        let platform = platform.or_else(|| (*self.platform != Platform::host()).then(|| self.platform.to_string()));
        let wanted = (reference.clone(), platform.clone());
        if let Some(node) = self.images.get(&wanted) {
            return Ok(FileOrigin::Tree(Some(*node)));
        }
        let image = self.bases.image(reference.clone(), platform).await.map_err(|error| {
            let near = written.then(|| self.plan.suggest_stage(&reference)).flatten();
            let hint = near.map(|name| format!("; did you mean the stage {name:?}?")).unwrap_or_default();
            self.instruction_error(instruction, format!("{}{hint}", error.message()))
        })?;
        self.nodes.push(StepNode {
            name: format!("FROM {}", image.name),
            stage: label.to_owned(),
            span: instruction.span,
            instruction: instruction.source.clone(),
            parent: None,
            op: StepOp::Image(image),
            fresh: false,
        });
        self.images.insert(wanted, self.nodes.len() - 1);
        Ok(FileOrigin::Tree(Some(self.nodes.len() - 1)))
    }
}

/// Finds a context by its name, in any of the usual spellings.
fn named<'r>(request: &'r BuildRequest, name: &str) -> Option<(&'r String, &'r NamedContext)> {
    let plain = |name: &str| {
        let name = name.strip_prefix("docker.io/library/").or_else(|| name.strip_prefix("docker.io/")).unwrap_or(name);
        name.strip_suffix(":latest").unwrap_or(name).to_owned()
    };
    request.contexts.get_key_value(name).or_else(|| request.contexts.iter().find(|(key, _)| plain(key) == plain(name)))
}

/// Returns the references of all images that a plan needs, as far as they are known before the first request.
pub(crate) fn references(file: &Dockerfile, plan: &StagePlan, request: &BuildRequest) -> Vec<(String, Option<String>)> {
    let mut found = Vec::new();
    let mut add = |origin: &dockerfile::StageOrigin, platform: Option<String>| {
        let reference = match origin {
            dockerfile::StageOrigin::Image { reference, .. } => reference.clone(),
            dockerfile::StageOrigin::Context(name) => match named(request, name) {
                Some((_, NamedContext::Image(reference))) if reference != "scratch" => reference.clone(),
                _ => return,
            },
            _ => return,
        };
        let wanted = (reference, platform);
        if !found.contains(&wanted) {
            found.push(wanted);
        }
    };
    for index in &plan.order {
        let stage = &plan.stages[*index];
        add(&stage.base, stage.platform.clone());
        for instruction in &file.instructions[stage.body.clone()] {
            if let InstructionKind::Copy(_) | InstructionKind::Run(_) = instruction.kind {
                for (origin, _) in plan.origins(instruction, *index).unwrap_or_default() {
                    add(&origin, None);
                }
            }
        }
    }
    found
}
