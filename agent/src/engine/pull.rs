//! Reports the progress of pulls.

use std::{
    collections::HashMap,
    sync::{Mutex, PoisonError},
};

use hoist_image::{LayerPhase, PullEvent};
use hoist_proto::{id::TaskId, spec::ProjectEvent};

use crate::progress::ProgressPublisher;

/// Publishes the progress of a pull, throttled to a rate that a user can follow.
pub(super) struct PullProgressReporter {
    progress: ProgressPublisher,
    task: TaskId,
    image: String,
    layers: Mutex<HashMap<String, (LayerPhase, u64)>>,
}

impl PullProgressReporter {
    pub(super) fn new(progress: ProgressPublisher, task: TaskId, image: String) -> Self {
        Self { progress, task, image, layers: Mutex::default() }
    }
}

impl hoist_image::TransferProgress for PullProgressReporter {
    fn report(&self, event: PullEvent) {
        let event = match event {
            PullEvent::Status { message, .. } => {
                ProjectEvent::Pull { image: self.image.clone(), layer: None, phase: message, current: 0, total: None }
            }
            PullEvent::Layer { id, phase, current, total } => {
                let mut layers = self.layers.lock().unwrap_or_else(PoisonError::into_inner);
                let told = layers.get(&id).copied();
                let step = (total / 50).max(256 << 10);
                if told.is_some_and(|(before, at)| before == phase && current < at + step) {
                    return;
                }
                layers.insert(id.clone(), (phase, current));
                ProjectEvent::Pull {
                    image: self.image.clone(),
                    layer: Some(id),
                    phase: phase.to_string(),
                    current,
                    total: (total > 0).then_some(total),
                }
            }
        };
        self.progress.publish(Some(self.task.clone()), event);
    }
}
