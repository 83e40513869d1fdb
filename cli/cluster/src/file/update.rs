//! `hoist secret update` and `hoist config update`

use base64::{Engine as _, engine::general_purpose::STANDARD};
use hoist_args::file::UpdateArgs;
use hoist_cli_base::{CommandResult, Context, Exit};
use hoist_docker::dto::file::{RotateRequestBody, RotateResponseBody};

use super::{ClusterFileKind, content, hint};
use crate::service::converge;

/// Replaces the contents. Services that use them are updated according to their update settings.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, kind: ClusterFileKind, args: UpdateArgs) -> CommandResult {
    let body = RotateRequestBody { data: STANDARD.encode(content(&args.file)?) };
    let request = cx.client.post(format!("/hoist/v1{}/rotate", kind.path(&args.name))).json(&body)?;
    let rotated: RotateResponseBody = match request.answer().await {
        Ok(rotated) => rotated,
        Err(err) => return Err(hint(cx, kind, err.into(), &args.name).await),
    };
    cx.printer.line(&rotated.id)?;
    let mut exit = Exit::OK;
    if !args.detach {
        for service in &rotated.services {
            if converge::wait(cx, service, args.quiet).await? != Exit::OK {
                exit = Exit::FAILED;
            }
        }
    }
    Ok(exit)
}
