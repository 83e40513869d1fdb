//! Validation of a job, as far as it does not depend on other jobs.

use hoist_proto::{
    protocol::Protocol,
    signal::Signal,
    spec::{ArrayIndex, Constraint, JobCondition, JobLayout, JobSpec, PartitionSpec, QueueCaller, is_mailbox},
    unit,
};
use hoist_queue::UnsatisfiableRequest;
use hoist_store::{Tables, Tx};

use super::{JobRequestError, QueuePassView, is_admin, machines::gpus_on, owners, sessions, site};
use crate::placement::partitions::{CONSTRAINT_ALTERNATIVE, members};
use crate::protocol_version;

/// Fills in the partition's defaults and refuses invalid requests.
pub(crate) fn check(tx: &Tx<'_>, spec: &mut JobSpec, user: &str) -> Result<(), JobRequestError> {
    if spec.container.image.is_empty() {
        return Err(JobRequestError::invalid("a job needs an image"));
    }
    if spec.replica.is_some() {
        return Err(JobRequestError::invalid(
            "only the queue creates jobs for replicas; give the service x-hoist-queue",
        ));
    }
    sessions::check(tx, spec)?;
    super::code::check_job(tx, spec)?;
    let is_new = |needed: &hoist_proto::spec::JobDependency| {
        needed.delay.is_some()
            || needed.index.is_some()
            || matches!(needed.when, JobCondition::Start | JobCondition::Same)
    };
    if spec.batch.is_some() || spec.singleton || spec.depends_on_any || spec.depends.iter().any(is_new) {
        let what = if spec.batch.is_some() { "a job with a script" } else { "this kind of job dependency" };
        protocol_version::require(tx, Protocol::BATCH_SCRIPTS, what).map_err(JobRequestError::Precondition)?;
    }
    if spec.container.run_as.is_some() {
        protocol_version::require(tx, Protocol::RUN_AS, "a job of a non-root user")
            .map_err(JobRequestError::Precondition)?;
    }
    if spec.separate_nodes || spec.constraints.iter().any(|text| text.contains(CONSTRAINT_ALTERNATIVE)) {
        protocol_version::require(tx, Protocol::LAB_RULES, "a list of nodes, or a constraint with alternatives")
            .map_err(JobRequestError::Precondition)?;
    }
    constraints(&spec.constraints)?;
    if let Some(to) = spec.mail.as_ref().and_then(|mail| mail.to.as_ref()).filter(|to| !is_mailbox(to)) {
        return Err(JobRequestError::invalid(format!("invalid --mail-user {to:?}: expected one address or user name")));
    }
    devices(spec)?;
    spec.tasks = spec.tasks.max(1);
    site::choose_project(tx, spec, user)?;
    add_gpus_of_whole_nodes(tx, spec);
    resolve_array_jobs(tx, spec);
    let exists = |number: u64| tx.job_index().with_number(number).next().is_some();
    if let Some(unknown) = spec.depends.iter().find(|needed| !exists(needed.job)) {
        return Err(JobRequestError::NoSuchJob(unknown.job.to_string()));
    }
    let mut view = QueuePassView::for_request(tx, tx.now(), spec);
    let partition = view.partition(spec.partition.as_deref()).map_err(JobRequestError::invalid)?;
    let partition = view.specs[partition].clone();
    admit(tx, &partition, spec, user)?;
    super::isolation::check_job(tx, &partition, spec)?;
    super::quotas::check_job(tx, &partition, spec)?;
    site::default_cpus(&partition, spec);
    let most = partition.max_time_hours.map(|hours| hours.duration());
    spec.time_limit = match spec.time_limit {
        Some(limit) if limit.is_zero() => most,
        limit => limit.or(partition.default_time_hours.map(|hours| hours.duration())).or(most),
    };
    if let (Some(limit), Some(most)) = (spec.time_limit, most)
        && limit > most
    {
        let most = partition.max_time_hours.unwrap_or_default();
        return Err(JobRequestError::invalid(format!("partition {} allows {most} hours at most", partition.name)));
    }
    if let Some(checkpoint) = &spec.checkpoint {
        protocol_version::require(tx, Protocol::CHECKPOINTS, "a job with a checkpoint")
            .map_err(JobRequestError::Precondition)?;
        if spec.tasks > 1 {
            return Err(JobRequestError::invalid(
                "a job with a checkpoint can only have one task, because connections between tasks cannot be restored",
            ));
        }
        if spec.container.tty {
            return Err(JobRequestError::invalid(
                "a job with a terminal cannot have a checkpoint: submit it without -t",
            ));
        }
        if let Some(dir) = checkpoint.dir.as_ref().filter(|dir| !dir.starts_with('/')) {
            return Err(JobRequestError::invalid(format!("the checkpoint directory {dir:?} is not an absolute path")));
        }
    }
    if let (Some(_), Some(warning)) = (&spec.batch, &mut spec.warning) {
        // Slurm accepts any warning time: without a time limit no warning is sent, and a job whose limit is shorter
        // than the warning time is warned as soon as it starts.
        match spec.time_limit {
            None => spec.warning = None,
            Some(limit) => warning.before = warning.before.min(limit.saturating_sub(MIN_WARNING_DELAY)),
        }
    }
    if let Some(warning) = &spec.warning {
        warning.signal.parse::<Signal>().map_err(|error| JobRequestError::invalid(error.to_string()))?;
        match spec.time_limit {
            None => {
                return Err(JobRequestError::invalid("a signal before the time limit needs a time limit: set --time"));
            }
            Some(limit) if warning.before >= limit => {
                return Err(JobRequestError::invalid(format!(
                    "cannot send the signal {} before the time limit: the limit is only {}",
                    unit::format_duration(warning.before),
                    unit::format_duration(limit)
                )));
            }
            Some(_) => {}
        }
    }
    let never = give_processors(tx, &mut view, spec, user).or_else(|| {
        spec.each.memory = site::default_memory(&partition, spec)?;
        view.why_unsatisfiable(tx, spec, user)
    });
    match never {
        None => Ok(()),
        Some(never) => {
            let nearest = never.nearest.map(|nearest| format!("; the largest possible request: {nearest}"));
            Err(JobRequestError::invalid(format!("{}{}", never.reason, nearest.unwrap_or_default())))
        }
    }
}

