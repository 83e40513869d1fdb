//! Runs the tasks of one step: starts them here or on the job's other nodes, copies their output, and waits for them.

use std::{
    env,
    ffi::{OsStr, OsString},
    fs::File,
    io::{self, BufRead, BufReader, Write},
    net::{IpAddr, Ipv4Addr},
    os::unix::process::CommandExt,
    path::PathBuf,
    process::{Command, Stdio},
    sync::{
        Arc, Mutex, PoisonError,
        mpsc::{self, Receiver, Sender},
    },
    thread,
    time::{Duration, Instant},
};

use super::{
    input::{self, InputChoice, TaskInput},
    mpi::{self, MpiServers},
    names::FilenamePlaceholders,
    output,
    remote::{self, RemoteInput, RemoteTask, RemoteTaskEvent},
    sys::{self, ExitStatus, SIGCHLD, SIGKILL, SIGPIPE, SIGTERM},
    task::StepTask,
    terminal::RawTerminal,
};

/// Marks a step of `--pty`. It holds no resources, so the steps that its shell starts take their own.
pub const SHELL_STEP_VARIABLE: &str = "HOIST_SHELL_STEP";

/// Which tasks of a step run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StepMode {
    AllTasks,
    /// Only the first one, with this process's terminal.
    Terminal,
    /// The same, if there is no terminal.
    FirstTask,
}

/// A command and the tasks that run it.
#[derive(Debug)]
pub struct JobStep {
    pub number: u32,
    /// All nodes of the job, by the names at which its containers reach each other.
    pub nodes: Vec<String>,
    pub tasks: Vec<StepTask>,
    pub cpus: Option<u32>,
    /// Whether the tasks get the servers that MPI libraries need.
    pub serves_mpi: bool,
    pub output: Option<String>,
    pub error: Option<String>,
    pub input: InputChoice,
    pub mode: StepMode,
    pub name: Option<String>,
    pub dir: Option<PathBuf>,
    pub export: Option<String>,
    pub append: bool,
    pub label: bool,
    /// Terminates the other tasks if one fails.
    pub kill: bool,
    pub command: Vec<OsString>,
}

/// Explains why a program did not start.
pub fn cannot_start(program: &OsStr, error: &io::Error) -> String {
    let program = program.to_string_lossy();
    match error.kind() {
        io::ErrorKind::NotFound => format!("cannot run {program}: the job's image does not contain it"),
        _ => format!("cannot run {program}: {error}"),
    }
}

/// A file or a stream that several tasks may write to.
type SharedOutput = Arc<Mutex<File>>;

/// Output files by name, so that tasks that share a name share the file.
#[derive(Default)]
struct OutputFiles(Vec<(PathBuf, SharedOutput)>);

impl OutputFiles {
    fn open(&mut self, path: PathBuf, append: bool) -> Result<SharedOutput, String> {
        if let Some((_, file)) = self.0.iter().find(|(known, _)| *known == path) {
            return Ok(file.clone());
        }
        let file =
            output::open(&path, append).map_err(|error| format!("cannot write to {}: {error}", path.display()))?;
        let file = Arc::new(Mutex::new(file));
        self.0.push((path, file.clone()));
        Ok(file)
    }
}

/// The destinations of a task's output, and the label before each line.
struct TaskStreams {
    out: Option<SharedOutput>,
    err: Option<SharedOutput>,
    label: Option<String>,
}

impl TaskStreams {
    fn write(&self, bytes: &[u8], is_err: bool) {
        let to = if is_err { &self.err } else { &self.out };
        // If the reader has closed the stream, the program still continues.
        let _ = match to {
            Some(file) => file.lock().unwrap_or_else(PoisonError::into_inner).write_all(bytes),
            None if is_err => io::stderr().lock().write_all(bytes),
            None => {
                let mut out = io::stdout().lock();
                out.write_all(bytes).and_then(|()| out.flush())
            }
        };
    }

    /// Copies the output. With labels it copies whole lines, so that the lines of different tasks are not mixed.
    fn copy(&self, from: impl io::Read, is_err: bool) {
        let mut from = BufReader::with_capacity(64 << 10, from);
        let mut line = Vec::new();
        loop {
            line.clear();
            let read = match &self.label {
                Some(label) => {
                    line.extend(label.as_bytes());
                    from.read_until(b'\n', &mut line)
                }
                None => from.fill_buf().map(|bytes| {
                    line.extend(bytes);
                    bytes.len()
                }),
            };
            match read {
                Ok(0) | Err(_) => return,
                Ok(read) => {
                    if self.label.is_none() {
                        from.consume(read);
                    }
                    self.write(&line, is_err);
                }
            }
        }
    }
}

