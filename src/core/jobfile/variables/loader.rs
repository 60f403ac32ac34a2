//! Reads `env_file` on the host where the job file is.

use std::collections::{BTreeMap, BTreeSet};

use crate::keys;
use crate::limits::{ENV_FILES_MAX, MAP_ENTRIES_MAX};
use crate::model::name::JobId;
use crate::model::values::text::decode;
use crate::syntax::reader::{DiagnosticKind, Diagnostics, Item};
use crate::syntax::tree::Value;
use crate::tasks::task::{MapKind, entry};
use crate::values::HIDDEN;
use crate::variables::budget::ExpansionBudget;
use crate::variables::env_file::{Dialect, UnsetVariable, parse, parse_after, parse_raw};
use crate::variables::missing::MissingValues;

/// Loads the files and environment variables that a job file refers to, on the host where it is
/// read.
pub trait FileLoader {
    /// The text of a file; relative paths begin at the job file's directory. None if it does not
    /// exist.
    ///
    /// # Errors
    /// Why it can't be read.
    fn file(&self, path: &str) -> Result<Option<String>, String> {
        let Some(bytes) = self.bytes(path)? else { return Ok(None) };
        let text = decode(&bytes).map_err(|why| format!("it {why}"))?;
        // Lines that end with a carriage return alone would be one value.
        Ok(Some(if text.contains('\n') { text } else { text.replace('\r', "\n") }))
    }
    /// The bytes of a file, like [`FileLoader::file`].
    ///
    /// # Errors
    /// Why it can't be read.
    fn bytes(&self, path: &str) -> Result<Option<Vec<u8>>, String>;
    /// The absolute path of the job file's directory.
    fn directory(&self) -> String;
    /// The value of an environment variable.
    fn variable(&self, name: &str) -> Option<String>;
    /// Shows a warning to the user.
    fn warn(&self, text: String);
    /// The name of a file in messages, which differs if the user has chosen another in its place.
    fn name_of(&self, path: &str) -> String {
        path.to_owned()
    }
    /// Receives what a job lacks because its source is missing on this host.
    fn report_missing(&self, _job: JobId, _missing: MissingValues) {}
    /// Whether the file was sent to a server without its directory.
    fn is_pasted(&self) -> bool {
        false
    }
    /// Whether the files are those of a commit, which no node has.
    fn is_repository(&self) -> bool {
        false
    }
    /// The files at or below an absolute path.
    fn list_files(&self, _path: &str) -> FileListing {
        FileListing::Unreadable("only orch run and sources can read files".to_owned())
    }
    /// The same; it may leave out what is at or below the relative paths in `hidden`.
    fn list_visible_files(&self, path: &str, _hidden: &[&str]) -> FileListing {
        self.list_files(path)
    }
}

/// The files at or below a path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FileListing {
    /// The path does not exist.
    Missing,
    /// The rest of each file's path, which is empty if the path is a file, and whether the file is
    /// executable. An empty subdirectory ends with `/`, and a `.git` is listed like a file.
    Files(Vec<(String, bool)>),
    /// Why they can't be listed.
    Unreadable(String),
}

/// A loader that adds the variables of a `.env` file; those of the environment take precedence.
pub(crate) struct DotEnvLoader {
    loader: Box<dyn FileLoader>,
    pub(crate) variables: BTreeMap<String, String>,
}

impl DotEnvLoader {
    /// Like [`Self::read`], and warns of the variables without a value.
    pub(crate) fn load(
        loader: Box<dyn FileLoader>,
        given: &BTreeMap<String, String>,
        report: &mut Diagnostics,
    ) -> (Self, Option<(String, DiagnosticKind)>) {
        let mut unset = Vec::new();
        let (loaded, problem) = Self::read(loader, given, &mut unset, &report.budget);
        report.missing.add_file(&unset);
        warn_of_unset_in(&loaded, ".env", &unset);
        (loaded, problem)
    }

