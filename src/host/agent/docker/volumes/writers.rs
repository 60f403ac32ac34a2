//! Searches the engine's volumes for databases, and finds the containers of former nodes on them.
//!
//! An agent that can't read the engine's directory asks the engine about single files of a container.
//! An engine can't list a directory, so the agent tries the usual places, and the paths that the
//! container's command and environment name.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

use serde_json::Value;

use crate::agent::tasks::launch_spec::LaunchSpec;
use crate::agent::tasks::runtime::{RuntimeError, RuntimeFuture};
use crate::agent::volumes::database_files::{self, DEPTH_MAX, MARKERS};
use crate::agent::volumes::store::{VolumeStore as _, blocking};
use crate::agent::volumes::writer_probe::{
    CopyContents, ForeignWriter, MountedDirectory, WriterProbe,
};
use crate::docker::client::Client as Engine;
use crate::docker::containers::files;
use crate::docker::engine::{Docker, LABEL_ALLOC, LABEL_CLUSTER, LABEL_JOB, LABEL_NODE};
use crate::model::jobs::job::JobSpec;
use crate::model::name::AllocId;
use crate::model::volumes::writers::{CopyDirectory, WriteMount, WriterPolicy};

/// Where common images have their data, below the directory that is mounted.
const USUAL_PLACES: [&str; 8] =
    ["", "data", "pgdata", "data/pgdata", "pgroot/data", "mysql", "db", "data/db"];
/// Paths of a container's command and environment that are tried. Internal.
const NAMED_PLACES_MAX: usize = 16;

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

impl WriterProbe for Docker {
    fn scan<'a>(
        &'a self,
        directory: &'a CopyDirectory,
        mounted: Option<&'a MountedDirectory>,
    ) -> RuntimeFuture<'a, CopyContents> {
        Box::pin(async move {
            match (self.search_on_host(directory).await, mounted) {
                (Err(RuntimeError::NotFound(_)), _) => Ok(CopyContents::Empty),
                (Err(_), Some(mounted)) => search_in_container(&self.engine, mounted).await,
                (result, _) => result,
            }
        })
    }

    fn foreign_writer<'a>(
        &'a self,
        order: &'a LaunchSpec,
        job: &'a JobSpec,
        mount: &'a WriteMount<'a>,
    ) -> RuntimeFuture<'a, Option<ForeignWriter>> {
        Box::pin(async move {
            let volume = &mount.directory.volume.name;
            let filters = [("volume".to_owned(), vec![volume.clone()])];
            let rows = self.engine.list_whole_rows(false, false, &filters).await?;
            for row in &rows {
                if let Some(other) = ForeignContainer::of(row, order, &mount.directory)
                    && (other.is_continued_by(order, job, mount)
                        || self.has_one_writer(job, mount, &other.mounted).await)
                {
                    let stop_command = format!("docker stop {}", other.name);
                    return Ok(Some(ForeignWriter { node: Some(other.node), stop_command }));
                }
            }
            Ok(None)
        })
    }
}

impl Docker {
    async fn search_on_host(
        &self,
        directory: &CopyDirectory,
    ) -> Result<CopyContents, RuntimeError> {
        if !rustix::process::geteuid().is_root() {
            // The directory of a database is for its own user only.
            return Err(RuntimeError::Refused("the agent is not root".to_owned()));
        }
        let root = self.directory(Some(directory.volume.name.as_str())).await?.path;
        let subpath = directory.subpath.clone();
        blocking(move || database_files::search(&root, &subpath)).await
    }

    /// Whether a service must not share the copy of a mount, or that can't be ruled out.
    async fn has_one_writer(
        &self,
        job: &JobSpec,
        mount: &WriteMount<'_>,
        mounted: &MountedDirectory,
    ) -> bool {
        if !job.is_long_running() || mount.has_driver {
            return false;
        }
        mount.policy == WriterPolicy::Exclusive
            || matches!(
                self.scan(&mount.directory, Some(mounted)).await,
                Ok(CopyContents::Database(_)) | Err(_)
            )
    }
}

