//! Runs the programs that store credentials: `docker-credential-NAME`, which reads standard input and responds in JSON.

use std::{
    io::{Read, Write},
    process::{Command, Stdio},
    sync::mpsc,
    time::Duration,
};

use hoist_toolbox::json;
use serde::Deserialize;

use super::Credentials;
use crate::failure::Failure;

/// The timeout for a helper. It is long because some helpers prompt the user.
const HELPER_TIMEOUT: Duration = Duration::from_secs(60);

/// The message of a helper that has no credentials for a registry.
const NOT_FOUND_MESSAGE: &str = "credentials not found";

/// Returns the credentials that a helper has for a registry.
pub fn get(helper: &str, registry: &str) -> Result<Option<Credentials>, Failure> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct HelperResponse {
        username: String,
        secret: String,
    }
    let answer = match run(&program(helper), "get", registry, HELPER_TIMEOUT) {
        Ok(answer) => answer,
        Err(failure) if failure.message.contains(NOT_FOUND_MESSAGE) => return Ok(None),
        Err(failure) => return Err(failure),
    };
    let found: HelperResponse = json::from_str(&answer)
        .map_err(|err| Failure::new(format!("{} returned an invalid response: {err}", program(helper))))?;
    let mut credentials = Credentials { serveraddress: registry.to_owned(), ..Credentials::default() };
    if found.username == "<token>" {
        credentials.identitytoken = found.secret;
    } else {
        credentials.username = found.username;
        credentials.password = found.secret;
    }
    Ok(Some(credentials))
}

/// Stores credentials with a helper.
pub fn store(helper: &str, registry: &str, credentials: &Credentials) -> Result<(), Failure> {
    let (name, secret) = match credentials.identitytoken.as_str() {
        "" => (credentials.username.as_str(), credentials.password.as_str()),
        token => ("<token>", token),
    };
    let input = serde_json::json!({ "ServerURL": registry, "Username": name, "Secret": secret });
    run(&program(helper), "store", &input.to_string(), HELPER_TIMEOUT).map(drop)
}

/// Removes a registry's credentials from a helper; returns whether there were any.
pub fn erase(helper: &str, registry: &str) -> Result<bool, Failure> {
    match run(&program(helper), "erase", registry, HELPER_TIMEOUT) {
        Ok(_) => Ok(true),
        Err(failure) if failure.message.contains(NOT_FOUND_MESSAGE) => Ok(false),
        Err(failure) => Err(failure),
    }
}

fn program(helper: &str) -> String {
    format!("docker-credential-{helper}")
}

fn run(name: &str, verb: &str, input: &str, patience: Duration) -> Result<String, Failure> {
    let fail = |reason: &dyn std::fmt::Display| Failure::new(format!("{name} {verb} failed: {reason}"));
    let mut child = Command::new(name)
        .arg(verb)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::inherit())
        .spawn()
        .map_err(|err| {
            Failure::new(format!("cannot run {name}: {err}"))
                .hint("this credential helper is set in config.json and must be in PATH")
        })?;
    if let Some(mut stdin) = child.stdin.take() {
        // A small script may respond without reading its input.
        let _ = stdin.write_all(input.as_bytes());
    }
    let (done, ended) = mpsc::channel();
    let mut stdout = child.stdout.take();
    std::thread::spawn(move || {
        let mut text = Vec::new();
        let read = stdout.as_mut().map_or(Ok(0), |stdout| stdout.read_to_end(&mut text));
        let _ = done.send(read.map(|_| text));
    });
    let Ok(text) = ended.recv_timeout(patience) else {
        let _ = child.kill();
        let _ = child.wait();
        return Err(fail(&format!("no response within {} s", patience.as_secs_f32())));
    };
    let text = text.map_err(|err| fail(&err))?;
    let status = child.wait().map_err(|err| fail(&err))?;
    let text = String::from_utf8_lossy(&text).trim().to_owned();
    match status.success() {
        true => Ok(text),
        false if text.is_empty() => Err(fail(&status)),
        false => Err(fail(&text)),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    /// Runs this script as a helper, with more input than fits into a pipe.
    fn ask(script: &str, patience: Duration) -> Result<String, String> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("helper");
        std::fs::write(&path, format!("#!/bin/sh\n{script}\n")).unwrap();
        std::fs::set_permissions(&path, PermissionsExt::from_mode(0o755)).unwrap();
        run(path.to_str().unwrap(), "get", &"x".repeat(200_000), patience).map_err(|failure| failure.message)
    }

    #[test]
    fn helpers_that_ignore_input_time_out_or_fail_are_handled() {
        assert_eq!(ask("echo answer", HELPER_TIMEOUT), Ok("answer".to_owned()));
        assert!(ask("echo no key; exit 1", HELPER_TIMEOUT).unwrap_err().ends_with("get failed: no key"));
        assert!(ask("exit 3", HELPER_TIMEOUT).unwrap_err().contains("exit status: 3"));
        let slow = ask("exec <&- sleep 60", Duration::from_millis(200)).unwrap_err();
        assert!(slow.ends_with("no response within 0.2 s"), "{slow}");
        let missing = get("of-nobody", "r").unwrap_err();
        assert!(missing.message.starts_with("cannot run docker-credential-of-nobody"), "{}", missing.message);
    }
}
