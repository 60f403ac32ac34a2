//! Writes files, damages them, and reads what `verify` says.

use std::path::Path;

use super::*;
use crate::clock::SystemClock;
use crate::verify::{Checked, verify};
use crate::view::audit::ReadAudit;

fn writer(dir: &Path) -> Writer {
    let (server, clock) = ("s1".to_owned(), SystemClock::shared());
    Writer::new(dir.to_owned(), server, clock, Arc::default())
}

fn rows(count: usize) -> Vec<Vec<u8>> {
    let row = |at| AuditRow { what: format!("PUT /v1/jobs/{at}"), ..AuditRow::default() };
    (0..count).map(|at| json(&row(at))).collect()
}

fn checked(dir: &Path) -> Vec<Checked> {
    verify(&[dir.to_owned()]).unwrap()
}

/// Where each file is not whole.
fn faults(dir: &Path) -> Vec<Option<(u64, String)>> {
    checked(dir).into_iter().map(|file| file.fault.map(|fault| (fault.line, fault.what))).collect()
}

fn fault(line: u64, what: &str) -> Option<(u64, String)> {
    Some((line, what.to_owned()))
}

fn files(dir: &Path) -> Vec<PathBuf> {
    list(dir).unwrap().into_iter().map(|(_, path)| path).collect()
}

/// What rows say, of all files.
fn found(dir: &Path) -> Vec<AuditRow> {
    let text = crate::search::search(dir, &ReadAudit::default(), &|| false).unwrap();
    text.split(|byte| *byte == b'\n')
        .filter(|line| !line.is_empty())
        .map(|line| serde_json::from_slice(line).unwrap())
        .collect()
}

#[test]
fn files_rotate_and_the_chain_goes_through_all_of_them() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().join("audit");
    let mut log = Writer { file_bytes: 1500, files_max: 3, ..writer(&dir) };
    for _ in 0..20 {
        log.write(rows(2));
    }
    let all = checked(&dir);
    assert_eq!(all.len(), 3);
    assert!(all.iter().all(|file| file.fault.is_none() && file.rows > 2), "{all:?}");
    // What was rotated away is no gap, and a new process continues the file.
    drop(log);
    let mut log = Writer { file_bytes: 1 << 20, ..writer(&dir) };
    log.write(rows(1));
    let again = checked(&dir);
    assert_eq!(again.last().unwrap().rows, all.last().unwrap().rows + 1);
    assert_eq!(faults(&dir), [None, None, None]);
    let mode = std::os::unix::fs::PermissionsExt::mode;
    for path in files(&dir) {
        assert_eq!(mode(&path.metadata().unwrap().permissions()) & 0o777, 0o600);
    }
}

#[test]
fn each_kind_of_damage_is_found_at_its_place() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let mut log = Writer { file_bytes: 1, ..writer(dir) };
    for _ in 0..3 {
        log.write(rows(4));
    }
    let [first, second, third] = files(dir).try_into().unwrap();
    let text = fs::read_to_string(&second).unwrap();
    let lines: Vec<_> = text.lines().collect();
    // Rows 6 to 10, of which 6 begins the file.
    let of = |lines: &[&str]| format!("{}\n", lines.join("\n"));
    let damaged = |text: &str| {
        fs::write(&second, text).unwrap();
        let faults = faults(dir);
        assert_eq!(faults[0], None);
        faults[1..].to_vec()
    };
    let changed = "hash mismatch: row 8 or the one before it was changed";
    assert_eq!(damaged(&text.replace("jobs/1", "jobs/7")), [fault(3, changed), None]);
    let without = |at: usize| of(&[&lines[..at], &lines[at + 1..]].concat());
    assert_eq!(damaged(&without(2)), [fault(3, "row 8 is missing"), None]);
    let beginning = "the beginning of the file is missing: it begins with row 7";
    assert_eq!(damaged(&without(0)), [fault(1, beginning), None]);
    assert_eq!(damaged(&without(4)), [None, fault(1, "row 10 is missing")]);
    let swapped = of(&[lines[0], lines[2], lines[1], lines[3], lines[4]]);
    assert_eq!(damaged(&swapped), [fault(2, "row 7 is missing"), None]);
    let twice = of(&[lines[0], lines[1], lines[1], lines[2], lines[3], lines[4]]);
    let order = "row 7 is out of order: it follows row 7";
    assert_eq!(damaged(&twice), [fault(3, order), None]);
    let cut = text.replace("{\"number\":9", "{number:9");
    assert_eq!(damaged(&cut), [fault(4, "not a row of the audit log"), None]);
    assert_eq!(damaged(&text), [None, None]);

    fs::remove_file(&second).unwrap();
    assert_eq!(faults(dir), [None, fault(1, "rows 6 to 10 are missing")]);
    // Without the one before it, a file is whole by itself.
    assert_eq!(verify(&[third]).unwrap()[0].fault, None);
    assert_eq!(verify(&[first]).unwrap()[0].rows, 5);
}

#[test]
fn a_torn_row_is_closed_by_one_that_says_so() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let mut log = writer(dir);
    log.write(rows(2));
    let [file] = files(dir).try_into().unwrap();
    let torn = |file: &Path| {
        let text = fs::read(file).unwrap();
        fs::write(file, [&text[..], b"{\"number\":4,\"at\""].concat()).unwrap();
    };
    torn(&file);
    let last = &checked(dir)[0];
    assert!(last.unfinished && last.fault.is_none() && last.rows == 3, "{last:?}");
    for _ in 0..2 {
        writer(dir).write(rows(1));
        assert_eq!(faults(dir), [None]);
        torn(&file);
    }
    writer(dir).write(rows(1));
    let rows = found(dir);
    let kinds: Vec<_> = rows.iter().filter(|row| row.kind == TORN).collect();
    assert_eq!(kinds.len(), 3, "{rows:?}");
    // What was torn can't be changed either.
    let text = fs::read_to_string(&file).unwrap().replacen("\"at\"\n", "\"it\"\n", 1);
    fs::write(&file, text).unwrap();
    assert_eq!(faults(dir), [fault(5, "hash mismatch: row 4 or the one before it was changed")]);
}

#[test]
fn rows_that_cannot_be_written_are_counted_in_the_gap() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().join("audit");
    // In the place of the directory.
    fs::write(&dir, "").unwrap();
    let mut log = writer(&dir);
    log.write(rows(2));
    log.write(rows(3));
    fs::remove_file(&dir).unwrap();
    // The next attempt is due.
    log.again = Some(Duration::ZERO);
    log.write(rows(1));
    log.write(rows(1));
    let rows = found(&dir);
    let counts: Vec<_> = rows.iter().map(|row| (row.kind.as_str(), row.count)).collect();
    assert_eq!(counts, [(LOST, Some(5)), ("", None), ("", None)]);
    assert!(rows[0].message.is_some(), "{rows:?}");
    assert_eq!(faults(&dir), [None]);
}

#[test]
fn a_removed_log_shows_as_a_gap() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = Writer { file_bytes: 1, ..writer(dir.path()) };
    log.write(rows(2));
    log.write(rows(2));
    let removed = files(dir.path()).pop().unwrap();
    fs::remove_file(removed).unwrap();
    log.check_removed();
    log.write(rows(2));
    assert_eq!(faults(dir.path()), [None, fault(1, "rows 4 to 6 are missing")]);
}
