//! Encodes tables, sets and rules of nftables. Attribute numbers are those of `nf_tables.h`; the
//! comments name them in order.

use std::io;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use rustix::io::Errno;
use rustix::net::netlink::NETFILTER;

use crate::netlink::{self, Attributes, NLM_F_APPEND, NLM_F_CREATE, NLM_F_DUMP, Payload, attrs};

const TABLE: &str = "orch";
pub(crate) const NFPROTO_IPV4: u8 = 2;
pub(crate) const NFPROTO_BRIDGE: u8 = 7;
const NFNL_MSG_BATCH_BEGIN: u16 = 16;
const NFNL_MSG_BATCH_END: u16 = 17;
const NFT_MSG_NEWTABLE: u16 = 0xa00;
const NFT_MSG_GETTABLE: u16 = 0xa01;
const NFT_MSG_DELTABLE: u16 = 0xa02;
const NFT_MSG_NEWCHAIN: u16 = 0xa03;
const NFT_MSG_NEWRULE: u16 = 0xa06;
const NFT_MSG_GETRULE: u16 = 0xa07;
const NFT_MSG_NEWSET: u16 = 0xa09;
const NFT_MSG_NEWSETELEM: u16 = 0xa0c;
pub(crate) const TYPE_IFNAME: u32 = 41;
const NFTA_TABLE_HANDLE: u16 = 4;
const NFTA_LIST_ELEM: u16 = 1;
/// `NFT_REG32_00`.
const REGISTER: u32 = 8;
const NFT_META_MARK: u32 = 3;
const NFT_SET_MAP: u32 = 8;
const NFT_NG_RANDOM: u32 = 1;
const NFT_RT_TCPMSS: u32 = 3;
const TCPOPT_MSS: u8 = 2;
const TYPE_MARK: u32 = 19;
pub(crate) const TYPE_ADDRESS: u32 = 7;
const ICMP_PORT_UNREACHABLE: u8 = 3;

/// The address of a packet that NAT changes.
#[derive(Clone, Copy)]
pub(crate) enum Nat {
    Source = 0,
    Destination = 1,
}

/// A value of a packet.
#[derive(Clone, Copy)]
pub(crate) enum Field {
    Meta(u32),
    DeviceName(u32),
    Conntrack(u32),
    Header { layer: u32, offset: u32, len: u32 },
}

fn data(value: &[u8]) -> Payload {
    attrs().bytes(1, value)
}

/// The expressions of a rule.
pub(crate) struct Rule(Payload);

pub(crate) fn rule() -> Rule {
    Rule(attrs())
}

impl Rule {
    fn push(self, name: &str, arguments: Payload) -> Self {
        Self(self.0.nest(NFTA_LIST_ELEM, attrs().text(1, name).nest(2, arguments)))
    }

    /// Concatenates the fields in consecutive registers.
    pub(crate) fn load(mut self, fields: &[Field]) -> Self {
        let mut register = REGISTER;
        for field in fields {
            let to = attrs().be32(1, register);
            register += 1;
            self = match *field {
                Field::Meta(key) => self.push("meta", to.be32(2, key)),
                Field::DeviceName(key) => {
                    register += 3;
                    self.push("meta", to.be32(2, key))
                }
                Field::Conntrack(key) => self.push("ct", to.be32(2, key)),
                Field::Header { layer, offset, len } => {
                    register += (len - 1) / 4;
                    self.push("payload", to.be32(2, layer).be32(3, offset).be32(4, len))
                }
            };
        }
        self
    }

    fn compare(self, differs: bool, value: &[u8]) -> Self {
        // SREG, OP, DATA
        self.push("cmp", attrs().be32(1, REGISTER).be32(2, differs.into()).nest(3, data(value)))
    }

    fn bitwise(self, mask: [u8; 4], xor: [u8; 4]) -> Self {
        // SREG, DREG, LEN, MASK, XOR
        let registers = attrs().be32(1, REGISTER).be32(2, REGISTER).be32(3, 4);
        self.push("bitwise", registers.nest(4, data(&mask)).nest(5, data(&xor)))
    }

    pub(crate) fn is(self, field: Field, value: &[u8]) -> Self {
        self.load(&[field]).compare(false, value)
    }

    pub(crate) fn has_bit(self, field: Field, bit: u32) -> Self {
        self.load(&[field]).bitwise(bit.to_ne_bytes(), [0; 4]).compare(true, &[0; 4])
    }

