//! The scopes of variables, as in the reference's sections `ARG`, `ENV` and "Predefined ARGs".

use std::{collections::BTreeMap, sync::Arc};

use indexmap::IndexMap;

use super::{ArgDecl, Dockerfile, Error, ExpandError, InstructionKind, Lexer, NameValuePair, Platform, SpannedWord};

/// Arguments that need no `ARG`: visible to `RUN`, but not part of the history or of the cache's keys.
pub const PROXY_ARGS: [&str; 10] = [
    "HTTP_PROXY",
    "http_proxy",
    "HTTPS_PROXY",
    "https_proxy",
    "FTP_PROXY",
    "ftp_proxy",
    "NO_PROXY",
    "no_proxy",
    "ALL_PROXY",
    "all_proxy",
];

/// Arguments that every build has. A stage that needs one must declare it without a value.
pub const PLATFORM_ARGS: [&str; 8] = [
    "TARGETPLATFORM",
    "TARGETOS",
    "TARGETARCH",
    "TARGETVARIANT",
    "BUILDPLATFORM",
    "BUILDOS",
    "BUILDARCH",
    "BUILDVARIANT",
];

/// Arguments that configure the builder itself.
pub const BUILDER_ARGS: [&str; 8] = [
    "BUILDKIT_BUILD_NAME",
    "BUILDKIT_CACHE_MOUNT_NS",
    "BUILDKIT_CONTEXT_KEEP_GIT_DIR",
    "BUILDKIT_INLINE_CACHE",
    "BUILDKIT_MULTI_PLATFORM",
    "BUILDKIT_SANDBOX_HOSTNAME",
    "BUILDKIT_SYNTAX",
    "SOURCE_DATE_EPOCH",
];

/// The maximum size in bytes of all variables of a stage together: more than any program can receive.
const MAX_VARIABLES_BYTES: usize = 8 << 20;

/// The memory overhead of a variable in bytes, in addition to its text.
pub const VARIABLE_OVERHEAD_BYTES: usize = 50;

/// Refuses a value if the scope's variables would become too large.
fn room(bytes: usize, word: &SpannedWord) -> Result<(), Error> {
    if bytes <= MAX_VARIABLES_BYTES {
        return Ok(());
    }
    let most = MAX_VARIABLES_BYTES >> 20;
    Err(Error::at(word.span, format!("found variables that total more than {most} MiB")))
}

impl SpannedWord {
    /// Returns the word with its variables expanded; an error contains the word's position, but not the name of the
    /// file.
    ///
    /// # Errors
    /// See [`Lexer::expand`].
    pub fn expand(&self, lexer: Lexer, lookup: &dyn Fn(&str) -> Option<String>) -> Result<String, Error> {
        lexer.expand(&self.text, lookup).map_err(|error| self.wrong(error))
    }

    pub(super) fn wrong(&self, error: ExpandError) -> Error {
        Error::at(self.span, error.to_string())
    }
}

/// The variables that `FROM` sees: the platform arguments and the `ARG`s before the first `FROM`.
#[derive(Clone, Debug)]
pub struct GlobalScope {
    build_args: BTreeMap<String, String>,
    values: BTreeMap<String, String>,
    /// The names that the file declares, with or without a value.
    declared: Vec<String>,
    /// The size of all names and values in bytes.
    bytes: usize,
    lexer: Lexer,
}

impl GlobalScope {
    /// Creates the scope; `build_args` are those of `--build-arg`.
    ///
    /// # Errors
    /// If a default cannot be expanded, or the file is for another frontend.
    pub fn new(
        file: &Dockerfile,
        build_args: &BTreeMap<String, String>,
        target: &Platform,
        build: &Platform,
    ) -> Result<Self, Error> {
        Self::for_stage(file, build_args, target, build, None)
    }

