//! Workflows: steps that need each other, what starts them, and what people and programs decide on the
//! way. `run` has one execution.

mod fill;
mod order;
mod trigger;
mod warnings;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use self::order::Order;
pub use self::trigger::{JobEvent, On, Overlap, Trigger};
use super::expression::{Expression, ExpressionError, Value, text};
use super::job::JobSpec;
use super::name::{JobId, JobName, TokenName};
use super::schedule::Schedule;
use super::secret::SecretName;
use super::time::Millis;
use crate::limits::CLEANUP_MS_DEFAULT;

/// What a job of type `workflow` does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(default)]
pub struct Workflow {
    /// What a run is given, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub inputs: BTreeMap<String, Input>,
    /// What starts runs, beside people.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub triggers: Vec<Trigger>,
    /// The steps, in the file's order.
    pub steps: Vec<Step>,
    /// Runs that take longer have failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<Millis>,
    /// The time for cleanup steps after a timeout or a cancel.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cleanup_timeout: Option<Millis>,
    /// Who is told of a failed run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_failure: Option<Notice>,
    /// It is written as a plain batch job with a trigger.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub plain: bool,
}

/// An input of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Input {
    /// Its type.
    #[serde(default)]
    pub kind: ValueKind,
    /// What it is without a value; none: it is required.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default: Option<Value>,
    /// The only values that it may have.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub choices: Vec<Value>,
}

impl Input {
    /// A value as this input has it.
    ///
    /// # Errors
    /// It has another type, or is none of the choices.
    pub fn check(&self, value: Value) -> Result<Value, String> {
        let value = self.kind.check(value)?;
        if !self.choices.is_empty() && !self.choices.contains(&value) {
            let choices: Vec<_> = self.choices.iter().map(ToString::to_string).collect();
            return Err(format!("must be one of {}", choices.join(", ")));
        }
        Ok(value)
    }
}

/// The type of an input or output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(rename_all = "lowercase")]
pub enum ValueKind {
    /// Any text.
    #[default]
    String,
    /// A number.
    Number,
    /// `true` or `false`.
    Boolean,
    /// Any JSON.
    Json,
}

impl ValueKind {
    /// All, with their words.
    pub const WORDS: [(&str, Self); 4] = [
        ("string", Self::String),
        ("number", Self::Number),
        ("boolean", Self::Boolean),
        ("json", Self::Json),
    ];

    /// The word in job files.
    pub fn word(self) -> &'static str {
        Self::WORDS.iter().find(|(_, kind)| *kind == self).map_or("", |(word, _)| word)
    }

    /// Reads a text as a value of this type.
    ///
    /// # Errors
    /// It is none; the text is a clause after its name.
    pub fn read(self, text: &str) -> Result<Value, String> {
        let wrong = || format!("{text:?} is not a valid {}", self.word());
        match self {
            Self::String => Ok(Value::Text(text.to_owned())),
            Self::Boolean => text.trim().parse().map(Value::Bool).map_err(|_| wrong()),
            Self::Number | Self::Json => {
                let value = serde_json::from_str(text.trim()).map_err(|_| wrong())?;
                self.check(value)
            }
        }
    }

    /// Makes a value one of this type, if it is not yet.
    ///
    /// # Errors
    /// It can't be.
    pub fn check(self, value: Value) -> Result<Value, String> {
        match (self, value) {
            (Self::Json, value) => Ok(value),
            (Self::String, value @ Value::Text(_)) => Ok(value),
            (Self::String, value @ (Value::Int(_) | Value::Double(_) | Value::Bool(_))) => {
                Ok(Value::Text(value.to_string()))
            }
            (Self::Boolean, value @ Value::Bool(_)) => Ok(value),
            (Self::Number, value @ (Value::Int(_) | Value::Double(_))) => Ok(value),
            (Self::Number | Self::Boolean, Value::Text(text)) => self.read(&text),
            (_, value) => Err(format!("is {}, and not a valid {}", value.kind(), self.word())),
        }
    }
}

