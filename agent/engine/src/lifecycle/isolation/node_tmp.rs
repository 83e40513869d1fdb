//! Decides what a job on the node's files sees of the node's temporary directories.
//!
//! The job has its own, which must not hide what it was given to work with. So an entry such as `/tmp/project` stays
//! visible if the job's directories, arguments or variables lead into it, or its script names a program there.

use std::collections::BTreeSet;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Component, Path, PathBuf};

use hoist_proto::spec::{JobBatch, RunAs};

use super::scratch::TMP_DIRS;
use crate::inner::EngineInner;
use crate::record::ContainerRecord;

/// Variables that name a place for temporary files, which is what must not be shared.
const TMP_VARIABLES: [&str; 6] = ["TMPDIR", "SLURM_TMPDIR", "TMP", "TEMP", "TEMPDIR", "XDG_RUNTIME_DIR"];
/// Each entry takes a descriptor and a mount.
const MAX_ENTRIES: usize = 64;

/// What a job says about the files that it needs.
#[derive(Debug, Default)]
pub(in crate::lifecycle) struct NodeTmp {
    uid: u32,
    /// The directories in which it leaves results. They may not exist yet.
    dirs: Vec<PathBuf>,
    arguments: Vec<String>,
    variables: Vec<String>,
    script: String,
}

impl NodeTmp {
    pub(in crate::lifecycle) fn of(engine: &EngineInner, record: &ContainerRecord, run_as: &RunAs) -> Self {
        let Some(isolation) = record.spec.isolation.as_ref().filter(|isolation| !isolation.keep_tmp) else {
            return Self { dirs: TMP_DIRS.map(PathBuf::from).into(), ..Self::default() };
        };

        let config = &record.effective;
        let arguments = [config.entrypoint.as_slice(), config.command.as_slice()].concat();
        let given = isolation.node_dirs.iter().chain(&run_as.home).chain([&config.working_dir]);
        let dirs = given.map(PathBuf::from).chain(dirs_of_helper(&arguments)).collect();

        let read = |target: &str| {
            let copy = engine.file_copies(record).find(|(file, _)| file.target.starts_with(target));
            let bytes = copy.and_then(|(_, path)| std::fs::read(path).ok()).unwrap_or_default();
            String::from_utf8_lossy(&bytes).into_owned()
        };
        let mut variables = config.env.clone();
        variables.extend(read(JobBatch::NODE_VARIABLES_FILE).split('\0').map(str::to_owned));

        Self { uid: run_as.uid, dirs, arguments, variables, script: read(JobBatch::NODE_SCRIPT_DIR) }
    }

    /// Returns the paths to mount: entries of the temporary directories, or a whole one if the job's results go directly
    /// into it. Blocks, and must run with the user's rights.
    pub(in crate::lifecycle) fn visible_paths(&self) -> BTreeSet<String> {
        let dirs = self.dirs.iter().filter_map(|dir| dir.ancestors().find(|dir| dir.is_dir()));
        let dirs: Vec<PathBuf> = dirs.flat_map(with_real_path).collect();
        let shared: Vec<&str> =
            TMP_DIRS.into_iter().filter(|tmp| dirs.iter().any(|dir| dir == Path::new(tmp))).collect();

        let named = self.named_paths().filter(|path| entry_of(path).is_some()).flat_map(with_real_path);
        let entries = dirs.into_iter().chain(self.image_caches()).chain(named).filter_map(|path| entry_of(&path));

        let mut visible: BTreeSet<String> = shared.iter().map(|tmp| (*tmp).to_owned()).collect();
        for entry in entries.filter(|entry| !shared.iter().any(|tmp| entry.starts_with(tmp)) && entry.exists()) {
            visible.insert(entry.display().to_string());
            if visible.len() == MAX_ENTRIES {
                break;
            }
        }
        visible
    }

    fn named_paths(&self) -> impl Iterator<Item = &Path> {
        let pairs = self.variables.iter().filter_map(|variable| variable.split_once('='));
        let values = pairs.filter(|(name, _)| !TMP_VARIABLES.contains(name)).map(|(_, value)| value);
        let given = self.arguments.iter().map(String::as_str).chain(values).flat_map(|text| text.split([':', '=']));

        // Any other path in a script may be one that it takes for its own.
        let texts = self.arguments.iter().chain([&self.script]);
        let words = texts.flat_map(|text| text.split(|c: char| c.is_whitespace() || "\"'`;:=|&()<>!".contains(c)));
        let programs = words.map(Path::new).filter(|path| entry_of(path).is_some() && is_program(path));

        given.map(Path::new).chain(programs)
    }

