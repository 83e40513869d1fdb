//! Converts a Dockerfile's stages to a graph of steps. Instructions that only change the configuration do not become
//! steps, so they cost nothing.

mod command;
mod lower;
mod show;
mod stage;

use std::sync::Arc;

use hoist_oci::{History, ImageConfig};
use serde::Serialize;

use crate::dockerfile::{CacheSharing, Span};
use crate::{BaseImage, NetworkChoice};

pub(crate) use lower::{BaseImageProvider, lower, references};

/// A step's number in its graph.
pub(crate) type NodeId = usize;

/// The steps of a build in dependency order, and their result.
pub(crate) struct BuildGraph {
    pub nodes: Vec<StepNode>,
    /// The target stage.
    pub target: FinishedStage,
    /// Warnings for the user.
    pub warnings: Vec<(String, Span)>,
}

/// A complete stage: a file tree, and the configuration to run it with.
#[derive(Clone)]
pub(crate) struct FinishedStage {
    /// `None` means the empty tree.
    pub tree: Option<NodeId>,
    pub config: ImageConfig,
    /// The additions to the base's history: a line, and the step that created its layer.
    pub history: Vec<(History, Option<NodeId>)>,
}

pub(crate) struct StepNode {
    /// `[build 2/5] RUN make`
    pub name: String,
    pub stage: String,
    pub span: Span,
    /// The instruction as one line.
    pub instruction: String,
    /// The tree that the step modifies; `None` means the empty tree.
    pub parent: Option<NodeId>,
    pub op: StepOp,
    /// Whether the cache must not be used for the step's result.
    pub fresh: bool,
}

/// The operation of a step.
pub(crate) enum StepOp {
    /// Uses an image's tree.
    Image(BaseImage),
    Run(Box<RunOp>),
    Copy(Box<CopyOp>),
    /// Creates a directory if it does not exist.
    Workdir(WorkdirOp),
}

/// A working directory.
#[derive(Debug, Clone)]
pub(crate) struct WorkdirOp {
    /// An absolute path.
    pub path: String,
    /// The owner of the directory and of its missing parents; `user[:group]`, empty for root.
    pub user: String,
}

/// The source of files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) enum FileOrigin {
    /// The tree of a step; `None` means the empty one.
    Tree(Option<NodeId>),
    /// A context; the main one has no name.
    Context(Option<String>),
}

/// A command to run.
#[derive(Debug, Clone)]
pub(crate) struct RunOp {
    pub args: Vec<String>,
    pub env: Arc<Vec<String>>,
    /// Variables that the command sees, but that are not part of the cache key.
    pub hidden_env: Vec<String>,
    pub cwd: String,
    pub user: String,
    pub mounts: Vec<StepMount>,
    pub network: NetworkChoice,
    pub insecure: bool,
    /// A separate script file: its name and content.
    pub script: Option<(String, String)>,
    /// The full names of the devices that the command can access.
    pub devices: Vec<String>,
    /// The platform of the image's executables, if it differs from this machine's.
    pub foreign: Option<String>,
}

#[derive(Debug, Clone)]
pub(crate) struct StepMount {
    pub target: String,
    pub kind: MountKind,
}

#[derive(Debug, Clone)]
pub(crate) enum MountKind {
    Bind {
        from: FileOrigin,
        source: String,
        writable: bool,
    },
    Cache {
        id: String,
        from: Option<FileOrigin>,
        source: String,
        sharing: CacheSharing,
        read_only: bool,
        mode: u32,
        uid: u32,
        gid: u32,
    },
    Tmpfs {
        size: Option<u64>,
    },
    /// A secret as a file, as a variable, or both.
    Secret {
        id: String,
        file: bool,
        env: Option<String>,
        mode: u32,
        uid: u32,
        gid: u32,
    },
    Ssh {
        id: String,
        mode: u32,
        uid: u32,
        gid: u32,
    },
}

/// Files to copy.
#[derive(Debug, Clone)]
pub(crate) struct CopyOp {
    pub from: FileOrigin,
    /// Paths and patterns in `from`.
    pub sources: Vec<String>,
    pub inline: Vec<InlineFile>,
    pub remote: Vec<RemoteSource>,
    /// The absolute destination path.
    pub destination: String,
    /// Whether it was written with a trailing slash.
    pub directory: bool,
    pub chown: Option<String>,
    pub chmod: Option<String>,
    pub exclude: Vec<String>,
    pub parents: bool,
    pub link: bool,
    /// Whether local archives are unpacked.
    pub unpack: bool,
}

/// A file from a heredoc.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct InlineFile {
    pub name: String,
    pub content: String,
}

/// A source from the network.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct RemoteSource {
    pub url: String,
    pub git: bool,
    pub checksum: Option<String>,
    pub keep_git_dir: bool,
    pub unpack: bool,
}

impl StepNode {
    /// Returns the steps whose trees this step needs.
    pub(crate) fn inputs(&self) -> Vec<NodeId> {
        let tree = |origin: &FileOrigin| match origin {
            FileOrigin::Tree(node) => *node,
            FileOrigin::Context(_) => None,
        };
        let mut inputs: Vec<NodeId> = self.parent.into_iter().collect();
        match &self.op {
            StepOp::Copy(copy) => inputs.extend(tree(&copy.from)),
            StepOp::Run(run) => inputs.extend(run.mounts.iter().filter_map(|mount| match &mount.kind {
                MountKind::Bind { from, .. } => tree(from),
                MountKind::Cache { from, .. } => from.as_ref().and_then(tree),
                _ => None,
            })),
            StepOp::Image(_) | StepOp::Workdir(_) => {}
        }
        inputs.dedup();
        inputs
    }
}
