//! Rules on nodes, servers, projects, certificates, migrations and snapshots.

use std::collections::BTreeSet;

use super::condition::{Condition, RuleInput};
use super::jobs::project_block;
use crate::agents::clones::{CloneSighting, ClonedRole};
use crate::consensus::MemberStatus;
use crate::model::name::ServerName;
use crate::model::nodes::node::NodeState;
use crate::model::projects::project::ProjectState;
use crate::model::proxies::certificate::{Certificate, CertificateOrigin};
use crate::model::time::{Millis, Timestamp};
use crate::planner::MassLoss;
use crate::planner::sources::{CommitProgress, is_removal_overdue, progress};
use crate::series::names::INSTANCE;
use crate::state::State;
use crate::state::projects::PlacementBlock;
use crate::state::proxies::certificates::CoveredHosts;
use crate::state::zk::ZkImportPhase;
use crate::view::reason::Render as _;

/// The label with a server's name. Not `instance`: a lost node of that name must not silence it.
pub(super) const SERVER: &str = "server";
pub(super) const EXPIRY_NOTICE: Millis = Millis::from_secs(14 * 24 * 3600);
const FAILED_ORDERS: u32 = 3;
const MIGRATION_SILENCE: Millis = Millis::from_secs(60);
const SNAPSHOT_AGE: Millis = Millis::from_secs(24 * 3600);

pub(super) fn lost_nodes(input: &RuleInput) -> Vec<Condition> {
    let mut found = Vec::new();
    for node in input.state.nodes() {
        let name = &node.name;
        let subject = || Condition::of(INSTANCE, name.as_str());
        let summary = match node.state {
            NodeState::Lost => {
                let was_drained = (!node.eligible || node.drain.is_some())
                    && !input.is_firing(&subject())
                    && input
                        .state
                        .allocs_on(name)
                        .all(|alloc| alloc.ended() && alloc.changed_at < node.state_since);
                if was_drained {
                    continue;
                }
                format!("node {name} is lost")
            }
            NodeState::Ready if node.probation_until.is_some() && input.is_firing(&subject()) => {
                format!("node {name} was lost repeatedly, and is on probation")
            }
            NodeState::Ready | NodeState::Left => continue,
        };
        found.push(subject().describe(
            &summary,
            "Check the host, its agent and its network; remove the node if it will not come back",
            &format!("orch node status {name}"),
        ));
    }
    found
}

pub(super) fn server_down(name: &ServerName) -> Condition {
    Condition::of(SERVER, name.as_str()).describe(
        &format!("server {name} does not answer"),
        "Start or replace it before another server fails",
        "orch server ls",
    )
}

pub(super) fn failing_servers(input: &RuleInput, servers: &[MemberStatus]) -> Vec<Condition> {
    let mut found = Vec::new();
    for MemberStatus { server, fault, reachable, .. } in servers {
        let name = server.name.as_str();
        if let Some(fault) = fault {
            found.push(Condition::of(SERVER, name).describe(
                &fault.of(server),
                &format!("Before another server fails, {}", fault.remedy()),
                "orch server ls",
            ));
        } else if !reachable {
            // A missing answer does not show that the fault is over.
            found.extend(input.firing.iter().find(|one| one.label(SERVER) == name).cloned());
        }
    }
    found
}

pub(super) fn other_clusters(input: &RuleInput, servers: &[MemberStatus]) -> Vec<Condition> {
    let addresses: BTreeSet<_> = servers.iter().flat_map(|one| &one.foreign_addresses).collect();
    if addresses.is_empty() && servers.iter().any(|one| !one.reachable) {
        return input.firing.clone();
    }
    let found = addresses.into_iter().map(|address| {
        Condition::of("address", address).describe(
            &format!("{address} of --join belongs to another cluster"),
            "Find out which cluster has your data; stop the other, or take the address out of --join",
            "orch help declared",
        )
    });
    found.collect()
}

