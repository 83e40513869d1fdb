//! Runs `hoist cuda-test`, and tells in which call the driver has crashed or hangs.

use std::{
    io::{self, BufRead, BufReader},
    path::Path,
    process::{Command, Stdio},
    sync::mpsc::{self, RecvTimeoutError},
    time::{Duration, Instant},
};

use hoist_cli_cluster::gpu::probe::{CudaOutcome, CudaRequest, own_program};
use hoist_proto::unit::format_duration;

const LIBRARY: &str = "libcuda.so.1";

pub(super) fn test(request: &CudaRequest) -> CudaOutcome {
    let Some(dir) = library_dir() else {
        return CudaOutcome::Failed(format!("the job has no {LIBRARY}; install the driver's compute libraries"));
    };
    run(&dir, request.timeout).unwrap_or_else(|error| CudaOutcome::Failed(format!("cannot run the test: {error}")))
}

/// The job's image has no loader's cache, so the library is found among the mounts. WSL's is in a mounted directory.
fn library_dir() -> Option<String> {
    let mounts = std::fs::read_to_string("/proc/self/mounts").ok()?;
    let targets = mounts.lines().filter_map(|line| line.split(' ').nth(1));
    let mut dirs = targets.flat_map(|target| [target.trim_end_matches(LIBRARY).to_owned(), format!("{target}/lib")]);
    dirs.find(|dir| Path::new(dir).join(LIBRARY).exists())
}

fn run(dir: &str, timeout: Duration) -> io::Result<CudaOutcome> {
    let program = own_program(Some(dir));
    let mut command = Command::new(&program[0]);
    // Without this variable, CUDA shows every GPU that the job can reach.
    command.args(&program[1..]).args(["cuda-test", LIBRARY]).env_remove("CUDA_VISIBLE_DEVICES");
    // The process ends with the container. Waiting for it could take forever if it hangs in the driver.
    let mut child = command.stdout(Stdio::piped()).spawn()?;

    let output = BufReader::new(child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?);
    let (sender, lines) = mpsc::channel();
    std::thread::spawn(move || output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));

    let deadline = Instant::now() + timeout;
    let mut call = "its start".to_owned();
    let mut version = "of unknown version".to_owned();
    let mut uuids = Vec::new();
    let end = loop {
        let line = match lines.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
            Ok(line) => line,
            Err(RecvTimeoutError::Timeout) => break format!("hangs in {call} after {}", format_duration(timeout)),
            Err(RecvTimeoutError::Disconnected) => break format!("crashed in {call} ({})", child.wait()?),
        };

        match line.split_once(' ').unwrap_or((&line, "")) {
            ("call", name) => name.clone_into(&mut call),
            ("version", number) => number.clone_into(&mut version),
            ("device", uuid) => uuids.push(uuid.to_owned()),
            ("passed", _) => return Ok(CudaOutcome::Passed { version, uuids }),
            ("failed", why) => return Ok(CudaOutcome::Failed(why.to_owned())),
            ("unavailable", why) => return Ok(CudaOutcome::Unavailable(why.to_owned())),
            _ => {}
        }
    };
    Ok(CudaOutcome::Failed(format!("the driver {end}; see \"dmesg\" on the node")))
}
