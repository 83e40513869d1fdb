//! Connects the command line with this crate's parts.

use std::{
    ffi::OsString,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use hoist_apptainer::for_jobs;
use hoist_args::GlobalFlags;
use hoist_cli_base::{
    CommandResult,
    client::{Client, UNIT_RUN_ROOT},
    edition::{EmbeddedProgram, Machine, MachineCommand},
    failure::Failure,
    printer::Printer,
};
use hoist_toolbox::instance::DEFAULT_DATA_ROOT;

use crate::{DaemonEntryPoints, autostart::LocalDaemon, check, connections, daemon, lab, programs, unshare};

#[derive(Debug)]
pub struct LinuxMachine {
    pub daemon: DaemonEntryPoints,
}

impl Machine for LinuxMachine {
    fn run(&self, command: MachineCommand, global: &GlobalFlags, printer: Printer) -> CommandResult {
        let GlobalFlags { data_root, run_root, .. } = global;
        match command {
            MachineCommand::Daemon(flags) => daemon::run(self.daemon, *flags, printer),
            MachineCommand::Lab { command, contexts } => lab::run(command, data_root, run_root, &contexts, printer),
            MachineCommand::Check { daemon, format, is_strict } => {
                check::run(daemon.map(|client| *client), data_root, format.as_deref(), is_strict, printer)
            }
            MachineCommand::Unshare(args) => unshare::run(args, data_root, run_root),
        }
    }

    fn run_words(&self, program: EmbeddedProgram, words: Vec<OsString>) -> CommandResult {
        Ok(programs::run(program, words.into_iter()))
    }

    fn daemon(&self, global: &GlobalFlags, for_queue: bool) -> Client {
        LocalDaemon::new(&global.data_root, &global.run_root, for_queue).client()
    }

    fn rootless_daemon(&self) -> Option<Client> {
        let own = LocalDaemon::new(Path::new(DEFAULT_DATA_ROOT), Path::new(UNIT_RUN_ROOT), false);
        let exists = own.run_root != Path::new(UNIT_RUN_ROOT) && own.data_root.join("images").is_dir();
        exists.then(|| own.client())
    }

    fn image_file_digest(&self, path: &Path) -> Result<String, Failure> {
        for_jobs::digest(path).map_err(|error| Failure::from_error(&error))
    }

    fn unpack_sif(&self, path: &Path) -> Result<Option<PathBuf>, Failure> {
        for_jobs::unpack(path).map_err(|error| Failure::from_error(&error))
    }

    fn is_own_connection(&self, client: SocketAddr, server: SocketAddr) -> bool {
        connections::is_own(client, server)
    }
}