    pub(crate) fn within(self, field: Field, net: Ipv4Net) -> Self {
        let masked = self.load(&[field]).bitwise(net.netmask().octets(), [0; 4]);
        masked.compare(false, &net.network().octets())
    }

    pub(crate) fn in_set(self, fields: &[Field], set: &str) -> Self {
        self.load(fields).push("lookup", attrs().text(1, set).be32(2, REGISTER))
    }

    pub(crate) fn mark(self, bit: u32) -> Self {
        self.load(&[Field::Meta(NFT_META_MARK)])
            .bitwise((!bit).to_ne_bytes(), bit.to_ne_bytes())
            .push("meta", attrs().be32(2, NFT_META_MARK).be32(3, REGISTER))
    }

    /// Loads an address for [`Self::nat`].
    pub(crate) fn address(self, address: Ipv4Addr) -> Self {
        self.push("immediate", attrs().be32(1, REGISTER).nest(2, data(&address.octets())))
    }

    /// Loads any of `count` addresses of a map, from the one with the number `first` on.
    pub(crate) fn random_address(self, map: &str, first: u32, count: u32) -> Self {
        // DREG, MODULUS, TYPE, OFFSET
        let number = attrs().be32(1, REGISTER).be32(2, count).be32(3, NFT_NG_RANDOM).be32(4, first);
        // SET, SREG, DREG
        self.push("numgen", number)
            .push("lookup", attrs().text(1, map).be32(2, REGISTER).be32(3, REGISTER))
    }

    pub(crate) fn nat(self, which: Nat) -> Self {
        // TYPE, FAMILY, REG_ADDR_MIN
        self.push(
            "nat",
            attrs().be32(1, which as u32).be32(2, NFPROTO_IPV4.into()).be32(3, REGISTER),
        )
    }

    /// Lowers the segment size in a SYN to what the routes in both directions allow.
    pub(crate) fn clamp_mss(self) -> Self {
        let register = || attrs().be32(1, REGISTER);
        // DREG, KEY; SREG, DREG, OP, LEN, SIZE; TYPE, OFFSET, LEN, OP, SREG
        self.push("rt", register().be32(2, NFT_RT_TCPMSS))
            .push("byteorder", register().be32(2, REGISTER).be32(3, 1).be32(4, 2).be32(5, 2))
            .push(
                "exthdr",
                attrs().bytes(2, &[TCPOPT_MSS]).be32(3, 2).be32(4, 2).be32(6, 1).be32(7, REGISTER),
            )
    }

    /// With a reset of TCP, or else by ICMP.
    pub(crate) fn reject(self, resets: bool) -> Self {
        // TYPE, ICMP_CODE
        self.push("reject", attrs().be32(1, resets.into()).bytes(2, &[ICMP_PORT_UNREACHABLE]))
    }

    fn verdict(self, verdict: Payload) -> Self {
        // DREG, DATA with VERDICT
        self.push("immediate", attrs().be32(1, 0).nest(2, attrs().nest(2, verdict)))
    }

    pub(crate) fn accept(self) -> Self {
        self.verdict(attrs().be32(1, 1))
    }

    pub(crate) fn deny(self) -> Self {
        self.verdict(attrs().be32(1, 0))
    }

    pub(crate) fn jump(self, chain: &str) -> Self {
        self.verdict(attrs().be32(1, (-3_i32).cast_unsigned()).text(2, chain))
    }

    pub(crate) fn goto(self, chain: &str) -> Self {
        self.verdict(attrs().be32(1, (-4_i32).cast_unsigned()).text(2, chain))
    }
}

/// An atomic change of orch's tables.
#[derive(Default)]
pub(crate) struct Transaction {
    messages: Vec<u8>,
    family: u8,
    sets: u32,
    rules: usize,
}

/// An `nfgenmsg` and the table, which is attribute 1 of every message.
fn header(family: u8) -> Payload {
    Payload(vec![family, 0, 0, 0]).text(1, TABLE)
}

impl Transaction {
    /// Deletes the table, if it exists.
    pub(crate) fn delete_table(&mut self, family: u8) {
        self.messages.extend(header(family).message(NFT_MSG_NEWTABLE, NLM_F_CREATE));
        self.messages.extend(header(family).message(NFT_MSG_DELTABLE, 0));
    }

    /// Replaces the table with an empty one, which the next calls fill.
    pub(crate) fn table(&mut self, family: u8) {
        self.delete_table(family);
        self.family = family;
        self.messages.extend(header(family).message(NFT_MSG_NEWTABLE, NLM_F_CREATE));
    }

