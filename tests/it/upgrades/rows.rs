//! Which kinds of rows a snapshot has, and which the source declares.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The rows that contain an enum, and the file of each.
const NESTED: [(&str, &str); 23] = [
    ("Access", "access.rs"),
    ("Alert", "alerts.rs"),
    ("Budget", "runs/budgets/table.rs"),
    ("Certificate", "proxies/certificates.rs"),
    ("Framework", "mesos/frameworks/table.rs"),
    ("History", "machine/event_history.rs"),
    ("Marathon", "mesos/marathon/table.rs"),
    ("MesosMaster", "mesos/masters.rs"),
    ("Network", "networks.rs"),
    ("Notification", "alerts/notifications/table.rs"),
    ("Ownership", "projects/ownership/table.rs"),
    ("Project", "projects/table.rs"),
    ("PushedImage", "images/table.rs"),
    ("Release", "deployments/releases/table.rs"),
    ("Role", "access/roles.rs"),
    ("Rule", "projects/policies.rs"),
    ("Run", "runs/table.rs"),
    ("Secret", "configuration/secrets.rs"),
    ("Source", "sources/table.rs"),
    ("TimeGap", "machine/time_gaps.rs"),
    ("Topic", "topics/rows.rs"),
    ("Volume", "volumes/table.rs"),
    ("Zk", "zk/rows.rs"),
];

/// The tables whose rows are all of one kind.
const PLAIN: [&str; 10] = [
    "Anomaly",
    "Author",
    "Backup",
    "BackupPlan",
    "DroppedVolume",
    "Pool",
    "Proxy",
    "PurgedData",
    "Recovery",
    "RestorePause",
];

/// The row that contains that of a table.
const SAME_ALERT: &str = "SameAlert";

/// Rows that no client can leave in the snapshots of small clusters.
const EXEMPT: [&str; 9] = [
    // Is written in format 5 only.
    "DroppedVolume",
    // Exist only after 20,000 events; `tests/state` pins them.
    "History::Event",
    "History::Expired",
    // Exists only between two entries of one request; `tests/golden` has it.
    "Part",
    // Is written from format 6 on by the end of a preview with containers only.
    "Purge",
    // Is the rest of a request, with which the leader continues at once.
    "Remainder",
    // Exists only between two entries of one write of a variable.
    "Reservation",
    // Exists only until a new agent has listed its volumes.
    "Volume::Joined",
    // Is written into checksums only.
    "Zk::Digest",
];

/// Fails unless each kind of row is in one of the snapshots.
pub fn assert_complete(snapshots: &[&[u8]]) {
    let found: BTreeSet<_> = snapshots.iter().flat_map(|snapshot| variants(snapshot)).collect();
    let own = declared("snapshots/snapshot.rs").into_iter();
    let own = own.map(|(row, content)| {
        let is_nested = content.contains("Row") && row != SAME_ALERT;
        (row, is_nested)
    });
    let tables = tables().into_iter().map(|row| (row.clone(), !PLAIN.contains(&row.as_str())));
    let mut missing = Vec::new();
    for (row, is_nested) in own.chain(tables) {
        if is_nested {
            let (_, file) = NESTED.iter().find(|(name, _)| *name == row).expect(&row);
            let inner = declared(file).into_iter();
            missing.extend(inner.map(|(inner, _)| format!("{row}::{inner}")));
        } else {
            missing.push(row);
        }
    }
    missing.retain(|row| !found.contains(row) && !EXEMPT.contains(&row.as_str()));
    assert!(missing.is_empty(), "the fixture has no rows {missing:?}");
}

fn source(file: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/core/state").join(file);
    std::fs::read_to_string(path).unwrap()
}

/// The rows of the tables in `with_tables!`.
fn tables() -> Vec<String> {
    let source = source("lib.rs");
    let (_, list) = source.split_once("$define! {\n").expect("with_tables!");
    let rows = list.lines().map_while(|line| line.split_once(" => "));
    rows.map(|(_, row)| row.trim_end_matches(',').to_owned()).collect()
}

/// The variants of the enum `…Row` in a file of `state`, each with the rest of its line.
fn declared(file: &str) -> Vec<(String, String)> {
    let source = source(file);
    let is_head = |line: &str| line.contains("enum ") && line.ends_with("Row {");
    let mut lines = source.lines();
    lines.find(|line| is_head(line)).expect(file);
    let lines = lines.take_while(|line| *line != "}");
    let lines = lines.filter_map(|line| line.strip_prefix("    "));
    let variants = lines.filter(|line| line.starts_with(char::is_uppercase)).map(|line| {
        let (name, rest) = line.split_at(line.find(|c: char| !c.is_alphanumeric()).unwrap());
        (name.to_owned(), rest.to_owned())
    });
    variants.collect()
}

/// Takes a block that follows its length, and `skip` further bytes.
fn block<'b>(bytes: &mut &'b [u8], skip: usize) -> &'b [u8] {
    let (length, rest) = bytes.split_first_chunk().unwrap();
    let (block, rest) = rest[skip..].split_at(u32::from_be_bytes(*length) as usize);
    *bytes = rest;
    block
}

/// The last index and the state of the newest snapshot in a server's data directory.
pub fn newest_snapshot(data: &Path) -> Option<(u64, Vec<u8>)> {
    let files = std::fs::read_dir(data.join("snapshots")).ok()?.map(|entry| entry.unwrap().path());
    let file =
        files.filter(|file| file.extension().is_some_and(|kind| kind == "snapshot")).max()?;
    let (_, index) = file.file_stem().unwrap().to_str().unwrap().split_once('-').unwrap();
    // A running server may have replaced it.
    Some((index.parse().unwrap(), state_in(&std::fs::read(&file).ok()?)))
}

/// The state in a server's snapshot file: see `consensus/storage/snapshot_store`.
fn state_in(file: &[u8]) -> Vec<u8> {
    let mut rest = file.strip_prefix(b"ORCHSNPF\0\0\0\x01").expect("a snapshot file");
    let _head = block(&mut rest, 4);
    let mut state = Vec::new();
    while !rest.starts_with(&[0; 4]) {
        state.extend(block(&mut rest, 4));
    }
    state
}

/// Takes the name of a variant in MessagePack: a short text, alone or as the only key of a map.
fn variant(bytes: &mut &[u8]) -> String {
    let (length, rest) = bytes.strip_prefix(&[0x81]).unwrap_or(bytes).split_first().unwrap();
    let (name, rest) = rest.split_at(usize::from(length - 0xa0));
    *bytes = rest;
    String::from_utf8(name.to_vec()).unwrap()
}

/// The kinds of rows in a state, for example `Job` and `Run::Cell`.
pub fn variants(state: &[u8]) -> BTreeSet<String> {
    by_kind(state).into_keys().collect()
}

/// The rows of a state, by their kinds.
pub fn by_kind(state: &[u8]) -> BTreeMap<String, Vec<&[u8]>> {
    let mut rest = state.strip_prefix(b"ORCHSNAP\0\0\0\x01").expect("a snapshot");
    let mut found = BTreeMap::<_, Vec<_>>::new();
    while !found.contains_key("End") {
        let whole = block(&mut rest, 0);
        let mut row = whole;
        let mut name = variant(&mut row);
        if name == SAME_ALERT {
            found.entry(name).or_default().push(whole);
            name = variant(&mut row);
        }
        if NESTED.iter().any(|(nested, _)| *nested == name) {
            name = format!("{name}::{}", variant(&mut row));
        }
        found.entry(name).or_default().push(whole);
    }
    found
}
