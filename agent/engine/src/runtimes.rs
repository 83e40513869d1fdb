//! The OCI runtimes that containers can request by name: Hoist's own, those in the settings, and installed ones.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use hoist_runtime::supervisor::ExternalOciRuntime;

use crate::{EngineError, Result};

/// The name of Hoist's own runtime.
const BUILTIN_RUNTIME: &str = "hoist";
/// The name of Docker's default runtime; it means Hoist's own where no such program is installed.
const DOCKER_DEFAULT_RUNTIME: &str = "runc";
const CONTAINERD_DEFAULT_RUNTIME: &str = "io.containerd.runc.v2";
/// The name of NVIDIA's runtime, with which its guides start containers that use GPUs. It usually means Hoist's own,
/// which provides the GPUs that the image's variables request (`lifecycle/devices.rs`).
pub(crate) const NVIDIA_RUNTIME: &str = "nvidia";
/// Runtimes that need no settings if they are installed.
const AUTODETECTED_RUNTIMES: [&str; 2] = ["crun", "runc"];
/// Directories with programs for administrators, in case the daemon's `PATH` lacks them.
const SBIN_DIRS: [&str; 3] = ["/usr/local/sbin", "/usr/sbin", "/sbin"];

/// An OCI runtime from the settings, besides Hoist's own.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OciRuntime {
    /// The runtime's program: a path, or a name that is searched for in `PATH`.
    pub path: PathBuf,
    /// Passed to the program before the runtime's own command.
    pub args: Vec<String>,
}

/// The runtimes that containers can request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OciRuntimes {
    /// The runtimes from the settings, by name.
    pub others: BTreeMap<String, OciRuntime>,
    /// The runtime of containers that name none; `None` is Hoist's own.
    pub default: Option<String>,
}

impl OciRuntimes {
    /// Checks the settings.
    ///
    /// # Errors
    /// `InvalidParameter` for a reserved name, a runtime without a program, or an unknown default.
    pub fn check(&self) -> Result<()> {
        let refuse = |why: String| Err(EngineError::InvalidParameter(why));
        if self.others.contains_key(BUILTIN_RUNTIME) {
            return refuse(format!("runtime name {BUILTIN_RUNTIME:?} is reserved"));
        }
        if let Some(name) =
            self.others.iter().find(|(_, other)| other.path.as_os_str().is_empty()).map(|(name, _)| name)
        {
            return refuse(format!("runtime {name:?} has no path"));
        }
        // The program may be missing for now: only containers need it, and their start reports it.
        let name = self.default_name();
        if self.others.contains_key(name) { Ok(()) } else { self.find(name).map(drop) }
    }

    /// Returns the runtime of containers that name none.
    #[must_use]
    pub fn default_name(&self) -> &str {
        self.default.as_deref().filter(|name| !name.is_empty()).unwrap_or(BUILTIN_RUNTIME)
    }

    /// Returns all runtimes that can be requested now, with their programs and arguments.
    #[must_use]
    pub fn list(&self) -> BTreeMap<String, OciRuntime> {
        let installed = AUTODETECTED_RUNTIMES.into_iter().filter_map(|name| {
            let path = find_executable(Path::new(name))?;
            Some((name.to_owned(), OciRuntime { path, args: Vec::new() }))
        });
        let mut all: BTreeMap<String, OciRuntime> = installed.collect();
        let own = OciRuntime { path: BUILTIN_RUNTIME.into(), args: vec!["oci".into()] };
        if ["/proc/driver/nvidia/version", "/dev/dxg"].iter().any(|path| Path::new(path).exists()) {
            all.insert(NVIDIA_RUNTIME.into(), own.clone());
        }
        all.extend(self.others.clone());
        all.insert(BUILTIN_RUNTIME.into(), own);
        all
    }

