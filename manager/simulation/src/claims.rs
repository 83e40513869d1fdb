//! A machine's claims. The content of the data is not simulated: a claim says that this machine has some.

use std::collections::BTreeMap;

use hoist_proto::spec::{Claim, ClaimOwner, DataKind, Mount, MountKind, Task, WrittenData};

/// Paths below this are on a file system that all machines mount.
pub(crate) const SHARED_DIRECTORY: &str = "/shared";
pub(crate) const SLOT_PLACEHOLDER: &str = "{{.Task.Slot}}";

/// It is on the machine's disk.
pub(crate) type SimulatedLedger = BTreeMap<ClaimOwner, Claim>;

/// Returns the claim that a task's start makes, unless it writes nothing.
pub(crate) fn claim_of(task: &Task) -> Option<Claim> {
    let data: Vec<WrittenData> =
        task.spec.container.mounts.iter().map(|mount| written_data(mount, task.slot)).collect();
    let is_job = task.spec.container.labels.contains_key(hoist_proto::label::JOB);

    let owner = ClaimOwner::of(task);
    let claim =
        Claim { owner, service: task.service.clone(), project: None, data, earlier: Vec::new(), generation: None };
    Some(claim).filter(|claim| !claim.is_empty() && !is_job)
}

/// Returns the named volumes that a task needs on its machine's own disk.
pub(crate) fn named_volumes(task: &Task) -> impl Iterator<Item = String> {
    let data = claim_of(task).into_iter().flat_map(|claim| claim.data);
    data.filter(|data| data.kind == DataKind::Volume && !data.is_shared).map(|data| data.source)
}

fn written_data(mount: &Mount, slot: u32) -> WrittenData {
    let kind = match (mount.kind, &mount.source) {
        (MountKind::Bind, _) => DataKind::Directory,
        (_, None) => DataKind::AnonymousVolume,
        (_, Some(_)) => DataKind::Volume,
    };
    let source = match &mount.source {
        Some(source) => source.replace(SLOT_PLACEHOLDER, &slot.to_string()),
        None => "anonymous".to_owned(),
    };
    let is_shared = !mount.driver_options.is_empty() || source.starts_with(SHARED_DIRECTORY);

    WrittenData { kind, source, target: mount.target.clone(), is_shared }
}
