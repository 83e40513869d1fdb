//! Processes one stage's instructions in order: its variables, its configuration, its steps.

use std::time::Duration;

use hoist_oci::{ContainerConfig, History, ImageConfig, Platform};
use hoist_proto::spec::Healthcheck;

use super::lower::GraphLowerer;
use super::{CopyOp, FileOrigin, FinishedStage, InlineFile, NodeId, RemoteSource, StepNode, StepOp, WorkdirOp};
use crate::dockerfile::{
    self, CommandForm, CopyArguments, Instruction, InstructionKind, Lexer, SpannedWord, StageScope, expand_pairs,
    parse_trigger,
};
use crate::{BuildError, GitSource};

/// The state of a stage while it is processed. Its variables are in `scope`, and are added to its configuration at the
/// end.
#[derive(Clone)]
pub(super) struct StageLowering {
    pub stage: FinishedStage,
    pub(super) scope: StageScope,
    index: usize,
    pub(super) label: String,
    /// Whether `CMD` was set in this stage and not by its base.
    command_is_own: bool,
    /// The number of SSH agents that were mounted.
    pub(super) agents: usize,
}

pub(super) const DEFAULT_SHELL: [&str; 2] = ["/bin/sh", "-c"];
/// The PATH of a stage on `scratch`, and of images that do not set one.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Returns the configuration of an empty image.
pub(super) fn scratch(platform: &Platform) -> ImageConfig {
    ImageConfig {
        architecture: platform.architecture.clone(),
        variant: platform.variant.clone(),
        os: platform.os.clone(),
        config: ContainerConfig {
            env: vec![format!("PATH={DEFAULT_PATH}")],
            working_dir: "/".into(),
            ..ContainerConfig::default()
        },
        ..ImageConfig::default()
    }
}

impl StageLowering {
    pub(super) fn new(mut stage: FinishedStage, index: usize, label: String) -> Self {
        let config = &mut stage.config;
        if config.os != "windows" && !config.config.env.iter().any(|entry| entry.starts_with("PATH=")) {
            config.config.env.push(format!("PATH={DEFAULT_PATH}"));
        }
        let scope = StageScope::on_image(&stage.config.config.env);
        Self { stage, scope, index, label, command_is_own: false, agents: 0 }
    }

    /// Starts a stage that is based on another one.
    pub(super) fn from_base_stage(mut base: Self, index: usize, label: String) -> Self {
        base.scope.begin_child_stage();
        Self { index, label, command_is_own: false, agents: 0, ..base }
    }

    /// Returns about how many bytes a copy takes.
    pub(super) fn size(&self) -> usize {
        let history: usize = self.stage.history.iter().map(|(line, _)| line.created_by.len() + 100).sum();
        self.scope.size() + history
    }

    /// Runs the base image's `ONBUILD` instructions, which come first.
    pub(super) async fn triggers(
        &mut self,
        lower: &mut GraphLowerer<'_>,
        from: &Instruction,
    ) -> Result<(), BuildError> {
        for (at, trigger) in std::mem::take(&mut self.stage.config.config.on_build).iter().enumerate() {
            let name = format!("{}:{} (ONBUILD trigger {} of its base)", lower.file.name, from.span.start.line, at + 1);
            let mut instruction = parse_trigger(&name, trigger)?;
            // Events point to the line that has added the trigger.
            instruction.span = from.span;
            instruction.source = format!("ONBUILD {}", instruction.source);
            self.instruction(lower, &instruction).await?;
        }
        Ok(())
    }

