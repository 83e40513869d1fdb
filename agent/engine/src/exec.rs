//! Additional processes in running containers.

use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use hoist_proto::id::ExecId;
use hoist_proto::spec::Security;
use hoist_runtime::supervisor::{SupervisorReply, SupervisorRequest};
use tokio::io::unix::AsyncFd;

use crate::container::{ContainerHandle, Exec, JobShare};
use crate::inner::EngineInner;
use crate::io::{SupervisorChannel, SupervisorError};
use crate::model::{ContainerStatus, ExecInfo, ExecSpec, TerminalSize};
use crate::record::signal_number;
use crate::rootfs::{LayerUnion, resolve_container_user, resolve_job_user, resolve_user};
use crate::spec::{ProcessInput, capabilities, process, with_home};
use crate::streams::{AttachedStreams, StreamKind};
use crate::{EngineError, Result};

/// How long the output of an exec's background processes is still passed on after it has exited, as in Docker.
const BACKGROUND_OUTPUT_GRACE: Duration = Duration::from_secs(2);

impl EngineInner {
    pub(crate) async fn exec_create(&self, name: &str, spec: ExecSpec) -> Result<ExecId> {
        let handle = self.registry.find(name)?;
        check_running(&handle, name)?;
        if spec.command.is_empty() {
            return Err(EngineError::InvalidParameter("no exec command specified".into()));
        }
        // Once the exec is started, a client only sees this error as the command's output.
        if let Some(user) = spec.user.as_deref().filter(|_| handle.record().spec.run_as.is_none()) {
            resolve_user(&self.container_files(&handle).await?, user, &[])?;
        }
        let exec = Exec::new(handle.id.clone(), spec);
        let id = exec.id.clone();
        self.publish(&handle, &format!("exec_create: {}", exec.spec.command.join(" ")), &[("execID", id.to_string())]);
        self.execs.insert(Arc::new(exec));
        handle.cell().execs.push(id.clone());
        Ok(id)
    }

    pub(crate) async fn container_files(&self, handle: &ContainerHandle) -> Result<LayerUnion> {
        let snapshot = self.options.images.snapshot(handle.id.as_str()).await?;
        Ok(LayerUnion::new(std::iter::once(snapshot.upper).chain(snapshot.lower).collect()))
    }

    pub(crate) async fn exec_start(self: &Arc<Self>, id: &str, size: Option<TerminalSize>) -> Result<AttachedStreams> {
        let exec = self.execs.find(id)?;
        let handle = self.registry.find(exec.container.as_str())?;
        check_running(&handle, exec.container.short())?;
        if std::mem::replace(&mut exec.live().started, true) {
            return Err(EngineError::Conflict(format!("exec {id} has already been started")));
        }
        self.update_files(&handle.record()).await;
        let started = RunningExec::start_with(self, &handle, &exec.spec, size, exec.spec.is_contained).await;
        let run = match started {
            Ok(run) => run,
            Err(error) => {
                exec.exit.send_replace(Some(error.exit_code()));
                handle.cell().execs.retain(|other| *other != exec.id);
                return Err(error);
            }
        };
        {
            let mut live = exec.live();
            live.pid = Some(run.pid);
            live.channel = Some(run.channel.clone());
            live.terminal.clone_from(&run.terminal);
        }
        let attributes = [("execID", exec.id.to_string())];
        self.publish(&handle, &format!("exec_start: {}", exec.spec.command.join(" ")), &attributes);
        let engine = self.clone();
        let (channel, ending) = (run.channel.clone(), run.attached.output.ending());
        self.tasks.spawn(async move {
            let code = tokio::select! {
                code = exit_code(&channel) => code,
                () = engine.closing.cancelled() => return,
            };
            {
                let mut live = exec.live();
                (live.pid, live.channel, live.terminal) = (None, None, None);
            }
            handle.cell().execs.retain(|other| *other != exec.id);
            exec.exit.send_replace(Some(code));
            let attributes = [("execID", exec.id.to_string()), ("exitCode", code.to_string())];
            engine.publish(&handle, "exec_die", &attributes);
            drop(channel);
            if !exec.spec.waits_for_output {
                engine.closing.run_until_cancelled(tokio::time::sleep(BACKGROUND_OUTPUT_GRACE)).await;
                ending.cancel();
            }
        });
        Ok(run.attached)
    }

    /// Reports that a client has detached from an exec that continues to run.
    pub(crate) fn exec_detached(&self, id: &str) {
        if let Ok(exec) = self.execs.find(id)
            && let Ok(handle) = self.registry.find(exec.container.as_str())
        {
            self.publish(&handle, "exec_detach", &[("execID", exec.id.to_string())]);
        }
    }

