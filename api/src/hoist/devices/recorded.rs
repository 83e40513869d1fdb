//! Waits until the cluster's records show that a device is set aside. The next command is checked against those, and would
//! otherwise stop a service that counts on getting the device again.

use std::time::Duration;

use hoist_manager::control::ControlApi;
use hoist_proto::{id::NodeId, spec::DeviceKind};
use hoist_store::Tables;

use super::nodes;
use crate::{ApiState, dto::device::DeviceSelectionBody, error::ApiError, params::QueryParams};

/// A node reports within a second, unless it has no leader. The device is set aside in either case.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// What a manager knew about a node's devices before a change.
pub(super) struct RecordedDevices {
    control: ControlApi,
    node: NodeId,
    before: Vec<DeviceKind>,
}

impl RecordedDevices {
    /// Returns those of the node that a request is for; `None` on a worker, which has no records.
    pub(super) fn of(state: &ApiState, params: &QueryParams) -> Result<Option<Self>, ApiError> {
        let node = match params.text("node").filter(|name| !name.is_empty()) {
            Some(name) => Some(nodes::named(state, name)?),
            None => state.member.node(),
        };
        let Some((control, node)) = state.member.control().zip(node) else { return Ok(None) };

        let before = control.node(node.as_str()).ok().map(|record| record.description.devices);
        Ok(before.map(|before| Self { control, node, before }))
    }

    pub(super) async fn await_set_aside(&self, wanted: &DeviceSelectionBody) {
        let is_reported = |tables: &Tables| {
            let Some(node) = tables.nodes().get(&self.node) else { return true };
            let kinds = &node.description.devices;
            let mut of_kind = kinds.iter().filter(|kind| kind.name == wanted.kind).flat_map(|kind| &kind.devices);

            // The request may use a name that only the node knows.
            match of_kind.find(|device| device.name == wanted.name) {
                Some(device) => device.set_aside.is_some(),
                None => *kinds != self.before,
            }
        };

        let reported = self.control.store().wait_for(|tables| is_reported(tables).then_some(()));
        if tokio::time::timeout(REPORT_TIMEOUT, reported).await.is_err() {
            tracing::info!(node = %self.node, "the node has not reported a device that was set aside");
        }
    }
}
