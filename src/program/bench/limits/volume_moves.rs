//! The cases of a move of volumes, and of their backup and recovery. Finding the members of a move
//! reads the old node's allocations and volumes.

use super::cluster::{
    PROJECT, StateBuilder, joined, named, node, parsed, place, report, spec, submit,
};
use super::{Case, case};
use crate::model::backups::{BackupId, BackupItem, BackupItemKind, BackupSpec, CopyBackup};
use crate::model::jobs::allocation::AllocStatus;
use crate::model::limits::{MOVE_REPLICAS_MAX, MOVE_VOLUMES_MAX, PROJECT_OPERATION_VOLUMES_MAX};
use crate::model::nodes::node::NodeSpec;
use crate::model::values::raw_bytes::RawBytes;
use crate::model::volumes::moves::{MoveOrder, MoveProgress, MoveSource};
use crate::model::volumes::volume::{VolumeId, VolumeIdentity};
use crate::state::Command;
use crate::state::backups::BackupAction;
use crate::state::volumes::{
    CopyId, FoundVolume, MoveChange, MoveStep, OperationChange, OperationKind, OperationOrder,
    OperationResult, OperationSnapshot, OperationSource, OperationStep, OperationVolume, SavedCopy,
    VolumeChange, VolumeListing,
};
use orch_rpc::limits::NODE_VOLUMES_MAX;

pub(super) const CASES: &[Case] = &[
    case("start a move of 128 jobs that share 64 volumes", |cluster| {
        add_members(cluster, MOVE_VOLUMES_MAX);
        vec![start()]
    }),
    case("start such a move, from a node with 20,000 replicas and 10,000 volumes", |cluster| {
        full_node(cluster);
        vec![start()]
    }),
    case("prepare such a move", |cluster| vec![prepare(cluster)]),
    case("stop the jobs of such a move", |cluster| vec![stop(cluster)]),
    case("switch such a move", |cluster| vec![switch(cluster)]),
    case("undo such a move", |cluster| vec![undo(cluster)]),
    case("switch such a move back", |cluster| {
        let undo = undo(cluster);
        cluster.apply([undo, report_stopped(cluster, "n1")]);
        vec![step(cluster, MoveStep::SwitchBack)]
    }),
    case("choose other copies of 64 volumes that 128 running jobs share", |cluster| {
        full_node(cluster);
        let count = cluster.size(MOVE_VOLUMES_MAX);
        cluster.apply([listing(cluster, "n1", count)]);
        let choice = cluster.state.plan_choice(&volume(0).0, &parsed("n1"), &parsed(PROJECT));
        vec![VolumeChange::Chosen(choice.expect("n1 has all volumes")).into()]
    }),
    case("start the recovery of 1,000 volumes", |cluster| {
        add_members(cluster, MOVE_VOLUMES_MAX);
        // The numbers are beyond those of the volumes that have a copy.
        let numbers =
            (0..cluster.size(PROJECT_OPERATION_VOLUMES_MAX)).map(|n| n + MOVE_VOLUMES_MAX);
        let orders = numbers.map(|number| recovery(vec![recovered(number, None)]));
        vec![OperationChange::Start(orders.collect()).into()]
    }),
    case("end the recovery of 64 volumes that 128 jobs share", |cluster| {
        add_members(cluster, MOVE_VOLUMES_MAX);
        let since = cluster.state.stamp().index;
        let empty = VolumeListing {
            node: parsed("n0"),
            agent_id: 1,
            since,
            has_containers: true,
            has_processes: true,
            mounts: Vec::new(),
            volumes: Vec::new(),
        };
        let count = cluster.size(MOVE_VOLUMES_MAX);
        let lost = CopyId { node: parsed("n0"), number: 0 };
        let order = recovery((0..count).map(|n| recovered(n, Some(lost.clone()))).collect());
        cluster.apply([
            VolumeChange::Listed(empty).into(),
            OperationChange::Start(vec![order]).into(),
        ]);
        let steps = (0..count).flat_map(|place| {
            let result = OperationResult { found: Some(found(place)), ..Default::default() };
            [OperationStep::Begin(place), OperationStep::Written(place, result.into())]
        });
        let steps =
            steps.map(|step| Command::from(OperationChange::Step { id: 1, attempt: 0, step }));
        let mut steps = Vec::from_iter(steps);
        let last = steps.split_off(steps.len() - 1);
        cluster.apply(steps);
        last
    }),
    case("record the backup of 64 volumes that 128 jobs share", |cluster| {
        add_members(cluster, MOVE_VOLUMES_MAX);
        let id = BackupId { project: parsed(PROJECT), name: parsed("nightly") };
        let spec = BackupSpec::example().into();
        let sealed = RawBytes(Vec::new());
        cluster.apply([BackupAction::Put { spec, sealed, start: true }.on(&id)]);
        let run = cluster.state.stamp().index;
        let at = cluster.state.stamp().at;
        let saved = |(volume, identity)| SavedCopy {
            volume,
            identity,
            copy: CopyId { node: parsed("n0"), number: 0 },
            backup: CopyBackup {
                backup: id.clone(),
                series: String::new(),
                at,
                is_restored: false,
            },
        };
        let saved = (0..cluster.size(MOVE_VOLUMES_MAX)).map(volume).map(saved).collect();
        vec![
            BackupAction::Report { run, report: Default::default(), saved, has_ended: true }
                .on(&id),
        ]
    }),
];

