//! `hoist swarm upgrade`
//!
//! Every node is surveyed ([`plan`]) and verifies the release before the first one restarts ([`rollout`]). A label of
//! the cluster keeps its protocol where it is, so that the earlier release can return until [`finish`].

mod error;
mod finish;
mod plan;
mod report;
mod rollout;

use std::{path::Path, time::Duration};

use hoist_args::swarm::UpgradeArgs;
use hoist_cli_base::{CommandResult, Context, Exit, failure::Failure};
use plan::{Direction, UpgradePlan};
use rollout::{Outcome, RolloutOptions};

use crate::{
    cluster::{self, Cluster},
    progress::Progress,
    prompt,
    release::Release,
};

/// Managers keep a restarting node from being declared down for ten minutes at most.
const MAX_TIMEOUT: Duration = Duration::from_mins(4);
const MIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Installs a release on all nodes, or finishes that.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: UpgradeArgs) -> CommandResult {
    let Some(directory) = &args.from else { return finish::run(cx, &args).await };
    let timeout = parse_timeout(&args.timeout)?;
    let password = prompt::secret_from_stdin("sudo-password-stdin", args.sudo_password_stdin)?;
    let unlock_key = prompt::secret_from_stdin("unlock-key-stdin", args.unlock_key_stdin)?;

    let release = open_release(cx, directory).await?;
    let previous = match &args.previous {
        Some(directory) => Some(open_release(cx, directory).await?),
        None => None,
    };

    let cluster = Cluster::open(cx).await?;
    let mut plan = UpgradePlan::make(cx, &cluster, &args, password, &release, previous.as_ref()).await?;
    report::print_plan(cx, &args, &plan)?;
    if args.dry_run {
        return Ok(Exit::OK);
    }

    if plan.pending().next().is_some() {
        if plan.swarm.spec.is_autolocked() && plan.pending().any(|entry| cluster::is_manager(&entry.node)) {
            cluster.check_unlock_key(unlock_key.as_deref()).await?;
        }
        prompt::confirm_plan(cx, args.yes)?;
        Progress::show(cx.printer, "Verifying", async |progress| rollout::stage(cx, &mut plan, progress).await).await?;
    }

    let options = RolloutOptions { parallel: args.parallel.get(), timeout, unlock_key };
    let outcomes = prompt::interruptible(roll_out(cx, &cluster, &mut plan, &options)).await?;
    report::print_results(cx, &args, &plan, &outcomes, &cluster.swarm().await.unwrap_or_else(|_| plan.swarm.clone()))
}

/// Holds the cluster's protocol for as long as any node has the later release.
async fn roll_out(
    cx: &Context,
    cluster: &Cluster,
    plan: &mut UpgradePlan<'_>,
    options: &RolloutOptions,
) -> Result<Vec<Outcome>, Failure> {
    let begun_before = cluster::unfinished_upgrade(&plan.swarm).map(str::to_owned);
    let has_work = plan.pending().next().is_some();
    if has_work && plan.direction == Direction::Forward {
        cluster.set_upgrade(Some(&plan.release.manifest.version)).await?;
    }

    let outcomes =
        Progress::show(cx.printer, "Upgrading", async |progress| rollout::run(cluster, plan, options, progress).await)
            .await;

    let is_undone = match plan.direction {
        Direction::Back => outcomes.iter().all(Outcome::has_release),
        Direction::Forward => has_work && outcomes.iter().all(Outcome::has_earlier_release),
    };
    match (is_undone, plan.direction, begun_before) {
        (false, ..) => {}
        (true, Direction::Forward, Some(version)) => cluster.set_upgrade(Some(&version)).await?,
        (true, ..) => end_undone_upgrade(cluster, plan.swarm.protocol).await?,
    }
    Ok(outcomes)
}

/// Only `--finish` may let the protocol rise. It would, if the release that the nodes have now is itself that of an
/// unfinished upgrade.
async fn end_undone_upgrade(cluster: &Cluster, protocol: u32) -> Result<(), Failure> {
    let nodes = cluster.nodes().await?;
    let mut managers = nodes.iter().filter(|node| cluster::is_manager(node));

    if managers.any(|node| node.description.protocol <= protocol) {
        cluster.set_upgrade(None).await?;
    }
    Ok(())
}

async fn open_release(cx: &Context, directory: &Path) -> Result<Release, Failure> {
    cx.printer.say(format!("Verifying {}", directory.display()));
    Ok(Release::open(directory).await?)
}

fn parse_timeout(text: &str) -> Result<Duration, Failure> {
    let timeout = hoist_proto::unit::parse_duration(text).ok();
    timeout
        .filter(|timeout| (MIN_TIMEOUT..=MAX_TIMEOUT).contains(timeout))
        .ok_or_else(|| Failure::usage(format!("invalid --timeout {text:?}: expected a duration from 1s to 4m")))
}
