//! The expressions that make up rules (linux/netfilter/nf_tables.h): small programs that work on registers.

use crate::netlink::AttributeWriter;

const EXPR_NAME: u16 = 1;
const EXPR_DATA: u16 = 2;
const LIST_ELEM: u16 = 1;
const DATA_VALUE: u16 = 1;
const DATA_VERDICT: u16 = 2;

/// `NFT_CT_MARK`.
const CONNECTION_MARK: u32 = 3;

/// The register that holds a verdict.
pub(super) const VERDICT_REGISTER: u32 = 0;
/// The first of the four-byte registers; longer values also fill those after it.
pub(super) const R0: u32 = 8;

/// The decision about a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict<'a> {
    Accept,
    Drop,
    Return,
    Jump(&'a str),
    Goto(&'a str),
}

impl Verdict<'_> {
    /// Writes this verdict as `nft_data_attributes`.
    pub(super) fn write(self, data: &mut AttributeWriter<'_>) {
        const NFTA_VERDICT_CODE: u16 = 1;
        const NFTA_VERDICT_CHAIN: u16 = 2;
        let (code, chain) = match self {
            Self::Drop => (0, None),
            Self::Accept => (1, None),
            Self::Jump(chain) => (-3, Some(chain)),
            Self::Goto(chain) => (-4, Some(chain)),
            Self::Return => (-5, None),
        };
        data.nest(DATA_VERDICT, |v| {
            v.bytes(NFTA_VERDICT_CODE, &i32::to_be_bytes(code));
            if let Some(chain) = chain {
                v.text(NFTA_VERDICT_CHAIN, chain);
            }
        });
    }
}

/// Writes a value as `nft_data_attributes`.
pub(super) fn value(data: &mut AttributeWriter<'_>, bytes: &[u8]) {
    data.bytes(DATA_VALUE, bytes);
}

/// Keys of `meta`.
#[derive(Debug, Clone, Copy)]
pub(super) enum MetaKey {
    EtherType = 1,
    Mark = 3,
    OutInterface = 5,
    InName = 6,
    OutName = 7,
    Family = 15,
    Protocol = 16,
    PacketType = 19,
}

/// The header from which a payload offset is counted.
#[derive(Debug, Clone, Copy)]
pub(super) enum PayloadBase {
    Link = 0,
    Network = 1,
    Transport = 2,
}

/// The expressions of one rule, in the order of their evaluation. A comparison that fails ends the rule.
pub(super) struct RuleBuilder<'a, 'b>(pub(super) &'a mut AttributeWriter<'b>);

