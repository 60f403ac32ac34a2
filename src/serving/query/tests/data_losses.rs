//! Versions that would start without the data of their job.

use std::collections::BTreeMap;

use super::{Cluster, one};
use crate::control::admission::{check_directories, keep_directory_volumes};
use crate::jobfile::Format;
use crate::model::backups::{BackupId, BackupItem, BackupItemKind};
use crate::model::images::image::{Image, ImageConfig, ImageRef};
use crate::model::jobs::allocation::{AllocReport, AllocStatus, Allocation, Health, TaskState};
use crate::model::name::JobId;
use crate::model::nodes::node::{Node, NodeState};
use crate::model::time::Millis;
use crate::model::volumes::data::DataMount;
use crate::model::volumes::volume::{VolumeId, VolumeIdentity};
use crate::model::volumes::writers::DatabaseKind;
use crate::planner::{PlanInputs, PlanScope, plan};
use crate::query::admission::{check_return, lost_data};
use crate::query::jobs::job;
use crate::query::volumes::{losses, submission};
use crate::state::volumes::{
    CopyId, FoundVolume, OperationChange, OperationKind, OperationOrder, OperationSnapshot,
    OperationSource, OperationVolume, VolumeChange,
};
use crate::state::{Command, Stamp};
use crate::view::next_step::next_steps;

const REPLACED: &str = "has data, but is replaced by";
const UNMOUNTED: &str = "has data that no job mounts any more";

fn db() -> JobId {
    "db".parse().unwrap()
}

fn service(name: &str, keys: &str) -> String {
    format!(
        "{{ job: {name}, replicas: 1, shutdown_delay: 0s, update: {{ min_healthy: 0s }}, {keys} }}"
    )
}

/// The service `db` with these mounts. Its image declares a volume at `/pg`.
fn with(mounts: &str) -> String {
    service("db", &format!("image: 'a:1', volumes: [{mounts}]"))
}

fn container_volume(name: &str) -> VolumeId {
    VolumeId { name: name.into(), is_process: false }
}

impl Cluster {
    /// A cluster with this job running on its only node, n0.
    fn running(file: &str) -> Self {
        let mut cluster = Self::new(0);
        cluster.add_node("n0");
        cluster.deploy(file);
        cluster
    }

    fn add_node(&mut self, name: &str) {
        let mut spec = Node::example(name).spec;
        spec.version = "0.4.0".into();
        self.apply(Command::RegisterNode { spec });
    }

    fn deploy(&mut self, file: &str) {
        self.submit(file);
        self.converge();
    }

    fn converge(&mut self) {
        for _ in 0..10 {
            self.now = self.now + Millis(1000);
            let node_timeout = Millis(u64::MAX);
            let inputs = PlanInputs { now: self.now, node_timeout, ..PlanInputs::default() };
            let scope = PlanScope { all: true, ..PlanScope::default() };
            for command in plan(&self.state, &inputs, &scope).commands {
                let stamp = Stamp { index: self.state.stamp().index + 1, at: self.now };
                // An earlier command of the same plan can outdate this one.
                let _ = self.state.apply(stamp, &command.into());
            }
            let live: Vec<_> =
                self.state.allocs().filter(|alloc| !alloc.ended()).cloned().collect();
            for alloc in &live {
                self.carry_out(alloc);
            }
        }
    }

    /// Starts or stops an allocation, as its agent would. A task with `POSTGRES_DB` has a database,
    /// and one with `WRITES` has data in that host path.
    fn carry_out(&mut self, alloc: &Allocation) {
        let status = if alloc.is_active() { AllocStatus::Running } else { AllocStatus::Stopped };
        if status == alloc.status {
            return;
        }
        let image = Image {
            reference: ImageRef { id: format!("sha256:{}", "1".repeat(64)), digest: None },
            config: ImageConfig { volumes: vec!["/pg".into()], has_check: false },
            content: None,
        };
        let environment = &self.state.spec_of(alloc).unwrap().tasks[0].environment;
        let mut databases = BTreeMap::<u32, DatabaseKind>::new();
        if environment.contains_key("POSTGRES_DB") {
            databases.insert(0, DatabaseKind::PostgreSql);
        }
        let written = environment.get("WRITES").map(|path| vec![DataMount::HostPath(path.clone())]);
        let task = TaskState {
            data: written.into(),
            databases: databases.into(),
            started_at: Some(alloc.created_at),
            image: Some(Box::new(image)),
            ..TaskState::default()
        };
        let name = self.state.spec_of(alloc).unwrap().tasks[0].name.clone();
        let reports = vec![AllocReport {
            id: alloc.id,
            generation: alloc.grant.generation,
            status,
            health: Health::Healthy,
            ready: alloc.is_active(),
            tasks: [(name, task)].into(),
            message: String::new(),
            kind: None,
        }];
        let agent_id = self.state.node(&alloc.node).unwrap().agent_id;
        self.apply(Command::ReportAllocs { node: alloc.node.clone(), agent_id, reports });
    }