fn volume(number: usize) -> (VolumeId, VolumeIdentity) {
    let id = VolumeId { name: format!("v{number}"), is_process: false };
    (id, VolumeIdentity::assigned(&format!("{number:016x}")))
}

/// A group of jobs on `n0` that all mount the same volumes, of the `listed` ones that it has.
fn add_members(cluster: &mut StateBuilder, listed: usize) {
    let current = |number| NodeSpec { version: env!("CARGO_PKG_VERSION").into(), ..node(number) };
    cluster.apply([0, 1].map(|number| Command::RegisterNode { spec: current(number) }));
    cluster.apply([listing(cluster, "n0", cluster.size(listed))]);
    let mounts = joined(cluster.size(MOVE_VOLUMES_MAX), ", ", |n| format!("'v{n}:/v{n}'"));
    let member = spec(&format!(
        "{{ job: a, image: a, replicas: 1, placement: {{ together: app }}, \
         volumes: [{mounts}] }}"
    ));
    for name in (0..cluster.size(MOVE_REPLICAS_MAX)).map(|number| format!("j{number}")) {
        cluster.apply([submit(named(&member, &name))]);
        cluster.apply(place(&name, [(0, 0, None)].into_iter()));
        let allocs = cluster.live(&name);
        assert_eq!(allocs.len(), 1, "{name} is placed");
        cluster.apply([report(parsed("n0"), &allocs, AllocStatus::Running)]);
    }
}

fn recovery(volumes: Vec<OperationVolume>) -> OperationOrder {
    OperationOrder {
        kind: OperationKind::Recovery,
        project: parsed(PROJECT),
        node: parsed("n1"),
        by: "admin".into(),
        volumes,
        allow_empty: false,
    }
}

fn recovered(number: usize, replaces: Option<CopyId>) -> OperationVolume {
    let id = volume(number).0;
    let item = BackupItem {
        kind: BackupItemKind::Volume,
        project: parsed(PROJECT),
        name: id.name.clone(),
        series: format!("{number:016x}"),
        stamp: None,
    };
    let source = OperationSource::Snapshot(Box::new(OperationSnapshot {
        backup: BackupId { project: parsed(PROJECT), name: parsed("nightly") },
        snapshot: "0".repeat(64),
        at: Default::default(),
        item,
        allow_damaged: false,
    }));
    OperationVolume { source: Some(source), replaces, ..OperationVolume::new(id) }
}

fn found(number: usize) -> FoundVolume {
    let (id, identity) = volume(number);
    FoundVolume {
        id,
        number: 0,
        project: parsed(PROJECT),
        identity,
        size: None,
        has_driver: false,
        sent_to: None,
        mark: None,
        stamp: None,
    }
}

fn listing(cluster: &StateBuilder, node: &str, count: usize) -> Command {
    let listing = VolumeListing {
        node: parsed(node),
        agent_id: 1,
        since: cluster.state.stamp().index,
        has_containers: false,
        has_processes: false,
        mounts: Vec::new(),
        volumes: (0..count).map(found).collect(),
    };
    VolumeChange::Listed(listing).into()
}

fn full_node(cluster: &mut StateBuilder) {
    cluster.begin_with("volume move", |cluster| {
        cluster.fleet();
        add_members(cluster, NODE_VOLUMES_MAX);
    });
}

fn start() -> Command {
    let project = parsed(PROJECT);
    let from = parsed("n0");
    let to = parsed("n1");
    let order = MoveOrder {
        project,
        volume: volume(0).0,
        from,
        to,
        bandwidth: None,
        is_for_drain: false,
        overwrite: false,
        replica: None,
    };
    MoveChange::Start(order).into()
}

fn step(cluster: &StateBuilder, step: MoveStep) -> Command {
    step.of(cluster.state.volumes().moves().next().expect("a move")).into()
}

fn prepare(cluster: &mut StateBuilder) -> Command {
    full_node(cluster);
    cluster.apply([start()]);
    let source = |(volume, identity)| MoveSource { volume, identity, replica: None };
    let sources = (0..cluster.size(MOVE_VOLUMES_MAX)).map(volume).map(source);
    step(cluster, MoveStep::Prepare(sources.collect()))
}

fn stop(cluster: &mut StateBuilder) -> Command {
    let prepare = prepare(cluster);
    cluster.apply([prepare]);
    step(cluster, MoveStep::Stop)
}

fn report_stopped(cluster: &StateBuilder, node: &str) -> Command {
    let jobs = 0..cluster.size(MOVE_REPLICAS_MAX);
    let allocs: Vec<_> = jobs.flat_map(|number| cluster.live(&format!("j{number}"))).collect();
    report(parsed(node), &allocs, AllocStatus::Stopped)
}

fn switch(cluster: &mut StateBuilder) -> Command {
    let stop = stop(cluster);
    cluster.apply([stop, report_stopped(cluster, "n0")]);
    cluster.apply([step(cluster, MoveStep::Verify)]);
    step(cluster, MoveStep::Switch(MoveProgress::default()))
}

fn undo(cluster: &mut StateBuilder) -> Command {
    let switch = switch(cluster);
    cluster.apply([switch]);
    for number in 0..cluster.size(MOVE_REPLICAS_MAX) {
        cluster.apply(place(&format!("j{number}"), [(0, 1, None)].into_iter()));
    }
    step(cluster, MoveStep::Undo("a job can't start".to_owned()))
}
