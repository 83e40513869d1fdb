//! Converts flags to a request to the queue.

use std::{collections::BTreeMap, time::Duration};

use hoist_docker::{ApiVersion, translate};
use hoist_proto::{
    spec::{
        ArrayRequest, ContainerSpec, JobCheckpoint, JobLayout, JobRequest, JobResources, JobSpec, JobWarning,
        MAX_ARRAY_JOBS, Resources,
    },
    unit,
};
use hoist_toolbox::json;

use super::{batch::PreparedScript, depend, mail, service, start_time::parse_time_flag, values};
use crate::{
    args::job::SubmitFlags,
    failure::Failure,
    spec::{self, CallerEnvironment},
};

/// Returns the request for the flags, with the container of their service or with a script.
pub fn request(
    flags: &SubmitFlags,
    of_service: Option<ContainerSpec>,
    batch: Option<PreparedScript>,
) -> Result<JobRequest, Failure> {
    let mut container = match of_service {
        Some(container) => service::apply_flags(container, flags)?,
        None if flags.words.is_empty() => {
            return Err(Failure::usage("a job needs an image, --script or --service")
                .hint("hoist job submit --help shows examples"));
        }
        None => given(flags)?,
    };
    if flags.job.rank_variables && batch.is_none() && flags.job.tasks.unwrap_or(1) == 1 {
        // For a session, which the queue does not give them. Later values take precedence.
        let single = ["RANK=0", "LOCAL_RANK=0", "WORLD_SIZE=1", "MASTER_ADDR=127.0.0.1", "MASTER_PORT=29500"];
        container.env.splice(..0, single.map(str::to_owned));
    }
    let each = take_resources(&mut container.resources)?;
    let is_for_slurm = batch.as_ref().is_some_and(|batch| batch.is_for_slurm);
    let separate_nodes = batch.as_ref().is_some_and(|batch| batch.separate_nodes);
    let batch = batch.map(|batch| batch.add_to(&mut container));
    let mut spec = job_spec(flags, container, each)?;
    (spec.batch, spec.separate_nodes) = (batch, separate_nodes);
    if is_for_slurm {
        spec.grace = spec.grace.or(Some(SLURM_KILL_WAIT));
    }
    let array = flags.job.array.as_deref().map(array).transpose()?;
    Ok(JobRequest { spec, array, hold: flags.job.hold, user: flags.job.for_user.clone() })
}

/// The time between SIGTERM and SIGKILL in Slurm's default configuration.
const SLURM_KILL_WAIT: Duration = Duration::from_secs(30);

/// Returns the container for the flags, which are parsed as in `hoist run`.
pub fn given(flags: &SubmitFlags) -> Result<ContainerSpec, Failure> {
    let mut create = flags.create();
    // The name belongs to the job; the containers of each attempt have other names.
    create.lifecycle.name = None;
    let config = spec::container(&create, &CallerEnvironment::from_process())?;
    let query = translate::create::CreateContainerQuery { name: None, platform: create.lifecycle.platform.as_deref() };
    let translated = translate::create::container(query, config, ApiVersion::NEWEST)
        .map_err(|error| Failure::usage(error.message))?;
    Ok(translated.spec)
}

/// Moves the resources that the queue accounts for from the container to the job, because the scheduler assigns the
/// devices.
fn take_resources(resources: &mut Resources) -> Result<JobResources, Failure> {
    let mut devices: BTreeMap<String, u32> = BTreeMap::new();
    let mut requests = Vec::new();
    for request in std::mem::take(&mut resources.device_requests) {
        if request.count == Some(-1) {
            return Err(Failure::usage(
                "a job cannot request all devices; use a number, such as --gpus 2, or device IDs",
            )
            .hint("to get whole nodes with all their devices, use --layout whole-nodes"));
        }
        let plain = request.device_ids.is_empty()
            && request.options.is_empty()
            && (request.driver.is_none() || request.capabilities.is_empty())
            && request.capabilities.iter().flatten().count() <= 1;
        if !plain {
            requests.push(request);
            continue;
        }
        let kind = request.capabilities.iter().flatten().next().cloned().or(request.driver);
        let kind = kind.unwrap_or_else(|| "gpu".to_owned());
        let count = u32::try_from(request.count.unwrap_or(0)).unwrap_or(u32::MAX);
        *devices.entry(kind).or_default() += count;
    }
    Ok(JobResources {
        nano_cpus: resources.reserved_nano_cpus.or(resources.nano_cpus).unwrap_or(0),
        memory: resources.reserved_memory.or(resources.memory).unwrap_or(0),
        devices,
        requests,
    })
}

