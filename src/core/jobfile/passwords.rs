//! Finds and hides the passwords in a job file, or in a definition of Marathon or Chronos: the values
//! of variables and options with telling names, passwords in URLs, those same values elsewhere, and
//! the contents of files.
//!
//! Only texts are replaced, so a document keeps its shape. Never changes a stored job.

use std::collections::BTreeSet;
use std::ops::Range;

use serde_json::Value;

use crate::model::job::JobSpec;
use crate::model::workflow::WebhookTarget;

/// Stands for a password.
pub const HIDDEN: &str = WebhookTarget::HIDDEN;

/// The label whose value is the JSON of a job of Chronos.
pub const CHRONOS_LABEL: &str = "chronos.job";

/// A shorter password is only recognized as a whole word.
const SHORT_BYTES: usize = 4;
/// From this length, a password is not part of a path by chance.
const LONG_BYTES: usize = 12;
/// From this length, the user of a URL without a password is taken for a token.
const TOKEN_BYTES: usize = 20;

/// What a text of a document is.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TextKind {
    Password,
    FileContents,
    /// A command, a template, or the value of another variable.
    Command,
    /// The path of a check. Load balancers read it, like labels, so it is changed reluctantly.
    Path,
    Label,
    Other,
}

/// The known passwords, which are hidden in commands, checks and other variables too.
#[derive(Clone, Default)]
pub struct Passwords(BTreeSet<String>);

impl Passwords {
    /// Those in the variables of these jobs.
    pub fn of<'s>(jobs: impl IntoIterator<Item = &'s JobSpec>) -> Self {
        let mut all = Self::default();
        let tasks = jobs.into_iter().flat_map(|job| job.all_tasks());
        for (name, value) in tasks.flat_map(|task| &task.environment) {
            all.add(variable_kind(name, value), value);
        }
        all
    }

    /// Whether none is known.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds those of `other`.
    pub fn include(&mut self, other: &Self) {
        self.0.extend(other.0.iter().cloned());
    }

    /// The document without these passwords and without its own.
    pub fn hide(&self, mut document: Value) -> Value {
        let mut all = self.clone();
        visit_task("", &mut document, &mut |_, kind, text| all.add(kind, text));
        visit_task("", &mut document, &mut |_, kind, text| all.replace(kind, text));
        document
    }

    fn add(&mut self, kind: TextKind, text: &str) {
        let found = match kind {
            TextKind::Password => vec![text],
            TextKind::Command => in_text(text).into_iter().map(|range| &text[range]).collect(),
            TextKind::FileContents | TextKind::Path | TextKind::Label | TextKind::Other => return,
        };
        self.0.extend(found.into_iter().filter(|one| !is_switch(one)).map(str::to_owned));
    }

    fn replace(&self, kind: TextKind, text: &mut String) {
        let mut ranges = match kind {
            TextKind::Password | TextKind::FileContents => return HIDDEN.clone_into(text),
            TextKind::Command => [in_text(text), self.occurrences(text, 1)].concat(),
            TextKind::Path => [in_text(text), self.occurrences(text, LONG_BYTES)].concat(),
            TextKind::Label => in_urls(text),
            TextKind::Other => in_text(text),
        };
        if ranges.is_empty() {
            return;
        }
        ranges.sort_by_key(|range| range.start);
        let mut shown = String::new();
        let mut end = 0;
        for range in ranges {
            if range.start >= end {
                shown.push_str(&text[end..range.start]);
                shown.push_str(HIDDEN);
            }
            end = end.max(range.end);
        }
        shown.push_str(&text[end..]);
        *text = shown;
    }

    /// Where the known passwords of at least `min_bytes` are in a text.
    fn occurrences(&self, text: &str, min_bytes: usize) -> Vec<Range<usize>> {
        let is_word = |range: &Range<usize>| {
            let before = &text[..range.start];
            (before.ends_with("-p") || !before.ends_with(char::is_alphanumeric))
                && !text[range.end..].starts_with(char::is_alphanumeric)
        };
        let known = self.0.iter().filter(|one| one.len() >= min_bytes);
        known
            .flat_map(|one| text.match_indices(one.as_str()))
            .map(|(start, found)| start..start + found.len())
            .filter(|range| range.len() >= SHORT_BYTES || is_word(range))
            .collect()
    }
}

/// The first field of a job file that has [`HIDDEN`] in place of a password. A text that the `stored`
/// file has in the same field is meant as it is.
pub(crate) fn placeholder_field(file: Value, stored: impl FnOnce() -> Value) -> Option<String> {
    let found = placeholders(file);
    if found.is_empty() {
        return None;
    }
    let known = placeholders(stored());
    found.into_iter().find(|one| !known.contains(one)).map(|(field, _)| field)
}

