//! Reads typed values from a tree; records each problem instead of stopping at it.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;

use crate::keys::{self, Key, advice};
use crate::limits::JOB_FILE_PROBLEMS_MAX;
use crate::model::nodes::constraint::Constraint;
use crate::model::time::Millis;
use crate::model::values::problem::{Problem, nearest};
use crate::model::values::resources::ByteSize;
use crate::syntax::tree::{Entry, Node, Position, Value};
use crate::variables::budget::ExpansionBudget;
use crate::variables::loader::FileLoader;
use crate::variables::missing::MissingTracker;
use crate::variables::references;

/// What a problem is about, if that decides how it is reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiagnosticKind {
    /// Variables, files and aliases repeat too much text.
    ExceededBudget,
    /// A document in a file of a source is of no known kind.
    UnknownDocument,
    /// Any other problem.
    Other,
}

/// Collects problems.
#[derive(Default)]
pub(crate) struct Diagnostics {
    problems: Vec<(Problem, DiagnosticKind)>,
    omitted: usize,
    /// Loads the files that it refers to; none if it was sent to a server.
    pub(crate) loader: Option<Box<dyn FileLoader>>,
    /// The number of the file that is being parsed.
    pub(crate) file: u16,
    /// Whether it is a Compose file, whose variables are filled in.
    pub(crate) is_interpolated: bool,
    /// Once it is exceeded, the next problem reports that, and is the last: others would only
    /// follow from it.
    pub(crate) budget: ExpansionBudget,
    pub(crate) missing: MissingTracker,
    /// Whether a client has written it, with the contents of the files that the user's own names.
    pub(crate) has_encoded_files: bool,
    /// Of a Compose application: the files that come with its jobs, each with the bytes of its copies.
    pub(crate) sent_files: std::collections::BTreeMap<String, usize>,
    is_closed: bool,
    /// Indexes of the problems that a parser has reported.
    syntax_errors: Vec<usize>,
    /// The constraints with a regular expression, each of which is compiled once.
    pub(crate) patterns: std::collections::BTreeMap<String, Result<Constraint, String>>,
}

impl Diagnostics {
    pub(crate) fn with_loader(loader: Box<dyn FileLoader>) -> Self {
        Self { loader: Some(loader), ..Self::default() }
    }

    pub(crate) fn add(&mut self, at: Position, field: &str, message: impl Into<String>) {
        self.add_as(DiagnosticKind::Other, at, field, message);
    }

    /// Like [`add`](Self::add), for a problem of that kind.
    pub(crate) fn add_as(
        &mut self,
        kind: DiagnosticKind,
        at: Position,
        field: &str,
        message: impl Into<String>,
    ) {
        self.record(kind, at, || (field.to_owned(), message.into()));
    }

    pub(super) fn add_syntax_error(&mut self, at: Position, message: &str) {
        let before = self.problems.len();
        self.add(at, "", message);
        self.syntax_errors.extend(before..self.problems.len());
    }

    /// Like [`add`](Self::add), for a field and a message that are costly to build: `describe` is
    /// called only if the problem is shown.
    pub(super) fn add_with(&mut self, at: Position, describe: impl FnOnce() -> (String, String)) {
        self.record(DiagnosticKind::Other, at, describe);
    }

    fn record(
        &mut self,
        mut kind: DiagnosticKind,
        at: Position,
        describe: impl FnOnce() -> (String, String),
    ) {
        if self.is_closed {
            return;
        }
        self.is_closed = self.budget.is_exceeded();
        if !self.is_closed && self.problems.len() == JOB_FILE_PROBLEMS_MAX {
            self.omitted += 1;
            return;
        }
        let (field, mut message) = describe();
        if self.is_closed && kind != DiagnosticKind::ExceededBudget {
            kind = DiagnosticKind::ExceededBudget;
            message = ExpansionBudget::message();
        }
        let file = at.file.max(self.file);
        let line = at.line;
        let column = at.column;
        self.problems.push((Problem { file, line, column, field, message }, kind));
    }

    /// Whether further problems are only counted.
    pub(super) fn is_full(&self) -> bool {
        self.problems.len() == JOB_FILE_PROBLEMS_MAX
    }

