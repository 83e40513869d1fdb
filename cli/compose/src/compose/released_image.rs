//! Decides whether the missing image of a service with both `image` and `build` is pulled or built.

use std::time::Duration;

use hoist_cli_base::{Context, client::path_segment, credentials};
use hoist_compose::model::{Build, Project, Service};
use hoist_registry::Reference;

use super::{args::PullChoice, identity};
use crate::build::ContextLocation;

/// How long a registry may delay an image that can be built without it.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns whether to try a pull before building the service's image.
pub(super) async fn prefers_pull(context: &Context, project: &Project, service: &Service, choice: PullChoice) -> bool {
    let (Some(image), Some(build)) = (&service.image, &service.build) else { return false };
    match (choice, service.pull_policy.as_deref()) {
        (PullChoice::Never, _) | (PullChoice::Policy, Some("never")) => return false,
        (PullChoice::Policy, None) => {}
        _ => return true,
    }

    let Some(dockerfile) = read_dockerfile(build) else { return true };
    if names_foreign_image(image, &dockerfile) || identity::is_legacy(context, &project.name).await {
        return false;
    }

    let is_released = is_in_registry(context, image).await;
    if is_released {
        context.printer.say(format!(
            "Using {image} from its registry; to build service {} instead, use --build or \"pull_policy: build\"",
            service.name
        ));
    }
    is_released
}

/// Returns `None` if there is nothing to build from, and an empty text for a remote context.
fn read_dockerfile(build: &Build) -> Option<String> {
    let ContextLocation::Directory(directory) = ContextLocation::parse(build.context.as_deref().unwrap_or(".")) else {
        return Some(String::new());
    };
    if let Some(text) = &build.dockerfile_inline {
        return directory.exists().then(|| text.clone());
    }

    let names = match build.dockerfile.as_deref() {
        None | Some("Dockerfile") => vec!["Dockerfile", "dockerfile", "Containerfile"],
        Some(name) => vec![name],
    };
    let path = names.iter().map(|name| directory.join(name)).find(|path| path.exists())?;
    // A pipe can only be read once, and the build reports any error.
    Some(if path.is_file() { hoist_toolbox::text_file::read(&path).unwrap_or_default() } else { String::new() })
}

/// Returns whether the registry's image of this name cannot be a release of the project: it is one of Docker Hub's
/// official images, such as `nginx`, or the build starts from it.
fn names_foreign_image(image: &str, dockerfile: &str) -> bool {
    let normalize = |name: &str| Some(Reference::parse(name).ok()?.familiar().trim_end_matches(":latest").to_owned());
    let Some(image) = normalize(image) else { return true };

    let mut bases = dockerfile.lines().filter_map(|line| {
        let mut words = line.split_whitespace().filter(|word| !word.starts_with("--"));
        words.next().filter(|word| word.eq_ignore_ascii_case("FROM"))?;
        normalize(words.next()?)
    });
    !image.contains('/') || bases.any(|base| base == image)
}

async fn is_in_registry(context: &Context, image: &str) -> bool {
    let login = credentials::header_for(context, image).unwrap_or_default();
    let request = context.client.get(format!("/distribution/{}/json", path_segment(image)));

    match tokio::time::timeout(REGISTRY_TIMEOUT, request.header_opt("x-registry-auth", login).done()).await {
        Ok(answer) => answer.is_ok(),
        Err(_) => {
            let seconds = REGISTRY_TIMEOUT.as_secs();
            context.printer.warn(format!("building {image}, because its registry did not answer within {seconds} s"));
            false
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn official_images_and_base_images_are_foreign() {
        assert!(names_foreign_image("nginx:1", "FROM scratch"));
        assert!(names_foreign_image("docker.io/library/nginx", "FROM scratch"));
        assert!(names_foreign_image("shop/web", "from --platform=linux/amd64 docker.io/shop/web:latest AS base"));
        assert!(!names_foreign_image("shop/web", "FROM shop/web:base"));
    }
}
