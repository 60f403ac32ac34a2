//! The connections of replicas that have ended, and of nodes that are lost.

use std::io::ErrorKind;
use std::net::Shutdown;

use super::services::SERVICE;
use super::*;
use crate::connections::SILENT_ROUNDS;

impl Cluster {
    /// Gives the first host what the leader sends when the second is lost.
    fn lose_second(&mut self) {
        let block = self.hosts[1].config.block;
        for network in &mut self.topology.networks {
            network.members.retain(|address| !block.contains(address));
            network.callers.retain(|address| !block.contains(address));
        }
        self.topology.lost.insert(block, self.topology.peers.pop());
        self.apply(0);
    }

    /// Runs rounds until a socket that only reads gets its error.
    fn expect_reset(&self, mut socket: &TcpStream) {
        socket.set_read_timeout(Some(Duration::from_millis(20))).unwrap();
        let outcome = (0..1000).find_map(|_| {
            self.on(0, Overlay::watch_connections);
            let read = socket.read(&mut [0]).map_err(|error| error.kind());
            (read != Err(ErrorKind::WouldBlock)).then_some(read)
        });
        assert_eq!(outcome, Some(Err(ErrorKind::ConnectionReset)));
    }

    fn received_bytes(&self) -> u64 {
        self.on(0, Overlay::status).peers[0].received_bytes
    }
}

#[test]
fn waiting_sockets_are_reset_when_their_peer_has_ended() {
    let mut c = Cluster::start();
    let _resident = c.open(2);
    let ending = c.at(1, 3);
    let listener = ending.0.enter(|| TcpListener::bind((ending.1, 80))).unwrap();
    c.serve_by(&[(1, 3)]);
    let by_service = [c.call(2, SERVICE).unwrap(), listener.accept().unwrap().0];
    let direct = connect(c.at(0, 2), c.at(1, 3));
    let local = connect(c.at(0, 2), c.at(0, 3));
    let of_proxy = connect(c.at(0, 1), c.at(1, 5));
    let accepted = connect(c.at(1, 3), c.at(0, 2));
    let half_closed = connect(c.at(0, 4), c.at(1, 3));
    half_closed[0].shutdown(Shutdown::Write).unwrap();
    let other = connect(c.at(0, 2), c.at(1, 2));

    // A replica that drains has left its service, and is still a member.
    c.serve_by(&[]);
    c.on(0, Overlay::watch_connections);
    transfer(&by_service);

    let ended = [c.at(0, 3).1, c.at(1, 3).1, c.at(1, 5).1];
    for network in &mut c.topology.networks {
        network.members.retain(|address| !ended.contains(address));
    }
    c.apply(0);
    for [client, _] in [&by_service, &direct, &local, &of_proxy, &half_closed] {
        c.expect_reset(client);
    }
    c.expect_reset(&accepted[1]);
    transfer(&other);
}

#[test]
fn a_lost_node_keeps_its_connections_until_its_tunnel_is_silent() {
    let mut c = Cluster::start();
    let outgoing = connect(c.at(0, 2), c.at(1, 2));
    let incoming = connect(c.at(1, 2), c.at(0, 2));
    sh(c.at(1, 1).0, "iptables -I INPUT -p icmp -j DROP");
    // The rounds of a test are so short that a keepalive would use up the ACKs of a reset.
    sh(c.at(0, 2).0, "echo 0 >/proc/sys/net/ipv4/tcp_invalid_ratelimit");
    c.lose_second();
    transfer(&outgoing);

    // The agent restarts.
    c.overlays.remove(0);
    c.overlays.insert(0, retry(|| c.hosts[0].start(&c.topology)));
    transfer(&outgoing);
    for _ in 0..2 * SILENT_ROUNDS {
        let before = c.received_bytes();
        c.on(0, Overlay::watch_connections);
        retry(|| if c.received_bytes() > before { Ok(()) } else { Err(ErrorKind::Other.into()) });
    }
    transfer(&outgoing);
    assert!(c.is_refused(2, c.at(1, 2).1));

    sh(c.at(0, 1).0, "iptables -I INPUT -i eth0 -j DROP");
    c.expect_reset(&outgoing[0]);
    sh(c.at(0, 1).0, "iptables -D INPUT 1");
    transfer(&incoming);

    // The node is revoked or removed.
    c.topology.lost.clear();
    c.apply(0);
    assert!(c.on(0, Overlay::status).peers.is_empty());
    c.expect_reset(&incoming[1]);
}

#[test]
fn a_waiting_socket_is_reset_when_its_peer_has_forgotten_it() {
    let c = Cluster::start();
    let other = connect(c.at(0, 2), c.at(1, 2));
    let [client, server] = connect(c.at(0, 2), c.at(1, 3));
    // A delayed ACK would be answered with a reset too.
    rustix::net::sockopt::set_tcp_quickack(&client, true).unwrap();
    // As in a reboot, the socket ends without a packet, and its address stays.
    sh(c.at(1, 3).0, "iptables -I OUTPUT -p tcp -j DROP");
    rustix::net::sockopt::set_socket_linger(&server, Some(Duration::ZERO)).unwrap();
    drop(server);
    sh(c.at(1, 3).0, "iptables -D OUTPUT 1");
    c.expect_reset(&client);
    transfer(&other);
}

#[test]
fn the_connections_of_a_proxy_wait_for_its_key() {
    let mut c = Cluster::start();
    let open = connect(c.at(1, 1), c.at(0, 5));
    let whole = c.topology.clone();
    c.lose_second();
    c.topology.lost.clear();
    c.apply(0);
    c.on(0, Overlay::watch_connections);
    c.topology = whole;
    c.apply(0);
    transfer(&open);
}

#[test]
fn a_node_that_learns_of_its_own_loss_resets_nothing() {
    let c = Cluster::start();
    let open = connect(c.at(0, 2), c.at(0, 3));
    let lost = Topology { lost: [(c.hosts[0].config.block, None)].into(), ..Topology::default() };
    c.on(0, |overlay| overlay.apply(&lost));
    for _ in 0..2 * SILENT_ROUNDS {
        c.on(0, Overlay::watch_connections);
    }
    c.apply(0);
    c.on(0, Overlay::watch_connections);
    transfer(&open);
}