/// A running task of another node or cluster that writes to a volume.
struct ForeignContainer {
    name: String,
    node: String,
    job: String,
    mounted: MountedDirectory,
}

impl ForeignContainer {
    fn of(row: &Value, order: &LaunchSpec, directory: &CopyDirectory) -> Option<Self> {
        let label = |key: &str| row["Labels"][key].as_str().unwrap_or_default();
        // The containers of sessions have no allocation.
        let is_task = label(LABEL_ALLOC).parse::<AllocId>().is_ok();
        let is_own = label(LABEL_CLUSTER) == order.owner.cluster_label()
            && label(LABEL_NODE) == order.owner.node.as_str();
        if !is_task || is_own {
            return None;
        }
        let mount = items(&row["Mounts"]).find(|mount| {
            mount["Name"].as_str() == Some(directory.volume.name.as_str())
                && mount["RW"].as_bool() != Some(false)
        })?;
        let handle = row["Id"].as_str()?;
        Some(Self {
            name: row["Names"][0].as_str().unwrap_or(handle).trim_start_matches('/').to_owned(),
            node: label(LABEL_NODE).to_owned(),
            job: label(LABEL_JOB).to_owned(),
            mounted: MountedDirectory {
                handle: handle.to_owned(),
                target: mount["Destination"].as_str().unwrap_or_default().into(),
                below: directory.subpath.clone(),
            },
        })
    }

    /// Whether a task takes this container's copy over, as its replica or under another job name.
    /// Several agents may share an engine, so the other replicas of its job may be meant to run.
    fn is_continued_by(&self, order: &LaunchSpec, job: &JobSpec, mount: &WriteMount<'_>) -> bool {
        let takes_over = if self.job == order.job.to_string() {
            self.name.starts_with(&format!("orch-{}-{}-", order.job.name, order.index))
        } else {
            job.runs_alone() || mount.is_per_replica
        };
        takes_over && order.expected_volumes.contains_key(&mount.directory.volume.name)
    }
}

async fn search_in_container(
    engine: &Engine,
    mounted: &MountedDirectory,
) -> Result<CopyContents, RuntimeError> {
    let container: Value = engine.get(&format!("/containers/{}/json", mounted.handle)).await?;
    let mut known: BTreeMap<PathBuf, bool> = BTreeMap::new();
    let places = places(&container, mounted);
    for place in &places {
        let mut path = mounted.target.clone();
        let mut is_directory = true;
        // Each name is checked, since the engine would follow a link.
        for name in place {
            path.push(name);
            if !known.contains_key(&path) {
                let found = has_kind(engine, &mounted.handle, &path, "directory").await?;
                known.insert(path.clone(), found);
            }
            is_directory = known[&path];
            if !is_directory {
                break;
            }
        }
        if !is_directory {
            continue;
        }
        for (name, kind) in MARKERS {
            if has_kind(engine, &mounted.handle, &path.join(name), "file").await? {
                return Ok(CopyContents::Database(kind));
            }
        }
    }
    // The engine answers the same for a missing file and for a container that was removed meanwhile.
    files::stat(engine, &mounted.handle, &mounted.target.to_string_lossy()).await?;
    Ok(CopyContents::Unlisted)
}

async fn has_kind(
    engine: &Engine,
    handle: &str,
    path: &Path,
    kind: &str,
) -> Result<bool, RuntimeError> {
    match files::stat(engine, handle, &path.to_string_lossy()).await {
        Ok(found) => Ok(found.kind == kind),
        Err(RuntimeError::NotFound(_)) => Ok(false),
        Err(error) => Err(error),
    }
}

