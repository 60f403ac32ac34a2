//! Lists volumes with their labels, sizes and use. The server decides whose they are.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use serde_json::Value;
use tokio::sync::Mutex;

use super::store::{kept_creation_time, staged_of};
use crate::agent::docker::client::Client as Engine;
use crate::agent::docker::engine::{Docker, LABEL_CLUSTER, LABEL_JOB, LABEL_NODE};
use crate::agent::docker::owners::{LABEL_CREATOR, LABEL_IDENTITY, LABEL_PROJECT};
use crate::agent::docker::volumes::anonymous::{LABEL_REPLICA, LABEL_TARGET, is_generated};
use crate::agent::tasks::launch_spec::TaskOwner;
use crate::agent::tasks::runtime::RuntimeError;
use crate::agent::volumes::check::DirectoryRecords;
use crate::env::Offload;
use crate::limits::NODE_VOLUMES_MAX;
use crate::model::volumes::volume::VolumeIdentity;
use crate::rpc::v1::EngineVolume;

/// How long a listing waits for sizes. The measurement continues for the next listing.
const SIZES_TIMEOUT: Duration = Duration::from_secs(5);
/// Older engines refuse a measurement during that of another client.
const SIZES_ATTEMPTS: u32 = 10;
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// So many of the longest names fit into a URL.
const NAMES_PER_FILTER: usize = 64;

type Sizes = Arc<BTreeMap<String, u64>>;
type Measurement = Shared<BoxFuture<'static, Sizes>>;

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Whether the engine describes a volume whose data may be elsewhere than in its directory.
pub(super) fn has_driver(volume: &Value) -> bool {
    volume["Driver"] != "local" || volume["Options"].as_object().is_some_and(|all| !all.is_empty())
}

/// From API 1.52 on, the volumes are in `VolumeUsage`, and only in a verbose answer.
fn read_sizes(usage: &Value) -> Sizes {
    let volumes = items(&usage["Volumes"]).chain(items(&usage["VolumeUsage"]["Items"]));
    let sizes = volumes.filter_map(|one| {
        Some((one["Name"].as_str()?.to_owned(), one["UsageData"]["Size"].as_u64()?))
    });
    Arc::new(sizes.collect())
}

async fn measure(engine: Engine) -> Sizes {
    for _ in 0..SIZES_ATTEMPTS {
        match engine.get::<Value>("/system/df?type=volume&verbose=true").await {
            Ok(usage) => return read_sizes(&usage),
            Err(RuntimeError::Unavailable(_)) => break,
            Err(_) => tokio::time::sleep(RETRY_DELAY).await,
        }
    }
    Sizes::default()
}

/// The engine walks all files for this, so one measurement runs at a time.
async fn sizes(engine: &Engine) -> Sizes {
    /// The newest measurement, and the result of the one before.
    static LAST: Mutex<Option<(Measurement, Sizes)>> = Mutex::const_new(None);
    let mut last = LAST.lock().await;
    let begin = |before| {
        (
            tokio::spawn(measure(engine.clone())).map(Result::unwrap_or_default).boxed().shared(),
            before,
        )
    };
    let next = match last.take() {
        Some(known) => known.0.clone().now_or_never().map_or(known, begin),
        None => begin(Sizes::default()),
    };
    let (measurement, before) = last.insert(next).clone();
    drop(last);
    tokio::time::timeout(SIZES_TIMEOUT, measurement).await.unwrap_or(before)
}

/// Whether the creation time of a volume never changes. Before release 23, Docker gives that of the
/// last change of its top directory.
async fn has_creation_times(engine: &Engine) -> Result<bool, RuntimeError> {
    if engine.podman.is_some() {
        return Ok(true);
    }
    let version: Value = engine.get("/version").await?;
    let minor =
        version["ApiVersion"].as_str().and_then(|api| api.strip_prefix("1.")?.parse::<u32>().ok());
    Ok(minor >= Some(42))
}

/// The names of all volumes of the running containers that mount one of these. It does not list all
/// containers: with containerd's image store, the engine looks up the image of each one that it lists,
/// which takes many seconds on a busy host.
async fn mounted_names(
    engine: &Engine,
    volumes: &[EngineVolume],
) -> Result<BTreeSet<String>, RuntimeError> {
    let mut mounted = BTreeSet::new();
    for some in volumes.chunks(NAMES_PER_FILTER) {
        let names = some.iter().map(|volume| volume.name.clone()).collect();
        let running = engine.list_whole_rows(false, false, &[("volume".to_owned(), names)]).await?;
        let mounts = running.iter().flat_map(|container| items(&container["Mounts"]));
        mounted.extend(mounts.filter_map(|mount| mount["Name"].as_str()).map(str::to_owned));
    }
    Ok(mounted)
}