fn job_spec(flags: &SubmitFlags, container: ContainerSpec, each: JobResources) -> Result<JobSpec, Failure> {
    let job = &flags.job;
    let layout = job.layout.as_ref().map_or(Ok(JobLayout::default()), |layout| {
        json::from_value(&layout.clone().into()).map_err(|_| {
            Failure::usage(format!("invalid --layout {layout:?}: expected packed, one-node or whole-nodes"))
        })
    })?;
    let duration = |text: &str| unit::parse_duration(text).map_err(|error| Failure::usage(format!("--grace: {error}")));
    let named = flags.lifecycle.name.clone().or(job.service.clone());
    let name = named.unwrap_or_else(|| short_name(&container.image));
    let after = depend::parse_after(&job.after)?;
    Ok(JobSpec {
        name,
        project: job.project.clone(),
        partition: job.partition.clone(),
        priority: job.priority.unwrap_or_default(),
        container,
        tasks: job.tasks.unwrap_or(1),
        each,
        layout,
        separate_nodes: false,
        preemptible: job.preemptible,
        all_memory: job.all_memory,
        mail: mail::from_flags(job)?,
        constraints: job.constraints.clone(),
        time_limit: time_limit(job.time.as_deref())?,
        warning: job.signal.as_deref().map(warning).transpose()?,
        grace: job.grace.as_deref().map(duration).transpose()?,
        scratch: job.scratch.as_deref().map(|text| size("scratch", text)).transpose()?,
        min_scratch: job.min_scratch.as_deref().map(|text| size("min-scratch", text)).transpose()?,
        retries: job.retries.unwrap_or_default(),
        checkpoint: job.checkpoint.then(|| JobCheckpoint { dir: job.checkpoint_dir.clone() }),
        depends: after.jobs,
        depends_on_any: after.any,
        singleton: after.singleton,
        begin: job.begin.as_deref().map(|text| parse_time_flag("begin", text)).transpose()?,
        deadline: job.deadline.as_deref().map(|text| parse_time_flag("deadline", text)).transpose()?,
        labels: BTreeMap::new(),
        image: None,
        registry_auth: None,
        batch: None,
        session: None,
        replica: None,
        login: None,
        code: None,
    })
}

fn size(flag: &str, text: &str) -> Result<u64, Failure> {
    unit::parse_bytes(text)
        .map_err(|_| Failure::usage(format!("invalid --{flag} {text:?}: expected a size such as 200g")))
}

/// Parses `--time`: `4h`, or Slurm's format where it is unambiguous: `4:00:00`, `1-12`, `UNLIMITED`. Zero means no
/// limit.
pub fn time_limit(text: Option<&str>) -> Result<Option<Duration>, Failure> {
    let Some(text) = text else { return Ok(None) };
    if (text.contains(['-', ':']) || text.chars().all(|c| c.is_ascii_alphabetic()))
        && let Some(time) = values::time(text)
    {
        return Ok(Some(time));
    }
    let time = unit::parse_duration(text).map_err(|error| Failure::usage(format!("--time: {error}")))?;
    Ok(Some(time))
}

