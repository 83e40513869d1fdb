//! A copy in several passes ends equal to its source, whatever happens between them.

use std::{
    fs,
    os::unix::fs::{FileExt, MetadataExt, PermissionsExt, symlink},
    path::Path,
};

use super::{CopyProgress, TreeSender, message::Message, receive_tree, verify_tree};

/// Returns the number of bytes that were sent.
fn pass(sender: &mut TreeSender, source: &Path, target: &Path) -> usize {
    let mut stream = Vec::new();
    sender.send(source, &mut stream, true, &CopyProgress::default()).unwrap();
    receive_tree(target, &mut stream.as_slice()).unwrap();
    verify_tree(source, target, &CopyProgress::default()).unwrap();
    stream.len()
}

fn change(random: &mut fastrand::Rng, root: &Path) {
    let mut path = || root.join(["a", "b", "c", "d", "a/x", "a/y", "b/x", "b/x/z"][random.usize(..8)]);
    let (one, other) = (path(), path());

    // Most changes are impossible in the present state, and are then left out.
    let open = || fs::File::options().write(true).create(true).truncate(false).open(&one);
    let _ = match random.u8(..10) {
        0 => fs::create_dir(&one),
        1 => fs::remove_dir_all(&one).or_else(|_| fs::remove_file(&one)),
        2 => fs::rename(&one, &other),
        3 => fs::hard_link(&one, &other),
        4 => symlink("/nonexistent/target", &one),
        5 if !one.is_symlink() => fs::set_permissions(&one, fs::Permissions::from_mode(0o700 | random.u32(..0o100))),
        6 => open().and_then(|file| file.set_len(random.u64(..400_000))),
        7 => open().and_then(|file| file.write_all_at(&vec![0; random.usize(..300_000)], random.u64(..200_000))),
        _ => open()
            .and_then(|file| file.write_all_at(&vec![random.u8(1..); random.usize(..150_000)], random.u64(..400_000))),
    };
}

#[test]
fn random_changes_between_passes_are_all_copied() {
    for seed in 0..20 {
        let (source, target) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (mut random, mut sender) = (fastrand::Rng::with_seed(seed), TreeSender::default());
        for _ in 0..15 {
            (0..6).for_each(|_| change(&mut random, source.path()));
            pass(&mut sender, source.path(), target.path());
        }
    }
}

#[test]
fn only_changed_blocks_are_sent_and_holes_stay() {
    let (source, target) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (file, mut sender) = (fs::File::create(source.path().join("rows")).unwrap(), TreeSender::default());
    file.write_all_at(&[1; 2 << 20], 1 << 30).unwrap();
    assert!(pass(&mut sender, source.path(), target.path()) < 3 << 20);
    assert!(fs::metadata(target.path().join("rows")).unwrap().blocks() * 512 < 3 << 20);
    file.write_all_at(b"x", (1 << 30) + 5).unwrap();
    assert!(pass(&mut sender, source.path(), target.path()) < 200 << 10);
}

#[test]
fn a_stream_that_is_cut_or_leaves_the_root_is_refused() {
    let (source, target) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    fs::write(source.path().join("a"), "text").unwrap();
    let mut whole = Vec::new();
    TreeSender::default().send(source.path(), &mut whole, true, &CopyProgress::default()).unwrap();
    assert!((0..whole.len()).all(|length| receive_tree(target.path(), &mut &whole[..length]).is_err()));

    fs::create_dir(target.path().join("root")).unwrap();
    let mut stream = Vec::new();
    for message in [Message::Entries(Vec::new()), Message::File { name: c"../out".into(), is_new: true, size: 0 }] {
        message.write(&mut stream).unwrap();
    }
    assert!(receive_tree(&target.path().join("root"), &mut stream.as_slice()).is_err());
    assert!(!target.path().join("out").exists());
}
