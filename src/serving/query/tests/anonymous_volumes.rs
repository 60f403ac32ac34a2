//! What the status of a node and of a job says about anonymous volumes.

use crate::model::jobs::allocation::{AllocReport, TaskState};
use crate::model::volumes::data::DataMount;
use crate::model::volumes::survey::{SurveyedVolume, VolumeContents, VolumeLifetime, VolumeSurvey};
use crate::query::tests::*;
use crate::query::volumes::held::drain_warnings;
use crate::state::volumes::MoveChange;
use crate::view::volumes::moves::DrainVolume;

/// A service on n0 with an anonymous volume at `/d`.
fn running(more: &str) -> (Cluster, JobId) {
    let mut cluster = Cluster::new(0);
    let mut spec = Node::example("n0").spec;
    spec.version = "0.4.0".into();
    cluster.apply(Command::RegisterNode { spec });
    let volumes = "volumes: [{ type: volume, target: /d }]";
    let id = cluster.submit(&format!("job: db\nreplicas: 1\nimage: db:1\n{volumes}\n{more}"));
    cluster.plan();
    cluster.report(AllocStatus::Running, Health::Healthy, "");
    (cluster, id)
}

fn report_data(cluster: &mut Cluster, id: &JobId, found: Vec<DataMount>) {
    let alloc = cluster.state.live_of(id).next().unwrap().clone();
    let task = TaskState { data: Some(found).into(), ..TaskState::default() };
    let name = cluster.state.spec_of(&alloc).unwrap().tasks[0].name.clone();
    let report = AllocReport {
        id: alloc.id,
        generation: alloc.grant.generation,
        status: alloc.status,
        health: alloc.health,
        ready: true,
        tasks: [(name, task)].into(),
        message: String::new(),
        kind: None,
    };
    let agent_id = cluster.state.node(&n0()).unwrap().agent_id;
    cluster.apply(Command::ReportAllocs { node: n0(), agent_id, reports: vec![report] });
}

fn n0() -> NodeName {
    "n0".parse().unwrap()
}

fn drained(cluster: &Cluster) -> Vec<DrainVolume> {
    let node = cluster.state.node(&n0()).unwrap();
    let drain = node.drain.as_ref().unwrap();
    crate::query::nodes::drain::row(&cluster.state, cluster.now, node, drain).volumes
}

#[test]
fn a_drain_waits_for_the_survey_and_names_the_files_that_can_not_move() {
    let (mut cluster, job) = running("");
    cluster.apply(MoveChange::Drain { node: n0(), deadline: None }.into());
    let waiting = drained(&cluster).remove(0);
    assert!(waiting.to.is_some() && waiting.message.starts_with("waiting for the agent of n0"));
    for (contents, words) in [
        (VolumeContents::Files, Some("docker cp c1:/d saved")),
        (VolumeContents::Unknown, Some("db.0 may have files")),
        (VolumeContents::Empty, None),
    ] {
        let lifetime = VolumeLifetime::Container { id: "c1".into() };
        let volume =
            SurveyedVolume { job: job.clone(), index: 0, path: "/d".into(), lifetime, contents };
        let survey = VolumeSurvey { volumes: vec![volume], is_complete: true };
        cluster.apply(MoveChange::Survey { node: n0(), since: cluster.now, survey }.into());
        let rows = drained(&cluster);
        assert_eq!(rows.len(), usize::from(words.is_some()), "{rows:?}");
        for (row, words) in rows.iter().zip(words) {
            assert!(row.to.is_none() && row.message.contains(words), "{row:?}");
        }
    }
}

#[test]
fn a_drain_that_moves_no_volumes_warns_while_no_agent_has_reported_data() {
    let (mut cluster, id) = running("legacy_environment: compose");
    cluster.apply(Command::DrainNode { node: n0(), deadline: None });
    let warnings = drain_warnings(&cluster.state, cluster.state.node(&n0()).unwrap());
    let words = "db starts on another node with empty anonymous volumes";
    assert!(warnings.len() == 1 && warnings[0].starts_with(words), "{warnings:?}");
    report_data(&mut cluster, &id, Vec::new());
    assert!(drain_warnings(&cluster.state, cluster.state.node(&n0()).unwrap()).is_empty());
}

#[test]
fn a_drain_names_the_data_of_a_system_job() {
    let mut cluster = Cluster::new(1);
    let id = cluster.submit("job: logs\nper: node\nimage: logs:1");
    cluster.plan();
    cluster.report(AllocStatus::Running, Health::Healthy, "");
    report_data(&mut cluster, &id, vec![DataMount::Anonymous("/d".into())]);
    cluster.apply(MoveChange::Drain { node: n0(), deadline: None }.into());
    let rows = drained(&cluster);
    let words = "at /d of the system job logs stays on n0";
    assert!(rows.len() == 1 && rows[0].to.is_none() && rows[0].message.contains(words), "{rows:?}");
}

#[test]
fn a_purge_and_a_drain_name_the_data_that_a_job_has_left() {
    let (mut cluster, id) = running("legacy_environment: compose");
    report_data(&mut cluster, &id, vec![DataMount::Anonymous("/d".into())]);
    cluster.apply(Command::StopJob { job: id.clone(), purge: true });
    let named = crate::query::volumes::held::left_by_purge(&cluster.state, &id);
    assert!(named.len() == 1 && named[0].contains("at /d of db.0 has data"), "{named:?}");
    cluster.apply(MoveChange::Drain { node: n0(), deadline: None }.into());
    let rows = drained(&cluster);
    assert!(rows.iter().any(|row| row.message.contains("of the purged db.0 stays")), "{rows:?}");
}

#[test]
fn the_status_has_the_warning_of_an_agent_that_made_a_volume_again() {
    let (mut cluster, id) = running("legacy_environment: compose");
    cluster.report(AllocStatus::Running, Health::Healthy, "its volume was deleted");
    let status = job::status(
        &cluster.state,
        cluster.now,
        &id,
        cluster.state.job(&id).unwrap(),
        &unredacted(),
    );
    let expected = "db.0: its volume was deleted".to_owned();
    assert!(status.start_warnings.contains(&expected) && status.warnings.contains(&expected));
}
