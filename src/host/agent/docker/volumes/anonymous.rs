//! Passes the anonymous volumes of a replica on from container to container: all of a Compose
//! service, and of a job file those that its image declares, once they were written to.
//!
//! The agent makes them itself, with labels that name the replica and the path, so that they outlast
//! containers and the data directory. Those that the engine has made for the container of an
//! earlier release can't get labels, and are listed in a file. Another file has all that the agent has seen, so
//! that it can warn when it has to make one again.

mod contents;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use bollard::models::{ContainerCreateBody, Mount, MountType, VolumeCreateRequest};
use bollard::query_parameters::{ListVolumesOptionsBuilder, RemoveVolumeOptions};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::OnceCell;

pub(in crate::docker) use self::contents::mark_new_volumes;
use self::contents::{has_data, mount_points};
use crate::agent::tasks::launch_spec::{LaunchSpec, TaskOwner, VolumeScope};
use crate::agent::tasks::runtime::RuntimeError;
use crate::docker::client::Client as Engine;
use crate::docker::containers::create::remove as remove_container;
use crate::docker::engine::{
    LABEL_ALLOC, LABEL_CLUSTER, LABEL_JOB, LABEL_NODE, LABEL_TASK, error, owned_by,
};
use crate::docker::images::texts;
use crate::docker::owners::LABEL_PROJECT;
use crate::docker::records::RecordFile;
use crate::model::jobs::allocation::ReportKind;
use crate::model::jobs::container::COMPOSE_SERVICE_LABEL;
use crate::model::jobs::job::TaskSpec;
use crate::model::name::{AllocId, JobId, TaskName};
use crate::rpc::v1::AnonymousVolume;

pub(super) const LABEL_REPLICA: &str = "orch.replica";
pub(super) const LABEL_TARGET: &str = "orch.target";
/// Marks a volume that ends with its container unless it was written to.
const LABEL_RENEWED: &str = "orch.renewed";

/// A task of a replica, in any of its allocations.
type ReplicaTask = (JobId, u32, TaskName);

/// A volume with the labels that it has, or would have.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct VolumeRecord {
    name: String,
    labels: BTreeMap<String, String>,
}

impl VolumeRecord {
    fn has(&self, (key, value): &(&str, String)) -> bool {
        self.labels.get(*key) == Some(value)
    }

    fn is_of(&self, owner: &TaskOwner) -> bool {
        labels_of(owner).iter().all(|label| self.has(label))
    }

    /// The allocation for which it was made.
    fn alloc(&self) -> Option<AllocId> {
        self.labels.get(LABEL_ALLOC)?.parse().ok()
    }
}

/// The anonymous volumes of this node.
#[derive(Debug)]
pub(crate) struct AnonymousVolumes {
    unlabelled: RecordFile<VolumeRecord>,
    /// Those that have existed, until a purge or a move removes them, or a start misses them.
    seen: RecordFile<VolumeRecord>,
    /// The paths whose volumes a task of a replica has missed, until it has started.
    missed: Mutex<BTreeMap<ReplicaTask, Vec<String>>>,
    /// Set when the existing containers were searched for unlabelled volumes.
    searched: OnceCell<()>,
}

impl AnonymousVolumes {
    pub(crate) fn open(data_dir: &Path) -> Self {
        let unlabelled = RecordFile::open(data_dir.join("anonymous-volumes.json"));
        let seen = RecordFile::open(data_dir.join("seen-anonymous-volumes.json"));
        Self { unlabelled, seen, missed: Mutex::default(), searched: OnceCell::new() }
    }

