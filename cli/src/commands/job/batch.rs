//! Prepares a script for its container: the file itself, the directory from which it was submitted, and its output
//! files.

use std::path::{Component, Path, PathBuf};

use hoist_proto::{
    signal::Signal,
    spec::{ContainerSpec, FileContent, FileMount, JobBatch, Mount, MountKind, RunAs},
};
use hoist_toolbox::SYSTEM_DIRS;

use super::{exported, linked_dirs, sbatch::SbatchOptions, script::JobScript, shell};
use crate::{args::job::SubmitFlags, failure::Failure, spec::CallerEnvironment};

/// The directory that contains the scripts in their containers.
const SCRIPT_SPOOL_DIR: &str = "/var/spool/hoist";
/// The beginning of the scripts with which `srun` and `salloc` run their command.
pub const COMMAND_SCRIPT_HEADER: &str = "#!/bin/sh\n# Runs the command of srun or salloc.\n";
/// Additional image directories that must not be hidden by a host mount.
const PROTECTED_IMAGE_DIRS: [&str; 6] = ["/", "/opt", "/usr/bin", "/usr/lib", "/usr/local", "/var"];

/// A script's additions to its job.
#[derive(Debug)]
pub struct PreparedScript {
    pub job: JobBatch,
    /// The script, and the variables of the submitting shell.
    files: Vec<FileMount>,
    mounts: Vec<PathBuf>,
    env: Vec<String>,
    /// Whether the script was written for Slurm, which gives programs 30 seconds to exit.
    pub is_for_slurm: bool,
    /// Whether the script lists its nodes, so that it needs each of them.
    pub separate_nodes: bool,
    /// The variables of the shell that the script does not get, because they are too large.
    pub left_out: Vec<String>,
}

/// The environment from which a script is submitted.
pub struct SubmitContext<'a> {
    pub around: &'a CallerEnvironment,
    /// Whether the daemon is on this machine and can access its files.
    pub is_local: bool,
    /// Whether there is an output file even if none was requested, as with `sbatch`.
    pub always_writes: bool,
    /// Whether the script runs on the node's own files.
    pub on_node: bool,
    /// Whether the job already has this command's directories at the same paths, so that none are mounted.
    pub has_same_files: bool,
}