/// A message to a program outside.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    /// The address that gets a POST request; never shown again. Empty with `secret`.
    pub webhook: String,
    /// The secret that has the address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<SecretName>,
    /// Whether the address may lead to the loopback interface of a server.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub local: bool,
}

impl Notice {
    /// What stands for the address wherever a job is shown.
    pub const HIDDEN: &str = "(hidden)";

    /// Whether a text can be the address of a webhook.
    pub fn is_address(text: &str) -> bool {
        let rest = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://"));
        rest.is_some_and(|rest| !rest.is_empty() && !rest.starts_with('/'))
            && text.len() <= 2048
            && text.chars().all(|c| c.is_ascii_graphic())
    }

    /// Whether it asks for a server's loopback interface, by `local` or by its address. Other ways
    /// to write such an address are refused when it is called.
    pub fn is_local(&self) -> bool {
        let authority = self.webhook.split(['/', '?', '#']).nth(2).unwrap_or_default();
        let host = authority.rsplit('@').next().unwrap_or_default();
        let host = match host.strip_prefix('[') {
            Some(address) => address.split(']').next(),
            None => host.split(':').next(),
        };
        let is_loopback = |host: &str| {
            host.eq_ignore_ascii_case("localhost")
                || host.parse::<IpAddr>().is_ok_and(|address| address.to_canonical().is_loopback())
        };
        self.local || host.is_some_and(is_loopback)
    }
}

impl std::fmt::Debug for Notice {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Notice").field("secret", &self.secret).finish_non_exhaustive()
    }
}

/// A step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// Its name.
    pub name: String,
    /// The steps that end before it begins, by index.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub needs: Vec<Need>,
    /// A condition; the step is skipped if it does not hold.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub when: Option<String>,
    /// One cell for each combination of these values.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub matrix: BTreeMap<String, Axis>,
    /// So many cells run at the same time; none: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_parallel: Option<u32>,
    /// What happens after a failure.
    #[serde(default)]
    pub retry: Retry,
    /// An attempt that takes longer has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout: Option<Millis>,
    /// Steps of the project with the same group share its places.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<Concurrency>,
    /// What it does.
    pub action: Action,
}

impl Step {
    /// Whether it is an approval that its own condition can skip.
    pub fn is_optional_approval(&self) -> bool {
        let is_approval = |gate: &Gate| matches!(gate.awaits, Awaits::Approve { .. });
        self.when.is_some() && matches!(&self.action, Action::Gate(gate) if is_approval(gate))
    }

    /// Whether it has expressions where format 2 fills in none.
    fn has_newer_expressions(&self) -> bool {
        let has_any =
            |axis: &Axis| matches!(axis, Axis::Values(all) if all.iter().any(text::any_expression));
        self.matrix.values().any(has_any)
            || matches!(&self.action, Action::Task(task)
                if task.has_expression_in_dir() || task.artifacts.iter().any(|path| text::has_expression(path)))
    }

    /// Its expressions, or why they can't be parsed, by field.
    pub fn expressions(&self) -> Vec<(String, Result<Vec<Expression>, ExpressionError>)> {
        let mut found = Vec::new();
        let mut add = |field: &str, text: &str| match field {
            "when" | "until" => {
                found.push((field.into(), text::condition(text).map(|one| vec![one])))
            }
            _ if text::has_expression(text) => found.push((field.into(), text::expressions(text))),
            _ => {}
        };
        self.when.iter().for_each(|when| add("when", when));
        for axis in self.matrix.values() {
            match axis {
                Axis::Expression(text) => add("matrix", text),
                Axis::Values(values) => {
                    values
                        .iter()
                        .for_each(|value| value.each_text(&mut |text| add("matrix", text)));
                }
            }
        }
        self.concurrency.iter().for_each(|group| add("concurrency", &group.group));
        match &self.action {
            Action::Task(task) => {
                task.run.iter().for_each(|run| add("run", run));
                task.artifacts.iter().for_each(|path| add("artifacts", path));
                for one in &task.spec.tasks {
                    one.working_dir.iter().for_each(|path| add("working_dir", path));
                    let Ok(()) = TaskStep::texts(&mut one.clone(), |field, text| {
                        add(field, text);
                        Ok::<(), std::convert::Infallible>(())
                    });
                }
            }
            Action::Job(job) => {
                job.set.values().for_each(|value| value.each_text(&mut |text| add("set", text)));
            }
            Action::Gate(Gate { awaits: Awaits::Check { until, .. }, .. }) => add("until", until),
            Action::Gate(_) => {}
        }
        found
    }
}