/// The minimum delay before a warning, so that the job has started when it is sent.
const MIN_WARNING_DELAY: std::time::Duration = std::time::Duration::from_secs(1);

/// Assigns one CPU per task to a job that asks for none, so that a long array does not start all at once. Jobs with
/// devices are already limited by these, and their data loaders need more than one CPU. Where no node has enough CPUs,
/// tasks share them. Returns why the job can never run, if that is so.
fn give_processors(
    tables: &Tables,
    view: &mut QueuePassView,
    spec: &mut JobSpec,
    user: &str,
) -> Option<UnsatisfiableRequest> {
    const NANOS_PER_CPU: u64 = 1_000_000_000;
    const MIN_NANO_CPUS: u64 = NANOS_PER_CPU / 64;
    let bounded = spec.each.nano_cpus > 0 || spec.layout == JobLayout::WholeNodes;
    if bounded || !spec.each.all_requests().is_empty() {
        return view.why_unsatisfiable(tables, spec, user);
    }
    // If the job does not fit without CPUs, it does not fit with them either.
    if let Some(never) = view.why_unsatisfiable(tables, spec, user) {
        return Some(never);
    }
    // Each step of a script gets one CPU.
    let steps = spec.batch.as_ref().map_or(1, |batch| batch.tasks.div_ceil(spec.tasks).max(1));
    let mut each = NANOS_PER_CPU.saturating_mul(u64::from(steps));
    while each >= MIN_NANO_CPUS {
        spec.each.nano_cpus = each;
        view.why_unsatisfiable(tables, spec, user)?;
        each /= 2;
    }

    // A job for which the rules have no CPUs must not run without a limit instead.
    let refusal = view.why_never_allowed(tables, spec, user);
    spec.each.nano_cpus = 0;
    refusal
}

