//! Parses the calls that a framework sends.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::limits::MESOS_ACCEPT_TASKS_MAX;
use crate::message::Message;
use crate::model::framework::FrameworkInfo;
use crate::model::time::Millis;
use crate::task::TaskInfo;

const YEAR_SECONDS: u64 = 365 * 24 * 60 * 60;
/// Mesos' default for `filters.refuse_seconds`.
const REFUSE_SECONDS: u64 = 5;

/// A request to `/api/v1/scheduler`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Call {
    /// None only in the first `SUBSCRIBE` of a framework.
    pub framework_id: Option<String>,
    pub kind: CallKind,
}

/// The type of a call, with its arguments.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CallKind {
    /// Opens the stream of events; `secret` is that of its credentials.
    Subscribe { info: FrameworkInfo, suppressed: bool, secret: Option<String> },
    /// Removes the framework and kills its tasks.
    Teardown,
    /// Launches tasks, and declines the rest of the offers.
    Accept { offers: Vec<String>, tasks: Vec<TaskInfo>, refuse: Millis },
    /// Returns offers, which are not made again for the time `refuse`.
    Decline { offers: Vec<String>, refuse: Millis },
    /// Ends suppression and all filters.
    Revive,
    /// Stops offers.
    Suppress,
    /// Stops a task.
    Kill { task: String },
    /// Confirms a status update.
    Acknowledge { task: String, uuid: Vec<u8> },
    /// Asks for the status of these tasks; of all if there are none.
    Reconcile { tasks: Vec<String> },
    /// A hint for the allocator, without effect in Mesos too.
    Request,
}

/// Parses a call. Of its tasks, only the IDs are checked here.
///
/// # Errors
/// The field that is malformed or not supported, with a remedy.
pub fn parse(body: &[u8]) -> Result<Call, String> {
    let text = str::from_utf8(body).map_err(|_| "the body is not UTF-8; send JSON")?;
    let call = Message::parse(text)?;
    let framework_id = call.id("framework_id")?;
    let name = call.required_name("type")?;
    let arguments = call.message(&name.to_ascii_lowercase())?;
    let unsupported = |remedy| Err(call.unsupported("type", &name, remedy));
    let kind = match name.as_str() {
        "SUBSCRIBE" => return subscribe(framework_id, &arguments),
        "TEARDOWN" => CallKind::Teardown,
        "ACCEPT" => CallKind::Accept {
            offers: offers(&arguments)?,
            tasks: tasks(&arguments)?,
            refuse: refuse(&arguments)?,
        },
        "DECLINE" => CallKind::Decline { offers: offers(&arguments)?, refuse: refuse(&arguments)? },
        "REVIVE" => CallKind::Revive,
        "SUPPRESS" => CallKind::Suppress,
        "KILL" => CallKind::Kill { task: arguments.required_id("task_id")? },
        "ACKNOWLEDGE" => {
            // Python's encoders append a line break.
            let uuid = STANDARD.decode(arguments.text("uuid")?.trim()).unwrap_or_default();
            if uuid.is_empty() {
                return Err(arguments.error("uuid", "must be that of the update, in Base64"));
            }
            CallKind::Acknowledge { task: arguments.required_id("task_id")?, uuid }
        }
        "RECONCILE" => CallKind::Reconcile {
            tasks: arguments.each("tasks", |task| task.required_id("task_id"))?,
        },
        "REQUEST" => CallKind::Request,
        "MESSAGE" => return unsupported("orch has no executors, so connect to the task itself"),
        "SHUTDOWN" => return unsupported("orch has no executors, so use KILL"),
        "UPDATE_FRAMEWORK" => return unsupported("use SUBSCRIBE with the framework's ID"),
        _ => return unsupported("see orch help mesos for the calls"),
    };
    if framework_id.is_none() {
        return Err(call.missing("framework_id"));
    }
    Ok(Call { framework_id, kind })
}

fn subscribe(outer_id: Option<String>, subscribe: &Message<'_>) -> Result<Call, String> {
    if !subscribe.has("framework_info") {
        return Err(subscribe.missing("framework_info"));
    }
    let given = subscribe.message("framework_info")?;
    let id = given.id("id")?;
    if id.is_some() && outer_id.is_some() && id != outer_id {
        return Err(given.error("id", "differs from framework_id; use the same in both"));
    }
    let role = match given.texts("roles")?.as_slice() {
        [] => given.name("role")?,
        [only] => given.checked_name("roles", only.clone())?,
        _ => {
            let problem = "several roles are not supported; subscribe one framework for each";
            return Err(given.error("roles", problem));
        }
    };
    let capabilities = given.each("capabilities", |capability| capability.name("type"))?;
    let has = |name: &str| capabilities.iter().any(|capability| capability == name);
    let info = FrameworkInfo {
        name: given.name("name")?,
        user: given.name("user")?,
        role: if role.is_empty() { "*".into() } else { role },
        principal: given.name("principal")?,
        hostname: given.name("hostname")?,
        webui_url: given.name("webui_url")?,
        checkpoint: given.boolean("checkpoint", false)?,
        // Frameworks send huge numbers for "never", and the deadline has to be a valid date.
        failover_timeout: given
            .seconds("failover_timeout", 0)?
            .min(Millis::from_secs(100 * YEAR_SECONDS)),
        multi_role: has("MULTI_ROLE"),
        partition_aware: has("PARTITION_AWARE"),
        gpus: has("GPU_RESOURCES"),
    };
    let suppressed = subscribe.texts("suppressed_roles")?.contains(&info.role);
    let secrets = subscribe.each("credentials", |credential| credential.text("secret"))?;
    let secret = secrets.into_iter().find(|secret| !secret.is_empty());
    Ok(Call {
        framework_id: id.or(outer_id),
        kind: CallKind::Subscribe { info, suppressed, secret },
    })
}

fn offers(arguments: &Message<'_>) -> Result<Vec<String>, String> {
    arguments.each("offer_ids", |id| id.required_name("value"))
}

/// As in Mesos, an invalid time means the default, and a year is the longest.
fn refuse(arguments: &Message<'_>) -> Result<Millis, String> {
    let time = arguments.message("filters")?.seconds("refuse_seconds", REFUSE_SECONDS);
    Ok(time.unwrap_or(Millis::from_secs(REFUSE_SECONDS)).min(Millis::from_secs(YEAR_SECONDS)))
}

fn tasks(accept: &Message<'_>) -> Result<Vec<TaskInfo>, String> {
    let mut tasks = Vec::new();
    accept.each("operations", |operation| {
        let name = operation.required_name("type")?;
        if name != "LAUNCH" {
            let remedy = "use LAUNCH: orch has no task groups, reservations or persistent volumes";
            return Err(operation.unsupported("type", &name, remedy));
        }
        operation.message("launch")?.each("task_infos", |task| {
            if tasks.len() == MESOS_ACCEPT_TASKS_MAX {
                let problem = format!("more than {MESOS_ACCEPT_TASKS_MAX} tasks; launch fewer");
                return Err(accept.error("operations", problem));
            }
            tasks.push(TaskInfo::read(&task)?);
            Ok(())
        })
    })?;
    Ok(tasks)
}
