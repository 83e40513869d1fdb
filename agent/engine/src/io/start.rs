//! Keeps the zygote running.

use std::io;
use std::os::fd::BorrowedFd;

use hoist_proto::spec::Security;
use hoist_runtime::supervisor::{SupervisorStartRequest, Zygote};
use tokio::io::unix::AsyncFd;
use tokio::sync::Mutex;

use crate::spec::{capabilities, seccomp};

/// Starts a zygote that has already compiled the system call filter for default settings.
fn spawn(heir: &[String]) -> io::Result<AsyncFd<Zygote>> {
    let plain = Security::default();
    let filter = capabilities(&plain).and_then(|caps| seccomp(&plain.seccomp, plain.privileged, &caps));
    crate::io::register_async_fd(Zygote::spawn(filter.ok().flatten().into_iter().collect(), heir.to_vec())?)
}

/// Starts supervisors through the zygote, and restarts the zygote if it has died.
pub(crate) struct SupervisorStarter {
    zygote: Mutex<Option<AsyncFd<Zygote>>>,
    heir: Vec<String>,
}

impl SupervisorStarter {
    pub(crate) fn new(heir: Vec<String>) -> io::Result<Self> {
        Ok(Self { zygote: Mutex::new(Some(spawn(&heir)?)), heir })
    }

    pub(crate) async fn start(&self, request: &SupervisorStartRequest, fds: &[BorrowedFd<'_>]) -> io::Result<()> {
        let mut slot = self.zygote.lock().await;
        for attempt in 0.. {
            if slot.is_none() {
                *slot = Some(spawn(&self.heir)?);
            }
            let Some(zygote) = slot.as_ref() else { continue };
            match Self::send(zygote, request, fds).await {
                Ok(()) => return Ok(()),
                Err(error) if attempt == 0 => {
                    tracing::warn!(%error, "the zygote exited unexpectedly; starting another one");
                    *slot = None;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    async fn send(
        zygote: &AsyncFd<Zygote>,
        request: &SupervisorStartRequest,
        fds: &[BorrowedFd<'_>],
    ) -> io::Result<()> {
        loop {
            let mut ready = zygote.writable().await?;
            match ready.try_io(|zygote| zygote.get_ref().start(request, fds)) {
                Ok(result) => return result,
                Err(_) => continue,
            }
        }
    }
}