    /// Mounts the replica's volumes in a new container, and makes those that it lacks. `declared` are
    /// those of the image. Returns the names of those that it has made.
    pub(crate) async fn attach(
        &self,
        engine: &Engine,
        order: &LaunchSpec,
        declared: &[String],
        body: &mut ContainerCreateBody,
    ) -> Result<Vec<String>, RuntimeError> {
        let mut made = Vec::new();
        let targets = order.lasting_volumes(declared);
        if targets.is_empty() {
            return Ok(made);
        }
        let existing = self.all(engine, &order.owner).await?;
        let seen = self.seen_by(&order.owner).await;
        let mounts = body.host_config.get_or_insert_default().mounts.get_or_insert_default();
        for (number, target) in targets.into_iter().enumerate() {
            let is_there = |mount: &Mount| {
                mount.target.as_ref().is_some_and(|own| own.trim_end_matches('/') == target)
            };
            if !mounts.iter().any(is_there) {
                let target = Some(target.to_owned());
                let typ = Some(MountType::VOLUME);
                mounts.push(Mount { target, typ, ..Mount::default() });
            }
            let Some(mount) =
                mounts.iter_mut().find(|mount| is_there(mount) && mount.source.is_none())
            else {
                continue;
            };
            let identity = [
                (LABEL_JOB, order.job.to_string()),
                (LABEL_TASK, order.key.task.to_string()),
                (LABEL_TARGET, target.to_owned()),
            ];
            let mut current = newest_of(&existing, order, &identity);
            if let Some(volume) = current
                && order.renews_anonymous
                && volume.alloc() != Some(order.key.alloc)
                && !self.is_passed_on(engine, order, volume, target).await?
            {
                current = None;
            }
            let gone = newest_of(&seen, order, &identity).filter(|last| !existing.contains(last));
            // The agent itself removes a renewed one whose files a task has deleted.
            if (gone.is_some() || (current.is_none() && !order.renews_anonymous))
                && order.expected.has_anonymous(&order.key.task, target)
                && order.spec.keeps_anonymous(target)
            {
                return Err(crate::agent::volumes::check::missing_anonymous(order, target));
            }
            if let Some(last) = gone {
                self.missed.lock().entry(replica_task(order)).or_default().push(target.to_owned());
                self.forget(&last.name).await;
            }
            mount.source = Some(match current {
                Some(volume) => volume.name.clone(),
                None => {
                    let created = create(engine, order, number, identity).await?;
                    self.remember(std::slice::from_ref(&created)).await;
                    made.push(created.name.clone());
                    created.name
                }
            });
        }
        Ok(made)
    }

    /// Whether a task gets the volume of an earlier allocation, since that has data.
    async fn is_passed_on(
        &self,
        engine: &Engine,
        order: &LaunchSpec,
        VolumeRecord { name, .. }: &VolumeRecord,
        target: &str,
    ) -> Result<bool, RuntimeError> {
        if !order.spec.keeps_anonymous(target) {
            return Ok(false);
        }
        let filters = [("volume".to_owned(), vec![name.clone()])];
        let users = engine.list_whole_rows(true, false, &filters).await?;
        let ignored = Vec::from_iter(users.iter().flat_map(|user| mount_points(user, target)));
        if !has_data(engine, name, ignored).await? {
            // A start that has failed leaves no container with which it would end.
            if users.is_empty() {
                self.remove(engine, name).await;
            }
            return Ok(false);
        }
        let own = order.key.alloc.to_string();
        let is_other_writer = |user: &Value| {
            matches!(user["State"].as_str(), Some("running" | "paused"))
                && user["Labels"][LABEL_ALLOC].as_str().is_some_and(|alloc| alloc != own)
        };
        // The servers stop the other one as soon as they know of its data, except beside a canary.
        if !order.spec.is_compose() && users.iter().any(is_other_writer) {
            let text = format!(
                "waiting for the old container to stop, which has data in the anonymous volume at \
                 {target}; if that is a cache, add this to its volumes: {{ type: volume, target: \
                 {target}, disposable: true }}"
            );
            return Err(RuntimeError::VolumeNotReady(ReportKind::WaitingForJob, text));
        }
        Ok(true)
    }