    fn restore_copy(&mut self, name: &str, node: &str) {
        let volume = FoundVolume {
            id: container_volume(name),
            number: 0,
            project: Default::default(),
            identity: VolumeIdentity::assigned(node),
            size: None,
            has_driver: false,
            sent_to: None,
            mark: None,
            stamp: None,
        };
        self.apply(VolumeChange::Restored { node: node.parse().unwrap(), volume }.into());
    }

    fn remove_copy(&mut self, name: &str) {
        let copy = CopyId { node: "n0".parse().unwrap(), number: 0 };
        self.apply(VolumeChange::Removed { id: container_volume(name), copy }.into());
    }

    fn purge_db(&mut self) {
        self.apply(Command::StopJob { job: db(), purge: true });
        self.converge();
    }

    fn planned(&self, file: &str) -> String {
        self.planned_with(&[file], &[])
    }

    fn planned_with(&self, files: &[&str], removes: &[&str]) -> String {
        let jobs = Vec::from_iter(files.iter().map(|file| one(file, Format::Yaml)));
        let removes = removes.iter().map(|name| name.parse().unwrap()).collect();
        lost_data(&self.state, &jobs, &removes).join("\n")
    }

    fn status_warnings(&self) -> String {
        let known = self.state.job(&db()).unwrap();
        job::status(&self.state, self.now, &db(), known, &Default::default()).warnings.join("\n")
    }

    fn has_dropped(&self) -> bool {
        !self.state.unmounted_data(|_| true).is_empty()
    }
}

#[test]
fn each_kind_of_empty_replacement_is_named_in_the_plan_and_in_the_status() {
    let step = "{ job: db, steps: { a: { image: 'a:1', volumes: ['new:/pg'] } } }";
    let batch = "{ job: db, image: 'a:1', volumes: ['new:/pg'] }";
    for (next, replacement) in [
        (with("'new:/pg'"), "volume new, which starts empty"),
        (step.to_owned(), "volume new, which starts empty"),
        (batch.to_owned(), "volume new, which starts empty"),
        (service("db", "command: [x], volumes: ['data:d']"), "volume data of processes"),
        (service("db", "image: 'a:1', tmpfs: /pg"), "temporary storage at /pg"),
        (service("db", "image: 'a:2'"), "temporary storage at /pg"),
        (service("db", "image: 'a:1', legacy_environment: compose"), "the anonymous volume at /pg"),
        (with("'/srv/pg:/pg'"), "the host path /srv/pg, which may start empty"),
        (
            with("{ source: data, target: /pg, volume: { driver: nfs } }"),
            "volume data with a driver",
        ),
        (with("{ source: new, target: /pg, volume: { external: true } }"), "volume new, which may"),
    ] {
        let mut cluster = Cluster::running(&with("'data:/pg'"));
        let planned = cluster.planned(&next);
        assert!(planned.starts_with("job db: volume data on n0 ("), "{next}: {planned}");
        assert!(planned.contains("last written by db"), "{planned}");
        assert!(planned.contains(replacement), "{next}: {planned}");
        cluster.submit(&next);
        // The driver's volume has the same name.
        assert_eq!(cluster.status_warnings().contains(UNMOUNTED), !next.contains("nfs"), "{next}");
    }
}

