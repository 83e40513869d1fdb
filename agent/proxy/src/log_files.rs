//! The two files of the access log.
//!
//! The proxy cannot rename files. It appends lines of JSON to the first file that is not full, and empties the older
//! one when both are.

use std::path::{Path, PathBuf};

pub(crate) fn paths(data_root: &Path) -> [PathBuf; 2] {
    ["access-0.log", "access-1.log"].map(|name| data_root.join("routes").join(name))
}
