//! Applies `hoist session update` to the spec of a session's job.

use hoist_proto::spec::{DeviceRequest, JobResources, JobSpec, SessionChange};

const GPU_KIND: &str = "gpu";

/// Returns whether a change needs a new container.
pub(crate) fn needs_restart(change: &SessionChange) -> bool {
    *change != SessionChange { idle: change.idle, time_limit: change.time_limit, ..SessionChange::default() }
}

/// The spec must be checked afterwards, which also fills in the defaults again.
pub(crate) fn apply(change: &SessionChange, spec: &mut JobSpec) {
    if let Some(idle) = change.idle {
        spec.session.get_or_insert_default().idle = (!idle.is_zero()).then_some(idle);
    }
    spec.time_limit = change.time_limit.or(spec.time_limit);
    spec.partition = change.partition.clone().or(spec.partition.take());

    if let Some(requests) = &change.gpus {
        replace_gpus(&mut spec.each, requests);
    }
    forget_defaults(change, spec);

    let limits = &mut spec.container.resources;
    if let Some(nano_cpus) = change.nano_cpus {
        spec.each.nano_cpus = nano_cpus;
        limits.nano_cpus = (nano_cpus > 0).then_some(nano_cpus);
        limits.reserved_nano_cpus = None;
    }

    if let Some(memory) = change.memory {
        spec.each.memory = memory;
        spec.all_memory = false;
        limits.memory = (memory > 0).then_some(memory);
        // These were chosen for the former limit, and may contradict the new one.
        limits.reserved_memory = None;
        limits.memory_reservation = None;
        limits.memory_swap = None;
    }
}

/// CPUs and memory that the owner has not chosen follow the partition and the number of GPUs.
fn forget_defaults(change: &SessionChange, spec: &mut JobSpec) {
    let chosen = &spec.container.resources;
    let is_moved = change.gpus.is_some() || change.partition.is_some();

    if is_moved && chosen.nano_cpus.or(chosen.reserved_nano_cpus).unwrap_or(0) == 0 {
        spec.each.nano_cpus = 0;
    }
    if (is_moved || change.nano_cpus.is_some()) && chosen.memory.or(chosen.reserved_memory).unwrap_or(0) == 0 {
        spec.each.memory = 0;
    }
}

fn replace_gpus(each: &mut JobResources, requests: &[DeviceRequest]) {
    each.devices.remove(GPU_KIND);
    each.requests.retain(|request| !request.capabilities.iter().flatten().any(|kind| kind == GPU_KIND));

    for request in requests {
        let capabilities = vec![vec![GPU_KIND.to_owned()]];
        let is_number = *request == DeviceRequest { count: request.count, capabilities, ..DeviceRequest::default() };

        match request.count.and_then(|count| u32::try_from(count).ok()) {
            Some(count @ 1..) if is_number => drop(each.devices.insert(GPU_KIND.to_owned(), count)),
            Some(0) if is_number => {}
            _ => each.requests.push(request.clone()),
        }
    }
}
