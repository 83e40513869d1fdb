//! Creates a container beside a service's tasks, for `compose run`.

use std::collections::BTreeMap;

use hoist_compose::model::{DependencySelection, Project, hoist_keys};
use hoist_proto::{
    label,
    spec::{ContainerSpec, FileContent, NetworkSpec, RestartPolicy, VolumeSpec},
};

use super::{ConversionInputs, convert, needed_files};

/// A container for a single command that is based on a service, and the resources that must exist for it.
#[derive(Debug, Clone, PartialEq)]
pub struct OneOffContainer {
    /// The service's container with the name and labels of a one-off one. Its ports are unchanged.
    pub container: ContainerSpec,
    /// The project's own networks that the container joins.
    pub networks: Vec<NetworkSpec>,
    /// The project's own named volumes that the container mounts.
    pub volumes: Vec<VolumeSpec>,
    /// The names of its external volumes, which must exist.
    pub external_volumes: Vec<String>,
}

/// Converts one service. `slug` distinguishes this container from others, and becomes part of its name. `read` returns
/// the contents of a file for a secret or config.
///
/// # Errors
/// Returns all errors found in the service.
pub fn one_off(
    project: &Project,
    service: &str,
    slug: &str,
    read: impl Fn(&str) -> Result<Vec<u8>, String>,
) -> Result<OneOffContainer, Vec<String>> {
    one_off_with(project, service, slug, ConversionInputs::default(), read)
}

/// Like [`one_off`], with what is known about the daemon. The files in `inputs.host_files` are mounted instead of read.
///
/// # Errors
/// Returns all errors found in the service.
pub fn one_off_with(
    project: &Project,
    service: &str,
    slug: &str,
    inputs: ConversionInputs,
    read: impl Fn(&str) -> Result<Vec<u8>, String>,
) -> Result<OneOffContainer, Vec<String>> {
    let names = [service.to_owned()];
    let mut project =
        project.clone().with_services(&names, DependencySelection::Alone).map_err(|error| vec![error.to_string()])?;
    // The container gets no route, and so needs none of its secrets.
    for service in project.services.values_mut() {
        service.extensions.0.retain(|key, _| key != hoist_keys::ROUTE && key != hoist_keys::SCALE);
    }
    let files = needed_files(&project)
        .into_iter()
        .filter(|path| !inputs.host_files.contains_key(path))
        .map(|path| (path.clone(), read(&crate::local_files::locate(&project, &path))))
        .collect::<BTreeMap<_, _>>();
    // Assume that all built images exist; the engine reports those that do not.
    let built = project.services.values().map(|service| project.image_of(service)).collect();
    let desired = convert(&project, &names, &ConversionInputs { files, built, is_standalone: true, ..inputs })?;
    let bytes: BTreeMap<&str, (&[u8], bool)> =
        desired.files.iter().map(|file| (file.reference.as_str(), (file.data.as_slice(), file.external))).collect();
    let Some(found) = desired.services.iter().find(|one| one.key == service) else {
        return Err(vec![format!("no such service: {service}")]);
    };
    let mut container = found.spec.task.container.clone();
    let mut problems = Vec::new();
    for file in &mut container.files {
        if let FileContent::Stored(reference) = &file.content {
            match bytes.get(reference.as_str()) {
                Some((data, false)) => file.content = FileContent::Inline(data.to_vec()),
                _ => problems.push(format!(
                    "service {service:?}: {} is external, which one-off containers do not support yet",
                    reference.replacen(':', " ", 1)
                )),
            }
        }
    }
    if !problems.is_empty() {
        return Err(problems);
    }
    container.name = [&project.name, service, "run", slug].join(&project.separator().to_string());
    container.restart = RestartPolicy::No;
    // The probes are about the service's own command, and would end another one.
    container.probes = None;
    container.labels.insert(label::ONE_OFF.into(), "True".into());
    container.labels.insert("com.docker.compose.slug".into(), slug.to_owned());
    container.labels.insert(label::NUMBER.into(), "1".into());
    let (external, own): (Vec<_>, Vec<_>) = desired.volumes.into_iter().partition(|volume| volume.external);
    Ok(OneOffContainer {
        container,
        networks: desired
            .networks
            .into_iter()
            .filter(|network| !network.external)
            .map(|network| network.spec)
            .collect(),
        volumes: own.into_iter().map(|volume| volume.spec).collect(),
        external_volumes: external.into_iter().map(|volume| volume.spec.name).collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_off_container_has_name_labels_and_secrets() {
        let text = "name: demo\nservices:\n  web:\n    image: x\n    restart: always\n    secrets: [key]\nsecrets:\n  key:\n    file: /run/k\n";
        let options = hoist_compose::LoadOptions::new("/");
        let project = hoist_compose::load_str(text, &options).unwrap().project;
        let made = one_off(&project, "web", "abc", |path| Ok(path.as_bytes().to_vec())).unwrap();
        assert_eq!(made.container.name, "demo-web-run-abc");
        assert_eq!(made.container.restart, RestartPolicy::No);
        assert_eq!(made.container.labels[label::ONE_OFF], "True");
        assert_eq!(made.container.files[0].content, FileContent::Inline(b"/run/k".to_vec()));
        assert_eq!(made.networks[0].name, "demo_default");
        let gone = one_off(&project, "web", "abc", |_| Err("no such file".into())).unwrap_err();
        assert!(gone[0].contains("no such file"), "{gone:?}");
        assert!(one_off(&project, "nope", "abc", |_| Ok(Vec::new())).unwrap_err()[0].contains("nope"));
    }
}
