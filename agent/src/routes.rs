//! Exchanges the table of the node's proxy, and its reports, with the dispatcher.

use hoist_proto::wire::{ReportProxyRequest, WatchRoutesRequest, dispatcher_client::DispatcherClient};
use hoist_toolbox::json;
use tonic::{Code, Status};

use crate::{Machine, ManagerConnection};

/// Runs as long as the session; returns why it has ended.
pub(crate) async fn exchange(
    mut client: DispatcherClient<ManagerConnection>,
    session: &str,
    machine: &dyn Machine,
) -> Status {
    let Some(mut reports) = machine.proxy_reports() else { return std::future::pending().await };
    let mut tables = match client.watch_routes(WatchRoutesRequest { session_id: session.to_owned() }).await {
        Ok(tables) => tables.into_inner(),
        // Older managers have no routes.
        Err(error) if error.code() == Code::Unimplemented => return std::future::pending().await,
        Err(error) => return error,
    };
    let receiving = async {
        loop {
            match tables.message().await.map(|message| message.map(|message| json::from_slice(&message.table))) {
                Ok(Some(Ok(table))) => machine.set_routes(table),
                // The error may quote a key.
                Ok(Some(Err(_))) => tracing::error!("ignoring routes that cannot be read"),
                Ok(None) => return Status::unavailable("the dispatcher closed the routes stream"),
                Err(error) => return error,
            }
        }
    };
    let reporting = async {
        loop {
            let report = serde_json::to_vec(&*reports.borrow_and_update()).expect("a report has string keys");
            if let Err(error) = client.report_proxy(ReportProxyRequest { session_id: session.to_owned(), report }).await
            {
                return error;
            }
            if reports.changed().await.is_err() {
                return Status::unavailable("the agent is stopping");
            }
        }
    };
    tokio::select! {
        ended = receiving => ended,
        ended = reporting => ended,
    }
}
