//! Runs a job of the check through the queue, reads its reports, and removes it again.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::BytesMut;
use hoist_cli_base::{
    Context,
    client::{Client, ClientError},
    failure::Failure,
    printer::Printer,
    stream::{IncomingMessage, SessionProtocol},
};
use hoist_docker::JOB_CONTAINER_HEADER;
use hoist_proto::{
    label,
    spec::{
        DeviceRequest, Job, JobBatch, JobRequest, JobSpec, JobState, Mount, MountKind, NetworkMode, SubmittedJob, Task,
    },
    unit::format_duration,
};
use tokio::{
    sync::{Semaphore, watch},
    time::Instant,
};

use super::{
    plan::{CheckJob, Purpose},
    verdict::{Judgement, Verdict, has_cuda},
};
use crate::gpu::probe::{self, CudaRequest, PROBE_SUBCOMMAND, PeerRequest, ProbeReport, ProbeRequest};

/// Every node has this image.
const IMAGE: &str = "hoist/hello";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The check's own jobs wait for each other briefly, which is not worth a message.
const QUIET_WAIT: Duration = Duration::from_secs(3);
const MAX_CONCURRENT_REQUESTS: usize = 16;
/// The longest time that a driver or a peer has to answer. Without persistence mode, a driver needs many seconds.
const MAX_PROBE_TIMEOUT: Duration = Duration::from_secs(60);
/// The time that a job has besides that, to start and to exit.
const JOB_OVERHEAD: Duration = Duration::from_secs(60);
/// Small, so that the jobs fit beside others.
const NANO_CPUS: u64 = 250_000_000;
/// Below the ports that Linux gives to outgoing connections, and those that Hoist publishes.
const PORTS: std::ops::Range<u16> = 20_000..29_000;

/// The report from each node, or why there are none.
pub(super) type JobOutcome = Result<BTreeMap<String, ProbeReport>, Judgement>;

/// Limits the time of a request, which may have been passed on to a node that hangs.
pub(super) async fn in_time<T>(request: impl Future<Output = Result<T, ClientError>>) -> Result<T, Failure> {
    let late = |_| Failure::new(format!("the cluster did not answer within {}", format_duration(REQUEST_TIMEOUT)));
    Ok(tokio::time::timeout(REQUEST_TIMEOUT, request).await.map_err(late)??)
}

#[derive(Clone)]
pub(super) struct JobRunner {
    client: Client,
    printer: Printer,
    /// How long a job may wait in the queue.
    timeout: Duration,
    stopped: watch::Receiver<bool>,
    requests: Arc<Semaphore>,
}

impl JobRunner {
    pub(super) fn new(cx: &Context, timeout: Duration, stopped: watch::Receiver<bool>) -> Self {
        let client = cx.client.clone().with_header(JOB_CONTAINER_HEADER);
        Self {
            client,
            printer: cx.printer,
            timeout,
            stopped,
            requests: Arc::new(Semaphore::new(MAX_CONCURRENT_REQUESTS)),
        }
    }

    pub(super) async fn run(&self, job: &CheckJob) -> JobOutcome {
        // A submission is never interrupted, as its job could not be removed without the answer.
        let refused = |failure: Failure| (Verdict::NotChecked, format!("cannot submit the job: {}", failure.message));
        let number = self.submit(job).await.map_err(refused)?;
        let path = format!("/hoist/v1/jobs/{number}");

        let mut stopped = self.stopped.clone();
        let outcome = tokio::select! {
            outcome = self.follow(job, &path) => outcome,
            _ = stopped.changed() => Err((Verdict::NotChecked, "the check was interrupted".to_owned())),
        };

        if let Err(failure) = self.remove(&path).await {
            self.printer
                .warn(format!("cannot remove job {number}: {}; see \"hoist job show {number}\"", failure.message));
        }
        outcome
    }

