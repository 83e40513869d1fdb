//! Runs steps on a job's other nodes. Every container except the one with the script listens on the job's network,
//! and starts the commands that `srun` sends. A key that only the containers of one attempt share protects them from
//! others.

use std::{
    env,
    ffi::{OsStr, OsString},
    fs::File,
    io::{self, Read, Write},
    net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    os::{
        fd::OwnedFd,
        unix::{
            ffi::{OsStrExt, OsStringExt},
            process::CommandExt,
        },
    },
    process::{Command, Stdio},
    sync::{
        Arc, Condvar, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};

use super::{
    mpi, resolve,
    sys::{self, ExitStatus, SIGHUP, SIGINT, SIGKILL, SIGTERM, SIGWINCH},
    terminal::{self, WindowSize},
};

/// The port in containers that have a network to themselves: that of Slurm's own daemon.
const SLURMD_PORT: u16 = 6818;
/// The file with the key of a job on its nodes' networks: the queue's `JobBatch::STEP_KEY_FILE`.
const STEP_KEY_FILE: &str = "/.hoist/step-key";
/// Maximum size of a request with its arguments and environment, in bytes.
const MAX_REQUEST_BYTES: usize = 16 << 20;
/// Time that another container has to start.
const CONTAINER_START_TIMEOUT: Duration = Duration::from_secs(60);
/// Times for one attempt to connect. A container that does not exist yet answers nothing, and the kernel would ask
/// again only after a second, so the first attempts are short.
const FIRST_CONNECT_TIMEOUT: Duration = Duration::from_millis(50);
const MAX_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Variables that differ between containers.
const PER_CONTAINER_VARIABLES: [&str; 7] = [
    "HOIST_NODE",
    "HOIST_TASK",
    "HOSTNAME",
    "SLURMD_NODENAME",
    "NVIDIA_VISIBLE_DEVICES",
    "ROCR_VISIBLE_DEVICES",
    "HOIST_BATCH_PID",
];

const FRAME_STDOUT: u8 = 1;
const FRAME_STDERR: u8 = 2;
const FRAME_EXIT: u8 = 3;
const FRAME_FAILED: u8 = 4;
const FRAME_INPUT_TAKEN: u8 = 5;
/// Frames from `srun`. Any other byte is a signal's number.
const FRAME_INPUT: u8 = 0xf0;
const FRAME_WINDOW_SIZE: u8 = 0xf1;

/// What a task on another node reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RemoteInput {
    Empty,
    Pipe,
    Terminal,
}

/// Returns whether the helpers on all nodes know the frames for input. An older one would take them for signals.
pub fn takes_input() -> bool {
    super::variable("HOIST_STEP_TASKS").is_some()
}

/// Returns the address at which another node reaches this one.
pub fn address_towards(host: &str) -> io::Result<IpAddr> {
    // The name of a container may only resolve once it runs.
    let Some(other) = resolve::lookup(host).ok().and_then(|addresses| addresses.first().copied()) else {
        return RemoteTask::connect(host)?.local_address();
    };
    // This only looks up the route.
    let socket = UdpSocket::bind((if other.is_ipv4() { "0.0.0.0" } else { "::" }, 0))?;
    socket.connect((other, port()))?;
    Ok(socket.local_addr()?.ip())
}

/// Output or exit of a task on another node.
pub enum RemoteTaskEvent {
    Out(Vec<u8>),
    Err(Vec<u8>),
    End(ExitStatus),
    /// The task could not be started, or its node was lost.
    Failed(String),
}

/// Children that have exited, for the threads that wait for them. They are reaped in a single place.
static EXITED_CHILDREN: Mutex<Vec<(i32, ExitStatus)>> = Mutex::new(Vec::new());
static CHILD_EXITED: Condvar = Condvar::new();

