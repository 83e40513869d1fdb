//! Commands for interactive sessions.

mod create;
mod lifecycle;
mod ls;
mod open;
mod ssh;
mod update;

use hoist_docker::JOB_CONTAINER_HEADER;

pub use ssh::ssh_config;

use crate::{CommandResult, Context, args::session::SessionCommand, client::path_segment};

const SESSIONS_PATH: &str = "/hoist/v1/sessions";
/// The end of the host names of sessions.
const HOST_SUFFIX: &str = ".hoist";

fn path(name: &str) -> String {
    format!("{SESSIONS_PATH}/{}", path_segment(name).replace('/', "%2F"))
}

/// Runs a subcommand of `hoist session`.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, command: SessionCommand) -> CommandResult {
    use SessionCommand as C;
    // A worker forwards requests with this header to a manager, which knows where the session's container is.
    let cx = &Context { client: cx.client.clone().with_header(JOB_CONTAINER_HEADER), ..cx.clone() };
    match command {
        C::Create(args) => create::run(cx, *args).await,
        C::Ls(args) => ls::run(cx, args).await,
        C::Start(args) => lifecycle::start(cx, args).await,
        C::Stop(args) => lifecycle::stop(cx, args).await,
        C::Update(args) => update::run(cx, args).await,
        C::Rm(args) => lifecycle::remove(cx, args).await,
        C::Open(args) => open::run(cx, args).await,
        C::SshConfig(_) => unreachable!("it is run without a daemon"),
        C::Proxy(args) => ssh::proxy(cx, args).await,
    }
}
