//! Several hosts on one virtual network, each with its own daemon and network namespace.

use std::process::{Child, Command};

use super::{TestHost, run, wait_until};

/// Hosts on one virtual network. Host number `n` has the address `10.77.0.n`, counted from 1.
pub struct TestCluster {
    pub hosts: Vec<TestHost>,
    /// Holds the namespace with the bridge open.
    wire: Child,
}

/// Returns the address of a host, counted from 0 like `hosts`.
pub fn address(at: usize) -> String {
    format!("10.77.0.{}", at + 1)
}

fn ip(namespace: u32, args: &[&str]) {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net=/proc/{namespace}/ns/net")).args(["--", "ip"]).args(args);
    run(&mut command).ok();
}

impl TestCluster {
    /// Starts daemons that do not know each other.
    pub fn new(count: usize) -> Self {
        let wire = super::namespace();
        let id = wire.id();
        ip(id, &["link", "add", "wire", "type", "bridge"]);
        ip(id, &["link", "set", "wire", "up"]);
        let mut cluster = Self { hosts: Vec::new(), wire };
        for _ in 0..count {
            cluster.add();
        }
        cluster
    }

    /// Adds a host to the network.
    pub fn add(&mut self) -> &mut TestHost {
        self.add_with(&[])
    }

    /// Adds a host whose daemon has additional flags.
    pub fn add_with(&mut self, flags: &[&str]) -> &mut TestHost {
        self.add_host(TestHost::with_flags(flags))
    }

    /// Adds a host.
    pub fn add_host(&mut self, host: TestHost) -> &mut TestHost {
        let at = self.hosts.len();
        let (port, theirs) = (format!("port{at}"), host.namespace.id().to_string());
        let wire = self.wire.id();
        ip(wire, &["link", "add", &port, "type", "veth", "peer", "name", "eth0", "netns", &theirs]);
        ip(wire, &["link", "set", &port, "master", "wire", "up"]);
        ip(host.namespace.id(), &["address", "add", &format!("{}/24", address(at)), "dev", "eth0"]);
        ip(host.namespace.id(), &["link", "set", "eth0", "up"]);
        self.hosts.push(host);
        self.hosts.last_mut().expect("one was just put there")
    }

    /// Disconnects a host from the network, or connects it again.
    pub fn connect(&self, at: usize, connected: bool) {
        ip(self.wire.id(), &["link", "set", &format!("port{at}"), if connected { "up" } else { "down" }]);
    }

    /// Makes the first host the manager of a new cluster.
    pub fn init(&self, flags: &[&str]) {
        self.hosts[0].hoist(&[&["swarm", "init", "--advertise-addr", &address(0)], flags].concat()).ok();
    }

    /// Returns the first host's join token for a role.
    pub fn token(&self, role: &str) -> String {
        self.hosts[0].hoist(&["swarm", "join-token", "-q", role]).ok().trim().to_owned()
    }

    /// Adds a host to the first host's cluster.
    pub fn join(&self, at: usize, role: &str) {
        let (token, manager) = (self.token(role), format!("{}:2377", address(0)));
        self.hosts[at].hoist(&["swarm", "join", "--token", &token, &manager]).ok();
    }

    /// Returns a host's id in the cluster.
    pub fn node_id(&self, at: usize) -> String {
        self.hosts[at].hoist(&["info", "-f", "{{.Swarm.NodeID}}"]).ok().trim().to_owned()
    }

    /// Returns the nodes as a host shows them: `id status manager-status`, one per line, ordered by id.
    pub fn nodes(&self, at: usize) -> Vec<String> {
        let done = self.hosts[at].hoist(&["node", "ls", "--format", "{{.ID}} {{.Status}} {{.ManagerStatus}}"]);
        let mut lines: Vec<String> = done.stdout.lines().map(|line| line.trim().to_owned()).collect();
        lines.sort();
        lines
    }

    /// Returns the host that is the leader, according to the host `at`.
    pub fn leader(&self, at: usize) -> Option<usize> {
        let lines = self.nodes(at);
        let id = lines.iter().find(|line| line.ends_with(" Leader"))?.split(' ').next()?.to_owned();
        // A killed daemon does not respond.
        let own = |at: &usize| self.hosts[*at].hoist(&["info", "-f", "{{.Swarm.NodeID}}"]).stdout;
        (0..self.hosts.len()).find(|at| own(at).trim() == id)
    }

    /// Waits until a host sees `count` ready nodes, of which `managers` are reachable managers.
    #[track_caller]
    pub fn wait_for(&self, at: usize, count: usize, managers: usize) {
        let mut seen = Vec::new();
        let there = wait_until(|| {
            seen = self.nodes(at);
            let ready = seen.iter().filter(|line| line.contains(" Ready")).count();
            let able = seen.iter().filter(|line| line.ends_with(" Leader") || line.ends_with(" Reachable")).count();
            let led = seen.iter().any(|line| line.ends_with(" Leader"));
            ready == count && able == managers && led
        });
        assert!(there, "{count} nodes, {managers} managers; there are:\n{}", seen.join("\n"));
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        self.hosts.clear();
        let _ = self.wire.kill();
        let _ = self.wire.wait();
    }
}
