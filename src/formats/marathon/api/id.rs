//! Ids of apps, pods and groups: paths such as `/shop/web`.

use super::InvalidDefinition;
use crate::limits::{MARATHON_GROUP_DEPTH_MAX, MARATHON_ID_BYTES_MAX};
use crate::model::name::{JobId, JobName};
use crate::names::{job_name, with_hash};

/// The id of the root group.
pub const ROOT: &str = "/";
/// Last segments that would make the routes of an app ambiguous.
const RESERVED: [&str; 3] = ["restart", "tasks", "versions"];
const SEGMENT_ERROR: &str = r"must fully match regular expression '^(([a-z0-9]|[a-z0-9][a-z0-9\-]*[a-z0-9])\.)*([a-z0-9]|[a-z0-9][a-z0-9\-]*[a-z0-9])|(\.|\.\.)$'";

/// The canonical form of an id, which is relative to `base` unless it begins with a slash.
pub fn absolute(id: &str, base: &str) -> String {
    crate::group::resolve(id, base)
}

/// The group of an id; none for the root.
pub fn parent(id: &str) -> Option<&str> {
    if id == ROOT {
        return None;
    }
    let (parent, _) = id.rsplit_once('/')?;
    Some(if parent.is_empty() { ROOT } else { parent })
}

/// Its groups, the innermost first.
pub fn ancestors(id: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(parent(id), |id| parent(id))
}

/// Whether it is the group, or in it at any depth.
pub fn is_within(id: &str, group: &str) -> bool {
    let rest = id.strip_prefix(group.trim_end_matches('/'));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Refuses a canonical id that Marathon refuses for a group.
///
/// # Errors
/// Why the id is invalid.
pub fn check_group(id: &str) -> Result<(), InvalidDefinition> {
    if id == ROOT {
        return Ok(());
    }
    let segments = || id.split('/').skip(1);
    let is_label = |label: &str| {
        let is_plain =
            |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        let has_edge = label.is_empty() || label.starts_with('-') || label.ends_with('-');
        !has_edge && label.bytes().all(is_plain)
    };
    if id.len() > MARATHON_ID_BYTES_MAX || segments().count() > MARATHON_GROUP_DEPTH_MAX {
        let why = format!(
            "must have at most {MARATHON_ID_BYTES_MAX} characters and {MARATHON_GROUP_DEPTH_MAX} segments"
        );
        return Err(InvalidDefinition::object("/id", why));
    }
    if id.starts_with('/') && segments().flat_map(|segment| segment.split('.')).all(is_label) {
        Ok(())
    } else {
        Err(InvalidDefinition::object("/id", SEGMENT_ERROR))
    }
}

/// Refuses a canonical id that Marathon refuses for an app or pod.
///
/// # Errors
/// Why the id is invalid.
pub fn check(id: &str) -> Result<(), InvalidDefinition> {
    check_group(id)?;
    if id == ROOT {
        return Err(InvalidDefinition::object(
            "/id",
            "Path must contain at least one path element",
        ));
    }
    if id.rsplit('/').next().is_some_and(|last| RESERVED.contains(&last)) {
        let words = RESERVED.join(", ");
        let why = format!("must not end with any of the following reserved keywords: {words}");
        return Err(InvalidDefinition::object("/id", why));
    }
    Ok(())
}

/// The id of a job that did not come from Marathon.
pub fn of_job(job: &JobId) -> String {
    format!("/{}/{}", job.project, job.name)
}

/// Names for the job of an app: the one that a migration gives it, and one for when that is taken.
pub fn job_names(id: &str) -> impl Iterator<Item = JobName> {
    let usual = job_name(id).map(|(name, _)| name);
    let other = usual.as_ref().and_then(|name| with_hash(name.as_str(), id).parse().ok());
    usual.into_iter().chain(other)
}