    /// Loads the `.env` beside the first file, and returns its problem, if any. `given` takes
    /// precedence over it. `unset` gets the variables without a value.
    pub(crate) fn read(
        loader: Box<dyn FileLoader>,
        given: &BTreeMap<String, String>,
        unset: &mut Vec<UnsetVariable>,
        budget: &ExpansionBudget,
    ) -> (Self, Option<(String, DiagnosticKind)>) {
        let mut variables = BTreeMap::new();
        let mut problem = None;
        match loader.file(".env") {
            Ok(None) => {}
            Ok(Some(text)) => {
                let look_up =
                    |name: &str| loader.variable(name).or_else(|| given.get(name).cloned());
                match parse(&text, Dialect::Compose, &look_up, unset, budget) {
                    Ok(found) => variables.extend(found),
                    Err(mistake) => {
                        let message = format!("line {}: {}", mistake.line, mistake.message);
                        problem = Some((message, mistake.kind));
                    }
                }
            }
            Err(why) => problem = Some((format!("can't be read: {why}"), DiagnosticKind::Other)),
        }
        variables.extend(given.clone());
        (Self { loader, variables }, problem)
    }

    pub(crate) fn set(&mut self, name: &str, value: &str) {
        self.variables.insert(name.to_owned(), value.to_owned());
    }
}

impl FileLoader for DotEnvLoader {
    fn file(&self, path: &str) -> Result<Option<String>, String> {
        self.loader.file(path)
    }

    fn bytes(&self, path: &str) -> Result<Option<Vec<u8>>, String> {
        self.loader.bytes(path)
    }

    fn directory(&self) -> String {
        self.loader.directory()
    }

    fn variable(&self, name: &str) -> Option<String> {
        self.loader.variable(name).or_else(|| self.variables.get(name).cloned())
    }

    fn warn(&self, text: String) {
        self.loader.warn(text);
    }

    fn name_of(&self, path: &str) -> String {
        self.loader.name_of(path)
    }

    fn report_missing(&self, job: JobId, missing: MissingValues) {
        self.loader.report_missing(job, missing);
    }

    fn is_pasted(&self) -> bool {
        self.loader.is_pasted()
    }

    fn is_repository(&self) -> bool {
        self.loader.is_repository()
    }

    fn list_files(&self, path: &str) -> FileListing {
        self.loader.list_files(path)
    }

    fn list_visible_files(&self, path: &str, hidden: &[&str]) -> FileListing {
        self.loader.list_visible_files(path, hidden)
    }
}

/// Warns of each variable without a value that the file of variables at `path` refers to.
pub(crate) fn warn_of_unset_in(loader: &dyn FileLoader, path: &str, unset: &[UnsetVariable]) {
    let path = loader.name_of(path);
    for variable in BTreeSet::from_iter(unset) {
        let name = match variable {
            UnsetVariable::Named(name) => name,
            UnsetVariable::Incomplete(..) | UnsetVariable::Omitted(_) => continue,
            UnsetVariable::InValue(name) => {
                loader.warn(format!(
                    "{path}: {name} refers to a variable that is not set; an empty text is used; to \
                     keep a $, put the value in single quotes, or write $$"
                ));
                continue;
            }
        };
        // It may be the rest of a password, and every viewer reads the warnings of a source.
        let is_usual = name.chars().all(|letter| letter.is_ascii_uppercase() || letter == '_');
        let name = if loader.is_repository() && !is_usual { HIDDEN } else { name.as_str() };
        loader.warn(format!("{path}: variable {name} is not set; an empty text is used"));
    }
}

const EXPECTED: &str = "a path, or a list of paths";

/// An entry of `env_file`.
struct EnvFile {
    path: String,
    required: bool,
    raw: bool,
}

