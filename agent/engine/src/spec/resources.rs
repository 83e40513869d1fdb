//! Converts limits to their form in the OCI spec.

use std::collections::HashMap;

use hoist_proto::spec::{ContainerSpec, Resources};
use oci_spec::runtime::{
    LinuxBlockIo, LinuxCpu, LinuxMemory, LinuxPids, LinuxResources, LinuxThrottleDevice, LinuxThrottleDeviceBuilder,
    LinuxWeightDeviceBuilder,
};

use super::{DeviceWithAccess, devices};
use crate::{EngineError, Result};

/// The device numbers of the block devices that limits name, by path.
pub(crate) type BlockDevices = HashMap<String, (i64, i64)>;

/// The enforcement period in microseconds, which is the kernel's default.
const CPU_PERIOD_MICROS: u64 = 100_000;
/// The minimum memory that a process needs to start.
const MIN_MEMORY_BYTES: u64 = 6 << 20;

/// Returns the limits and device rules for the OCI spec.
pub(crate) fn resources(
    spec: &ContainerSpec,
    blocks: &BlockDevices,
    found: &[DeviceWithAccess],
) -> Result<LinuxResources> {
    let mut resources = limits(&spec.resources, spec.oom_kill_disable, blocks)?;
    resources.set_devices(Some(devices::rules(spec, found)?));
    Ok(resources)
}

/// Returns only the limits, for an update. Empty sections are left out, so that the host need not have controllers for
/// them.
pub(crate) fn limits(r: &Resources, oom_kill_disable: bool, blocks: &BlockDevices) -> Result<LinuxResources> {
    check(r)?;
    let mut resources = LinuxResources::default();
    resources
        .set_memory(some(memory(r, oom_kill_disable)))
        .set_cpu(some(cpu(r)))
        .set_pids(r.pids.map(|limit| {
            let mut pids = LinuxPids::default();
            pids.set_limit(if limit > 0 { limit } else { -1 });
            pids
        }))
        .set_block_io(some(block_io(r, blocks)?));
    Ok(resources)
}

/// Refuses limits that contradict each other or that the kernel would not accept.
fn check(r: &Resources) -> Result<()> {
    let refuse = |why: String| Err(EngineError::InvalidParameter(why));
    if r.nano_cpus.is_some() && (r.cpu_quota.is_some() || r.cpu_period.is_some()) {
        return refuse("conflicting options: nano CPUs and CPU quota or period cannot both be set".into());
    }
    // Ignore the CPU quota of the daemon's own cgroup: containers are in other cgroups.
    let cpus = rustix::thread::sched_getaffinity(None).map_or(1, |set| u64::from(set.count()));
    if r.nano_cpus.is_some_and(|nano| nano > cpus.saturating_mul(1_000_000_000)) {
        return refuse(format!("range of CPUs is from 0.01 to {cpus}.00, as there are only {cpus} CPUs available"));
    }
    if r.memory.is_some_and(|bytes| bytes > 0 && bytes < MIN_MEMORY_BYTES) {
        return refuse("minimum memory limit allowed is 6MB".into());
    }
    if let (Some(memory), Some(reservation)) = (r.memory, r.memory_reservation)
        && memory > 0
        && memory < reservation
    {
        return refuse("minimum memory limit can not be less than memory reservation limit".into());
    }
    if let (Some(memory), Some(swap)) = (r.memory, r.memory_swap)
        && swap > 0
        && swap.unsigned_abs() < memory
    {
        return refuse("minimum memoryswap limit should be larger than memory limit".into());
    }
    if r.memory_swap.is_some_and(|swap| swap > 0) && r.memory.is_none_or(|memory| memory == 0) {
        return refuse("you should always set the memory limit when using the memoryswap limit".into());
    }
    if r.memory_swappiness.is_some_and(|percent| percent > 100) {
        return refuse("invalid memory swappiness: valid range is 0-100".into());
    }
    if r.blkio_weight.is_some_and(|weight| weight != 0 && !(10..=1000).contains(&weight)) {
        return refuse("range of blkio weight is from 10 to 1000".into());
    }
    if r.cpu_period.is_some_and(|period| period != 0 && !(1000..=1_000_000).contains(&period)) {
        return refuse("CPU cfs period can not be less than 1ms or larger than 1s".into());
    }
    if r.cpu_quota.is_some_and(|quota| quota > 0 && quota < 1000) {
        return refuse("CPU cfs quota can not be less than 1ms".into());
    }
    Ok(())
}

