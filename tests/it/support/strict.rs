//! Strict clients of TLS: `openssl` with `-x509_strict`, and the Python in `ORCH_STRICT_PYTHON`, whose
//! default context is strict from 3.13 on.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};

const HANDSHAKE: &str = "
import socket, ssl, sys
_, host, port, name, trusted = sys.argv
context = ssl.create_default_context(cafile=trusted)
assert context.verify_flags & ssl.VERIFY_X509_STRICT, 'Python 3.13 or later is needed'
context.wrap_socket(socket.create_connection((host, int(port))), server_hostname=name).close()
";

#[track_caller]
fn succeeds(command: &mut Command) {
    let done = command.stdin(Stdio::null()).output().unwrap();
    let said = [done.stdout, done.stderr].concat();
    assert!(done.status.success(), "{command:?}:\n{}", String::from_utf8_lossy(&said));
}

/// Connects to a server of this name, or by its address, and trusts only the authority in this PEM.
#[track_caller]
pub fn connect(address: SocketAddr, name: Option<&str>, authority: &str) {
    connect_with(&[], address, name, authority);
}

/// The same with these variables in the environment of the clients.
#[track_caller]
pub fn connect_with(
    environment: &[(&str, String)],
    address: SocketAddr,
    name: Option<&str>,
    authority: &str,
) {
    let trusted = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&trusted, authority).unwrap();
    let host = address.ip().to_string();
    let port = address.port().to_string();
    let mut openssl = Command::new("openssl");
    openssl.envs(environment.iter().cloned());
    openssl.args(["s_client", "-x509_strict", "-verify_return_error", "-connect"]);
    openssl.arg(address.to_string()).arg("-CAfile").arg(trusted.path());
    succeeds(match name {
        Some(name) => openssl.args(["-servername", name, "-verify_hostname", name]),
        None => openssl.args(["-verify_ip", &host]),
    });
    if let Some(python) = std::env::var_os("ORCH_STRICT_PYTHON") {
        let arguments = ["-c", HANDSHAKE, &host, &port, name.unwrap_or(&host)];
        succeeds(
            Command::new(python)
                .envs(environment.iter().cloned())
                .args(arguments)
                .arg(trusted.path()),
        );
    }
}

/// Verifies a file with a client's certificate and its chain.
#[track_caller]
pub fn verify_client(chain: &Path, authority: &str) {
    let trusted = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&trusted, authority).unwrap();
    let mut openssl = Command::new("openssl");
    openssl.args(["verify", "-x509_strict", "-purpose", "sslclient", "-CAfile"]);
    succeeds(openssl.arg(trusted.path()).arg("-untrusted").args([chain, chain]));
}
