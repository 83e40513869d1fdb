//! `GET /volumes/{name}`: browses and downloads a volume's files.

use std::{
    fs::File,
    os::fd::{AsRawFd, OwnedFd},
    path::Path as FilePath,
    sync::Arc,
};

use askama::Template;
use axum::{
    Extension,
    body::Body,
    extract::{Path, State},
    http::StatusCode,
};
use hoist_api::error::ApiError;
use hoist_proto::clock::Timestamp;
use hoist_toolbox::blocking;
use rustix::fs::{Dir, FileType, Mode, OFlags, ResolveFlags};
use tokio::io::AsyncReadExt;

use crate::{
    api::url_encode,
    app::DashboardApp,
    frame::{PageContent, PageResult, attachment, render},
    list_query::PageQuery,
    session::BrowserSession,
    table::{DataTable, TableCell, TableColumn, TableRow, column},
    text::{bytes, plain},
};

const FILE_COLUMNS: &[TableColumn] = &[column("Name", ""), column("Size", "number"), column("Changed", "wide")];
/// The maximum number of directory entries shown.
const MAX_DIRECTORY_ENTRIES: usize = 5000;
/// Files are sent in pieces of this size.
const DOWNLOAD_CHUNK_BYTES: usize = 64 << 10;

#[derive(Template)]
#[template(path = "volume.html")]
struct VolumePage {
    mountpoint: String,
    /// The breadcrumb: the parent directories, each with its URL.
    way: Vec<(String, String)>,
    is_cut: bool,
    table: String,
}

/// A file in a directory.
struct VolumeFileEntry {
    name: String,
    kind: FileType,
    size: u64,
    changed: Option<Timestamp>,
}

enum OpenedVolumePath {
    Directory(Vec<VolumeFileEntry>, bool),
    File(File, u64),
}

pub async fn show(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    Path(name): Path<String>,
    wish: PageQuery,
) -> PageResult {
    // Files often contain secrets, as environment variables do.
    if !session.may_act() {
        return Err(ApiError::new(StatusCode::FORBIDDEN, "Your role cannot browse volumes.").into());
    }
    let volume = app.state.engine.volumes().inspect(&name).map_err(|error| ApiError::not_found(error.to_string()))?;
    let inside = wish.exact("path").trim_matches('/').to_owned();
    let (root, place, filter) = (volume.mountpoint.clone(), inside.clone(), wish.text("q").to_lowercase());
    let found = blocking(move || open(&root, &place, &filter)).await.map_err(|error| {
        let place = if inside.is_empty() { "its files" } else { &inside };
        ApiError::not_found(format!("cannot read {place} of volume {name}: {error}"))
    })?;
    let (entries, is_cut) = match found {
        OpenedVolumePath::File(file, size) => {
            let name = inside.rsplit('/').next().unwrap_or_default();
            return Ok(attachment("application/octet-stream", name, body(file, size)));
        }
        OpenedVolumePath::Directory(entries, is_cut) => (entries, is_cut),
    };
    let address = |path: &str| format!("/volumes/{}?path={}", url_encode(&name), url_encode(path));
    let now = app.state.now();
    let row = |entry: &VolumeFileEntry| {
        let path = if inside.is_empty() { entry.name.clone() } else { format!("{inside}/{}", entry.name) };
        let is_directory = entry.kind == FileType::Directory;
        let shown = if is_directory { format!("{}/", plain(&entry.name)) } else { plain(&entry.name) };
        let is_open = is_directory || entry.kind == FileType::RegularFile;
        TableRow {
            cells: vec![
                if entry.name.contains(char::REPLACEMENT_CHARACTER) {
                    TableCell::from(shown).below("its name is not UTF-8; hoist volume export includes it")
                } else if is_open {
                    TableCell::link(shown, address(&path))
                } else {
                    TableCell::from(shown).below("not a file")
                },
                if is_directory {
                    TableCell::default()
                } else {
                    TableCell::number(bytes(entry.size), entry.size as f64)
                },
                entry.changed.map_or_else(TableCell::default, |changed| TableCell::ago(changed, now)),
            ],
            buttons: Vec::new(),
        }
    };
    let mut way = vec![(name.clone(), format!("/volumes/{}", url_encode(&name)))];
    for (end, _) in inside.match_indices('/').chain((!inside.is_empty()).then_some((inside.len(), ""))) {
        way.push((plain(inside[..end].rsplit('/').next().unwrap_or_default()), address(&inside[..end])));
    }
    let rows = entries.iter().map(row).collect();
    let table = DataTable { noun: "file", columns: FILE_COLUMNS, rows, empty: "This directory is empty." }.show(&wish);
    let mountpoint = volume.mountpoint.display().to_string();
    let body = render(&VolumePage { mountpoint, way, is_cut, table });
    app.page(
        &session,
        &PageContent {
            title: format!("Volume {name}"),
            menu: "/volumes",
            body,
            is_still: true,
            ..PageContent::default()
        },
    )
}

