//! Scenarios of pinned images, anonymous volumes, and restarts after a dependency.

use super::maintenance::name;
use super::*;
use crate::jobfile::{Format, read};
use crate::model::images::image::{ImageChoice, ImageConfig, ImageRef};
use crate::planner::dependencies::{Blocker, blocked_by};
use crate::state::runs::RunChange;
use crate::state::snapshots::snapshot;

fn id(name: &str) -> JobId {
    name.parse().unwrap()
}

fn hash(digit: char) -> String {
    format!("sha256:{}", digit.to_string().repeat(64))
}

impl Cluster {
    pub(super) fn with_images(digits: &str, pulled: bool) -> Self {
        let mut cluster = Self::new(digits.len() as u32);
        cluster.tag(digits, pulled);
        cluster
    }

    /// Gives each node the image of one digit.
    pub(super) fn tag(&mut self, digits: &str, pulled: bool) {
        for (i, digit) in digits.chars().enumerate() {
            let reference = ImageRef { id: hash(digit), digest: pulled.then(|| hash(digit)) };
            let config = ImageConfig { volumes: vec!["/data".into()], has_check: false };
            self.images.insert(name(&format!("n{i}")), Image { reference, config, content: None });
        }
    }

    fn run_file(&mut self, text: &str) {
        read(text, Format::Yaml).unwrap().into_iter().for_each(|spec| self.submit(spec));
        self.live_through(Millis::from_secs(10));
    }

    fn command(&mut self, command: Command) {
        self.apply(command);
        self.live_through(Millis::from_secs(10));
    }

    /// The digit of each replica's image, sorted; `-` if it is not pinned.
    fn pinned(&self, job: &str) -> String {
        let choices = self.running(job).into_iter().flat_map(|alloc| alloc.grant.images.values());
        let digit = |choice: &ImageChoice| match choice {
            ImageChoice::Pinned(image) => image.id.chars().next_back().unwrap(),
            _ => '-',
        };
        let mut digits: Vec<char> = choices.map(digit).collect();
        digits.sort_unstable();
        digits.into_iter().collect()
    }

    fn version(&self, job: &str) -> u64 {
        self.state.job(&id(job)).unwrap().current().version
    }
}

const WEB: &str = "job: web\nimage: a\nreplicas: 3\n";

#[test]
fn all_nodes_run_the_first_digest_until_a_user_asks_for_a_new_version() {
    let mut cluster = Cluster::with_images("123", true);
    cluster.run_file(WEB);
    assert_eq!(cluster.pinned("web"), "111");
    cluster.tag("444", true);
    cluster.run_file(&WEB.replace('3', "4"));
    assert_eq!(cluster.pinned("web"), "1111");
    cluster.command(Command::RestartJob { job: id("web") });
    assert_eq!(cluster.pinned("web"), "4444");
    cluster.command(Command::RollbackJob { job: id("web"), to: Some(1) });
    assert_eq!(cluster.pinned("web"), "1111");
    // A file that comes back does not bring its old image.
    cluster.run_file(&format!("{WEB}command: x\n"));
    cluster.run_file(WEB);
    assert_eq!(cluster.pinned("web"), "444");
    for _ in 0..30 {
        cluster.command(Command::RestartJob { job: id("web") });
    }
    let job = cluster.state.job(&id("web")).unwrap();
    assert_eq!(job.images.len(), job.versions.len());
}

#[test]
fn an_image_without_a_digest_is_pinned_for_each_node() {
    let mut cluster = Cluster::with_images("123", false);
    cluster.run_file(WEB);
    cluster.tag("444", false);
    cluster.run_file(&WEB.replace('3', "6"));
    assert_eq!(cluster.pinned("web"), "112233");
}

