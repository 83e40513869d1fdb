//! Reads the settings again on SIGHUP, and applies those that can change while the daemon runs.

use std::sync::Arc;

use hoist_api::ApiState;
use hoist_cli::DaemonFlags;
use hoist_engine::EventActor;

use super::{DaemonSettings, file, log, service};

/// Reads the settings again on each SIGHUP. Invalid settings change nothing, and the log warns of changes that need a
/// restart.
pub async fn on_hangup(flags: DaemonFlags, first: DaemonSettings, state: ApiState, hangups: Arc<tokio::sync::Notify>) {
    let mut now = first;
    loop {
        hangups.notified().await;
        let monotonic = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
        let micros = monotonic.tv_sec * 1_000_000 + monotonic.tv_nsec / 1_000;
        service::notify_state(&format!("RELOADING=1\nMONOTONIC_USEC={micros}"));
        match file::settings(&flags) {
            Ok(new) => now = apply(now, new, &state).await,
            Err(err) => tracing::error!("cannot reload the settings, keeping the current ones: {}", err.chain()),
        }
        service::notify_state("READY=1");
    }
}

async fn apply(old: DaemonSettings, new: DaemonSettings, state: &ApiState) -> DaemonSettings {
    log::set_level(&new);
    state
        .engine
        .images()
        .set_registries(new.registry_mirrors.clone(), new.mirrors.clone(), new.insecure_registries.clone())
        .await;
    state.engine.set_runtimes(new.runtimes());
    let mut facts = (*state.facts()).clone();
    facts.debug = new.debug;
    facts.labels.clone_from(&new.labels);
    facts.registry_mirrors.clone_from(&new.registry_mirrors);
    facts.insecure_registries.clone_from(&new.insecure_registries);
    let runtimes = state.engine.runtimes();
    let actor = EventActor {
        id: facts.id.clone(),
        attributes: [
            ("name".to_owned(), facts.host_name.clone()),
            ("debug".to_owned(), facts.debug.to_string()),
            ("runtimes".to_owned(), runtimes.list().into_keys().collect::<Vec<_>>().join(" ")),
            ("default-runtime".to_owned(), runtimes.default_name().to_owned()),
            ("labels".to_owned(), serde_json::json!(facts.labels).to_string()),
            ("registry-mirrors".to_owned(), serde_json::json!(facts.registry_mirrors).to_string()),
            ("insecure-registries".to_owned(), serde_json::json!(facts.insecure_registries).to_string()),
        ]
        .into(),
    };
    state.set_facts(facts);
    let kept = DaemonSettings {
        debug: new.debug,
        log_level: new.log_level,
        labels: new.labels.clone(),
        runtimes: new.runtimes.clone(),
        default_runtime: new.default_runtime.clone(),
        registry_mirrors: new.registry_mirrors.clone(),
        mirrors: new.mirrors.clone(),
        insecure_registries: new.insecure_registries.clone(),
        ..old
    };
    if kept != new {
        tracing::warn!(
            "some changed settings only apply after a restart of the daemon; containers keep running meanwhile"
        );
    }
    tracing::info!("reloaded the settings");
    state.engine.events().publish("daemon", "reload", actor);
    kept
}
