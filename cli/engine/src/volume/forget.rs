//! `hoist volume forget`

use hoist_args::volume::ForgetArgs;
use hoist_cli_base::{CommandResult, Context, each::each};
use hoist_proto::spec::ForgetRequest;

#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: ForgetArgs) -> CommandResult {
    let node = &args.node;
    each(cx, &args.sources, |name| async move {
        // No volume's name begins with a dot.
        let source =
            if name.starts_with('.') { std::path::absolute(name)?.display().to_string() } else { name.to_owned() };

        let request = ForgetRequest { source, node: node.clone() };
        cx.client.post("/hoist/v1/data/forget").json(&request)?.done().await?;
        Ok(name.to_owned())
    })
    .await
}
