//! Reads what a commit defines below a path, with the readers of `orch run`.
//!
//! Every YAML, JSON and TOML file counts, unless it is hidden, ignored, another program's beside a
//! Compose file, or loaded by another one. So each is first read alone, and the results of those that
//! others have loaded are dropped. Never reads the server's files or environment.

mod loader;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use orch_git::Checkout;

use self::loader::{CheckoutLoader, split_path};
use crate::jobfile::compose::{self, ComposeFile, ComposeOptions, DEFAULT_NAMES, OVERRIDES};
use crate::jobfile::sources::{
    DefinitionKind, DiagnosticKind, IgnoreRules, VariableDefinition, classify, may_define,
    read_definitions, service_lines,
};
use crate::jobfile::{FileLoader as _, Format, MissingValues, writer};
use crate::limits::{GIT_DEFINITION_FILES_MAX, JOB_FILE_BYTES_MAX, JOB_FILE_PROBLEMS_MAX};
use crate::model::alerts::alert::RuleFile;
use crate::model::jobs::container::COMPOSE_SERVICE_LABEL;
use crate::model::jobs::job::JobSpec;
use crate::model::name::{JobId, JobName, ProjectName, SourceId};
use crate::model::projects::policy::Policy;
use crate::model::sources::source::SourceSpec;
use crate::model::values::problem::Problem;
use crate::model::values::text::decode_lossy;
use crate::server::alerts::read_rule_file;

const EXTENSIONS: [&str; 4] = ["yaml", "yml", "json", "toml"];
/// Charged for a file with problems, whose expansion is not known.
const INVALID_FILE_BYTES: usize = 32 << 10;
/// As `PUT /v1/rule-files` allows.
const RULE_FILE_NAME_BYTES: usize = 100;

/// A mistake in a commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FileProblem {
    /// From the root of the repository.
    pub(crate) file: String,
    /// From 1; 0 for the whole file.
    pub(crate) line: u32,
    pub(crate) column: u32,
    pub(crate) message: String,
    pub(crate) kind: DiagnosticKind,
}

/// Something that a file defines.
#[derive(Debug, Clone)]
pub(crate) struct FileItem<T> {
    pub(crate) file: String,
    pub(crate) line: u32,
    pub(crate) value: T,
}

/// All are of the source's project, in the order of their files.
#[derive(Debug, Clone, Default)]
pub(crate) struct SourceFiles {
    pub(crate) jobs: Vec<FileItem<JobSpec>>,
    pub(crate) variables: Vec<FileItem<VariableDefinition>>,
    pub(crate) policies: Vec<FileItem<Policy>>,
    pub(crate) rules: Vec<FileItem<RuleFile>>,
    /// Each begins with its file.
    pub(crate) warnings: Vec<String>,
    /// What jobs lack because the commit does not have its source.
    pub(crate) missing: BTreeMap<JobId, MissingValues>,
    /// Broken links and submodules, which may stand for any definitions.
    pub(crate) unread: BTreeSet<String>,
    /// The files beside Compose files that define nothing.
    pub(crate) foreign: Vec<String>,
    /// The first Compose file of each service.
    pub(crate) applications: BTreeMap<JobName, String>,
}

type ReadResult<T> = Result<T, Vec<FileProblem>>;

/// What one file gives when it is read alone.
struct FileOutcome {
    file: String,
    real_path: String,
    /// The real paths of the other files that it has loaded.
    loaded: BTreeSet<String>,
    result: ReadResult<SourceFiles>,
}

