//! Adapts an OCI spec to this host's kernel. As in Docker, hints that the kernel does not support are dropped with a
//! warning, and so are limits for which an ordinary user has no cgroup. Any other limit that cannot be enforced is an
//! error.

use std::sync::{Arc, LazyLock, Mutex, PoisonError};

use hoist_proto::spec::{ContainerSpec, Resources};
use hoist_runtime::cgroup::{CgroupSupport, delegated_controllers};
use oci_spec::runtime::LinuxResources;

use super::{find_blocks, limits};
use crate::{EngineError, Result};

/// Returns the CPUs' thermal throttling counters, which are a side channel to other workloads.
pub(super) fn masked_paths() -> &'static [String] {
    static THERMAL_PATHS: LazyLock<Vec<String>> = LazyLock::new(|| {
        let cpus = fs_err::read_dir("/sys/devices/system/cpu").into_iter().flatten().flatten();
        let paths = cpus.map(|cpu| cpu.path().join("thermal_throttle")).filter(|path| path.exists());
        paths.map(|path| path.display().to_string()).collect()
    });
    &THERMAL_PATHS
}

/// Refuses limits that the kernel cannot enforce, and returns warnings for the hints that will be dropped.
/// `default_parent` is the parent of containers' cgroups.
pub(crate) fn check_limits(spec: &ContainerSpec, default_parent: &str) -> Result<Vec<String>> {
    let given = &spec.resources;
    let mut resources = limits(given, spec.oom_kill_disable, &find_blocks(given))?;
    let warnings = drop_unsupported_hints(&mut resources, given, default_parent);
    // Another parent may have other controllers, and need not exist yet.
    if given.cgroup_parent.as_deref().is_none_or(str::is_empty)
        && resources != LinuxResources::default()
        && let Some(support) = cgroup_support(default_parent)
    {
        support.check(&resources).map_err(|error| EngineError::InvalidParameter(error.to_string()))?;
    }
    Ok(warnings)
}

/// Removes the hints that cgroups below `parent` do not support from the limits that were derived from `given`. Returns
/// a warning for each.
pub(crate) fn drop_unsupported_hints(resources: &mut LinuxResources, given: &Resources, parent: &str) -> Vec<String> {
    let mut warnings = delegated_controllers().map(|list| drop_undelegated(resources, &list)).unwrap_or_default();
    let has_file = |names: &[&str]| cgroup_support(parent).is_none_or(|support| support.has_any(names));
    warnings.extend(drop_hints(resources, given, has_file));
    warnings
}

/// Removes the limits whose controllers an ordinary user was not given. Returns a warning for each controller.
fn drop_undelegated(resources: &mut LinuxResources, controllers: &str) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut lacks = |controller: &str, what: &str| {
        let is_missing = !controllers.split([' ', ',']).any(|name| name == controller);
        if is_missing {
            warnings.push(format!(
                "{what} is ignored: an ordinary user needs a cgroup with the {controller} controller, as in a batch \
                 job, or by \"systemd-run --user --scope -p Delegate=yes\""
            ));
        }
        is_missing
    };

    if resources.memory().is_some() && lacks("memory", "the memory limit") {
        resources.set_memory(None);
    }
    if resources.pids().is_some() && lacks("pids", "the limit of processes") {
        resources.set_pids(None);
    }
    if resources.block_io().is_some() && lacks("io", "the block I/O limit") {
        resources.set_block_io(None);
    }
    if let Some(cpu) = resources.cpu_mut() {
        let limits_time = cpu.shares().is_some() || cpu.quota().is_some() || cpu.period().is_some();
        if limits_time && lacks("cpu", "the CPU limit") {
            cpu.set_shares(None).set_quota(None).set_period(None);
        }
        if (cpu.cpus().is_some() || cpu.mems().is_some()) && lacks("cpuset", "the CPU set") {
            cpu.set_cpus(None).set_mems(None);
        }
    }
    warnings
}

/// Returns the list of CPUs that cgroups below `parent` can be given; `None` if they can have no CPU set.
pub(crate) fn cgroup_cpus(parent: &str) -> Option<String> {
    cgroup_support(parent)?.cpus().map(str::to_owned)
}

/// Returns `None` if no cgroup can be created now; the container's start then reports the reason.
fn cgroup_support(parent: &str) -> Option<Arc<CgroupSupport>> {
    // Nearly all containers have the same parent.
    static LAST_PROBE: Mutex<Option<(String, Arc<CgroupSupport>)>> = Mutex::new(None);
    let parent = parent.trim_matches('/');
    let mut last = LAST_PROBE.lock().unwrap_or_else(PoisonError::into_inner);
    if last.as_ref().is_none_or(|(probed, _)| probed != parent) {
        *last = Some((parent.to_owned(), Arc::new(CgroupSupport::probe(parent).ok()?)));
    }
    last.as_ref().map(|(_, support)| Arc::clone(support))
}

fn drop_hints(resources: &mut LinuxResources, given: &Resources, has_file: impl Fn(&[&str]) -> bool) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut lacks = |files: &[&str], what: &str| {
        let is_missing = !has_file(files);
        warnings.extend(is_missing.then(|| format!("{what} is ignored: this kernel's cgroups do not support it")));
        is_missing
    };
    if let Some(memory) = resources.memory_mut() {
        if memory.swappiness().is_some() && lacks(&["memory.swappiness"], "memory swappiness") {
            memory.set_swappiness(None);
        }
        if memory.disable_oom_killer().is_some() && lacks(&["memory.oom_control"], "disabling the OOM killer") {
            memory.set_disable_oom_killer(None);
        }
        let is_requested = given.memory_swap.is_some_and(|bytes| bytes > 0);
        let files = ["memory.memsw.limit_in_bytes", "memory.swap.max"];
        if memory.swap().is_some() && !is_requested && lacks(&files, "the default swap limit") {
            memory.set_swap(None);
        }
    }
    if let Some(block) = resources.block_io_mut() {
        let files = ["blkio.bfq.weight", "blkio.weight", "io.bfq.weight", "io.weight"];
        if block.weight().is_some() && lacks(&files, "the block I/O weight") {
            block.set_weight(None);
        }
        let files = ["blkio.bfq.weight_device", "blkio.weight_device", "io.bfq.weight", "io.weight"];
        if block.weight_device().is_some() && lacks(&files, "the block I/O weight of devices") {
            block.set_weight_device(None);
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsupported_hints_are_dropped_and_limits_are_kept() {
        let memory = Resources { memory: Some(64 << 20), ..Resources::default() };
        let hints = Resources { memory_swappiness: Some(0), blkio_weight: Some(100), ..memory.clone() };
        let swap = Resources { memory_swap: Some(96 << 20), ..memory };
        let fit = |given: &Resources, supported: bool| {
            let mut resources = limits(given, true, &find_blocks(given)).unwrap();
            let warnings = drop_hints(&mut resources, given, |_| supported);
            let memory = resources.memory().unwrap();
            let weight = resources.block_io().as_ref().and_then(|block| block.weight());
            (warnings.len(), memory.limit(), memory.swap(), memory.swappiness(), memory.disable_oom_killer(), weight)
        };
        assert_eq!(fit(&hints, true), (0, Some(64 << 20), Some(128 << 20), Some(0), Some(true), Some(100)));
        assert_eq!(fit(&hints, false), (4, Some(64 << 20), None, None, None, None));
        assert_eq!(fit(&swap, false), (1, Some(64 << 20), Some(96 << 20), None, None, None));
    }
}