/// A running task.
enum RunningTask {
    Here(i32),
    There(RemoteTask),
}

impl RunningTask {
    fn signal(&mut self, signal: i32) {
        match self {
            Self::Here(pid) => sys::send(*pid, signal),
            Self::There(remote) => remote.signal(signal),
        }
    }
}

/// A task's rank, with its exit code or the reason why it has none.
type TaskExit = (u32, Result<ExitStatus, String>);

/// The variables that lead an MPI library to a server.
const INHERITED_MPI_VARIABLES: [&str; 4] = ["PMI_FD", "PMIX_NAMESPACE", "PMIX_RANK", "PMIX_SERVER_URI21"];

/// How long the other tasks have to exit after one has failed.
const FAILURE_GRACE_PERIOD: Duration = Duration::from_secs(30);

/// Runs all tasks and returns the highest exit code.
pub fn run(step: &JobStep) -> Result<u8, String> {
    let launcher = step.launcher_address();
    let tasks = if step.mode == StepMode::AllTasks { &step.tasks[..] } else { &step.tasks[..1] };
    if step.mode != StepMode::AllTasks && (tasks[0].is_here || !remote::takes_input()) {
        // The program replaces this process, because the terminal belongs to the job.
        let mut command = step.command_here(&tasks[0], launcher, None);
        command.env("SLURM_TASK_PID", std::process::id().to_string());
        return Err(cannot_start(&step.command[0], &command.exec()));
    }

    let inputs = input::of_tasks(&step.input, tasks, |pattern, task| step.names(task).fill(pattern).into());
    let inputs = inputs.map_err(|error| format!("cannot open the input: {error}"))?;
    let raw = (step.mode == StepMode::Terminal).then(RawTerminal::enter).transpose();
    let _raw = raw.map_err(|error| format!("cannot use the terminal: {error}"))?;

    let (tell, news) = mpsc::channel::<TaskExit>();
    let mut files = OutputFiles::default();
    let mut running = Vec::new();
    let mut threads = Vec::new();
    // Block signals before the first task starts, so that no task's exit is missed.
    sys::block_signals();
    let mpi = step.serves_mpi.then(|| MpiServers::start(&step.tasks, &step.nodes)).transpose();
    let mpi = mpi.map_err(|error| format!("cannot serve MPI: {error}; with --mpi=none the step runs without it"))?;
    for (task, input) in tasks.iter().zip(inputs) {
        let streams = step.streams(task, &mut files)?;
        let begun = if task.is_here {
            let started =
                JobStep::start_here(step.command_here(task, launcher, mpi.as_ref()), input, streams, &mut threads);
            started.map_err(|error| cannot_start(&step.command[0], &error))
        } else {
            step.start_there(task, input, streams, mpi.as_ref(), &tell, &mut threads)
        };
        match begun {
            Ok(one) => running.push((task.rank, one)),
            Err(why) => {
                running.iter_mut().for_each(|(_, one): &mut (u32, RunningTask)| one.signal(SIGKILL));
                return Err(why);
            }
        }
    }
    let code = wait(step, running, &news, mpi.as_ref());
    for thread in threads {
        let _ = thread.join();
    }
    Ok(code)
}

fn wait(
    step: &JobStep,
    mut running: Vec<(u32, RunningTask)>,
    news: &Receiver<TaskExit>,
    mpi: Option<&MpiServers>,
) -> u8 {
    let mut highest = 0;
    let mut kill_at: Option<Instant> = None;
    while !running.is_empty() {
        let signal = sys::next_signal(Duration::from_secs(1));
        let mut ended: Vec<TaskExit> = news.try_iter().collect();
        while let Some((pid, status)) = sys::reap() {
            let task = running.iter().find(|(_, one)| matches!(one, RunningTask::Here(child) if *child == pid));
            ended.extend(task.map(|(rank, _)| (*rank, Ok(status))));
        }
        if let Some(signal) = signal.filter(|signal| ![SIGCHLD, SIGPIPE].contains(signal)) {
            running.iter_mut().for_each(|(_, one)| one.signal(signal));
        }
        for (rank, how) in ended {
            running.retain(|(other, _)| *other != rank);
            let code = match how {
                Ok(ExitStatus::Exited(0)) => continue,
                Ok(status) => {
                    eprintln!("srun: error: task {rank}: {status}");
                    status.code()
                }
                Err(why) => {
                    eprintln!("srun: error: task {rank}: {why}");
                    1
                }
            };
            highest = highest.max(code);
        }
        let has_failed = highest > 0 && (step.kill || mpi.is_some_and(MpiServers::is_in_use));
        if kill_at.is_none() && (has_failed || mpi.and_then(MpiServers::abort_code).is_some()) {
            running.iter_mut().for_each(|(_, one)| one.signal(SIGTERM));
            kill_at = Some(Instant::now() + FAILURE_GRACE_PERIOD);
        }
        if kill_at.is_some_and(|at| at <= Instant::now()) {
            running.iter_mut().for_each(|(_, one)| one.signal(SIGKILL));
        }
    }
    mpi.and_then(MpiServers::abort_code).unwrap_or(highest)
}

