//! `hoist session update`

use hoist_proto::spec::{Session, SessionChange};

use super::{create, lifecycle, ls, path};
use crate::{
    CommandResult, Context, Exit,
    args::{job::SubmitFlags, session::SessionUpdateArgs},
    commands::job,
    failure::Failure,
};

/// The answer to a valid change that a running session cannot get.
const NEEDS_RESTART_STATUS: u16 = 409;

pub async fn run(cx: &Context, args: SessionUpdateArgs) -> CommandResult {
    let name = &args.session;
    let change = parse_change(&args)?;
    if change == SessionChange::default() {
        return Err(Failure::usage("nothing to change: use --gpus, --cpus, --memory, --time, --idle or --partition"));
    }

    let request = || cx.client.post(format!("{}/update", path(name))).json(&change);
    let session = match request()?.read::<Session>().await {
        Err(error) if args.restart && error.status() == Some(NEEDS_RESTART_STATUS) => {
            lifecycle::stop_one(cx, name).await?;
            request()?.done().await?;
            cx.client.post(format!("{}/start", path(name))).read().await?
        }
        answer => answer?,
    };

    ls::print(cx, args.format.format.as_deref(), session)?;
    Ok(Exit::OK)
}

fn parse_change(args: &SessionUpdateArgs) -> Result<SessionChange, Failure> {
    // The values mean what they mean for `create`, whose parser needs some image.
    let mut flags = SubmitFlags { words: vec!["scratch".to_owned()], ..SubmitFlags::default() };
    flags.resources.gpus = args.gpus.clone().filter(|gpus| gpus != "0");
    flags.resources.limits.cpus.clone_from(&args.cpus);
    flags.resources.limits.memory.clone_from(&args.memory);
    let resources = job::container_of_flags(&flags)?.resources;

    Ok(SessionChange {
        nano_cpus: args.cpus.as_ref().map(|_| resources.nano_cpus.unwrap_or(0)),
        memory: args.memory.as_ref().map(|_| resources.memory.unwrap_or(0)),
        gpus: args.gpus.as_ref().map(|_| resources.device_requests),
        time_limit: job::time_limit(args.time.as_deref())?,
        idle: args.idle.as_deref().map(create::parse_idle).transpose()?,
        partition: args.partition.clone(),
    })
}
