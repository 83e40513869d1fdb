//! A cluster of real daemons, while machines lose power and connections are cut at random: acknowledged changes are
//! kept in a single order, and in the end exactly the right containers run.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use hoist_simulation::linear::{self, RegisterAction, RegisterOperation};
use serde_json::Value;

use crate::support::{self, lab::TestLab, wait_until};

const MANAGER_NODES: [&str; 3] = ["m1", "m2", "m3"];
const ALL_NODES: [&str; 5] = ["m1", "m2", "m3", "w1", "w2"];
const REGISTER_COUNT: u32 = 2;
/// How long the faults last.
const FAULT_DURATION: Duration = Duration::from_secs(25);

/// Returns a random number generator for one thread.
fn seeded_rng(seed: u64) -> impl FnMut(usize) -> usize {
    let mut rng = fastrand::Rng::with_seed(seed);
    move |end| rng.usize(0..end)
}

/// The state that all clients share.
struct SharedClientState {
    sockets: BTreeMap<&'static str, String>,
    began: Instant,
    history: Mutex<Vec<RegisterOperation>>,
    /// The configs whose creation was acknowledged.
    made: Mutex<BTreeSet<String>>,
    next: AtomicU64,
    goes_on: AtomicBool,
}

impl SharedClientState {
    fn now(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_micros()).unwrap()
    }

    /// Sends a request to a machine's daemon and returns the status and body; `None` if there was no response, or one
    /// that may be outdated.
    fn ask(&self, node: &str, method: &str, path: &str, body: Option<&Value>) -> Option<(u16, Value)> {
        let mut curl = std::process::Command::new("curl");
        curl.args(["-s", "--max-time", "5", "-X", method, "-w", "\n%{http_code}%header{hoist-stale}", "--unix-socket"]);
        curl.arg(&self.sockets[node]).arg(format!("http://hoist{path}"));
        if let Some(body) = body {
            curl.args(["-H", "Content-Type: application/json", "-d", &body.to_string()]);
        }
        let done = support::run(&mut curl);
        let (body, status) = done.stdout.trim_end().rsplit_once('\n').unwrap_or(("", done.stdout.trim()));
        let status = status.parse().ok().filter(|status| *status != 0)?;
        Some((status, serde_json::from_str(body).unwrap_or(Value::Null)))
    }

    /// Changes registers, which are labels of services, and creates configs.
    fn run(&self, client: usize, seed: u64) {
        let mut below = seeded_rng(seed);
        while self.goes_on.load(Ordering::Relaxed) {
            let node = MANAGER_NODES[below(MANAGER_NODES.len())];
            let value = self.next.fetch_add(1, Ordering::Relaxed);
            let what = below(6);
            if what == 0 {
                let register = u32::try_from(below(REGISTER_COUNT as usize)).unwrap();
                self.read(client, register, node);
            } else if what == 1 {
                let name = format!("config{value}");
                let body = serde_json::json!({"Name": name, "Data": "aGVsbG8="});
                if self.ask(node, "POST", "/configs/create", Some(&body)).is_some_and(|(status, _)| status == 201) {
                    self.made.lock().unwrap().insert(name);
                }
            } else {
                let register = u32::try_from(below(REGISTER_COUNT as usize)).unwrap();
                self.swap(client, register, node, value);
            }
            thread::sleep(Duration::from_millis(below(150) as u64));
        }
    }

    fn read(&self, client: usize, register: u32, node: &str) {
        let called = self.now();
        if let Some((200, service)) = self.ask(node, "GET", &format!("/services/register{register}"), None) {
            let (action, answered) = (RegisterAction::Read(value_of(&service)), Some(self.now()));
            self.history.lock().unwrap().push(RegisterOperation { client, register, action, called, answered });
        }
    }

    /// Reads a register and replaces its value, through any manager; the version ensures that the value has not changed
    /// in between.
    fn swap(&self, client: usize, register: u32, node: &str, value: u64) {
        let Some((200, service)) = self.ask(node, "GET", &format!("/services/register{register}"), None) else {
            return;
        };
        let (saw, version) = (value_of(&service), service["Version"]["Index"].as_u64().unwrap());
        let mut spec = service["Spec"].clone();
        spec["Labels"]["value"] = Value::String(value.to_string());
        let path = format!("/services/{}/update?version={version}", service["ID"].as_str().unwrap());
        let called = self.now();
        let answered = match self.ask(node, "POST", &path, Some(&spec)) {
            Some((200, _)) => Some(self.now()),
            Some((_, why)) if why["message"].as_str().is_some_and(|why| why.contains("out of sequence")) => return,
            _ => None,
        };
        let operation = RegisterOperation {
            client,
            register,
            action: RegisterAction::Swap { saw, wrote: value },
            called,
            answered,
        };
        self.history.lock().unwrap().push(operation);
    }
}

