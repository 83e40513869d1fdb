//! Devices of containers: checked when a container is created, reserved while it runs.

use std::path::Path;
use std::sync::Arc;

use hoist_device::cdi::ContainerEdits;
use hoist_device::{Assigned, LoaderLibrary};
use hoist_proto::spec::{ContainerSpec, DeviceRequest};
use hoist_toolbox::blocking;

use crate::container::ContainerHandle;
use crate::inner::EngineInner;
use crate::record::ContainerRecord;
use crate::rootfs::LayerUnion;
use crate::runtimes::NVIDIA_RUNTIME;
use crate::{EngineError, Result};

impl EngineInner {
    /// Refuses requests that could not be met even if every device were free, so that creating the container fails.
    pub(super) async fn check_devices(&self, spec: &ContainerSpec) -> Result<()> {
        if spec.resources.device_requests.is_empty() {
            return Ok(());
        }
        let devices = self.options.devices.clone();
        let requests = spec.resources.device_requests.clone();
        Ok(blocking(move || devices.check(&requests)).await?)
    }

    /// Refuses to restart a container that would not get its devices back, because one has been set aside.
    pub(super) async fn check_devices_for_restart(&self, handle: &ContainerHandle) -> Result<()> {
        let requests = handle.record().spec.resources.device_requests.clone();
        if requests.is_empty() {
            return Ok(());
        }

        let devices = self.options.devices.clone();
        let id = handle.id.clone();
        let previous = handle.cell().state.devices.clone();
        let checked = blocking(move || devices.check_next_claim(id.as_str(), &requests, &previous)).await;

        checked.map_err(|error| {
            EngineError::Conflict(format!(
                "the container keeps running, because it could not start again: {error}; return the device, or replace \
                 the container, as \"hoist up -d --force-recreate\" does"
            ))
        })
    }

    /// Reserves a container's devices and returns the changes that its spec needs. The assignment is saved before the
    /// container runs, so that the next engine knows it.
    pub(super) async fn claim_devices(
        self: &Arc<Self>,
        handle: &Arc<ContainerHandle>,
        record: &Arc<ContainerRecord>,
        root: &LayerUnion,
    ) -> Result<ContainerEdits> {
        let by_runtime = self.has_nvidia_runtime(record)?;
        if !requests_devices(record, by_runtime) {
            return Ok(ContainerEdits::default());
        }
        let (engine, id, claimed) = (self.clone(), handle.id.clone(), record.clone());
        let previous = handle.cell().state.devices.clone();
        let mut grant = blocking(move || {
            let devices = &engine.options.devices;
            let requests = requests(&engine, &claimed, by_runtime);
            let name = |holder: &str| match engine.registry.find(holder) {
                Ok(other) => other.record().name.clone(),
                Err(_) => holder.to_owned(),
            };
            devices.claim(id.as_str(), &requests, &previous, &claimed.effective.env, &name)
        })
        .await?;
        if record.spec.run_as.as_ref().is_some_and(|run_as| run_as.node_files) {
            // The node's own files already have the driver, and nothing may be created in them.
            grant.edits.mounts.retain(|mount| mount.container_path.starts_with("/dev/"));
            grant.edits.hooks.clear();
        }
        grant.adapt_to_image(root);
        // The container still starts: it may not use CUDA at all.
        if let Some(problem) = grant.unmet_cuda_requirement(&record.effective.env) {
            tracing::warn!(container = %handle.id, "{problem}");
        }
        if let Err(error) = self.add_libraries_to_loader_cache(handle, std::mem::take(&mut grant.libraries)).await {
            tracing::warn!(container = %handle.id, %error, "cannot add the libraries of the container's devices to its loader's cache");
            grant.without_cache(&record.effective.env);
        }
        let mut new = new_mount_points(&grant.edits, root);
        handle.change(|cell| {
            cell.state.devices = grant.assigned;
            // The mount points from earlier starts still exist.
            new.retain(|place| !cell.state.device_places.contains(place));
            cell.state.device_places.append(&mut new);
        });
        Ok(grant.edits)
    }