    /// Counts bytes that are about to be repeated; none, and a problem, if they exceed the budget.
    #[must_use]
    pub(crate) fn spend(&mut self, at: Position, field: &str, bytes: usize) -> Option<()> {
        if self.budget.spend(bytes) {
            return Some(());
        }
        self.add(at, field, ExpansionBudget::message());
        None
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.problems.is_empty()
    }

    /// Names a no-break space as the cause of a syntax error: it is invisible, and parsers treat it
    /// as a letter.
    pub(crate) fn explain_spaces(&mut self, file: u16, text: &str) {
        let lines = text.lines().zip(1_u32..).filter(|(line, _)| line.contains('\u{a0}'));
        let lines: Vec<u32> = lines.map(|(_, number)| number).collect();
        for index in &self.syntax_errors {
            let Some((problem, _)) = self.problems.get_mut(*index) else { continue };
            let last = lines[..lines.partition_point(|line| *line <= problem.line)].last();
            if let Some(line) = last
                && problem.file == file
            {
                problem.message.push_str(&format!(
                    "; line {line} has a no-break space, as in text from a web page: replace it"
                ));
            }
        }
    }

    /// All problems in the file's order; none if there are none.
    pub(crate) fn finish(self) -> Option<Vec<Problem>> {
        let all = self.finish_with_kinds()?;
        Some(all.into_iter().map(|(problem, _)| problem).collect())
    }

    /// Like [`finish`](Self::finish), with the kind of each problem.
    pub(crate) fn finish_with_kinds(mut self) -> Option<Vec<(Problem, DiagnosticKind)>> {
        if self.budget.is_exceeded() {
            self.add(Position::default(), "", ExpansionBudget::message());
        }
        if self.problems.is_empty() {
            return None;
        }
        self.problems.sort_by_key(|(problem, _)| (problem.file, problem.line, problem.column));
        // An alias repeats the problems of its target.
        self.problems.dedup();
        if self.omitted > 0 {
            let rest = Problem {
                file: 0,
                line: 0,
                column: 0,
                field: String::new(),
                message: format!("and {} more problems", self.omitted),
            };
            self.problems.push((rest, DiagnosticKind::Other));
        }
        Some(self.problems)
    }
}

/// A value with its path in the file.
#[derive(Clone)]
pub(crate) struct Item<'n> {
    pub(crate) node: &'n Node,
    pub(crate) path: String,
}

impl<'n> Item<'n> {
    pub(crate) fn at(&self) -> Position {
        self.node.at
    }

    /// Reports a problem of a value. If it contains a variable, that is the cause.
    pub(crate) fn invalid(&self, report: &mut Diagnostics, message: impl Into<String>) {
        let variable = match &self.node.value {
            Value::Text(text) if !report.is_interpolated => references::find_reference(text),
            _ => None,
        };
        match variable {
            Some(name) => {
                let message =
                    format!("contains {name}, but orch fills in no variables; write the value");
                self.invalid_as_written(report, message);
            }
            None => self.invalid_as_written(report, message),
        }
    }

    /// Reports a problem of a value without blaming a variable in it.
    pub(crate) fn invalid_as_written(&self, report: &mut Diagnostics, message: impl Into<String>) {
        report.add(self.node.at, &self.path, message);
    }

    /// Reports a key that has no effect in this `place`.
    pub(crate) fn without_effect(&self, report: &mut Diagnostics, place: &str) {
        self.invalid_as_written(report, format!("has no effect {place}; remove it"));
    }

    fn invalid_type(&self, report: &mut Diagnostics, expected: &str) {
        self.invalid(report, format!("is {}; use {expected}", self.node.value.kind()));
    }

    /// Reads any scalar as a string; `expected` describes the expected value.
    pub(crate) fn text(&self, report: &mut Diagnostics, expected: &str) -> Option<String> {
        match &self.node.value {
            Value::Text(text) | Value::Number(text) => {
                if text.contains('\0') {
                    self.invalid(report, "contains a NUL byte; remove it");
                    return None;
                }
                Some(text.clone())
            }
            Value::Bool(is) => Some(is.to_string()),
            _ => {
                self.invalid_type(report, expected);
                None
            }
        }
    }

