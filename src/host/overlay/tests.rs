//! The data path between two hosts in network namespaces, with `FORWARD DROP` and a strict
//! `rp_filter`. They need root, `ip` and `iptables`, and use the kernel's WireGuard if it exists.

mod resets;
mod services;

use std::cell::RefCell;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream, UdpSocket};
use std::process::Command;
use std::thread;
use std::time::Duration;

use crate::sessions::{HANDSHAKES_PER_SECOND, PACKET_BUFFER, SessionTable};
use crate::testbed::{Namespace, RANGE, TestHost};
use crate::*;

const TIMEOUT: Duration = Duration::from_secs(30);

type Endpoint<'a> = (&'a Namespace, Ipv4Addr);

fn sh(namespace: &Namespace, script: &str) -> String {
    let output = namespace.enter(|| Command::new("sh").args(["-ec", script]).output()).unwrap();
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// A child process of another test may hold closed sockets until its `exec`.
fn retry<T>(call: impl Fn() -> std::io::Result<T>) -> T {
    let attempt = |_| call().map_err(|_| thread::sleep(Duration::from_millis(20))).ok();
    (0..100).find_map(attempt).unwrap_or_else(|| call().unwrap())
}

fn hosts() -> [TestHost; 2] {
    let hosts = support().and_then(TestHost::pair).expect("run scripts/test as root");
    for host in &hosts {
        sh(
            &host.namespace,
            "iptables -P FORWARD DROP; echo 1 >/proc/sys/net/ipv4/conf/all/rp_filter",
        );
    }
    hosts
}

/// On each host, `.2` and `.3` are members, `.4` is a caller and `.5` is in another network.
struct Cluster {
    hosts: [TestHost; 2],
    overlays: Vec<Overlay>,
    containers: [[Namespace; 4]; 2],
    topology: Topology,
}

fn topology(hosts: &[TestHost; 2]) -> Topology {
    let all = |numbers: &[u8]| {
        hosts.iter().flat_map(|host| numbers.iter().map(|n| host.replica(*n))).collect()
    };
    Topology {
        peers: hosts.iter().map(TestHost::peer).collect(),
        networks: vec![
            Network { members: all(&[2, 3, 6]), callers: all(&[4]), ..Network::default() },
            Network { members: all(&[5]), callers: all(&[1]), ..Network::default() },
        ],
        ..Topology::default()
    }
}

impl Cluster {
    fn start() -> Self {
        let hosts = hosts();
        let topology = topology(&hosts);
        let overlays: Vec<_> = hosts.iter().map(|host| host.start(&topology).unwrap()).collect();
        let containers =
            [0, 1].map(|h| [2, 3, 4, 5].map(|n| hosts[h].container(&overlays[h], n).unwrap()));
        Self { hosts, overlays, containers, topology }
    }

    /// Number 1 is the host itself.
    fn at(&self, host: usize, number: u8) -> Endpoint<'_> {
        let container = usize::from(number).checked_sub(2).map(|n| &self.containers[host][n]);
        (container.unwrap_or(&self.hosts[host].namespace), self.hosts[host].replica(number))
    }

    fn on<T: Send>(
        &self,
        host: usize,
        call: impl FnOnce(&Overlay) -> std::io::Result<T> + Send,
    ) -> T {
        self.hosts[host].namespace.enter(|| call(&self.overlays[host])).unwrap()
    }

    fn apply(&self, host: usize) {
        self.on(host, |overlay| overlay.apply(&self.topology));
    }

    fn check(&self) -> PathCheck {
        self.on(0, |overlay| overlay.check(self.hosts[1].config.block, true))
    }
}

fn connect(from: Endpoint<'_>, to: Endpoint<'_>) -> [TcpStream; 2] {
    let listener = to.0.enter(|| TcpListener::bind((to.1, 0))).unwrap();
    let client =
        from.0.enter(|| TcpStream::connect_timeout(&listener.local_addr()?, TIMEOUT)).unwrap();
    let (server, seen) = listener.accept().unwrap();
    assert_eq!(seen.ip(), from.1);
    let pair = [client, server];
    transfer(&pair);
    pair
}

fn transfer([client, server]: &[TcpStream; 2]) {
    let sent: Vec<_> = (0..200_000_u32).map(|n| (n % 251) as u8).collect();
    for (mut from, mut to) in [(client, server), (server, client)] {
        from.set_write_timeout(Some(TIMEOUT)).unwrap();
        to.set_read_timeout(Some(TIMEOUT)).unwrap();
        let mut received = vec![0; sent.len()];
        thread::scope(|scope| {
            scope.spawn(|| from.write_all(&sent).unwrap());
            to.read_exact(&mut received).unwrap();
        });
        assert!(received == sent);
    }
}

