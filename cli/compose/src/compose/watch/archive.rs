//! Packs changed files so that they, and their new directories, belong to the container's user, who may have to write
//! there.

use std::{
    collections::BTreeSet,
    io::{self, Read},
    path::{Path, PathBuf},
};

use hoist_cli_base::{Context, failure::Failure};
use hoist_docker::dto::container::ContainerInspectResponse;
use tar::{EntryType, Header};

/// Returns a tar archive to unpack at the container's root. Each file is given with its path in the container.
pub async fn pack(context: &Context, container: &str, files: &[(PathBuf, String)]) -> Result<Vec<u8>, Failure> {
    let (uid, gid) = owner(context, container).await?;
    let owned = |mut header: Header| {
        header.set_uid(uid);
        header.set_gid(gid);
        header
    };
    let mut archive = tar::Builder::new(Vec::new());
    for directory in missing_directories(context, container, files).await? {
        let mut header = owned(Header::new_gnu());
        header.set_entry_type(EntryType::Directory);
        header.set_mode(0o755);
        header.set_size(0);
        header.set_mtime(jiff::Timestamp::now().as_second().unsigned_abs());
        archive.append_data(&mut header, directory, io::empty())?;
    }
    for (source, target) in files {
        let metadata = fs_err::symlink_metadata(source)?;
        let mut header = Header::new_gnu();
        header.set_metadata(&metadata);
        let mut header = owned(header);
        if metadata.is_symlink() {
            archive.append_link(&mut header, relative(target), fs_err::read_link(source)?)?;
        } else if !metadata.is_dir() {
            // The file may have changed since its size was read.
            let content = fs_err::read(source)?;
            header.set_size(content.len() as u64);
            archive.append_data(&mut header, relative(target), content.as_slice())?;
        }
    }
    Ok(archive.into_inner()?)
}

fn relative(target: &str) -> &Path {
    Path::new(target.trim_start_matches('/'))
}

/// Returns the directories among and above the files that the container lacks, parents first. The others keep their owners.
async fn missing_directories<'a>(
    context: &Context,
    container: &str,
    files: &'a [(PathBuf, String)],
) -> Result<BTreeSet<&'a Path>, Failure> {
    let directories_of = |(source, target): &'a (PathBuf, String)| {
        let is_directory = source.is_dir() && !source.is_symlink();
        relative(target).ancestors().skip(usize::from(!is_directory))
    };
    let all: BTreeSet<&Path> = files.iter().flat_map(directories_of).collect();
    let mut missing = BTreeSet::new();
    for directory in all.into_iter().filter(|directory| directory.file_name().is_some()) {
        let request = context.client.head(format!("/containers/{container}/archive"));
        match request.query("path", format!("/{}", directory.display())).done().await {
            Ok(()) => {}
            Err(error) if error.status() == Some(404) => {
                missing.insert(directory);
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(missing)
}

/// Returns the ids of the container's user and group.
async fn owner(context: &Context, container: &str) -> Result<(u64, u64), Failure> {
    let found: ContainerInspectResponse = context.client.get(format!("/containers/{container}/json")).answer().await?;
    let given = found.config.user.as_str();
    let (user, group) = given.split_once(':').unwrap_or((given, ""));
    let user = if user.is_empty() { "0" } else { user };
    let unknown =
        || Failure::new(format!("cannot copy files for the user {given:?}: the container has no such user or group"));
    let passwd = read_file(context, container, "/etc/passwd").await?;
    let uid = user.parse().ok().or_else(|| id_in(&passwd, user, 2)).ok_or_else(unknown)?;
    let gid = match group.parse() {
        Ok(gid) => gid,
        Err(_) if group.is_empty() => id_in(&passwd, user, 3).unwrap_or(0),
        Err(_) => id_in(&read_file(context, container, "/etc/group").await?, group, 2).ok_or_else(unknown)?,
    };
    Ok((uid, gid))
}

/// Returns a column of the line in `/etc/passwd` or `/etc/group` that has this name or id.
fn id_in(table: &str, name: &str, column: usize) -> Option<u64> {
    let mut rows = table.lines().map(|line| line.split(':').collect::<Vec<_>>());
    rows.find(|row| row.first() == Some(&name) || row.get(2) == Some(&name))?.get(column)?.parse().ok()
}

/// Returns the text of a container's file; empty if it does not exist.
async fn read_file(context: &Context, container: &str, path: &str) -> Result<String, Failure> {
    let bytes = match context.client.get(format!("/containers/{container}/archive")).query("path", path).bytes().await {
        Err(error) if error.status() == Some(404) => return Ok(String::new()),
        other => other?,
    };
    let (mut archive, mut content) = (tar::Archive::new(&bytes[..]), Vec::new());
    if let Some(entry) = archive.entries()?.next() {
        entry?.read_to_end(&mut content)?;
    }
    Ok(String::from_utf8_lossy(&content).into_owned())
}