/// Opens a file or directory below a volume's root; symbolic links cannot lead out of it. Only entries whose
/// name has all words of `filter` are listed.
fn open(root: &FilePath, inside: &str, filter: &str) -> std::io::Result<OpenedVolumePath> {
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    let root = rustix::fs::open(root, flags | OFlags::DIRECTORY, Mode::empty())?;
    let inside = if inside.is_empty() { "." } else { inside };
    let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
    let found: OwnedFd = rustix::fs::openat2(&root, inside, flags, Mode::empty(), resolve)?;
    let about = rustix::fs::fstat(&found)?;
    let kind = FileType::from_raw_mode(about.st_mode);
    // Opening a device or a pipe for reading could have side effects.
    if kind != FileType::Directory && kind != FileType::RegularFile {
        return Err(std::io::Error::other("it is neither a file nor a directory"));
    }
    let again = format!("/proc/self/fd/{}", found.as_raw_fd());
    let file = rustix::fs::open(again, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?;
    if kind == FileType::RegularFile {
        return Ok(OpenedVolumePath::File(file.into(), u64::try_from(about.st_size).unwrap_or(0)));
    }
    let mut entries = Vec::new();
    let mut is_cut = false;
    for entry in Dir::read_from(&file)? {
        let entry = entry?;
        let name = entry.file_name();
        let lower = name.to_string_lossy().to_lowercase();
        if matches!(name.to_bytes(), b"." | b"..") || !filter.split_whitespace().all(|word| lower.contains(word)) {
            continue;
        }
        if entries.len() == MAX_DIRECTORY_ENTRIES {
            is_cut = true;
            break;
        }
        // The entry may have been removed in the meantime.
        let Ok(about) = rustix::fs::statat(&file, name, rustix::fs::AtFlags::SYMLINK_NOFOLLOW) else { continue };
        let mut kind = FileType::from_raw_mode(about.st_mode);
        if kind == FileType::Symlink {
            // The link's target is resolved when the user follows it.
            kind = FileType::RegularFile;
        }
        entries.push(VolumeFileEntry {
            name: name.to_string_lossy().into_owned(),
            kind,
            size: u64::try_from(about.st_size).unwrap_or(0),
            changed: Timestamp::from_second(about.st_mtime).ok(),
        });
    }
    entries.sort_by(|a, b| (a.kind != FileType::Directory, &a.name).cmp(&(b.kind != FileType::Directory, &b.name)));
    Ok(OpenedVolumePath::Directory(entries, is_cut))
}

/// Streams a file up to its current size; data appended meanwhile is omitted.
fn body(file: File, size: u64) -> Body {
    let mut file = tokio::fs::File::from_std(file).take(size);
    Body::from_stream(async_stream::stream! {
        loop {
            let mut piece = bytes::BytesMut::with_capacity(DOWNLOAD_CHUNK_BYTES);
            match file.read_buf(&mut piece).await {
                Ok(0) => break,
                Ok(_) => yield Ok(piece.freeze()),
                Err(error) => {
                    yield Err(error);
                    break;
                }
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn symlinks_cannot_escape_a_volume() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("data");
        std::fs::create_dir_all(root.join("logs")).unwrap();
        std::fs::write(dir.path().join("secret"), "x").unwrap();
        std::fs::write(root.join("a <b>"), "hello").unwrap();
        std::os::unix::fs::symlink("../secret", root.join("up")).unwrap();
        std::os::unix::fs::symlink("/logs", root.join("logs-now")).unwrap();
        let names = |inside: &str| match open(&root, inside, "").unwrap() {
            OpenedVolumePath::Directory(entries, _) => entries.into_iter().map(|entry| entry.name).collect::<Vec<_>>(),
            OpenedVolumePath::File(_, size) => vec![size.to_string()],
        };
        assert_eq!(names(""), ["logs", "a <b>", "logs-now", "up"]);
        assert_eq!(names("a <b>"), ["5"]);
        // In a container, the link leads to the volume's own directory as well.
        assert_eq!(names("logs-now"), [] as [&str; 0]);
        for outside in ["up", "../secret", "/etc/passwd"] {
            assert!(open(&root, outside, "").is_err(), "{outside}");
        }
        rustix::fs::mkfifoat(rustix::fs::CWD, root.join("pipe"), Mode::RWXU).unwrap();
        assert!(open(&root, "pipe", "").is_err_and(|error| error.to_string().contains("neither")));
    }
}
