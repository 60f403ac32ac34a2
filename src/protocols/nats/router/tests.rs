//! Routers whose updates are exchanged by the test.

use super::*;

#[derive(Default)]
struct Pair {
    routers: [Router; 2],
    links: Vec<Arc<Link>>,
}

impl Pair {
    fn link(&mut self) {
        self.links = self.routers.iter_mut().map(|one| one.attach(1, String::new())).collect();
        self.exchange();
    }

    fn exchange(&mut self) {
        for from in [0, 1, 0, 1] {
            for change in self.links[from].take().into_iter().filter_map(|one| one.change) {
                self.routers[1 - from].receive(&self.links[1 - from], change, &|_, _| true);
            }
        }
    }

    fn subscribe(
        &mut self,
        at: usize,
        project: &str,
        to: &str,
        queue: Option<&str>,
    ) -> Arc<Output> {
        let output = self.routers[at].connect(&project.parse().unwrap(), true).unwrap();
        assert!(self.routers[at].subscribe(&output, "1".into(), to, queue));
        output
    }

    fn publish(&mut self, at: usize) -> bool {
        self.routers[at].route(&message("shop"), None, &|_, _| true).has_receiver
    }
}

fn message(project: &str) -> NatsMessage {
    let subject = "shop.a".into();
    let reply = "r".into();
    NatsMessage { subject, reply, project: project.into(), ..NatsMessage::default() }
}

fn received(output: &Output) -> String {
    String::from_utf8(output.take().unwrap()).unwrap()
}

const ONE: &str = "MSG a 1 r 0\r\n\r\n";

#[test]
fn a_queue_group_loses_nothing_when_members_reach_their_maximum() {
    let mut pair = Pair::default();
    let members: Vec<_> = (0..20).map(|i| pair.subscribe(i % 2, "shop", "a", Some("q"))).collect();
    let plain = pair.subscribe(1, "shop", "*", None);
    for (i, member) in members.iter().enumerate() {
        pair.routers[i % 2].unsubscribe(member.id, "1", 1);
    }
    pair.link();
    assert!((0..20).all(|_| pair.publish(0)));
    pair.exchange();
    assert!(members.iter().all(|member| received(member) == ONE));
    assert_eq!(received(&plain), ONE.repeat(20));
}

#[test]
fn a_closed_connection_leaves_no_subscription_on_other_servers() {
    let mut pair = Pair::default();
    let client = pair.subscribe(0, "shop", "a", None);
    pair.routers[0].unsubscribe(client.id, "1", 5);
    pair.link();
    assert!(pair.publish(1));
    pair.routers[0].disconnect(client.id);
    pair.exchange();
    assert!(pair.routers.iter().all(|router| router.by_prefix.is_empty()));
    assert_eq!(client.usage.subscriptions.load(Relaxed), 0);
}

#[test]
fn a_subscription_made_before_a_restarted_server_is_linked_is_announced() {
    let mut pair = Pair::default();
    pair.link();
    let old = pair.links[0].clone();
    pair.routers[1] = Router::default();
    let client = pair.subscribe(1, "shop", "a", None);
    pair.link();
    pair.routers[0].detach(&old);
    assert!(pair.publish(0));
    pair.exchange();
    assert_eq!(received(&client), ONE);
}

#[test]
fn another_project_has_its_own_groups_and_can_not_reply() {
    let mut pair = Pair::default();
    let owner = pair.subscribe(0, "shop", "a", Some("q"));
    let guest = pair.subscribe(0, "lab", "@shop.a", Some("q"));
    pair.routers[0].route(&message("bank"), None, &|_, _| true);
    assert_eq!(received(&owner), "MSG a 1 @bank.r 0\r\n\r\n");
    assert_eq!(received(&guest), "MSG @shop.a 1 0\r\n\r\n");
    assert!(owner.may_reply("@bank.r"));
    assert!(!owner.may_reply("@bank.x") && !guest.may_reply("@bank.r"));
    pair.routers[0].route(&message("shop"), None, &|_, _| false);
    assert_eq!([received(&owner), received(&guest)], [ONE, ""]);
}