    /// The warning for a task that has started without volumes which it had on this node.
    pub(crate) fn take_warning(&self, order: &LaunchSpec) -> Option<String> {
        let paths = self.missed.lock().remove(&replica_task(order))?.join(", ");
        Some(format!(
            "started without the files of its anonymous volume at {paths}, which was deleted; to \
             restore them, see: orch help volumes"
        ))
    }

    /// The volumes, in the form in which they are sent to a server. Deleted ones are included, so
    /// that a purge ends their records too.
    pub(crate) async fn list(
        &self,
        engine: &Engine,
        owner: &TaskOwner,
    ) -> Result<Vec<AnonymousVolume>, RuntimeError> {
        let row = |volume: VolumeRecord| {
            let job = volume.labels.get(LABEL_JOB)?.clone();
            let alloc = volume.alloc()?.0;
            let target = volume.labels.get(LABEL_TARGET)?.clone();
            Some(AnonymousVolume { name: volume.name, job, alloc, target })
        };
        self.all(engine, owner).await?;
        Ok(self.seen_by(owner).await.into_iter().filter_map(row).collect())
    }

    /// Removes a volume, unless a container still has it.
    pub(crate) async fn remove(&self, engine: &Engine, name: &str) {
        let kind = super::RemovedVolume::Internal;
        if let Err(error) = super::check_unmounted(engine, name, kind).await {
            tracing::warn!(name, %error, "can't remove an anonymous volume yet");
            return;
        }
        match engine.remove_volume(name, None::<RemoveVolumeOptions>).await.map_err(error) {
            Ok(()) | Err(RuntimeError::NotFound(_)) => {
                tracing::info!(name, "removed an anonymous volume");
                self.forget(name).await;
            }
            Err(error) => tracing::debug!(name, %error, "can't remove an anonymous volume yet"),
        }
    }

    /// The same, unless a task has written to it. `ignored` are mount points in it.
    pub(crate) async fn remove_unwritten(
        &self,
        engine: &Engine,
        name: &str,
        ignored: Vec<PathBuf>,
    ) {
        if has_data(engine, name, ignored).await.is_ok_and(|has_data| !has_data) {
            self.remove(engine, name).await;
        }
    }

    /// Forgets a volume that was removed.
    pub(crate) async fn forget(&self, name: &str) {
        self.unlabelled.update(|all| all.retain(|volume| volume.name != name)).await;
        self.seen.update(|all| all.retain(|volume| volume.name != name)).await;
    }

    async fn remember(&self, volumes: &[VolumeRecord]) {
        let add = |all: &mut Vec<VolumeRecord>| {
            for volume in volumes {
                match all.binary_search_by(|known| known.name.cmp(&volume.name)) {
                    Ok(at) => all[at].clone_from(volume),
                    Err(at) => all.insert(at, volume.clone()),
                }
            }
        };
        self.seen.update(add).await;
    }

    async fn seen_by(&self, owner: &TaskOwner) -> Vec<VolumeRecord> {
        let mut all = self.seen.read(<[_]>::to_vec).await;
        all.retain(|volume| volume.is_of(owner));
        all
    }

    /// The owner's volumes that exist. It remembers them as seen.
    async fn all(
        &self,
        engine: &Engine,
        owner: &TaskOwner,
    ) -> Result<Vec<VolumeRecord>, RuntimeError> {
        let filters = [("label", vec![LABEL_TARGET])].into_iter().collect();
        let options = ListVolumesOptionsBuilder::new().filters(&filters).build();
        let listed = engine.list_volumes(Some(options)).await.map_err(error)?.volumes;
        let mut all = Vec::from_iter(listed.into_iter().flatten().map(|volume| VolumeRecord {
            name: volume.name,
            labels: volume.labels.into_iter().collect(),
        }));
        all.retain(|volume| volume.is_of(owner));
        self.remember(&all).await;
        let mut unlabelled = self.unlabelled.read(<[_]>::to_vec).await;
        unlabelled.retain(|volume| volume.is_of(owner));
        self.remember(&unlabelled).await;
        for volume in unlabelled {
            match engine.get::<Value>(&format!("/volumes/{}", volume.name)).await {
                Ok(_) => all.push(volume),
                // A container that mounted it by name would get an empty one.
                Err(RuntimeError::NotFound(_)) => {}
                Err(failed) => return Err(failed),
            }
        }
        Ok(all)
    }

