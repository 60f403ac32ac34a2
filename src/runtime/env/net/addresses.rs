//! The name and the addresses of this host.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The name of this host in lower case, with its domain if it has one.
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().to_lowercase()
}

/// An ID that processes share if they have the same network interfaces, until the next boot. Host
/// names can't tell: they repeat, and differ in containers.
#[expect(clippy::disallowed_methods, reason = "only real hosts use this")]
pub fn host_id() -> Option<String> {
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let namespace = rustix::fs::stat("/proc/self/ns/net").ok()?.st_ino;
    Some(format!("{}-{namespace}", boot.trim()))
}

/// All addresses of this host's interfaces, with loopback; empty where `/proc` is missing.
#[expect(clippy::disallowed_methods, reason = "only settings and real hosts use this")]
pub fn own_addresses() -> Vec<IpAddr> {
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    let mut all = v4(&read("/proc/net/fib_trie"));
    all.extend(v6(&read("/proc/net/if_inet6")));
    all.sort();
    all.dedup();
    all
}

/// In the kernel's routing table, `/32 host LOCAL` follows each own address.
fn v4(table: &str) -> Vec<IpAddr> {
    let mut found = Vec::new();
    let mut last = None;
    for line in table.lines().map(str::trim) {
        if let Some(address) = line.strip_prefix("|-- ") {
            last = address.parse::<Ipv4Addr>().ok();
        } else if line == "/32 host LOCAL" {
            found.extend(last.map(IpAddr::from));
        }
    }
    found
}

/// Each line begins with an address of 32 hexadecimal digits; its fourth word is the scope. Link-local
/// addresses (20) only mean something together with an interface.
fn v6(table: &str) -> Vec<IpAddr> {
    let address = |line: &str| {
        let words: Vec<_> = line.split_whitespace().collect();
        let bits = u128::from_str_radix(words.first()?, 16).ok()?;
        (words.get(3) != Some(&"20")).then(|| IpAddr::from(Ipv6Addr::from(bits)))
    };
    table.lines().filter_map(address).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernel_s_tables_are_read() {
        let table = "Local:\n  +-- 0.0.0.0/0 3 0 5\n     |-- 10.0.0.0\n        /24 link UNICAST\n     \
                     |-- 10.0.0.7\n        /32 host LOCAL\n     |-- 10.0.0.255\n        /32 link \
                     BROADCAST\n     |-- 127.0.0.1\n        /32 host LOCAL\n";
        assert_eq!(v4(table), [IpAddr::from([10, 0, 0, 7]), IpAddr::from([127, 0, 0, 1])]);
        let table = "00000000000000000000000000000001 01 80 10 80       lo\n\
                     fe800000000000000042acfffe110002 02 40 20 80     eth0\n\
                     20010db8000000000000000000000007 02 40 00 80     eth0\n";
        let expected: [IpAddr; 2] = ["::1".parse().unwrap(), "2001:db8::7".parse().unwrap()];
        assert_eq!(v6(table), expected);
        assert!(own_addresses().contains(&IpAddr::from([127, 0, 0, 1])));
    }
}
