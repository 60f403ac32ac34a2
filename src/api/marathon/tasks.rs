//! `/v2/tasks`, and the tasks of an app: lists, kills, and which ones end when it is scaled down.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use axum::response::{IntoResponse, Response};
use orch_marathon::api::task::Task;
use orch_marathon::api::{Form, Invalid, service_ports};

use super::call::Call;
use super::catalog::{Catalog, Entry};
use super::draft::{Draft, Edit};
use super::reply::{Answer, Failure, warned, written};
use super::show::Out;
use crate::model::access::Verb;
use crate::model::marathon::{Kind, safe_path};
use crate::model::name::AllocId;
use crate::state::marathon::MarathonChange;

/// The tasks of these apps as JSON, or as text if the client asks for that.
fn listed<'c>(call: &Call, apps: impl Iterator<Item = Entry<'c>>) -> Response {
    if call.wants_text() {
        return endpoints(apps).into_response();
    }
    let [running, staging] = ["running", "staging"]
        .map(|word| call.all("status").any(|one| one.eq_ignore_ascii_case(word)));
    let is_wanted = |task: &&Task<'_>| {
        (!running && !staging) || (running && task.runs()) || (staging && task.is_staged())
    };
    let apps: Vec<_> = apps.map(|app| (service_ports(app.job.spec()), app)).collect();
    let tasks: Vec<Task<'_>> = apps.iter().flat_map(|(ports, app)| app.tasks(ports)).collect();
    written(Out::wrapped("tasks", |out| out.list(tasks.iter().filter(is_wanted), Out::task)))
}

/// A line for each service port: the app, the port, and `host:port` of each running task.
fn endpoints<'c>(apps: impl Iterator<Item = Entry<'c>>) -> String {
    let mut text = String::new();
    for app in apps {
        let (id, ports) = (safe_path(app.id), service_ports(app.job.spec()));
        let mut tasks = app.tasks(&ports);
        tasks.retain(Task::runs);
        if ports.is_empty() {
            let hosts: String = tasks.iter().flat_map(|task| [task.host(), "\t"]).collect();
            let _ = writeln!(text, "{id}\t \t{hosts}");
        }
        for (i, port) in ports.iter().enumerate() {
            let _ = write!(text, "{id}\t{port}\t");
            for task in &tasks {
                let _ = write!(text, "{}:{}\t", task.host(), task.ports().get(i).unwrap_or(&0));
            }
            text.push('\n');
        }
    }
    text
}

pub(super) async fn list(call: Call) -> Answer {
    call.read(|call, catalog| Ok(listed(call, catalog.all(Kind::App)))).await
}

pub(super) async fn list_in(call: Call, group: String) -> Answer {
    call.read(move |call, catalog| {
        super::groups::must_exist(catalog, &group)?;
        Ok(listed(call, catalog.within(&group).filter(|one| one.kind() == Kind::App)))
    })
    .await
}

pub(super) async fn of_app(call: Call, id: String) -> Answer {
    call.read(move |call, catalog| Ok(listed(call, std::iter::once(catalog.get(&id, Kind::App)?))))
        .await
}

/// Which tasks a request wants to kill.
#[derive(Debug, Clone)]
enum Victims {
    /// Those of an app: one, or all on the hosts that `?host=` names.
    Of(String, Option<String>),
    /// Those with these IDs.
    Named(BTreeSet<String>),
}

impl Victims {
    /// Calls `each` for every app that has some, with those.
    fn find(
        &self,
        call: &Call,
        catalog: &Catalog<'_>,
        mut each: impl FnMut(&Entry<'_>, &[Task<'_>]) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let apps: Vec<Entry<'_>> = match self {
            Self::Of(app, _) => vec![catalog.get(app, Kind::App)?],
            Self::Named(ids) => {
                let has_some = |one: &Entry<'_>| {
                    let prefix = format!("{}.", safe_path(one.id));
                    ids.range(prefix.clone()..).next().is_some_and(|id| id.starts_with(&prefix))
                };
                catalog.all(Kind::App).filter(has_some).collect()
            }
        };
        for app in apps {
            app.needs(Verb::Control)?;
            let ports = service_ports(app.job.spec());
            let mut tasks = app.tasks(&ports);
            tasks.retain(|task| match self {
                Self::Of(_, Some(id)) => task.id() == *id,
                Self::Of(_, None) => {
                    call.one("host").is_none_or(|host| host == "*" || task.is_on(host))
                }
                Self::Named(ids) => ids.contains(&task.id()),
            });
            if let (Self::Of(_, Some(id)), []) = (self, tasks.as_slice()) {
                return Err(Failure::unknown("Task", id, None));
            }
            each(&app, &tasks)?;
        }
        Ok(())
    }
}

pub(super) async fn kill_of_app(call: Call, app: String, task: Option<String>) -> Answer {
    kill(call, Victims::Of(app, task)).await
}