pub(super) fn old_servers(input: &RuleInput, servers: &[MemberStatus]) -> Vec<Condition> {
    let names: BTreeSet<_> = servers.iter().flat_map(|one| &one.old_servers).collect();
    if names.is_empty() && servers.iter().any(|one| !one.reachable) {
        return input.firing.clone();
    }
    // Not the label of members: its replacement has the same name.
    let found = names.into_iter().map(|name| {
        Condition::of("old_server", name).describe(
            &format!("server {name} has run with its data from before the recovery"),
            "Switch it off, since clients could write to it; see Replace a server in orch help backup",
            "orch help backup",
        )
    });
    found.collect()
}

pub(super) fn cloned_host(CloneSighting { role, name, from }: &CloneSighting) -> Condition {
    let (label, kind, command) = match role {
        ClonedRole::Agent => (INSTANCE, "node", format!("orch node status {name}")),
        ClonedRole::Proxy => ("proxy", "proxy", "orch proxy status".to_owned()),
    };
    let from = from.map_or_else(|| "another host".to_owned(), |from| from.to_string());
    Condition::of(label, name.as_str()).with("address", &from).describe(
        &format!("a clone of {kind} {name} connects from {from}, and is refused"),
        &format!("On that host, {}", role.remedy()),
        &command,
    )
}

pub(super) fn many_lost_nodes(input: &RuleInput) -> Vec<Condition> {
    let loss = MassLoss::of(&input.state, 0).filter(MassLoss::is_ongoing);
    Vec::from_iter(loss.map(|_| {
        Condition::default().describe(
            "over half of the nodes were lost at once; their replicas are replaced slowly",
            "Check the network of the servers. Remove nodes that are gone for good, so that their \
             replicas are replaced at once",
            "orch node ls",
        )
    }))
}

pub(super) fn failing_sources(input: &RuleInput) -> Vec<Condition> {
    let mut found = Vec::new();
    for (id, source) in input.state.sources().all() {
        if (source.is_suspended(input.now) && source.revoked.is_none())
            || source.spec.preview_of.is_some()
            || input.state.inactive_block(&id.project).is_some()
        {
            continue;
        }
        let what = if source.revoked.is_some() {
            "is suspended, since its maker has lost the token or a role"
        } else if source.error.is_some() {
            "can't read its repository"
        } else if source.failure.is_some() {
            "can't apply its commit"
        } else if source.items.values().any(|item| item.reverted.is_some()) {
            "has a job that was reverted"
        } else if matches!(progress(&input.state, id, source), CommitProgress::Failed(_)) {
            "has a job or a pipeline that has failed"
        } else if is_removal_overdue(&input.state, id, source, input.now) {
            "has waited for an hour to prune a job"
        } else if source.blocked {
            "waits for a confirmation to prune"
        } else {
            continue;
        };
        found.push(Condition::of_project(&id.project).with("source", id.name.as_str()).describe(
            &format!("source {id} {what}"),
            "Fix the cause that its status shows",
            &id.command("status"),
        ));
    }
    found
}

pub(super) fn reached_quotas(input: &RuleInput) -> Vec<Condition> {
    let state = &*input.state;
    let mut found = Vec::new();
    for project in state.projects().all() {
        let name = &project.name;
        let quota = &project.settings.max;
        if project.state != ProjectState::Active || quota.is_empty() {
            continue;
        }
        let full = quota.amounts().find(|(measure, max)| {
            state.reserved_number(name, *measure) >= measure.number((*max).max(1))
        });
        let reached = full.or_else(|| {
            state.jobs_of(name).find_map(|(id, job)| match project_block(state, id, job)? {
                PlacementBlock::Quota { measure, max, .. } => Some((measure, max)),
                PlacementBlock::State(..) => None,
            })
        });
        if let Some((measure, max)) = reached {
            let max = measure.format_amount(max);
            found.push(Condition::of_project(name).describe(
                &format!("project {name} has reached its quota of {measure}={max}"),
                "Raise the quota, or stop or shrink jobs",
                &format!("orch project status {name}"),
            ));
        }
    }
    found
}