fn key() -> Option<String> {
    let key = super::variable("HOIST_STEP_KEY")?;
    // Everyone on the nodes' networks can connect, and the queue's admins can read a job's variables.
    match super::variable("HOIST_STEP_PORT") {
        Some(_) => std::fs::read_to_string(STEP_KEY_FILE).ok(),
        None => Some(key),
    }
}

fn port() -> u16 {
    super::variable("HOIST_STEP_PORT").and_then(|port| port.parse().ok()).unwrap_or(SLURMD_PORT)
}

/// Returns whether the script runs in another container of the job, and this one only runs steps.
pub fn is_needed() -> bool {
    key().is_some() && super::number("SLURM_NODEID").is_some_and(|node| node > 0)
}

/// Records the end of a child for the thread that waits for it.
pub fn record_exit(pid: i32, status: ExitStatus) {
    if is_needed() {
        EXITED_CHILDREN.lock().unwrap_or_else(PoisonError::into_inner).push((pid, status));
        CHILD_EXITED.notify_all();
    }
}

/// Starts listening; each request is served by a separate thread.
pub fn listen() -> Result<(), String> {
    let port = port();
    let listener = TcpListener::bind(("::", port)).or_else(|_| TcpListener::bind(("0.0.0.0", port)));
    let listener = listener.map_err(|error| format!("cannot listen on port {port} for steps of the job: {error}"))?;
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(move || drop(serve(stream)));
        }
    });
    Ok(())
}

fn serve(mut stream: TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(CONTAINER_START_TIMEOUT))?;
    let mut budget = MAX_REQUEST_BYTES;
    let mut list = || read_list(&mut stream, &mut budget);
    let head = list()?;
    if head.first().map(|given| given.as_bytes()) != key().as_ref().map(String::as_bytes) {
        return Ok(());
    }
    let (arguments, variables) = (list()?, list()?);
    stream.set_read_timeout(None)?;
    let Some((program, arguments)) = arguments.split_first() else { return Ok(()) };
    let mut command = Command::new(program);
    command.args(arguments).env_clear().stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    for variable in &variables {
        let bytes = variable.as_bytes();
        let Some(at) = bytes.iter().position(|byte| *byte == b'=') else { continue };
        command.env(OsStr::from_bytes(&bytes[..at]), OsStr::from_bytes(&bytes[at + 1..]));
    }
    command.envs(env::vars_os().filter(|(name, _)| PER_CONTAINER_VARIABLES.iter().any(|own| name == own)));
    // If the directory does not exist here, the step runs in the container's working directory, as in Slurm.
    if let Some(dir) = head.get(1).filter(|dir| std::path::Path::new(dir).is_dir()) {
        command.current_dir(dir);
    }
    // A directory that the script has chosen stays.
    for (name, dir) in super::scratch::variables() {
        let given = command.get_envs().find(|(other, _)| *other == name).and_then(|(_, value)| value);
        if given.is_none_or(super::scratch::is_default) {
            command.env(name, dir);
        }
    }

    let terminal = match head.get(2).and_then(|kind| kind.to_str()) {
        Some("terminal") => Some(terminal::attach(&mut command)?),
        kind => {
            command.process_group(0).stdin(if kind == Some("pipe") { Stdio::piped() } else { Stdio::null() });
            None
        }
    };
    if let Some((terminal, size)) = terminal.as_ref().zip(head.get(3)) {
        terminal::resize(terminal, size.as_bytes().try_into().unwrap_or_default());
    }
    run_task(command, terminal, stream)
}

