//! Downloads the images of the first jobs in the queue, so that no allocated GPU waits for a download.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use hoist_proto::{
    id::NodeId,
    spec::{ImageFetch, Job, JobBatch, JobState, PullPolicy},
};
use hoist_store::Tables;
use tokio::time::Instant;

use crate::Leader;

/// Jobs that only wait for a moment cause no downloads on other nodes.
const PASS_INTERVAL: Duration = Duration::from_secs(1);
const MAX_IMAGES: usize = 4;
const MAX_NODES_PER_IMAGE: usize = 8;
/// How long a node is not asked for the same image again, whether it has succeeded or not.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) async fn run(leader: &Leader) {
    let mut asked: HashMap<(NodeId, String), Instant> = HashMap::new();
    loop {
        // That search would look at all finished jobs, every second.
        if leader.view(first_jobs).is_empty() {
            leader.wait_for(waits_for_resources).await;
        }
        tokio::time::sleep(PASS_INTERVAL).await;
        asked.retain(|_, at| at.elapsed() < REPEAT_INTERVAL);
        // One image at a time, which leaves the other download slots to tasks that are starting.
        for job in leader.view(first_jobs) {
            let mut nodes = leader.control.nodes_for_job(&job);
            nodes.truncate(MAX_NODES_PER_IMAGE);
            let image = &job.spec.container.image;
            nodes.retain(|node| !asked.contains_key(&(node.id.clone(), image.clone())));
            let request = ImageFetch {
                image: image.clone(),
                platform: job.spec.container.platform.clone(),
                exact: job.spec.image.clone().map(|image| hoist_api::with_address(&leader.state, image)),
                auth: job.spec.registry_auth.clone(),
                is_requested: false,
            };
            let fetches = nodes.iter().map(|node| hoist_api::fetch_on(&leader.state, node, request.clone()));
            for (node, fetched) in nodes.iter().zip(join_all(fetches).await) {
                if let Err(error) = fetched {
                    tracing::info!(image, node = node.display_name(), error, "cannot fetch the image of a waiting job");
                }
                asked.insert((node.id.clone(), image.clone()), Instant::now());
            }
        }
    }
}

fn waits_for_resources(job: &Job) -> bool {
    let (status, container) = (&job.status, &job.spec.container);
    let is_blocked = status.held || job.spec.begin.is_some_and(|begin| status.expected.is_none_or(|at| at <= begin));
    // The queue gives a reason to each job that it could not start.
    status.state == JobState::Pending
        && !status.reason.is_empty()
        && !is_blocked
        && container.image != JobBatch::NODE_FILES_IMAGE
        && (container.pull != PullPolicy::Never || job.spec.image.is_some())
}

/// Returns a job for each of the images that are needed next.
fn first_jobs(tables: &Tables) -> Vec<Arc<Job>> {
    let order =
        |job: &Job| (job.status.expected.is_none(), job.status.expected, -i64::from(job.spec.priority), job.number);
    let mut first: HashMap<&str, &Arc<Job>> = HashMap::new();
    for job in tables.job_index().waiting().map(|run| run.first).filter(|job| waits_for_resources(job)) {
        let known = first.entry(&job.spec.container.image).or_insert(job);
        if order(job) < order(known) {
            *known = job;
        }
    }
    let mut jobs: Vec<Arc<Job>> = first.into_values().cloned().collect();
    jobs.sort_by_key(|job| order(job));
    jobs.truncate(MAX_IMAGES);
    jobs
}
