//! `hoist inspect`

use crate::{
    CommandResult, Context,
    args::system::{InspectArgs, ObjectKind},
    client::path_segment,
    commands::{
        container::{self, hints},
        each::{gather, print_inspected_mixed},
        image, network, service, volume,
    },
    failure::Failure,
    format::{ApiObjectKind, inspect::InspectedObject},
};

/// The kinds, in the order in which a name is looked up.
const LOOKUP_ORDER: [ObjectKind; 10] = [
    ObjectKind::Container,
    ObjectKind::Image,
    ObjectKind::Network,
    ObjectKind::Volume,
    ObjectKind::Service,
    ObjectKind::Task,
    ObjectKind::Node,
    ObjectKind::Plugin,
    ObjectKind::Secret,
    ObjectKind::Config,
];

/// Shows details of objects of any kind. Names are looked up among containers first, then among images, networks,
/// volumes and the cluster's objects.
pub async fn run(cx: &Context, args: InspectArgs) -> CommandResult {
    let (kind, size) = (args.kind, args.size);
    let (found, failures) = gather(cx, &args.names, |name| async move {
        if let Some(kind) = kind {
            return ask(cx, kind, name, size).await;
        }
        for kind in LOOKUP_ORDER {
            match ask(cx, kind, name, size).await {
                // A name that is invalid for one kind may be valid for another, and not every daemon is in a cluster.
                Err(failure) if matches!(failure.status, Some(404 | 400 | 406 | 503)) => {}
                other => return other,
            }
        }
        let mut failure = Failure::new(format!("No such object: {name}"));
        failure.status = Some(404);
        Err(hints::containers(cx, failure, name).await)
    })
    .await;
    print_inspected_mixed(cx, args.format.as_deref(), found, &failures)
}

async fn ask(cx: &Context, kind: ObjectKind, name: &str, size: bool) -> Result<InspectedObject, Failure> {
    let (kind_of_api, path) = match kind {
        ObjectKind::Container => (ApiObjectKind::Container, container::path(name, "json")),
        ObjectKind::Image => (ApiObjectKind::Image, image::path(name, "json")),
        ObjectKind::Network => (ApiObjectKind::Network, network::path(name)),
        ObjectKind::Volume => (ApiObjectKind::Volume, volume::path(name)),
        ObjectKind::Service => (ApiObjectKind::Service, service::path(name)),
        ObjectKind::Task => (ApiObjectKind::Task, format!("/tasks/{}", path_segment(name))),
        ObjectKind::Node => (ApiObjectKind::Node, format!("/nodes/{}", path_segment(name))),
        ObjectKind::Plugin => (ApiObjectKind::Plugin, format!("/plugins/{}/json", path_segment(name))),
        ObjectKind::Secret => (ApiObjectKind::Secret, format!("/secrets/{}", path_segment(name))),
        ObjectKind::Config => (ApiObjectKind::Config, format!("/configs/{}", path_segment(name))),
    };
    let object = cx.client.get(path).flag("size", size && kind == ObjectKind::Container).read().await?;
    Ok((kind_of_api, object))
}
