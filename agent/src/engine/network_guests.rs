//! Carries the containers that a user has connected to a project's network over to the network that replaces it.
//!
//! No manager knows of such a guest. It would keep the old network in use, so that the project's new containers could not start.

use std::collections::BTreeMap;

use hoist_engine::{Container, ContainerListOptions, Engine};
use hoist_proto::{label, spec::NetworkAttachment};
use hoist_toolbox::chain;

/// The guests that have left a network and wait for its successor, by the network's name.
#[derive(Default)]
pub(super) struct NetworkGuests {
    waiting: BTreeMap<String, Vec<Guest>>,
}

pub(super) struct Guest {
    id: String,
    name: String,
    attachment: NetworkAttachment,
}

async fn members(engine: &Engine, network: &str) -> Result<Vec<Container>, String> {
    let running = engine.list(ContainerListOptions::default()).await.map_err(|error| chain(&error))?;
    let is_member = |container: &Container| container.endpoints.iter().any(|end| end.network_name == network);
    Ok(running.into_iter().filter(is_member).collect())
}

fn is_task(container: &Container) -> bool {
    container.spec.labels.contains_key(label::TASK)
}

/// Returns whether containers of services are still on a network.
pub(super) async fn has_tasks(engine: &Engine, network: &str) -> bool {
    members(engine, network).await.is_ok_and(|members| members.iter().any(is_task))
}

impl NetworkGuests {
    /// Disconnects the guests of a network once its tasks have left. Returns whether there were any.
    pub(super) async fn disconnect(&mut self, engine: &Engine, network: &str) -> Result<bool, String> {
        let members = members(engine, network).await?;
        if members.is_empty() || members.iter().any(is_task) {
            return Ok(false);
        }

        for member in &members {
            let guest = Guest::of(member, network);
            tracing::info!(container = guest.name, network, "disconnecting a container while its network is replaced");

            engine
                .disconnect_network(&guest.id, network, false)
                .await
                .map_err(|error| format!("cannot disconnect container {}: {}", guest.name, chain(&error)))?;
            self.waiting.entry(network.to_owned()).or_default().push(guest);
        }
        Ok(true)
    }

    pub(super) fn take(&mut self, network: &str) -> Vec<Guest> {
        self.waiting.remove(network).unwrap_or_default()
    }
}

impl Guest {
    fn of(container: &Container, network: &str) -> Self {
        let old = container.endpoints.iter().find(|end| end.network_name == network).map(|end| &end.network);
        // The user may have given the old network's id.
        let is_meant = |given: &&NetworkAttachment| {
            given.network == network || old.is_some_and(|id| id.starts_with(&given.network))
        };
        let given = container.spec.networks.iter().find(is_meant).cloned().unwrap_or_default();

        Self {
            id: container.id.to_string(),
            name: container.name.clone(),
            attachment: NetworkAttachment { network: network.to_owned(), ..given },
        }
    }

    /// Connects the container to the new network. The error is for users.
    pub(super) async fn reconnect(self, engine: &Engine) -> Result<(), String> {
        let Self { id, name, attachment } = self;
        let network = attachment.network.clone();

        engine.connect_network(&id, attachment).await.map_err(|error| {
            let why = chain(&error);
            format!("container {name} is no longer connected: {why}; see \"hoist network connect {network} {name}\"")
        })
    }
}