    /// Parses a string as `T`, and reports the error of `T`.
    pub(crate) fn parsed<T>(&self, report: &mut Diagnostics, expected: &str) -> Option<T>
    where
        T: FromStr,
        T::Err: Display,
    {
        let text = self.text(report, expected)?;
        text.parse().map_err(|error: T::Err| self.invalid(report, error.to_string())).ok()
    }

    /// The text of a scalar. `2.0` and `2e0` are the number 2 in JSON, YAML and TOML.
    pub(crate) fn scalar_text(&self) -> Cow<'n, str> {
        /// Up to here, every whole number has a floating-point value of its own.
        const EXACT: f64 = 9_007_199_254_740_992.0;
        match &self.node.value {
            Value::Number(text) if text.contains(['.', 'e', 'E']) => match text.parse::<f64>() {
                Ok(value) if value.fract() == 0.0 && value.abs() <= EXACT => {
                    Cow::Owned((value as i64).to_string())
                }
                _ => Cow::Borrowed(text),
            },
            Value::Number(text) | Value::Text(text) => Cow::Borrowed(text),
            Value::Bool(is) => Cow::Owned(is.to_string()),
            Value::Null | Value::List(_) | Value::Map(_) => Cow::Borrowed(""),
        }
    }

    /// Reads an integer.
    pub(crate) fn number(
        &self,
        report: &mut Diagnostics,
        range: RangeInclusive<u64>,
    ) -> Option<u64> {
        let min = range.start();
        let max = range.end();
        let expected = format!("a whole number from {min} to {max}");
        let text = match &self.node.value {
            Value::Number(text) | Value::Text(text) => text,
            _ => {
                self.invalid_type(report, &expected);
                return None;
            }
        };
        let value = self.scalar_text().parse::<u64>().ok().filter(|value| range.contains(value));
        if value.is_none() {
            self.invalid(report, format!("{text:?} is not valid here; use {expected}"));
        }
        value
    }

    /// Like [`Item::number`], for smaller numbers.
    pub(crate) fn number_u32(
        &self,
        report: &mut Diagnostics,
        range: RangeInclusive<u32>,
    ) -> Option<u32> {
        let wide = u64::from(*range.start())..=u64::from(*range.end());
        self.number(report, wide).and_then(|value| u32::try_from(value).ok())
    }

    pub(crate) fn boolean(&self, report: &mut Diagnostics) -> Option<bool> {
        if let Some(is) = self.node.compose_boolean()
            && report.is_interpolated
        {
            return Some(is);
        }
        match &self.node.value {
            Value::Bool(is) => Some(*is),
            Value::Text(text) if text == "true" || text == "false" => Some(text == "true"),
            other => {
                self.invalid(report, format!("is {}; use true or false", other.kind()));
                None
            }
        }
    }

    pub(crate) fn duration(
        &self,
        report: &mut Diagnostics,
        range: RangeInclusive<Millis>,
    ) -> Option<Millis> {
        let value: Millis = self.parsed(report, "a duration, for example 500ms, 30s or 1h30m")?;
        if range.contains(&value) {
            return Some(value);
        }
        let message =
            format!("{value} is out of range; must be {} to {}", range.start(), range.end());
        self.invalid(report, message);
        None
    }

    pub(crate) fn bytes(&self, report: &mut Diagnostics, min: u64) -> Option<u64> {
        let ByteSize(value) = self.parsed(report, "a size, for example 256Mi")?;
        self.at_least(report, value, min)
    }

    /// Reads a size like Compose: K, M and G are powers of 1024, in upper and lower case.
    pub(crate) fn compose_bytes(&self, report: &mut Diagnostics, min: u64) -> Option<u64> {
        let text = self.text(report, "a size, for example 256m")?;
        match text.to_lowercase().replace(['i', ' '], "").parse() {
            Ok(ByteSize(value)) => self.at_least(report, value, min),
            // Reports the text as it was written.
            Err(_) => self.bytes(report, min),
        }
    }

    fn at_least(&self, report: &mut Diagnostics, value: u64, min: u64) -> Option<u64> {
        if value >= min {
            return Some(value);
        }
        let mut message =
            format!("{} is too small; the minimum is {}", ByteSize(value), ByteSize(min));
        if value > 0 && matches!(&self.node.value, Value::Number(text) if !text.contains('.')) {
            message.push_str(&format!("; did you mean {value}Mi?"));
        }
        self.invalid(report, message);
        None
    }

    /// Reads a list of at most `max` items; `expected` describes the expected value.
    pub(crate) fn list(
        &self,
        report: &mut Diagnostics,
        max: usize,
        expected: &str,
    ) -> Option<Vec<Item<'n>>> {
        let Value::List(items) = &self.node.value else {
            self.invalid_type(report, expected);
            return None;
        };
        if items.len() > max {
            self.invalid(report, format!("{} items exceed the maximum of {max}", items.len()));
            return None;
        }
        let item =
            |(i, node): (usize, &'n Node)| Item { node, path: format!("{}[{i}]", self.path) };
        Some(items.iter().enumerate().map(item).collect())
    }

    /// Reads a list, or a single scalar as a list of one.
    pub(crate) fn list_or_one(
        &self,
        report: &mut Diagnostics,
        max: usize,
        expected: &str,
    ) -> Option<Vec<Item<'n>>> {
        match &self.node.value {
            Value::Text(_) | Value::Number(_) => Some(vec![self.clone()]),
            _ => self.list(report, max, expected),
        }
    }

    /// Reads the keys of a map; `expected` describes the expected value.
    pub(crate) fn fields(&self, report: &mut Diagnostics, expected: &str) -> Option<Fields<'n>> {
        let Value::Map(entries) = &self.node.value else {
            self.invalid_type(report, expected);
            return None;
        };
        let fields = Fields { entries, path: self.path.clone(), at: self.node.at };
        let mut seen = BTreeSet::new();
        for entry in entries {
            if !seen.insert(entry.key.as_str()) {
                let message = "is given twice; remove one";
                report.add_with(entry.at, || (fields.path_of(&entry.key), message.to_owned()));
            }
        }
        Some(fields)
    }
}

