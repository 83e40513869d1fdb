//! Selects the targets to build, resolves inheritance and overrides, and determines the build order.

use std::collections::{BTreeSet, HashMap, HashSet};

use hoist_build_base::dockerfile::IgnoreFile;
use hoist_cli_base::failure::Failure;
use hoist_toolbox::suggest;
use indexmap::IndexMap;
use serde_json::{Map, Value, json};

use super::{
    read::BakeDefinitions,
    target::{AttributeKind, BakeTarget, attribute},
};

/// `--set TARGET.KEY=VALUE`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TargetOverride {
    /// A target's name, or a pattern.
    pattern: String,
    key: String,
    /// The entry of a map, such as the name of a build argument.
    sub: Option<String>,
    value: String,
    /// `KEY+=VALUE`: append to the existing value.
    append: bool,
}

impl TargetOverride {
    /// Parses the value of a `--set` flag.
    ///
    /// # Errors
    /// Returns an error if the value is malformed or the key is unknown.
    pub fn parse(entry: &str) -> Result<Self, Failure> {
        let wrong = || {
            Failure::usage(format!(
                "invalid value '{entry}' for '--set': expected TARGET.KEY=VALUE or TARGET.KEY.NAME=VALUE"
            ))
        };
        let (left, value) = entry.split_once('=').ok_or_else(wrong)?;
        let (left, append) = left.strip_suffix('+').map_or((left, false), |left| (left, true));
        let (pattern, key) =
            left.split_once('.').filter(|(pattern, key)| !pattern.is_empty() && !key.is_empty()).ok_or_else(wrong)?;
        let (key, sub) = match key.split_once('.') {
            Some((key, sub)) => (key, Some(sub.to_owned())),
            None => (key, None),
        };
        let (key, kind) = match key {
            // These keys control what happens to the built image.
            "push" | "load" => (key, AttributeKind::Flag),
            other => attribute(other)?,
        };
        if sub.is_some() != (kind == AttributeKind::Map) {
            return Err(wrong().hint(if kind == AttributeKind::Map {
                format!("{key} needs a name: {key}.NAME")
            } else {
                format!("{key} does not take a name")
            }));
        }
        Ok(Self { pattern: pattern.to_owned(), key: key.to_owned(), sub, value: value.to_owned(), append })
    }

    /// Creates an override for all targets. With a key that ends with +, the value is appended.
    pub fn all(key: &str, value: &str) -> Self {
        let (key, append) = key.strip_suffix('+').map_or((key, false), |key| (key, true));
        Self { pattern: "*".into(), key: key.into(), sub: None, value: value.into(), append }
    }

    fn fits(&self, name: &str) -> bool {
        self.pattern == name
            || (self.pattern.contains(['*', '?', '['])
                && IgnoreFile::from_patterns([self.pattern.as_str()]).is_ok_and(|p| p.is_ignored(name)))
    }
}

/// The targets to build.
#[derive(Debug, Default)]
pub struct BakePlan {
    /// The targets by name, with inheritance resolved.
    pub targets: IndexMap<String, BakeTarget>,
    /// The requested targets. Others are only built as bases for these.
    pub wanted: BTreeSet<String>,
    /// The build order: each target comes after those that it builds on.
    pub order: Vec<String>,
    /// The same names as in `order`.
    ordered: BTreeSet<String>,
    groups: IndexMap<String, Vec<String>>,
}

impl BakePlan {
    /// Creates a plan for the requested targets and groups.
    ///
    /// # Errors
    /// Returns an error for unknown names and for cycles.
    pub fn new(definitions: &BakeDefinitions, names: &[String], overrides: &[TargetOverride]) -> Result<Self, Failure> {
        let asked: Vec<String> = if names.is_empty() { vec!["default".into()] } else { names.to_vec() };
        let mut plan = Self::default();
        let mut listed = Vec::new();
        for name in &asked {
            members(definitions, name, &mut listed)?;
        }
        plan.groups.insert("default".into(), listed.clone());
        for name in asked.iter().filter(|name| definitions.groups.contains_key(*name)) {
            let mut own = Vec::new();
            members(definitions, name, &mut own)?;
            plan.groups.insert(name.clone(), own);
        }
        for entry in overrides {
            if !definitions.targets.keys().any(|name| entry.fits(name)) {
                return Err(Failure::usage(format!("--set {}.{}: no target has that name", entry.pattern, entry.key)));
            }
        }
        let mut wholes = HashMap::new();
        for name in listed {
            let circle = "targets build on each other in a cycle";
            let order = follow(&name, circle, &mut |name| {
                if let Some(known) = plan.targets.get(name) {
                    return Ok(known.bases());
                }
                let mut target = whole(definitions, name, &mut wholes)?;
                change(&mut target, name, overrides)?;
                let bases = target.bases();
                plan.targets.insert(name.to_owned(), target);
                Ok(bases)
            })?;
            let new: Vec<String> = order.into_iter().filter(|name| plan.ordered.insert(name.clone())).collect();
            plan.order.extend(new);
            plan.wanted.insert(name);
        }
        Ok(plan)
    }

