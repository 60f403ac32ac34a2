//! Releases of several jobs, a pushed image, and a project with its own ids.

use serde_json::json;

use super::super::fixtures::marathon;
use super::{orch, wait_for_row};
use crate::images::pushed::archive::{Image, Layout};
use crate::support::Cluster;

/// No replica has ever had the volume.
const JOBS: &str = r#"
job: shipped
project: shop
replicas: 0
image: shipped:1
environment: { VERSION: "1" }
volumes: ["unused:/data"]
---
job: companion
project: shop
replicas: 0
command: [sleep, "100000"]
environment: { VERSION: "1" }
"#;

/// Two releases with a pushed image, of which the second is undone.
pub fn push_and_undo(cluster: &Cluster) {
    let archive = cluster.path().join("shipped.tar");
    std::fs::write(&archive, Image::of(&[("code", b"one")]).archive(Layout::Gzip)).unwrap();
    orch(cluster, &format!("image push shipped:1 --file {} -p shop", archive.display()));
    cluster.run(JOBS);
    cluster.run(&JOBS.replace("VERSION: \"1\"", "VERSION: \"2\""));
    orch(cluster, "release undo --yes -p shop");
}

/// A group of Marathon in a project with its own ids.
pub fn own_ids(cluster: &Cluster) {
    orch(cluster, "project create staging --own-ids");
    let flags = "--project staging --role developer --allow privileged:job";
    let token = orch(cluster, &format!("token create staging-ci {flags}"));
    let app = json!({ "id": "/own/web", "cmd": "exec sleep 100000", "instances": 0 });
    let group = json!({ "id": "/own", "apps": [app] });
    marathon(cluster, "s1").with_token(Some(&token)).json("POST", "/v2/groups", &group).ok();
    wait_for_row(cluster, "Marathon::OwnGroup");
}
