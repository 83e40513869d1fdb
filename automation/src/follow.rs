//! Looks for newer images of services with `x-hoist-update`, and announces or applies them once they are old enough.

use std::{collections::HashMap, sync::Arc, time::Duration};

use hoist_image::{Digest, ImageStore, PullOptions, Reference};
use hoist_manager::control::ControlError;
use hoist_proto::{
    clock::{Timestamp, is_within},
    cron::read_schedule,
    id::ServiceId,
    protocol::Protocol,
    spec::{
        FollowPolicy, RegistryAuth, RevisionOutcome, SeenImage, SeenImageState, Service, ServiceLifecycle, UpdateState,
        VersionTag,
    },
};

use crate::Leader;

/// How often a service without a schedule is checked.
const CHECK_INTERVAL: Duration = Duration::from_mins(5);
/// The pause after a failed check. It doubles with each further failure, up to [`CHECK_INTERVAL`].
const FIRST_RETRY_DELAY: Duration = Duration::from_secs(5);
/// How long after its scheduled time a repeated check may still apply an image.
const SCHEDULE_WINDOW: Duration = Duration::from_hours(1);
/// Services are checked one after the other, so a registry that hangs must not hold up the rest for ever.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(60);
const PULL_TIMEOUT: Duration = Duration::from_hours(3);
const TICK: Duration = Duration::from_secs(1);
/// The newest tag may be too young while an earlier one is old enough, so several are watched.
const MAX_WATCHED_TAGS: usize = 5;

