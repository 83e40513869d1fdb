//! Converts stages to steps: the target and the stages that it needs, each after those that it needs itself.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use hoist_oci::{ImageConfig, Platform};

use super::stage::{Lowering, scratch};
use super::{Graph, Node, NodeId, Op, Origin, Stage};
use crate::dockerfile::{self, Dockerfile, GlobalScope, Kind, Plan, Span};
use crate::{BaseImage, BuildError, BuildRequest, NamedContext, NamedDevices};

/// The source of everything that is not in the Dockerfile or its contexts: base images, each requested once, and
/// devices.
pub(crate) trait Bases: Send + Sync {
    fn image(&self, reference: String, platform: Option<String>) -> BoxFuture<'_, Result<BaseImage, BuildError>>;

    fn devices(&self, pattern: String) -> BoxFuture<'_, Result<NamedDevices, BuildError>>;
}

/// The inputs of the conversion, and the graph that it builds.
pub(crate) struct Lower<'a> {
    pub file: &'a Dockerfile,
    pub plan: &'a Plan,
    pub global: &'a GlobalScope,
    pub request: &'a BuildRequest,
    pub bases: &'a dyn Bases,
    pub platform: &'a Platform,
    pub nodes: Vec<Node>,
    pub warnings: Vec<(String, Span)>,
    /// The stages that are complete.
    pub(super) done: BTreeMap<usize, Done>,
    /// For each stage, how many of the remaining ones are based on it.
    begins: Vec<usize>,
    /// Stages that wait for one that a trigger of their base image names.
    open: Vec<usize>,
    /// The total size of all expanded words in bytes.
    expanded: AtomicUsize,
    /// The total size of all environments of commands, and of all copies of stages, in bytes.
    copied: usize,
    images: HashMap<(String, Option<String>), NodeId>,
}

/// A complete stage.
pub(super) struct Done {
    pub tree: Option<NodeId>,
    /// The whole state of the stage, kept as long as another one may be based on it.
    whole: Option<Lowering>,
}

/// How many stages may wait for each other because triggers of their base images name them.
const DEEPEST: usize = 50;

/// The maximum size in bytes of all expanded words of a file together.
const EXPANDED_MAX: usize = 64 << 20;
/// The maximum size in bytes of the environments of all commands and of all stages that others are based on together.
const COPIED_MAX: usize = 256 << 20;

/// Creates the graph of a target. Runs nothing, but requests the base images, whose configuration affects the
/// instructions.
///
/// # Errors
/// If a variable cannot be expanded, an image does not exist, a secret was not provided, or an instruction is not
/// allowed or not supported.
pub(crate) async fn lower(
    file: &Dockerfile,
    plan: &Plan,
    global: &GlobalScope,
    request: &BuildRequest,
    bases: &dyn Bases,
    (platform, several): (&Platform, bool),
) -> Result<Graph, BuildError> {
    let mut lower = Lower {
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
        if let dockerfile::Origin::Stage(base) = stage.base {
            lower.begins[base] += 1;
        }
    }
    lower.stage(plan.target, &file.instructions[plan.stages[plan.target].from]).await?;
    let target: Stage = match lower.done.remove(&plan.target).and_then(|done| done.whole) {
        Some(lowering) => lowering.stage,
        None => return Err(BuildError::Request("the Dockerfile has no stage to build".into())),
    };
    let mut graph = Graph { nodes: lower.nodes, target, warnings: lower.warnings };
    number(&mut graph.nodes, several.then_some(platform));
    Ok(graph)
}

