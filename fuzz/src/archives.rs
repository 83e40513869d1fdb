//! Fuzz targets for archives, which are unpacked to the file system.

use std::fs;
use std::os::fd::AsFd;
use std::path::Path;

use hoist_image::unpack::{UnpackOptions, remove_tree, unpack};
use hoist_image::{ImageStore, RegistryOptions};

const TAR_BLOCK_BYTES: usize = 512;

/// Fuzzes a layer or an archive for `cp`. Nothing outside the destination directory may change.
pub fn archive(data: &[u8]) {
    let data = with_fixed_checksums(data);
    let place = directory();
    let (root, outside) = (place.path().join("root"), place.path().join("outside"));
    for whiteouts in [true, false] {
        fs::create_dir(&root).expect("cannot create the directory");
        fs::write(&outside, "untouched").expect("cannot write the file");
        let before = fs::metadata(&outside).expect("the file should exist");
        let options = UnpackOptions { whiteouts, no_overwrite_dir_non_dir: !whiteouts, ..UnpackOptions::default() };
        let dir = fs::File::open(&root).expect("cannot open the directory");
        let _ = unpack(dir.as_fd(), &*data, &options);

        let mut names: Vec<_> =
            fs::read_dir(place.path()).expect("a listing").flatten().map(|e| e.file_name()).collect();
        names.sort();
        assert_eq!(names, ["outside", "root"], "something was created outside of the root");
        assert_eq!(fs::read(&outside).expect("the file should exist"), b"untouched");
        let after = fs::symlink_metadata(&outside).expect("the file should exist");
        assert_eq!(look(&before), look(&after), "the file outside has changed");
        let parent = fs::File::open(place.path()).expect("cannot open the directory");
        remove_tree(parent.as_fd(), b"root").expect("cannot remove the unpacked files");
    }
}

/// Fuzzes the input of `load`: images with their layers and documents.
pub fn image_archive(data: &[u8]) {
    let data = with_fixed_checksums(data);
    let place = directory();
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("cannot create the runtime");
    runtime.block_on(async {
        let images =
            ImageStore::open(place.path(), RegistryOptions::default()).await.expect("cannot open an empty store");
        if let Ok(loaded) = images.load(std::io::Cursor::new(data), Vec::new(), std::sync::Arc::new(())).await {
            for image in loaded {
                images.get(&image.id.to_string()).await.expect("a loaded image should exist");
            }
        }
    });
}

/// Creates a temporary directory, in memory if possible.
pub(super) fn directory() -> tempfile::TempDir {
    let shm = Path::new("/dev/shm");
    let parent = if shm.is_dir() { shm.to_owned() } else { std::env::temp_dir() };
    tempfile::Builder::new().prefix("hoist-fuzz-").tempdir_in(parent).expect("cannot create the directory")
}

fn look(metadata: &fs::Metadata) -> (u32, u32, u32, u64, std::time::SystemTime) {
    use std::os::unix::fs::MetadataExt;
    let modified = metadata.modified().expect("cannot read the modification time");
    (metadata.mode(), metadata.uid(), metadata.gid(), metadata.nlink(), modified)
}

/// Corrects the checksums of all headers. Otherwise every changed byte would be found by its checksum, and the code
/// after that check would never be tested.
fn with_fixed_checksums(data: &[u8]) -> Vec<u8> {
    const CHECKSUM_FIELD: std::ops::Range<usize> = 148..156;
    let mut data = data.to_vec();
    let mut at = 0;
    while let Some(header) = data.get_mut(at..at + TAR_BLOCK_BYTES) {
        if header.iter().any(|byte| *byte != 0) {
            header[CHECKSUM_FIELD].fill(b' ');
            let sum: u32 = header.iter().map(|byte| u32::from(*byte)).sum();
            header[CHECKSUM_FIELD].copy_from_slice(format!("{sum:06o}\0 ").as_bytes());
        }
        let digits = header[124..136].iter().copied().skip_while(|byte| *byte == b' ');
        let size = digits
            .take_while(u8::is_ascii_digit)
            .fold(0usize, |size, digit| size.saturating_mul(8).saturating_add(usize::from(digit - b'0')));
        at = at
            .saturating_add(TAR_BLOCK_BYTES)
            .saturating_add(size.div_ceil(TAR_BLOCK_BYTES).saturating_mul(TAR_BLOCK_BYTES));
    }
    data
}
