//! Writes apps and pods as clients read them. A definition is copied as the text that is stored,
//! without being parsed: lists have thousands.

use std::io::Write;

use orch_marathon::api::task::{MarathonTaskView, check_count};
use orch_marathon::api::{AppDocument, service_ports};
use serde::Serialize;
use serde_json::{Value, json};

use super::call::MarathonCall;
use super::catalog::{AppCatalog, AppEntry};
use crate::model::jobs::allocation::AllocStatus;
use crate::model::mesos::marathon::{Declaration, DefinitionKind};
use crate::view::encoding::time::Time;

#[derive(Debug, Default)]
pub(super) struct JsonWriter(pub(super) Vec<u8>);

impl JsonWriter {
    pub(super) fn raw(&mut self, text: &str) {
        self.0.extend_from_slice(text.as_bytes());
    }

    pub(super) fn value(&mut self, value: &impl Serialize) {
        // Strings and numbers always encode, and memory takes every byte.
        let _ = serde_json::to_writer(&mut self.0, value);
    }

    /// A further field of an object.
    pub(super) fn field(&mut self, key: &str, value: &impl Serialize) {
        let _ = write!(self.0, ",\"{key}\":");
        self.value(value);
    }

    pub(super) fn list<T>(
        &mut self,
        items: impl IntoIterator<Item = T>,
        mut each: impl FnMut(&mut Self, T),
    ) {
        self.raw("[");
        for (i, item) in items.into_iter().enumerate() {
            self.raw(if i == 0 { "" } else { "," });
            each(self, item);
        }
        self.raw("]");
    }

    pub(super) fn task(&mut self, catalog: &AppCatalog<'_>, task: &MarathonTaskView<'_>) {
        let mut cause = task.cause().map(str::to_owned);
        catalog.redactor.hide(&task.alloc.job, &mut cause);
        task.write(&mut self.0, cause.as_deref());
    }

    /// An object with one field.
    pub(super) fn wrapped(key: &str, inner: impl FnOnce(&mut Self)) -> Vec<u8> {
        let mut out = Self(format!("{{\"{key}\":").into_bytes());
        inner(&mut out);
        out.raw("}");
        out.0
    }

    /// An app or pod without its closing brace.
    pub(super) fn open(&mut self, id: &str, declared: &Declaration, instances: u32) {
        let text = match declared.kind {
            DefinitionKind::App => declared.json.clone(),
            DefinitionKind::Pod => {
                AppDocument::from_declaration(id, declared, instances).json().to_string().into()
            }
        };
        self.raw(text.strip_suffix('}').unwrap_or(&text));
        let version = Time(declared.version);
        let configured_at = Time(declared.configured_at);
        let _ = write!(self.0, ",\"version\":\"{version}\"");
        if declared.kind == DefinitionKind::App {
            let _ = write!(
                self.0,
                r#","instances":{instances},"versionInfo":{{"lastScalingAt":"{version}","lastConfigChangeAt":"{configured_at}"}}"#
            );
        }
    }

    /// An app or pod without its status.
    pub(super) fn definition(&mut self, id: &str, declared: &Declaration, instances: u32) {
        self.open(id, declared, instances);
        self.raw("}");
    }

    /// The current version of an app or pod; an app with what is embedded.
    pub(super) fn entry(&mut self, catalog: &AppCatalog<'_>, entry: &AppEntry<'_>, embed: Embed) {
        let declared = catalog.shown(&entry.current());
        self.open(entry.id, &declared, entry.instances());
        if declared.kind == DefinitionKind::App {
            self.status(catalog, entry, embed);
        }
        self.raw("}");
    }

    fn status(&mut self, catalog: &AppCatalog<'_>, entry: &AppEntry<'_>, embed: Embed) {
        let ports = service_ports(entry.job.spec());
        let tasks = entry.tasks(&ports);
        if embed.counts {
            let [staged, running, healthy, unhealthy] = counts(tasks.iter());
            let _ = write!(
                self.0,
                r#","tasksStaged":{staged},"tasksRunning":{running},"tasksHealthy":{healthy},"tasksUnhealthy":{unhealthy}"#
            );
        }
        if embed.deployments {
            let lock = catalog.lock(entry.job_id).map(|id| json!({ "id": id }));
            self.field("deployments", &lock.as_slice());
        }
        if embed.readiness {
            self.field("readinessCheckResults", &readiness(catalog, entry));
        }
        if embed.tasks {
            self.raw(",\"tasks\":");
            self.list(&tasks, |out, task| out.task(catalog, task));
        }
        if embed.failure {
            let failures = catalog
                .state
                .allocs_of(entry.job_id)
                .filter_map(|alloc| Some((entry.task(alloc, &ports).failure()?, alloc)));
            if let Some(((_, mut last), alloc)) = failures.max_by_key(|((at, _), _)| *at) {
                let is_reported =
                    alloc.status != AllocStatus::Lost || !alloc.message.reports().is_empty();
                if is_reported && let Value::String(message) = &mut last["message"] {
                    catalog.redactor.hide(&alloc.job, [message]);
                }
                self.field("lastTaskFailure", &last);
            }
        }
        if embed.stats {
            self.field("taskStats", &stats(catalog, entry, &tasks));
        }
    }
}

