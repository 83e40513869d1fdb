//! The OCI command line: the commands and options that engines expect of a runtime.

use std::ffi::OsString;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::Parser;
use hoist_toolbox::chain;

mod args;
mod commands;
mod events;
mod features;
mod spec;
mod tables;
mod update;

use crate::container::{Error, OciContainerRuntime};
use args::{LogFormat, OciCli, OciCommand};

/// A command's result: an exit code, or an error with its exit code.
type OciCommandResult = Result<i32, (Error, i32)>;

/// Runs one command and returns its exit code; `args` begins after the program's name (`create --bundle … id`).
pub fn main(args: impl Iterator<Item = OsString>) -> i32 {
    let cli = match OciCli::try_parse_from(std::iter::once(OsString::from("hoist oci")).chain(args)) {
        Ok(cli) => cli,
        Err(error) => {
            // Help and version are reported as errors too, and are printed to standard output.
            let _ = error.print();
            return if error.use_stderr() { 1 } else { 0 };
        }
    };
    match run(&cli) {
        Ok(code) => code,
        Err((error, code)) => {
            report(&cli, "error", &chain(&error));
            code
        }
    }
}

fn run(cli: &OciCli) -> OciCommandResult {
    let usage = |text: &str| Err((Error::Usage(text.to_owned()), 1));
    if cli.systemd_cgroup {
        return usage("--systemd-cgroup is not supported: cgroups are created directly, without systemd");
    }
    match cli.rootless.as_str() {
        "auto" | "false" | "" => {}
        "true" => return usage("--rootless=true is not supported"),
        other => return usage(&format!("invalid --rootless {other:?}: expected true, false or auto")),
    }
    let runtime = OciContainerRuntime::new(cli.root.clone().unwrap_or_else(default_root));
    if matches!(cli.command, OciCommand::Create(_) | OciCommand::Run(_) | OciCommand::Exec(_)) {
        // The binary that enters containers must not be writable from inside them.
        crate::guard::reexec_sealed()
            .map_err(|source| (Error::Io { what: "run from a sealed copy of the binary".into(), source }, 1))?;
        // An engine that is pinned to some CPUs does not mean to pin its containers. The kernel limits this to the cpuset,
        // and a failure only leaves the affinity as it is.
        let _ = crate::sys::sched_setaffinity(&[u64::MAX; 128]);
    }
    commands::run(cli, &runtime)
}

fn default_root() -> PathBuf {
    if rustix::process::geteuid().is_root() {
        return "/run/hoist/oci".into();
    }
    match std::env::var_os("XDG_RUNTIME_DIR") {
        Some(dir) => PathBuf::from(dir).join("hoist/oci"),
        None => std::env::temp_dir().join(format!("hoist-oci-{}", rustix::process::geteuid().as_raw())),
    }
}

/// Writes a message to standard error, and to the log file if there is one.
fn report(cli: &OciCli, level: &str, text: &str) {
    let _ = writeln!(io::stderr(), "hoist oci: {text}");
    if let Some(path) = &cli.log {
        log(path, &entry(cli.log_format, level, text));
    }
}

/// Writes a debug message if debugging is enabled: to the log file, or to standard error without one.
fn debug(cli: &OciCli, text: impl FnOnce() -> String) {
    if !cli.debug {
        return;
    }
    let line = entry(cli.log_format, "debug", &text());
    match &cli.log {
        Some(path) => log(path, &line),
        None => drop(io::stderr().write_all(line.as_bytes())),
    }
}

/// Formats a log entry as text or JSON.
fn entry(format: LogFormat, level: &str, text: &str) -> String {
    let now = jiff::Timestamp::now();
    match format {
        LogFormat::Text => format!("time=\"{now}\" level={level} msg={text:?}\n"),
        LogFormat::Json => format!("{}\n", serde_json::json!({"level": level, "msg": text, "time": now.to_string()})),
    }
}

fn log(path: &Path, line: &str) {
    let open = std::fs::OpenOptions::new().append(true).create(true).open(path);
    if let Err(error) = open.and_then(|mut file| file.write_all(line.as_bytes())) {
        let _ = writeln!(io::stderr(), "hoist oci: write {}: {error}", path.display());
    }
}

/// Writes to standard output. A reader that has closed the pipe is not an error.
fn print(text: &str) -> Result<(), (Error, i32)> {
    match io::stdout().write_all(text.as_bytes()).and_then(|()| io::stdout().flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err((Error::Io { what: "write to standard output".into(), source: error }, 1))
        }
        _ => Ok(()),
    }
}

/// Prints a value as indented JSON.
fn print_json(value: &serde_json::Value) -> Result<(), (Error, i32)> {
    print(&format!("{value:#}\n"))
}