    pub(super) async fn instruction(
        &mut self,
        lower: &mut GraphLowerer<'_>,
        instruction: &Instruction,
    ) -> Result<(), BuildError> {
        let lexer = lower.global.lexer();
        let config = &mut self.stage.config.config;
        let mut said = instruction.source.clone();
        match &instruction.kind {
            InstructionKind::From(_) => return Ok(()),
            InstructionKind::Arg(args) => {
                let mut words = Vec::new();
                for arg in args {
                    self.scope.declare(arg, lower.global).map_err(|error| lower.in_file(error))?;
                    words.push(match self.scope.arg(&arg.name.text) {
                        Some(value) => format!("{}={value}", arg.name.text),
                        None => arg.name.text.clone(),
                    });
                }
                said = format!("ARG {}", words.join(" "));
            }
            InstructionKind::Env(pairs) => {
                let set = self.scope.set_env(pairs, lower.global).map_err(|error| lower.in_file(error))?;
                let words: Vec<String> = set.iter().map(|(name, value)| format!("{name}={value}")).collect();
                said = format!("ENV {}", words.join(" "));
            }
            InstructionKind::Label(pairs) => {
                let set = expand_pairs(pairs, lexer, &|name| self.scope.lookup(name));
                let set = set.map_err(|error| lower.in_file(error))?;
                let words: Vec<String> = set.iter().map(|(name, value)| format!("{name}={value}")).collect();
                config.labels.extend(set);
                said = format!("LABEL {}", words.join(" "));
            }
            InstructionKind::Run(run) => return self.run(lower, instruction, run).await,
            InstructionKind::Copy(copy) => {
                let from = match &copy.from {
                    Some(word) => self.origin(lower, instruction, word).await?,
                    None => FileOrigin::Context(None),
                };
                let mut step = self.transfer(lower, instruction, &copy.transfer, from, false)?;
                step.parents = copy.parents.on;
                step.directory |= step.parents;
                return self.copy(lower, instruction, step);
            }
            InstructionKind::Add(add) => {
                let mut step = self.transfer(lower, instruction, &add.transfer, FileOrigin::Context(None), true)?;
                step.unpack = add.unpack.is_none_or(|flag| flag.on);
                let checksum = add.checksum.as_ref().map(|word| self.expand(lower, instruction, word)).transpose()?;
                if checksum.is_some() && (step.remote.len() != 1 || !step.sources.is_empty()) {
                    return Err(lower.instruction_error(instruction, "--checksum requires exactly one remote source"));
                }
                for remote in &mut step.remote {
                    remote.checksum.clone_from(&checksum);
                    remote.keep_git_dir = add.keep_git_dir.on;
                    remote.unpack = add.unpack.is_some_and(|flag| flag.on);
                }
                return self.copy(lower, instruction, step);
            }
            InstructionKind::Cmd(command) => {
                config.cmd = Some(full(command, &config.shell)).filter(|words| !words.is_empty());
                self.command_is_own = true;
                said = format!("CMD {}", as_json(config.cmd.as_deref().unwrap_or_default()));
            }
            InstructionKind::Entrypoint(command) => {
                config.entrypoint = Some(full(command, &config.shell)).filter(|words| !words.is_empty());
                // The base's command was meant for another entrypoint.
                if !self.command_is_own {
                    config.cmd = None;
                }
                said = format!("ENTRYPOINT {}", as_json(config.entrypoint.as_deref().unwrap_or_default()));
            }
            InstructionKind::Shell(words) => config.shell = words.iter().map(|word| word.text.clone()).collect(),
            InstructionKind::Healthcheck(check) => config.healthcheck = Some(healthcheck(check)),
            InstructionKind::Expose(words) => {
                for word in words {
                    let ports = lexer
                        .expand_fields(&word.text, &|name| self.scope.lookup(name))
                        .map_err(|error| lower.instruction_error(instruction, error.to_string()))?;
                    for port in ports {
                        let ports = expose(&port).ok_or_else(|| {
                            lower.instruction_error(
                                instruction,
                                format!("{port:?} is not a port: expected 80, 80/udp or 8000-8010/tcp"),
                            )
                        })?;
                        config.exposed_ports.extend(ports);
                    }
                }
                // Docker serializes sets in this order, so that equal images have equal digests.
                config.exposed_ports.sort();
                config.exposed_ports.dedup();
            }
            InstructionKind::Volume(words) => {
                for word in words {
                    let path = self.expand(lower, instruction, word)?;
                    if path.is_empty() {
                        return Err(lower.instruction_error(instruction, "the path of a volume is empty"));
                    }
                    self.stage.config.config.volumes.push(path);
                }
                self.stage.config.config.volumes.sort();
                self.stage.config.config.volumes.dedup();
            }
            InstructionKind::User(word) => self.stage.config.config.user = self.expand(lower, instruction, word)?,
            InstructionKind::Workdir(word) => {
                let path = self.expand(lower, instruction, word)?;
                let path = join(&config_dir(&self.stage), &path);
                self.stage.config.config.working_dir.clone_from(&path);
                let node = if path == "/" {
                    None
                } else {
                    let dir = WorkdirOp { path: path.clone(), user: self.stage.config.config.user.clone() };
                    Some(self.push(lower, instruction, format!("WORKDIR {path}"), StepOp::Workdir(dir)))
                };
                self.history(format!("WORKDIR {path}"), node);
                return Ok(());
            }
            InstructionKind::Stopsignal(word) => {
                let signal = self.expand(lower, instruction, word)?;
                if signal.parse::<hoist_proto::signal::Signal>().is_err() {
                    return Err(lower.instruction_error(instruction, format!("{signal:?} is not a valid signal")));
                }
                self.stage.config.config.stop_signal = Some(signal);
            }
            InstructionKind::Maintainer(word) => self.stage.config.author = word.text.clone(),
            InstructionKind::Onbuild(trigger) => config.on_build.push(trigger.source.clone()),
        }
        lower.account_expanded_bytes(instruction, said.len())?;
        self.history(said, None);
        Ok(())
    }

