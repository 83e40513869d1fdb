//! `hoist session create`

use hoist_proto::{
    spec::{JobBatch, Session, SessionSpec},
    unit,
};

use super::{HOST_SUFFIX, SESSIONS_PATH};
use crate::{
    CommandResult, Context, Exit,
    args::{job::SubmitFlags, session::SessionCreateArgs},
    commands::job,
    credentials,
    failure::Failure,
    spec::CallerEnvironment,
};

pub async fn run(cx: &Context, args: SessionCreateArgs) -> CommandResult {
    let SessionCreateArgs { session: name, idle, submit: mut flags } = args;
    let idle = parse_idle(&idle)?;
    reject_batch_flags(&flags)?;
    if flags.words.is_empty() && flags.job.image.is_none() && flags.job.service.is_none() {
        let image = job::partition_image(cx, flags.job.partition.as_ref()).await?;
        flags.words.push(image.ok_or_else(|| {
            Failure::usage("the session needs an image, as its partition has no default")
                .hint("usage: hoist session create SESSION [OPTIONS] IMAGE")
        })?);
    }
    flags.lifecycle.name = Some(name.clone());
    let mut request = job::resolve(cx, flags).await?.request(cx).await?;

    let submitter = CallerEnvironment::for_daemon(&cx.client).await?.account();
    if submitter.is_none() && request.spec.container.image == JobBatch::NODE_FILES_IMAGE {
        return Err(Failure::usage(
            "a session on the node's own files needs your account there, which this daemon does not tell",
        )
        .hint("upgrade the cluster, run this command there with ssh HOST hoist session create …, or name an image"));
    }

    request.spec.session = Some(SessionSpec { idle: (!idle.is_zero()).then_some(idle), submitter });
    let auth = credentials::header_for(cx, &request.spec.container.image)?;
    let sent = cx.client.post(SESSIONS_PATH).header_opt("x-registry-auth", auth).json(&request)?.read().await;
    let session: Session = sent.map_err(|error| Failure::from(error).code(Failure::USAGE))?;
    if let Some(allowed) = session.idle.filter(|allowed| *allowed < idle) {
        cx.printer
            .say(format!("the queue's rules stop it when it has been idle for {}", unit::format_duration(allowed)));
    }

    cx.printer.line(&name)?;
    if cx.printer.err_is_terminal() {
        cx.printer
            .say(format!("connect with ssh {name}{HOST_SUFFIX}; hoist session ssh-config prints the entry for it"));
    }
    Ok(Exit::OK)
}

pub(super) fn parse_idle(text: &str) -> Result<std::time::Duration, Failure> {
    unit::parse_duration(text).map_err(|error| Failure::usage(format!("--idle: {error}")))
}

/// Rejects the flags that never reach the queue, which refuses the others.
fn reject_batch_flags(flags: &SubmitFlags) -> Result<(), Failure> {
    let job = &flags.job;
    let given = [
        (job.cron.is_some(), "--cron"),
        (job.script.is_some(), "--script"),
        (job.send.is_some(), "--send"),
        (flags.lifecycle.name.is_some(), "--name"),
    ];
    match given.into_iter().find(|(is_given, _)| *is_given) {
        Some((_, flag)) => Err(Failure::usage(format!("{flag} is not supported for sessions"))),
        None => Ok(()),
    }
}