    pub(crate) async fn exec_wait(&self, id: &str) -> Result<i32> {
        let exec = self.execs.find(id)?;
        let mut exit = exec.exit.subscribe();
        let code = exit.wait_for(Option::is_some).await.map(|code| *code);
        Ok(code.ok().flatten().unwrap_or(255))
    }

    pub(crate) fn exec_inspect(&self, id: &str) -> Result<ExecInfo> {
        let exec = self.execs.find(id)?;
        let live = exec.live();
        Ok(ExecInfo {
            id: exec.id.clone(),
            container: exec.container.clone(),
            spec: exec.spec.clone(),
            running: live.pid.is_some(),
            pid: live.pid,
            exit_code: *exec.exit.borrow(),
        })
    }

    pub(crate) fn exec_resize(&self, id: &str, size: TerminalSize) -> Result<()> {
        let exec = self.execs.find(id)?;
        let (running, terminal) = {
            let live = exec.live();
            (live.pid.is_some(), live.terminal.clone())
        };
        let why = if running { "has no terminal" } else { "is not running" };
        let terminal = terminal.ok_or_else(|| EngineError::Conflict(format!("exec {id} {why}")))?;
        Ok(rustix::termios::tcsetwinsize(&*terminal, size.into()).map_err(std::io::Error::from)?)
    }

    pub(crate) async fn exec_kill(&self, id: &str, signal: &str) -> Result<()> {
        let exec = self.execs.find(id)?;
        let channel = exec.live().channel.clone();
        let channel = channel.ok_or_else(|| EngineError::Conflict(format!("exec {id} is not running")))?;
        Ok(channel.send_request(&SupervisorRequest::Signal { signal: signal_number(signal)? }, &[]).await?)
    }
}

fn check_running(handle: &ContainerHandle, name: &str) -> Result<()> {
    match handle.status() {
        ContainerStatus::Running => Ok(()),
        ContainerStatus::Paused => {
            Err(EngineError::Conflict(format!("container {name} is paused, unpause the container before exec")))
        }
        _ => Err(EngineError::Conflict(format!("container {name} is not running"))),
    }
}

/// A process that was started in a container.
pub(crate) struct RunningExec {
    channel: Arc<SupervisorChannel>,
    pid: i32,
    attached: AttachedStreams,
    terminal: Option<Arc<AsyncFd<OwnedFd>>>,
}

impl RunningExec {
    /// Starts a process whose output is read and whose input is empty. With `contained`, all processes that it started
    /// are terminated when it exits.
    pub(crate) async fn start(
        engine: &EngineInner,
        handle: &ContainerHandle,
        spec: &ExecSpec,
        contained: bool,
    ) -> Result<Self> {
        let mut spec = spec.clone();
        spec.attach.stdout = true;
        spec.attach.stderr = true;
        Self::start_with(engine, handle, &spec, None, contained).await
    }