    /// Like [`new`](Self::new), for a build of the stage that `--target` names instead of the last one.
    ///
    /// # Errors
    /// The same as for [`new`](Self::new).
    pub fn for_stage(
        file: &Dockerfile,
        build_args: &BTreeMap<String, String>,
        target: &Platform,
        build: &Platform,
        stage: Option<&str>,
    ) -> Result<Self, Error> {
        let chosen = build_args.get("BUILDKIT_SYNTAX").map(String::as_str);
        file.directives.check_frontend(chosen).map_err(|error| match chosen {
            Some(_) => error,
            None => error.in_file(&file.name),
        })?;
        let last = file.instructions.iter().rev().find_map(|instruction| match &instruction.kind {
            InstructionKind::From(from) => Some(from.alias.as_ref().map_or("default", |(_, name)| &name.text)),
            _ => None,
        });
        let stage = stage.filter(|name| !name.is_empty()).or(last).unwrap_or_default();
        let mut values = BTreeMap::from([("TARGETSTAGE".to_owned(), stage.to_owned())]);
        for (prefix, platform) in [("TARGET", target), ("BUILD", build)] {
            values.insert(format!("{prefix}PLATFORM"), platform.to_string());
            values.insert(format!("{prefix}OS"), platform.os.clone());
            values.insert(format!("{prefix}ARCH"), platform.architecture.clone());
            values.insert(format!("{prefix}VARIANT"), platform.variant.clone().unwrap_or_default());
        }
        for name in PLATFORM_ARGS {
            if let Some(value) = build_args.get(name) {
                values.insert(name.to_owned(), value.clone());
            }
        }
        let lexer = Lexer::new(file.directives.escape);
        let mut scope = Self { build_args: build_args.clone(), values, declared: Vec::new(), bytes: 0, lexer };
        for instruction in &file.instructions {
            match &instruction.kind {
                InstructionKind::Arg(args) => {
                    for arg in args {
                        scope.declare(arg).map_err(|error| error.in_file(&file.name))?;
                    }
                }
                _ => break,
            }
        }
        Ok(scope)
    }

    fn declare(&mut self, arg: &ArgDecl) -> Result<(), Error> {
        let name = arg.name.expand(self.lexer, &|name| self.lookup(name))?;
        let value = match (self.build_args.get(&name), &arg.default) {
            (Some(value), _) => Some(value.clone()),
            (None, Some(default)) => Some(default.expand(self.lexer, &|name| self.lookup(name))?),
            (None, None) => None,
        };
        self.bytes += name.len();
        if let Some(value) = value {
            self.bytes += value.len();
            let before = self.values.insert(name.clone(), value);
            self.bytes = self.bytes.saturating_sub(before.map_or(0, |value| value.len()));
        }
        room(self.bytes, &arg.name)?;
        self.declared.push(name);
        Ok(())
    }

    pub fn lookup(&self, name: &str) -> Option<String> {
        self.values.get(name).cloned()
    }

    /// Returns whether the name is a platform argument, or an `ARG` before the first `FROM` declares it.
    pub fn is_declared(&self, name: &str) -> bool {
        self.values.contains_key(name) || self.declared.iter().any(|declared| declared == name)
    }

    /// Returns all names for which [`GlobalScope::is_declared`] is true.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.values.keys().chain(self.declared.iter()).map(String::as_str)
    }

    pub fn build_arg(&self, name: &str) -> Option<&str> {
        self.build_args.get(name).map(String::as_str)
    }

    pub fn lexer(&self) -> Lexer {
        self.lexer
    }

    /// Returns the given proxy arguments, which are only in the environment of each `RUN`.
    pub fn proxies(&self) -> impl Iterator<Item = (&str, &str)> {
        PROXY_ARGS.into_iter().filter_map(|name| {
            // Programs disagree on the case, so each spelling also sets the other.
            let spellings = PROXY_ARGS.into_iter().filter(|other| other.eq_ignore_ascii_case(name));
            Some((name, std::iter::once(name).chain(spellings).find_map(|name| self.build_arg(name))?))
        })
    }

    /// Returns the given arguments that no `ARG` of the file declares, for a warning.
    pub fn unused(&self, file: &Dockerfile) -> Vec<String> {
        let declared: Vec<&str> = file
            .instructions
            .iter()
            .filter_map(|instruction| match &instruction.kind {
                InstructionKind::Arg(args) => Some(args.iter().map(|arg| arg.name.text.as_str())),
                _ => None,
            })
            .flatten()
            .collect();
        let known = |name: &str| {
            declared.contains(&name)
                || PROXY_ARGS.contains(&name)
                || PLATFORM_ARGS.contains(&name)
                || BUILDER_ARGS.contains(&name)
        };
        self.build_args.keys().filter(|name| !known(name)).cloned().collect()
    }
}

