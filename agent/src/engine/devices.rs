//! Assigned devices: makes a task's container request exactly those that the scheduler has chosen.

use std::path::Path;

use hoist_proto::spec::{ContainerSpec, DeviceMapping, DeviceRequest, Task, Ulimit};
use hoist_toolbox::ids::AvailableIds;
use rustix::process::{Resource, getrlimit};
use rustix::thread::{CapabilitySet, capabilities};

/// The container label that lists the devices for which it was created.
const DEVICES_LABEL: &str = "hoist.task.devices";

/// Makes a container request exactly the devices that its task was assigned. Every job also gets the node's fabric.
pub(super) fn bind(spec: &mut ContainerSpec, task: &Task) {
    if spec.labels.contains_key(hoist_proto::label::JOB) {
        add_fabric(spec, Path::new("/dev/infiniband"));
    }
    if task.devices.is_empty() {
        return;
    }
    let mut requests = spec.resources.all_requests();
    for (place, request) in (0_u32..).zip(&mut requests) {
        let given = || task.devices.iter().filter(|device| device.request == place);
        // A request for named devices stays as it is.
        let Some(first) = given().next().filter(|_| request.device_ids.is_empty()) else { continue };
        *request = DeviceRequest {
            driver: Some(first.kind.clone()),
            count: None,
            device_ids: given().map(|device| device.name.clone()).collect(),
            ..std::mem::take(request)
        };
    }
    if spec.labels.contains_key(hoist_proto::label::JOB) {
        for request in &mut requests {
            request.options.entry("share".into()).or_insert_with(|| "exclusive".into());
        }
        if task.devices.iter().any(|device| device.kind.ends_with("/gpu")) {
            // PyTorch's loaders pass their data through it.
            enlarge_shared_memory(spec);
        }
    }
    spec.resources.device_requests = requests;
    spec.labels.insert(DEVICES_LABEL.into(), text(task));
}

/// Adds what MPI and NCCL need to reach other nodes over InfiniBand: its devices, and locked memory.
fn add_fabric(spec: &mut ContainerSpec, infiniband: &Path) {
    if !spec.ulimits.iter().any(|limit| limit.name == "memlock") {
        // A capability in a user namespace does not count for limits.
        let may_raise = !AvailableIds::are_mapped()
            && capabilities(None).is_ok_and(|own| own.effective.contains(CapabilitySet::SYS_RESOURCE));
        let own = getrlimit(Resource::Memlock).maximum.and_then(|most| i64::try_from(most).ok());
        let most = if may_raise { -1 } else { own.unwrap_or(-1) };
        spec.ulimits.push(Ulimit { name: "memlock".into(), soft: most, hard: most });
    }
    let is_given = spec.resources.devices.iter().any(|device| Path::new(&device.host).starts_with(infiniband));
    let has_cards = std::fs::read_dir(infiniband).is_ok_and(|mut entries| entries.next().is_some());
    if has_cards && !is_given {
        let host = infiniband.to_string_lossy().into_owned();
        spec.resources.devices.push(DeviceMapping { host, ..DeviceMapping::default() });
    }
}

/// Lets `/dev/shm` take half of the machine's memory, the kernel's default for a tmpfs, unless its size is given. Its
/// content counts as the container's memory.
pub(super) fn enlarge_shared_memory(spec: &mut ContainerSpec) {
    let machine = rustix::system::sysinfo();
    spec.shm_size = spec.shm_size.or(Some(machine.totalram.saturating_mul(u64::from(machine.mem_unit)) / 2));
}

/// Returns whether a container was created for the task's current devices.
pub(super) fn has_task_devices(container: &ContainerSpec, task: &Task) -> bool {
    container.labels.get(DEVICES_LABEL).map_or("", String::as_str) == text(task)
}

fn text(task: &Task) -> String {
    let names: Vec<String> = task.devices.iter().map(|device| format!("{}={}", device.kind, device.name)).collect();
    names.join(",")
}

#[cfg(test)]
mod tests {
    use hoist_proto::spec::AssignedDevice;

    use super::*;

    #[test]
    fn device_count_is_replaced_by_assigned_names() {
        let mut spec = ContainerSpec::default();
        spec.resources.device_requests = vec![
            DeviceRequest {
                count: Some(2),
                capabilities: vec![vec!["gpu".into()]],
                options: [("model".to_owned(), "a100".to_owned())].into(),
                ..DeviceRequest::default()
            },
            DeviceRequest { device_ids: vec!["v.com/card=all".into()], ..DeviceRequest::default() },
        ];
        spec.resources.reserved_generic.insert("SSD".into(), 1);
        let given = |request, kind: &str, name: &str| AssignedDevice {
            kind: kind.into(),
            name: name.into(),
            of: 1,
            request,
            ..AssignedDevice::default()
        };
        let mut task = crate::testing::task();
        assert!(has_task_devices(&spec, &task));
        bind(&mut spec, &task);
        assert_eq!(spec.resources.device_requests[0].count, Some(2));
        task.devices = vec![
            given(0, "nvidia.com/gpu", "GPU-3"),
            given(0, "nvidia.com/gpu", "GPU-1"),
            given(1, "v.com/card", "one"),
            given(2, "SSD", "0"),
        ];
        assert!(!has_task_devices(&spec, &task));
        bind(&mut spec, &task);
        assert!(has_task_devices(&spec, &task));
        let requests = &spec.resources.device_requests;
        assert_eq!((requests[0].driver.as_deref(), requests[0].count), (Some("nvidia.com/gpu"), None));
        assert_eq!(requests[0].device_ids, ["GPU-3", "GPU-1"]);
        assert_eq!(requests[0].options["model"], "a100");
        assert_eq!(requests[1].device_ids, ["v.com/card=all"]);
        assert_eq!((requests[2].driver.as_deref(), &requests[2].device_ids[..]), (Some("SSD"), &["0".to_owned()][..]));
        assert!(requests.iter().all(|request| !request.options.contains_key("share")));
        assert_eq!((spec.shm_size, spec.ulimits.len()), (None, 0));

        // A job gets exclusive use of its devices, and the other resources that GPU programs need.
        spec.labels.insert(hoist_proto::label::JOB.into(), "1".into());
        bind(&mut spec, &task);
        assert!(spec.resources.device_requests.iter().all(|request| request.options["share"] == "exclusive"));
        assert!(spec.shm_size.unwrap() > 64 << 20);
        assert_eq!(spec.ulimits[0].name, "memlock");
    }

    #[test]
    fn jobs_get_infiniband_and_keep_explicit_settings() {
        let dir = tempfile::tempdir().unwrap();
        let mut spec = ContainerSpec { shm_size: Some(7), ..ContainerSpec::default() };
        spec.ulimits.push(Ulimit { name: "memlock".into(), soft: 1, hard: 1 });
        add_fabric(&mut spec, dir.path());
        assert_eq!((spec.shm_size, spec.ulimits.len(), spec.resources.devices.len()), (Some(7), 1, 0));
        std::fs::write(dir.path().join("uverbs0"), "").unwrap();
        add_fabric(&mut spec, dir.path());
        add_fabric(&mut spec, dir.path());
        assert_eq!(spec.resources.devices.len(), 1);
    }
}