/// A step that another one needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Need {
    /// Its index.
    pub step: u16,
    /// How it has to end.
    #[serde(default)]
    pub until: Until,
    /// The job file says `succeeded` of an [optional approval](Step::is_optional_approval), and so
    /// accepts that it is skipped.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accepts_skip: bool,
}

/// How a step has to end for those that need it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(rename_all = "lowercase")]
pub enum Until {
    /// It has succeeded, or its own condition did not hold.
    #[default]
    Succeeded,
    /// It has failed.
    Failed,
    /// It has ended, whatever the result.
    Ended,
    /// It has succeeded, and was not skipped.
    Passed,
}

impl Until {
    /// All, with their words.
    pub const WORDS: [(&str, Self); 4] = [
        ("succeeded", Self::Succeeded),
        ("passed", Self::Passed),
        ("failed", Self::Failed),
        ("ended", Self::Ended),
    ];

    /// The word in job files.
    pub fn word(self) -> &'static str {
        Self::WORDS.iter().find(|(_, until)| *until == self).map_or("", |(word, _)| word)
    }
}

/// The values of one dimension of a matrix.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Axis {
    /// Known ones.
    Values(Vec<Value>),
    /// An expression whose value is a list, or a number: as many cells, from 0.
    Expression(String),
}

/// How often a failed step is tried again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Retry {
    /// Attempts after the first.
    pub attempts: u32,
    /// The delay before the first of them; doubles each time.
    pub delay_min: Millis,
    /// The longest delay.
    pub delay_max: Millis,
    /// Only after these failures; empty: after all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub on: Vec<Failure>,
}

impl Default for Retry {
    fn default() -> Self {
        let (delay_min, delay_max) = (Millis::from_secs(1), Millis::from_secs(300));
        Self { attempts: 0, delay_min, delay_max, on: Vec::new() }
    }
}

/// Why an attempt of a step failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Failure {
    /// Its program exited with another code than 0.
    Exit,
    /// It ran out of memory.
    Oom,
    /// It took too long.
    Timeout,
    /// It gave no sign of life.
    Stall,
    /// It could not be started, for example without its image.
    Start,
    /// Its node was lost, drained, or needed for something more important: costs no attempt.
    Lost,
}

impl Failure {
    /// Those that a job file can name.
    pub const WORDS: [(&str, Self); 5] = [
        ("exit", Self::Exit),
        ("oom", Self::Oom),
        ("timeout", Self::Timeout),
        ("stall", Self::Stall),
        ("start", Self::Start),
    ];

    /// The word in job files.
    pub fn word(self) -> &'static str {
        Self::WORDS.iter().find(|(_, failure)| *failure == self).map_or("lost", |(word, _)| word)
    }
}

/// A group of steps that don't all run at once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Concurrency {
    /// Its name; may have expressions.
    pub group: String,
    /// How many run at the same time.
    pub max: u32,
}

/// What a step does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Action {
    /// Runs tasks on a node.
    Task(Box<TaskStep>),
    /// Starts another job, and waits for it.
    Job(JobStep),
    /// Waits.
    Gate(Gate),
}

/// A step that runs tasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskStep {
    /// A batch job with one run, whose texts may have expressions.
    pub spec: Arc<JobSpec>,
    /// The script for `/bin/sh -e`, instead of the task's command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<String>,
    /// What it writes to `$ORCH_OUTPUT`, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub outputs: BTreeMap<String, ValueKind>,
    /// Files that steps find that need it; relative to the working directory.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub artifacts: Vec<String>,
    /// An attempt without a sign of life for longer has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heartbeat: Option<Millis>,
}