impl JobStep {
    /// Returns the address at which all tasks reach this process.
    fn launcher_address(&self) -> IpAddr {
        let other = self.tasks.iter().find(|task| !task.is_here).and_then(|task| self.nodes.get(task.node as usize));
        other.and_then(|host| remote::address_towards(host).ok()).unwrap_or(Ipv4Addr::LOCALHOST.into())
    }

    fn names(&self, task: &StepTask) -> FilenamePlaceholders {
        let own = FilenamePlaceholders::of_environment();
        let other_node = self.nodes.get(task.node as usize).filter(|_| !task.is_here);
        FilenamePlaceholders {
            step: Some(self.number),
            task: task.rank,
            node_index: task.node_in_step,
            node: other_node.and_then(|name| name.split('.').next()).map_or(own.node, str::to_owned),
            ..own
        }
    }

    fn streams(&self, task: &StepTask, files: &mut OutputFiles) -> Result<TaskStreams, String> {
        let names = self.names(task);
        // `all` and `none` are keywords, not file names.
        let path = |pattern: &Option<String>| {
            let pattern = pattern.as_deref().filter(|pattern| *pattern != "all")?;
            Some(PathBuf::from(if pattern == "none" { "/dev/null".to_owned() } else { names.fill(pattern) }))
        };
        let (out, err) = (path(&self.output), path(&self.error));
        let err = err.or_else(|| out.clone());
        let mut open = |path: Option<PathBuf>| path.map(|path| files.open(path, self.append)).transpose();
        let label = self.label.then(|| format!("{}: ", task.rank));
        Ok(TaskStreams { out: open(out)?, err: open(err)?, label })
    }

    /// Returns the variables of a task: those of this process that `--export` allows, and the task's own. `mpi` has
    /// the address at which the task reaches this process.
    fn environment(
        &self,
        task: &StepTask,
        launcher: IpAddr,
        mpi: Option<(&MpiServers, IpAddr)>,
    ) -> Vec<(OsString, OsString)> {
        let mut all: Vec<(OsString, OsString)> = env::vars_os().collect();
        let words: Vec<&str> = self.export.as_deref().unwrap_or("ALL").split(',').collect();
        if !words.contains(&"ALL") {
            // Keep the variables that a container needs.
            let stays = |name: &str| {
                ["SLURM", "HOIST_", "NVIDIA_", "CUDA_VISIBLE_", "PATH", "HOME", "MASTER_", "TMPDIR"]
                    .iter()
                    .any(|begin| name.starts_with(begin))
            };
            all.retain(|(name, _)| name.to_str().is_some_and(|name| stays(name) || words.contains(&name)));
        }
        let missing = super::job_environment().into_iter().filter(|(name, _)| env::var_os(name).is_none());
        all.extend(missing.map(|(name, value)| (name.into(), value.into())));
        let given = words.iter().filter_map(|word| word.split_once('='));
        let mut more: Vec<(String, String)> = given.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        more.extend(task.variables(&self.tasks, self.number, &self.nodes, launcher));
        more.extend(self.name.clone().map(|name| ("SLURM_JOB_NAME".to_owned(), name)));
        more.extend((self.mode != StepMode::AllTasks).then(|| (SHELL_STEP_VARIABLE.to_owned(), "1".to_owned())));
        more.extend(self.cpus.map(|cpus| ("SLURM_CPUS_PER_TASK".to_owned(), cpus.to_string())));
        more.extend(mpi.into_iter().flat_map(|(servers, address)| servers.variables(task, address)));
        // These describe the enclosing step, if there is one.
        all.retain(|(name, _)| {
            name != SHELL_STEP_VARIABLE && !INHERITED_MPI_VARIABLES.iter().any(|inherited| name == inherited)
        });
        all.retain(|(name, _)| more.iter().all(|(other, _)| name != other.as_str()));
        all.extend(more.into_iter().map(|(name, value)| (name.into(), value.into())));
        all
    }

