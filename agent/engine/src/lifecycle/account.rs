//! Gives the owner of a job a name, groups and a writable home in the container, whose image does not know them.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use hoist_proto::spec::RunAs;
use hoist_toolbox::blocking;
use nix::unistd::{Gid, Group, Uid, User};

use super::run_as::OpenedMountSource;
use crate::Result;
use crate::record::ContainerRecord;
use crate::rootfs::{LayerUnion, PASSWD_FILE, resolve_run_as};

const GROUP_FILE: &str = "group";
/// The directory for homes if the image's `/home` cannot be used.
const FALLBACK_HOMES_DIR: &str = "/.hoist";

/// The files and mounts of a container that is about to start.
pub(super) struct ContainerFiles<'a> {
    /// The engine's directory for the container.
    pub dir: &'a Path,
    pub root: &'a LayerUnion,
    /// The container's own layer of `root`.
    pub upper: &'a Path,
    pub opened: &'a [OpenedMountSource],
}

/// What the node's own databases say about a user.
struct NodeAccount {
    user: Option<User>,
    /// The names of the user's groups, where the node knows them.
    groups: Vec<(u32, Option<String>)>,
}

/// Writes the container's passwd and group files, and creates a home if it has none. Returns the files to mount.
pub(super) async fn prepare(
    record: &ContainerRecord,
    run_as: &RunAs,
    files: &ContainerFiles<'_>,
) -> Result<Vec<(&'static str, PathBuf)>> {
    let person = run_as.clone();
    // The answers may come from a directory service, which can take a while.
    let account = blocking(move || look_up(&person)).await;
    let names = [account.user.as_ref().map(|user| &user.name), record.spec.labels.get(hoist_proto::label::JOB_USER)];
    let name = names.into_iter().flatten().find(|name| is_field(name) && !name.contains('/') && !name.starts_with('.'));
    let name = name.cloned().unwrap_or_else(|| run_as.uid.to_string());
    let read = |path| {
        Ok::<_, std::io::Error>(String::from_utf8_lossy(&files.root.read(path)?.unwrap_or_default()).into_owned())
    };
    let (passwd, groups) = (read("/etc/passwd")?, read("/etc/group")?);

    let of_node = account.user.and_then(|user| user.dir.into_os_string().into_string().ok());
    let is_mounted = |home: &String| {
        files.opened.iter().any(|mount| mount.provides(home) || run_as.node_files && mount.has_link(home))
    };
    let mounted = run_as.home.clone().into_iter().chain(of_node).find(|home| is_field(home) && is_mounted(home));
    let of_image = resolve_run_as(&passwd, run_as).home.filter(|home| home != "/" && files.root.is_dir(home));
    let home = match mounted.or(of_image) {
        Some(home) => home,
        None => create_home(&name, run_as, files)?,
    };
    let shell = if files.root.is_file("/bin/bash") { "/bin/bash" } else { "/bin/sh" };
    // The first entry for an id counts.
    let passwd = format!("{name}:x:{}:{}::{home}:{shell}\n{passwd}", run_as.uid, run_as.gid);
    let group = |(gid, known): (u32, Option<String>)| {
        format!("{}:x:{gid}:{name}\n", known.filter(|known| is_field(known)).unwrap_or_else(|| gid.to_string()))
    };
    let groups = account.groups.into_iter().map(group).collect::<String>() + &groups;
    let mut mounts = Vec::new();
    for (target, file, text) in [("/etc/passwd", PASSWD_FILE, passwd), ("/etc/group", GROUP_FILE, groups)] {
        let path = files.dir.join(file);
        fs_err::write(&path, text)?;
        fs_err::set_permissions(&path, PermissionsExt::from_mode(0o644))?;
        // The node's own files already know the user.
        mounts.extend((!run_as.node_files).then_some((target, path)));
    }
    Ok(mounts)
}

fn look_up(run_as: &RunAs) -> NodeAccount {
    let group = |gid: &u32| (*gid, Group::from_gid(Gid::from_raw(*gid)).ok().flatten().map(|group| group.name));
    NodeAccount {
        user: User::from_uid(Uid::from_raw(run_as.uid)).ok().flatten(),
        groups: std::iter::once(&run_as.gid).chain(&run_as.groups).map(group).collect(),
    }
}

fn is_field(text: &str) -> bool {
    !text.is_empty() && !text.contains([':', '\n'])
}

/// Creates a home in the container's own files, and returns its path. No process of the container runs yet, so a path
/// without links stays one.
fn create_home(name: &str, run_as: &RunAs, files: &ContainerFiles<'_>) -> Result<String> {
    let is_usable = |home: &String| {
        let parent = home.rsplit_once('/').map_or("", |(parent, _)| parent);
        let is_hidden = files.opened.iter().any(|mount| mount.covers(home));
        !is_hidden && !files.root.has_link(home) && !files.root.is_file(parent) && !files.root.is_file(home)
    };
    let homes = [format!("/home/{name}"), format!("{FALLBACK_HOMES_DIR}/home-{name}")];
    let Some(home) = homes.into_iter().find(is_usable) else { return Ok("/".to_owned()) };
    let path = files.upper.join(home.trim_start_matches('/'));
    for (dir, mode) in path.parent().map(|parent| (parent, 0o755)).into_iter().chain([(path.as_path(), 0o700)]) {
        if !dir.exists() {
            fs_err::create_dir(dir)?;
            fs_err::set_permissions(dir, PermissionsExt::from_mode(mode))?;
        }
    }
    fs_err::os::unix::fs::lchown(&path, Some(run_as.uid), Some(run_as.gid))?;
    Ok(home)
}
