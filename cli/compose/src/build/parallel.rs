//! Runs several builds in parallel, each as soon as the builds that it depends on are done. The daemon runs steps that
//! they have in common only once.

use std::collections::BTreeMap;

use futures_util::{StreamExt, stream::FuturesUnordered};
use hoist_args::build::BuildProgressMode;
use hoist_build_base::BuildResult;
use hoist_cli_base::{Context, failure::Failure};

use super::{BuildJob, perform, prepare, view::MultiBuildView};

/// One of several builds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScheduledBuild {
    pub name: String,
    /// The builds that must be done first. They come earlier in the list.
    pub needs: Vec<String>,
}

/// The results of several builds.
#[derive(Debug, Default)]
pub struct MultiBuildResults {
    /// The results by name; builds that were only checked have none.
    pub results: BTreeMap<String, BuildResult>,
    /// Whether the checks of any build reported warnings.
    pub found: bool,
}

/// Options for running several builds.
#[derive(Debug, Clone, Copy)]
pub struct MultiBuildOptions {
    pub progress: BuildProgressMode,
    /// Only check the Dockerfiles.
    pub check: bool,
    /// Maximum number of builds at the same time.
    pub at_once: usize,
}

/// Runs several builds. `kind` is the word for a build in messages; `job` creates a build from its name and the results
/// so far.
///
/// # Errors
/// Returns the first failure, with the name of the build. The other builds are cancelled.
pub async fn build_all(
    cx: &Context,
    (kind, parts): (&str, &[ScheduledBuild]),
    MultiBuildOptions { progress, check, at_once }: MultiBuildOptions,
    mut job: impl FnMut(&str, &BTreeMap<String, BuildResult>) -> Result<BuildJob, Failure>,
) -> Result<MultiBuildResults, Failure> {
    let views = MultiBuildView::new(cx.printer, progress);
    let alone = parts.len() == 1;
    // Send one context at a time: most builds share a directory, which is then sent only once.
    let sending = tokio::sync::Mutex::new(());
    let mut waiting: Vec<&ScheduledBuild> = parts.iter().collect();
    let mut running = FuturesUnordered::new();
    let mut done: Vec<String> = Vec::new();
    let mut several = MultiBuildResults::default();
    loop {
        let mut room = at_once.saturating_sub(running.len());
        let free = |part: &&ScheduledBuild| {
            let begins = room > 0 && part.needs.iter().all(|need| done.contains(need));
            room -= usize::from(begins);
            begins
        };
        let (ready, rest): (Vec<&ScheduledBuild>, Vec<&ScheduledBuild>) = waiting.into_iter().partition(free);
        waiting = rest;
        for part in ready {
            let name = part.name.clone();
            let mine = job(&name, &several.results)?;
            let mut view = views.view((!alone).then_some(name.as_str()));
            let sending = &sending;
            running.push(async move {
                view.say(&format!(" {kind} {name}  Building"));
                let built = async {
                    let ready = {
                        let _turn = sending.lock().await;
                        prepare(cx, mine, &mut view).await?
                    };
                    perform(cx, ready, &mut view).await
                };
                match built.await {
                    Ok(result) => {
                        view.say(&format!(" {kind} {name}  {}", if check { "Checked" } else { "Built" }));
                        Ok((name, result, view.has_warnings()))
                    }
                    Err(failure) => {
                        let message = format!("{} {name}: {}", kind.to_lowercase(), failure.message);
                        Err(Failure { message, ..failure })
                    }
                }
            });
        }
        // No build can wait forever, because callers list each one after its dependencies.
        let Some(ended) = running.next().await else { break };
        let (name, result, found) = ended?;
        several.found |= found;
        several.results.extend(result.map(|result| (name.clone(), result)));
        done.push(name);
    }
    views.finish();
    Ok(several)
}
