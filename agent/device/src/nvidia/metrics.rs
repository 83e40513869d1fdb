//! Measures NVIDIA's GPUs through their driver.

use std::collections::BTreeMap;

use hoist_proto::spec::{DeviceMetrics, DeviceProcess};
use nvml_wrapper::enum_wrappers::device::{Clock, TemperatureSensor};
use nvml_wrapper::enums::device::{SampleValue, UsedGpuMemory};
use nvml_wrapper::struct_wrappers::device::ProcessInfo;
use nvml_wrapper::structs::device::FieldId;
use nvml_wrapper::sys_exports::field_id::NVML_FI_DEV_GET_GPU_RECOVERY_ACTION;
use nvml_wrapper::{Device as Gpu, Nvml};

use super::xid::GpuRecoveryAction;

// From NVIDIA's nvml.h: the states of a GPU on a machine with NVLink switches.
const NVML_GPU_FABRIC_STATE_NOT_STARTED: u32 = 1;
const NVML_GPU_FABRIC_STATE_IN_PROGRESS: u32 = 2;
const NVML_GPU_FABRIC_STATE_COMPLETED: u32 = 3;

/// Returns whether rows of the GPU's memory are waiting to be remapped, and whether some could not be; `None` if
/// unknown.
#[allow(unsafe_code, reason = "an NVML call that the wrapper does not expose")]
pub(super) fn remapped_rows(nvml: &Nvml, gpu: &Gpu<'_>) -> Option<(bool, bool)> {
    let ask = nvml.lib().nvmlDeviceGetRemappedRows.as_ref().ok()?;
    let (mut correctable, mut uncorrectable, mut pending, mut failed) = (0, 0, 0, 0);
    // SAFETY: the handle came from this library, which lives as long as `nvml`; the call writes four integers to memory
    // that we own for the duration of the call.
    let answer =
        unsafe { ask(gpu.handle(), &raw mut correctable, &raw mut uncorrectable, &raw mut pending, &raw mut failed) };
    (answer == 0).then_some((pending != 0, failed != 0))
}

/// Returns whether the GPU is connected to the machine's NVLink switches; `None` if there are none, or it is unknown.
#[allow(unsafe_code, reason = "an NVML call that the wrapper does not expose")]
pub(super) fn in_fabric(nvml: &Nvml, gpu: &Gpu<'_>) -> Option<bool> {
    let ask = nvml.lib().nvmlDeviceGetGpuFabricInfo.as_ref().ok()?;
    let mut info = std::mem::MaybeUninit::zeroed();
    // SAFETY: the handle came from this library, which lives as long as `nvml`; the call writes integers, for which any
    // bit pattern is valid, to memory that we own for the duration of the call.
    let (answer, info) = unsafe { (ask(gpu.handle(), info.as_mut_ptr()), info.assume_init()) };
    match (answer, u32::from(info.state)) {
        (0, NVML_GPU_FABRIC_STATE_NOT_STARTED | NVML_GPU_FABRIC_STATE_IN_PROGRESS) => Some(false),
        (0, NVML_GPU_FABRIC_STATE_COMPLETED) => Some(true),
        _ => None,
    }
}

/// Returns the recovery that the driver recommends for the GPU. Drivers before R570 do not report it.
pub(super) fn recovery(gpu: &Gpu<'_>) -> Option<GpuRecoveryAction> {
    let mut answers = gpu.field_values_for(&[FieldId(NVML_FI_DEV_GET_GPU_RECOVERY_ACTION)]).ok()?;
    match answers.pop()?.ok()?.value.ok()? {
        SampleValue::U32(number) => GpuRecoveryAction::of(number.into()),
        SampleValue::U64(number) => GpuRecoveryAction::of(number),
        _ => None,
    }
}

/// Returns the total and the used memory in bytes.
fn memory(gpu: &Gpu<'_>) -> Option<(u64, u64)> {
    gpu.memory_info().ok().map(|memory| (memory.total, memory.used)).or_else(|| older_memory(gpu))
}

/// Returns the total and the used memory in bytes, for drivers before R510.
#[allow(unsafe_code, reason = "an NVML call that the wrapper does not expose")]
fn older_memory(gpu: &Gpu<'_>) -> Option<(u64, u64)> {
    let ask = gpu.nvml().lib().nvmlDeviceGetMemoryInfo.as_ref().ok()?;
    let mut memory = std::mem::MaybeUninit::zeroed();
    // SAFETY: the handle came from this library, which lives as long as the GPU's `nvml`; the call writes three
    // integers, for which any bit pattern is valid, to memory that we own for the duration of the call.
    let (answer, memory) = unsafe { (ask(gpu.handle(), memory.as_mut_ptr()), memory.assume_init()) };
    (answer == 0).then_some((memory.total, memory.used))
}

pub(super) fn memory_total(gpu: &Gpu<'_>) -> Option<u64> {
    memory(gpu).map(|(total, _)| total)
}

/// Returns the measurements of a GPU or a part of one, without those that it does not support.
pub(super) fn read_metrics(gpu: &Gpu<'_>) -> DeviceMetrics {
    let memory = memory(gpu);
    let compute = gpu.running_compute_processes().or_else(|_| gpu.running_compute_processes_v2()).unwrap_or_default();
    let graphics =
        gpu.running_graphics_processes().or_else(|_| gpu.running_graphics_processes_v2()).unwrap_or_default();
    DeviceMetrics {
        utilisation: gpu.utilization_rates().ok().map(|rates| rates.gpu),
        memory_used: memory.map(|(_, used)| used),
        memory_total: memory.map(|(total, _)| total),
        power_milliwatts: gpu.power_usage().ok().map(u64::from),
        temperature: gpu.temperature(TemperatureSensor::Gpu).ok().and_then(|degrees| i32::try_from(degrees).ok()),
        clock: gpu.clock_info(Clock::SM).ok(),
        memory_clock: gpu.clock_info(Clock::Memory).ok(),
        energy_millijoules: gpu.total_energy_consumption().ok(),
        processes: processes(compute.into_iter().chain(graphics)),
    }
}

/// Merges the entries of each process.
fn processes(all: impl Iterator<Item = ProcessInfo>) -> Vec<DeviceProcess> {
    let mut by_pid: BTreeMap<u32, Option<u64>> = BTreeMap::new();
    for one in all {
        let memory = match one.used_gpu_memory {
            UsedGpuMemory::Used(bytes) => Some(bytes),
            UsedGpuMemory::Unavailable => None,
        };
        let known = by_pid.entry(one.pid).or_default();
        // A process that uses both compute and graphics is listed twice, with the same memory.
        *known = (*known).max(memory);
    }
    by_pid.into_iter().map(|(pid, memory)| DeviceProcess { pid, memory }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compute_and_graphics_entries_of_a_process_are_merged() {
        let one =
            |memory| ProcessInfo { pid: 7, used_gpu_memory: memory, gpu_instance_id: None, compute_instance_id: None };
        let all = [one(UsedGpuMemory::Used(5)), one(UsedGpuMemory::Unavailable)];
        assert_eq!(processes(all.into_iter()), [DeviceProcess { pid: 7, memory: Some(5) }]);
    }
}
