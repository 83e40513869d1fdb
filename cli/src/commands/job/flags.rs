//! Combines the flags of a job: those of its script or of its service in a compose file, and those from the command
//! line, which take precedence.

use hoist_proto::spec::{ContainerSpec, JobBatch, JobRequest, QueueSpec};

use super::{
    batch::{self, PreparedScript, SubmitContext},
    job_token,
    node_paths::warn_of_local_paths,
    own_image,
    request::request,
    script::{self, JobScript},
    send, service,
};
use crate::{
    Context,
    args::{job::SubmitFlags, merge::MergeFlags},
    client::DaemonHost,
    failure::Failure,
    spec::CallerEnvironment,
};

/// The complete settings of a job before it is submitted.
#[derive(Debug, Default)]
pub struct ResolvedJobFlags {
    /// The effective flags, including the image and the command.
    pub flags: SubmitFlags,
    /// The container of the service that the flags name.
    pub of_service: Option<ContainerSpec>,
    pub batch: Option<PreparedScript>,
    /// The partition from the Slurm options. It may belong to another cluster.
    pub of_slurm: Option<String>,
}

/// Combines the flags from the command line with those of the script or service.
///
/// # Errors
/// Returns an error if a script or service cannot be read, or if a flag sets something that the queue controls.
pub async fn resolve(cx: &Context, mut typed: SubmitFlags) -> Result<ResolvedJobFlags, Failure> {
    let resolved = if let Some(path) = typed.job.script.clone() {
        let script = script::read(&path.display().to_string(), script::load(fs_err::File::open(&path)?)?, &[])?;
        let arguments = std::mem::take(&mut typed.words);
        resolve_script(cx, script, typed, arguments, false).await?
    } else if let Some(service) = typed.job.service.clone() {
        if typed.job.image.is_some() {
            return Err(Failure::usage("--image can only be used with --script: a service has its own image"));
        }
        let (mut job, container) = service::read(cx, &typed.job.file, &service).await?;
        job.over(std::mem::take(&mut typed.job));
        ResolvedJobFlags {
            flags: SubmitFlags { job, ..typed },
            of_service: Some(container),
            ..ResolvedJobFlags::default()
        }
    } else {
        if let Some(image) = typed.job.image.clone() {
            typed.words.insert(0, image);
        }
        ResolvedJobFlags { flags: typed, ..ResolvedJobFlags::default() }
    };
    reject_lifecycle_flags(&resolved.flags)?;
    Ok(resolved)
}

/// Returns the settings of a script's job. `sbatch` writes an output file even if none is requested.
///
/// # Errors
/// Returns an error if no image is specified, or if an output file cannot be written.
pub async fn resolve_script(
    cx: &Context,
    mut script: JobScript,
    typed: SubmitFlags,
    arguments: Vec<String>,
    is_sbatch: bool,
) -> Result<ResolvedJobFlags, Failure> {
    let name = script.name.clone();
    let passed_over = &script.slurm.passed_over;
    if !passed_over.is_empty() {
        cx.printer.warn(format!("{name}: ignoring options that have no equivalent: {}", passed_over.join(", ")));
    }
    let mut flags = std::mem::take(&mut script.flags);
    flags.over(typed);
    if script.slurm.is_any {
        // A script for Slurm runs only once; the tasks belong to its steps.
        script.slurm.tasks = flags.job.tasks.or(script.slurm.tasks);
        flags.job.tasks = Some(script.slurm.containers());
    }
    let of_shell = std::env::var("HOIST_IMAGE").ok().filter(|image| !image.is_empty());
    // Inside a job, the variable has the job's own image.
    let has_job_files = job_token().is_some() && of_shell.as_deref() != Some(JobBatch::NODE_FILES_IMAGE);
    let image = match flags.job.image.clone().or(of_shell) {
        Some(image) => image,
        None => default_image(cx, flags.job.partition.as_ref().or(script.slurm.partition.as_ref()), &name).await?,
    };
    if flags.lifecycle.name.is_none() {
        let stem = name.rsplit_once('.').map_or(name.as_str(), |(stem, _)| stem);
        flags.lifecycle.name = Some(if is_sbatch || stem.is_empty() { name.clone() } else { stem.to_owned() });
    }
    let on_node = image == JobBatch::NODE_FILES_IMAGE;
    let place = SubmitContext {
        around: &CallerEnvironment::for_daemon(&cx.client).await?,
        is_local: matches!(cx.client.host(), DaemonHost::Unix(_)),
        always_writes: is_sbatch,
        on_node,
        has_same_files: on_node || has_job_files,
    };
    let of_slurm = script.slurm.partition.clone();
    flags.job.image = Some(image.clone());
    let (batch, command) = batch::prepare(script, &mut flags, arguments, &place)?;
    if !batch.left_out.is_empty() {
        cx.printer.warn(format!("{name}: the environment is too large; leaving out {}", batch.left_out.join(", ")));
    }
    flags.words = [vec![image], command].concat();
    Ok(ResolvedJobFlags { flags, batch: Some(batch), of_slurm, of_service: None })
}

