//! Pushed images: uploads, quota, pins, removal, expiry and restores.

use super::*;
use crate::jobfile::{Format, read};
use crate::limits::{
    IMAGE_EXPRESSION_NAMES_KEPT, IMAGE_KEPT_MS, IMAGE_NAMES_MAX, IMAGE_UPLOAD_KEPT_MS,
};
use crate::model::images::image::{ImageConfig, ImageUpdate};
use crate::model::images::pushed::{BlobDigest, ImageManifest, PushedImage};
use crate::model::projects::project::SettingsPatch;
use crate::model::projects::quota::Measure;
use crate::state::projects::ProjectChange;

const AMD64: &str = "linux/amd64";

fn project() -> ProjectName {
    ProjectName::default()
}

fn digest(number: u8) -> BlobDigest {
    BlobDigest([number; 32])
}

fn image(number: u8) -> PushedImage {
    PushedImage([(AMD64.to_owned(), digest(number))].into())
}

fn reserve(number: u8, bytes: u64) -> Command {
    ImageChange::Reserve { project: project(), digest: digest(number), bytes }.into()
}

fn stored(number: u8) -> Command {
    ImageChange::Stored { project: project(), digest: digest(number), bytes: 10 }.into()
}

fn release(number: u8) -> Command {
    ImageChange::Release { project: project(), digest: digest(number) }.into()
}

/// The image whose config is blob `number`, and whose only layer is blob 0.
fn put(name: &str, number: u8) -> Command {
    let declared = ImageConfig::default();
    let manifest = ImageManifest { platform: AMD64.into(), layers: vec![digest(0)], declared };
    let images = vec![(digest(number), manifest)];
    ImageChange::Put { project: project(), name: name.into(), images, checkout: None }.into()
}

fn push(name: &str, number: u8) -> [Command; 5] {
    [reserve(0, 10), stored(0), reserve(number, 10), stored(number), put(name, number)]
}

fn remove(name: &str, force: bool) -> Command {
    ImageChange::Remove { project: project(), name: name.into(), force }.into()
}

fn expire() -> Command {
    ImageChange::Expire { project: project() }.into()
}

fn quota(bytes: u64) -> Command {
    let edit = SettingsPatch { max: [(Measure::Images, Some(bytes))].into(), ..Default::default() };
    Command::ChangeProject { project: project(), change: ProjectChange::Set(edit.into()) }
}

fn submit_with(text: &str, update: Option<ImageUpdate>) -> Command {
    let spec = read(text, Format::Yaml).unwrap().remove(0);
    let spec = JobSpec { image_update: update.map(Box::new), ..spec };
    Command::SubmitJob { spec: Arc::new(spec), if_version: None }
}

fn web(name: &str) -> Command {
    submit_with(&format!("job: web\nimage: {name}\nreplicas: 1\n"), None)
}

fn web_exactly(number: u8) -> Command {
    let update = ImageUpdate { pushed: vec![("app".into(), image(number))], ..Default::default() };
    submit_with("job: web\nimage: app\nreplicas: 1\n", Some(update))
}

pub(super) fn arb_change() -> impl Strategy<Value = Command> {
    (0..9_u8, 0..2_u8).prop_map(|(what, number)| match what {
        0 | 1 => reserve(number, 10),
        2 | 3 => stored(number),
        4 => put("app", number),
        5 => release(number),
        6 => remove("app", number == 0),
        7 => web_exactly(number),
        _ => web("app"),
    })
}

#[track_caller]
fn apply(state: &mut State, commands: impl IntoIterator<Item = Command>) {
    for applied in run(state, commands) {
        applied.reply.unwrap();
    }
}

#[track_caller]
fn refusal(state: &mut State, command: Command) -> String {
    let before = state.pushed_images().project(&project()).cloned();
    let message = run(state, [command]).remove(0).reply.unwrap_err().message;
    assert_eq!(state.pushed_images().project(&project()), before.as_ref());
    message
}

