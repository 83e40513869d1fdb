//! The part of PMIx that starts and ends an MPI job: the job's layout, barriers, and the values that tasks publish.
//!
//! Published values are never unpacked: a task receives another one's bytes when it first asks for them.

use std::{
    io::{self, Read, Write},
    net::{SocketAddr, TcpStream},
    sync::{Arc, Mutex, PoisonError},
    thread,
};

use super::{
    super::task::StepTask,
    exchange::Exchange,
    invalid,
    pack::{Reader, Value, Writer},
};

/// A message's header: the sender's index, a tag that the answer repeats, the length, and padding.
const HEADER_BYTES: usize = 16;
const MAX_HANDSHAKE_BYTES: u32 = 4096;
const MAX_MESSAGE_BYTES: u32 = 64 << 20;

const COMMAND_JOB_INFO: u8 = 0;
const COMMAND_ABORT: u8 = 1;
const COMMAND_COMMIT: u8 = 2;
const COMMAND_FENCE: u8 = 3;
const COMMAND_GET: u8 = 4;
const COMMAND_FINALIZE: u8 = 5;
const COMMAND_REGISTER_EVENTS: u8 = 13;
const COMMAND_DEREGISTER_EVENTS: u8 = 14;

const SUCCESS: i32 = 0;
const NOT_FOUND: i32 = -46;
const NOT_SUPPORTED: i32 = -47;

/// The scope of values for the tasks on the same node.
const SCOPE_LOCAL: u8 = 1;

pub fn variables(exchange: &Exchange, task: &StepTask, server: SocketAddr) -> Vec<(&'static str, String)> {
    let family = if server.is_ipv4() { "tcp4" } else { "tcp6" };
    vec![
        ("PMIX_NAMESPACE", exchange.name.clone()),
        ("PMIX_RANK", task.rank.to_string()),
        ("PMIX_SERVER_URI21", format!("srun.0;{family}://{server}")),
        ("PMIX_SECURITY_MODE", "native".to_owned()),
        ("PMIX_GDS_MODULE", "hash".to_owned()),
        ("PMIX_BFROP_BUFFER_TYPE", "PMIX_BFROP_BUFFER_NON_DESC".to_owned()),
    ]
}

/// Answers the requests of one task.
pub fn serve(mut stream: TcpStream, exchange: &Arc<Exchange>) -> io::Result<()> {
    let task = handshake(&mut stream, exchange)?;
    stream.set_read_timeout(None)?;
    exchange.change(|state| {
        state.active.insert(task.rank);
        // A task may run several programs, one after the other.
        state.committed.remove(&task.rank);
    });
    let session = Arc::new(Session { exchange: exchange.clone(), task, stream: Mutex::new(stream.try_clone()?) });
    loop {
        let (tag, message) = read_message(&mut stream, u32::from_be_bytes, MAX_MESSAGE_BYTES)?;
        if session.may_wait(Reader(&message).one()?.u8()?) {
            // The task's other threads may have requests that others wait for.
            let session = session.clone();
            thread::Builder::new().spawn(move || session.respond(tag, &message))?;
        } else {
            session.respond(tag, &message)?;
        }
    }
}

/// Reads a message, and returns it with its tag.
fn read_message(stream: &mut TcpStream, number: fn([u8; 4]) -> u32, limit: u32) -> io::Result<(u32, Vec<u8>)> {
    let mut header = [[0; 4]; HEADER_BYTES / 4];
    stream.read_exact(header.as_flattened_mut())?;
    let [_, tag, length, _] = header.map(number);
    if length > limit {
        return Err(invalid("the message is too long"));
    }
    let mut message = vec![0; length as usize];
    stream.read_exact(&mut message)?;
    Ok((tag, message))
}

/// Finds out which task is connecting.
fn handshake(stream: &mut TcpStream, exchange: &Exchange) -> io::Result<StepTask> {
    // Only this header has the sender's byte order.
    let (_, message) = read_message(stream, u32::from_ne_bytes, MAX_HANDSHAKE_BYTES)?;
    let mut reader = Reader(&message);
    // The security mode, a credential, and the kind of client.
    reader.terminated_string()?;
    reader.string()?;
    reader.u8()?;
    let is_of_step = reader.terminated_string()? == exchange.name.as_bytes();
    let task = exchange.tasks.get(reader.u32()? as usize).filter(|_| is_of_step);
    let task = task.ok_or_else(|| invalid("not a task of this step"))?;
    stream.write_all(&[SUCCESS.to_be_bytes(), task.rank.to_be_bytes()].concat())?;
    Ok(task.clone())
}

struct Session {
    exchange: Arc<Exchange>,
    task: StepTask,
    stream: Mutex<TcpStream>,
}

fn status(code: i32) -> Writer {
    let mut writer = Writer::default();
    writer.one().raw(&code.to_be_bytes());
    writer
}

impl Session {
    fn may_wait(&self, command: u8) -> bool {
        command == COMMAND_FENCE
            || command == COMMAND_GET && self.exchange.lock().committed.len() < self.size() as usize
    }

    fn size(&self) -> u32 {
        self.exchange.tasks.len() as u32
    }