/// Returns the image that a partition has for scripts and sessions that name none.
pub async fn partition_image(cx: &Context, name: Option<&String>) -> Result<Option<String>, Failure> {
    let rules: QueueSpec = cx.client.get("/hoist/v1/queue").read().await?;
    // The queue reports an unknown partition, and lists the others.
    let partition = rules.partition(name.map(String::as_str)).or(rules.partition(None));
    let on_node = partition.filter(|partition| partition.node_files).map(|_| JobBatch::NODE_FILES_IMAGE.to_owned());
    Ok(partition.and_then(|partition| partition.image.clone()).or(on_node))
}

async fn default_image(cx: &Context, partition: Option<&String>, script: &str) -> Result<String, Failure> {
    partition_image(cx, partition).await?.ok_or_else(|| {
        Failure::usage(format!("no image for {script}"))
            .hint("add #HOIST --image IMAGE or #SBATCH --container-image=IMAGE to the script, or set HOIST_IMAGE")
            .hint("an admin can give the partition a default with image or node_files in hoist queue rules")
    })
}

impl ResolvedJobFlags {
    /// Sends the user's own image and code, and returns the request to the queue.
    ///
    /// # Errors
    /// Returns an error if flags conflict.
    pub async fn request(mut self, cx: &Context) -> Result<JobRequest, Failure> {
        if !self.flags.job.fetch.is_empty() {
            return Err(Failure::usage("--fetch is only supported by hoist job run, which waits for its job")
                .hint("copy results at any time with: hoist job cp JOB:PATH DESTINATION"));
        }
        if let Some(partition) = self.of_slurm.take().filter(|_| self.flags.job.partition.is_none()) {
            let rules: QueueSpec = cx.client.get("/hoist/v1/queue").read().await?;
            if rules.partitions.is_empty() {
                cx.printer.warn(format!("ignoring --partition={partition}: this cluster has no partitions"));
            } else {
                self.flags.job.partition = Some(partition);
            }
        }
        if let Some(image) = self.flags.words.first_mut().filter(|_| self.of_service.is_none())
            && let Some(name) = own_image::send(cx, image).await?
        {
            *image = name;
        }
        let mut request = request(&self.flags, self.of_service, self.batch)?;
        let container = &mut request.spec.container;
        if container.env.iter().any(|variable| variable.starts_with("NVIDIA_VISIBLE_DEVICES=")) {
            cx.printer.warn("ignoring NVIDIA_VISIBLE_DEVICES: a job only has the GPUs that it requests with --gpus");
        }
        if request.spec.batch.is_some() {
            // The default for the jobs that the script submits.
            container.env.insert(0, format!("HOIST_IMAGE={}", container.image));
        }

        warn_of_local_paths(cx, &self.flags, container);
        if let Some(flag) = &self.flags.job.send {
            request.spec.code = Some(Box::new(send::send(cx, flag).await?));
        }
        Ok(request)
    }
}

/// Rejects container lifecycle flags, because the queue controls the lifecycle of jobs.
fn reject_lifecycle_flags(flags: &SubmitFlags) -> Result<(), Failure> {
    let lifecycle = &flags.lifecycle;
    let wrong = [
        (lifecycle.rm, "--rm", "a job's containers are kept until the job is removed with hoist job rm"),
        (lifecycle.restart.is_some(), "--restart", "use --retries"),
        (lifecycle.cidfile.is_some(), "--cidfile", "a job may have to wait before its container is created"),
    ];
    match wrong.into_iter().find(|(given, ..)| *given) {
        Some((_, flag, why)) => Err(Failure::usage(format!("{flag} is not supported for jobs: {why}"))),
        None => Ok(()),
    }
}
