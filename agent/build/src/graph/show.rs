//! Formats a graph as text, for tests and for users who want to see what a build would do.

use std::fmt;

use super::{BuildGraph, FileOrigin, MountKind, StepNode, StepOp};

impl fmt::Display for BuildGraph {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (id, node) in self.nodes.iter().enumerate() {
            write!(f, "{id}")?;
            if let Some(parent) = node.parent {
                write!(f, " on {parent}")?;
            }
            writeln!(f, ": {}", StepDisplay(node))?;
        }
        match self.target.tree {
            Some(tree) => writeln!(f, "result: {tree}"),
            None => writeln!(f, "result: nothing"),
        }
    }
}

struct StepDisplay<'a>(&'a StepNode);

impl fmt::Display for StepDisplay<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let origin = |origin: &FileOrigin| match origin {
            FileOrigin::Tree(Some(node)) => format!("step {node}"),
            FileOrigin::Tree(None) => "nothing".to_owned(),
            FileOrigin::Context(None) => "the context".to_owned(),
            FileOrigin::Context(Some(name)) => format!("context {name}"),
        };
        match &self.0.op {
            StepOp::Image(image) => write!(f, "image {}", image.name),
            StepOp::Workdir(dir) => write!(f, "directory {}", dir.path),
            StepOp::Run(run) => {
                write!(f, "run {:?} in {}", run.args, run.cwd)?;
                for mount in &run.mounts {
                    match &mount.kind {
                        MountKind::Bind { from, source, .. } => write!(f, ", bind {source} of {}", origin(from))?,
                        MountKind::Cache { id, .. } => write!(f, ", cache {id}")?,
                        MountKind::Tmpfs { .. } => write!(f, ", tmpfs")?,
                        MountKind::Secret { id, .. } => write!(f, ", secret {id}")?,
                        MountKind::Ssh { id, .. } => write!(f, ", ssh {id}")?,
                    }
                    write!(f, " at {}", mount.target)?;
                }
                Ok(())
            }
            StepOp::Copy(copy) => {
                let inline = copy.inline.iter().map(|inline| format!("<<{}", inline.name));
                let remote = copy.remote.iter().map(|remote| remote.url.clone());
                let all: Vec<String> = copy.sources.iter().cloned().chain(inline).chain(remote).collect();
                write!(f, "copy {} of {} to {}", all.join(" "), origin(&copy.from), copy.destination)
            }
        }
    }
}
