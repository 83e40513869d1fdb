//! Checks that examine individual instructions.

use super::{super::*, CheckContext, CheckFindings};

pub(super) fn check(file: &Dockerfile, context: &CheckContext<'_>, plan: &StagePlan, findings: &mut CheckFindings) {
    casing(file, findings);
    for (index, span) in &file.empty_continuations {
        if let Some(instruction) = file.instructions.get(*index) {
            let message = format!("Empty continuation line found in: {}", instruction.source);
            findings.add("NoEmptyContinuation", *span, message);
        }
    }
    for instruction in &file.instructions {
        one(instruction, context, findings);
        if let InstructionKind::Onbuild(trigger) = &instruction.kind {
            one(trigger, context, findings);
        }
    }
    for stage in &plan.stages {
        let body = file.instructions.get(stage.body.clone()).unwrap_or_default();
        for name in ["CMD", "HEALTHCHECK", "ENTRYPOINT"] {
            let same: Vec<&Instruction> = body.iter().filter(|instruction| instruction.name() == name).collect();
            for early in same.iter().rev().skip(1) {
                findings.add(
                    "MultipleInstructionsDisallowed",
                    early.span,
                    format!(
                        "Multiple {name} instructions should not be used in the same stage because only the last one \
                         will be used"
                    ),
                );
            }
        }
    }
}

fn casing(file: &Dockerfile, findings: &mut CheckFindings) {
    let is_upper = |word: &SpannedWord| !word.text.contains(|c: char| c.is_ascii_lowercase());
    let is_lower = |word: &SpannedWord| !word.text.contains(|c: char| c.is_ascii_uppercase());
    let keywords: Vec<&SpannedWord> = file.instructions.iter().map(|instruction| &instruction.keyword).collect();
    let upper = keywords.iter().filter(|word| is_upper(word)).count();
    let lower = keywords.iter().filter(|word| is_lower(word)).count();
    for word in keywords {
        let fits = if upper >= lower { is_upper(word) } else { is_lower(word) };
        if !fits {
            let message = format!("Command '{}' should be consistently cased", word.text);
            findings.add("ConsistentInstructionCasing", word.span, message);
        }
    }
}

fn one(instruction: &Instruction, context: &CheckContext<'_>, findings: &mut CheckFindings) {
    let span = instruction.span;
    match &instruction.kind {
        InstructionKind::Maintainer(_) => {
            let message = "MAINTAINER instruction is deprecated in favor of using label";
            findings.add("MaintainerDeprecated", span, message);
        }
        InstructionKind::Env(pairs) | InstructionKind::Label(pairs) => {
            if pairs.iter().any(|pair| pair.legacy) {
                let name = instruction.name();
                let message =
                    format!("\"{name} key=value\" should be used instead of legacy \"{name} key value\" format");
                findings.add("LegacyKeyValueFormat", span, message);
            }
            if matches!(instruction.kind, InstructionKind::Env(_)) {
                pairs.iter().for_each(|pair| secret("ENV", &pair.name, findings));
            }
        }
        InstructionKind::Arg(args) => args.iter().for_each(|arg| secret("ARG", &arg.name, findings)),
        InstructionKind::Expose(ports) => ports.iter().for_each(|port| expose(port, findings)),
        InstructionKind::Copy(copy) if copy.from.is_none() => ignored(&copy.transfer, context, findings),
        InstructionKind::Add(add) => ignored(&add.transfer, context, findings),
        InstructionKind::From(from) => {
            if let Some((keyword, _)) = &from.alias {
                let upper = |word: &SpannedWord| word.text.starts_with(|c: char| c.is_ascii_uppercase());
                let same = upper(keyword) == upper(&instruction.keyword);
                let mixed = keyword.text != keyword.text.to_uppercase() && keyword.text != keyword.text.to_lowercase();
                if !same || mixed {
                    let message =
                        format!("'{}' and '{}' keywords' casing do not match", keyword.text, instruction.keyword.text);
                    findings.add("FromAsCasing", keyword.span, message);
                }
            }
        }
        _ => {}
    }
}

fn secret(of: &str, name: &SpannedWord, findings: &mut CheckFindings) {
    const SENSITIVE_NAME_PARTS: [&str; 9] =
        ["apikey", "auth", "credential", "credentials", "key", "password", "pword", "passwd", "token"];
    let lower = name.text.to_lowercase();
    let mut parts = lower.split('_');
    let tells = parts.clone().any(|part| SENSITIVE_NAME_PARTS.contains(&part) || part == "secret");
    if tells && !parts.any(|part| part == "public") {
        findings.add(
            "SecretsUsedInArgOrEnv",
            name.span,
            format!(
                "Potentially sensitive data should not be used in the ARG or ENV commands ({of} \"{}\")",
                name.text
            ),
        );
    }
}

fn expose(port: &SpannedWord, findings: &mut CheckFindings) {
    if port.text.contains('$') {
        return;
    }
    let (number, protocol) = port.text.split_once('/').unwrap_or((&port.text, ""));
    if protocol.contains(|c: char| c.is_ascii_uppercase()) {
        let message = format!("Defined protocol '{}' in EXPOSE instruction should be lowercase", port.text);
        findings.add("ExposeProtoCasing", port.span, message);
    }
    if number.contains(':') {
        let message =
            format!("EXPOSE instruction should not define an IP address or host-port mapping, found '{}'", port.text);
        findings.add("ExposeInvalidFormat", port.span, message);
    }
}

fn ignored(transfer: &CopyArguments, context: &CheckContext<'_>, findings: &mut CheckFindings) {
    let Some(ignore) = context.ignore else { return };
    for source in &transfer.sources {
        let CopySource::Path(word) = source else { continue };
        let remote = word.text.contains("://") || word.text.starts_with("git@");
        if remote || word.text.contains(['$', '*', '?', '[']) {
            continue;
        }
        let parts: Vec<&str> = word.text.split('/').filter(|part| !part.is_empty() && *part != ".").collect();
        if !parts.is_empty() && ignore.is_ignored(&parts.join("/")) {
            let message = format!("Attempting to Copy file \"{}\" that is excluded by .dockerignore", word.text);
            findings.add("CopyIgnoredFile", word.span, message);
        }
    }
}