fn blobs(state: &State) -> Vec<u8> {
    let own = state.pushed_images().project(&project());
    own.into_iter().flat_map(|own| own.blobs.keys()).map(|digest| digest.0[0]).collect()
}

/// The current version of a job, and the number of its pushed image.
fn pinned(state: &State, job: &str) -> (u64, Option<u8>) {
    let job = state.job(&id(job)).unwrap();
    let version = job.current().version;
    (version, job.pushed_of(version).values().next().map(|image| image.0[AMD64].0[0]))
}

/// Applies an expiry after this time; returns whether the planner would have proposed it.
fn expire_after(state: &mut State, milliseconds: u64) -> bool {
    let stamp =
        Stamp { index: state.stamp().index + 1, at: state.stamp().at + Millis(milliseconds) };
    let is_due = state.projects_with_expired_images(stamp.at).next().is_some();
    state.apply(stamp, &expire().into()).reply.unwrap();
    is_due
}

#[test]
fn a_name_is_only_set_when_all_its_blobs_are_stored_in_its_project() {
    let mut state = State::newest();
    assert!(refusal(&mut state, stored(0)).contains("push the image again"));
    apply(&mut state, [reserve(0, 10), reserve(1, 10), stored(1)]);
    let other = || "other".parse::<ProjectName>().unwrap();
    let theirs = [
        ImageChange::Reserve { project: other(), digest: digest(0), bytes: 10 },
        ImageChange::Stored { project: other(), digest: digest(0), bytes: 10 },
    ];
    apply(&mut state, theirs.map(Command::from));
    assert!(refusal(&mut state, put("app", 1)).contains(&digest(0).to_string()));
    apply(&mut state, [stored(0), put("docker.io/library/app", 1)]);
    assert_eq!(state.pushed_images().named(&project(), "app:latest"), Some(&image(1)));
    assert_eq!(state.pushed_images().named(&other(), "app"), None);
    let read = snapshot::read(&mut bytes_of(&state).as_slice()).unwrap();
    assert!(read.pushed_images().projects().eq(state.pushed_images().projects()));
}

#[test]
fn uploads_count_for_the_quota_until_they_fail_or_expire() {
    let mut state = State::newest();
    apply(&mut state, [reserve(0, 10), stored(0), quota(100), reserve(1, 60)]);
    assert!(refusal(&mut state, reserve(2, 60)).contains("quota"));
    assert!(refusal(&mut state, reserve(1, 91)).contains("quota"));
    apply(&mut state, [release(0), release(1), reserve(2, 60)]);
    assert_eq!(state.reserved_by(&project(), Measure::Images), 70);
    // A repair needs no quota.
    apply(&mut state, [quota(1), reserve(0, 10)]);
    assert!(expire_after(&mut state, IMAGE_UPLOAD_KEPT_MS));
    assert_eq!(blobs(&state), [0]);
}

#[test]
fn a_version_keeps_its_image_and_a_rollback_returns_to_it() {
    let mut state = State::newest();
    apply(&mut state, push("app", 1));
    apply(&mut state, [web("app")]);
    apply(&mut state, push("app", 2));
    apply(&mut state, [Command::ScaleJob { job: id("web"), replicas: 2 }, web("app")]);
    assert_eq!(pinned(&state, "web"), (3, Some(1)));
    apply(&mut state, [Command::RestartJob { job: id("web") }]);
    assert_eq!(pinned(&state, "web"), (4, Some(2)));
    apply(&mut state, [Command::RollbackJob { job: id("web"), to: Some(1) }]);
    assert_eq!(pinned(&state, "web"), (5, Some(1)));
}

