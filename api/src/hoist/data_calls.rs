//! The [`VolumeStep`]s for which a user waits, each with the type of its answer.

use std::{collections::BTreeMap, time::Duration};

use axum::extract::Request;
use hoist_proto::{
    id::ServiceId,
    spec::{DataFinding, DeletedVolume, PlannedMounts, VolumeStep},
};

use super::{data, deleted_volumes, node_call::NodeCall};
use crate::{ApiState, docker::volumes::with_volumes, error::ApiError, proxy::fetch::NodeRequestError};

/// A node whose disk hangs must not keep the others from being heard.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct MeasureData {
    pub(super) sources: Vec<String>,
}

impl NodeCall for MeasureData {
    type Answer = BTreeMap<String, DataFinding>;
    const TIMEOUT: Option<Duration> = Some(ANSWER_TIMEOUT);

    fn into_request(self) -> Result<Request, NodeRequestError> {
        let Self { sources } = self;
        VolumeStep::MeasureData { sources }.into_request()
    }

    async fn answer(self, state: &ApiState) -> Result<Self::Answer, ApiError> {
        with_volumes(state, move |store| Ok(store.measure_claimed(&self.sources))).await
    }
}

pub(super) struct FindMissingData {
    pub(super) containers: Vec<PlannedMounts>,
}

impl NodeCall for FindMissingData {
    type Answer = Option<String>;
    const TIMEOUT: Option<Duration> = Some(ANSWER_TIMEOUT);

    fn into_request(self) -> Result<Request, NodeRequestError> {
        let Self { containers } = self;
        VolumeStep::FindMissingData { containers }.into_request()
    }

    async fn answer(self, state: &ApiState) -> Result<Self::Answer, ApiError> {
        Ok(data::find_missing_here(state, self.containers).await)
    }
}

pub(super) struct ForgetData {
    pub(super) source: String,
    pub(super) even_if_present: bool,
}

impl NodeCall for ForgetData {
    type Answer = bool;
    const TIMEOUT: Option<Duration> = Some(ANSWER_TIMEOUT);

    fn into_request(self) -> Result<Request, NodeRequestError> {
        let Self { source, even_if_present } = self;
        VolumeStep::ForgetData { source, even_if_present }.into_request()
    }

    async fn answer(self, state: &ApiState) -> Result<Self::Answer, ApiError> {
        Ok(data::forget_here(state, self.source, self.even_if_present).await)
    }
}

pub(super) struct ReleaseAnonymous {
    pub(super) services: Vec<ServiceId>,
    pub(super) deletes: bool,
    pub(super) needs_confirmation: bool,
}

impl NodeCall for ReleaseAnonymous {
    type Answer = ();
    const TIMEOUT: Option<Duration> = Some(ANSWER_TIMEOUT);

    fn into_request(self) -> Result<Request, NodeRequestError> {
        let Self { services, deletes, needs_confirmation } = self;
        VolumeStep::ReleaseAnonymous { services, deletes, needs_confirmation }.into_request()
    }

    async fn answer(self, state: &ApiState) -> Result<Self::Answer, ApiError> {
        if self.needs_confirmation {
            data::confirm_deletion(state, &self.services).await?;
        }
        data::release_here(state, self.services, self.deletes).await;
        Ok(())
    }
}

pub(super) struct ListDeleted;

impl NodeCall for ListDeleted {
    type Answer = Vec<DeletedVolume>;
    const TIMEOUT: Option<Duration> = Some(ANSWER_TIMEOUT);

    fn into_request(self) -> Result<Request, NodeRequestError> {
        VolumeStep::ListDeleted.into_request()
    }

    async fn answer(self, state: &ApiState) -> Result<Self::Answer, ApiError> {
        with_volumes(state, |store| Ok(store.deleted())).await
    }
}

pub(super) struct Undelete {
    pub(super) id: String,
    pub(super) new_name: Option<String>,
    pub(super) labels: BTreeMap<String, String>,
    pub(super) replaces: bool,
}

impl NodeCall for Undelete {
    type Answer = String;
    const TIMEOUT: Option<Duration> = Some(ANSWER_TIMEOUT);

    fn into_request(self) -> Result<Request, NodeRequestError> {
        let Self { id, new_name, labels, replaces } = self;
        VolumeStep::Undelete { id, new_name, labels, replaces }.into_request()
    }

    async fn answer(self, state: &ApiState) -> Result<Self::Answer, ApiError> {
        if self.replaces {
            return deleted_volumes::replace_here(state, self.id).await;
        }

        deleted_volumes::undelete_here(state, self.id, self.new_name, self.labels).await
    }
}

pub(super) struct HasRestic;

impl NodeCall for HasRestic {
    type Answer = bool;
    const TIMEOUT: Option<Duration> = Some(ANSWER_TIMEOUT);

    fn into_request(self) -> Result<Request, NodeRequestError> {
        VolumeStep::HasRestic.into_request()
    }

    async fn answer(self, _: &ApiState) -> Result<Self::Answer, ApiError> {
        Ok(hoist_backup::is_installed().await)
    }
}