/// Reads the variables of all files; later ones win. Those of a Compose service can refer to earlier
/// files, and to its `environment`.
pub(crate) fn env_files(
    item: &Item<'_>,
    environment: &BTreeMap<String, String>,
    report: &mut Diagnostics,
) -> BTreeMap<String, String> {
    let mut variables = BTreeMap::new();
    if report.loader.is_none() {
        let message = "names a file on your machine, which the API can't read; submit the job with \
                       orch run, or set the variables under environment";
        item.invalid(report, message);
        return variables;
    }
    let items = match &item.node.value {
        Value::Map(_) => Some(vec![item.clone()]),
        _ => item.list_or_one(report, ENV_FILES_MAX, EXPECTED),
    };
    for item in items.unwrap_or_default() {
        if let Some(file) = env_file(&item, report) {
            add(&item, &file, environment, &mut variables, report);
        }
    }
    variables
}

fn env_file(item: &Item<'_>, report: &mut Diagnostics) -> Option<EnvFile> {
    let Value::Map(_) = &item.node.value else {
        return Some(EnvFile { path: item.text(report, EXPECTED)?, required: true, raw: false });
    };
    let fields = item.fields(report, EXPECTED)?;
    fields.check_keys(report, keys::ENV_FILE, &[]);
    let Some(path) = fields.get("path") else {
        fields.missing(report, "path", "set the path of the file");
        return None;
    };
    let required = fields.get("required").is_none_or(|item| item.boolean(report).unwrap_or(true));
    let mut raw = false;
    if let Some(format) = fields.get("format") {
        raw = format.text(report, "raw")? == "raw";
        if !raw {
            format.invalid(report, "is not a valid format; use raw, or remove it");
        }
    }
    Some(EnvFile { path: path.text(report, "a path")?, required, raw })
}

fn add(
    item: &Item<'_>,
    file: &EnvFile,
    environment: &BTreeMap<String, String>,
    variables: &mut BTreeMap<String, String>,
    report: &mut Diagnostics,
) {
    if report.budget.is_exceeded() {
        return;
    }
    let Some(loader) = report.loader.as_ref() else { return };
    let path = &file.path;
    let text = match loader.file(path) {
        Ok(Some(text)) => text,
        Ok(None) if !file.required => {
            report.missing.current.file = Some(path.clone());
            return;
        }
        Ok(None) => {
            let message = format!("{path:?} not found; paths begin at the job file's directory");
            return item.invalid(report, message);
        }
        Err(why) => return item.invalid(report, format!("{path:?} can't be read: {why}")),
    };
    // Each task that names the file gets a copy.
    if !report.budget.spend(text.len()) {
        return item.invalid_as_written(report, ExpansionBudget::message());
    }
    let mut unset = Vec::new();
    let outer = |name: &str| loader.variable(name).or_else(|| environment.get(name).cloned());
    let read = match (file.raw, report.is_interpolated) {
        (true, false) => parse_raw(&text, &|_| Some(String::new())),
        (true, true) => parse_raw(&text, &|name| report.budget.value(|| outer(name))),
        (false, false) => parse(&text, Dialect::JobFile, &outer, &mut unset, &report.budget),
        (false, true) => {
            parse_after(variables, &text, Dialect::Compose, &outer, &mut unset, &report.budget)
        }
    };
    warn_of_unset_in(loader.as_ref(), path, &unset);
    report.missing.add_file(&unset);
    for variable in unset {
        if let UnsetVariable::Omitted(name) = variable {
            report.missing.current.variables.insert(name);
        }
    }
    let entries = match read {
        Ok(entries) => entries,
        Err(mistake) => {
            let path = loader.name_of(path);
            let message = format!("{path}, line {}: {}", mistake.line, mistake.message);
            return report.add_as(mistake.kind, item.at(), &item.path, message);
        }
    };
    for (key, value) in entries {
        if entry(item, &key, &value, MapKind::Environment, report) {
            variables.insert(key, value);
        }
    }
    if variables.len() > MAP_ENTRIES_MAX {
        let count = variables.len();
        let message = format!("{count} variables exceed the maximum of {MAP_ENTRIES_MAX}");
        item.invalid(report, message);
    }
}
