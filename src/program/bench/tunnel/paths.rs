//! Measures one TCP stream between two network namespaces. CPU time is that of both ends, with the
//! sender and the receiver. orch's path includes the bridges and the filter.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use orch_overlay::testbed::{Namespace, TestHost};
use orch_overlay::{Backend, Network, Topology};

pub(super) const KERNEL: &str = "orch, kernel";
const ROUND_TRIPS: usize = 200;
const TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub(super) struct Sample {
    pub(super) mbit_per_second: f64,
    pub(super) round_trip_us: f64,
    pub(super) gbit_per_cpu_second: f64,
}

/// The samples of each path that this host has.
pub(super) fn measure_all(
    length: Duration,
    runs: u32,
) -> io::Result<Vec<(&'static str, Vec<Sample>)>> {
    let kernel = (orch_overlay::support()? == Backend::Kernel).then_some((KERNEL, Backend::Kernel));
    let repeat = |from: &Namespace, to: &Namespace, address: Ipv4Addr, helpers: &[u32]| {
        (0..runs)
            .map(|_| measure([from, to], address, length, helpers))
            .collect::<io::Result<Vec<_>>>()
    };
    let [a, b] = TestHost::pair(Backend::Userspace)?;
    let mut paths = vec![("veth", repeat(&a.namespace, &b.namespace, b.address, &[])?)];
    if let Some((one, two)) = a.wireguard_go(&b.peer())?.zip(b.wireguard_go(&a.peer())?) {
        let samples = repeat(&a.namespace, &b.namespace, b.replica(1), &[one.id(), two.id()])?;
        paths.push(("wireguard-go", samples));
    }
    for (name, backend) in [("orch, user space", Backend::Userspace)].into_iter().chain(kernel) {
        let [a, b] = TestHost::pair(backend)?;
        let network =
            Network { members: [a.replica(2), b.replica(2)].into(), ..Network::default() };
        let topology = Topology {
            peers: vec![a.peer(), b.peer()],
            networks: vec![network],
            ..Topology::default()
        };
        let overlays = [a.start(&topology)?, b.start(&topology)?];
        let from = a.container(&overlays[0], 2)?;
        let to = b.container(&overlays[1], 2)?;
        paths.push((name, repeat(&from, &to, b.replica(2), &[])?));
    }
    Ok(paths)
}

fn measure(
    [from, to]: [&Namespace; 2],
    address: Ipv4Addr,
    length: Duration,
    helpers: &[u32],
) -> io::Result<Sample> {
    let listener = to.enter(|| TcpListener::bind((address, 0)))?;
    let mut client = from.enter(|| TcpStream::connect_timeout(&listener.local_addr()?, TIMEOUT))?;
    let (mut server, _) = listener.accept()?;
    for stream in [&client, &server] {
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
    }
    let mut round_trips = Vec::new();
    for _ in 0..ROUND_TRIPS {
        let begin = Instant::now();
        for (mut sender, mut receiver) in [(&client, &server), (&server, &client)] {
            sender.write_all(&[0])?;
            receiver.read_exact(&mut [0])?;
        }
        round_trips.push(begin.elapsed());
    }
    round_trips.sort();
    let begin = Instant::now();
    let ticks = cpu_ticks(helpers)?;
    let sender = std::thread::spawn(move || -> io::Result<()> {
        let chunk = vec![0; 1 << 17];
        while begin.elapsed() < length {
            client.write_all(&chunk)?;
        }
        Ok(())
    });
    let mut buffer = vec![0; 1 << 17];
    let mut bits = 0.0;
    while let len @ 1.. = server.read(&mut buffer)? {
        bits += 8.0 * len as f64;
    }
    sender.join().map_err(|_| io::Error::other("the sender panicked"))??;
    let ticks = cpu_ticks(helpers)?.saturating_sub(ticks).max(1);
    let cpu_seconds = ticks as f64 / rustix::param::clock_ticks_per_second() as f64;
    Ok(Sample {
        mbit_per_second: bits / 1e6 / begin.elapsed().as_secs_f64(),
        round_trip_us: round_trips[ROUND_TRIPS / 2].as_secs_f64() * 1e6,
        gbit_per_cpu_second: bits / 1e9 / cpu_seconds,
    })
}

/// User and system time of this process and its helpers.
fn cpu_ticks(helpers: &[u32]) -> io::Result<u64> {
    let mut ticks = 0;
    for id in helpers.iter().chain(&[std::process::id()]) {
        let stat = std::fs::read_to_string(format!("/proc/{id}/stat"))?;
        let fields = stat.rsplit(") ").next().unwrap_or_default().split(' ');
        ticks += fields.skip(11).take(2).filter_map(|field| field.parse::<u64>().ok()).sum::<u64>();
    }
    Ok(ticks)
}
