//! Converts the blocks of bake files to targets, with variables from the environment and matrices.

use std::path::Path;

use hcl::{Body, Expression, Structure, Template, expr::TemplateExpr};
use hoist_cli_base::failure::Failure;
use hoist_oci::Platform;
use hoist_toolbox::json;
use indexmap::IndexMap;
use serde_json::Value;

use super::{
    eval::{BakeFunction, BakeVariable, EvalScope, LocalBindings, describe_value, items, text, to_bool},
    target::BakeTarget,
};

/// A block with its attributes and nested blocks.
#[derive(Debug, Clone, Default)]
pub struct BakeBlock {
    attributes: IndexMap<String, Expression>,
    inner: Vec<(String, BakeBlock)>,
}

/// The contents of the files before evaluation. Blocks in later files override earlier ones of the same name.
#[derive(Debug, Default)]
pub struct RawDefinitions {
    variables: IndexMap<String, BakeBlock>,
    functions: IndexMap<String, BakeBlock>,
    groups: IndexMap<String, Vec<BakeBlock>>,
    targets: IndexMap<String, Vec<BakeBlock>>,
    /// Attributes outside blocks, which expressions can refer to.
    locals: IndexMap<String, Expression>,
    /// Targets that need no evaluation, from compose files, and their groups.
    ready: IndexMap<String, BakeTarget>,
    ready_groups: IndexMap<String, Vec<String>>,
}

/// The evaluated contents of the files.
#[derive(Debug, Default)]
pub struct BakeDefinitions {
    pub groups: IndexMap<String, Vec<String>>,
    pub targets: IndexMap<String, BakeTarget>,
    pub variables: IndexMap<String, Value>,
}

impl BakeBlock {
    fn of(body: Body) -> Self {
        let mut block = Self::default();
        for structure in body {
            match structure {
                Structure::Attribute(attribute) => {
                    block.attributes.insert(attribute.key.to_string(), attribute.expr);
                }
                Structure::Block(inner) => block.inner.push((inner.identifier.to_string(), Self::of(inner.body))),
            }
        }
        block
    }

    /// Reads a block in JSON format, in which strings are templates.
    fn of_json(value: Value) -> Result<Self, String> {
        let Value::Object(map) = value else { return Err(format!("{} is not an object", describe_value(&value))) };
        let attributes = map.into_iter().map(|(name, value)| (name, expression(value))).collect();
        Ok(Self { attributes, inner: Vec::new() })
    }
}

fn expression(value: Value) -> Expression {
    match value {
        Value::Null => Expression::Null,
        Value::Bool(value) => Expression::Bool(value),
        Value::Number(number) => match number.as_f64().and_then(hcl::Number::from_f64) {
            Some(number) => Expression::Number(number),
            None => Expression::Null,
        },
        Value::String(text) if text.contains("${") || text.contains("%{") => {
            Expression::TemplateExpr(Box::new(TemplateExpr::QuotedString(text)))
        }
        Value::String(text) => Expression::String(text),
        Value::Array(items) => Expression::Array(items.into_iter().map(expression).collect()),
        Value::Object(map) => Expression::Object(
            map.into_iter().map(|(key, value)| (hcl::expr::ObjectKey::from(key.as_str()), expression(value))).collect(),
        ),
    }
}

impl RawDefinitions {
    /// Reads a file in HCL.
    ///
    /// # Errors
    /// Returns an error with file, line and column.
    pub fn hcl(&mut self, path: &Path, source: &str) -> Result<(), Failure> {
        let wrong = |what: String| Failure::new(format!("{}: {what}", path.display()));
        let body: Body = hcl::parse(source).map_err(|error| wrong(error.to_string()))?;
        for structure in body {
            match structure {
                Structure::Attribute(attribute) => {
                    self.locals.insert(attribute.key.to_string(), attribute.expr);
                }
                Structure::Block(block) => {
                    let kind = block.identifier.to_string();
                    let [label] = block.labels.as_slice() else {
                        return Err(wrong(format!("a {kind} block needs exactly one name: {kind} \"name\" {{ … }}")));
                    };
                    self.add(&kind, label.as_str(), BakeBlock::of(block.body)).map_err(wrong)?;
                }
            }
        }
        Ok(())
    }

