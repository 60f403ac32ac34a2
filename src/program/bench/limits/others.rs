//! The cases of access, Marathon's API, ZooKeeper's protocol, restores and the log itself.

use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

use super::cluster::{PROJECT, StateBuilder, job, named, parsed, spec};
use super::{Case, case};
use crate::jute::request::CreateRequest;
use crate::jute::{Acl, Field as _, Op};
use crate::model::access::role::RoleBinding;
use crate::model::access::{ApiToken, Digest, MemberId, MemberRole};
use crate::model::jobs::dependency::{Dependency, DependencyCondition};
use crate::model::jobs::job::JobSpec;
use crate::model::limits::{
    API_TOKENS_MAX, BINDINGS_MAX, CERTIFICATE_BYTES_MAX, MESOS_ZK_PATH_BYTES_MAX, POOL_NODES_MAX,
    REQUEST_PART_BYTES, RESTORE_CHUNK_BYTES,
};
use crate::model::mesos::marathon::{
    ActionKind, Declaration, DefinitionKind, DeploymentPlan, PlanAction,
};
use crate::model::nodes::capability::Capabilities;
use crate::model::nodes::node::Node;
use crate::model::nodes::pool::{PoolEvent, PoolProvider, PoolSpec, ProviderRequest};
use crate::model::proxies::certificate::{Certificate, CertificateOrigin};
use crate::model::time::Timestamp;
use crate::model::values::raw_bytes::RawBytes;
use crate::model::volumes::volume::{VolumeId, VolumeIdentity};
use crate::state::access::AccessChange;
use crate::state::access::roles::RoleChange;
use crate::state::format::FORMAT;
use crate::state::machine::codec;
use crate::state::mesos::marathon::{JobWrite, MarathonChange, MarathonDeploy, TargetVersion};
use crate::state::mesos::masters::{MasterZnode, MesosMasterChange};
use crate::state::nodes::pools::{PoolChange, PoolDecision};
use crate::state::proxies::ProxyChange;
use crate::state::proxies::certificates::CertificateChange;
use crate::state::snapshots::snapshot;
use crate::state::volumes::{FoundVolume, VolumeChange, VolumeListing};
use crate::state::zk::{ZkBatch, ZkCaller, ZkImportStep, ZkRequest};
use crate::state::{Command, JobChange};
use orch_rpc::limits::MARATHON_EDITS_MAX;
use orch_zkserver::limits::{ZK_BATCH_REQUESTS_MAX, ZK_EXPIRED_PER_COMMAND_MAX};

