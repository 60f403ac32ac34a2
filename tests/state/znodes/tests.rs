//! The tree as clients change it and as it is imported.

mod batches;
mod clients;
pub(crate) mod imports;
mod members;
mod moves;
mod quotas;
mod siblings;
mod tree;

pub(crate) use self::imports::one_of_each;
use super::{ZkBatch, ZkCaller, ZkReply, ZkRequest, ZnodeTree};
use crate::jute::op::{ErrorCode, Op};
use crate::jute::reply::ConnectReply;
use crate::jute::request::{CreateRequest, CreateTtlRequest, SetDataRequest, VersionRequest};
use crate::jute::{Acl, Field, Id, Stat};
use crate::model::time::Timestamp;
use crate::state::{Command, Reply, Stamp, State};

/// A state with one session, and how to speak to it.
struct World {
    state: State,
    index: u64,
    now: u64,
    caller: ZkCaller,
}

impl World {
    fn new() -> Self {
        let caller = ZkCaller { ids: vec![id("ip", "127.0.0.1")], ..ZkCaller::default() };
        let mut world = Self { state: State::newest(), index: 0, now: 1_000, caller };
        world.caller = world.open();
        world
    }

    fn tree(&self) -> &ZnodeTree {
        self.state.zk()
    }

    fn run(&mut self, command: Command) -> Reply {
        self.index += 1;
        let stamp = Stamp { index: self.index, at: Timestamp(self.now) };
        let applied = self.state.apply(stamp, &command.into());
        self.holds();
        applied.reply.expect("carried out")
    }

    fn batch(&mut self, callers: Vec<ZkCaller>, requests: Vec<ZkRequest>) -> Vec<ZkReply> {
        let batch = ZkBatch { callers, requests, enforce_quota: false };
        match self.run(Command::Zk(Box::new(batch))) {
            Reply::Zk(replies) => replies,
            other => panic!("{other:?}"),
        }
    }

    /// A session like the first one.
    fn open(&mut self) -> ZkCaller {
        let attachment = self.index + 100;
        let open = ZkRequest::Open { timeout: 4_000, password: None, attachment };
        let reply = self.batch(Vec::new(), vec![open]).remove(0);
        let hello = ConnectReply::from_bytes(&reply.body).expect("readable");
        ZkCaller { session: hello.session_id, attachment, ..self.caller.clone() }
    }

    fn ask_as(&mut self, caller: ZkCaller, op: Op, body: Vec<u8>) -> Result<Vec<u8>, ErrorCode> {
        let request = ZkRequest::Op { caller: 0, op: op.number(), body };
        let reply = self.batch(vec![caller], vec![request]).remove(0);
        match ErrorCode::of(reply.err) {
            Some(ErrorCode::Ok) => Ok(reply.body),
            code => Err(code.expect("a known code")),
        }
    }

    fn ask(&mut self, op: Op, body: Vec<u8>) -> Result<Vec<u8>, ErrorCode> {
        self.ask_as(self.caller.clone(), op, body)
    }

    fn create(&mut self, path: &str, flags: i32) -> Result<Vec<u8>, ErrorCode> {
        self.ask(Op::Create, create(path, flags, &[Acl::open()]))
    }

    fn delete(&mut self, path: &str) -> Result<Vec<u8>, ErrorCode> {
        self.ask(Op::Delete, VersionRequest { path, version: -1 }.to_bytes())
    }

    fn set(&mut self, path: &str, data: &[u8], version: i32) -> Result<Vec<u8>, ErrorCode> {
        self.ask(Op::SetData, SetDataRequest { path, data: Some(data), version }.to_bytes())
    }

    fn stat(&self, path: &str) -> Stat {
        self.tree().get(path).expect("there").stat()
    }

    /// What is derived must be what it is derived from.
    fn holds(&self) {
        tree::assert_whole(self.tree());
    }
}

fn id(scheme: &str, id: &str) -> Id {
    Id { scheme: scheme.to_owned(), id: id.to_owned() }
}

fn create(path: &str, flags: i32, acl: &[Acl]) -> Vec<u8> {
    CreateRequest { path, data: Some(b"data"), acl: acl.to_vec(), flags }.to_bytes()
}

fn create_ttl(path: &str, ttl: i64) -> Vec<u8> {
    let acl = vec![Acl::open()];
    CreateTtlRequest { path, data: None, acl, flags: 5, ttl }.to_bytes()
}

#[test]
fn a_recovery_ends_sessions_and_repeats_no_zxid_or_sequence_number() {
    let mut world = World::new();
    world.create("/locks", 0).unwrap();
    world.create("/leader", 1).unwrap();
    let survivor = world.state.clone();
    let lost = world.create("/locks/n-", 2).unwrap();
    let zxid = world.tree().zxid();

    world.state = crate::tests::recovery::recover(&survivor, 1_800_000_000_000);
    world.index = world.state.stamp().index;
    assert!(world.tree().zxid() > zxid && world.tree().get("/leader").is_none());
    assert_eq!(world.create("/other", 0), Err(ErrorCode::SessionExpired));
    world.caller = world.open();
    assert!(world.create("/locks/n-", 2).unwrap() > lost);
}

#[test]
fn a_version_from_the_lost_writes_matches_nothing_after_a_recovery() {
    let mut world = World::new();
    world.create("/a", 0).unwrap();
    // The second recovery loses a write that has followed the first.
    for at in [1_800_000_000_000, 1_800_000_001_000] {
        let survivor = world.state.clone();
        world.set("/a", b"lost", -1).unwrap();
        let lost = world.stat("/a");

        world.state = crate::tests::recovery::recover(&survivor, at);
        world.index = world.state.stamp().index;
        world.now = at;
        world.caller = world.open();
        let jumped = world.stat("/a");
        assert!(jumped.version > lost.version && jumped.aversion > lost.aversion + 1);
        world.set("/a", b"new", jumped.version).unwrap();
        assert_eq!(world.stat("/a").version, jumped.version + 1);
        assert_eq!(world.set("/a", b"stale", lost.version), Err(ErrorCode::BadVersion));
    }
}

#[test]
fn a_ttl_keeps_its_time_when_cluster_time_is_set_back() {
    let mut world = World::new();
    world.now = 9_000_000;
    world.ask(Op::CreateTtl, create_ttl("/brief", 500)).unwrap();
    world.run(Command::SetTime { from: Timestamp(9_000_000), to: Timestamp(2000) });
    let reap = crate::jute::request::PathRequest { path: "/brief" }.to_bytes();
    for (now, is_there) in [(2499, true), (2500, false)] {
        world.now = now;
        let _ = world.ask(Op::DeleteContainer, reap.clone());
        assert_eq!(world.tree().get("/brief").is_some(), is_there);
    }
}
