use std::{
    assert_matches,
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::{PermissionsExt, symlink},
    path::{Path, PathBuf},
};

use super::*;
use crate::entry::{END, Entry, EntryKind, write_header};

/// A client's directory, and the layers that a manager has stored of it.
struct Fixture {
    root: tempfile::TempDir,
    layers: Vec<PathBuf>,
}

impl Fixture {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("source/dir")).unwrap();
        Self { root, layers: Vec::new() }
    }

    fn source(&self) -> PathBuf {
        self.root.path().join("source")
    }

    fn snapshot(&self) -> Snapshot {
        Snapshot::open(&self.layers).unwrap()
    }

    /// Returns an upload that replaces these files.
    fn upload(&self, paths: &[&str]) -> Vec<u8> {
        let snapshot = self.snapshot();
        let is_replaced = |entry: &&Entry| paths.iter().any(|path| path.as_bytes() == entry.path);
        let removed: Vec<_> =
            snapshot.files.iter().map(|file| &file.entry).filter(is_replaced).map(|e| e.stamp).collect();

        let mut upload = Upload::begin(Vec::new(), &removed).unwrap();
        paths.iter().for_each(|path| upload.add(&self.source(), Path::new(path)).unwrap());
        upload.finish().unwrap()
    }

    fn store(&mut self, mut upload: &[u8], max_bytes: u64) -> Result<(ReceivedChange, SnapshotSummary), CodeError> {
        let directory = tempfile::tempdir_in(self.root.path()).unwrap().keep();
        let create = |name| File::create(directory.join(name)).unwrap();
        let layer = NewLayer { index: create("index"), contents: create("contents") };

        let (change, summary) = receive(self.snapshot(), &mut upload, max_bytes, &layer)?;
        match change {
            ReceivedChange::Unchanged => {}
            ReceivedChange::OnTop => self.layers.insert(0, directory),
            ReceivedChange::Complete => self.layers = vec![directory],
        }
        Ok((change, summary))
    }

    fn send(&mut self, paths: &[&str]) -> (ReceivedChange, SnapshotSummary) {
        self.store(&self.upload(paths), u64::MAX).unwrap()
    }

    fn extract(&self) -> PathBuf {
        let copy = tempfile::tempdir_in(self.root.path()).unwrap().keep().join("copy");
        self.snapshot().extract(&copy, None).unwrap();
        copy
    }
}

fn forged_upload(entries: &[(&str, EntryKind)]) -> Vec<u8> {
    let mut bytes = Vec::new();
    write_header(&mut bytes, &[]).unwrap();
    for (path, kind) in entries {
        let path = path.as_bytes().to_vec();
        Entry { path, kind: *kind, mode: 0o4755, modified: 0, size: 1, stamp: Stamp(7) }.write(&mut bytes).unwrap();
        bytes.extend(b"/\x01");
    }
    bytes.push(END);
    bytes
}

#[test]
fn layers_add_replace_and_remove_files() {
    let mut fixture = Fixture::new();
    let source = fixture.source();
    fs::write(source.join("dir/run"), "one").unwrap();
    fs::set_permissions(source.join("dir/run"), PermissionsExt::from_mode(0o555)).unwrap();
    fs::write(source.join("old"), "old").unwrap();
    symlink("/etc/passwd", source.join("link")).unwrap();
    assert_eq!(fixture.send(&["dir/run", "old", "link"]).0, ReceivedChange::Complete);
    assert_eq!(fixture.send(&[]).0, ReceivedChange::Unchanged);

    fs::remove_file(source.join("old")).unwrap();
    fs::write(source.join(".wh.new"), "new").unwrap();
    let (change, summary) = fixture.send(&["old", ".wh.new"]);
    assert_eq!((change, summary.files, summary.size), (ReceivedChange::OnTop, 3, 17));

    let copy = fixture.extract();
    assert!(!copy.join("old").exists());
    assert_eq!(fs::read(copy.join(".wh.new")).unwrap(), b"new");
    assert_eq!(fs::read_link(copy.join("link")).unwrap(), Path::new("/etc/passwd"));

    let [original, copied] = [&source, &copy].map(|root| fs::metadata(root.join("dir/run")).unwrap());
    assert_eq!(copied.permissions().mode() & 0o7777, 0o755);
    assert_eq!(copied.modified().unwrap(), original.modified().unwrap());

    fixture.layers.clear();
    assert_eq!(fixture.send(&["link", ".wh.new", "dir/run"]).1, summary);
}