/// A step that starts another job of the project.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobStep {
    /// The job.
    pub job: JobName,
    /// What is changed before; texts may have expressions. Inputs, if it is a workflow.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub set: BTreeMap<String, Value>,
}

impl JobStep {
    /// What a step can set of a job that is no workflow.
    pub const KEYS: [&str; 4] = ["image", "command", "replicas", "environment"];

    /// The whole ID of the job.
    pub fn id(&self, of: &JobId) -> JobId {
        JobId { project: of.project.clone(), name: self.job.clone() }
    }
}

/// A step that waits for one thing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gate {
    /// What it waits for.
    pub awaits: Awaits,
    /// The longest time.
    pub timeout: Millis,
    /// What happens then.
    #[serde(default)]
    pub otherwise: Otherwise,
}

impl Gate {
    /// How long a gate waits if it does not say.
    pub const TIMEOUT_DEFAULT: Millis = Millis::from_secs(24 * 60 * 60);
}

/// What a gate waits for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Awaits {
    /// A person says yes.
    Approve {
        /// Roles or names of tokens of which one is needed; empty: all who may control the job.
        #[serde(default)]
        from: Vec<TokenName>,
        /// What the answer has beside yes, for later steps.
        #[serde(default)]
        answers: BTreeMap<String, ValueKind>,
    },
    /// A program says that something has happened.
    Signal {
        /// What it says beside, for later steps.
        #[serde(default)]
        answers: BTreeMap<String, ValueKind>,
    },
    /// Time passes.
    Sleep,
    /// A condition holds. While it does not, a step runs again.
    Check {
        /// The condition.
        until: String,
        /// The step, by index.
        redo: u16,
        /// The pause before it.
        every: Millis,
    },
}

impl Awaits {
    /// The word in job files.
    pub fn word(&self) -> &'static str {
        match self {
            Self::Approve { .. } => "approve",
            Self::Signal { .. } => "signal",
            Self::Sleep => "sleep",
            Self::Check { .. } => "check",
        }
    }

    /// What an answer can have.
    pub fn answers(&self) -> Option<&BTreeMap<String, ValueKind>> {
        match self {
            Self::Approve { answers, .. } | Self::Signal { answers } => Some(answers),
            Self::Sleep | Self::Check { .. } => None,
        }
    }
}

/// What happens to a gate after its timeout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(rename_all = "lowercase")]
pub enum Otherwise {
    /// It has failed.
    #[default]
    Fail,
    /// Steps that need it are skipped, and the run can still succeed.
    Skip,
    /// The run goes on.
    Continue,
}

impl Otherwise {
    /// All, with their words.
    pub const WORDS: [(&str, Self); 3] =
        [("fail", Self::Fail), ("skip", Self::Skip), ("continue", Self::Continue)];

    /// The word in job files.
    pub fn word(self) -> &'static str {
        Self::WORDS.iter().find(|(_, other)| *other == self).map_or("", |(word, _)| word)
    }
}

impl Workflow {
    /// Whether it has something that a server of format 2 would drop or refuse.
    pub fn needs_format_3(&self) -> bool {
        let mut needs = self.steps.iter().flat_map(|step| &step.needs);
        self.cleanup_timeout.is_some()
            || self.steps.iter().any(Step::has_newer_expressions)
            || needs.any(|need| need.until == Until::Passed || need.accepts_skip)
            || self.schedules().any(|(.., schedule)| schedule.needs_format_3())
    }

    /// Removes what only affects warnings, so that format 2 can store it.
    pub fn drop_notes(&mut self) {
        let needs = self.steps.iter_mut().flat_map(|step| &mut step.needs);
        needs.for_each(|need| need.accepts_skip = false);
    }

