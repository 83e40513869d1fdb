//! Queries about tasks that several parts of the control plane share.
//!
//! The orchestrator, the queue, the scheduler and the control plane's API do not depend on each other. The logic that
//! they have to agree on is here: which tasks are lost and which must not run twice, how tasks and containers are
//! named, how a new task is built, whether an exited task gets a successor, and the state of a dependency.

mod adopt;
mod definition;
mod dependency;
pub(crate) mod deployed_image;
mod holders;
mod interrupt;
mod lost;
pub(crate) mod missing_image;
mod new;
mod order;
pub(crate) mod protection;
pub(crate) mod release;
mod restart;
pub(crate) mod revision;
mod uptime;

use hoist_proto::{
    id::NodeId,
    spec::{Service, Task},
};
use hoist_store::{RecordIndex, Tables};

use crate::marks::MOVED_SPEC_HASH;

pub(crate) use adopt::{adopt, keep_container, newest_by_slot, skip_restart, vacant_slots};
pub(crate) use definition::{
    can_overlap, distinguish_release, has_own_update, is_changing_image, is_held_by_pause, is_on_one_machine,
    missing_record, rolled_back, undoes_data, update_config, use_stored_copy, why_stops_first, with_rollback,
};
pub(crate) use dependency::{
    DependencyState, MAX_STARTUP_EXITS, awaits_first_runs, can_await_dependencies, dependency_state, depends_on,
    follow_new_dependencies, is_surplus, may_start, restarts_for, started_with, waited_for,
};
pub use holders::{SlotContainer, SlotHolders};
pub(crate) use interrupt::{first_to_stop, hold_back_dependents, interrupt, release_dependents, unfinished_one_shot};
pub(crate) use lost::{
    PredecessorState, dismiss_predecessor, displayed, is_exclusive, is_lost, is_unreachable, may_be_running,
    node_with_unknown_twin, orphan_tasks, predecessor, unreachable_hint,
};
pub(crate) use new::{container_name, give_interim_name, is_new, new_task, skip_allocator};
pub(crate) use order::{is_ending, starts_after_others, stops_after};
pub(crate) use restart::{RestartVerdict, is_restart, rejection_pause, restarts, saturating_add_time, verdict};
pub(crate) use uptime::{Uptime, has_outlasted, uptime};

/// Whether the task is, or was, to be replaced by one on another node.
pub(crate) fn is_moved(task: &Task) -> bool {
    *task.spec_hash == *MOVED_SPEC_HASH
}

/// Whether the task cannot be placed before the queue has chosen its node.
pub(crate) fn awaits_queue(task: &Task) -> bool {
    task.spec.queue.is_some() && task.node.is_none()
}

/// Whether the queue has considered the task, and has no room for it yet.
pub(crate) fn is_queued(task: &Task) -> bool {
    awaits_queue(task) && task.status.waited_in_queue
}

/// Whether a task still holds its addresses: it does until its state is final, no matter who reported that state.
pub(crate) fn holds_addresses(task: &Task) -> bool {
    !task.addresses.is_empty() && !task.status.state.is_final()
}

/// Returns the service's name in its compose file.
pub(crate) fn short_name(service: &Service) -> &str {
    service.spec.compose.as_ref().map_or(&service.spec.name, |origin| &origin.service)
}

/// Returns a node's name, or its short id if the node was removed.
pub(crate) fn node_name(tables: &Tables, node: &NodeId) -> String {
    tables.nodes().get(node).map_or_else(|| node.short(), |node| node.display_name()).to_owned()
}

/// Returns the argument that identifies a node in a command: its name, or its id if another node has the same name.
pub(crate) fn node_argument(tables: &Tables, node: &NodeId) -> String {
    let hostname = tables.nodes().get(node).map(|node| node.description.hostname.as_str()).unwrap_or_default();
    if tables.nodes().by(RecordIndex::Name, hostname).count() == 1 && !hostname.is_empty() {
        hostname.to_owned()
    } else {
        node.to_string()
    }
}