/// The directories to try, relative to the mount point. `container` is the engine's description.
fn places(container: &Value, mounted: &MountedDirectory) -> BTreeSet<PathBuf> {
    let base = mounted.target.join(&mounted.below);
    let texts = items(&container["Config"]["Env"]).chain(items(&container["Args"]));
    let words = texts.filter_map(Value::as_str).flat_map(|text| {
        text.split(|letter: char| letter.is_whitespace() || "=\"';".contains(letter))
    });
    let named = words.filter_map(|word| Path::new(word).strip_prefix(&base).ok()).filter(|path| {
        path.components().all(|part| matches!(part, Component::Normal(_)))
            && path.components().count() <= DEPTH_MAX
    });
    let named: BTreeSet<&Path> = named.collect();
    let mut all: BTreeSet<PathBuf> =
        USUAL_PLACES.iter().map(|place| mounted.below.join(place)).collect();
    all.extend(named.iter().take(NAMED_PLACES_MAX).map(|place| mounted.below.join(place)));
    // What is mounted further down is not in this volume.
    let targets = items(&container["Mounts"]).filter_map(|mount| mount["Destination"].as_str());
    for inner in targets.filter_map(|target| Path::new(target).strip_prefix(&mounted.target).ok()) {
        all.retain(|place| inner.as_os_str().is_empty() || !place.starts_with(inner));
    }
    all
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::agent::tasks::launch_spec::TaskOwner;
    use crate::jobfile::{Format, read};
    use crate::model::jobs::allocation::{Assignment, Grant};

    #[test]
    fn a_container_names_the_places_of_its_database() {
        let container = json!({
            "Config": { "Env": ["PGDATA=/v/18/docker", "HOME=/root", "UP=/v/../etc"] },
            "Args": ["-c", "exec mysqld --datadir='/v/my' --log=/v/other/log"],
            "Mounts": [{ "Destination": "/v" }, { "Destination": "/v/other" }],
        });
        let mounted =
            MountedDirectory { handle: "c".into(), target: "/v".into(), below: PathBuf::new() };
        let mut found = places(&container, &mounted);
        assert!(USUAL_PLACES.iter().all(|place| found.remove(Path::new(place))));
        assert_eq!(found, BTreeSet::from(["18/docker", "my"].map(PathBuf::from)));
    }

    #[test]
    fn a_renamed_job_continues_the_container_of_a_former_node() {
        let file = "{ job: postgres, image: a, replicas: 1, volumes: ['data:/d'] }";
        let assignment = Assignment {
            id: AllocId(9),
            version: 1,
            index: 0,
            grant: Grant::default(),
            spec: read(file, Format::Yaml).unwrap().remove(0).into(),
            owners: Vec::new(),
            is_canary: false,
            expected: Default::default(),
        };
        let job = &assignment.spec;
        let owner = TaskOwner { cluster_id: 1, node: "n2".parse().unwrap() };
        let bind = "0.0.0.0".parse().unwrap();
        let mut order = LaunchSpec::new(&assignment, &job.tasks[0].name, &owner, "", bind).unwrap();
        order.expected_volumes.insert("data".into(), Default::default());
        let mounts = job.write_mounts(None);
        for (node, alloc, writes, waits) in [
            ("n1", "a1", true, true),
            ("n2", "a1", true, false),
            ("n1", "", true, false),
            ("n1", "a1", false, false),
        ] {
            let row = json!({
                "Id": "c", "Names": ["/orch-db-0-db-a1"],
                "Labels": {
                    "orch.cluster": owner.cluster_label(), "orch.node": node, "orch.alloc": alloc,
                    "orch.job": "db",
                },
                "Mounts": [{ "Name": "data", "Destination": "/d", "RW": writes }],
            });
            let other = ForeignContainer::of(&row, &order, &mounts[0].directory);
            let found = other.is_some_and(|other| other.is_continued_by(&order, job, &mounts[0]));
            assert_eq!(found, waits, "{row}");
        }
    }
}
