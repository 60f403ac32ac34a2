//! Who gets how much: canaries, and what the curves say.

use std::collections::BTreeMap;

use super::{browser, get, runtime, wait_for, web};
use crate::support::{Cluster, LONG, wait_until};

#[test]
fn canaries_get_their_share_until_they_are_promoted() {
    let mut cluster = Cluster::single("process");
    let proxy = cluster.proxy("p1", &[]);
    let more = "expose: { http: { host: web.example } }\n\
                update: { canary: 1, traffic: 10%, min_healthy: 0s }";
    cluster.run(&web(1, 2, more));
    let runtime = runtime();
    let client = browser(&cluster, &["web.example"], &[proxy]);
    wait_for(&runtime, &client, "http://web.example/", "version 1");
    cluster.submit(&web(2, 2, more));
    wait_for(&runtime, &client, "http://web.example/", "version 2");
    let count = || {
        let mut versions: BTreeMap<String, u32> = BTreeMap::new();
        for _ in 0..400 {
            let (status, text) = runtime.block_on(get(&client, "http://web.example/")).unwrap();
            assert_eq!(status, 200, "{text}");
            *versions.entry(text[..9].to_owned()).or_default() += 1;
        }
        versions
    };
    let versions = count();
    assert!((36..=44).contains(&versions["version 2"]), "{versions:?}");
    cluster.orch(&["deploy", "promote", "web"]).ok();
    wait_until("the new version alone", LONG, || match count() {
        versions if versions.len() == 1 && versions.contains_key("version 2") => Ok(()),
        versions => Err(format!("{versions:?}")),
    });

    // The curves of the same requests.
    wait_until("the service in orch top", LONG, || {
        count();
        let output = cluster.orch(&["top", "--services", "--once"]);
        let row = output.stdout.lines().find(|line| line.starts_with("web:http"));
        let rate = row.and_then(|row| row.split_whitespace().nth(1)?.parse::<f64>().ok());
        if rate.is_some_and(|rate| rate > 0.0) { Ok(()) } else { Err(output.to_string()) }
    });
}
