//! What is different for the containers of jobs: they only get the devices that the queue has assigned, may only use
//! their owner's private images, and report what they have used.

use std::collections::BTreeMap;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::sync::Arc;

use hoist_device::Assigned;
use hoist_image::Image;
use hoist_proto::label;
use hoist_proto::spec::{CodeSnapshot, ContainerSpec, RunReport, private_image_owner};
use hoist_runtime::cgroup::{Cgroup, CgroupPath};
use hoist_runtime::supervisor::ProcessExit;
use hoist_toolbox::blocking;
use oci_spec::runtime::LinuxDeviceType;

use crate::inner::EngineInner;
use crate::record::ContainerRecord;
use crate::spec::DeviceWithAccess;
use crate::{EngineError, Result};

/// Returns whether a container belongs to a job. The labels of its image do not count.
pub(super) fn is_job(spec: &ContainerSpec) -> bool {
    spec.labels.contains_key(label::JOB)
}

/// Fails as if an image did not exist if it only has the private names of other users, and is requested by its id.
pub(super) fn check_image_owner(spec: &ContainerSpec, image: &Image) -> Result<()> {
    let Some(run_as) = &spec.run_as else { return Ok(()) };
    let is_of_others = |name: &String| private_image_owner(name).is_some_and(|uid| uid != run_as.uid);
    // The copies that other nodes keep have no names.
    let snapshot_owner = image.config.config.labels.get(CodeSnapshot::OWNER_LABEL);
    let is_others_snapshot = snapshot_owner.is_some_and(|uid| *uid != run_as.uid.to_string());

    if is_others_snapshot || !image.repo_tags.is_empty() && image.repo_tags.iter().all(is_of_others) {
        return Err(EngineError::InvalidParameter("the image belongs to another user".into()));
    }
    Ok(())
}

/// The major and minor number of a character device.
type DeviceNumber = (i64, i64);

impl EngineInner {
    /// Keeps the devices that the queue hands out from a job that was not assigned them: a privileged job does not get
    /// their nodes, and one that names them is refused.
    pub(super) async fn keep_to_allocation(
        self: &Arc<Self>,
        spec: &ContainerSpec,
        assigned: Vec<Assigned>,
        devices: &mut Vec<DeviceWithAccess>,
    ) -> Result<()> {
        let rules = &spec.resources.device_cgroup_rules;
        if !is_job(spec) || devices.is_empty() && rules.is_empty() {
            return Ok(());
        }
        let engine = self.clone();
        let others = blocking(move || engine.unassigned_device_nodes(&assigned)).await;
        let other = |device: &DeviceWithAccess| {
            let node = &device.node;
            others.get(&(node.major(), node.minor())).filter(|_| node.typ() == LinuxDeviceType::C)
        };
        if spec.security.privileged {
            devices.retain(|device| other(device).is_none());
        }
        let by_rule = others.iter().find(|(number, _)| rules.iter().any(|rule| rule_allows(rule, **number)));
        match devices.iter().find_map(other).or(by_rule.map(|(_, path)| path)) {
            Some(path) => Err(EngineError::InvalidParameter(format!(
                "a job cannot take {path} by its path or number: the queue hands out this device; request it with --gpus"
            ))),
            None => Ok(()),
        }
    }

    /// Returns the paths of the nodes that belong to counted devices other than these.
    fn unassigned_device_nodes(&self, assigned: &[Assigned]) -> BTreeMap<DeviceNumber, String> {
        let (mut own, mut others) = (Vec::new(), BTreeMap::new());
        for kind in self.options.devices.inventory().kinds.iter().filter(|kind| !kind.open) {
            for device in &kind.devices {
                let is_own = assigned.iter().any(|one| one.kind == kind.name && one.name == device.name);
                for path in device.edits.device_nodes.iter().map(|node| node.host()) {
                    let Some(number) = character_device(path) else { continue };
                    if is_own { own.push(number) } else { drop(others.insert(number, path.to_owned())) }
                }
            }
        }
        // The parts of a GPU have its node in common.
        others.retain(|number, _| !own.contains(number));
        others
    }

    /// Returns what a job's container has used. Its cgroup must still exist.
    pub(super) async fn run_report(
        self: &Arc<Self>,
        record: &ContainerRecord,
        exit: &ProcessExit,
    ) -> Option<Box<RunReport>> {
        if !is_job(&record.spec) {
            return None;
        }
        let (engine, id, path) = (self.clone(), record.id.clone(), self.cgroup_path(record));
        let (out_of_memory, signal) = (exit.oom_killed, exit.signal);
        let measure = move || {
            let stats = CgroupPath::new(path).and_then(|path| Cgroup::open(&path)?.stats()).ok()?;
            // The kernel counts the total exactly, but only samples how it is divided.
            let system = stats.cpu.system.min(stats.cpu.usage);
            Some(Box::new(RunReport {
                peak_memory: stats.memory.max_usage,
                user_millis: (stats.cpu.usage - system) / 1_000_000,
                system_millis: system / 1_000_000,
                out_of_memory,
                signal,
                devices: engine.options.devices.usage_by_device(id.as_str()),
            }))
        };
        blocking(measure).await
    }
}

fn character_device(path: &str) -> Option<DeviceNumber> {
    let number = std::fs::metadata(path).ok().filter(|meta| meta.file_type().is_char_device())?.rdev();
    Some((rustix::fs::major(number).into(), rustix::fs::minor(number).into()))
}

/// Returns whether a rule such as `c 195:* rwm` covers a character device.
fn rule_allows(rule: &str, (major, minor): DeviceNumber) -> bool {
    let mut words = rule.split([' ', ':']).filter(|word| !word.is_empty());
    let is_kind = words.next().is_some_and(|kind| kind != "b");
    is_kind
        && [major, minor]
            .iter()
            .all(|number| words.next().is_none_or(|word| word == "*" || word.parse() == Ok(*number)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn device_rules_match_by_number_or_wildcard() {
        let rules = ["c 195:1 rw", "c 195:* rwm", "a *:* rwm", "c 195:0 rw", "b 195:1 r", "c 1:* r"];
        assert_eq!(rules.map(|rule| rule_allows(rule, (195, 1))), [true, true, true, false, false, false]);
    }
}