/// Parses `USR1` or `USR1@5m`. A number without a unit after the `@` is in seconds, as for `sbatch`.
fn warning(text: &str) -> Result<JobWarning, Failure> {
    let (signal, before) = text.split_once('@').unwrap_or((text, "60"));
    let before = match before.parse::<u64>() {
        Ok(seconds) => std::time::Duration::from_secs(seconds),
        Err(_) => {
            unit::parse_duration(before).map_err(|error| Failure::usage(format!("--signal {text:?}: {error}")))?
        }
    };
    if signal.is_empty() {
        return Err(Failure::usage(format!(
            "invalid --signal {text:?}: expected SIGNAL or SIGNAL@DURATION, such as USR1@5m"
        )));
    }
    Ok(JobWarning { signal: signal.to_owned(), before })
}

/// Returns the short name of an image, such as `trainer` for `lab.example/vision/trainer:2`.
fn short_name(image: &str) -> String {
    let last = image.rsplit('/').next().unwrap_or(image);
    last.split([':', '@']).next().unwrap_or(last).to_owned()
}

/// Parses `1-20`, `1,4,9` or `0-30:10`, each optionally followed by `%N`.
fn array(text: &str) -> Result<ArrayRequest, Failure> {
    let fail = || {
        Failure::usage(format!(
            "invalid --array {text:?}: expected indices such as 1-20, 1,4,9 or 0-30:10, optionally followed by %N"
        ))
    };
    let (list, at_once) = match text.split_once('%') {
        Some((list, at_once)) => (list, at_once.parse().ok().filter(|n| *n > 0).ok_or_else(fail)?),
        None => (text, 0),
    };
    let mut ranges = Vec::new();
    let mut jobs = 0_u64;
    for part in list.split(',') {
        let (range, step) = part.split_once(':').unwrap_or((part, "1"));
        let step: u32 = step.parse().ok().filter(|step| *step > 0).ok_or_else(fail)?;
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let (first, last): (u32, u32) =
            (first.trim().parse().map_err(|_| fail())?, last.trim().parse().map_err(|_| fail())?);
        if first > last {
            return Err(fail());
        }
        jobs += u64::from((last - first) / step) + 1;
        ranges.push((first..=last).step_by(step as usize));
    }
    if jobs > u64::from(MAX_ARRAY_JOBS) {
        return Err(Failure::usage(format!(
            "--array {text:?} has {jobs} jobs, but an array can have at most {MAX_ARRAY_JOBS}"
        )));
    }
    let mut indices: Vec<u32> = ranges.into_iter().flatten().collect();
    indices.sort();
    indices.dedup();
    Ok(ArrayRequest { indices, at_once })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn array_specs_are_parsed() {
        assert_eq!(array("1-3,7%2").unwrap(), ArrayRequest { indices: vec![1, 2, 3, 7], at_once: 2 });
        assert_eq!(array("0-30:10").unwrap().indices, [0, 10, 20, 30]);
        for wrong in ["", "3-1", "1-x", "1%0", "1-3:0", "0-4000000000", "-1"] {
            assert!(array(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn simple_device_requests_become_counts_and_others_are_kept() {
        let request = |options: &[(&str, &str)]| hoist_proto::spec::DeviceRequest {
            count: Some(2),
            capabilities: vec![vec!["gpu".into()]],
            options: options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
            ..Default::default()
        };
        let asked = |request| take_resources(&mut Resources { device_requests: vec![request], ..Default::default() });
        let plain = asked(request(&[])).unwrap();
        assert_eq!((plain.devices["gpu"], plain.requests.len()), (2, 0));
        let typed = asked(request(&[("model", "h100")])).unwrap();
        assert_eq!((typed.devices.len(), typed.requests[0].describe().as_str()), (0, "gpu with model=h100"));
        let all = hoist_proto::spec::DeviceRequest { count: Some(-1), ..request(&[]) };
        assert!(asked(all).unwrap_err().to_string().contains("cannot request all devices"));
    }

    #[test]
    fn short_name_is_derived_from_image() {
        assert_eq!(short_name("lab.example:5000/vision/trainer:2"), "trainer");
    }
}
