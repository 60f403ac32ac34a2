//! Refusals and warnings about two writers on one copy.

use super::*;
use crate::model::volumes::writers::DatabaseKind;
use crate::query::admission::check_writers;
use crate::query::volumes::{records, submission};

fn file(name: &str, mount: &str, keys: &str) -> String {
    format!(
        "{{ job: {name}, image: a, replicas: 1, volumes: [{{ source: data, target: /d, {mount} }}], \
         {keys} }}"
    )
}

/// Why a submission of these files is refused; empty if it is not.
fn refusal(cluster: &Cluster, files: &[&str], removes: &[&str]) -> String {
    let jobs = Vec::from_iter(files.iter().map(|text| one(text, Format::Yaml)));
    let removes = removes.iter().map(|name| name.parse().unwrap()).collect();
    check_writers(&cluster.state, &jobs, &removes).err().map(|why| why.detail).unwrap_or_default()
}

fn cluster_with(text: &str) -> Cluster {
    let mut cluster = Cluster::new(0);
    cluster.apply(Command::RegisterNode { spec: Node::example("n0").spec });
    cluster.submit(text);
    cluster.plan();
    cluster.report(AllocStatus::Running, Health::Healthy, "");
    cluster
}

#[test]
fn a_new_writer_needs_the_owner_in_its_submission_or_the_key() {
    let [web, worker] = ["web", "worker"].map(|name| file(name, "", ""));
    let many = file("worker", "writers: many", "");
    let mut cluster = cluster_with(&web);
    let refused = "web writes to volume data too; if sharing is safe, set writers: many";
    assert!(refusal(&cluster, &[&worker], &[]).contains(refused));
    assert_eq!(refusal(&cluster, &[&web, &worker], &[]), "");
    assert_eq!(refusal(&cluster, &[&worker], &["web"]), "");
    let batch = worker.replace("replicas: 1,", "");
    for allowed in [&many, &file("worker", "read_only: true", ""), &batch] {
        assert_eq!(refusal(&cluster, &[allowed], &[]), "");
    }

    cluster.submit(&file("worker", "read_only: true", ""));
    assert!(refusal(&cluster, &[&worker], &[]).contains(refused));
    cluster.submit(&worker);
    cluster.plan();
    for of_pair in [&web, &worker] {
        assert_eq!(refusal(&cluster, &[of_pair], &[]), "");
    }

    cluster.apply(Command::StopJob { job: "web".parse().unwrap(), purge: false });
    assert_eq!(refusal(&cluster, &[&web], &[]), "");
    cluster.apply(Command::StopJob { job: "worker".parse().unwrap(), purge: false });
    cluster.now = cluster.now + Millis(1);
    cluster.plan();
    cluster.report(AllocStatus::Complete, Health::Healthy, "");
    cluster.submit(&file("next", "", ""));
    cluster.plan();
    cluster.report(AllocStatus::Running, Health::Healthy, "");
    assert!(refusal(&cluster, &[&web], &[]).contains("next writes to volume data too"));

    let mut cluster = cluster_with(&file("web", "writers: exclusive", ""));
    assert!(refusal(&cluster, &[&many], &[]).contains("orch stop --wait default/web"));
    cluster.apply(Command::StopJob { job: "web".parse().unwrap(), purge: false });
    assert_eq!(refusal(&cluster, &[&worker], &[]), "");
    assert_eq!(refusal(&cluster_with(&file("web", "writers: many", "")), &[&worker], &[]), "");
}

#[test]
fn services_of_one_compose_file_share_a_volume_also_when_submitted_apart() {
    let service = |prefix: &str, name: &str| {
        file(&format!("{prefix}{name}"), "", &format!("labels: {{ compose.service: {name} }}"))
    };
    let cluster = cluster_with(&service("shop-", "web"));
    assert_eq!(refusal(&cluster, &[&service("shop-", "worker")], &[]), "");
    assert_ne!(refusal(&cluster, &[&service("blog-", "worker")], &[]), "");
    assert_ne!(refusal(&cluster, &[&file("worker", "", "")], &[]), "");
}

