//! Gives programs their node's settings that keep MPI, NCCL and the like on real network interfaces.
//!
//! The agent derives the settings. They are applied here, just before a program starts, because only its variables and
//! the files that it sees show whether the user or the site has chosen interfaces already.

use std::{
    collections::BTreeMap,
    env,
    ffi::{OsStr, OsString},
    fs::{self, File},
    io::{self, Read},
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::Command,
};

/// The agent's file, with a `NAME=value` on each line. Only jobs with several tasks on the nodes' network have it.
const DEFAULTS_FILE: &str = "/.hoist/network/defaults";
/// The settings in the environment that are not the user's, separated by spaces. A user's `off` prevents all of them.
const APPLIED_VARIABLE: &str = "HOIST_NETWORK_DEFAULTS";
/// The maximum size of a job's script.
const MAX_TEXT_BYTES: u64 = 4 << 20;

/// Open MPI fails if it gets both a list to include and one to exclude.
const CONFLICTS: [(&str, &str); 2] =
    [("OMPI_MCA_btl_tcp_if_exclude", "btl_tcp_if_include"), ("OMPI_MCA_oob_tcp_if_exclude", "oob_tcp_if_include")];

/// `hoist-network COMMAND [ARG...]`: replaces this process with the command of a job that has no script.
pub fn main(arguments: &[OsString]) -> Result<u8, String> {
    let (program, arguments) = arguments.split_first().ok_or("the command is missing")?;
    let mut command = Command::new(program);
    apply(command.args(arguments), false);

    let error = command.exec();
    eprintln!("cannot run {}: {error}", Path::new(program).display());
    Ok(if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 })
}

/// Adds this node's settings to a command, in place of those that it inherits from another node. Unless `is_cleared`,
/// the command also has this process's variables.
pub fn apply(command: &mut Command, is_cleared: bool) {
    if let Ok(defaults) = fs::read_to_string(DEFAULTS_FILE) {
        apply_defaults(command, is_cleared, &defaults);
    }
}

/// Removes the settings from a command that submits a job, which may run on nodes with other interfaces.
pub fn forget(command: &mut Command) {
    remove_applied(command, &mut variables_of(command, false));
}

fn apply_defaults(command: &mut Command, is_cleared: bool, defaults: &str) {
    let mut variables = variables_of(command, is_cleared);
    let inherited = variables.get(APPLIED_VARIABLE).cloned();
    remove_applied(command, &mut variables);

    let choices = UserChoices::new(command, variables);
    let mut applied = Vec::new();
    for (name, value) in defaults.lines().filter_map(|line| line.split_once('=')) {
        // What was left to the user in a script stays so in its steps.
        let is_left = inherited.as_ref().is_some_and(|inherited| !inherited.contains(name));
        if !is_left && !choices.cover(name) {
            command.env(name, value);
            applied.push(format!("{name}={value}"));
        }
    }

    command.env(APPLIED_VARIABLE, if applied.is_empty() { "off".to_owned() } else { applied.join(" ") });
}

fn variables_of(command: &Command, is_cleared: bool) -> BTreeMap<String, String> {
    let text = |word: &OsStr| word.to_string_lossy().into_owned();
    let own = env::vars_os().filter(|_| !is_cleared);
    let mut variables: BTreeMap<String, String> = own.map(|(name, value)| (text(&name), text(&value))).collect();

    for (name, value) in command.get_envs() {
        match value {
            Some(value) => variables.insert(text(name), text(value)),
            None => variables.remove(&text(name)),
        };
    }
    variables
}

/// Removes the settings that were applied earlier, unless the user has changed them since.
fn remove_applied(command: &mut Command, variables: &mut BTreeMap<String, String>) {
    let applied = variables.remove(APPLIED_VARIABLE).unwrap_or_default();
    for (name, value) in applied.split(' ').filter_map(|setting| setting.split_once('=')) {
        command.env_remove(APPLIED_VARIABLE);
        if variables.get(name).is_some_and(|now| now == value) {
            variables.remove(name);
            command.env_remove(name);
        }
    }
}

/// The places in which a user or a site may have chosen interfaces.
struct UserChoices {
    variables: BTreeMap<String, String>,
    /// The command line, and the script that it runs.
    text: String,
}

impl UserChoices {
    fn new(command: &Command, variables: BTreeMap<String, String>) -> Self {
        let words: Vec<&OsStr> = std::iter::once(command.get_program()).chain(command.get_args()).collect();
        let line = words.iter().map(|word| word.to_string_lossy().into_owned());

        // The script is the program, or the first argument of its interpreter.
        let dir = command.get_current_dir().unwrap_or(Path::new("."));
        let scripts = words.iter().take(2).filter_map(|word| read_text(&dir.join(word)));

        Self { variables, text: line.chain(scripts).collect::<Vec<_>>().join("\n") }
    }

    /// Returns whether setting this variable would override or contradict a choice.
    fn cover(&self, name: &str) -> bool {
        let conflict = CONFLICTS.iter().find(|(own, _)| *own == name).map(|(_, other)| *other);
        let has_conflict = conflict.is_some_and(|other| {
            self.variables.contains_key(&format!("OMPI_MCA_{other}")) || mentions(&self.text, other)
        });

        let unquoted = self.text.replace('"', "");
        let has_fallback =
            unquoted.contains(&format!("export {name}=${{{name}:-")) || unquoted.contains(&format!("${{{name}:="));

        self.variables.contains_key(name) || has_conflict || has_fallback || self.is_in_files(name)
    }

