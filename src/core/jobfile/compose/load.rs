//! Makes one tree of all files of an application: fills in variables, adds what is included and
//! extended, and merges. Paths in it begin at the directory of the first file.
//!
//! The folder also has `canonical`, `defaults` and `merge`.

mod canonical;
pub(crate) mod defaults;
pub(crate) mod merge;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use self::merge::{key_indexes, merged, without_removed};
use super::{ComposeFile, build};
use crate::limits::{
    COMPOSE_EXTENDS_MAX, COMPOSE_FILES_MAX, JOB_FILE_DOCUMENTS_MAX, JOB_FILE_VALUES_MAX,
};
use crate::syntax::reader::Diagnostics;
use crate::syntax::tree::{Entry, Node, Position, Value};
use crate::syntax::yaml;
use crate::variables::env_file::{Dialect, has_bare_dollar, parse};
use crate::variables::loader::warn_of_unset_in;
use crate::variables::missing::{self, FilledText};

/// A file's base directory, and its variables in addition to the environment.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FileScope {
    directory: String,
    variables: Rc<BTreeMap<String, String>>,
}

/// The cache entry for the files of an entry of `include`.
enum IncludeCacheEntry {
    /// Most are needed only once, so no copy is kept.
    Once,
    /// Their tree; none if they have a problem, which was reported.
    Cached(Option<Rc<Node>>),
}

pub(super) struct ComposeLoader<'r> {
    report: &'r mut Diagnostics,
    /// All files that were read, each once, for messages.
    pub(super) files: Vec<ComposeFile>,
    /// The indexes in `files` of referenced files, by their normalized path.
    numbers: BTreeMap<String, usize>,
    /// By their paths, and what they were read with.
    included: BTreeMap<(Vec<String>, FileScope), IncludeCacheEntry>,
    /// The files whose `include` is being read, outermost first.
    including: Vec<String>,
    /// Those that others extend, by their path.
    extended: BTreeMap<String, Rc<Node>>,
    /// The warnings so far about variables that are not set.
    unset: BTreeSet<String>,
    /// The files of variables that entries of `include` have used, and those that any file has named
    /// for a secret, even if a later one overrides that.
    pub(super) env_files: BTreeSet<String>,
}

impl<'r> ComposeLoader<'r> {
    pub(super) fn new(report: &'r mut Diagnostics) -> Self {
        Self {
            report,
            files: Vec::new(),
            numbers: BTreeMap::new(),
            included: BTreeMap::new(),
            including: Vec::new(),
            extended: BTreeMap::new(),
            unset: BTreeSet::new(),
            env_files: BTreeSet::new(),
        }
    }

    /// The merged files; none if reading can't continue.
    pub(super) fn load(&mut self, given: Vec<ComposeFile>) -> Option<Node> {
        let mut whole = None;
        let scope = FileScope::default();
        for file in given {
            let number = self.add_file(Position::default(), "", file)?;
            whole = Some(self.merge(whole, number, &scope)?);
        }
        let mut whole = whole?;
        without_removed(&mut whole);
        Some(whole)
    }

    /// Reads a file with all that it refers to, and merges it into the earlier ones.
    fn merge(&mut self, earlier: Option<Node>, number: usize, scope: &FileScope) -> Option<Node> {
        let mut next = self.parsed(number, scope)?;
        let secrets = next.get("secrets").map(Node::entries).unwrap_or_default();
        let files = secrets.iter().filter_map(|one| one.value.get("file")?.as_str());
        self.env_files.extend(files.map(|file| join(&scope.directory, file)));
        self.include(&mut next, scope);
        self.extend(&mut next, earlier.as_ref(), scope);
        let all = match earlier {
            Some(earlier) => merged("", earlier, next),
            None => next,
        };
        if all.size() > JOB_FILE_VALUES_MAX {
            self.too_many(all.at);
            return None;
        }
        (!self.report.budget.is_exceeded()).then_some(all)
    }

    fn too_many(&mut self, at: Position) {
        let message = format!("more than {JOB_FILE_VALUES_MAX} values in all files together");
        self.report.add(at, "", message);
    }

