//! Commands for stacks: compose files deployed to the cluster.
//!
//! A stack is a project, and is deployed in the same way as with `hoist up`. Services that other clients have created
//! with a stack's label are listed and removed too.

pub mod config;
pub mod deploy;
pub mod ls;
pub mod ps;
pub mod rm;
pub mod services;

use hoist_docker::dto::service as dto;

use crate::{
    Context,
    client::filters,
    commands::{compose::ProjectArgs, service::ls as services_ls},
    failure::Failure,
    progress::Mode,
};

/// The label of all objects that belong to a stack.
pub const STACK_NAMESPACE_LABEL: &str = "com.docker.stack.namespace";

/// Returns the filter for a stack's objects.
fn label(stack: &str) -> String {
    format!("label={STACK_NAMESPACE_LABEL}={stack}")
}

/// Returns the services of a stack.
async fn services_of(cx: &Context, stack: &str) -> Result<Vec<dto::Service>, Failure> {
    services_ls::list(cx, filters(&[label(stack)])?).await
}

/// Returns the flags of `hoist compose` for a stack.
fn project_args(files: &[std::path::PathBuf], stack: Option<&str>, quiet: bool) -> ProjectArgs {
    ProjectArgs {
        files: files.to_vec(),
        project_name: stack.map(str::to_owned),
        progress: quiet.then_some(Mode::Quiet),
        ..ProjectArgs::default()
    }
}

fn nothing_in(stack: &str) -> Failure {
    Failure::new(format!("nothing found in stack: {stack}"))
}
