//! Labels that identify what a container, network or volume belongs to, and those of nodes and of the cluster.

/// The Compose project.
pub const PROJECT: &str = "com.docker.compose.project";
/// The service within the Compose project.
pub const SERVICE: &str = "com.docker.compose.service";
/// The container's number within the service.
pub const NUMBER: &str = "com.docker.compose.container-number";
/// The services on which this one depends: `SERVICE:CONDITION:RESTART`, with commas between them.
pub const DEPENDS_ON: &str = "com.docker.compose.depends_on";
/// `True` for containers of `compose run`, which belong to no service's replicas.
pub const ONE_OFF: &str = "com.docker.compose.oneoff";
/// The hash of the definition that the object was created from.
pub const CONFIG_HASH: &str = "com.docker.compose.config-hash";
/// The [`CONFIG_HASH`] that Docker Compose 2 expects of a container, if that differs.
pub const COMPOSE_2_CONFIG_HASH: &str = "hoist.compose-2.config-hash";
/// The version of Hoist that converted the definition. It is not a part of the definition.
pub const COMPOSE_VERSION: &str = "com.docker.compose.version";
/// The id of the image of a project's container.
pub const IMAGE: &str = "com.docker.compose.image";
/// The files of `--env-file`, separated by commas.
pub const ENV_FILES: &str = "com.docker.compose.project.environment_file";
/// The stack.
pub const STACK: &str = "com.docker.stack.namespace";
/// The image of a stack's service, without the digest that it was resolved to.
pub const STACK_IMAGE: &str = "com.docker.stack.image";

/// The id of the task that the container runs.
pub const TASK: &str = "hoist.task.id";
/// The name of the task's service and its slot: `SERVICE.SLOT`.
pub const TASK_NAME: &str = "hoist.task.name";
/// The id of the task's service.
pub const TASK_SERVICE: &str = "hoist.service.id";
/// The service that the container prepared before its start (`pre_start`).
pub const PRE_START_OF: &str = "hoist.pre_start.of";
/// The id of the job that a service, its containers and its networks belong to.
pub const JOB: &str = "hoist.job.id";
/// The number of that job, with its index if it is in an array.
pub const JOB_NUMBER: &str = "hoist.job.number";
/// The user who owns that job.
pub const JOB_USER: &str = "hoist.job.user";
/// The name of the schedule that has created a job.
pub const CRON: &str = "hoist.cron";
/// Marks the jobs of `hoist gpu check`, in which Hoist's own program loads a GPU's driver.
pub const GPU_CHECK: &str = "hoist.gpu-check";
/// The name of the interactive session whose files a container has.
pub const SESSION: &str = "hoist.session";
/// The digest of the definition from which a task's container was created.
pub const SPEC_HASH: &str = "hoist.spec-hash";
/// The revision for which a task's container was created, and when that began: `NUMBER@TIME`.
pub const REVISION: &str = "hoist.revision";
/// The directory of a container's project.
pub const WORKING_DIR: &str = "com.docker.compose.project.working_dir";
/// The compose files of a container's project, separated by commas.
pub const CONFIG_FILES: &str = "com.docker.compose.project.config_files";

/// Of a cluster: the version that `hoist swarm upgrade` is installing. While it exists, the
/// cluster's protocol stays where it is, so that the earlier release can return.
pub const UPGRADE: &str = "hoist.upgrade";
/// Of a node: until when, in seconds since the epoch, it is not declared down, because its daemon
/// is being restarted.
pub const RESTARTING_UNTIL: &str = "hoist.restarting-until";
/// Of a node: the address at which `hoist node add` reached it. Only the client reads it.
pub const SSH_ADDRESS: &str = "hoist.ssh";
