//! Reads the steps of a workflow, and checks that each only reads what is there when it begins.

use std::collections::BTreeMap;

use super::job::{DAY, LONG};
use super::policy::delay;
use super::reader::{Elsewhere, Fields, Item, Report};
use super::tree::{Entry, Node, Value as Tree};
use super::workflow::{Around, chosen, kinds, value};
use super::{artifacts, keys, task};
use crate::limits::{
    ATTEMPTS_MAX, CONCURRENCY_MAX, MATRIX_CELLS_MAX, STEPS_MAX, TASK_OPTION_ITEMS_MAX,
};
use crate::model::expression::{Expression, Value, script, text};
use crate::model::name::{JobName, TaskName, TokenName};
use crate::model::time::Millis;
use crate::model::workflow::{
    Action, Awaits, Axis, Concurrency, Failure, Gate, JobStep, Need, Otherwise, Retry, Step,
    TaskStep, Until, Workflow,
};

/// The keys of each kind of step, beside those of all.
const TASK_ONLY: [&str; 4] = ["run", "outputs", "artifacts", "heartbeat"];
const GATE_ONLY: [&str; 7] = ["from", "answers", "for", "until", "redo", "every", "else"];

/// Reads the steps of a workflow.
pub(super) fn read(item: &Item<'_>, around: &Around<'_>, report: &mut Report) -> Vec<Step> {
    let wanted = "a map from name to step, for example { build: { image: builder:3, run: make } }";
    let Some(fields) = item.fields(report, wanted) else { return Vec::new() };
    if fields.len() == 0 {
        item.wrong(report, "is empty; a workflow needs at least one step");
    }
    if fields.len() > STEPS_MAX {
        item.wrong(report, format!("{} steps exceed the maximum of {STEPS_MAX}", fields.len()));
        return Vec::new();
    }
    let names: Vec<&str> = fields.each().map(|(name, ..)| name).collect();
    let mut steps = Vec::new();
    for (key, at, item) in fields.each() {
        if let Err(error) = key.parse::<TaskName>() {
            report.add(at, &item.path, error.to_string());
        }
        let Some(of_step) = item.fields(report, "a map, for example { run: make test }") else {
            continue;
        };
        let remedy = "belongs to the workflow; move it to the top level, next to job";
        let known: Vec<_> = keys::STEP.iter().chain(keys::TASK).copied().collect();
        of_step.check_keys(report, &known, &[Elsewhere { keys: keys::JOB, remedy }]);
        steps.extend(step(key, &item, &of_step, &names, around, report));
    }
    steps
}

/// A plain batch job, as the only step of a workflow.
pub(super) fn plain(fields: &Fields<'_>, around: &Around<'_>, report: &mut Report) -> Option<Step> {
    for key in ["completions", "parallelism"] {
        if let Some(item) = fields.get(key) {
            item.wrong(report, "is not possible with a trigger; use steps with a matrix");
        }
    }
    let name = around.name.as_str();
    let task = task::read(name.parse().ok()?, fields, report)?;
    let attempts = fields.get("retries").and_then(|item| item.number_u32(report, 0..=ATTEMPTS_MAX));
    let timeout = fields.get("timeout").and_then(|item| item.duration(report, Millis(1)..=LONG));
    Some(Step {
        name: name.to_owned(),
        needs: Vec::new(),
        when: None,
        matrix: BTreeMap::new(),
        max_parallel: None,
        retry: Retry { attempts: attempts.unwrap_or(0), ..Retry::default() },
        timeout,
        concurrency: None,
        action: Action::Task(Box::new(TaskStep {
            spec: around.job(vec![task]).into(),
            run: None,
            outputs: BTreeMap::new(),
            artifacts: Vec::new(),
            heartbeat: None,
        })),
    })
}

