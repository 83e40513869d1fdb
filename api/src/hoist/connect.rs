//! `POST /hoist/v1/containers/{id}/connect?port=N`: upgrades the connection and forwards it to a port in the container.

use axum::{
    extract::{Path, Request, State},
    response::Response,
};
use tokio::io::BufReader;
use tokio_util::io::InspectReader;

use crate::{ApiState, error::ApiError, params::QueryParams, stream::hijack::HijackRequest};

const COPY_BUFFER_BYTES: usize = 64 << 10;

pub async fn connect(
    State(state): State<ApiState>,
    Path(id): Path<String>,
    params: QueryParams,
    request: Request,
) -> Result<Response, ApiError> {
    let port = params.text("port").and_then(|port| port.parse::<u16>().ok()).filter(|port| *port > 0);
    let port = port.ok_or_else(|| ApiError::bad_request("port must be a number from 1 to 65535"))?;
    let hijack = HijackRequest::new(request);
    if !hijack.is_upgrade() {
        return Err(ApiError::bad_request("this request needs an upgraded connection: send Connection: Upgrade"));
    }
    let stream = state.engine.connect(&id, port).await?;
    stream
        .set_nonblocking(true)
        .and_then(|()| stream.set_nodelay(true))
        .map_err(|error| ApiError::internal(error.to_string()))?;
    let stream = tokio::net::TcpStream::from_std(stream).map_err(|error| ApiError::internal(error.to_string()))?;
    let (stop, meter) = (state.stop.clone(), state.input_meters.of(&id));
    Ok(hijack.answer("application/octet-stream", &state.tasks, move |mut taken| async move {
        let (reader, mut writer) = stream.into_split();
        let count = |bytes: &[u8]| meter.add_traffic(bytes.len());
        let mut of_client = BufReader::with_capacity(COPY_BUFFER_BYTES, InspectReader::new(&mut taken.reader, count));
        let mut of_port = BufReader::with_capacity(COPY_BUFFER_BYTES, InspectReader::new(reader, count));
        let there = async {
            let _ = tokio::io::copy_buf(&mut of_client, &mut writer).await;
            // Either side may finish first; close that direction and keep the other open.
            drop(writer);
        };
        let back = async {
            let _ = tokio::io::copy_buf(&mut of_port, &mut taken.writer).await;
            let _ = tokio::io::AsyncWriteExt::shutdown(&mut taken.writer).await;
        };
        tokio::select! {
            _ = async { tokio::join!(there, back) } => {}
            () = stop.cancelled() => {}
        }
    }))
}