    async fn start_with(
        engine: &EngineInner,
        handle: &ContainerHandle,
        spec: &ExecSpec,
        size: Option<TerminalSize>,
        contained: bool,
    ) -> Result<Self> {
        // The variables about linked containers are left out if one of those no longer exists.
        let record = handle.record();
        let record = engine.with_link_variables(&record).await.unwrap_or(record);
        let root = engine.container_files(handle).await?;
        let user_text = spec.user.as_deref().filter(|user| !user.is_empty()).unwrap_or(&record.effective.user);
        let user = match &record.spec.run_as {
            Some(run_as) if spec.privileged || user_text != record.effective.user => {
                return Err(EngineError::InvalidParameter(format!(
                    "container {} belongs to a job of user {}, who is not root: its processes have that user's rights, \
                     without --user and --privileged",
                    record.name, run_as.uid
                )));
            }
            Some(run_as) => resolve_job_user(&engine.container_dir(&record.id), &root, run_as)?,
            None => resolve_container_user(&root, &record.spec, user_text, engine.passwd_copy(&record))?,
        };
        let privileged = spec.privileged || record.spec.security.privileged;
        let security = Security { privileged, ..record.spec.security.clone() };
        let mut env = record.effective.env.clone();
        for variable in &spec.env {
            let key = variable.split_once('=').map_or(variable.as_str(), |(key, _)| key);
            env.retain(|other| other.split_once('=').map_or(other.as_str(), |(k, _)| k) != key);
            if variable.contains('=') {
                env.push(variable.clone());
            }
        }
        if spec.tty && !env.iter().any(|variable| variable.starts_with("TERM=")) {
            env.push("TERM=xterm".into());
        }
        let cwd = spec.working_dir.as_deref().filter(|dir| !dir.is_empty()).unwrap_or(&record.effective.working_dir);
        let mut process = process(&ProcessInput {
            args: spec.command.clone(),
            env: with_home(&env, &user),
            cwd,
            tty: spec.tty,
            user: &user,
            caps: &capabilities(&security)?,
            privileged,
            apparmor: crate::apparmor::default_profile().await,
            selinux: &engine.selinux.effective_labels(record.selinux.as_ref(), &record.spec.security.selinux).process,
            spec: &record.spec,
        })?;
        if let Some(cpus) = record.spec.isolation.as_ref().and_then(|_| JobShare::read(&handle.run_dir)?.affinity()) {
            let mut affinity = oci_spec::runtime::ExecCPUAffinity::default();
            affinity.set_initial(Some(cpus));
            process.set_exec_cpu_affinity(Some(affinity));
        }

        let channel = SupervisorChannel::open(&handle.run_dir)?;
        let size = size.or(spec.size);
        let request = SupervisorRequest::Exec { process: Box::new(process), tty: spec.tty, size, contained };
        if spec.tty {
            channel.send_request(&request, &[]).await?;
            let (pid, mut fds) = heard(&channel).await?;
            let master = fds.pop().ok_or_else(|| EngineError::Internal("the terminal is missing".into()))?;
            rustix::io::ioctl_fionbio(&master, true).map_err(std::io::Error::from)?;
            let terminal = Arc::new(crate::io::register_async_fd(master)?);
            let attached = AttachedStreams::terminal(terminal.clone());
            return Ok(Self { channel: Arc::new(channel), pid, attached, terminal: Some(terminal) });
        }
        let mut ours = [None, None, None];
        let mut theirs = Vec::new();
        for (index, wanted) in [spec.attach.stdin, spec.attach.stdout, spec.attach.stderr].into_iter().enumerate() {
            if !wanted {
                theirs.push(fs_err::OpenOptions::new().read(true).write(true).open("/dev/null")?.into_parts().0.into());
                continue;
            }
            let (read, write) = std::io::pipe()?;
            let (keep, give): (OwnedFd, OwnedFd) =
                if index == 0 { (write.into(), read.into()) } else { (read.into(), write.into()) };
            rustix::io::ioctl_fionbio(&keep, true).map_err(std::io::Error::from)?;
            ours[index] = Some(keep);
            theirs.push(give);
        }
        let fds: Vec<_> = theirs.iter().map(AsFd::as_fd).collect();
        channel.send_request(&request, &fds).await?;
        drop(theirs);
        let (pid, _) = heard(&channel).await?;
        let [stdin, stdout, stderr] = ours;
        let attached = AttachedStreams::pipes(stdin, stdout, stderr)?;
        Ok(Self { channel: Arc::new(channel), pid, attached, terminal: None })
    }

    /// Waits for the process to exit; returns the exit code and the beginning of the output.
    pub(crate) async fn finish(&mut self, limit: usize) -> Result<(i32, String)> {
        let mut output = Vec::new();
        let code = self.finish_into(&mut output, limit).await?;
        Ok((code, String::from_utf8_lossy(&output).into_owned()))
    }

    /// Waits for the process to exit and returns the exit code. The beginning of the output is in `output`, even if the
    /// caller stops waiting.
    pub(crate) async fn finish_into(&mut self, output: &mut Vec<u8>, limit: usize) -> Result<i32> {
        let read = async {
            while let Some(chunk) = self.attached.output.next().await? {
                debug_assert!(matches!(chunk.stream, StreamKind::Stdout | StreamKind::Stderr));
                let room = limit.saturating_sub(output.len()).min(chunk.data.len());
                output.extend_from_slice(&chunk.data[..room]);
            }
            Ok::<_, EngineError>(())
        };
        // The command is finished once it exits, even if one of its children still holds its streams open.
        let exit = exit_code(&self.channel);
        tokio::pin!(read, exit);
        tokio::select! {
            code = &mut exit => {
                let _ = tokio::time::timeout(std::time::Duration::from_millis(100), read).await;
                Ok(code)
            }
            result = &mut read => { result?; Ok(exit.await) }
        }
    }

    pub(crate) async fn kill(&self) {
        let _ = self.channel.send_request(&SupervisorRequest::Signal { signal: libc::SIGKILL }, &[]).await;
    }
}

async fn heard(channel: &SupervisorChannel) -> Result<(i32, Vec<OwnedFd>)> {
    match channel.receive_reply().await? {
        Some(received) => match received.message {
            SupervisorReply::Started { pid, .. } => Ok((pid, received.fds)),
            SupervisorReply::Failed { message, exit_code } => Err(EngineError::Start { message, exit_code }),
            _ => Err(SupervisorError::UnexpectedReply.into()),
        },
        None => Err(SupervisorError::Exited.into()),
    }
}

async fn exit_code(channel: &SupervisorChannel) -> i32 {
    loop {
        match channel.receive_reply().await {
            Ok(Some(received)) => {
                if let SupervisorReply::Exited(exit) = received.message {
                    return exit.code;
                }
            }
            // The process was killed together with its container.
            Ok(None) | Err(_) => return 137,
        }
    }
}
