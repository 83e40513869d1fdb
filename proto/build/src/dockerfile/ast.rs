//! The parsed form of a Dockerfile: directives and instructions with their flags, before any expansion.

use super::Span;

/// A piece of the file: the text with continued lines joined, quotes and variables as written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SpannedWord {
    pub text: String,
    pub span: Span,
}

/// A parsed Dockerfile.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dockerfile {
    /// The name of the file in errors and warnings.
    pub name: String,
    pub directives: ParserDirectives,
    /// The instructions in file order, including the global `ARG`s before the first `FROM`.
    pub instructions: Vec<Instruction>,
    /// Instructions that contain an empty line, which is deprecated: the index in `instructions`, and the position of
    /// the line.
    pub empty_continuations: Vec<(usize, Span)>,
}

/// The parser directives at the top of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParserDirectives {
    pub syntax: Option<SpannedWord>,
    /// The escape character: `\` by default, or `` ` ``.
    pub escape: char,
    pub check: Option<CheckDirective>,
}

/// `# check=skip=…;error=…`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CheckDirective {
    /// The names of checks not to run; `all` disables every check.
    pub skip: Vec<SpannedWord>,
    /// The names of experimental checks to run; `all` enables every one.
    pub experimental: Vec<SpannedWord>,
    /// Whether a warning fails the build.
    pub error: bool,
    pub span: Span,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Instruction {
    /// The keyword as written; comparisons must ignore case.
    pub keyword: SpannedWord,
    pub span: Span,
    /// The instruction as one line (continued lines joined, no comments): for progress and history.
    pub source: String,
    /// The comment lines directly above the instruction, without `#`.
    pub doc: Vec<SpannedWord>,
    pub kind: InstructionKind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InstructionKind {
    From(FromInstruction),
    Arg(Vec<ArgDecl>),
    Env(Vec<NameValuePair>),
    Label(Vec<NameValuePair>),
    Run(RunInstruction),
    Copy(CopyInstruction),
    Add(AddInstruction),
    Cmd(CommandForm),
    Entrypoint(CommandForm),
    Shell(Vec<SpannedWord>),
    Healthcheck(Healthcheck),
    Expose(Vec<SpannedWord>),
    Volume(Vec<SpannedWord>),
    User(SpannedWord),
    Workdir(SpannedWord),
    Stopsignal(SpannedWord),
    Maintainer(SpannedWord),
    /// The trigger, parsed now but run by a build that uses the image; its `source` is what the image records.
    Onbuild(Box<Instruction>),
}

/// `FROM [--platform=…] image [AS name]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FromInstruction {
    pub platform: Option<SpannedWord>,
    pub image: SpannedWord,
    /// The keyword `AS` as written, and the name.
    pub alias: Option<(SpannedWord, SpannedWord)>,
}

/// `ARG name[=default]`; one of possibly several.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArgDecl {
    pub name: SpannedWord,
    pub default: Option<SpannedWord>,
}

/// `name=value` of `ENV` and `LABEL`; both are expanded for labels, the value alone for variables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NameValuePair {
    pub name: SpannedWord,
    pub value: SpannedWord,
    /// Whether the pair was written in the legacy form `ENV name value`.
    pub legacy: bool,
}

/// A command in shell form or exec form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommandForm {
    /// A command for the current shell, without its heredocs.
    Shell(SpannedWord),
    /// A JSON array, as decoded words.
    Exec(Vec<SpannedWord>),
}

/// A here-document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heredoc {
    /// The delimiter without quotes; for `COPY` and `ADD` also the file's name if the destination is a directory.
    pub name: String,
    /// The lines, including line endings; for `<<-`, the leading tabs are already removed.
    pub content: String,
    /// Whether variables are expanded, because the delimiter was not quoted (`COPY`, `ADD`).
    pub expand: bool,
    /// Whether the heredoc was opened with `<<-`.
    pub strip_tabs: bool,
    /// The descriptor before `<<`, 0 if none.
    pub fd: u32,
    /// The position of the word `<<EOF` in the instruction.
    pub span: Span,
    /// The position of the lines.
    pub content_span: Span,
}

/// A boolean flag: `--link`, `--link=false`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BoolFlag {
    pub on: bool,
    pub span: Option<Span>,
}

