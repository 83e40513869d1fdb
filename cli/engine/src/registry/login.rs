//! `hoist login`

use std::io::{self, BufRead, IsTerminal, Read};

use hoist_args::registry::LoginArgs;
use hoist_cli_base::{
    CommandResult, Context, Exit,
    credentials::{self, Credentials, CredentialsConfig},
    failure::Failure,
};
use hoist_docker::dto::system::AuthResponse;
use rustix::termios::{self, LocalModes, OptionalActions, Termios};

use super::server;

/// Checks credentials with the registry and stores them.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: LoginArgs) -> CommandResult {
    let server = server(args.server.as_deref());
    let mut config = CredentialsConfig::load(&cx.config_dir)?;
    let kept = credentials::for_registry(cx, &server)?;
    let given = args.username.is_some() || args.password.is_some() || args.password_stdin;
    let mut credentials = match kept {
        Some(kept) if !given => kept,
        kept => {
            let username = match args.username {
                Some(name) if !name.is_empty() => name,
                _ => ask_name(cx, kept.as_ref().map(|kept| kept.username.as_str()))?,
            };
            let password = match args.password.filter(|password| password != "-") {
                Some(password) => {
                    cx.printer.warn("other users can see a password on the command line; use --password-stdin");
                    password
                }
                None if args.password_stdin => {
                    let mut text = String::new();
                    io::stdin().lock().read_to_string(&mut text)?;
                    text.trim_end_matches(['\r', '\n']).to_owned()
                }
                None => ask_password(cx)?,
            };
            Credentials { username, password, ..Credentials::default() }
        }
    };
    if credentials.password.is_empty() && credentials.identitytoken.is_empty() {
        return Err(Failure::new("the password is missing"));
    }
    credentials.serveraddress = server.clone();
    let answer: AuthResponse = cx.client.post("/auth").json(&credentials)?.answer().await?;
    if !answer.identity_token.is_empty() {
        credentials.identitytoken = answer.identity_token;
        credentials.password = String::new();
    }
    config.store(&server, &credentials)?;
    config.save(&cx.config_dir)?;
    if config.helper(&server).is_none() {
        cx.printer.warn(format!(
            "the credentials are stored unencrypted in {}; to protect them, set up a credential helper",
            cx.config_dir.join("config.json").display()
        ));
    }
    cx.printer.line(if answer.status.is_empty() { "Login Succeeded".to_owned() } else { answer.status })?;
    Ok(Exit::OK)
}

fn ask_name(cx: &Context, kept: Option<&str>) -> Result<String, Failure> {
    if !io::stdin().is_terminal() {
        return Err(Failure::new("the user name is missing").hint("use -u NAME, and --password-stdin for the password"));
    }
    let offer = kept.filter(|name| !name.is_empty()).map(|name| format!(" ({name})")).unwrap_or_default();
    cx.printer.raw_err(format!("Username{offer}: ").as_bytes())?;
    let mut line = String::new();
    io::stdin().lock().read_line(&mut line)?;
    match (line.trim(), kept) {
        ("", Some(kept)) => Ok(kept.to_owned()),
        ("", None) => Err(Failure::new("the user name is missing")),
        (name, _) => Ok(name.to_owned()),
    }
}

/// Asks for a password without showing it.
pub fn ask_password(cx: &Context) -> Result<String, Failure> {
    if !io::stdin().is_terminal() {
        return Err(Failure::new("the password is missing").hint("pipe it to standard input, with --password-stdin"));
    }
    cx.printer.raw_err(b"Password: ")?;
    let hidden = NoEchoGuard::begin()?;
    let mut line = String::new();
    io::stdin().lock().read_line(&mut line)?;
    drop(hidden);
    cx.printer.say("");
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}

/// Hides typed characters until it is dropped.
struct NoEchoGuard(Termios);

impl NoEchoGuard {
    fn begin() -> io::Result<Self> {
        let before = termios::tcgetattr(io::stdin())?;
        let mut silent = before.clone();
        silent.local_modes.remove(LocalModes::ECHO);
        termios::tcsetattr(io::stdin(), OptionalActions::Now, &silent)?;
        Ok(Self(before))
    }
}

impl Drop for NoEchoGuard {
    fn drop(&mut self) {
        let _ = termios::tcsetattr(io::stdin(), OptionalActions::Now, &self.0);
    }
}