#[test]
fn a_change_that_leaves_no_data_for_an_empty_volume_gets_no_warning() {
    let cache = |name: &str| with(&format!("{{ source: {name}, target: /d, disposable: true }}"));
    for (first, next) in [
        (cache("old"), cache("new")),
        (with("'data:/d'"), with("'data:/d', 'new:/n'")),
        (with("'data:/d', 'logs:/l:ro'"), with("'data:/d'")),
        (with("'data:/d'"), with("'data:/d:ro'")),
        (with("'/srv/nfs:/d'"), with("")),
        (with("'data:/d'"), with("'restored:/d', 'new:/n'")),
    ] {
        let mut cluster = Cluster::running(&first);
        cluster.restore_copy("restored", "n0");
        assert_eq!(cluster.planned(&next), "", "{next}");
    }
    let mut cluster = Cluster::running(&service("db", "image: 'a:1'"));
    cluster.submit(&with("'unused:/d'"));
    assert_eq!(cluster.planned(&with("'new:/d'")), "");
}

#[test]
fn written_data_that_nothing_replaces_needs_consent_in_a_submission_but_not_in_a_return() {
    let file = |mount: &str| {
        service(
            "db",
            &format!("image: 'a:1', environment: {{ WRITES: /srv/d }}, volumes: [{mount}]"),
        )
    };
    for (mount, data) in [("'data:/d'", "volume data on n0"), ("'/srv/d:/d'", "/srv/d on n0")] {
        let cluster = Cluster::running(&file(mount));
        let planned = cluster.planned(&file(""));
        assert!(planned.contains(data), "{planned}");
        assert!(planned.ends_with("has data, but is no longer mounted"), "{planned}");
        for (earlier, is_refused) in
            [("", false), (&*mount.replace(":/d", ":/e"), false), ("'/srv/other:/d'", true)]
        {
            let checked =
                check_return(&cluster.state, &[&one(&file(earlier), Format::Yaml)], false);
            assert_eq!(checked.is_err(), is_refused, "{mount} {earlier}");
        }
    }
}

#[test]
fn a_failed_version_is_not_reverted_to_one_without_the_data_that_it_has_written() {
    let mut cluster = Cluster::running(&with("'/srv/d:/d'"));
    cluster.deploy(&with("'data:/d'").replace("min_healthy: 0s", "min_healthy: 1m"));
    let deployment = *cluster.state.job(&db()).unwrap().deployments.last().unwrap();
    cluster.apply(Command::FailDeployment { deployment, reason: "unhealthy".into(), revert: true });
    assert_eq!(cluster.state.job(&db()).unwrap().current().version, 2);
}

#[test]
fn the_warning_outlasts_versions_and_a_purge_until_the_old_volume_is_removed() {
    let mut cluster = Cluster::running(&with("'data:/d'"));
    cluster.submit(&with("'typo:/d'"));
    assert!(cluster.planned(&with("'new:/d'")).contains("volume data on n0"));
    cluster.deploy(&with("'new:/d'"));
    for _ in 0..=crate::model::limits::JOB_VERSIONS_KEPT {
        cluster.apply(Command::RestartJob { job: db() });
    }
    cluster.purge_db();
    cluster.deploy(&with("'new:/d'"));
    let expected =
        format!("{UNMOUNTED}; mount it again, or delete it: orch volume rm data -p default");
    assert!(cluster.status_warnings().contains(&expected), "{}", cluster.status_warnings());
    cluster.remove_copy("data");
    assert!(!cluster.has_dropped());
}

#[test]
fn another_service_that_writes_to_the_old_volume_ends_the_warning_and_a_reader_does_not() {
    let mut cluster = Cluster::running(&with("'data:/d'"));
    cluster.deploy(&with("'new:/d'"));
    cluster.deploy(&service("reader", "image: 'a:1', volumes: ['data:/d:ro']"));
    assert!(cluster.status_warnings().contains(UNMOUNTED));
    cluster.deploy(&service("archive", "image: 'a:1', volumes: ['data:/d']"));
    assert!(!cluster.has_dropped());
}

#[test]
fn a_job_that_was_purged_is_compared_with_the_records_of_volumes() {
    let mut cluster = Cluster::running(&with("'shop_db:/d', 'shop_files:/f'"));
    cluster.purge_db();
    let planned = cluster.planned(&with("'store_db:/d', 'store_files:/f'"));
    for name in ["db", "files"] {
        let expected = format!("volume shop_{name} on n0 (");
        assert!(planned.contains(&expected), "{planned}");
    }
    assert_eq!(cluster.planned(&service("other", "image: 'b:1', volumes: ['own:/d']")), "");
}

