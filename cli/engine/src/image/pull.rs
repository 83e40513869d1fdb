//! `hoist pull`

use hoist_args::image::PullArgs;
use hoist_cli_base::{
    CommandResult, Context, Exit,
    client::JsonLines,
    credentials,
    failure::Failure,
    progress::{Mode, TransferProgress},
    spec::SpecError,
};
use hoist_proto::spec::{ImageDelivery, ImageDistribution, RegistryAuth};

use super::name;
use crate::container::hints;

/// Pulls an image and prints its full name.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: PullArgs) -> CommandResult {
    let (_, tag) = name::split(&args.image);
    if args.all_tags && !tag.is_empty() {
        return Err(SpecError::value("all-tags", &args.image, "the name must not have a tag").into_late_failure());
    }

    if !args.all_tags && tag.is_empty() && !args.quiet {
        cx.printer.say("Using default tag: latest");
    }
    if !args.nodes.is_empty() {
        distribute(cx, &args).await?;
    } else if let Err(failure) = pull_here(cx, &args).await {
        return Err(hints::images(cx, failure, &args.image).await);
    }
    cx.printer.line(qualified_name(&args.image, args.all_tags))?;
    Ok(Exit::OK)
}

async fn pull_here(cx: &Context, args: &PullArgs) -> Result<(), Failure> {
    let lines = request(cx, &args.image, args.platform.as_deref(), args.all_tags).await?;
    let mut progress =
        TransferProgress::new(cx.printer, if args.quiet { Mode::Quiet } else { args.progress }, "Pulling");
    if cx.printer.is_docker() && !args.quiet {
        progress.show_with_results_as_data(lines, cx.printer).await
    } else {
        progress.show(lines).await
    }
}

/// Makes nodes of the cluster pull an image, and reports each that has finished.
async fn distribute(cx: &Context, args: &PullArgs) -> Result<(), Failure> {
    let request = ImageDistribution {
        image: args.image.clone(),
        platform: args.platform.clone(),
        constraints: args.nodes.iter().filter(|nodes| *nodes != "all").cloned().collect(),
        auth: credentials::header_for(cx, &args.image)?.map(RegistryAuth),
    };
    let mut lines = cx.client.post("/hoist/v1/images/distribute").json(&request)?.lines().await?;
    let say = |line: String| (!args.quiet).then(|| cx.printer.say(line));
    say(format!("Pulling {} on the nodes", args.image));
    let (mut failures, mut is_complete) = (Vec::new(), false);
    while let Some(ImageDelivery { node, failure, remaining }) = lines.next().await? {
        say(format!("{node}: {}; {remaining} to go", if failure.is_some() { "failed" } else { "done" }));
        failures.extend(failure.map(|why| format!("node {node}: {why}")));
        is_complete = remaining == 0;
    }
    failures.extend((!is_complete).then(|| "the leader has stopped before all nodes had the image".to_owned()));
    if failures.is_empty() { Ok(()) } else { Err(Failure::new(failures.join("\n"))) }
}

/// Pulls an image and shows the progress.
#[hoist_toolbox::boxed(local)]
pub async fn fetch(cx: &Context, image: &str, platform: Option<&str>, mode: Mode) -> Result<(), Failure> {
    let lines = request(cx, image, platform, false).await?;
    TransferProgress::new(cx.printer, mode, "Pulling").show(lines).await
}

async fn request(cx: &Context, image: &str, platform: Option<&str>, all: bool) -> Result<JsonLines, Failure> {
    let (repository, tag) = name::split(image);
    let tag = if tag.is_empty() && !all { "latest" } else { tag };
    let lines = cx
        .client
        .post("/images/create")
        .query("fromImage", repository)
        .query("tag", tag)
        .query_opt("platform", platform)
        .header_opt("x-registry-auth", credentials::header_for(cx, image)?)
        .lines()
        .await?;
    Ok(lines)
}

/// Returns the full name, such as `docker.io/library/busybox:latest`.
fn qualified_name(image: &str, all: bool) -> String {
    let (repository, tag) = name::split(image);
    let domain = repository
        .split_once('/')
        .map(|(first, _)| first)
        .filter(|first| first.contains(['.', ':']) || *first == "localhost");
    let repository = match domain {
        Some(_) => repository.to_owned(),
        None if repository.contains('/') => format!("docker.io/{repository}"),
        None => format!("docker.io/library/{repository}"),
    };
    match tag {
        _ if all => repository,
        "" => format!("{repository}:latest"),
        digest if image.contains('@') => format!("{repository}@{digest}"),
        tag => format!("{repository}:{tag}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_image_names_are_fully_qualified() {
        assert_eq!(qualified_name("busybox", false), "docker.io/library/busybox:latest");
        assert_eq!(qualified_name("me/app:2", false), "docker.io/me/app:2");
        assert_eq!(qualified_name("localhost:5000/x", false), "localhost:5000/x:latest");
        assert_eq!(qualified_name("x@sha256:0", false), "docker.io/library/x@sha256:0");
    }
}