    /// Records the unlabelled volumes, once, before any container is replaced or removed.
    pub(crate) async fn adopt_unlabelled(
        &self,
        engine: &Engine,
        owner: &TaskOwner,
    ) -> Result<(), RuntimeError> {
        let search = async || {
            let mut found = Vec::new();
            for container in engine.list(true, false, &owned_by(owner, &[])).await? {
                let is_service =
                    container.labels.is_some_and(|all| all.contains_key(COMPOSE_SERVICE_LABEL));
                if is_service && let Some(id) = container.id {
                    found.extend(made_by_engine(&inspect(engine, &id).await?));
                }
            }
            let add = |all: &mut Vec<VolumeRecord>| {
                found.retain(|volume| !all.contains(volume));
                all.extend(found);
            };
            self.unlabelled.update(add).await;
            Ok(())
        };
        self.searched.get_or_try_init(search).await.copied()
    }

    /// The engine's description of a volume, with the labels that are recorded for it.
    pub(super) async fn with_labels(&self, mut volume: Value) -> Value {
        let labels = |all: &[VolumeRecord]| {
            Some(all.iter().find(|known| volume["Name"] == known.name)?.labels.clone())
        };
        if let Some(labels) = self.unlabelled.read(labels).await {
            volume["Labels"] = labels.into_iter().collect();
        }
        volume
    }

    /// Records the volumes that the engine has made for the container of a job file's service, where
    /// they can have data.
    async fn adopt_declared(&self, container: &Value, spec: &TaskSpec) {
        let mut found = made_by_engine(container);
        found.retain(|volume| {
            !spec.is_compose() && spec.keeps_anonymous(&volume.labels[LABEL_TARGET])
        });
        if found.is_empty() {
            return;
        }
        for volume in &mut found {
            volume.labels.insert(LABEL_RENEWED.to_owned(), "true".to_owned());
        }
        self.remember(&found).await;
        let add = |all: &mut Vec<VolumeRecord>| {
            found.retain(|volume| !all.contains(volume));
            all.extend(found);
        };
        self.unlabelled.update(add).await;
    }

    /// Removes a container, with the volumes that no later one gets.
    pub(crate) async fn remove_container(
        &self,
        engine: &Engine,
        id: &str,
    ) -> Result<(), RuntimeError> {
        let unlabelled = self.unlabelled.read(<[_]>::to_vec).await;
        let mut renewed = self.seen.read(<[_]>::to_vec).await;
        renewed.retain(|volume| volume.labels.contains_key(LABEL_RENEWED));
        if unlabelled.is_empty() && renewed.is_empty() {
            return remove_container(engine, id, true).await;
        }
        let container = inspect(engine, id).await?;
        let is_mounted =
            |volume: &&VolumeRecord| mounts(&container).any(|it| it["Name"] == volume.name);
        // The engine would remove one that it has made itself.
        remove_container(engine, id, !unlabelled.iter().any(|volume| is_mounted(&volume))).await?;
        for volume in Vec::from_iter(renewed.iter().filter(is_mounted)) {
            let target = volume.labels.get(LABEL_TARGET).map_or("", String::as_str);
            self.remove_unwritten(engine, &volume.name, mount_points(&container, target)).await;
        }
        Ok(())
    }
}