    /// The text of a file that another one names, or the problem.
    fn text(&mut self, at: Position, field: &str, path: &str) -> Option<String> {
        let found = match &self.report.loader {
            Some(machine) => machine.file(path),
            None => Ok(None),
        };
        let problem = match found {
            Ok(Some(text)) => return Some(text),
            Ok(None) => format!("{path:?} not found; paths begin at the directory of the file"),
            Err(why) => format!("{path:?} can't be read: {why}"),
        };
        self.report.add(at, field, problem);
        None
    }

    /// Adds a file to `files`; returns its index.
    fn add_file(&mut self, at: Position, field: &str, file: ComposeFile) -> Option<usize> {
        if self.files.len() >= COMPOSE_FILES_MAX {
            let message = format!(
                "{}: the application has more than {COMPOSE_FILES_MAX} files; combine some",
                file.name
            );
            self.report.add(at, field, message);
            return None;
        }
        self.files.push(file);
        Some(self.files.len() - 1)
    }

    /// The index in `files` of a referenced file. Parsing it again counts against the budget.
    fn open(&mut self, at: Position, field: &str, path: &str) -> Option<usize> {
        if let Some(number) = self.numbers.get(&normalize_path(path)).copied() {
            self.report.spend(at, field, self.files[number].text.len())?;
            return Some(number);
        }
        let text = self.text(at, field, path)?;
        let number = self.add_file(at, field, ComposeFile { name: path.to_owned(), text })?;
        self.numbers.insert(normalize_path(path), number);
        Some(number)
    }

    /// Parses a file and fills in its variables.
    fn parsed(&mut self, number: usize, scope: &FileScope) -> Option<Node> {
        let file = &self.files[number];
        let number = u16::try_from(number).unwrap_or(u16::MAX);
        self.report.file = number;
        let documents = yaml::documents_to_merge(&file.text, self.report);
        self.report.file = 0;
        let mut whole: Option<Node> = None;
        for mut document in documents {
            document.set_file(number);
            if !matches!(document.value, Value::Map(_)) {
                let kind = document.value.kind();
                let message = format!("is {kind}; use a map that starts with services");
                self.report.add(document.at, "", message);
                return None;
            }
            self.fill(&mut document, "", scope);
            for Entry { value: service, .. } in entries_of(&mut document, "services") {
                canonical::service(service);
                self.inherit(service.get_mut("environment"), scope);
                self.inherit(
                    service.get_mut("build").and_then(|build| build.get_mut("args")),
                    scope,
                );
            }
            whole = Some(match whole {
                Some(earlier) => merged("", earlier, document),
                None => document,
            });
        }
        if whole.is_none() && self.report.is_empty() {
            let at = Position { file: number, ..Position::START };
            self.report.add(at, "", "the file is empty; add services");
        }
        whole
    }

    fn variable(&self, name: &str, scope: &FileScope) -> Option<String> {
        let machine = self.report.loader.as_ref();
        let value = machine.and_then(|machine| machine.variable(name));
        value.or_else(|| scope.variables.get(name).cloned())
    }

    fn fill(&mut self, node: &mut Node, field: &str, scope: &FileScope) {
        match &mut node.value {
            Value::List(items) => items.iter_mut().for_each(|item| self.fill(item, field, scope)),
            Value::Map(entries) => {
                for entry in entries {
                    self.fill(&mut entry.value, &entry.key, scope);
                }
            }
            Value::Text(text) if text.contains('$') => {
                let mut unset = Vec::new();
                let is_bare = has_bare_dollar(text);
                let look_up = |name: &str| {
                    let text = self.variable(name, scope)?;
                    let is_incomplete = self.report.missing.is_incomplete(name, &text);
                    Some(FilledText { text, is_incomplete })
                };
                match missing::fill(&self.report.budget, text, &look_up, &mut unset) {
                    Ok(filled) => {
                        *text = filled.text;
                        if filled.is_incomplete {
                            self.report.missing.places.insert(node.at);
                            self.report.missing.add(field, text);
                            // In a list, a variable is written as `NAME=VALUE`.
                            if let Some((name, value)) = text.split_once('=') {
                                self.report.missing.add(name, value);
                            }
                        }
                    }
                    Err(why) => self.report.add(node.at, field, why),
                }
                for name in unset {
                    // Every viewer reads the warnings of a source.
                    let is_source =
                        self.report.loader.as_ref().is_some_and(|it| it.is_repository());
                    if is_bare && (is_source || name.contains(char::is_lowercase)) {
                        self.warn_once(format!(
                            "a value in {field} refers to a variable that is not set; an empty \
                             text is used; to keep a $, write $$"
                        ));
                    } else {
                        self.warn_once(format!(
                            "variable {name} is not set; an empty text is used"
                        ));
                    }
                }
            }
            _ => {}
        }
    }

