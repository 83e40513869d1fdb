//! A machine for each test: a network namespace with its own loopback interface, another machine in a second namespace
//! at the end of a wire, and the daemon's directories.

#![allow(dead_code, clippy::unwrap_used)]

pub mod line;
pub mod other;

use std::fs::File;
use std::future::Future;
use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use hoist_network::{AttachRequest, ConnectRequest, Networks, NetworksConfig, PortSpec, Protocol};
use nix::sched::{CloneFlags, setns, unshare};

/// Runs a test on a separate machine, which is removed with the thread.
pub fn machine<F: Future<Output = ()>>(test: impl FnOnce(TestMachine) -> F + Send + 'static) {
    let thread = std::thread::spawn(move || {
        unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS)
            .expect("the test needs root; run it with tests/run");
        nix::mount::mount(
            None::<&str>,
            "/",
            None::<&str>,
            nix::mount::MsFlags::MS_REC | nix::mount::MsFlags::MS_PRIVATE,
            None::<&str>,
        )
        .unwrap();
        ip("link set lo up");
        let directory = tempfile::tempdir().unwrap();
        // The runtime's threads start in this thread's namespaces.
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        let machine = TestMachine { root: directory.path().to_owned() };
        std::fs::write(directory.path().join("resolv.conf"), "nameserver 127.0.0.1\n").unwrap();
        runtime.block_on(test(machine));
        drop(runtime);
        for entry in std::fs::read_dir(directory.path().join("run/netns")).into_iter().flatten().flatten() {
            let _ = nix::mount::umount2(&entry.path(), nix::mount::MntFlags::MNT_DETACH);
        }
    });
    if let Err(panic) = thread.join() {
        std::panic::resume_unwind(panic);
    }
}

pub struct TestMachine {
    pub root: PathBuf,
}

impl TestMachine {
    pub fn options(&self) -> NetworksConfig {
        let mut options = NetworksConfig::new(self.root.join("data"), self.root.join("run"));
        options.dns.resolv_conf = self.root.join("resolv.conf");
        options
    }

    pub async fn networks(&self) -> Networks {
        Networks::open(self.options()).await.unwrap()
    }

    /// Returns everything that a daemon may leave in the kernel and on the disk, as text.
    pub fn traces(&self) -> String {
        let mut pins: Vec<String> = std::fs::read_dir(self.root.join("run/netns"))
            .into_iter()
            .flatten()
            .flatten()
            .map(|e| e.file_name().into_string().unwrap())
            .collect();
        pins.sort();
        let mounts = std::fs::read_to_string("/proc/thread-self/mounts").unwrap();
        let mounts = mounts.lines().filter(|l| l.contains(&*self.root.to_string_lossy())).count();
        let links = ip("-o link");
        let links: Vec<&str> =
            links.lines().filter_map(|l| l.split(':').nth(1)).filter(|l| !l.contains("veth")).collect();
        let records = std::fs::read_dir(self.root.join("run/endpoints")).map_or(0, |d| d.count());
        format!("links{}\npins {pins:?} mounts {mounts} records {records}\n{}", links.join(","), nft())
    }
}

/// Runs a command of iproute2 in this namespace, and returns its output.
pub fn ip(arguments: &str) -> String {
    run("ip", arguments)
}

pub fn nft() -> String {
    run("nft", "list ruleset")
}

