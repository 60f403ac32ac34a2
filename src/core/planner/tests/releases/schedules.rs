//! Scheduled jobs in releases: which build they run, and when.

use super::*;
use crate::jobfile::{Format, read};
use crate::model::images::image::ImageChoice;
use crate::state::runs::RunChange;

const MINUTE: Millis = Millis::from_secs(60);

fn jobs(migrate: &str, web: &str, keys: &str) -> Vec<JobSpec> {
    let text = format!(
        "{{ job: nightly, image: app, command: [report], \
           trigger: {{ cron: '*/10 * * * *', missed: none }}, {keys} }}"
    );
    let nightly = read(&text, Format::Yaml).unwrap().remove(0);
    vec![
        with_image(migration(migrate), "app"),
        with_image(migrated(app("web", web)), "app"),
        nightly,
    ]
}

impl Shop {
    /// The number of the image of each run so far.
    fn builds_of_runs(&self) -> Vec<String> {
        let number = |alloc: &Arc<Allocation>| match alloc.grant.images.values().next() {
            Some(ImageChoice::Pushed(image)) => image.short()[..2].to_owned(),
            other => format!("{other:?}"),
        };
        self.0.state.allocs_of(&id("nightly")).map(number).collect()
    }

    fn start_by_hand(&mut self) -> String {
        let (inputs, trigger, by) = Default::default();
        let start = RunChange::Start { job: id("nightly"), inputs, trigger, by };
        self.0.apply(Command::ChangeRuns(Box::new(start)));
        self.settle();
        self.builds_of_runs().pop().unwrap()
    }

    /// Until two minutes after the next time of the schedule.
    fn pass_scheduled_time(&mut self) {
        let planned = &self.0.state.runs().workflow_state(&id("nightly")).unwrap().planned;
        let end = planned[&0].next.unwrap() + MINUTE + MINUTE;
        while self.0.now < end {
            self.0.now = self.0.now + Millis::from_secs(20);
            self.settle();
        }
    }
}

#[test]
fn runs_have_the_image_of_the_live_release() {
    let mut shop = Shop::new(2);
    shop.build(jobs("a", "a", ""), 1);
    shop.build(jobs("b", "b", ""), 2);
    assert_eq!(shop.start_by_hand(), "02");
    shop.undo(2, &[]);
    shop.settle();
    assert_eq!(shop.start_by_hand(), "01");

    shop.build(jobs("crash", "c", ""), 3);
    assert_eq!(shop.start_by_hand(), "01");
    super::super::pushed_images::push(&mut shop.0, "app", 4, "amd64");
    assert_eq!(shop.start_by_hand(), "01", "a push is no release");
    shop.build(jobs("d", "slow", ""), 5);
    assert_eq!(shop.start_by_hand(), "01", "its release is still open");
}

#[test]
fn a_release_that_has_ended_without_success_gives_no_run_its_build() {
    let mut shop = Shop::new(2);
    shop.build(jobs("a", "a", ""), 1);
    shop.build(jobs("b", "slow", ""), 2);
    shop.0.submit(jobs("b", "fixed", "").remove(1));
    shop.settle();
    assert_eq!((shop.start_by_hand(), shop.live()), ("01".to_owned(), vec![1]));
    shop.build(jobs("b", "fixed", ""), 2);
    assert_eq!((shop.start_by_hand(), shop.live()), ("02".to_owned(), vec![3]));
}

#[test]
fn pull_policy_always_takes_what_the_name_stands_for() {
    let mut shop = Shop::new(2);
    shop.build(jobs("a", "a", "pull_policy: always"), 1);
    super::super::pushed_images::push(&mut shop.0, "app", 2, "amd64");
    assert_eq!(shop.start_by_hand(), "02");
}

#[test]
fn a_start_during_the_migration_is_delayed_and_gets_what_is_live_then() {
    for (status, build) in [(AllocStatus::Complete, "02"), (AllocStatus::Failed, "01")] {
        let mut shop = Shop::new(2);
        shop.build(jobs("a", "a", ""), 1);
        shop.build(jobs("slow", "b", ""), 2);
        shop.pass_scheduled_time();
        assert!(shop.builds_of_runs().is_empty());

        let run = shop.0.running("migrate")[0].clone();
        shop.0.report(&run, |report| report.status = status);
        shop.settle();
        shop.settle();
        assert_eq!(shop.builds_of_runs(), [build]);
    }
}

#[test]
fn a_run_that_has_begun_outlasts_a_release_and_its_undo() {
    let with_long_run = |migrate| {
        let mut all = jobs(migrate, migrate, "");
        all[2].each_part(|part| {
            part.tasks.iter_mut().for_each(|task| task.command = vec!["slow".into()])
        });
        all
    };
    let mut shop = Shop::new(2);
    shop.build(with_long_run("a"), 1);
    shop.start_by_hand();
    shop.build(with_long_run("crash"), 2);
    assert_eq!((shop.live(), shop.0.running("nightly").len()), (vec![3], 1));
}