    /// Returns the plan as `--print` shows it: an equivalent file without inheritance, variables and matrices.
    pub fn to_bake_json(&self) -> Value {
        let groups: Map<String, Value> =
            self.groups.iter().map(|(name, members)| (name.clone(), json!({ "targets": members }))).collect();
        let mut targets = Map::new();
        for name in &self.order {
            let mut shown = Map::new();
            let target = &self.targets[name];
            shown.insert("context".into(), json!(target.text("context").unwrap_or_else(|| ".".into())));
            if !target.attributes.contains_key("dockerfile-inline") {
                shown.insert(
                    "dockerfile".into(),
                    json!(target.text("dockerfile").unwrap_or_else(|| "Dockerfile".into())),
                );
            }
            for (key, value) in
                target.attributes.iter().filter(|(key, _)| !["context", "dockerfile"].contains(&key.as_str()))
            {
                shown.insert(key.clone(), value.clone());
            }
            targets.insert(name.clone(), Value::Object(shown));
        }
        json!({ "group": groups, "target": targets })
    }
}

fn unknown(definitions: &BakeDefinitions, name: &str) -> Failure {
    let names = definitions.groups.keys().chain(definitions.targets.keys()).map(String::as_str);
    let near = suggest::nearest(name, names.clone());
    let hint = match near.first() {
        Some(near) => format!("did you mean {near}?"),
        None => format!("the file defines {}", names.collect::<Vec<_>>().join(", ")),
    };
    Failure::usage(format!("unknown target or group {name:?}")).hint(hint)
}

/// Returns a name and everything that it depends on, with each name after its dependencies.
fn follow(
    start: &str,
    circle: &str,
    next: &mut dyn FnMut(&str) -> Result<Vec<String>, Failure>,
) -> Result<Vec<String>, Failure> {
    let mut order = Vec::new();
    // Maps each visited name to whether it is finished. Unfinished names are on the current path.
    let mut seen: HashMap<String, bool> = HashMap::from([(start.to_owned(), false)]);
    let mut path = vec![(start.to_owned(), next(start)?.into_iter())];
    while let Some((name, left)) = path.last_mut() {
        let Some(other) = left.next() else {
            seen.insert(name.clone(), true);
            order.extend(path.pop().map(|(name, _)| name));
            continue;
        };
        match seen.get(&other) {
            Some(true) => {}
            Some(false) => {
                let open: Vec<&str> = path.iter().map(|(name, _)| name.as_str()).collect();
                return Err(Failure::new(format!("{circle}: {} → {other}", open.join(" → "))));
            }
            None => {
                let more = next(&other)?.into_iter();
                seen.insert(other.clone(), false);
                path.push((other, more));
            }
        }
    }
    Ok(order)
}

/// Adds the targets of a group, or a single target.
fn members(definitions: &BakeDefinitions, name: &str, out: &mut Vec<String>) -> Result<(), Failure> {
    let mut known: HashSet<String> = out.iter().cloned().collect();
    let mut done = HashSet::new();
    // The groups on the current path, each with its remaining members.
    let mut path = vec![(None, vec![name.to_owned()].into_iter())];
    while let Some((group, left)) = path.last_mut() {
        let Some(name) = left.next() else {
            done.extend(group.take());
            path.pop();
            continue;
        };
        let open = path.iter().any(|(group, _)| group.as_deref() == Some(name.as_str()));
        match definitions.groups.get(&name) {
            Some(_) if done.contains(&name) => {}
            // A group can have a member with its own name, which then refers to a target.
            Some(listed) if !open => path.push((Some(name), listed.clone().into_iter())),
            _ if definitions.targets.contains_key(&name) => {
                if known.insert(name.clone()) {
                    out.push(name);
                }
            }
            Some(_) => {
                let open: Vec<&str> = path.iter().filter_map(|(group, _)| group.as_deref()).collect();
                return Err(Failure::new(format!(
                    "groups contain each other in a cycle: {} → {name}",
                    open.join(" → ")
                )));
            }
            None => return Err(unknown(definitions, &name)),
        }
    }
    Ok(())
}