/// The fields with [`HIDDEN`], and their texts.
fn placeholders(mut file: Value) -> BTreeSet<(String, String)> {
    let mut found = BTreeSet::new();
    visit_task("", &mut file, &mut |field, kind, text| {
        let has_placeholder = match kind {
            TextKind::FileContents => text.as_str() == HIDDEN,
            TextKind::Label => text.contains(&format!("{HIDDEN}@")),
            _ => text.contains(HIDDEN),
        };
        if has_placeholder {
            found.insert((field.trim_start_matches('.').to_owned(), text.clone()));
        }
    });
    found
}

/// Gets the field, the kind and the text.
type Visitor<'v> = dyn FnMut(&str, TextKind, &mut String) + 'v;

/// Visits the texts of a job, task, step, app, pod or check.
fn visit_task(path: &str, task: &mut Value, visit: &mut Visitor<'_>) {
    let map = match task {
        Value::Object(map) => map,
        Value::Array(items) => {
            return items.iter_mut().for_each(|item| visit_task(path, item, visit));
        }
        _ => return,
    };
    for (key, value) in map {
        let field = format!("{path}.{key}");
        match key.as_str() {
            "tasks" | "steps" | "services" | "environment" | "env" | "set" | "config"
            | "labels" => {
                for (name, entry) in value.as_object_mut().into_iter().flatten() {
                    visit_entry(&format!("{field}.{name}"), key, name, entry, visit);
                }
            }
            "environmentVariables" => {
                for entry in value.as_array_mut().into_iter().flatten() {
                    let name = entry["name"].as_str().unwrap_or_default().to_owned();
                    if let Some(value) = entry.get_mut("value") {
                        visit_variable(&field, &name, value, visit);
                    }
                }
            }
            "containers" | "healthcheck" | "readiness" | "healthChecks" | "healthCheck"
            | "readinessChecks" | "check" => visit_task(&field, value, visit),
            "command" | "entrypoint" | "run" | "cmd" | "args" | "arguments" | "exec" => {
                visit_texts(&field, TextKind::Command, value, visit);
            }
            "http" | "path" => visit_texts(&field, TextKind::Path, value, visit),
            // The console starts runs with their defaults.
            "inputs" => {}
            _ => visit_texts(&field, TextKind::Other, value, visit),
        }
    }
}

/// Visits the entry `name` of the map under `key`.
fn visit_entry(field: &str, key: &str, name: &str, entry: &mut Value, visit: &mut Visitor<'_>) {
    match (key, entry) {
        ("environment" | "env" | "set", value) => visit_variable(field, name, value, visit),
        ("config", file) => {
            for (key, kind) in
                [("content", TextKind::FileContents), ("template", TextKind::Command)]
            {
                if let Some(text) = file.get_mut(key) {
                    visit_texts(field, kind, text, visit);
                }
            }
        }
        ("labels", Value::String(text)) if name == CHRONOS_LABEL => {
            let Ok(before) = serde_json::from_str::<Value>(text) else { return };
            let mut after = before.clone();
            visit_task(field, &mut after, visit);
            if after != before {
                *text = after.to_string();
            }
        }
        ("labels", value) => visit_texts(field, TextKind::Label, value, visit),
        (_, task) => visit_task(field, task, visit),
    }
}

fn visit_variable(field: &str, name: &str, value: &mut Value, visit: &mut Visitor<'_>) {
    match value {
        Value::String(text) => visit(field, variable_kind(name, text), text),
        Value::Number(_) if is_password_name(name) => {
            *value = Value::String(value.to_string());
            visit_variable(field, name, value, visit);
        }
        // Its other keys name a secret or a variable.
        Value::Object(map) => {
            if let Some(template) = map.get_mut("template") {
                visit_variable(field, name, template, visit);
            }
        }
        _ => visit_texts(field, TextKind::Command, value, visit),
    }
}

fn visit_texts(field: &str, kind: TextKind, value: &mut Value, visit: &mut Visitor<'_>) {
    match value {
        Value::String(text) => visit(field, kind, text),
        Value::Object(map) => {
            map.values_mut().for_each(|inner| visit_texts(field, kind, inner, visit));
        }
        Value::Array(items) => {
            let mut follows_flag = false;
            for item in items {
                let word = item.as_str().unwrap_or_default();
                let own =
                    if follows_flag && is_flag_value(word) { TextKind::Password } else { kind };
                follows_flag = kind == TextKind::Command && is_password_flag(word);
                visit_texts(field, own, item, visit);
            }
        }
        _ => {}
    }
}

