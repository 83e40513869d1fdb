//! Warns of mounts with which a user means files of their own machine, although the job runs on another.

use std::path::Path;

use hoist_proto::spec::{ContainerSpec, MountKind};

use crate::{Context, args::job::SubmitFlags, client::DaemonHost, spec::CallerEnvironment};

/// Warns of each bind mount whose source is relative or in the working directory, if the daemon is remote. Other
/// absolute paths, such as `/data`, are the usual way to name a directory of the nodes.
pub fn warn_of_local_paths(cx: &Context, flags: &SubmitFlags, container: &ContainerSpec) {
    if matches!(cx.client.host(), DaemonHost::Unix(_)) {
        return;
    }

    let around = CallerEnvironment::from_process();
    let typed = flags.storage.volume.iter().filter_map(|volume| volume.split(':').next());
    let relative = typed.filter(|source| source.starts_with('.')).chain(["."]);
    let mut local: Vec<_> = relative.map(|source| around.absolute(Path::new(source))).collect();
    local.retain(|path| path.parent().is_some());

    let binds = container.mounts.iter().filter(|mount| mount.kind == MountKind::Bind);
    for source in binds.filter_map(|mount| mount.source.as_ref()) {
        if local.iter().any(|path| Path::new(source).starts_with(path)) {
            cx.printer.warn(format!(
                "the mount of {source} uses that path on the job's node, not on this machine; to run local files, use \
                 --send DIR[:TARGET]"
            ));
        }
    }
}
