//! Sends routing requests to the real kernel, each test in a new network namespace, and parses damaged replies.

use std::net::IpAddr;

use nix::errno::Errno;

use super::attributes::AttributeWriter;
use super::{NetlinkBatch, RoutingRule, Rtnl, RuleSelector, address, link, neighbour, route, rule};
use crate::mac::MacAddress;
use crate::model::Overlay;
use crate::netns;

const MAC: MacAddress = MacAddress([2, 0, 0, 0, 0, 7]);

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn in_namespace(test: fn(&mut Rtnl)) {
    netns::create(|| Rtnl::open().map(|mut rtnl| test(&mut rtnl))).unwrap();
}

fn send(rtnl: &mut Rtnl, requests: impl FnOnce(&mut NetlinkBatch)) -> Result<(), Errno> {
    let mut batch = NetlinkBatch::default();
    requests(&mut batch);
    rtnl.send(batch).map_err(|(_, refusal)| refusal.errno)
}

/// Creates a bridge that is up and has an address of each family, and returns its index.
fn bridge(rtnl: &mut Rtnl) -> u32 {
    send(rtnl, |b| b.add_bridge("br0", MAC, Some(1400))).unwrap();
    let index = rtnl.link("br0").unwrap().unwrap().index;
    send(rtnl, |b| {
        b.set_up("br0");
        b.add_address(index, ip("10.1.2.3"), 24);
        b.add_address(index, ip("fd00::3"), 64);
    })
    .unwrap();
    index
}

#[test]
#[ignore = "needs root; tests/run runs it"]
fn link_settings_round_trip() {
    in_namespace(|rtnl| {
        let index = bridge(rtnl);
        let found = rtnl.link_at(index).unwrap().unwrap();
        assert_eq!((&*found.name, found.mtu, found.mac, found.up, found.bridge), ("br0", 1400, Some(MAC), true, true));
        send(rtnl, |b| {
            b.add_local_veth("one", "two");
            b.set_master("one", index);
            b.set_port("one", true, true);
            b.set_alias("one", "web");
        })
        .unwrap();
        let port = rtnl.link("one").unwrap().unwrap();
        assert_eq!(
            (port.master, port.alias.as_deref(), port.up, port.bridge),
            (Some(index), Some("web"), false, false)
        );
        assert!(rtnl.links().unwrap().contains(&port));
        send(rtnl, |b| b.delete_link("two")).unwrap();
        assert_eq!(rtnl.link("one").unwrap(), None);
    });
}

#[test]
#[ignore = "needs root; tests/run runs it"]
fn a_removed_link_frees_its_name_and_routes_at_once() {
    in_namespace(|rtnl| {
        for _ in 0..5 {
            let index = bridge(rtnl);
            rtnl.remove_link("br0").unwrap();
            assert!(rtnl.routes().unwrap().iter().all(|route| route.interface != index));
        }
        rtnl.remove_link("br0").unwrap();
        assert_eq!(rtnl.remove_link("lo").unwrap_err().raw_os_error(), Some(libc::EOPNOTSUPP));
    });
}

#[test]
#[ignore = "needs root; tests/run runs it"]
fn addresses_and_routes_round_trip() {
    in_namespace(|rtnl| {
        let index = bridge(rtnl);
        send(rtnl, |b| {
            b.set_default_route(index, ip("10.1.2.1"));
            b.set_link_route(index, "fd01::".parse().unwrap(), 48);
            b.delete_address(index, ip("fd00::3"), 64);
        })
        .unwrap();
        let addresses = rtnl.addresses().unwrap();
        assert!(addresses.contains(&(index, ip("10.1.2.3"), 24)), "{addresses:?}");
        assert!(!addresses.contains(&(index, ip("fd00::3"), 64)), "{addresses:?}");
        let routes = rtnl.routes().unwrap();
        for subnet in ["10.1.2.0/24", "fd01::/48"] {
            let route = route::HostRoute { destination: subnet.parse().unwrap(), interface: index, on_link: true };
            assert!(routes.contains(&route), "{routes:?}");
        }
        assert_eq!(rtnl.gateway_links(false).unwrap(), [index]);
    });
}

#[test]
#[ignore = "needs root; tests/run runs it"]
fn tables_above_255_keep_their_number() {
    const LARGE_TABLE_ID: u32 = 0x1_0007;
    in_namespace(|rtnl| {
        let (index, gateway) = (bridge(rtnl), ip("10.1.2.1"));
        let rule = |table| RoutingRule {
            priority: 90,
            table,
            matches: RuleSelector::Mark { v6: false, mark: 0x1234, link: None },
        };
        send(rtnl, |b| {
            b.add_rule(&rule(LARGE_TABLE_ID));
            b.set_table_route(LARGE_TABLE_ID, index, gateway);
        })
        .unwrap();
        assert_eq!(rtnl.marked_rules(false, 90).unwrap(), [0x1234]);
        assert!(rtnl.marked_rules(false, 91).unwrap().is_empty());
        assert_eq!(send(rtnl, |b| b.delete_rule(&rule(7))), Err(Errno::ENOENT));
        assert_eq!(send(rtnl, |b| b.delete_table_route(7, index, gateway)), Err(Errno::ESRCH));
        assert_eq!(send(rtnl, |b| b.delete_rule(&rule(LARGE_TABLE_ID))), Ok(()));
        assert_eq!(send(rtnl, |b| b.delete_table_route(LARGE_TABLE_ID, index, gateway)), Ok(()));
    });
}

