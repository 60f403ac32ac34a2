//! Counts what a tree holds while its rows are read, and derives blockers and remarks for an
//! import.

use std::collections::BTreeSet;

use serde::Serialize;

use crate::jute::file::{NodeRow, OPEN_ACL_KEY};
use crate::jute::op::EphemeralOwner;
use crate::jute::rows::SnapshotRow;
use crate::jute::{Acl, digest, path};
use crate::limits::{ZK_EXAMPLES_MAX, ZK_SERVED_REQUEST_BYTES_MAX};

/// Data size above which clients need a larger `jute.maxbuffer` than the default.
const DEFAULT_MAXBUFFER: u64 = 0xf_ffff;

/// ZooKeeper's default maximum session timeout, in milliseconds. Internal.
const DEFAULT_MAX_TIMEOUT_MS: i32 = 40_000;

/// Hashes other than SHA-1, by their length in Base64; SHA-1 has 28 characters.
const OTHER_HASHES: [(usize, &str); 5] =
    [(24, "MD5"), (40, "SHA-224"), (44, "SHA-256"), (64, "SHA-384"), (88, "SHA-512")];

fn add_example(examples: &mut Vec<String>, example: String) {
    if examples.len() < ZK_EXAMPLES_MAX {
        examples.push(example);
    }
}

/// A path as an argument for bash or zsh.
fn quoted(path: &str) -> String {
    let escape = |c: char| match c {
        '\'' | '\\' => format!("\\{c}"),
        c if c.is_control() || ('\u{e000}'..).contains(&c) => format!("\\u{:04x}", u32::from(c)),
        c => c.to_string(),
    };
    format!("$'{}'", path.chars().map(escape).collect::<String>())
}

/// Contents of a tree.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Inventory {
    /// Number of znodes.
    pub nodes: u64,
    /// Total size of the data in bytes.
    pub data_bytes: u64,
    /// Total length of the paths in bytes.
    pub path_bytes: u64,
    /// Number of sessions.
    pub sessions: u64,
    /// Shortest session timeout in milliseconds.
    pub shortest_timeout_ms: Option<i32>,
    /// Longest session timeout in milliseconds.
    pub longest_timeout_ms: Option<i32>,
    /// Number of different ACLs besides the open one.
    pub acls: u64,
    /// Znodes with an ACL other than the open one.
    pub restricted: u64,
    /// Authentication schemes used in ACLs.
    pub schemes: BTreeSet<String>,
    /// Number of identities of the scheme `digest` that are not hashed with SHA-1.
    pub other_hashes: u64,
    /// Examples of their user names, with the algorithm.
    pub other_hash_examples: Vec<String>,
    /// Ephemeral znodes.
    pub ephemerals: u64,
    /// Ephemeral znodes whose session does not exist.
    pub orphans: u64,
    /// Container znodes.
    pub containers: u64,
    /// Znodes with a TTL.
    pub ttl: u64,
    /// Paths with a quota.
    pub quotas: u64,
    /// Whether the tree contains the ensemble's configuration.
    pub reconfig: bool,
    /// Whether that configuration lists client ports.
    pub lists_ports: bool,
    /// Znodes that have or may have had sequential children.
    pub counters: u64,
    /// Paths with non-ASCII characters.
    pub non_ascii: u64,
    /// Znodes whose names ZooKeeper accepted before 3.5, and later releases refuse.
    pub odd_names: u64,
    /// Examples of their paths.
    pub odd_name_examples: Vec<String>,
    /// Znodes whose ACL is missing from the source.
    pub unknown_acls: u64,
    /// Path and data size of the largest znode.
    pub largest: Option<(String, u64)>,
    /// Znodes with more than 1 MiB of data.
    pub over_1mib: u64,
    /// Znodes that exceed the size limit of an import.
    pub too_large: u64,
    /// Examples of such paths.
    pub too_large_examples: Vec<String>,
    /// Digest, computed as ZooKeeper 3.6 and later do.
    pub digest: u64,
    /// The digest as computed by a server whose character set is ASCII.
    pub digest_ascii: u64,
    #[serde(skip)]
    other_hash_ids: BTreeSet<String>,
    #[serde(skip)]
    session_ids: BTreeSet<i64>,
    #[serde(skip)]
    acl_keys: BTreeSet<i64>,
}

impl Inventory {
    /// Adds a row to the counts.
    pub fn add(&mut self, row: &SnapshotRow<'_>) {
        match row {
            SnapshotRow::Session(session) => {
                self.sessions += 1;
                self.session_ids.insert(session.id);
                let shortest = self.shortest_timeout_ms.unwrap_or(i32::MAX);
                self.shortest_timeout_ms = Some(shortest.min(session.timeout));
                self.longest_timeout_ms = self.longest_timeout_ms.max(Some(session.timeout));
            }
            SnapshotRow::Acl(acl) => {
                self.acls += 1;
                self.acl_keys.insert(acl.key);
                acl.acl.iter().for_each(|entry| self.add_identity(entry));
            }
            SnapshotRow::Node(node) => self.add_node(node),
        }
    }

