//! Reads a container's file tree without mounting it.

mod entrypoint;
mod union;
mod users;

pub(crate) use entrypoint::reexec_user;
pub(crate) use union::LayerUnion;
pub(crate) use users::{
    PASSWD_FILE, ResolvedUser, resolve_container_user, resolve_job_user, resolve_run_as, resolve_user,
};
