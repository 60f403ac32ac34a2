//! The volumes of separate applications.

use std::sync::Arc;

use orch_git::memory::MemoryRepository;

use crate::check::CommitTrial;
use crate::check::tests::trial;
use crate::env::work::Cancellation;
use crate::files;
use crate::jobfile::{Format, read};
use crate::model::jobs::allocation::{AllocReport, AllocStatus, Health, TaskState};
use crate::model::name::JobId;
use crate::model::nodes::node::Node;
use crate::model::sources::source::{SourceSpec, SyncRequest};
use crate::model::time::Millis;
use crate::model::volumes::volume::{VolumeId, VolumeIdentity};
use crate::planner::{PlanInputs, PlanScope, plan};
use crate::repository::CommitContents;
use crate::state::Command;
use crate::state::sources::{ItemContent, SourceAction};
use crate::state::volumes::{FoundVolume, VolumeChange};

/// The Compose file in a folder, whose service `db` has one volume.
fn application(folder: &str, volume: &str) -> (String, String) {
    let text = format!(
        "services: {{ db: {{ image: a, scale: 0, volumes: ['{volume}:/d'] }} }}\n\
         volumes:\n  {volume}:\n"
    );
    (format!("{folder}/compose.yaml"), text)
}

fn edited((file, text): (String, String), from: &str, to: &str) -> (String, String) {
    (file, text.replace(from, to))
}

impl CommitTrial {
    /// A source with `--separate` that has applied these files.
    fn separate(applied: &[(String, String)]) -> Self {
        let mut trial = trial();
        let mut node = Node::example("n0").spec;
        node.version = "0.4.0".into();
        trial.apply(Command::RegisterNode { spec: node }).unwrap();
        let spec = Arc::new(SourceSpec { separate: true, ..SourceSpec::default() });
        trial.apply(SourceAction::Put(spec).on(&trial.id)).unwrap();
        trial.source = trial.state.sources().get(&trial.id).unwrap().clone();
        for write in &trial.contents(applied).wanted {
            trial.state.try_item_write(&trial.id, write, trial.now).unwrap();
        }
        trial.source = trial.state.sources().get(&trial.id).unwrap().clone();
        let files = trial.contents(applied).defining_files();
        Arc::make_mut(&mut trial.source).files = Some(files);
        trial
    }

    fn contents(&self, texts: &[(String, String)]) -> CommitContents {
        let texts = Vec::from_iter(texts.iter().map(|(file, text)| (file.as_str(), text.as_str())));
        let mut repository = MemoryRepository::default();
        let commit = repository.commit("main", "one", &texts);
        let checkout = repository.checkout(commit).unwrap();
        let found = files::read(&checkout, &self.id, &self.source.spec).unwrap();
        let mut contents = CommitContents {
            applications: found.applications,
            missing: found.missing,
            ..CommitContents::default()
        };
        Arc::make_mut(&mut contents.commit).id = "abc".into();
        for job in found.jobs {
            contents.add(ItemContent::Job(job.value.into()), job.file, job.line);
        }
        contents
    }

    /// Lets a job without a label of Compose write to a volume.
    fn start_writer(&mut self, job: &str, volume: &str) -> JobId {
        let text = format!("{{ job: {job}, image: a, replicas: 1, volumes: ['{volume}:/d'] }}");
        let spec = Arc::new(read(&text, Format::Yaml).unwrap().remove(0));
        self.apply(Command::SubmitJob { spec: spec.clone(), if_version: None }).unwrap();
        let inputs =
            PlanInputs { now: self.now, node_timeout: Millis(10_000), ..PlanInputs::default() };
        let scope = PlanScope { all: true, ..PlanScope::default() };
        for command in plan(&self.state, &inputs, &scope).commands {
            // An earlier command of the same plan can outdate this one.
            drop(self.apply(command));
        }
        let job = spec.id();
        let alloc = self.state.live_of(&job).next().unwrap().clone();
        let task = TaskState { started_at: Some(self.now), ..TaskState::default() };
        let reports = vec![AllocReport {
            id: alloc.id,
            generation: alloc.grant.generation,
            status: AllocStatus::Running,
            health: Health::Healthy,
            ready: true,
            tasks: [(spec.tasks[0].name.clone(), task)].into(),
            message: String::new(),
            kind: None,
        }];
        let agent_id = self.state.node(&alloc.node).unwrap().agent_id;
        self.apply(Command::ReportAllocs { node: alloc.node.clone(), agent_id, reports }).unwrap();
        job
    }

    /// Purges such a job, so that only the volume's record shows it.
    fn leave_data(&mut self, job: &str, volume: &str) {
        let job = self.start_writer(job, volume);
        self.apply(Command::StopJob { job, purge: true }).unwrap();
    }