/// Moves all device requests to `each`, where the queue counts them.
pub(super) fn devices(spec: &mut JobSpec) -> Result<(), JobRequestError> {
    let resources = &mut spec.container.resources;
    spec.each.requests.append(&mut resources.all_requests());
    resources.device_requests.clear();
    resources.reserved_generic.clear();
    for request in spec.each.all_requests() {
        let looked_at = hoist_choice::ParsedDeviceRequest::of(&request)
            .map_err(|error| JobRequestError::invalid(error.to_string()))?;
        let all = |name: &String| name == "all" || name.ends_with("=all");
        let names_all = request.device_ids.iter().any(all);
        if names_all || looked_at.which == hoist_choice::DeviceSelector::All {
            return Err(JobRequestError::invalid(
                "a job cannot request all devices: specify a number or names, or use layout whole-nodes to get nodes with \
                 all their devices",
            ));
        }
    }
    Ok(())
}

/// Gives a job that takes whole nodes their GPUs, so that it is charged for what no other job can use. If the nodes
/// differ, it gets as many as the smallest one has.
fn add_gpus_of_whole_nodes(tables: &Tables, spec: &mut JobSpec) {
    if spec.layout != JobLayout::WholeNodes || !spec.each.all_requests().is_empty() {
        return;
    }
    let partition = tables.queue().and_then(|queue| queue.spec.partition(spec.partition.as_deref()));
    let constraints = [partition.map_or(&[][..], |partition| &partition.constraints), &spec.constraints].concat();
    let nodes: Vec<_> = tables.nodes().iter().cloned().collect();
    let candidates = nodes.iter().zip(members(&nodes, &constraints)).filter(|(_, is_member)| *is_member);
    if let Some(gpus) = candidates.map(|(node, _)| gpus_on(node)).min().filter(|gpus| *gpus > 0) {
        spec.each.devices.insert("gpu".to_owned(), gpus);
    }
}

/// Turns dependencies on the unique numbers of jobs in arrays into those on their arrays and indices.
fn resolve_array_jobs(tables: &Tables, spec: &mut JobSpec) {
    for needed in spec.depends.iter_mut().filter(|needed| needed.job >= ArrayIndex::FIRST_NUMBER) {
        if let Some(job) = tables.job_index().element(needed.job) {
            (needed.job, needed.index) = (job.number, job.array.map(|array| array.index));
        }
    }
}

pub(super) fn admit(
    tables: &Tables,
    partition: &PartitionSpec,
    spec: &JobSpec,
    user: &str,
) -> Result<(), JobRequestError> {
    if site::has_node_files(&spec.container) && !partition.node_files {
        return Err(JobRequestError::Forbidden(format!(
            "partition {} does not run jobs on the node's own files: name an image, or ask an admin to set node_files: true",
            partition.name
        )));
    }
    let open = partition.users.is_empty() && partition.projects.is_empty();
    let listed = owners::is_named(tables, &partition.users, user)
        || spec.project.as_ref().is_some_and(|project| partition.projects.contains(project));
    if open || listed {
        return Ok(());
    }
    Err(JobRequestError::Forbidden(format!("partition {} does not allow user {user}", partition.name)))
}

pub(super) fn constraints(texts: &[String]) -> Result<(), JobRequestError> {
    for text in texts.iter().flat_map(|text| text.split(CONSTRAINT_ALTERNATIVE)) {
        text.parse::<Constraint>().map_err(|error| JobRequestError::invalid(error.to_string()))?;
    }
    Ok(())
}

/// Refuses a priority above the maximum that the rules allow to users who are not admins.
pub(crate) fn check_priority(tables: &Tables, caller: &QueueCaller, spec: &JobSpec) -> Result<(), JobRequestError> {
    let most = owners::max_priority(tables, &caller.user);
    match most.filter(|most| spec.priority > *most && !is_admin(tables, caller)) {
        Some(most) => Err(JobRequestError::Forbidden(format!(
            "only an admin can set priority {}; the maximum for others is {most}",
            spec.priority
        ))),
        None => Ok(()),
    }
}
