//! Service addresses, and the tests of forwarding and DNS.

use std::io::ErrorKind;
use std::process::Child;

use super::*;

pub(super) const SERVICE: Ipv4Addr = Ipv4Addr::new(10, 80, 255, 7);

/// A process in a container.
pub(super) struct Resident(Child);

impl Drop for Resident {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

impl Cluster {
    /// Lets the first host enter one of its containers.
    pub(super) fn open(&self, number: u8) -> Resident {
        let (container, address) = self.at(0, number);
        let child = container.enter(|| Command::new("sleep").arg("600").spawn()).unwrap();
        let process = Some(ContainerProcess { pid: child.id(), redirects_dns: true });
        let mac = format!("02:00:00:00:01:{number:02x}");
        self.on(0, |overlay| overlay.attach(address, &mac, process));
        Resident(child)
    }

    pub(super) fn serve_by(&mut self, members: &[(usize, u8)]) {
        let ready = members.iter().map(|(host, number)| self.at(*host, *number).1).collect();
        self.topology.networks[0].services.insert(SERVICE, ready);
        self.apply(0);
    }

    pub(super) fn call(&self, number: u8, to: Ipv4Addr) -> std::io::Result<TcpStream> {
        self.at(0, number).0.enter(|| TcpStream::connect_timeout(&(to, 80).into(), TIMEOUT))
    }

    pub(super) fn is_refused(&self, number: u8, to: Ipv4Addr) -> bool {
        self.call(number, to).is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
    }
}

#[test]
fn a_service_address_leads_members_and_callers_to_ready_members() {
    let mut c = Cluster::start();
    let _residents = [2, 4, 5].map(|number| c.open(number));
    let mut open = Vec::new();
    // On another host, on the same, and the caller itself.
    for member in [(1, 3), (0, 3), (0, 2)] {
        let at = c.at(member.0, member.1);
        let listener = at.0.enter(|| TcpListener::bind((at.1, 80))).unwrap();
        c.serve_by(&[member]);
        for number in [2, 4] {
            let client = c.call(number, SERVICE).unwrap();
            let (server, seen) = listener.accept().unwrap();
            assert_eq!(seen.ip(), c.at(0, number).1);
            open.push([client, server]);
        }
        assert!(c.is_refused(5, SERVICE));
    }
    c.serve_by(&[]);
    // More than the kernel would answer by ICMP.
    assert!((0..20).all(|_| c.is_refused(2, SERVICE)));
    assert!(c.is_refused(2, c.hosts[1].replica(99)));
    open.iter().for_each(transfer);
}

#[test]
fn connections_are_spread_and_a_udp_socket_follows_its_service() {
    let mut c = Cluster::start();
    let _resident = c.open(2);
    let members = [(1, 2), (1, 3)];
    let servers = members.map(|(host, number)| {
        let at = c.at(host, number);
        at.0.enter(|| UdpSocket::bind((at.1, 80))).unwrap()
    });
    servers.iter().for_each(|server| server.set_read_timeout(Some(TIMEOUT)).unwrap());
    let client = socket(c.at(0, 2));
    for (member, server) in members.into_iter().zip(&servers) {
        c.serve_by(&[member]);
        client.send_to(b"a", (SERVICE, 80)).unwrap();
        server.recv(&mut [0]).unwrap();
    }
    c.serve_by(&members);
    for _ in 0..40 {
        socket(c.at(0, 2)).send_to(b"a", (SERVICE, 80)).unwrap();
    }
    servers.iter().for_each(|server| assert_eq!(server.recv(&mut [0]).unwrap(), 1));
}

#[test]
fn a_process_outside_the_container_gets_no_rules() {
    let c = Cluster::start();
    let resident = c.open(2);
    let other = c.at(0, 3).1;
    let process = Some(ContainerProcess { pid: resident.0.id(), redirects_dns: false });
    c.on(0, |overlay| overlay.attach(other, "02:00:00:00:01:03", process));
    assert_eq!(*c.overlays[0].service_users().lock(), [c.at(0, 2).1].into());
}

#[test]
fn the_check_finds_the_host_that_does_not_forward() {
    let c = Cluster::start();
    assert!(matches!(c.check(), PathCheck::Ok { .. }));
    for (host, found) in [(0, PathCheck::NotForwardedHere), (1, PathCheck::NotForwardedThere)] {
        sh(c.at(host, 1).0, "iptables -I FORWARD -p tcp -o orchnet-wg -j DROP");
        assert_eq!(c.check(), found);
        sh(c.at(host, 1).0, "iptables -D FORWARD 1");
    }
    sh(c.at(1, 1).0, "iptables -I INPUT -p icmp -j DROP");
    assert!(matches!(c.check(), PathCheck::Ok { .. }));
    let fault = |has_dns| c.on(0, |overlay| overlay.check_host(has_dns));
    assert_eq!([false, true].map(fault), [None, Some(HostFault::Dns)]);
    sh(c.at(0, 1).0, "iptables -I FORWARD -o orchnet-br -j REJECT");
    assert_eq!(fault(false), Some(HostFault::Forwarding));
}

#[test]
fn the_first_and_last_address_of_the_range_can_be_probes() {
    let [mut host, _] = hosts();
    host.config.range = host.config.block;
    let overlay = host.start(&Topology::default()).unwrap();
    assert_eq!(host.namespace.enter(|| overlay.check_host(false)).unwrap(), None);
}

#[test]
fn other_rules_of_a_host_or_a_container_break_no_connection() {
    let mut c = Cluster::start();
    for host in [0, 1] {
        sh(c.at(host, 1).0, "iptables -t nat -A POSTROUTING -s 10.80.0.0/16 -j MASQUERADE");
        sh(c.at(host, 1).0, "iptables -A OUTPUT -p icmp -j DROP; ip link set eth0 mtu 1400");
        c.on(host, Overlay::repair);
    }
    connect(c.at(0, 2), c.at(1, 2));
    connect(c.at(0, 2), c.at(0, 3));
    let _resident = c.open(2);
    let _listener = c.at(1, 3).0.enter(|| TcpListener::bind((Ipv4Addr::UNSPECIFIED, 80))).unwrap();
    c.serve_by(&[(1, 3)]);
    sh(c.at(0, 2).0, "nft flush ruleset");
    assert!(c.is_refused(2, SERVICE));
    c.on(0, |overlay| overlay.check_host(false).and_then(|_| overlay.repair()));
    c.call(2, SERVICE).unwrap();
}