/// The keys and values of a map.
pub(crate) struct Fields<'n> {
    entries: &'n [Entry],
    path: String,
    /// The position of the map.
    pub(crate) at: Position,
}

impl<'n> Fields<'n> {
    pub(crate) fn path_of(&self, key: &str) -> String {
        if self.path.is_empty() { key.to_owned() } else { format!("{}.{key}", self.path) }
    }

    /// Whether these are the keys of a step, or of a batch job with a trigger.
    pub(crate) fn is_step(&self) -> bool {
        self.path.starts_with("steps.") || self.get("trigger").is_some()
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Each key with its position and value, without duplicates.
    pub(crate) fn each(&self) -> impl Iterator<Item = (&'n str, Position, Item<'n>)> {
        let mut seen = BTreeSet::new();
        self.entries.iter().filter(move |entry| seen.insert(entry.key.as_str())).map(|entry| {
            let path = self.path_of(&entry.key);
            (entry.key.as_str(), entry.at, Item { node: &entry.value, path })
        })
    }

    /// The value of a key; none if it is empty.
    pub(crate) fn get(&self, key: &str) -> Option<Item<'n>> {
        let entry = self.entries.iter().find(|entry| entry.key == key)?;
        if matches!(entry.value.value, Value::Null) {
            return None;
        }
        Some(Item { node: &entry.value, path: self.path_of(key) })
    }

    /// Reports a key with an empty value; returns whether there was one. For keys that decide what
    /// runs: if a template inserts an empty variable, the file must not become a different job.
    pub(crate) fn lacks_value(&self, report: &mut Diagnostics, key: &str) -> bool {
        let entry = self.entries.iter().find(|entry| entry.key == key);
        let empty = entry.filter(|entry| matches!(entry.value.value, Value::Null));
        if let Some(entry) = empty {
            let message = "has no value; set one, or remove the key";
            report.add(entry.at, &self.path_of(key), message);
        }
        empty.is_some()
    }

