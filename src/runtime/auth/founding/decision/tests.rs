//! Single decisions, and whole foundings in random orders with crashes and emptied servers.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;

fn server(number: usize, id: u64) -> Server {
    let name = format!("s{number}");
    let rpc_addr = format!("{name}:7401");
    let api_addr = format!("{name}:7400");
    Server { id, name: name.parse().unwrap(), rpc_addr, api_addr }
}

fn set(numbers: &[usize]) -> Founders {
    Founders { servers: numbers.iter().map(|n| server(*n, *n as u64)).collect(), format: 3 }
}

fn promised(numbers: &[usize]) -> EmptyServer {
    EmptyServer { expect: 3, format: 3, promise: set(numbers) }
}

fn empty(number: usize, id: u64, own: &EmptyServer) -> ServerReport {
    ServerReport { server: server(number, id), stage: FoundingStage::Empty(own.clone()) }
}

fn member(number: usize, has_leader: bool, founders: Option<Founders>) -> ServerReport {
    let stage = FoundingStage::Member { voters: set(&[1, 2, 3]).servers, has_leader, founders };
    ServerReport { server: server(number, number as u64), stage }
}

#[track_caller]
fn waits(step: &FoundingStep, text: &str) {
    assert!(matches!(step, FoundingStep::Wait(why) if why.contains(text)), "{step:?}");
}

#[test]
fn the_first_server_founds_once_all_have_promised() {
    let new = promised(&[]);
    let all = promised(&[1, 2, 3]);
    let step = |me: usize, own, others| {
        let reports = [1, 2, 3, 3].map(|n| empty(n, n as u64, others));
        decide(&server(me, me as u64), own, &reports, &[])
    };
    assert_eq!(step(1, &new, &all), FoundingStep::Promise(set(&[1, 2, 3])));
    waits(&step(1, &all, &new), "waiting for s2, s3");
    waits(&step(2, &all, &all), "waiting for s1 to found");
    assert_eq!(step(1, &all, &all), FoundingStep::Found);
    let older = EmptyServer { format: 2, ..promised(&[]) };
    let common = Founders { format: 2, ..set(&[1, 2, 3]) };
    assert_eq!(step(1, &new, &older), FoundingStep::Promise(common));
}

#[test]
fn a_server_that_finds_two_clusters_joins_neither() {
    let step = |has_leader| {
        let stage = FoundingStage::Member { voters: set(&[7]).servers, has_leader, founders: None };
        let reports = [member(1, true, None), ServerReport { server: server(7, 7), stage }];
        decide(&server(4, 4), &promised(&[]), &reports, &[])
    };
    waits(&step(true), "s1:7401 and s7:7401 belong to two clusters");
    // It may be a server that was replaced long ago.
    assert_eq!(step(false), FoundingStep::Join(vec![1]));
}

#[test]
fn settings_that_do_not_fit_found_nothing() {
    let own = promised(&[1, 2, 3]);
    let step = |more: &[ServerReport], problems: &[String]| {
        let mut reports = more.to_vec();
        reports.push(empty(2, 2, &own));
        decide(&server(1, 1), &own, &reports, problems)
    };
    waits(&step(&[], &[]), "2 of 3 answer");
    waits(&step(&[empty(3, 3, &own), empty(4, 4, &own)], &[]), "4 servers answer");
    waits(&step(&[empty(2, 3, &own)], &[]), "two servers have the name s2");
    waits(&step(&[empty(3, 2, &own)], &[]), "copies of one data directory");
    waits(&step(&[empty(4, 4, &own)], &[]), "server s3 may have founded");
    waits(&step(&[empty(3, 3, &own)], &["s4 is down".to_owned()]), "s4 is down");
    let five = EmptyServer { expect: 5, ..own.clone() };
    waits(&step(&[empty(3, 3, &five)], &[]), "server s3 has --expect 5");
}

#[test]
fn an_empty_majority_does_not_outvote_a_server_with_data() {
    let own = promised(&[]);
    let reports = [empty(2, 12, &own), member(3, true, None)];
    waits(&decide(&server(1, 11), &own, &reports, &[]), "a majority of the servers has lost");
    let reports = [empty(5, 5, &own), empty(3, 3, &own), member(3, false, None)];
    waits(&decide(&server(4, 4), &own, &reports, &[]), "waiting for a leader");
}

#[test]
fn an_emptied_server_joins_with_its_old_settings() {
    let reports = [member(2, true, None), member(3, true, None)];
    let step = decide(&server(1, 11), &promised(&[]), &reports, &[]);
    assert_eq!(step, FoundingStep::Join(vec![2, 3]));
    waits(&decide(&server(2, 12), &promised(&[]), &reports, &[]), "two servers have the name");
}

