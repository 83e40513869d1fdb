//! The agent's interface to its machine, apart from the containers of its tasks.

use std::io;

use hoist_proto::{
    id::ServiceId,
    spec::{
        Claim, ClusterNetwork, ClusterVolume, FoundSessionFiles, JobDirectory, NodeDescription, NodeFault,
        NodeFaultSource, NodeScript, ProxyReport, RouteTable,
    },
    wire::{Inventory, dispatcher_client::DispatcherClient},
};
use tokio::sync::watch;

use crate::{ManagerConnection, NetworkChanges, task::Containers};

/// The machine that an agent runs on. Implemented by the engine, and by the simulation, whose containers have no
/// processes.
#[hoist_toolbox::boxed]
pub trait Machine: Containers {
    /// Called when the agent has loaded its assignments, before it looks for a manager.
    async fn agent_started(&self) {}

    fn agent_stopped(&self) {}

    /// Describes the machine to the cluster.
    async fn describe(&self) -> NodeDescription;

    /// Completes when the machine differs from what [`Self::describe`] returned.
    async fn wait_for_other_devices(&self) {
        std::future::pending().await
    }

    /// Returns how tasks have used their devices, in the manager's format; empty if that is not measured.
    async fn device_uses(&self) -> Vec<u8> {
        Vec::new()
    }

    /// Runs a partition's prolog, epilog or health check.
    async fn run_script(&self, script: &NodeScript, source: NodeFaultSource) -> Result<(), NodeFault> {
        Err(NodeFault { source, reason: format!("this machine cannot run {:?}", script.command) })
    }

    /// Checks that the disk has room for a job.
    fn check_disk(&self) -> Result<(), NodeFault> {
        Ok(())
    }

    /// Returns those of a job's directories that are missing, hang, or seem not to be mounted.
    async fn missing_directories(&self, needed: &[JobDirectory]) -> Vec<JobDirectory> {
        let _ = needed;
        Vec::new()
    }

    /// Reads the assignments that were saved last, if there are any.
    async fn load(&self) -> io::Result<Option<Vec<u8>>>;

    /// Called with all assignments. If the saved ones were lost, nothing else would stop the tasks that only they had.
    async fn stop_forgotten_tasks(&self) {}

    /// Forgets what was noted about a container for its task, which is archived.
    fn release(&self, container: &str) {
        let _ = container;
    }

    /// Removes the container of an archived task.
    async fn remove_kept(&self, container: &str) -> Result<(), String> {
        let _ = container;
        Ok(())
    }

    /// Saves the assignments, for the next agent on this machine.
    async fn save(&self, assignments: Vec<u8>) -> io::Result<()>;

    /// Reads the secrets that were saved last, if there are any.
    async fn load_secrets(&self) -> io::Result<Option<Vec<u8>>> {
        Ok(None)
    }

    /// Saves the secrets of the node's tasks, so that they survive a reboot; `None` removes them.
    async fn save_secrets(&self, secrets: Option<Vec<u8>>) -> io::Result<()> {
        let _ = secrets;
        Ok(())
    }

    /// Restores the known secrets of task containers after a reboot has erased them.
    async fn restore_secrets(&self) {}

    /// Returns the machine's volumes and routes; `None` if they cannot be listed.
    async fn inventory(&self) -> Option<Inventory> {
        None
    }

    /// Completes when a volume has labels for moves or backups. Until then, a standalone machine reports
    /// no inventory.
    async fn wait_for_volume_settings(&self) {
        std::future::pending().await
    }

    /// Completes when [`Self::inventory`] may have changed.
    async fn wait_for_inventory(&self) {
        std::future::pending().await
    }

    /// Returns what services have written on the machine.
    fn claims(&self) -> Vec<Claim> {
        Vec::new()
    }

    /// Completes when [`Self::claims`] may have changed.
    async fn wait_for_claims(&self) {
        std::future::pending().await
    }

    /// Begins to end the claims of these removed services on paths that users have deleted.
    fn tidy_claims(&self, removed: Vec<ServiceId>) {
        let _ = removed;
    }

    /// Returns the containers that have the files of interactive sessions.
    async fn session_files(&self) -> Vec<FoundSessionFiles> {
        Vec::new()
    }

    /// Returns the ids that the node had before it left a cluster or joined one.
    fn former_ids(&self) -> Vec<String> {
        Vec::new()
    }

    /// Called with each new session, so that containers that are not tasks can use it too.
    async fn session_began(&self, client: DispatcherClient<ManagerConnection>, session: &str) {
        let _ = (client, session);
    }

    fn session_ended(&self) {}

    /// Applies changes to those of the cluster's networks that exist on the machine.
    async fn change_networks(&self, changes: NetworkChanges) {
        let _ = changes;
    }

    /// Connects the machine to the routing mesh, with or without tasks, as soon as its addresses there are known.
    async fn join_mesh(&self) {}

    /// Returns the state of the machine's proxy; `None` if it has none.
    fn proxy_reports(&self) -> Option<watch::Receiver<ProxyReport>> {
        None
    }

    /// Sets what the proxy is to serve.
    fn set_routes(&self, table: RouteTable) {
        let _ = table;
    }

    /// Asks the leader whether a command is waiting for the deletion of a named volume, or of a service's anonymous ones.
    async fn may_delete(&self, record_id: &str) -> bool {
        let _ = record_id;
        false
    }

    /// Removes networks and volumes whose records are gone: networks once no container uses them, volumes only if a command
    /// is waiting for that now.
    async fn drop_resources(&self, networks: Vec<ClusterNetwork>, volumes: Vec<ClusterVolume>) {
        let _ = (networks, volumes);
    }
}
