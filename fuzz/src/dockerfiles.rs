//! Dockerfiles and the files beside them.

use std::collections::BTreeMap;

use hoist_build::dockerfile::check::{CheckContext, check};
use hoist_build::dockerfile::describe::{DescribeRequest, describe};
use hoist_build::dockerfile::{
    Dockerfile, GlobalScope, IgnoreFile, Instruction, InstructionKind, Platform, SourcePos, StagePlan, StageScope,
    parse, parse_trigger,
};

/// Fuzzes a Dockerfile, and the same bytes as a `.dockerignore`. Every reported location must be within the file. A
/// parsed file is planned, checked and described, and each trigger must parse identically from its stored form.
pub fn dockerfile(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let ignore = IgnoreFile::parse(".dockerignore", &text).unwrap_or_default();
    for path in ["a", "a/b/c.txt", "Dockerfile", ".git/x"] {
        let _ = (ignore.is_ignored(path), ignore.may_keep_below(path));
    }
    let lines = u32::try_from(text.split('\n').count()).unwrap_or(u32::MAX);
    let inside = |at: SourcePos| at.line == 0 || at.line <= lines;
    let file = match parse("Dockerfile", data) {
        Ok(file) => file,
        Err(error) => return assert!(inside(error.at), "{error} is beyond {lines} lines"),
    };
    for instruction in &file.instructions {
        assert!(inside(instruction.span.start) && inside(instruction.span.end), "{instruction:?}");
        if let InstructionKind::Onbuild(trigger) = &instruction.kind
            && file.directives.escape == '\\'
        {
            same_again(trigger);
        }
    }
    let args = BTreeMap::from([("A".to_owned(), "given".to_owned())]);
    let platform = Platform::host();
    let Ok(global) = GlobalScope::new(&file, &args, &platform, &platform) else { return };
    let _ = global.unused(&file);
    let Ok(plan) = StagePlan::new(&file, &global, ["named".to_owned()], None) else { return };
    let context = CheckContext { ignore: Some(&ignore), image_env: None };
    let warnings = check(&file, &global, &plan, &context);
    for warning in &warnings {
        assert!(inside(warning.span.start), "{warning:?}");
    }
    for question in [DescribeRequest::Outline, DescribeRequest::Targets, DescribeRequest::Lint] {
        let _ = describe(question, (&file, &text), &global, &plan, &warnings);
    }
    stages(&file, &global, &plan);
}

fn same_again(trigger: &Instruction) {
    let again = parse_trigger("trigger", &trigger.source);
    let again = again.unwrap_or_else(|error| panic!("{:?} does not read as a trigger: {error}", trigger.source));
    assert_eq!(again.name(), trigger.name(), "{:?}", trigger.source);
    assert_eq!(again.source, trigger.source.split('\n').next().unwrap_or_default());
}

/// Each stage's variables and words.
fn stages(file: &Dockerfile, global: &GlobalScope, plan: &StagePlan) {
    for (index, stage) in plan.stages.iter().enumerate() {
        let mut scope = StageScope::on_image(&["PATH=/bin".to_owned()]);
        for instruction in &file.instructions[stage.body.clone()] {
            match &instruction.kind {
                InstructionKind::Arg(args) => args.iter().for_each(|arg| drop(scope.declare(arg, global))),
                InstructionKind::Env(pairs) => drop(scope.set_env(pairs, global)),
                InstructionKind::Run(run) => drop(run.script()),
                InstructionKind::Workdir(word) | InstructionKind::User(word) => {
                    drop(word.expand(global.lexer(), &|name| scope.lookup(name)));
                }
                InstructionKind::Expose(words) => {
                    for word in words {
                        drop(global.lexer().expand_fields(&word.text, &|name| scope.lookup(name)));
                    }
                }
                _ => {}
            }
            let _ = plan.origins(instruction, index);
        }
    }
}