    pub(super) fn history(&mut self, created_by: String, node: Option<NodeId>) {
        let line = History { created_by, comment: "hoist".into(), empty_layer: node.is_none(), ..History::default() };
        self.stage.history.push((line, node));
    }

    /// Adds a step to the stage.
    pub(super) fn push(
        &mut self,
        lower: &mut GraphLowerer<'_>,
        instruction: &Instruction,
        name: String,
        op: StepOp,
    ) -> NodeId {
        let filter = &lower.request.no_cache_filter;
        let fresh = lower.request.no_cache || filter.contains(&self.label) || filter.contains(&self.index.to_string());
        lower.nodes.push(StepNode {
            name,
            stage: self.label.clone(),
            span: instruction.span,
            instruction: instruction.source.clone(),
            parent: self.stage.tree,
            op,
            fresh,
        });
        let id = lower.nodes.len() - 1;
        self.stage.tree = Some(id);
        id
    }

    pub(super) fn expand(
        &self,
        lower: &GraphLowerer<'_>,
        instruction: &Instruction,
        word: &SpannedWord,
    ) -> Result<String, BuildError> {
        let text = word.expand(lower.global.lexer(), &|name| self.scope.lookup(name));
        let text = text.map_err(|error| lower.in_file(error))?;
        lower.account_expanded_bytes(instruction, text.len())?;
        Ok(text)
    }

    pub(super) async fn origin(
        &self,
        lower: &mut GraphLowerer<'_>,
        instruction: &Instruction,
        word: &SpannedWord,
    ) -> Result<FileOrigin, BuildError> {
        let origin = lower.plan.origin(word, self.index).map_err(|error| lower.in_file(error))?;
        match origin {
            dockerfile::StageOrigin::Stage(stage) => {
                // Only a trigger of the base image can name a stage that was not known to be needed.
                lower.stage(stage, instruction).await?;
                Ok(FileOrigin::Tree(lower.done.get(&stage).and_then(|done| done.tree)))
            }
            other => lower.origin(&other, None, &self.label, instruction).await,
        }
    }

    /// Copies all files of the context that a stage is based on.
    pub(super) fn copy_all(&mut self, lower: &mut GraphLowerer<'_>, from: &Instruction, origin: FileOrigin) {
        let copy = CopyOp {
            from: origin,
            sources: vec![".".into()],
            inline: Vec::new(),
            remote: Vec::new(),
            destination: "/".into(),
            directory: true,
            chown: None,
            chmod: None,
            exclude: Vec::new(),
            parents: false,
            link: false,
            unpack: false,
        };
        let node = self.push(lower, from, from.source.clone(), StepOp::Copy(Box::new(copy)));
        self.history(from.source.clone(), Some(node));
    }

    fn transfer(
        &self,
        lower: &GraphLowerer<'_>,
        instruction: &Instruction,
        transfer: &CopyArguments,
        from: FileOrigin,
        add: bool,
    ) -> Result<CopyOp, BuildError> {
        let (mut sources, mut inline, mut remote) = (Vec::new(), Vec::new(), Vec::new());
        for source in &transfer.sources {
            match source {
                dockerfile::CopySource::Heredoc(heredoc) => {
                    let content = if heredoc.expand {
                        Lexer::heredoc()
                            .expand(&heredoc.content, &|name| self.scope.lookup(name))
                            .map_err(|error| lower.instruction_error(instruction, error.to_string()))?
                    } else {
                        heredoc.content.clone()
                    };
                    lower.account_expanded_bytes(instruction, content.len())?;
                    inline.push(InlineFile { name: heredoc.name.clone(), content });
                }
                dockerfile::CopySource::Path(word) => {
                    let path = self.expand(lower, instruction, word)?;
                    let wrong = |error: BuildError| lower.instruction_error(instruction, error.message());
                    let git = add && GitSource::parse(&path).map_err(wrong)?.is_some();
                    if git || (add && (path.starts_with("http://") || path.starts_with("https://"))) {
                        // The daemon would fetch it, on the node's network and with root's keys.
                        if let Some(confinement) = &lower.request.confinement {
                            let refusal = confinement.needs_trust("ADD from an address (download it in a RUN step)");
                            return Err(lower.instruction_error(instruction, refusal.0));
                        }
                        remote.push(RemoteSource {
                            url: path,
                            git,
                            checksum: None,
                            keep_git_dir: false,
                            unpack: false,
                        });
                    } else {
                        sources.push(path);
                    }
                }
            }
        }
        let written = self.expand(lower, instruction, &transfer.destination)?;
        let directory = written.ends_with('/') || written == "." || written.ends_with("/.") || written.is_empty();
        let expand =
            |word: &Option<SpannedWord>| word.as_ref().map(|word| self.expand(lower, instruction, word)).transpose();
        let exclude =
            transfer.exclude.iter().map(|word| self.expand(lower, instruction, word)).collect::<Result<_, _>>()?;
        let chmod = expand(&transfer.chmod)?;
        if let Some(text) = &chmod
            && crate::tree::ModeChange::parse(text).is_none()
        {
            return Err(lower.instruction_error(
                instruction,
                format!("--chmod={text}: expected octal digits or a symbolic mode such as u=rwX,go=rX"),
            ));
        }
        Ok(CopyOp {
            from,
            sources,
            inline,
            remote,
            destination: join(&config_dir(&self.stage), &written),
            directory,
            chown: expand(&transfer.chown)?,
            chmod,
            exclude,
            parents: false,
            link: transfer.link.on,
            unpack: false,
        })
    }