fn socket(at: Endpoint<'_>) -> UdpSocket {
    at.0.enter(|| UdpSocket::bind((at.1, 0))).unwrap()
}

fn arrives(from: &UdpSocket, to: &UdpSocket, len: usize, timeout: Duration) -> bool {
    from.send_to(&vec![7; len], to.local_addr().unwrap()).unwrap();
    to.set_read_timeout(Some(timeout)).unwrap();
    to.recv(&mut vec![0; len]).is_ok()
}

fn is_dropped(from: &UdpSocket, to: &UdpSocket) -> bool {
    !arrives(from, to, 10, Duration::from_millis(100))
}

fn is_closed(from: Endpoint<'_>, to: Endpoint<'_>) -> bool {
    is_dropped(&socket(from), &socket(to))
}

#[test]
fn only_members_and_callers_reach_members() {
    let c = Cluster::start();
    for host in [0, 1] {
        connect(c.at(0, 2), c.at(host, 3));
        connect(c.at(0, 4), c.at(host, 3));
        connect(c.at(0, 1), c.at(host, 5));
        assert!(arrives(&socket(c.at(0, 2)), &socket(c.at(host, 3)), 9000, TIMEOUT));
        for (from, to) in [(2, 4), (2, 5), (5, 3), (5, 1)] {
            assert!(is_closed(c.at(0, from), c.at(host, to)), "{from} to {host}.{to}");
        }
    }
    connect(c.at(0, 1), c.at(0, 2));
    assert!(is_closed(c.at(0, 1), c.at(1, 2)));
    assert!(matches!(c.check(), PathCheck::Ok { mtu: 1420, .. }));
}

#[test]
fn a_container_has_only_the_address_that_it_is_bound_to() {
    let c = Cluster::start();
    let open = connect(c.at(0, 2), c.at(0, 3));
    let other = c.at(0, 5).0;
    let neighbour = "ip neigh replace 10.80.1.3 dev eth0 lladdr 02:02:02:02:02:02";
    sh(other, &format!("ip addr add 10.80.1.2/32 dev eth0; {neighbour}"));
    assert!(is_closed((other, c.at(0, 2).1), c.at(0, 3)));
    sh(other, "ip neigh replace 10.80.1.3 dev eth0 lladdr 02:00:00:00:01:03");
    assert!(is_closed(c.at(0, 5), c.at(0, 3)));
    sh(other, "ip link set eth0 address 02:00:00:00:01:06");
    transfer(&open);
    let new = (&c.hosts[0].unbound_container(6).unwrap(), c.hosts[0].replica(6));
    sh(new.0, neighbour);
    assert!(is_closed(new, c.at(0, 3)));
    c.on(0, |overlay| overlay.attach(new.1, "02:00:00:00:01:06", None));
    connect(new, c.at(0, 3));
}

#[test]
fn a_query_from_before_the_binding_needs_no_retry() {
    let c = Cluster::start();
    let (host, node) = c.at(0, 1);
    let server = host.enter(|| UdpSocket::bind((node, 53))).unwrap();
    let new = (&c.hosts[0].unbound_container(6).unwrap(), c.hosts[0].replica(6));
    sh(new.0, "ip ntable change name arp_cache dev eth0 retrans 600000");
    let client = socket(new);
    assert!(is_dropped(&client, &server));
    c.on(0, |overlay| overlay.attach(new.1, "02:00:00:00:01:06", None));
    server.set_read_timeout(Some(TIMEOUT)).unwrap();
    server.recv(&mut [0; 10]).unwrap();
}

#[test]
fn removing_a_caller_or_a_peer_ends_open_flows() {
    let mut c = Cluster::start();
    let [caller, member, server] = [c.at(0, 4), c.at(0, 2), c.at(1, 2)].map(socket);
    assert!(arrives(&caller, &server, 10, TIMEOUT) && arrives(&server, &caller, 10, TIMEOUT));
    c.topology.networks[0].callers.clear();
    c.topology.networks[0].members.extend(RANGE.hosts().skip(1000).take(30_000));
    c.apply(1);
    assert!(is_dropped(&caller, &server) && is_dropped(&server, &caller));
    assert!(arrives(&member, &server, 10, TIMEOUT));
    c.topology.peers.clear();
    c.apply(1);
    assert!(is_dropped(&member, &server));
}

