//! Changes whose caller goes away before they have ended.

use std::assert_matches;
use std::time::Duration;

use futures_util::FutureExt;
use hoist_engine::*;
use hoist_proto::spec::ContainerSpec;

use crate::NO_LEFTOVERS;
use crate::support::*;

/// Drops a call as soon as it has to wait.
fn abandon(call: impl Future) {
    drop(call.now_or_never());
}

/// `None` stands for a container that does not exist.
async fn await_status(engine: &Engine, name: &str, wanted: Option<ContainerStatus>) {
    let status = async || engine.inspect(name).await.ok().map(|container| container.state.status);
    let reached = async {
        while status().await != wanted {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };

    let waited = tokio::time::timeout(Duration::from_secs(60), reached).await;
    assert!(waited.is_ok(), "{name} is {:?}, not {wanted:?}", status().await);
}

fn named(name: &str) -> ContainerSpec {
    ContainerSpec { name: name.into(), ..spec("sleep 1000") }
}

pub(super) fn changes_run_to_their_end() {
    machine(|m| async move {
        let engine = m.engine().await;
        let reaches = async |status| await_status(&engine, "web", Some(status)).await;
        // The first process ignores the stop signal, so that a stop has two steps.
        let soon =
            || StopOptions { timeout: Some(StopTimeout::After(Duration::from_millis(50))), ..Default::default() };

        abandon(engine.create(named("web")));
        reaches(ContainerStatus::Created).await;
        abandon(engine.start("web"));
        reaches(ContainerStatus::Running).await;

        abandon(engine.pause("web"));
        reaches(ContainerStatus::Paused).await;
        abandon(engine.unpause("web"));
        reaches(ContainerStatus::Running).await;

        abandon(engine.stop("web", soon()));
        reaches(ContainerStatus::Exited).await;
        abandon(engine.restart("web", soon()));
        reaches(ContainerStatus::Running).await;

        abandon(engine.remove("web", ContainerRemoveOptions { force: true, volumes: true }));
        await_status(&engine, "web", None).await;
        engine.close().await;
        assert_eq!(m.traces(), NO_LEFTOVERS);
    });
}

pub(super) fn name_is_free_after_an_abandoned_removal() {
    machine(|m| async move {
        let engine = m.engine().await;
        let first = engine.create(named("web")).await.unwrap().id;

        abandon(engine.remove(first.as_str(), ContainerRemoveOptions::default()));
        let repeated = engine.remove(first.as_str(), ContainerRemoveOptions::default()).await;
        assert_matches!(repeated, Ok(()) | Err(EngineError::NoSuchContainer(_)));

        engine.create(named("web")).await.unwrap();
        engine.remove("web", ContainerRemoveOptions::default()).await.unwrap();
        engine.close().await;
        assert_eq!(m.traces(), NO_LEFTOVERS);
    });
}