#[test]
fn an_anonymous_volume_that_a_named_one_replaces_is_named_in_the_plan() {
    let compose = "image: 'a:1', legacy_environment: compose";
    let cluster = Cluster::running(&service("db", compose));
    let planned = cluster.planned(&service("db", &format!("{compose}, volumes: ['data:/pg']")));
    let expected =
        "the anonymous volume at /pg on n0 may have data, but is replaced by volume data";
    assert!(planned.contains(expected), "{planned}");
}

#[test]
fn another_path_or_subpath_of_a_volume_with_data_is_named_in_the_plan() {
    let cluster = Cluster::running(&with("'data:/d'"));
    assert!(cluster.planned(&with("'data:/e'")).contains("is mounted at /e instead of /d"));
    let part = with("{ source: data, target: /d, volume: { subpath: v2 } }");
    assert!(cluster.planned(&part).contains("at /d (subpath v2) instead of /d"));
}

#[test]
fn another_data_directory_of_a_database_is_named_in_the_plan() {
    let file = |keys: &str| service("db", &format!("image: 'a:1', volumes: ['data:/d'], {keys}"));
    let cluster = Cluster::running(&file("environment: { POSTGRES_DB: a, PGDATA: /d/old }"));
    for (keys, new) in [
        ("environment: { PGDATA: /d/new }", "/d/new"),
        ("environment: { POSTGRES_DB: a }", "the default"),
        ("command: [mongod, '--dbpath', /d/new]", "/d/new"),
        ("command: [sh, '-c', 'mysqld --datadir=/d/new --user=a']", "/d/new"),
    ] {
        let planned = cluster.planned(&file(keys));
        let expected = format!("database, but the data directory is {new} instead of /d/old");
        assert!(planned.contains(&expected), "{keys}: {planned}");
    }
    assert_eq!(cluster.planned(&file("environment: { PGDATA: /d/old/ }")), "");
    let without_database = Cluster::running(&with("'data:/d'"));
    assert_eq!(without_database.planned(&file("environment: { PGDATA: /d/new }")), "");
}

#[test]
fn only_a_volume_that_an_agent_would_create_is_new() {
    let cluster = Cluster::running(&with("'data:/d'"));
    let next = with("'data:/d', 'new:/n', { source: x, target: /x, volume: { external: true } }");
    assert_eq!(losses::new_volumes(&cluster.state, &one(&next, Format::Yaml)), ["new"]);
}

#[test]
fn a_job_whose_copy_was_removed_is_warned_of_the_one_that_is_left() {
    let file = with("'data:/d'");
    let mut cluster = Cluster::running(&file);
    cluster.add_node("n1");
    cluster.restore_copy("data", "n1");
    cluster.purge_db();
    assert_eq!(cluster.planned(&file), "");
    cluster.remove_copy("data");
    for next in [file.clone(), file.replace("job: db", "job: pg")] {
        assert!(
            cluster.planned(&next).contains("gets the one on n1, which may be older"),
            "{next}"
        );
    }
    cluster.deploy(&file);
    assert_eq!(cluster.planned(&file), "");
}

#[test]
fn a_respelled_volume_with_data_gets_one_warning() {
    let file = |volume: &str| {
        service(
            "db",
            &format!("image: 'a:1', legacy_environment: compose, volumes: ['{volume}:/pg']"),
        )
    };
    let cluster = Cluster::running(&file("a_b_data"));
    let spec = one(&file("a-b_data"), Format::Yaml);
    let mut all = submission::warnings(&cluster.state, &spec, &[]);
    all.extend(lost_data(&cluster.state, &[spec], &Default::default()));
    assert_eq!(all.len(), 1, "{all:?}");
    assert!(all[0].contains(REPLACED) && all[0].contains("two applications"), "{all:?}");
}

#[test]
fn a_constraint_for_the_node_of_a_spare_copy_leads_to_a_choice_and_not_to_a_move() {
    let mut cluster = Cluster::running(&with("'data:/d'"));
    cluster.add_node("n1");
    let keys = "image: 'a:1', volumes: ['data:/d'], placement: { require: ['node.name == n1'] }";
    let next = one(&service("db", keys), Format::Yaml);
    let planned = |cluster: &Cluster| submission::warnings(&cluster.state, &next, &[]).concat();
    assert!(planned(&cluster).contains("orch volume move data --to NODE -p default --node n0"));
    cluster.restore_copy("data", "n1");
    assert!(planned(&cluster).contains("orch volume use data --node n1 -p default"));
}