    fn copy(
        &mut self,
        lower: &mut GraphLowerer<'_>,
        instruction: &Instruction,
        copy: CopyOp,
    ) -> Result<(), BuildError> {
        if lower.request.context.is_none() && copy.from == FileOrigin::Context(None) && !copy.sources.is_empty() {
            return Err(lower.instruction_error(instruction, "this build has no context to copy from"));
        }
        let node = self.push(lower, instruction, instruction.source.clone(), StepOp::Copy(Box::new(copy)));
        self.history(instruction.source.clone(), Some(node));
        Ok(())
    }
}

pub(super) fn config_dir(stage: &FinishedStage) -> String {
    let dir = &stage.config.config.working_dir;
    if dir.is_empty() { "/".into() } else { dir.clone() }
}

/// Returns an absolute path without `.`, `..` and double slashes.
pub(super) fn join(base: &str, path: &str) -> String {
    let whole = if path.starts_with('/') { path.to_owned() } else { format!("{base}/{path}") };
    let mut parts: Vec<&str> = Vec::new();
    for part in whole.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    format!("/{}", parts.join("/"))
}

/// Returns the exec form unchanged, and the shell form preceded by the shell.
fn full(command: &CommandForm, shell: &[String]) -> Vec<String> {
    match command {
        CommandForm::Exec(words) => words.iter().map(|word| word.text.clone()).collect(),
        CommandForm::Shell(text) if shell.is_empty() => {
            DEFAULT_SHELL.iter().map(|w| (*w).to_owned()).chain([text.text.clone()]).collect()
        }
        CommandForm::Shell(text) => shell.iter().cloned().chain([text.text.clone()]).collect(),
    }
}

fn as_json(words: &[String]) -> String {
    serde_json::to_string(words).unwrap_or_default()
}

fn healthcheck(check: &dockerfile::Healthcheck) -> Healthcheck {
    match check {
        dockerfile::Healthcheck::None => Healthcheck { test: vec!["NONE".into()], ..Healthcheck::default() },
        dockerfile::Healthcheck::Cmd {
            command,
            interval_ns,
            timeout_ns,
            start_period_ns,
            start_interval_ns,
            retries,
        } => {
            let test = match command {
                CommandForm::Exec(words) => {
                    std::iter::once("CMD".to_owned()).chain(words.iter().map(|word| word.text.clone())).collect()
                }
                CommandForm::Shell(text) => vec!["CMD-SHELL".into(), text.text.clone()],
            };
            let time = |nanos: u64| (nanos > 0).then(|| Duration::from_nanos(nanos));
            Healthcheck {
                test,
                interval: time(*interval_ns),
                timeout: time(*timeout_ns),
                start_period: time(*start_period_ns),
                start_interval: time(*start_interval_ns),
                retries: Some(*retries).filter(|retries| *retries > 0),
            }
        }
    }
}

/// Expands `80`, `80/udp` or `8000-8010/tcp` to one entry per port. An address and host port before it, as in `-p`, are
/// ignored; the build checks warn about them.
fn expose(text: &str) -> Option<Vec<String>> {
    let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let (before, ports) = ports.rsplit_once(':').unwrap_or(("", ports));
    let (address, outside) = before.rsplit_once(':').unwrap_or(("", before));
    let address = address.trim_start_matches('[').trim_end_matches(']');
    let is_port = |text: &str| text.parse::<u16>().is_ok();
    let meant = outside.split('-').all(|port| port.is_empty() || is_port(port))
        && (address.is_empty() || address.parse::<std::net::IpAddr>().is_ok());
    if !meant {
        return None;
    }
    let protocol = protocol.to_ascii_lowercase();
    let number = |text: &str| text.parse::<u16>().ok().filter(|port| *port > 0);
    let (first, last) = match ports.split_once('-') {
        Some((first, last)) => (number(first)?, number(last)?),
        None => (number(ports)?, number(ports)?),
    };
    let good = first <= last && matches!(protocol.as_str(), "tcp" | "udp" | "sctp");
    good.then(|| (first..=last).map(|port| format!("{port}/{protocol}")).collect())
}
