//! The exceptions from the engine's `FORWARD DROP`, which no other table can overrule.

use std::io;
use std::path::PathBuf;
use std::process::Command;

const RULES: [&str; 2] = [
    // Between the bridge and the tunnel; `filter` has decided before.
    "-i orchnet-+ -o orchnet-+ -j ACCEPT",
    // To published ports of the same host, which the engine's `userland-proxy: false` leads there.
    "-i orch-outside -o orch-outside -m conntrack --ctstate DNAT -j ACCEPT",
];

fn program() -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories = std::env::split_paths(&path).chain(["/usr/sbin".into(), "/sbin".into()]);
    directories.map(|directory| directory.join("iptables")).find(|file| file.is_file())
}

pub(crate) fn is_installed() -> bool {
    program().is_some()
}

fn run(arguments: &str) -> io::Result<String> {
    let program = program().ok_or_else(|| io::Error::other("iptables was not found"))?;
    let output = Command::new(program).args(["-w", "5"]).args(arguments.split(' ')).output()?;
    if !output.status.success() {
        let text = String::from_utf8_lossy(&output.stderr);
        return Err(io::Error::other(format!("iptables {arguments}: {}", text.trim())));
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
    for rule in run("-S")?.lines().filter(|line| RULES.iter().any(|rule| line.ends_with(rule))) {
        run(&rule.replacen("-A", "-D", 1))?;
    }
    Ok(())
}