/// Numbers the steps in their names, by stage, and adds the platform if the build has several.
fn number(nodes: &mut [Node], platform: Option<&Platform>) {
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

impl Lower<'_> {
    /// Creates the error for an instruction, with its position.
    pub(super) fn wrong(&self, instruction: &dockerfile::Instruction, message: impl Into<String>) -> BuildError {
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
    pub(super) fn spend(&self, instruction: &dockerfile::Instruction, bytes: usize) -> Result<(), BuildError> {
        if self.expanded.fetch_add(bytes, Ordering::Relaxed).saturating_add(bytes) <= EXPANDED_MAX {
            return Ok(());
        }
        let most = EXPANDED_MAX >> 20;
        Err(self.wrong(instruction, format!("the words of the file expand to more than {most} MiB together")))
    }

    /// Refuses a file whose commands and stages have too many variables of their own.
    pub(super) fn copied(&mut self, instruction: &dockerfile::Instruction, bytes: usize) -> Result<(), BuildError> {
        self.copied = self.copied.saturating_add(bytes);
        if self.copied <= COPIED_MAX {
            return Ok(());
        }
        let most = COPIED_MAX >> 20;
        let why = format!("the variables of all commands and stages take more than {most} MiB together");
        Err(self.wrong(instruction, why))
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
                    return Err(self.wrong(user, format!("found a cycle of stages: {}", names.join(" → "))));
                }
                if self.open.len() == DEEPEST {
                    let why = format!("triggers of base images lead through more than {DEEPEST} stages");
                    return Err(self.wrong(user, why));
                }
                self.open.push(index);
                let made = self.steps(index).await?;
                self.open.pop();
                let tree = made.stage.tree;
                let wanted = self.begins[index] > 0 || index == self.plan.target;
                self.done.insert(index, Done { tree, whole: wanted.then_some(made) });
            }
            Ok(())
        }
        .boxed()
    }

    /// Returns a stage for another one that is based on it; the last of these gets the original instead of a copy.
    fn base(&mut self, base: usize, from: &dockerfile::Instruction) -> Result<Lowering, BuildError> {
        self.begins[base] = self.begins[base].saturating_sub(1);
        let last = self.begins[base] == 0 && base != self.plan.target;
        let whole = self.done.get_mut(&base).and_then(|done| if last { done.whole.take() } else { None });
        if let Some(whole) = whole {
            return Ok(whole);
        }
        let size = self.done.get(&base).and_then(|done| done.whole.as_ref()).map(Lowering::size);
        self.copied(from, size.unwrap_or_default())?;
        let copy = self.done.get(&base).and_then(|done| done.whole.clone());
        copy.ok_or_else(|| self.wrong(from, "its base stage was not planned"))
    }

    async fn steps(&mut self, index: usize) -> Result<Lowering, BuildError> {
        let stage = &self.plan.stages[index];
        let label = self.plan.label(index);
        let from = &self.file.instructions[stage.from];
        let mut lowering = match &stage.base {
            dockerfile::Origin::Stage(base) => {
                let base = self.base(*base, from)?;
                Lowering::over(base, index, label)
            }
            dockerfile::Origin::Scratch => {
                let own = stage.platform.as_deref().and_then(|text| text.parse().ok());
                let config = scratch(own.as_ref().unwrap_or(self.platform));
                Lowering::new(Stage { tree: None, config, history: Vec::new() }, index, label)
            }
            origin => {
                let platform = stage.platform.clone();
                match self.origin(origin, platform, &label, from).await? {
                    Origin::Tree(node) => {
                        let config = match node.map(|node| &self.nodes[node].op) {
                            Some(Op::Image(image)) => ImageConfig::clone(&image.config),
                            _ => scratch(self.platform),
                        };
                        Lowering::new(Stage { tree: node, config, history: Vec::new() }, index, label)
                    }
                    context @ Origin::Context(_) => {
                        let config = scratch(self.platform);
                        let stage = Stage { tree: None, config, history: Vec::new() };
                        let mut lowering = Lowering::new(stage, index, label);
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
        origin: &dockerfile::Origin,
        platform: Option<String>,
        label: &str,
        instruction: &dockerfile::Instruction,
    ) -> Result<Origin, BuildError> {
        let (reference, written) = match origin {
            dockerfile::Origin::Scratch => return Ok(Origin::Tree(None)),
            dockerfile::Origin::Stage(_) => {
                return Err(self.wrong(instruction, "a stage is looked up where it is used"));
            }
            dockerfile::Origin::Context(name) => match named(self.request, name) {
                Some((key, NamedContext::Directory(_))) => return Ok(Origin::Context(Some(key.clone()))),
                Some((_, NamedContext::Image(reference))) => (reference.clone(), false),
                None => return Err(self.wrong(instruction, format!("there is no context {name:?}"))),
            },
            dockerfile::Origin::Image { reference } => (reference.clone(), true),
        };
        let platform = platform.or_else(|| (*self.platform != Platform::host()).then(|| self.platform.to_string()));
        let wanted = (reference.clone(), platform.clone());
        if let Some(node) = self.images.get(&wanted) {
            return Ok(Origin::Tree(Some(*node)));
        }
        let image = self.bases.image(reference.clone(), platform).await.map_err(|error| {
            let near = written.then(|| self.plan.near(&reference)).flatten();
            let hint = near.map(|name| format!("; did you mean the stage {name:?}?")).unwrap_or_default();
            self.wrong(instruction, format!("{}{hint}", error.message()))
        })?;
        self.nodes.push(Node {
            name: format!("FROM {}", image.name),
            stage: label.to_owned(),
            span: instruction.span,
            instruction: instruction.source.clone(),
            parent: None,
            op: Op::Image(image),
            fresh: false,
        });
        self.images.insert(wanted, self.nodes.len() - 1);
        Ok(Origin::Tree(Some(self.nodes.len() - 1)))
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
pub(crate) fn references(file: &Dockerfile, plan: &Plan, request: &BuildRequest) -> Vec<(String, Option<String>)> {
    let mut found = Vec::new();
    let mut add = |origin: &dockerfile::Origin, platform: Option<String>| {
        let reference = match origin {
            dockerfile::Origin::Image { reference, .. } => reference.clone(),
            dockerfile::Origin::Context(name) => match named(request, name) {
                Some((_, NamedContext::Image(reference))) => reference.clone(),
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
            if let Kind::Copy(_) | Kind::Run(_) = instruction.kind {
                for (origin, _) in plan.origins(instruction, *index).unwrap_or_default() {
                    add(&origin, None);
                }
            }
        }
    }
    found
}