pub(super) const CASES: &[Case] = &[
    case("revoke a server that has made 10,000 tokens", |cluster| {
        let member = MemberId { role: MemberRole::Server, name: "s1".to_owned() };
        let create = |number: usize| {
            let mut digest = Digest::default();
            digest.0[..8].copy_from_slice(&(number as u64).to_be_bytes());
            let token = ApiToken {
                name: parsed(&format!("t{number}")),
                digest,
                role: None,
                project: None,
                allow: Default::default(),
                created_at: Timestamp(0),
                created_by: member.to_string(),
                expires_at: None,
                holder: None,
            };
            Command::ChangeAccess(Box::new(AccessChange::CreateToken { token, replace: false }))
        };
        cluster.apply((0..cluster.size(API_TOKENS_MAX)).map(create));
        vec![Command::ChangeAccess(Box::new(AccessChange::Revoke { member }))]
    }),
    case("1,000 nodes of a pool that did not join", |cluster| {
        let spec =
            PoolSpec::new(parsed("w"), "w".into(), POOL_NODES_MAX, PoolProvider::Job(job("hosts")));
        cluster.apply([Command::from(PoolChange::Put(spec))]);
        let if_index = cluster.state.pools().all().next().map_or(0, |pool| pool.index);
        let mut decision = PoolDecision { if_index, ..PoolDecision::default() };
        for number in 0..cluster.size(POOL_NODES_MAX) {
            let name = format!("w-{number}");
            let request = ProviderRequest { revision: 1, accepted_at: None };
            decision.status.stopping.insert(parsed(&name), request);
            decision.events.push((PoolEvent::Overdue, name));
        }
        vec![PoolChange::Decide(parsed("w"), decision.into()).into()]
    }),
    case("a node lists 10,000 volumes", |cluster| {
        cluster.apply([Command::RegisterNode { spec: Node::example("disks").spec }]);
        let found = |number| FoundVolume {
            id: VolumeId { name: format!("v{number}"), is_process: false },
            number: 0,
            project: parsed(PROJECT),
            identity: VolumeIdentity::assigned("0123456789abcdef"),
            size: None,
            has_driver: false,
            sent_to: None,
            mark: None,
            stamp: None,
        };
        let listing = VolumeListing {
            node: parsed("disks"),
            agent_id: Node::example("disks").agent_id,
            since: 0,
            has_containers: true,
            has_processes: true,
            mounts: Vec::new(),
            volumes: (0..cluster.size(orch_rpc::limits::NODE_VOLUMES_MAX)).map(found).collect(),
        };
        vec![VolumeChange::Listed(listing).into()]
    }),
    case("a full entry", |cluster| {
        cluster.full_entry(|id| ProxyChange::Report(parsed(&format!("p{id}")), Vec::new()).into())
    }),
    case("a full entry", |cluster| {
        cluster.full_entry(|id| Command::SetNodeFault {
            node: parsed("n0"),
            fault: Some(id.to_string()),
        })
    }),
    case("a full entry", |cluster| {
        cluster.add_nodes();
        let nodes: Vec<_> = cluster.state.nodes().collect();
        cluster.full_entry(|id| {
            let node = nodes[id % nodes.len()];
            Command::SetNodeCapabilities {
                node: node.name.clone(),
                version: node.version.clone(),
                capabilities: Capabilities::of_agent(),
            }
        })
    }),
    case("the leader's znode below 127 new ones", |_| {
        let parent = "/a".repeat(MESOS_ZK_PATH_BYTES_MAX / 2);
        let znode = MasterZnode { parent, data: r#"{"id":"orch-1"}"#.to_owned() };
        vec![MesosMasterChange::SetZnode(Some(znode)).into()]
    }),
    case("100 bindings, the last of 20,000", |cluster| {
        let bind = |number: usize| {
            let subject = parsed(&format!("token:t{}", number / 10));
            let project = Some(parsed(&format!("p{}", number % 10)));
            RoleChange::Bind(RoleBinding { role: parsed("viewer"), subject, project }).into()
        };
        let all = cluster.size(BINDINGS_MAX);
        let last = cluster.size(100);
        cluster.apply((0..all - last).map(bind));
        (all - last..all).map(bind).collect()
    }),
    case("a full entry of certificates of 64 KiB", |cluster| {
        let put = |number| {
            let certificate = Certificate {
                hosts: vec![parsed(&format!("h{number}.example"))],
                chain: vec![RawBytes(vec![1; CERTIFICATE_BYTES_MAX])],
                sealed_key: RawBytes(Vec::new()),
                origin: CertificateOrigin::Given,
                valid_from: Timestamp(0),
                valid_until: Timestamp(0),
            };
            Command::ChangeCertificates(Box::new(CertificateChange::Put(certificate)))
        };
        (0..cluster.size(64)).map(put).collect()
    }),
    case("kill 100,000 tasks and wipe their data", |cluster| {
        cluster.fleet();
        vec![MarathonChange::Kill { allocs: cluster.live("web"), wipe: true }.into()]
    }),
    case("create 10,000 apps that each need the ten before them", |cluster| vec![apps(cluster, 0)])
        .atomic(),
    case("change them all", |cluster| {
        cluster.apply([apps(cluster, 0)]);
        vec![apps(cluster, 1)]
    })
    .atomic(),
    case("full commands that create znodes", |cluster| {
        let count = cluster.size(ZK_BATCH_REQUESTS_MAX);
        let operator = ZkCaller { superuser: true, ..ZkCaller::default() };
        (0..16).map(|batch| create_znodes(operator.clone(), &batch.to_string(), count)).collect()
    }),
    case("256 sessions with 400 ephemeral znodes each", |cluster| {
        let open = ZkRequest::Open { timeout: 4000, password: None, attachment: 1 };
        let requests = vec![open; cluster.size(ZK_EXPIRED_PER_COMMAND_MAX)];
        cluster.apply([Command::Zk(Box::new(ZkBatch { requests, ..ZkBatch::default() }))]);
        let sessions: Vec<_> = cluster.state.zk().sessions().map(|(id, _)| (id, 1)).collect();
        for (session, attachment) in sessions.iter().copied() {
            let caller = ZkCaller { session, attachment, ..ZkCaller::default() };
            cluster.apply([create_znodes(caller, &session.to_string(), 400)]);
        }
        vec![Command::ExpireZkSessions { sessions }]
    }),
    case("the start of an import", |_| {
        let step =
            ZkImportStep::Start { source: "zk://old:2181".into(), live: false, again: false };
        vec![Command::ImportZk { name: "old".to_owned(), step: Box::new(step) }]
    })
    .atomic(),
    case("a snapshot of 100,000 replicas", |cluster| upload(cluster).0),
    case("a snapshot of 100,000 replicas", |cluster| {
        let (chunks, commit) = upload(cluster);
        cluster.apply(chunks);
        vec![commit]
    })
    .atomic(),
    case("a full entry", |_| (0..4).map(part).collect()),
    case("500 parts of 1 MiB", |cluster| {
        cluster.apply((0..cluster.size(500) as u32).map(part));
        vec![Command::DropParts { ids: vec![1] }]
    }),
    case("the same request of 10,000 apps, in parts", |cluster| {
        let whole = codec::encode_any_request(&apps(cluster, 0).into()).expect("a valid request");
        let parts = whole.chunks(REQUEST_PART_BYTES).zip(0..);
        cluster.apply(parts.map(|(bytes, number)| Command::RequestPart {
            id: 1,
            number,
            bytes: bytes.to_vec(),
        }));
        vec![Command::WholeRequest {
            id: 1,
            parts: whole.len().div_ceil(REQUEST_PART_BYTES) as u32,
        }]
    })
    .atomic(),
    case("the times of the whole fleet", |cluster| {
        cluster.fleet();
        let from = cluster.state.stamp().at;
        vec![Command::SetTime { from, to: from.shifted(-3_600_000) }]
    })
    .atomic(),
    case("a full entry", |cluster| cluster.full_entry(|_| Command::FoundCluster { cluster_id: 1 })),
    case("the end of a rehearsal", |_| vec![Command::ResumeRestore]).atomic(),
    case("a full entry", |cluster| cluster.full_entry(|_| Command::ResumeServices)),
    case("a full entry", |cluster| cluster.full_entry(|_| Command::RecordBackup)),
    case("a full entry", |cluster| {
        cluster.full_entry(|_| Command::MarkTime { confirms: None, started_at: None })
    }),
    case("a full entry", |cluster| {
        cluster.full_entry(|id| Command::RetireServer { id: id as u64, name: parsed("s1") })
    }),
    case("a full entry", |cluster| cluster.full_entry(|_| Command::RaiseFormat { format: FORMAT })),
    case("a full entry, with an empty backlog", |cluster| {
        cluster.full_entry(|_| Command::Continue)
    }),
];

fn part(number: u32) -> Command {
    Command::RequestPart { id: 1, number, bytes: vec![0; REQUEST_PART_BYTES - 256] }
}

/// The chunks of the fleet's snapshot, and the command that restores it.
fn upload(cluster: &mut StateBuilder) -> (Vec<Command>, Command) {
    cluster.fleet();
    let mut bytes = Vec::new();
    snapshot::write(&cluster.state, &mut bytes).expect("memory takes all bytes");
    let chunks = bytes.chunks(RESTORE_CHUNK_BYTES).zip((0..).step_by(RESTORE_CHUNK_BYTES));
    let chunks =
        chunks.map(|(bytes, offset)| Command::RestoreChunk { offset, bytes: bytes.to_vec() });
    (
        chunks.collect(),
        Command::RestoreCommit {
            length: bytes.len() as u64,
            checksum: xxh3_64(&bytes),
            keep_zk: false,
        },
    )
}

/// Creates znodes, which are ephemeral if the caller has a session.
fn create_znodes(caller: ZkCaller, prefix: &str, count: usize) -> Command {
    let create = |number| {
        let path = &format!("/{prefix}-{number}");
        let flags = i32::from(caller.session != 0);
        let body =
            CreateRequest { path, data: Some(&[0; 256]), acl: vec![Acl::open()], flags }.to_bytes();
        ZkRequest::Op { caller: 0, op: Op::Create.number(), body }
    };
    let requests = (0..count).map(create).collect();
    Command::Zk(Box::new(ZkBatch { callers: vec![caller], requests, enforce_quota: false }))
}

/// The next plan, which writes as many apps as one can; `version` is the one that they have.
fn apps(cluster: &StateBuilder, version: u64) -> Command {
    let app = spec(&format!("{{ job: a, image: 'a:{version}', replicas: 1 }}"));
    let number = version + 1;
    let at = Timestamp(version);
    let kind = DefinitionKind::App;
    let json = "{}".into();
    let unmet = Vec::new();
    let declaration =
        Declaration { kind, json, version: at, configured_at: at, unmet, plan: Some(number) };
    let write = |app_number: usize| {
        let need = |other| Dependency {
            job: job(&format!("a{other}")),
            until: DependencyCondition::Healthy,
            optional: true,
            restart: false,
        };
        let depends_on = (app_number.saturating_sub(10)..app_number).map(need).collect();
        let spec = JobSpec { depends_on, ..named(&app, &format!("a{app_number}")) };
        let id = format!("/{}", spec.name);
        let job = spec.id();
        let declaration = Arc::new(declaration.clone());
        let after = TargetVersion {
            spec: Arc::new(spec),
            declaration,
            change: JobChange::Updated,
            leave: Vec::new(),
        };
        JobWrite { id, job, if_version: version, before: None, after: Some(after) }
    };
    let writes: Vec<JobWrite> = (0..cluster.size(MARATHON_EDITS_MAX)).map(write).collect();
    let step = |write: &JobWrite| {
        vec![PlanAction {
            verb: ActionKind::Scale,
            kind,
            id: write.id.clone(),
            job: write.job.clone(),
        }]
    };
    let (group, uri, client) = Default::default();
    let steps = writes.iter().map(step).collect();
    let plan = Arc::new(DeploymentPlan {
        number,
        version: at,
        project: parsed(PROJECT),
        group,
        uri,
        client,
        steps,
        own_ids: false,
    });
    let (declares, groups) = Default::default();
    MarathonChange::Deploy(MarathonDeploy { plan, writes, declares, groups, reverts: None }).into()
}
