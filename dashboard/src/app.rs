//! The state that all pages share. It exists while the dashboard is open.

use std::sync::Arc;

use hoist_api::ApiState;
use tokio_util::sync::CancellationToken;

use crate::{
    api::InProcessApi,
    changes::ChangeNotifier,
    data::{disk::DiskUsageCache, image_updates::ImageUpdateCache, listed::ContainerListCache},
    samples::MetricsSampler,
    session::BrowserSessions,
    sign_in_limit::SignInLimit,
    terminal::OpenTerminals,
    users::DashboardUsers,
    work::ProjectOperations,
};

/// The state that all pages share. Cloning it is cheap.
#[derive(Clone)]
pub struct DashboardApp(Arc<DashboardState>);

pub struct DashboardState {
    pub state: ApiState,
    pub api: InProcessApi,
    pub users: Arc<DashboardUsers>,
    pub sessions: BrowserSessions,
    pub sign_ins: SignInLimit,
    pub samples: MetricsSampler,
    pub changes: ChangeNotifier,
    pub works: ProjectOperations,
    pub terminals: OpenTerminals,
    pub listed: ContainerListCache,
    pub newer: ImageUpdateCache,
    pub disk: DiskUsageCache,
    /// Cancelled when the dashboard is closed.
    pub closed: CancellationToken,
}

impl DashboardApp {
    pub fn new(parts: DashboardState) -> Self {
        Self(Arc::new(parts))
    }
}

impl std::ops::Deref for DashboardApp {
    type Target = DashboardState;
    fn deref(&self) -> &DashboardState {
        &self.0
    }
}
