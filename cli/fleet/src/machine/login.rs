//! Logs in to machines and becomes root there, with one question for sudo's password.

use std::{
    io::{self, IsTerminal},
    net::IpAddr,
};

use futures_util::{StreamExt, future::join_all, stream};
use hoist_cli_base::{Context, client::SshHost, failure::Failure};

use super::{Machine, MachineError, session::Session};
use crate::prompt;

/// By default, sshd begins to drop connections when ten are logging in, and a jump host gets all of them.
const PARALLEL_LOGINS: usize = 6;

/// How a user becomes root.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RootAccess {
    IsRoot,
    Sudo,
    SudoWithPassword,
    None,
}

/// Who is logged in, and where.
#[derive(Debug, Clone)]
pub(crate) struct Login {
    pub(crate) user: String,
    /// The machine's end of the SSH connection.
    pub(crate) local_address: Option<IpAddr>,
    access: RootAccess,
}

impl Login {
    pub(crate) fn is_root(&self) -> bool {
        self.access == RootAccess::IsRoot
    }
}

impl Machine {
    /// Logs in without becoming root, which is enough to read the stored releases.
    pub(crate) async fn log_in(address: &SshHost) -> Result<Self, MachineError> {
        let mut session = Session::open(address).await?;
        let answer = session.call("login", &[]).await?;

        let access = match (answer.fact("uid"), answer.fact("sudo")) {
            (Some("0"), _) => RootAccess::IsRoot,
            (_, Some("allowed")) => RootAccess::Sudo,
            (_, Some("password")) => RootAccess::SudoWithPassword,
            _ => RootAccess::None,
        };
        let local_address = answer.fact("connection").and_then(|words| words.split(' ').nth(2)?.parse().ok());
        let user = answer.fact("user").unwrap_or_default().to_owned();

        Ok(Self { login: Login { user, local_address, access }, session })
    }

    async fn become_root(mut self, password: Option<&str>) -> Result<Self, MachineError> {
        let user = self.login.user.clone();
        match (self.login.access, password) {
            (RootAccess::IsRoot, _) => {}
            (RootAccess::Sudo, _) => self.session.become_root(None).await?,
            (RootAccess::SudoWithPassword, Some(password)) => {
                let answer = self.session.call("try_password", &[password]).await?;
                if !answer.is_success {
                    // Only the last line has the reason: sudo first asks for another attempt.
                    let said = answer.message().lines().last().unwrap_or_default().to_owned();
                    return Err(MachineError::SudoRefused { user, said });
                }
                self.session.become_root(Some(password)).await?;
            }
            (RootAccess::SudoWithPassword, None) => return Err(MachineError::NoPassword(user)),
            (RootAccess::None, _) => return Err(MachineError::NoSudo(user)),
        }
        Ok(self)
    }
}

/// Returns a root shell for each address, in the same order. Asks for sudo's password if it is needed and not given.
pub(crate) async fn connect_all(
    cx: &Context,
    addresses: &[SshHost],
    mut password: Option<String>,
) -> Result<Vec<Result<Machine, MachineError>>, Failure> {
    // On a terminal, ssh may ask about a host key or for a passphrase, and such questions must not overlap.
    let parallel = if io::stdin().is_terminal() { 1 } else { PARALLEL_LOGINS };
    let log_in = async |address: &SshHost| {
        cx.printer.say(format!("Connecting to {address}"));
        Machine::log_in(address).await
    };
    let machines: Vec<_> = stream::iter(addresses).map(log_in).buffered(parallel).collect().await;

    let needs_password = machines.iter().flatten().any(|machine| machine.login.access == RootAccess::SudoWithPassword);
    if needs_password && password.is_none() {
        password = prompt::sudo_password(cx)?;
    }

    let become_root = async |machine: Result<Machine, MachineError>| machine?.become_root(password.as_deref()).await;
    Ok(join_all(machines.into_iter().map(become_root)).await)
}
