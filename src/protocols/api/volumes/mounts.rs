//! Resets a host path, or an anonymous volume. Neither has the record of a volume.

use std::path::Path;

use super::list::known_node;
use crate::control::{Caller, Problem};
use crate::model::access::{Kind, Permission, Verb};
use crate::model::backups::MountName;
use crate::model::name::{NodeName, ProjectName};
use crate::state::State;
use crate::state::volumes::{AnonymousMount, VolumeChange};

/// The node and the change for a name that is `/HOST/PATH` or `JOB.INDEX:/PATH`.
pub(super) fn reset(
    state: &State,
    caller: &Caller,
    project: ProjectName,
    name: &str,
    node: Option<&String>,
) -> Result<(NodeName, VolumeChange), Problem> {
    let unnamed = || Problem::invalid(format!("{name} may be on any node; add --node NODE"));
    let node = known_node(state, node.ok_or_else(unnamed)?)?;
    let unknown = || Problem::not_found("volume", format!("{name} on {node}"));
    if !name.starts_with('/') {
        let mount = anonymous_mount(&project, name).ok_or_else(unknown)?;
        return Ok((node.clone(), VolumeChange::AnonymousReset { node, mount }));
    }
    let named =
        state.stamped_mounts_on(&node).filter(|(path, _)| Path::new(path) == Path::new(name));
    let (path, known) =
        named.max_by_key(|(_, known)| known.stamp.mismatch().is_some()).ok_or_else(unknown)?;
    // The jobs of several projects may have their data in it.
    for job in &known.jobs {
        caller.needs(Permission::new(Verb::Write, Kind::Job), Some(&job.project))?;
    }
    Ok((node.clone(), VolumeChange::HostPathReset { node: node.clone(), path: path.to_owned() }))
}

fn anonymous_mount(project: &ProjectName, name: &str) -> Option<AnonymousMount> {
    let name = MountName::resolve(name, project)?;
    let MountName::Anonymous { job, index, target, .. } = MountName::parse(&name)? else {
        return None;
    };
    // The caller's permission is for that project.
    (job.project == *project).then(|| AnonymousMount { job, index, path: target.to_owned() })
}
