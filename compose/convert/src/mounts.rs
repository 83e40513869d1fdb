//! Converts volumes, binds and tmpfs mounts, and secrets and configs as files.

use hoist_compose::model::{self, Project, Service, hoist_keys};
use hoist_proto::{
    label::PROJECT,
    spec::{FileContent, FileMount, Mount, MountKind, VolumeSpec},
};

use super::{
    ConversionErrors, ConversionInputs, DesiredFile, DesiredProject, DesiredResource, resource_labels,
    resources::bytes, security::first_container,
};
use crate::{host_files, pairs::pairs};

/// Returns the named volumes that a service mounts.
pub(super) fn keys(service: &Service) -> Vec<String> {
    let volumes = service.volumes.iter().filter(|mount| mount.kind == model::MountKind::Volume);
    let mut keys: Vec<String> = volumes.filter_map(|mount| mount.source.clone()).collect();
    keys.sort();
    keys.dedup();
    keys
}

pub(super) fn volume(
    project: &Project,
    key: &str,
    volume: &model::Volume,
    problems: &mut ConversionErrors,
) -> DesiredResource<VolumeSpec> {
    let own = volume.labels.iter().map(|(key, value)| (key.clone(), value.clone())).collect();
    let own = hoist_keys::volume_labels(
        own,
        volume.extensions.get(hoist_keys::MOVE),
        volume.extensions.get(hoist_keys::BACKUP),
    );
    let own = own.map_err(|error| problems.of_project(format!("volume {key:?}: {error}"))).unwrap_or_default();
    let is_directory = volume.driver_opts.is_empty() && !volume.name.contains("{{");
    if !is_directory && own.keys().any(|label| hoist_keys::is_volume_setting(label)) {
        problems.of_project(format!("volume {key:?}: it cannot be moved or backed up by a setting, because it has driver_opts or a template in its name; x-hoist-backup on its service covers templates and bound directories"));
    }
    let spec = VolumeSpec {
        name: volume.name.clone(),
        driver: volume.driver.clone().unwrap_or_default(),
        driver_options: pairs(&volume.driver_opts),
        labels: resource_labels(&project.name, "volume", key, own.into_iter(), volume),
    };
    DesiredResource { key: key.to_owned(), spec, external: volume.external }
}

pub(super) fn mounts(project: &Project, service: &Service, problems: &mut ConversionErrors) -> Vec<Mount> {
    let mut mounts: Vec<Mount> =
        service.volumes.iter().filter_map(|mount| one_mount(project, service, mount, problems)).collect();
    mounts.extend(service.tmpfs.iter().filter_map(|text| tmpfs(service, text, problems)));
    mounts
}

fn one_mount(
    project: &Project,
    service: &Service,
    mount: &model::Mount,
    problems: &mut ConversionErrors,
) -> Option<Mount> {
    let mut spec = Mount {
        target: mount.target.clone(),
        read_only: mount.read_only,
        source: mount.source.clone(),
        ..Mount::default()
    };
    match mount.kind {
        model::MountKind::Bind => {
            spec.kind = MountKind::Bind;
            spec.create_host_path = mount.create_host_path();
            if let Some(bind) = &mount.bind {
                spec.propagation.clone_from(&bind.propagation);
                spec.recursive.clone_from(&bind.recursive);
                spec.selinux.clone_from(&bind.selinux);
            }
        }
        model::MountKind::Volume => {
            spec.kind = MountKind::Volume;
            if let Some(key) = &mount.source {
                let Some(volume) = project.volumes.get(key) else {
                    problems.add(&service.name, format!("volume {key:?} is not defined"));
                    return None;
                };
                spec.source = Some(volume.name.clone());
            }
            if let Some(options) = &mount.volume {
                spec.no_copy = options.nocopy;
                spec.subpath.clone_from(&options.subpath);
                spec.labels = pairs(&options.labels);
            }
        }
        model::MountKind::Tmpfs => {
            spec.kind = MountKind::Tmpfs;
            if let Some(options) = &mount.tmpfs {
                spec.tmpfs_size = options.size.and_then(bytes);
                spec.tmpfs_mode = options.mode.map(|mode| mode.0);
            }
        }
        model::MountKind::Image => {
            spec.kind = MountKind::Image;
            spec.subpath = mount.image.as_ref().and_then(|image| image.subpath.clone());
        }
        // These mount types have already been reported as unsupported.
        model::MountKind::Cluster | model::MountKind::Npipe => return None,
    }
    Some(spec)
}

/// Parses `PATH` or `PATH:OPTIONS`.
fn tmpfs(service: &Service, text: &str, problems: &mut ConversionErrors) -> Option<Mount> {
    let (target, options) = text.split_once(':').unwrap_or((text, ""));
    let mut mount = Mount { kind: MountKind::Tmpfs, target: target.to_owned(), ..Mount::default() };
    for option in options.split(',').filter(|option| !option.is_empty()) {
        match option.split_once('=') {
            // The kernel works out a share of the memory.
            Some(("size", size)) if !size.ends_with('%') => match hoist_proto::unit::parse_bytes(size) {
                Ok(size) => mount.tmpfs_size = Some(size),
                Err(error) => problems.add(&service.name, format!("tmpfs {text:?}: {error}")),
            },
            Some(("mode", mode)) => match u32::from_str_radix(mode, 8) {
                Ok(mode) => mount.tmpfs_mode = Some(mode),
                Err(_) => problems.add(&service.name, format!("tmpfs {text:?}: mode {mode:?} is not octal")),
            },
            _ if option == "ro" => mount.read_only = true,
            _ => mount.tmpfs_options.push(option.to_owned()),
        }
    }
    Some(mount)
}