    fn add_identity(&mut self, entry: &Acl) {
        if !self.schemes.contains(&entry.id.scheme) {
            self.schemes.insert(entry.id.scheme.clone());
        }
        if entry.id.scheme == "digest"
            && let Some((user, hash)) = entry.id.id.rsplit_once(':')
            && let Some((_, name)) = OTHER_HASHES.iter().find(|(length, _)| *length == hash.len())
            && self.other_hash_ids.insert(entry.id.id.clone())
        {
            self.other_hashes += 1;
            add_example(&mut self.other_hash_examples, format!("{user} ({name})"));
        }
    }

    fn add_node(&mut self, node: &NodeRow<'_>) {
        let data = node.data.unwrap_or_default();
        let size = data.len() as u64;
        self.nodes += 1;
        self.data_bytes += size;
        self.path_bytes += node.path.len() as u64;
        self.restricted += u64::from(node.acl != OPEN_ACL_KEY);
        let known = node.acl == OPEN_ACL_KEY || self.acl_keys.contains(&node.acl);
        self.unknown_acls += u64::from(!known);
        match EphemeralOwner::among(node.stat.ephemeral_owner, |id| self.session_ids.contains(&id))
        {
            EphemeralOwner::Persistent => {}
            EphemeralOwner::Session(session) => {
                self.ephemerals += 1;
                self.orphans += u64::from(!self.session_ids.contains(&session));
            }
            EphemeralOwner::Container => self.containers += 1,
            EphemeralOwner::Ttl(_) => self.ttl += 1,
        }
        self.counters += u64::from(node.stat.cversion > 0);
        if node.path.starts_with("/zookeeper/quota/") && node.path.ends_with("/zookeeper_limits") {
            self.quotas += 1;
        }
        if node.path == "/zookeeper/config" {
            self.reconfig |= size > 0;
            self.lists_ports |= data.contains(&b';');
        }
        let ascii = node.path.is_ascii();
        self.non_ascii += u64::from(!ascii);
        if !node.path.is_empty() && path::check(node.path).is_err() {
            self.odd_names += 1;
            add_example(&mut self.odd_name_examples, node.path.to_owned());
        }
        if size > self.largest.as_ref().map_or(0, |(_, size)| *size) {
            self.largest = Some((node.path.to_owned(), size));
        }
        self.over_1mib += u64::from(size > DEFAULT_MAXBUFFER);
        // No client could write it again.
        if size > ZK_SERVED_REQUEST_BYTES_MAX as u64 {
            self.too_large += 1;
            add_example(&mut self.too_large_examples, node.path.to_owned());
        }
        if digest::is_included(node.path) {
            let part = digest::of(node.path, node.data, &node.stat);
            self.digest = self.digest.wrapping_add(u64::from(part));
            let part =
                if ascii { part } else { digest::of_ascii(node.path, node.data, &node.stat) };
            self.digest_ascii = self.digest_ascii.wrapping_add(u64::from(part));
        }
    }

    /// Problems that prevent a copy.
    pub fn blockers(&self) -> Vec<String> {
        let mut found = Vec::new();
        if self.too_large > 0 {
            found.push(format!(
                "{} znodes are larger than the maximum of {ZK_SERVED_REQUEST_BYTES_MAX} bytes: \
                 {}; make them smaller or remove them",
                self.too_large,
                self.too_large_examples.join(", ")
            ));
        }
        found
    }

