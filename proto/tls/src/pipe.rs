//! Connects an agent and a dispatcher in the same process: gRPC over in-memory pipes.

use std::{io, sync::Arc};

use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::{Channel, Endpoint};

use crate::{
    PeerConnection,
    grpc::{ConnectFn, IncomingConnections, lazy_channel},
};

/// The buffer size of each direction in bytes.
const PIPE_BUFFER_BYTES: usize = 64 << 10;

/// Returns a channel for the agent, and the resulting connections for
/// [`tonic::transport::server::Router::serve_with_incoming`].
pub fn pipe() -> (Channel, IncomingConnections) {
    let (sender, receiver) = mpsc::unbounded_channel();
    let connect: ConnectFn = Arc::new(move || {
        let (ours, theirs) = tokio::io::duplex(PIPE_BUFFER_BYTES);
        let connected = match sender.send(Ok(PeerConnection::anonymous(theirs))) {
            Ok(()) => Ok(PeerConnection::anonymous(ours)),
            Err(_) => Err(io::Error::new(io::ErrorKind::ConnectionRefused, "the dispatcher has stopped")),
        };
        Box::pin(std::future::ready(connected))
    });
    let endpoint = Endpoint::from_static("http://dispatcher.local")
        .initial_stream_window_size(1 << 20)
        .initial_connection_window_size(4 << 20);
    (lazy_channel(&endpoint, connect), Box::pin(UnboundedReceiverStream::new(receiver)))
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;

    use hoist_proto::wire::{
        self, AssignmentsMessage, AssignmentsRequest, HeartbeatRequest, HeartbeatResponse, ProgressReport,
        ProgressSummary, SessionMessage, SessionRequest, UpdateTaskStatusRequest, UpdateTaskStatusResponse,
        dispatcher_client::DispatcherClient,
        dispatcher_server::{Dispatcher, DispatcherServer},
    };
    use tokio_stream::{Stream, StreamExt};
    use tonic::{Request, Response, Status, Streaming};

    use super::*;

    type MessageStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

    struct FakeDispatcher;

    #[hoist_toolbox::boxed]
    impl Dispatcher for FakeDispatcher {
        type SessionStream = MessageStream<SessionMessage>;
        type AssignmentsStream = MessageStream<AssignmentsMessage>;

        async fn session(&self, request: Request<SessionRequest>) -> Result<Response<Self::SessionStream>, Status> {
            let first = SessionMessage { session_id: request.into_inner().node_id, ..SessionMessage::default() };
            Ok(Response::new(Box::pin(tokio_stream::once(Ok(first)).chain(tokio_stream::pending()))))
        }

        async fn heartbeat(&self, _: Request<HeartbeatRequest>) -> Result<Response<HeartbeatResponse>, Status> {
            Ok(Response::new(HeartbeatResponse { period_millis: 7 }))
        }

        async fn assignments(
            &self,
            _: Request<AssignmentsRequest>,
        ) -> Result<Response<Self::AssignmentsStream>, Status> {
            Err(Status::unimplemented("not here"))
        }

        async fn confirm_assignments(
            &self,
            _: Request<wire::ConfirmAssignmentsRequest>,
        ) -> Result<Response<wire::ConfirmAssignmentsResponse>, Status> {
            Err(Status::unimplemented("not here"))
        }

        async fn wait_for_withdrawal(
            &self,
            _: Request<wire::WaitForWithdrawalRequest>,
        ) -> Result<Response<wire::WaitForWithdrawalResponse>, Status> {
            Err(Status::unimplemented("not here"))
        }

        async fn confirm_deletion(
            &self,
            _: Request<wire::ConfirmDeletionRequest>,
        ) -> Result<Response<wire::ConfirmDeletionResponse>, Status> {
            Err(Status::unimplemented("not here"))
        }

        async fn find_successor(
            &self,
            _: Request<wire::FindSuccessorRequest>,
        ) -> Result<Response<wire::FindSuccessorResponse>, Status> {
            Err(Status::unimplemented("not here"))
        }

        async fn update_task_status(
            &self,
            _: Request<UpdateTaskStatusRequest>,
        ) -> Result<Response<UpdateTaskStatusResponse>, Status> {
            Err(Status::unimplemented("not here"))
        }

        async fn progress(&self, _: Request<Streaming<ProgressReport>>) -> Result<Response<ProgressSummary>, Status> {
            Err(Status::unimplemented("not here"))
        }

        async fn report_inventory(
            &self,
            _: Request<wire::ReportInventoryRequest>,
        ) -> Result<Response<wire::ReportInventoryResponse>, Status> {
            Err(Status::unimplemented("not here"))
        }

        async fn report_claims(
            &self,
            _: Request<wire::ReportClaimsRequest>,
        ) -> Result<Response<wire::ReportClaimsResponse>, Status> {
            Err(Status::unimplemented("not here"))
        }

        async fn find_volume(
            &self,
            _: Request<wire::FindVolumeRequest>,
        ) -> Result<Response<wire::FindVolumeResponse>, Status> {
            Err(Status::unimplemented("not here"))
        }

        async fn list_in_use(
            &self,
            _: Request<wire::ListInUseRequest>,
        ) -> Result<Response<wire::ListInUseResponse>, Status> {
            Err(Status::unimplemented("not here"))
        }

        async fn find_network(
            &self,
            _: Request<wire::FindNetworkRequest>,
        ) -> Result<Response<wire::FindNetworkResponse>, Status> {
            Err(Status::unimplemented("not here"))
        }

        async fn attach(&self, _: Request<wire::AttachRequest>) -> Result<Response<wire::AttachResponse>, Status> {
            Err(Status::unimplemented("not here"))
        }

        async fn detach(&self, _: Request<wire::DetachRequest>) -> Result<Response<wire::DetachResponse>, Status> {
            Err(Status::unimplemented("not here"))
        }

        async fn keep_attachments(
            &self,
            _: Request<wire::KeepAttachmentsRequest>,
        ) -> Result<Response<wire::KeepAttachmentsResponse>, Status> {
            Err(Status::unimplemented("not here"))
        }

        async fn find_blob(
            &self,
            _: Request<wire::FindBlobRequest>,
        ) -> Result<Response<wire::FindBlobResponse>, Status> {
            Err(Status::unimplemented("not here"))
        }

        async fn report_blobs(
            &self,
            _: Request<wire::ReportBlobsRequest>,
        ) -> Result<Response<wire::ReportBlobsResponse>, Status> {
            Err(Status::unimplemented("not here"))
        }

        type WatchRoutesStream = tokio_stream::Empty<Result<wire::RoutesMessage, Status>>;

        async fn watch_routes(
            &self,
            _: Request<wire::WatchRoutesRequest>,
        ) -> Result<Response<Self::WatchRoutesStream>, Status> {
            Err(Status::unimplemented("not here"))
        }

        async fn report_proxy(
            &self,
            _: Request<wire::ReportProxyRequest>,
        ) -> Result<Response<wire::ReportProxyResponse>, Status> {
            Err(Status::unimplemented("not here"))
        }

        async fn find_image(
            &self,
            _: Request<wire::FindImageRequest>,
        ) -> Result<Response<wire::FindImageResponse>, Status> {
            Err(Status::unimplemented("not here"))
        }

        async fn relay_image(
            &self,
            _: Request<wire::RelayImageRequest>,
        ) -> Result<Response<wire::RelayImageResponse>, Status> {
            Err(Status::unimplemented("not here"))
        }
    }

    #[tokio::test]
    async fn grpc_calls_work_over_in_memory_pipe() {
        let (channel, connections) = pipe();
        let server = tonic::transport::Server::builder().add_service(DispatcherServer::new(FakeDispatcher));
        let server = tokio::spawn(server.serve_with_incoming(connections));
        let mut client = DispatcherClient::new(channel);
        let request = SessionRequest { node_id: "me".into(), ..SessionRequest::default() };
        let mut session = client.session(request).await.unwrap().into_inner();
        assert_eq!(session.next().await.unwrap().unwrap().session_id, "me");
        let answer = client.heartbeat(HeartbeatRequest::default()).await.unwrap();
        assert_eq!(answer.into_inner().period_millis, 7);
        server.abort();
    }
}
