//! Combines what the tasks of an attempt have used to the job's report.

use hoist_proto::spec::{Job, RunReport, Task};
use hoist_store::Tables;

use crate::tasks::node_name;

/// Returns the report of a job's current attempt; `None` if none of its nodes has sent one.
pub(super) fn of_attempt(tables: &Tables, job: &Job) -> Option<RunReport> {
    let mut tasks: Vec<_> = tables.tasks_of(job.status.service.as_ref()?).collect();
    tasks.sort_by_key(|task| task.slot);
    tasks.into_iter().filter_map(|task| of_task(tables, task)).reduce(|mut all, one| {
        all.add(one);
        all
    })
}

/// Returns a task's report, with its devices named as users know them.
fn of_task(tables: &Tables, task: &Task) -> Option<RunReport> {
    let mut report = RunReport::clone(task.status.report.as_ref()?);
    let node = task.node.as_ref()?;
    let kinds = tables.nodes().get(node).map_or(&[][..], |node| &node.description.devices);
    for device in &mut report.devices {
        let mut known = kinds.iter().filter(|kind| kind.name == device.kind).flat_map(|kind| &kind.devices);
        if let Some(known) = known.find(|known| known.is(&device.name)) {
            device.name = known.short().to_owned();
        }
        device.node = node_name(tables, node);
    }
    Some(report)
}