    /// Returns whether a library's configuration files have a setting over which this variable would take precedence.
    fn is_in_files(&self, name: &str) -> bool {
        let (setting, files) = match name {
            "OMPI_MCA_btl_tcp_if_exclude" => ("btl_tcp_if_", self.open_mpi_files()),
            "OMPI_MCA_oob_tcp_if_exclude" => ("oob_tcp_if_", self.open_mpi_files()),
            "NCCL_SOCKET_IFNAME" => {
                let usual = [self.in_home(".nccl.conf"), "/etc/nccl.conf".into()];
                (name, self.paths("NCCL_CONF_FILE").chain(usual).collect())
            }
            "UCX_CONFIG_DIR" => {
                ("UCX_NET_DEVICES", self.installed("ucx/ucx.conf").chain([self.in_home("ucx.conf")]).collect())
            }
            _ if name.starts_with("FI_") => (name, self.installed("libfabric.conf").collect()),
            _ => return false,
        };
        files.iter().filter_map(|file| read_text(file)).any(|text| mentions(&text, setting))
    }

    fn open_mpi_files(&self) -> Vec<PathBuf> {
        let named = self.paths("OMPI_MCA_mca_base_param_files").chain(self.paths("OMPI_MCA_mca_param_files"));
        let usual = [self.in_home(".openmpi/mca-params.conf"), "/etc/openmpi/openmpi-mca-params.conf".into()];
        let of_module = self.paths("MPI_SYSCONFIG").map(|dir| dir.join("openmpi-mca-params.conf"));
        named.chain(usual).chain(of_module).chain(self.installed("openmpi-mca-params.conf")).collect()
    }

    /// Returns a file's path in `/etc`, and in the `etc` of each installation on the path, such as a module's.
    fn installed(&self, file: &'static str) -> impl Iterator<Item = PathBuf> {
        let dirs = self.paths("PATH").map(|dir| dir.join("../etc"));
        dirs.chain(["/etc".into()]).map(move |dir| dir.join(file))
    }

    fn in_home(&self, file: &str) -> PathBuf {
        Path::new(self.variables.get("HOME").map_or("/", String::as_str)).join(file)
    }

    fn paths(&self, variable: &'static str) -> impl Iterator<Item = PathBuf> {
        self.variables.get(variable).into_iter().flat_map(|list| list.split([':', ','])).map(PathBuf::from)
    }
}

/// Returns the content of a regular file, unless it is binary or large.
fn read_text(path: &Path) -> Option<String> {
    fs::metadata(path).ok().filter(|meta| meta.is_file() && meta.len() <= MAX_TEXT_BYTES)?;
    io::read_to_string(File::open(path).ok()?.take(MAX_TEXT_BYTES)).ok()
}

/// Returns whether a text names a setting, other than in a comment or to read a variable.
fn mentions(text: &str, setting: &str) -> bool {
    let is_read = |before: &str| before.trim_end_matches("OMPI_MCA_").ends_with(['$', '{']);
    let mut lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    lines.any(|line| line.match_indices(setting).any(|(at, _)| !is_read(&line[..at])))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MPI: &str = "OMPI_MCA_btl_tcp_if_exclude=lo,br0";
    const NCCL: &str = "NCCL_SOCKET_IFNAME==eth0";

    fn applied(line: &str, variables: &[(&str, &str)]) -> BTreeMap<String, String> {
        let mut command = Command::new("sh");
        command.args(["-c", line]).envs(variables.iter().copied());
        apply_defaults(&mut command, true, &format!("{MPI}\n{NCCL}\n"));
        variables_of(&command, true)
    }

    #[test]
    fn choices_in_scripts_variables_and_files_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(".nccl.conf"), "NCCL_SOCKET_IFNAME=ib0\n").unwrap();
        let both = format!("{MPI} {NCCL}");

        for (line, variable, expected) in [
            ("# btl_tcp_if_include\necho $OMPI_MCA_btl_tcp_if_include", None, both.as_str()),
            ("mpirun --mca btl_tcp_if_include eth1 ./a", None, NCCL),
            ("export NCCL_SOCKET_IFNAME=\"${NCCL_SOCKET_IFNAME:-ib0}\"", None, MPI),
            ("", Some(("OMPI_MCA_btl_tcp_if_include", "eth1")), NCCL),
            ("", Some(("NCCL_SOCKET_IFNAME", "ib0")), MPI),
            ("", Some(("HOME", dir.path().to_str().unwrap())), MPI),
            ("", Some((APPLIED_VARIABLE, "off")), "off"),
        ] {
            assert_eq!(applied(line, variable.as_slice())[APPLIED_VARIABLE], expected, "{line} {variable:?}");
        }
    }

    #[test]
    fn a_step_replaces_another_nodes_settings_unless_the_user_changed_them() {
        for (inherited, expected) in [("=enp1", "=eth0"), ("ib0", "ib0")] {
            let variables = [(APPLIED_VARIABLE, "NCCL_SOCKET_IFNAME==enp1"), ("NCCL_SOCKET_IFNAME", inherited)];
            assert_eq!(applied("", &variables)["NCCL_SOCKET_IFNAME"], expected);
        }
    }
}