impl Docker {
    /// The volume with this name; all if it is empty.
    pub(in crate::docker) async fn list_volumes(
        &self,
        owner: &TaskOwner,
        name: &str,
        with_sizes: bool,
    ) -> Result<Vec<EngineVolume>, RuntimeError> {
        let engine = &self.engine;
        let found: Vec<Value> = match name {
            "" => items(&engine.get::<Value>("/volumes").await?["Volumes"]).cloned().collect(),
            _ => match engine.get(&format!("/volumes/{name}")).await {
                Err(RuntimeError::NotFound(_)) => Vec::new(),
                found => vec![found?],
            },
        };
        let is_dated = !found.is_empty() && has_creation_times(engine).await?;
        let pending = self.pending_restores().await?;
        let mut volumes = Vec::new();
        for one in found {
            let mut one = self.anonymous.with_labels(one).await;
            if let Some(created) = kept_creation_time(&one).await {
                one["CreatedAt"] = Value::from(created);
            }
            let Some(mut volume) = describe(&one, owner, is_dated) else { continue };
            if pending.contains_key(&volume.name) {
                // Its partial contents must not be used, saved or moved.
                continue;
            }
            volume.staged = staged_of(&one).await?;
            volumes.push(volume);
        }
        if volumes.len() > NODE_VOLUMES_MAX {
            return Err(RuntimeError::Refused(format!(
                "the engine has more than {NODE_VOLUMES_MAX} volumes; remove some with docker volume rm"
            )));
        }
        if volumes.is_empty() {
            return Ok(volumes);
        }
        let mounted = mounted_names(engine, &volumes).await?;
        let sizes = if with_sizes { sizes(engine).await } else { Sizes::default() };
        let records = DirectoryRecords::new(&self.settings.data_dir, Offload::Threads);
        for volume in &mut volumes {
            volume.mounted = mounted.contains(&volume.name);
            volume.size = sizes.get(&volume.name).copied();
            if !volume.has_driver && volume.job.is_empty() {
                let identified = records.identify(volume).await;
                identified.map_err(|error| RuntimeError::Failed(error.to_string()))?;
            }
        }
        Ok(volumes)
    }
}

fn describe(volume: &Value, owner: &TaskOwner, is_dated: bool) -> Option<EngineVolume> {
    let label = |key: &str| volume["Labels"][key].as_str().unwrap_or_default().to_owned();
    let created = volume["CreatedAt"].as_str().and_then(|at| at.parse::<jiff::Timestamp>().ok());
    let identity = match label(LABEL_IDENTITY).as_str() {
        "" if is_dated => VolumeIdentity::created(created.map(|at| at.as_second())),
        "" => VolumeIdentity::created(None),
        id => VolumeIdentity::assigned(id),
    };
    Some(EngineVolume {
        identity: identity.0,
        process: false,
        cluster_id: u64::from_str_radix(&label(LABEL_CLUSTER), 16).unwrap_or_default(),
        name: volume["Name"]
            .as_str()
            .filter(|name| !is_generated(name) || !label(LABEL_JOB).is_empty())?
            .to_owned(),
        of_cluster: label(LABEL_CLUSTER) == owner.cluster_label(),
        node: label(LABEL_NODE),
        owner: label(LABEL_PROJECT),
        creator: label(LABEL_CREATOR),
        // A named volume may have the label of the job that made it.
        job: if label(LABEL_TARGET).is_empty() { String::new() } else { label(LABEL_JOB) },
        replica: label(LABEL_REPLICA).parse().ok(),
        target: label(LABEL_TARGET),
        has_driver: has_driver(volume),
        ..EngineVolume::default()
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn sizes_are_read_from_old_and_new_engines() {
        let volumes = json!([
            { "Name": "db", "UsageData": { "Size": 7 } },
            { "Name": "nfs", "UsageData": { "Size": -1 } },
        ]);
        for usage in [json!({ "Volumes": volumes }), json!({ "VolumeUsage": { "Items": volumes } })]
        {
            assert_eq!(*read_sizes(&usage), BTreeMap::from([("db".to_owned(), 7)]));
        }
    }
}