fn step(
    name: &str,
    item: &Item<'_>,
    fields: &Fields<'_>,
    names: &[&str],
    around: &Around<'_>,
    report: &mut Report,
) -> Option<Step> {
    let (gate, job) = (fields.get("gate"), fields.get("job"));
    let only = |keys: &[&str], wanted: &str, report: &mut Report| {
        for item in keys.iter().filter_map(|key| fields.get(key)) {
            item.wrong(report, format!("applies to {wanted} only; remove it"));
        }
    };
    if gate.is_none() {
        only(&GATE_ONLY, "gates", report);
    }
    if gate.is_some() || job.is_some() {
        let kind = "steps that run a task";
        only(&TASK_ONLY, kind, report);
        only(&["image", "command", "matrix", "max_parallel", "retry", "concurrency"], kind, report);
    }
    if job.is_none() {
        only(&["set"], "steps with job", report);
    }
    let action = match (gate, job) {
        (Some(kind), other) => {
            if let Some(other) = other {
                other.wrong(report, "conflicts with gate; make it a step of its own");
            }
            Action::Gate(read_gate(&kind, fields, names, report)?)
        }
        (None, Some(job)) => Action::Job(start_job(&job, fields, around, report)?),
        (None, None) => Action::Task(Box::new(run_task(name, item, fields, around, report)?)),
    };
    // A gate has its own.
    let timeout = fields.get("timeout").filter(|_| !matches!(action, Action::Gate(_)));
    Some(Step {
        name: name.to_owned(),
        needs: fields.get("needs").map(|item| needs(&item, names, report)).unwrap_or_default(),
        when: fields.get("when").and_then(|item| item.text(report, "a condition")),
        matrix: fields.get("matrix").map(|item| matrix(&item, report)).unwrap_or_default(),
        max_parallel: fields
            .get("max_parallel")
            .and_then(|item| item.number_u32(report, 1..=MATRIX_CELLS_MAX as u32)),
        retry: fields.get("retry").map(|item| retry(&item, report)).unwrap_or_default(),
        timeout: timeout.and_then(|item| item.duration(report, Millis(1)..=LONG)),
        concurrency: fields.get("concurrency").and_then(|item| concurrency(&item, report)),
        action,
    })
}

fn index(item: &Item<'_>, name: &str, names: &[&str], report: &mut Report) -> Option<u16> {
    let found = names.iter().position(|known| *known == name);
    if found.is_none() {
        super::reader::word(item, report, name, names);
    }
    found.and_then(|index| u16::try_from(index).ok())
}

fn needs(item: &Item<'_>, names: &[&str], report: &mut Report) -> Vec<Need> {
    let wanted = "a step, a list of steps, or a map, for example { test: succeeded }";
    let mut found = Vec::new();
    if matches!(item.node.value, Tree::Map(_)) {
        let Some(fields) = item.fields(report, wanted) else { return found };
        for (name, _, item) in fields.each() {
            let step = index(&item, name, names, report);
            let until = chosen(&item, &Until::WORDS, report).unwrap_or_default();
            found.extend(step.map(|step| Need { step, until }));
        }
    } else {
        for item in item.list_or_one(report, STEPS_MAX, wanted).unwrap_or_default() {
            let name = item.text(report, "the name of a step");
            let step = name.and_then(|name| index(&item, &name, names, report));
            found.extend(step.map(|step| Need { step, until: Until::default() }));
        }
    }
    found
}

fn matrix(item: &Item<'_>, report: &mut Report) -> BTreeMap<String, Axis> {
    let wanted = "a map from name to values, for example { os: [debian, alpine] }";
    let Some(fields) = item.fields(report, wanted) else { return BTreeMap::new() };
    let mut cells: usize = 1;
    let mut axes = BTreeMap::new();
    for (name, at, item) in fields.each() {
        if !super::workflow::is_name(name) {
            report.add(
                at,
                &item.path,
                format!("{name:?} is not a valid name; use letters, digits, _ and -"),
            );
        }
        let axis = match value(item.node) {
            Value::List(values) => {
                cells = cells.saturating_mul(values.len());
                Axis::Values(values)
            }
            Value::Text(text) if text::has_expression(&text) => Axis::Expression(text),
            other => {
                item.wrong(
                    report,
                    format!("is {}; use a list, or ${{{{ }}}} with one", other.kind()),
                );
                continue;
            }
        };
        axes.insert(name.to_owned(), axis);
    }
    if cells > MATRIX_CELLS_MAX {
        item.wrong(report, format!("has {cells} cells; the maximum is {MATRIX_CELLS_MAX}"));
    }
    axes
}

