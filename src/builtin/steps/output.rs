//! Output files: they belong to the user who submitted the job, and are written in addition to the container's log.

use std::{
    fs::{File, OpenOptions},
    io::{self, PipeReader, Read, Write},
    os::fd::AsFd,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
};

use super::sys;

/// Opens a file for output. New files and directories belong to the user who submitted the job.
pub fn open(path: &Path, append: bool) -> io::Result<File> {
    make_directories(path.parent().unwrap_or(Path::new("/")))?;
    let is_new = !path.exists();
    let file = OpenOptions::new().append(true).create(true).open(path)?;
    if is_new {
        // Only root can change the owner; other users already own the file.
        let _ = sys::chown_to_submitter(path);
    } else if !append && file.metadata()?.is_file() {
        file.set_len(0)?;
    }
    Ok(file)
}

fn make_directories(dir: &Path) -> io::Result<()> {
    let missing: Vec<&Path> = dir.ancestors().take_while(|dir| !dir.as_os_str().is_empty() && !dir.exists()).collect();
    for dir in missing.into_iter().rev() {
        match std::fs::create_dir(dir) {
            Ok(()) => drop(sys::chown_to_submitter(dir)),
            // Another job of the array has just created the directory.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// A stream that is copied to the container's log and to a file.
struct OutputTee {
    from: PipeReader,
    log: File,
    file: Arc<File>,
    path: PathBuf,
    is_broken: Arc<AtomicBool>,
}

impl OutputTee {
    fn run(mut self) {
        let mut buffer = vec![0; 64 << 10];
        loop {
            let read = match self.from.read(&mut buffer) {
                Ok(0) => return,
                Ok(read) => read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(_) => return,
            };
            if !self.is_broken.load(Ordering::Relaxed)
                && let Err(error) = (&*self.file).write_all(&buffer[..read])
                && !self.is_broken.swap(true, Ordering::Relaxed)
            {
                eprintln!(
                    "hoist-batch: cannot write to {}: {error}; see the job's log for the rest",
                    self.path.display()
                );
            }
            // Without a log, the file still receives everything.
            let _ = self.log.write_all(&buffer[..read]);
        }
    }
}

/// The copies of a script's output to files.
#[derive(Default)]
pub struct OutputCapture {
    copies: Vec<OutputTee>,
    threads: Vec<JoinHandle<()>>,
    /// The file that receives standard error.
    errors: Option<Arc<File>>,
}

impl OutputCapture {
    /// Connects the command's output to files. If both streams have the same file, they share one pipe, so that their
    /// order is kept.
    pub fn attach(
        command: &mut Command,
        output: Option<&Path>,
        error: Option<&Path>,
        append: bool,
    ) -> io::Result<Self> {
        let mut capture = Self::default();
        let error = error.filter(|error| Some(*error) != output);
        if let Some(path) = output
            && let Some(file) = opened(path, append)
        {
            let writer = capture.copy(path, file, io::stdout().as_fd().try_clone_to_owned()?.into())?;
            if error.is_none() {
                command.stderr(Stdio::from(writer.try_clone()?));
            }
            command.stdout(writer);
        }
        if let Some(path) = error
            && let Some(file) = opened(path, append)
        {
            command.stderr(capture.copy(path, file, io::stderr().as_fd().try_clone_to_owned()?.into())?);
        }
        Ok(capture)
    }

    fn copy(&mut self, path: &Path, file: File, log: File) -> io::Result<io::PipeWriter> {
        let (from, writer) = io::pipe()?;
        let (file, path) = (Arc::new(file), path.to_owned());
        self.errors = Some(file.clone());
        self.copies.push(OutputTee { from, log, file, path, is_broken: Arc::default() });
        Ok(writer)
    }

    /// Starts copying. The command must have been dropped before, because it holds the other ends of the pipes.
    pub fn start(&mut self) {
        self.threads.extend(self.copies.drain(..).map(|copy| thread::spawn(move || copy.run())));
    }

    /// Adds a line of Hoist's own to the file for standard error. Without one, the job's state tells the same.
    pub fn write_to_file(&self, line: &str) {
        if let Some(file) = &self.errors {
            // A failure to write this file has already been reported.
            let _ = (&**file).write_all(format!("{line}\n").as_bytes());
        }
    }

    /// Waits until all output has been written, which requires that every process has closed the write ends of the
    /// pipes, and then adds a last line.
    pub fn finish(mut self, last_line: Option<String>) {
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
        if let Some(line) = last_line {
            self.write_to_file(&line);
        }
    }
}

/// Opens an output file. A job whose file cannot be written still runs, and its output is in the log.
fn opened(path: &Path, append: bool) -> Option<File> {
    if path == Path::new("/dev/null") {
        return None;
    }
    match open(path, append) {
        Ok(file) => Some(file),
        Err(error) => {
            eprintln!("hoist-batch: cannot write to {}: {error}; hoist job logs shows the output", path.display());
            None
        }
    }
}