/// The variables that a stage's instructions see, which change from one instruction to the next.
#[derive(Clone, Debug, Default)]
pub struct StageScope {
    /// The arguments in declaration order.
    args: IndexMap<String, DeclaredArg>,
    /// The environment variables, in the order in which they were first set.
    env: IndexMap<String, String>,
    /// The size of all names and values in bytes.
    bytes: usize,
    /// The environment of `RUN`, cached until it changes.
    seen: Option<Arc<Vec<String>>>,
}

#[derive(Clone, Debug)]
struct DeclaredArg {
    /// `None` if the argument was declared without a value.
    value: Option<String>,
    /// Whether a later `ENV` has the same name.
    hidden: bool,
}

impl StageScope {
    /// Creates the scope of a stage on an image whose configuration has these variables (`NAME=value`).
    pub fn on_image(env: &[String]) -> Self {
        let split = |entry: &String| match entry.split_once('=') {
            Some((name, value)) => (name.to_owned(), value.to_owned()),
            None => (entry.clone(), String::new()),
        };
        Self { env: env.iter().map(split).collect(), ..Self::default() }
    }

    /// Continues in a stage that is based on this one. It inherits the arguments, but the variables of its base image hide
    /// those of the same name.
    pub fn begin_child_stage(&mut self) {
        for (name, arg) in &mut self.args {
            arg.hidden |= self.env.contains_key(name);
        }
        self.seen = None;
    }

    /// Returns the value of a declared argument, unless an `ENV` hides it.
    pub fn arg(&self, name: &str) -> Option<&str> {
        self.args.get(name).filter(|arg| !arg.hidden).and_then(|arg| arg.value.as_deref())
    }

    /// Returns the value that was last set, by `ENV` or by an `ARG` with a value.
    pub fn lookup(&self, name: &str) -> Option<String> {
        self.arg(name).or_else(|| self.env.get(name).map(String::as_str)).map(str::to_owned)
    }

    /// Declares an `ARG` inside a stage. Its value is that of `--build-arg`, then the default, then the one of the
    /// global scope. Without a value, an existing one stays.
    ///
    /// # Errors
    /// If the default cannot be expanded, or the variables become too large.
    pub fn declare(&mut self, arg: &ArgDecl, global: &GlobalScope) -> Result<(), Error> {
        let name = arg.name.expand(global.lexer, &|name| self.lookup(name))?;
        let value = match (global.build_args.get(&name), &arg.default) {
            (Some(value), _) => Some(value.clone()),
            (None, Some(default)) => Some(default.expand(global.lexer, &|name| self.lookup(name))?),
            (None, None) => global.lookup(&name),
        };
        self.seen = None;
        let bytes = name.len() + value.as_ref().map_or(0, String::len);
        let before = match value {
            Some(_) => {
                let length = name.len();
                let before = self.args.insert(name, DeclaredArg { value, hidden: false });
                before.map_or(0, |before| length + before.value.map_or(0, |value| value.len()))
            }
            None if self.args.contains_key(&name) => bytes,
            None => {
                self.args.insert(name, DeclaredArg { value, hidden: false });
                0
            }
        };
        self.bytes = (self.bytes + bytes).saturating_sub(before);
        room(self.bytes, &arg.name)
    }

