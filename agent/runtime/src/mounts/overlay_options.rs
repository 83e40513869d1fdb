//! The options of a writable overlay.

use std::io;
use std::path::Path;

use hoist_toolbox::ids::AvailableIds;

/// With an index, the upper directory could not be used again after a crash of the machine. The other two features
/// record renames and changes of metadata in attributes that an image's layer cannot represent.
const PLAIN_OPTIONS: [(&str, &str); 3] = [("index", "off"), ("redirect_dir", "off"), ("metacopy", "off")];
const FEATURE_ATTRIBUTES: [&str; 2] = ["trusted.overlay.redirect", "trusted.overlay.metacopy"];

/// Returns the options for an overlay with this upper directory.
pub(crate) fn for_upper(upper: &Path) -> &'static [(&'static str, &'static str)] {
    // The files are missing until the module is loaded.
    let is_off = |feature: &str| {
        fs_err::read(format!("/sys/module/overlay/parameters/{feature}")).is_ok_and(|value| value.starts_with(b"N"))
    };
    // In a user namespace, overlayfs never uses these features.
    let need_not_disable = AvailableIds::are_mapped() || is_off("redirect_dir") && is_off("metacopy");
    // Earlier releases left them to the kernel's defaults, and files with such attributes need them to be readable.
    if need_not_disable || has_feature_attributes(upper).unwrap_or(true) { &PLAIN_OPTIONS[..1] } else { &PLAIN_OPTIONS }
}

fn has_feature_attributes(upper: &Path) -> io::Result<bool> {
    let mut directories = vec![upper.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in fs_err::read_dir(directory)? {
            let entry = entry?;
            let path = entry.path();
            if FEATURE_ATTRIBUTES.iter().any(|name| rustix::fs::lgetxattr(&path, *name, &mut [0u8; 0][..]).is_ok()) {
                return Ok(true);
            }
            if entry.file_type()?.is_dir() {
                directories.push(path);
            }
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs root; tests/run runs it"]
    fn attributes_of_renamed_and_changed_files_are_found() {
        for name in FEATURE_ATTRIBUTES {
            let upper = tempfile::tempdir().unwrap();
            let deep = upper.path().join("a/b");
            fs_err::create_dir_all(&deep).unwrap();
            assert!(!has_feature_attributes(upper.path()).unwrap());
            rustix::fs::setxattr(&deep, name, b"/c", rustix::fs::XattrFlags::empty()).unwrap();
            assert!(has_feature_attributes(upper.path()).unwrap());
        }
    }
}
