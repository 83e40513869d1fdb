//! Plans the stages of a Dockerfile: what each `FROM`, `--from` and `from=` refers to, and which stages a target needs.

use std::{collections::BTreeSet, ops::Range};

use super::{
    Dockerfile, Error, FromInstruction, GlobalScope, Instruction, InstructionKind, MountKind, Span, SpannedWord,
    words::closest_match,
};

/// The source of files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StageOrigin {
    /// `FROM scratch`: no files.
    Scratch,
    /// A stage of the same file, by its index.
    Stage(usize),
    /// An image.
    Image { reference: String },
    /// A named context (`--build-context`), by its name.
    Context(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedStage {
    /// The stage's name in lower case.
    pub name: Option<String>,
    /// The index of the stage's `FROM` in the file's instructions.
    pub from: usize,
    /// The instructions that follow the `FROM`.
    pub body: Range<usize>,
    pub base: StageOrigin,
    /// The platform that `FROM` requests, expanded; without one, the target's platform is used.
    pub platform: Option<String>,
    /// The stages that this stage depends on, and where the file refers to them; the base stage comes first.
    pub needs: Vec<(usize, Span)>,
}

/// The state of a stage during the search.
#[derive(Clone, Copy, PartialEq, Eq)]
enum VisitState {
    New,
    /// The search has reached the stage and is following its dependencies.
    Open,
    Done,
}

/// All stages, and those that the target needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StagePlan {
    pub stages: Vec<PlannedStage>,
    pub target: usize,
    /// The target and all stages that it depends on, in dependency order.
    pub order: Vec<usize>,
    /// All stages, in dependency order.
    sorted: Vec<usize>,
    contexts: BTreeSet<String>,
}

impl StagePlan {
    /// Plans a file. `contexts` are the names of `--build-context`; `target` is a stage's name or index, by default the
    /// last stage.
    ///
    /// # Errors
    /// If the target is unknown (suggests the nearest name), an image name is empty, a stage index does not exist, or
    /// stages depend on each other.
    pub fn new(
        file: &Dockerfile,
        global: &GlobalScope,
        contexts: impl IntoIterator<Item = String>,
        target: Option<&str>,
    ) -> Result<Self, Error> {
        let contexts = contexts.into_iter().map(|name| familiar(&name)).collect::<BTreeSet<_>>();
        let mut plan = Self { stages: Vec::new(), target: 0, order: Vec::new(), sorted: Vec::new(), contexts };
        plan.read(file, global).map_err(|error| error.in_file(&file.name))?;
        plan.target = plan.find_target(file, target)?;
        plan.connect(file).map_err(|error| error.in_file(&file.name))?;
        plan.sort().map_err(|error| error.in_file(&file.name))?;
        Ok(plan)
    }

    fn read(&mut self, file: &Dockerfile, global: &GlobalScope) -> Result<(), Error> {
        let starts: Vec<(usize, &FromInstruction)> = file
            .instructions
            .iter()
            .enumerate()
            .filter_map(|(index, instruction)| match &instruction.kind {
                InstructionKind::From(from) => Some((index, from)),
                _ => None,
            })
            .collect();
        for (number, (index, from)) in starts.iter().enumerate() {
            let lookup = |name: &str| global.lookup(name);
            let image = from.image.expand(global.lexer(), &lookup)?;
            if image.is_empty() {
                return Err(Error::at(
                    from.image.span,
                    format!("found {:?}, which expands to nothing, expected an image or a stage", from.image.text),
                ));
            }
            let platform = match &from.platform {
                Some(word) => Some(word.expand(global.lexer(), &lookup)?).filter(|platform| !platform.is_empty()),
                None => None,
            };
            let end = starts.get(number + 1).map_or(file.instructions.len(), |(next, _)| *next);
            let base = self.resolve(&image, number, false);
            self.stages.push(PlannedStage {
                name: from.alias.as_ref().map(|(_, name)| name.text.to_lowercase()),
                from: *index,
                body: index + 1..end,
                base,
                platform,
                needs: Vec::new(),
            });
        }
        Ok(())
    }

