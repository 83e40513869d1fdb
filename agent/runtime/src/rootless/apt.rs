//! Settings for apt in single-id mode.
//!
//! Before downloading, apt switches to another user and verifies the switch, which fails in single-id mode.

use std::ffi::CString;
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::{CWD, Mode, OFlags};

const APT_CONFIG_PATH: &str = "/dev/apt.conf";
const APT_CONFIG_ENV_PREFIX: &str = "APT_CONFIG=";

/// Configures apt to download as root, unless the image has no apt or the variable is already set. Must be called
/// inside the container.
pub(crate) fn adapt(env: &mut Vec<CString>) {
    let is_set = env.iter().any(|variable| variable.to_bytes().starts_with(APT_CONFIG_ENV_PREFIX.as_bytes()));
    if is_set || !hoist_toolbox::ids::AvailableIds::is_single_id() || !Path::new("/etc/apt").is_dir() {
        return;
    }
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let is_there = match rustix::fs::openat(CWD, APT_CONFIG_PATH, flags, Mode::from_raw_mode(0o644)) {
        Ok(file) => write(&file),
        Err(error) => error == rustix::io::Errno::EXIST,
    };
    if is_there && let Ok(variable) = CString::new(format!("{APT_CONFIG_ENV_PREFIX}{APT_CONFIG_PATH}")) {
        env.push(variable);
    }
}

fn write(file: &OwnedFd) -> bool {
    rustix::io::write(file, b"APT::Sandbox::User \"root\";\n").is_ok()
}