#[test]
fn an_image_from_which_a_job_went_back_returns_only_if_it_is_named() {
    let mut state = State::newest();
    let restart = || Command::RestartJob { job: id("web") };
    let stop = || Command::StopJob { job: id("web"), purge: false };
    apply(&mut state, push("app", 1));
    apply(&mut state, [web("app")]);
    apply(&mut state, push("app", 2));
    apply(&mut state, [web_exactly(2), Command::RollbackJob { job: id("web"), to: Some(1) }]);
    // Sources and steps submit without an update.
    let changed = || submit_with("job: web\nimage: app\nreplicas: 1\ncommand: other\n", None);
    for command in [restart(), stop(), restart(), changed(), stop(), changed()] {
        apply(&mut state, [command]);
        assert_eq!(pinned(&state, "web").1, Some(1));
    }
    apply(&mut state, [web_exactly(2)]);
    assert_eq!(pinned(&state, "web").1, Some(2));
}

#[test]
fn a_stopped_job_starts_with_its_image_and_never_with_that_of_a_registry() {
    let mut state = State::newest();
    let start = || Command::RestartJob { job: id("web") };
    let stop = || Command::StopJob { job: id("web"), purge: false };
    apply(&mut state, push("app", 1));
    apply(&mut state, [web("app"), stop()]);
    apply(&mut state, push("app", 2));
    apply(&mut state, [start()]);
    assert_eq!(pinned(&state, "web"), (2, Some(1)));
    apply(&mut state, [stop(), remove("app", true), start()]);
    assert_eq!(state.job(&id("web")).unwrap().pushed_of(3)["app"], PushedImage::default());
    apply(&mut state, [stop()]);
    apply(&mut state, push("app", 3));
    apply(&mut state, [start()]);
    assert_eq!(pinned(&state, "web"), (4, Some(3)));
}

#[test]
fn exact_digests_win_over_a_later_push_and_a_repeat_makes_no_version() {
    let mut state = State::newest();
    apply(&mut state, push("app", 1).into_iter().chain(push("app", 2)));
    apply(&mut state, [web_exactly(1), web_exactly(1)]);
    assert_eq!(pinned(&state, "web"), (1, Some(1)));
    apply(&mut state, [web_exactly(2)]);
    assert_eq!(pinned(&state, "web"), (2, Some(2)));
    assert!(refusal(&mut state, web_exactly(3)).contains("push it again"));
}

#[test]
fn only_a_pull_of_a_name_with_a_registry_passes_over_a_pushed_image() {
    for (name, expected) in [("app", Some(1)), ("r.example.org/app", None)] {
        let mut state = State::newest();
        apply(&mut state, push(name, 1));
        let pull = Some(ImageUpdate { pull: true, ..Default::default() });
        let text = format!("job: web\nimage: {name}\nreplicas: 1\n");
        apply(&mut state, [web(name), submit_with(&text, pull)]);
        assert_eq!(pinned(&state, "web").1, expected);
    }
}

#[test]
fn a_batch_job_with_a_new_image_has_a_new_definition() {
    let mut state = State::newest();
    let stop = || Command::StopJob { job: id("migrate"), purge: false };
    let migrate = || submit_with("job: migrate\nimage: app\n", None);
    let definition = |state: &State| state.job(&id("migrate")).unwrap().current().submitted_as();
    apply(&mut state, push("app", 1));
    apply(&mut state, [migrate(), stop(), migrate(), stop()]);
    assert_eq!(definition(&state), 1);
    apply(&mut state, push("app", 2));
    apply(&mut state, [migrate()]);
    assert_eq!((definition(&state), pinned(&state, "migrate")), (3, (3, Some(2))));
}

#[test]
fn a_removal_spares_what_is_in_use_and_frees_the_rest_at_once() {
    let mut state = State::newest();
    apply(&mut state, push("app", 1).into_iter().chain(push("next", 2)));
    apply(&mut state, [web("app")]);
    assert!(refusal(&mut state, remove("app", true)).contains("in use by job"));
    apply(&mut state, [web("next")]);
    let users = state.users_by_image(&project());
    assert_eq!(Vec::from_iter(&users[&digest(1)]), [(&id("web"), &false)]);
    assert!(refusal(&mut state, remove("app", false)).contains("--force"));
    apply(&mut state, [remove("app", true)]);
    assert_eq!(blobs(&state), [0, 2]);
    let back = Command::RollbackJob { job: id("web"), to: Some(1) };
    assert!(refusal(&mut state, back).contains("push it again"));
}