#[test]
#[ignore = "needs root; tests/run runs it"]
fn a_tunnel_listens_on_its_port_and_keeps_its_entries() {
    in_namespace(|rtnl| {
        let overlay = Overlay { vni: 4097, port: 4789, local: ip("10.0.0.1"), mesh: false };
        send(rtnl, |b| {
            b.add_tunnel("vx0", &overlay, None, None);
            b.set_up("vx0");
        })
        .unwrap();
        let taken = std::net::UdpSocket::bind(("0.0.0.0", overlay.port)).unwrap_err();
        assert_eq!(taken.kind(), std::io::ErrorKind::AddrInUse);
        let index = rtnl.link("vx0").unwrap().unwrap().index;
        send(rtnl, |b| {
            b.set_forward(index, MAC, ip("10.0.0.2"));
            b.set_neighbour(index, ip("10.1.0.2"), MAC);
            b.set_neighbour(index, ip("fd00::2"), MAC);
        })
        .unwrap();
        assert_eq!(rtnl.forwards(index).unwrap(), [(MAC, ip("10.0.0.2"))]);
        assert_eq!(rtnl.neighbours(index).unwrap(), [(ip("10.1.0.2"), MAC), (ip("fd00::2"), MAC)]);
    });
}

#[test]
#[ignore = "needs root; tests/run runs it"]
fn truncated_replies_are_skipped() {
    type ReplyParser = fn(&[u8]) -> bool;
    in_namespace(|rtnl| {
        let index = bridge(rtnl);
        send(rtnl, |b| {
            b.set_neighbour(index, ip("10.1.2.4"), MAC);
            b.add_rule(&RoutingRule {
                priority: 90,
                table: 7,
                matches: RuleSelector::Mark { v6: false, mark: 1, link: None },
            });
        })
        .unwrap();
        let parsers: [(u16, usize, ReplyParser); 5] = [
            (libc::RTM_GETLINK, 16, |body| link::parse(body).is_some()),
            (libc::RTM_GETADDR, 8, |body| address::parse(body).is_some()),
            (libc::RTM_GETROUTE, 12, |body| route::host_route(body).is_some()),
            (libc::RTM_GETRULE, 12, |body| rule::mark_at(body, 90).is_some()),
            (libc::RTM_GETNEIGH, 12, |body| neighbour::parse(body).is_some()),
        ];
        for (kind, header, parses) in parsers {
            let mut complete = 0;
            rtnl.query(kind, libc::NLM_F_DUMP, &vec![0; header], &mut |body| {
                complete += usize::from(parses(body));
                for length in 0..body.len() {
                    assert!(!parses(&body[..length]) || length >= header, "request {kind}, {length} bytes");
                }
            })
            .unwrap();
            assert!(complete > 0, "request {kind}");
        }
    });
}

#[test]
fn unknown_attributes_are_ignored_and_malformed_values_are_rejected() {
    let mut body = link::named("br0");
    AttributeWriter(&mut body).bytes(0x3000, &[1, 2, 3]);
    // This sets `NLA_F_NESTED`, which the kernel may or may not do.
    link::put_kind(&mut body, "bridge", &|_| {});
    assert!(link::parse(&body).is_some_and(|link| link.name == "br0" && link.bridge));
    AttributeWriter(&mut body).ne16(libc::IFLA_MTU, 1500);
    assert_eq!(link::parse(&body), None);
}

#[test]
fn a_link_whose_alias_is_not_unicode_is_found() {
    let mut body = link::named("br0");
    AttributeWriter(&mut body).bytes(libc::IFLA_IFALIAS, b"B\xfcro\0");
    assert!(link::parse(&body).is_some_and(|link| link.name == "br0" && link.alias.is_none()));
}

#[test]
#[ignore = "needs root; tests/run runs it"]
fn socket_is_usable_after_more_refusals_than_its_buffer_holds() {
    in_namespace(|rtnl| {
        let mut batch = NetlinkBatch::default();
        for _ in 0..2000 {
            batch.delete_link("absent");
        }
        let (index, refusal) = rtnl.send(batch).unwrap_err();
        assert_eq!((index, refusal.errno), (0, Errno::ENODEV));
        send(rtnl, |b| b.set_up("lo")).unwrap();
    });
}