pub fn run(program: &str, arguments: &str) -> String {
    let output = Command::new(program).args(arguments.split_whitespace()).output().unwrap();
    assert!(output.status.success(), "{program} {arguments}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Both ends of a connection.
pub struct EchoConnection {
    near: TcpStream,
    far: TcpStream,
}

impl EchoConnection {
    /// Sends a text to the other end; returns the response.
    pub fn echo(&mut self, text: &str) -> String {
        let mut buffer = vec![0; text.len()];
        for stream in [&self.near, &self.far] {
            stream.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        }
        self.near.write_all(text.as_bytes()).unwrap();
        self.far.read_exact(&mut buffer).unwrap();
        self.far.write_all(&buffer).unwrap();
        self.near.read_exact(&mut buffer).unwrap();
        String::from_utf8(buffer).unwrap()
    }

    /// Sends a byte to the other end; returns whether a reset comes back instead of the byte.
    pub fn is_reset(&mut self) -> bool {
        let mut far = self.far.try_clone().unwrap();
        std::thread::spawn(move || far.read_exact(&mut [0]).and_then(|()| far.write_all(b"?")));

        self.near.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        // A delayed acknowledgement may have provoked the reset already.
        match self.near.write_all(b"?").and_then(|()| self.near.read_exact(&mut [0])) {
            Ok(()) => false,
            Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => true,
            Err(error) => panic!("neither an answer nor a reset: {error}"),
        }
    }
}

/// A handle for running code inside a network namespace.
#[derive(Clone)]
pub struct TestNamespace(Arc<File>);

impl TestNamespace {
    pub fn new(path: &Path) -> Self {
        Self(Arc::new(File::open(path).unwrap()))
    }

    /// Another machine at the end of a wire. `near` is this machine's address with its prefix, `far` the other one's.
    pub fn neighbour(near: &str, far: &str) -> Self {
        let far = far.to_owned();
        let (file, _) = in_thread(|| {
            unshare(CloneFlags::CLONE_NEWNET).unwrap();
            (File::open("/proc/thread-self/ns/net").unwrap(), ())
        });
        let inside = Self(Arc::new(file));
        use std::os::fd::AsRawFd;
        let path = format!("/proc/{}/fd/{}", std::process::id(), inside.0.as_raw_fd());
        let wire = format!("w{}", inside.0.as_raw_fd());
        ip(&format!("link add {wire} type veth peer name eth0 netns {path}"));
        ip(&format!("addr add {near} dev {wire} nodad"));
        ip(&format!("link set {wire} up"));
        inside.run(move || {
            ip("link set lo up");
            ip(&format!("addr add {far} dev eth0 nodad"));
            ip("link set eth0 up");
        });
        inside
    }

    /// Runs `f` in a thread inside the sandbox.
    pub fn run<T: Send>(&self, f: impl FnOnce() -> T + Send) -> T {
        in_thread(|| {
            setns(self.0.as_fd(), CloneFlags::CLONE_NEWNET).unwrap();
            f()
        })
    }

    /// Starts a server that answers each connection with the client's address.
    pub fn serve_tcp(&self, address: &str) {
        let listener = self.run(|| TcpListener::bind(address).unwrap_or_else(|e| panic!("{address}: {e}")));
        std::thread::spawn(move || {
            // Unlike `peer_addr`, this has the address of a client that has already reset its connection.
            while let Ok((mut stream, client)) = listener.accept() {
                let _ = write!(stream, "{}", client.ip());
            }
        });
    }

    /// Starts a server that answers each connection with a text.
    pub fn serve_text(&self, address: &str, text: &'static str) {
        let listener = self.run(|| TcpListener::bind(address).unwrap_or_else(|e| panic!("{address}: {e}")));
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let Ok(mut stream) = stream else { return };
                let _ = stream.write_all(text.as_bytes());
            }
        });
    }

    /// Connects to `virtual_address` until the connection reaches `server`, which has the address `own` and returns
    /// everything that it receives.
    pub fn connect(&self, own: &str, virtual_address: &str, server: &TestNamespace) -> EchoConnection {
        let port = own.rsplit_once(':').unwrap().1;
        let listener = server.run(|| TcpListener::bind(format!("[::]:{port}")).unwrap());
        listener.set_nonblocking(true).unwrap();
        let address: SocketAddr = virtual_address.parse().unwrap();
        // The connection may reach other servers, which refuse it.
        for _ in 0..200 {
            let Ok(near) = self.run(|| TcpStream::connect_timeout(&address, Duration::from_secs(5))) else { continue };
            for _ in 0..100 {
                if let Ok((far, _)) = listener.accept() {
                    far.set_nonblocking(false).unwrap();
                    return EchoConnection { near, far };
                }
                std::thread::sleep(Duration::from_millis(10));
            }
        }
        panic!("{virtual_address} never led to {own}");
    }

    /// Starts a server that answers each datagram with the sender's address.
    pub fn serve_udp(&self, address: &str) {
        let socket = self.run(|| UdpSocket::bind(address).unwrap());
        std::thread::spawn(move || {
            let mut buffer = [0; 64];
            while let Ok((_, client)) = socket.recv_from(&mut buffer) {
                let _ = socket.send_to(client.ip().to_string().as_bytes(), client);
            }
        });
    }

    /// Returns a server's response, or the error.
    pub fn ask(&self, address: &str) -> Result<String, String> {
        self.run(|| ask(address))
    }

    /// Returns whether a server can be reached. Half a second is long enough for packets that never leave the machine.
    pub fn reaches(&self, address: &str) -> bool {
        let address: SocketAddr = address.parse().unwrap();
        self.run(|| TcpStream::connect_timeout(&address, Duration::from_millis(500)).is_ok())
    }

    pub fn ask_udp(&self, address: &str) -> Result<String, String> {
        self.run(|| ask_udp(address))
    }

    pub fn ip(&self, arguments: &str) -> String {
        self.run(|| ip(arguments))
    }
}

