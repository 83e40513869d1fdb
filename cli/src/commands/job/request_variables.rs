//! The variables in which Slurm repeats a job's options. Programs also draw conclusions from those that are missing.

use super::{sbatch::SbatchOptions, values::megabytes};

/// Options whose value is a variable's.
const COPIED_OPTIONS: [(&str, &str); 6] = [
    ("cpus-per-gpu", "SLURM_CPUS_PER_GPU"),
    ("dependency", "SLURM_JOB_DEPENDENCY"),
    ("gpus", "SLURM_GPUS"),
    ("gpus-per-node", "SLURM_GPUS_PER_NODE"),
    ("ntasks-per-core", "SLURM_NTASKS_PER_CORE"),
    ("ntasks-per-gpu", "SLURM_NTASKS_PER_GPU"),
];

impl SbatchOptions {
    /// Returns the last value of an option, by its long name.
    pub fn value(&self, option: &str) -> Option<&str> {
        self.given.iter().rfind(|(name, _)| *name == option).map(|(_, value)| value.as_str())
    }

    /// Returns the variables for these options.
    pub fn variables(&self) -> Vec<String> {
        let copied = COPIED_OPTIONS.iter().filter_map(|(option, name)| Some(format!("{name}={}", self.value(option)?)));
        let mut env: Vec<String> = copied.collect();

        if self.tasks.is_some() || self.per_node.is_some() {
            env.extend(["SLURM_NTASKS", "SLURM_NPROCS"].map(|name| format!("{name}={}", self.all_tasks())));
        }
        env.extend(self.per_node.map(|tasks| format!("SLURM_NTASKS_PER_NODE={tasks}")));
        env.extend(self.cpus.map(|cpus| format!("SLURM_CPUS_PER_TASK={cpus}")));
        let gpus = self.gpus_per_task.as_ref().map(|gpus| gpus.rsplit(':').next().unwrap_or(gpus));
        env.extend(gpus.map(|gpus| format!("SLURM_GPUS_PER_TASK={gpus}")));

        env.extend(self.per_cpu.map(|memory| format!("SLURM_MEM_PER_CPU={}", memory >> 20)));
        let per_gpu = self.value("mem-per-gpu").and_then(megabytes);
        env.extend(per_gpu.map(|memory| format!("SLURM_MEM_PER_GPU={}", memory >> 20)));

        env.extend(self.value("open-mode").map(|_| format!("SLURM_OPEN_MODE={}", if self.append { 'a' } else { 't' })));
        if self.exports_listed && self.value("export") != Some("NIL") || self.value("get-user-env").is_some() {
            env.push("SLURM_GET_USER_ENV=1".to_owned());
        }
        if self.value("container-remap-root").is_some() {
            // Only the node knows as whom the job runs.
            env.push("HOIST_WANTS_ROOT=1".to_owned());
        }
        env
    }
}
