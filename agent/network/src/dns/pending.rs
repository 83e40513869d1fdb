//! The overlay networks whose names a starting daemon does not know yet. Only the node's agent has those of services and
//! of containers on other machines, and it starts after the name servers have taken over.

use std::collections::HashMap;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// How long after a network was restored its queries are held. A node that has left its cluster never gets the names.
const MAX_WAIT: Duration = Duration::from_secs(15);

/// For each network, by its id, until when its names are expected.
#[derive(Debug, Default)]
pub(crate) struct PendingNames(watch::Sender<HashMap<String, Instant>>);

impl PendingNames {
    pub(crate) fn expect(&self, network: &str) {
        self.0.send_modify(|pending| {
            pending.insert(network.to_owned(), Instant::now() + MAX_WAIT);
        });
    }

    pub(crate) fn arrived(&self, network: &str) {
        self.0.send_if_modified(|pending| pending.remove(network).is_some());
    }

    /// Waits until the names of these networks have arrived, or are overdue.
    pub(super) async fn wait_for(&self, networks: &[String]) {
        let mut changes = self.0.subscribe();

        for network in networks {
            let Some(deadline) = changes.borrow().get(network).copied() else { continue };
            let _ = timeout_at(deadline, changes.wait_for(|pending| !pending.contains_key(network))).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_query_waits_only_for_its_own_networks_and_not_forever() {
        let pending = PendingNames::default();
        let began = Instant::now();
        pending.expect("told");
        pending.expect("forgotten");

        let telling = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            pending.arrived("told");
        };
        let networks = ["local".to_owned(), "told".to_owned()];
        tokio::join!(pending.wait_for(&networks), telling);
        assert_eq!(began.elapsed(), Duration::from_secs(1));

        pending.wait_for(&["forgotten".to_owned()]).await;
        assert_eq!(began.elapsed(), MAX_WAIT);
    }
}