pub fn ask(address: &str) -> Result<String, String> {
    let address: SocketAddr = address.parse().unwrap();
    let mut stream = TcpStream::connect_timeout(&address, Duration::from_secs(5)).map_err(|e| e.kind().to_string())?;
    stream.set_read_timeout(Some(Duration::from_secs(3))).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).map_err(|e| e.kind().to_string())?;
    Ok(answer)
}

pub fn ask_udp(address: &str) -> Result<String, String> {
    let address: SocketAddr = address.parse().unwrap();
    let any = if address.is_ipv6() { "[::]:0" } else { "0.0.0.0:0" };
    let socket = UdpSocket::bind(any).unwrap();
    socket.set_read_timeout(Some(Duration::from_millis(800))).unwrap();
    let mut buffer = [0; 64];
    for _ in 0..3 {
        socket.send_to(b"?", address).map_err(|e| e.kind().to_string())?;
        if let Ok((length, from)) = socket.recv_from(&mut buffer) {
            assert_eq!(from, address);
            return Ok(String::from_utf8_lossy(&buffer[..length]).into());
        }
    }
    Err("timed out".into())
}

fn in_thread<T: Send>(f: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|s| s.spawn(f).join().unwrap_or_else(|p| std::panic::resume_unwind(p)))
}

pub fn connect(network: &str, names: &[&str]) -> ConnectRequest {
    ConnectRequest {
        network: network.into(),
        names: names.iter().map(|n| (*n).to_owned()).collect(),
        ..ConnectRequest::default()
    }
}

pub fn on(network: &str, name: &str) -> AttachRequest {
    AttachRequest { networks: vec![connect(network, &[name])], ..AttachRequest::default() }
}

/// Parses `[address:]host:container[/protocol]`, with ranges; `host` may be empty.
pub fn port(text: &str) -> PortSpec {
    let (text, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let (rest, container) = text.rsplit_once(':').unwrap_or(("", text));
    let (ip, host) = rest.rsplit_once(':').map_or((None, rest), |(ip, host)| (Some(ip), host));
    let range = |t: &str| {
        let (first, last) = t.split_once('-').unwrap_or((t, t));
        (first.parse().unwrap(), last.parse().unwrap())
    };
    PortSpec {
        host_ip: ip.map(|ip| ip.trim_matches(['[', ']']).parse::<IpAddr>().unwrap()),
        host_port: (!host.is_empty()).then(|| range(host)),
        container_port: range(container),
        protocol: protocol.parse::<Protocol>().unwrap(),
        ..PortSpec::default()
    }
}
