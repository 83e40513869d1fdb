//! `hoist exec`

use hoist_args::container::ExecArgs;
use hoist_cli_base::{
    CommandResult, Context, Exit,
    failure::Failure,
    spec::{self, CallerEnvironment},
    stream::{DetachKeys, SessionEnd, SessionEventHandler, SessionProtocol, TerminalSession, terminal},
};
use hoist_docker::dto::session::{ExecSessionRequest, ProcessSessionEvent};

use crate::container::{
    hints,
    run::{exit_from_event, open},
};

/// Runs a command in a running container, and passes signals on to it.
pub async fn run(cx: &Context, args: ExecArgs) -> CommandResult {
    let passes_signals = !args.detach;
    execute(cx, args, passes_signals, false).await
}

/// Like [`run`], for a program that continues afterwards: a signal that was caught once would never end it again.
pub async fn run_without_signals(cx: &Context, args: ExecArgs) -> CommandResult {
    execute(cx, args, false, false).await
}

/// Like [`run`], but the command gets SIGHUP if this process or its connection ends first.
#[hoist_toolbox::boxed(local)]
pub async fn run_with_hang_up(cx: &Context, args: ExecArgs, passes_signals: bool) -> CommandResult {
    execute(cx, args, passes_signals, true).await
}

#[hoist_toolbox::boxed(local)]
async fn execute(cx: &Context, args: ExecArgs, signals: bool, hang_up: bool) -> CommandResult {
    let container = args.words[0].clone();
    if args.words.len() < 2 {
        return Err(Failure::new("the command to run is missing")
            .hint("usage: hoist exec [OPTIONS] CONTAINER COMMAND [ARG...]"));
    }
    let detach_keys = DetachKeys::parse(args.detach_keys.as_deref())?;
    let exec = spec::exec(&args, &CallerEnvironment::from_process())?;
    terminal::check(exec.tty, exec.attach_stdin)?;
    let size = if exec.tty && !args.detach { terminal::size() } else { None };
    let (tty, stdin) = (exec.tty, exec.attach_stdin);
    let body = ExecSessionRequest {
        container: container.clone(),
        exec,
        detach: args.detach,
        wait_for_output: false,
        hang_up,
        console_size: size,
    };
    let stream = match open(cx, "/hoist/v1/exec", &body).await {
        Ok(stream) => stream,
        Err(failure) => return Err(hints::containers(cx, failure, &container).await),
    };
    let signals = signals && !tty;
    let session = TerminalSession { wire: SessionProtocol::Frames, tty, stdin, signals, detach_keys };
    let mut events = ExecEvents { detach: args.detach };
    match session.run(cx, stream, &mut events).await? {
        SessionEnd::Event(last) => match exit_from_event(&last) {
            Err(failure) => Err(hints::containers(cx, failure, &container).await),
            done => done,
        },
        SessionEnd::Detached | SessionEnd::Closed => Ok(Exit::OK),
    }
}

struct ExecEvents {
    detach: bool,
}

impl SessionEventHandler for ExecEvents {
    fn event(&mut self, event: ProcessSessionEvent) -> Result<Option<ProcessSessionEvent>, Failure> {
        Ok(match event {
            ProcessSessionEvent::Started if self.detach => Some(ProcessSessionEvent::Exit { code: 0 }),
            ProcessSessionEvent::Exit { .. } | ProcessSessionEvent::Error { .. } => Some(event),
            _ => None,
        })
    }
}