impl RuleBuilder<'_, '_> {
    fn add(&mut self, name: &str, data: impl FnOnce(&mut AttributeWriter<'_>)) -> &mut Self {
        self.0.nest(LIST_ELEM, |e| {
            e.text(EXPR_NAME, name).nest(EXPR_DATA, data);
        });
        self
    }

    pub(super) fn load(&mut self, key: MetaKey, register: u32) -> &mut Self {
        self.add("meta", |a| {
            a.be32(1, register).be32(2, key as u32);
        })
    }

    pub(super) fn payload(&mut self, base: PayloadBase, offset: u32, length: u32, register: u32) -> &mut Self {
        self.add("payload", |a| {
            a.be32(1, register).be32(2, base as u32).be32(3, offset).be32(4, length);
        })
    }

    /// Writes a register into the transport header, and updates the checksum at the offset `checksum`.
    pub(super) fn rewrite(&mut self, register: u32, offset: u32, length: u32, checksum: u32) -> &mut Self {
        const INTERNET_CHECKSUM: u32 = 1;
        self.add("payload", |a| {
            a.be32(5, register)
                .be32(2, PayloadBase::Transport as u32)
                .be32(3, offset)
                .be32(4, length)
                .be32(6, INTERNET_CHECKSUM)
                .be32(7, checksum)
                .be32(8, 0);
        })
    }

    pub(super) fn set(&mut self, register: u32, bytes: &[u8]) -> &mut Self {
        self.add("immediate", |a| {
            a.be32(1, register).nest(2, |d| value(d, bytes));
        })
    }

    pub(super) fn is(&mut self, register: u32, bytes: &[u8]) -> &mut Self {
        self.compare(register, 0, bytes)
    }

    pub(super) fn is_not(&mut self, register: u32, bytes: &[u8]) -> &mut Self {
        self.compare(register, 1, bytes)
    }

    /// Matches from `first` to `last`, which are in network byte order.
    pub(super) fn is_between(&mut self, register: u32, first: &[u8], last: &[u8]) -> &mut Self {
        const NFT_CMP_LTE: u32 = 3;
        const NFT_CMP_GTE: u32 = 5;
        self.compare(register, NFT_CMP_GTE, first).compare(register, NFT_CMP_LTE, last)
    }

    /// Matches if the value in the first register has one of these bits.
    pub(super) fn has_any_bit(&mut self, mask: &[u8]) -> &mut Self {
        self.masked(mask).is_not(R0, &vec![0; mask.len()])
    }

    fn compare(&mut self, register: u32, operation: u32, bytes: &[u8]) -> &mut Self {
        self.add("cmp", |a| {
            a.be32(1, register).be32(2, operation).nest(3, |d| value(d, bytes));
        })
    }

    /// Matches if the register's value is in the set.
    pub(super) fn in_set(&mut self, register: u32, set: &str) -> &mut Self {
        self.add("lookup", |a| {
            a.text(1, set).be32(2, register);
        })
    }

    pub(super) fn not_in_set(&mut self, register: u32, set: &str) -> &mut Self {
        const NFT_LOOKUP_F_INV: u32 = 1;
        self.add("lookup", |a| {
            a.text(1, set).be32(2, register).be32(5, NFT_LOOKUP_F_INV);
        })
    }

    /// Looks up a register's value in a map, and stores the result in `into`; ends the rule if there is none.
    pub(super) fn map(&mut self, register: u32, map: &str, into: u32) -> &mut Self {
        self.add("lookup", |a| {
            a.text(1, map).be32(2, register).be32(3, into);
        })
    }

    /// Matches if the packet's connection has one of the states (bits of `ct state`).
    pub(super) fn connection_state(&mut self, mask: u32) -> &mut Self {
        self.connection(0, mask)
    }

    /// Matches if the packet's connection has one of the flags (bits of `ct status`).
    pub(super) fn connection_status(&mut self, mask: u32) -> &mut Self {
        self.connection(2, mask)
    }

    fn connection(&mut self, key: u32, mask: u32) -> &mut Self {
        self.add("ct", |a| {
            a.be32(1, R0).be32(2, key);
        });
        self.has_any_bit(&mask.to_ne_bytes())
    }

    /// Matches if the destination is an address of this host.
    pub(super) fn destination_is_local(&mut self) -> &mut Self {
        self.local_destination(0)
    }

    /// Matches if the destination is an address of the interface on which the packet has arrived.
    pub(super) fn destination_is_input_interface(&mut self) -> &mut Self {
        const NFTA_FIB_F_IIF: u32 = 1 << 3;
        self.local_destination(NFTA_FIB_F_IIF)
    }

    fn local_destination(&mut self, flags: u32) -> &mut Self {
        const NFTA_FIB_F_DADDR: u32 = 1 << 1;
        const ADDRESS_TYPE: u32 = 3;
        self.add("fib", |a| {
            a.be32(1, R0).be32(2, ADDRESS_TYPE).be32(3, NFTA_FIB_F_DADDR | flags);
        });
        self.is(R0, &u32::from(libc::RTN_LOCAL).to_ne_bytes())
    }

    /// Matches if the route to the destination leads through the interface with this index.
    pub(super) fn leaves_by(&mut self, link: u32) -> &mut Self {
        const NFTA_FIB_F_DADDR: u32 = 1 << 1;
        const NFT_FIB_RESULT_OIF: u32 = 1;
        self.add("fib", |a| {
            a.be32(1, R0).be32(2, NFT_FIB_RESULT_OIF).be32(3, NFTA_FIB_F_DADDR);
        });
        self.is(R0, &link.to_ne_bytes())
    }

    /// Redirects the connection to the address and port in two registers.
    pub(super) fn redirect(&mut self, family: u8, address: u32, port: u32) {
        const NFT_NAT_DNAT: u32 = 1;
        self.add("nat", |a| {
            a.be32(1, NFT_NAT_DNAT).be32(2, u32::from(family)).be32(3, address).be32(5, port);
        });
    }

    /// Redirects the connection to the address in a register; the port remains the same.
    pub(super) fn dnat_to_address(&mut self, family: u8, address: u32) {
        const NFT_NAT_DNAT: u32 = 1;
        self.add("nat", |a| {
            a.be32(1, NFT_NAT_DNAT).be32(2, u32::from(family)).be32(3, address);
        });
    }

    /// Marks the connection with the value in a register.
    pub(super) fn mark_connection(&mut self, register: u32) -> &mut Self {
        self.add("ct", |a| {
            a.be32(4, register).be32(2, CONNECTION_MARK);
        })
    }

    /// Matches if the bits of the connection's mark in `mask` are `wanted`.
    pub(super) fn connection_mark(&mut self, wanted: u32, mask: u32) -> &mut Self {
        self.add("ct", |a| {
            a.be32(1, R0).be32(2, CONNECTION_MARK);
        });
        self.masked(&mask.to_ne_bytes());
        self.is(R0, &wanted.to_ne_bytes())
    }

    /// Copies the connection's mark to the packet.
    pub(super) fn take_connection_mark(&mut self) -> &mut Self {
        const PACKET_MARK: u32 = 3;
        self.add("ct", |a| {
            a.be32(1, R0).be32(2, CONNECTION_MARK);
        });
        self.add("meta", |a| {
            a.be32(3, R0).be32(2, PACKET_MARK);
        })
    }

    /// Keeps only the bits of `mask` in the first register.
    fn masked(&mut self, mask: &[u8]) -> &mut Self {
        self.add("bitwise", |a| {
            a.be32(1, R0)
                .be32(2, R0)
                .be32(3, mask.len() as u32)
                .nest(4, |d| value(d, mask))
                .nest(5, |d| value(d, &vec![0; mask.len()]));
        })
    }

    /// Stores a random number below `modulus` in a register, in the host's byte order.
    pub(super) fn random_below(&mut self, modulus: u32, register: u32) -> &mut Self {
        const NFT_NG_RANDOM: u32 = 1;
        self.add("numgen", |a| {
            a.be32(1, register).be32(2, modulus).be32(3, NFT_NG_RANDOM).be32(4, 0);
        })
    }

    /// Rejects the packet like a host whose port is closed.
    pub(super) fn reject(&mut self, tcp: bool) {
        const TCP_RESET: u32 = 1;
        const ICMPX_UNREACHABLE: u32 = 2;
        const ICMPX_PORT_UNREACHABLE: u8 = 1;
        self.add("reject", |a| {
            a.be32(1, if tcp { TCP_RESET } else { ICMPX_UNREACHABLE });
            if !tcp {
                a.bytes(2, &[ICMPX_PORT_UNREACHABLE]);
            }
        });
    }

    /// Counts packets and bytes, as every rule of iptables does.
    pub(super) fn count(&mut self) -> &mut Self {
        self.add("counter", |_| {})
    }

    /// Replaces the connection's source address with that of the interface through which it leaves.
    pub(super) fn masquerade(&mut self) {
        self.add("masq", |_| {});
    }

    /// Replaces the connection's source address with the one in a register.
    pub(super) fn snat(&mut self, v6: bool, address: u32) {
        const NFT_NAT_SNAT: u32 = 0;
        let family = if v6 { libc::NFPROTO_IPV6 } else { libc::NFPROTO_IPV4 };
        self.add("nat", |a| {
            a.be32(1, NFT_NAT_SNAT).be32(2, family as u32).be32(3, address);
        });
    }

    pub(super) fn verdict(&mut self, verdict: Verdict<'_>) {
        self.add("immediate", |a| {
            a.be32(1, VERDICT_REGISTER).nest(2, |d| verdict.write(d));
        });
    }

    pub(super) fn family(&mut self, v6: bool) -> &mut Self {
        if v6 { self.ipv6() } else { self.ipv4() }
    }

    pub(super) fn ipv4(&mut self) -> &mut Self {
        self.load(MetaKey::Family, R0).is(R0, &[libc::NFPROTO_IPV4 as u8])
    }

    pub(super) fn ipv6(&mut self) -> &mut Self {
        self.load(MetaKey::Family, R0).is(R0, &[libc::NFPROTO_IPV6 as u8])
    }
}

/// Returns an interface name in the form of `meta iifname`: padded with zeros to 16 bytes.
pub(super) fn interface(name: &str) -> [u8; 16] {
    let mut padded = [0; 16];
    for (to, from) in padded[..15].iter_mut().zip(name.bytes()) {
        *to = from;
    }
    padded
}
