//! The processes that outlive the daemon: one small supervisor per container.
//!
//! The daemon starts one **zygote**, which is the same binary run from a read-only copy ([`Zygote`]). For each
//! container the zygote forks a **supervisor**, with no `execve`, so that they share memory and a start costs only a
//! fork. The supervisor launches the container, owns its pipes or terminal, writes the log, serves attached clients
//! ([`frame`]), starts execs, waits for the container to exit and writes [`EXIT_FILE`]. It is single-threaded and waits
//! in `poll`.
//!
//! A restarted daemon finds the supervisor at [`SUPERVISOR_SOCKET`] in the container's run directory and sends it
//! [`SupervisorRequest::Watch`]; if there is no reply, [`EXIT_FILE`] records how the container exited.
//!
//! - `protocol`: the messages, and descriptors that travel with them.
//! - `zygote`: both ends of the zygote.
//! - `run`: a supervisor's main loop. `output`: pipes and clients. `execs`: additional processes. `family`: their
//!   descendants. `logfile`: the log.
//! - `sender`: lines that are sent to the machine's log or to another machine.
//! - `other`: containers that another OCI runtime runs.

mod collector;
mod execs;
mod family;
pub mod frame;
mod logfile;
mod other;
mod output;
mod pack;
mod protocol;
mod run;
mod sender;
mod zygote;

pub use collector::{CollectorAddress, CollectorFormat, CollectorSettings, FluentdFormat, GelfCompression, GelfFormat};
pub use logfile::truncation_marker_path;
pub use other::remove_leftovers;
pub use protocol::{
    AttachedStreamSet, CheckpointSource, ExternalOciRuntime, JournaldSettings, LogFileSettings, LogForwardSettings,
    LogForwardTarget, ProcessExit, ReceivedMessage, RootfsSpec, SupervisorReply, SupervisorRequest,
    SupervisorStartRequest, SyslogAddress, SyslogFormat, SyslogSettings, SyslogTls, connect, read_exit, receive, send,
};
pub use zygote::Zygote;
pub(crate) use zygote::run_if_zygote;

/// The supervisor's socket in the run directory.
pub const SUPERVISOR_SOCKET: &str = "supervisor.sock";
/// Records how the container exited, in the run directory.
pub const EXIT_FILE: &str = "exit.json";
/// The OCI spec, in the run directory.
pub const SPEC_FILE: &str = "config.json";
