//! Assigns devices to a build's command while it runs. Commands of builds wait for each other, but not for containers,
//! which may hold a device for days.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use hoist_build::BuildError;
use hoist_device::cdi::ContainerEdits;
use hoist_device::{DeviceError, DeviceManager};
use hoist_proto::id::ContainerId;
use hoist_proto::spec::DeviceRequest;
use hoist_toolbox::blocking;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::Result;
use crate::inner::EngineInner;
use crate::rootfs::LayerUnion;

/// The commands of builds that hold devices.
#[derive(Default)]
pub(super) struct BuildDeviceQueue {
    /// Only one command requests devices at a time. If it is refused, it thus knows whether other builds hold devices.
    asking: tokio::sync::Mutex<()>,
    holders: AtomicUsize,
    returned: Notify,
}

/// The devices of a command, which are released when this is dropped.
pub(super) struct BuildDeviceGuard {
    pub edits: ContainerEdits,
    devices: DeviceManager,
    id: ContainerId,
    turns: Arc<BuildDeviceQueue>,
}

impl Drop for BuildDeviceGuard {
    fn drop(&mut self) {
        self.devices.release(self.id.as_str());
        self.turns.holders.fetch_sub(1, Ordering::SeqCst);
        self.turns.returned.notify_waiters();
    }
}

/// Assigns devices by their full names; returns `None` if none are requested.
pub(super) async fn take(
    engine: &EngineInner,
    turns: &Arc<BuildDeviceQueue>,
    (id, names, env): (&ContainerId, &[String], &[String]),
    root: &LayerUnion,
    cancel: &CancellationToken,
) -> Result<Option<BuildDeviceGuard>> {
    if names.is_empty() {
        return Ok(None);
    }
    let request = DeviceRequest { driver: Some("cdi".into()), device_ids: names.to_vec(), ..DeviceRequest::default() };
    let mut grant = loop {
        let returned = turns.returned.notified();
        tokio::pin!(returned);
        // Enable the notification now, so that no device release is missed.
        returned.as_mut().enable();
        let asking = turns.asking.lock().await;
        let others = turns.holders.load(Ordering::SeqCst) > 0;
        let (devices, id, request, env) =
            (engine.options.devices.clone(), id.to_string(), request.clone(), env.to_vec());
        let names: Vec<(String, String)> = engine
            .registry
            .loaded()
            .iter()
            .map(|handle| (handle.id.to_string(), handle.record().name.clone()))
            .collect();
        let claim = move || {
            let name = |holder: &str| {
                let known = names.iter().find(|(id, _)| id == holder);
                known.map_or_else(|| "a build".to_owned(), |(_, name)| name.clone())
            };
            devices.claim(&id, &[request], &[], &env, &name)
        };
        let claimed = blocking(claim).await;
        match claimed {
            Ok(grant) => {
                turns.holders.fetch_add(1, Ordering::SeqCst);
                break grant;
            }
            Err(DeviceError::Held(_)) if others => {
                drop(asking);
                tokio::select! {
                    () = returned => {}
                    () = cancel.cancelled() => return Err(BuildError::Canceled.into()),
                }
            }
            Err(error) => return Err(error.into()),
        }
    };
    grant.adapt_to_image(root);
    // The loader's cache would become part of the image, so it is not written.
    grant.without_cache(env);
    Ok(Some(BuildDeviceGuard {
        edits: grant.edits,
        devices: engine.options.devices.clone(),
        id: id.clone(),
        turns: Arc::clone(turns),
    }))
}