    /// Returns where Hoist's own commands keep the user's images between jobs if the home is on a shared file system.
    fn image_caches(&self) -> impl Iterator<Item = PathBuf> {
        let of_apptainer = PathBuf::from(format!("/var/tmp/apptainer-cache-{}", self.uid));

        let mut texts = self.arguments.iter().chain([&self.script]);
        if texts.any(|text| text.contains("apptainer") || text.contains("singularity")) {
            // Without the directory, the job unpacks its images in its scratch space.
            let _ = std::fs::DirBuilder::new().mode(0o700).create(&of_apptainer);
        }

        // Anyone can create these names.
        let caches = [of_apptainer, format!("/var/tmp/hoist-{}", self.uid).into()];
        caches
            .into_iter()
            .filter(|dir| dir.symlink_metadata().is_ok_and(|meta| meta.is_dir() && meta.uid() == self.uid))
    }
}

/// Returns the directories in the options of the program that runs a script.
fn dirs_of_helper(arguments: &[String]) -> impl Iterator<Item = PathBuf> {
    let options = &arguments[..arguments.iter().position(|word| word == "--").unwrap_or(0)];

    options.windows(2).filter_map(|pair| match pair[0].as_str() {
        "--begin-in" => Some(PathBuf::from(&pair[1])),
        "--output" | "--error" => Path::new(&pair[1]).parent().map(Path::to_owned),
        _ => None,
    })
}

fn with_real_path(path: &Path) -> impl Iterator<Item = PathBuf> {
    std::iter::once(path.to_owned()).chain(path.canonicalize())
}

/// Returns the entry of a temporary directory in which a path lies.
fn entry_of(path: &Path) -> Option<PathBuf> {
    TMP_DIRS.iter().find_map(|tmp| match path.strip_prefix(tmp).ok()?.components().next()? {
        Component::Normal(name) => Some(Path::new(tmp).join(name)),
        _ => None,
    })
}

/// Also accepts what is in a `bin` directory, such as the `activate` of a virtual environment.
fn is_program(path: &Path) -> bool {
    let is_in_bin = path.iter().any(|part| part == "bin");
    path.metadata().is_ok_and(|meta| is_in_bin || meta.is_file() && meta.mode() & 0o111 != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_entries_that_the_job_was_given_stay_visible() {
        let entry = tempfile::tempdir_in("/tmp").unwrap();
        let dir = entry.path().display().to_string();
        std::fs::create_dir(entry.path().join("bin")).unwrap();
        std::fs::write(entry.path().join("bin/activate"), "").unwrap();
        let shows = |job: NodeTmp| job.visible_paths().contains(&dir);

        assert!(shows(NodeTmp { dirs: vec![entry.path().join("logs/%j")], ..NodeTmp::default() }));
        assert!(shows(NodeTmp { variables: vec![format!("PATH=/bin:{dir}/bin")], ..NodeTmp::default() }));
        assert!(shows(NodeTmp { arguments: vec![format!("--data={dir}")], ..NodeTmp::default() }));
        assert!(shows(NodeTmp { script: format!(". \"{dir}/bin/activate\""), ..NodeTmp::default() }));
        assert!(!shows(NodeTmp { script: format!("mkdir -p {dir}"), ..NodeTmp::default() }));
        assert!(!shows(NodeTmp { variables: vec![format!("TMPDIR={dir}")], ..NodeTmp::default() }));
    }

    #[test]
    fn output_directly_in_tmp_shares_the_directory() {
        let shares = |line: &str| {
            let arguments: Vec<String> = line.split(' ').map(str::to_owned).collect();
            let dirs = dirs_of_helper(&arguments).collect();
            NodeTmp { dirs, arguments, ..NodeTmp::default() }.visible_paths().contains("/tmp")
        };

        assert!(shares("hoist-batch --output /tmp/%j.out -- script"));
        assert!(!shares("hoist-batch -- script /tmp --output /tmp/model"));
    }
}
