//! The queue's part in keeping jobs apart: the size of their scratch space, and where their process ids begin. The nodes
//! enforce both.

use hoist_proto::{
    protocol::Protocol,
    spec::{ContainerSpec, Job, JobIsolation, JobSpec, PartitionSpec},
    unit::{format_bytes_binary, parse_bytes},
};
use hoist_store::Tables;

use super::{JobRequestError, site};
use crate::protocol_version;

const MIN_SCRATCH_BYTES: u64 = 1 << 20;
/// The fractional parts of the golden ratio, √2 and √3, times 2^32. Any run of consecutive multiples of such a number is
/// spread evenly, so jobs that run at the same time have distant process ids without a table of them.
const JOB_STRIDE: u32 = 0x9E37_79B9;
const RANK_STRIDE: u32 = 0x6A09_E667;
const ATTEMPT_STRIDE: u32 = 0xBB67_AE85;

/// Refuses a request for scratch space that the partition does not allow.
pub(super) fn check_job(tables: &Tables, partition: &PartitionSpec, spec: &mut JobSpec) -> Result<(), JobRequestError> {
    spec.container.isolation = None;
    if spec.scratch.is_some() {
        protocol_version::require(tables, Protocol::SHARED_LAB, "--scratch").map_err(JobRequestError::Precondition)?;
    }
    if tables.protocol() < Protocol::SHARED_LAB {
        // There is no limit to raise yet.
        spec.min_scratch = None;
    }

    if let Some(bytes) = spec.scratch.filter(|bytes| *bytes < MIN_SCRATCH_BYTES) {
        return Err(JobRequestError::invalid(format!("invalid --scratch of {bytes} bytes: expected at least 1m")));
    }
    match spec.scratch.max(spec.min_scratch).zip(size(&partition.max_scratch)) {
        Some((asked, most)) if asked > most => Err(JobRequestError::invalid(format!(
            "cannot provide {} of scratch space: partition {} allows {} at most",
            format_bytes_binary(asked),
            partition.name,
            format_bytes_binary(most)
        ))),
        _ => Ok(()),
    }
}

pub(super) fn check_partition(partition: &PartitionSpec) -> Result<(), String> {
    for (key, setting) in [("default_scratch", &partition.default_scratch), ("max_scratch", &partition.max_scratch)] {
        if let Some(text) = setting.as_ref().filter(|_| size(setting).is_none_or(|bytes| bytes < MIN_SCRATCH_BYTES)) {
            return Err(format!("invalid {key} {text:?}: expected a size of at least 1m, such as 100g"));
        }
    }

    match size(&partition.default_scratch).zip(size(&partition.max_scratch)) {
        Some((default, most)) if default > most => Err("default_scratch is larger than max_scratch".to_owned()),
        _ => Ok(()),
    }
}

pub(super) fn has_scratch_settings(partition: &PartitionSpec) -> bool {
    partition.default_scratch.is_some() || partition.max_scratch.is_some() || partition.keep_tmp
}

/// Isolates the container of one task of a job's next attempt.
pub(crate) fn apply(tables: &Tables, job: &Job, rank: usize, container: &mut ContainerSpec) {
    if tables.protocol() < Protocol::SHARED_LAB {
        return;
    }

    let partition = tables.queue().and_then(|queue| queue.spec.partition(job.spec.partition.as_deref()));
    let number = job.unique_number().unwrap_or(job.number + job.array.map_or(0, |array| array.index.into()));
    container.isolation = Some(Box::new(JobIsolation {
        pid_position: pid_position(number, rank, job.status.attempts),
        ..scratch_settings(partition.unwrap_or(&PartitionSpec::default()), &job.spec)
    }));

    if job.spec.checkpoint.is_some() {
        // The node would add an init process, which cannot be restored.
        container.init.get_or_insert(false);
    }
}

fn scratch_settings(partition: &PartitionSpec, spec: &JobSpec) -> JobIsolation {
    // The rules may have changed since the job was submitted.
    let most = size(&partition.max_scratch);
    let capped = |bytes: u64| bytes.min(most.unwrap_or(u64::MAX));

    let mounts = partition.mounts.iter().filter_map(|text| site::parse_mount(text));
    let in_place =
        mounts.filter(|mount| site::has_node_files(&spec.container) && mount.source.as_ref() == Some(&mount.target));

    JobIsolation {
        scratch: spec.scratch.or(size(&partition.default_scratch)).or(most).map(capped),
        min_scratch: spec.min_scratch.map(capped),
        keep_tmp: partition.keep_tmp,
        node_dirs: in_place.map(|mount| mount.target).collect(),
        pid_position: 0,
    }
}

fn pid_position(number: u64, rank: usize, attempt: u32) -> u32 {
    let terms = [(number as u32, JOB_STRIDE), (rank as u32, RANK_STRIDE), (attempt, ATTEMPT_STRIDE)];
    terms.into_iter().map(|(count, stride)| count.wrapping_mul(stride)).fold(0, u32::wrapping_add)
}

fn size(setting: &Option<String>) -> Option<u64> {
    parse_bytes(setting.as_deref()?).ok()
}

#[cfg(test)]
mod tests {
    use hoist_proto::spec::ArrayIndex;

    use super::*;

    #[test]
    fn thousand_consecutive_jobs_begin_over_thousand_ids_apart() {
        // Linux has 2^22 ids.
        let mut first_ids: Vec<u32> =
            (0..1000).map(|index| pid_position(ArrayIndex::FIRST_NUMBER + index, 0, 0) >> 10).collect();
        first_ids.sort_unstable();

        assert!(first_ids.windows(2).all(|pair| pair[1] - pair[0] > 1000));
    }

    #[test]
    fn maximum_caps_stored_requests_and_is_the_default() {
        let partition = PartitionSpec { max_scratch: Some("8m".into()), ..PartitionSpec::default() };
        let limit = |scratch| scratch_settings(&partition, &JobSpec { scratch, ..JobSpec::default() }).scratch;

        assert_eq!([None, Some(2 << 20), Some(9 << 20)].map(limit), [8 << 20, 2 << 20, 8 << 20].map(Some));
        for wrong in ["9m", "5", "much"] {
            assert!(
                check_partition(&PartitionSpec { default_scratch: Some(wrong.into()), ..partition.clone() }).is_err()
            );
        }
    }
}
