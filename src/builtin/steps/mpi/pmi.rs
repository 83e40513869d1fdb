//! PMI-1 and PMI-2: requests of `key=value` pairs on a descriptor that each task inherits.
//!
//! A request of PMI-1 is a line whose pairs are separated by spaces. In PMI-2, six characters with the length come
//! first, and each pair ends with a semicolon. Both begin with the line `cmd=init`.

use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpStream},
    os::fd::AsRawFd,
    process::Command,
    sync::Arc,
};

use super::{
    super::{sys, task::StepTask},
    exchange::Exchange,
    invalid,
};

/// The variable from which the process that starts a task learns where to connect its descriptor to.
const PMI_ADDRESS_VARIABLE: &str = "HOIST_PMI_ADDRESS";
const MAX_REQUEST_BYTES: u64 = 1 << 20;
/// The key under which libraries look up which ranks share a node.
const PROCESS_MAPPING_KEY: &str = "PMI_process_mapping";

pub fn variables(exchange: &Exchange, task: &StepTask, server: SocketAddr) -> Vec<(&'static str, String)> {
    vec![
        ("PMI_RANK", task.rank.to_string()),
        ("PMI_SIZE", exchange.tasks.len().to_string()),
        (PMI_ADDRESS_VARIABLE, format!("{server} {} {}", exchange.name, task.rank)),
    ]
}

/// Gives a task that is about to start its connection to the server, if its variables name one. The returned stream
/// must stay open until the task has started.
pub fn connect_task(command: &mut Command) -> io::Result<Option<TcpStream>> {
    let address = command.get_envs().find(|(name, _)| *name == PMI_ADDRESS_VARIABLE).and_then(|(_, value)| value);
    let Some(address) = address.map(|address| address.to_string_lossy().into_owned()) else { return Ok(None) };
    let (server, greeting) = address.split_once(' ').ok_or_else(|| invalid("invalid address of the PMI server"))?;
    let mut stream = TcpStream::connect(server.parse::<SocketAddr>().map_err(io::Error::other)?)?;
    stream.set_nodelay(true)?;
    stream.write_all(format!("{greeting}\n").as_bytes())?;
    command.env_remove(PMI_ADDRESS_VARIABLE).env("PMI_FD", stream.as_raw_fd().to_string());
    sys::pass_descriptor(command, stream.as_raw_fd());
    Ok(Some(stream))
}

/// Answers the requests of one task.
pub fn serve(mut stream: TcpStream, exchange: &Arc<Exchange>) -> io::Result<()> {
    let mut reader = BufReader::new(stream.try_clone()?);
    let greeting = read_line(&mut reader)?;
    let rank = greeting.strip_prefix(&exchange.name).and_then(|rank| rank.trim().parse::<usize>().ok());
    let task = rank.and_then(|rank| exchange.tasks.get(rank)).ok_or_else(|| invalid("not a task of this step"))?;
    stream.set_read_timeout(None)?;
    let session = Session { exchange, task };
    loop {
        let line = read_line(&mut reader)?;
        let request = Request(line.split(' ').filter_map(pair).collect());
        stream.write_all(format!("cmd={}\n", session.answer_1(&request)).as_bytes())?;
        if request.get("cmd") != "init" || request.get("pmi_version") != "2" {
            continue;
        }
        loop {
            let request = read_request_2(&mut reader)?;
            let answer = session.answer_2(&request);
            stream.write_all(format!("{:<6}{answer}", answer.len()).as_bytes())?;
            if request.get("cmd") == "finalize" {
                break;
            }
        }
    }
}

struct Request(Vec<(String, String)>);

impl Request {
    fn get(&self, key: &str) -> &str {
        self.0.iter().find(|(known, _)| known == key).map_or("", |(_, value)| value)
    }
}

fn pair(text: &str) -> Option<(String, String)> {
    text.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned()))
}

fn read_line(reader: &mut impl BufRead) -> io::Result<String> {
    let mut line = String::new();
    reader.take(MAX_REQUEST_BYTES).read_line(&mut line)?;
    line.strip_suffix('\n').map(str::to_owned).ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}

fn read_request_2(reader: &mut impl Read) -> io::Result<Request> {
    let mut length = [0; 6];
    reader.read_exact(&mut length)?;
    let length = String::from_utf8_lossy(&length).trim().parse().map_err(|_| invalid("invalid length"))?;
    let mut bytes = vec![0; length];
    reader.read_exact(&mut bytes)?;
    // A semicolon within a value is doubled.
    let text = String::from_utf8_lossy(&bytes).replace(";;", "\0");
    Ok(Request(text.split(';').filter_map(|text| pair(&text.replace('\0', ";"))).collect()))
}

struct Session<'a> {
    exchange: &'a Exchange,
    task: &'a StepTask,
}