    /// Reads a file in JSON.
    ///
    /// # Errors
    /// Returns an error with the file, and the position if it is known.
    pub fn json(&mut self, path: &Path, source: &str) -> Result<(), Failure> {
        let wrong = |what: String| Failure::new(format!("{}: {what}", path.display()));
        let whole: serde_json::Map<String, Value> = json::from_str(source).map_err(|error| wrong(error.to_string()))?;
        for (kind, named) in whole {
            if !["variable", "function", "group", "target"].contains(&kind.as_str()) {
                self.locals.insert(kind, expression(named));
                continue;
            }
            let Value::Object(named) = named else {
                return Err(wrong(format!("{kind} must be an object with a key for each name")));
            };
            for (name, value) in named {
                let block = BakeBlock::of_json(value).map_err(|error| wrong(format!("{kind} {name:?}: {error}")))?;
                self.add(&kind, &name, block).map_err(wrong)?;
            }
        }
        Ok(())
    }

    /// Adds targets that need no evaluation.
    pub fn add_evaluated_targets(&mut self, targets: IndexMap<String, BakeTarget>) {
        self.ready_groups.insert("default".into(), targets.keys().cloned().collect());
        for (name, target) in targets {
            let whole = match self.ready.get(&name) {
                Some(below) => below.merged_with(&target),
                None => target,
            };
            self.ready.insert(name, whole);
        }
    }

    fn add(&mut self, kind: &str, name: &str, block: BakeBlock) -> Result<(), String> {
        let good = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "_-.".contains(c));
        match kind {
            "variable" => drop(self.variables.insert(name.to_owned(), block)),
            "function" => drop(self.functions.insert(name.to_owned(), block)),
            "group" | "target" if !good => {
                return Err(format!("{kind} {name:?}: a name can contain only letters, digits, _, - and ."));
            }
            "group" => self.groups.entry(name.to_owned()).or_default().push(block),
            "target" => self.targets.entry(name.to_owned()).or_default().push(block),
            other => {
                return Err(format!("unknown block {other:?}: expected variable, function, group or target"));
            }
        }
        Ok(())
    }

    pub fn has_variable(&self, name: &str) -> bool {
        self.variables.contains_key(name)
    }

    /// Evaluates the files. Values from `environment` override the variables' defaults.
    ///
    /// # Errors
    /// Returns the first error, with the name of its block.
    pub fn evaluate(
        self,
        platform: &Platform,
        environment: &dyn Fn(&str) -> Option<String>,
    ) -> Result<BakeDefinitions, Failure> {
        let wrong = |place: String| move |what: String| Failure::new(format!("{place}: {what}"));
        let mut scope = EvalScope::default();
        scope.variables.insert("BAKE_LOCAL_PLATFORM".into(), BakeVariable::Known(platform.to_string().into()));
        scope.variables.insert("BAKE_CMD_CONTEXT".into(), BakeVariable::Known("cwd://".into()));
        for (name, expression) in &self.locals {
            scope.variables.insert(name.clone(), BakeVariable::Written(expression.clone()));
        }
        for (name, block) in &self.variables {
            let default = block.attributes.get("default").cloned().unwrap_or(Expression::Null);
            scope.variables.insert(name.clone(), BakeVariable::Written(default));
        }
        for (name, block) in &self.functions {
            let function = function(block).map_err(wrong(format!("function {name:?}")))?;
            scope.functions.insert(name.clone(), function);
        }
        // The default value determines a variable's type.
        let mut given = Vec::new();
        for name in self.variables.keys() {
            let Some(value) = environment(name) else { continue };
            let default = scope.variable(name).map_err(wrong(format!("variable {name:?}")))?;
            let value = typed(&default, value).map_err(wrong(format!("variable {name:?}")))?;
            given.push((name.clone(), value));
        }
        let mut evaluated = EvalScope::new(scope.variables, scope.functions);
        for (name, value) in given {
            evaluated.variables.insert(name, BakeVariable::Known(value));
        }
        let scope = evaluated;
        let mut found =
            BakeDefinitions { targets: self.ready, groups: self.ready_groups, ..BakeDefinitions::default() };
        for (name, block) in &self.variables {
            let value = scope.variable(name).map_err(wrong(format!("variable {name:?}")))?;
            check(&scope, block).map_err(wrong(format!("variable {name:?}")))?;
            found.variables.insert(name.clone(), value);
        }
        for (name, blocks) in &self.targets {
            targets(&scope, name, blocks, &mut found)
                .map_err(|failure| Failure { message: format!("target {name:?}: {}", failure.message), ..failure })?;
        }
        for (name, blocks) in &self.groups {
            let mut members: Vec<String> = Vec::new();
            for block in blocks {
                if let Some(other) =
                    block.attributes.keys().find(|key| !["targets", "description"].contains(&key.as_str()))
                {
                    return Err(wrong(format!("group {name:?}"))(format!("unknown attribute {other:?} in a group")));
                }
                let Some(expression) = block.attributes.get("targets") else { continue };
                let value = scope.value(expression, &LocalBindings::new()).map_err(wrong(format!("group {name:?}")))?;
                let listed = items(&value)
                    .and_then(|items| items.iter().map(|(_, item)| text(item)).collect::<Result<Vec<_>, _>>());
                members.extend(listed.map_err(wrong(format!("group {name:?}")))?);
            }
            found.groups.insert(name.clone(), members);
        }
        Ok(found)
    }
}