/// The `RUN` instruction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunInstruction {
    pub mounts: Vec<MountFlag>,
    pub network: Option<(NetworkMode, Span)>,
    pub security: Option<(SecurityMode, Span)>,
    pub devices: Vec<RunDevice>,
    pub command: CommandForm,
    /// The heredocs in the order of their `<<` markers; see [`RunInstruction::script`].
    pub heredocs: Vec<Heredoc>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NetworkMode {
    Default,
    None,
    Host,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecurityMode {
    Sandbox,
    Insecure,
}

/// `--device=name[,required]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunDevice {
    pub name: SpannedWord,
    pub required: bool,
}

/// `--mount=…`; words may contain variables, except in `from` and the kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MountFlag {
    pub kind: MountKind,
    pub target: Option<SpannedWord>,
    pub span: Span,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MountKind {
    /// A bind mount from the build context, or from `from` if it is set.
    Bind { from: Option<SpannedWord>, source: Option<SpannedWord>, writable: bool },
    Cache {
        /// Defaults to the target's path.
        id: Option<SpannedWord>,
        from: Option<SpannedWord>,
        source: Option<SpannedWord>,
        /// A [`CacheSharing`].
        sharing: Option<SpannedWord>,
        read_only: bool,
        /// Octal; defaults to 0755.
        mode: Option<SpannedWord>,
        uid: Option<SpannedWord>,
        gid: Option<SpannedWord>,
    },
    /// `size` as written, such as `64m`.
    Tmpfs { size: Option<SpannedWord> },
    Secret {
        /// Defaults to the last component of the target's path.
        id: Option<SpannedWord>,
        env: Option<SpannedWord>,
        required: bool,
        /// Octal; defaults to 0400.
        mode: Option<SpannedWord>,
        uid: Option<SpannedWord>,
        gid: Option<SpannedWord>,
    },
    Ssh {
        /// Defaults to `default`.
        id: Option<SpannedWord>,
        required: bool,
        /// Octal; defaults to 0600.
        mode: Option<SpannedWord>,
        uid: Option<SpannedWord>,
        gid: Option<SpannedWord>,
    },
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CacheSharing {
    #[default]
    Shared,
    Private,
    Locked,
}

impl CacheSharing {
    /// Returns the mode with this name, in any case.
    pub fn named(name: &str) -> Option<Self> {
        match name.to_ascii_lowercase().as_str() {
            "shared" => Some(Self::Shared),
            "private" => Some(Self::Private),
            "locked" => Some(Self::Locked),
            _ => None,
        }
    }
}

/// The common part of `COPY` and `ADD`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyArguments {
    pub sources: Vec<CopySource>,
    pub destination: SpannedWord,
    pub chown: Option<SpannedWord>,
    pub chmod: Option<SpannedWord>,
    pub link: BoolFlag,
    pub exclude: Vec<SpannedWord>,
    /// Whether the arguments were written as a JSON array.
    pub exec_form: bool,
}

/// One source of a `COPY` or `ADD`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CopySource {
    /// A path or pattern; for `ADD` also a URL or git repository.
    Path(SpannedWord),
    Heredoc(Heredoc),
}

/// The `COPY` instruction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyInstruction {
    pub transfer: CopyArguments,
    pub from: Option<SpannedWord>,
    pub parents: BoolFlag,
}

/// The `ADD` instruction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddInstruction {
    pub transfer: CopyArguments,
    pub checksum: Option<SpannedWord>,
    pub keep_git_dir: BoolFlag,
    /// If unset, local archives are unpacked and downloaded ones are not.
    pub unpack: Option<BoolFlag>,
}

/// The `HEALTHCHECK` instruction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Healthcheck {
    None,
    /// The times are Go durations. Omitted times and retries are 0.
    Cmd {
        command: CommandForm,
        interval_ns: u64,
        timeout_ns: u64,
        start_period_ns: u64,
        start_interval_ns: u64,
        retries: u32,
    },
}

impl Instruction {
    /// Returns the keyword in upper case.
    pub fn name(&self) -> String {
        self.keyword.text.to_ascii_uppercase()
    }
}

impl SpannedWord {
    pub fn new(text: impl Into<String>, span: Span) -> Self {
        Self { text: text.into(), span }
    }
}
