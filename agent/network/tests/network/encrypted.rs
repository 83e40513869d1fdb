//! Encrypted networks that span two machines, with a recording of everything that is sent between them.

use std::io::{Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

use hoist_network::{
    AttachRequest, ConnectRequest, IpamPool, Network, NetworkSpec, Networks, NetworksConfig, NodeKey, Overlay,
    OverlayPeer, Sandbox,
};

use crate::support::{
    self, TestMachine, TestNamespace, connect,
    line::PacketCapture,
    machine,
    other::{LOCAL_NODE_IP, REMOTE_NODE_IP, RemoteTestMachine},
};

/// The port of plain VXLAN; encrypted packets use the next one.
const VXLAN_TEST_PORT: u16 = 4790;
const LOCAL_NODE_IPV6: &str = "2001:db8::1";
const REMOTE_NODE_IPV6: &str = "2001:db8::2";
const SECRET_PAYLOAD: &str = "a word that nobody on the line may read";

fn spec(encrypted: bool) -> NetworkSpec {
    let config = |subnet: &str| IpamPool { subnet: Some(subnet.into()), ..IpamPool::default() };
    let mut spec = NetworkSpec { name: "wide".into(), driver: "overlay".into(), ..NetworkSpec::default() };
    spec.enable_ipv6 = true;
    spec.ipam.pools = vec![config("10.20.0.0/20"), config("fd00:20::/64")];
    if encrypted {
        spec.options.insert("encrypted".into(), String::new());
    }
    spec
}

fn overlay(local: &str) -> Overlay {
    Overlay { vni: 4097, port: VXLAN_TEST_PORT, local: local.parse().unwrap(), mesh: false }
}

fn at(name: &str, last: u8) -> AttachRequest {
    let request = ConnectRequest {
        ipv4: Some(format!("10.20.3.{last}").parse().unwrap()),
        ipv6: Some(format!("fd00:20::{last}").parse().unwrap()),
        ..connect("wide", &[name])
    };
    AttachRequest { networks: vec![request], ..AttachRequest::default() }
}

fn peer(name: &str, node: &str, key: Option<NodeKey>, last: u8) -> OverlayPeer {
    let addresses: [String; 2] = [format!("10.20.3.{last}"), format!("fd00:20::{last}")];
    OverlayPeer {
        id: format!("task-{name}"),
        node: Some(node.parse().unwrap()),
        key,
        mac: None,
        addresses: addresses.iter().map(|a| a.parse().unwrap()).collect(),
        names: vec![name.into()],
        service: None,
        via: None,
        serving: true,
        starting: false,
        lost: false,
    }
}

fn inside(sandbox: &Sandbox) -> TestNamespace {
    TestNamespace::new(&sandbox.path)
}

/// Returns the tunnel's namespace.
fn tunnel(machine: &TestMachine) -> Option<TestNamespace> {
    let path = machine.root.join("run/netns/.encrypted");
    path.exists().then(|| TestNamespace::new(&path))
}

/// Returns whether the kernel encrypts the packets.
fn by_kernel(machine: &TestMachine) -> bool {
    tunnel(machine).unwrap().ip("-d link show wg0").contains("wireguard")
}

/// A check of the firewall that is under way keeps dropped networks alive until it ends.
fn wait_for_end_of_tunnel(machine: &TestMachine) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while tunnel(machine).unwrap().ip("-br link").contains("wg0") {
        assert!(Instant::now() < deadline, "the tunnel outlives its daemon");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Returns whether the kernel supports WireGuard.
fn is_in_kernel() -> bool {
    let ip = |arguments: &[&str]| std::process::Command::new("ip").args(arguments).output().unwrap().status.success();
    ip(&["link", "add", "probe", "type", "wireguard"]) && ip(&["link", "del", "probe"])
}

/// Two daemons with containers on one network. The other machine's packets are always encrypted in its own process.
struct TwoNodeFixture {
    networks: Networks,
    other: RemoteTestMachine,
    near: TestNamespace,
    far: TestNamespace,
}

impl TwoNodeFixture {
    async fn new(machine: &TestMachine, encrypted: bool) -> Self {
        let other = RemoteTestMachine::with(machine.root.join("other"), in_process);
        Self::of(machine.networks().await, other, encrypted).await
    }

    async fn of(networks: Networks, other: RemoteTestMachine, encrypted: bool) -> Self {
        networks.create_overlay(spec(encrypted), overlay(LOCAL_NODE_IP)).await.unwrap();
        other.on(other.networks.create_overlay(spec(encrypted), overlay(REMOTE_NODE_IP))).unwrap();
        let near = inside(&networks.attach("c-near", at("near", 2)).await.unwrap().sandbox);
        let far = inside(&other.on(other.networks.attach("c-far", at("far", 3))).unwrap().sandbox);
        Self { networks, other, near, far }
    }

    async fn tell(&self) {
        self.tell_near(true).await;
        self.tell_far().await;
    }

    async fn tell_near(&self, with_key: bool) {
        let key = self.other.on(self.other.networks.node_key());
        self.networks
            .replace_peers("wide", vec![peer("far", REMOTE_NODE_IP, with_key.then_some(key), 3)])
            .await
            .unwrap();
    }

    async fn tell_far(&self) {
        let all = vec![peer("near", LOCAL_NODE_IP, Some(self.networks.node_key().await), 2)];
        self.other.on(self.other.networks.replace_peers("wide", all)).unwrap();
    }

    /// Sends the secret from one container to the other; returns what arrives.
    fn send_secret(&self) -> String {
        let listener = self.far.run(|| TcpListener::bind("10.20.3.3:99").unwrap());
        let sender = self.near.run(|| {
            let mut stream =
                TcpStream::connect_timeout(&"10.20.3.3:99".parse().unwrap(), Duration::from_secs(20)).unwrap();
            stream.write_all(SECRET_PAYLOAD.as_bytes()).unwrap();
            stream
        });
        let (mut stream, _) = listener.accept().unwrap();
        drop(sender);
        let mut came = String::new();
        stream.read_to_string(&mut came).unwrap();
        came
    }
}

fn in_process(options: &mut NetworksConfig) {
    options.kernel_wireguard = false;
}

#[test]
fn container_traffic_is_encrypted_on_the_wire() {
    machine(async |machine| {
        let (networks, other) =
            (machine.networks().await, RemoteTestMachine::with(machine.root.join("other"), in_process));
        let before = machine.traces();
        let two = TwoNodeFixture::of(networks, other, true).await;
        assert_eq!(by_kernel(&machine), is_in_kernel());
        two.near.serve_tcp("[::]:80");
        two.far.serve_tcp("[::]:80");
        let line = PacketCapture::listen(&two.other.inside, "eth0");
        two.tell().await;
        assert_eq!(two.near.ask("10.20.3.3:80").unwrap(), "::ffff:10.20.3.2");
        assert_eq!(two.far.ask("10.20.3.2:80").unwrap(), "::ffff:10.20.3.3");
        assert_eq!(two.near.ask("[fd00:20::3]:80").unwrap(), "fd00:20::2");
        assert_eq!(two.send_secret(), SECRET_PAYLOAD);
        assert!(line.heard(VXLAN_TEST_PORT + 1));
        assert!(!line.carried(SECRET_PAYLOAD.as_bytes()));
        assert_eq!(line.datagrams(VXLAN_TEST_PORT), 0, "no packet of VXLAN itself");
        // 1500, minus 60 for WireGuard and 70 for VXLAN over IPv6.
        assert!(two.near.ip("link show eth0").contains("mtu 1370"));
        assert_eq!(transfer(&two.near, &two.far, 3 << 20), 3 << 20);
        assert!(two.near.ip("route get 10.20.3.3").contains("10.20.3.3"));
        assert!(!support::ip("-6 route").contains("wg0"), "the machine's own routes are as they were");

        two.networks.release("c-near").await.unwrap();
        two.networks.remove("wide").await.unwrap();
        // The other machine's pins are below this machine's root directory.
        two.other.end();
        two.other.on(two.other.networks.remove("wide")).unwrap();
        assert_eq!(machine.traces(), before, "nothing is left");
    });
}

/// Sends this many bytes; returns how many arrive.
fn transfer(from: &TestNamespace, to: &TestNamespace, bytes: usize) -> usize {
    let listener = to.run(|| TcpListener::bind("10.20.3.3:98").unwrap());
    let mut stream = from.run(|| TcpStream::connect("10.20.3.3:98").unwrap());
    let sender = std::thread::spawn(move || stream.write_all(&vec![7; bytes]).unwrap());
    let mut came = Vec::new();
    listener.accept().unwrap().0.read_to_end(&mut came).unwrap();
    sender.join().unwrap();
    came.len()
}

/// Returns a VXLAN packet with a datagram to the container `far`, as an attacker on the network could create it without
/// the keys.
fn forged(text: &str) -> Vec<u8> {
    let mut packet = vec![0x08, 0, 0, 0, 0, 0x10, 0x01, 0];
    packet.extend([0x02, 0x42, 10, 20, 3, 3]);
    packet.extend([0x02, 0x42, 10, 20, 3, 2]);
    packet.extend([0x08, 0x00]);
    let length = 20 + 8 + text.len() as u16;
    let mut ip = vec![0x45, 0, 0, 0, 0, 1, 0, 0, 64, 17, 0, 0, 10, 20, 3, 2, 10, 20, 3, 3];
    ip[2..4].copy_from_slice(&length.to_be_bytes());
    let sum: u32 = ip.chunks(2).map(|pair| u32::from(u16::from_be_bytes([pair[0], pair[1]]))).sum();
    let sum = !(((sum & 0xffff) + (sum >> 16)) as u16);
    ip[10..12].copy_from_slice(&sum.to_be_bytes());
    packet.extend(ip);
    packet.extend(7777_u16.to_be_bytes());
    packet.extend(7777_u16.to_be_bytes());
    packet.extend((8 + text.len() as u16).to_be_bytes());
    packet.extend([0, 0]);
    packet.extend(text.as_bytes());
    packet
}

/// Adds IPv6 addresses to both ends of the link between the machines.
fn speak_ipv6(other: &RemoteTestMachine) {
    other.inside.ip(&format!("-6 addr add {REMOTE_NODE_IPV6}/64 dev eth0 nodad"));
    let wires = support::ip("-br -4 addr");
    let wire = wires.lines().find(|line| line.contains(LOCAL_NODE_IP)).unwrap().split(['@', ' ']).next().unwrap();
    support::ip(&format!("-6 addr add {LOCAL_NODE_IPV6}/64 dev {wire} nodad"));
}

/// Sends forged packets from the near machine to several addresses of the far one; returns those that its container
/// receives.
fn delivered(two: &TwoNodeFixture) -> Vec<String> {
    let socket = two.far.run(|| UdpSocket::bind("10.20.3.3:7777").unwrap());
    speak_ipv6(&two.other);
    for (to, text) in [
        (format!("{REMOTE_NODE_IP}:{VXLAN_TEST_PORT}"), "by IPv4"),
        (format!("[{REMOTE_NODE_IPV6}]:{VXLAN_TEST_PORT}"), "by IPv6"),
    ] {
        let to: SocketAddr = to.parse().unwrap();
        let any: SocketAddr = if to.is_ipv6() { "[::]:0" } else { "0.0.0.0:0" }.parse().unwrap();
        UdpSocket::bind(any).unwrap().send_to(&forged(text), to).unwrap();
    }
    socket.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
    let mut all = Vec::new();
    let mut buffer = [0; 100];
    while let Ok(length) = socket.recv(&mut buffer) {
        all.push(String::from_utf8_lossy(&buffer[..length]).into_owned());
    }
    all.sort();
    all
}

#[test]
fn unencrypted_packets_are_dropped() {
    machine(async |machine| {
        let two = TwoNodeFixture::new(&machine, true).await;
        two.tell().await;
        two.far.serve_tcp("[::]:80");
        assert_eq!(two.near.ask("10.20.3.3:80").unwrap(), "::ffff:10.20.3.2");
        assert_eq!(delivered(&two), [""; 0]);
        two.other.end();
    });
    // On a network without encryption, the same packet is accepted.
    machine(async |machine| {
        let two = TwoNodeFixture::new(&machine, false).await;
        two.tell().await;
        assert_eq!(delivered(&two), ["by IPv4"]);
        let line = PacketCapture::listen(&two.other.inside, "eth0");
        assert_eq!(two.send_secret(), SECRET_PAYLOAD);
        assert!(line.heard(VXLAN_TEST_PORT));
        assert!(line.carries(SECRET_PAYLOAD.as_bytes()), "the line is heard");
        two.other.end();
    });
}

#[test]
fn encrypted_network_works_over_ipv6_underlay() {
    machine(async |machine| {
        let (networks, other) =
            (machine.networks().await, RemoteTestMachine::with(machine.root.join("other"), in_process));
        speak_ipv6(&other);
        networks.create_overlay(spec(true), overlay(LOCAL_NODE_IPV6)).await.unwrap();
        other.on(other.networks.create_overlay(spec(true), overlay(REMOTE_NODE_IPV6))).unwrap();
        let near = inside(&networks.attach("c-near", at("near", 2)).await.unwrap().sandbox);
        let far = inside(&other.on(other.networks.attach("c-far", at("far", 3))).unwrap().sandbox);
        far.serve_tcp("[::]:80");
        let keys = (networks.node_key().await, other.on(other.networks.node_key()));
        networks.replace_peers("wide", vec![peer("far", REMOTE_NODE_IPV6, Some(keys.1), 3)]).await.unwrap();
        other.on(other.networks.replace_peers("wide", vec![peer("near", LOCAL_NODE_IPV6, Some(keys.0), 2)])).unwrap();
        assert_eq!(near.ask("10.20.3.3:80").unwrap(), "::ffff:10.20.3.2");
        assert!(near.ip("link show eth0").contains("mtu 1350"));
        assert_eq!(transfer(&near, &far, 1 << 20), 1 << 20);
        other.end();
    });
}

#[test]
fn nothing_is_sent_to_a_machine_without_a_key() {
    machine(async |machine| {
        let two = TwoNodeFixture::new(&machine, true).await;
        two.far.serve_tcp("[::]:80");
        let line = PacketCapture::listen(&two.other.inside, "eth0");
        two.tell_near(false).await;
        assert!(!two.near.reaches("10.20.3.3:80"));
        assert_eq!((line.datagrams(VXLAN_TEST_PORT), line.datagrams(VXLAN_TEST_PORT + 1)), (0, 0));
        // The peer gets a key later.
        two.tell().await;
        assert_eq!(two.near.ask("10.20.3.3:80").unwrap(), "::ffff:10.20.3.2");
        // Then the peer is removed.
        two.networks.change_peers("wide", Vec::new(), vec!["task-far".into()]).await.unwrap();
        assert!(!two.near.reaches("10.20.3.3:80"));
        two.other.end();
    });
}

#[test]
fn kernel_tunnel_survives_daemon_restart_but_userspace_tunnel_does_not() {
    machine(async |machine| {
        let two = TwoNodeFixture::new(&machine, true).await;
        two.far.serve_tcp("[::]:80");
        let stale =
            peer("stale", "198.51.100.9", Some("AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=".parse().unwrap()), 9);
        two.networks.change_peers("wide", vec![stale], Vec::new()).await.unwrap();
        let key = two.other.on(two.other.networks.node_key());
        two.networks.change_peers("wide", vec![peer("far", REMOTE_NODE_IP, Some(key), 3)], Vec::new()).await.unwrap();
        two.tell_far().await;
        assert_eq!(two.near.ask("10.20.3.3:80").unwrap(), "::ffff:10.20.3.2");
        let (kernel, before) = (by_kernel(&machine), two.networks.node_key().await);
        let TwoNodeFixture { networks, other, near, far } = two;
        drop(networks);
        if !kernel {
            wait_for_end_of_tunnel(&machine);
            let line = PacketCapture::listen(&other.inside, "eth0");
            assert!(!near.reaches("10.20.3.3:80"));
            assert_eq!(
                (line.datagrams(VXLAN_TEST_PORT), line.datagrams(VXLAN_TEST_PORT + 1)),
                (0, 0),
                "nothing is sent without a tunnel"
            );
        }

        let networks = machine.networks().await;
        networks.reconcile(&["c-near".into()]).await.unwrap();
        assert_eq!(networks.node_key().await == before, kernel);
        if kernel {
            assert_eq!(near.ask("10.20.3.3:80").unwrap(), "::ffff:10.20.3.2", "before a manager has said anything");
            assert!(peers(&machine).contains("198.51.100.9"));
        }
        let two = TwoNodeFixture { networks, other, near, far };
        two.tell().await;
        assert_eq!(two.near.ask("10.20.3.3:80").unwrap(), "::ffff:10.20.3.2");
        if kernel {
            assert!(!peers(&machine).contains("198.51.100.9"), "whom nobody tells of any more is gone");
        }
        // This also happens if the daemon was killed while it removed the last network.
        let TwoNodeFixture { networks, other, .. } = two;
        networks.release("c-near").await.unwrap();
        drop(networks);
        for network in std::fs::read_dir(machine.root.join("data/networks")).unwrap().flatten() {
            let text = std::fs::read_to_string(network.path()).unwrap();
            if text.contains("\"wide\"") {
                std::fs::remove_file(network.path()).unwrap();
            }
        }
        let networks = machine.networks().await;
        networks.reconcile(&[]).await.unwrap();
        assert!(tunnel(&machine).is_none());
        assert!(!support::ip("-br link").contains("hsv-"));
        other.end();
    });
}

/// Returns the peers of the kernel's WireGuard.
fn peers(machine: &TestMachine) -> String {
    tunnel(machine).unwrap().run(|| support::run("wg", "show wg0 endpoints"))
}

#[test]
fn several_networks_share_one_tunnel() {
    machine(async |machine| {
        let two = TwoNodeFixture::new(&machine, true).await;
        two.tell().await;
        let mut second = spec(true);
        second.name = "second".into();
        second.ipam.pools = vec![IpamPool { subnet: Some("10.30.0.0/24".into()), ..IpamPool::default() }];
        second.enable_ipv6 = false;
        let ends = |local: &str| Overlay { vni: 4098, ..overlay(local) };
        let made: Network = two.networks.create_overlay(second.clone(), ends(LOCAL_NODE_IP)).await.unwrap();
        assert!(made.is_encrypted());
        two.other.on(two.other.networks.create_overlay(second.clone(), ends(REMOTE_NODE_IP))).unwrap();
        let key = two.other.on(two.other.networks.node_key());
        let far =
            OverlayPeer { addresses: vec![IpAddr::from([10, 30, 0, 3])], ..peer("far", REMOTE_NODE_IP, Some(key), 3) };
        two.networks.change_peers("second", vec![far], Vec::new()).await.unwrap();
        two.networks.remove("second").await.unwrap();
        two.far.serve_tcp("[::]:80");
        assert_eq!(two.near.ask("10.20.3.3:80").unwrap(), "::ffff:10.20.3.2", "the other network still needs it");
        let port = Overlay { vni: 4098, port: 5000, ..overlay(LOCAL_NODE_IP) };
        let refused = two.networks.create_overlay(second, port).await.unwrap_err().to_string();
        insta::assert_snapshot!(refused, @"network second cannot span machines here: the encrypted packets of network wide use an address other than 198.51.100.1 or a UDP port other than 5001");
        two.other.end();
    });
}

/// Not a test: `cargo test --release --test network throughput -- --ignored --nocapture` prints the throughput.
#[test]
#[ignore = "a measurement"]
fn measure_overlay_throughput() {
    for encrypted in [false, true, false, true] {
        machine(async move |machine| {
            let two = TwoNodeFixture::new(&machine, encrypted).await;
            two.tell().await;
            transfer(&two.near, &two.far, 1 << 20);
            let (start, bytes) = (Instant::now(), if encrypted { 1_usize << 30 } else { 4 << 30 });
            assert_eq!(transfer(&two.near, &two.far, bytes), bytes);
            let seconds = start.elapsed().as_secs_f64();
            println!("encrypted {encrypted}: {:.2} Gbit/s", bytes as f64 * 8.0 / seconds / 1e9);
            two.other.end();
        });
    }
}