fn variable_kind(name: &str, value: &str) -> TextKind {
    let is_expression = value.starts_with("${{") && value.ends_with("}}");
    if is_password(name, value) && !is_expression { TextKind::Password } else { TextKind::Command }
}

fn is_password(name: &str, value: &str) -> bool {
    let names_file = value.starts_with('/') && name.to_ascii_uppercase().ends_with("FILE");
    !value.is_empty() && !names_file && is_password_name(name)
}

fn is_password_name(name: &str) -> bool {
    let name = name.to_ascii_uppercase().replace("KEYCLOAK", "").replace("VALKEY", "");
    let mut words = name.split(|letter: char| !letter.is_ascii_alphabetic());
    ["PASS", "SECRET", "TOKEN", "KEY", "CREDENTIAL"].iter().any(|part| name.contains(*part))
        || (name != "PWD" && words.any(|word| word.ends_with("PW") || word.ends_with("PWD")))
}

/// Whether a word is an option like `--requirepass`, whose value is the next word.
fn is_password_flag(word: &str) -> bool {
    word.starts_with('-')
        && !word.starts_with("--no-")
        && word.chars().all(is_name_character)
        && word.rsplit(['-', '_', '.']).next().is_some_and(is_password_name)
}

fn is_flag_value(word: &str) -> bool {
    !word.is_empty() && !word.starts_with('-') && !is_reference(word)
}

fn is_name_character(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || matches!(letter, '_' | '-' | '.')
}

/// Whether a value is that of a switch or a count, as in `ALLOW_EMPTY_PASSWORD=yes`.
fn is_switch(value: &str) -> bool {
    ["true", "false", "yes", "no", "on", "off"].iter().any(|word| value.eq_ignore_ascii_case(word))
        || (value.len() < SHORT_BYTES && value.bytes().all(|byte| byte.is_ascii_digit()))
}

/// Whether a shell or an expression fills a value in, as in `$PW`, `${PW}` or `$(cat file)`.
fn is_reference(value: &str) -> bool {
    value.strip_prefix('$').is_some_and(|name| {
        name.starts_with(['{', '('])
            || name.chars().all(|letter| letter.is_ascii_uppercase() || letter == '_')
    })
}

/// The passwords that a text reveals by itself: in URLs, as `NAME=VALUE`, and after options.
fn in_text(text: &str) -> Vec<Range<usize>> {
    let mut found = in_urls(text);
    let mut end = 0;
    for (at, separator) in text.match_indices(['=', ' ']) {
        if at < end {
            continue;
        }
        let name =
            text[..at].rsplit(|letter: char| !is_name_character(letter)).next().unwrap_or_default();
        let is_assignment = separator == "=";
        if !(if is_assignment { is_password_name(name) } else { is_password_flag(name) }) {
            continue;
        }
        let range = word_at(text, at + 1);
        let value = &text[range.clone()];
        if !is_assignment && !is_flag_value(value) {
            continue;
        }
        end = range.end;
        if is_password(name, value) && !is_reference(value) {
            found.push(range);
        }
    }
    found
}

/// The word that begins at `start`, without its quotes.
fn word_at(text: &str, start: usize) -> Range<usize> {
    let rest = &text[start..];
    if let Some(quote) = rest.chars().next().filter(|first| matches!(first, '"' | '\'')) {
        let quoted = rest[1..].split(quote).next().unwrap_or_default();
        return start + 1..start + 1 + quoted.len();
    }
    let word = rest.split(char::is_whitespace).next().unwrap_or_default();
    start..start + word.trim_end_matches([';', '"', '\'']).len()
}

fn in_urls(text: &str) -> Vec<Range<usize>> {
    let password = |(at, separator): (usize, &str)| {
        let start = at + separator.len();
        let url = text[start..].split("://").next()?.split(char::is_whitespace).next()?;
        // A password may have a slash or an @ that is not escaped.
        let first = url.find('@')?;
        let end = first + url[first..].split(['/', '"', '\'']).next()?.rfind('@')?;
        let login = &url[..end];
        let Some((user, password)) = login.split_once(':') else {
            return (login.len() >= TOKEN_BYTES && !login.contains('/'))
                .then_some(start..start + end);
        };
        let after_port = password.trim_start_matches(|digit: char| digit.is_ascii_digit());
        let is_port =
            after_port.len() < password.len() && after_port.starts_with(['/', '?', '"', '\'', ',']);
        let is_host = is_port || user.contains(['/', '[']);
        (!is_host && !password.is_empty() && !is_reference(password))
            .then_some(start + user.len() + 1..start + end)
    };
    text.match_indices("://").filter_map(password).collect()
}