fn value_of(service: &Value) -> u64 {
    service["Spec"]["Labels"]["value"].as_str().and_then(|value| value.parse().ok()).unwrap_or(0)
}

/// Causes one fault after another, and repairs each of them.
fn break_things(lab: &TestLab, seed: u64) -> usize {
    let (mut below, began, mut count) = (seeded_rng(seed), Instant::now(), 0);
    while began.elapsed() < FAULT_DURATION {
        let (node, other) = (ALL_NODES[below(ALL_NODES.len())], MANAGER_NODES[below(MANAGER_NODES.len())]);
        let wait = Duration::from_millis(500 + below(4_000) as u64);
        count += 1;
        match below(6) {
            0 | 1 => {
                lab.lab(&["kill", node]).ok();
                thread::sleep(wait);
                lab.lab(&["start", node]).ok();
            }
            2 => {
                lab.lab(&["cut", node]).ok();
                thread::sleep(wait);
            }
            3 if node != other => {
                lab.lab(&["cut", node, "--from", other]).ok();
                thread::sleep(wait);
            }
            4 => {
                lab.lab(&["cut", node, if below(2) == 0 { "--hears" } else { "--speaks" }]).ok();
                thread::sleep(wait);
            }
            _ => {
                lab.lab(&["stop", node]).ok();
                thread::sleep(wait / 4);
                lab.lab(&["start", node]).ok();
            }
        }
        lab.lab(&["heal"]).ok();
        thread::sleep(Duration::from_millis(below(1_500) as u64));
    }
    count
}

/// Returns the running containers of a service on all machines.
fn running(lab: &TestLab, service: &str) -> Vec<String> {
    let filter = format!("label=hoist.service.name={service}");
    ALL_NODES
        .iter()
        .flat_map(|node| {
            let lines = lab.on(node, &["ps", "-q", "-f", &filter]).stdout;
            lines.lines().map(|id| format!("{node} {id}")).collect::<Vec<_>>()
        })
        .collect()
}

