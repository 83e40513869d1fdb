//! The tasks of a step, and the variables that tell each of them who it is.

use std::{collections::BTreeSet, net::IpAddr};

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
    /// Returns the variables that describe a task and its step. The task reaches `srun` at `launcher`.
    pub fn variables(&self, all: &[Self], step: u32, nodes: &[String], launcher: IpAddr) -> Vec<(String, String)> {
        let name_of = |task: &Self| nodes.get(task.node as usize).cloned().unwrap_or_default();
        let by_node: Vec<&[Self]> = all.chunk_by(|one, next| one.node == next.node).collect();
        let node_list = match by_node.iter().map(|tasks| tasks[0].node as usize).eq(0..nodes.len()) {
            true => variable("SLURM_JOB_NODELIST").unwrap_or_default(),
            false => joined(by_node.iter().map(|tasks| name_of(&tasks[0]))),
        };
        let runs = by_node.chunk_by(|one, next| one.len() == next.len());
        let per_node = joined(runs.map(|run| match run.len() {
            1 => run[0].len().to_string(),
            count => format!("{}(x{count})", run[0].len()),
        }));
        let neighbours = || all.iter().filter(|task| task.node == self.node);

        let mut pairs = vec![
            ("SLURM_PROCID", self.rank.to_string()),
            ("SLURM_LOCALID", self.local.to_string()),
            ("SLURM_NODEID", self.node_in_step.to_string()),
            ("SLURM_GTIDS", joined(neighbours().map(|task| task.rank))),
            ("SLURM_NTASKS", all.len().to_string()),
            ("SLURM_NPROCS", all.len().to_string()),
            ("SLURM_NNODES", by_node.len().to_string()),
            ("SLURM_TASKS_PER_NODE", per_node.clone()),
            ("SLURM_STEP_ID", step.to_string()),
            ("SLURM_STEPID", step.to_string()),
            ("SLURM_STEP_NUM_TASKS", all.len().to_string()),
            ("SLURM_STEP_NUM_NODES", by_node.len().to_string()),
            ("SLURM_STEP_NODELIST", node_list),
            ("SLURM_STEP_TASKS_PER_NODE", per_node),
            ("SLURMD_NODENAME", name_of(self)),
            ("SLURM_LAUNCH_NODE_IPADDR", launcher.to_string()),
            ("SLURM_SRUN_COMM_HOST", launcher.to_string()),
        ];

        if variable("HOIST_NO_RANK_VARIABLES").is_none() {
            pairs.extend([
                ("RANK", self.rank.to_string()),
                ("LOCAL_RANK", self.local.to_string()),
                ("WORLD_SIZE", all.len().to_string()),
                ("LOCAL_WORLD_SIZE", self.on_node.to_string()),
            ]);
        }

        if let Some(gpus) = &self.gpus {
            let on_node: BTreeSet<&u32> = neighbours().flat_map(|task| task.gpus.iter().flatten()).collect();
            pairs.extend(["CUDA_VISIBLE_DEVICES", "SLURM_STEP_GPUS"].map(|name| (name, joined(gpus.iter()))));
            pairs.push(("SLURM_GPUS_ON_NODE", on_node.len().to_string()));
        } else {
            let inherited = variable("SLURM_STEP_GPUS").or_else(|| variable("SLURM_JOB_GPUS"));
            pairs.extend(inherited.map(|gpus| ("SLURM_STEP_GPUS", gpus)));
        }
        pairs.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }
}

fn joined(items: impl Iterator<Item = impl ToString>) -> String {
    items.map(|item| item.to_string()).collect::<Vec<_>>().join(",")
}