/// Blocks.
pub(crate) fn read(
    checkout: &Checkout,
    id: &SourceId,
    spec: &SourceSpec,
) -> ReadResult<SourceFiles> {
    let project = &id.project;
    let source = id.name.as_str();
    let path = spec.path.trim_matches('/');
    let (directory, name) = split_path(path);
    let (path, only) = if checkout.is_file(path) { (directory, Some(name)) } else { (path, None) };
    let mut listed =
        checkout.files_below(path).map_err(|error| problem(path, 0, error.to_string()))?;
    let root = checkout.real_path(path).filter(|root| !root.is_empty());
    let root = root.map(|root| root + "/").unwrap_or_default();
    if let Some(only) = only {
        let is_override = |name| DEFAULT_NAMES.contains(&only) && OVERRIDES.contains(&name);
        let kept = listed
            .iter()
            .filter(|file| file[root.len()..] == *only || is_override(&file[root.len()..]));
        listed = kept.cloned().collect();
    }
    let loader = CheckoutLoader::new(checkout);
    let files = BTreeSet::new();
    let separate = spec.separate;
    let mut reader = SourceReader { checkout, project, source, separate, root, loader, files };
    let warnings = reader.select(listed)?;
    let foreign = reader.remove_foreign();
    if reader.files.len() > GIT_DEFINITION_FILES_MAX {
        let why = format!("more than {GIT_DEFINITION_FILES_MAX} files; divide them among sources");
        return Err(problem(&reader.root, 0, why));
    }
    let outcomes = reader.files.iter().map(|file| reader.outcome(file));
    let all = combine(outcomes.collect::<ReadResult<Vec<_>>>()?, warnings)?;
    Ok(SourceFiles { unread: reader.loader.unread.take(), foreign, ..all })
}

struct SourceReader<'a> {
    checkout: &'a Checkout,
    project: &'a ProjectName,
    /// The names of rule files begin with it.
    source: &'a str,
    separate: bool,
    /// The source's path: empty, or with a slash at the end.
    root: String,
    loader: CheckoutLoader,
    /// Those that may count, and each `.env` that sets `COMPOSE_FILE`.
    files: BTreeSet<String>,
}

