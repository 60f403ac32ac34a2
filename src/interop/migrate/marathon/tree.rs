//! Reads the tree that Marathon keeps in ZooKeeper, in the layouts of 1.3 and before (`LEGACY`) and
//! of 1.4 to 1.11 (`PERSISTENCE_STORE`).

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use serde_json::{Map, Value};

use super::error::SourceError;
use super::gzip::{decompress, is_compressed};
use super::instances;
use super::nodes::NodeSource;
use super::storage::{MarathonState, MesosTask};
use crate::limits::{MARATHON_GROUP_DEPTH_MAX, MARATHON_VALUE_BYTES_MAX, MARATHON_VALUES_MAX};
use orch_marathon::messages::{
    GroupDefinition, MarathonTask, StorageVersion, ZkStoreEntry, storage_version::StorageFormat,
};
use orch_marathon::{
    Definitions, Finding, Weight, app_json, definitions, group_json, path_of, pod_json,
};

/// Newest supported layout, used by 1.10 and 1.11.
const NEWEST: (u32, u32, u32) = (110, 100, 0);
/// The znode with the layout's version.
const VERSION: &str = "internal:storage:version";

/// Reads the state that a Marathon keeps below `root`, for example `/marathon`.
///
/// # Errors
/// There is no Marathon state, Marathon is migrating it, or a value is malformed.
pub async fn from_nodes(nodes: &dyn NodeSource, root: &str) -> Result<MarathonState, SourceError> {
    let reader = StateReader { nodes, state: format!("{}/state", root.trim_end_matches('/')) };
    reader.read().await
}

struct StateReader<'n> {
    nodes: &'n dyn NodeSource,
    state: String,
}

/// Parses a stored app or pod; the text is its path, for errors.
type Decode = fn(&Bytes, &str) -> Result<Map<String, Value>, SourceError>;

/// An app's or pod's stored id and version.
type Reference = (String, String);