/// Whether the engine has chosen the name of a volume.
pub(super) fn is_generated(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn labels_of(owner: &TaskOwner) -> [(&'static str, String); 2] {
    [(LABEL_CLUSTER, owner.cluster_label()), (LABEL_NODE, owner.node.to_string())]
}

fn replica_task(order: &LaunchSpec) -> ReplicaTask {
    (order.job.clone(), order.index, order.key.task.clone())
}

/// The volume with these labels that a task gets.
fn newest_of<'v>(
    volumes: &'v [VolumeRecord],
    order: &LaunchSpec,
    identity: &[(&str, String)],
) -> Option<&'v VolumeRecord> {
    let replica = (LABEL_REPLICA, order.index.to_string());
    let own = volumes.iter().filter(|volume| {
        volume.alloc() > order.purged_up_to
            && (order.volumes_of != VolumeScope::Replica || volume.has(&replica))
            && identity.iter().all(|label| volume.has(label))
    });
    own.max_by_key(|volume| volume.alloc())
}

async fn create(
    engine: &Engine,
    order: &LaunchSpec,
    number: usize,
    identity: [(&str, String); 3],
) -> Result<VolumeRecord, RuntimeError> {
    let name = format!("{}-{number}", order.container_name());
    let origin = [
        (LABEL_REPLICA, order.index.to_string()),
        (LABEL_PROJECT, order.job.project.to_string()),
        (LABEL_ALLOC, order.key.alloc.to_string()),
    ];
    let mut labels: Vec<_> =
        identity.into_iter().chain(origin).chain(labels_of(&order.owner)).collect();
    if !order.spec.is_compose() {
        labels.push((LABEL_RENEWED, "true".to_owned()));
    }
    let request = VolumeCreateRequest {
        name: Some(name.clone()),
        labels: Some(
            labels.iter().map(|(key, value)| ((*key).to_owned(), value.clone())).collect(),
        ),
        ..VolumeCreateRequest::default()
    };
    // The engine returns a volume that has the name already.
    let created = engine.create_volume(request).await.map_err(error)?;
    if labels.iter().all(|(key, value)| created.labels.get(*key) == Some(value)) {
        Ok(VolumeRecord { name, labels: created.labels.into_iter().collect() })
    } else {
        Err(RuntimeError::Failed(format!("volume {name} exists, and belongs to another task")))
    }
}

/// Null for a container that does not exist.
async fn inspect(engine: &Engine, container: &str) -> Result<Value, RuntimeError> {
    match engine.get(&format!("/containers/{container}/json")).await {
        Err(RuntimeError::NotFound(_)) => Ok(Value::Null),
        found => found,
    }
}

fn mounts(part: &Value) -> impl Iterator<Item = &Value> {
    part["Mounts"].as_array().into_iter().flatten()
}

/// Whether a volume of a container has one of the engine's random names, and was not requested by it.
fn is_unnamed(container: &Value, name: &str) -> bool {
    is_generated(name) && mounts(&container["HostConfig"]).all(|asked| asked["Source"] != name)
}

/// The volumes of a container that the engine has made for it.
fn made_by_engine(container: &Value) -> Vec<VolumeRecord> {
    let config = &container["Config"];
    let record = |mount: &Value| {
        let name = mount["Name"].as_str().filter(|name| is_unnamed(container, name))?;
        let replica = texts(&config["Env"]).find_map(|line| line.strip_prefix("ORCH_INDEX="));
        let job = config["Labels"][LABEL_JOB].as_str()?.parse::<JobId>().ok()?;
        let own = [
            (LABEL_REPLICA, replica),
            (LABEL_PROJECT, Some(job.project.as_str())),
            (LABEL_TARGET, mount["Destination"].as_str()),
        ];
        let copied = [LABEL_CLUSTER, LABEL_NODE, LABEL_JOB, LABEL_TASK, LABEL_ALLOC];
        let labels = copied.map(|key| (key, config["Labels"][key].as_str())).into_iter().chain(own);
        let labels = labels.map(|(key, value)| Some((key.to_owned(), value?.to_owned())));
        Some(VolumeRecord { name: name.to_owned(), labels: labels.collect::<Option<_>>()? })
    };
    mounts(container).filter_map(record).collect()
}
