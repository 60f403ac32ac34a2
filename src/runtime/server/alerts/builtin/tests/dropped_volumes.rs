//! The rule on data that a job has left behind.

use super::Scenario;
use crate::model::volumes::volume::VolumeId;
use crate::state::volumes::{CopyId, VolumeChange};

#[test]
fn a_replaced_volume_fires_until_it_is_removed_also_if_its_job_is_stopped() {
    let mut scenario = Scenario::new(&[]);
    scenario.register("n1");
    scenario.submit("db", "replicas: 1\nvolumes: ['old:d']");
    scenario.run();
    scenario.quiet("VolumeDropped");

    scenario.submit("db", "replicas: 1\nvolumes: ['new:d']");
    assert_eq!(
        scenario.fires("VolumeDropped").annotations["summary"],
        "web: volume old has data that no job mounts any more"
    );
    scenario.stop();
    scenario.wait(60);
    scenario.fires("VolumeDropped");

    let id = VolumeId { name: "old".into(), is_process: true };
    let copy = CopyId { node: "n1".parse().unwrap(), number: 0 };
    scenario.apply(VolumeChange::Removed { id, copy }.into());
    scenario.quiet("VolumeDropped");
}
