//! What a move or a drain takes along: anonymous volumes, and what jobs tie together.

use super::*;
use crate::model::images::image::{ImageConfig, ImageRef};
use crate::model::volumes::survey::{SurveyedVolume, VolumeContents, VolumeLifetime, VolumeSurvey};

const NEAR: &str = "placement: { prefer: [{ 'node.name == n0': 100 }] }";
pub(super) const COMPOSE: &str = "legacy_environment: compose, update: { order: stop-first }";

fn db_id() -> JobId {
    "db".parse().unwrap()
}

pub(super) fn unnamed() -> VolumeId {
    VolumeId { name: "orch-db-0".into(), is_process: false }
}

fn of_replica() -> VolumeLifetime {
    VolumeLifetime::Replica { name: unnamed().name }
}

impl Site {
    /// Makes the image of all jobs declare a volume.
    pub(super) fn declare_volume(&mut self) {
        for node in ["n0", "n1", "n2"] {
            let hash = format!("sha256:{}", "1".repeat(64));
            let reference = ImageRef { id: hash.clone(), digest: Some(hash) };
            let config = ImageConfig { volumes: vec!["/data".into()], has_check: false };
            self.cluster.images.insert(on(node).node, Image { reference, config, content: None });
        }
    }

    /// With `db` running on n0, from an image that declares a volume.
    fn with_anonymous(more: &str) -> Self {
        let mut site = Self::new();
        site.declare_volume();
        assert_eq!(site.run(plain("db", &format!("{NEAR}, {more}"))), ["n0"]);
        site
    }

    /// The agent of n0 answers with one volume of `db`, or with none.
    fn survey(&mut self, found: Option<(VolumeLifetime, VolumeContents)>) {
        let node = on("n0").node;
        let since = self.cluster.state.node(&node).unwrap().drain.as_ref().unwrap().since;
        let volumes = Vec::from_iter(found.map(|(lifetime, contents)| SurveyedVolume {
            job: db_id(),
            index: 0,
            path: "/data".into(),
            lifetime,
            contents,
        }));
        let survey = VolumeSurvey { volumes, is_complete: true };
        self.cluster.apply(MoveChange::Survey { node, since, survey }.into());
        self.lead();
    }

    fn finish_anonymous(&mut self) {
        let identity = VolumeIdentity::created(Some(1));
        let source = MoveSource { volume: unnamed(), identity, replica: Some((db_id(), 0)) };
        assert!(self.take(MoveStep::Prepare(vec![source])));
        self.finish();
    }

    /// With `db` and its anonymous volume moved from n0 to n1, and then stopped.
    pub(super) fn with_moved_anonymous() -> Self {
        let mut site = Self::with_anonymous(COMPOSE);
        site.drain("n0");
        site.survey(Some((of_replica(), VolumeContents::Files)));
        site.finish_anonymous();
        site.stop_db();
        site
    }

    fn stop_db(&mut self) {
        self.cluster.apply(Command::StopJob { job: db_id(), purge: false });
        self.settle();
    }

    fn left_on(&self) -> Option<NodeName> {
        self.cluster.state.job(&db_id()).unwrap().volumes_left_on.clone()
    }
}

#[test]
fn a_drain_moves_a_service_that_has_only_an_anonymous_volume() {
    for contents in [VolumeContents::Files, VolumeContents::Unknown] {
        let mut site = Site::with_anonymous(COMPOSE);
        site.drain("n0");
        assert_eq!(site.nodes("db"), ["n0"], "the agent has not answered yet");
        site.survey(Some((of_replica(), contents)));
        assert_eq!(site.nodes("db"), ["n0"]);
        site.finish_anonymous();
        assert_eq!((site.nodes("db"), site.left_on()), (vec!["n1".to_owned()], None));

        let old = |state: &State| {
            state.volumes().inactive_copy(&on("n0").node, &unnamed()).cloned().unwrap()
        };
        assert!(site.cluster.state.outdated_until(&old(&site.cluster.state)).is_some());
        site.purge("db");
        assert_eq!(old(&site.cluster.state).status.as_str(), "discarded");
    }
}

#[test]
fn a_stopped_service_waits_for_its_anonymous_volume() {
    let mut site = Site::with_anonymous(COMPOSE);
    site.stop_db();
    site.drain("n0");
    site.survey(Some((of_replica(), VolumeContents::Files)));
    assert!(site.run(plain("db", &format!("{NEAR}, {COMPOSE}"))).is_empty());
    site.finish_anonymous();
    assert_eq!((site.nodes("db"), site.left_on()), (vec!["n1".to_owned()], None));
}

