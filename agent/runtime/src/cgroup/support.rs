//! Finds out which limits the kernel offers, before a container has a cgroup.

use std::collections::HashSet;
use std::ffi::{OsStr, OsString};

use oci_spec::runtime::LinuxResources;

use super::{Cgroup, CgroupError, CgroupLayout, CgroupPath, io_error, limits};

/// In cgroup v2 and v1.
const EFFECTIVE_CPUS_FILES: [&str; 2] = ["cpuset.cpus.effective", "cpuset.effective_cpus"];

/// The files that a new cgroup has on this host.
#[derive(Debug)]
pub struct CgroupSupport {
    layout: &'static CgroupLayout,
    files: HashSet<OsString>,
    cpus: Option<String>,
}

impl CgroupSupport {
    /// Creates and removes a cgroup below `parent`: the root cgroup lacks many files that all others have.
    pub fn probe(parent: &str) -> Result<Self, CgroupError> {
        let name = hoist_toolbox::hex(&hoist_toolbox::random::<8>());
        let cgroup = Cgroup::create(&CgroupPath::new(format!("{parent}/probe-{name}"))?)?;
        let listed: Result<Vec<_>, _> = cgroup.directories().map(fs_err::read_dir).collect();
        let files = listed.map(|lists| lists.into_iter().flatten().flatten().map(|file| file.file_name()).collect());

        let cpu_files = cgroup.directories().flat_map(|dir| EFFECTIVE_CPUS_FILES.map(|name| dir.join(name)));
        let cpus = cpu_files.flat_map(std::fs::read_to_string).next();

        let layout = cgroup.layout();
        cgroup.delete_if_empty();
        Ok(Self { layout, cpus, files: files.map_err(io_error("list the files of a cgroup"))? })
    }

    /// Returns the list of CPUs that a new cgroup can be given; `None` without the cpuset controller.
    #[must_use]
    pub fn cpus(&self) -> Option<&str> {
        self.cpus.as_deref()
    }

    /// Returns whether cgroups have a file with one of these names.
    #[must_use]
    pub fn has_any(&self, names: &[&str]) -> bool {
        names.iter().any(|name| self.files.contains(OsStr::new(name)))
    }

    /// Fails for the first limit that cannot be set on this host.
    pub fn check(&self, resources: &LinuxResources) -> Result<(), CgroupError> {
        for write in limits::plan_for(self.layout, resources)? {
            if self.layout.with_controller(write.controller).is_none() {
                return Err(CgroupError::missing(write.what, write.controller));
            }
            if !self.has_any(&write.file.split('|').collect::<Vec<_>>()) {
                return Err(write.missing_file());
            }
        }
        Ok(())
    }
}