    /// Returns what a name refers to when `stage` uses it. Indices and later stages are only considered outside `FROM`.
    fn resolve(&self, name: &str, stage: usize, outside_from: bool) -> StageOrigin {
        if self.contexts.contains(&familiar(name)) {
            return StageOrigin::Context(familiar(name));
        }
        if name == "scratch" {
            return StageOrigin::Scratch;
        }
        let lower = name.to_lowercase();
        let named = |candidate: &PlannedStage| candidate.name.as_deref() == Some(lower.as_str());
        let earlier = self.stages.iter().take(stage).rposition(named);
        let later = || self.stages.iter().position(named).filter(|_| outside_from);
        if let Some(found) = earlier.or_else(later) {
            return StageOrigin::Stage(found);
        }
        let index = name.parse().ok().filter(|index| outside_from && *index < self.stages.len());
        match index {
            Some(index) => StageOrigin::Stage(index),
            None => StageOrigin::Image { reference: name.to_owned() },
        }
    }

    /// Suggests a stage for the name of an image that does not exist.
    pub fn suggest_stage(&self, image: &str) -> Option<String> {
        closest_match(&image.to_lowercase(), self.names())
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        self.stages.iter().filter_map(|stage| stage.name.as_deref())
    }

    /// Returns what the `from` of a `COPY` or of a mount refers to. Also used for triggers of a base image, which
    /// become known late.
    ///
    /// # Errors
    /// If a number is not the index of a stage.
    pub fn origin(&self, from: &SpannedWord, stage: usize) -> Result<StageOrigin, Error> {
        let origin = self.resolve(&from.text, stage, true);
        let number = !from.text.is_empty() && from.text.bytes().all(|byte| byte.is_ascii_digit());
        match origin {
            StageOrigin::Image { .. } if number => Err(Error::at(
                from.span,
                format!("found stage {}, expected 0 to {} or a name", from.text, self.stages.len().saturating_sub(1)),
            )),
            origin => Ok(origin),
        }
    }

    /// Returns each origin that an instruction names, with its position.
    ///
    /// # Errors
    /// See [`StagePlan::origin`].
    pub fn origins(&self, instruction: &Instruction, stage: usize) -> Result<Vec<(StageOrigin, Span)>, Error> {
        let mut words: Vec<&SpannedWord> = Vec::new();
        match &instruction.kind {
            InstructionKind::Copy(copy) => words.extend(&copy.from),
            InstructionKind::Run(run) => words.extend(run.mounts.iter().filter_map(|mount| match &mount.kind {
                MountKind::Bind { from, .. } | MountKind::Cache { from, .. } => from.as_ref(),
                _ => None,
            })),
            _ => {}
        }
        words.into_iter().map(|word| Ok((self.origin(word, stage)?, word.span))).collect()
    }

    fn find_target(&self, file: &Dockerfile, target: Option<&str>) -> Result<usize, Error> {
        let last = self.stages.len().saturating_sub(1);
        let Some(target) = target.filter(|target| !target.is_empty()) else { return Ok(last) };
        let lower = target.to_lowercase();
        let named = self.stages.iter().rposition(|stage| stage.name.as_deref() == Some(lower.as_str()));
        let index = target.parse().ok().filter(|index| *index <= last);
        named.or(index).ok_or_else(|| {
            let names: Vec<&str> = self.names().collect();
            let expected = match names.as_slice() {
                [] => format!("expected 0 to {last}, as no stage has a name"),
                names => format!("expected one of {}", names.join(", ")),
            };
            Error::at(Span::default(), format!("{} has no such stage, {expected}", file.name))
                .suggest(closest_match(&lower, names))
                .in_file(&format!("--target {target}"))
        })
    }

    fn connect(&mut self, file: &Dockerfile) -> Result<(), Error> {
        for index in 0..self.stages.len() {
            let stage = &self.stages[index];
            let mut needs = Vec::new();
            if let (StageOrigin::Stage(base), Some(InstructionKind::From(from))) =
                (&stage.base, file.instructions.get(stage.from).map(|instruction| &instruction.kind))
            {
                needs.push((*base, from.image.span));
            }
            for instruction in file.instructions.get(stage.body.clone()).unwrap_or_default() {
                for (origin, span) in self.origins(instruction, index)? {
                    match origin {
                        StageOrigin::Stage(need) if !needs.iter().any(|(known, _)| *known == need) => {
                            needs.push((need, span));
                        }
                        _ => {}
                    }
                }
            }
            self.stages[index].needs = needs;
        }
        Ok(())
    }