/// Merges a target with everything that it inherits. `wholes` caches targets that were already resolved.
fn whole(
    definitions: &BakeDefinitions,
    name: &str,
    wholes: &mut HashMap<String, BakeTarget>,
) -> Result<BakeTarget, Failure> {
    let own = |name: &str| definitions.targets.get(name).ok_or_else(|| unknown(definitions, name));
    let circle = "targets inherit from each other in a cycle";
    let order = follow(name, circle, &mut |name| match wholes.contains_key(name) {
        true => Ok(Vec::new()),
        false => Ok(own(name)?.list("inherits")),
    })?;
    for name in order {
        if wholes.contains_key(&name) {
            continue;
        }
        let own = own(&name)?;
        let parents = own.list("inherits");
        let below = parents.iter().filter_map(|parent| wholes.get(parent));
        let mut whole = below.fold(BakeTarget::default(), |below, parent| below.merged_with(parent)).merged_with(own);
        whole.attributes.shift_remove("inherits");
        if let (Some(own), None) = (own.attributes.get("description"), whole.attributes.get("description")) {
            whole.attributes.insert("description".into(), own.clone());
        }
        wholes.insert(name, whole);
    }
    wholes.get(name).cloned().ok_or_else(|| unknown(definitions, name))
}

/// Applies the overrides from the command line.
fn change(target: &mut BakeTarget, name: &str, overrides: &[TargetOverride]) -> Result<(), Failure> {
    let mut replaced: BTreeSet<&str> = BTreeSet::new();
    for entry in overrides.iter().filter(|entry| entry.fits(name)) {
        let TargetOverride { key, sub, value, append, .. } = entry;
        if key == "push" || key == "load" {
            let output = if key == "push" { "type=registry" } else { "type=docker" };
            if super::eval::to_bool(&Value::from(value.as_str())).map_err(Failure::usage)? {
                target.attributes.insert("output".into(), json!([output]));
            }
            continue;
        }
        let (key, kind) = attribute(key)?;
        let new = Value::from(value.as_str());
        match kind {
            AttributeKind::Text => drop(target.attributes.insert(key.into(), new)),
            AttributeKind::Flag => {
                let on = super::eval::to_bool(&new)
                    .map_err(|error| Failure::usage(format!("--set {name}.{key}: {error}")))?;
                target.attributes.insert(key.into(), Value::Bool(on));
            }
            AttributeKind::Map => {
                let map = target.attributes.entry(key.into()).or_insert_with(|| Value::Object(Map::new()));
                if let (Value::Object(map), Some(sub)) = (map, sub) {
                    map.insert(sub.clone(), new);
                }
            }
            AttributeKind::List | AttributeKind::Growing => {
                // The first value replaces those of the file unless it is to be appended.
                let keep = *append || !replaced.insert(key);
                let list = target.attributes.entry(key.into()).or_insert_with(|| Value::Array(Vec::new()));
                if let Value::Array(list) = list {
                    if !keep {
                        list.clear();
                    }
                    let several = key == "platforms" || key == "no-cache-filter";
                    match several {
                        true => list.extend(value.split(',').map(Value::from)),
                        false => list.push(new),
                    }
                }
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn definitions() -> BakeDefinitions {
        let mut written = super::super::read::RawDefinitions::default();
        let source = r#"
            group "default" { targets = ["all"] }
            group "all" { targets = ["app", "docs"] }
            target "_common" {
              args = { A = "1", B = "1" }
              cache-from = ["x"]
              platforms = ["linux/amd64"]
            }
            target "base" {
              inherits = ["_common"]
              dockerfile = "base.Dockerfile"
            }
            target "app" {
              inherits = ["_common"]
              args = { B = "2" }
              cache-from = ["y"]
              tags = ["app"]
              contexts = { base = "target:base" }
            }
            target "docs" { tags = ["docs", ""] }
            target "one" { inherits = ["two"] }
            target "two" { inherits = ["one"] }
            target "left" { contexts = { r = "target:right" } }
            target "right" { contexts = { l = "target:left" } }
        "#;
        written.hcl(std::path::Path::new("f"), source).unwrap();
        written.evaluate(&hoist_oci::Platform::host(), &|_| None).unwrap()
    }

    fn plan(names: &[&str], set: &[&str]) -> Result<BakePlan, String> {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let set = set.iter().map(|entry| TargetOverride::parse(entry)).collect::<Result<Vec<_>, _>>();
        set.and_then(|set| BakePlan::new(&definitions(), &names, &set)).map_err(|failure| failure.message)
    }

    #[test]
    fn target_attributes_are_merged_over_inherited_ones() {
        let plan = plan(&[], &[]).unwrap();
        assert_eq!(plan.order, ["base", "app", "docs"]);
        assert_eq!(plan.wanted.iter().collect::<Vec<_>>(), ["app", "docs"]);
        let app = &plan.targets["app"];
        assert_eq!(app.pairs("args"), [("A".into(), Some("1".into())), ("B".into(), Some("2".into()))]);
        assert_eq!(
            (app.list("cache-from"), app.list("platforms")),
            (vec!["x".into(), "y".into()], vec!["linux/amd64".into()])
        );
        let shown = plan.to_bake_json();
        assert_eq!(shown["target"]["base"]["dockerfile"], "base.Dockerfile");
        assert_eq!(shown["target"]["docs"], json!({ "context": ".", "dockerfile": "Dockerfile", "tags": ["docs"] }));
        assert_eq!(shown["group"]["default"]["targets"], json!(["app", "docs"]));
    }

    #[test]
    fn set_flags_override_target_attributes() {
        let set = [
            "*.args.A=9",
            "app.tags=a",
            "app.tags=b",
            "d*.tags+=more",
            "app.platform=linux/arm64,linux/amd64",
            "docs.no-cache=true",
        ];
        let plan = plan(&["app", "docs"], &set).unwrap();
        let (app, docs) = (&plan.targets["app"], &plan.targets["docs"]);
        assert_eq!(app.pairs("args")[0], ("A".into(), Some("9".into())));
        assert_eq!(
            (app.list("tags"), docs.list("tags")),
            (vec!["a".into(), "b".into()], vec!["docs".into(), "more".into()])
        );
        assert_eq!((app.list("platforms").len(), docs.flag("no-cache")), (2, true));
    }

    #[test]
    fn long_inheritance_and_group_chains_are_resolved() {
        let mut source = String::from("target \"t0\" { args = { N = \"0\" } }\ngroup \"g0\" { targets = [\"t0\"] }\n");
        for at in 1..1000 {
            let before = at - 1;
            source.push_str(&format!(
                "target \"t{at}\" {{\n inherits = [\"t{before}\", \"t{before}\"]\n contexts = {{ c = \"target:t{before}\" }}\n}}\n\
                 group \"g{at}\" {{ targets = [\"g{before}\", \"g{before}\", \"t{at}\"] }}\n"
            ));
        }
        let mut written = super::super::read::RawDefinitions::default();
        written.hcl(std::path::Path::new("f"), &source).unwrap();
        let definitions = written.evaluate(&hoist_oci::Platform::host(), &|_| None).unwrap();
        let plan = BakePlan::new(&definitions, &["g999".into()], &[]).unwrap();
        assert_eq!((plan.order.len(), plan.order[999].as_str()), (1000, "t999"));
        assert_eq!(plan.targets["t999"].pairs("args"), [("N".into(), Some("0".into()))]);
    }

    #[test]
    fn plan_errors_name_the_target_cycle_or_attribute() {
        let wrong = |names: &[&str], set: &[&str]| plan(names, set).unwrap_err();
        assert!(wrong(&["ap"], &[]).contains("unknown target or group \"ap\""));
        assert!(wrong(&["one"], &[]).contains("inherit from each other in a cycle: one → two → one"));
        assert!(wrong(&["left"], &[]).contains("build on each other in a cycle: left → right → left"));
        assert!(wrong(&[], &["nobody.tags=x"]).contains("no target has that name"));
        assert!(wrong(&[], &["app.tagz=x"]).contains("unknown attribute \"tagz\""));
        assert!(wrong(&[], &["app.args=x"]).contains("invalid value 'app.args=x'"));
        assert!(wrong(&[], &["app"]).contains("expected TARGET.KEY=VALUE"));
        assert!(wrong(&[], &["docs.no-cache=perhaps"]).contains("neither true nor false"));
    }
}
