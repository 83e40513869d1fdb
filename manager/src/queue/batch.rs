//! The environment of a job's script in its container: Slurm's variables, and the secrets that `srun` needs.

use hoist_proto::{
    id::{NodeId, TaskId},
    protocol::Protocol,
    spec::{FileContent, FileMount, Job, JobBatch},
};
use hoist_store::Tx;

use super::hosts::TaskHosts;

/// The variables by which programs take themselves for a task that a launcher has started.
const RANK_VARIABLES: [&str; 5] = ["RANK", "LOCAL_RANK", "WORLD_SIZE", "SLURM_NTASKS", "SLURM_NPROCS"];

/// Which of the queue's variables a job gets.
#[derive(Clone, Copy)]
pub(super) enum VariableSet {
    All,
    /// Those of a script under Slurm. The command line adds the number of tasks if the user has given one.
    Script,
    Login,
}

impl VariableSet {
    pub(super) fn of(tx: &Tx<'_>, job: &Job, nodes: &[&NodeId]) -> Self {
        let partition = tx.queue().and_then(|queue| queue.spec.partition(job.spec.partition.as_deref()));
        match &job.spec.batch {
            _ if partition.is_some_and(|partition| partition.rank_variables) => Self::All,
            // An older helper takes a step's size from these variables.
            Some(batch) if batch.without_rank_variables && has_current_helpers(tx, nodes) => Self::Script,
            None if job.spec.session.is_some() && nodes.len() == 1 => Self::Login,
            _ => Self::All,
        }
    }

    pub(super) fn apply(self, variables: &mut Vec<String>) {
        let is_of_rank =
            |variable: &str| variable.split_once('=').is_some_and(|(name, _)| RANK_VARIABLES.contains(&name));
        match self {
            Self::All => {}
            Self::Script => {
                variables.retain(|variable| !is_of_rank(variable));
                variables.push("HOIST_NO_RANK_VARIABLES=1".to_owned());
            }
            Self::Login => variables.retain(|variable| !is_of_rank(variable) && !variable.starts_with("MASTER_")),
        }
    }
}

fn has_current_helpers(tx: &Tx<'_>, nodes: &[&NodeId]) -> bool {
    nodes.iter().all(|node| tx.nodes().get(*node).is_some_and(|node| node.description.protocol >= Protocol::SHARED_LAB))
}

