//! The input of a step. As under Slurm, every task gets all of it, unless `--input` names one task.

use std::{
    fs::File,
    io::{self, IsTerminal, Read, Seek, Write},
    os::{
        fd::AsFd,
        unix::fs::{FileExt, MetadataExt},
    },
    path::PathBuf,
    sync::{Arc, Condvar, Mutex, PoisonError},
    thread,
};

use super::{slots, sys, task::StepTask};

const CHUNK_BYTES: usize = 64 << 10;
/// The device number of `/dev/null`.
const NULL_DEVICE: u64 = 0x103;

/// The value of `--input`.
#[derive(Debug, Default)]
pub enum InputChoice {
    #[default]
    All,
    Task(u32),
    /// A file name with placeholders.
    File(String),
}

impl InputChoice {
    pub fn parse(value: &str) -> Self {
        match value {
            "all" => Self::All,
            "none" => Self::File("/dev/null".to_owned()),
            _ => value.parse().map_or_else(|_| Self::File(value.to_owned()), Self::Task),
        }
    }
}

/// What one task reads.
pub enum TaskInput {
    Empty,
    /// No other task reads from this descriptor.
    Own(File),
    Shared(SharedReader),
}

impl TaskInput {
    /// Copies the input to a task in the background, and then drops the writer.
    pub fn feed(self, mut task: impl Write + Send + 'static) {
        let mut from: Box<dyn Read + Send> = match self {
            Self::Empty => return,
            Self::Own(file) => Box::new(file),
            Self::Shared(reader) => Box::new(reader),
        };
        thread::spawn(move || {
            let mut buffer = vec![0; CHUNK_BYTES];
            // A terminal cannot be read from the background, and a task may exit before it has read everything.
            while from.read(&mut buffer).is_ok_and(|count| count > 0 && task.write_all(&buffer[..count]).is_ok()) {}
        });
    }
}

/// Returns the input of each task. `path_of` fills in a file name for a task.
pub fn of_tasks(
    choice: &InputChoice,
    tasks: &[StepTask],
    path_of: impl Fn(&str, &StepTask) -> PathBuf,
) -> io::Result<Vec<TaskInput>> {
    let stdin = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    let only = |rank: u32| {
        let input = |task: &StepTask| if task.rank == rank { own(stdin.try_clone()?) } else { Ok(TaskInput::Empty) };
        tasks.iter().map(input).collect()
    };

    match choice {
        InputChoice::File(pattern) => {
            let open = |task| {
                let path = path_of(pattern, task);
                own(File::open(&path).map_err(|error| io::Error::other(format!("{}: {error}", path.display())))?)
            };
            tasks.iter().map(open).collect()
        }
        InputChoice::Task(rank) if *rank as usize >= tasks.len() => {
            Err(io::Error::other(format!("the step has no task {rank}")))
        }
        InputChoice::Task(rank) => only(*rank),
        // Reading ahead from a terminal would take what the user types for the next command.
        InputChoice::All if tasks.len() == 1 || stdin.is_terminal() || is_null(&stdin)? => only(tasks[0].rank),
        InputChoice::All => {
            let reader = SharedReader::new(stdin)?;
            Ok(tasks.iter().map(|_| TaskInput::Shared(reader.clone())).collect())
        }
    }
}

fn is_null(file: &File) -> io::Result<bool> {
    Ok(file.metadata()?.rdev() == NULL_DEVICE)
}

fn own(file: File) -> io::Result<TaskInput> {
    Ok(if is_null(&file)? { TaskInput::Empty } else { TaskInput::Own(file) })
}

/// One task's position in the common input. A task that does not read must not hold up the others, as often only the
/// first one of an MPI program does. So what comes from a pipe is kept in a file.
#[derive(Clone)]
pub struct SharedReader {
    stored: Arc<File>,
    pipe: Option<Arc<SharedPipe>>,
    offset: u64,
}

struct SharedPipe {
    /// Empty while the fastest task waits for more input.
    idle: Mutex<Option<File>>,
    returned: Condvar,
}

impl SharedReader {
    fn new(mut source: File) -> io::Result<Self> {
        if source.metadata()?.is_file() {
            return Ok(Self { offset: source.stream_position()?, stored: Arc::new(source), pipe: None });
        }
        let pipe = SharedPipe { idle: Mutex::new(Some(source)), returned: Condvar::new() };
        Ok(Self { stored: Arc::new(slots::unnamed_file()?), pipe: Some(Arc::new(pipe)), offset: 0 })
    }

    fn next_chunk(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(shared) = &self.pipe else { return self.stored.read_at(buffer, self.offset) };
        let lock = || shared.idle.lock().unwrap_or_else(PoisonError::into_inner);

        let mut idle = lock();
        let mut pipe = loop {
            let count = self.stored.read_at(buffer, self.offset)?;
            if count > 0 {
                return Ok(count);
            }
            match idle.take() {
                Some(pipe) => break pipe,
                None => idle = shared.returned.wait(idle).unwrap_or_else(PoisonError::into_inner),
            }
        };
        drop(idle);

        let count = pipe.read(buffer).unwrap_or(0);
        if let Err(error) = self.stored.write_all_at(&buffer[..count], self.offset) {
            // The tasks must not take a part of the input for all of it.
            eprintln!("srun: error: cannot store the input for all tasks: {error}; use --input=0 or --input=FILE");
            sys::descendants().iter().for_each(|process| sys::send(process.pid, sys::SIGKILL));
            std::process::exit(1);
        }
        *lock() = Some(pipe);
        shared.returned.notify_all();
        Ok(count)
    }
}

impl Read for SharedReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.next_chunk(buffer)?;
        self.offset += count as u64;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reader_that_starts_late_gets_all_of_a_pipe() {
        let (from, mut to) = io::pipe().unwrap();
        thread::spawn(move || to.write_all(&vec![b'x'; 5 * CHUNK_BYTES]));
        let first = SharedReader::new(std::os::fd::OwnedFd::from(from).into()).unwrap();

        for reader in [first.clone(), first] {
            assert_eq!(io::read_to_string(reader).unwrap().len(), 5 * CHUNK_BYTES);
        }
    }
}
