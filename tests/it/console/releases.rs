//! A project's page shows its application, and undoes a release.

use super::browser::drive;
use crate::support::Cluster;

#[test]
fn an_application_is_shown_and_its_release_is_undone() {
    let mut cluster = Cluster::single("process");
    cluster.proxy("p1", &["--proxy-http-port", "8080"]);
    let shared = "project: shop\nshutdown_delay: 0s\nupdate: { min_healthy: 100ms }";
    let expose = format!("{shared}\nexpose: {{ http: {{ host: shop.example }} }}");
    let worker = format!("---\njob: worker\nreplicas: 1\ncommand: [sleep, '1000']\n{shared}\n");
    for (version, added) in [(1, ""), (2, worker.as_str())] {
        let migrate = format!("job: migrate\nproject: shop\ncommand: [echo, '{version}']\n");
        cluster.run(&format!("{migrate}---\n{}{added}", crate::proxy::web(version, 1, &expose)));
    }
    drive(&cluster, "releases", &[("URL", "http://shop.example:8080/")]);
}