/// What is written beside the definition of an app.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Embed {
    counts: bool,
    deployments: bool,
    tasks: bool,
    readiness: bool,
    failure: bool,
    stats: bool,
}

impl Embed {
    /// What each app in a list has.
    pub(super) fn of_list() -> Self {
        Self { counts: true, deployments: true, ..Self::default() }
    }

    /// What a single app has.
    pub(super) fn of_one() -> Self {
        Self { tasks: true, failure: true, ..Self::of_list() }
    }

    /// The approximate length of an app with these embedded fields.
    pub(super) fn estimate_bytes(self, app: &AppEntry<'_>) -> usize {
        let declared = app.job.current().marathon.as_ref().map_or(1024, |known| known.json.len());
        // Those that are there, which may be far fewer than are wanted.
        declared + 512 + if self.tasks { app.live().count() * 1024 } else { 0 }
    }

    /// Adds what the parameter `embed` requests.
    pub(super) fn with_requested(mut self, call: &MarathonCall) -> Self {
        for asked in call.all("embed").flat_map(|list| list.split(',')) {
            match asked.rsplit('.').next().unwrap_or_default() {
                "counts" => self.counts = true,
                "deployments" => self.deployments = true,
                "tasks" => self.tasks = true,
                "readiness" => self.readiness = true,
                "lastTaskFailure" => self.failure = true,
                "failures" => (self.tasks, self.failure) = (true, true),
                "taskStats" => self.stats = true,
                _ => {}
            }
        }
        self.deployments |= self.tasks;
        self
    }
}

/// The numbers of staged, running, healthy and unhealthy tasks.
fn counts<'a, 't: 'a>(tasks: impl Iterator<Item = &'a MarathonTaskView<'t>>) -> [usize; 4] {
    tasks.fold([0; 4], |[staged, running, healthy, unhealthy], task| {
        let is_checked = task.is_running() && check_count(task.spec) > 0;
        let alive = if is_checked { task.alive() } else { None };
        [
            staged + usize::from(task.is_staged()),
            running + usize::from(task.is_running()),
            healthy + usize::from(alive == Some(true)),
            unhealthy + usize::from(alive == Some(false)),
        ]
    })
}

/// The results of an app's readiness checks, which Marathon had during deployments only.
pub(super) fn readiness(catalog: &AppCatalog<'_>, entry: &AppEntry<'_>) -> Vec<Value> {
    if catalog.lock(entry.job_id).is_none() {
        return Vec::new();
    }
    let form = entry.form();
    let name = form.json()["readinessChecks"][0]["name"].as_str().unwrap_or("readinessCheck");
    let result = |task: &MarathonTaskView<'_>| {
        let check = task.alloc.tasks.values().find_map(|known| known.readiness.as_ref())?;
        Some(json!({ "name": name, "taskId": task.id(), "ready": check.passing }))
    };
    let tasks = entry.tasks(&[]);
    tasks
        .iter()
        .filter(|task| entry.job.runs_current(task.alloc.version))
        .filter_map(result)
        .collect()
}

fn stats(catalog: &AppCatalog<'_>, entry: &AppEntry<'_>, tasks: &[MarathonTaskView<'_>]) -> Value {
    type Set<'s> = (&'s str, &'s dyn Fn(&MarathonTaskView<'_>) -> bool);
    let is_current = |task: &MarathonTaskView<'_>| entry.job.runs_current(task.alloc.version);
    let sets: [Set<'_>; 4] = [
        ("startedAfterLastScaling", &|task| task.version >= entry.version()),
        ("withLatestConfig", &is_current),
        ("withOutdatedConfig", &|task| !is_current(task)),
        ("totalSummary", &|_| true),
    ];
    let summary = |(name, has): Set<'_>| {
        let these = || tasks.iter().filter(|task| has(task));
        these().next()?;
        let [staged, running, healthy, unhealthy] = counts(these());
        let counts = json!({ "staged": staged, "running": running, "healthy": healthy, "unhealthy": unhealthy });
        let mut stats = json!({ "counts": counts });
        let starts = these().filter_map(|task| task.alloc.started_at());
        let mut ages: Vec<f64> = starts.map(|at| catalog.now.since(at).0 as f64 / 1000.0).collect();
        ages.sort_by(f64::total_cmp);
        if let Some(median) = ages.get(ages.len() / 2) {
            let average = ages.iter().sum::<f64>() / ages.len() as f64;
            stats["lifeTime"] = json!({ "averageSeconds": average, "medianSeconds": median });
        }
        Some((name.to_owned(), json!({ "stats": stats })))
    };
    Value::Object(sets.into_iter().filter_map(summary).collect())
}