#[test]
fn a_flushed_firewall_is_closed_until_it_is_repaired() {
    let c = Cluster::start();
    let open = connect(c.at(0, 2), c.at(1, 2));
    let are_closed = || [0, 1].map(|host| is_closed(c.at(0, 5), c.at(host, 3)));
    assert_eq!(are_closed(), [true; 2]);
    for host in &c.hosts {
        host.namespace.enter(filter::remove).unwrap();
        sh(&host.namespace, "iptables -F; iptables -P FORWARD ACCEPT");
    }
    assert_eq!(are_closed(), [true; 2]);
    sh(c.at(0, 5).0, "ip neigh replace 10.80.1.3 dev eth0 lladdr 02:00:00:00:01:03");
    assert_eq!(are_closed(), [true; 2]);
    sh(c.at(0, 1).0, "iptables -N DOCKER-USER; iptables -A FORWARD -j DOCKER-USER");
    for host in [0, 1] {
        sh(c.at(host, 1).0, "iptables -P FORWARD DROP");
        c.on(host, Overlay::repair);
    }
    transfer(&open);
}

#[test]
fn an_outdated_copy_of_the_rules_is_replaced() {
    let c = Cluster::start();
    c.on(0, |overlay| {
        let mut networks = c.topology.networks.clone();
        networks[0].members.insert(c.at(0, 5).1);
        let bindings = links::ports()?.iter().filter_map(links::Link::binding).collect();
        let exceptions = filter::Exceptions::default();
        filter::Ruleset { range: RANGE, block: overlay.block(), networks, bindings, exceptions }
            .install()
    });
    connect(c.at(0, 5), c.at(0, 2));
    c.on(0, Overlay::repair);
    assert!(is_closed(c.at(0, 5), c.at(0, 2)));
}

#[test]
fn ipv6_counts_as_isolated_only_with_the_engines_rule() {
    let [host, _] = hosts();
    let is_isolated = || host.namespace.enter(|| isolates_ipv6("orch-outside6")).unwrap();
    sh(&host.namespace, "iptables -A FORWARD -i orch-outside6 -o orch-outside6 -j DROP");
    assert!(!is_isolated());
    sh(&host.namespace, "ip6tables -A FORWARD -i orch-outside6 -o orch-outside6 -j DROP");
    assert!(is_isolated());
}

#[test]
fn a_range_of_one_or_two_blocks_works() {
    let mut hosts = hosts();
    let topology = Topology { peers: Vec::new(), ..topology(&hosts) };
    for (host, prefix) in hosts.iter_mut().zip([23, 24]) {
        host.config.range = Ipv4Net::new_assert(host.replica(0), prefix).trunc();
        let overlay = host.start(&topology).unwrap();
        let [a, b] = [2, 3].map(|number| host.container(&overlay, number).unwrap());
        connect((&a, host.replica(2)), (&b, host.replica(3)));
    }
}

#[test]
fn lost_routes_and_devices_are_restored() {
    let c = Cluster::start();
    let open = connect(c.at(0, 2), c.at(1, 2));
    for damage in [
        "ip route flush proto 74; ip rule del pref 75",
        "ip link set orchnet-wg down",
        "ip link del orchnet-wg",
    ] {
        sh(c.at(0, 1).0, damage);
        c.on(0, Overlay::repair);
        transfer(&open);
    }
}

#[test]
fn a_connection_survives_rotation_restart_and_a_new_address() {
    let mut c = Cluster::start();
    let open = connect(c.at(0, 2), c.at(1, 2));
    c.hosts[1].config.key = PrivateKey::generate().unwrap();
    c.topology.peers[1].next_key = Some(c.hosts[1].peer().key);
    c.apply(0);
    transfer(&open);
    c.on(1, |overlay| overlay.rotate(c.hosts[1].config.key.clone()));
    if c.hosts[0].config.backend == Backend::Userspace {
        transfer(&open);
    }
    c.topology.peers[1] = c.hosts[1].peer();
    c.apply(0);
    transfer(&open);
    assert_eq!(c.on(0, Overlay::status).peers.len(), 1);

    c.overlays.pop();
    connect(c.at(1, 2), c.at(1, 3));
    c.overlays.push(retry(|| c.hosts[1].start(&c.topology)));
    transfer(&open);

    sh(c.at(1, 1).0, "ip addr flush dev eth0; ip addr add 10.77.0.9/16 dev eth0");
    c.topology.peers[1].endpoint.set_ip([10, 77, 0, 9].into());
    c.apply(0);
    transfer(&open);
}

#[test]
fn the_mtu_follows_the_route_to_the_peer() {
    let c = Cluster::start();
    for host in [0, 1] {
        sh(c.at(host, 1).0, "ip link set eth0 mtu 1280");
        c.on(host, Overlay::repair);
    }
    connect(c.at(0, 2), c.at(1, 2));
    assert!(matches!(c.check(), PathCheck::Ok { mtu: 1200, .. }));
}

