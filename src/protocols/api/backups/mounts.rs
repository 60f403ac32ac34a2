//! The restore of a host path or an anonymous volume to its own place.

use crate::api::volumes::list::{node_named, on_node};
use crate::api::volumes::single::VolumeRestore;
use crate::control::{Caller, Context, Problem};
use crate::model::access::{Kind, Permission, Verb};
use crate::model::backups::{BackupItem, BackupItemKind, MountName};
use crate::model::volumes::volume::VolumeId;
use crate::state::format::Rule;
use crate::state::volumes::{AnonymousMount, OperationKind, OperationOrder, OperationVolume};
use crate::view::volumes::volume::VolumeRestored;

/// Checks that `item`, which is named `mount`, can be restored on a node.
pub(super) async fn restore_of(
    context: &Context,
    caller: &Caller,
    item: &BackupItem,
    mount: MountName<'_>,
    node: &str,
) -> Result<VolumeRestore, Problem> {
    let BackupItem { name, project, .. } = item;
    let state = context.newest().await?.state;
    // Anybody with the repository's key can write any path into a snapshot.
    let is_mounted =
        state.jobs_of(project).any(|(id, job)| !job.purged && mount.is_of(id, job.spec()));
    if !is_mounted || !state.has(Rule::DataStamps) {
        return Err(Problem::conflict(format!(
            "no job of project {project} has its data in {name}; to restore it as a named volume, \
             add --as NAME"
        )));
    }
    let anonymous = match mount {
        MountName::HostPath(_) => {
            caller.needs(Permission::new(Verb::HostPath, Kind::Job), Some(project))?;
            None
        }
        MountName::Anonymous { job, index, target, .. } => {
            Some(AnonymousMount { job, index, path: target.to_owned() })
        }
    };
    let node = node_named(&state, node)?.clone();
    let exists = !on_node(context, &node, name, false).await?.is_empty();
    if !exists && let Some(AnonymousMount { job, .. }) = &anonymous {
        return Err(Problem::conflict(format!(
            "{name} does not exist on {}, and only its service creates an anonymous volume; run and \
             stop {job} there first",
            node.name
        )));
    }
    let is_process = item.kind == BackupItemKind::ProcessVolume;
    let volume = OperationVolume::new(VolumeId { name: name.clone(), is_process });
    Ok(VolumeRestore {
        reply: VolumeRestored {
            name: name.clone(),
            project: project.to_string(),
            node: node.name.to_string(),
            replaced: exists,
            warning: None,
        },
        has_record: true,
        is_process,
        order: OperationOrder {
            kind: OperationKind::Restore,
            project: project.clone(),
            node: node.name.clone(),
            by: caller.name().to_owned(),
            volumes: vec![OperationVolume { exists, anonymous, ..volume }],
            allow_empty: false,
        },
        node,
    })
}
