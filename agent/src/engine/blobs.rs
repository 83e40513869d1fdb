//! Tells the leader which blobs and images this node has, and asks it from which node to read the next one.

use std::time::Duration;

use futures_util::future::BoxFuture;
use hoist_image::{BlobDirectory, BlobQuery, BlobSource, ImagePeer};
use hoist_proto::wire::{ArrivingBlob, FindBlobRequest, FindBlobResponse, ReportBlobsRequest};
use hoist_toolbox::blocking;
use tokio_util::sync::CancellationToken;

use super::{EngineMachine, cluster_data::ask};

const REPORT_RETRY_DELAY: Duration = Duration::from_secs(1);

impl EngineMachine {
    /// Reports the blobs whenever they may have changed, and to each new leader; runs until cancelled.
    pub(super) async fn report_blobs(&self, cancel: CancellationToken) {
        let work = async {
            loop {
                tokio::select! {
                    () = self.inner.blobs_changed.notified() => {}
                    () = self.inner.engine.images().held_changed() => self.inner.may_collect.notify_one(),
                }

                if self.inner.records.data_path().is_some()
                    && let Err(error) = self.send_blob_report().await
                {
                    tracing::debug!(error, "cannot report the node's blobs");
                    // A new session asks for a report by itself.
                    if self.inner.attachments.session().is_ok() {
                        tokio::time::sleep(REPORT_RETRY_DELAY).await;
                        self.inner.blobs_changed.notify_one();
                    }
                }
            }
        };
        cancel.run_until_cancelled(work).await;
    }

    async fn send_blob_report(&self) -> Result<(), String> {
        let _in_order = self.inner.blob_calls.lock().await;
        let (mut client, session_id) = self.inner.attachments.session()?;
        let images = self.inner.engine.images().clone();
        // A download that ends between the two lists is in both.
        let (arriving, stored, held) =
            blocking(move || (images.arriving_blobs(), images.stored_blobs(), images.held())).await;
        let arriving = arriving.into_iter().map(|(digest, blob, _)| ArrivingBlob {
            digest: digest.to_string(),
            source: blob.source.unwrap_or_default(),
        });
        let complete = stored.map_err(|error| error.to_string())?.iter().map(ToString::to_string).collect();
        let images = serde_json::to_vec(&held).map_err(|error| error.to_string())?;
        ask(client.report_blobs(ReportBlobsRequest { session_id, complete, arriving: arriving.collect(), images }))
            .await
            .map(drop)
    }

    /// Returns the leader's answer; `None` on a standalone machine, without a leader, or with an older one.
    pub(super) async fn find_blob(&self, request: FindBlobRequest) -> Option<FindBlobResponse> {
        self.inner.records.data_path()?;
        let _in_order = self.inner.blob_calls.lock().await;
        let (mut client, session_id) = self.inner.attachments.session().ok()?;
        ask(client.find_blob(FindBlobRequest { session_id, ..request })).await.ok()
    }
}

impl BlobDirectory for EngineMachine {
    fn find<'a>(&'a self, query: &'a BlobQuery) -> BoxFuture<'a, Option<BlobSource>> {
        let BlobQuery { digest, size, unreachable, corrupt } = query.clone();
        let request = FindBlobRequest { digest: digest.to_string(), size, unreachable, corrupt, ..Default::default() };
        Box::pin(async move {
            let FindBlobResponse { source, is_complete } = self.find_blob(request).await?;
            let Some(node) = source else { return Some(BlobSource::Registry) };
            let socket = self.inner.image_nodes.socket(&node.node_id.parse().ok()?, &node.address).ok()?;
            Some(BlobSource::Peer { peer: ImagePeer { name: node.node_id, socket }, is_complete })
        })
    }

    fn download_ended(&self) {
        self.inner.blobs_changed.notify_one();
    }
}
