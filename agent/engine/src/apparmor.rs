//! The default AppArmor profile of containers.
//!
//! Its rules stay in force when a container is given more capabilities than usual, or paths that are otherwise masked:
//! kernel settings cannot be changed, nothing can be mounted, and processes outside cannot be signalled or traced. The
//! kernel takes compiled profiles only, and the compiler comes with AppArmor.

use std::io::{self, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};

use hoist_toolbox::blocking;

/// The profile's name.
pub const DEFAULT_PROFILE_NAME: &str = "hoist-default";
/// Names that stand for the default profile: files written for Docker may name its own.
const DEFAULT_PROFILE_ALIASES: [&str; 2] = [DEFAULT_PROFILE_NAME, "docker-default"];
const APPARMOR_PARSER_PATHS: [&str; 2] = ["/usr/sbin/apparmor_parser", "/sbin/apparmor_parser"];
/// The version of the rules. Without it, a newer compiler would also enforce kinds of rules that did not exist when the
/// profile was written.
const APPARMOR_ABI_PATH: &str = "/etc/apparmor.d/abi/3.0";

const DEFAULT_PROFILE_RULES: &str = r#"
  capability,
  file,
  network,
  umount,
  signal (receive) peer=unconfined,
  # Other OCI runtimes send signals themselves, and some distributions have profiles for them.
  signal (receive) peer=runc,
  signal (receive) peer=crun,
  signal (send, receive) peer=hoist-default,
  ptrace (trace, tracedby, read, readby) peer=hoist-default,

  # seccomp cannot see the address family when a 32-bit program uses socketcall(2).
  deny network alg,
  deny mount,
  deny /proc/* w,
  deny /proc/{acpi,asound,bus,driver,fs,irq,scsi,sys,tty}/** w,
  deny /proc/{kcore,kmem,mem,sysrq-trigger} rwklx,
  deny /sys/{block,bus,class,dev,devices,hypervisor,kernel,module,power}/** wklx,
  deny /sys/fs/[^c]*/** wklx,
  deny /sys/{firmware,devices/virtual/powercap,kernel/security}/** rwklx,
"#;

/// Whether this process has tried to load the profile, and whether it succeeded the last time.
static PROFILE_LOADED: Mutex<Option<bool>> = Mutex::new(None);

/// Returns the default profile, loaded into the kernel; `None` if the kernel has no AppArmor or its compiler is missing.
pub(crate) async fn default_profile() -> Option<&'static str> {
    if !is_enabled() {
        return None;
    }
    blocking(|| ensure().then_some(DEFAULT_PROFILE_NAME)).await
}

/// Returns the profile for a container's processes. `default` is the default profile if there is one.
pub(crate) fn choose<'a>(asked: Option<&'a str>, default: Option<&'a str>) -> Option<&'a str> {
    match asked {
        Some("unconfined") => None,
        Some(name) if !DEFAULT_PROFILE_ALIASES.contains(&name) => Some(name),
        _ => default,
    }
}

fn is_enabled() -> bool {
    std::fs::read("/sys/module/apparmor/parameters/enabled").is_ok_and(|text| text.starts_with(b"Y"))
}

/// Loads the profile unless it is loaded already. It may have been removed, because some tools unload unknown profiles.
fn ensure() -> bool {
    let mut loaded = PROFILE_LOADED.lock().unwrap_or_else(PoisonError::into_inner);
    let is_there = || {
        let profiles = std::fs::read_to_string("/sys/kernel/security/apparmor/profiles").ok()?;
        Some(profiles.lines().any(|line| line.split(' ').next() == Some(DEFAULT_PROFILE_NAME)))
    };
    match *loaded {
        Some(true) if is_there() != Some(false) => return true,
        Some(false) => return false,
        _ => {}
    }
    let own_label = fs_err::read_to_string("/proc/self/attr/apparmor/current")
        .or_else(|_| fs_err::read_to_string("/proc/self/attr/current"));
    let result = run_parser(&["--replace", "--skip-cache"], &profile_text(&own_label.unwrap_or_default()));
    if let Err(error) = &result {
        tracing::warn!(%error, "cannot load the default AppArmor profile: containers run without one");
    }
    *loaded.insert(result.is_ok())
}

/// Returns the source of the default profile. Supervisors inherit `daemon_label`, such as `hoist (unconfined)`, and must
/// be able to signal their containers.
fn profile_text(daemon_label: &str) -> String {
    let abi = if Path::new(APPARMOR_ABI_PATH).exists() { "abi <abi/3.0>,\n" } else { "" };
    let is_plain = |name: &&str| name.chars().all(|c| c.is_ascii_alphanumeric() || "/-_.".contains(c));
    let daemon = daemon_label.split_whitespace().next().filter(is_plain).filter(|name| *name != "unconfined");
    let daemon = daemon.map(|name| format!("  signal (receive) peer={name},\n")).unwrap_or_default();
    let flags = "flags=(attach_disconnected, mediate_deleted)";
    format!("{abi}profile {DEFAULT_PROFILE_NAME} {flags} {{{DEFAULT_PROFILE_RULES}{daemon}}}\n")
}

fn run_parser(options: &[&str], profile: &str) -> io::Result<()> {
    let missing = || io::Error::other("apparmor_parser is missing: install the package apparmor");
    let compiler = APPARMOR_PARSER_PATHS.iter().find(|path| Path::new(path).exists()).ok_or_else(missing)?;
    let mut child = Command::new(compiler)
        .args(options)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        stdin.write_all(profile.as_bytes())?;
    }
    let output = child.wait_with_output()?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr).trim().replace('\n', "; ");
    Err(io::Error::other(format!("{compiler}: {said}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn docker_default_is_an_alias_of_the_default_profile() {
        for (asked, got) in [
            (None, Some(DEFAULT_PROFILE_NAME)),
            (Some("docker-default"), Some(DEFAULT_PROFILE_NAME)),
            (Some("unconfined"), None),
            (Some("mine"), Some("mine")),
        ] {
            assert_eq!(choose(asked, Some(DEFAULT_PROFILE_NAME)), got);
        }
        assert_eq!((choose(Some(DEFAULT_PROFILE_NAME), None), choose(Some("mine"), None)), (None, Some("mine")));
    }

    #[test]
    #[ignore = "needs the package apparmor; tests/run runs it"]
    fn default_profile_compiles_and_accepts_signals_from_the_daemon() {
        for label in ["", "unconfined\n", "hoist (unconfined)\n", "/usr/bin/hoist (enforce)\n", "a//&b (mixed)\n"] {
            run_parser(&["--skip-kernel-load", "--skip-cache"], &profile_text(label)).unwrap();
        }
        assert!(profile_text("hoist (unconfined)\n").contains("signal (receive) peer=hoist,"));
    }
}