fn retry(item: &Item<'_>, report: &mut Report) -> Retry {
    let mut retry = Retry::default();
    if !matches!(item.node.value, Tree::Map(_)) {
        retry.attempts = item.number_u32(report, 0..=ATTEMPTS_MAX).unwrap_or_default();
        return retry;
    }
    let Some(fields) = item.fields(report, "a number, or a map of attempts, delay, on") else {
        return retry;
    };
    fields.check_keys(report, keys::RETRY, &[]);
    let attempts =
        fields.get("attempts").and_then(|item| item.number_u32(report, 0..=ATTEMPTS_MAX));
    retry.attempts = attempts.unwrap_or(1);
    if let Some((least, most)) = fields.get("delay").and_then(|item| delay(&item, report)) {
        (retry.delay_min, retry.delay_max) = (least, most);
    }
    if let Some(item) = fields.get("on") {
        let wanted = "a failure, or a list: exit, oom, timeout, stall, start";
        let items = item.list_or_one(report, Failure::WORDS.len(), wanted).unwrap_or_default();
        retry.on = items.iter().filter_map(|item| chosen(item, &Failure::WORDS, report)).collect();
    }
    retry
}

fn concurrency(item: &Item<'_>, report: &mut Report) -> Option<Concurrency> {
    if !matches!(item.node.value, Tree::Map(_)) {
        return Some(Concurrency { group: item.text(report, "the name of a group")?, max: 1 });
    }
    let fields = item.fields(report, "a name, or a map of group and max")?;
    fields.check_keys(report, keys::CONCURRENCY, &[]);
    let Some(group) = fields.get("group") else {
        fields.missing(report, "group", "name the group that shares the places");
        return None;
    };
    let max = fields.get("max").and_then(|item| item.number_u32(report, 1..=CONCURRENCY_MAX));
    Some(Concurrency { group: group.text(report, "a name")?, max: max.unwrap_or(1) })
}

fn read_gate(
    kind: &Item<'_>,
    fields: &Fields<'_>,
    names: &[&str],
    report: &mut Report,
) -> Option<Gate> {
    const KINDS: [(&str, u8); 4] = [("approve", 0), ("signal", 1), ("sleep", 2), ("check", 3)];
    let word = chosen(kind, &KINDS, report)?;
    let keys: &[&str] = match word {
        0 => &["from", "answers", "else"],
        1 => &["answers", "else"],
        2 => &["for"],
        _ => &["until", "redo", "every", "else"],
    };
    for key in GATE_ONLY.iter().filter(|key| !keys.contains(key)) {
        if let Some(item) = fields.get(key) {
            item.wrong(
                report,
                format!("does not apply to a {} gate; remove it", KINDS[usize::from(word)].0),
            );
        }
    }
    let answers = fields.get("answers").map(|item| kinds(&item, report)).unwrap_or_default();
    let mut needed = |key: &str, remedy: &str| {
        let item = fields.get(key);
        if item.is_none() {
            fields.missing(report, key, remedy);
        }
        item
    };
    let awaits = match word {
        0 => {
            let wanted = "roles or names of tokens, for example [operator]";
            let from = fields.get("from");
            let from =
                from.and_then(|item| item.list_or_one(report, TASK_OPTION_ITEMS_MAX, wanted));
            let from = from.unwrap_or_default();
            let from =
                from.iter().filter_map(|item| item.parsed::<TokenName>(report, wanted)).collect();
            Awaits::Approve { from, answers }
        }
        1 => Awaits::Signal { answers },
        2 => {
            let item = needed("for", "say how long, for example 10m")?;
            let timeout = item.duration(report, Millis(1)..=LONG)?;
            return Some(Gate { awaits: Awaits::Sleep, timeout, otherwise: Otherwise::default() });
        }
        _ => {
            let until = needed("until", "set the condition that has to hold");
            let redo = needed("redo", "name the step that runs again while it does not");
            let every = fields.get("every").and_then(|item| item.duration(report, Millis(0)..=DAY));
            let redo = redo?;
            let name = redo.text(report, "the name of a step")?;
            Awaits::Check {
                until: until?.text(report, "a condition")?,
                redo: index(&redo, &name, names, report)?,
                every: every.unwrap_or(Millis::from_secs(1)),
            }
        }
    };
    let timeout = fields.get("timeout").and_then(|item| item.duration(report, Millis(1)..=LONG));
    let otherwise = fields.get("else").and_then(|item| chosen(&item, &Otherwise::WORDS, report));
    Some(Gate {
        awaits,
        timeout: timeout.unwrap_or(Gate::TIMEOUT_DEFAULT),
        otherwise: otherwise.unwrap_or_default(),
    })
}