    fn respond(&self, tag: u32, message: &[u8]) -> io::Result<()> {
        let mut request = Reader(message);
        let answer = match request.one()?.u8()? {
            COMMAND_JOB_INFO => self.job_info(),
            COMMAND_COMMIT => self.commit(request)?,
            COMMAND_FENCE => self.fence(request)?,
            COMMAND_GET => self.get(request)?,
            COMMAND_ABORT => {
                self.exchange.abort(request.one()?.u32().map_or(1, u32::cast_signed));
                status(SUCCESS)
            }
            COMMAND_FINALIZE => {
                self.exchange.lock().active.remove(&self.task.rank);
                status(SUCCESS)
            }
            // There are no events to report: a failure ends the whole step.
            COMMAND_REGISTER_EVENTS => status(SUCCESS),
            COMMAND_DEREGISTER_EVENTS => return Ok(()),
            _ => status(NOT_SUPPORTED),
        };
        let mut framed = Writer::default();
        framed.u32(0).u32(tag).u32(answer.0.len() as u32).u32(0).raw(&answer.0);
        self.stream.lock().unwrap_or_else(PoisonError::into_inner).write_all(&framed.0)
    }

    /// Describes the step, this task's node, and every task.
    fn job_info(&self) -> Writer {
        let exchange = &self.exchange;
        let peers = exchange.tasks.iter().filter(|task| task.node == self.task.node);
        let peers: Vec<String> = peers.map(|task| task.rank.to_string()).collect();
        let mut info = Writer::default();
        info.one().string(&exchange.name).entry("pmix.jobid", &Value::Text(&exchange.name));
        for key in ["pmix.job.size", "pmix.univ.size", "pmix.max.size", "pmix.app.size"] {
            info.entry(key, &Value::U32(self.size()));
        }
        info.entry("pmix.job.napps", &Value::U32(1))
            .entry("pmix.num.nodes", &Value::U32(exchange.by_node().count() as u32))
            .entry("pmix.local.size", &Value::U32(self.task.on_node))
            .entry("pmix.node.size", &Value::U32(self.task.on_node))
            .entry("pmix.lpeers", &Value::Text(&peers.join(",")))
            .entry("pmix.lldr", &Value::Rank(self.task.rank - self.task.local));
        for task in &exchange.tasks {
            let host = exchange.nodes.get(task.node as usize).map_or("", String::as_str);
            let local = u16::try_from(task.local).unwrap_or(u16::MAX);
            let mut about = Writer::default();
            about.one().u32(task.rank);
            about.entry("pmix.grank", &Value::Rank(task.rank)).entry("pmix.apprank", &Value::Rank(task.rank));
            about.entry("pmix.lrank", &Value::U16(local)).entry("pmix.nrank", &Value::U16(local));
            about.entry("pmix.appnum", &Value::U32(0)).entry("pmix.nodeid", &Value::U32(task.node));
            about.entry("pmix.hname", &Value::Text(host));
            info.entry("pmix.pblob", &Value::Bytes(&about.0));
        }
        info
    }

    /// Stores a task's values. Each commit contains all of them.
    fn commit(&self, mut request: Reader<'_>) -> io::Result<Writer> {
        let mut values = self.exchange.lock().committed.get(&self.task.rank).cloned().unwrap_or_default();
        while !request.0.is_empty() {
            let scope = request.one()?.u8()?;
            // The kind of buffer.
            request.one()?.u8()?;
            let packed = request.bytes()?.to_vec();
            if scope == SCOPE_LOCAL { values.local = packed } else { values.remote = packed }
        }
        self.exchange.change(|state| drop(state.committed.insert(self.task.rank, values)));
        Ok(status(SUCCESS))
    }

    fn fence(&self, mut request: Reader<'_>) -> io::Result<Writer> {
        request.one()?.typed_number()?;
        let mut ranks = Vec::new();
        for _ in 0..request.u32()? {
            request.string()?;
            ranks.push(request.u32()?);
        }
        ranks.sort_unstable();
        ranks.dedup();
        // The rank that stands for all tasks is higher than any real one.
        if ranks.len() == self.size() as usize || ranks.iter().any(|rank| *rank >= self.size()) {
            ranks.clear();
        }
        // Nobody may wait for the values of a task that has none.
        self.exchange.change(|state| {
            state.committed.entry(self.task.rank).or_default();
        });
        self.exchange.barrier(&ranks);
        Ok(status(SUCCESS))
    }

    /// Returns another task's values, once it has published them.
    fn get(&self, mut request: Reader<'_>) -> io::Result<Writer> {
        let is_of_step = request.one()?.string()? == self.exchange.name.as_bytes();
        let rank = request.one()?.u32()?;
        let other = self.exchange.tasks.get(rank as usize).filter(|_| is_of_step);
        let Some(other) = other else { return Ok(status(NOT_FOUND)) };
        let values = self.exchange.wait_for(|state| match state.committed.get(&rank) {
            Some(values) if other.node == self.task.node => Some(values.local.clone()),
            Some(values) => Some(values.remote.clone()),
            None => (rank == self.task.rank).then(Vec::new),
        });
        let mut of_task = Writer::default();
        of_task.one().string(&self.exchange.name).u32(rank).raw(&values);
        let mut answer = status(SUCCESS);
        answer.one().bytes(&of_task.0);
        Ok(answer)
    }
}