pub(super) async fn kill_named(call: Call) -> Answer {
    let ids = call.parse(|call| {
        let ids = call.object()?.shift_remove("ids");
        let ids = ids.ok_or_else(|| Invalid::json("/ids", "error.path.missing"))?;
        serde_json::from_value(ids)
            .map_err(|_| Invalid::json("/ids", "error.expected.jsarray").into())
    });
    let ids = ids.await?;
    kill(call, Victims::Named(ids)).await
}

async fn kill(call: Call, victims: Victims) -> Answer {
    if call.flag("scale") {
        if call.flag("wipe") {
            return Err(Failure::bad_request("You cannot use scale and wipe at the same time."));
        }
        return kill_and_scale(call, victims).await;
    }
    let found = call.read(move |call, catalog| {
        let (mut allocs, mut shown, mut has_data) = (Vec::new(), Vec::new(), false);
        victims.find(call, catalog, |app, tasks| {
            has_data |= app.job.spec().has_local_data();
            for task in tasks {
                let mut out = Out::default();
                out.task(task);
                allocs.push(task.alloc.id);
                shown.push(out.0);
            }
            Ok(())
        })?;
        let body = match victims {
            Victims::Of(_, Some(_)) => Out::wrapped("task", |out| out.0.extend(shown.concat())),
            _ => Out::wrapped("tasks", |out| out.list(shown, |out, task| out.0.extend(task))),
        };
        Ok((allocs, has_data, body))
    });
    let (allocs, has_data, body) = found.await?;
    stop(&call, allocs, has_data, written(body)).await
}

/// Stops allocations, which are replaced.
pub(super) async fn stop(
    call: &Call,
    allocs: Vec<AllocId>,
    has_data: bool,
    response: Response,
) -> Answer {
    let wipe = call.flag("wipe");
    if !allocs.is_empty() {
        call.change(MarathonChange::Kill { allocs, wipe }).await?;
    }
    let stays = "wipe (adapted): the replacement may run on any node, but the volume stays where it \
                 is; remove it there with docker volume rm";
    Ok(warned(Some(stays.to_owned()).filter(|_| wipe && has_data).as_slice(), response))
}

async fn kill_and_scale(call: Call, victims: Victims) -> Answer {
    let shrink = move |call: &Call, draft: &mut Draft<'_>| {
        let mut allocs = Vec::new();
        victims.find(call, draft.catalog, |app, tasks| {
            let wanted = || tasks.iter().map(|task| task.alloc).filter(|alloc| alloc.wanted());
            let leave: BTreeSet<u32> = wanted()
                .map(|alloc| alloc.index)
                .filter(|index| *index < app.instances())
                .collect();
            // The replicas of a job that is no app keep their numbers: its last ones end as well.
            let rest = app.instances() - leave.len() as u32;
            allocs.extend(
                wanted().filter(|alloc| !app.is_app() && alloc.index < rest).map(|alloc| alloc.id),
            );
            draft.edit(app.id, Edit::Shrink(leave.into_iter().collect()))
        })?;
        Ok(allocs)
    };
    let (allocs, deployed) = call.write(shrink).await?;
    stop(&call, allocs, false, deployed.result()).await
}

/// The replicas that end when an app has only `count` instances: first those that don't work, then
/// those where most of them are, then by `killSelection`.
pub(super) fn surplus(app: &Entry<'_>, form: &Form, count: u32) -> Vec<u32> {
    let had = app.job.replicas();
    if !app.is_app() || count >= had {
        return Vec::new();
    }
    let mut working = BTreeMap::new();
    for task in
        app.tasks(&[]).into_iter().filter(|task| task.alloc.available() && task.alloc.index < had)
    {
        working.insert(task.alloc.index, task);
    }
    let mut leave: Vec<u32> = (0..had).rev().filter(|index| !working.contains_key(index)).collect();
    let mut staying: Vec<&Task<'_>> = working.values().collect();
    staying.sort_by_key(|task| (task.alloc.created_at, task.alloc.id));
    if form.kills_oldest() {
        staying.reverse();
    }
    let (spread, mut seen) = (&app.job.spec().placement.spread, BTreeMap::new());
    let rank = |(turn, task): (usize, &&Task<'_>)| {
        let values: Vec<_> = spread
            .iter()
            .map(|of| task.node.and_then(|node| of.of(node)).map(str::to_owned))
            .collect();
        let before: &mut u32 = seen.entry(values).or_default();
        *before += 1;
        (*before, turn, task.alloc.index)
    };
    let ranked: BTreeSet<_> = staying.iter().enumerate().map(rank).collect();
    leave.extend(ranked.into_iter().rev().map(|(_, _, index)| index));
    leave.truncate((had - count) as usize);
    leave
}
