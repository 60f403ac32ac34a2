//! The shop as processes, from `processes.yaml`.

use serde_json::json;

use super::steps::{Shop, good_releases, undone_releases};
use crate::support::{Cluster, LoopbackAddress};

struct ProcessShop {
    cluster: Cluster,
    proxy: LoopbackAddress,
}

impl ProcessShop {
    fn text(&self, release: u32, fault: &str) -> String {
        include_str!("processes.yaml")
            .replace("%RELEASE", &release.to_string())
            .replace("%FAULT", fault)
            .replace("%DIRECTORY", &self.cluster.path().display().to_string())
            .replace("%PROXY", &self.proxy.to_string())
    }
}

impl Shop for ProcessShop {
    fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    fn project(&self) -> &str {
        "shop"
    }

    fn file(&self, release: u32, fault: &str) -> String {
        self.cluster.job_file(&self.text(release, fault))
    }

    /// The command line finds orphans only for Compose files, which can't have processes.
    fn rename(&self, release: u32) {
        let text = self.text(release, "none").replace("job: web", "job: front");
        let request =
            json!({ "files": [{ "name": "shop.yaml", "text": text }], "removes": ["shop/web"] });
        self.cluster.api().json("POST", "/v1/releases?project=shop", &request).ok();
    }

    fn migrations(&self) -> String {
        std::fs::read_to_string(self.cluster.path().join("runs")).unwrap()
    }
}

#[test]
fn an_application_is_released_and_undone_as_a_whole_and_no_request_fails() {
    let mut cluster = Cluster::single("process");
    let proxy = cluster.proxy("p1", &[]);
    let shop = ProcessShop { cluster, proxy };
    let client = good_releases(&shop, proxy, "GET");

    // Each job alone is within the quota, so only the last one of the file is refused.
    let good = shop.definitions();
    shop.cluster.orch(&["project", "set", "shop", "--max", "jobs=4"]).ok();
    let more = "---\njob: fourth\ncommand: ['true']\n---\njob: fifth\ncommand: ['true']\n";
    let file = shop.cluster.job_file(&format!("{}{more}", shop.text(9, "none")));
    shop.orch(&["run", &file]).code(4).says(&["max jobs=4"]);
    assert_eq!(shop.definitions(), good);
    assert_eq!(shop.cluster.api().list("/v1/jobs?project=shop").unwrap().len(), good.len());

    undone_releases(&shop, &client);
}