pub(super) fn volumes_from(project: &Project, service: &Service) -> Vec<String> {
    let one = |text: &String| {
        if let Some(container) = text.strip_prefix("container:") {
            return container.to_owned();
        }
        match text.split_once(':') {
            Some((name, access)) => format!("{}:{access}", first_container(project, name)),
            None => first_container(project, text),
        }
    };
    service.volumes_from.iter().map(one).collect()
}

/// Returns the secrets and configs of a service. Their contents are only references until the records are known.
pub(super) fn files(
    project: &Project,
    service: &Service,
    inputs: &ConversionInputs,
    problems: &mut ConversionErrors,
) -> Vec<FileMount> {
    let mut files = Vec::new();
    for (secret, mounts) in [(true, &service.secrets), (false, &service.configs)] {
        let kind = if secret { "secret" } else { "config" };
        for mount in mounts {
            let defined = if secret {
                project.secrets.contains_key(&mount.source)
            } else {
                project.configs.contains_key(&mount.source)
            };
            if !defined {
                problems.add(&service.name, format!("{kind} {:?} is not defined", mount.source));
                continue;
            }

            let number = |text: &String| text.parse::<u32>().ok();
            let uid = mount.uid.as_ref().and_then(number);
            let gid = mount.gid.as_ref().and_then(number);
            let as_text = |id: u32| id.to_string();
            let mount = &model::FileMount { uid: uid.map(as_text), gid: gid.map(as_text), ..mount.clone() };

            let mut file = FileMount {
                source: mount.source.clone(),
                target: target(mount, secret),
                uid: uid.unwrap_or(0),
                gid: gid.unwrap_or(0),
                mode: mount.mode.map(|mode| mode.0),
                secret,
                content: FileContent::Stored(format!("{kind}:{}", mount.source)),
                sharing: None,
            };
            host_files::share(&mut file, mount, project, inputs);
            files.push(file);
        }
    }
    files
}

fn target(mount: &model::FileMount, secret: bool) -> String {
    let name = mount.target.as_deref().unwrap_or(&mount.source);
    match (name.starts_with('/'), secret) {
        (true, _) => name.to_owned(),
        (false, true) => format!("/run/secrets/{name}"),
        (false, false) => format!("/{name}"),
    }
}

/// Adds the secrets and configs that any service uses, with their contents.
pub(super) fn stored_files(
    project: &Project,
    inputs: &ConversionInputs,
    desired: &mut DesiredProject,
    problems: &mut ConversionErrors,
) {
    let mut used: Vec<(bool, String)> = desired
        .services
        .iter()
        .flat_map(|service| &service.spec.task.container.files)
        .filter(|file| matches!(file.content, FileContent::Stored(_)))
        .map(|file| (file.secret, file.source.clone()))
        .collect();
    let of_routes = desired.services.iter().flat_map(|service| service.spec.route_files());
    used.extend(
        of_routes
            .filter_map(|reference| reference.split_once(':'))
            .map(|(kind, key)| (kind == "secret", key.to_owned())),
    );
    used.sort();
    used.dedup();
    for (secret, key) in used {
        let kind = if secret { "secret" } else { "config" };
        let definition = if secret {
            project.secrets.get(&key).map(|s| (&s.name, &s.file, &s.environment, &s.content, s.external, &s.labels))
        } else {
            project.configs.get(&key).map(|c| (&c.name, &c.file, &c.environment, &c.content, c.external, &c.labels))
        };
        let Some((name, file, environment, content, external, labels)) = definition else { continue };
        let data = match (file, content, environment, external) {
            (_, _, _, true) => Vec::new(),
            (Some(path), ..) => match inputs.files.get(path) {
                Some(Ok(data)) => data.clone(),
                Some(Err(error)) => {
                    problems.of_project(format!("{kind} {key:?}: {error}"));
                    continue;
                }
                None => {
                    problems.of_project(format!("{kind} {key:?}: file {path} was not read"));
                    continue;
                }
            },
            (None, Some(content), ..) => content.clone().into_bytes(),
            (None, None, Some(variable), _) => {
                problems.of_project(format!("{kind} {key:?}: environment variable {variable:?} is not set"));
                continue;
            }
            (None, None, None, false) => {
                problems.of_project(format!("{kind} {key:?}: one of file, environment or content is required"));
                continue;
            }
        };
        let mut labels = pairs(labels);
        if !external {
            labels.insert(PROJECT.into(), project.name.clone());
            labels.insert(format!("com.docker.compose.{kind}"), key.clone());
        }
        desired.files.push(DesiredFile {
            reference: format!("{kind}:{key}"),
            name: name.clone(),
            secret,
            external,
            labels,
            data,
        });
    }
}
