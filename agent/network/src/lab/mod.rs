//! Creates the machines of a lab: network namespaces that are connected to one switch, and can be disconnected from
//! each other and slowed down.
//!
//! Each machine is a namespace that is pinned to a path, with a single link `eth0` and one address. The switch is a
//! namespace with a bridge. The caller's own namespace is also connected to it, so that machines' published ports can
//! be reached from outside. All of this exists without any process, until [`Lab::remove`].

mod barrier;
mod error;
mod shape;

pub use error::LabError;
pub use shape::TrafficShape;

use std::{
    fs::File,
    io,
    net::IpAddr,
    os::fd::AsFd,
    path::{Path, PathBuf},
};

use crate::mac::MacAddress;
use crate::netlink::{NetlinkBatch, Rtnl, VethEnd};
use crate::netns;
use crate::sandbox;
use crate::subnet::Subnet;

const SWITCH_NAMESPACE: &str = "switch";
const SWITCH_BRIDGE: &str = "br0";
/// The machine's only link.
const MACHINE_LINK: &str = "eth0";

/// The machines whose namespaces are pinned in one directory.
#[derive(Debug, Clone)]
pub struct Lab {
    dir: PathBuf,
}

/// A machine's connection to the switch.
#[derive(Debug, Clone, Copy)]
pub struct SwitchAttachment {
    pub address: IpAddr,
    /// The switch's subnet.
    pub subnet: Subnet,
    /// The default gateway, which is the caller's end of the link to the switch.
    pub gateway: IpAddr,
}

impl Lab {
    /// Returns the lab in a directory, which may not exist yet.
    pub fn at(dir: impl Into<PathBuf>) -> Self {
        Self { dir: dir.into() }
    }

    fn pin_of(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.ns"))
    }

    /// Returns whether a machine with that name exists.
    pub fn has(&self, name: &str) -> bool {
        netns::is_pinned(&self.pin_of(name))
    }

    /// Creates the switch, and connects the caller's namespace to it by a link with this name and address.
    pub fn create_switch(&self, link: &str, address: IpAddr, subnet: Subnet) -> Result<(), LabError> {
        let failed = |source| LabError::Switch { link: link.to_owned(), source };
        fs_err::create_dir_all(&self.dir).map_err(failed)?;
        let mut here = Rtnl::open().map_err(failed)?;
        if here.link(link).map_err(|refusal| failed(refusal.into()))?.is_some() {
            return Err(LabError::LinkTaken(link.to_owned()));
        }
        let (switch, ()) = netns::create(|| {
            let mut rtnl = Rtnl::open()?;
            let mut batch = NetlinkBatch::default();
            batch.add_bridge(SWITCH_BRIDGE, mac(0xffff), None);
            batch.set_up(SWITCH_BRIDGE);
            batch.set_up("lo");
            send(&mut rtnl, batch)
        })
        .map_err(failed)?;
        netns::pin(&switch, &self.pin_of(SWITCH_NAMESPACE)).map_err(failed)?;
        let mut batch = NetlinkBatch::default();
        let outside = VethEnd { name: link, mac: None, mtu: None };
        batch.add_veth(outside, VethEnd { name: "outside", mac: None, mtu: None }, switch.as_fd());
        batch.set_up(link);
        send(&mut here, batch).map_err(failed)?;
        assign_address(&mut here, link, address, subnet.prefix()).map_err(failed)?;
        plug(&switch, "outside").map_err(failed)
    }

    /// Creates a machine and connects it to the switch.
    pub fn add(&self, name: &str, number: u16, place: SwitchAttachment) -> Result<(), LabError> {
        let failed = |source| LabError::Machine { name: name.to_owned(), doing: "made", source };
        let switch = File::open(self.pin_of(SWITCH_NAMESPACE)).map_err(failed)?;
        let (namespace, ()) = netns::create(|| {
            let mut rtnl = Rtnl::open()?;
            let mut batch = NetlinkBatch::default();
            batch.set_up("lo");
            send(&mut rtnl, batch)
        })
        .map_err(failed)?;
        netns::pin(&namespace, &self.pin_of(name)).map_err(failed)?;
        let port = format!("port{number}");
        netns::run_in_namespace(switch.as_fd(), || {
            let mut batch = NetlinkBatch::default();
            let inside = VethEnd { name: MACHINE_LINK, mac: Some(mac(number)), mtu: None };
            batch.add_veth(VethEnd { name: &port, mac: None, mtu: None }, inside, namespace.as_fd());
            send(&mut Rtnl::open()?, batch)
        })
        .map_err(failed)?;
        plug(&switch, &port).map_err(failed)?;
        self.run_in_machine(name, || {
            let mut rtnl = Rtnl::open()?;
            let mut batch = NetlinkBatch::default();
            batch.set_up(MACHINE_LINK);
            send(&mut rtnl, batch)?;
            let index = assign_address(&mut rtnl, MACHINE_LINK, place.address, place.subnet.prefix())?;
            let mut batch = NetlinkBatch::default();
            batch.set_default_route(index, place.gateway);
            send(&mut rtnl, batch)
        })
        .map_err(failed)
    }