#[test]
fn a_submission_that_orphans_data_and_creates_a_volume_needs_consent() {
    for kind in ["replicas: 1", "per: node"] {
        let old = service("old", "image: 'a:1', volumes: ['data:/d']").replace("replicas: 1", kind);
        let cluster = Cluster::running(&old.replace("update: { min_healthy: 0s }, ", ""));
        let renamed = service("db", "image: 'b:1', volumes: ['new:/e']");
        assert_eq!(cluster.planned(&renamed), "");
        let planned = cluster.planned_with(&[&renamed], &["old"]);
        assert!(planned.starts_with("job db: volume data on n0 ("), "{kind}: {planned}");
        assert!(
            planned.ends_with("with job old, and this job gets volume new, which starts empty")
        );
        for other in ["", "'new:/d:ro'", "'new:/d', 'data:/e'"] {
            assert_eq!(cluster.planned_with(&[&with(other)], &["old"]), "", "{other}");
        }
    }
}

#[test]
fn a_new_volume_beside_the_data_of_a_stopped_job_gets_a_warning() {
    let renamed = one(&with("'new:/d'"), Format::Yaml);
    let warnings = |cluster: &Cluster| submission::warnings(&cluster.state, &renamed, &[]).concat();
    for purge in [false, true] {
        let mut cluster = Cluster::running(&service("old", "image: 'a:1', volumes: ['data:/d']"));
        assert_eq!(warnings(&cluster), "");
        cluster.apply(Command::StopJob { job: "old".parse().unwrap(), purge });
        cluster.converge();
        assert!(warnings(&cluster).contains("no job uses the data in volume data on n0"));
        assert!(!cluster.has_dropped());
    }
}

#[test]
fn a_renamed_compose_service_is_compared_with_its_orphan_also_if_that_continues_to_run() {
    let first = compose_service("db", "", "'data:/pg'");
    let second = compose_service("pg", "", "'new:/pg'");
    let cluster = Cluster::running(&first);
    assert!(cluster.planned(&second).contains("stays with job db"));
    assert_eq!(cluster.planned_with(&[&first, &second], &[]), "");
    for other in [second.replace("a:1", "b:1"), second.replace(":/pg", ":/other")] {
        assert_eq!(cluster.planned(&other), "", "{other}");
    }
}

#[test]
fn the_replaced_volume_of_a_system_job_is_named() {
    let file = |mount: &str| {
        format!("{{ job: db, per: node, shutdown_delay: 0s, image: 'a:1', volumes: ['{mount}'] }}")
    };
    let mut cluster = Cluster::running(&file("data:/d"));
    let expected = "volume data on n0 (";
    assert!(cluster.planned(&file("/srv/d:/d")).contains(expected));
    assert!(cluster.planned(&file("new:/d")).contains(expected));
    cluster.deploy(&file("new:/d"));
    assert!(cluster.status_warnings().contains(expected));
    assert_eq!(cluster.planned(&file("data:/d")), "");
    cluster.purge_db();
    assert!(cluster.planned(&file("third:/d")).contains(expected));
}

#[test]
fn a_host_path_that_becomes_an_empty_volume_is_named_in_the_plan() {
    let mut cluster = Cluster::running(&with("'/srv/d:/d'"));
    let next = with("'data:/d'");
    let expected = "the host path /srv/d on n0 may have data, but is replaced by volume data";
    assert!(cluster.planned(&next).contains(expected), "{}", cluster.planned(&next));
    cluster.restore_copy("data", "n0");
    assert_eq!(cluster.planned(&next), "");
}

#[test]
fn a_host_path_that_is_replaced_by_another_is_named_once_the_job_has_run() {
    let file = |mount: &str| compose_service("db", "", mount);
    let first = file("'/srv/one/data:/d/data'");
    let second = file("'/srv/two/data:/d/data'");
    let cluster = Cluster::running(&first);
    let planned = cluster.planned(&second);
    for part in ["/srv/one/data on n0", "by the host path /srv/two/data", "--send-files"] {
        assert!(planned.contains(part), "{planned}");
    }
    for harmless in ["'/srv/one:/d'", "'/srv/two/data:/e'"] {
        assert_eq!(cluster.planned(&file(harmless)), "", "{harmless}");
    }
    let mut without_nodes = Cluster::new(0);
    without_nodes.deploy(&first);
    assert_eq!(without_nodes.planned(&second), "");
}

