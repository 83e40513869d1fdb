//! Whether the nodes of a job reach each other on the interfaces that NCCL and MPI are told to use.
//!
//! As these libraries do, each task learns its peers' addresses over the cluster's network, and then connects to them.
//! It also checks who answers, since an address that all nodes have leads back to the caller.

use std::{
    collections::BTreeMap,
    io::{self, Read, Write},
    net::{IpAddr, SocketAddr, TcpListener, TcpStream},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use hoist_cli_cluster::gpu::probe::PeerRequest;
use hoist_network::{
    Subnet,
    interfaces::{self, HostInterface},
};
use serde::{Deserialize, Serialize};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// A greeting is padded to this size, as a wrong MTU only loses full packets.
const GREETING_BYTES: usize = 32 << 10;
/// What a caller sends: whether it will call again.
const MORE: u8 = b'm';
const LAST: u8 = b'l';

type PeerResults = BTreeMap<String, Result<(), String>>;

/// A task's answer to every connection.
#[derive(Serialize, Deserialize)]
struct Greeting {
    id: u64,
    /// The names and addresses of the interfaces that each library would use.
    libraries: BTreeMap<String, Vec<(String, IpAddr)>>,
}

/// Returns a description of this node's interfaces, and the result for each node. That for this node is an error.
pub(super) fn reach(request: &PeerRequest) -> (String, PeerResults) {
    exchange(request).unwrap_or_else(|error| {
        let problem = format!("cannot listen on port {}: {error}; run the check again", request.port);
        (String::new(), request.nodes.iter().map(|node| (node.clone(), Err(problem.clone()))).collect())
    })
}

fn exchange(request: &PeerRequest) -> io::Result<(String, PeerResults)> {
    let libraries = selected(&interfaces::list()?, |name| std::env::var(name).ok());
    let own = Greeting { id: u64::from_ne_bytes(hoist_toolbox::random()), libraries };
    let finished = serve(request.port, &own)?;
    let hosts = fs_err::read_to_string("/etc/hosts")?;
    let deadline = Instant::now() + request.timeout;

    let check = |node: &str| {
        let address = address_of(&hosts, node).ok_or("the cluster knows no address of it")?;
        let address = SocketAddr::new(address, request.port);
        let peer = await_greeting(address, deadline).map_err(|error| format!("{address}: {error}"))?;
        let result = check_peer(&own, &peer, request.port);
        // If this fails, the peer only waits longer.
        let _ = greet(address, LAST);
        result
    };
    let results = thread::scope(|scope| {
        let checks: Vec<_> = request.nodes.iter().map(|node| scope.spawn(|| (node.clone(), check(node)))).collect();
        checks.into_iter().filter_map(|check| check.join().ok()).collect()
    });

    // The other tasks may still be calling.
    for _ in &request.nodes {
        let _ = finished.recv_timeout((deadline + CONNECT_TIMEOUT).saturating_duration_since(Instant::now()));
    }
    Ok((describe(&own), results))
}

fn describe(own: &Greeting) -> String {
    let libraries = own.libraries.iter().map(|(library, interfaces)| {
        let names: Vec<String> = interfaces.iter().map(|(name, address)| format!("{name} {address}")).collect();
        format!("{library}: {}", if names.is_empty() { "none".to_owned() } else { names.join(", ") })
    });
    libraries.collect::<Vec<_>>().join("; ")
}

/// The queue adds the job's nodes after the node's own entries.
fn address_of(hosts: &str, node: &str) -> Option<IpAddr> {
    hosts.lines().rev().find_map(|line| {
        let mut words = line.split_whitespace();
        let address: IpAddr = words.next()?.parse().ok()?;
        (!address.is_loopback() && words.any(|name| name == node)).then_some(address)
    })
}

/// Answers connections until the process exits. The result gets a message for each task that has finished calling.
fn serve(port: u16, own: &Greeting) -> io::Result<mpsc::Receiver<()>> {
    let listener = TcpListener::bind(("::", port)).or_else(|_| TcpListener::bind(("0.0.0.0", port)))?;
    let greeting = format!("{:GREETING_BYTES$}", serde_json::to_string(own)?);
    let (sender, finished) = mpsc::channel();

    let answer = move |mut stream: TcpStream| {
        let mut word = [0];
        stream.set_read_timeout(Some(CONNECT_TIMEOUT))?;
        stream.read_exact(&mut word)?;
        if word == [LAST] {
            let _ = sender.send(());
        }
        stream.write_all(greeting.as_bytes())
    };
    thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let answer = answer.clone();
            thread::spawn(move || answer(stream));
        }
    });
    Ok(finished)
}

