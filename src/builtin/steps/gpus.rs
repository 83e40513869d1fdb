//! Shares out a job's GPUs among its steps and their tasks.

use super::{slots::SlotRequest, task::StepTask};

/// The GPUs that a step requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GpuRequest {
    /// Each task sees only its own.
    PerTask(u32),
    /// The tasks on a node see the same ones.
    PerNode(u32),
    /// Divided among the nodes.
    Total(u32),
}

/// Returns the number in `2`, `h100:2`, `gpu`, `gpu:2` or `gpu:h100:2`.
pub fn count(text: &str) -> u32 {
    if text == "none" { 0 } else { text.rsplit(':').next().and_then(|count| count.parse().ok()).unwrap_or(1) }
}

fn by_node(tasks: &[StepTask]) -> impl Iterator<Item = &[StepTask]> {
    tasks.chunk_by(|one, next| one.node == next.node)
}

impl GpuRequest {
    /// Returns what the step needs on each of its nodes, which have `available` GPUs each.
    pub fn slots(self, tasks: &[StepTask], available: u32) -> Result<Vec<SlotRequest>, String> {
        let nodes = u32::try_from(by_node(tasks).count()).unwrap_or(u32::MAX);
        let of_node = |(index, tasks): (u32, &[StepTask])| {
            let wanted = match self {
                Self::PerTask(each) => each.saturating_mul(tasks[0].on_node),
                Self::PerNode(each) => each,
                Self::Total(all) => all / nodes + u32::from(index < all % nodes),
            };
            if wanted > available {
                return Err(format!("the step needs {wanted} GPUs on a node, but the job has {available} on each"));
            }
            Ok(SlotRequest { pool: format!("gpu-{}", tasks[0].node), wanted, all: available })
        };
        (0..).zip(by_node(tasks)).map(of_node).collect()
    }

    /// Gives the tasks the GPUs that the step has on each node.
    pub fn assign(self, tasks: &mut [StepTask], gpus: &[Vec<u32>]) {
        for (tasks, gpus) in tasks.chunk_by_mut(|one, next| one.node == next.node).zip(gpus) {
            for task in tasks {
                task.gpus = Some(match self {
                    Self::PerTask(each) => {
                        gpus.iter().copied().skip((task.local * each) as usize).take(each as usize).collect()
                    }
                    Self::PerNode(_) | Self::Total(_) => gpus.clone(),
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_divided_among_nodes_and_tasks() {
        let task = |rank, node, local, on_node| StepTask {
            rank,
            local,
            node,
            node_in_step: node,
            is_here: true,
            on_node,
            gpus: None,
        };
        let mut tasks = [task(0, 0, 0, 2), task(1, 0, 1, 2), task(2, 1, 0, 1)];
        let wanted = |request: GpuRequest| {
            request.slots(&tasks, 4).map(|slots| slots.iter().map(|slot| slot.wanted).collect::<Vec<_>>())
        };
        assert_eq!(wanted(GpuRequest::PerTask(2)).unwrap(), [4, 2]);
        assert_eq!(wanted(GpuRequest::Total(3)).unwrap(), [2, 1]);
        assert!(wanted(GpuRequest::PerNode(5)).unwrap_err().contains("needs 5 GPUs"));
        GpuRequest::PerTask(1).assign(&mut tasks, &[vec![1, 3], vec![2]]);
        assert_eq!(tasks.map(|task| task.gpus.unwrap()), [[1], [3], [2]]);
        assert_eq!(["gpu", "gpu:h100:2", "3", "none"].map(count), [1, 2, 3, 0]);
    }
}
