//! Answers as clients see them.

use hickory_proto::op::Query;
use proptest::prelude::*;

use super::*;
use crate::rpc::v1;

const ASKED: QueryContext = QueryContext { tcp: false, is_local: true, random: 7 };

/// `web` of the project `default` with `replicas`, each on a node of its own.
fn services(replicas: u32) -> Services {
    let replica = |index: u32| v1::ServiceReplica {
        index,
        alloc: u64::from(index) + 10,
        host: format!("10.0.{}.{}", index / 250, index % 250 + 1),
        ports: vec![
            v1::ReplicaPort { port: 0, number: 25_000 + index, host: String::new() },
            v1::ReplicaPort { port: 1, number: 53, host: "10.9.9.9".into() },
        ],
        canary: false,
    };
    let port = |name: &str, udp| v1::ServicePort { name: name.into(), udp };
    let web = v1::Service {
        project: "default".into(),
        job: "web".into(),
        marathon_id: "/shop/web".into(),
        ports: vec![port("http", false), port("dns", true)],
        replicas: (0..replicas).map(replica).collect(),
        // A further replica, and the replacement of replica 1.
        not_ready: vec![replica(5000), v1::ServiceReplica { index: 1, ..replica(5001) }],
        ..v1::Service::default()
    };
    let idle = v1::Service { project: "shop".into(), job: "idle".into(), ..v1::Service::default() };
    let services = Services::default();
    let leader = "10.0.0.99".to_owned();
    let servers = vec!["10.0.0.98:7401".to_owned()];
    let all = v1::Services {
        all: true,
        services: vec![web, idle],
        leader,
        servers,
        ..Default::default()
    };
    services.apply(all);
    services
}

