//! Looks for newer images of services with `x-hoist-update`, and announces or applies them once they are old enough.

use std::{collections::HashMap, sync::Arc, time::Duration};

use hoist_image::{Digest, ImageStore, PullOptions, Reference};
use hoist_manager::control::ControlError;
use hoist_proto::{
    clock::Timestamp,
    cron::read_schedule,
    id::ServiceId,
    spec::{FollowPolicy, RegistryAuth, SeenImage, SeenImageState, Service, ServiceLifecycle, UpdateState, VersionTag},
};

use crate::Leader;

/// How often a service without a schedule is checked, and one whose check has failed.
const CHECK_INTERVAL: Duration = Duration::from_secs(300);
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
}

/// When a service is checked next, as long as its definition stays the same.
struct NextCheck {
    policy: FollowPolicy,
    spec_hash: String,
    at: Timestamp,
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
        for service in services.iter().filter(|service| !is_changing(service)) {
            let Some(policy) = service.spec.follow.as_deref() else { continue };
            let planned =
                next.get(&service.id).filter(|next| next.policy == *policy && next.spec_hash == service.spec_hash);
            if planned.is_some_and(|next| next.at > leader.now()) {
                continue;
            }
            // A check outside the schedule only starts the clocks of the images that it finds.
            let may_act = planned.is_some() || policy.cron.is_none();
            let check = ImageCheck { leader, service, policy, images: leader.state.engine.images() };
            let ripens = check.run(may_act).await.unwrap_or_else(|error| {
                let error = hoist_toolbox::chain(&error);
                tracing::warn!(service = service.spec.name, error, "cannot follow the service's image");
                None
            });
            let at = next_check(policy, leader.now(), ripens);
            next.insert(
                service.id.clone(),
                NextCheck { policy: policy.clone(), spec_hash: service.spec_hash.clone(), at },
            );
        }
        tokio::time::sleep(TICK).await;
    }
}

fn is_changing(service: &Service) -> bool {
    let state = service.update.as_ref().map(|update| update.state);
    matches!(state, Some(UpdateState::Updating | UpdateState::RollbackStarted))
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
        let mut seen = self.look().await?;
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
            self.apply(&image).await?;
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
            if let Some(image) = known.iter().find(|image| image.name == name && image.digest == digest.to_string()) {
                seen.push(image.clone());
                continue;
            }
            let is_running = self.policy.tags.is_none() && self.runs(&reference, &digest, &options).await?;
            let state = if is_running { SeenImageState::Running } else { SeenImageState::Waiting };
            seen.push(SeenImage { name, digest: digest.to_string(), first_seen: self.leader.now(), state });
        }
        // The outcome of the last update is still to be announced.
        let is_applied = |image: &SeenImage| matches!(image.state, SeenImageState::Applied(_)) && !seen.contains(image);
        let applied = known.into_iter().find(is_applied);
        seen.extend(applied);
        Ok(seen)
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