    fn command_here(&self, task: &StepTask, launcher: IpAddr, mpi: Option<&MpiServers>) -> Command {
        let mut command = Command::new(&self.command[0]);
        let variables = self.environment(task, launcher, mpi.map(|servers| (servers, Ipv4Addr::LOCALHOST.into())));
        command.args(&self.command[1..]).env_clear().envs(variables);
        if let Some(dir) = &self.dir {
            command.current_dir(dir);
        }
        command
    }

    fn start_here(
        mut command: Command,
        input: TaskInput,
        streams: TaskStreams,
        threads: &mut Vec<thread::JoinHandle<()>>,
    ) -> io::Result<RunningTask> {
        if let Some(dir) = command.get_current_dir().filter(|dir| !dir.is_dir()) {
            return Err(io::Error::other(format!("the job has no directory {}", dir.display())));
        }
        let _pmi = mpi::connect_task(&mut command)?;
        command.stdin(match &input {
            TaskInput::Empty => Stdio::null(),
            TaskInput::Own(file) => file.try_clone()?.into(),
            TaskInput::Shared(_) => Stdio::piped(),
        });
        if streams.label.is_some() {
            command.stdout(Stdio::piped()).stderr(Stdio::piped());
        } else {
            // Without labels the program writes directly to the file, without delay and in its own order.
            let own = |file: &SharedOutput| file.lock().unwrap_or_else(PoisonError::into_inner).try_clone();
            if let Some(file) = &streams.out {
                command.stdout(own(file)?);
            }
            if let Some(file) = &streams.err {
                command.stderr(own(file)?);
            }
        }
        let mut child = sys::spawn_task(&mut command)?;
        if let Some(pipe) = child.stdin.take() {
            input.feed(pipe);
        }
        let streams = Arc::new(streams);
        if let Some(out) = child.stdout.take() {
            let streams = streams.clone();
            threads.push(thread::spawn(move || streams.copy(out, false)));
        }
        if let Some(err) = child.stderr.take() {
            threads.push(thread::spawn(move || streams.copy(err, true)));
        }
        Ok(RunningTask::Here(i32::try_from(child.id()).unwrap_or(0)))
    }

    fn start_there(
        &self,
        task: &StepTask,
        input: TaskInput,
        streams: TaskStreams,
        mpi: Option<&MpiServers>,
        tell: &Sender<TaskExit>,
        threads: &mut Vec<thread::JoinHandle<()>>,
    ) -> Result<RunningTask, String> {
        let host = self.nodes.get(task.node as usize).cloned().unwrap_or_default();
        let dir = env::current_dir().unwrap_or_else(|_| "/".into()).join(self.dir.clone().unwrap_or_default());
        let kind = match input {
            _ if self.mode == StepMode::Terminal => RemoteInput::Terminal,
            TaskInput::Own(_) | TaskInput::Shared(_) if remote::takes_input() => RemoteInput::Pipe,
            _ => RemoteInput::Empty,
        };
        let join = |(name, value): (OsString, OsString)| {
            let mut variable = name;
            variable.push("=");
            variable.push(value);
            variable
        };
        let start = || {
            let mut remote = RemoteTask::connect(&host)?;
            let address = remote.local_address()?;
            let variables = self.environment(task, address, mpi.map(|servers| (servers, address)));
            remote.start(dir.as_os_str(), kind, &self.command, &variables.into_iter().map(join).collect::<Vec<_>>())?;
            io::Result::Ok(remote)
        };
        let remote = start().map_err(|error| format!("cannot reach the job's node {host}: {error}"))?;
        let mut answers = remote.try_clone().map_err(|error| error.to_string())?;
        if kind != RemoteInput::Empty {
            input.feed(answers.input());
        }
        let (rank, tell) = (task.rank, tell.clone());
        threads.push(thread::spawn(move || {
            // Frames can end anywhere, so reassemble the lines first.
            let mut rest = [Vec::new(), Vec::new()];
            let how = loop {
                let (bytes, is_err) = match answers.next() {
                    RemoteTaskEvent::Out(bytes) => (bytes, false),
                    RemoteTaskEvent::Err(bytes) => (bytes, true),
                    RemoteTaskEvent::End(status) => break Ok(status),
                    RemoteTaskEvent::Failed(why) => break Err(why),
                };
                let rest = &mut rest[usize::from(is_err)];
                rest.extend(bytes);
                let whole = match &streams.label {
                    Some(_) => rest.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1),
                    None => rest.len(),
                };
                let lines: Vec<u8> = rest.drain(..whole).collect();
                streams.copy(lines.as_slice(), is_err);
            };
            for (rest, is_err) in rest.iter().zip([false, true]) {
                streams.copy(rest.as_slice(), is_err);
            }
            let _ = tell.send((rank, how));
            sys::wake_main_thread();
        }));
        Ok(RunningTask::There(remote))
    }
}