    /// `key_type` is only for `nft list`.
    pub(crate) fn set(&mut self, name: &str, (key_type, key_len): (u32, usize), keys: &[u8]) {
        self.sets += 1;
        let named = header(self.family).text(2, name);
        // KEY_TYPE, KEY_LEN, ID; DESC with SIZE, for a hash table that need not grow
        let set = named.clone().be32(4, key_type).be32(5, key_len as u32).be32(10, self.sets);
        let mut set = set.nest(9, attrs().be32(1, (keys.len() / key_len) as u32 + 1));
        if key_type == TYPE_IFNAME {
            // USERDATA: keys are in the host's byte order.
            set = set.bytes(13, &[&[0, 4][..], &1_u32.to_ne_bytes()].concat());
        }
        self.messages.extend(set.message(NFT_MSG_NEWSET, NLM_F_CREATE));
        self.elements(name, keys.chunks(key_len).map(|key| attrs().nest(1, data(key))));
    }

    /// A map from the numbers 0, 1, … to addresses.
    pub(crate) fn address_map(&mut self, name: &str, addresses: &[Ipv4Addr]) {
        self.sets += 1;
        // FLAGS, KEY_TYPE, KEY_LEN, DATA_TYPE, DATA_LEN, ID
        let map = header(self.family).text(2, name).be32(3, NFT_SET_MAP).be32(4, TYPE_MARK);
        let map = map.be32(5, 4).be32(6, TYPE_ADDRESS).be32(7, 4).be32(10, self.sets);
        self.messages.extend(map.message(NFT_MSG_NEWSET, NLM_F_CREATE));
        let element = |(number, address): (u32, &Ipv4Addr)| {
            attrs().nest(1, data(&number.to_ne_bytes())).nest(2, data(&address.octets()))
        };
        self.elements(name, (0..).zip(addresses).map(element));
    }

    fn elements(&mut self, set: &str, all: impl Iterator<Item = Payload>) {
        let mut all = all.peekable();
        while all.peek().is_some() {
            let list =
                all.by_ref().take(1024).fold(attrs(), |to, one| to.nest(NFTA_LIST_ELEM, one));
            let elements = header(self.family).text(2, set).nest(3, list);
            self.messages.extend(elements.message(NFT_MSG_NEWSETELEM, NLM_F_CREATE));
        }
    }

    /// `hook` has the number and priority of a base chain.
    pub(crate) fn chain(&mut self, name: &str, hook: Option<(u32, i32)>, rules: Vec<Rule>) {
        self.typed_chain(name, "filter", hook, rules);
    }

    pub(crate) fn typed_chain(
        &mut self,
        name: &str,
        kind: &str,
        hook: Option<(u32, i32)>,
        rules: Vec<Rule>,
    ) {
        let mut chain = header(self.family).text(3, name);
        if let Some((hook, priority)) = hook {
            let hook = attrs().be32(1, hook).be32(2, priority.cast_unsigned());
            chain = chain.nest(4, hook).text(7, kind);
        }
        self.messages.extend(chain.message(NFT_MSG_NEWCHAIN, NLM_F_CREATE));
        self.rules += rules.len();
        for Rule(expressions) in rules {
            let rule = header(self.family).text(2, name).nest(4, expressions);
            self.messages.extend(rule.message(NFT_MSG_NEWRULE, NLM_F_CREATE | NLM_F_APPEND));
        }
    }

    /// Returns the number of rules.
    pub(crate) fn commit(self) -> io::Result<usize> {
        // With `NFNL_SUBSYS_NFTABLES`.
        let edge = |kind| Payload(vec![0, 0, 0, 10]).message(kind, 0);
        let batch = [edge(NFNL_MSG_BATCH_BEGIN), self.messages, edge(NFNL_MSG_BATCH_END)];
        netlink::transaction(&batch.concat()).map(|()| self.rules)
    }
}

pub(crate) fn table_handle(family: u8) -> io::Result<Option<[u8; 8]>> {
    let replies = netlink::request(Some(NETFILTER), NFT_MSG_GETTABLE, 0, &header(family));
    let replies = netlink::ignore(Errno::NOENT, replies)?;
    Ok(replies.first().and_then(|reply| Attributes::after(4, reply).array(NFTA_TABLE_HANDLE)))
}

pub(crate) fn count_rules(family: u8) -> io::Result<usize> {
    Ok(netlink::request(Some(NETFILTER), NFT_MSG_GETRULE, NLM_F_DUMP, &header(family))?.len())
}
