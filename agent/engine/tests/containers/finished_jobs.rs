//! The containers of finished jobs, which the engine keeps on the disk.

use std::time::{Duration, Instant};

use hoist_engine::*;
use hoist_proto::{label, spec::ContainerSpec};

use crate::support::*;

fn job(name: &str) -> ContainerSpec {
    let labels = [label::JOB, label::TASK].map(|key| (key.to_owned(), name.to_owned())).into();
    ContainerSpec { name: name.into(), labels, ..spec("true") }
}

pub(super) fn lists_choose_among_finished_jobs() {
    machine(|m| async move {
        let engine = m.engine().await;
        run(&engine, job("early")).await;
        run(&engine, ContainerSpec { name: "plain".into(), ..spec("true") }).await;
        let since = Instant::now();
        run(&engine, job("late")).await;

        let all = ContainerListOptions { all: true, labels: Vec::new() };
        let names = async |jobs| engine.summaries(all.clone(), jobs, |container| container.name).await;
        let check = async || {
            assert_eq!(names(FinishedJobs::Omit).await, ["plain"]);
            assert_eq!(
                engine.container_counts(),
                ContainerCounts { stopped: 3, finished_jobs: 2, ..Default::default() }
            );
            assert_eq!(engine.containers_by_image().into_values().collect::<Vec<_>>(), [3]);
            assert_eq!(engine.image_uses().len(), 3);
            assert_eq!(names(FinishedJobs::ExitedSince(since)).await, ["late", "plain"]);
            assert_eq!(names(FinishedJobs::Include).await, ["late", "plain", "early"]);
        };
        check().await;

        // Shelved containers with the same image share one use. A list reads them, and the next sweep shelves them again.
        for _ in 0..2 {
            let shelved = async {
                while engine.images_in_use().len() > 2 {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            };
            tokio::time::timeout(Duration::from_secs(60), shelved).await.unwrap();
            check().await;
        }
        engine.close().await;
    });
}
