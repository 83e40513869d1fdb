//! The commands, one function each.

use std::io;
use std::path::PathBuf;
use std::str::FromStr;

use nix::sys::signal::Signal;

use super::args::{OciCli, OciCommand, OciCreateArgs, OciExecArgs, OciKillArgs, OciListArgs, OciRunArgs, TableOrJson};
use super::{OciCommandResult, debug, events, features, print, print_json, report, spec, tables, update};
use crate::container::foreground::{ForwardedSignals, wait_in_foreground};
use crate::container::{Error, OciContainerRecord, OciContainerRuntime, OciCreateOptions, OciExecOptions, io_error};
use crate::sys;

/// The exit code of errors.
const ERROR_EXIT_CODE: i32 = 1;
/// The exit code of errors in `exec`, whose other codes are those of the process that it runs.
const EXEC_ERROR_EXIT_CODE: i32 = 255;

fn failed(error: Error) -> (Error, i32) {
    (error, ERROR_EXIT_CODE)
}

pub(super) fn run(cli: &OciCli, runtime: &OciContainerRuntime) -> OciCommandResult {
    match &cli.command {
        OciCommand::Create(create) => {
            let record = runtime.create(&create.id, create_options(create, false)?).map_err(failed)?;
            warn_of_ambient_capabilities(cli, runtime, &record);
            debug(cli, || made(&record, "is waiting to be started"));
            Ok(0)
        }
        OciCommand::Start { id } => {
            runtime.start(id).map_err(failed)?;
            debug(cli, || format!("container {id}: the command is running"));
            Ok(0)
        }
        OciCommand::Run(run) => run_container(cli, runtime, run),
        OciCommand::State { id } => {
            print_json(&runtime.state(id).map_err(failed)?)?;
            Ok(0)
        }
        OciCommand::Kill(kill) => kill_container(runtime, kill).map(|()| 0).map_err(failed),
        OciCommand::Delete(delete) => {
            for warning in runtime.delete(&delete.id, delete.force).map_err(failed)? {
                report(cli, "warning", &warning);
            }
            Ok(0)
        }
        OciCommand::Exec(exec) => exec_in(cli, runtime, exec).map_err(|error| (error, EXEC_ERROR_EXIT_CODE)),
        OciCommand::List(options) => list(cli, runtime, options),
        OciCommand::Ps(options) => {
            let pids = runtime.processes(&options.id).map_err(failed)?;
            match options.format {
                TableOrJson::Json => print(&format!("{}\n", serde_json::json!(pids)))?,
                TableOrJson::Table if options.ps_options.is_empty() => print(&tables::processes(&pids))?,
                TableOrJson::Table => print(&tables::processes_from_ps(&options.ps_options, &pids).map_err(failed)?)?,
            }
            Ok(0)
        }
        OciCommand::Pause { id } => runtime.pause(id).map(|()| 0).map_err(failed),
        OciCommand::Resume { id } => runtime.resume(id).map(|()| 0).map_err(failed),
        OciCommand::Update(options) => update::run(runtime, options).map(|()| 0).map_err(failed),
        OciCommand::Events(options) => events::run(runtime, options),
        OciCommand::Features => {
            print_json(&features::features())?;
            Ok(0)
        }
        OciCommand::Spec(options) => spec::write(options).map(|()| 0).map_err(failed),
        OciCommand::Checkpoint(_) => Err(failed(Error::Usage("checkpoint is not supported".into()))),
        OciCommand::Restore(_) => Err(failed(Error::Usage("restore is not supported".into()))),
    }
}

/// The specification asks for a warning instead of an error if a capability cannot be granted.
fn warn_of_ambient_capabilities(cli: &OciCli, runtime: &OciContainerRuntime, record: &OciContainerRecord) {
    let Ok(spec) = runtime.spec(record) else { return };
    let Some(sets) = spec.process().as_ref().and_then(|process| process.capabilities().as_ref()) else { return };
    for capability in sets.ambient().iter().flatten() {
        if ![sets.permitted(), sets.inheritable()].iter().all(|set| set.iter().any(|set| set.contains(capability))) {
            let why = "it must also be permitted and inheritable";
            report(cli, "warning", &format!("can't raise ambient capability CAP_{capability}: {why}"));
        }
    }
}

/// Returns the debug message for a container that was created.
fn made(record: &OciContainerRecord, state: &str) -> String {
    let (id, pid, bundle) = (&record.id, record.pid, record.bundle.display());
    format!("container {id} of bundle {bundle}: process {pid} in cgroup {} {state}", record.cgroup)
}

fn create_options(create: &OciCreateArgs, keep_terminal: bool) -> Result<OciCreateOptions, (Error, i32)> {
    Ok(OciCreateOptions {
        bundle: create.bundle.clone(),
        console_socket: create.console_socket.clone(),
        pid_file: create.pid_file.clone(),
        pidfd_socket: create.pidfd_socket.clone(),
        no_pivot: create.no_pivot,
        no_new_keyring: create.no_new_keyring,
        preserved: preserved(create.preserve_fds).map_err(failed)?,
        keep_terminal,
    })
}

fn preserved(count: u32) -> Result<Vec<std::os::fd::OwnedFd>, Error> {
    sys::inherited_fds(count).map_err(io_error(format!("--preserve-fds {count}")))
}