    /// Applies an `ENV`, whose values are all expanded before the first one is set. Returns the new variables.
    ///
    /// # Errors
    /// If a word cannot be expanded, or the variables become too large.
    pub fn set_env(&mut self, pairs: &[NameValuePair], global: &GlobalScope) -> Result<Vec<(String, String)>, Error> {
        let set = expand_pairs(pairs, global.lexer, &|name| self.lookup(name))?;
        for ((name, value), pair) in set.iter().zip(pairs) {
            if let Some(arg) = self.args.get_mut(name) {
                arg.hidden = true;
            }
            let before = self.env.insert(name.clone(), value.clone()).map_or(0, |before| name.len() + before.len());
            self.bytes = (self.bytes + name.len() + value.len()).saturating_sub(before);
            room(self.bytes, &pair.name)?;
        }
        self.seen = None;
        Ok(set)
    }

    /// Returns about how many bytes of memory the variables take.
    pub fn size(&self) -> usize {
        // Names are also keys, and the environment of commands is a copy.
        2 * self.bytes + 2 * VARIABLE_OVERHEAD_BYTES * (self.args.len() + self.env.len())
    }

    /// Returns the image's environment as `NAME=value`: the variables of `ENV` and of the base image.
    pub fn env(&self) -> Vec<String> {
        self.env.iter().map(|(name, value)| format!("{name}={value}")).collect()
    }

    /// Returns the environment of `RUN`: the image's, in which arguments that were declared later replace variables.
    pub fn run_env(&mut self) -> Arc<Vec<String>> {
        if let Some(seen) = &self.seen {
            return Arc::clone(seen);
        }
        let of_image = self.env.iter().map(|(name, value)| (name.as_str(), self.arg(name).unwrap_or(value)));
        let others = self.args().filter(|(name, _)| !self.env.contains_key(*name));
        let seen: Vec<String> = of_image.chain(others).map(|(name, value)| format!("{name}={value}")).collect();
        Arc::clone(self.seen.insert(Arc::new(seen)))
    }

    /// Returns the declared arguments that have a value and are not hidden by a later `ENV`. They are part of the cache
    /// key of a `RUN`, and of its line in the history.
    pub fn args(&self) -> impl Iterator<Item = (&str, &str)> {
        self.args.keys().filter_map(|name| Some((name.as_str(), self.arg(name)?)))
    }

    /// Returns whether the name was declared or set in the stage or its base.
    pub fn is_declared(&self, name: &str) -> bool {
        self.args.contains_key(name) || self.env.contains_key(name)
    }

    /// Returns all names for which [`StageScope::is_declared`] is true.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.args.keys().chain(self.env.keys()).map(String::as_str)
    }
}