fn question(name: &str, kind: RecordType) -> Message {
    let mut message = Message::new(77, MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
    message
}

fn ask(services: &Services, asked: QueryContext, message: &Message) -> Option<Message> {
    let legacy = "marathon.mesos".parse().unwrap();
    match answer(services, &legacy, asked, &message.to_vec().unwrap()) {
        QueryOutcome::Answer(bytes) => Some(Message::from_vec(&bytes).unwrap()),
        QueryOutcome::Forward => None,
        QueryOutcome::Drop => panic!("no answer to {message:?}"),
    }
}

/// The response code and the records, sorted.
fn said(name: &str, kind: RecordType) -> String {
    let reply = ask(&services(2), ASKED, &question(name, kind)).expect("a name of ours");
    assert_eq!((reply.metadata.id, reply.metadata.authoritative), (77, true));
    let mut records: Vec<_> = reply.answers.iter().map(|record| record.data.to_string()).collect();
    records.sort();
    let negative = records.is_empty();
    assert_eq!(reply.authorities.len(), usize::from(negative), "negative answers have a SOA");
    format!("{} {}", reply.metadata.response_code.to_str(), records.join(", "))
}

#[test]
fn services_replicas_and_ports_have_names() {
    let a = RecordType::A;
    let srv = RecordType::SRV;
    for (name, kind, expected) in [
        ("web.default.orch", a, "No Error 10.0.0.1, 10.0.0.2"),
        ("WEB.Default.orch.", a, "No Error 10.0.0.1, 10.0.0.2"),
        ("web.default.orch", RecordType::AAAA, "No Error "),
        ("web.default.orch", RecordType::TXT, "No Error "),
        ("1.web.default.orch", a, "No Error 10.0.0.2"),
        ("5000.web.default.orch", a, "No Error 10.0.20.1"),
        ("a5011.web.default.orch", a, "No Error 10.0.20.2"),
        ("a10.web.default.orch", a, "No Error 10.0.0.1"),
        ("dns.a10.web.default.orch", a, "No Error 10.9.9.9"),
        (
            "_http._tcp.web.default.orch",
            srv,
            "No Error 0 1 25000 a10.web.default.orch., 0 1 25001 a11.web.default.orch.",
        ),
        (
            "_dns._udp.web.default.orch",
            srv,
            "No Error 0 1 53 dns.a10.web.default.orch., 0 1 53 dns.a11.web.default.orch.",
        ),
        // It exists, and nothing takes traffic.
        ("idle.shop.orch", a, "No Error "),
        ("shop.orch", a, "No Error "),
        ("orch", a, "No Error "),
        ("_tcp.web.default.orch", a, "No Error "),
        ("7.web.default.orch", a, "Non-Existent Domain "),
        ("db.default.orch", a, "Non-Existent Domain "),
        ("web.other.orch", a, "Non-Existent Domain "),
        ("_dns._tcp.web.default.orch", srv, "Non-Existent Domain "),
        ("x.y.z.web.default.orch", a, "Non-Existent Domain "),
    ] {
        assert_eq!(said(name, kind), expected, "{name} {kind}");
    }
}

#[test]
fn a_node_whose_name_has_not_resolved_is_not_said_to_have_no_address() {
    let services = Services::default();
    let replicas = vec![v1::ServiceReplica { host: "n1".into(), ..Default::default() }];
    let db = v1::Service { project: "p".into(), job: "db".into(), replicas, ..Default::default() };
    services.apply(v1::Services { services: vec![db], leader: "n1".into(), ..Default::default() });
    let expect = |code, records| {
        for name in ["db.p.orch", "leader.mesos"] {
            let reply = ask(&services, ASKED, &question(name, RecordType::A)).unwrap();
            assert_eq!((reply.metadata.response_code, reply.answers.len()), (code, records));
        }
    };
    expect(ResponseCode::ServFail, 0);
    services.put_addresses("n1".into(), Vec::new());
    expect(ResponseCode::ServFail, 0);
    services.put_addresses("n1".into(), vec![[10, 0, 0, 7].into()]);
    expect(ResponseCode::NoError, 1);
}

#[test]
fn a_members_short_name_never_gives_the_node_of_another_member() {
    let services = services(1);
    let db = v1::Service {
        project: "default".into(),
        job: "db".into(),
        replicas: vec![v1::ServiceReplica { host: "10.0.0.7".into(), ..Default::default() }],
        protected: Some(v1::ProtectedAddresses { members: vec![1], ..Default::default() }),
        ..v1::Service::default()
    };
    services.apply(v1::Services { services: vec![db], ..Default::default() });
    for (name, records) in [
        ("db.orch-member.default.orch", 0),
        ("0.db.orch-member.default.orch", 0),
        ("db.default.orch", 1),
        ("0.db.default.orch", 1),
        ("web.orch-member.default.orch", 1),
    ] {
        let reply = ask(&services, ASKED, &question(name, RecordType::A)).unwrap();
        assert_eq!(reply.answers.len(), records, "{name}");
    }
}

#[test]
fn names_of_mesos_dns_go_on_working() {
    let a = RecordType::A;
    let http = "0 1 25000 a10.web.default.orch., 0 1 25001 a11.web.default.orch.";
    for (name, kind, expected) in [
        ("web.shop.marathon.mesos", a, "No Error 10.0.0.1, 10.0.0.2".to_owned()),
        ("web.shop.marathon.slave.mesos", a, "No Error 10.0.0.1, 10.0.0.2".to_owned()),
        ("web-shop.marathon.mesos", a, "No Error 10.0.0.1, 10.0.0.2".to_owned()),
        ("web-shop.marathon.slave.mesos", a, "No Error 10.0.0.1, 10.0.0.2".to_owned()),
        ("_web-shop._tcp.marathon.mesos", RecordType::SRV, format!("No Error {http}")),
        ("_web-shop._tcp.marathon.slave.mesos", RecordType::SRV, format!("No Error {http}")),
        ("_http._web-shop._tcp.marathon.mesos", RecordType::SRV, format!("No Error {http}")),
        ("slave.mesos", a, "No Error 10.0.0.1, 10.0.0.2".to_owned()),
        ("master.mesos", a, "No Error 10.0.0.98, 10.0.0.99".to_owned()),
        ("master0.mesos", a, "No Error 10.0.0.98".to_owned()),
        ("master1.mesos", a, "Non-Existent Domain ".to_owned()),
        ("_leader._udp.mesos", RecordType::SRV, "No Error 0 1 5050 leader.mesos.".to_owned()),
        ("_slave._tcp.mesos", RecordType::SRV, "No Error 0 1 5051 slave.mesos.".to_owned()),
        (
            "_framework._tcp.marathon.mesos",
            RecordType::SRV,
            "No Error 0 1 8080 marathon.mesos.".to_owned(),
        ),
        ("leader.mesos", a, "No Error 10.0.0.99".to_owned()),
        ("marathon.mesos", a, "No Error 10.0.0.99".to_owned()),
        ("_web.shop._tcp.marathon.mesos", RecordType::SRV, format!("No Error {http}")),
        ("_http._web.shop._tcp.marathon.mesos", RecordType::SRV, format!("No Error {http}")),
        ("shop.marathon.mesos", a, "No Error ".to_owned()),
        ("shop._tcp.marathon.slave.mesos", a, "No Error ".to_owned()),
        ("_tcp.mesos", a, "No Error ".to_owned()),
        ("mesos", a, "No Error ".to_owned()),
        ("hop.marathon.mesos", a, "Non-Existent Domain ".to_owned()),
        ("db.shop.marathon.mesos", a, "Non-Existent Domain ".to_owned()),
    ] {
        assert_eq!(said(name, kind), expected, "{name} {kind}");
    }
    assert_eq!(ask(&services(1), ASKED, &question("job.chronos.mesos", a)), None);
    for bad in ["", ".", "a..b", "x.orch", "a b"] {
        assert!(bad.parse::<LegacyDomain>().is_err(), "{bad}");
    }
}

#[test]
fn other_names_are_passed_on_for_those_nearby_alone() {
    let message = question("example.com", RecordType::A);
    assert_eq!(ask(&services(1), ASKED, &message), None);
    let far = QueryContext { is_local: false, ..ASKED };
    let refused = ask(&services(1), far, &message).unwrap();
    assert_eq!(refused.metadata.response_code, ResponseCode::Refused);
    assert!(!refused.metadata.recursion_available);
    let own = ask(&services(1), far, &question("web.default.orch", RecordType::A)).unwrap();
    assert_eq!(own.answers.len(), 1);
}

#[test]
fn large_answers_are_whole_over_tcp() {
    let services = services(1000);
    let mut message = question("web.default.orch", RecordType::A);
    for (edns, size) in [(None, 512), (Some(4096), usize::from(UDP_BYTES)), (Some(600), 600)] {
        if let Some(payload) = edns {
            let mut edns = Edns::new();
            edns.set_max_payload(payload);
            message.set_edns(edns);
        }
        let reply = ask(&services, ASKED, &message).unwrap();
        assert!(reply.metadata.truncation && !reply.answers.is_empty());
        assert!(reply.to_vec().unwrap().len() <= size);
        assert_eq!(reply.edns.is_some(), edns.is_some());
    }
    let whole = ask(&services, QueryContext { tcp: true, ..ASKED }, &message).unwrap();
    assert_eq!((whole.answers.len(), whole.metadata.truncation), (1000, false));
}

#[test]
fn the_order_changes() {
    let services = services(5);
    let message = question("web.default.orch", RecordType::A);
    let first = |random| {
        let reply = ask(&services, QueryContext { random, ..ASKED }, &message).unwrap();
        reply.answers[0].data.to_string()
    };
    let firsts: BTreeSet<_> =
        (0..100).map(|i| first(0x9e37_79b9_7f4a_7c15_u64.wrapping_mul(i))).collect();
    assert_eq!(firsts.len(), 5);
}

#[test]
fn what_is_no_question_is_reported_or_dropped() {
    let code =
        |message: &Message| ask(&services(1), ASKED, message).unwrap().metadata.response_code;
    let mut two = question("web.default.orch", RecordType::A);
    two.add_query(Query::query(Name::root(), RecordType::A));
    assert_eq!(code(&two), ResponseCode::FormErr);
    let mut notify = question("web.default.orch", RecordType::A);
    notify.metadata.op_code = OpCode::Notify;
    assert_eq!(code(&notify), ResponseCode::NotImp);
    let mut chaos = question("version.bind", RecordType::TXT);
    chaos.queries[0].set_query_class(DNSClass::CH);
    assert_eq!(code(&chaos), ResponseCode::Refused);
    let mut newer = question("web.default.orch", RecordType::A);
    let mut edns = Edns::new();
    edns.set_version(1);
    newer.set_edns(edns);
    // BADVERS and BADSIG are the same number.
    assert_eq!(u16::from(code(&newer)), 16);
    let legacy = LegacyDomain::default();
    let outcome = |bytes: &[u8]| answer(&services(1), &legacy, ASKED, bytes);
    assert_eq!(outcome(b""), QueryOutcome::Drop);
    assert_eq!(outcome(&[0; 11]), QueryOutcome::Drop);
    let mut reply = question("web.default.orch", RecordType::A);
    reply.metadata.message_type = MessageType::Response;
    assert_eq!(outcome(&reply.to_vec().unwrap()), QueryOutcome::Drop);
    assert_eq!(outcome(&[0; DNS_QUESTION_BYTES_MAX + 1]), QueryOutcome::Drop);
}

proptest! {
    #[test]
    fn whatever_comes_is_survived(bytes in proptest::collection::vec(any::<u8>(), 0..600)) {
        let services = services(3);
        let legacy = "marathon.mesos".parse().unwrap();
        if let QueryOutcome::Answer(reply) = answer(&services, &legacy, ASKED, &bytes) {
            prop_assert!(Message::from_vec(&reply).is_ok());
        }
    }
}