#[test]
fn pull_policy_always_is_only_pinned_by_a_revert() {
    let mut cluster = Cluster::with_images("1", true);
    cluster.run_file(&format!("{WEB}pull_policy: always\n"));
    cluster.tag("2", true);
    cluster.command(Command::RestartJob { job: id("web") });
    assert_eq!(cluster.pinned("web"), "---");
    cluster.command(Command::RollbackJob { job: id("web"), to: None });
    assert_eq!(cluster.pinned("web"), "111");
}

#[test]
fn the_cells_of_a_step_share_an_image_and_each_run_resolves_it_again() {
    let mut cluster = Cluster::with_images("123", true);
    cluster.run_file("job: web\nsteps: { a: { image: a, matrix: { i: [1, 2, 3] } } }\n");
    for (digits, expected) in [("123", "111"), ("444", "111444")] {
        cluster.tag(digits, true);
        let (inputs, trigger, by) = Default::default();
        let start = RunChange::Start { job: id("web"), inputs, trigger, by };
        cluster.command(Command::ChangeRuns(Box::new(start)));
        assert_eq!(cluster.pinned("web"), expected);
    }
}

#[test]
fn rebalancing_moves_no_replica_away_from_its_files() {
    let mut cluster = Cluster::with_images("11", true);
    cluster.silent.insert(name("n1"));
    cluster.live_through(Millis::from_secs(60));
    for (job, mounts) in [
        ("anonymous", ""),
        ("writer", "tmpfs: /data, volumes: ['/srv:/srv']"),
        ("reader", "tmpfs: /data, volumes: ['/srv:/srv:ro']"),
    ] {
        cluster.run_file(&format!("{{ job: {job}, image: a, replicas: 2, {mounts} }}"));
        assert_eq!(cluster.running(job).len(), 2, "{job}");
    }
    cluster.silent.clear();
    let spec = cluster.state.node(&name("n1")).unwrap().spec.clone();
    cluster.command(Command::RegisterNode { spec });
    let moves = crate::planner::rebalance::propose(&cluster.state, cluster.now, 10);
    assert_eq!(Vec::from_iter(moves.into_iter().map(|known| known.job)), [id("reader")]);
}

#[test]
fn a_group_returns_to_its_anonymous_volumes_unless_their_node_is_lost() {
    let mut cluster = Cluster::with_images("11", true);
    let service = |name: &str, more: &str| {
        format!(
            "---\njob: {name}\nimage: a\nreplicas: 1\nlegacy_environment: compose\nplacement: {{ together: shop }}\n{more}\n"
        )
    };
    let shop = service("app", "tmpfs: /data") + &service("db", "");
    cluster.run_file(&shop);
    assert_eq!(cluster.running("db")[0].node, name("n0"));
    cluster.command(Command::StopJob { job: id("app"), purge: false });
    cluster.command(Command::StopJob { job: id("db"), purge: false });
    // Replicas that reserve nothing prefer the emptier node.
    cluster.run_file(&format!("{WEB}placement: {{ require: [node.name == n0] }}\n"));
    cluster.run_file(&shop);
    assert_eq!(cluster.running("db")[0].node, name("n0"));
    cluster.silent.insert(name("n0"));
    cluster.live_through(Millis::from_secs(60));
    assert_eq!(cluster.running("db")[0].node, name("n1"));
    assert_eq!(cluster.state.job(&id("db")).unwrap().volumes_left_on, Some(name("n0")));

    let last = cluster.running("db")[0].id;
    assert_eq!(cluster.state.purged_volume(&id("db"), last, "/data"), None);
    cluster.command(Command::StopJob { job: id("db"), purge: true });
    let mut bytes = Vec::new();
    snapshot::write(&cluster.state, &mut bytes).unwrap();
    let read = snapshot::read(&mut &bytes[..]).unwrap();
    assert!(read.purged_volume(&id("db"), last, "/data").is_some());
    assert_eq!(read.job(&id("app")), cluster.state.job(&id("app")));
}