impl SourceReader<'_> {
    /// Fills `files`; returns warnings.
    fn select(&mut self, listed: Vec<String>) -> ReadResult<Vec<String>> {
        let list = format!("{}.orchignore", self.root);
        let checkout = self.checkout;
        let is_unread = |file: &str| !checkout.is_file(file);
        if listed.contains(&list) && is_unread(&list) {
            return Err(problem(&list, 0, "not found; check the link that leads to it"));
        }
        let rules = IgnoreRules::parse(&self.optional_text(&list)?.unwrap_or_default());
        let rules = rules.map_err(|(line, why)| problem(&list, line, why))?;
        let mut warnings = Vec::new();
        for file in listed {
            let relative = &file[self.root.len()..];
            let (directory, name) = split_path(relative);
            let is_hidden = directory.split('/').any(|part| part.starts_with('.'))
                || (name.starts_with('.') && name != ".env");
            // It may be meant as a directory, which an allow list of file names includes.
            let may_have = |end| !rules.ignores(&format!("{relative}/a.{end}"));
            if !is_hidden && is_unread(&file) {
                if !EXTENSIONS.into_iter().any(may_have) {
                    continue;
                }
                self.loader.unread.borrow_mut().insert(file.clone());
            }
            if is_hidden || rules.ignores(relative) {
                continue;
            }
            let end = name.rsplit_once('.').map(|(_, end)| end.to_ascii_lowercase());
            if end.is_some_and(|end| EXTENSIONS.contains(&end.as_str()))
                || (name == ".env" && self.lists_compose_files(&file))
            {
                self.files.insert(file);
            } else if let Some(why) = self.skip_warning(&file) {
                warnings.push(format!("{file}: skipped: {why}"));
                warnings.truncate(JOB_FILE_PROBLEMS_MAX);
            }
        }
        if self.files.is_empty() {
            warnings.push(format!("./{}: no YAML, JSON or TOML file counts", self.root));
        }
        Ok(warnings)
    }

    /// Takes out of `files` those in or below the directory of a Compose application that define
    /// nothing, such as `package.json`.
    fn remove_foreign(&mut self) -> Vec<String> {
        let is_entry = |name| name == ".env" || DEFAULT_NAMES.contains(&name);
        let entries =
            self.files.iter().map(|file| split_path(file)).filter(|(_, name)| is_entry(*name));
        let directories: BTreeSet<&str> = entries.map(|(directory, _)| directory).collect();
        let foreign = self.files.iter().filter(|file| {
            let name = split_path(file).1;
            let mut above = file.match_indices('/').map(|(at, _)| &file[..=at]).chain([""]);
            let may_define = || match self.checkout.read(file) {
                Ok(Some(bytes)) if bytes.len() <= JOB_FILE_BYTES_MAX => {
                    may_define(&decode_lossy(bytes), Format::of_file_name(name))
                }
                _ => self.loader.unread.borrow().contains(*file),
            };
            above.any(|directory| directories.contains(directory))
                && name != ".env"
                && !DEFAULT_NAMES.contains(&name)
                && !OVERRIDES.contains(&name)
                && !may_define()
        });
        let foreign: Vec<String> = foreign.cloned().collect();
        for file in &foreign {
            self.files.remove(file);
        }
        foreign
    }

    /// Why a file that does not count may have been meant to.
    fn skip_warning(&self, file: &str) -> Option<&'static str> {
        if !self.checkout.is_file(file) {
            return Some(
                "submodules and links that lead to nothing in the repository are not read",
            );
        }
        let bytes = self.checkout.read(file).ok()??;
        let start = decode_lossy(&bytes[..bytes.len().min(1024)]);
        let first = start.lines().find(|line| line.starts_with(char::is_alphabetic))?;
        matches!(first.split_once(':')?.0, "job" | "services" | "variables" | "policy" | "groups")
            .then_some("its name does not end with .yaml; rename it, or list it in .orchignore")
    }

    /// Also true if it tries to, so that its mistake is reported.
    fn lists_compose_files(&self, file: &str) -> bool {
        self.text(file).is_ok_and(|text| text.contains("COMPOSE_FILE"))
            && !self
                .dot_env(file)
                .is_ok_and(|all| all.get("COMPOSE_FILE").is_none_or(String::is_empty))
    }

    fn dot_env(&self, file: &str) -> ReadResult<BTreeMap<String, String>> {
        compose::dot_env(Box::new(self.loader.beside(file))).map_err(|why| problem(file, 0, why))
    }

    fn optional_text(&self, file: &str) -> ReadResult<Option<String>> {
        self.loader.file(file).map_err(|why| problem(file, 0, format!("can't be read: {why}")))
    }

    fn text(&self, file: &str) -> ReadResult<String> {
        let missing = || problem(file, 0, "not found; check the link or path that leads to it");
        self.optional_text(file)?.ok_or_else(missing)
    }

    fn real_path(&self, file: &str) -> String {
        self.checkout.real_path(file).unwrap_or_else(|| file.to_owned())
    }

    fn spend(&self, file: &str, bytes: usize) -> ReadResult<()> {
        self.loader.spend(bytes).map_err(|why| problem(file, 0, why))
    }

    /// Fails only if all files together are too large.
    fn outcome(&self, file: &str) -> ReadResult<FileOutcome> {
        self.loader.loaded.borrow_mut().clear();
        let result = self.read_file(file);
        let warnings = self.loader.warnings.take().into_iter().take(JOB_FILE_PROBLEMS_MAX);
        let missing = self.loader.missing.take();
        let result = result.and_then(|found| {
            for job in &found.jobs {
                let size = writer::with_secrets(&job.value).to_string().len();
                self.spend(file, size)?;
                if size > JOB_FILE_BYTES_MAX {
                    let why =
                        format!("the job has {size} bytes; the maximum is {JOB_FILE_BYTES_MAX}");
                    return Err(problem(&job.file, job.line, why));
                }
            }
            let warnings = warnings.map(|text| format!("{file}: {text}")).collect();
            Ok(SourceFiles { warnings, missing, ..found })
        });
        self.spend(file, if result.is_ok() { 0 } else { INVALID_FILE_BYTES })?;
        let real_path = self.real_path(file);
        let mut loaded = self.loader.loaded.take();
        loaded.retain(|other| *other != real_path && split_path(other).1 != ".env");
        Ok(FileOutcome { file: file.to_owned(), real_path, loaded, result })
    }

    fn read_file(&self, file: &str) -> ReadResult<SourceFiles> {
        let (directory, name) = split_path(file);
        let loader = self.loader.beside(file);
        if name == ".env" {
            let variables = self.dot_env(file)?;
            let get = |name: &str| {
                variables.get(name).map(String::as_str).filter(|text| !text.is_empty())
            };
            let separator = get("COMPOSE_PATH_SEPARATOR").unwrap_or(":");
            let listed = get("COMPOSE_FILE").unwrap_or_default().split(separator);
            let paths: Vec<String> = listed.map(|path| loader.path_of(path)).collect();
            return self.application(&paths, variables);
        }
        let text = self.text(file)?;
        let format = Format::of_file_name(name);
        let (mut kind, cost) = classify(&text, format);
        self.spend(file, cost)?;
        let has_default_name = DEFAULT_NAMES.contains(&name);
        if has_default_name {
            kind = DefinitionKind::Compose;
        }
        let in_file =
            |all: Vec<Problem>| all.into_iter().map(|one| located(file, one)).collect::<Vec<_>>();
        let mut found = SourceFiles::default();
        match kind {
            DefinitionKind::Compose if self.files.contains(&format!("{directory}.env")) => {
                loader.warn("skipped: COMPOSE_FILE in .env does not list it".to_owned());
            }
            DefinitionKind::Compose if self.separate && self.has_other_entry(directory, name) => {
                loader.warn("skipped: orch run does not read it in this directory".to_owned());
            }
            DefinitionKind::Compose => {
                let mut overrides = OVERRIDES.iter().map(|name| format!("{directory}{name}"));
                let mut paths = vec![file.to_owned()];
                paths.extend(overrides.find(|path| has_default_name && self.files.contains(path)));
                found = self.application(&paths, BTreeMap::new())?;
            }
            DefinitionKind::Rules => {
                let id = (Some(self.project.clone()), self.rule_file_name(file)?);
                let rules = read_rule_file(&text, format, id).map_err(in_file)?;
                found.rules = items(file, vec![(1, rules)]);
            }
            DefinitionKind::Documents => {
                let all = read_definitions(Some(Box::new(loader)), &text, format, self.project);
                let with_kind = |(one, kind)| FileProblem { kind, ..located(file, one) };
                let all = all.map_err(|all| all.into_iter().map(with_kind).collect::<Vec<_>>())?;
                found.jobs = items(file, all.jobs);
                found.variables = items(file, all.variables);
                found.policies = items(file, all.policies);
            }
        }
        Ok(found)
    }

    /// Whether Compose would take another file of the directory by default.
    fn has_other_entry(&self, directory: &str, name: &str) -> bool {
        let mut names = DEFAULT_NAMES.into_iter();
        names
            .find(|one| self.files.contains(&format!("{directory}{one}")))
            .is_some_and(|one| one != name)
    }

    fn rule_file_name(&self, file: &str) -> ReadResult<String> {
        let relative = &file[self.root.len()..];
        let stem = relative.rsplit_once('.').map_or(relative, |(stem, _)| stem);
        let stem = stem.replace(|c: char| !c.is_ascii_alphanumeric() && !"_-".contains(c), ".");
        let name = format!("{}.{stem}", self.source);
        if name.len() > RULE_FILE_NAME_BYTES {
            let why =
                format!("the name {name} exceeds {RULE_FILE_NAME_BYTES} bytes; shorten the path");
            return Err(problem(file, 0, why));
        }
        Ok(name)
    }

    /// The services of Compose files, merged in this order.
    fn application(
        &self,
        paths: &[String],
        variables: BTreeMap<String, String>,
    ) -> ReadResult<SourceFiles> {
        let first = paths.first().map_or("", String::as_str);
        let loader = self.loader.beside(first);
        let mut given = Vec::new();
        for path in paths {
            given.push(ComposeFile { name: path.clone(), text: self.text(path)? });
        }
        let project = Some(self.project.clone());
        let separate = self.separate;
        let options = ComposeOptions { project, variables, separate, ..ComposeOptions::default() };
        let application = compose::read(given.clone(), Box::new(loader.clone()), &options);
        let application = application.map_err(|error| {
            let in_its_file = |one: Problem| {
                let file = error.files.get(usize::from(one.file));
                let name = file.map_or(first, |file| file.name.as_str());
                let is_given = paths.iter().any(|path| path == name);
                let path = if is_given { name.to_owned() } else { loader.path_of(name) };
                located(&self.real_path(&path), one)
            };
            let all: Vec<_> = error.problems.iter().cloned().map(in_its_file).collect();
            if all.is_empty() { problem(first, 0, "not a valid Compose file") } else { all }
        })?;
        application.notes.into_iter().for_each(|note| loader.warn(note));
        if application.atomic == Some(true) {
            loader.warn("x-orch.atomic has no effect in a source".to_owned());
        }
        for image in application.unbuilt.iter().filter(|image| !image.is_named) {
            loader.warn(format!("a source builds no images; the node must have {}", image.name));
        }
        let mut places = BTreeMap::new();
        for file in given.iter().rev() {
            for (service, line) in service_lines(&file.text) {
                places.insert(service, (file.name.as_str(), line));
            }
        }
        let applications =
            application.jobs.iter().map(|job| (job.name.clone(), first.to_owned())).collect();
        let jobs = application.jobs.into_iter().map(|value| {
            let service =
                value.labels.get(COMPOSE_SERVICE_LABEL).map(|name| compose::normalize_name(name));
            let (file, line) =
                service.and_then(|name| places.get(&name).copied()).unwrap_or((first, 1));
            FileItem { file: file.to_owned(), line, value }
        });
        Ok(SourceFiles { jobs: jobs.collect(), applications, ..SourceFiles::default() })
    }
}