fn run_task(mut command: Command, terminal: Option<File>, mut stream: TcpStream) -> io::Result<()> {
    let mut child = match mpi::connect_task(&mut command).and_then(|_pmi| sys::spawn_task(&mut command)) {
        Ok(child) => child,
        Err(error) => return write_frame(&mut stream, FRAME_FAILED, error.to_string().as_bytes()),
    };
    // It holds the task's end of the terminal open.
    drop(command);
    let pid = i32::try_from(child.id()).unwrap_or(0);

    let or_terminal = |pipe: Option<OwnedFd>| pipe.map(File::from).or_else(|| terminal.as_ref()?.try_clone().ok());
    let answers = Arc::new(Mutex::new(stream.try_clone()?));
    let input = write_input(or_terminal(child.stdin.take().map(Into::into)), answers.clone());
    let out = or_terminal(child.stdout.take().map(Into::into)).map(|from| relay(from, FRAME_STDOUT, answers.clone()));
    let err = child.stderr.take().map(|from| relay(from, FRAME_STDERR, answers.clone()));

    let has_ended = Arc::new(AtomicBool::new(false));
    let asks = thread::spawn({
        let has_ended = has_ended.clone();
        move || {
            while apply_step_commands(&mut stream, pid, &input, terminal.as_ref()).is_ok() {}
            // `srun` has disconnected, so the step is no longer needed.
            if !has_ended.load(Ordering::Acquire) {
                sys::send_to_group(pid, SIGKILL);
            }
        }
    });

    let status = wait(pid);
    for thread in [out, err].into_iter().flatten() {
        let _ = thread.join();
    }
    has_ended.store(true, Ordering::Release);
    let answers = answers.lock().unwrap_or_else(PoisonError::into_inner);
    write_frame(&mut &*answers, FRAME_EXIT, &[status.code(), u8::from(matches!(status, ExitStatus::Killed(_)))])?;
    // Closing with unread input would reset the connection, and discard output that is still on its way.
    answers.shutdown(std::net::Shutdown::Write)?;
    drop(answers);
    let _ = asks.join();
    Ok(())
}

/// Carries out the next request of `srun`.
fn apply_step_commands(
    stream: &mut TcpStream,
    pid: i32,
    input: &mpsc::Sender<Vec<u8>>,
    terminal: Option<&File>,
) -> io::Result<()> {
    let mut kind = [0];
    stream.read_exact(&mut kind)?;
    match (kind[0], i32::from(kind[0])) {
        // The task may have closed its input.
        (FRAME_INPUT, _) => drop(input.send(read_payload(stream)?)),
        (FRAME_WINDOW_SIZE, _) => {
            let size = WindowSize::try_from(read_payload(stream)?).unwrap_or_default();
            terminal.into_iter().for_each(|terminal| terminal::resize(terminal, size));
        }
        // The task's children would keep the step's output open.
        (_, signal @ (SIGHUP | SIGINT | SIGKILL | SIGTERM)) => sys::send_to_group(pid, signal),
        (_, signal) => sys::send(pid, signal),
    }
    Ok(())
}

/// Writes chunks to a task until an empty one. `srun` waits for each to be taken, so signals never wait behind input.
fn write_input(task: Option<File>, answers: Arc<Mutex<TcpStream>>) -> mpsc::Sender<Vec<u8>> {
    let (sender, chunks) = mpsc::channel::<Vec<u8>>();
    if let Some(mut task) = task {
        thread::spawn(move || {
            chunks.iter().take_while(|chunk| !chunk.is_empty()).try_for_each(|chunk| {
                task.write_all(&chunk)?;
                send_frame(&answers, FRAME_INPUT_TAKEN, &[])
            })
        });
    }
    sender
}

fn wait(pid: i32) -> ExitStatus {
    let mut ended = EXITED_CHILDREN.lock().unwrap_or_else(PoisonError::into_inner);
    loop {
        if let Some(at) = ended.iter().position(|(child, _)| *child == pid) {
            return ended.swap_remove(at).1;
        }
        ended = CHILD_EXITED.wait(ended).unwrap_or_else(PoisonError::into_inner);
    }
}

