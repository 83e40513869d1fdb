//! What runs inside an interactive session on behalf of SSH and `hoist session`, with the rights of its user.
//!
//! ```text
//! hoist-session wait                  is the first process of a session without a command
//! hoist-session shell [COMMAND]       runs the user's shell in their home
//! hoist-session sftp                  serves the files
//! hoist-session connect HOST PORT     joins its streams to a port; with one argument, to a Unix socket
//! hoist-session listen KIND [ADDRESS] accepts connections for the client
//! hoist-session take SOCKET           joins its streams to the next of these
//! hoist-session serve NAME            starts a web editor unless it runs, and prints its port and secret
//! hoist-session warn TEXT             writes to all terminals
//! ```

use std::{
    env,
    ffi::OsString,
    fs::{self, File, OpenOptions},
    io::{self, Write},
    net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream},
    os::{
        fd::{AsFd, OwnedFd},
        unix::{fs::OpenOptionsExt, net::UnixStream, process::CommandExt},
    },
    path::Path,
    process::{Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use super::{
    queue, resolve,
    session_listen::{self, copy},
    session_login, session_state, sys,
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
const SERVER_START_TIMEOUT: Duration = Duration::from_mins(2);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const SHOWN_LOG_LINES: usize = 10;
/// `O_NOCTTY` and `O_NONBLOCK`: a terminal that nobody reads must not keep a warning from the others.
const TERMINAL_FLAGS: i32 = 0o400 | 0o4000;

/// Returns whether this process runs in a session. A variable would be passed on to the jobs that it submits.
pub fn is_inside() -> bool {
    Path::new(session_login::HELPER_DIR).join("hoist-session").exists()
}

/// Runs `srun` or `salloc`. A session has no steps, so they start a job, as they do on a login node.
pub fn start_job(name: &str, arguments: &[OsString]) -> Result<u8, String> {
    let error = queue::hoist().arg(name).args(arguments).env("HOIST_HOST", queue::SOCKET).exec();
    Err(format!("cannot run hoist: {error}"))
}

pub fn main(arguments: &[OsString]) -> Result<u8, String> {
    let words: Vec<&str> = arguments.iter().filter_map(|word| word.to_str()).collect();
    match words.as_slice() {
        ["wait"] => wait(),
        ["shell", command @ ..] => {
            if let Ok(home) = env::var("HOIST_MISSING_HOME") {
                eprintln!(
                    "hoist: this node does not have your home directory {home}; files saved there stay in the session"
                );
            }

            let mut shell = session_login::shell(command.first().copied());
            let error = at_home(&mut shell).exec();
            Err(format!("cannot run {}: {error}", shell.get_program().display()))
        }
        ["listen", address @ ..] => session_listen::listen(address).map(|()| 0).map_err(|error| error.to_string()),
        ["take", handover] => session_listen::take(handover).map(|()| 0).map_err(|error| error.to_string()),
        ["sftp"] => Err(format!("cannot serve files: {}", at_home(queue::hoist().arg("__sftp-server")).exec())),
        ["connect", host, port] => connect(host, port.parse().map_err(|_| format!("invalid port {port:?}"))?),
        ["connect", path] => {
            let stream = UnixStream::connect(path).map_err(|error| format!("cannot connect to {path}: {error}"))?;
            join(stream, |stream| stream.shutdown(Shutdown::Write)).map_err(|error| error.to_string())
        }
        ["serve", name] => serve(name),
        ["warn", text] => {
            let terminals = fs::read_dir("/dev/pts").into_iter().flatten().flatten();
            for terminal in terminals.filter(|terminal| terminal.file_name() != "ptmx") {
                // A terminal may have been closed in the meantime.
                let opened = OpenOptions::new().write(true).custom_flags(TERMINAL_FLAGS).open(terminal.path());
                let _ = opened.and_then(|mut terminal| terminal.write_all(format!("\r\n{text}\r\n").as_bytes()));
            }
            Ok(0)
        }
        _ => Err("expected wait, shell, sftp, connect, listen, take, serve or warn, with their arguments".into()),
    }
}

/// Reaps orphans until the session is stopped, and then lets its other processes end in good order.
fn wait() -> Result<u8, String> {
    sys::block_signals();
    while !matches!(sys::next_signal(Duration::from_hours(1)), Some(sys::SIGTERM | sys::SIGINT)) {
        while sys::reap().is_some() {}
    }
    session_state::remove();

    // Only then are all visible processes the session's.
    if std::process::id() != 1 {
        return Ok(0);
    }
    let others = || {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok()).filter(|pid| *pid != 1)
    };
    // Interactive shells ignore the first of these.
    others().for_each(|pid| [sys::SIGTERM, sys::SIGHUP].into_iter().for_each(|signal| sys::send(pid, signal)));
    while others().next().is_some() {
        sys::next_signal(POLL_INTERVAL);
        while sys::reap().is_some() {}
    }
    Ok(0)
}

/// Lets a command start in the directory that the session was given, or else in the home.
fn at_home(command: &mut Command) -> &mut Command {
    let mut dirs = ["HOIST_SESSION_DIR", "HOME"].into_iter().filter_map(env::var_os);
    match dirs.find(|dir| Path::new(dir).is_dir()) {
        Some(dir) => command.current_dir(dir),
        None => command,
    }
}

fn connect(host: &str, port: u16) -> Result<u8, String> {
    let mut why = String::new();
    for address in resolve::lookup(host)? {
        match TcpStream::connect_timeout(&SocketAddr::new(address, port), CONNECT_TIMEOUT) {
            Ok(stream) => {
                let joined =
                    stream.set_nodelay(true).and_then(|()| join(stream, |stream| stream.shutdown(Shutdown::Write)));
                return joined.map_err(|error| error.to_string());
            }
            Err(error) => why = error.to_string(),
        }
    }
    Err(format!("cannot connect to {host} port {port}: {why}"))
}

/// Writes one byte to say that the socket is connected, and then copies between it and the standard streams.
fn join<S: AsFd + Send + 'static>(socket: S, end_input: fn(&S) -> io::Result<()>) -> io::Result<u8> {
    // The standard library's own streams buffer whole lines.
    let file = |fd: io::Result<OwnedFd>| fd.map(File::from);
    let (mut input, mut output) =
        (file(io::stdin().as_fd().try_clone_to_owned())?, file(io::stdout().as_fd().try_clone_to_owned())?);
    let (mut sending, mut receiving) =
        (file(socket.as_fd().try_clone_to_owned())?, file(socket.as_fd().try_clone_to_owned())?);
    output.write_all(b"+")?;
    thread::spawn(move || copy(&mut input, &mut sending).and(end_input(&socket)));
    copy(&mut receiving, &mut output).map(|_| 0)
}