#[test]
fn a_check_finds_a_path_that_drops_large_packets() {
    let c = Cluster::start();
    connect(c.at(0, 2), c.at(1, 2));
    sh(c.at(1, 1).0, "ip link set eth0 mtu 1296");
    assert_eq!(c.check(), PathCheck::LargePacketsLost { largest: 1216, mtu: 1420 });
}

#[test]
fn conflicts_are_reported_and_removal_leaves_nothing() {
    let [host, absent] = hosts();
    let looping = Peer { endpoint: (host.replica(9), 7402).into(), ..peer(3).1 };
    let topology = Topology { peers: vec![absent.peer(), looping], ..Topology::default() };
    sh(&host.namespace, "ip route add default dev eth0; ip route add 10.80.9.0/24 dev eth0");
    let refusal = || host.start(&topology).unwrap_err().to_string();
    assert!(refusal().contains("route 10.80.9.0/24 dev eth0"));
    sh(&host.namespace, "ip route del 10.80.9.0/24");
    let state = || {
        sh(&host.namespace, "ip rule; ip route | cut -d' ' -f1-3; iptables -S; ip -o link | wc -l")
    };
    let before = state();
    let overlay = retry(|| host.start(&topology));
    assert!(refusal().contains("another agent"));
    let check =
        |n: usize| host.namespace.enter(|| overlay.check(topology.peers[n].block, false)).unwrap();
    assert_eq!([check(0), check(1)], [PathCheck::NoHandshake, PathCheck::UnknownPeer]);
    drop(overlay);
    retry(|| host.namespace.enter(remove));
    assert_eq!(state(), before);
    assert_eq!(host.namespace.enter(filter::fingerprint).unwrap(), (0, None));
}

#[test]
fn wireguard_go_is_a_peer_within_its_block() {
    let hosts = hosts();
    let [ours, theirs] = &hosts;
    let _process = theirs.wireguard_go(&ours.peer()).unwrap().expect("install wireguard-go");
    let mut topology = topology(&hosts);
    let foreign = Ipv4Addr::new(10, 80, 3, 2);
    topology.networks[0].members.extend([theirs.replica(1), foreign]);
    let overlay = ours.start(&topology).unwrap();
    let container = (&ours.container(&overlay, 2).unwrap(), ours.replica(2));
    connect(container, (&theirs.namespace, theirs.replica(1)));
    sh(&theirs.namespace, "ip addr add 10.80.3.2/32 dev lo");
    assert!(is_closed((&theirs.namespace, foreign), container));
}

fn peer(number: u8) -> (PrivateKey, Peer) {
    let key = PrivateKey::from_bytes([number; 32]);
    let block = Ipv4Net::new_assert([10, 80, number, 0].into(), 24);
    let endpoint = ([10, 77, 0, number], 7402).into();
    (key.clone(), Peer { key: key.public(), next_key: None, endpoint, block })
}

#[test]
fn bad_datagrams_are_dropped_and_load_is_answered_with_cookies() {
    let [a, b] = [(1, 2), (2, 1)].map(|(own, other)| {
        let mut table = SessionTable::new(RANGE, &peer(own).0);
        table.set_peers(&[(peer(other).1.block, peer(other).1)].into());
        table
    });
    let last = RefCell::new(Vec::new());
    let from = peer(1).1.endpoint;
    let send = |_, datagram: &[u8]| drop(last.replace(datagram.to_vec()));
    let reply = |table: &SessionTable, datagram: &[u8]| {
        assert_eq!(table.receive((from, datagram), &mut [0; PACKET_BUFFER], &send), None);
        last.take()
    };
    a.tick(&send);
    let response = reply(&b, &last.take());
    let keepalive = reply(&a, &response);
    assert_eq!(keepalive.len(), 32);
    for len in [0, 3, 31, 33, PACKET_BUFFER, 60_000] {
        let mut damaged = keepalive.clone();
        damaged.resize(len, 0);
        assert!(reply(&b, &damaged).is_empty() && !b.status()[0].has_handshake);
    }
    let cookie = (0..HANDSHAKES_PER_SECOND).find_map(|_| reply(&a, &response).first().copied());
    assert_eq!(cookie, Some(3));
}

#[test]
fn the_kernel_gives_the_block_to_the_next_key_after_its_handshake() {
    let peer = Peer { next_key: Some([9; 32]), ..peer(1).1 };
    for has_handshake in [false, true] {
        let status = PeerStatus { key: [9; 32], has_handshake, received_bytes: 0, sent_bytes: 0 };
        let keys = kernel::by_key(&[(peer.block, peer.clone())].into(), &[status]);
        assert_eq!([keys[&[9; 32]].1.is_some(), keys[&peer.key].1.is_none()], [has_handshake; 2]);
    }
}