    /// The value of one of several keys with the same meaning. Two of them are a problem.
    pub(crate) fn one_of(&self, report: &mut Diagnostics, names: &[&str]) -> Option<Item<'n>> {
        let mut found = names.iter().filter_map(|name| self.get(name));
        let first = found.next();
        if let (Some(first), Some(second)) = (&first, found.next()) {
            let message = format!("means the same as {}; keep one of them", first.path);
            second.invalid(report, message);
        }
        first
    }

    /// Reports a missing key.
    pub(crate) fn missing(&self, report: &mut Diagnostics, key: &str, remedy: &str) {
        report.add(self.at, &self.path_of(key), format!("is missing; {remedy}"));
    }

    /// Reports every key that is not in `known`.
    pub(crate) fn check_keys(
        &self,
        report: &mut Diagnostics,
        known: &[keys::Key],
        elsewhere: &[MisplacedKeys],
    ) {
        let mut seen = BTreeSet::new();
        for entry in self.entries {
            let key = entry.key.as_str();
            let is_known = known.iter().any(|k| k.name == key || k.aliases.contains(&key));
            if is_known || key.starts_with("x-") || !seen.insert(key) {
                continue;
            }
            report.add_with(entry.at, || (self.path_of(key), advise(key, known, elsewhere)));
        }
    }
}

/// Keys that belong in another section, with the advice to move them.
pub(crate) struct MisplacedKeys {
    pub(crate) keys: &'static [keys::Key],
    pub(crate) remedy: &'static str,
}

/// The advice for a key that is not in `known`.
fn advise(key: &str, known: &[keys::Key], elsewhere: &[MisplacedKeys]) -> String {
    if let Some(meant) = advice::suggest_section_key(key, known) {
        return format!("unknown key {key:?}; use {meant}");
    }
    let place = elsewhere.iter().find(|place| place.keys.iter().any(|k| k.name == key));
    match (place, advice::unsupported(key), advice::suggest_key(key, known)) {
        (Some(place), ..) => format!("{key:?} {}", place.remedy),
        (_, Some(why), _) => format!("{key:?} is not supported: {why}"),
        (.., Some(meant)) => format!("unknown key {key:?}; use {meant}"),
        _ => unknown(key, known),
    }
}

fn unknown(key: &str, known: &[keys::Key]) -> String {
    match nearest(key, known.iter().map(|k| k.name)) {
        Some(near) => format!("unknown key {key:?}; did you mean {near:?}?"),
        None => {
            let names: Vec<_> = known.iter().map(|k| k.name).collect();
            format!("unknown key {key:?}; valid keys: {}", names.join(", "))
        }
    }
}

/// Reports an unknown value, with the closest one in `known`.
pub(crate) fn report_unknown_value(
    item: &Item<'_>,
    report: &mut Diagnostics,
    text: &str,
    known: &[&str],
) {
    if report.is_full() {
        return item.invalid_as_written(report, "");
    }
    let message = match nearest(text, known.iter().copied()) {
        Some(near) => format!("unknown value {text:?}; did you mean {near:?}?"),
        None => format!("unknown value {text:?}; valid values: {}", known.join(", ")),
    };
    item.invalid(report, message);
}

/// Reads one of several known names.
pub(crate) fn read_enum<T: Copy>(
    item: &Item<'_>,
    words: &[(&str, T)],
    report: &mut Diagnostics,
) -> Option<T> {
    let known: Vec<&str> = words.iter().map(|(word, _)| *word).collect();
    let text = item.text(report, &known.join(", "))?;
    let found = words.iter().find(|(word, _)| *word == text).map(|(_, value)| *value);
    if found.is_none() {
        report_unknown_value(item, report, &text, &known);
    }
    found
}

pub(crate) fn section<'n>(
    item: &Item<'n>,
    keys: &[Key],
    required: &[&str],
    report: &mut Diagnostics,
) -> Option<Fields<'n>> {
    let names: Vec<&str> = keys.iter().map(|key| key.name).collect();
    let fields = item.fields(report, &format!("a map with {}", names.join(", ")))?;
    fields.check_keys(report, keys, &[]);
    for name in names {
        if !fields.lacks_value(report, name)
            && required.contains(&name)
            && fields.get(name).is_none()
        {
            fields.missing(report, name, &format!("set {}", required.join(", ")));
        }
    }
    Some(fields)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problems_that_are_not_shown_are_counted_but_not_described() {
        let mut report = Diagnostics::default();
        let mut described = 0;
        for _ in 0..JOB_FILE_PROBLEMS_MAX + 50 {
            report.add_with(Position::START, || {
                described += 1;
                (String::new(), described.to_string())
            });
        }
        assert_eq!(described, JOB_FILE_PROBLEMS_MAX);
        assert_eq!(report.finish().unwrap().pop().unwrap().message, "and 50 more problems");
    }
}