    /// The time for cleanup steps after a timeout or a cancel.
    pub fn cleanup_time(&self) -> Millis {
        self.cleanup_timeout.unwrap_or(Millis(CLEANUP_MS_DEFAULT))
    }

    /// The trigger through which programs start it.
    pub fn webhook(&self) -> Option<&Trigger> {
        self.triggers.iter().find(|trigger| trigger.on == On::Webhook)
    }

    /// A step by its name.
    pub fn step(&self, name: &str) -> Option<(u16, &Step)> {
        let found = self.steps.iter().enumerate().find(|(_, step)| step.name == name);
        found.and_then(|(index, step)| Some((u16::try_from(index).ok()?, step)))
    }

    /// The steps that have to end before this one, also through others.
    pub fn before(&self, step: u16) -> Vec<bool> {
        let mut before = vec![false; self.steps.len()];
        let mut look: Vec<u16> = vec![step];
        while let Some(next) = look.pop() {
            for need in self.steps.get(usize::from(next)).into_iter().flat_map(|step| &step.needs) {
                if let Some(known) = before.get_mut(usize::from(need.step))
                    && !std::mem::replace(known, true)
                {
                    look.push(need.step);
                }
            }
        }
        before
    }

    /// These steps, and all that need one of them, also through others.
    pub fn with_dependents(&self, first: &[u16]) -> Vec<bool> {
        let mut needed_by = vec![Vec::new(); self.steps.len()];
        for (step, index) in self.steps.iter().zip(0..) {
            for need in &step.needs {
                needed_by.get_mut(usize::from(need.step)).into_iter().for_each(|by| by.push(index));
            }
        }
        let (mut found, mut next) = (vec![false; self.steps.len()], first.to_vec());
        while let Some(step) = next.pop().map(usize::from) {
            if found.get_mut(step).is_some_and(|known| !std::mem::replace(known, true)) {
                next.extend(&needed_by[step]);
            }
        }
        found
    }

    /// What its steps run.
    pub fn tasks(&self) -> impl Iterator<Item = &Arc<JobSpec>> {
        self.steps.iter().filter_map(|step| match &step.action {
            Action::Task(task) => Some(&task.spec),
            Action::Job(_) | Action::Gate(_) => None,
        })
    }

    /// The schedules among its triggers, with their index.
    pub fn schedules(&self) -> impl Iterator<Item = (u16, &Trigger, &Schedule)> {
        self.triggers.iter().zip(0..).filter_map(|(trigger, index)| match &trigger.on {
            On::Schedule(schedule) => Some((index, trigger, schedule)),
            _ => None,
        })
    }

    /// Whether a step starts this job.
    pub fn starts(&self, name: &JobName) -> bool {
        let mut jobs = self.steps.iter().filter_map(|step| match &step.action {
            Action::Job(of_step) => Some(&of_step.job),
            _ => None,
        });
        jobs.any(|job| job == name)
    }

    /// Values for the inputs of a run.
    ///
    /// # Errors
    /// What is wrong with the given ones.
    pub fn fill_inputs(
        &self,
        mut given: BTreeMap<String, Value>,
    ) -> Result<BTreeMap<String, Value>, String> {
        let known = || {
            let names: Vec<_> = self.inputs.keys().map(String::as_str).collect();
            if names.is_empty() {
                "it has none".to_owned()
            } else {
                format!("it has {}", names.join(", "))
            }
        };
        if let Some(name) = given.keys().find(|name| !self.inputs.contains_key(*name)) {
            return Err(format!("there is no input {name}; {}", known()));
        }
        let mut filled = BTreeMap::new();
        for (name, input) in &self.inputs {
            let value = match (given.remove(name), &input.default) {
                (Some(value), _) => {
                    input.check(value).map_err(|why| format!("input {name}: {why}"))?
                }
                (None, Some(default)) => default.clone(),
                (None, None) => {
                    return Err(format!("input {name} is required; set it with -i {name}=VALUE"));
                }
            };
            filled.insert(name.clone(), value);
        }
        Ok(filled)
    }
}