pub(super) fn expiring(kind: &str, name: &str, end: Timestamp) -> Condition {
    let (action, command) = match kind {
        "host" => {
            ("Add a new certificate, or check why ACME does not renew it", "orch certificate ls")
        }
        "authority" => ("Rotate the authority", "orch ca ls"),
        "issuer_ca" => ("Replace it in the issuer's settings", "orch issuer ls"),
        "server" | "agent" | "proxy" => {
            ("Check the member's log for why it can't renew", "orch help security")
        }
        _ => ("Replace the file of the setting that the label kind names", "orch help settings"),
    };
    let summary = format!("the certificate of {name} ({kind}) expires at {}", end.to_rfc3339());
    Condition::of("kind", kind).with("name", name).describe(&summary, action, command)
}

/// The certificates of services that should have been replaced by the time of day `now`.
pub(super) fn expiring_hosts(state: &State, now: Timestamp) -> Vec<Condition> {
    let table = state.certificates();
    let is_given = |one: &Certificate| one.origin == CertificateOrigin::Given;
    let is_due = |one: &Certificate| {
        // ACME renews when a third is left, which may be less than the notice.
        let sixth = Millis(one.valid_until.since(one.valid_from).0 / 6);
        one.valid_until
            <= now + if is_given(one) { EXPIRY_NOTICE } else { EXPIRY_NOTICE.min(sixth) }
    };
    if !table.all().any(|one| is_due(one)) {
        return Vec::new();
    }
    let routed = state.acme_candidates();
    let given: CoveredHosts<'_> = table.all().filter(|one| is_given(one)).collect();
    let due = table.all().filter(|one| is_due(one));
    due.filter_map(|one| {
        let host = one.hosts.first()?;
        let is_used = is_given(one) || (routed.contains(host) && !given.has(host));
        is_used.then(|| expiring("host", host.as_str(), one.valid_until))
    })
    .collect()
}

pub(super) fn failing_orders(input: &RuleInput) -> Vec<Condition> {
    let failures = input.state.certificates().failures();
    failures
        .filter(|one| one.attempts >= FAILED_ORDERS)
        .map(|one| {
            Condition::of("name", one.host.as_str()).describe(
                &format!("the ACME order for {} fails: {}", one.host, one.reason),
                "Check the name's DNS records and that the authority reaches a proxy, then retry",
                &format!("orch certificate retry '{}'", one.host),
            )
        })
        .collect()
}

pub(super) fn stalled_migrations(input: &RuleInput) -> Vec<Condition> {
    use ZkImportPhase::{CatchingUp, Copying, Following, Stopped};
    let live = input.state.zk_imports().filter(|(_, import)| import.status.live);
    live.filter_map(|(name, import)| {
        let is_silent = input.now.since(import.status.last_contact()) > MIGRATION_SILENCE;
        let problem = match import.status.phase {
            Stopped => format!("has stopped: {}", import.status.reason.sentence()),
            Copying | CatchingUp | Following if is_silent => {
                "has no contact with its ensemble".to_owned()
            }
            _ => return None,
        };
        Some(Condition::of("migration", name).describe(
            &format!("migration {name} {problem}"),
            "Take the next step that its status shows",
            &format!("orch zk migrate status {name}"),
        ))
    })
    .collect()
}

pub(super) fn old_snapshot(input: &RuleInput) -> Vec<Condition> {
    let state = &*input.state;
    let is_old = |at: Timestamp| input.now.since(at) > SNAPSHOT_AGE;
    let is_trial = state.access().signer().is_none() && state.nodes().nth(1).is_none();
    let summary = match state.last_backup() {
        Some(at) if is_old(at) => format!("the last snapshot was saved at {}", at.to_rfc3339()),
        None if !is_trial && state.jobs().any(|(_, job)| is_old(job.created_at)) => {
            "no snapshot of the cluster has been saved".to_owned()
        }
        _ => return Vec::new(),
    };
    vec![Condition::default().describe(
        &summary,
        "Save one now, and check the backup that should: orch help backup",
        "orch snapshot save cluster.snapshot",
    )]
}
