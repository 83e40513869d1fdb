//! A later copy leaves out only what is certain to be unchanged.

use std::{
    fs,
    os::unix::fs::{FileExt, PermissionsExt},
    path::Path,
    sync::Arc,
    time::Duration,
};

use tempfile::TempDir;

use super::{CopyProgress, Lookalikes, SyncPoint, TreeManifest, TreeSender, clone_tree, receive_tree, verify_tree};

/// Returns a tree whose change times are old enough to be trusted. `/tmp` is often a tmpfs.
fn settled_tree(parent: &str) -> TempDir {
    let source = tempfile::tempdir_in(parent).unwrap();
    for name in ["a", "b", "c", "linked"] {
        fs::write(source.path().join(name), name).unwrap();
    }
    fs::hard_link(source.path().join("linked"), source.path().join("second")).unwrap();
    std::thread::sleep(Duration::from_secs(3));
    source
}

fn rewrite_with_same_time(path: &Path) {
    let file = fs::File::options().write(true).open(path).unwrap();
    let modified = file.metadata().unwrap().modified().unwrap();
    file.write_all_at(b"x", 0).unwrap();
    file.set_modified(modified).unwrap();
}

struct TestCopy<'a> {
    source: &'a Path,
    target: TempDir,
    sender: TreeSender,
    earlier: Arc<TreeManifest>,
}

impl<'a> TestCopy<'a> {
    fn begin(source: &'a Path, earlier: TreeManifest) -> Self {
        let earlier = Arc::new(TreeManifest::from_bytes(&earlier.to_bytes()).unwrap());
        let sender = TreeSender::omitting(earlier.clone());
        let mut copy = Self { source, target: tempfile::tempdir().unwrap(), sender, earlier };
        copy.pass(false);
        copy
    }

    fn pass(&mut self, is_last: bool) {
        let mut stream = Vec::new();
        self.sender.send(self.source, &mut stream, is_last, &CopyProgress::default()).unwrap();
        receive_tree(self.target.path(), &mut stream.as_slice()).unwrap();
    }

    fn manifest(&self) -> TreeManifest {
        self.sender.files().manifest(self.source, self.target.path(), &self.earlier, &CopyProgress::default()).unwrap()
    }

    fn lookalikes(&self) -> Lookalikes {
        self.manifest().compare(&self.earlier)
    }

    fn contents(&self) -> [String; 4] {
        ["a", "b", "c", "second"].map(|name| fs::read_to_string(self.target.path().join(name)).unwrap())
    }
}

#[test]
#[ignore = "needs /var/tmp on ext4, XFS or btrfs"]
fn later_copy_omits_only_unchanged_files() {
    let source = settled_tree("/var/tmp");
    let first = TestCopy::begin(source.path(), TreeManifest::default());
    fs::set_permissions(source.path().join("a"), fs::Permissions::from_mode(0o700)).unwrap();

    let mut second = TestCopy::begin(source.path(), first.manifest());
    assert_eq!(second.contents(), ["a", "\0", "\0", "linked"]);
    assert_eq!(second.lookalikes(), Lookalikes::Unchanged(5));

    fs::write(source.path().join("b"), "B").unwrap();
    second.pass(true);
    assert_eq!(second.contents(), ["a", "B", "\0", "linked"]);
    assert_eq!(second.lookalikes(), Lookalikes::Unchanged(4));

    rewrite_with_same_time(&source.path().join("linked"));
    let mut third = TestCopy::begin(source.path(), second.manifest());
    assert_eq!(third.contents(), ["a", "B", "\0", "xinked"]);
    assert_eq!(third.lookalikes(), Lookalikes::Changed);

    third.sender.stop_omitting();
    third.pass(false);
    assert!(!third.sender.files().has_omissions());
    verify_tree(source.path(), third.target.path(), &CopyProgress::default()).unwrap();
}

#[test]
fn copy_of_a_tmpfs_omits_nothing() {
    let source = settled_tree("/dev/shm");
    let first = TestCopy::begin(source.path(), TreeManifest::default());

    let second = TestCopy::begin(source.path(), first.manifest());
    assert_eq!(second.contents(), ["a", "b", "c", "linked"]);
    assert_eq!(second.lookalikes(), Lookalikes::Unchanged(5));
}

#[test]
fn clones_show_a_change_that_keeps_size_and_time() {
    let source = settled_tree("/var/tmp");
    fs::write(source.path().join("recent"), "text").unwrap();
    let manifest_after = |earlier: &TreeManifest| {
        let (target, progress) = (tempfile::tempdir().unwrap(), CopyProgress::default());
        let files = clone_tree(source.path(), target.path(), SyncPoint::create(source.path()), &progress).unwrap();
        files.manifest(source.path(), target.path(), earlier, &progress).unwrap()
    };

    let mut earlier = manifest_after(&TreeManifest::default());
    assert_eq!(manifest_after(&earlier).compare(&earlier), Lookalikes::Unchanged(6));
    for name in ["recent", "a", "second"] {
        rewrite_with_same_time(&source.path().join(name));
        let later = manifest_after(&earlier);
        assert_eq!(later.compare(&earlier), Lookalikes::Changed, "{name}");
        earlier = later;
    }
}