#[test]
fn an_image_expires_after_a_day_unless_a_version_needs_it_and_its_name_stays() {
    let mut state = State::newest();
    apply(&mut state, push("app", 1));
    apply(&mut state, [web("app")]);
    apply(
        &mut state,
        [("app", 2), ("app", 3), ("old", 4)].into_iter().flat_map(|(name, n)| push(name, n)),
    );
    assert!(!expire_after(&mut state, IMAGE_KEPT_MS - 60_000));
    assert_eq!(blobs(&state), [0, 1, 2, 3, 4]);
    assert!(expire_after(&mut state, 60_000));
    assert_eq!(blobs(&state), [0, 1, 3], "the pinned image, and that of the name");
    assert_eq!(state.pushed_images().named(&project(), "old"), Some(&PushedImage::default()));
    assert!(!expire_after(&mut state, IMAGE_KEPT_MS));
}

#[test]
fn the_newest_names_that_an_expression_may_give_do_not_expire() {
    let mut state = State::newest();
    let flow = "job: flow\ninputs: { tag: { type: string } }\n\
                steps: { a: { image: 'docker.io/app:${{ inputs.tag }}' } }\n";
    apply(&mut state, [submit_with(flow, None)]);
    apply(&mut state, push("app:old", 1));
    expire_after(&mut state, 1000);
    apply(&mut state, push("app:0", 2));
    apply(&mut state, (1..IMAGE_EXPRESSION_NAMES_KEPT).map(|n| put(&format!("app:{n}"), 2)));
    apply(&mut state, push("application", 3));
    expire_after(&mut state, IMAGE_KEPT_MS);
    assert_eq!(blobs(&state), [0, 2]);
}

#[test]
fn a_pin_of_an_expired_name_gives_way_to_a_new_push() {
    let mut state = State::newest();
    apply(&mut state, push("app", 1));
    expire_after(&mut state, IMAGE_KEPT_MS);
    apply(&mut state, [web("app")]);
    apply(&mut state, push("app", 2));
    let mut spec = (**state.job(&id("web")).unwrap().spec()).clone();
    spec.tasks[0].resources.cpu_reserved = Some(7);
    let resize = Command::ResizeJob { spec: Arc::new(spec), if_version: 1, marathon: None };
    apply(&mut state, [resize]);
    assert_eq!(pinned(&state, "web"), (2, Some(2)));
}

#[test]
fn an_expired_name_gives_way_at_the_limit() {
    let mut state = State::newest();
    apply(&mut state, push("old", 1));
    expire_after(&mut state, IMAGE_KEPT_MS);
    apply(&mut state, push("app:0", 2));
    apply(&mut state, (1..IMAGE_NAMES_MAX).map(|number| put(&format!("app:{number}"), 2)));
    assert_eq!(state.pushed_images().named(&project(), "old"), None);
    assert!(refusal(&mut state, put("more", 2)).contains("image names"));
}

#[test]
fn a_restored_project_runs_the_images_of_its_snapshot() {
    let mut state = State::newest();
    apply(&mut state, push("app", 1));
    apply(&mut state, [web("app")]);
    apply(&mut state, push("app", 2));
    let saved = state.of_project(&project()).unwrap();
    apply(&mut state, push("app", 3));
    apply(&mut state, [web_exactly(3)]);
    let restored =
        state.after_restore(&saved, &RestoreOptions::default(), state.stamp().at).unwrap();
    assert_eq!(pinned(&restored, "web"), (3, Some(1)));
    assert_eq!(restored.pushed_images().named(&project(), "app"), Some(&image(2)));
    assert_eq!(blobs(&restored), [0, 1, 2, 3]);
}
