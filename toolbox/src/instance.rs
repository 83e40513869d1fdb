//! Distinguishes the names and cgroups of daemons with different data roots on one machine.

use std::path::Path;

/// The default data root of the daemon.
pub const DEFAULT_DATA_ROOT: &str = "/var/lib/hoist";

/// Returns six characters that differ between data roots; an empty string for the default one.
pub fn instance(data: &Path) -> String {
    if data == Path::new(DEFAULT_DATA_ROOT) {
        return String::new();
    }
    // FNV-1a: the result must be the same in every version of the program.
    let hash =
        data.as_os_str().as_encoded_bytes().iter().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
        });
    format!("{:06x}", (hash ^ (hash >> 24) ^ (hash >> 48)) & 0xff_ffff)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instances_differ_by_data_root() {
        assert_eq!(instance(Path::new(DEFAULT_DATA_ROOT)), "");
        assert_eq!(instance(Path::new("/a")).len(), 6);
        assert_ne!(instance(Path::new("/a")), instance(Path::new("/b")));
    }
}
