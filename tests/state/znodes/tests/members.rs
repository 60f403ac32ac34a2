//! The list of servers for clients.

use super::*;
use crate::jute::request::ReconfigRequest;
use crate::state::znodes::ZkMember;

fn member(host: &str, clients: Option<&str>, reachable: bool) -> ZkMember {
    ZkMember { peers: format!("{host}:7401"), clients: clients.map(str::to_owned), reachable }
}

fn root() -> ZkCaller {
    ZkCaller { superuser: true, ..ZkCaller::default() }
}

/// Writes the list, as the leader does; whether it was another one.
fn list(world: &mut World, members: &[ZkMember]) -> bool {
    let Some(request) = world.tree().list_members(members, true) else { return false };
    let reply = world.batch(vec![root()], vec![request]).remove(0);
    assert_eq!(reply.err, 0);
    assert!(world.tree().lists_members());
    true
}

fn lines(world: &World) -> Vec<String> {
    world.tree().listed_servers().filter(|line| line.starts_with("server")).collect()
}

#[test]
fn the_list_has_the_members_that_have_an_endpoint_each_with_a_number_that_stays() {
    let mut world = World::new();
    assert!(!list(&mut world, &[member("a", None, true)]), "there is nobody to list");
    assert!(!world.tree().lists_members());
    let a = member("a", Some("a:2181"), true);
    let b = member("[fd00::b]", Some("b:2182"), true);
    assert!(list(&mut world, std::slice::from_ref(&b)));
    assert!(list(&mut world, &[a.clone(), b.clone()]));
    let both = [
        "server.1=[fd00::b]:7401:7400:participant;b:2182",
        "server.2=a:7401:7400:participant;a:2181",
    ];
    assert_eq!(lines(&world), both);
    assert_eq!(world.tree().listed_number("a:7401"), Some(2));
    assert!(!list(&mut world, &[a.clone(), b]), "it is written once");
    // One that does not answer keeps its place, one that has left does not.
    assert!(!list(&mut world, &[a.clone(), member("[fd00::b]", None, false)]));
    let c = member("c", Some("c:2181"), true);
    assert!(list(&mut world, &[a, c, member("new", None, false)]));
    assert_eq!(lines(&world), [both[1], "server.3=c:7401:7400:participant;c:2181"]);
}

#[test]
fn a_list_from_elsewhere_is_known() {
    let mut world = World::new();
    let a = member("a", Some("a:2181"), true);
    list(&mut world, std::slice::from_ref(&a));
    // The super user takes it over.
    let change = |joining| {
        ReconfigRequest { joining, leaving: "", new_members: "", config_id: -1 }.to_bytes()
    };
    let joining = change("server.7=z:2888:3888:participant;z:2181");
    world.ask_as(root(), Op::Reconfig, joining).unwrap();
    assert!(!world.tree().lists_members());
    assert_eq!(lines(&world).len(), 2);
    assert!(list(&mut world, &[a]));
    assert_eq!(lines(&world), ["server.1=a:7401:7400:participant;a:2181"]);
    // An ensemble's first list has no version.
    let path = "/zookeeper/config";
    let data = Some(&b"server.1=zk1:2888:3888:participant;0.0.0.0:2181\nversion=0"[..]);
    let set = SetDataRequest { path, data, version: -1 }.to_bytes();
    world.ask_as(root(), Op::SetData, set).unwrap();
    assert!(!world.tree().lists_members());
}