#[test]
fn acknowledged_writes_survive_crashes_and_partitions() {
    let lab = TestLab::up(&["--managers", "3", "--workers", "2"]);
    let tar = lab.path().join("busybox.tar");
    support::busybox_tar(&tar);
    for node in ALL_NODES {
        lab.on(node, &["import", "-c", "CMD [\"sleep\",\"600\"]", tar.to_str().unwrap(), "busybox"]).ok();
    }
    lab.on("m1", &["swarm", "update", "--dispatcher-heartbeat", "1s"]).ok();
    let create = |name: &str, replicas: &str| {
        let create = ["service", "create", "-d", "--name", name, "--replicas", replicas, "--stop-grace-period", "0s"];
        let restart = ["--restart-delay", "500ms", "busybox", "sleep", "600"];
        lab.on("m1", &[&create[..], &restart[..]].concat()).ok();
    };
    (0..REGISTER_COUNT).for_each(|register| create(&format!("register{register}"), "0"));
    create("stays", "4");
    create("goes", "3");
    assert!(wait_until(|| running(&lab, "stays").len() == 4 && running(&lab, "goes").len() == 3));

    let socket = |node: &str| {
        let host = lab.hoist(&["context", "inspect", &format!("lab-{node}"), "-f", "{{.Endpoints.docker.Host}}"]).ok();
        host.trim().trim_start_matches("unix://").to_owned()
    };
    let clients = Arc::new(SharedClientState {
        sockets: MANAGER_NODES.iter().map(|node| (*node, socket(node))).collect(),
        began: Instant::now(),
        history: Mutex::default(),
        made: Mutex::default(),
        next: AtomicU64::new(1),
        goes_on: AtomicBool::new(true),
    });
    let seed = std::env::var("HOIST_FAULTS_SEED").map_or(1, |seed| seed.parse().unwrap());
    let threads: Vec<_> = (0..3)
        .map(|client| {
            let clients = clients.clone();
            thread::spawn(move || clients.run(client, seed + client as u64))
        })
        .collect();
    let faults = thread::scope(|scope| {
        let faults = scope.spawn(|| break_things(&lab, seed));
        // In the middle of the faults, a service is removed.
        thread::sleep(FAULT_DURATION / 3);
        // A fault can swallow the response to a removal that has taken effect, after which every further one fails.
        let is_removed = |node: &str| {
            lab.on(node, &["service", "rm", "goes"]).code == 0
                || matches!(clients.ask(node, "GET", "/services/goes", None), Some((404, _)))
        };
        assert!(wait_until(|| MANAGER_NODES.into_iter().any(is_removed)));
        faults.join().unwrap()
    });

    // Only the changes up to here have had faults to survive.
    let is_change = |operation: &&RegisterOperation| !matches!(operation.action, RegisterAction::Read(_));
    let is_answered = |operation: &&RegisterOperation| operation.answered.is_some();
    let acknowledged = clients.history.lock().unwrap().iter().filter(is_change).filter(is_answered).count();

    // Few requests are reads, so on a busy machine the clients go on until there are enough to check.
    let has_enough = wait_until(|| clients.history.lock().unwrap().iter().filter(|op| !is_change(op)).count() > 10);
    clients.goes_on.store(false, Ordering::Relaxed);
    threads.into_iter().for_each(|thread| thread.join().unwrap());

    let history = || std::mem::take(&mut *clients.history.lock().unwrap());
    let told = format!("seed {seed}, {faults} faults");
    assert!(has_enough, "{told}: few reads were answered");
    let ready = || {
        let lines = lab.on("m1", &["node", "ls", "--format", "{{.Status}} {{.ManagerStatus}}"]).stdout;
        let able = lines.lines().filter(|line| line.ends_with("Leader") || line.ends_with("Reachable")).count();
        lines.lines().filter(|line| line.starts_with("Ready")).count() == ALL_NODES.len() && able == MANAGER_NODES.len()
    };
    assert!(wait_until(ready), "{told}: not all nodes are back:\n{}", lab.on("m1", &["node", "ls"]).stdout);
    for register in 0..REGISTER_COUNT {
        MANAGER_NODES.iter().for_each(|node| clients.read(9, register, node));
    }
    let operations = history();
    let changes = operations.iter().filter(is_change).count();
    assert!(acknowledged > 10, "{told}: {acknowledged} of {changes} changes were acknowledged");
    linear::check(&operations).unwrap_or_else(|error| panic!("{told}: {error}"));
    for node in MANAGER_NODES {
        // A manager that is still catching up marks its answers as stale. The first one that is not must be complete.
        let mut answer = None;
        let is_current = wait_until(|| {
            answer = clients.ask(node, "GET", "/configs", None).filter(|(status, _)| *status == 200);
            answer.is_some()
        });
        assert!(is_current, "{told}: {node} does not catch up");
        let (_, configs) = answer.unwrap();
        let there: BTreeSet<&str> =
            configs.as_array().unwrap().iter().map(|config| config["Spec"]["Name"].as_str().unwrap()).collect();
        let lost: Vec<_> =
            clients.made.lock().unwrap().iter().filter(|name| !there.contains(name.as_str())).cloned().collect();
        assert!(lost.is_empty(), "{told}: {node} has lost {lost:?}");
    }
    let mut found = (Vec::new(), Vec::new());
    let settled = wait_until(|| {
        found = (running(&lab, "stays"), running(&lab, "goes"));
        found.0.len() == 4 && found.1.is_empty()
    });
    let tasks = || lab.on("m1", &["service", "ps", "stays"]).stdout;
    assert!(settled, "{told}: four should run and none of the other service: {found:?}\n{}", tasks());
    assert_eq!(lab.lab(&["down"]).code, 0);
    assert_eq!(lab.leftovers(), Vec::<String>::new());
}
