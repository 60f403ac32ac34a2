//! An operator chooses among the copies of `data`.

use super::*;

fn running_db() -> Site {
    let mut site = Site::new();
    assert_eq!(site.run(db("n0")), ["n0"]);
    site
}

fn refusal(site: &Site, node: &str) -> String {
    let choice = site.cluster.state.plan_choice(&data(), &on(node).node, &Default::default());
    choice.unwrap_err().to_string()
}

fn recorded_nodes(site: &Site) -> Vec<String> {
    let copies = site.cluster.state.volumes().get(&data()).unwrap().copies.keys();
    copies.map(|copy| copy.node.to_string()).collect()
}

#[test]
fn a_group_changes_to_a_chosen_copy_and_back_and_nothing_expires() {
    let mut site = Site::new();
    let group = "placement: { together: shop, prefer: [{ 'node.name == n0': 100 }] }";
    site.run(with_data("db", "", &format!("replicas: 1, {group}")));
    site.run(plain("app", group));
    site.restore_copy("n1");
    for node in ["n1", "n0"] {
        site.choose(node);
        site.settle();
        assert_eq!([site.nodes("db"), site.nodes("app")], [[node]; 2]);
        site.cluster.now = site.cluster.now + DAY + DAY;
        site.lead();
        assert_eq!(recorded_nodes(&site), ["n0", "n1"]);
    }
}

#[test]
fn a_choice_ends_the_wait_of_jobs_that_have_had_no_copy() {
    let mut site = Site::new();
    ["n0", "n1"].into_iter().for_each(|node| site.restore_copy(node));
    site.run(db("n0"));
    let waits = site.cluster.state.data_node(&"db".parse().unwrap(), &db("n0"), 0);
    let text = waits.unwrap_err().to_string();
    assert!(!text.contains("volume rm"), "{text}");
    assert!(text.ends_with("orch volume use data --node NODE -p default"), "{text}");
    site.choose("n1");
    site.settle();
    assert_eq!(site.nodes("db"), ["n1"]);
    assert_eq!(site.run(near("n0", "backup", "read_only: true", "")), ["n1"]);
}

#[test]
fn an_outdated_copy_is_chosen_while_a_lost_node_may_still_run_the_job() {
    let mut site = running_db();
    site.begin("n0", "n1");
    site.finish();
    site.lose("n1");
    assert!(refusal(&site, "n1").contains("n1 is not connected"));
    site.choose("n0");
    site.register("n1", 1);
    assert!(site.cluster.running("db").is_empty(), "the lost allocation does not return");
    site.settle();
    site.cluster.now = site.cluster.now + DAY + DAY;
    site.lead();
    assert_eq!((site.nodes("db"), site.inactive("n0")), (vec!["n0".to_owned()], None));
    assert_eq!(recorded_nodes(&site), ["n0", "n1"]);
}

#[test]
fn an_outdated_copy_takes_the_place_of_one_that_is_gone() {
    let mut site = running_db();
    site.begin("n0", "n1");
    site.finish();
    site.reinstall("n1");
    site.settle();
    assert!(refusal(&site, "n1").contains("has lost its data"));
    site.choose("n0");
    site.settle();
    assert_eq!([site.nodes("db"), recorded_nodes(&site)], [["n0"]; 2]);
}

#[test]
fn no_copy_is_chosen_during_a_move_and_no_incomplete_one_after_it() {
    let mut site = running_db();
    let early = site.cluster.state.plan_choice(&data(), &on("n0").node, &Default::default());
    site.begin("n0", "n1");
    assert!(refusal(&site, "n1").contains("is being moved"));
    assert!(!site.cluster.ask(VolumeChange::Chosen(early.unwrap()).into()));
    site.cluster.apply(MoveChange::Cancel { id: 1 }.into());
    assert!(refusal(&site, "n1").contains("is incomplete"));
}

#[test]
fn a_drain_names_the_removal_of_a_spare_copy_that_blocks_it() {
    let mut site = running_db();
    site.restore_copy("n1");
    site.cluster.apply(Command::SetEligibility { node: on("n2").node, eligible: false });
    site.drain("n0");
    let state = &site.cluster.state;
    let left = drained_volumes(state, state.node(&on("n0").node).unwrap(), true).next().unwrap();
    let why = left.order.unwrap_err();
    assert!(why.contains("orch volume rm data --node n1 -p default"), "{why}");

    site.disks.remove(&on("n1"));
    site.cluster.apply(VolumeChange::Removed { id: data(), copy: on("n1") }.into());
    site.lead();
    assert_eq!(site.last_move().order.to.as_str(), "n1");
}

