//! A machine that is reached over SSH.
//!
//! `session.sh` runs there and answers requests; `step.sh` installs a release. They are shell scripts because they must
//! work before Hoist is installed, and when the installed binary is broken.

mod daemon;
mod error;
mod login;
mod session;
mod step;
mod storage;
mod survey;

pub(crate) use error::MachineError;
pub(crate) use login::{Login, connect_all};
use session::{Answer, Session};
pub(crate) use step::{Readiness, Step, StepError};
pub(crate) use storage::{StoredRelease, stored_path};
pub(crate) use survey::{DaemonProcess, Installation, Survey};

#[derive(Debug)]
pub(crate) struct Machine {
    pub(crate) login: Login,
    session: Session,
}

impl Machine {
    /// Makes a request that has to succeed. `action` completes the error's "cannot …".
    async fn run(&mut self, action: &str, name: &str, arguments: &[&str]) -> Result<Answer, MachineError> {
        let answer = self.session.call(name, arguments).await?;
        succeeded(answer, action)
    }

    /// Writes `/etc/hoist/daemon.json`.
    pub(crate) async fn write_settings(&mut self, text: &str) -> Result<(), MachineError> {
        let lines: Vec<&str> = text.lines().collect();
        self.run("write daemon.json", "write_settings", &lines).await.map(drop)
    }

    /// Lets the user who has logged in use the daemon without sudo.
    pub(crate) async fn admit_user(&mut self) -> Result<(), MachineError> {
        if self.login.is_root() {
            return Ok(());
        }

        let user = self.login.user.clone();
        self.run(&format!("add user {user} to the group hoist"), "join_group", &[&user]).await.map(drop)
    }
}

fn succeeded(answer: Answer, action: &str) -> Result<Answer, MachineError> {
    if answer.is_success {
        Ok(answer)
    } else {
        Err(MachineError::Failed { action: action.to_owned(), said: answer.message() })
    }
}
