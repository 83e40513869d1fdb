//! Why a machine refuses user namespaces to ordinary users, and what would allow them.

use std::io;
use std::path::Path;

/// Why an ordinary user's daemon cannot run.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RootlessError {
    /// The machine does not allow the operation; contains the setting or the command that would allow it.
    #[error("an ordinary user cannot {what} on this machine: {remedy}")]
    Forbidden {
        /// The operation.
        what: &'static str,
        /// How an administrator can allow the operation.
        remedy: String,
    },
    /// The subordinate ids that own the existing files are no longer there.
    #[error(
        "images and containers belong to subordinate ids that cannot be mapped any more ({0}): restore them, or remove \
         the data root as root"
    )]
    Lost(String),
    /// A system call failed.
    #[error("cannot {what}")]
    Io {
        /// The operation.
        what: &'static str,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
}

fn setting(name: &str) -> Option<u64> {
    std::fs::read_to_string(Path::new("/proc/sys").join(name)).ok()?.trim().parse().ok()
}

/// Turns the kernel's refusal into an error that names the responsible setting.
pub(super) fn explain(what: &'static str, error: io::Error) -> RootlessError {
    let remedy = match error.raw_os_error() {
        Some(libc::ENOSPC) => {
            let limit = setting("user/max_user_namespaces").map_or("reached".into(), |limit| limit.to_string());
            format!(
                "its limit for user namespaces is {limit}; an administrator can raise it with: sysctl -w \
                 user.max_user_namespaces=15000"
            )
        }
        Some(libc::EPERM | libc::EACCES) => {
            if setting("kernel/apparmor_restrict_unprivileged_userns") == Some(1) {
                let program = std::env::current_exe().unwrap_or_else(|_| "/usr/bin/hoist".into());
                let profile = apparmor_profile(&program);
                format!(
                    "AppArmor allows user namespaces only to programs with a profile. An administrator can write this \
                     one to /etc/apparmor.d/hoist and load it with \"apparmor_parser -r /etc/apparmor.d/hoist\":\n\n{profile}"
                )
            } else if setting("kernel/unprivileged_userns_clone") == Some(0) {
                "an administrator can allow it with: sysctl -w kernel.unprivileged_userns_clone=1".into()
            } else {
                "a security module or, in a container, its system call filter forbids user namespaces".into()
            }
        }
        _ => return RootlessError::Io { what, source: error },
    };
    RootlessError::Forbidden { what, remedy }
}

/// Returns an AppArmor profile that allows a program to create user namespaces, and restricts nothing.
#[must_use]
pub fn apparmor_profile(program: &Path) -> String {
    let mut path = program.display().to_string();
    if !path.chars().all(|c| c.is_ascii_alphanumeric() || "/._-+".contains(c)) {
        // Quote the path, because a space would end it and some characters would be treated as patterns.
        path = path.chars().flat_map(|c| r#"\"{}[]*?^"#.contains(c).then_some('\\').into_iter().chain([c])).collect();
        path = format!("\"{path}\"");
    }
    format!(
        "abi <abi/4.0>,\ninclude <tunables/global>\n\nprofile hoist {path} flags=(unconfined) {{\n  userns,\n\n  include if \
         exists <local/hoist>\n}}\n"
    )
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn shipped_apparmor_profile_matches_printed_one() {
        let shipped = include_str!("../../../../contrib/apparmor/hoist");
        assert_eq!(apparmor_profile(Path::new("/usr/bin/hoist")), shipped);
        let unusual = apparmor_profile(Path::new("/home/ann b/{x}/hoist"));
        assert!(unusual.contains(r#"profile hoist "/home/ann b/\{x\}/hoist" flags"#), "{unusual}");
    }

    #[test]
    fn user_namespace_error_names_the_responsible_setting() {
        let full = explain("make a user namespace", io::Error::from_raw_os_error(libc::ENOSPC)).to_string();
        assert!(full.contains("sysctl -w user.max_user_namespaces="), "{full}");
        let other = explain("make a user namespace", io::Error::from_raw_os_error(libc::EINVAL));
        assert_matches!(other, RootlessError::Io { .. });
    }
}
