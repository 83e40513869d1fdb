//! Converts `user[:group]` to numbers, using the container's own passwd and group files.

use std::path::{Path, PathBuf};

use hoist_proto::spec::{ContainerSpec, KEEP_GROUPS, MountKind, RunAs};
use hoist_toolbox::ids::{self, AvailableIds};

use super::LayerUnion;
use crate::{EngineError, Result};

/// The user and groups that a process runs as.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ResolvedUser {
    pub uid: u32,
    pub gid: u32,
    /// Additional groups, sorted.
    pub groups: Vec<u32>,
    pub home: Option<String>,
}

/// Finds the user that `text` names (root if it is empty); `extra` contains additional groups by name or number.
pub(crate) fn resolve_user(root: &LayerUnion, text: &str, extra: &[String]) -> Result<ResolvedUser> {
    let read = |path| -> Result<String> {
        Ok(root.read(path)?.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default())
    };
    let keeps_groups = extra.iter().any(|group| group == KEEP_GROUPS);
    if keeps_groups && (extra.len() > 1 || !AvailableIds::are_mapped()) {
        return Err(EngineError::InvalidParameter(
            "group-add keep-groups is for rootless daemons, and cannot be combined with other groups".into(),
        ));
    }
    let extra = if keeps_groups { &[] } else { extra };
    let found = lookup(&read("/etc/passwd")?, &read("/etc/group")?, text, extra);
    let mut found = found.map_err(EngineError::InvalidParameter)?;
    if AvailableIds::is_single_id() {
        // The process keeps the groups that its user has outside of the container; the image's do not exist here.
        if !extra.is_empty() {
            return Err(EngineError::InvalidParameter(
                "group-add needs subordinate ids, which this user does not have: see subgid(5)".into(),
            ));
        }
        found.groups.clear();
    } else if keeps_groups {
        found.groups = ids::UNCHANGED_GROUPS.to_vec();
    }
    Ok(found)
}

/// Finds the user of a container's process. As in Docker, the ids come from the container's own files, and the home
/// directory from the `/etc/passwd` that the process sees, which is often the host's. `passwd_config` is the file of a
/// config with that target.
pub(crate) fn resolve_container_user(
    root: &LayerUnion,
    spec: &ContainerSpec,
    text: &str,
    passwd_config: Option<PathBuf>,
) -> Result<ResolvedUser> {
    let mut user = resolve_user(root, text, &spec.group_add)?;
    let from_config = passwd_config.and_then(|path| std::fs::read_to_string(path).ok());
    if let Some(passwd) = from_config.or_else(|| mounted_passwd(spec)) {
        user.home = home_of(&passwd, user.uid);
    }
    Ok(user)
}