/// Prepares a script: returns the additions to its job, and the command that runs it.
///
/// # Errors
/// Returns an error if an output file is in a directory that cannot be mounted into a container.
pub fn prepare(
    script: JobScript,
    flags: &mut SubmitFlags,
    arguments: Vec<String>,
    place: &SubmitContext<'_>,
) -> Result<(PreparedScript, Vec<String>), Failure> {
    let JobScript { name, text, slurm, .. } = script;
    let here = place.around.absolute(Path::new("."));
    let sent_to = flags.job.send.as_deref().map(super::send::target).transpose()?;
    let mut shown = usual_mounts(&slurm, place, &here);
    let chdir = slurm.chdir.as_ref().map(|dir| linked_dirs::resolve(&place.around.absolute(Path::new(dir)), &shown));
    shown.extend(chdir.clone().filter(|_| place.is_local && !place.has_same_files));
    let mut mounts = Vec::new();
    let mut command = vec![format!("{}/{}", JobBatch::HELPER_DIR, JobBatch::HELPER_NAMES[0])];
    let mut base = here.clone();
    if let Some(dir) = &chdir {
        // The directory may be on this machine or in the image.
        flags.process.workdir = flags.process.workdir.take().or(Some(dir.display().to_string()));
        if place.is_local && dir.is_dir() {
            base.clone_from(dir);
            add_host_mount(&mut mounts, dir);
        }
    }
    if (slurm.is_any || place.on_node) && place.is_local {
        add_host_mount(&mut mounts, &here);
        if flags.process.workdir.is_none() && flags.job.send.is_none() {
            command.extend(["--begin-in".to_owned(), here.display().to_string()]);
        }
    }
    let usual = if flags.job.array.is_some() { "slurm-%A_%a.out" } else { "slurm-%j.out" };
    let output = slurm.output.clone().or(place.always_writes.then(|| usual.to_owned()));
    for (flag, pattern) in [("--output", output), ("--error", slurm.error.clone()), ("--input", slurm.input.clone())] {
        let Some(pattern) = pattern else { continue };
        // The node does not have the directories of a remote client.
        if let Some(copy) = sent_to.as_ref().filter(|_| !place.is_local && Path::new(&pattern).is_relative()) {
            command.extend([flag.to_owned(), copy.join(&pattern).display().to_string()]);
            continue;
        }

        let path = linked_dirs::resolve(&base.join(&pattern), &shown);
        if path != Path::new("/dev/null") && !place.has_same_files {
            let dir = directory(&path);
            add_host_mount(&mut mounts, &dir);
            if !mounts.iter().any(|shown| dir.starts_with(shown)) {
                if flag == "--output" && slurm.output.is_none() {
                    continue;
                }
                return Err(Failure::usage(format!(
                    "{flag} {pattern:?}: {} cannot be mounted into a container; use a subdirectory",
                    dir.display()
                )));
            }
        }
        command.extend([flag.to_owned(), path.display().to_string()]);
    }
    if slurm.append {
        command.push("--append".to_owned());
    }
    if let Some(signal) = &flags.job.signal {
        let name = signal.split('@').next().unwrap_or_default();
        let number = name.parse::<Signal>().map_err(|error| Failure::usage(format!("--signal {signal:?}: {error}")))?;
        command.extend(["--warning".to_owned(), number.number().to_string()]);
        if slurm.warns_script {
            command.push("--warn-script".to_owned());
        }
    }
    let target = format!("{}/{name}", if place.on_node { JobBatch::NODE_SCRIPT_DIR } else { SCRIPT_SPOOL_DIR });
    command.extend(["--".to_owned(), target.clone()]);
    command.extend(arguments);
    let mut env = variables(&slurm, place, sent_to.as_deref().unwrap_or(&here));
    if slurm.is_any {
        // `srun` checks that a step does not request a different container than the job's.
        env.push(format!("HOIST_JOB_IMAGE={}", flags.job.image.as_deref().unwrap_or_default()));
        env.push(format!("HOIST_JOB_MOUNTS={}", slurm.mounts.join(",")));
        env.extend(shell::variables(slurm.propagate.as_deref(), &flags.resources.ulimit));
    }
    if slurm.mounts_home
        && let Some(home) = place.around.account().and_then(|account| account.home).or_else(|| place.around.var("HOME"))
    {
        add_host_mount(&mut mounts, Path::new(&home));
        env.push(format!("HOME={home}"));
    }
    if place.has_same_files {
        mounts.clear();
    }
    let tasks = if slurm.is_any { slurm.all_tasks() } else { 0 };
    let submitter = (slurm.is_any || place.on_node).then(|| submitter(&slurm, place));
    let job = JobBatch { tasks, array: None, once: slurm.once, submitter, ..JobBatch::default() };
    let content = FileContent::Inline(keep_shell_functions(text, place));
    let mut files = vec![FileMount { source: name, target, mode: Some(0o755), content, ..FileMount::default() }];
    let exports_all = slurm.is_any && !slurm.exports_listed;
    let mut exported =
        if exports_all { exported::shell_variables(place.around, place.on_node) } else { Default::default() };
    if place.always_writes && place.on_node && place.around.var("ENVIRONMENT").is_none() {
        // Profiles test this. In an image, the name may have another meaning.
        exported.text.extend(b"ENVIRONMENT=BATCH\0");
    }
    if exports_all || place.on_node {
        files.push(FileMount {
            source: "variables".to_owned(),
            target: if place.on_node { JobBatch::NODE_VARIABLES_FILE } else { JobBatch::VARIABLES_FILE }.to_owned(),
            mode: Some(0o644),
            content: FileContent::Inline(exported.text),
            ..FileMount::default()
        });
    }
    let (is_for_slurm, separate_nodes) = (slurm.is_any, slurm.listed_nodes.is_some());
    Ok((PreparedScript { job, files, mounts, env, is_for_slurm, separate_nodes, left_out: exported.left_out }, command))
}

/// Returns the directories of this machine that a script in an image gets without naming them.
fn usual_mounts(slurm: &SbatchOptions, place: &SubmitContext<'_>, here: &Path) -> Vec<PathBuf> {
    let mut mounts = Vec::new();
    if slurm.is_any && place.is_local && !place.has_same_files {
        add_host_mount(&mut mounts, here);
        submitter(slurm, place).home.iter().for_each(|home| add_host_mount(&mut mounts, Path::new(home)));
    }
    mounts
}

