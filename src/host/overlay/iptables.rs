//! The exceptions from the engine's `FORWARD DROP`, which no other table can overrule.

use std::io;
use std::path::PathBuf;
use std::process::Command;

const RULES: [&str; 2] = [
    // Between the bridge and the tunnel; `filter` has decided before.
    "-i orchnet-+ -o orchnet-+ -j ACCEPT",
    // To published ports of the same host, which the engine's `userland-proxy: false` leads there.
    "-i orch-outside+ -o orch-outside+ -m conntrack --ctstate DNAT -j ACCEPT",
];
/// Hosts that release 0.4.0 has configured have this rule too.
const FORMER_RULE: &str = "-i orch-outside -o orch-outside -m conntrack --ctstate DNAT -j ACCEPT";

fn program(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories = std::env::split_paths(&path).chain(["/usr/sbin".into(), "/sbin".into()]);
    directories.map(|directory| directory.join(name)).find(|file| file.is_file())
}

pub(crate) fn is_installed() -> bool {
    program("iptables").is_some()
}

/// Whether the engine drops IPv6 between the containers of a bridge. Only an engine that manages
/// `ip6tables` does so, and only that one filters and masquerades the rest of their IPv6.
pub fn isolates_ipv6(bridge: &str) -> io::Result<bool> {
    Ok(run_program("ip6tables", "-S")?.contains(&format!("-i {bridge} -o {bridge} -j DROP")))
}

fn run(arguments: &str) -> io::Result<String> {
    run_program("iptables", arguments)
}

fn run_program(name: &str, arguments: &str) -> io::Result<String> {
    let program = program(name).ok_or_else(|| io::Error::other(format!("{name} was not found")))?;
    let output = Command::new(program).args(["-w", "5"]).args(arguments.split(' ')).output()?;
    if !output.status.success() {
        let text = String::from_utf8_lossy(&output.stderr);
        return Err(io::Error::other(format!("{name} {arguments}: {}", text.trim())));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

pub(crate) fn install() -> io::Result<()> {
    // A reload of the firewall may have removed the engine's chains.
    let chain =
        if run("-S FORWARD")?.contains("-j DOCKER-USER") { "DOCKER-USER" } else { "FORWARD" };
    let known = run(&format!("-S {chain}"))?;
    for rule in RULES.iter().filter(|rule| !known.contains(*rule)) {
        run(&format!("-I {chain} {rule}"))?;
    }
    Ok(())
}

pub(crate) fn remove() -> io::Result<()> {
    let is_own = |line: &str| RULES.iter().chain(&[FORMER_RULE]).any(|rule| line.ends_with(rule));
    for rule in run("-S")?.lines().filter(|line| is_own(line)) {
        run(&rule.replacen("-A", "-D", 1))?;
    }
    Ok(())
}