/// Expands the names and values of an `ENV` or `LABEL`.
///
/// # Errors
/// If a word cannot be expanded.
pub fn expand_pairs(
    pairs: &[NameValuePair],
    lexer: Lexer,
    lookup: &dyn Fn(&str) -> Option<String>,
) -> Result<Vec<(String, String)>, Error> {
    let expand = |pair: &NameValuePair| Ok((pair.name.expand(lexer, lookup)?, pair.value.expand(lexer, lookup)?));
    pairs.iter().map(expand).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dockerfile::parse;

    fn scopes(source: &str, build_args: &[(&str, &str)]) -> (GlobalScope, StageScope) {
        let file = parse("Dockerfile", source.as_bytes()).unwrap();
        let build_args = build_args.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let (local, target) = (Platform::new("linux", "amd64"), Platform::new("linux", "arm"));
        let global = GlobalScope::new(&file, &build_args, &target, &local).unwrap();
        let mut stage = StageScope::on_image(&["PATH=/bin".to_owned()]);
        for instruction in &file.instructions[1..] {
            match &instruction.kind {
                InstructionKind::Arg(args) => args.iter().for_each(|arg| stage.declare(arg, &global).unwrap()),
                InstructionKind::Env(pairs) => drop(stage.set_env(pairs, &global).unwrap()),
                _ => {}
            }
        }
        (global, stage)
    }

    #[test]
    fn global_args_apply_to_from_and_to_arg_without_a_value() {
        let (global, stage) = scopes(
            "ARG V=1 W=$V-$TARGETARCH U X=x\nFROM a\nARG W TARGETPLATFORM\nARG X=y\nARG N",
            &[("V", "2"), ("ZZ", "1"), ("HTTP_PROXY", "p")],
        );
        assert_eq!(global.lookup("W"), Some("2-arm".into()));
        assert!(global.is_declared("U") && global.lookup("U").is_none());
        assert_eq!(stage.lookup("V"), None);
        assert_eq!(stage.lookup("W"), Some("2-arm".into()));
        assert_eq!(stage.lookup("X"), Some("y".into()));
        assert_eq!(stage.lookup("TARGETPLATFORM"), Some("linux/arm/v7".into()));
        assert_eq!(stage.args().map(|(name, _)| name).collect::<Vec<_>>(), ["W", "TARGETPLATFORM", "X"]);
        assert_eq!(global.proxies().collect::<Vec<_>>(), [("HTTP_PROXY", "p"), ("http_proxy", "p")]);
        let file = parse("Dockerfile", b"ARG V\nFROM a").unwrap();
        assert_eq!(global.unused(&file), ["ZZ"]);
    }

    #[test]
    fn env_and_arg_shadow_each_other_and_env_expands_before_assigning() {
        let (_, mut stage) = scopes(
            "FROM a\nENV abc=hello\nENV abc=bye def=$abc\nENV ghi=$abc P=$PATH:/x\n\
             ENV A=env B=env C=env\nARG A=arg\nARG B\nARG D=$A\nARG C=early\nENV C=late\nARG D",
            &[("B", "given")],
        );
        for (name, value) in [
            ("def", "hello"),
            ("ghi", "bye"),
            ("P", "/bin:/x"),
            ("A", "arg"),
            ("B", "given"),
            ("C", "late"),
            ("D", "arg"),
        ] {
            assert_eq!(stage.lookup(name).as_deref(), Some(value), "{name}");
        }
        assert_eq!(stage.args().collect::<Vec<_>>(), [("A", "arg"), ("B", "given"), ("D", "arg")]);
        let seen = stage.run_env();
        assert_eq!(seen[4..], ["P=/bin:/x", "A=arg", "B=given", "C=late", "D=arg"]);
        assert_eq!(stage.env()[5..], ["A=env", "B=env", "C=late"]);
    }

    #[test]
    fn exponentially_growing_variables_are_rejected() {
        let growing = |line: &str| {
            let file = parse("Dockerfile", format!("FROM a\n{}", line.repeat(40)).as_bytes()).unwrap();
            let local = Platform::host();
            let global = GlobalScope::new(&file, &BTreeMap::new(), &local, &local).unwrap();
            let mut stage = StageScope::on_image(&["A=0123456789".to_owned()]);
            let set = |instruction: &super::super::Instruction| match &instruction.kind {
                InstructionKind::Arg(args) => args.iter().try_for_each(|arg| stage.declare(arg, &global)),
                InstructionKind::Env(pairs) => stage.set_env(pairs, &global).map(drop),
                _ => Ok(()),
            };
            file.instructions.iter().try_for_each(set).unwrap_err().to_string()
        };
        assert!(growing("ENV A=$A$A\n").contains("found a word that expands to more than"));
        assert!(growing("ARG A=$A$A\n").contains("found a word that expands to more than"));
    }

    #[test]
    fn error_in_arg_default_has_a_position() {
        let file = parse("Dockerfile", b"ARG A=${B:?no-B}\nFROM a").unwrap();
        let local = Platform::host();
        let error = GlobalScope::new(&file, &BTreeMap::new(), &local, &local).unwrap_err();
        assert_eq!(error.to_string(), "Dockerfile:1:7: B: no-B");
    }
}