/// Lets Bash run the script of `srun` or `salloc` if functions such as `module` are exported, which other shells drop.
fn keep_shell_functions(text: Vec<u8>, place: &SubmitContext<'_>) -> Vec<u8> {
    let has_functions = || place.around.all().into_iter().any(|(name, _)| name.starts_with("BASH_FUNC_"));
    match text.strip_prefix(COMMAND_SCRIPT_HEADER.as_bytes()) {
        Some(rest) if place.on_node && has_functions() => [b"#!/bin/bash\n", rest].concat(),
        _ => text,
    }
}

fn submitter(slurm: &SbatchOptions, place: &SubmitContext<'_>) -> RunAs {
    let person = place.around.caller();
    let home = place.around.account().and_then(|account| account.home).filter(|_| !slurm.without_home);
    RunAs { uid: person.uid, gid: person.gid, groups: person.groups, home, ..RunAs::default() }
}

fn variables(slurm: &SbatchOptions, place: &SubmitContext<'_>, here: &Path) -> Vec<String> {
    let person = place.around.caller();
    let mut env = vec![
        format!("SLURM_SUBMIT_DIR={}", here.display()),
        format!("SLURM_SUBMIT_HOST={}", hoist_toolbox::host_name()),
        format!("SLURM_JOB_UID={}", person.uid),
        format!("SLURM_JOB_GID={}", person.gid),
    ];
    env.extend(slurm.variables());
    env
}

/// Returns the directory of a file whose name is not known yet: its longest existing part without a `%`.
fn directory(path: &Path) -> PathBuf {
    let has_letters = |part: &Component<'_>| part.as_os_str().to_string_lossy().contains('%');
    let known: PathBuf = path.parent().unwrap_or(path).components().take_while(|part| !has_letters(part)).collect();
    known.ancestors().find(|dir| dir.is_dir()).unwrap_or(Path::new("/")).to_owned()
}

/// Mounts a directory at its path on this machine, unless it is already mounted or would hide one of the image's own.
fn add_host_mount(mounts: &mut Vec<PathBuf>, dir: &Path) {
    if !SYSTEM_DIRS.iter().chain(&PROTECTED_IMAGE_DIRS).any(|own| dir == Path::new(own))
        && !mounts.iter().any(|shown| dir.starts_with(shown))
    {
        mounts.retain(|shown| !shown.starts_with(dir));
        mounts.push(dir.to_owned());
    }
}

impl PreparedScript {
    /// Adds the script to the container. Mounts and variables from other flags take precedence.
    pub fn add_to(self, container: &mut ContainerSpec) -> JobBatch {
        container.files.extend(self.files);
        for dir in self.mounts {
            let target = dir.display().to_string();
            if container.mounts.iter().all(|mount| mount.target != target) {
                let source = Some(target.clone());
                container.mounts.push(Mount {
                    kind: MountKind::Bind,
                    source,
                    target,
                    create_host_path: true,
                    ..Mount::default()
                });
            }
        }
        let name = |variable: &str| variable.split('=').next().unwrap_or_default().to_owned();
        let given: Vec<String> = container.env.iter().map(|variable| name(variable)).collect();
        container.env.extend(self.env.into_iter().filter(|variable| !given.contains(&name(variable))));
        // The program that runs the script handles this signal.
        container.stop_signal.get_or_insert_with(|| "SIGTERM".to_owned());
        self.job
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_directories_are_mounted_once_and_never_hide_image_directories() {
        let mut mounts = Vec::new();
        for dir in ["/home/ann/run", "/home/ann/run/logs", "/home/ann", "/usr", "/", "/data"] {
            add_host_mount(&mut mounts, Path::new(dir));
        }
        assert_eq!(mounts, [Path::new("/home/ann"), Path::new("/data")]);
        assert_eq!(directory(Path::new("/tmp/%x/logs/%j.out")), Path::new("/tmp"));
        assert_eq!(directory(Path::new("/tmp/no such directory/out")), Path::new("/tmp"));
    }
}