    fn warn_once(&mut self, warning: String) {
        if let Some(machine) = &self.report.loader
            && !self.unset.contains(&warning)
        {
            machine.warn(warning.clone());
            self.unset.insert(warning);
        }
    }

    /// Variables without a value get that of the shell, if it has one.
    fn inherit(&self, variables: Option<&mut Node>, scope: &FileScope) {
        for variable in variables.into_iter().flat_map(Node::entries_mut) {
            if matches!(variable.value.value, Value::Null)
                && let Some(value) =
                    self.report.budget.value(|| self.variable(&variable.key, scope))
            {
                variable.value.value = Value::Text(value);
            }
        }
    }

    fn include(&mut self, whole: &mut Node, scope: &FileScope) {
        let Some(list) = whole.take("include") else { return };
        let Value::List(items) = list.value else {
            let message = format!("is {}; use a list of files", list.value.kind());
            return self.report.add(list.at, "include", message);
        };
        for item in items {
            let one = |name: &str| item.get(name).map(texts).unwrap_or_default();
            let paths = if let Value::Map(_) = item.value { one("path") } else { texts(&item) };
            let Some(first) = paths.first() else {
                self.report.add(item.at, "include", "names no file; use a path, or { path: … }");
                continue;
            };
            let below = match one("project_directory").into_iter().next() {
                Some(directory) => directory,
                None => parent(first).to_owned(),
            };
            let directory = join(&scope.directory, &below);
            let Some(variables) = self.variables_of(&item, &below, scope) else { return };
            let paths = paths.iter().map(|path| join(&scope.directory, path)).collect();
            let Some(mut found) = self.included(item.at, paths, FileScope { directory, variables })
            else {
                continue;
            };
            if self.report.spend(item.at, "include", below.len() * found.size()).is_some() {
                relocate(&mut found, &below);
                self.import(whole, found);
            }
        }
    }

    /// The variables for an entry of `include`; none if the budget is exceeded.
    fn variables_of(
        &mut self,
        item: &Node,
        below: &str,
        scope: &FileScope,
    ) -> Option<Rc<BTreeMap<String, String>>> {
        let mut files = item.get("env_file").map(texts).unwrap_or_default();
        let usual = files.is_empty();
        if usual {
            files.push(join(below, ".env"));
        }
        let mut variables = BTreeMap::new();
        for path in files {
            let path = join(&scope.directory, &path);
            self.report.spend(item.at, "include", path.len())?;
            let machine = self.report.loader.as_ref();
            if usual && machine.is_none_or(|m| !matches!(m.file(&path), Ok(Some(_)))) {
                continue;
            }
            let Some(text) = self.text(item.at, "include", &path) else { continue };
            self.report.spend(item.at, "include", text.len())?;
            self.env_files.insert(path.clone());
            let look_up = |name: &str| self.variable(name, scope);
            let mut unset = Vec::new();
            let parsed = parse(&text, Dialect::Compose, &look_up, &mut unset, &self.report.budget);
            if let Some(loader) = &self.report.loader {
                warn_of_unset_in(loader.as_ref(), &path, &unset);
            }
            self.report.missing.add_file(&unset);
            match parsed {
                Ok(found) => variables.extend(found),
                Err(mistake) => {
                    let message = format!("{path}, line {}: {}", mistake.line, mistake.message);
                    self.report.add_as(mistake.kind, item.at, "include", message);
                }
            }
        }
        // They are copied here, or compared with those of an earlier entry.
        let inherited = scope.variables.iter().map(|(name, value)| name.len() + value.len());
        self.report.spend(item.at, "include", inherited.sum())?;
        if variables.is_empty() {
            return Some(scope.variables.clone());
        }
        // What the including file knows takes precedence.
        variables.extend((*scope.variables).clone());
        Some(Rc::new(variables))
    }

