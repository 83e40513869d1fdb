//! The job's CPUs, which its steps share: `srun … &` in a loop runs as many steps at once as there are free CPUs.

use std::{
    env,
    fs::{self, File, OpenOptions},
    io::{Read, Seek, Write},
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

/// CPUs that a step holds until it exits. The kernel releases them even if the step is killed.
pub struct CpuSlots {
    _held: Vec<File>,
}

/// Interval at which a step polls for free CPUs.
const CPU_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Time after which a step reports that it is waiting.
const WAIT_NOTICE_DELAY: Duration = Duration::from_secs(5);

/// Opens a file that the steps of this job share. Returns `None` in a container without a writable directory.
fn shared(name: &str) -> Option<File> {
    let job = super::variable("SLURM_JOB_ID")?;
    let dirs = [PathBuf::from("/dev/shm"), env::temp_dir()];
    dirs.iter().find_map(|dir| {
        let dir = dir.join(format!(".hoist-steps-{job}"));
        fs::create_dir_all(&dir).ok()?;
        OpenOptions::new().create(true).truncate(false).read(true).write(true).open(dir.join(name)).ok()
    })
}

/// Waits until this many of the job's CPUs are free. Returns `None` if files cannot be locked; steps then share the
/// CPUs.
pub fn take(wanted: u32, all: u32) -> Option<CpuSlots> {
    // Only one step at a time acquires CPUs: otherwise two steps that each hold half of theirs could deadlock.
    let gate = shared("gate")?;
    let wanted = wanted.min(all) as usize;
    let mut say_at = Some(Instant::now() + WAIT_NOTICE_DELAY);
    loop {
        gate.lock().ok()?;
        let mut held = Vec::new();
        for slot in 0..all {
            let file = shared(&slot.to_string())?;
            if held.len() < wanted && file.try_lock().is_ok() {
                held.push(file);
            }
        }
        gate.unlock().ok()?;
        if held.len() == wanted {
            return Some(CpuSlots { _held: held });
        }
        drop(held);
        if say_at.take_if(|at| *at <= Instant::now()).is_some() {
            eprintln!("srun: waiting: other steps are using the job's CPUs; use --overlap to share them");
        }
        thread::sleep(CPU_POLL_INTERVAL);
    }
}

/// Returns the number of the job's next step, starting at 0.
pub fn next_step() -> u32 {
    let count = || {
        let mut file = shared("steps")?;
        file.lock().ok()?;
        let mut text = String::new();
        file.read_to_string(&mut text).ok()?;
        let step: u32 = text.trim().parse().unwrap_or(0);
        file.rewind().ok()?;
        file.write_all((step + 1).to_string().as_bytes()).ok()?;
        Some(step)
    };
    count().unwrap_or(0)
}