#[test]
fn an_empty_volume_is_checked_again_after_the_stop_and_needs_no_move() {
    let mut site = Site::with_anonymous(COMPOSE);
    site.drain("n0");
    site.survey(Some((of_replica(), VolumeContents::Empty)));
    assert!(site.nodes("db").is_empty());
    site.survey(None);
    assert_eq!(site.nodes("db").len(), 1);
    assert_eq!(site.cluster.state.volumes().moves().count(), 0);
}

#[test]
fn the_deadline_stops_a_service_and_only_the_loss_of_its_node_starts_it_empty() {
    let mut site = Site::with_anonymous(COMPOSE);
    let deadline = Some(Millis::from_secs(10));
    site.cluster.apply(MoveChange::Drain { node: on("n0").node, deadline }.into());
    site.lead();
    site.assert_waits("db", &["its data is on n0"]);
    site.lose("n0");
    assert_eq!(site.left_on(), Some(on("n0").node));
}

#[test]
fn a_plain_drain_keeps_no_service_on_its_node() {
    let mut site = Site::with_anonymous(COMPOSE);
    site.cluster.apply(Command::DrainNode { node: on("n0").node, deadline: None });
    site.lead();
    assert_eq!(site.left_on(), Some(on("n0").node));
}

#[test]
fn files_in_the_volume_of_a_container_keep_it_running_until_its_job_is_changed() {
    let mut site = Site::with_anonymous("");
    site.drain("n0");
    assert_eq!(site.nodes("db"), ["n0"], "the agent has not answered yet");
    site.survey(Some((VolumeLifetime::Container { id: "c1".into() }, VolumeContents::Files)));
    assert_eq!(site.nodes("db"), ["n0"]);
    assert_eq!(site.cluster.state.volumes().moves().count(), 0);
    let nodes = site.run(plain("db", "tmpfs: /data"));
    assert!(nodes.len() == 1 && nodes != ["n0"], "{nodes:?}");
}

#[test]
fn an_empty_volume_of_a_container_does_not_keep_it() {
    let mut site = Site::with_anonymous("");
    site.drain("n0");
    site.survey(Some((VolumeLifetime::Container { id: "c1".into() }, VolumeContents::Empty)));
    let nodes = site.nodes("db");
    assert!(nodes.len() == 1 && nodes != ["n0"], "{nodes:?}");
}

#[test]
fn a_replica_whose_agent_has_found_no_data_needs_no_survey() {
    let mut site = Site::with_anonymous("");
    let alloc = site.cluster.running("db")[0].clone();
    site.cluster.report(&alloc, |report| {
        report.tasks.values_mut().for_each(|task| task.data = Some(Vec::new()).into());
    });
    site.drain("n0");
    let nodes = site.nodes("db");
    assert!(nodes.len() == 1 && nodes != ["n0"], "{nodes:?}");
}

#[test]
fn the_container_of_a_stopped_service_is_checked_until_its_replica_starts_again() {
    let mut site = Site::with_anonymous("");
    let checked = |site: &Site| {
        let allocs = site.cluster.state.container_volume_allocs(&on("n0").node, None);
        Vec::from_iter(allocs.into_iter().map(|alloc| alloc.id))
    };
    let first = site.cluster.running("db")[0].id;
    site.stop_db();
    assert_eq!(checked(&site), [first]);
    site.run(plain("db", NEAR));
    assert!(!checked(&site).contains(&first));
}

#[test]
fn a_job_ties_two_volumes_together_until_it_is_purged() {
    let mut site = Site::new();
    site.settle();
    let pinned = "placement: { require: ['node.name == n0'] }";
    let once = "{ job: once, image: 'a:1', volumes: ['p-data:/p', 'q-data:/q'] }";
    for spec in [
        plain("p", &format!("volumes: ['p-data:/d'], {NEAR}")),
        plain("q", &format!("volumes: ['q-data:/d'], {pinned}")),
        orch_jobfile::read(once, orch_jobfile::Format::Yaml).unwrap().remove(0),
    ] {
        site.cluster.submit(spec);
        // The listings of this site would miss these volumes.
        site.work();
    }
    let volume = VolumeId { name: "p-data".into(), is_process: false };
    let order = MoveOrder { volume, ..order("n0", "n1") };
    let state = &site.cluster.state;
    let members = state.check_move(&order, None).unwrap();
    let refusal = check_fit(state, &order, &members).unwrap_err().explained(state, &order);
    let links = "because q mounts volume q-data, and volume q-data is mounted by once, and \
                     once mounts volume p-data";
    assert!(refusal.ends_with(links), "{refusal}");
    assert_eq!(state.move_reasons(&order).len(), 4);

    site.cluster.ask(Command::StopJob { job: "once".parse().unwrap(), purge: true });
    site.work();
    let members = site.cluster.state.check_move(&order, None).unwrap();
    assert_eq!(members.volumes.len(), 1);
}