    /// The merged files of an entry of `include`, which are read at most twice with one scope.
    fn included(&mut self, at: Position, paths: Vec<String>, scope: FileScope) -> Option<Node> {
        let names: Vec<String> = paths.iter().map(|path| normalize_path(path)).collect();
        if let Some(name) = names.iter().find(|name| self.including.contains(name)) {
            let cycle = self.including.iter().skip_while(|above| *above != name).chain([name]);
            let cycle = cycle.map(String::as_str).collect::<Vec<_>>().join(" -> ");
            self.report.add(at, "include", format!("{name} includes itself: {cycle}"));
            return None;
        }
        let key = (names, scope);
        let found = match self.included.get(&key) {
            Some(IncludeCacheEntry::Cached(found)) => found.clone(),
            Some(IncludeCacheEntry::Once) => {
                let found = self.read_included(at, &paths, &key.1).map(Rc::new);
                self.included.insert(key, IncludeCacheEntry::Cached(found.clone()));
                found
            }
            None => {
                let found = self.read_included(at, &paths, &key.1);
                self.included.insert(key, IncludeCacheEntry::Once);
                return found;
            }
        }?;
        self.report.spend(at, "include", found.cost())?;
        Some(Rc::unwrap_or_clone(found))
    }

    fn read_included(&mut self, at: Position, paths: &[String], scope: &FileScope) -> Option<Node> {
        let mut whole = None;
        for path in paths {
            let Some(number) = self.open(at, "include", path) else { continue };
            self.including.push(normalize_path(path));
            let all = self.merge(whole, number, scope);
            self.including.pop();
            whole = Some(all?);
        }
        whole
    }

    /// Adds the definitions of an included file. Duplicate definitions must be equal.
    fn import(&mut self, whole: &mut Node, found: Node) {
        let (Value::Map(own), Value::Map(found)) = (&mut whole.value, found.value) else { return };
        for section in found {
            let is_shared =
                ["services", "networks", "volumes", "secrets", "configs"].contains(&&*section.key);
            if section.key == "x-orch" {
                let warning = "x-orch at the top of an included file has no effect; set it in the \
                               including file";
                self.warn_once(warning.to_owned());
            }
            if !is_shared {
                continue;
            }
            let Some(known) = own.iter_mut().find(|known| known.key == section.key) else {
                own.push(section);
                continue;
            };
            let Value::Map(new) = section.value.value else { continue };
            if matches!(known.value.value, Value::Null) {
                known.value.value = Value::Map(Vec::new());
            }
            let Value::Map(known) = &mut known.value.value else { continue };
            let mut places = key_indexes(known);
            for entry in new {
                let place = *places.entry(entry.key.clone()).or_insert(known.len());
                match known.get(place) {
                    None => known.push(entry),
                    Some(other) if is_equal(&other.value, &entry.value) => {}
                    Some(other) => {
                        let field = format!("{}.{}", section.key, entry.key);
                        let message = "is also defined in an included file; rename one";
                        self.report.add(other.at, &field, message);
                    }
                }
            }
        }
    }

    fn extend(&mut self, whole: &mut Node, before: Option<&Node>, scope: &FileScope) {
        // An application with more is refused.
        let services = whole.get("services");
        let services =
            services.filter(|all| all.entries().len() <= JOB_FILE_DOCUMENTS_MAX).cloned();
        let Some(services) = services else { return };
        let before = before.and_then(|before| before.get("services"));
        let mut values = 0;
        for entry in entries_of(whole, "services") {
            if entry.value.get("extends").is_some()
                && let Some(full) =
                    self.with_base(&entry.key, ("", &services), before, scope, &mut Vec::new())
            {
                values += full.size();
                if values > JOB_FILE_VALUES_MAX {
                    return self.too_many(entry.at);
                }
                entry.value = full;
            }
        }
    }

