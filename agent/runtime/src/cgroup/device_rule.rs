//! Rules that allow or deny access to devices.

/// `r`, `w` and `m` as bits of the kernel's BPF interface.
pub(super) const ACCESS_MKNOD: u32 = 1;
pub(super) const ACCESS_READ: u32 = 2;
pub(super) const ACCESS_WRITE: u32 = 4;
pub(super) const ACCESS_ALL: u32 = ACCESS_MKNOD | ACCESS_READ | ACCESS_WRITE;

/// A rule that allows or denies access to a set of devices.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct DeviceAccessRule {
    pub allow: bool,
    /// `b`, `c`, or both.
    pub kind: Option<DeviceNodeKind>,
    /// The major number; `None` matches any.
    pub major: Option<u32>,
    pub minor: Option<u32>,
    pub access: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DeviceNodeKind {
    Block,
    Char,
}