impl StateReader<'_> {
    async fn read(&self) -> Result<MarathonState, SourceError> {
        let Some(names) = self.nodes.children(&self.state).await? else {
            let what =
                format!("{} does not exist: this is not the state of a Marathon", self.state);
            return Err(SourceError::NotMarathon(what));
        };
        if names.iter().any(|name| name == "migration-in-progress") {
            let path = format!("{}/migration-in-progress", self.state);
            return Err(SourceError::MigrationInProgress { path });
        }
        let version = self.version(&names).await?;
        let major = version.major;
        let minor = version.minor;
        let patch = version.patch;
        let mut storage = match version.format() {
            StorageFormat::Legacy => self.legacy(&names).await?,
            StorageFormat::PersistenceStore => self.persistence_store().await?,
        };
        let layout = version.format().as_str_name();
        storage.origin = format!("storage {major}.{minor}.{patch}, {layout}");
        if (major, minor, patch) > NEWEST {
            storage.definitions.findings.push(Finding {
                id: "/".into(),
                field: VERSION.into(),
                said: format!("{major}.{minor}.{patch}"),
                why: "written by an unknown, newer version of Marathon".into(),
                remedy: "compare the jobs with Marathon's definitions".into(),
                weight: Weight::Essential,
                cause: None,
            });
        }
        (storage.knows_instances, storage.knows_pods) = (true, true);
        storage.instances.sort();
        storage.instances.dedup();
        Ok(storage)
    }

    /// A znode's data; none if it is missing or empty. Marathon empties a value to delete it.
    async fn value(&self, path: &str) -> Result<Option<Bytes>, SourceError> {
        let Some(bytes) = self.nodes.data(path).await? else { return Ok(None) };
        if bytes.len() > MARATHON_VALUE_BYTES_MAX {
            return Err(too_large(path));
        }
        let bytes = if is_compressed(&bytes) {
            decompress(&bytes, MARATHON_VALUE_BYTES_MAX as u64, path)?
        } else {
            bytes
        };
        Ok((!bytes.is_empty()).then_some(bytes))
    }

    async fn children(&self, path: &str) -> Result<Vec<String>, SourceError> {
        let mut names = self.nodes.children(path).await?.unwrap_or_default();
        if names.len() > MARATHON_VALUES_MAX {
            let max = MARATHON_VALUES_MAX as u64;
            return Err(SourceError::TooLarge { place: path.to_owned(), max, unit: "znodes" });
        }
        names.sort();
        Ok(names)
    }

    async fn version(&self, names: &[String]) -> Result<StorageVersion, SourceError> {
        let path = format!("{}/{VERSION}", self.state);
        let Some(bytes) = self.value(&path).await? else {
            // The oldest layout has no version.
            let legacy = names.iter().any(|name| name.starts_with("group:"));
            if legacy {
                return Ok(StorageVersion::default());
            }
            let what = format!(
                "{} has no {VERSION}: not the state of a Marathon, or it never started fully",
                self.state
            );
            return Err(SourceError::NotMarathon(what));
        };
        // A backup has the plain value, ZooKeeper an entry around it.
        let inner = match ZkStoreEntry::decode(&bytes[..]) {
            Ok(entry) if entry.name == VERSION => entry_value(entry, &path)?,
            _ => bytes,
        };
        StorageVersion::decode(&inner[..]).map_err(|error| SourceError::malformed(path, error))
    }

    // --- 1.4 to 1.11 ---

    async fn persistence_store(&self) -> Result<MarathonState, SourceError> {
        let groups = self.category("group").await?;
        let missing = || {
            let what =
                format!("{}/group has no root group: Marathon never started fully", self.state);
            SourceError::NotMarathon(what)
        };
        let path = groups.get("root").ok_or_else(missing)?;
        let bytes = self.value(path).await?.ok_or_else(missing)?;
        let root = GroupDefinition::decode(&bytes[..])
            .map_err(|error| SourceError::malformed(path.as_str(), error))?;
        let mut apps = Vec::new();
        let mut pods = Vec::new();
        references(&root, 0, &mut apps, &mut pods);
        let mut findings = Vec::new();
        let apps = self.load("apps", apps, app_of, &mut findings).await?;
        let pods = self.load("pods", pods, pod_of, &mut findings).await?;
        let json = group_json(
            &root,
            &mut |id, version| apps.get(&(id.to_owned(), version.to_owned())).cloned(),
            &mut |id, version| pods.get(&(id.to_owned(), version.to_owned())).cloned(),
        )
        .map_err(|error| SourceError::stored(path.as_str(), error))?;
        let mut storage = MarathonState { definitions: read(json), ..MarathonState::default() };
        storage.definitions.findings.extend(findings);
        for path in self.category("instance").await?.values() {
            let Some(bytes) = self.value(path).await? else { continue };
            let json: Value = serde_json::from_slice(&bytes)
                .map_err(|error| SourceError::malformed(path.as_str(), error))?;
            storage.instances.extend(instances::of_instance(&json));
        }
        for path in self.category("task").await?.values() {
            let Some(bytes) = self.value(path).await? else { continue };
            storage.instances.extend(task_of(&bytes, path)?);
        }
        Ok(storage)
    }

    /// Paths of a category's current values by id. Marathon selects the bucket by a hash; this
    /// reads all buckets instead.
    async fn category(&self, name: &str) -> Result<BTreeMap<String, String>, SourceError> {
        let category = format!("{}/{name}", self.state);
        let mut found = BTreeMap::new();
        for bucket in self.children(&category).await? {
            let bucket = format!("{category}/{bucket}");
            for id in self.children(&bucket).await? {
                let path = format!("{bucket}/{id}");
                found.insert(id, path);
            }
            if found.len() > MARATHON_VALUES_MAX {
                let max = MARATHON_VALUES_MAX as u64;
                return Err(SourceError::TooLarge { place: category, max, unit: "values" });
            }
        }
        Ok(found)
    }

    /// Loads exactly the versions that the groups refer to: a running deployment stores newer ones
    /// before it switches to them.
    async fn load(
        &self,
        category: &str,
        wanted: Vec<Reference>,
        decode: Decode,
        findings: &mut Vec<Finding>,
    ) -> Result<BTreeMap<Reference, Map<String, Value>>, SourceError> {
        let known = self.category(category).await?;
        let mut loaded = BTreeMap::new();
        for (id, version) in wanted {
            let mut json = None;
            if let Some(path) = known.get(&id) {
                json = self.version_of(path, &version, decode).await?;
            }
            match json {
                Some(json) => {
                    loaded.insert((id, version), json);
                }
                None => findings.push(Finding {
                    id: path_of(&id),
                    field: "version".into(),
                    said: version,
                    why: "the groups refer to this version, but the storage does not have it"
                        .into(),
                    remedy: "let Marathon start fully, then check whether it has the app".into(),
                    weight: Weight::Blocked,
                    cause: None,
                }),
            }
        }
        Ok(loaded)
    }

    async fn version_of(
        &self,
        path: &str,
        version: &str,
        decode: Decode,
    ) -> Result<Option<Map<String, Value>>, SourceError> {
        let exact = format!("{path}/{version}");
        if let Some(bytes) = self.value(&exact).await? {
            return decode(&bytes, &exact).map(Some);
        }
        // The same timestamp may be written with more or fewer digits.
        for name in self.children(path).await? {
            if is_same_time(&name, version) {
                let path = format!("{path}/{name}");
                if let Some(bytes) = self.value(&path).await? {
                    return decode(&bytes, &path).map(Some);
                }
            }
        }
        // The current value is not always stored as a version too.
        let Some(bytes) = self.value(path).await? else { return Ok(None) };
        let json = decode(&bytes, path)?;
        let current = json.get("version").and_then(Value::as_str);
        let same = current.is_some_and(|current| is_same_time(current, version));
        Ok(same.then_some(json))
    }

    // --- 1.3 and before ---

    async fn legacy(&self, names: &[String]) -> Result<MarathonState, SourceError> {
        let mut storage = MarathonState::default();
        let path = format!("{}/group:root", self.state);
        if names.iter().any(|name| name == "group:root") {
            let Some(bytes) = self.entry(&path).await? else {
                return Err(SourceError::malformed(path, "the root group is empty"));
            };
            let root = GroupDefinition::decode(&bytes[..])
                .map_err(|error| SourceError::malformed(path.as_str(), error))?;
            let json = group_json(&root, &mut |_, _| None, &mut |_, _| None)
                .map_err(|error| SourceError::stored(path.as_str(), error))?;
            storage.definitions = read(json);
        } else {
            // Layouts before groups existed.
            let mut apps = Vec::new();
            for name in names {
                let id = name.strip_prefix("app:").filter(|id| !id.contains(':'));
                let path = format!("{}/{name}", self.state);
                if id.is_some()
                    && let Some(bytes) = self.entry(&path).await?
                {
                    apps.push(Value::Object(app_of(&bytes, &path)?));
                }
            }
            storage.definitions = definitions(Value::Array(apps));
        }
        for name in names.iter().filter(|name| name.starts_with("task:")) {
            let path = format!("{}/{name}", self.state);
            if let Some(bytes) = self.entry(&path).await? {
                storage.instances.extend(task_of(&bytes, &path)?);
            }
        }
        Ok(storage)
    }

    /// The value of an entry, decompressed.
    async fn entry(&self, path: &str) -> Result<Option<Bytes>, SourceError> {
        let Some(bytes) = self.value(path).await? else { return Ok(None) };
        let entry = ZkStoreEntry::decode(&bytes[..])
            .map_err(|error| SourceError::malformed(path, error))?;
        entry_value(entry, path).map(|bytes| (!bytes.is_empty()).then_some(bytes))
    }
}

