//! The variables of the submitting shell that are exported to a Slurm script, as in `LR=0.1 sbatch train.sh`.

use crate::spec::CallerEnvironment;

/// Variables that describe this machine or this login, and would be wrong in a container.
const HOST_VARIABLES: &[&str] = &[
    "_",
    "COLORTERM",
    "DISPLAY",
    "HOME",
    "HOSTNAME",
    "INVOCATION_ID",
    "JOURNAL_STREAM",
    "LANG",
    "LANGUAGE",
    "LS_COLORS",
    "MAIL",
    "NOTIFY_SOCKET",
    "OLDPWD",
    "PATH",
    "PWD",
    "PYTHONHOME",
    "SHELL",
    "SHLVL",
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
    "BASH",
    "CONDA_",
    "CUDA_VISIBLE_",
    "DBUS_",
    "DOCKER_",
    "GPG_",
    "HOIST_",
    "LC_",
    "LD_",
    "NVIDIA_",
    "SBATCH_",
    "SLURM",
    "SRUN_",
    "SSH_",
    "SUDO_",
    "SYSTEMD_",
    "XDG_",
    "_CE_",
];
/// The maximum total size of exported variables. The rest are omitted, because each job of an array stores a copy.
const MAX_EXPORTED_BYTES: usize = 64 << 10;

/// Returns the variables as `NAME=VALUE`, each followed by a null byte. The image's variables take precedence over
/// them.
pub fn shell_variables(around: &CallerEnvironment) -> Vec<u8> {
    let mut text = String::new();
    for (name, value) in around.all() {
        let is_name = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        let stays = HOST_VARIABLES.contains(&name.as_str())
            || HOST_VARIABLE_PREFIXES.iter().any(|begin| name.starts_with(begin));
        if is_name && !stays && text.len() + name.len() + value.len() < MAX_EXPORTED_BYTES {
            text.push_str(&format!("{name}={value}\0"));
        }
    }
    text.into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_specific_variables_are_not_exported() {
        let shell =
            [("LR", "0.1"), ("PATH", "/bin"), ("LC_ALL", "C"), ("BASH_FUNC_module%%", "() { :; }"), ("USER", "ann")];
        assert_eq!(shell_variables(&CallerEnvironment::for_test(&shell, "/")), b"LR=0.1\0USER=ann\0");
    }
}
