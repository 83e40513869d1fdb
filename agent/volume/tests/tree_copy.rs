//! The verification of copied trees.
#![allow(clippy::unwrap_used)] // a failure in a helper must fail the test

use std::{
    assert_matches,
    os::unix::fs::{FileExt, PermissionsExt, symlink},
    path::Path,
    time::SystemTime,
};

use hoist_volume::{CopyError, CopyProgress, copy_tree, verify_tree};

/// Returns a directory with the tree `source` and its verified copy `target`.
fn copied_tree() -> tempfile::TempDir {
    // /tmp may be a tmpfs without extended attributes.
    let dir = tempfile::tempdir_in("/var/tmp").unwrap();
    let (source, target) = (dir.path().join("source"), dir.path().join("target"));
    fs_err::create_dir_all(source.join("sub")).unwrap();
    fs_err::create_dir(&target).unwrap();
    fs_err::write(source.join("file"), "content").unwrap();
    fs_err::hard_link(source.join("file"), source.join("hard")).unwrap();
    symlink("file", source.join("link")).unwrap();
    std::fs::File::create(source.join("sparse")).unwrap().set_len(1 << 20).unwrap();
    copy_tree(&source, &target, &CopyProgress::default()).unwrap();
    verify_tree(&source, &target, &CopyProgress::default()).unwrap();
    dir
}

/// Changes a byte, and restores the file's time.
fn overwrite(path: &Path, offset: u64) {
    let file = std::fs::File::options().write(true).open(path).unwrap();
    let modified = file.metadata().unwrap().modified().unwrap();
    file.write_all_at(b"X", offset).unwrap();
    file.set_modified(modified).unwrap();
}

#[test]
fn verification_names_each_kind_of_difference() {
    type Change = fn(&Path);
    let changes: [(&str, Change); 8] = [
        ("extended attributes", |tree| {
            rustix::fs::setxattr(tree.join("file"), "user.note", b"new", rustix::fs::XattrFlags::empty()).unwrap();
        }),
        ("content", |tree| overwrite(&tree.join("file"), 1)),
        ("content", |tree| overwrite(&tree.join("sparse"), 500_000)),
        ("size", |tree| overwrite(&tree.join("file"), 100)),
        ("list of files", |tree| fs_err::write(tree.join("sub/new"), "").unwrap()),
        ("mode", |tree| fs_err::set_permissions(tree.join("sub"), PermissionsExt::from_mode(0o711)).unwrap()),
        ("modification time", |tree| {
            std::fs::File::open(tree.join("file")).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        }),
        ("target", |tree| {
            fs_err::remove_file(tree.join("link")).unwrap();
            symlink("hard", tree.join("link")).unwrap();
        }),
    ];
    for (expected, change) in changes {
        for side in ["source", "target"] {
            let dir = copied_tree();
            change(&dir.path().join(side));
            let result = verify_tree(&dir.path().join("source"), &dir.path().join("target"), &CopyProgress::default());
            assert_matches!(result, Err(CopyError::Differs { property, .. }) if property == expected,
                "{expected} of {side}: {result:?}"
            );
        }
    }
}

#[test]
fn cancelled_copy_fails() {
    let (dir, empty, progress) = (copied_tree(), tempfile::tempdir().unwrap(), CopyProgress::default());
    progress.cancel();
    assert_matches!(copy_tree(&dir.path().join("source"), empty.path(), &progress), Err(CopyError::Cancelled));
}
