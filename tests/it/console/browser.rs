//! Chromium on a host of its own: it ends its requests whenever an interface comes or goes, and the
//! containers of other tests do that all the time.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;

use crate::support::{Cluster, Namespace};

/// Longer than any scenario takes, also on a busy machine.
const SECONDS: &str = "900";

/// Has a browser do what a scenario says, with the console of server `s1`.
#[track_caller]
pub fn drive(cluster: &Cluster, scenario: &str, settings: &[(&str, &str)]) {
    drive_also_to(None, cluster, scenario, settings);
}

/// The same with a further address that the browser reaches.
#[track_caller]
pub fn drive_also_to(
    other: Option<SocketAddr>,
    cluster: &Cluster,
    scenario: &str,
    settings: &[(&str, &str)],
) {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/console/tests");
    assert!(
        tests.join("../node_modules/playwright-core").exists(),
        "the libraries of the console are missing; run: scripts/console install"
    );
    let host = Namespace::new("browser");
    let address = cluster.api_address("s1");
    let _way = open_way(&host, address.parse().unwrap());
    let _other = other.map(|address| open_way(&host, address));
    let mut command = Command::new("timeout");
    command.args([SECONDS, "node"]).arg(tests.join("drive.mjs")).arg(scenario);
    command.env("ORCH_CONSOLE", format!("http://{address}")).envs(settings.iter().copied());
    let done = host.command(&command).output().unwrap();
    let said = String::from_utf8_lossy(&done.stderr);
    assert!(done.status.success(), "{scenario}: {}\n{said}", done.status);
}

/// Has connections to an address on that host lead to the same address on this one, as long as the
/// result is kept.
fn open_way(host: &Namespace, address: SocketAddr) -> Runtime {
    let runtime = host.runtime();
    let listener = runtime.spawn(TcpListener::bind(address));
    let listener = runtime.block_on(listener).unwrap().unwrap();
    let handle = runtime.handle().clone();
    // This thread stays on this host, and so do the connections that it makes.
    std::thread::spawn(move || {
        handle.block_on(async {
            while let Ok((mut from, _)) = listener.accept().await {
                let Ok(mut to) = TcpStream::connect(address).await else { continue };
                tokio::spawn(async move {
                    let _ = tokio::io::copy_bidirectional(&mut from, &mut to).await;
                });
            }
        });
    });
    runtime
}
