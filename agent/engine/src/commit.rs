//! Creates an image from a container's changes.

use std::sync::Arc;

use hoist_image::{CommitOptions, ContainerConfig, Image};
use hoist_proto::spec::{ContainerSpec, MountKind};

use crate::inner::EngineInner;
use crate::model::{ContainerStatus, EffectiveConfig, STANDARD_FILES};
use crate::{EngineError, Result};

impl EngineInner {
    pub(crate) async fn commit(self: &Arc<Self>, name: &str, options: CommitOptions, pause: bool) -> Result<Image> {
        let handle = self.registry.find(name)?;
        let _op = handle.op.lock().await;
        // Without a cgroup, as may be the case in rootless mode, the container keeps running during the commit.
        let can_freeze = hoist_runtime::cgroup::delegated_controllers().is_none_or(|list| !list.is_empty());
        let mut frozen = pause && can_freeze && handle.status() == ContainerStatus::Running;
        if frozen {
            match self.freeze(&handle).await {
                // The container has just exited, so nothing changes its files any more.
                Err(EngineError::Conflict(_)) => frozen = false,
                done => done?,
            }
        }
        if frozen {
            self.publish(&handle, "pause", &[]);
        }
        let record = handle.record();
        // If the image has been removed in the meantime, its variables are unknown.
        let image = self.options.images.get(&record.image_id).await;
        let image_env = image.map(|image| image.config.config.env.clone()).unwrap_or_default();
        let base = image_config(&record.effective, &record.spec, &image_env);
        let config = Some(match options.config {
            Some(given) => merge_config(given, base),
            None => base,
        });
        let comment = options.comment.clone().unwrap_or_default();
        let name = options.reference.as_ref().map(hoist_image::Reference::familiar).unwrap_or_default();
        let mut left_out = handle.cell().state.device_places.clone();
        left_out.extend(STANDARD_FILES.map(str::to_owned));
        let options = CommitOptions { config, left_out, base: record.image_id.parse().ok(), ..options };
        let image = self.options.images.commit(handle.id.as_str(), options).await;
        if frozen {
            self.thaw(&handle).await?;
        }
        if let Ok(image) = &image {
            self.publish_image_created(&image.id.to_string());
            let more = [("comment", comment), ("imageID", image.id.to_string()), ("imageRef", name)];
            self.publish(&handle, "commit", &more);
        }
        if frozen {
            self.publish(&handle, "unpause", &[]);
        }
        Ok(image?)
    }
}

/// Converts the container's settings to an image configuration, without the variables that every container is given.
fn image_config(effective: &EffectiveConfig, spec: &ContainerSpec, image_env: &[String]) -> ContainerConfig {
    let env = effective.own_env.as_ref().unwrap_or(&effective.env).iter();
    let env = env.filter(|line| effective.env.contains(line) && (spec.env.contains(line) || image_env.contains(line)));
    let list = |words: &[String]| Some(words.to_vec()).filter(|words| !words.is_empty());
    let anonymous = spec.mounts.iter().filter(|mount| mount.kind == MountKind::Volume && mount.source.is_none());
    let anonymous = anonymous.map(|mount| &mount.target).filter(|target| !effective.volumes.contains(target));
    ContainerConfig {
        user: effective.user.clone(),
        exposed_ports: effective.exposed_ports.clone(),
        env: env.cloned().collect(),
        entrypoint: list(&effective.entrypoint),
        cmd: list(&effective.command),
        volumes: effective.volumes.iter().chain(anonymous).cloned().collect(),
        working_dir: Some(effective.working_dir.clone()).filter(|dir| dir != "/").unwrap_or_default(),
        labels: effective.labels.clone(),
        stop_signal: Some(effective.stop_signal.clone()).filter(|signal| !signal.is_empty()),
        stop_timeout: effective.stop_timeout.map(|time| i64::try_from(time.as_secs()).unwrap_or(i64::MAX)),
        healthcheck: effective.healthcheck.clone(),
        on_build: effective.on_build.clone(),
        shell: effective.shell.clone(),
        ..ContainerConfig::default()
    }
}

/// Merges the configuration of a request into that of the container. The request wins; lists and tables are combined.
fn merge_config(given: ContainerConfig, base: ContainerConfig) -> ContainerConfig {
    let text = |given: String, base: String| if given.is_empty() { base } else { given };
    let both = |mut given: Vec<String>, base: Vec<String>| {
        let missing: Vec<String> = base.into_iter().filter(|one| !given.contains(one)).collect();
        given.extend(missing);
        given
    };
    let name = |line: &str| line.split('=').next().unwrap_or_default().to_owned();
    let mut env = base.env;
    env.retain(|line| !given.env.iter().any(|own| name(own) == name(line)));
    env.extend(given.env);
    ContainerConfig {
        user: text(given.user, base.user),
        exposed_ports: both(given.exposed_ports, base.exposed_ports),
        env,
        // The container's arguments were meant for its own entrypoint.
        cmd: given.cmd.or(if given.entrypoint.is_some() { None } else { base.cmd }),
        entrypoint: given.entrypoint.or(base.entrypoint),
        volumes: both(given.volumes, base.volumes),
        working_dir: text(given.working_dir, base.working_dir),
        labels: base.labels.into_iter().chain(given.labels).collect(),
        stop_signal: given.stop_signal.or(base.stop_signal),
        stop_timeout: given.stop_timeout.or(base.stop_timeout),
        healthcheck: given.healthcheck.or(base.healthcheck),
        on_build: both(given.on_build, base.on_build),
        shell: if given.shell.is_empty() { base.shell } else { given.shell },
        args_escaped: given.args_escaped,
        extra: given.extra,
    }
}