    /// Returns the runtime with that name; `None` is Hoist's own.
    ///
    /// # Errors
    /// `InvalidParameter` if the name is unknown or the program is missing.
    pub(crate) fn find(&self, name: &str) -> Result<Option<ExternalOciRuntime>> {
        if name == BUILTIN_RUNTIME {
            return Ok(None);
        }
        let known = self.others.get(name).cloned();
        if name == CONTAINERD_DEFAULT_RUNTIME && known.is_none() {
            return self.find(DOCKER_DEFAULT_RUNTIME);
        }
        if name == NVIDIA_RUNTIME && known.as_ref().is_none_or(|other| find_executable(&other.path).is_none()) {
            // Settings that were written for Docker may name NVIDIA's program, which is not needed here.
            return Ok(None);
        }
        let usual =
            || AUTODETECTED_RUNTIMES.contains(&name).then(|| OciRuntime { path: name.into(), args: Vec::new() });
        let Some(other) = known.or_else(usual) else {
            let names = self.list().into_keys().collect::<Vec<_>>().join(", ");
            return Err(EngineError::InvalidParameter(format!(
                "unknown or invalid runtime name: {name} (available runtimes: {names})"
            )));
        };
        match find_executable(&other.path) {
            Some(program) => Ok(Some(ExternalOciRuntime { program, args: other.args })),
            // Docker's clients know the default runtime by this name.
            None if name == DOCKER_DEFAULT_RUNTIME && !self.others.contains_key(name) => Ok(None),
            None => Err(EngineError::InvalidParameter(format!(
                "runtime {name:?} cannot be used: executable {} not found",
                other.path.display()
            ))),
        }
    }
}

/// Returns the absolute path of an executable, which is given by path or by name.
fn find_executable(program: &Path) -> Option<PathBuf> {
    let executable = |path: &Path| {
        use std::os::unix::fs::PermissionsExt;
        std::fs::metadata(path).is_ok_and(|meta| meta.is_file() && meta.permissions().mode() & 0o111 != 0)
    };
    if program.components().count() > 1 {
        return std::path::absolute(program).ok().filter(|path| executable(path));
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    let places = std::env::split_paths(&path).chain(SBIN_DIRS.map(PathBuf::from));
    places.filter(|place| place.is_absolute()).map(|place| place.join(program)).find(|path| executable(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(name: &str, path: &str, default: Option<&str>) -> OciRuntimes {
        let other = OciRuntime { path: path.into(), args: vec!["--x".into()] };
        OciRuntimes { others: [(name.to_owned(), other)].into(), default: default.map(str::to_owned) }
    }

    #[test]
    fn runtime_names_resolve_to_executables() {
        let known = with("mine", "/bin/sh", Some("mine"));
        known.check().unwrap();
        assert_eq!(known.default_name(), "mine");
        assert_eq!(known.find("hoist").unwrap(), None);
        let found = known.find("mine").unwrap().unwrap();
        assert_eq!((found.program, found.args), ("/bin/sh".into(), vec!["--x".to_owned()]));
        assert_eq!(known.find("nvidia").unwrap(), None);
        assert_eq!(with("nvidia", "/no/such", Some("nvidia")).find("nvidia").unwrap(), None);
        assert!(with("nvidia", "/bin/sh", None).find("nvidia").unwrap().is_some());
        assert!(known.find("nope").unwrap_err().to_string().contains("hoist"));
        assert!(known.list().contains_key("mine"));
        let by_name = with("mine", "sh", None);
        assert!(by_name.find("mine").unwrap().unwrap().program.is_absolute());
    }

    #[test]
    fn invalid_runtime_settings_are_rejected() {
        for (runtimes, word) in [
            (with("hoist", "/bin/sh", None), "reserved"),
            (with("mine", "", None), "no path"),
            (with("mine", "/bin/sh", Some("other")), "other"),
        ] {
            let said = runtimes.check().unwrap_err().to_string();
            assert!(said.contains(word), "{said}");
        }
        OciRuntimes::default().check().unwrap();
        let missing = with("mine", "/no/such", Some("mine"));
        missing.check().unwrap();
        assert!(missing.find("mine").unwrap_err().to_string().contains("/no/such"));
    }
}
