//! `hoist start`

use hoist_args::container::StartArgs;
use hoist_cli_base::{
    CommandResult, Context, Exit,
    client::DaemonRequest,
    each::each_in_order,
    failure::Failure,
    stream::{DetachKeys, SessionEnd, terminal},
};

use crate::{
    checkpoint::directory,
    container::{attach, hints, path},
};

/// The checkpoint from which a container is restored, if any.
struct CheckpointSource {
    checkpoint: Option<String>,
    dir: Option<String>,
}

impl CheckpointSource {
    fn ask<'a>(&self, cx: &'a Context, name: &str) -> DaemonRequest<'a> {
        let request = cx.client.post(path(name, "start"));
        request.query_opt("checkpoint", self.checkpoint.as_ref()).query_opt("checkpoint-dir", self.dir.as_ref())
    }
}

/// Starts containers. With `-a` or `-i` there is only one, and its exit code is returned.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: StartArgs) -> CommandResult {
    if args.checkpoint.is_some() && args.containers.len() > 1 {
        return Err(Failure::usage("only one container can be restored at a time"));
    }
    let from = CheckpointSource { checkpoint: args.checkpoint.clone(), dir: directory(args.checkpoint_dir.clone())? };
    if args.attach || args.interactive {
        let [name] = args.containers.as_slice() else {
            return Err(Failure::new("--attach and --interactive work with only one container at a time"));
        };
        return attached(cx, name, &args, &from).await;
    }
    let from = &from;
    each_in_order(cx, &args.containers, |name| async move {
        match from.ask(cx, name).done().await {
            Ok(()) => Ok(name.to_owned()),
            Err(err) => Err(hints::containers(cx, err.into(), name).await),
        }
    })
    .await
}

async fn attached(cx: &Context, name: &str, args: &StartArgs, from: &CheckpointSource) -> CommandResult {
    let keys = DetachKeys::parse(args.detach_keys.as_deref())?;
    let target = attach::target(cx, name).await?;
    let stream =
        attach::open(cx, &target, args.interactive, attach::AttachStreamOptions::default(), &args.detach_keys).await?;
    let session = attach::session(&target, stream.1.as_deref(), args.interactive, true, keys);
    terminal::check(session.tty, session.stdin)?;
    let exit = attach::PendingExit::register(cx, &target.id, "next-exit").await?;
    from.ask(cx, &target.id).done().await?;
    attach::resize(cx, &target).await;
    match session.run(cx, stream.0, &mut ()).await? {
        SessionEnd::Detached => Ok(Exit::OK),
        _ => exit.wait().await,
    }
}