#[test]
fn a_name_that_does_not_resolve_does_not_prevent_joining() {
    let own = EmptyServer { expect: 5, ..promised(&[]) };
    let problems = ["s5:7401 does not answer".to_owned()];
    let step = decide(&server(4, 4), &own, &[member(1, true, None)], &problems);
    assert_eq!(step, FoundingStep::Join(vec![1]));
}

#[test]
fn keys_are_not_copied_from_a_founder_that_was_replaced() {
    let mut own = promised(&[1, 2, 3]);
    let founders = set(&[1, 2, 3]);
    let reports = [member(1, false, Some(founders.clone()))];
    let step = decide(&server(2, 2), &own, &reports, &[]);
    assert_eq!(step, FoundingStep::CopyKeys { from: 1, founders });
    own.promise.servers[0].id = 11;
    waits(&decide(&server(2, 2), &own, &reports, &[]), "waiting for a leader");
}

struct Host {
    server: Server,
    own: EmptyServer,
    /// The ID of the server that created its keys.
    keys: Option<u64>,
    /// The answers of the current round, with their keys; none for a lost one.
    round: Vec<Option<(ServerReport, Option<u64>)>>,
}

fn host(number: usize, id: u64, expect: usize) -> Host {
    let own = EmptyServer { expect, ..promised(&[]) };
    Host { server: server(number, id), own, keys: None, round: Vec::new() }
}

/// A host asks the next one, or acts at the end of its round.
fn advance(hosts: &mut [Host], at: usize, is_lost: bool) {
    if hosts[at].keys.is_some() {
        return;
    }
    if let Some(other) = hosts.get(hosts[at].round.len()) {
        let promise = &other.own.promise;
        let stage = match other.keys {
            None => FoundingStage::Empty(other.own.clone()),
            Some(_) => FoundingStage::Member {
                voters: promise.servers.clone(),
                has_leader: false,
                founders: promise.has(hosts[at].server.id).then(|| promise.clone()),
            },
        };
        let answer = (ServerReport { server: other.server.clone(), stage }, other.keys);
        hosts[at].round.push((!is_lost).then_some(answer));
        return;
    }
    let me = &mut hosts[at];
    let (reports, keys): (Vec<_>, Vec<_>) = me.round.drain(..).flatten().unzip();
    match decide(&me.server, &me.own, &reports, &[]) {
        FoundingStep::Wait(_) | FoundingStep::Join(_) => {}
        FoundingStep::Promise(founders) => me.own.promise = founders,
        FoundingStep::Found => me.keys = Some(me.server.id),
        FoundingStep::CopyKeys { from, founders } => {
            me.keys = keys[reports.iter().position(|one| one.server.id == from).unwrap()];
            me.own.promise = founders;
        }
    }
}

fn clusters(hosts: &[Host]) -> usize {
    hosts.iter().filter_map(|one| one.keys).collect::<BTreeSet<_>>().len()
}

proptest! {
    #[test]
    fn faults_neither_make_two_clusters_nor_block_the_founding(
        count in 2..=5_usize,
        events in prop::collection::vec((0..60_usize, 0..20_u8, 1..10_u8), 0..150),
    ) {
        let mut hosts: Vec<_> = (0..count).map(|n| host(n, n as u64 + 1, count)).collect();
        for (id, (at, event, steps)) in (100..).zip(events) {
            let at = at % count;
            match event {
                0 => hosts[at] = host(at, id, count),
                1 => hosts[at].round.clear(),
                _ => (0..steps).for_each(|_| advance(&mut hosts, at, event == 2)),
            }
            prop_assert!(clusters(&hosts) <= 1);
        }
        for turn in 0..count * (count + 1) * 6 {
            advance(&mut hosts, turn % count, false);
        }
        prop_assert_eq!(clusters(&hosts), 1);
        let founders = &hosts.iter().find(|one| one.keys.is_some()).unwrap().own.promise;
        for one in &hosts {
            prop_assert_eq!(one.keys.is_some(), founders.has(one.server.id));
        }
    }

    #[test]
    fn a_server_too_many_and_partitions_make_no_second_cluster(
        rounds in prop::collection::vec((0..4_usize, 0..2_usize), 0..100),
    ) {
        let mut hosts: Vec<_> = (0..4).map(|n| host(n, n as u64 + 1, 3)).collect();
        for (at, hidden) in rounds {
            (0..=4).for_each(|asked| advance(&mut hosts, at, asked == hidden));
            prop_assert!(clusters(&hosts) <= 1);
        }
    }
}
