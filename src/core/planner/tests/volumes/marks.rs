//! The agent of n0 returns with an older copy of its data directory.

use super::*;
use crate::state::volumes::VolumeCopy;

fn list_marks(site: &mut Site, marks: &[u64]) {
    let state = &site.cluster.state;
    let copy = on("n0");
    let mark = state.compare_marks(&data(), &copy, marks);
    let listing = VolumeListing {
        node: copy.node.clone(),
        agent_id: state.node(&copy.node).unwrap().agent_id,
        since: state.stamp().index,
        has_containers: true,
        has_processes: true,
        mounts: Vec::new(),
        volumes: vec![FoundVolume { mark, ..site.found(&copy) }],
    };
    site.cluster.apply(VolumeChange::Listed(listing).into());
}

fn record(site: &Site) -> VolumeCopy {
    site.cluster.state.volumes().get(&data()).unwrap().copies.get(&on("n0")).unwrap().clone()
}

fn reset(site: &mut Site) {
    site.cluster.apply(VolumeChange::Reset { id: data(), copies: vec![on("n0")] }.into());
}

#[test]
fn a_copy_is_replaced_while_its_agent_lacks_the_last_mark() {
    let mut site = Site::with_db();
    let grant = |site: &Site| site.cluster.state.assignments(&on("n0").node).remove(0).grant;
    let generation = grant(&site).generation;
    list_marks(&mut site, &[3, 5]);
    assert_eq!(grant(&site).volumes[0].mark.map(|mark| mark.at), Some(5));
    assert_eq!(grant(&site).generation, generation, "a new mark causes no order");

    // A listing without marks proves nothing.
    site.list(&on("n0").node);
    assert!(!record(&site).is_gone());
    for marks in [&[3][..], &[3, 7][..]] {
        list_marks(&mut site, marks);
        assert!(record(&site).is_gone());
        assert!(site.cluster.state.has_only_older_data(&on("n0").node));
    }
    list_marks(&mut site, &[3, 5, 9]);
    assert!(!site.cluster.state.has_only_older_data(&on("n0").node));
    assert!(!record(&site).is_gone());
}

#[test]
fn one_reset_accepts_a_rolled_back_copy_or_another_in_its_place() {
    for identity in [None, Some(VolumeIdentity::assigned("other"))] {
        let mut site = Site::with_db();
        list_marks(&mut site, &[3, 5]);
        list_marks(&mut site, &[3]);
        site.disks.extend(identity.map(|identity| (on("n0"), identity)));
        list_marks(&mut site, &[3]);
        assert!(record(&site).is_gone());
        let wait = site.cluster.state.data_node(&db("n0").id(), &db("n0"), 0).unwrap_err();
        let text = wait.to_string();
        assert_eq!(
            text.contains("older copy of its data"),
            record(&site).is_rolled_back(),
            "{text}"
        );
        assert_ne!(text.contains("orch volume recover"), record(&site).is_rolled_back(), "{text}");
        reset(&mut site);
        list_marks(&mut site, &[3]);
        assert!(!record(&site).is_gone());
    }
}