    /// Remarks about the contents before a migration.
    pub fn remarks(&self) -> Vec<String> {
        let mut found = Vec::new();
        let mut say = |holds: bool, text: String| {
            if holds {
                found.push(text);
            }
        };
        say(
            self.reconfig && !self.lists_ports,
            "/zookeeper/config lists the ensemble's servers without their client ports; clients that \
             read it see the same list on orch, unless its servers have --zk-server-list always"
                .to_owned(),
        );
        say(
            self.lists_ports,
            "/zookeeper/config lists the ensemble's client ports, and Curator clients that have \
             read it connect only to those: build them with ensembleTracker(false) before they \
             switch to orch, which lists its own endpoints after an import, and after migrate finish"
                .to_owned(),
        );
        let longest = self.longest_timeout_ms.unwrap_or_default();
        say(
            longest > DEFAULT_MAX_TIMEOUT_MS,
            format!(
                "session timeouts of up to {longest} ms exceed orch's default maximum of \
                 {DEFAULT_MAX_TIMEOUT_MS} ms: start the servers with --zk-max-session-timeout {longest}ms"
            ),
        );
        say(
            self.quotas > 0,
            format!("{} paths have a quota; orch counts their usage again", self.quotas),
        );
        say(
            self.orphans > 0,
            format!(
                "{} ephemeral znodes belong to sessions that do not exist; they stay until they \
                 are removed",
                self.orphans
            ),
        );
        say(
            self.unknown_acls > 0,
            format!(
                "{} znodes have an ACL that the source itself has lost: only the super user can \
                 access them until a new ACL is set",
                self.unknown_acls
            ),
        );
        say(
            self.over_1mib > 0,
            format!(
                "{} znodes have more than 1 MiB of data: start the servers with --zk-max-request set \
                 to the ensemble's jute.maxbuffer; clients have to keep theirs",
                self.over_1mib
            ),
        );
        say(
            self.odd_names > 0,
            format!(
                "{} znodes have names that ZooKeeper clients since 3.5 refuse; orch keeps them, \
                 and orch zk rm can remove them: {}",
                self.odd_names,
                self.odd_name_examples
                    .iter()
                    .map(|path| quoted(path))
                    .collect::<Vec<_>>()
                    .join(" ")
            ),
        );
        say(
            self.other_hashes > 0,
            format!(
                "{} digest identities in ACLs are not hashed with SHA-1: {}; start orch's servers \
                 with the ensemble's DigestAuthenticationProvider.digestAlg as --zk-digest-algorithm",
                self.other_hashes,
                self.other_hash_examples.join(", ")
            ),
        );
        for (scheme, what) in [
            (
                "sasl",
                "SASL: without --zk-sasl-users, and for principals of Kerberos, only the super user \
                 can access those znodes on orch",
            ),
            ("x509", "X.509: clients have to connect over TLS with their present certificates"),
        ] {
            say(self.schemes.contains(scheme), format!("ACLs use {what}"));
        }
        let others: Vec<&str> = self
            .schemes
            .iter()
            .map(String::as_str)
            .filter(|scheme| {
                !matches!(*scheme, "world" | "digest" | "ip" | "sasl" | "x509" | "auth" | "super")
            })
            .collect();
        say(
            !others.is_empty(),
            format!("ACLs use schemes that orch does not support: {}", others.join(", ")),
        );
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jute::file::{AclRow, SessionRow};
    use crate::jute::op::CONTAINER_OWNER;
    use crate::jute::{Acl, Id, StatPersisted};

    #[test]
    fn what_passes_by_is_counted() {
        let mut inventory = Inventory::default();
        inventory.add(&SnapshotRow::Session(SessionRow { id: 7, timeout: 4000 }));
        inventory.add(&SnapshotRow::Session(SessionRow { id: 8, timeout: 2000 }));
        let entry = |scheme: &str, id: &str| Acl {
            perms: 31,
            id: Id { scheme: scheme.into(), id: id.into() },
        };
        let sha256 = format!("ann:{}=", "x".repeat(43));
        let sha1 = format!("joe:{}=", "x".repeat(27));
        let acl = vec![entry("sasl", "bob"), entry("digest", &sha256), entry("digest", &sha1)];
        inventory.add(&SnapshotRow::Acl(AclRow { key: 1, acl }));
        inventory.add(&SnapshotRow::Acl(AclRow { key: 3, acl: vec![entry("digest", &sha256)] }));
        let mut node = |path: &str, data: &[u8], acl, ephemeral_owner| {
            let stat = StatPersisted { ephemeral_owner, ..StatPersisted::default() };
            inventory.add(&SnapshotRow::Node(NodeRow { path, data: Some(data), acl, stat }));
        };
        node("", b"", -1, 0);
        node("/zookeeper", b"", -1, 0);
        node("/zookeeper/config", b"", -1, 0);
        node("/zookeeper/quota", b"", -1, 0);
        assert_eq!(inventory.digest, 1_371_985_504);
        let mut node = |path: &str, data: &[u8], acl, ephemeral_owner| {
            let stat = StatPersisted { ephemeral_owner, ..StatPersisted::default() };
            inventory.add(&SnapshotRow::Node(NodeRow { path, data: Some(data), acl, stat }));
        };
        node("/zookeeper/quota/a/zookeeper_limits", b"count=1", -1, 0);
        node("/é", b"xyz", 1, 7);
        node("/f", b"", 2, 9);
        node("/c", b"", -1, CONTAINER_OWNER);
        node("/t", b"", -1, EphemeralOwner::Ttl(5).number());
        node("/big", &vec![0; ZK_SERVED_REQUEST_BYTES_MAX + 1], -1, 0);
        node("/it's\u{7f}", b"", -1, 0);
        assert_eq!((inventory.nodes, inventory.sessions, inventory.acls), (11, 2, 2));
        assert_eq!(inventory.shortest_timeout_ms, Some(2000));
        assert_eq!((inventory.ephemerals, inventory.orphans), (2, 1));
        assert_eq!((inventory.containers, inventory.ttl, inventory.quotas), (1, 1, 1));
        assert_eq!((inventory.restricted, inventory.unknown_acls), (2, 1));
        assert_eq!((inventory.non_ascii, inventory.over_1mib, inventory.too_large), (1, 1, 1));
        assert_ne!(inventory.digest, inventory.digest_ascii);
        assert!(inventory.blockers()[0].contains("/big"));
        let remarks = inventory.remarks().join("\n");
        for word in [
            "quota",
            "SASL",
            "1 MiB",
            "do not exist",
            "1 znodes have names that",
            r"$'/it\'s\u007f'",
            "1 digest identities in ACLs are not hashed with SHA-1",
            ": ann (SHA-256);",
        ] {
            assert!(remarks.contains(word), "{word}: {remarks}");
        }
    }
}
