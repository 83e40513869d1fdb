//! What a confined user's build may ask for. The builder itself checks the images and addresses in the Dockerfile.

use hoist_build::ImageOutput;
use hoist_manager::control::{ControlApi, ControlError};
use hoist_proto::{
    label,
    spec::{Confinement, project_image_name},
};

use crate::{
    ApiState,
    dto::build::{BuildRequestBody, RequestedOutput},
};

/// Checks a build, and gives its images names of the project's own. A new field does not compile until it is placed here.
///
/// # Errors
/// Names the first setting that needs more than the project's rule.
pub fn confine(
    control: &ControlApi,
    confinement: &Confinement,
    order: &mut BuildRequestBody,
) -> Result<(), ControlError> {
    let BuildRequestBody {
        // What the client has sent, and what only concerns the result.
        dockerfile: _,
        dockerfile_name: _,
        context: _,
        contexts: _,
        target: _,
        args: _,
        annotations: _,
        index_annotations: _,
        platforms: _,
        no_cache: _,
        no_cache_filter: _,
        pull: _,
        extra_hosts: _,
        shm_size: _,
        secrets: _,
        auth: _,
        answers_logins: _,
        source_date_epoch: _,
        attestations: _,
        ignore: _,
        check: _,
        call: _,
        // What may reach the node, or others on it.
        labels,
        network,
        ulimits,
        cgroup_parent,
        ssh,
        allow,
        outputs,
        tags,
        resources,
        cache_from,
        cache_to,
    } = order;

    let images = stored_images(outputs);
    let refused = [
        (!matches!(network.as_str(), "" | "default" | "bridge" | "none"), format!("the network {network} in a build")),
        (!allow.is_empty(), format!("the entitlement {}", allow.join(", "))),
        (!ssh.is_empty(), "ssh in a build".to_owned()),
        (cgroup_parent.as_ref().is_some_and(|parent| !parent.is_empty()), "cgroup_parent in a build".to_owned()),
        // A layer from there could pass for any other.
        (!cache_from.is_empty() || !cache_to.is_empty(), "cache_from or cache_to".to_owned()),
        (
            images.iter().any(|image| image.push.is_some()),
            "pushing from a build (docker push needs no more)".to_owned(),
        ),
    ];
    if let Some((_, what)) = refused.into_iter().find(|(is_asked, _)| *is_asked) {
        return Err(confinement.needs_trust(&what).into());
    }
    control.check_build_limits(confinement, resources, ulimits)?;

    for name in images.into_iter().flat_map(|image| &mut image.names).chain(tags) {
        *name = confinement.own_image(name);
    }
    labels.insert(label::PROJECT.to_owned(), confinement.project.clone());
    Ok(())
}

/// Lets a build without limits also replace the project's own images of its names, or its users would go back to those.
pub async fn replace_own_images(state: &ApiState, order: &mut BuildRequestBody) {
    let Some(project) = order.labels.get(label::PROJECT) else { return };
    let images = stored_images(&mut order.outputs);
    // No registry takes such a name.
    if images.iter().any(|image| image.push.is_some()) {
        return;
    }

    for names in images.into_iter().map(|image| &mut image.names).chain([&mut order.tags]) {
        for own in names.clone().iter().map(|name| project_image_name(project, name)) {
            if !names.contains(&own) && state.engine.images().get(&own).await.is_ok() {
                names.push(own);
            }
        }
    }
}

fn stored_images(outputs: &mut [RequestedOutput]) -> Vec<&mut ImageOutput> {
    let stored = outputs.iter_mut().filter_map(|output| match output {
        RequestedOutput::Image(image) | RequestedOutput::Docker(image) | RequestedOutput::Oci(image) => Some(image),
        RequestedOutput::Local | RequestedOutput::Tar | RequestedOutput::Cacheonly => None,
    });
    stored.collect()
}
