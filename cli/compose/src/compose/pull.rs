//! `hoist compose pull` and `push`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use hoist_cli_base::{
    CommandResult, Context, Exit,
    client::path_segment,
    credentials,
    failure::Failure,
    progress::{Mode, ProgressBoard, ProgressStatus},
};
use hoist_cli_engine::image::name;
use hoist_compose::model::{DependencySelection, Project};
use hoist_docker::dto::image::ProgressMessage;
use tokio::sync::Semaphore;

use super::{
    args::{ParallelLimit, ProjectArgs, PullArgs, PullPolicyChoice, PushArgs},
    build, follow, project,
};

/// The name of an image, and its platform if that is not the daemon's.
type PlatformImage = (String, Option<String>);

/// `hoist compose pull`.
#[hoist_toolbox::boxed(local)]
pub async fn pull(context: &Context, args: &ProjectArgs, pull: &PullArgs) -> CommandResult {
    let project = chosen(context, args, &pull.services, pull.include_deps)?;
    let mut images = BTreeSet::new();
    for service in project.services.values() {
        let buildable = service.build.is_some();
        let never = matches!(service.pull_policy.as_deref(), Some("never" | "build"));
        if never || service.provider.is_some() || (buildable && (pull.ignore_buildable || service.image.is_none())) {
            continue;
        }
        let image = project.image_of(service);
        if pull.policy != Some(PullPolicyChoice::Missing) || !build::is_here(context, &image).await? {
            images.insert((image, service.platform.clone()));
        }
    }
    if args.dry_run {
        for (image, _) in images {
            context.printer.line(format!("pull image {image}"))?;
        }
        return Ok(Exit::OK);
    }
    let args =
        &ProjectArgs { parallel: pull.no_parallel.then_some(ParallelLimit::ONE).or(args.parallel), ..args.clone() };
    transfer(context, args, TransferDirection::Pull, pull.quiet, images, pull.ignore_pull_failures).await
}

/// Pulls an image, and shows a failure as a warning.
pub async fn try_pull(context: &Context, args: &ProjectArgs, image: PlatformImage, quiet: bool) -> CommandResult {
    transfer(context, args, TransferDirection::Pull, quiet, BTreeSet::from([image]), true).await
}

/// `hoist compose push`.
#[hoist_toolbox::boxed(local)]
pub async fn push(context: &Context, args: &ProjectArgs, push: &PushArgs) -> CommandResult {
    let project = chosen(context, args, &push.services, push.include_deps)?;

    let mut images: BTreeSet<PlatformImage> = BTreeSet::new();
    // The default name, PROJECT-SERVICE, names no registry.
    for (image, build) in
        project.services.values().filter_map(|service| service.image.as_ref().zip(service.build.as_ref()))
    {
        images.insert((image.clone(), None));
        for tag in &build.tags {
            // A local alias such as `app:dev` would go to Docker Hub's official images, and fail the whole push.
            if image.contains('/') && !tag.contains('/') {
                context.printer.warn(format!("not pushing the tag {tag}, which names no registry or account"));
            } else {
                images.insert((tag.clone(), None));
            }
        }
    }

    if args.dry_run {
        for (image, _) in images {
            context.printer.line(format!("push image {image}"))?;
        }
        return Ok(Exit::OK);
    }
    transfer(context, args, TransferDirection::Push, push.quiet, images, push.ignore_push_failures).await
}