/// Reads the file that is bound to `/etc/passwd`, by itself or with its directory.
fn mounted_passwd(spec: &ContainerSpec) -> Option<String> {
    let source = |target: &str| {
        let mut binds = spec.mounts.iter().filter(|mount| mount.kind == MountKind::Bind);
        binds.find(|mount| Path::new(&mount.target) == Path::new(target))?.source.as_ref()
    };
    let (dir, name) = match source("/etc/passwd") {
        Some(file) => {
            let file = std::fs::canonicalize(file).ok()?;
            (file.parent()?.to_owned(), file.file_name()?.to_str()?.to_owned())
        }
        None => (source("/etc")?.into(), "passwd".to_owned()),
    };
    // The container may write there, so the file is read with the same care as one of its own.
    let bytes = LayerUnion::new(vec![dir]).read(&name).ok()??;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

fn home_of(passwd: &str, uid: u32) -> Option<String> {
    let mut lines = passwd.lines().map(|line| line.split(':').collect::<Vec<_>>());
    let fields = lines.find(|fields| fields.get(2).is_some_and(|field| *field == uid.to_string()))?;
    fields.get(5).filter(|home| !home.is_empty()).map(|home| (*home).to_owned())
}

/// The file in a job container's directory that replaces its `/etc/passwd`.
pub(crate) const PASSWD_FILE: &str = "passwd";

/// Returns the user of a job's processes. `dir` is the engine's directory for the container.
pub(crate) fn resolve_job_user(dir: &Path, root: &LayerUnion, run_as: &RunAs) -> Result<ResolvedUser> {
    let passwd = match std::fs::read(dir.join(PASSWD_FILE)) {
        Ok(written) => written,
        // An earlier release has started the container.
        Err(_) => root.read("/etc/passwd")?.unwrap_or_default(),
    };
    Ok(resolve_run_as(&String::from_utf8_lossy(&passwd), run_as))
}

/// Returns the identity of an unprivileged host user. Only the home directory is taken from the passwd file: the user
/// may have built the image, and given the uid another meaning there.
pub(crate) fn resolve_run_as(passwd: &str, run_as: &RunAs) -> ResolvedUser {
    let home = home_of(passwd, run_as.uid);
    let mut groups = run_as.groups.clone();
    groups.sort();
    groups.dedup();
    groups.retain(|gid| *gid != run_as.gid);
    groups.insert(0, run_as.gid);
    ResolvedUser { uid: run_as.uid, gid: run_as.gid, groups, home }
}

fn lookup(passwd: &str, group: &str, text: &str, extra: &[String]) -> std::result::Result<ResolvedUser, String> {
    let (user, wanted_group) = text.split_once(':').unwrap_or((text, ""));
    let user = if user.is_empty() { "0" } else { user };
    let number: Option<u32> = user.parse().ok();
    let line = passwd.lines().map(|line| line.split(':').collect::<Vec<_>>()).find(|fields| {
        fields.len() >= 4 && (fields[0] == user || (number.is_some() && fields[2].parse().ok() == number))
    });
    let mut found = ResolvedUser::default();
    let mut name = None;
    match (&line, number) {
        (Some(fields), _) => {
            found.uid = fields[2].parse().map_err(|_| format!("user {user:?} has no valid UID in /etc/passwd"))?;
            found.gid = fields[3].parse().unwrap_or(0);
            found.home = fields.get(5).filter(|home| !home.is_empty()).map(|home| (*home).to_owned());
            name = Some(fields[0]);
        }
        (None, Some(number)) => found.uid = number,
        (None, None) => return Err(format!("unable to find user {user}: no matching entries in passwd file")),
    }
    let group_number = |wanted: &str| -> std::result::Result<u32, String> {
        let line = group.lines().map(|line| line.split(':').collect::<Vec<_>>());
        let named = line.into_iter().find(|fields| fields.len() >= 3 && fields[0] == wanted);
        named
            .and_then(|fields| fields[2].parse().ok())
            .or_else(|| wanted.parse().ok())
            .ok_or_else(|| format!("unable to find group {wanted}: no matching entries in group file"))
    };
    if wanted_group.is_empty() {
        // The user's memberships only count if no group was named.
        if let Some(name) = name {
            for fields in group.lines().map(|line| line.split(':').collect::<Vec<_>>()) {
                if fields.len() >= 4
                    && fields[3].split(',').any(|member| member == name)
                    && let Ok(gid) = fields[2].parse()
                {
                    found.groups.push(gid);
                }
            }
        }
    } else {
        found.gid = group_number(wanted_group)?;
    }
    for wanted in extra {
        found.groups.push(group_number(wanted)?);
    }
    found.groups.sort();
    found.groups.dedup();
    // Include the primary group, so that a process cannot evade a restriction on that group by dropping it.
    found.groups.retain(|gid| *gid != found.gid);
    found.groups.insert(0, found.gid);
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSWD: &str = "root:x:0:0:root:/root:/bin/sh\nweb:x:33:34::/srv:/bin/false\nbroken\n";
    const GROUP: &str = "root:x:0:root\nweb:x:34:\nlog:x:4:web,root\n";

    fn look(text: &str, extra: &[&str]) -> std::result::Result<(u32, u32, Vec<u32>), String> {
        let extra: Vec<String> = extra.iter().map(|group| (*group).to_owned()).collect();
        lookup(PASSWD, GROUP, text, &extra).map(|user| (user.uid, user.gid, user.groups))
    }

    #[test]
    fn users_and_groups_resolve_by_name_or_id() {
        assert_eq!(look("", &[]), Ok((0, 0, vec![0, 4])));
        assert_eq!(look("web", &["root", "77"]), Ok((33, 34, vec![34, 0, 4, 77])));
        assert_eq!(look("33", &[]), Ok((33, 34, vec![34, 4])));
        assert_eq!(look("1000", &[]), Ok((1000, 0, vec![0])));
        assert_eq!(look("web:log", &[]), Ok((33, 4, vec![4])));
        assert_eq!(look("1000:2000", &[]), Ok((1000, 2000, vec![2000])));
        assert!(look("nobody", &[]).unwrap_err().contains("nobody"));
        assert!(look("web:nogroup", &[]).unwrap_err().contains("nogroup"));
        assert!(look("web", &["missing"]).unwrap_err().contains("missing"));
    }
}