/// Converts a value from the environment to the type of the variable's default.
fn typed(default: &Value, value: String) -> Result<Value, String> {
    Ok(match default {
        Value::Null | Value::String(_) => Value::String(value),
        Value::Bool(_) => match value.to_ascii_lowercase().as_str() {
            "true" | "1" | "t" => Value::Bool(true),
            "false" | "0" | "f" | "" => Value::Bool(false),
            _ => return Err(format!("the value {value:?} from the environment is neither true nor false")),
        },
        Value::Number(_) => value
            .parse()
            .map(super::functions::number)
            .map_err(|_| format!("the value {value:?} from the environment is not a number"))?,
        Value::Array(_) | Value::Object(_) => {
            json::from_str(&value).ok().filter(|value: &Value| value.is_array() == default.is_array()).ok_or_else(
                || format!("the value {value:?} from the environment is not JSON of the same type as the default"),
            )?
        }
    })
}

/// Checks the `validation` blocks of a variable.
fn check(scope: &EvalScope, block: &BakeBlock) -> Result<(), String> {
    for (kind, inner) in &block.inner {
        if kind != "validation" {
            return Err(format!("unknown block {kind:?} in a variable"));
        }
        let Some(condition) = inner.attributes.get("condition") else { continue };
        if !to_bool(&scope.value(condition, &LocalBindings::new())?)? {
            let message =
                inner.attributes.get("error_message").map(|message| scope.value(message, &LocalBindings::new()));
            return Err(match message {
                Some(message) => text(&message?)?,
                None => "the value does not meet the variable's validation condition".to_owned(),
            });
        }
    }
    Ok(())
}

fn function(block: &BakeBlock) -> Result<BakeFunction, String> {
    let name = |expression: &Expression| match expression {
        Expression::Variable(name) => Ok(name.as_str().to_owned()),
        Expression::String(name) => Ok(name.clone()),
        other => Err(format!("{other} is not a valid parameter name")),
    };
    let params = match block.attributes.get("params") {
        Some(Expression::Array(items)) => items.iter().map(name).collect::<Result<_, _>>()?,
        None => Vec::new(),
        Some(_) => return Err("params must be a list of names".into()),
    };
    let variadic = block.attributes.get("variadic_params").or(block.attributes.get("variadic_param"));
    let variadic = variadic.map(name).transpose()?;
    let result = block.attributes.get("result").cloned().ok_or("the result is missing")?;
    // In JSON, the result is written as a template.
    let result = match result {
        Expression::String(text) => match text.parse::<Template>() {
            Ok(template) => Expression::TemplateExpr(Box::new(TemplateExpr::from(template.to_string()))),
            Err(_) => Expression::String(text),
        },
        other => other,
    };
    Ok(BakeFunction { params, variadic, result })
}

