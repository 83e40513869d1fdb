//! The tasks of a step, and the variables that tell each of them who it is.

use super::variable;

/// One process of a step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StepTask {
    pub rank: u32,
    /// The task's index among the tasks on its node.
    pub local: u32,
    /// The index of the task's node among those of the job.
    pub node: u32,
    /// Its index among those of the step, which is what Slurm reports as `SLURM_NODEID`.
    pub node_in_step: u32,
    pub is_here: bool,
    /// Number of tasks on the task's node.
    pub on_node: u32,
    /// The GPUs of the task by their numbers in its container; `None` leaves it all that `srun` sees.
    pub gpus: Option<Vec<u32>>,
}

impl StepTask {
    /// Returns the variables that identify a task, as Slurm and `torchrun` name them.
    pub fn variables(&self, of: usize, step: u32, nodes: &[String]) -> Vec<(String, String)> {
        let node = nodes.get(self.node as usize).cloned().unwrap_or_default();
        let pairs = [
            ("SLURM_PROCID", self.rank.to_string()),
            ("SLURM_LOCALID", self.local.to_string()),
            ("SLURM_NODEID", self.node_in_step.to_string()),
            ("SLURM_NTASKS", of.to_string()),
            ("SLURM_NPROCS", of.to_string()),
            ("SLURM_STEP_ID", step.to_string()),
            ("SLURM_STEPID", step.to_string()),
            ("SLURM_STEP_NUM_TASKS", of.to_string()),
            ("SLURM_STEP_NODELIST", variable("SLURM_JOB_NODELIST").unwrap_or_default()),
            ("SLURM_STEP_TASKS_PER_NODE", self.on_node.to_string()),
            ("SLURMD_NODENAME", node),
            ("SLURM_SRUN_COMM_HOST", nodes.first().cloned().unwrap_or_default()),
            ("RANK", self.rank.to_string()),
            ("LOCAL_RANK", self.local.to_string()),
            ("WORLD_SIZE", of.to_string()),
            ("LOCAL_WORLD_SIZE", self.on_node.to_string()),
        ];
        let gpus = self.gpus.as_ref().map(|gpus| gpus.iter().map(u32::to_string).collect::<Vec<_>>().join(","));
        let gpus =
            gpus.iter().flat_map(|gpus| ["CUDA_VISIBLE_DEVICES", "SLURM_STEP_GPUS"].map(|name| (name, gpus.clone())));
        pairs.into_iter().chain(gpus).map(|(name, value)| (name.to_owned(), value)).collect()
    }
}