    /// A service merged with the one that it extends. `services` are those of the file `within`,
    /// which is empty for the file where the chain begins; `above` has the chain by file and service.
    fn with_base(
        &mut self,
        name: &str,
        (within, services): (&str, &Node),
        before: Option<&Node>,
        scope: &FileScope,
        above: &mut Vec<(String, String)>,
    ) -> Option<Node> {
        if self.report.budget.is_exceeded() {
            return None;
        }
        let known = services.get(name).or_else(|| before?.get(name))?;
        if !above.is_empty() {
            self.report.spend(known.at, "extends", known.cost())?;
        }
        let mut own = known.clone();
        let Some(extends) = own.take("extends") else { return Some(own) };
        let one = |key: &str| extends.get(key).map(texts).unwrap_or_default().into_iter().next();
        let (service, file) = match &extends.value {
            Value::Text(name) => (Some(name.clone()), None),
            _ => (one("service"), one("file")),
        };
        let Some(service) = service else {
            let message = "names no service; use { service: NAME, file: PATH }";
            self.report.add(extends.at, "extends", message);
            return None;
        };
        let path = file.as_ref().map(|file| join(&scope.directory, file));
        let mark = format!("{service} of {}", path.as_deref().unwrap_or("this file"));
        let link = (path.as_deref().map_or(within.to_owned(), normalize_path), service.clone());
        if above.contains(&link) {
            self.report.add(extends.at, "extends", format!("{mark} extends itself"));
            return None;
        }
        if above.len() == COMPOSE_EXTENDS_MAX {
            let message = format!(
                "more than {COMPOSE_EXTENDS_MAX} services extend each other in a chain; extend a \
                 common one instead"
            );
            self.report.add(extends.at, "extends", message);
            return None;
        }
        above.push(link.clone());
        let base = match (path, file) {
            (Some(path), Some(file)) => {
                let inner = FileScope { directory: parent(&path).to_owned(), ..scope.clone() };
                let other = self.extended_file(&extends, &path, &inner)?;
                let services = other.get("services").filter(|all| all.get(&service).is_some());
                let Some(services) = services else {
                    return self.report_unknown_service(&extends, &mark);
                };
                let mut base =
                    self.with_base(&service, (&link.0, services), None, &inner, above)?;
                self.report.spend(extends.at, "extends", parent(&file).len() * base.size())?;
                relocate_service(&mut base, parent(&file));
                base
            }
            _ => {
                if services.get(&service).or_else(|| before?.get(&service)).is_none() {
                    return self.report_unknown_service(&extends, &mark);
                }
                self.with_base(&service, (within, services), before, scope, above)?
            }
        };
        above.pop();
        Some(merged("", base, own))
    }

    fn report_unknown_service(&mut self, extends: &Node, what: &str) -> Option<Node> {
        self.report.add(extends.at, "extends", format!("there is no service {what}"));
        None
    }

    /// A file that a service extends.
    fn extended_file(&mut self, extends: &Node, path: &str, scope: &FileScope) -> Option<Rc<Node>> {
        if let Some(known) = self.extended.get(path) {
            return Some(known.clone());
        }
        let number = self.open(extends.at, "extends.file", path)?;
        let found = Rc::new(self.parsed(number, scope)?);
        self.extended.insert(path.to_owned(), found.clone());
        Some(found)
    }
}

/// The entries of a map in the tree.
fn entries_of<'n>(whole: &'n mut Node, section: &str) -> impl Iterator<Item = &'n mut Entry> {
    whole.get_mut(section).into_iter().flat_map(Node::entries_mut)
}

/// A text, or a list of texts.
pub(super) fn texts(node: &Node) -> Vec<String> {
    match &node.value {
        Value::Text(text) | Value::Number(text) => vec![text.clone()],
        Value::List(items) => items.iter().flat_map(texts).collect(),
        _ => Vec::new(),
    }
}

