//! The shells and the environment of a session. On the node's files they are those of OpenSSH's server. In an image no
//! profile is read, as `/etc/profile` would replace the image's `PATH`.

use std::{collections::BTreeMap, env, ffi::OsString, fs, io::IsTerminal, path::Path, process::Command};

use super::{login, scratch};

/// The directory of this program, which also has Slurm's commands in a session with an image.
pub const HELPER_DIR: &str = "/.hoist/bin";
/// The `PATH` that the owner or the partition has given to a session on the node's files.
const CHOSEN_PATH_VARIABLE: &str = "HOIST_SESSION_PATH";
/// The scripts with which a `.sif` image sets its variables, including those of the image that it was built from.
const SIF_SCRIPTS_DIR: &str = "/.singularity.d/env";
/// These describe the shell that has read the scripts, or are Apptainer's prompt.
const IGNORED_SIF_VARIABLES: [&str; 5] = ["_", "OLDPWD", "PS1", "PWD", "SHLVL"];

type Variables = BTreeMap<OsString, OsString>;

/// Returns the user's shell, for a command or for a login.
pub fn shell(line: Option<&str>) -> Command {
    let program = login::user_shell();
    let is_login = line.is_none() && has_node_files();

    let mut command = if is_login { login::shell_command() } else { Command::new(&program) };
    command.envs(variables(login::system_variables)).env("SHELL", &program);
    if std::io::stdin().is_terminal() {
        command.envs(fs::read_link("/proc/self/fd/0").map(|terminal| ("SSH_TTY", terminal)));
    }

    if let Some(line) = line {
        command.args(["-c", line]);
    } else if is_login && env::var_os(CHOSEN_PATH_VARIABLE).is_some() {
        command.args(["-c", &format!(r#"exec /usr/bin/env PATH="${CHOSEN_PATH_VARIABLE}":"$PATH" "$SHELL""#)]);
    }
    command
}

/// Returns the variables of a web editor, which may come from a module or from `pip install --user`.
pub fn server_variables() -> Variables {
    let mut variables = variables(login::variables);
    if let Ok(home) = env::var("HOME") {
        variables.entry("PATH".into()).or_default().push(format!(":{home}/.local/bin"));
    }
    variables
}

fn has_node_files() -> bool {
    env::var_os("HOIST_SESSION_FILES").is_some_and(|files| files == "node")
}

fn variables(of_node: fn() -> Vec<(OsString, OsString)>) -> Variables {
    let mut variables = Variables::from_iter(scratch::variables());
    if has_node_files() {
        variables.extend(of_node());
    } else if Path::new(SIF_SCRIPTS_DIR).is_dir() {
        variables.extend(sif_variables(&variables));
    }

    let path = variables.entry("PATH".into()).or_insert_with(|| env::var_os("PATH").unwrap_or_default());
    if let Some(chosen) = env::var_os(CHOSEN_PATH_VARIABLE).filter(|chosen| chosen != path) {
        *path = [chosen, path.clone()].join(":".as_ref());
    }
    if Path::new(HELPER_DIR).join("sbatch").exists() {
        path.push(format!(":{HELPER_DIR}"));
    }
    variables
}

/// In a job, the image's entrypoint reads the scripts. A login does not pass through that.
fn sif_variables(given: &Variables) -> Variables {
    let shell = if Path::new("/bin/bash").exists() { "/bin/bash" } else { "/bin/sh" };
    let read = format!(r#"for script in {SIF_SCRIPTS_DIR}/*.sh; do command . "$script"; done >/dev/null 2>&1"#);

    let mut command = Command::new(shell);
    // With this variable, Bash would read `~/.bashrc` too.
    command.envs(given).env_remove("SSH_CLIENT");
    command.args(["-c", &format!("{read}; exec /bin/cat /proc/self/environ")]);
    let printed = command.output().map(|output| output.stdout).unwrap_or_default();
    if printed.is_empty() {
        eprintln!("hoist: cannot get the image's variables; check /bin/cat and the scripts in {SIF_SCRIPTS_DIR}");
    }

    let variables = printed.split(|byte| *byte == 0).filter_map(login::split_variable);
    variables.filter(|(name, _)| IGNORED_SIF_VARIABLES.iter().all(|ignored| name != ignored)).collect()
}
