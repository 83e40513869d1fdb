//! Converts a Dockerfile's stages to a graph of steps. Instructions that only change the configuration do not become
//! steps, so they cost nothing.

mod command;
mod lower;
mod show;
mod stage;

use std::sync::Arc;

use hoist_oci::{History, ImageConfig};
use serde::Serialize;

use crate::dockerfile::{Sharing, Span};
use crate::{BaseImage, NetworkChoice};

pub(crate) use lower::{Bases, lower, references};

/// A step's number in its graph.
pub(crate) type NodeId = usize;

/// The steps of a build, each after those that it needs, and their result.
pub(crate) struct Graph {
    pub nodes: Vec<Node>,
    /// The target stage.
    pub target: Stage,
    /// Warnings for the user.
    pub warnings: Vec<(String, Span)>,
}

/// A complete stage: a file tree, and the configuration to run it with.
#[derive(Clone)]
pub(crate) struct Stage {
    /// `None` means the empty tree.
    pub tree: Option<NodeId>,
    pub config: ImageConfig,
    /// The additions to the base's history: a line, and the step that created its layer.
    pub history: Vec<(History, Option<NodeId>)>,
}

/// A step.
pub(crate) struct Node {
    /// `[build 2/5] RUN make`
    pub name: String,
    pub stage: String,
    pub span: Span,
    /// The instruction as one line.
    pub instruction: String,
    /// The tree that it changes; `None` means the empty one.
    pub parent: Option<NodeId>,
    pub op: Op,
    /// Whether the cache must not be used for its result.
    pub fresh: bool,
}

/// The operation of a step.
pub(crate) enum Op {
    /// Uses an image's tree.
    Image(BaseImage),
    Run(Box<Run>),
    Copy(Box<Copy>),
    /// Creates a directory if it does not exist.
    Workdir(Workdir),
}

/// A working directory.
#[derive(Debug, Clone)]
pub(crate) struct Workdir {
    /// An absolute path.
    pub path: String,
    /// The owner of the directory and of its missing parents; `user[:group]`, empty for root.
    pub user: String,
}

/// The source of files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) enum Origin {
    /// The tree of a step; `None` means the empty one.
    Tree(Option<NodeId>),
    /// A context; the main one has no name.
    Context(Option<String>),
}

/// A command to run.
#[derive(Debug, Clone)]
pub(crate) struct Run {
    pub args: Vec<String>,
    pub env: Arc<Vec<String>>,
    /// Variables that the command sees, but that are not part of the cache key.
    pub hidden_env: Vec<String>,
    pub cwd: String,
    pub user: String,
    pub mounts: Vec<Mount>,
    pub network: NetworkChoice,
    pub insecure: bool,
    /// A separate script file: its name and content.
    pub script: Option<(String, String)>,
    /// The full names of the devices that it gets.
    pub devices: Vec<String>,
    /// The platform of its programs, if it differs from this machine's.
    pub foreign: Option<String>,
}

#[derive(Debug, Clone)]
pub(crate) struct Mount {
    pub target: String,
    pub kind: MountKind,
}

#[derive(Debug, Clone)]
pub(crate) enum MountKind {
    Bind {
        from: Origin,
        source: String,
        writable: bool,
    },
    Cache {
        id: String,
        from: Option<Origin>,
        source: String,
        sharing: Sharing,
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
pub(crate) struct Copy {
    pub from: Origin,
    /// Paths and patterns in `from`.
    pub sources: Vec<String>,
    pub inline: Vec<Inline>,
    pub remote: Vec<Remote>,
    /// An absolute path.
    pub destination: String,
    /// Whether it was written with a trailing slash, or there are several sources.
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
pub(crate) struct Inline {
    pub name: String,
    pub content: String,
}

/// A source from the network.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Remote {
    pub url: String,
    pub git: bool,
    pub checksum: Option<String>,
    pub keep_git_dir: bool,
    pub unpack: bool,
}

impl Node {
    /// Returns the steps whose trees it needs.
    pub(crate) fn inputs(&self) -> Vec<NodeId> {
        let tree = |origin: &Origin| match origin {
            Origin::Tree(node) => *node,
            Origin::Context(_) => None,
        };
        let mut inputs: Vec<NodeId> = self.parent.into_iter().collect();
        match &self.op {
            Op::Copy(copy) => inputs.extend(tree(&copy.from)),
            Op::Run(run) => inputs.extend(run.mounts.iter().filter_map(|mount| match &mount.kind {
                MountKind::Bind { from, .. } => tree(from),
                MountKind::Cache { from, .. } => from.as_ref().and_then(tree),
                _ => None,
            })),
            Op::Image(_) | Op::Workdir(_) => {}
        }
        inputs.dedup();
        inputs
    }
}