/// Creates the targets of a block: one, or one for each combination of its matrix.
fn targets(scope: &EvalScope, name: &str, blocks: &[BakeBlock], found: &mut BakeDefinitions) -> Result<(), Failure> {
    let (mut matrix, mut pattern) = (None, None);
    for block in blocks {
        matrix = block.attributes.get("matrix").or(matrix);
        pattern = block.attributes.get("name").or(pattern);
    }
    let combinations = match matrix {
        None => vec![LocalBindings::new()],
        Some(matrix) => {
            combinations(&scope.value(matrix, &LocalBindings::new()).map_err(Failure::new)?).map_err(Failure::new)?
        }
    };
    if matrix.is_some() != pattern.is_some() {
        let what = if matrix.is_some() {
            "a matrix needs a name attribute to name each target"
        } else {
            "the name attribute is only allowed with a matrix"
        };
        return Err(Failure::new(what));
    }
    let mut members = Vec::new();
    for locals in combinations {
        let own = match pattern {
            None => name.to_owned(),
            Some(pattern) => text(&scope.value(pattern, &locals).map_err(Failure::new)?).map_err(Failure::new)?,
        };
        let mut target = BakeTarget::default();
        for block in blocks {
            let mut over = BakeTarget::default();
            for (attribute, expression) in &block.attributes {
                if ["matrix", "name"].contains(&attribute.as_str()) {
                    continue;
                }
                let value = scope.value(expression, &locals);
                over.set(attribute, value.map_err(|error| Failure::new(format!("{attribute}: {error}")))?)?;
            }
            target = target.merged_with(&over);
        }
        let whole = match found.targets.get(&own) {
            Some(below) if pattern.is_none() => below.merged_with(&target),
            Some(_) => return Err(Failure::new(format!("two targets of the matrix have the same name {own:?}"))),
            None => target,
        };
        found.targets.insert(own.clone(), whole);
        members.push(own);
    }
    if pattern.is_some() {
        found.groups.insert(name.to_owned(), members);
    }
    Ok(())
}