fn combine(outcomes: Vec<FileOutcome>, warnings: Vec<String>) -> ReadResult<SourceFiles> {
    // Files that only load each other count, so that their cycle is reported.
    let loaded: BTreeSet<&String> = outcomes.iter().flat_map(|one| &one.loaded).collect();
    let outermost = outcomes.iter().filter(|one| !loaded.contains(&one.real_path));
    let parts: BTreeSet<String> = outermost.flat_map(|one| one.loaded.iter().cloned()).collect();
    let mut all = SourceFiles { warnings, ..SourceFiles::default() };
    let mut problems: Vec<FileProblem> = Vec::new();
    let mut dropped: Vec<FileItem<JobSpec>> = Vec::new();
    for outcome in outcomes {
        match (outcome.result, parts.contains(&outcome.real_path)) {
            (Ok(found), false) => {
                all.jobs.extend(found.jobs);
                all.applications.extend(found.applications);
                all.missing.extend(found.missing);
                all.variables.extend(found.variables);
                all.policies.extend(found.policies);
                all.rules.extend(found.rules);
                all.warnings.extend(found.warnings);
            }
            (Err(found), false) => problems.extend(found),
            (Ok(found), true) if DEFAULT_NAMES.contains(&split_path(&outcome.file).1) => {
                dropped.extend(found.jobs)
            }
            _ => {}
        }
    }
    let names: BTreeSet<_> = all.jobs.iter().map(|job| job.value.name.clone()).collect();
    for job in dropped.iter().filter(|job| !names.contains(&job.value.name)) {
        let file = &job.file;
        let name = &job.value.name;
        all.warnings
            .push(format!("{file}: {name} does not run, since another file loads this one"));
    }
    problems.extend(duplicates(&all.jobs, |job| format!("job {}", job.name)));
    problems.extend(duplicates(&all.variables, |one| {
        format!("variable {} of {}", one.path, one.layer)
    }));
    problems.extend(duplicates(&all.policies, |policy| format!("policy {}", policy.name)));
    problems.extend(duplicates(&all.rules, |file| format!("rule file {}", file.name)));
    // A file with a mistake may not have loaded its data files.
    problems.sort_by_key(|problem| problem.kind == DiagnosticKind::UnknownDocument);
    problems.truncate(JOB_FILE_PROBLEMS_MAX);
    all.warnings.truncate(JOB_FILE_PROBLEMS_MAX);
    if problems.is_empty() { Ok(all) } else { Err(problems) }
}