    /// The problems and the warnings of a commit.
    fn check(&mut self, texts: &[(String, String)]) -> (String, String) {
        let before = self.state.clone();
        let contents = self.contents(texts);
        let plan = self.run(&contents, &Cancellation::default()).unwrap();
        self.state = before;
        (plan.problems.iter().map(ToString::to_string).collect(), plan.warnings.concat())
    }
}

#[test]
fn separate_applications_get_no_volume_of_the_same_spelling() {
    let both = [application("shop_eu", "data"), application("shop", "eu_data")];
    let shared = "share the volume default.shop_eu_data";
    let taken = "volume default.shop_eu_data is also that of job shop-eu-db";
    let (problems, _) = CommitTrial::separate(&[]).check(&both);
    assert!(problems.contains(shared) && !problems.contains("--separate"), "{problems}");

    let mut trial = CommitTrial::separate(&both[..1]);
    assert!(trial.check(&both).0.contains(shared));
    assert!(trial.check(&both[1..]).0.contains(taken));
    assert_eq!(trial.check(&[edited(both[0].clone(), "db:", "pg:")]).0, "");
    let external = "eu_data: { external: true, name: default.shop_eu_data }\n";
    let sharing = edited(both[1].clone(), "eu_data:\n", external);
    assert_eq!(trial.check(&[both[0].clone(), sharing]).0, "");
    trial.id.name = "other".parse().unwrap();
    trial.apply(SourceAction::Put(trial.source.spec.clone()).on(&trial.id)).unwrap();
    trial.source = trial.state.sources().get(&trial.id).unwrap().clone();
    assert!(trial.check(&[edited(both[0].clone(), "db:", "pg:")]).0.contains(taken));

    let (problems, warnings) = CommitTrial::separate(&both).check(&both);
    assert!(problems.is_empty() && warnings.contains(shared), "{problems} {warnings}");
}

#[test]
fn applications_with_similar_names_can_share_a_volume_by_its_name() {
    let both = ["shop", "shop-admin"].map(|folder| {
        edited(application(folder, "data"), "data:\n", "data: { name: default.shop_data }\n")
    });
    assert_eq!(CommitTrial::separate(&[]).check(&both).0, "");
}

#[test]
fn an_application_gets_no_data_that_another_one_has_left() {
    for (former, volume, folder, key, is_refused) in [
        ("shop-eu-db", "default.shop_eu_data", "shop", "eu_data", true),
        ("shop-db", "default.shop_eu_data", "shop_eu", "data", true),
        ("shop-eu-db", "default.shop_eu_data", "shop_eu", "data", false),
        ("shop-pg", "default.shop_eu_data", "shop", "eu_data", true),
    ] {
        let mut trial = CommitTrial::separate(&[]);
        trial.leave_data(former, volume);
        let file = application(folder, key);
        let (problems, _) = trial.check(std::slice::from_ref(&file));
        let refusal = format!("volume {volume} has data of job {former}");
        assert_eq!(problems.contains(&refusal), is_refused, "{former} {folder}: {problems}");
        let external = format!("{key}: {{ external: true, name: {volume} }}\n");
        assert_eq!(trial.check(&[edited(file, &format!("{key}:\n"), &external)]).0, "");
    }
}

#[test]
fn a_renamed_folder_waits_for_a_confirmation_before_it_starts_on_an_empty_volume() {
    let wiki = application("my_wiki", "data");
    let docs = application("docs", "data");
    let mut trial = CommitTrial::separate(std::slice::from_ref(&wiki));
    assert_eq!(trial.check(std::slice::from_ref(&docs)).0, "", "there is no data yet");
    let volume = FoundVolume {
        id: VolumeId { name: "default.my_wiki_data".into(), is_process: false },
        number: 0,
        project: Default::default(),
        identity: VolumeIdentity::assigned("n0"),
        size: None,
        has_driver: false,
        sent_to: None,
        mark: None,
        stamp: None,
    };
    trial.apply(VolumeChange::Restored { node: "n0".parse().unwrap(), volume }.into()).unwrap();
    let renamed = [
        docs.clone(),
        edited(docs.clone(), "image: a", "image: b"),
        edited(docs.clone(), ":/d", ":/other"),
        application("my-wiki", "data"),
        application("my_wiki", "rows"),
    ];
    for file in renamed.chunks(1) {
        let (problems, _) = trial.check(file);
        assert!(problems.contains("volume default.my_wiki_data"), "{file:?}: {problems}");
        assert!(
            problems.ends_with("sync git -p default --commit abc --accept-empty"),
            "{problems}"
        );
    }
    for harmless in [
        vec![wiki, docs.clone()],
        vec![edited(docs.clone(), "services:", "name: my_wiki\nservices:")],
        vec![edited(docs, "data:\n", "data: { name: default.my_wiki_data }\n")],
    ] {
        assert_eq!(trial.check(&harmless).0, "", "{harmless:?}");
    }
    let request = SyncRequest { prune: true, ..SyncRequest::default() };
    Arc::make_mut(&mut trial.source).request = Some(request);
    assert!(trial.check(&renamed[..1]).0.ends_with("--prune --accept-empty"));
    let request = SyncRequest { accept_empty: true, ..SyncRequest::default() };
    Arc::make_mut(&mut trial.source).request = Some(request);
    for file in renamed.chunks(1) {
        assert_eq!(trial.check(file).0, "");
    }
}

