//! The build checks of Docker's reference; each finding has its position.

mod instructions;
mod stages;
#[cfg(test)]
mod tests;
mod variables;

use serde::{Deserialize, Serialize};

use super::{Dockerfile, GlobalScope, IgnoreFile, Span, StagePlan};

/// Checks that run only if `# check=experimental=…` names them.
const EXPERIMENTAL_CHECKS: [&str; 1] = ["InvalidDefinitionDescription"];

/// A warning reported by a build check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckWarning {
    /// The check's name.
    pub rule: String,
    pub message: String,
    pub span: Span,
}

impl CheckWarning {
    /// Returns the page of Docker's reference that explains the check.
    pub fn url(&self) -> String {
        let mut name = String::new();
        let mut before = '-';
        for c in self.rule.chars() {
            if c.is_ascii_uppercase() && before.is_ascii_lowercase() {
                name.push('-');
            }
            // `JSONArgs` becomes `json-args`.
            if c.is_ascii_lowercase() && before.is_ascii_uppercase() && name.len() > 1 {
                let at = name.len() - 1;
                if !name.get(..at).is_some_and(|rest| rest.ends_with('-')) {
                    name.insert(at, '-');
                }
            }
            name.push(c.to_ascii_lowercase());
            before = c;
        }
        format!("https://docs.docker.com/go/dockerfile/rule/{name}/")
    }
}

/// Information for the checks that is not in the file.
#[derive(Default)]
pub struct CheckContext<'a> {
    /// The context's `.dockerignore`.
    pub ignore: Option<&'a IgnoreFile>,
    /// Returns the environment of an image (`NAME=value`), if it is known. Undefined variables are not reported for
    /// stages on unknown images.
    #[allow(clippy::type_complexity)]
    pub image_env: Option<&'a dyn Fn(&str) -> Option<Vec<String>>>,
}

/// Returns all findings in the order of the file, without those of skipped checks.
///
/// `global` should be based on the build's arguments, and `plan` on the same file.
pub fn check(
    file: &Dockerfile,
    global: &GlobalScope,
    plan: &StagePlan,
    context: &CheckContext<'_>,
) -> Vec<CheckWarning> {
    let mut findings = CheckFindings { warnings: Vec::new() };
    instructions::check(file, context, plan, &mut findings);
    stages::check(file, plan, &mut findings);
    variables::check(file, global, plan, context, &mut findings);
    let mut warnings = findings.warnings;
    let directive = file.directives.check.clone().unwrap_or_default();
    let named =
        |words: &[super::SpannedWord], rule: &str| words.iter().any(|word| word.text == rule || word.text == "all");
    warnings.retain(|warning| {
        let wanted =
            !EXPERIMENTAL_CHECKS.contains(&warning.rule.as_str()) || named(&directive.experimental, &warning.rule);
        wanted && !named(&directive.skip, &warning.rule)
    });
    warnings.sort_by(|a, b| (a.span, &a.rule).cmp(&(b.span, &b.rule)));
    warnings.dedup();
    warnings
}

/// Replaces the file's `# check=` directive by the value of the build argument `BUILDKIT_DOCKERFILE_CHECK`.
///
/// # Errors
/// Fails if the value is not a valid directive.
pub fn override_directive(file: &mut Dockerfile, value: &str) -> Result<(), super::Error> {
    let value = super::SpannedWord { text: value.to_owned(), ..Default::default() };
    file.directives.check = Some(super::reader::check_directive(&value)?);
    Ok(())
}

/// Returns whether findings fail the build, as requested by `# check=error=true`.
pub fn fails(file: &Dockerfile) -> bool {
    file.directives.check.as_ref().is_some_and(|check| check.error)
}

struct CheckFindings {
    warnings: Vec<CheckWarning>,
}

impl CheckFindings {
    fn add(&mut self, rule: &'static str, span: Span, message: impl Into<String>) {
        self.warnings.push(CheckWarning { rule: rule.to_owned(), message: message.into(), span });
    }
}
