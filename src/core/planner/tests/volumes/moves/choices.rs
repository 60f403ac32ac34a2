//! An operator chooses among the copies of `data`.

use super::*;

fn running_db() -> Site {
    let mut site = Site::new(5);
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
    let mut site = Site::new(5);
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
    for format in [4, 5] {
        let mut site = Site::new(format);
        ["n0", "n1"].into_iter().for_each(|node| site.restore_copy(node));
        site.run(db("n0"));
        let waits = site.cluster.state.data_node(&"db".parse().unwrap(), &db("n0"), 0);
        let text = waits.unwrap_err().to_string();
        assert!(!text.contains("volume rm"), "{text}");
        assert_eq!(text.ends_with("orch volume use data --node NODE -p default"), format == 5);
        if format == 5 {
            site.choose("n1");
            site.settle();
            assert_eq!(site.nodes("db"), ["n1"]);
            assert_eq!(site.run(near("n0", "backup", "read_only: true", "")), ["n1"]);
        }
    }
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
fn a_job_is_not_split_and_replicas_keep_their_own_copies() {
    let mut site = Site::new(5);
    let near = "placement: { prefer: [{ 'node.name == n0': 100 }] }";
    site.run(plain("db", &format!("volumes: ['data:/d', 'wal:/w'], {near}")));
    site.restore_copy("n1");
    assert!(refusal(&site, "n1").contains("n1 lacks a whole copy of volume wal of db"));

    let wal = VolumeId { name: "wal".into(), is_process: false };
    let volume = FoundVolume { id: wal.clone(), ..site.found(&on("n1")) };
    site.cluster.apply(VolumeChange::Restored { node: on("n1").node, volume }.into());
    let choice = site.cluster.state.plan_choice(&data(), &on("n1").node, &Default::default());
    assert_eq!(choice.unwrap().copies, [data(), wal]);

    let mut site = Site::new(5);
    site.run(with_data("queue", "per_replica: true", "replicas: 3"));
    assert!(refusal(&site, "n0").contains("queue has a copy of volume data for each replica"));
}

#[test]
fn a_move_onto_another_copy_never_advises_its_removal() {
    let mut site = running_db();
    site.restore_copy("n1");
    let refusal = |from, to| site.cluster.state.check_move(&order(from, to), None).unwrap_err();
    assert!(refusal("n1", "n0").ends_with("which a job uses; choose another node"));
    assert!(refusal("n0", "n1").ends_with("orch volume use data --node n1 -p default"));
}