#[test]
fn another_folder_of_the_same_name_gets_the_data_only_with_a_service_in_common() {
    let first = application("team1/blog", "data");
    let moved = application("team2/blog", "data");
    let other = edited(moved.clone(), "db:", "web:");
    for (applied, former) in [(vec![first.clone()], "blog-old"), (Vec::new(), "blog-db")] {
        let mut trial = CommitTrial::separate(&applied);
        trial.leave_data(former, "default.blog_data");
        let (problems, _) = trial.check(std::slice::from_ref(&other));
        let refusal = format!("volume default.blog_data has data of job {former}");
        assert!(problems.contains(&refusal) && problems.contains("external: true"), "{problems}");
        assert_eq!(trial.check(std::slice::from_ref(&moved)).0, "");
        if !applied.is_empty() {
            assert_eq!(trial.check(&[edited(first.clone(), "db:", "web:")]).0, "");
        }
    }
}

#[test]
fn a_rename_over_two_commits_gets_a_warning() {
    let mut trial = CommitTrial::separate(&[]);
    trial.leave_data("wiki-db", "default.wiki_data");
    let (problems, warnings) = trial.check(&[application("docs", "data")]);
    let unused = "no job uses the data in volume default.wiki_data";
    assert!(problems.is_empty() && warnings.contains(unused), "{problems} {warnings}");
}

#[test]
fn pruning_names_the_volume_that_no_job_uses_any_more() {
    let both = [application("k1", "data"), application("copy", "data")];
    let mut trial = CommitTrial::separate(&both);
    trial.leave_data("filler", "default.k1_data");
    let unused = "job k1-db is pruned, and its volume default.k1_data keeps data";
    assert!(!trial.check(&both[1..]).1.contains(unused), "it is only orphaned");
    let request = SyncRequest { prune: true, ..SyncRequest::default() };
    Arc::make_mut(&mut trial.source).request = Some(request);
    let (problems, warnings) = trial.check(&both[1..]);
    assert!(problems.is_empty() && warnings.contains(unused), "{problems} {warnings}");
    let renamed = [edited(both[0].clone(), "db:", "pg:"), both[1].clone()];
    assert!(!trial.check(&renamed).1.contains(unused));
}

#[test]
fn a_commit_that_empties_a_variable_of_a_running_job_needs_a_confirmation() {
    let service = "services: { db: { image: a, scale: 0, environment: { KEY: '${KEY}' } } }";
    let file = ("shop/compose.yaml".to_owned(), service.to_owned());
    let dot_env = |text: &str| ("shop/.env".to_owned(), text.to_owned());
    let mut trial = CommitTrial::separate(&[file.clone(), dot_env("KEY=live")]);
    let without = [file.clone()];
    let (problems, _) = trial.check(&without);
    assert!(problems.contains("would lose the value of KEY"), "{problems}");
    assert!(problems.ends_with("--commit abc --accept-empty"), "{problems}");
    assert_eq!(trial.check(&[file, dot_env("KEY=")]).0, "");
    assert_eq!(CommitTrial::separate(&without).check(&without).0, "");
    let request = SyncRequest { accept_empty: true, ..SyncRequest::default() };
    Arc::make_mut(&mut trial.source).request = Some(request);
    assert_eq!(trial.check(&without).0, "");
}

#[test]
fn a_commit_adds_no_writer_to_the_volume_of_another_service() {
    let mut trial = CommitTrial::separate(&[]);
    trial.start_writer("web", "uploads");
    let file = |keys: &str| {
        let mount = format!("{{ source: uploads, target: /d, {keys} }}");
        let text = format!("{{ job: worker, image: b, replicas: 1, volumes: [{mount}] }}");
        [("worker.yaml".to_owned(), text)]
    };
    let (problems, _) = trial.check(&file(""));
    assert!(problems.contains("web writes to volume uploads too"), "{problems}");
    assert_eq!(trial.check(&file("writers: many")).0, "");
}
