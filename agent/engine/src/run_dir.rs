//! Removes the directory in which a container's or a build step's supervisor works.

use std::{io, path::Path};

/// More than the files that a supervisor creates after its container has been killed.
const REMOVAL_ATTEMPTS: usize = 10;

/// Removes a run directory whose supervisor may still be recording the exit. It cannot create files once that is gone.
pub(crate) fn remove(run_dir: &Path) -> io::Result<()> {
    for _ in 1..REMOVAL_ATTEMPTS {
        match std::fs::remove_dir_all(run_dir) {
            Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => {}
            removed => return removed,
        }
    }
    std::fs::remove_dir_all(run_dir)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn files_that_appear_during_the_removal_go_too() {
        let root = tempfile::tempdir().unwrap();
        let run_dir = root.path().join("run");
        fs::create_dir(&run_dir).unwrap();
        for number in 0..500 {
            fs::write(run_dir.join(number.to_string()), "").unwrap();
        }
        let first = fs::read_dir(&run_dir).unwrap().next().unwrap().unwrap().path();

        std::thread::scope(|scope| {
            let removal = scope.spawn(|| remove(&run_dir));
            while first.exists() && !removal.is_finished() {
                std::thread::yield_now();
            }

            for number in 1..REMOVAL_ATTEMPTS {
                let _ = fs::write(run_dir.join(format!("late-{number}")), "");
            }
            removal.join().unwrap().unwrap();
        });
        assert!(!run_dir.exists());
    }
}