#[test]
fn many_or_wasteful_layers_are_merged() {
    let mut fixture = Fixture::new();
    fs::write(fixture.source().join("kept"), "kept").unwrap();
    fixture.send(&["kept"]);

    for round in 0..receive::MAX_LAYERS {
        fs::write(fixture.source().join("edited"), round.to_string()).unwrap();
        fixture.send(&["edited"]);
    }
    assert_eq!(fixture.layers.len(), 1);

    fs::write(fixture.source().join("large"), vec![1; 2 << 20]).unwrap();
    assert_eq!(fixture.send(&["large"]).0, ReceivedChange::OnTop);
    fs::remove_file(fixture.source().join("large")).unwrap();
    assert_eq!(fixture.send(&["large"]).0, ReceivedChange::Complete);

    let copy = fixture.extract();
    assert_eq!(["kept", "edited"].map(|name| fs::read_to_string(copy.join(name)).unwrap()), ["kept", "31"]);
}

#[test]
fn interrupted_and_oversized_uploads_are_refused() {
    let mut fixture = Fixture::new();
    fs::write(fixture.source().join("file"), "content").unwrap();
    let upload = fixture.upload(&["file"]);

    for length in 0..upload.len() {
        assert_matches!(fixture.store(&upload[..length], 7), Err(CodeError::Truncated), "{length}");
    }
    assert_matches!(fixture.store(&upload, 6), Err(CodeError::TooLarge(6)));
    fixture.store(&upload, 7).unwrap();

    // The files that are not uploaded again count too.
    assert_matches!(fixture.store(&fixture.upload(&[]), 6), Err(CodeError::TooLarge(6)));
}

#[test]
fn paths_outside_the_directory_are_refused() {
    use EntryKind::{File, Link};
    let uploads: [&[(&str, EntryKind)]; 6] = [
        &[("../up", File)],
        &[("/absolute", File)],
        &[("", File)],
        &[("twice", Link), ("twice", File)],
        &[("link", Link), ("link.txt", File), ("link/etc/passwd", File)],
        &[("a/link/below", Link), ("a/link", Link)],
    ];

    for entries in uploads {
        let stored = Fixture::new().store(&forged_upload(entries), 100);
        assert_matches!(stored, Err(CodeError::InvalidPath { .. }), "{entries:?}: {stored:?}");
    }
}

#[test]
fn setuid_bits_are_dropped() {
    let mut fixture = Fixture::new();
    fixture.store(&forged_upload(&[("program", EntryKind::File)]), 100).unwrap();

    assert_eq!(fs::metadata(fixture.extract().join("program")).unwrap().permissions().mode() & 0o7777, 0o755);
}

/// Shortens a file when its entry is written, which is after its size was taken and before it is read.
struct Meddler {
    bytes: Vec<u8>,
    file: PathBuf,
    times: usize,
}

impl Write for Meddler {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        if data == b"busy" && self.times > 0 {
            self.times -= 1;
            fs::write(&self.file, "x".repeat(self.times + 1))?;
        }
        self.bytes.write(data)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn file_that_changes_while_it_is_read_is_sent_again() {
    let mut fixture = Fixture::new();
    let source = fixture.source();
    let upload = |times| {
        let file = source.join("busy");
        fs::write(&file, "the first content").unwrap();

        let mut upload = Upload::begin(Meddler { bytes: Vec::new(), file, times }, &[])?;
        upload.add(&source, Path::new("busy"))?;
        upload.finish().map(|meddler| meddler.bytes)
    };

    assert_matches!(upload(3), Err(CodeError::KeepsChanging(_)));
    fixture.store(&upload(2).unwrap(), 100).unwrap();
    assert_eq!(fs::read(fixture.extract().join("busy")).unwrap(), b"x");
}

#[test]
fn layer_of_the_first_format_opens() {
    let mut fixture = Fixture::new();
    let header = [b"hcode/1\n".as_slice(), &[0; 8]].concat();
    let entry = [&[1, 0, 0xa4, 1][..], &[0; 8], &2_u64.to_le_bytes(), &[9; 8], &[1, 0], b"a"].concat();
    let place = [&1_u64.to_le_bytes()[..], &[0; 32]].concat();
    fs::write(fixture.source().join("index"), [header, entry, place, vec![0]].concat()).unwrap();
    fs::write(fixture.source().join("contents"), "-ok-").unwrap();

    fixture.layers = vec![fixture.source()];
    assert_eq!(fs::read(fixture.extract().join("a")).unwrap(), b"ok");
}