/// The server runs on after the command that asked for it has ended, and with it the notebooks' kernels.
fn serve(name: &str) -> Result<u8, String> {
    let answers = |port: u16| TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok();
    let private = |path: &Path| OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path);

    let dir =
        session_state::private_dir().map_err(|error| format!("cannot create a directory in /dev/shm: {error}"))?;
    let state = dir.join(name);
    let log = state.with_extension("log");
    let known = fs::read_to_string(&state).unwrap_or_default();
    if known.split(' ').next().and_then(|port| port.parse().ok()).is_some_and(answers) {
        return super::print(&known);
    }
    let start = || {
        let port = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?.port();
        let secret = session_state::random_hex(24)?;
        let (arguments, variable) = match name {
            "jupyter" => (format!("lab --no-browser --allow-root --ip=127.0.0.1 --port={port}"), "JUPYTER_TOKEN"),
            "code-server" => (format!("--auth password --bind-addr 127.0.0.1:{port} ."), "PASSWORD"),
            _ => return Err(io::Error::other("expected jupyter or code-server")),
        };

        let output = private(&log)?;
        let mut command = Command::new(name);
        command.args(arguments.split(' ')).envs(session_login::server_variables()).env(variable, &secret);
        command.process_group(0).stdin(Stdio::null()).stderr(output.try_clone()?).stdout(output);
        let child = at_home(&mut command).spawn()?;
        Ok((child, port, format!("{port} {secret}\n")))
    };
    let (mut child, port, line) = start().map_err(|error| match error.kind() {
        // The search also fails in this way if a directory of the path is closed to the user.
        io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied => {
            format!(
                "{name}: not found, or not executable; install it in the session, or load its module in your profile"
            )
        }
        _ => format!("cannot start {name}: {error}"),
    })?;
    private(&state)
        .and_then(|mut file| file.write_all(line.as_bytes()))
        .map_err(|error| format!("cannot write {}: {error}", state.display()))?;
    let begin = Instant::now();
    while !answers(port) {
        if begin.elapsed() > SERVER_START_TIMEOUT || !matches!(child.try_wait(), Ok(None)) {
            let text = fs::read_to_string(&log).unwrap_or_default();
            let lines: Vec<&str> = text.lines().collect();
            let last = lines[lines.len().saturating_sub(SHOWN_LOG_LINES)..].join("\n");
            return Err(format!("{name} has not started. Its output:\n{last}"));
        }
        thread::sleep(POLL_INTERVAL);
    }
    super::print(&line)
}
