//! Apptainer's images, which users download from anywhere.

use std::fs;
use std::os::fd::AsFd;
use std::path::Path;

use hoist_apptainer::sif::SifImage;
use hoist_apptainer::squashfs::{SquashReader, extract};
use hoist_image::unpack::remove_tree;

use super::archives::directory;

/// Fuzzes a squashfs file system. Nothing outside the destination directory may change.
pub fn squashfs(data: &[u8]) {
    let place = directory();
    let path = place.path().join("image");
    fs::write(&path, data).expect("cannot write the file");
    if let Ok(reader) = SquashReader::open(fs::File::open(&path).expect("cannot open the file"), 0) {
        read_and_extract(&reader, place.path(), data);
    }
}

/// A `.sif` file: its descriptors, and the file system that they point to.
pub fn sif(data: &[u8]) {
    let place = directory();
    let path = place.path().join("image");
    fs::write(&path, data).expect("cannot write the file");
    let Ok(image) = SifImage::open(&path) else { return };
    for object in &image.objects {
        let _ = (object.kind.name(), object.partition.as_ref().map(|partition| partition.describe()));
    }
    if let Ok(reader) = image.root() {
        read_and_extract(&reader, place.path(), data);
    }
}

/// `place` contains only the file `image`, whose contents are `data`.
fn read_and_extract(reader: &SquashReader, place: &Path, data: &[u8]) {
    for dir in ["", "dir", "link"] {
        for name in reader.names(dir).unwrap_or_default().iter().take(16) {
            let _ = reader.file(&format!("{dir}/{name}"));
        }
    }
    let root = place.join("root");
    fs::create_dir(&root).expect("cannot create the directory");
    let _ = extract(reader, &root);

    assert_eq!(fs::read_dir(place).expect("a listing").count(), 2, "something was created outside of the root");
    assert!(fs::read(place.join("image")).expect("the image should exist") == data, "the file outside has changed");
    let parent = fs::File::open(place).expect("cannot open the directory");
    remove_tree(parent.as_fd(), b"root").expect("cannot remove the unpacked files");
}