    /// Adds libraries to the loader cache of the container. That file belongs to the container, as programs installed
    /// there also write it.
    async fn add_libraries_to_loader_cache(
        &self,
        handle: &ContainerHandle,
        libraries: Vec<LoaderLibrary>,
    ) -> Result<()> {
        if libraries.is_empty() {
            return Ok(());
        }
        let root = self.options.images.mount(handle.id.as_str(), true).await?;
        let write = move || hoist_device::add_to_loader_cache(&root, &libraries);
        Ok(tokio::task::spawn_blocking(write).await.map_err(|error| EngineError::Internal(error.to_string()))??)
    }

    /// Returns whether the container requests GPUs as with NVIDIA's own runtime: by the variables of its image.
    fn has_nvidia_runtime(&self, record: &ContainerRecord) -> Result<bool> {
        Ok(record.spec.runtime.as_deref() == Some(NVIDIA_RUNTIME) && self.other_runtime(record)?.is_none())
    }

    /// Releases the container's devices; its state still lists them for the next start.
    pub(super) fn release_devices(&self, handle: &ContainerHandle) {
        self.options.devices.release(handle.id.as_str());
    }

    /// Reserves the devices of a container that was already running, as its state lists them.
    pub(super) async fn restore_devices(&self, handle: &ContainerHandle) {
        let assigned: Vec<Assigned> = handle.cell().state.devices.clone();
        if assigned.is_empty() {
            return;
        }
        let (devices, id) = (self.options.devices.clone(), handle.id.to_string());
        let _ = tokio::task::spawn_blocking(move || devices.restore(&id, &assigned)).await;
    }
}

/// Returns the files that the container lacks and that will be created for the devices' mounts, without symbolic links.
fn new_mount_points(edits: &ContainerEdits, root: &LayerUnion) -> Vec<String> {
    let targets = edits.mounts.iter().map(|mount| Path::new(&mount.container_path));
    let missing = targets.filter(|target| root.canonicalize(&target.to_string_lossy()).is_none());
    let place = |target: &Path| {
        let there = target.ancestors().skip(1).find_map(|dir| Some((dir, root.canonicalize(&dir.to_string_lossy())?)));
        let (dir, real) = there?;
        Some(Path::new(&real).join(target.strip_prefix(dir).ok()?).display().to_string())
    };
    missing.filter_map(place).collect()
}

/// Returns whether a container requests devices in any way; most do not, and skip the work.
fn requests_devices(record: &ContainerRecord, by_runtime: bool) -> bool {
    !record.spec.resources.device_requests.is_empty() || visible(record, by_runtime).is_some()
}

const VISIBLE_DEVICES_PREFIX: &str = "NVIDIA_VISIBLE_DEVICES=";

/// Returns the GPUs that the container's variable requests. An image's own variable only counts with NVIDIA's runtime:
/// CUDA images request all GPUs, and every container of such an image would reserve them. A job only gets what the
/// queue has assigned to it.
fn visible(record: &ContainerRecord, by_runtime: bool) -> Option<&str> {
    let env = if by_runtime { &record.effective.env } else { &record.spec.env };
    let said = env.iter().rev().find_map(|variable| variable.strip_prefix(VISIBLE_DEVICES_PREFIX))?;
    (!matches!(said, "" | "none" | "void") && !super::job::is_job(&record.spec)).then_some(said)
}

/// Returns the container's requests, including the one in its variable.
fn requests(engine: &EngineInner, record: &ContainerRecord, by_runtime: bool) -> Vec<DeviceRequest> {
    let mut requests = record.spec.resources.device_requests.clone();
    let Some(said) = visible(record, by_runtime).filter(|_| requests.is_empty()) else { return requests };
    // Without NVIDIA's runtime, the variable alone is not a reason to fail on a machine that lacks NVIDIA's driver.
    if !by_runtime && !engine.options.devices.has_nvidia() {
        return requests;
    }
    let mut request = DeviceRequest { driver: Some("nvidia".into()), ..DeviceRequest::default() };
    match said {
        "all" => request.count = Some(-1),
        names => {
            let named = names.split(',').map(str::trim).filter(|name| !name.is_empty());
            request.device_ids = named.map(str::to_owned).collect();
        }
    }
    requests.push(request);
    requests
}