    /// Runs `f` in a separate thread with a machine's network and host name; processes that it starts run there too.
    ///
    /// # Errors
    /// Fails if the machine does not exist, or if `f` fails.
    pub fn run_in_machine<T: Send>(&self, name: &str, f: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
        let namespace = fs_err::File::open(self.pin_of(name))?;
        netns::run_in_namespace(namespace.as_fd(), || {
            nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWUTS)?;
            nix::unistd::sethostname(name)?;
            f()
        })
    }

    /// Deletes the links to a machine's containers, as a power failure would. A container's namespace can outlive its
    /// processes by minutes, and would answer for its addresses beside its successor.
    pub fn unplug_containers(&self, name: &str) -> Result<(), LabError> {
        let unplug = || {
            let mut rtnl = Rtnl::open()?;
            for link in rtnl.links()?.into_iter().filter(|link| sandbox::is_host_end(&link.name)) {
                let mut batch = NetlinkBatch::default();
                batch.delete_link(&link.name);

                match rtnl.send(batch) {
                    // The kernel is removing the other namespaces at the same time.
                    Err((_, refusal)) if refusal.errno != nix::errno::Errno::ENODEV => return Err(refusal.into()),
                    _ => {}
                }
            }
            Ok(())
        };

        let failed = |source| LabError::Machine { name: name.to_owned(), doing: "switch off", source };
        self.run_in_machine(name, unplug).map_err(failed)
    }

    /// Blocks all packets that a machine receives from these addresses, replacing the previous list. Outgoing packets
    /// are not affected.
    pub fn block_incoming(&self, name: &str, to: &[IpAddr]) -> Result<(), LabError> {
        self.run_in_machine(name, || barrier::replace(to)).map_err(|source| LabError::Machine {
            name: name.to_owned(),
            doing: "cut off",
            source,
        })
    }

    /// Shapes a machine's outgoing traffic; the default shape removes all restrictions.
    pub fn shape(&self, name: &str, shape: TrafficShape) -> Result<(), LabError> {
        self.run_in_machine(name, || {
            let mut rtnl = Rtnl::open()?;
            let link = rtnl.link(MACHINE_LINK)?.ok_or(io::ErrorKind::NotFound)?;
            shape::replace(&mut rtnl, link.index, shape)
        })
        .map_err(|source| {
            if source.kind() == io::ErrorKind::NotFound && shape.needs_netem() {
                LabError::NoNetem
            } else {
                LabError::Machine { name: name.to_owned(), doing: "slowed down", source }
            }
        })
    }

    /// Returns the ids of the processes in a machine's network.
    pub fn processes(&self, name: &str) -> io::Result<Vec<i32>> {
        let wanted = inode(&self.pin_of(name))?;
        let mut found = Vec::new();
        for entry in fs_err::read_dir("/proc")? {
            let entry = entry?;
            let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
            // A process that has exited in the meantime is in no namespace.
            if inode(&entry.path().join("ns/net")).is_ok_and(|inode| inode == wanted) {
                found.push(pid);
            }
        }
        Ok(found)
    }

    /// Removes the whole lab. Continues after a failure, and reports the objects that could not be removed.
    pub fn remove(&self, link: &str) -> Result<(), LabError> {
        let failed = |source| LabError::Remove { dir: self.dir.clone(), source };
        let mut here = Rtnl::open().map_err(failed)?;
        let mut first = None;
        if let Ok(Some(_)) = here.link(link) {
            let mut batch = NetlinkBatch::default();
            batch.delete_link(link);
            first = send(&mut here, batch).err();
        }
        let entries = match fs_err::read_dir(&self.dir) {
            Ok(entries) => entries,
            Err(err) if err.kind() == io::ErrorKind::NotFound => return first.map_or(Ok(()), |err| Err(failed(err))),
            Err(err) => return Err(failed(err)),
        };
        for entry in entries.flatten() {
            if entry.path().extension().is_some_and(|extension| extension == "ns") {
                first = netns::unpin(&entry.path()).err().or(first);
            }
        }
        first.map_or(Ok(()), |err| Err(failed(err)))
    }
}

fn inode(path: &Path) -> io::Result<(u64, u64)> {
    use std::os::unix::fs::MetadataExt;
    let metadata = fs_err::metadata(path)?;
    Ok((metadata.dev(), metadata.ino()))
}

fn mac(number: u16) -> MacAddress {
    let [high, low] = number.to_be_bytes();
    MacAddress([0x02, 0x1a, 0xb0, 0x00, high, low])
}

fn send(rtnl: &mut Rtnl, batch: NetlinkBatch) -> io::Result<()> {
    rtnl.send(batch).map_err(|(_, refusal)| refusal.into())
}

/// Assigns an address to a link; returns the link's index.
fn assign_address(rtnl: &mut Rtnl, link: &str, address: IpAddr, prefix: u8) -> io::Result<u32> {
    let index = rtnl.link(link)?.ok_or(io::ErrorKind::NotFound)?.index;
    let mut batch = NetlinkBatch::default();
    batch.add_address(index, address, prefix);
    send(rtnl, batch)?;
    Ok(index)
}

/// Connects a link to the switch's bridge.
fn plug(switch: &File, port: &str) -> io::Result<()> {
    netns::run_in_namespace(switch.as_fd(), || {
        let mut rtnl = Rtnl::open()?;
        let bridge = rtnl.link(SWITCH_BRIDGE)?.ok_or(io::ErrorKind::NotFound)?.index;
        let mut batch = NetlinkBatch::default();
        batch.no_automatic_ipv6(port);
        batch.set_master(port, bridge);
        batch.set_up(port);
        send(&mut rtnl, batch)
    })
}