#[test]
fn a_renamed_application_leaves_its_anonymous_volumes_behind() {
    let file = |name: &str, key: &str| {
        let keys = format!("legacy_environment: compose, labels: {{ compose.service: {key} }}");
        service(&format!("{name}-{key}"), &format!("image: 'a:1', {keys}"))
    };
    let cluster = Cluster::running(&file("wiki", "db"));
    for (key, is_left) in [("db", true), ("web", false)] {
        let planned = cluster.planned_with(&[&file("docs", key)], &["wiki-db"]);
        assert_eq!(planned.contains("the anonymous volume at /pg on n0"), is_left, "{planned}");
    }
}

#[test]
fn a_new_volume_names_the_node_that_is_down_since_a_restore() {
    let mut cluster = Cluster::new(0);
    cluster.add_node("n0");
    let mut other = Cluster::new(0);
    other.apply(Command::FoundCluster { cluster_id: cluster.state.cluster_id() + 1 });
    let restored = other.state.after_restore(&cluster.state, &Default::default(), cluster.now);
    cluster.state = restored.unwrap();
    let spec = one(&with("'data:/d'"), Format::Yaml);
    let planned = |cluster: &Cluster| submission::warnings(&cluster.state, &spec, &[]).concat();
    assert_eq!(planned(&cluster), "");
    let known = Node::example("n0").spec;
    cluster.apply(Command::SetNodeState {
        node: known.name,
        agent_id: known.agent_id,
        state: NodeState::Lost,
        reason: "no heartbeat".into(),
    });
    assert!(planned(&cluster).contains("volume data starts empty, but may have data on n0"));
}

#[test]
fn a_recovery_is_not_advised_while_it_runs() {
    let mut cluster = Cluster::running(&with("'data:/pg'"));
    cluster.add_node("n1");
    let lost = CopyId { node: "n0".parse().unwrap(), number: 0 };
    let node = lost.node.clone();
    let agent_id = cluster.state.node(&node).unwrap().agent_id;
    let state = NodeState::Lost;
    cluster.apply(Command::SetNodeState { node, agent_id, state, reason: "silent".into() });
    cluster.apply(Command::RemoveNode { node: lost.node.clone() });
    let advice = |cluster: &Cluster| {
        let known = cluster.state.job(&db()).unwrap();
        let status = job::status(&cluster.state, cluster.now, &db(), known, &Default::default());
        format!("{:?} {:?}", next_steps(&status, "db"), status.warnings)
    };
    assert!(advice(&cluster).contains("orch volume recover"));
    let snapshot = OperationSnapshot {
        backup: BackupId { project: Default::default(), name: "nightly".parse().unwrap() },
        snapshot: "4f9c01ab".into(),
        at: cluster.now,
        item: BackupItem {
            kind: BackupItemKind::Volume,
            project: Default::default(),
            name: "data".into(),
            series: "1".into(),
            stamp: None,
        },
        allow_damaged: false,
    };
    let part = OperationVolume {
        source: Some(OperationSource::Snapshot(Box::new(snapshot))),
        replaces: Some(lost),
        ..OperationVolume::new(container_volume("data"))
    };
    let order = OperationOrder {
        kind: OperationKind::Recovery,
        project: Default::default(),
        node: "n1".parse().unwrap(),
        by: "ann".into(),
        volumes: vec![part],
        allow_empty: true,
    };
    cluster.apply(OperationChange::Start(vec![order]).into());
    let text = advice(&cluster);
    assert!(text.contains("volume operations 1") && !text.contains("volume recover"), "{text}");
}

const SENDS: &str = "labels: { compose.files: send },";
const DATA: &str = "'shop.dir.data:/d'";
const HOST_DATA: &str = "{ source: /srv/data, target: /d, bind: { create_host_path: /srv } }";

fn compose_service(name: &str, keys: &str, mounts: &str) -> String {
    service(name, &format!("{keys} image: 'a:1', legacy_environment: compose, volumes: [{mounts}]"))
}

