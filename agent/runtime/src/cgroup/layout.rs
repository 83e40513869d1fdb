//! Detects which cgroup hierarchies this host has, and where they are mounted.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use super::CgroupPath;

const CGROUP_MOUNT_ROOT: &str = "/sys/fs/cgroup";

/// One mounted hierarchy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CgroupHierarchy {
    mount: PathBuf,
    /// The name of the hierarchy's directory under `/sys/fs/cgroup`.
    name: String,
    controllers: Vec<String>,
    /// `name=…`: another program's hierarchy without controllers.
    named: Option<String>,
    v2: bool,
}

impl CgroupHierarchy {
    pub(crate) fn is_v2(&self) -> bool {
        self.v2
    }

    /// Returns the names of the controllers, separated by spaces.
    pub(crate) fn controllers(&self) -> String {
        self.controllers.join(" ")
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn has(&self, controller: &str) -> bool {
        self.controllers.iter().any(|known| known == controller)
    }

    /// Returns the directory of a cgroup in this hierarchy.
    pub(crate) fn directory(&self, path: &CgroupPath) -> PathBuf {
        self.mount.join(path.as_str())
    }

    pub(crate) fn root(&self) -> &Path {
        &self.mount
    }

    /// Returns whether containers are placed in this hierarchy: it has controllers, or is the unified one.
    pub(crate) fn holds_containers(&self) -> bool {
        self.named.is_none()
    }

    /// Returns the directory's aliases: a hierarchy with several controllers has one alias per controller.
    pub(crate) fn aliases(&self) -> impl Iterator<Item = &str> {
        let several = !self.v2 && self.controllers.len() > 1;
        self.controllers.iter().map(String::as_str).filter(move |name| several && *name != self.name)
    }

    /// Returns the options that `mount` needs to show this hierarchy.
    pub(crate) fn mount_options(&self) -> Vec<String> {
        if self.v2 {
            return Vec::new();
        }
        match &self.named {
            Some(name) => vec!["none".into(), format!("name={name}")],
            None => self.controllers.clone(),
        }
    }
}

/// All hierarchies of the host.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct CgroupLayout {
    hierarchies: Vec<CgroupHierarchy>,
}

