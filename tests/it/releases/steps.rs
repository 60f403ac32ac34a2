//! The steps of both tests. Each version of the shop has the number that orch gives its release.

use serde_json::{Value, json};

use super::client::{ShopClient, release_of};
use crate::support::{Cluster, LONG, LoopbackAddress, Output, wait_until};

/// The jobs `migrate`, `web` and `worker` in a cluster with a proxy.
pub trait Shop {
    fn cluster(&self) -> &Cluster;

    fn project(&self) -> &str;

    /// Writes the file of a release in which the job `fault` is broken, and returns its path.
    fn file(&self, release: u32, fault: &str) -> String;

    /// Submits a release in which `web` is called `front`, and which removes `web`.
    fn rename(&self, release: u32);

    /// The releases of all runs of the migration, each on a line.
    fn migrations(&self) -> String;

    #[must_use = "check how it has ended"]
    fn orch(&self, arguments: &[&str]) -> Output {
        self.cluster().orch(&[arguments, &["--project", self.project()]].concat())
    }

    fn definitions(&self) -> [Value; 3] {
        ["migrate", "web", "worker"]
            .map(|job| self.orch(&["inspect", job, "-o", "json"]).ok().json())
    }

    /// Waits until a release or a job, such as `jobs/web`, is in this state.
    #[track_caller]
    fn wait_for(&self, path: &str, state: &str) {
        wait_until(&format!("{path} to be {state}"), LONG, || {
            let row =
                self.cluster().api().read(&format!("/v1/{path}?project={}", self.project()))?;
            if row["state"] == state { Ok(()) } else { Err(row.to_string()) }
        });
    }
}

/// Releases 1 and 2. The client starts between them.
pub fn good_releases(shop: &impl Shop, proxy: LoopbackAddress, method: &'static str) -> ShopClient {
    shop.orch(&["run", &shop.file(1, "none")]).ok();
    shop.wait_for("releases/1", "succeeded");
    let client = ShopClient::start(proxy, method);
    client.wait_for(1);
    shop.orch(&["run", &shop.file(2, "none")]).ok();
    shop.wait_for("releases/2", "succeeded");
    client.wait_for(2);
    client
}

/// Releases 3, 5 and 7, each of which the next one undoes.
pub fn undone_releases(shop: &impl Shop, client: &ShopClient) {
    let good = shop.definitions();
    let is_undone_by = |undo: u32, migrations: &str| {
        shop.wait_for(&format!("releases/{undo}"), "succeeded");
        client.wait_for(2);
        assert_eq!(shop.definitions(), good);
        assert_eq!(shop.migrations(), migrations, "an undo runs no migration");
    };

    shop.orch(&["run", "--atomic=false", &shop.file(3, "migrate")])
        .code(1)
        .says(&["orch release undo 3"]);
    shop.wait_for("releases/3", "blocked");
    client.wait_for(2);
    shop.orch(&["release", "undo", "3", "--yes"]).ok().says(&["secrets"]);
    is_undone_by(4, "1\n2\n3\n");
    let history = shop.orch(&["history", "web", "-o", "json"]).ok();
    history.says(&["release 3, which has failed and was undone", "even if its migration"]);

    shop.orch(&["run", &shop.file(5, "worker")]).code(1).says(&["worker"]);
    assert_eq!(shop.definitions(), good, "the command ends after the undo");
    is_undone_by(6, "1\n2\n3\n5\n");

    shop.rename(7);
    shop.wait_for("releases/7", "succeeded");
    shop.wait_for("jobs/web", "stopped");
    client.wait_for(7);
    shop.orch(&["release", "status", "7"]).ok().says(&["front", "web"]);

    shop.orch(&["release", "undo", "--yes"]).ok();
    shop.wait_for("jobs/front", "stopped");
    is_undone_by(8, "1\n2\n3\n5\n7\n");

    assert!(client.answers().iter().all(|answer| release_of(answer) != 3));
    let rows = shop.orch(&["release", "ls", "-o", "json"]).ok().json();
    let rows = rows.as_array().unwrap().iter();
    let rows = rows.map(|row| json!([row["number"], row["state"], row["undone_by"]]));
    let expected = [
        json!([8, "succeeded", null]),
        json!([7, "succeeded", 8]),
        json!([6, "succeeded", null]),
        json!([5, "failed", 6]),
        json!([4, "succeeded", null]),
        json!([3, "failed", 4]),
        json!([2, "succeeded", null]),
        json!([1, "succeeded", null]),
    ];
    assert_eq!(Vec::from_iter(rows), expected);
}