impl Session<'_> {
    /// Returns the answer to a request of PMI-1, without `cmd=`.
    fn answer_1(&self, request: &Request) -> String {
        match request.get("cmd") {
            "init" => {
                self.exchange.lock().active.insert(self.task.rank);
                let (version, minor) = if request.get("pmi_version") == "2" { (2, 0) } else { (1, 1) };
                format!("response_to_init rc=0 pmi_version={version} pmi_subversion={minor}")
            }
            "get_maxes" => "maxes rc=0 kvsname_max=256 keylen_max=64 vallen_max=1024".to_owned(),
            "get_appnum" => "appnum rc=0 appnum=0".to_owned(),
            "get_universe_size" => format!("universe_size rc=0 size={}", self.exchange.tasks.len()),
            "get_my_kvsname" => format!("my_kvsname rc=0 kvsname={}", self.exchange.name),
            "put" => {
                self.put(None, request);
                "put_result rc=0 msg=success".to_owned()
            }
            "get" => match self.get(None, request.get("key")) {
                Some(value) => format!("get_result rc=0 msg=success value={value}"),
                None => "get_result rc=-1 msg=key_not_found value=unknown".to_owned(),
            },
            "barrier_in" => {
                self.exchange.barrier(&[]);
                "barrier_out rc=0".to_owned()
            }
            "finalize" => {
                self.exchange.lock().active.remove(&self.task.rank);
                "finalize_ack rc=0".to_owned()
            }
            "abort" => {
                self.exchange.abort(request.get("exitcode").parse().unwrap_or(1));
                "abort_result rc=0".to_owned()
            }
            other => format!("{other}_result rc=-1 msg=not_supported"),
        }
    }

    /// Returns the answer to a request of PMI-2, without its length.
    fn answer_2(&self, request: &Request) -> String {
        let (command, key, node) = (request.get("cmd"), request.get("key"), Some(self.task.node));
        let found = |value: Option<String>| match value {
            Some(value) => format!("found=TRUE;value={};", value.replace(';', ";;")),
            None => "found=FALSE;".to_owned(),
        };
        let (mut code, mut fields) = (0, String::new());
        match command {
            "fullinit" => {
                let (rank, size) = (self.task.rank, self.exchange.tasks.len());
                fields = format!(
                    "pmi-version=2;pmi-subversion=0;rank={rank};size={size};appnum=0;debugged=FALSE;pmiverbose=FALSE;"
                );
            }
            "job-getid" => fields = format!("jobid={};", self.exchange.name),
            "kvs-put" => self.put(None, request),
            "info-putnodeattr" => self.put(node, request),
            "kvs-fence" => self.exchange.barrier(&[]),
            "info-getjobattr" if key == "universeSize" => fields = found(Some(self.exchange.tasks.len().to_string())),
            "kvs-get" | "info-getjobattr" => fields = found(self.get(None, key)),
            "info-getnodeattr" if request.get("wait").eq_ignore_ascii_case("true") => {
                let key = (node, key.to_owned());
                fields = found(Some(self.exchange.wait_for(|state| state.values.get(&key).cloned())));
            }
            "info-getnodeattr" => fields = found(self.get(node, key)),
            "finalize" => drop(self.exchange.lock().active.remove(&self.task.rank)),
            "abort" => self.exchange.abort(1),
            _ => (code, fields) = (-1, "errmsg=not supported;".to_owned()),
        }
        // A library with several threads matches answers to requests by this field.
        let thread = Some(request.get("thrid")).filter(|id| !id.is_empty()).map(|id| format!("thrid={id};"));
        format!("cmd={command}-response;{}rc={code};{fields}", thread.unwrap_or_default())
    }

    fn put(&self, node: Option<u32>, request: &Request) {
        let (key, value) = (request.get("key").to_owned(), request.get("value").to_owned());
        self.exchange.change(|state| drop(state.values.insert((node, key), value)));
    }

    fn get(&self, node: Option<u32>, key: &str) -> Option<String> {
        if key == PROCESS_MAPPING_KEY {
            return Some(process_mapping(&self.exchange.by_node().map(<[_]>::len).collect::<Vec<_>>()));
        }
        self.exchange.lock().values.get(&(node, key.to_owned())).cloned()
    }
}

/// Describes the number of tasks on each node as blocks of first node, number of nodes, and tasks on each.
fn process_mapping(tasks_on_nodes: &[usize]) -> String {
    let mut first = 0;
    let blocks = tasks_on_nodes.chunk_by(|one, next| one == next).map(|same| {
        first += same.len();
        format!(",({},{},{})", first - same.len(), same.len(), same[0])
    });
    format!("(vector{})", blocks.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_with_equal_task_counts_form_one_block() {
        assert_eq!(process_mapping(&[3, 3, 2]), "(vector,(0,2,3),(2,1,2))");
    }

    #[test]
    fn doubled_semicolons_are_part_of_a_value() {
        let request = read_request_2(&mut &b"29    cmd=kvs-put;key=k;value=a;;b;"[..]).unwrap();
        assert_eq!((request.get("cmd"), request.get("value"), request.get("other")), ("kvs-put", "a;b", ""));
        assert!(read_request_2(&mut &b"many  cmd=x;"[..]).is_err());
    }
}