fn relay(mut from: impl Read + Send + 'static, kind: u8, to: Arc<Mutex<TcpStream>>) -> thread::JoinHandle<()> {
    thread::spawn(move || {
        let mut buffer = vec![0; 32 << 10];
        while let Ok(read) = from.read(&mut buffer) {
            let to = to.lock().unwrap_or_else(PoisonError::into_inner);
            if read == 0 || write_frame(&mut &*to, kind, &buffer[..read]).is_err() {
                return;
            }
        }
    })
}

/// A task on another node.
pub struct RemoteTask {
    stream: TcpStream,
    requests: Arc<Mutex<TcpStream>>,
    has_terminal: bool,
    input_taken: Option<mpsc::Sender<()>>,
}

/// The input of a task on another node. It ends when this is dropped.
pub struct RemoteInputWriter {
    requests: Arc<Mutex<TcpStream>>,
    taken: mpsc::Receiver<()>,
}

impl Write for RemoteInputWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        send_frame(&self.requests, FRAME_INPUT, bytes)?;
        self.taken.recv().map(|()| bytes.len()).map_err(io::Error::other)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for RemoteInputWriter {
    fn drop(&mut self) {
        // The task may have ended.
        let _ = send_frame(&self.requests, FRAME_INPUT, &[]);
    }
}

impl RemoteTask {
    /// Connects to another node, whose container may still be starting.
    pub fn connect(host: &str) -> io::Result<Self> {
        let began = Instant::now();
        let stream = loop {
            let timeout = (began.elapsed() / 2).clamp(FIRST_CONNECT_TIMEOUT, MAX_CONNECT_TIMEOUT);
            let connected = resolve::lookup(host).map_err(io::Error::other).and_then(|addresses| {
                let address = addresses.first().ok_or_else(|| io::Error::other("the host has no address"))?;
                TcpStream::connect_timeout(&SocketAddr::new(*address, port()), timeout)
            });
            match connected {
                Ok(stream) => break stream,
                Err(error) if began.elapsed() > CONTAINER_START_TIMEOUT => return Err(error),
                Err(_) => thread::sleep(Duration::from_millis(100)),
            }
        };
        stream.set_nodelay(true)?;
        Ok(Self { requests: Arc::new(Mutex::new(stream.try_clone()?)), stream, has_terminal: false, input_taken: None })
    }

    /// Returns the address at which the other node reaches this one.
    pub fn local_address(&self) -> io::Result<IpAddr> {
        Ok(self.stream.local_addr()?.ip())
    }

    /// Starts the task's command.
    pub fn start(
        &mut self,
        dir: &OsStr,
        input: RemoteInput,
        command: &[OsString],
        variables: &[OsString],
    ) -> io::Result<()> {
        let mut head = vec![key().unwrap_or_default().into(), dir.to_owned()];
        match input {
            RemoteInput::Empty => {}
            RemoteInput::Pipe => head.push("pipe".into()),
            RemoteInput::Terminal => head.extend(["terminal".into(), OsString::from_vec(terminal::size().to_vec())]),
        }
        self.has_terminal = input == RemoteInput::Terminal;

        write_list(&mut self.stream, &head)?;
        write_list(&mut self.stream, command)?;
        write_list(&mut self.stream, variables)
    }

    /// Returns another handle to the same task.
    pub fn try_clone(&self) -> io::Result<Self> {
        Ok(Self { stream: self.stream.try_clone()?, requests: self.requests.clone(), input_taken: None, ..*self })
    }

    /// Returns the task's input. Writes only proceed while [`Self::next`] is called on this handle.
    pub fn input(&mut self) -> RemoteInputWriter {
        let (sender, taken) = mpsc::channel();
        self.input_taken = Some(sender);
        RemoteInputWriter { requests: self.requests.clone(), taken }
    }

    /// Sends a signal to the task.
    pub fn signal(&mut self, signal: i32) {
        // A task that has ended no longer receives signals.
        let _ = if signal == SIGWINCH && self.has_terminal {
            send_frame(&self.requests, FRAME_WINDOW_SIZE, &terminal::size())
        } else {
            self.requests.lock().unwrap_or_else(PoisonError::into_inner).write_all(&[u8::try_from(signal).unwrap_or(0)])
        };
    }