#[test]
fn a_replica_that_returns_with_its_node_keeps_its_anonymous_volumes_in_an_update() {
    let mut cluster = Cluster::with_images("11", true);
    cluster.run_file("job: db\nimage: a\nreplicas: 1\nlegacy_environment: compose\n");
    let first = cluster.running("db")[0].clone();
    cluster.silent.insert(first.node.clone());
    cluster.now = cluster.now + Millis::from_secs(11);
    cluster.settle();
    let other = cluster.running("db")[0].node.clone();
    assert_ne!(other, first.node);

    cluster.silent.clear();
    let spec = cluster.state.node(&first.node).unwrap().spec.clone();
    cluster.command(Command::RegisterNode { spec });
    assert_eq!(Vec::from_iter(cluster.running("db").iter().map(|it| it.id)), [first.id]);
    let job = cluster.state.job(&id("db")).unwrap();
    assert_eq!(job.volume_nodes.get(&0), Some(&first.node));

    cluster.command(Command::RestartJob { job: id("db") });
    let restarted = cluster.running("db")[0];
    assert_ne!(restarted.id, first.id);
    assert_eq!(restarted.node, first.node);
}

const CHAIN: &str = "job: db\nimage: a\nreplicas: 2\n---
job: app\nimage: a\nreplicas: 1\ndepends_on: { db: { restart: true } }\n---
job: web\nimage: a\nreplicas: 1\ndepends_on: { app: { restart: true } }\n";

#[test]
fn dependents_restart_with_their_own_image_when_all_old_replicas_have_ended() {
    let mut cluster = Cluster::with_images("1", true);
    cluster.run_file(CHAIN);
    cluster.command(Command::ScaleJob { job: id("db"), replicas: 3 });
    assert_eq!(cluster.version("app"), 1);
    cluster.tag("2", true);
    cluster.command(Command::RestartJob { job: id("db") });
    assert_eq!(["db", "app", "web"].map(|job| cluster.pinned(job)), ["222", "1", "1"]);
    for (needed, job) in [("db", "app"), ("app", "web")] {
        let new = cluster.running(job)[0];
        assert_eq!(new.version, 2);
        assert!(
            cluster.state.allocs_of(&id(needed)).all(|alloc| alloc.changed_at < new.created_at)
        );
    }
}

#[test]
fn a_job_that_needs_an_operator_is_found_through_others() {
    let mut cluster = Cluster::with_images("1", true);
    cluster.run_file(&CHAIN.replace('2', "0"));
    let blocker = |cluster: &Cluster| {
        let found = blocked_by(&cluster.state, cluster.state.job(&id("web")).unwrap());
        found.map(|(job, blocker)| (job.clone(), blocker))
    };
    assert_eq!(blocker(&cluster), Some((id("db"), Blocker::ScaledToZero)));
    for (purge, expected) in [(false, Blocker::Stopped), (true, Blocker::Missing)] {
        cluster.command(Command::StopJob { job: id("db"), purge });
        assert_eq!(blocker(&cluster), Some((id("db"), expected)));
    }
    cluster.submit(service("db", 1));
    assert_eq!(blocker(&cluster), None);
    let deployment = cluster.deployment("db").id;
    cluster.apply(Command::FailDeployment { deployment, reason: "".into(), revert: true });
    assert_eq!(blocker(&cluster), Some((id("db"), Blocker::Failed)));
}

#[test]
fn a_replica_that_stopped_for_an_update_runs_again_while_the_next_one_waits() {
    let mut cluster = Cluster::with_images("1", true);
    let web = "job: web\nimage: a\nreplicas: 1\nupdate: { order: stop-first }\n";
    cluster.run_file(web);
    cluster.apply(Command::RestartJob { job: id("web") });
    while !cluster.running("web").is_empty() {
        assert!(cluster.step(|_| AllocStatus::Running));
    }
    cluster.run_file(&format!("{web}command: x\ndepends_on: {{ migrate: completed }}\n"));
    assert_eq!(cluster.running("web")[0].version, 1);
}
