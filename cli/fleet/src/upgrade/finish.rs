//! `hoist swarm upgrade --finish`

use std::time::Duration;

use hoist_args::swarm::UpgradeArgs;
use hoist_cli_base::{
    CommandResult, Context, Exit,
    failure::Failure,
    format::{ListLayout, ListRow},
};
use hoist_docker::dto::node::Node;
use tokio::time::{Instant, sleep};

use super::plan::{name, nodes_with_all_managers};
use crate::cluster::{self, Cluster};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

const RESULT: ListLayout<'_> = ListLayout {
    headings: &[("Version", "VERSION"), ("Protocol", "PROTOCOL")],
    columns: "{{.Version}}\t{{.Protocol}}",
    quiet: "{{.Version}}",
    may_drop: &[],
};

/// Lets the managers raise the cluster's protocol.
pub(super) async fn run(cx: &Context, args: &UpgradeArgs) -> CommandResult {
    let cluster = Cluster::open(cx).await?;
    let nodes =
        nodes_with_all_managers(&cluster, SETTLE_TIMEOUT).await.map_err(|error| Failure::new(error.to_string()))?;
    let managers = || nodes.iter().filter(|node| cluster::is_manager(node));
    let version = managers().next().map(|node| node.description.engine.engine_version.clone()).unwrap_or_default();

    let swarm = cluster.swarm().await?;
    let protocol = if cluster::unfinished_upgrade(&swarm).is_none() {
        cx.printer.say("No upgrade is in progress.");
        swarm.protocol
    } else {
        check_all_upgraded(cx, &nodes)?;
        let newest = managers().map(|node| node.description.protocol).min().unwrap_or(swarm.protocol);

        if args.dry_run {
            cx.printer
                .say(format!("This would take the protocol from version {} to {newest}, for good.", swarm.protocol));
        } else {
            cluster.set_upgrade(None).await?;
            await_protocol(&cluster, newest).await?;
            cx.printer.say("The upgrade is finished.");
        }
        newest
    };

    let row = ListRow::new().set("Version", version).set("Protocol", i64::from(protocol));
    RESULT.print(cx.printer, args.format.format.as_deref(), false, true, vec![row])?;
    Ok(Exit::OK)
}

/// Workers that are down may stay behind, as a leader supports older workers.
fn check_all_upgraded(cx: &Context, nodes: &[Node]) -> Result<(), Failure> {
    let build =
        |node: &Node| format!("{} {}", node.description.engine.engine_version, node.description.engine.git_commit);
    let Some(leader) = nodes.iter().find(|node| cluster::is_leader(node)) else { return Ok(()) };

    for node in nodes.iter().filter(|node| build(node) != build(leader)) {
        let difference =
            format!("node {} runs {}, but the leader {}", name(node), build(node).trim(), build(leader).trim());
        if cluster::is_ready(node) {
            return Err(Failure::new(format!("the upgrade is not complete: {difference}"))
                .hint("repeat hoist swarm upgrade --from DIR first"));
        }
        cx.printer.warn(format!("{difference}; it is down, so repeat the upgrade when it is back"));
    }
    Ok(())
}

async fn await_protocol(cluster: &Cluster, wanted: u32) -> Result<(), Failure> {
    let deadline = Instant::now() + SETTLE_TIMEOUT;
    while cluster.swarm().await?.protocol < wanted {
        if Instant::now() >= deadline {
            return Err(Failure::new(format!(
                "the upgrade is finished, but the protocol has not risen to version {wanted}"
            ))
            .hint("see the leader's log"));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