    /// Waits for the next output, or for the task's end.
    pub fn next(&mut self) -> RemoteTaskEvent {
        let mut read = || loop {
            let mut kind = [0];
            self.stream.read_exact(&mut kind)?;
            match (kind[0], read_payload(&mut self.stream)?, &self.input_taken) {
                (FRAME_INPUT_TAKEN, _, Some(taken)) => taken.send(()).unwrap_or_default(),
                (kind, bytes, _) => return io::Result::Ok((kind, bytes)),
            }
        };
        match read() {
            Ok((FRAME_STDOUT, bytes)) => RemoteTaskEvent::Out(bytes),
            Ok((FRAME_STDERR, bytes)) => RemoteTaskEvent::Err(bytes),
            Ok((FRAME_EXIT, bytes)) => RemoteTaskEvent::End(match bytes[..] {
                [code, 1] => ExitStatus::Killed(code & 0x7f),
                [code, ..] => ExitStatus::Exited(code),
                [] => ExitStatus::Exited(1),
            }),
            Ok((_, bytes)) => RemoteTaskEvent::Failed(String::from_utf8_lossy(&bytes).into_owned()),
            Err(error) => RemoteTaskEvent::Failed(format!("lost the connection to its node: {error}")),
        }
    }
}

fn read_payload(from: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut budget = MAX_REQUEST_BYTES;
    let mut bytes = vec![0; read_number(from, &mut budget)?];
    from.read_exact(&mut bytes)?;
    Ok(bytes)
}

fn send_frame(to: &Mutex<TcpStream>, kind: u8, bytes: &[u8]) -> io::Result<()> {
    write_frame(&mut *to.lock().unwrap_or_else(PoisonError::into_inner), kind, bytes)
}

fn write_frame(to: &mut impl Write, kind: u8, bytes: &[u8]) -> io::Result<()> {
    let mut frame = vec![kind];
    frame.extend(u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_be_bytes());
    frame.extend(bytes);
    to.write_all(&frame)
}

fn write_list(to: &mut impl Write, items: &[OsString]) -> io::Result<()> {
    let number = |number: usize| u32::try_from(number).unwrap_or(u32::MAX).to_be_bytes();
    let mut bytes = number(items.len()).to_vec();
    for item in items {
        bytes.extend(number(item.len()));
        bytes.extend(item.as_bytes());
    }
    to.write_all(&bytes)
}

/// Reads a list, within the remaining budget of bytes.
fn read_list(from: &mut impl Read, budget: &mut usize) -> io::Result<Vec<OsString>> {
    let mut items = Vec::new();
    for _ in 0..read_number(from, budget)? {
        let mut bytes = vec![0; read_number(from, budget)?];
        from.read_exact(&mut bytes)?;
        items.push(OsString::from_vec(bytes));
    }
    Ok(items)
}

/// Reads a number of items, each of which takes at least one byte.
fn read_number(from: &mut impl Read, budget: &mut usize) -> io::Result<usize> {
    let mut bytes = [0; 4];
    from.read_exact(&mut bytes)?;
    let number = u32::from_be_bytes(bytes) as usize;
    *budget =
        budget.checked_sub(number.saturating_add(4)).ok_or_else(|| io::Error::other("the request is too long"))?;
    Ok(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_round_trip_within_the_size_limit() {
        let items = vec![OsString::from("a"), OsString::new(), OsString::from("b c")];
        let mut bytes = Vec::new();
        write_list(&mut bytes, &items).unwrap();
        assert_eq!(read_list(&mut bytes.as_slice(), &mut 100).unwrap(), items);
        assert!(read_list(&mut bytes.as_slice(), &mut 10).is_err());
        assert!(read_list(&mut [0xff; 8].as_slice(), &mut 100).is_err());
    }
}
