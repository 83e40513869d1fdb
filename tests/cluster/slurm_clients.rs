//! Programs from PyPI that submit their jobs through Slurm's commands: submitit and Snakemake. `tests/run` installs them.

use std::{fs, path::Path, process::Command};

use crate::support::{HOIST, TestHost, run};

/// A host with Slurm's commands in `PATH`, and the mounts with which this machine's Python runs in busybox's image.
struct SlurmClientHost {
    host: TestHost,
    programs: String,
    mounts: String,
}

impl SlurmClientHost {
    fn new() -> Self {
        let programs = format!("{}/target/slurm", env!("CARGO_MANIFEST_DIR"));
        assert!(Path::new(&programs).join("installed.txt").exists(), "tests/run installs submitit and Snakemake");
        let host = TestHost::new();
        host.busybox();
        fs::create_dir(host.path().join("links")).unwrap();
        for name in ["sbatch", "srun", "squeue", "sinfo", "scancel", "sacct", "scontrol", "sacctmgr", "sshare"] {
            std::os::unix::fs::symlink(HOIST, host.path().join("links").join(name)).unwrap();
        }
        let python = fs::canonicalize("/usr/bin/python3").unwrap().display().to_string();
        let places =
            ["/usr/lib", "/lib", "/lib64", &python, &programs].into_iter().filter(|path| Path::new(path).exists());
        let mounts = places.map(|path| format!("{path}:{path}:ro"));
        let names = [format!("{python}:/usr/bin/python3:ro"), "/usr/bin/bash:/bin/bash:ro".to_owned()];
        let mounts: Vec<String> = mounts.chain(names).collect();
        Self { host, mounts: mounts.join(","), programs }
    }

    fn command(&self, program: &str) -> Command {
        let mut command = self.host.command(&format!("{}/bin/{program}", self.programs));
        let path = std::env::var("PATH").unwrap();
        command.env("PATH", format!("{}:{path}", self.host.path().join("links").display()));
        command.env("HOIST_IMAGE", "busybox");
        command
    }
}

#[test]
fn submitit_gets_results_errors_and_continues_after_the_time_limit() {
    let lab = SlurmClientHost::new();
    let script = lab.host.write("lab.py", include_str!("../clients/lab.py"));
    let wrote = run(lab.command("python").arg(script).arg(&lab.mounts)).ok();
    assert_eq!(wrote, "[0, 1, 4]\nValueError: no data for ann\n130 epochs, interrupted: True\n");
}

#[test]
fn snakemake_runs_a_workflow_and_retries_what_fails() {
    let lab = SlurmClientHost::new();
    lab.host.write("Snakefile", include_str!("../clients/Snakefile"));
    let mounts = format!("slurm_extra='--container-mounts={}'", lab.mounts);
    let options = ["--executor", "slurm", "--jobs", "2", "--retries", "1", "--default-resources", &mounts];
    // By default, it waits 40 seconds before its first status check.
    let often = ["--slurm-init-seconds-before-status-checks", "1", "--seconds-between-status-checks", "1"];
    run(lab.command("snakemake").args(options).args(often)).ok();
    assert_eq!(fs::read_to_string(lab.host.path().join("report.txt")).unwrap(), "sum: 14\n");
    let states = lab.host.hoist(&["sacct", "-XnP", "-S", "2020-01-01", "--format=State"]).ok();
    assert_eq!(states, "FAILED\nCOMPLETED\nCOMPLETED\n");
}
