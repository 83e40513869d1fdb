//! Chooses a container's SELinux labels, and gives them to the files that it mounts.

use std::path::{Path, PathBuf};

use hoist_proto::id::ContainerId;
use hoist_proto::spec::{ContainerSpec, Mount, MountKind, NamespaceMode, NetworkMode};
use hoist_toolbox::blocking;

use crate::inner::EngineInner;
use crate::model::SelinuxLabels;
use crate::record::ContainerRecord;
use crate::selinux::{LabelSharing, is_system_directory, options_for_same_label, relabel, relabel_layer};
use crate::spec::ReadyMount;
use crate::{EngineError, Result};

/// Chooses the labels of a new container. Without `label=` options, a container with access to the host is unconfined,
/// and one that shares another container's PID or IPC namespace gets that container's label.
pub(super) fn choose(engine: &EngineInner, id: &ContainerId, spec: &ContainerSpec) -> Result<Option<SelinuxLabels>> {
    if !engine.selinux.is_enabled() {
        return Ok(None);
    }
    spec.mounts.iter().try_for_each(|mount| check(engine, mount))?;
    if !spec.security.selinux.is_empty() {
        return engine.selinux.choose(id, &spec.security.selinux);
    }
    let modes = [&spec.namespaces.pid, &spec.namespaces.ipc];
    if spec.security.privileged || modes.contains(&&NamespaceMode::Host) {
        return engine.selinux.choose(id, &["disable".into()]);
    }
    let mut shared = Vec::new();
    for mode in modes {
        if let NamespaceMode::Container(name) = mode {
            let other = engine.registry.find(name)?.record();
            shared.push(engine.selinux.effective_labels(other.selinux.as_ref(), &other.spec.security.selinux));
        }
    }
    if shared.first().map(|labels| &labels.process) != shared.last().map(|labels| &labels.process) {
        return Err(EngineError::InvalidParameter(
            "the containers of --pid and --ipc have different SELinux labels: give both the same level with \
             --security-opt label=level:…"
                .into(),
        ));
    }
    // A container that joins an unconfined one still gets its own label.
    engine.selinux.choose(id, &shared.first().map(options_for_same_label).unwrap_or_default())
}

/// Refuses `z` and `Z` for a directory whose labels the machine or the daemon needs.
fn check(engine: &EngineInner, mount: &Mount) -> Result<()> {
    match (&mount.selinux, &mount.source) {
        (Some(option), Some(source)) if mount.kind == MountKind::Bind && is_spared(engine, Path::new(source)) => {
            Err(refusal(source, option))
        }
        _ => Ok(()),
    }
}

fn is_spared(engine: &EngineInner, path: &Path) -> bool {
    is_system_directory(path, &[&engine.options.data_root, &engine.options.run_root])
}

fn refusal(source: &str, option: &str) -> EngineError {
    EngineError::InvalidParameter(format!(
        "SELinux relabeling of {source} is not allowed: the system needs its labels; mount a directory below it, or \
         use --security-opt label=disable in place of :{option}"
    ))
}

/// Labels what a starting container mounts: its layers, volumes, the machine's files with `z` or `Z`, secrets and
/// configs, and the files in `names`. `mounts` has one entry for each of the record's mounts, followed by the secrets
/// and configs.
pub(super) async fn apply(
    engine: &EngineInner,
    record: &ContainerRecord,
    (upper, lower): (&Path, &[PathBuf]),
    mounts: &mut [ReadyMount],
    names: &[(&'static str, PathBuf)],
) -> Result<()> {
    let Some(label) = engine.selinux.file_label(record.selinux.as_ref()) else { return Ok(()) };
    // In another container's network, the files are that container's too.
    let is_guest = matches!(record.spec.network_mode, NetworkMode::Container(_));
    let sharing = if is_guest { LabelSharing::All } else { LabelSharing::Private };
    let mut paths: Vec<(PathBuf, LabelSharing)> = names.iter().map(|(_, path)| (path.clone(), sharing)).collect();
    // Files that were copied into the stopped container do not have its label yet.
    paths.push((upper.to_owned(), LabelSharing::Private));
    let mut layers = lower.to_vec();
    for (index, ready) in mounts.iter_mut().enumerate() {
        if let ReadyMount::Overlay { lower, .. } = ready {
            layers.extend_from_slice(lower);
        }
        let ReadyMount::Bind { source, target, .. } = ready else { continue };
        let Some(mount) = record.mounts.get(index).map(|planned| &planned.mount) else {
            if engine.is_file_copy(record, source) {
                paths.push((source.clone(), LabelSharing::Private));
            }
            continue;
        };
        match (mount.kind, mount.selinux.as_deref()) {
            // The copy is part of the container's own layer.
            (MountKind::Image, _) if mount.is_sent_code() => {}
            (MountKind::Image, _) => {
                // Other containers use the layer too, so it gets the label from an overlay, which needs two layers.
                let empty = engine.run_dir(&record.id).join("empty");
                fs_err::create_dir_all(&empty)?;
                layers.push(source.clone());
                *ready = ReadyMount::Overlay { lower: vec![source.clone(), empty], target: target.clone() };
            }
            (_, Some(option)) if is_spared(engine, source) => {
                return Err(refusal(mount.source.as_deref().unwrap_or_default(), option));
            }
            // With `volumes_from`, the files stay private to the container that requested `Z`.
            (_, Some("Z")) if !record.spec.mounts.iter().any(|own| own.target == mount.target) => {}
            (_, Some("Z")) => paths.push((source.clone(), LabelSharing::Private)),
            (MountKind::Volume, None) | (_, Some(_)) => paths.push((source.clone(), LabelSharing::All)),
            (_, None) => {}
        }
    }
    let layer_label = engine.selinux.layer_label(label);
    let (label, data, run) = (label.to_owned(), engine.options.data_root.clone(), engine.options.run_root.clone());
    let all = move || {
        layers.iter().try_for_each(|layer| relabel_layer(layer, &layer_label))?;
        paths.iter().try_for_each(|(path, sharing)| relabel(path, &label, *sharing, &[&data, &run]))
    };
    Ok(blocking(all).await?)
}
