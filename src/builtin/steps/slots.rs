//! The job's CPUs and GPUs, which its steps share: `srun … &` in a loop runs as many steps at once as these allow.

use std::{
    env,
    fs::{self, File, OpenOptions},
    io::{self, Read, Seek, Write},
    os::unix::fs::OpenOptionsExt,
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

/// CPUs or GPUs that a step holds until it exits. The kernel releases them even if the step is killed.
pub struct HeldSlots {
    /// The numbers of the slots, for each pool.
    pub numbers: Vec<Vec<u32>>,
    _locks: Vec<File>,
}

/// A step's request for some of the job's CPUs, or for some GPUs of one of its nodes.
pub struct SlotRequest {
    pub pool: String,
    pub wanted: u32,
    pub all: u32,
}

/// Interval at which a step polls for free slots.
const SLOT_POLL_INTERVAL: Duration = Duration::from_millis(50);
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

/// Creates a file that disappears with this process, if possible on a disk.
pub fn unnamed_file() -> io::Result<File> {
    let create = |dir: PathBuf| {
        let path = dir.join(format!(".hoist-input-{}", std::process::id()));
        let file = OpenOptions::new().create_new(true).read(true).write(true).mode(0o600).open(&path)?;
        fs::remove_file(path).map(|()| file)
    };
    create(env::temp_dir()).or_else(|_| create("/dev/shm".into()))
}

/// Waits until all requests can be met. Returns `None` if files cannot be locked; steps then share everything.
pub fn take(requests: &[SlotRequest]) -> Option<HeldSlots> {
    // Only one step at a time acquires slots: otherwise two steps that each hold half of theirs could deadlock.
    let gate = shared("gate")?;
    let mut notice_at = Some(Instant::now() + WAIT_NOTICE_DELAY);
    loop {
        gate.lock().ok()?;
        let (mut numbers, mut locks, mut is_complete) = (Vec::new(), Vec::new(), true);
        for SlotRequest { pool, wanted, all } in requests {
            let (mut taken, wanted) = (Vec::new(), *wanted.min(all) as usize);
            for slot in 0..*all {
                if taken.len() == wanted {
                    break;
                }
                let file = shared(&format!("{pool}-{slot}"))?;
                if file.try_lock().is_ok() {
                    taken.push(slot);
                    locks.push(file);
                }
            }
            is_complete &= taken.len() == wanted;
            numbers.push(taken);
        }
        if is_complete {
            return Some(HeldSlots { numbers, _locks: locks });
        }
        drop(locks);
        gate.unlock().ok()?;
        if notice_at.take_if(|at| *at <= Instant::now()).is_some() {
            eprintln!("srun: waiting: other steps are using the job's CPUs or GPUs; use --overlap to share them");
        }
        thread::sleep(SLOT_POLL_INTERVAL);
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
