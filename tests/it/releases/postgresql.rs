//! The shop as Flask, PostgreSQL and a worker, from `compose.yaml`.

use std::collections::BTreeSet;

use super::steps::{Shop, good_releases, undone_releases};
use crate::support::docker::Volumes;
use crate::support::{Cluster, LONG, wait_until};

const COMPOSE: &str = include_str!("compose.yaml");

struct ComposeShop {
    cluster: Cluster,
    project: String,
}

impl ComposeShop {
    fn write(&self, name: &str, text: &str) -> String {
        let path = self.cluster.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    }

    fn sql(&self, query: &str) -> String {
        let db = format!("{}/db", self.project);
        let psql = ["exec", &db, "--", "psql", "-U", "postgres", "-At", "-F", " ", "-c", query];
        self.cluster.orch(&psql).ok().stdout
    }
}

impl Shop for ComposeShop {
    fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    fn project(&self) -> &str {
        &self.project
    }

    fn file(&self, release: u32, fault: &str) -> String {
        self.write("password", "sesame");
        self.write(".env", &format!("RELEASE={release}\nFAULT={fault}\n"));
        self.write("compose.yaml", COMPOSE)
    }

    fn rename(&self, release: u32) {
        let file = self.file(release, "none");
        self.write("compose.yaml", &COMPOSE.replace("\n  web:", "\n  front:"));
        self.orch(&["run", &file, "--remove-orphans"]).ok();
    }

    fn migrations(&self) -> String {
        self.sql("select * from runs order by 1")
    }
}

#[test]
#[ignore = "scripts/test --slow releases"]
fn flask_with_postgresql_keeps_every_order_through_releases_and_undos() {
    let project = format!("shop{}", std::process::id());
    let _volumes = Volumes(format!("{project}_data"));
    let mut cluster = Cluster::single("docker");
    let proxy = cluster.proxy("p1", &[]);
    let shop = ComposeShop { cluster, project };
    let client = good_releases(&shop, proxy, "POST");
    let started = || shop.sql("select pg_postmaster_start_time()");
    let first_start = started();

    undone_releases(&shop, &client);

    let answers = client.answers();
    drop(client);
    let stored = shop.sql("select taken_by, id from orders");
    let stored = BTreeSet::from_iter(stored.lines());
    let lost = Vec::from_iter(answers.iter().filter(|answer| !stored.contains(answer.as_str())));
    assert!(lost.is_empty(), "confirmed orders are lost: {lost:?}");
    // The orders and the columns of the undone releases stay.
    assert_eq!(shop.sql("select distinct taken_by from orders order by 1"), "1\n2\n5\n7\n");
    shop.sql("select since_5, since_7 from orders");
    wait_until("the worker of release 2 to ship the last order", LONG, || {
        let last = shop.sql("select shipped_by from orders order by id desc limit 1");
        if last == "2\n" { Ok(()) } else { Err(last) }
    });
    assert_eq!(started(), first_start, "no release has restarted the database");
}
