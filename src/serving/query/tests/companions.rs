//! Replicas that run without the job of their `placement.with`.

use super::*;

#[test]
fn a_replica_without_its_companion_has_a_warning() {
    for (keys, text) in [
        ("", "it moves when a node of db can take it; see: orch status db"),
        (", volumes: ['data:/d']", "it stays with its data; move that, or pin db to n0"),
    ] {
        let mut cluster = Cluster::new(1);
        let db = cluster.submit("{ job: db, replicas: 1, image: 'a:1' }");
        let file =
            format!("{{ job: web, replicas: 1, image: 'a:1', placement: {{ with: db }}{keys} }}");
        let web = cluster.submit(&file);
        cluster.plan();
        cluster.plan();
        cluster.report(AllocStatus::Running, Health::Healthy, "");
        let warnings = |cluster: &Cluster| {
            let job = cluster.state.job(&web).unwrap();
            let status = job::status(&cluster.state, cluster.now, &web, job, &Default::default());
            status.warnings.join("\n")
        };
        assert!(!warnings(&cluster).contains("placement.with"));
        cluster.apply(Command::StopJob { job: db, purge: false });
        cluster.plan();
        let expected = format!("web.0 runs on n0 without db (placement.with): {text}");
        assert!(warnings(&cluster).contains(&expected), "{}", warnings(&cluster));
    }
}