/// Returns a section unless nothing is set in it.
fn some<T: Default + PartialEq>(section: T) -> Option<T> {
    (section != T::default()).then_some(section)
}

fn positive(value: Option<u64>) -> Option<u64> {
    value.filter(|value| *value > 0)
}

fn memory(r: &Resources, oom_kill_disable: bool) -> LinuxMemory {
    let signed = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    // As in Docker, a memory limit without a swap limit allows the same amount of swap.
    let swap = match (positive(r.memory), r.memory_swap) {
        (_, Some(-1)) => Some(-1),
        (Some(memory), None | Some(0)) => i64::try_from(memory.saturating_mul(2)).ok(),
        (_, swap) => swap.filter(|swap| *swap != 0),
    };
    let mut memory = LinuxMemory::default();
    memory
        .set_limit(positive(r.memory).map(signed))
        .set_reservation(positive(r.memory_reservation).map(signed))
        .set_swap(swap)
        .set_swappiness(r.memory_swappiness)
        .set_disable_oom_killer(oom_kill_disable.then_some(true));
    memory
}

fn cpu(r: &Resources) -> LinuxCpu {
    let (quota, period) = match positive(r.nano_cpus) {
        Some(nano) => (
            Some(i64::try_from(nano / (1_000_000_000 / CPU_PERIOD_MICROS)).unwrap_or(i64::MAX)),
            Some(CPU_PERIOD_MICROS),
        ),
        None => (r.cpu_quota.filter(|quota| *quota != 0), positive(r.cpu_period)),
    };
    let text = |value: &Option<String>| value.clone().filter(|text| !text.is_empty());
    let mut cpu = LinuxCpu::default();
    cpu.set_shares(positive(r.cpu_shares))
        .set_quota(quota)
        .set_period(period)
        .set_realtime_runtime(r.cpu_rt_runtime.filter(|value| *value != 0))
        .set_realtime_period(positive(r.cpu_rt_period))
        .set_cpus(text(&r.cpuset_cpus))
        .set_mems(text(&r.cpuset_mems));
    cpu
}

fn block_io(r: &Resources, blocks: &BlockDevices) -> Result<LinuxBlockIo> {
    let throttle = |list: &[(String, u64)]| -> Result<Option<Vec<LinuxThrottleDevice>>> {
        let one = |(path, rate): &(String, u64)| {
            let (major, minor) = block(blocks, path)?;
            let device = LinuxThrottleDeviceBuilder::default().major(major).minor(minor).rate(*rate).build();
            Ok(device.expect("all fields are set"))
        };
        Ok(some(list.iter().map(one).collect::<Result<Vec<_>>>()?))
    };
    let weight = |(path, weight): &(String, u16)| {
        let (major, minor) = block(blocks, path)?;
        let device = LinuxWeightDeviceBuilder::default().major(major).minor(minor).weight(*weight).build();
        Ok(device.expect("all fields are set"))
    };
    let mut block_io = LinuxBlockIo::default();
    block_io
        .set_weight(r.blkio_weight.filter(|weight| *weight > 0))
        .set_weight_device(some(r.blkio_weight_device.iter().map(weight).collect::<Result<Vec<_>>>()?))
        .set_throttle_read_bps_device(throttle(&r.device_read_bps)?)
        .set_throttle_write_bps_device(throttle(&r.device_write_bps)?)
        .set_throttle_read_iops_device(throttle(&r.device_read_iops)?)
        .set_throttle_write_iops_device(throttle(&r.device_write_iops)?);
    Ok(block_io)
}

fn block(blocks: &BlockDevices, path: &str) -> Result<(i64, i64)> {
    blocks
        .get(path)
        .copied()
        .ok_or_else(|| EngineError::InvalidParameter(format!("{path:?} is not a block device of this host")))
}

/// Looks up the block devices that limits name.
pub(crate) fn find_blocks(r: &Resources) -> BlockDevices {
    use std::os::unix::fs::{FileTypeExt, MetadataExt};
    let named =
        r.device_read_bps.iter().chain(&r.device_write_bps).chain(&r.device_read_iops).chain(&r.device_write_iops);
    let paths = named.map(|(path, _)| path).chain(r.blkio_weight_device.iter().map(|(path, _)| path));
    paths
        .filter_map(|path| {
            let meta = std::fs::metadata(path).ok().filter(|meta| meta.file_type().is_block_device())?;
            let (major, minor) = (rustix::fs::major(meta.rdev()), rustix::fs::minor(meta.rdev()));
            Some((path.clone(), (i64::from(major), i64::from(minor))))
        })
        .collect()
}
