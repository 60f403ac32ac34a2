//! The access log from the write to the search.

use super::files::AccessLogFiles;
use super::*;
use crate::limits::ACCESS_LOG_QUEUE_BYTES_MAX;
use crate::model::time::Timestamp;
use crate::rpc::v1::{AccessLogCursor, LogField, LogsRequest};

const HOUR: u64 = 3_600_000;

fn line(hour: u64, padding: usize) -> Vec<u8> {
    let time = Timestamp(hour * HOUR).to_rfc3339();
    let path = "x".repeat(padding);
    let status = if hour.is_multiple_of(10) { 502 } else { 200 };
    format!(r#"{{"time":"{time}","status":{status},"path":"/{hour}/{path}"}}"#).into_bytes()
}

fn append(files: &mut AccessLogFiles, job: &str, hour: u64, padding: usize) {
    files.append("shop", job, &[line(hour, padding), vec![b'\n']].concat()).unwrap();
}

fn query(job: &str, filter: LogsRequest) -> AccessLogQuery {
    let project = "shop".to_owned();
    let job = job.to_owned();
    AccessLogQuery { project, job, filter: Some(filter), cursor: None, max_bytes: 100_000 }
}

/// The hours of the lines and the texts of the gaps, up to the current end.
fn read(root: &Path, query: &mut AccessLogQuery) -> Vec<String> {
    let mut found = Vec::new();
    loop {
        let page = search::page(root, query).unwrap();
        for entry in page.entries {
            let text = String::from_utf8_lossy(&entry.text).into_owned();
            found.push(if entry.gap { text } else { (entry.at / HOUR).to_string() });
        }
        query.cursor = page.cursor;
        if page.done {
            query.cursor = page.cursor.map(|cursor| AccessLogCursor { end: None, ..cursor });
            return found;
        }
    }
}

#[test]
fn filters_and_tail_work_across_pages_and_files() {
    let dir = tempfile::tempdir().unwrap();
    let mut files = AccessLogFiles::open(dir.path().into(), 1_200_000, u64::MAX);
    (1..=50).for_each(|hour| append(&mut files, "web", hour, 30_000));
    append(&mut files, "other", 60, 0);
    let find = |filter| read(dir.path(), &mut query("web", filter));
    let all = LogsRequest::default;
    assert_eq!(find(all()), (1..=50).map(|hour: u64| hour.to_string()).collect::<Vec<_>>());
    assert_eq!(find(LogsRequest { tail: Some(99), ..all() }), find(all()));
    assert_eq!(find(LogsRequest { tail: Some(48), ..all() }).len(), 48);
    assert!(find(LogsRequest { tail: Some(0), ..all() }).is_empty());
    assert_eq!(find(LogsRequest { since: 40 * HOUR, until: 41 * HOUR, ..all() }), ["40", "41"]);
    assert_eq!(find(LogsRequest { since: 50 * HOUR, tail: Some(5), ..all() }), ["50"]);
    assert_eq!(find(LogsRequest { grep: "/7/X".into(), ignore_case: true, ..all() }), ["7"]);
    let fields = vec![LogField { name: "status".into(), value: "502".into() }];
    assert_eq!(find(LogsRequest { fields, tail: Some(2), ..all() }), ["40", "50"]);
    assert!(search::page(dir.path(), &query("../shop/other", all())).is_err());
}

#[test]
fn a_search_continues_after_a_crash_that_tore_a_line() {
    let dir = tempfile::tempdir().unwrap();
    let open = || AccessLogFiles::open(dir.path().into(), 1000, u64::MAX);
    let mut files = open();
    let mut followed = query("web", LogsRequest::default());
    assert!(read(dir.path(), &mut followed).is_empty());
    append(&mut files, "web", 1, 0);
    files.append("shop", "web", &line(2, 0)[..40]).unwrap();
    assert_eq!(read(dir.path(), &mut followed), ["1"]);
    append(&mut open(), "web", 3, 0);
    assert_eq!(read(dir.path(), &mut followed), ["3"]);
}

#[test]
fn the_largest_log_loses_its_oldest_files_also_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let open = || AccessLogFiles::open(dir.path().into(), 1000, 300_000);
    let mut followed = query("web", LogsRequest::default());
    read(dir.path(), &mut followed);
    append(&mut open(), "quiet", 1, 0);
    (2..10).for_each(|hour| append(&mut open(), "web", hour, 100_000));
    let gap = "lines were deleted before they could be read";
    assert_eq!(read(dir.path(), &mut followed), [gap, "8", "9"]);
    assert_eq!(read(dir.path(), &mut query("quiet", LogsRequest::default())), ["1"]);
}

#[test]
fn lines_that_overflow_the_queue_or_fail_to_be_written_are_counted() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("log");
    let queue = LineQueue::default();
    let long = line(1, 500_000);
    let mut files = AccessLogFiles::open(root.clone(), 1000, u64::MAX);
    for _ in 0..ACCESS_LOG_QUEUE_BYTES_MAX / (long.len() + 1) + 2 {
        queue.push("shop", "busy", &long);
    }
    assert_eq!(queue.write_to(&mut files), 2);

    let obstacle = root.join("shop/web");
    std::fs::write(&obstacle, "").unwrap();
    for hour in 1..=3 {
        queue.push("shop", "web", &line(hour, 0));
        assert_eq!(queue.write_to(&mut files), hour);
    }
    assert_ne!(queue.write_error("shop", "web"), "");
    std::fs::remove_file(&obstacle).unwrap();
    queue.write_to(&mut files);
    assert_eq!(queue.write_error("shop", "web"), "");
    let filter = LogsRequest { grep: "nothing".into(), ..LogsRequest::default() };
    assert!(read(&root, &mut query("web", filter))[0].starts_with("3 lines were dropped"));
}

#[tokio::test]
async fn nothing_exists_before_the_first_line_and_a_search_finds_it_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let log = AccessLog::new(dir.path());
    assert!(log.search(query("web", LogsRequest::default())).await.done);
    assert!(!log.is_used());
    log.write("shop", "web", line(1, 0));
    let page = log.search(query("web", LogsRequest::default())).await;
    assert_eq!(page.entries[0].text, line(1, 0));
    assert!(AccessLog::new(dir.path()).is_used());
}