#[test]
fn a_directory_keeps_its_volume_when_its_parent_is_added_or_removed() {
    let sent = |mounts: &str| compose_service("db", SENDS, mounts);
    let child = "'shop.dir.data.db:/db'";
    let in_parent = "{ source: shop.dir.data, target: /db, volume: { subpath: db } }";
    let both = format!("{DATA}, {in_parent}");
    let nested = format!("{DATA}, {child}, 'shop.dir.data.db:/d/db'");
    for (before, given, stored) in [
        (child, both.as_str(), nested.as_str()),
        (DATA, child, in_parent),
        (DATA, "'shop.dir.database:/d'", "'shop.dir.database:/d'"),
        (DATA, "'desk.dir.data.db:/d'", "'desk.dir.data.db:/d'"),
    ] {
        let mut cluster = Cluster::running(&sent(before));
        cluster.purge_db();
        let mut jobs = [one(&sent(given), Format::Yaml)];
        for _ in 0..2 {
            keep_directory_volumes(&cluster.state, &mut jobs);
            assert_eq!(jobs[0], one(&sent(stored), Format::Yaml), "{given}");
            cluster.deploy(&sent(stored));
        }
    }
}

#[test]
fn sending_files_begins_and_ends_only_where_no_data_stays_behind() {
    let refusal = |cluster: &Cluster, name: &str, keys: &str, mounts: &str| {
        let spec = one(&compose_service(name, keys, mounts), Format::Yaml);
        check_directories(&cluster.state, &[spec]).err().map(|why| why.detail).unwrap_or_default()
    };
    let keys = format!("{SENDS} config: {{ /app.conf: debug }},");
    let mut cluster = Cluster::running(&compose_service("db", &keys, DATA));
    for name in ["db", "other"] {
        assert!(refusal(&cluster, name, "", HOST_DATA).contains("sends its files"));
    }
    assert_eq!(refusal(&cluster, "db", SENDS, HOST_DATA), "");
    assert!(refusal(&cluster, "db", SENDS, "'shop.dir.a:/app.conf'").contains("checkout lacks"));
    cluster.apply(Command::StopJob { job: db(), purge: false });
    assert_eq!(refusal(&cluster, "db", "", HOST_DATA), "");

    // Without a node, nothing was written.
    let mut cluster = Cluster::new(0);
    cluster.deploy(&compose_service("db", "", HOST_DATA));
    assert_eq!(refusal(&cluster, "db", SENDS, DATA), "");
    cluster.add_node("n0");
    cluster.converge();
    let file = format!("{SENDS} config: {{ /d: {{ content: x, mode: '0644' }} }},");
    for (name, keys, mounts) in
        [("db", SENDS, DATA), ("db", file.as_str(), ""), ("other", SENDS, "'shop.dir.data.a:/a'")]
    {
        assert!(refusal(&cluster, name, keys, mounts).contains("is not converted"), "{mounts}");
    }
    assert_eq!(refusal(&cluster, "db", SENDS, "'shop_data:/d'"), "");
}

#[test]
fn sending_files_is_suggested_for_a_relative_path_that_no_node_allows() {
    let cluster = Cluster::running(&with(""));
    for (path, below, expected) in [("/srv/a", "/srv", 0), ("/b/a", "/b", 1), ("/b/a", "true", 0)] {
        let mounts =
            format!("{{ source: {path}, target: /d, bind: {{ create_host_path: {below} }} }}");
        let spec = one(&compose_service("web", "", &mounts), Format::Yaml);
        let warnings = submission::warnings(&cluster.state, &spec, &[]);
        let found = warnings.iter().filter(|text| text.contains("add --send-files"));
        assert_eq!(found.count(), expected, "{warnings:?}");
    }
}

#[test]
fn services_share_a_directory_without_a_warning_unless_it_has_a_database() {
    let database = format!("{SENDS} environment: {{ POSTGRES_DB: a }},");
    for (keys, mount, expected) in
        [(SENDS, DATA, false), (SENDS, "'shop_data:/d'", false), (database.as_str(), DATA, true)]
    {
        let cluster = Cluster::running(&compose_service("db", keys, mount));
        let spec = one(&compose_service("web", SENDS, mount), Format::Yaml);
        let warnings = submission::warnings(&cluster.state, &spec, &[]).concat();
        assert_eq!(warnings.contains("writes to volume"), expected, "{mount}: {warnings}");
    }
}
