//! The oldest kernel that can run containers.

/// The version that added `mount_setattr`, the newest feature that every container needs.
pub const MIN_KERNEL_VERSION: (u32, u32) = (5, 12);

/// Returns the running kernel's release, such as `6.1.0-18-amd64`.
pub fn release() -> String {
    rustix::system::uname().release().to_string_lossy().into_owned()
}

/// Explains in one sentence why a kernel of this release is too old, if it is.
pub fn too_old(release: &str) -> Option<String> {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map_while(|number| number.parse::<u32>().ok());
    let version = (numbers.next()?, numbers.next()?);
    let (major, minor) = MIN_KERNEL_VERSION;
    (version < MIN_KERNEL_VERSION)
        .then(|| format!("Linux {release} is too old: Hoist needs Linux {major}.{minor} or later"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_kernels_are_reported() {
        for good in ["5.12.0", "6.1.0-18-amd64", "5.15.0-91-generic", "10.0", "unheard-of", ""] {
            assert_eq!(too_old(good), None, "{good}");
        }
        for old in ["4.18.0-553.el8_10.x86_64", "5.4.0-190-generic", "5.10.0-28-amd64"] {
            let said = too_old(old).unwrap();
            assert_eq!(said, format!("Linux {old} is too old: Hoist needs Linux 5.12 or later"));
        }
    }
}
