//! Runs the programs that store credentials: `docker-credential-NAME`, which reads standard input and responds in JSON.
//!
//! Every call blocks. A helper's standard error is the caller's, because some helpers prompt the user there.

use std::{
    io::{self, Read, Write},
    process::{Command, Stdio},
    sync::mpsc,
    time::Duration,
};

use serde::Deserialize;

use crate::json;

/// It is long because some helpers prompt the user.
const HELPER_TIMEOUT: Duration = Duration::from_secs(60);

/// How the helpers' protocol says that there are no credentials for a registry.
const NOT_FOUND_MESSAGE: &str = "credentials not found";

/// The user name with which the helpers' protocol marks a secret as an identity token.
const TOKEN_USER: &str = "<token>";

/// What a helper stores for a registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoredLogin {
    Password { username: String, password: String },
    IdentityToken(String),
}

/// A helper did not do what it was asked for.
#[derive(Debug, thiserror::Error)]
pub enum HelperError {
    #[error("invalid credential helper {0:?}: expected a name without a slash")]
    InvalidName(String),
    #[error("cannot run {program}: {cause}")]
    Start { program: String, cause: io::Error },
    #[error("{program} {verb} failed: {reason}")]
    Failed { program: String, verb: &'static str, reason: String },
    #[error("{program} returned an invalid response: {reason}")]
    InvalidResponse { program: String, reason: String },
}

/// Returns the login that a helper has for a registry.
///
/// # Errors
/// Fails if the helper cannot be run, fails, or does not respond in time.
pub fn get(helper: &str, registry: &str) -> Result<Option<StoredLogin>, HelperError> {
    #[derive(Default, Deserialize)]
    #[serde(default, rename_all = "PascalCase")]
    struct HelperResponse {
        username: String,
        secret: String,
    }

    let program = program(helper)?;
    let Some(output) = unless_not_found(run(&program, "get", registry, HELPER_TIMEOUT))? else { return Ok(None) };
    let HelperResponse { username, secret } =
        json::from_str(&output).map_err(|error| HelperError::InvalidResponse { program, reason: error.to_string() })?;

    Ok(Some(match username.as_str() {
        TOKEN_USER => StoredLogin::IdentityToken(secret),
        _ => StoredLogin::Password { username, password: secret },
    }))
}

/// Stores a login with a helper.
///
/// # Errors
/// Fails like [`get`].
pub fn store(helper: &str, registry: &str, login: &StoredLogin) -> Result<(), HelperError> {
    let (username, secret) = match login {
        StoredLogin::Password { username, password } => (username.as_str(), password),
        StoredLogin::IdentityToken(token) => (TOKEN_USER, token),
    };
    let input = serde_json::json!({ "ServerURL": registry, "Username": username, "Secret": secret });

    run(&program(helper)?, "store", &input.to_string(), HELPER_TIMEOUT).map(drop)
}

/// Removes a registry's login from a helper; returns whether there was one.
///
/// # Errors
/// Fails like [`get`].
pub fn erase(helper: &str, registry: &str) -> Result<bool, HelperError> {
    let output = unless_not_found(run(&program(helper)?, "erase", registry, HELPER_TIMEOUT))?;
    Ok(output.is_some())
}

fn program(helper: &str) -> Result<String, HelperError> {
    // With a slash, the name would be a path in the working directory instead of a program in `PATH`.
    if helper.is_empty() || helper.contains('/') {
        return Err(HelperError::InvalidName(helper.to_owned()));
    }
    Ok(format!("docker-credential-{helper}"))
}

fn unless_not_found(result: Result<String, HelperError>) -> Result<Option<String>, HelperError> {
    match result {
        Err(HelperError::Failed { reason, .. }) if reason.contains(NOT_FOUND_MESSAGE) => Ok(None),
        other => other.map(Some),
    }
}

fn run(program: &str, verb: &'static str, input: &str, timeout: Duration) -> Result<String, HelperError> {
    let failed = |reason: String| HelperError::Failed { program: program.to_owned(), verb, reason };
    let mut child = Command::new(program)
        .arg(verb)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .map_err(|cause| HelperError::Start { program: program.to_owned(), cause })?;

    if let Some(mut stdin) = child.stdin.take() {
        // A small script may respond without reading its input.
        let _ = stdin.write_all(input.as_bytes());
    }

    let (sender, receiver) = mpsc::channel();
    let mut stdout = child.stdout.take();
    std::thread::spawn(move || {
        let mut output = Vec::new();
        let read = stdout.as_mut().map_or(Ok(0), |stdout| stdout.read_to_end(&mut output));
        // The receiver is gone after a timeout.
        let _ = sender.send(read.map(|_| output));
    });

    let Ok(output) = receiver.recv_timeout(timeout) else {
        // The helper may have exited just now.
        let _ = child.kill();
        let _ = child.wait();
        return Err(failed(format!("no response within {} s", timeout.as_secs_f32())));
    };
    let output = output.map_err(|error| failed(error.to_string()))?;
    let status = child.wait().map_err(|error| failed(error.to_string()))?;

    let text = String::from_utf8_lossy(&output).trim().to_owned();
    match status.success() {
        true => Ok(text),
        false if text.is_empty() => Err(failed(status.to_string())),
        false => Err(failed(text)),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    /// Runs this script as a helper, with more input than fits into a pipe.
    fn run_script(script: &str, timeout: Duration) -> Result<String, String> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("helper");
        std::fs::write(&path, format!("#!/bin/sh\n{script}\n")).unwrap();
        std::fs::set_permissions(&path, PermissionsExt::from_mode(0o755)).unwrap();

        run(path.to_str().unwrap(), "get", &"x".repeat(200_000), timeout).map_err(|error| error.to_string())
    }

    #[test]
    fn helpers_that_ignore_input_time_out_or_fail_are_handled() {
        assert_eq!(run_script("echo answer", HELPER_TIMEOUT), Ok("answer".to_owned()));
        assert!(run_script("echo no key; exit 1", HELPER_TIMEOUT).unwrap_err().ends_with("get failed: no key"));
        assert!(run_script("exit 3", HELPER_TIMEOUT).unwrap_err().contains("exit status: 3"));

        let slow = run_script("exec <&- sleep 60", Duration::from_millis(200)).unwrap_err();
        assert!(slow.ends_with("no response within 0.2 s"), "{slow}");

        let missing = get("of-nobody", "r").unwrap_err().to_string();
        assert!(missing.starts_with("cannot run docker-credential-of-nobody"), "{missing}");
        assert_matches!(get("x/../y", "r"), Err(HelperError::InvalidName(_)));
    }
}