fn duplicates<T>(items: &[FileItem<T>], describe: fn(&T) -> String) -> Vec<FileProblem> {
    let mut seen = BTreeMap::new();
    let mut problems = Vec::new();
    for item in items {
        let what = describe(&item.value);
        if let Some((file, line)) = seen.insert(what.clone(), (&item.file, item.line)) {
            let why = format!("{what} is already defined in {file}:{line}; remove or rename one");
            problems.extend(problem(&item.file, item.line, why));
        }
    }
    problems
}

fn items<T>(file: &str, all: Vec<(u32, T)>) -> Vec<FileItem<T>> {
    all.into_iter().map(|(line, value)| FileItem { file: file.to_owned(), line, value }).collect()
}

fn problem(file: &str, line: u32, message: impl Into<String>) -> Vec<FileProblem> {
    vec![FileProblem {
        file: file.to_owned(),
        line,
        column: line.min(1),
        message: message.into(),
        kind: DiagnosticKind::Other,
    }]
}

fn located(file: &str, problem: Problem) -> FileProblem {
    let Problem { line, column, field, message, .. } = problem;
    let message = if field.is_empty() { message } else { format!("{field}: {message}") };
    FileProblem { file: file.to_owned(), line, column, message, kind: DiagnosticKind::Other }
}