fn start_job(
    job: &Item<'_>,
    fields: &Fields<'_>,
    around: &Around<'_>,
    report: &mut Report,
) -> Option<JobStep> {
    let name: JobName = job.parsed(report, "the name of a job of the same project")?;
    if name == *around.name {
        job.wrong(report, "names the workflow itself, which would start again and again");
    }
    let mut set = BTreeMap::new();
    let given = fields.get("set");
    if let Some(fields) = given.as_ref().and_then(|item| item.fields(report, "a map")) {
        for (key, _, item) in fields.each() {
            set.insert(key.to_owned(), value(item.node));
        }
    }
    Some(JobStep { job: name, set })
}

fn run_task(
    name: &str,
    item: &Item<'_>,
    fields: &Fields<'_>,
    around: &Around<'_>,
    report: &mut Report,
) -> Option<TaskStep> {
    let run = fields.get("run");
    let script = run.as_ref().and_then(|item| item.text(report, "a script for /bin/sh"));
    if let Some(run) = &run {
        for item in ["command", "entrypoint", "args"].iter().filter_map(|key| fields.get(key)) {
            item.wrong(report, "conflicts with run; keep one of them");
        }
        if let Some(Err(why)) = script.as_deref().map(script::check) {
            run.wrong_as_written(report, why.to_string());
        }
    }
    // A script is a command for the shell.
    let mut entries: Vec<Entry> = match &item.node.value {
        Tree::Map(entries) => entries.iter().filter(|entry| entry.key != "run").cloned().collect(),
        _ => Vec::new(),
    };
    if let Some(run) = &run {
        let word = Node::new(run.at(), Tree::Text("sh".to_owned()));
        let value = Node::new(run.at(), Tree::List(vec![word]));
        entries.push(Entry { key: "command".to_owned(), at: run.at(), value });
    }
    let node = Node::new(item.at(), Tree::Map(entries));
    let of_task = Item { node: &node, path: item.path.clone() };
    let of_task = of_task.fields(report, "a map")?;
    let mut task = task::read(name.parse().ok()?, &of_task, report)?;
    if run.is_some() {
        task.command.clear();
    }
    let placement = fields.get("placement").map(|item| {
        let reader = super::dependencies::Reader { project: Some(around.project), name: None };
        super::job::placement(&item, None, reader, report)
    });
    let heartbeat = fields.get("heartbeat");
    let mut spec = around.job(vec![task]);
    spec.placement = placement.unwrap_or(spec.placement);
    Some(TaskStep {
        spec: spec.into(),
        run: script,
        outputs: fields.get("outputs").map(|item| kinds(&item, report)).unwrap_or_default(),
        artifacts: artifacts::read(fields, report),
        heartbeat: heartbeat.and_then(|item| item.duration(report, Millis::from_secs(1)..=LONG)),
    })
}

