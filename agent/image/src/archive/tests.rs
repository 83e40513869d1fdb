use std::assert_matches;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use super::*;
use crate::unpack::{UnpackOptions, unpack};

fn run(script: &str, dir: &Path) -> String {
    let output = Command::new("sh").args(["-ec", script]).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

const CREATE_TREE_SCRIPT: &str = r#"
    mkdir -p d/e empty; echo one > d/one; ln d/one d/e/two; ln -s ../one d/e/soft; mkfifo pipe; mknod dev c 1 5
    printf x > d/setuid; chmod 4711 d/setuid; chown 5:6 d/setuid; touch -d '2001-02-03 04:05:06.789' d/e/two; chmod 1777 empty
    name=$(printf 'n%.0s' $(seq 150)); echo long > "d/$name"
"#;
/// Lists everything that must be equal: all attributes except the inode numbers.
const LIST_TREE_SCRIPT: &str = "find . -mindepth 1 -printf '%p %y %#m %U %G %s %T@ %n %l\\n' | grep -v ' d ' | sort; find . -mindepth 1 -type d -printf '%p %#m %U %T@\\n' | sort; cat d/one d/n*";

#[test]
#[ignore = "needs root; tests/run runs it"]
fn archive_and_unpack_round_trip() {
    let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    run(CREATE_TREE_SCRIPT, from.path());
    rustix::fs::setxattr(from.path().join("d/one"), "user.k", b"v", rustix::fs::XattrFlags::empty()).unwrap();
    let root = fs_err::File::open(from.path()).unwrap();
    let bytes = archive(root.file().as_fd(), Path::new(""), &ArchiveOptions::default(), Vec::new()).unwrap();
    let target = fs_err::File::open(to.path()).unwrap();
    unpack(target.file().as_fd(), bytes.as_slice(), &UnpackOptions::default()).unwrap();
    assert_eq!(run(LIST_TREE_SCRIPT, to.path()), run(LIST_TREE_SCRIPT, from.path()));
    let mut value = [0u8; 4];
    assert_eq!(rustix::fs::getxattr(to.path().join("d/one"), "user.k", &mut value[..]), Ok(1));
    // GNU tar extracts the same files.
    let other = tempfile::tempdir().unwrap();
    fs_err::write(other.path().join("a.tar"), &bytes).unwrap();
    run("mkdir x; tar -C x -xpf a.tar", other.path());
    assert_eq!(run(LIST_TREE_SCRIPT, &other.path().join("x")), run(LIST_TREE_SCRIPT, from.path()));
}

#[test]
fn root_name_and_single_files_are_archived() {
    let from = tempfile::tempdir().unwrap();
    run("mkdir d; echo x > d/f; ln -s d/f link", from.path());
    let root = fs_err::File::open(from.path()).unwrap();
    let list = |path: &str, name: &str, follow| {
        let options = ArchiveOptions { name: name.into(), follow, ..Default::default() };
        let bytes = archive(root.file().as_fd(), Path::new(path), &options, Vec::new()).unwrap();
        let mut archive = tar::Archive::new(bytes.as_slice());
        let entries = archive.entries().unwrap();
        entries
            .map(|e| e.map(|e| format!("{:?} {}", e.header().entry_type(), e.path().unwrap().display())).unwrap())
            .collect::<Vec<_>>()
    };
    assert_eq!(list("/d", "d", false), ["Directory d/", "Regular d/f"]);
    assert_eq!(list("d", "", false), ["Directory ./", "Regular f"]);
    assert_eq!(list("d/f", "renamed", false), ["Regular renamed"]);
    assert_eq!(list("link", "link", false), ["Symlink link"]);
    assert_eq!(list("link", "link", true), ["Regular link"]);
    assert_matches!(
        archive(root.file().as_fd(), Path::new("no"), &ArchiveOptions::default(), Vec::new()),
        Err(ArchiveError::Read { .. })
    );
}

#[test]
fn tree_size_counts_hard_links_once() {
    let from = tempfile::tempdir().unwrap();
    run("mkdir d; head -c 1000 /dev/zero > d/f; ln d/f g; ln -s f s", from.path());
    assert_eq!(tree_size(from.path()).unwrap(), 1000);
    assert_eq!(fs_err::metadata(from.path().join("g")).unwrap().nlink(), 2);
}

#[test]
fn deep_trees_need_few_descriptors_and_no_stack() {
    let from = tempfile::tempdir().unwrap();
    let deep = vec!["d"; 1500].join("/");
    fs_err::create_dir_all(from.path().join(&deep)).unwrap();
    fs_err::write(from.path().join(&deep).join("f"), "12345").unwrap();
    fs_err::write(from.path().join("z"), "").unwrap();
    let work = || {
        let root = fs_err::File::open(from.path()).unwrap();
        let bytes = archive(root.file().as_fd(), Path::new(""), &ArchiveOptions::default(), Vec::new()).unwrap();
        (tree_size(from.path()).unwrap(), tar::Archive::new(bytes.as_slice()).entries().unwrap().count())
    };
    let counted = std::thread::scope(|scope| {
        std::thread::Builder::new().stack_size(128 << 10).spawn_scoped(scope, work).unwrap().join().unwrap()
    });
    assert_eq!(counted, (5, 1503));
}