fn too_large(path: &str) -> SourceError {
    let max = MARATHON_VALUE_BYTES_MAX as u64;
    SourceError::TooLarge { place: path.to_owned(), max, unit: "bytes" }
}

fn entry_value(entry: ZkStoreEntry, path: &str) -> Result<Bytes, SourceError> {
    if entry.compressed() || is_compressed(&entry.value) {
        return decompress(&entry.value, MARATHON_VALUE_BYTES_MAX as u64, path);
    }
    Ok(entry.value)
}

fn app_of(bytes: &Bytes, path: &str) -> Result<Map<String, Value>, SourceError> {
    app_json(bytes).map_err(|error| SourceError::stored(path, error))
}

fn pod_of(bytes: &Bytes, path: &str) -> Result<Map<String, Value>, SourceError> {
    pod_json(bytes).map_err(|error| SourceError::stored(path, error))
}

fn task_of(bytes: &Bytes, path: &str) -> Result<Option<MesosTask>, SourceError> {
    let task =
        MarathonTask::decode(&bytes[..]).map_err(|error| SourceError::malformed(path, error))?;
    Ok(instances::of_task(&task))
}

fn read(json: Map<String, Value>) -> Definitions {
    definitions(Value::Object(json))
}

/// Collects all references of a group and its subgroups. Groups nested too deeply are reported
/// later, when they are assembled.
fn references(
    group: &GroupDefinition,
    depth: usize,
    apps: &mut Vec<Reference>,
    pods: &mut Vec<Reference>,
) {
    if depth > MARATHON_GROUP_DEPTH_MAX {
        return;
    }
    apps.extend(group.apps.iter().map(|to| (to.id.clone(), to.version.clone())));
    pods.extend(group.pods.iter().map(|to| (to.id.clone(), to.version.clone())));
    for inner in &group.groups {
        references(inner, depth + 1, apps, pods);
    }
}

/// Whether two versions are equal to the millisecond.
fn is_same_time(one: &str, other: &str) -> bool {
    let moment = |text: &str| text.parse::<jiff::Timestamp>().ok().map(|at| at.as_millisecond());
    one == other || (moment(one).is_some() && moment(one) == moment(other))
}