    /// Sorts the stages and detects cycles.
    fn sort(&mut self) -> Result<(), Error> {
        let mut marks = vec![VisitState::New; self.stages.len()];
        for start in 0..self.stages.len() {
            if marks[start] != VisitState::New {
                continue;
            }
            marks[start] = VisitState::Open;
            // The stages from the start to the current one, each with the number of its dependencies that were already
            // visited.
            let mut path = vec![(start, 0)];
            while let Some((stage, followed)) = path.last_mut() {
                let Some((need, span)) = self.stages[*stage].needs.get(*followed) else {
                    marks[*stage] = VisitState::Done;
                    self.sorted.push(*stage);
                    path.pop();
                    continue;
                };
                *followed += 1;
                match marks[*need] {
                    VisitState::Done => {}
                    VisitState::New => {
                        marks[*need] = VisitState::Open;
                        path.push((*need, 0));
                    }
                    VisitState::Open => return Err(self.cycle(&path, *need, *span)),
                }
            }
        }
        self.order = self.needed(self.target);
        Ok(())
    }

    fn cycle(&self, path: &[(usize, usize)], need: usize, span: Span) -> Error {
        let steps = path.iter().skip_while(|(stage, _)| *stage != need).map(|(stage, followed)| {
            let from = self.stages[*stage].needs[followed - 1].1.start;
            format!("{} ({from})", self.label(*stage))
        });
        let cycle = format!("{} → {}", steps.collect::<Vec<_>>().join(" → "), self.label(need));
        Error::at(span, format!("found a cycle of stages: {cycle}"))
    }

    /// Returns a stage and all stages that it depends on, in dependency order.
    pub fn needed(&self, stage: usize) -> Vec<usize> {
        let mut needed = vec![false; self.stages.len()];
        needed[stage] = true;
        for stage in self.sorted.iter().rev() {
            if needed[*stage] {
                self.stages[*stage].needs.iter().for_each(|(need, _)| needed[*need] = true);
            }
        }
        self.sorted.iter().copied().filter(|stage| needed[*stage]).collect()
    }

    /// Returns a stage's name for users: its name, or `stage-` and its index.
    pub fn label(&self, stage: usize) -> String {
        let name = self.stages.get(stage).and_then(|stage| stage.name.clone());
        name.unwrap_or_else(|| format!("stage-{stage}"))
    }
}

