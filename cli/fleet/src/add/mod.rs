//! `hoist node add`
//!
//! A machine is examined ([`candidate`]), gets Hoist ([`install`]) from a [`source`], and joins ([`join`]) or creates
//! ([`init`]) the cluster. A machine that fails does not stop the others.

mod candidate;
mod error;
mod init;
mod install;
mod join;
mod options;
mod report;
mod source;

use std::collections::BTreeSet;

use candidate::{Candidate, Destination, Software};
use error::AddError;
use futures_util::{StreamExt, future::join_all, stream};
use hoist_args::node::AddArgs;
use hoist_cli_base::{CommandResult, Context, failure::Failure};
use options::AddOptions;
use source::ReleaseSource;
use tokio::sync::Mutex;

use crate::{
    cluster::Cluster,
    machine::{Machine, MachineError, connect_all},
    progress::{Progress, ProgressLine},
    prompt,
    release::Release,
};

/// More uploads at once only share the same line.
const PARALLEL_MACHINES: usize = 8;

/// Installs Hoist on machines, and makes them nodes.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: AddArgs) -> CommandResult {
    let options = AddOptions::new(&args)?;
    let password = prompt::secret_from_stdin("sudo-password-stdin", args.sudo_password_stdin)?;

    let destination = match &args.init {
        Some(name) => Destination::New(init::NewCluster::check(cx, name, &options.addresses)?),
        None => Destination::existing(Cluster::open(cx).await?).await?,
    };
    let source = ReleaseSource::choose(cx, args.from.as_deref(), &destination).await?;

    let machines = connect_all(cx, &options.addresses, password).await?;
    let candidates = examine_all(cx, machines, &options, &destination, &source).await;
    let exit = report::print_plan(cx, &args, &options, &candidates, &destination, &source)?;
    if args.dry_run || candidates.iter().all(Result::is_err) {
        return Ok(exit);
    }
    prompt::confirm_plan(cx, args.yes)?;

    let hostname = |candidate: &Candidate| candidate.survey.hostname.clone();
    let hostnames: Vec<_> = candidates.iter().map(|entry| entry.as_ref().map(hostname).unwrap_or_default()).collect();

    let adding = Progress::show(cx.printer, "Adding", async |progress| {
        let needs_release = candidates.iter().flatten().any(|candidate| candidate.software != Software::Keep);
        let release = if needs_release { Some(source.load(options.role, progress).await?) } else { None };
        Ok::<_, Failure>(add_all(cx, candidates, &options, &destination, release.as_ref(), progress).await)
    });
    let results = prompt::interruptible(adding).await?;
    report::print_results(cx, &args, &options, &hostnames, &results)
}

async fn examine_all(
    cx: &Context,
    machines: Vec<Result<Machine, MachineError>>,
    options: &AddOptions,
    destination: &Destination,
    source: &ReleaseSource,
) -> Vec<Result<Candidate, AddError>> {
    let mut candidates = Progress::show(cx.printer, "Checking", async |progress| {
        let examinations = machines.into_iter().zip(&options.addresses).map(async |(machine, address)| {
            let line = progress.line(&address.to_string());
            line.working("checking");

            let examined = async { Candidate::examine(address, machine?, options, destination, source).await };
            line.end("checked", examined.await)
        });
        join_all(examinations).await
    })
    .await;

    let mut hostnames = BTreeSet::new();
    for entry in &mut candidates {
        if let Ok(candidate) = entry
            && !hostnames.insert(candidate.survey.hostname.clone())
        {
            *entry = Err(AddError::NamedTwice(candidate.survey.hostname.clone()));
        }
    }
    candidates
}

async fn add_all(
    cx: &Context,
    candidates: Vec<Result<Candidate, AddError>>,
    options: &AddOptions,
    destination: &Destination,
    release: Option<&Release>,
    progress: &Progress,
) -> Vec<Result<join::AddedNode, AddError>> {
    let promotion_turn = Mutex::new(());

    let add = async |mut candidate: Candidate, line: &ProgressLine<'_>| {
        install::prepare(&mut candidate, options, destination, release, line).await?;
        match destination {
            Destination::New(new) => new.create(cx, candidate, options, line).await,
            Destination::Existing(existing) => join::join(existing, candidate, options, &promotion_turn, line).await,
        }
    };

    let additions = candidates.into_iter().enumerate().map(async |(position, candidate)| match candidate {
        Ok(candidate) => {
            let line = progress.line(&candidate.survey.hostname);
            (position, line.end("ready", add(candidate, &line).await))
        }
        Err(error) => (position, Err(error)),
    });

    let mut results: Vec<_> = stream::iter(additions).buffer_unordered(PARALLEL_MACHINES).collect().await;
    results.sort_by_key(|(position, _)| *position);
    results.into_iter().map(|(_, result)| result).collect()
}
