//! The shells and the environment of a session. On the node's files they are those of OpenSSH's server. In an image no
//! profile is read, as `/etc/profile` would replace the image's `PATH`.

use std::{collections::BTreeMap, env, ffi::OsString, fs, io::IsTerminal, path::Path, process::Command};

use super::{login, scratch};

/// The directory of this program, which also has Slurm's commands in a session with an image.
pub const HELPER_DIR: &str = "/.hoist/bin";
/// The `PATH` that the owner or the partition has given to a session on the node's files.
const CHOSEN_PATH_VARIABLE: &str = "HOIST_SESSION_PATH";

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
