//! Tests with squashfs-tools, which read our images and create images for us to read.

use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;

use super::*;

/// Creates a tree that covers the special cases: large directories, holes, links, times and modes.
fn tree(root: &Path) {
    std::fs::create_dir_all(root.join("many")).unwrap();
    for number in 0..3000 {
        std::fs::write(root.join(format!("many/a file with a longer name {number}")), format!("{number}\n")).unwrap();
    }
    std::fs::create_dir_all(root.join("usr/bin")).unwrap();
    let large: Vec<u8> = (0..20_000_000u32).map(|byte| (byte / 7 % 251) as u8).collect();
    std::fs::write(root.join("usr/large"), &large).unwrap();
    std::fs::write(root.join("usr/exact"), &large[..262_144]).unwrap();
    std::fs::write(root.join("usr/empty"), "").unwrap();
    let holes = std::fs::File::create(root.join("usr/holes")).unwrap();
    holes.set_len(50_000_000).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&holes, b"end", 49_000_000).unwrap();
    std::fs::write(root.join("usr/bin/tool"), "#!/bin/sh\n").unwrap();
    std::fs::set_permissions(root.join("usr/bin/tool"), PermissionsExt::from_mode(0o4755)).unwrap();
    std::fs::hard_link(root.join("usr/bin/tool"), root.join("a second name")).unwrap();
    std::fs::hard_link(root.join("usr/bin/tool"), root.join("usr/third")).unwrap();
    symlink("usr/bin", root.join("bin")).unwrap();
    symlink("/bin/tool", root.join("link")).unwrap();
    let old = std::time::UNIX_EPOCH + std::time::Duration::from_secs(1_000_000_000);
    std::fs::File::open(root.join("usr/large")).unwrap().set_modified(old).unwrap();
}

fn same(one: &Path, other: &Path) {
    let output = Command::new("diff").args(["-r", "--no-dereference"]).arg(one).arg(other).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    let look = |root: &Path, name: &str| {
        let found = std::fs::symlink_metadata(root.join(name)).unwrap();
        (found.mode(), found.mtime(), found.len())
    };
    for name in ["usr/bin/tool", "usr/large", "usr/holes", "usr", "many"] {
        assert_eq!(look(one, name), look(other, name), "{name}");
    }
    let inode = |name: &str| std::fs::metadata(other.join(name)).unwrap().ino();
    assert_eq!(inode("a second name"), inode("usr/third"));
}

#[test]
#[ignore = "needs squashfs-tools; tests/run runs it"]
fn written_image_is_readable_by_unsquashfs_and_our_reader() {
    let place = tempfile::tempdir().unwrap();
    let (from, image) = (place.path().join("from"), place.path().join("image"));
    tree(&from);
    let mut file = std::fs::File::create(&image).unwrap();
    std::io::Write::write_all(&mut file, &[7; 4096]).unwrap();
    let size = write(&from, &mut file).unwrap();
    assert_eq!(std::fs::metadata(&image).unwrap().len(), 4096 + size);

    let theirs = place.path().join("theirs");
    let unsquashfs = Command::new("unsquashfs")
        .args(["-no-progress", "-o", "4096", "-d"])
        .args([&theirs, &image])
        .output()
        .expect("squashfs-tools are installed");
    assert!(unsquashfs.status.success(), "{}", String::from_utf8_lossy(&unsquashfs.stderr));
    same(&from, &theirs);

    let reader = SquashReader::open(std::fs::File::open(&image).unwrap(), 4096).unwrap();
    assert_eq!(reader.file("link").unwrap().unwrap(), b"#!/bin/sh\n");
    assert_eq!(reader.file("usr/none").unwrap(), None);
    assert_eq!(reader.names("many").unwrap().len(), 3000);
    let ours = place.path().join("ours");
    std::fs::create_dir(&ours).unwrap();
    extract(&reader, &ours).unwrap();
    same(&from, &ours);
}

#[test]
#[ignore = "needs squashfs-tools; tests/run runs it"]
fn mksquashfs_images_are_read_in_every_common_compression() {
    let place = tempfile::tempdir().unwrap();
    let from = place.path().join("from");
    tree(&from);
    for (compression, more) in [("gzip", "-always-use-fragments"), ("xz", ""), ("lz4", ""), ("zstd", ""), ("lzo", "")] {
        let image = place.path().join(compression);
        let options = ["-quiet", "-no-progress", "-comp", compression, more];
        let made = Command::new("mksquashfs")
            .args([&from, &image])
            .args(options.iter().filter(|option| !option.is_empty()))
            .output()
            .expect("squashfs-tools are installed");
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        let reader = SquashReader::open(std::fs::File::open(&image).unwrap(), 0);
        if compression == "lzo" {
            assert_eq!(reader.err().unwrap().to_string(), SquashError::Compression("lzo".into()).to_string());
            continue;
        }
        let to = place.path().join("to");
        std::fs::create_dir(&to).unwrap();
        extract(&reader.unwrap(), &to).unwrap();
        same(&from, &to);
        std::fs::remove_dir_all(&to).unwrap();
    }
}

/// Damaged images cause an error, never a panic, an endless loop or excessive use of memory.
#[test]
fn damaged_images_are_refused() {
    let place = tempfile::tempdir().unwrap();
    let from = place.path().join("from");
    std::fs::create_dir_all(from.join("a/b")).unwrap();
    std::fs::write(from.join("a/file"), "content").unwrap();
    symlink("a", from.join("link")).unwrap();
    let image = place.path().join("image");
    let mut file = std::fs::File::create(&image).unwrap();
    write(&from, &mut file).unwrap();
    let whole = std::fs::read(&image).unwrap();
    let to = place.path().join("to");
    for at in 0..whole.iter().rposition(|byte| *byte != 0).unwrap() {
        let mut damaged = whole.clone();
        damaged[at] ^= 0x55;
        std::fs::write(&image, &damaged).unwrap();
        std::fs::create_dir(&to).unwrap();
        if let Ok(reader) = SquashReader::open(std::fs::File::open(&image).unwrap(), 0) {
            let _ = extract(&reader, &to);
        }
        std::fs::remove_dir_all(&to).unwrap();
    }
}
