//! The servers through which the tasks of a step find each other when they start an MPI library.
//!
//! `srun` serves all tasks of its step, on every node, over TCP: PMI-1 and PMI-2 for MPICH and its relatives, PMIx for
//! Open MPI. A library picks the protocol that it knows from its task's variables.

mod exchange;
pub mod interfaces;
mod pack;
mod pmi;
mod pmix;

use std::{
    io::{self, Read},
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    process::Command,
    sync::Arc,
    thread,
    time::Duration,
};

use exchange::Exchange;

use super::task::StepTask;

/// How long a new connection has to prove that it belongs to the step.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(60);

/// The servers of one step. They run until the process exits.
pub struct MpiServers {
    exchange: Arc<Exchange>,
    pmi_port: u16,
    pmix_port: u16,
}

impl MpiServers {
    /// Starts the servers. They only listen on the network if the step has tasks on other nodes.
    pub fn start(tasks: &[StepTask], nodes: &[String]) -> io::Result<Self> {
        let mut random = [0; 16];
        std::fs::File::open("/dev/urandom")?.read_exact(&mut random)?;
        let name = format!("hoist-{:032x}", u128::from_ne_bytes(random));
        let exchange = Arc::new(Exchange::new(name, tasks.to_vec(), nodes.to_vec()));
        let is_local = tasks.iter().all(|task| task.is_here);
        let pmi_port = listen(is_local, &exchange, pmi::serve)?;
        let pmix_port = listen(is_local, &exchange, pmix::serve)?;
        Ok(Self { exchange, pmi_port, pmix_port })
    }

    /// Returns the variables of a task that reaches this process at `address`.
    pub fn variables(&self, task: &StepTask, address: IpAddr) -> Vec<(String, String)> {
        let mut variables = pmi::variables(&self.exchange, task, SocketAddr::new(address, self.pmi_port));
        variables.extend(pmix::variables(&self.exchange, task, SocketAddr::new(address, self.pmix_port)));
        variables.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }

    /// Returns the exit code with which a task has called `MPI_Abort`.
    pub fn abort_code(&self) -> Option<u8> {
        self.exchange.lock().abort_code
    }

    /// Returns whether a task is between `MPI_Init` and `MPI_Finalize`, where it would wait forever for one that failed.
    pub fn is_in_use(&self) -> bool {
        !self.exchange.lock().active.is_empty()
    }
}

/// Completes the command of a task, which has all its variables and inherits none. The result must be kept until the
/// task has started.
pub fn connect_task(command: &mut Command) -> io::Result<Option<TcpStream>> {
    interfaces::apply(command, true);
    pmi::connect_task(command)
}

/// Serves each connection to a new port in a separate thread, and returns the port.
fn listen(
    is_local: bool,
    exchange: &Arc<Exchange>,
    serve: fn(TcpStream, &Arc<Exchange>) -> io::Result<()>,
) -> io::Result<u16> {
    let listener = if is_local {
        TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?
    } else {
        TcpListener::bind(("::", 0)).or_else(|_| TcpListener::bind(("0.0.0.0", 0)))?
    };
    let (port, exchange) = (listener.local_addr()?.port(), exchange.clone());
    thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let exchange = exchange.clone();
            // A task whose connection fails reports that itself.
            let _ = thread::Builder::new().spawn(move || {
                stream.set_nodelay(true)?;
                stream.set_read_timeout(Some(HANDSHAKE_TIMEOUT))?;
                serve(stream, &exchange)
            });
        }
    });
    Ok(port)
}

fn invalid(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}
