//! Finds features that a compose file uses and the engine does not support yet. All problems are reported at once.

use hoist_compose::model::{MountKind, Project, Service};

use super::{ConversionErrors, ConversionInputs};

pub(super) fn check(project: &Project, inputs: &ConversionInputs, problems: &mut ConversionErrors) {
    for service in project.services.values() {
        for (key, used) in keys(service) {
            if used {
                problems.add(&service.name, format!("{key} is not supported yet"));
            }
        }
        let isolation = service.isolation.as_deref().unwrap_or_default();
        if !isolation.is_empty() && !isolation.eq_ignore_ascii_case("default") {
            problems.add(&service.name, format!("invalid isolation {isolation:?}: Linux only supports default"));
        }
        if !service.models.is_empty() {
            problems.add(
                &service.name,
                "models is not supported: run the model in a service, and pass its address in an environment variable",
            );
        }
        let image = project.image_of(service);
        // A service that also names an image may get it from a registry.
        if service.build.is_some() && service.image.is_none() && !inputs.built.contains(&image) {
            problems.add(
                &service.name,
                format!("image {image:?} is not on this machine; build it first: hoist compose build {}", service.name),
            );
        }
        for mount in &service.volumes {
            let kind = match mount.kind {
                MountKind::Npipe => "npipe",
                MountKind::Cluster => "cluster",
                _ => continue,
            };
            problems.add(&service.name, format!("volumes of type {kind} are not supported ({})", mount.target));
        }
    }
    // Check only the secrets and configs that a service uses.
    let uses = |pick: fn(&Service) -> &Vec<hoist_compose::model::FileMount>, key: &String| {
        project.services.values().any(|service| pick(service).iter().any(|mount| mount.source == *key))
    };
    for (key, secret) in project.secrets.iter().filter(|(key, _)| uses(|service| &service.secrets, key)) {
        if secret.driver.is_some() {
            problems.of_project(format!("secret {key:?}: driver is not supported yet"));
        }
        if secret.template_driver.is_some() {
            problems.of_project(format!("secret {key:?}: template_driver is not supported yet"));
        }
    }
    for (key, config) in project.configs.iter().filter(|(key, _)| uses(|service| &service.configs, key)) {
        if config.template_driver.is_some() {
            problems.of_project(format!("config {key:?}: template_driver is not supported yet"));
        }
    }
}

fn keys(service: &Service) -> Vec<(&'static str, bool)> {
    vec![
        ("pre_start with per_replica", service.pre_start.iter().any(|step| step.per_replica)),
        ("provider", service.provider.is_some()),
        ("use_api_socket", service.use_api_socket),
    ]
}