#[test]
fn a_step_is_waiting_until_its_agent_has_the_volume() {
    use crate::model::jobs::allocation::ReportKind;
    use crate::state::runs::RunChange;
    let mut cluster = Cluster::new(0);
    let mut spec = Node::example("n0").spec;
    spec.version = "0.4.0".into();
    cluster.apply(Command::RegisterNode { spec });
    let id = cluster.submit("{ job: a, steps: { it: { image: a, volumes: ['data:/d'] } } }");
    let (inputs, trigger, by) = Default::default();
    let start = RunChange::Start { job: id.clone(), inputs, trigger, by };
    cluster.apply(Command::ChangeRuns(Box::new(start)));
    cluster.plan();
    let alloc = cluster.state.live_of(&id).next().unwrap().clone();
    for (status, kind, message, shown) in [
        (AllocStatus::Starting, Some(ReportKind::VolumeMissing), "volume data is gone", "waiting"),
        (AllocStatus::Starting, Some(ReportKind::WaitingForJob), "db has volume data", "waiting"),
        (AllocStatus::Running, None, "", "running"),
    ] {
        let reports = vec![AllocReport {
            id: alloc.id,
            generation: alloc.grant.generation,
            status,
            health: Health::Unknown,
            ready: false,
            tasks: Default::default(),
            message: message.to_owned(),
            kind,
        }];
        let agent_id = cluster.state.node(&alloc.node).unwrap().agent_id;
        cluster.apply(Command::ReportAllocs { node: alloc.node.clone(), agent_id, reports });
        let run = cluster.state.runs().of(&id).next().unwrap();
        let found =
            crate::query::runs::run::status(&cluster.state, cluster.now, run, &Default::default());
        assert_eq!(
            (found.tree[0].state.as_str(), found.tree[0].message.as_str()),
            (shown, message)
        );
        assert!(found.row.message.ends_with(message), "{}", found.row.message);
    }
}

#[test]
fn a_warning_says_whether_writers_share_a_copy_or_wait() {
    let mut cluster = Cluster::new(0);
    cluster.apply(Command::RegisterNode { spec: Node::example("n0").spec });
    let id = cluster.submit(&file("db", "", "update: { order: start-first }"));
    cluster.plan();
    cluster.report(AllocStatus::Running, Health::Healthy, "");
    let planned = |cluster: &Cluster, mount: &str| {
        records::warnings(&cluster.state, &one(&file("other", mount, ""), Format::Yaml)).concat()
    };
    let of_status = |cluster: &Cluster| {
        let known = cluster.state.job(&id).unwrap();
        job::status(&cluster.state, cluster.now, &id, known, &Default::default()).warnings.concat()
    };
    assert!(of_status(&cluster).contains("with start-first, two allocations"));
    assert_eq!(planned(&cluster, ""), "");
    assert!(planned(&cluster, "writers: exclusive").contains("starts second waits"));

    let alloc = cluster.state.live_of(&id).next().unwrap().clone();
    let databases = BTreeMap::from([(0, DatabaseKind::MySql)]).into();
    let report = AllocReport {
        id: alloc.id,
        generation: alloc.grant.generation,
        status: alloc.status,
        health: alloc.health,
        ready: true,
        tasks: [("db".parse().unwrap(), TaskState { databases, ..TaskState::default() })].into(),
        message: String::new(),
        kind: None,
    };
    let node = alloc.node.clone();
    let agent_id = cluster.state.node(&node).unwrap().agent_id;
    let command = Command::ReportAllocs { node, agent_id, reports: vec![report.clone()] };
    cluster.apply(command);
    assert!(of_status(&cluster).contains("has a MySQL database, so updates are stop-first"));
    assert!(planned(&cluster, "").contains("has a MySQL database, so the service that starts"));
    assert_eq!(planned(&cluster, "writers: many"), "");
    let refused = refusal(&cluster, &[&file("other", "", "")], &[]);
    assert!(refused.contains("has a MySQL database; stop its writer first"), "{refused}");

    let other = cluster.submit(&file("other", "", ""));
    cluster.plan();
    assert!(!of_status(&cluster).contains("both services run"));
    let second = cluster.state.live_of(&other).next().unwrap();
    let reports = vec![AllocReport {
        id: second.id,
        generation: second.grant.generation,
        tasks: [("other".parse().unwrap(), TaskState::default())].into(),
        ..report
    }];
    cluster.apply(Command::ReportAllocs { node: alloc.node.clone(), agent_id, reports });
    assert!(planned(&cluster, "").contains("has a MySQL database, and both services run"));
}

#[test]
fn a_job_that_gets_its_own_copy_is_not_refused_for_the_other_writer() {
    let mut cluster = Cluster::new(0);
    for name in ["n0", "n1"] {
        cluster.apply(Command::RegisterNode { spec: Node::example(name).spec });
    }
    let pinned = |name: &str, node: &str| {
        file(name, "", &format!("placement: {{ require: ['node.name == {node}'] }}"))
    };
    cluster.submit(&pinned("primary", "n0"));
    cluster.plan();
    cluster.report(AllocStatus::Running, Health::Healthy, "");
    let planned = |node: &str| {
        submission::warnings(&cluster.state, &one(&pinned("standby", node), Format::Yaml), &[])
    };
    let refused = |node: &str| refusal(&cluster, &[&pinned("standby", node)], &[]);
    assert!(refused("n0").contains("primary writes to volume data too"));
    assert_eq!(refused("n1"), "");
    let own = planned("n1");
    assert!(own.len() == 1 && own[0].contains("gets a new, empty copy"), "{own:?}");
}