impl CgroupLayout {
    /// Detects the hierarchies once and caches them: their mounts do not change while a program runs.
    pub(crate) fn get() -> io::Result<&'static CgroupLayout> {
        static CGROUP_LAYOUT: OnceLock<CgroupLayout> = OnceLock::new();
        if let Some(layout) = CGROUP_LAYOUT.get() {
            return Ok(layout);
        }
        let found = if hoist_toolbox::ids::AvailableIds::are_mapped() { Self::delegated() } else { Self::detect()? };
        Ok(CGROUP_LAYOUT.get_or_init(|| found))
    }

    pub(crate) fn hierarchies(&self) -> &[CgroupHierarchy] {
        &self.hierarchies
    }

    /// Returns the unified hierarchy if it is the only one.
    pub(crate) fn pure_v2(&self) -> Option<&CgroupHierarchy> {
        match self.hierarchies.as_slice() {
            [only] if only.v2 => Some(only),
            _ => None,
        }
    }

    /// Returns the unified hierarchy, if the host has one, alone or beside others.
    pub(crate) fn v2(&self) -> Option<&CgroupHierarchy> {
        self.hierarchies.iter().find(|hierarchy| hierarchy.v2)
    }

    /// Returns the hierarchy that has a controller.
    pub(crate) fn with_controller(&self, controller: &str) -> Option<&CgroupHierarchy> {
        self.hierarchies.iter().find(|hierarchy| hierarchy.has(controller))
    }

    /// Returns the part of the unified hierarchy that an ordinary user may change: this process's cgroup, if it is
    /// delegated to the user. Otherwise the layout is empty, and containers stay in the daemon's cgroup.
    fn delegated() -> Self {
        let found = Self::detect().ok().and_then(|all| {
            let mut hierarchy = all.hierarchies.into_iter().find(|hierarchy| hierarchy.v2)?;
            let list = std::fs::read_to_string("/proc/self/cgroup").ok()?;
            let own = list.lines().find_map(|line| line.strip_prefix("0::"))?;
            // An earlier daemon may have moved the user's processes there, to make room for containers beside them.
            let own = own.strip_suffix(NON_CONTAINER_CGROUP).filter(|above| above.ends_with('/')).unwrap_or(own);
            hierarchy.mount = hierarchy.mount.join(own.trim_start_matches('/'));
            rustix::fs::access(&hierarchy.mount, rustix::fs::Access::WRITE_OK).ok()?;
            let controllers = std::fs::read_to_string(hierarchy.mount.join("cgroup.controllers")).ok()?;
            hierarchy.controllers = controllers.split_whitespace().map(str::to_owned).collect();
            Some(hierarchy)
        });
        Self { hierarchies: found.into_iter().collect() }
    }

    fn detect() -> io::Result<Self> {
        if magic(Path::new(CGROUP_MOUNT_ROOT)) == Some(libc::CGROUP2_SUPER_MAGIC) {
            return Ok(Self { hierarchies: vec![unified(Path::new(CGROUP_MOUNT_ROOT), "")?] });
        }
        let list = std::fs::read_to_string("/proc/self/cgroup")?;
        let mut hierarchies = Vec::new();
        for line in list.lines() {
            let mut fields = line.splitn(3, ':');
            let (Some(number), Some(controllers)) = (fields.next(), fields.next()) else {
                continue;
            };
            if number == "0" {
                let found = ["unified", "systemd"].into_iter().find_map(|name| {
                    let path = Path::new(CGROUP_MOUNT_ROOT).join(name);
                    (magic(&path) == Some(libc::CGROUP2_SUPER_MAGIC)).then_some((path, name))
                });
                if let Some((path, name)) = found {
                    hierarchies.push(unified(&path, name)?);
                }
                continue;
            }
            if let Some(hierarchy) = legacy(controllers) {
                hierarchies.push(hierarchy);
            }
        }
        if hierarchies.is_empty() {
            return Err(io::Error::new(io::ErrorKind::NotFound, "no cgroup hierarchy is mounted under /sys/fs/cgroup"));
        }
        Ok(Self { hierarchies })
    }
}

fn magic(path: &Path) -> Option<libc::c_long> {
    rustix::fs::statfs(path).ok().map(|stat| stat.f_type)
}

fn unified(mount: &Path, name: &str) -> io::Result<CgroupHierarchy> {
    let controllers = std::fs::read_to_string(mount.join("cgroup.controllers"))?;
    Ok(CgroupHierarchy {
        mount: mount.to_owned(),
        name: name.to_owned(),
        controllers: controllers.split_whitespace().map(str::to_owned).collect(),
        named: None,
        v2: true,
    })
}

/// Finds a v1 hierarchy by its list of controllers. Its directory is named after the list, or after one of them.
fn legacy(list: &str) -> Option<CgroupHierarchy> {
    let named = list.strip_prefix("name=");
    let controllers: Vec<String> =
        if named.is_some() { Vec::new() } else { list.split(',').map(str::to_owned).collect() };
    let names = named.into_iter().chain([list]).chain(controllers.iter().map(String::as_str));
    let name = names
        .into_iter()
        .find(|name| magic(&Path::new(CGROUP_MOUNT_ROOT).join(name)) == Some(libc::CGROUP_SUPER_MAGIC))?;
    Some(CgroupHierarchy {
        mount: Path::new(CGROUP_MOUNT_ROOT).join(name),
        name: name.to_owned(),
        named: named.map(str::to_owned),
        controllers: controllers.clone(),
        v2: false,
    })
}

/// The cgroup for processes that are not in a container.
pub(super) const NON_CONTAINER_CGROUP: &str = "hoist-outside";
