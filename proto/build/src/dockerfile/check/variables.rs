//! Checks for variables that are used but not declared.

use super::{super::words::closest_match, super::*, CheckContext, CheckFindings};

pub(super) fn check(
    file: &Dockerfile,
    global: &GlobalScope,
    plan: &StagePlan,
    context: &CheckContext<'_>,
    findings: &mut CheckFindings,
) {
    from(file, global, findings);
    // For each stage, the scope with which stages based on it start; `None` if the base image is not known.
    let mut scopes: Vec<Option<StageScope>> = Vec::new();
    for stage in &plan.stages {
        let base = match &stage.base {
            StageOrigin::Scratch => Some(StageScope::on_image(&[default_path()])),
            StageOrigin::Stage(base) => scopes.get(*base).cloned().flatten(),
            StageOrigin::Image { reference, .. } => context
                .image_env
                .and_then(|image_env| image_env(reference))
                .map(|env| StageScope::on_image(&[env, vec![default_path()]].concat())),
            StageOrigin::Context(_) => None,
        };
        let known = base.is_some();
        let mut scope = base.unwrap_or_else(|| StageScope::on_image(&[default_path()]));
        for instruction in file.instructions.get(stage.body.clone()).unwrap_or_default() {
            for word in words(&instruction.kind) {
                undefined(word, global, &scope, known, findings);
            }
            match &instruction.kind {
                InstructionKind::Arg(args) => {
                    for arg in args {
                        if let Some(default) = &arg.default {
                            undefined(default, global, &scope, known, findings);
                        }
                        let _ = scope.declare(arg, global);
                    }
                }
                InstructionKind::Env(pairs) => drop(scope.set_env(pairs, global)),
                _ => {}
            }
        }
        scopes.push(known.then_some(scope));
    }
}

fn default_path() -> String {
    "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin".to_owned()
}

/// Checks that `FROM` and its platform use only variables that are declared before the first `FROM`.
fn from(file: &Dockerfile, global: &GlobalScope, findings: &mut CheckFindings) {
    for instruction in &file.instructions {
        let InstructionKind::From(from) = &instruction.kind else { continue };
        for word in from.platform.iter().chain([&from.image]) {
            let lookup = |name: &str| global.lookup(name).or_else(|| global.is_declared(name).then(String::new));
            let Ok(expanded) = global.lexer().expand_tracking_unset(&word.text, &lookup) else { continue };
            for name in expanded.unset {
                let hint = hint(closest_match(&name, global.names()), "");
                findings.add("UndefinedArgInFrom", word.span, format!("FROM argument '{name}' is not declared{hint}"));
            }
        }
    }
}

fn hint(near: Option<String>, sign: &str) -> String {
    near.map(|near| format!(" (did you mean {sign}{near}?)")).unwrap_or_default()
}

fn undefined(word: &SpannedWord, global: &GlobalScope, scope: &StageScope, known: bool, findings: &mut CheckFindings) {
    let lookup = |name: &str| scope.lookup(name).or_else(|| scope.is_declared(name).then(String::new));
    let Ok(expanded) = global.lexer().expand_tracking_unset(&word.text, &lookup) else { return };
    for name in expanded.unset {
        let near = closest_match(&name, scope.names());
        // An unknown base image may define any variable, but probably not one that looks like a typing error.
        if known || near.is_some() {
            let message = format!("Usage of undefined variable '${name}'{}", hint(near, "$"));
            findings.add("UndefinedVar", word.span, message);
        }
    }
}

/// Returns the words of an instruction that the builder itself expands.
fn words(kind: &InstructionKind) -> Vec<&SpannedWord> {
    fn transfer(transfer: &CopyArguments) -> Vec<&SpannedWord> {
        let sources = transfer.sources.iter().filter_map(|source| match source {
            CopySource::Path(word) => Some(word),
            CopySource::Heredoc(_) => None,
        });
        sources.chain([&transfer.destination]).chain(&transfer.chown).chain(&transfer.chmod).collect()
    }
    match kind {
        InstructionKind::Env(pairs) | InstructionKind::Label(pairs) => {
            pairs.iter().flat_map(|pair| [&pair.name, &pair.value]).collect()
        }
        InstructionKind::Copy(copy) => transfer(&copy.transfer),
        InstructionKind::Add(add) => transfer(&add.transfer),
        InstructionKind::Expose(words) | InstructionKind::Volume(words) => words.iter().collect(),
        InstructionKind::User(word) | InstructionKind::Workdir(word) | InstructionKind::Stopsignal(word) => vec![word],
        _ => Vec::new(),
    }
}
