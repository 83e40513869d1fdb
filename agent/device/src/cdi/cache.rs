//! The CDI specifications of a machine: all files in some directories, which are read again when one of them changes.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use super::{CdiDevice, CdiSpec, ContainerEdits, QualifiedName, read};
use crate::{DeviceError, Result};

/// The usual directories of specifications. A later directory takes precedence.
pub const SPEC_DIRS: [&str; 2] = ["/etc/cdi", "/var/run/cdi"];

/// All specifications. An invalid file does not affect the others.
#[derive(Debug, Default)]
pub struct CdiSpecCache {
    dirs: Vec<PathBuf>,
    seen: Vec<SpecFileStamp>,
    specs: Vec<CachedSpecFile>,
    errors: Vec<DeviceError>,
}

/// A fingerprint that changes whenever the specification file changes.
type SpecFileStamp = (PathBuf, u64, Option<SystemTime>, u64);

#[derive(Debug)]
struct CachedSpecFile {
    path: PathBuf,
    /// The index of the file's directory.
    rank: usize,
    spec: CdiSpec,
}

/// A device as described in a file.
#[derive(Debug, Clone, Copy)]
pub struct CdiDeviceRef<'a> {
    pub path: &'a Path,
    pub spec: &'a CdiSpec,
    pub device: &'a CdiDevice,
}

impl CdiDeviceRef<'_> {
    /// The edits for every device of the file.
    pub fn common(&self) -> &ContainerEdits {
        &self.spec.container_edits
    }
}

impl CdiSpecCache {
    /// Returns an empty cache. Files are only read by [`refresh`](Self::refresh).
    pub fn new(dirs: Vec<PathBuf>) -> Self {
        Self { dirs, ..Self::default() }
    }

    pub fn dirs(&self) -> &[PathBuf] {
        &self.dirs
    }

    /// Reads the files that have changed; returns whether there were any.
    pub fn refresh(&mut self) -> bool {
        let seen = self.look();
        if seen == self.seen {
            return false;
        }
        self.specs.clear();
        self.errors.clear();
        for (path, ..) in &seen {
            let rank = self.dirs.iter().rposition(|dir| path.parent() == Some(dir)).unwrap_or(0);
            match read(path) {
                Ok(spec) => self.specs.push(CachedSpecFile { path: path.clone(), rank, spec }),
                Err(error) => self.errors.push(error),
            }
        }
        self.seen = seen;
        true
    }

    fn look(&self) -> Vec<SpecFileStamp> {
        use std::os::unix::fs::MetadataExt;
        let mut found = Vec::new();
        for dir in &self.dirs {
            let mut files: Vec<SpecFileStamp> = std::fs::read_dir(dir)
                .into_iter()
                .flatten()
                .flatten()
                .map(|entry| entry.path())
                .filter(|path| path.extension().is_some_and(|ending| ending == "json" || ending == "yaml"))
                .filter_map(|path| {
                    let meta = std::fs::metadata(&path).ok().filter(std::fs::Metadata::is_file)?;
                    Some((path, meta.len(), meta.modified().ok(), meta.ino()))
                })
                .collect();
            files.sort();
            found.extend(files);
        }
        found
    }

    /// Returns the errors in files.
    pub fn errors(&self) -> &[DeviceError] {
        &self.errors
    }

    /// Returns each device once, sorted by name, without those in conflict.
    pub fn devices(&self) -> BTreeMap<QualifiedName, CdiDeviceRef<'_>> {
        let names = self.specs.iter().flat_map(|file| {
            file.spec
                .devices
                .iter()
                .map(|device| QualifiedName { kind: file.spec.kind.clone(), name: device.name.clone() })
        });
        names.filter_map(|name| self.find(&name).ok().map(|found| (name.clone(), found))).collect()
    }

    /// Returns the device with this name.
    ///
    /// # Errors
    /// `Conflict` if several files of the highest precedence describe it. `NoSuchDevice` also contains the errors in
    /// files, because the device may be described in one of these.
    pub fn find(&self, name: &QualifiedName) -> Result<CdiDeviceRef<'_>> {
        let having = self.specs.iter().filter(|file| file.spec.kind == name.kind).filter_map(|file| {
            let device = file.spec.devices.iter().find(|device| device.name == name.name)?;
            Some((file, device))
        });
        let mut having: Vec<_> = having.collect();
        let top = having.iter().map(|(file, _)| file.rank).max();
        having.retain(|(file, _)| Some(file.rank) == top);
        match having[..] {
            [(file, device)] => Ok(CdiDeviceRef { path: &file.path, spec: &file.spec, device }),
            [] => Err(DeviceError::NoSuchDevice { name: name.to_string(), hint: self.hint(name) }),
            _ => Err(DeviceError::Conflict {
                name: name.to_string(),
                paths: having.iter().map(|(file, _)| file.path.clone()).collect(),
            }),
        }
    }

    fn hint(&self, name: &QualifiedName) -> String {
        let errors: Vec<String> = self.errors.iter().map(ToString::to_string).collect();
        if !errors.is_empty() {
            return errors.join("; ");
        }
        let devices = self.devices();
        let siblings: Vec<&str> =
            devices.keys().filter(|other| other.kind == name.kind).map(|other| other.name.as_str()).collect();
        if !siblings.is_empty() {
            return format!("{} has {}", name.kind, siblings.join(", "));
        }
        let dirs: Vec<String> = self.dirs.iter().map(|dir| dir.display().to_string()).collect();
        format!("no file in {} describes the kind {}", dirs.join(", "), name.kind)
    }
}
