//! The application of a release, and the return to an earlier one.

use super::*;
use crate::limits::{JOB_VERSIONS_KEPT, RELEASES_RETURNABLE};
use crate::model::values::work::WorkMeter;

impl Shop {
    fn return_to(&mut self, number: u64) {
        let release = numbered_release(number);
        self.0.apply(
            ReleaseChange::Return { release, except: BTreeSet::new(), by: "ann".into() }.into(),
        );
        self.settle();
    }

    fn refusal_of_return(&self, number: u64) -> Option<UndoRefusal> {
        let state = &self.0.state;
        let undo =
            state.return_to(&numbered_release(number), &BTreeSet::new(), &WorkMeter::unlimited());
        undo.and_then(|undo| state.preview_undo(&undo, &BTreeSet::new())).err()
    }
}

#[test]
fn a_return_brings_back_all_jobs_of_a_release_and_stops_later_ones() {
    let mut shop = Shop::new(2);
    shop.deploy(application("a", "a", "a"));
    shop.deploy(vec![app("blog", "a"), app("wiki", "a")]);
    shop.run(vec![migrated(app("web", "b")), app("mail", "b")], &["worker"]);
    let members = Vec::from_iter(shop.release(3).members.keys().map(|name| name.as_str()));
    assert_eq!(members, ["mail", "migrate", "web"]);
    shop.deploy(vec![migration("crash"), migrated(app("web", "c"))]);
    assert_eq!(shop.live(), [2, 5]);
    assert_eq!(shop.refusal_of_return(4), Some(UndoRefusal::NeverLive(numbered_release(4))));
    assert_eq!(shop.refusal_of_return(5), Some(UndoRefusal::AlreadyLive(numbered_release(5))));
    shop.0.apply(Command::ScaleJob { job: id("web"), replicas: 2 });

    shop.return_to(1);
    assert_eq!(shop.serving(), ["blog a", "web a", "wiki a", "worker a"]);
    assert_eq!((shop.live(), shop.release(6).returns_to), (vec![2, 6], Some(1)));
    assert_eq!((shop.0.running("web").len(), shop.allocations("migrate")), (2, 2));
    shop.return_to(3);
    assert_eq!(shop.serving(), ["blog a", "mail b", "web b", "wiki a"]);
}

#[test]
fn the_last_ten_releases_keep_their_versions_images_and_commits() {
    let mut shop = Shop::new(2);
    for number in 1..=RELEASES_RETURNABLE as u8 {
        shop.build(vec![with_image(app("web", &number.to_string()), "app")], number);
    }
    for number in 0..2 * JOB_VERSIONS_KEPT {
        shop.0.submit(with_image(app("web", &format!("patch {number}")), "app"));
    }
    assert!(shop.0.state.release_of(&id("web")).is_none());
    shop.return_to(1);
    assert_eq!(shop.serving(), ["web 1"]);
    let state = &shop.0.state;
    assert_eq!(state.release_of(&id("web")).unwrap().checkout, shop.release(1).checkout);
    let named = state.pushed_images().named(&Default::default(), "app").unwrap();
    assert!(named.short().starts_with("01"), "the name is back too: {named:?}");
}

#[test]
fn a_new_job_with_the_name_of_a_purged_member_is_not_taken_for_it() {
    let mut shop = Shop::new(2);
    shop.deploy(vec![app("web", "a"), app("worker", "a")]);
    shop.deploy(vec![app("web", "b"), app("worker", "a")]);
    shop.0.apply(Command::StopJob { job: id("worker"), purge: true });
    shop.settle();
    shop.deploy(vec![app("web", "b"), app("worker", "new")]);
    assert_eq!(shop.refusal_of_return(2), Some(UndoRefusal::Purged(id("worker"))));
}

#[test]
fn the_name_of_an_added_job_returns_with_one_that_has_the_same_build() {
    let mut shop = Shop::new(2);
    shop.build(vec![with_image(app("web", "a"), "app")], 1);
    let image =
        |shop: &Shop, name| shop.0.state.pushed_images().named(&Default::default(), name).cloned();
    let first = image(&shop, "app");
    let names = ["app:latest", "worker:latest"];
    names.iter().for_each(|name| super::super::pushed_images::push(&mut shop.0, name, 2, "amd64"));
    let built = names.map(|name| (name.to_owned(), image(&shop, name).unwrap()));
    let built = [(Default::default(), built.into())].into();
    let jobs =
        vec![with_image(app("web", "b"), "app"), with_image(app("worker", "crash"), "worker")];
    shop.ship(jobs, ReleaseSubmission { built, ..Default::default() });
    assert_eq!(names.map(|name| image(&shop, name)), [first.clone(), first]);
}

#[test]
fn a_scaled_number_outlasts_files_without_one_and_returns_with_an_undo() {
    let owned = |code| JobSpec { replicas_owner: Some("scale".to_owned()), ..app("web", code) };
    let mut shop = Shop::new(2);
    shop.deploy(vec![owned("a")]);
    shop.0.apply(Command::ScaleJob { job: id("web"), replicas: 3 });
    shop.deploy(vec![owned("b")]);
    assert_eq!(shop.0.running("web").len(), 3);
    shop.deploy(vec![app("web", "b")]);
    assert_eq!(shop.0.running("web").len(), 1);
    shop.undo(3, &[]);
    shop.settle();
    assert_eq!(shop.0.running("web").len(), 3);
}

#[test]
fn a_job_that_was_to_leave_is_part_of_the_undo() {
    let mut shop = Shop::new(2);
    shop.deploy(vec![app("web", "a"), app("worker", "a")]);
    let removal = ReleaseSubmission { removes: vec![id("web")], ..Default::default() };
    shop.ship(vec![app("site", "b"), app("worker", "crash")], removal);
    let members = Vec::from_iter(shop.release(3).members.keys().map(|name| name.as_str()));
    assert_eq!(members, ["web", "worker"]);
}
