//! What a session's container needs for its logins, and for Slurm's commands.

use hoist_proto::spec::{ContainerSpec, FileContent, FileMount, Job, JobBatch, Mount, MountKind, NetworkMode};
use hoist_toolbox::{hex, random};

use super::site;

/// Completes the container of a session's task. The session's helper program reads the variables.
pub(crate) fn equip(job: &Job, container: &mut ContainerSpec) {
    if matches!(container.network_mode, NetworkMode::Networks | NetworkMode::None) {
        container.env.push("HOIST_SESSION_NETWORK=private".to_owned());
    }

    if site::has_node_files(container) {
        // The node's profile would replace a path that the owner or the partition has chosen.
        let chosen = container.env.iter().rev().find_map(|variable| variable.strip_prefix("PATH="));
        container.env.extend(chosen.map(|path| format!("HOIST_SESSION_PATH={path}")));
        container.env.push("HOIST_SESSION_FILES=node".to_owned());
    } else if container.run_as.is_some() {
        // The queue's socket goes by user ids, and those of an image are not the node's.
        add_queue_commands(job, container);
    }
}

fn add_queue_commands(job: &Job, container: &mut ContainerSpec) {
    let names = JobBatch::HELPER_NAMES.into_iter().skip(1).chain(["salloc"]);
    container.mounts.extend(names.map(|name| Mount {
        kind: MountKind::Bind,
        source: Some(JobBatch::HELPER_MOUNT_SOURCE.to_owned()),
        target: format!("{}/{name}", JobBatch::NODE_HELPER_DIR),
        read_only: true,
        ..Mount::default()
    }));

    let token = format!("{}.{}", job.id, hex(&random::<32>()));
    container.files.push(FileMount {
        source: "token".to_owned(),
        target: JobBatch::TOKEN_FILE.to_owned(),
        content: FileContent::Inline(token.into_bytes()),
        ..FileMount::default()
    });

    site::set_default_variable(container, format!("HOIST_IMAGE={}", job.spec.container.image));
}
