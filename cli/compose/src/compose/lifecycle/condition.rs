//! Waits for a condition of `depends_on`, for containers that are started without the control plane.

use std::time::Duration;

use hoist_cli_base::{Context, client::path_segment, failure::Failure};
use hoist_compose::model::DependencyCondition;
use hoist_docker::dto::container::ContainerInspectResponse;

use crate::compose::containers::Container;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A container that has exited this many times is considered to have failed to start.
const MAX_STARTUP_EXITS: u32 = 3;

/// Waits until a container that has been started meets a condition. Fails if it cannot meet it any more.
pub async fn wait_for(context: &Context, container: &Container, condition: DependencyCondition) -> Result<(), Failure> {
    match why_unmet(context, container, condition).await? {
        Some(why) => Err(Failure::new(format!("dependency failed to start: container {} {why}", container.name()))),
        None => Ok(()),
    }
}

/// Like [`wait_for`], but returns what has happened to the container instead.
pub async fn why_unmet(
    context: &Context,
    container: &Container,
    condition: DependencyCondition,
) -> Result<Option<String>, Failure> {
    if matches!(condition, DependencyCondition::ServiceStarted) {
        return Ok(None);
    }

    let needs_health = matches!(condition, DependencyCondition::ServiceHealthy);
    let path = format!("/containers/{}/json", path_segment(&container.id));
    loop {
        let found: ContainerInspectResponse = context.client.get(&path).answer().await?;
        let state = found.state;
        let has_exited = if state.restarting { found.restart_count >= MAX_STARTUP_EXITS } else { !state.running };
        if has_exited {
            return Ok((state.exit_code != 0).then(|| format!("exited ({})", state.exit_code)));
        }
        if needs_health && !state.restarting {
            match state.health.as_ref().map(|health| health.status.as_str()) {
                Some("starting") => {}
                Some("unhealthy") => return Ok(Some("is unhealthy".to_owned())),
                _ => return Ok(None),
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