    async fn ask<T>(&self, request: impl Future<Output = Result<T, ClientError>>) -> Result<T, Failure> {
        let _permit = self.requests.acquire().await;
        in_time(request).await
    }

    fn probe_timeout(&self) -> Duration {
        self.timeout.min(MAX_PROBE_TIMEOUT)
    }

    async fn submit(&self, job: &CheckJob) -> Result<u64, Failure> {
        let mut request = JobRequest { spec: self.spec(job), ..JobRequest::default() };
        let mut refusal = Failure::new("the node is in no partition");

        // A preemptible job is outside all quotas, and stops no job that is within its own. Partitions can refuse it.
        for (partition, preemptible) in choices(&job.partitions) {
            request.spec.preemptible = preemptible;
            request.spec.partition = Some(partition.clone());
            match self.ask(self.client.post("/hoist/v1/jobs").json(&request)?.read::<SubmittedJob>()).await {
                Ok(submitted) => return Ok(submitted.number),
                Err(failure) if failure.status.is_some() => refusal = failure,
                Err(failure) => return Err(failure),
            }
        }
        Err(refusal)
    }

    fn spec(&self, job: &CheckJob) -> JobSpec {
        let timeout = self.probe_timeout();
        let nodes: Vec<String> = job.nodes.iter().map(|node| format!("node.hostname=={node}")).collect();
        let mut spec = JobSpec {
            name: "gpu-check".to_owned(),
            tasks: u32::try_from(nodes.len()).unwrap_or(u32::MAX),
            separate_nodes: true,
            constraints: vec![nodes.join("||")],
            // With these two, the job also ends if this command is killed.
            time_limit: Some(timeout + JOB_OVERHEAD),
            deadline: jiff::Timestamp::now().checked_add(self.timeout.saturating_add(JOB_OVERHEAD)).ok(),
            grace: Some(Duration::from_secs(1)),
            labels: [(label::GPU_CHECK.to_owned(), "true".to_owned())].into(),
            // The containers of scripts have Hoist's own program.
            batch: Some(JobBatch::default()),
            ..JobSpec::default()
        };
        spec.each.nano_cpus = NANO_CPUS;

        let mut request = ProbeRequest::default();
        match &job.purpose {
            Purpose::Gpus { own, device_nodes } => {
                let device_ids = own.iter().map(|gpu| format!("{}={}", gpu.kind, gpu.name)).collect();
                spec.each
                    .requests
                    .extend((!own.is_empty()).then(|| DeviceRequest { device_ids, ..Default::default() }));
                spec.container.network_mode = NetworkMode::None;
                spec.container.mounts = device_nodes.iter().map(|path| device_node_mount(path)).collect();
                request.device_nodes.clone_from(device_nodes);
                request.cuda = own.iter().any(has_cuda).then_some(CudaRequest { timeout });
            }
            Purpose::Network => {
                let port = PORTS.start + u16::from_ne_bytes(hoist_toolbox::random()) % (PORTS.end - PORTS.start);
                spec.container.network_mode = NetworkMode::Host;
                request.peers = Some(PeerRequest { nodes: job.nodes.clone(), port, timeout });
            }
        }

        spec.container.image = IMAGE.to_owned();
        spec.container.entrypoint = Some(probe::own_program(None));
        spec.container.command = Some(vec![PROBE_SUBCOMMAND.to_owned(), serde_json::json!(request).to_string()]);
        spec
    }

