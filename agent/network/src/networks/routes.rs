//! What routes and their proxy need from the networks.

use std::collections::BTreeSet;

use super::Networks;
use crate::core::NetworkCore;
use crate::error::Error;
use crate::model::{MeshRole, ProxyActivity};

impl Networks {
    /// Gives a role to a task that was connected to the routing mesh without one, until it stops.
    ///
    /// # Errors
    /// Fails if that cannot be saved.
    #[hoist_toolbox::boxed]
    pub async fn guard_routed_task(&self, container: &str, role: MeshRole) -> Result<(), Error> {
        let container = container.to_owned();
        self.with(move |core| core.guard_routed_task(&container, role)).await
    }

    /// Records whether the proxy has its ports. If so, they are not published, not even after a reboot.
    ///
    /// # Errors
    /// Fails if that cannot be saved.
    #[hoist_toolbox::boxed]
    pub async fn note_proxy(&self, activity: ProxyActivity) -> Result<(), Error> {
        self.with(move |core| core.note_proxy(activity)).await
    }

    /// Returns whether a port of the proxy was published under the last daemon, and is not yet under this one.
    #[hoist_toolbox::boxed]
    pub async fn awaits_publisher_of_proxy_port(&self) -> bool {
        self.ask(NetworkCore::awaits_publisher_of_proxy_port).await
    }

    /// Lets the proxy reach these ports of the host at `127.0.0.1`, and no others. With root, it reaches all anyway.
    #[hoist_toolbox::boxed]
    pub async fn relay_to_host(&self, ports: BTreeSet<u16>) {
        if self.place.is_rootless() {
            self.with(move |core| core.relay_to_host(&ports)).await;
        }
    }
}
