//! What a login on the node has: the user's shell, `/etc/environment`, and what the profiles export, such as `module`.

use std::{
    env,
    ffi::OsString,
    fs,
    io::{self, BufRead, BufReader},
    os::unix::{ffi::OsStringExt, fs::MetadataExt, process::CommandExt},
    path::Path,
    process::{Command, Stdio},
    sync::mpsc,
    thread,
    time::Duration,
};

use super::sys;

/// A profile may wait for a file server, or for input.
const PROFILE_TIMEOUT: Duration = Duration::from_secs(60);
/// Separates the variables from whatever the profiles print.
const OUTPUT_MARK: &str = "hoist-login-variables";
/// These describe the shell that has read the profiles.
const SHELL_STATE_VARIABLES: [&str; 4] = ["_", "OLDPWD", "PWD", "SHLVL"];

/// Returns the user's shell.
pub fn user_shell() -> String {
    let uid = fs::metadata("/proc/self").map(|own| own.uid().to_string()).unwrap_or_default();
    let shell_in = |passwd: &str| {
        let entry = passwd.lines().find(|line| line.split(':').nth(2) == Some(&uid))?;
        entry.split(':').nth(6).map(str::to_owned)
    };
    // A static program cannot load the modules that ask a directory service.
    let of_directory = || {
        let output = Command::new("timeout").args(["-s", "KILL", "10", "getent", "passwd", &uid]).output().ok()?;
        shell_in(&String::from_utf8_lossy(&output.stdout))
    };

    let listed = shell_in(&fs::read_to_string("/etc/passwd").unwrap_or_default()).or_else(of_directory);
    let is_usable =
        |shell: &String| !shell.ends_with("nologin") && !shell.ends_with("false") && Path::new(shell).is_file();
    listed.into_iter().chain(["/bin/bash".to_owned()]).find(is_usable).unwrap_or_else(|| "/bin/sh".to_owned())
}

/// Returns the variables that PAM gives to every login. Of the container's own, only `PATH` is replaced.
pub fn system_variables() -> Vec<(OsString, OsString)> {
    let texts = ["/etc/environment", "/etc/default/locale"].map(|file| fs::read_to_string(file).unwrap_or_default());
    let assigned = texts.iter().flat_map(|text| text.lines()).filter_map(parse_assignment);
    let added = assigned.filter(|(name, _)| *name == "PATH" || env::var_os(name).is_none());
    added.map(|(name, value)| (name.into(), value.into())).collect()
}

fn parse_assignment(line: &str) -> Option<(&str, &str)> {
    let line = line.trim();
    let (name, value) = line.strip_prefix("export ").unwrap_or(line).split_once('=')?;
    let unquoted = ['"', '\''].into_iter().find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
    let is_name = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    is_name.then_some((name, unquoted.unwrap_or(value)))
}

/// Returns a command that runs the user's shell as a login shell, which reads the profiles.
pub fn shell_command() -> Command {
    let shell = user_shell();
    let mut command = Command::new(&shell);
    command.arg0(format!("-{}", shell.rsplit('/').next().unwrap_or(&shell)));
    command.envs(system_variables()).env("SHELL", &shell);
    command
}

/// Returns all variables that a login shell exports. If the profiles fail, it says so and returns those of the system.
pub fn variables() -> Vec<(OsString, OsString)> {
    read_profiles().unwrap_or_else(|error| {
        eprintln!("hoist: cannot get the variables of a login: {error}; check /etc/profile and your own profile");
        system_variables()
    })
}

fn read_profiles() -> io::Result<Vec<(OsString, OsString)>> {
    let print_mark = format!("/usr/bin/printf '\\0%s\\0' {OUTPUT_MARK}");
    let mut command = shell_command();
    command.args(["-c", &format!("{print_mark}; /usr/bin/env -0; {print_mark}")]);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    sys::unblock_signals_for(&mut command);
    let mut shell = command.spawn()?;

    // A program that a profile leaves in the background keeps the pipe open, so the second mark ends the list.
    let output = BufReader::new(shell.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?);
    let (sender, receiver) = mpsc::channel::<Vec<_>>();
    thread::spawn(move || {
        let is_no_mark = |item: &Vec<u8>| item != OUTPUT_MARK.as_bytes();
        let items = output.split(0).map_while(Result::ok).skip_while(is_no_mark).skip(1).take_while(is_no_mark);
        sender.send(items.filter_map(|item| split_variable(&item)).collect())
    });

    let received = receiver.recv_timeout(PROFILE_TIMEOUT);
    shell.kill()?;
    let mut variables = received.map_err(|_| io::Error::other(format!("no answer within {PROFILE_TIMEOUT:?}")))?;
    shell.wait()?;

    variables.retain(|(name, _)| SHELL_STATE_VARIABLES.iter().all(|other| name != other));
    if variables.is_empty() { Err(io::Error::other("the shell exited early")) } else { Ok(variables) }
}

/// Splits `NAME=VALUE`.
pub fn split_variable(pair: &[u8]) -> Option<(OsString, OsString)> {
    let at = pair.iter().position(|byte| *byte == b'=')?;
    Some((OsString::from_vec(pair[..at].to_vec()), OsString::from_vec(pair[at + 1..].to_vec())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assignments_lose_their_quotes_and_comments_are_skipped() {
        let parsed = ["A=\"b c\"", " export B='$x'", "C=d=e", "#D=1", ""].map(parse_assignment);
        assert_eq!(parsed, [Some(("A", "b c")), Some(("B", "$x")), Some(("C", "d=e")), None, None]);
    }
}