    async fn follow(&self, job: &CheckJob, path: &str) -> JobOutcome {
        let last = self.await_end(job, path).await?;
        let unreadable = |why: Failure| (Verdict::Failed, format!("cannot read the job's output: {}", why.message));
        let tasks: Vec<Task> = self.ask(self.client.get(format!("{path}/tasks")).read()).await.map_err(unreadable)?;

        // A job whose driver hangs in the kernel never ends, but has printed its report.
        let mut reports = BTreeMap::new();
        for (id, name) in last.status.nodes.iter().zip(&last.status.node_names) {
            let task = tasks.iter().rfind(|task| task.node.as_ref() == Some(id));
            let output = match task.and_then(|task| task.status.followable_container()) {
                Some(container) => self.output(container).await.map_err(unreadable)?,
                None => String::new(),
            };

            let Some(report) = output.lines().find_map(|line| hoist_toolbox::json::from_str(line).ok()) else {
                let output = output.lines().next().unwrap_or("none");
                return Err((Verdict::Failed, format!("no report from {name}: {}; output: {output}", state_of(&last))));
            };
            reports.insert(name.clone(), report);
        }

        if reports.len() < job.nodes.len() { Err((Verdict::NotChecked, state_of(&last))) } else { Ok(reports) }
    }

    /// Returns the job once it has ended, or has run for too long.
    async fn await_end(&self, job: &CheckJob, path: &str) -> Result<Job, Judgement> {
        let submitted = Instant::now();
        let mut started = None;
        let mut told = String::new();

        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let answer = self.ask(self.client.get(path).read::<Vec<Job>>()).await;

            let (verdict, state) = match answer.map(|mut jobs| jobs.pop()) {
                Ok(Some(now)) if now.status.state.is_final() => return Ok(now),
                Ok(Some(now)) if now.status.state == JobState::Running => {
                    if started.get_or_insert_with(Instant::now).elapsed() > self.probe_timeout() + JOB_OVERHEAD {
                        return Ok(now);
                    }
                    continue;
                }
                Ok(Some(now)) if now.status.failed_starts.is_some() => (Verdict::Failed, state_of(&now)),
                Ok(Some(now)) => (Verdict::NotChecked, state_of(&now)),
                Ok(None) => (Verdict::NotChecked, "the job was removed".to_owned()),
                // The cluster may be electing a leader.
                Err(failure) => (Verdict::NotChecked, failure.message),
            };
            started = None;

            if submitted.elapsed() > self.timeout {
                return Err((
                    verdict,
                    format!("no start within {} (--timeout): {state}", format_duration(self.timeout)),
                ));
            }
            if submitted.elapsed() > QUIET_WAIT && state != told {
                self.printer.say(format!("{job}: {state}"));
                told = state;
            }
        }
    }

    async fn output(&self, container: &str) -> Result<String, Failure> {
        let request =
            self.client.get(format!("/containers/{container}/logs")).flag("stdout", true).flag("stderr", true);
        let mut frames = BytesMut::from(&self.ask(request.bytes()).await?[..]);

        let wire = SessionProtocol::Container { id: String::new(), multiplexed: true };
        let mut output = Vec::new();
        while let Ok(Some(IncomingMessage::Stdout(bytes) | IncomingMessage::Stderr(bytes))) = wire.take(&mut frames) {
            output.extend_from_slice(&bytes);
        }
        Ok(String::from_utf8_lossy(&output).into_owned())
    }

    async fn remove(&self, path: &str) -> Result<(), Failure> {
        // A job that has ended cannot be cancelled; other failures show in the next step.
        let _ = self.ask(self.client.post(format!("{path}/cancel")).done()).await;
        self.ask(self.client.post(format!("{path}/wait")).bytes()).await?;
        self.ask(self.client.delete(path).done()).await
    }
}

/// Returns each partition with whether to submit a preemptible job there, in the order of preference.
fn choices(partitions: &[String]) -> Vec<(&String, bool)> {
    let all = |preemptible| partitions.iter().map(move |partition| (partition, preemptible));
    all(true).chain(all(false)).collect()
}

fn device_node_mount(path: &str) -> Mount {
    let target = probe::mount_point(path);
    Mount { kind: MountKind::Bind, source: Some(path.to_owned()), target, read_only: true, ..Mount::default() }
}

fn state_of(job: &Job) -> String {
    let state = format!("job {} {}", job.number, job.status.state);
    let parts = [&state, &job.status.reason, &job.status.before].map(String::as_str);
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(": ")
}