fn chosen(context: &Context, args: &ProjectArgs, services: &[String], with_deps: bool) -> Result<Project, Failure> {
    let project = project::load_for(context, args, services)?;
    let dependents = if with_deps { DependencySelection::WithDependencies } else { DependencySelection::Alone };
    project.with_services(services, dependents).map_err(|error| Failure::from_error(&error))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum TransferDirection {
    Pull,
    Push,
}

/// An image's progress: the transferred and the total bytes, or `None` at its end.
type TransferUpdate = (String, Result<Option<(u64, u64)>, Failure>);

async fn transfer(
    context: &Context,
    args: &ProjectArgs,
    way: TransferDirection,
    quiet: bool,
    images: BTreeSet<PlatformImage>,
    go_on: bool,
) -> CommandResult {
    let mode = if quiet { Mode::Quiet } else { args.progress.unwrap_or_default() };
    let (title, working, done) = match way {
        TransferDirection::Pull => ("pull", "Pulling", "Pulled"),
        TransferDirection::Push => ("push", "Pushing", "Pushed"),
    };
    let mut board = ProgressBoard::new(context.printer, mode, title);
    let name = |image: &str| format!("Image {image}");
    let (to, mut from) = tokio::sync::mpsc::channel::<TransferUpdate>(64);
    let room = Arc::new(Semaphore::new(args.max_parallel().min(Semaphore::MAX_PERMITS)));
    for (image, platform) in images {
        board.set(&image, &name(&image), working, ProgressStatus::Working, None);
        let (context_client, to) = (context.client.clone(), to.clone());
        let credentials = credentials::header_for(context, &image)?;
        let room = room.clone();
        tokio::spawn(async move {
            let _turn = room.acquire().await;
            let request = match way {
                TransferDirection::Pull => {
                    let (name, tag) = split_or_latest(&image);
                    let request = context_client.post("/images/create").query("fromImage", name).query("tag", tag);
                    request.query_opt("platform", platform.as_deref())
                }
                TransferDirection::Push => {
                    let (name, tag) = split_or_latest(&image);
                    context_client.post(format!("/images/{}/push", path_segment(name))).query("tag", tag)
                }
            };
            let outcome = read(request.header_opt("x-registry-auth", credentials), &image, &to).await;
            // This cannot fail: the receiver exists until all senders are dropped.
            let _ = to.send((image, outcome.map(|()| None))).await;
        });
    }
    drop(to);
    let mut failure: Option<Failure> = None;
    let mut ticks = tokio::time::interval(follow::REDRAW_INTERVAL);
    loop {
        tokio::select! {
            next = from.recv() => match next {
                Some((image, Ok(bar @ Some(_)))) => board.set(&image, &name(&image), working, ProgressStatus::Working, bar),
                Some((image, Ok(None))) => board.set(&image, &name(&image), done, ProgressStatus::Done, None),
                Some((image, Err(error))) => {
                    let step = if go_on { ProgressStatus::Warned } else { ProgressStatus::Failed };
                    board.set(&image, &name(&image), &format!("Error  {}", error.message), step, None);
                    failure.get_or_insert(Failure { message: format!("{image}: {}", error.message), ..error });
                }
                None => break,
            },
            _ = ticks.tick() => board.tick(),
        }
    }
    board.finish();
    match failure {
        Some(failure) if !go_on => Err(failure),
        _ => Ok(Exit::OK),
    }
}

/// Splits an image's name into repository and tag or digest. The default tag is explicit, as the API would otherwise
/// transfer all tags.
fn split_or_latest(image: &str) -> (&str, &str) {
    match name::split(image) {
        (repository, "") => (repository, "latest"),
        both => both,
    }
}

async fn read(
    request: hoist_cli_base::client::DaemonRequest<'_>,
    image: &str,
    to: &tokio::sync::mpsc::Sender<TransferUpdate>,
) -> Result<(), Failure> {
    let mut layers: BTreeMap<String, (u64, u64)> = BTreeMap::new();
    let mut lines = request.lines().await?;
    while let Some(line) = lines.next::<ProgressMessage>().await? {
        if let Some(error) = line.error {
            return Err(Failure::new(error));
        }
        let moving = line.status.as_deref().is_some_and(|status| matches!(status, "Downloading" | "Pushing"));
        if let (Some(id), Some(detail), true) = (line.id, line.detail, moving) {
            layers.insert(id, (detail.current.unwrap_or(0), detail.total.unwrap_or(0)));
            let sum = layers.values().fold((0, 0), |sum, part| (sum.0 + part.0, sum.1 + part.1));
            // If the receiver was dropped, the progress is no longer needed.
            let _ = to.send((image.to_owned(), Ok(Some(sum)))).await;
        }
    }
    Ok(())
}