#[test]
fn a_job_is_not_split_and_replicas_keep_their_own_copies() {
    let mut site = Site::new();
    let near = "placement: { prefer: [{ 'node.name == n0': 100 }] }";
    site.run(plain("db", &format!("volumes: ['data:/d', 'wal:/w'], {near}")));
    site.restore_copy("n1");
    assert!(refusal(&site, "n1").contains("n1 lacks a whole copy of volume wal of db"));

    let wal = VolumeId { name: "wal".into(), is_process: false };
    let volume = FoundVolume { id: wal.clone(), ..site.found(&on("n1")) };
    site.cluster.apply(VolumeChange::Restored { node: on("n1").node, volume }.into());
    let choice = site.cluster.state.plan_choice(&data(), &on("n1").node, &Default::default());
    assert_eq!(choice.unwrap().copies, [data(), wal]);

    let mut site = Site::new();
    site.run(with_data("queue", "per_replica: true", "replicas: 3"));
    site.register("n3", 1);
    site.restore_copy("n3");
    assert!(refusal(&site, "n3").contains("queue has a copy of volume data for each replica"));
}

#[test]
fn a_choice_for_one_replica_ends_its_alert_and_restarts_no_other() {
    for is_returned_chosen in [false, true] {
        let mut site = Site::new();
        let spread = "replicas: 3, placement: { max_per_node: 1 }";
        site.run(with_data("queue", "per_replica: true", spread));
        site.register("n3", 1);
        site.lose("n0");
        site.cluster.apply(Command::RemoveNode { node: on("n0").node });
        assert!(site.reset("n0"));
        site.register("n0", 1);
        site.settle();
        let warning = |site: &Site| {
            site.cluster.state.return_warning(&data(), &on("n0"), &Default::default())
        };
        let others = |site: &Site| {
            let allocs = site.cluster.running("queue");
            let others = allocs.iter().filter(|one| ["n1", "n2"].contains(&one.node.as_str()));
            Vec::from_iter(others.map(|one| one.id))
        };
        let before = others(&site);
        site.choose("n1");
        assert!(warning(&site).is_some(), "that is the copy of another replica");

        let node = if is_returned_chosen { "n0" } else { "n3" };
        site.choose(node);
        site.settle();
        let mut nodes = site.nodes("queue");
        nodes.retain(|one| one != "n1" && one != "n2");
        assert_eq!(nodes, [node]);
        assert_eq!((warning(&site), others(&site)), (None, before));
    }
}

#[test]
fn a_choice_takes_no_job_from_the_copy_on_the_node_to_which_it_is_pinned() {
    let mut site = Site::new();
    for (name, node) in [("primary", "n0"), ("standby", "n1")] {
        let pinned = format!("replicas: 1, placement: {{ require: ['node.name == {node}'] }}");
        assert_eq!(site.run(with_data(name, "", &pinned)), [node]);
    }
    let before = site.cluster.running("primary")[0].id;
    site.choose("n1");
    site.settle();
    assert_eq!(site.cluster.running("primary")[0].id, before);

    // No job is pinned to this node, so the constraints of both have to refuse the choice.
    site.restore_copy("n2");
    let choice = site.cluster.state.plan_choice(&data(), &on("n2").node, &Default::default());
    assert_eq!(choice.unwrap().jobs.len(), 2);
}

#[test]
fn the_choice_of_either_copy_ends_the_alert_of_one_that_has_returned() {
    for node in ["n0", "n1"] {
        let mut site = running_db();
        site.lose("n0");
        site.cluster.apply(Command::RemoveNode { node: on("n0").node });
        site.restore_copy("n1");
        site.register("n0", 1);
        site.settle();
        site.choose(node);
        site.settle();
        let warning = site.cluster.state.return_warning(&data(), &on("n0"), &Default::default());
        assert_eq!((site.nodes("db"), warning), (vec![node.to_owned()], None));
    }
}

#[test]
fn a_move_onto_another_copy_never_advises_its_removal() {
    let mut site = running_db();
    site.restore_copy("n1");
    let refusal = |from, to| site.cluster.state.check_move(&order(from, to), None).unwrap_err();
    assert!(refusal("n1", "n0").ends_with("which a job uses; choose another node"));
    assert!(refusal("n0", "n1").ends_with("orch volume use data --node n1 -p default"));
}