/// Whether both are equal, ignoring positions.
fn is_equal(one: &Node, other: &Node) -> bool {
    match (&one.value, &other.value) {
        (Value::Null, Value::Null) => true,
        (Value::Bool(one), Value::Bool(other)) => one == other,
        (Value::Text(one) | Value::Number(one), Value::Text(other) | Value::Number(other)) => {
            one == other
        }
        (Value::List(one), Value::List(other)) => {
            one.len() == other.len()
                && one.iter().zip(other).all(|(one, other)| is_equal(one, other))
        }
        (Value::Map(one), Value::Map(entries)) => {
            let places = key_indexes(entries);
            let is_there = |entry: &Entry| {
                places.get(&entry.key).is_some_and(|at| is_equal(&entry.value, &entries[*at].value))
            };
            one.len() == entries.len() && one.iter().all(is_there)
        }
        _ => false,
    }
}

fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(parent, _)| parent)
}

/// A path that begins at `directory`, which is empty for that of the first file.
fn join(directory: &str, path: &str) -> String {
    if directory.is_empty() || path.starts_with(['/', '~']) {
        return path.to_owned();
    }
    normalize_path(&format!("{directory}/{path}"))
}

/// A path without `.`, and with `..` resolved where possible.
pub(super) fn normalize_path(path: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match (part, parts.last()) {
            (".", _) | ("", Some(_)) | ("..", Some(&"")) => {}
            ("..", Some(&last)) if last != ".." => drop(parts.pop()),
            _ => parts.push(part),
        }
    }
    match parts.as_slice() {
        [""] => "/".to_owned(),
        _ => parts.join("/"),
    }
}

/// Makes the paths of another file's contents begin at the directory above `directory`.
fn relocate(whole: &mut Node, directory: &str) {
    if directory.is_empty() {
        return;
    }
    for service in entries_of(whole, "services") {
        service.value.get_mut("build").into_iter().for_each(build::add_default_context);
        relocate_service(&mut service.value, directory);
    }
    for section in ["secrets", "configs"] {
        for item in entries_of(whole, section) {
            let Value::Map(entries) = &mut item.value.value else { continue };
            for entry in entries.iter_mut().filter(|entry| entry.key == "file") {
                prefix(&mut entry.value, directory);
            }
        }
    }
}

fn relocate_service(service: &mut Node, directory: &str) {
    if directory.is_empty() {
        return;
    }
    let Value::Map(entries) = &mut service.value else { return };
    for entry in entries {
        match entry.key.as_str() {
            "env_file" => prefix(&mut entry.value, directory),
            "build" => {
                if let Some(context) = entry.value.get_mut("context")
                    && !context.as_str().is_some_and(build::is_remote)
                {
                    prefix(context, directory);
                }
                for key in ["additional_contexts", "ssh"] {
                    for one in entry.value.get_mut(key).into_iter().flat_map(Node::entries_mut) {
                        if one.value.as_str().is_some_and(build::is_path) {
                            prefix(&mut one.value, directory);
                        }
                    }
                }
            }
            "volumes" => {
                let Value::List(items) = &mut entry.value.value else { continue };
                for item in items {
                    let is_bind = item.get("type").and_then(Node::as_str) == Some("bind");
                    let source = match &mut item.value {
                        Value::Map(entries) => {
                            let mut entries = entries.iter_mut();
                            entries.find(|e| e.key == "source").map(|entry| &mut entry.value)
                        }
                        _ => Some(item),
                    };
                    // Others are names of volumes.
                    let source = source.filter(|source| {
                        matches!(&source.value, Value::Text(text) if is_bind || text.starts_with('.'))
                    });
                    if let Some(Value::Text(text)) = source.map(|source| &mut source.value) {
                        let (path, rest) = text.split_at(text.find(':').unwrap_or(text.len()));
                        let path = join(directory, path);
                        let dot = if path.starts_with(['/', '.', '~']) { "" } else { "./" };
                        *text = format!("{dot}{path}{rest}");
                    }
                }
            }
            _ => {}
        }
    }
}

/// Puts a directory before a path, or before each of a list, in short or long form.
fn prefix(node: &mut Node, directory: &str) {
    match &mut node.value {
        Value::Text(text) => *text = join(directory, text),
        Value::List(items) => items.iter_mut().for_each(|item| prefix(item, directory)),
        Value::Map(entries) => {
            for entry in entries.iter_mut().filter(|entry| entry.key == "path") {
                prefix(&mut entry.value, directory);
            }
        }
        _ => {}
    }
}