/// Returns all combinations of the values in a matrix.
fn combinations(matrix: &Value) -> Result<Vec<LocalBindings>, String> {
    let Value::Object(matrix) = matrix else { return Err("a matrix must be an object of lists".into()) };
    let mut all = vec![LocalBindings::new()];
    for (name, values) in matrix {
        let Value::Array(values) = values else { return Err(format!("{name} in the matrix is not a list")) };
        let with = |locals: &LocalBindings| {
            let add = |value: &Value| {
                let mut locals = locals.clone();
                locals.insert(name.clone(), value.clone());
                locals
            };
            values.iter().map(add).collect::<Vec<_>>()
        };
        all = all.iter().flat_map(with).collect();
        if all.len() > 10_000 {
            return Err("the matrix has more than 10,000 combinations".into());
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(source: &str, environment: &[(&str, &str)]) -> Result<BakeDefinitions, String> {
        let mut written = RawDefinitions::default();
        written.hcl(Path::new("bake.hcl"), source).map_err(|failure| failure.message)?;
        let get = |name: &str| environment.iter().find(|(known, _)| *known == name).map(|(_, v)| (*v).to_owned());
        written.evaluate(&Platform::host(), &get).map_err(|failure| failure.message)
    }

    #[test]
    fn variables_functions_and_matrices_are_evaluated() {
        let source = r#"
            variable "TAG" { default = "dev" }
            variable "RELEASE" { default = false }
            variable "NAMES" { default = ["a", "b"] }
            base = "registry/${TAG}"
            function "tag" {
              params = [name]
              variadic_params = more
              result = concat(["${base}/${name}:${TAG}"], [for m in more : upper(m)])
            }
            function "count" {
              params = [n]
              result = n <= 0 ? 0 : 1 + count(n - 1)
            }
            group "default" { targets = ["app", "lib"] }
            target "app" {
              name = "app-${tgt}-${replace(v, ".", "-")}"
              matrix = { tgt = ["x", "y"], v = ["1.0", "2.0"] }
              tags = tag(tgt, v, "more")
              args = { V = v, N = count(3), ON = RELEASE && v == "1.0", T = <<-EOT
                %{ for n in NAMES ~}
                ${n}
                %{ endfor ~}
                EOT
              }
            }
            target "lib" { context = RELEASE ? "./rel" : "./dev" }
        "#;
        let found = read(source, &[("TAG", "v9"), ("RELEASE", "true")]).unwrap();
        assert_eq!(found.groups["app"], ["app-x-1-0", "app-x-2-0", "app-y-1-0", "app-y-2-0"]);
        let app = &found.targets["app-y-1-0"];
        assert_eq!(app.list("tags"), ["registry/v9/y:v9", "1.0", "MORE"]);
        let args = app.pairs("args");
        let value = |name: &str| args.iter().find(|(key, _)| key == name).unwrap().1.clone().unwrap();
        assert_eq!((value("V"), value("N"), value("ON")), ("1.0".into(), "3".into(), "true".into()));
        assert_eq!(value("T").split_whitespace().collect::<Vec<_>>(), ["a", "b"]);
        assert_eq!(found.targets["lib"].text("context").unwrap(), "./rel");
    }

    #[test]
    fn bake_file_errors_include_their_location() {
        let wrong = |source: &str| read(source, &[("N", "many")]).unwrap_err();
        assert!(wrong("target \"a\" {").contains("bake.hcl"));
        assert!(
            wrong("target \"a\" { tagz = [] }")
                .contains("target \"a\": unknown attribute \"tagz\" in a target; did you mean tags?")
        );
        assert!(wrong("target \"a\" { tags = \"x\" }").contains("tags must be a list"));
        assert!(wrong("target \"a\" { tags = [TAGG] }\nvariable \"TAG\" {}").contains("did you mean TAG?"));
        assert!(wrong("variable \"a\" { default = b }\nvariable \"b\" { default = a }").contains("depends on itself"));
        assert!(wrong("variable \"N\" { default = 1 }").contains("\"many\" from the environment is not a number"));
        assert!(
            wrong("function \"f\" {\n params = []\n result = f()\n}\nx = f()\ntarget \"a\" { context = x }")
                .contains("endlessly")
        );
        assert!(wrong("target \"a\" { context = nofunc(1) }").contains("unknown function \"nofunc\""));
        assert!(wrong("target \"a\" { matrix = { x = [1] } }").contains("a matrix needs a name"));
        assert!(wrong("thing \"a\" {}").contains("unknown block \"thing\""));
        let validated = "variable \"V\" {\n default = \"1\"\n validation {\n condition = V != \"1\"\n error_message = \"not 1\"\n }\n}";
        assert!(wrong(validated).contains("variable \"V\": not 1"));
    }

    #[test]
    fn json_bake_files_are_evaluated_like_hcl() {
        let mut written = RawDefinitions::default();
        let source = r#"{"variable":{"TAG":{"default":"x"}},"group":{"default":{"targets":["a"]}},
            "target":{"a":{"tags":["app:${TAG}"],"args":{"N":3,"P":"plain"},"no-cache":true}}}"#;
        written.json(Path::new("bake.json"), source).unwrap();
        let found = written.evaluate(&Platform::host(), &|_| None).unwrap();
        let target = &found.targets["a"];
        assert_eq!((target.list("tags"), target.flag("no-cache")), (vec!["app:x".to_owned()], true));
        assert_eq!(target.pairs("args"), [("N".into(), Some("3".into())), ("P".into(), Some("plain".into()))]);
    }
}
