//! `GET /containers/{id}/attach/ws`: attaches browsers. Output is sent as binary messages without frames.

use axum::{
    extract::{
        Path, State, WebSocketUpgrade,
        ws::{Message, WebSocket},
    },
    response::Response,
};
use futures_util::{SinkExt, StreamExt};
use hoist_engine::{AttachedStreams, LogStream, StreamKind};

use super::attach::{RequestedStreams, detach_keys};
use crate::{
    ApiState,
    error::ApiError,
    params::QueryParams,
    stream::{detach::DetachKeys, pump::PumpOutcome},
    version::ApiVersion,
};

pub async fn attach(
    State(state): State<ApiState>,
    Path(id): Path<String>,
    version: ApiVersion,
    params: QueryParams,
    upgrade: WebSocketUpgrade,
) -> Result<Response, ApiError> {
    let keys = detach_keys(&params)?;
    // Before version 1.42, all streams were attached, whatever the client requested.
    let flag = |name: &str| version < ApiVersion(1, 42) || params.flag(name);
    let wish = RequestedStreams {
        running: false,
        logs: params.flag("logs"),
        stream: params.flag("stream"),
        stdin: flag("stdin"),
        stdout: flag("stdout"),
        stderr: flag("stderr"),
    };
    let (attached, earlier) = wish.connect(&state, &id).await?;
    let (stop, engine) = (state.stop.clone(), state.engine.clone());
    Ok(upgrade.on_upgrade(move |socket| async move {
        tokio::select! {
            parting = talk(socket, attached, earlier, wish, keys) => if parting == PumpOutcome::Detached {
                engine.detached(&id);
            },
            () = stop.cancelled() => {}
        }
    }))
}

async fn talk(
    socket: WebSocket,
    attached: AttachedStreams,
    earlier: Option<LogStream>,
    wish: RequestedStreams,
    mut keys: DetachKeys,
) -> PumpOutcome {
    let (mut sink, mut source) = socket.split();
    let AttachedStreams { mut output, mut input, tty } = attached;
    let outward = async {
        if let Some(mut lines) = earlier {
            while let Ok(Some(entry)) = lines.next().await {
                if sink.send(Message::Binary(entry.line)).await.is_err() {
                    return PumpOutcome::Detached;
                }
            }
        }
        while let Ok(Some(chunk)) = output.next().await {
            let wanted = match chunk.stream {
                StreamKind::Stdout => wish.stdout,
                StreamKind::Stderr => wish.stderr,
            };
            if wanted && wish.stream && sink.send(Message::Binary(chunk.data)).await.is_err() {
                return PumpOutcome::Detached;
            }
        }
        let _ = sink.send(Message::Close(None)).await;
        PumpOutcome::Over
    };
    let inward = async {
        let mut passed = Vec::new();
        while let Some(Ok(message)) = source.next().await {
            let data = match message {
                Message::Binary(data) => data,
                Message::Text(text) => text.into(),
                Message::Close(_) => break,
                Message::Ping(_) | Message::Pong(_) => continue,
            };
            if !wish.stdin || !wish.stream {
                continue;
            }
            passed.clear();
            if tty && keys.watch(&data, &mut passed) {
                return PumpOutcome::Detached;
            }
            let data = if tty { &passed[..] } else { &data[..] };
            if input.write(data).await.is_err() {
                break;
            }
        }
        // A WebSocket cannot be closed in one direction only, so the client has disconnected.
        let _ = input.close().await;
        PumpOutcome::Detached
    };
    tokio::select! {
        parting = outward => parting,
        parting = inward => parting,
    }
}
