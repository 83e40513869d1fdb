//! Commands for the cluster as a whole.

pub mod ca;
pub mod init;
pub mod join;
pub mod leave;
pub mod snapshot;
pub mod token;
pub mod unlock;
pub mod update;

use hoist_args::swarm::SwarmSettingsFlags;
use hoist_cli_base::{Context, failure::Failure};
use hoist_docker::dto::swarm::{Swarm, SwarmSpec};
use hoist_proto::unit;

/// Returns the cluster's settings and state.
#[hoist_toolbox::boxed(local)]
pub async fn inspect(cx: &Context) -> Result<Swarm, Failure> {
    Ok(cx.client.get("/swarm").answer().await?)
}

/// Updates the cluster's settings, unless they have changed since they were read.
#[hoist_toolbox::boxed(local)]
pub async fn put(cx: &Context, swarm: &Swarm, flags: &[&str]) -> Result<(), Failure> {
    let mut request = cx.client.post("/swarm/update").query("version", swarm.version.index.to_string());
    for flag in flags {
        request = request.query(flag, "true");
    }
    Ok(request.json(&swarm.spec)?.done().await?)
}

/// Applies the flags to a spec. Returns whether there were any.
pub fn set(spec: &mut SwarmSpec, settings: &SwarmSettingsFlags) -> Result<bool, Failure> {
    if !settings.external_ca.is_empty() {
        return Err(Failure::new("--external-ca is not supported: the cluster issues its own certificates"));
    }
    let mut changed = false;
    if let Some(text) = &settings.cert_expiry {
        spec.ca_config.get_or_insert_default().node_cert_expiry = Some(nanoseconds("cert-expiry", text)?);
        changed = true;
    }
    if let Some(text) = &settings.dispatcher_heartbeat {
        spec.dispatcher.get_or_insert_default().heartbeat_period = Some(nanoseconds("dispatcher-heartbeat", text)?);
        changed = true;
    }
    if let Some(kept) = settings.max_snapshots {
        spec.raft.get_or_insert_default().keep_old_snapshots = Some(kept);
        changed = true;
    }
    if let Some(interval) = settings.snapshot_interval {
        spec.raft.get_or_insert_default().snapshot_interval = Some(interval);
        changed = true;
    }
    if let Some(limit) = settings.task_history_limit {
        spec.orchestration.get_or_insert_default().task_history_retention_limit = Some(limit);
        changed = true;
    }
    if let Some(copies) = settings.image_copies {
        spec.orchestration.get_or_insert_default().image_copies = Some(copies);
        changed = true;
    }
    if let Some(autolock) = settings.autolock {
        spec.encryption_config.get_or_insert_default().auto_lock_managers = autolock;
        changed = true;
    }
    Ok(changed)
}

/// Parses a duration and returns it in nanoseconds, as Docker's API requires.
pub fn nanoseconds(flag: &str, text: &str) -> Result<i64, Failure> {
    let duration = unit::parse_duration(text)
        .map_err(|err| Failure::usage(format!("invalid value {text:?} for --{flag}: {err}")))?;
    i64::try_from(duration.as_nanos())
        .map_err(|_| Failure::usage(format!("invalid value {text:?} for --{flag}: the duration is too long")))
}