/// The Slurm variables of a job's containers.
pub(super) struct SlurmEnvironment {
    shared: Vec<(&'static str, String)>,
    /// The names by which the containers reach each other.
    hosts: Vec<String>,
    /// Whether the script runs in the first container only.
    once: bool,
    /// The files with secrets, and their content.
    secrets: Vec<(&'static str, String)>,
}

impl SlurmEnvironment {
    /// Prepares the variables for the nodes on which the job is about to run.
    pub(super) fn new(tx: &Tx<'_>, job: &Job, batch: &JobBatch, nodes: &[&NodeId], hosts: &TaskHosts) -> Self {
        let count = nodes.len();
        let each = &job.spec.each;
        let tasks = if batch.tasks == 0 { u32::try_from(count).unwrap_or(u32::MAX) } else { batch.tasks };
        let cpus = each.nano_cpus.div_ceil(1_000_000_000).max(1);
        let cpus = match (each.nano_cpus, nodes.first().and_then(|node| tx.nodes().get(*node))) {
            // Without a limit, the job can use all CPUs of the machine.
            (0, Some(node)) => (node.description.nano_cpus / 1_000_000_000).max(1),
            _ => cpus,
        };
        let partition = tx.queue().and_then(|queue| queue.spec.partition(job.spec.partition.as_deref()));
        let partition = partition.map(|partition| partition.name.clone());
        let mut shared = vec![
            ("SLURM_JOB_ID", job.slurm_id()),
            ("SLURM_JOBID", job.slurm_id()),
            ("SLURM_JOB_NAME", job.spec.name.clone()),
            ("SLURM_JOB_USER", job.user.clone()),
            ("SLURM_JOB_PARTITION", partition.unwrap_or_else(|| "default".into())),
            ("SLURM_JOB_QOS", "normal".to_owned()),
            ("SLURM_CLUSTER_NAME", "hoist".to_owned()),
            ("SLURM_JOB_NODELIST", hosts.list.clone()),
            ("SLURM_NODELIST", hosts.list.clone()),
            ("SLURM_JOB_NUM_NODES", count.to_string()),
            ("SLURM_NNODES", count.to_string()),
            ("SLURM_NTASKS", tasks.to_string()),
            ("SLURM_NPROCS", tasks.to_string()),
            ("SLURM_TASKS_PER_NODE", repeated(&per_node(tasks, count))),
            ("SLURM_CPUS_ON_NODE", cpus.to_string()),
            ("SLURM_JOB_CPUS_PER_NODE", repeated(&vec![u32::try_from(cpus).unwrap_or(u32::MAX); count])),
            ("SLURM_LOCALID", "0".to_owned()),
            ("SLURM_GTIDS", "0".to_owned()),
        ];
        if has_current_helpers(tx, nodes) {
            shared.push((JobBatch::STEP_TASKS_VARIABLE, tasks.to_string()));
        }
        shared.extend(job.spec.project.clone().map(|project| ("SLURM_JOB_ACCOUNT", project)));
        if each.memory > 0 {
            shared.push(("SLURM_MEM_PER_NODE", (each.memory >> 20).to_string()));
        }
        let gpus: i64 = each.all_requests().iter().filter_map(|request| request.count).sum();
        if gpus > 0 {
            shared.push(("SLURM_GPUS_ON_NODE", gpus.to_string()));
            let numbers = (0..gpus).map(|gpu| gpu.to_string()).collect::<Vec<_>>().join(",");
            shared.extend(["SLURM_JOB_GPUS", "CUDA_VISIBLE_DEVICES"].map(|name| (name, numbers.clone())));
        }
        let restarts = job.status.attempts.saturating_sub(job.status.refused_attempts.unwrap_or(0));
        if restarts > 0 {
            shared.push(("SLURM_RESTART_COUNT", restarts.to_string()));
        }
        if let Some(array) = &job.array {
            shared.push(("SLURM_ARRAY_JOB_ID", job.number.to_string()));
            shared.push(("SLURM_ARRAY_TASK_ID", array.index.to_string()));
        }
        if let Some(bounds) = &batch.array {
            shared.push(("SLURM_ARRAY_TASK_COUNT", bounds.count.to_string()));
            shared.push(("SLURM_ARRAY_TASK_MIN", bounds.first.to_string()));
            shared.push(("SLURM_ARRAY_TASK_MAX", bounds.last.to_string()));
            shared.push(("SLURM_ARRAY_TASK_STEP", bounds.step.to_string()));
        }
        let now = tx.now();
        shared.push(("SLURM_JOB_START_TIME", now.as_second().to_string()));
        let end = job.spec.time_limit.and_then(|limit| now.checked_add(limit).ok());
        shared.extend(end.map(|end| ("SLURM_JOB_END_TIME", end.as_second().to_string())));
        let once = batch.tasks > 0;
        let secret = || format!("{}{}", TaskId::random(), TaskId::random());
        if once && count > 1 {
            shared.push(("HOIST_STEP_KEY", secret()));
        }
        let mut secrets = Vec::new();
        if tx.protocol() >= Protocol::LAB_RULES {
            secrets.push((JobBatch::TOKEN_FILE, format!("{}.{}", job.id, secret())));
        }
        if let Some(port) = hosts.step_port {
            shared.push(("HOIST_STEP_PORT", port.to_string()));
            secrets.push((JobBatch::STEP_KEY_FILE, secret()));
        }
        Self { shared, hosts: hosts.names.clone(), once, secrets }
    }

    /// Returns the variables of the container with this rank.
    pub(super) fn variables(&self, rank: usize) -> Vec<String> {
        let own = [
            ("SLURM_NODEID", rank.to_string()),
            ("SLURM_PROCID", if self.once { "0".to_owned() } else { rank.to_string() }),
            ("SLURMD_NODENAME", self.hosts.get(rank).cloned().unwrap_or_default()),
        ];
        self.shared.iter().chain(&own).map(|(name, value)| format!("{name}={value}")).collect()
    }

    /// Returns the files with the attempt's secrets. Unlike variables, their content is never shown to callers.
    pub(super) fn secrets(&self) -> impl Iterator<Item = FileMount> {
        self.secrets.iter().map(|(path, secret)| FileMount {
            source: path.rsplit('/').next().unwrap_or(path).to_owned(),
            target: (*path).to_owned(),
            content: FileContent::Inline(secret.clone().into_bytes()),
            ..FileMount::default()
        })
    }
}

/// Returns the number of tasks on each node; the first nodes have one more if the tasks do not divide evenly.
fn per_node(tasks: u32, nodes: usize) -> Vec<u32> {
    let count = u32::try_from(nodes.max(1)).unwrap_or(u32::MAX);
    (0..count).map(|node| tasks / count + u32::from(node < tasks % count)).collect()
}

/// Formats numbers in Slurm's short form, such as `2(x3),1`.
fn repeated(numbers: &[u32]) -> String {
    let runs = numbers.chunk_by(|one, next| one == next);
    let text = runs.map(|run| match run {
        [one] => one.to_string(),
        several => format!("{}(x{})", several[0], several.len()),
    });
    text.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_per_node_use_slurms_short_form() {
        assert_eq!(repeated(&per_node(7, 3)), "3,2(x2)");
        assert_eq!(repeated(&per_node(4, 1)), "4");
    }
}
