//! The variables of the submitting shell that are exported to a Slurm script, as in `LR=0.1 sbatch train.sh`.

use crate::spec::CallerEnvironment;

/// Variables that describe this machine or this login, and would be wrong in a container.
const HOST_VARIABLES: &[&str] = &[
    "COLORTERM",
    "DISPLAY",
    "HOME",
    "LANG",
    "LANGUAGE",
    "LS_COLORS",
    "MAIL",
    "PATH",
    "PYTHONHOME",
    "SHELL",
    "TEMP",
    "TERM",
    "TMP",
    "TMPDIR",
    "TZ",
    "VIRTUAL_ENV",
    "WAYLAND_DISPLAY",
    "WINDOWID",
    "XAUTHORITY",
    "CDPATH",
];
/// Name prefixes of host-specific variables.
const HOST_VARIABLE_PREFIXES: &[&str] = &[
    "BASH", "CONDA_", "DBUS_", "DOCKER_", "GPG_", "LC_", "LD_", "NVIDIA_", "SBATCH_", "SRUN_", "SSH_", "SUDO_",
    "SYSTEMD_", "XDG_", "_CE_",
];
/// Variables that belong to this process or to an enclosing job, and would be wrong even on the node's own files.
const PROCESS_VARIABLES: &[&str] =
    &["_", "HOSTNAME", "INVOCATION_ID", "JOURNAL_STREAM", "NOTIFY_SOCKET", "OLDPWD", "PWD", "SHLVL", "XDG_RUNTIME_DIR"];
/// Name prefixes of the variables that describe a job or its step.
const JOB_VARIABLE_PREFIXES: &[&str] = &["CUDA_VISIBLE_", "HOIST_", "NVIDIA_VISIBLE_", "PMI_", "PMIX_", "SLURM"];
/// The variables with which a job's tasks find each other. A job that another one submits gets its own.
const RANK_VARIABLES: &[&str] = &["LOCAL_RANK", "LOCAL_WORLD_SIZE", "MASTER_ADDR", "MASTER_PORT", "RANK", "WORLD_SIZE"];
/// The maximum total size of exported variables, as each task of an array stores a copy. Environment modules need more
/// than is usual elsewhere.
const MAX_EXPORTED_BYTES: usize = 64 << 10;
const MAX_EXPORTED_BYTES_ON_NODE: usize = 512 << 10;

/// The variables of a shell that a script gets.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ExportedVariables {
    /// `NAME=VALUE`, each followed by a null byte. The container's variables take precedence over them.
    pub text: Vec<u8>,
    /// The names of those that exceed the maximum size.
    pub left_out: Vec<String>,
}

/// Returns the variables for a script that runs in an image, or with `on_node` on the node's own files.
pub fn shell_variables(around: &CallerEnvironment, on_node: bool) -> ExportedVariables {
    let begins = |name: &str, prefixes: &[&str]| prefixes.iter().any(|begin| name.starts_with(begin));
    let limit = if on_node { MAX_EXPORTED_BYTES_ON_NODE } else { MAX_EXPORTED_BYTES };
    let has_same_files = on_node && around.is_local();
    let is_in_job = around.var("HOIST_JOB_ID").is_some();
    let mut exported = ExportedVariables::default();
    for (name, value) in around.all() {
        let is_name = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        let is_of_host = !is_name || HOST_VARIABLES.contains(&name.as_str()) || begins(&name, HOST_VARIABLE_PREFIXES);
        let is_of_process =
            PROCESS_VARIABLES.contains(&name.as_str()) || is_in_job && RANK_VARIABLES.contains(&name.as_str());
        if is_of_process || begins(&name, JOB_VARIABLE_PREFIXES) || is_of_host && !has_same_files {
            continue;
        }
        if exported.text.len() + name.len() + value.len() < limit {
            exported.text.extend(format!("{name}={value}\0").into_bytes());
        } else {
            exported.left_out.push(name);
        }
    }
    exported
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_specific_variables_are_not_exported() {
        let shell = [
            ("LR", "0.1"),
            ("PATH", "/bin"),
            ("LC_ALL", "C"),
            ("BASH_FUNC_module%%", "() { :; }"),
            ("USER", "ann"),
            ("SLURM_JOB_ID", "1"),
        ];
        let exported = |on_node| shell_variables(&CallerEnvironment::for_test(&shell, "/"), on_node).text;
        assert_eq!(exported(false), b"LR=0.1\0USER=ann\0");
        assert_eq!(exported(true), b"BASH_FUNC_module%%=() { :; }\0LC_ALL=C\0LR=0.1\0PATH=/bin\0USER=ann\0");
    }
}