fn run_container(cli: &OciCli, runtime: &OciContainerRuntime, run: &OciRunArgs) -> OciCommandResult {
    let id = &run.create.id;
    let options = create_options(&run.create, !run.detach)?;
    // Block signals before the container exists, so that none is lost in between.
    let signals = if run.detach {
        None
    } else {
        Some(ForwardedSignals::take().map_err(io_error("take signals")).map_err(failed)?)
    };
    let (record, launched) = runtime.run(id, options).map_err(failed)?;
    warn_of_ambient_capabilities(cli, runtime, &record);
    debug(cli, || made(&record, "is running the command"));
    let Some(signals) = signals else { return Ok(0) };
    let code = wait_in_foreground(&launched, &signals)
        .map_err(io_error(format!("wait for container {id}")))
        .map_err(failed)?;
    if !run.keep {
        for warning in runtime.delete(id, true).map_err(failed)? {
            report(cli, "warning", &warning);
        }
    }
    Ok(code)
}

fn kill_container(runtime: &OciContainerRuntime, kill: &OciKillArgs) -> Result<(), Error> {
    runtime.kill(&kill.id, signal_number(&kill.signal)?, kill.all)
}

/// Parses a signal such as `9`, `KILL`, `SIGKILL` or `SIGRTMIN+3`.
fn signal_number(text: &str) -> Result<i32, Error> {
    let unknown = || Error::Usage(format!("unknown signal {text:?}"));
    if let Ok(number) = text.parse::<i32>() {
        return if (0..=libc::SIGRTMAX()).contains(&number) { Ok(number) } else { Err(unknown()) };
    }
    let upper = text.to_ascii_uppercase();
    let name = upper.strip_prefix("SIG").unwrap_or(&upper);
    let realtime = |rest: &str, base: i32| {
        let offset = if rest.is_empty() { Some(0) } else { rest.parse::<i32>().ok() };
        offset.map(|offset| base + offset).filter(|number| (libc::SIGRTMIN()..=libc::SIGRTMAX()).contains(number))
    };
    if let Some(rest) = name.strip_prefix("RTMIN") {
        return realtime(rest, libc::SIGRTMIN()).ok_or_else(unknown);
    }
    if let Some(rest) = name.strip_prefix("RTMAX") {
        return realtime(rest, libc::SIGRTMAX()).ok_or_else(unknown);
    }
    Signal::from_str(&format!("SIG{name}")).map(|signal| signal as i32).map_err(|_| unknown())
}

fn exec_in(cli: &OciCli, runtime: &OciContainerRuntime, exec: &OciExecArgs) -> Result<i32, Error> {
    let signals = if exec.detach { None } else { Some(ForwardedSignals::take().map_err(io_error("take signals"))?) };
    let launched = runtime.exec(
        &exec.id,
        OciExecOptions {
            process: exec.process.clone(),
            args: exec.args.clone(),
            cwd: exec.cwd.clone(),
            env: exec.env.clone(),
            tty: exec.tty,
            user: exec.user.clone(),
            additional_gids: exec.additional_gids.clone(),
            caps: exec.cap.clone(),
            no_new_privs: exec.no_new_privs,
            apparmor: exec.apparmor.clone(),
            label: exec.process_label.clone(),
            cgroup: exec.cgroup.clone(),
            ignore_paused: exec.ignore_paused,
            console_socket: exec.console_socket.clone(),
            pid_file: exec.pid_file.clone(),
            pidfd_socket: exec.pidfd_socket.clone(),
            preserved: preserved(exec.preserve_fds)?,
            keep_terminal: !exec.detach,
        },
    )?;
    debug(cli, || format!("container {}: process {} is running the command", exec.id, launched.pid));
    match signals {
        Some(signals) => {
            wait_in_foreground(&launched, &signals).map_err(io_error(format!("wait for process {}", launched.pid)))
        }
        None => Ok(0),
    }
}

fn list(cli: &OciCli, runtime: &OciContainerRuntime, options: &OciListArgs) -> OciCommandResult {
    // The default directory is created with the first container, so it may be missing. An explicitly named directory
    // must exist.
    let records = match runtime.list() {
        Err(Error::Io { source, .. }) if cli.root.is_none() && source.kind() == io::ErrorKind::NotFound => Vec::new(),
        other => other.map_err(failed)?,
    };
    if options.quiet {
        let ids: String = records.iter().map(|record| format!("{}\n", record.id)).collect();
        print(&ids)?;
    } else if options.format == TableOrJson::Json {
        let all: Vec<_> = records.iter().map(|record| record.state_json(record.status())).collect();
        print(&format!("{}\n", serde_json::Value::Array(all)))?;
    } else {
        let rows = records.iter().map(|record| {
            let status = record.status();
            let pid = if status == crate::container::OciContainerStatus::Stopped { 0 } else { record.pid };
            let bundle: PathBuf = record.bundle.clone();
            [
                record.id.clone(),
                pid.to_string(),
                status.to_string(),
                bundle.display().to_string(),
                record.created.clone(),
                record.owner.clone(),
            ]
        });
        print(&tables::table(["ID", "PID", "STATUS", "BUNDLE", "CREATED", "OWNER"], rows))?;
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signals_are_parsed_by_number_and_name() {
        for (text, number) in [("9", 9), ("KILL", 9), ("sigterm", 15), ("SIGUSR1", 10), ("0", 0)] {
            assert_eq!(signal_number(text).unwrap(), number, "{text}");
        }
        assert_eq!(signal_number("SIGRTMIN+3").unwrap(), libc::SIGRTMIN() + 3);
        assert_eq!(signal_number("RTMAX-1").unwrap(), libc::SIGRTMAX() - 1);
        for bad in ["", "NOPE", "-1", "999", "RTMIN+99"] {
            assert!(signal_number(bad).is_err(), "{bad:?}");
        }
    }
}
