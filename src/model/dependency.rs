//! Jobs that have to be ready before another one starts.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::job::JobSpec;
use super::name::JobId;

/// What a job waits for before it starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dependency {
    /// The other job.
    pub job: JobId,
    /// How far it has to be.
    #[serde(default)]
    pub until: Condition,
    /// It counts only if it exists.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub optional: bool,
    /// When a deployment replaces its replicas, those of this job are replaced afterwards.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restart: bool,
}

/// How far a job has to be for those that depend on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(rename_all = "lowercase")]
pub enum Condition {
    /// One of its replicas runs.
    #[default]
    Started,
    /// All its replicas have been ready, and one is now.
    Healthy,
    /// A batch job that has succeeded.
    Completed,
}

impl Condition {
    /// The condition in job files.
    pub fn word(self) -> &'static str {
        match self {
            Self::Started => "started",
            Self::Healthy => "healthy",
            Self::Completed => "completed",
        }
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.word())
    }
}

/// Finds a circle that `from` is part of, such as `web, db, web`, if each job needs what `needs`
/// returns.
pub fn circle<I: IntoIterator<Item = JobId>>(
    from: &JobId,
    needs: impl Fn(&JobId) -> I,
) -> Option<Vec<JobId>> {
    let mut path = vec![(from.clone(), needs(from).into_iter())];
    let mut seen = BTreeSet::new();
    while let Some((_, rest)) = path.last_mut() {
        match rest.next() {
            Some(next) if next == *from => {
                let jobs = path.into_iter().map(|(job, _)| job);
                return Some(jobs.chain([next]).collect());
            }
            Some(next) => {
                if seen.insert(next.clone()) {
                    let rest = needs(&next).into_iter();
                    path.push((next, rest));
                }
            }
            None => drop(path.pop()),
        }
    }
    None
}

/// Whether any circle can be reached from these jobs. Visits each job once.
pub fn has_circle<I: IntoIterator<Item = JobId>>(
    jobs: &[JobId],
    needs: impl Fn(&JobId) -> I,
) -> bool {
    // Whether a job is on the current path.
    let mut seen: BTreeMap<JobId, bool> = BTreeMap::new();
    for job in jobs {
        let mut path = Vec::new();
        if !seen.contains_key(job) {
            seen.insert(job.clone(), true);
            path.push((job.clone(), needs(job).into_iter()));
        }
        while let Some((_, rest)) = path.last_mut() {
            match rest.next().map(|next| (seen.get(&next).copied(), next)) {
                Some((Some(true), _)) => return true,
                Some((Some(false), _)) => {}
                Some((None, next)) => {
                    seen.insert(next.clone(), true);
                    let rest = needs(&next).into_iter();
                    path.push((next, rest));
                }
                None => seen.extend(path.pop().map(|(job, _)| (job, false))),
            }
        }
    }
    false
}

/// Sorts jobs so that each comes after those that it needs. Others keep their order.
pub fn needed_first<I: IntoIterator<Item = JobId>>(
    jobs: &[JobId],
    needs: impl Fn(&JobId) -> I,
) -> Vec<JobId> {
    let asked: BTreeSet<&JobId> = jobs.iter().collect();
    let (mut seen, mut sorted) = (BTreeSet::new(), Vec::new());
    for job in jobs {
        let mut path = Vec::new();
        if seen.insert(job.clone()) {
            path.push((job.clone(), needs(job).into_iter()));
        }
        while let Some((_, rest)) = path.last_mut() {
            match rest.next() {
                Some(next) => {
                    if seen.insert(next.clone()) {
                        let rest = needs(&next).into_iter();
                        path.push((next, rest));
                    }
                }
                None => sorted.extend(path.pop().map(|(job, _)| job)),
            }
        }
    }
    sorted.retain(|job| asked.contains(job));
    sorted
}

/// The place of each job if all are sorted by [`needed_first`].
pub fn needed_first_of<'s>(specs: impl IntoIterator<Item = &'s JobSpec>) -> BTreeMap<JobId, usize> {
    let mut ids = Vec::new();
    let mut needs: BTreeMap<JobId, Vec<JobId>> = BTreeMap::new();
    for spec in specs {
        ids.push(spec.id());
        needs.insert(spec.id(), spec.needs().cloned().collect());
    }
    let sorted = needed_first(&ids, |job| needs.get(job).cloned().unwrap_or_default());
    sorted.into_iter().zip(0..).collect()
}

/// Shows a circle: `web -> db -> web`.
pub fn as_arrows(circle: &[JobId]) -> String {
    circle.iter().map(ToString::to_string).collect::<Vec<_>>().join(" -> ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_circle_is_found_with_its_whole_way() {
        let needs = |job: &JobId| -> Vec<JobId> {
            let needs = match job.name.as_str() {
                "web" => "cache db",
                "db" => "disk shop/queue",
                "queue" => "web",
                // A circle that web is not part of.
                "cache" => "x",
                "x" => "cache",
                _ => "",
            };
            needs.split_whitespace().map(|name| name.parse().unwrap()).collect()
        };
        let found = |name: &str| circle(&name.parse().unwrap(), needs);
        assert_eq!(as_arrows(&found("web").unwrap()), "web -> db -> shop/queue -> web");
        assert_eq!(as_arrows(&found("x").unwrap()), "x -> cache -> x");
        assert_eq!(found("disk"), None);
        assert!(has_circle(&["db".parse().unwrap()], needs));
    }

    #[test]
    fn all_jobs_are_checked_for_circles_with_one_visit_each() {
        let job = |number: usize| -> JobId { format!("j{number}").parse().unwrap() };
        let visits = std::cell::Cell::new(0);
        let needs = |id: &JobId| {
            visits.set(visits.get() + 1);
            let number: usize = id.name.as_str()[1..].parse().unwrap();
            (number.saturating_sub(3)..number).map(job)
        };
        assert!(!has_circle(&(0..1000).rev().map(job).collect::<Vec<_>>(), needs));
        assert_eq!(visits.get(), 1000);
    }

    #[test]
    fn what_is_needed_comes_first() {
        let needs = |job: &JobId| -> Vec<JobId> {
            let needs = match job.name.as_str() {
                "web" => "api cache",
                "api" => "between",
                "between" => "db",
                // A circle does not matter.
                "db" => "web",
                _ => "",
            };
            needs.split_whitespace().map(|name| name.parse().unwrap()).collect()
        };
        let jobs = ["other", "web", "api", "db", "cache"].map(|job| job.parse().unwrap());
        let sorted: Vec<_> = needed_first(&jobs, needs).iter().map(ToString::to_string).collect();
        assert_eq!(sorted, ["other", "db", "api", "cache", "web"]);
    }
}
