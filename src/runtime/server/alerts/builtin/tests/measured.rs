//! The rules on measurements, with their queries on a real store.

use super::super::measured::{self as rules, QueryAnswers};
use super::*;
use crate::series::promql::{Query, QueryData, QueryResult, QuerySteps};
use crate::series::{SampleBatch, SampleGroup, SeriesStore, names};

/// The answers after half an hour in which `sample` gets the minutes that are left.
fn answers(
    s: &Scenario,
    queries: &[String],
    sample: &dyn Fn(&mut SampleGroup, f64),
) -> QueryAnswers {
    let dir = tempfile::tempdir().unwrap();
    let end = s.now.0.cast_signed() / 60_000 * 60_000;
    let store = SeriesStore::open(dir.path(), 1 << 30, end - 31 * 60_000).unwrap();
    for minutes in (0..=30).rev() {
        let mut group = SampleGroup::default();
        let at = end - minutes * 60_000;
        sample(&mut group, minutes as f64);
        let batch = SampleBatch { at, instance: "n1".to_owned(), groups: vec![group] };
        store.append(&batch, &batch.pack().unwrap(), at).unwrap();
    }
    let mut results = Vec::new();
    for text in queries {
        let query = Query::parse(text).unwrap();
        let mut data = QueryData::default();
        for (key, selection) in query.selections(QuerySteps::once(end)).unwrap() {
            data.put(key, store.select(&selection).unwrap().with_job_labels());
        }
        let QueryResult::Vector(rows) = query.evaluate_instant(end, &data).unwrap() else {
            panic!("{text}")
        };
        results.push(rows.into_iter().map(|(labels, _, value)| (labels, value)).collect());
    }
    QueryAnswers { results, at: s.now, is_complete: true }
}

fn no_data(s: &Scenario, is_complete: bool) -> QueryAnswers {
    QueryAnswers { results: Vec::new(), at: s.now, is_complete }
}

#[test]
fn disks_fire_on_a_trend_and_not_on_one_large_write() {
    let mut s = Scenario::new(&["n1"]);
    // Percent that are free now, 15 and 30 minutes ago.
    for (free, alerts) in [
        ([12.0, 60.0, 60.0], 0),
        ([16.0, 26.0, 36.0], 0),
        ([12.0, 13.0, 14.0], 2),
        ([12.0, 12.0, 13.0], 2),
        ([6.0, 6.0, 6.0], 2),
        ([15.0, 15.0, 15.0], 0),
        ([6.0, 6.0, 6.0], 0),
        ([4.0, 4.0, 4.0], 2),
    ] {
        let answers = answers(&s, &rules::disk_queries(), &|group, minutes| {
            let free = free[minutes as usize / 15];
            for (mount, free, read_only) in [("/", free, 0.0), ("/image", 0.0, 1.0)] {
                group.add_with("node_filesystem_size_bytes", [("mountpoint", mount)], 100.0);
                group.add_with("node_filesystem_avail_bytes", [("mountpoint", mount)], free);
                group.add_with("node_filesystem_readonly", [("mountpoint", mount)], read_only);
            }
            group.add_with(names::SERVER_DISK_SIZE, [("job", "orch-server")], 100.0);
            group.add_with(names::SERVER_DISK_AVAILABLE, [("job", "orch-server")], free);
        });
        let found = s.evaluate("DiskFillingUp", |input| rules::disks(input, &answers));
        assert_eq!(found.len(), alerts, "{free:?}: {found:?}");
    }
    // The server is down, then removed; the node still exists.
    for (is_complete, alerts) in [(false, 2), (true, 1)] {
        let none = no_data(&s, is_complete);
        assert_eq!(s.evaluate("DiskFillingUp", |input| rules::disks(input, &none)).len(), alerts);
    }
}

#[test]
fn proxy_errors_need_a_share_and_a_number() {
    let mut s = Scenario::new(&["n1"]);
    s.submit("v1", "replicas: 1");
    // Responses a minute.
    for (good, bad, alerts) in [
        (0.0, 1.0, 0),
        (970.0, 30.0, 0),
        (90.0, 10.0, 1),
        (970.0, 30.0, 1),
        (100.0, 0.0, 0),
        (0.0, 9.0, 1),
    ] {
        let answers = answers(&s, &rules::proxy_queries(), &|group, minutes| {
            for (code, rate) in [("2xx", good), ("4xx", good / 9.0), ("5xx", bad)] {
                let labels = [(names::PROJECT, "default"), (names::JOB, "web"), ("code", code)];
                group.add_with(names::PROXY_REQUESTS, labels, rate * (30.0 - minutes));
            }
        });
        let found = s.evaluate("ProxyErrors", |input| rules::proxy_errors(input, &answers));
        assert_eq!(found.len(), alerts, "{good}, {bad}");
    }
    let none = no_data(&s, false);
    assert_eq!(s.evaluate("ProxyErrors", |input| rules::proxy_errors(input, &none)).len(), 1);
    s.stop();
    assert!(s.evaluate("ProxyErrors", |input| rules::proxy_errors(input, &none)).is_empty());
}

#[test]
fn certificates_of_files_and_members_expire() {
    let mut s = Scenario::new(&["n1"]);
    for (kind, name, days, alerts) in [
        ("agent", "n1", 13, 1),
        ("agent", "n1", 30, 0),
        ("agent", "gone", 1, 0),
        ("tls_cert", "api", 1, 1),
    ] {
        let end = (s.now.0 / 1000 + days * DAY) as f64;
        let answers = answers(&s, &rules::certificate_queries(), &|group, _| {
            let labels = [("job", "orch-server"), ("kind", kind), ("name", name)];
            group.add_with(names::CERTIFICATE_EXPIRY, labels, end);
        });
        for answers in [answers, no_data(&s, false)] {
            let found =
                s.evaluate("CertificateExpiring", |input| rules::certificates(input, &answers));
            assert_eq!(found.len(), alerts, "{name}, {days} days");
        }
    }
}