fn greet(address: SocketAddr, word: u8) -> io::Result<Greeting> {
    let mut stream = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT)?;
    stream.set_read_timeout(Some(CONNECT_TIMEOUT))?;
    stream.write_all(&[word])?;

    let text = io::read_to_string(stream.take(GREETING_BYTES as u64))
        .map_err(|error| io::Error::other(format!("connected, but got no full answer ({error}); compare the MTUs")))?;
    Ok(hoist_toolbox::json::from_str(&text)?)
}

fn await_greeting(address: SocketAddr, deadline: Instant) -> io::Result<Greeting> {
    loop {
        match greet(address, MORE) {
            Err(_) if Instant::now() < deadline => thread::sleep(RETRY_INTERVAL),
            result => return result,
        }
    }
}

fn check_peer(own: &Greeting, peer: &Greeting, port: u16) -> Result<(), String> {
    if peer.id == own.id {
        return Err("its address leads back to this node".to_owned());
    }

    for (library, interfaces) in &peer.libraries {
        if interfaces.is_empty() {
            return Err(format!("the setting for {library} matches none of its interfaces"));
        }
        for (name, address) in interfaces {
            let problem = match greet(SocketAddr::new(*address, port), MORE) {
                Ok(answer) if answer.id == peer.id => continue,
                Ok(_) => "another node has the same address".to_owned(),
                Err(error) => error.to_string(),
            };
            return Err(format!("{library} uses its {name} ({address}, port {port}): {problem}"));
        }
    }
    Ok(())
}

/// Returns the interfaces that each library selects with these variables.
fn selected(
    all: &[HostInterface],
    variable: impl Fn(&str) -> Option<String>,
) -> BTreeMap<String, Vec<(String, IpAddr)>> {
    let of_nccl = variable("NCCL_SOCKET_IFNAME").unwrap_or_else(|| "^lo,docker".to_owned());
    let excluded = variable("OMPI_MCA_btl_tcp_if_exclude").unwrap_or_else(|| "lo".to_owned());
    let of_mpi = variable("OMPI_MCA_btl_tcp_if_include").map_or(format!("^{excluded}"), |list| format!("={list}"));
    let of_gloo = variable("GLOO_SOCKET_IFNAME").map(|list| ("Gloo", format!("={list}")));

    let select = |(library, list): (&str, String)| {
        let chosen = all.iter().filter(|one| one.is_running && is_selected(&list, one));
        // IPv4 addresses are sorted first, and the libraries prefer them.
        let addresses = chosen.filter_map(|one| Some((one.name.clone(), *one.addresses.iter().min()?)));
        (library.to_owned(), addresses.collect())
    };
    [("NCCL", of_nccl), ("Open MPI", of_mpi)].into_iter().chain(of_gloo).map(select).collect()
}

/// Applies a list of subnets and starts of names. As for NCCL, `^` inverts it, and `=` asks for whole names.
fn is_selected(list: &str, interface: &HostInterface) -> bool {
    let entries = list.trim_start_matches('^');
    let matches = |entry: &str| match entry.parse::<Subnet>() {
        Ok(subnet) => interface.addresses.iter().any(|address| subnet.contains(*address)),
        Err(_) if entries.starts_with('=') => interface.name == entry,
        Err(_) => !entry.is_empty() && interface.name.starts_with(entry),
    };
    entries.trim_start_matches('=').split(',').any(matches) != list.starts_with('^')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_select_by_prefix_name_or_subnet() {
        let addresses = vec!["10.1.0.2".parse().unwrap()];
        let card = HostInterface { name: "eth10".into(), addresses, is_running: true, is_physical: true };

        for list in ["ib,eth", "=eth10", "^lo", "^=eth1", "=10.1.0.0/16"] {
            assert!(is_selected(list, &card), "{list}");
        }
        for list in ["ib,", "=eth1", "^eth", "^10.1.0.0/16"] {
            assert!(!is_selected(list, &card), "{list}");
        }
    }
}
