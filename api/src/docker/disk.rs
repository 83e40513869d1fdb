//! `GET /system/df`.

use std::collections::BTreeSet;

use axum::{Json, extract::State};
use hoist_engine::{ContainerListOptions, FinishedJobs};
use hoist_image::{ImageListFilter, ImageSummary};
use hoist_proto::clock::Timestamp;
use hoist_proto::spec::DeletionCause;

use super::{containers::list::sized_summary, images, volumes};
use crate::{
    ApiState,
    docker::volumes::with_volumes,
    dto::{
        container::ContainerListEntry as ContainerSummary,
        image::ImageListEntry as ImageLine,
        system::{BuildCache, DiskUsage, ObjectDiskUsage},
        volume::{UsageData, Volume},
    },
    error::ApiError,
    params::QueryParams,
    translate::time::nanoseconds,
    version::ApiVersion,
};

pub async fn usage(
    State(state): State<ApiState>,
    version: ApiVersion,
    params: QueryParams,
) -> Result<Json<DiskUsage>, ApiError> {
    let kinds: BTreeSet<&str> = params.all("type").collect();
    if let Some(bad) = kinds.iter().find(|kind| !matches!(**kind, "container" | "image" | "volume" | "build-cache")) {
        return Err(ApiError::bad_request(format!("unknown object type: {bad}")));
    }
    let wanted = |kind: &str| kinds.is_empty() || kinds.contains(kind);
    let mut answer = DiskUsage::default();
    // Docker has dropped the older form after 1.52, but libraries that negotiate the newest version still read it. Only
    // a request for the details of the newer form shows that the client knows it.
    let verbose = params.flag("verbose");
    let (old, new) = (version < ApiVersion(1, 52) || !verbose, version >= ApiVersion(1, 52));
    if wanted("image") {
        let (lines, sum) = images(&state, version).await?;
        // Include the total size, which is cheap and which clients read in all API versions.
        answer.layers_size = (!verbose).then_some(sum.total_size);
        if old {
            answer.images = Some(lines.clone());
        }
        answer.image_usage = new.then(|| ObjectDiskUsage { items: verbose.then_some(lines), ..sum });
    }
    if wanted("container") {
        let (lines, sum) = containers_usage(&state, version).await?;
        if old {
            answer.containers = Some(lines.clone());
        }
        answer.container_usage = new.then(|| ObjectDiskUsage { items: verbose.then_some(lines), ..sum });
    }
    if wanted("volume") {
        let (lines, sum) = volumes_usage(&state).await?;
        if old {
            answer.volumes = Some(lines.clone());
        }
        answer.volume_usage = new.then(|| ObjectDiskUsage { items: verbose.then_some(lines), ..sum });

        for volume in with_volumes(&state, |store| Ok(store.deleted())).await? {
            match volume.cause {
                DeletionCause::Replaced => answer.replaced_volumes.push(volume.bytes),
                _ => answer.deleted_volumes.push(volume.bytes),
            }
        }
    }
    if kinds.is_empty() {
        answer.kept_logs = crate::log_history::removal::usage(&state).await;
    }
    if wanted("build-cache") {
        let (lines, sum) = build_cache_usage(&state).await?;
        if old {
            answer.build_cache = Some(lines.clone());
        }
        answer.build_cache_usage = new.then(|| ObjectDiskUsage { items: verbose.then_some(lines), ..sum });
    }
    Ok(Json(answer))
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

async fn images(
    state: &ApiState,
    version: ApiVersion,
) -> Result<(Vec<ImageLine>, ObjectDiskUsage<ImageLine>), ApiError> {
    let list = state.engine.images().list(&ImageListFilter::default()).await?;
    let counts = state.engine.containers_by_image();
    let users = |image: &ImageSummary| signed(counts.get(&image.id).copied().unwrap_or(0) as u64);
    let mut sum = ObjectDiskUsage { total_count: signed(list.len() as u64), ..ObjectDiskUsage::default() };
    let mut lines = Vec::new();
    let mut shared = 0;
    for image in &list {
        let own = signed(image.size.saturating_sub(image.shared_size));
        sum.total_size += own;
        shared = shared.max(signed(image.shared_size));
        if users(image) > 0 {
            sum.active_count += 1;
        } else {
            sum.reclaimable += own;
        }
        let mut line = images::list::line(image, version);
        line.containers = users(image);
        line.shared_size = signed(image.shared_size);
        lines.push(line);
    }
    // Layers in several images count once. Their exact size is not known here; the largest shared size is the minimum.
    sum.total_size += shared;
    Ok((lines, sum))
}

async fn containers_usage(
    state: &ApiState,
    version: ApiVersion,
) -> Result<(Vec<ContainerSummary>, ObjectDiskUsage<ContainerSummary>), ApiError> {
    let all = ContainerListOptions { all: true, ..ContainerListOptions::default() };
    let mut containers = state.engine.containers(all, FinishedJobs::Include).await;
    let mut sum = ObjectDiskUsage::default();
    let mut lines = Vec::new();
    while let Some(container) = containers.next().await {
        let line = sized_summary(state, &container, version).await;
        sum.total_count += 1;
        let size = line.size_rw.unwrap_or(0);
        sum.total_size += size;
        if container.state.status.is_up() {
            sum.active_count += 1;
        } else if hoist_engine::PruneOptions::default().may_remove(&container.spec.labels) {
            sum.reclaimable += size;
        }
        lines.push(line);
    }
    Ok((lines, sum))
}

async fn build_cache_usage(state: &ApiState) -> Result<(Vec<BuildCache>, ObjectDiskUsage<BuildCache>), ApiError> {
    let entries = state.builds.door.cache().await?;
    let mut sum = ObjectDiskUsage { total_count: signed(entries.len() as u64), ..ObjectDiskUsage::default() };
    let moment = |seconds| nanoseconds(Timestamp::from_second(seconds).unwrap_or_default());
    let mut lines = Vec::new();
    for entry in entries {
        let size = signed(entry.size);
        // Entries that are shared with an image count towards that image.
        let own = if entry.shared { 0 } else { size };
        sum.total_size += own;
        if entry.in_use {
            sum.active_count += 1;
        } else {
            sum.reclaimable += own;
        }
        lines.push(BuildCache {
            id: entry.id,
            parents: entry.parents,
            kind: entry.kind,
            description: entry.description,
            in_use: entry.in_use,
            shared: entry.shared,
            size,
            created_at: moment(entry.created_at),
            last_used_at: moment(entry.last_used_at),
            usage_count: signed(entry.usage_count),
        });
    }
    Ok((lines, sum))
}

async fn volumes_usage(state: &ApiState) -> Result<(Vec<Volume>, ObjectDiskUsage<Volume>), ApiError> {
    let sized = volumes::with_volumes(state, |volumes| {
        let sized = |volume: hoist_volume::Volume| {
            let size = volumes.size(&volume.name).map_or(-1, signed);
            (volume, size)
        };
        Ok(volumes.list().into_iter().map(sized).collect::<Vec<_>>())
    })
    .await?;
    let mut sum = ObjectDiskUsage { total_count: signed(sized.len() as u64), ..ObjectDiskUsage::default() };
    let mut lines = Vec::new();
    for (volume, size) in sized {
        sum.total_size += size.max(0);
        if volume.users.is_empty() {
            sum.reclaimable += size.max(0);
        } else {
            sum.active_count += 1;
        }
        let usage = UsageData { ref_count: signed(volume.users.len() as u64), size };
        lines.push(Volume { usage_data: Some(usage), ..volumes::show(&volume) });
    }
    Ok((lines, sum))
}