#[derive(Debug, thiserror::Error)]
enum FollowError {
    #[error(transparent)]
    Image(#[from] hoist_image::Error),
    #[error(transparent)]
    Name(#[from] hoist_image::ReferenceError),
    #[error(transparent)]
    Digest(#[from] hoist_image::DigestError),
    #[error(transparent)]
    Platform(#[from] hoist_image::PlatformError),
    #[error(transparent)]
    Control(#[from] ControlError),
    #[error("the registry did not finish within {} s", .0.as_secs())]
    Timeout(Duration),
}

/// When a service is checked next, as long as its definition stays the same.
struct NextCheck {
    policy: FollowPolicy,
    spec_hash: String,
    login: Option<RegistryAuth>,
    /// The last change of its repository, if that is in the cluster's own registry.
    pushed: Option<u64>,
    at: Timestamp,
    /// The number of checks in a row that have failed.
    failures: u32,
    /// The time of the schedule that is awaited, or whose check is being repeated.
    scheduled: Timestamp,
}

impl NextCheck {
    fn is_for(&self, service: &Service) -> bool {
        service.spec.follow.as_deref() == Some(&self.policy)
            && self.spec_hash == service.spec_hash
            && self.login == service.spec.task.registry_auth
    }
}

/// Returns the version of the newest record of a followed repository, so that a push is noticed at once. A service with a
/// schedule waits for that.
fn last_push(leader: &Leader, policy: &FollowPolicy) -> Option<u64> {
    leader.view(|tables| {
        let domain = tables.access_rules()?.registry_domain().filter(|_| policy.cron.is_none())?;
        let reference =
            hoist_image::Reference::parse(&policy.image).ok().filter(|reference| reference.domain() == domain)?;
        tables
            .manifests()
            .by(hoist_store::RecordIndex::Name, reference.path())
            .map(|manifest| manifest.meta.version)
            .max()
    })
}

fn follows(service: &Service) -> bool {
    service.spec.follow.is_some() && service.spec.lifecycle == ServiceLifecycle::Running
}

pub(crate) async fn run(leader: &Leader) {
    let mut next: HashMap<ServiceId, NextCheck> = HashMap::new();
    loop {
        leader.wait_for(follows).await;
        let services: Vec<Arc<Service>> =
            leader.view(|tables| tables.services().iter().filter(|service| follows(service)).cloned().collect());
        next.retain(|id, _| services.iter().any(|service| service.id == *id));

        // Decided before the first update, so that a project's services get a new version together.
        let settled: Vec<_> = services.iter().filter(|service| !is_project_changing(leader, service)).collect();
        for id in settled.iter().map(|service| &service.id) {
            // The checks of other services may have taken a while.
            let Some(service) = leader.view(|tables| tables.services().get(id).cloned()) else { continue };
            let Some(policy) = service.spec.follow.as_deref().filter(|_| follows(&service)) else { continue };

            let planned = next.get(id).filter(|next| next.is_for(&service) && next.pushed == last_push(leader, policy));
            if planned.is_some_and(|next| next.at > leader.now()) || is_changing(&service) {
                continue;
            }

            let following = check_service(leader, &service, policy, planned).await;
            next.insert(id.clone(), following);
        }
        tokio::time::sleep(TICK).await;
    }
}

/// Checks one service, reports a lasting failure, and returns the next check.
async fn check_service(
    leader: &Leader,
    service: &Service,
    policy: &FollowPolicy,
    planned: Option<&NextCheck>,
) -> NextCheck {
    let pushed = last_push(leader, policy);
    // A check outside the schedule only starts the clocks of the images that it finds.
    let is_due = |next: &&NextCheck| next.failures == 0 || is_within(next.scheduled, SCHEDULE_WINDOW, leader.now());
    let due = planned.filter(is_due).map(|next| next.scheduled);
    let check = ImageCheck { leader, service, policy, images: leader.state.engine.images() };
    let result = check.run(due.is_some() || policy.cron.is_none()).await;

    let regular = next_check(policy, leader.now(), result.as_ref().ok().copied().flatten());
    let mut next = NextCheck {
        pushed,
        policy: policy.clone(),
        spec_hash: service.spec_hash.clone(),
        login: service.spec.task.registry_auth.clone(),
        at: regular,
        failures: 0,
        scheduled: regular,
    };
    let Err(error) = result else {
        store_error(leader, service, None).await;
        return next;
    };

    let error = hoist_toolbox::chain(&error);
    tracing::warn!(service = service.spec.name, error, "cannot follow the service's image");
    let earlier_failures = planned.map_or(0, |next| next.failures);
    if earlier_failures > 0 {
        store_error(leader, service, Some(&error)).await;
    }

    let delay = FIRST_RETRY_DELAY.saturating_mul(2_u32.saturating_pow(earlier_failures)).min(CHECK_INTERVAL);
    next.at = regular.min(leader.now() + delay);
    next.failures = earlier_failures.saturating_add(1);
    next.scheduled = due.filter(|_| next.at < regular).unwrap_or(regular);
    next
}

/// Stores why a service cannot follow its image, or that it can, for the notifications of this leader and the next.
async fn store_error(leader: &Leader, service: &Service, error: Option<&String>) {
    if leader.view(|tables| tables.protocol()) < Protocol::SAFE_RELEASES {
        return;
    }

    let obsolete: Vec<ServiceId> = leader.view(|tables| {
        let failing = tables.automation().into_iter().flat_map(|automation| automation.follow_errors.keys());
        failing.filter(|id| !tables.services().get(id).is_some_and(|other| follows(other))).cloned().collect()
    });
    let stored = leader.control.change_automation(|automation| {
        for id in obsolete.iter().chain([&service.id]) {
            automation.follow_errors.remove(id);
        }
        automation.follow_errors.extend(error.map(|error| (service.id.clone(), error.clone())));
    });

    if let Err(error) = stored.await {
        tracing::warn!(service = service.spec.name, %error, "cannot store the result of the image's check");
    }
}

fn is_changing(service: &Service) -> bool {
    let state = service.update.as_ref().map(|update| update.state);
    matches!(state, Some(UpdateState::Updating | UpdateState::RollbackStarted))
}

/// Whether the service's project is in the middle of a release, which has to get its own outcome.
fn is_project_changing(leader: &Leader, service: &Service) -> bool {
    let project = service.spec.compose.as_ref().map_or("", |origin| &origin.project);
    let newest = leader.view(|tables| tables.revisions_of(project).last().copied().cloned());

    // A newer image may be what repairs a release that never finishes.
    let recent = newest.filter(|revision| is_within(revision.meta.created, CHECK_INTERVAL, leader.now()));
    recent.is_some_and(|revision| revision.outcome() == Some(RevisionOutcome::InProgress))
}

async fn with_timeout<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, FollowError>>,
) -> Result<T, FollowError> {
    tokio::time::timeout(limit, work).await.unwrap_or(Err(FollowError::Timeout(limit)))
}

/// `ripens` is when the next image will be old enough.
fn next_check(policy: &FollowPolicy, now: Timestamp, ripens: Option<Timestamp>) -> Timestamp {
    match policy.cron.as_ref().and_then(|cron| read_schedule(cron, "").ok()) {
        Some((schedule, zone)) => schedule.after(now, &zone).unwrap_or(Timestamp::MAX),
        None => ripens.unwrap_or(Timestamp::MAX).min(now + CHECK_INTERVAL),
    }
}

/// One check of one service.
struct ImageCheck<'a> {
    leader: &'a Leader,
    service: &'a Service,
    policy: &'a FollowPolicy,
    images: &'a ImageStore,
}

impl ImageCheck<'_> {
    /// Returns when the next image will be old enough.
    async fn run(&self, may_act: bool) -> Result<Option<Timestamp>, FollowError> {
        let mut seen = with_timeout(LOOKUP_TIMEOUT, self.look()).await?;
        let now = self.leader.now();
        let ripens = |image: &SeenImage| image.first_seen.checked_add(self.policy.min_age).unwrap_or(Timestamp::MAX);
        let is_open = |image: &SeenImage| matches!(image.state, SeenImageState::Waiting | SeenImageState::Announced(_));
        let chosen = seen.iter_mut().find(|image| may_act && is_open(image) && ripens(image) <= now);
        let chosen = chosen.map(|image| {
            if !self.policy.applies && image.state == SeenImageState::Waiting {
                image.state = SeenImageState::Announced(now);
            }
            image.clone()
        });
        let services = self.leader.control.services();
        let store = self.leader.control.change_automation(|automation| {
            let exists =
                |name: &str| services.iter().any(|service| service.spec.name == name && service.spec.follow.is_some());
            automation.images.retain(|name, _| exists(name));
            automation.images.insert(self.service.spec.name.clone(), seen.clone());
        });
        store.await?;
        if let Some(image) = chosen.filter(|_| self.policy.applies) {
            with_timeout(PULL_TIMEOUT, self.apply(&image)).await?;
        }
        Ok(seen.iter().filter(|image| is_open(image)).map(ripens).filter(|at| *at > now).min())
    }

    fn pull_options(&self) -> Result<PullOptions, FollowError> {
        let task = &self.service.spec.task;
        let platform = task.container.platform.as_deref().map(str::parse).transpose()?;
        Ok(PullOptions {
            platform,
            auth: task.registry_auth.as_ref().and_then(RegistryAuth::login),
            ..PullOptions::default()
        })
    }

    /// Returns the images that the service could follow to, the newest first. Digests come from `HEAD` requests, which
    /// registries do not count as pulls.
    async fn look(&self) -> Result<Vec<SeenImage>, FollowError> {
        let present = Reference::parse(&self.service.spec.task.container.image)?;
        let (tag, options) = (present.tag().unwrap_or("latest"), self.pull_options()?);
        let tags = match self.policy.tags.as_ref().zip(VersionTag::parse(tag)) {
            Some((wanted, version)) => {
                let all = self.images.remote_tags(&present.repository(), options.auth.clone()).await?;
                version.successors(&all, wanted).into_iter().take(MAX_WATCHED_TAGS).map(str::to_owned).collect()
            }
            None => vec![tag.to_owned()],
        };
        let known = self.leader.view(|tables| tables.automation()?.images.get(&self.service.spec.name).cloned());
        let known = known.unwrap_or_default();
        let mut seen = Vec::new();
        for tag in tags {
            let reference = present.repository().with_tag(&tag)?;
            let digest = self.images.remote_digest(&reference, options.auth.clone()).await?;
            let name = reference.familiar();
            let earlier = known.iter().find(|image| image.name == name && image.digest == digest.to_string());
            if let Some(image) = earlier.filter(|image| !self.is_of_removed_service(image)) {
                seen.push(image.clone());
                continue;
            }
            let is_running = self.policy.tags.is_none() && self.runs(&reference, &digest, &options).await?;
            let state = if is_running { SeenImageState::Running } else { SeenImageState::Waiting };
            let first_seen = earlier.filter(|_| !is_running).map_or(self.leader.now(), |image| image.first_seen);
            seen.push(SeenImage { name, digest: digest.to_string(), first_seen, state });
        }
        // The outcome of the last update is still to be announced.
        let is_applied = |image: &SeenImage| matches!(image.state, SeenImageState::Applied(_)) && !seen.contains(image);
        let applied = known.into_iter().filter(|image| !self.is_of_removed_service(image)).find(is_applied);
        seen.extend(applied);
        Ok(seen)
    }

    /// Returns whether an image's state is that of an earlier service of this name, as after `down` and `up`.
    fn is_of_removed_service(&self, image: &SeenImage) -> bool {
        match image.state {
            SeenImageState::Applied(at) => at < self.service.meta.created,
            SeenImageState::Running => image.first_seen < self.service.meta.created,
            SeenImageState::Waiting | SeenImageState::Announced(_) => false,
        }
    }

    /// Returns whether the service already has the image with this digest.
    async fn runs(&self, reference: &Reference, digest: &Digest, options: &PullOptions) -> Result<bool, FollowError> {
        let exact = reference.repository().with_digest(digest.clone());
        let id = match self.images.get(&exact.to_string()).await {
            Ok(image) => image.id,
            Err(_) => self.images.remote_id(&exact, options).await?,
        };
        let (id, tasks) = (id.to_string(), self.leader.control.tasks_of(&self.service.id));
        let mut of_tasks = tasks
            .iter()
            .filter(|task| task.spec_hash.as_str() == self.service.spec_hash)
            .filter_map(|task| task.status.image_id.as_ref());
        let own = self.images.get(self.service.spec.task.image_key()).await.ok().map(|image| image.id.to_string());
        Ok(match of_tasks.next() {
            Some(running) => running.as_str() == id,
            None => own.as_ref().unwrap_or(&self.service.spec.task.image_key().to_owned()) == &id,
        })
    }

    async fn apply(&self, image: &SeenImage) -> Result<(), FollowError> {
        let reference = Reference::parse(&image.name)?;
        // The tag may have moved since its age was checked.
        let exact = reference.repository().with_digest(image.digest.parse()?);
        let id = self.images.pull(&exact, self.pull_options()?, Arc::new(())).await?.id.to_string();
        let name = if self.policy.tags.is_some() {
            self.images.tag(&id, &reference).await?;
            image.name.clone()
        } else {
            // The local tag stays, so that other services of this image, and a rollback, do not get the new one.
            format!("{}@{}", image.name, image.digest)
        };
        self.leader.control.apply_followed_image(self.service, &name, &id, &image.digest).await?;
        tracing::info!(service = self.service.spec.name, "updating the service to {name}");
        Ok(())
    }
}
