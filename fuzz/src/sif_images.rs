//! Apptainer's images, which users download from anywhere.

use std::fs;
use std::os::fd::AsFd;
use std::path::Path;

use hoist_apptainer::sif::Image;
use hoist_apptainer::squashfs::{Reader, extract};
use hoist_image::unpack::remove_tree;

use super::archives::directory;

/// A squashfs file system. Nothing outside of the directory that it is unpacked to changes.
pub fn squashfs(data: &[u8]) {
    let place = directory();
    let path = place.path().join("image");
    fs::write(&path, data).expect("a file can be written");
    if let Ok(reader) = Reader::open(fs::File::open(&path).expect("the file can be opened"), 0) {
        read_and_extract(&reader, place.path(), data);
    }
}

/// A `.sif` file: its descriptors, and the file system that they point to.
pub fn sif(data: &[u8]) {
    let place = directory();
    let path = place.path().join("image");
    fs::write(&path, data).expect("a file can be written");
    let Ok(image) = Image::open(&path) else { return };
    for object in &image.objects {
        let _ = (object.kind.name(), object.partition.as_ref().map(|partition| partition.describe()));
    }
    if let Ok(reader) = image.root() {
        read_and_extract(&reader, place.path(), data);
    }
}

/// `place` contains only the file `image`, whose contents are `data`.
fn read_and_extract(reader: &Reader, place: &Path, data: &[u8]) {
    for dir in ["", "dir", "link"] {
        for name in reader.names(dir).unwrap_or_default().iter().take(16) {
            let _ = reader.file(&format!("{dir}/{name}"));
        }
    }
    let root = place.join("root");
    fs::create_dir(&root).expect("a directory can be made");
    let _ = extract(reader, &root);

    assert_eq!(fs::read_dir(place).expect("a listing").count(), 2, "something was made outside of the root");
    assert!(fs::read(place.join("image")).expect("the image is there") == data, "the file outside has changed");
    let parent = fs::File::open(place).expect("the directory can be opened");
    remove_tree(parent.as_fd(), b"root").expect("whatever was unpacked can be removed");
}