/// Checks that steps don't need each other in a circle, and that expressions only read what is there.
pub(super) fn check(
    workflow: &Workflow,
    steps: Option<&Item<'_>>,
    fields: &Fields<'_>,
    report: &mut Report,
) {
    let items: BTreeMap<&str, Item<'_>> = match steps.map(|item| &item.node.value) {
        Some(Tree::Map(_)) => {
            let found = steps.and_then(|item| item.fields(&mut Report::default(), ""));
            found
                .map(|found| found.each().map(|(name, _, item)| (name, item)).collect())
                .unwrap_or_default()
        }
        _ => BTreeMap::new(),
    };
    for (index, step) in (0..).zip(&workflow.steps) {
        let whole = items.get(step.name.as_str());
        let before = workflow.before(index);
        let inner = whole.and_then(|item| item.fields(&mut Report::default(), ""));
        let inner = inner.as_ref().unwrap_or(fields);
        // The key that an expression belongs to, or the whole step.
        let mut wrong = |key: &str, why: String| {
            let first = key.split('.').next().unwrap_or_default();
            match (inner.get(first), whole) {
                (Some(item), _) => item.wrong_as_written(report, why),
                (None, Some(item)) => item.wrong_as_written(report, why),
                (None, None) => report.add(fields.at, key, why),
            }
        };
        if before.get(usize::from(index)) == Some(&true) {
            wrong("needs", "makes a circle: the step would wait for itself".to_owned());
            continue;
        }
        let mut look = |key: &str, found: Result<Vec<Expression>, String>| match found {
            Err(why) => wrong(key, why),
            Ok(found) => {
                for path in found.iter().flat_map(Expression::references) {
                    if let Err(why) = readable(workflow, step, &before, &path) {
                        wrong(key, why);
                    }
                }
            }
        };
        let expressions = |text: &str| text::expressions(text).map_err(|why| why.to_string());
        let condition =
            |text: &str| text::condition(text).map(|one| vec![one]).map_err(|why| why.to_string());
        if let Some(when) = &step.when {
            look("when", condition(when));
        }
        for axis in step.matrix.values() {
            if let Axis::Expression(text) = axis {
                look("matrix", expressions(text));
            }
        }
        if let Some(group) = &step.concurrency {
            look("concurrency", expressions(&group.group));
        }
        match &step.action {
            Action::Task(task) => {
                if let Some(run) = &task.run {
                    look("run", expressions(run));
                }
                for one in &task.spec.tasks {
                    let _ = TaskStep::texts(&mut one.clone(), |field, text| {
                        look(field, expressions(text));
                        Ok::<(), ()>(())
                    });
                }
            }
            Action::Job(job) => {
                let mut texts = Vec::new();
                job.set.values().for_each(|value| collect(value, &mut texts));
                texts.into_iter().for_each(|text| look("set", expressions(text)));
            }
            Action::Gate(gate) => {
                if let Awaits::Check { until, redo, .. } = &gate.awaits {
                    look("until", condition(until));
                    if before.get(usize::from(*redo)) != Some(&true) {
                        wrong("redo", "is no step that this one needs; add it to needs".to_owned());
                    }
                }
            }
        }
    }
}

fn collect<'v>(value: &'v Value, texts: &mut Vec<&'v str>) {
    match value {
        Value::Text(text) => texts.push(text),
        Value::List(items) => items.iter().for_each(|item| collect(item, texts)),
        Value::Map(map) => map.values().for_each(|item| collect(item, texts)),
        _ => {}
    }
}

/// Whether what an expression reads is there when the step begins.
fn readable(
    workflow: &Workflow,
    step: &Step,
    before: &[bool],
    path: &[&str],
) -> Result<(), String> {
    let among = |what: &str, name: &str, known: Vec<&str>| match known.contains(&name) {
        true => Ok(()),
        false if known.is_empty() => Err(format!("reads {}; there is no {what}", path.join("."))),
        false => Err(format!(
            "reads {}; there is no {what} {name}, only {}",
            path.join("."),
            known.join(", ")
        )),
    };
    match path {
        ["inputs", name, ..] => {
            among("input", name, workflow.inputs.keys().map(String::as_str).collect())
        }
        ["matrix", name, ..] => {
            among("matrix", name, step.matrix.keys().map(String::as_str).collect())
        }
        ["run", name, ..] => among("field", name, vec!["id", "number", "job", "project"]),
        ["inputs" | "matrix" | "run" | "trigger" | "steps"] | ["trigger", ..] => Ok(()),
        ["steps", name, rest @ ..] => {
            let Some((index, other)) = workflow.step(name) else {
                let known = workflow.steps.iter().map(|step| step.name.as_str()).collect();
                return among("step", name, known);
            };
            if before.get(usize::from(index)) != Some(&true) {
                return Err(format!(
                    "reads {}, which need not be done; add {name} to needs",
                    path.join(".")
                ));
            }
            let mut known = vec!["status"];
            match &other.action {
                Action::Task(task) => known.extend(task.outputs.keys().map(String::as_str)),
                Action::Gate(gate) => {
                    let answers = gate.awaits.answers();
                    known.extend(
                        answers.into_iter().flat_map(|answers| answers.keys()).map(String::as_str),
                    );
                    known.extend(answers.map(|_| "by"));
                }
                Action::Job(_) => {}
            }
            rest.first().map_or(Ok(()), |field| among("output", field, known))
        }
        [other, ..] => Err(format!(
            "reads {other}, which does not exist; there are inputs, steps, matrix, trigger and run"
        )),
        [] => Ok(()),
    }
}
