//! Recognises file systems that several machines share, on a system that cannot be a node.

use std::path::Path;

/// Even a network's file system has another path on the nodes than here, so its files are sent like any others.
pub fn is_on_shared_file_system(_path: &Path) -> bool {
    false
}