/// Removes `docker.io` and `latest` from an image name, so that all spellings of an image are equal.
fn familiar(name: &str) -> String {
    let name = name.strip_prefix("docker.io/library/").or_else(|| name.strip_prefix("docker.io/")).unwrap_or(name);
    name.strip_suffix(":latest").unwrap_or(name).to_owned()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::dockerfile::{Platform, parse};

    fn plan_with(source: &str, contexts: &[&str], target: Option<&str>) -> Result<StagePlan, String> {
        let file = parse("Dockerfile", source.as_bytes()).unwrap();
        let local = Platform::host();
        let global = GlobalScope::new(&file, &BTreeMap::new(), &local, &local).unwrap();
        StagePlan::new(&file, &global, contexts.iter().map(|name| (*name).to_owned()), target)
            .map_err(|error| error.to_string())
    }

    fn plan(source: &str) -> StagePlan {
        plan_with(source, &[], None).unwrap()
    }

    const MULTI_STAGE_DOCKERFILE: &str = "ARG base=a\nFROM img:1 AS Base\nFROM ${base:+base} AS left\nRUN x\nFROM --platform=$NONE base AS \
        right\nRUN --mount=from=extra,target=/x y\nFROM other AS unused\nFROM scratch AS extra\nFROM scratch\nCOPY \
        --from=left / /l\nCOPY --from=2 / /r\nCOPY --from=busybox:1 /bin /bin";

    #[test]
    fn plan_has_only_needed_stages_in_dependency_order() {
        let plan = plan(MULTI_STAGE_DOCKERFILE);
        assert_eq!(plan.stages.len(), 6);
        assert_eq!(plan.target, 5);
        assert_eq!(plan.order, [0, 1, 4, 2, 5]);
        assert_eq!(plan.stages[1].base, StageOrigin::Stage(0));
        assert_eq!(plan.stages[2].platform, None);
        assert_eq!(plan.stages[5].needs.iter().map(|(need, _)| *need).collect::<Vec<_>>(), [1, 2]);
        assert_eq!((plan.label(0), plan.label(5)), ("base".into(), "stage-5".into()));
    }

    #[test]
    fn target_is_selected_by_name_or_index() {
        assert_eq!(plan_with(MULTI_STAGE_DOCKERFILE, &[], Some("LEFT")).unwrap().order, [0, 1]);
        assert_eq!(plan_with(MULTI_STAGE_DOCKERFILE, &[], Some("3")).unwrap().order, [3]);
        assert_eq!(
            plan_with(MULTI_STAGE_DOCKERFILE, &[], Some("rigth")).unwrap_err(),
            "--target rigth: Dockerfile has no such stage, expected one of base, left, right, unused, extra; did you \
             mean right?"
        );
    }

    #[test]
    fn named_contexts_override_stages_and_images() {
        let plan = plan_with(MULTI_STAGE_DOCKERFILE, &["docker.io/library/img:1", "extra", "busybox:1"], None).unwrap();
        assert_eq!(plan.stages[0].base, StageOrigin::Context("img:1".into()));
        assert_eq!(plan.order, [0, 1, 2, 5]);
    }

    #[test]
    fn names_resolve_to_stages_before_images() {
        let plan =
            plan("FROM a AS a\nFROM a AS a\nFROM bild\nCOPY --from=a x y\nFROM b AS build\nCOPY --from=biuld / /");
        assert_eq!(plan.stages[0].base, StageOrigin::Image { reference: "a".into() });
        assert_eq!(plan.stages[1].base, StageOrigin::Stage(0));
        assert_eq!(plan.stages[2].needs[0].0, 1);
        let word = SpannedWord::from("biuld");
        assert_eq!(plan.origin(&word, 3), Ok(StageOrigin::Image { reference: "biuld".into() }));
        assert_eq!(plan.suggest_stage("Biuld"), Some("build".into()));
    }

    #[test]
    fn long_stage_chains_are_planned() {
        let mut down = "FROM a AS s0\n".to_owned();
        let mut up = String::new();
        for stage in 1..2000 {
            down.push_str(&format!("FROM s{} AS s{stage}\n", stage - 1));
            up.push_str(&format!("FROM a AS s{}\nCOPY --from=s{stage} / /\n", stage - 1));
        }
        assert_eq!(plan(&down).order, (0..2000).collect::<Vec<_>>());
        let first = plan_with(&format!("{up}FROM a AS s1999"), &[], Some("s0")).unwrap();
        assert_eq!(first.order, (0..2000).rev().collect::<Vec<_>>());
        let circle = plan_with(&format!("{up}FROM a AS s1999\nCOPY --from=s0 / /"), &[], None).unwrap_err();
        assert!(circle.contains("found a cycle of stages: s0 (2:13) → s1 (4:13)"), "{}", &circle[..100]);
    }

    #[test]
    fn cycles_and_invalid_stage_references_are_rejected() {
        assert_eq!(
            plan_with("FROM x AS a\nCOPY --from=b / /\nFROM x AS b\nRUN --mount=from=a,target=/t y", &[], None)
                .unwrap_err(),
            "Dockerfile:4:18: found a cycle of stages: a (2:13) → b (4:18) → a"
        );
        assert!(plan_with("FROM x AS a\nCOPY --from=a / /\nFROM y", &[], None).unwrap_err().contains("a (2:13) → a"));
        assert!(plan_with("FROM $none", &[], None).unwrap_err().starts_with("Dockerfile:1:6: found \"$none\", which"));
        assert!(
            plan_with("FROM a\nCOPY --from=7 / /", &[], None).unwrap_err().contains("found stage 7, expected 0 to 0")
        );
    }
}
