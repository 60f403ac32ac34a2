//! The application: all services of the merged files as jobs, and what they refer to in the files.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use super::keys::{self, ServiceNotes, check};
use super::load::merge::as_map;
use super::load::{defaults, normalize_path, texts};
use super::send::{DirectoryVolumes, base_name, needs_sending};
use super::service::links::{self, Links};
use super::service::{self, command};
use super::storage::{check_sent_size, is_repository, list_files};
use super::{
    Application, Build, ComposeOptions, SecretValue, UnbuiltImage, differences, extension, network,
    normalize_name, pasted, selection, spread,
};
use crate::jobs::job;
use crate::limits::JOB_FILE_DOCUMENTS_MAX;
use crate::model::configuration::secret::SecretName;
use crate::model::jobs::job::JobSpec;
use crate::model::name::{JobName, ProjectName};
use crate::syntax::reader::{Diagnostics, Item};
use crate::syntax::tree::{Entry, Node, Value};
use crate::variables::loader::FileListing;
use crate::variables::missing;

/// The parts of the files that services refer to.
pub(super) struct ComposeModel<'w> {
    tree: &'w Node,
    /// The project's name as Compose has it, in the names of volumes.
    pub(super) compose_project: String,
    /// The project that it shares with other applications, if it keeps apart from them.
    pub(super) shared_project: Option<ProjectName>,
    active: BTreeSet<&'w str>,
    /// Services whose completion others wait for.
    pub(super) completed: BTreeSet<String>,
    /// Whether its networks are cluster networks.
    pub(super) spread: bool,
    /// None unless relative paths become files and volumes.
    pub(super) directory_volumes: Option<DirectoryVolumes>,
    pub(super) groups: BTreeMap<String, String>,
    pub(super) links: Links,
    /// Those that are not the normalized key, by key.
    pub(super) network_names: BTreeMap<String, String>,
    /// The absolute path of the first file's directory.
    pub(super) directory: String,
    home: String,
    /// The files of variables that were filled in, and those of secrets before any override.
    env_files: BTreeSet<String>,
    /// The paths of the files of secrets and variables, by their contents.
    secret_contents: OnceCell<BTreeMap<Vec<u8>, String>>,
    /// The values of the secrets that services have named so far.
    pub(super) secrets: RefCell<BTreeMap<SecretName, SecretValue>>,
    pub(super) choice: &'w ComposeOptions,
    /// The builds of the services so far, each after those that it needs.
    pub(super) builds: RefCell<Vec<Build>>,
    pub(super) unbuilt: RefCell<Vec<UnbuiltImage>>,
}

impl<'w> ComposeModel<'w> {
    /// A network, volume, secret or config for a service, which gets a copy of it. None also if
    /// that exceeds the budget.
    pub(super) fn declared(
        &self,
        section: &str,
        name: &str,
        report: &Diagnostics,
    ) -> Option<&'w Node> {
        if report.budget.is_exceeded() {
            return None;
        }
        let section = self.tree.get(section)?;
        section.get(name).filter(|node| report.budget.spend(node.cost()))
    }

    /// The keys of the networks that exist outside the files.
    pub(super) fn external_networks(&self) -> BTreeSet<&'w str> {
        let all = self.tree.get("networks").map(Node::entries).unwrap_or_default();
        let external = all.iter().filter(|one| network::is_external(&one.value));
        external.map(|one| one.key.as_str()).collect()
    }

    /// The first of these files that has secrets, and the file of the application that has the same
    /// contents, if any. Contents are compared, so that no link hides a secret.
    pub(super) fn first_secret<'f>(
        &self,
        files: &[(&'f str, Vec<u8>)],
        report: &Diagnostics,
    ) -> Option<(&'f str, Option<&str>)> {
        let secrets = self.secret_contents.get_or_init(|| self.read_secret_files(report));
        files.iter().find_map(|(name, bytes)| {
            let original = secrets.get(bytes).map(String::as_str);
            let is_secret = original.is_some() || base_name(name) == ".env";
            (is_secret && !bytes.trim_ascii().is_empty()).then_some((*name, original))
        })
    }

    /// Warns of those that may have secrets among the files that are sent for the mount of `path`.
    pub(super) fn warn_of_secrets(
        &self,
        path: &str,
        files: &[(&str, Vec<u8>)],
        item: &Item<'_>,
        report: &Diagnostics,
    ) {
        let Some(loader) = &report.loader else { return };
        let secrets = self.secret_contents.get_or_init(|| self.read_secret_files(report));
        for (name, bytes) in files.iter().filter(|(_, bytes)| !bytes.trim_ascii().is_empty()) {
            let file = normalize_path(&format!("{path}/{name}"));
            if secrets.contains_key(bytes) || is_env_file(base_name(&file)) {
                loader.warn(format!(
                    "{}: {file} is stored unencrypted with the job; if it has passwords, mount it \
                     under secrets: with a target instead",
                    item.path
                ));
            }
        }
    }

    /// The files of secrets and variables by their contents, also those of other profiles.
    fn read_secret_files(&self, report: &Diagnostics) -> BTreeMap<Vec<u8>, String> {
        let section = |name: &str| self.tree.get(name).map(Node::entries).unwrap_or_default();
        let mut paths = self.env_files.clone();
        for file in section("secrets").iter().filter_map(|one| one.value.get("file")) {
            paths.extend(texts(file));
        }
        for files in section("services").iter().filter_map(|one| one.value.get("env_file")) {
            let files = match &files.value {
                Value::List(items) => items.as_slice(),
                _ => std::slice::from_ref(files),
            };
            paths.extend(files.iter().flat_map(|file| texts(file.get("path").unwrap_or(file))));
        }
        let read = |path: &str| {
            let path = self.absolute(path);
            // A pipe can be read only once.
            let FileListing::Files(files) = list_files(&path, report) else { return None };
            files.first().filter(|(name, _)| name.is_empty())?;
            report.loader.as_ref()?.bytes(&path).ok()?
        };
        let found = paths.into_iter().filter_map(|path| Some((read(&path)?, path)));
        found.chain(self.choice.variable_files.clone()).collect()
    }

    pub(super) fn service(&self, name: &str) -> Option<&'w Node> {
        self.tree.get("services")?.get(name)
    }

    pub(super) fn has(&self, service: &str) -> bool {
        self.service(service).is_some()
    }

    pub(super) fn is_active(&self, service: &str) -> bool {
        self.active.contains(service)
    }

    /// The name of a service, a network or a group in the project.
    pub(super) fn name_of(&self, key: &str) -> String {
        let name = normalize_name(key);
        let own = normalize_name(&self.compose_project);
        let has_prefix =
            name.strip_prefix(&own).is_some_and(|rest| rest.is_empty() || rest.starts_with('-'));
        if self.shared_project.is_none() || has_prefix { name } else { format!("{own}-{name}") }
    }

    /// What the names of its volumes begin with. Other projects may have an application of the same
    /// name.
    pub(super) fn volume_prefix(&self) -> String {
        match &self.shared_project {
            Some(project) => format!("{project}.{}", self.compose_project),
            None => self.compose_project.clone(),
        }
    }

    /// A path on the host, without `.` and `..`.
    pub(super) fn absolute(&self, path: &str) -> String {
        let path = match path.strip_prefix('~') {
            Some(rest) => format!("{}{rest}", self.home),
            None if path.starts_with('/') => path.to_owned(),
            None => format!("{}/{path}", self.directory),
        };
        normalize_path(&path)
    }
}

/// Whether a name is usual for a file of variables, and not for its template.
fn is_env_file(name: &str) -> bool {
    let is_template =
        [".example", ".sample", ".template", ".dist"].iter().any(|end| name.ends_with(*end));
    name.ends_with(".env") || (name.starts_with(".env.") && !is_template)
}

pub(super) fn application(
    mut tree: Node,
    compose_project: String,
    mut env_files: BTreeSet<String>,
    choice: &ComposeOptions,
    report: &mut Diagnostics,
) -> Option<Application> {
    let mut notes = ServiceNotes::default();
    for service in tree.get_mut("services").into_iter().flat_map(Node::entries_mut) {
        defaults::remove(&mut service.value);
        command::expand_shell_test(&service.key, &mut service.value, &mut notes);
    }
    let tree = &tree;
    let item = Item { node: tree, path: String::new() };
    let fields = item.fields(report, "a map that starts with services")?;
    check(&fields, keys::TOP, "", &mut notes, report);
    pasted::check(tree, &compose_project, choice, report)?;
    let shared_project = if choice.separate { choice.project.clone() } else { None };
    let project = match shared_project
        .clone()
        .map_or_else(|| normalize_name(&compose_project).parse::<ProjectName>(), Ok)
    {
        Ok(project) => project,
        Err(error) => {
            let message = format!("{compose_project:?} names no project: {error}; set --project");
            report.add(tree.at, "name", message);
            return None;
        }
    };
    let services = fields.get("services");
    let Some(services) = services.and_then(|item| item.fields(report, "a map of services")) else {
        fields.missing(report, "services", "add the services to run");
        return None;
    };
    if services.len() > JOB_FILE_DOCUMENTS_MAX {
        let message = format!("more than {JOB_FILE_DOCUMENTS_MAX} services; split the file");
        report.add(tree.at, "services", message);
        return None;
    }
    let all = tree.get("services").map(Node::entries).unwrap_or_default();
    let active = selection::active(all, choice, report);
    let (directory, home) = match &report.loader {
        Some(machine) => (machine.directory(), machine.variable("HOME").unwrap_or_default()),
        None => Default::default(),
    };
    let networks = tree.get("networks").map(Node::entries).unwrap_or_default();
    let flags = extension::top_flags(&fields, report);
    extension::refuse_misplaced(tree, &mut Vec::new(), report);
    env_files.insert(".env".to_owned());
    let cluster = choice.cluster.as_ref();
    let is_spread = choice.spread.or(flags.spread).or_else(|| {
        let facts = cluster?;
        Some(facts.is_spread.unwrap_or(facts.can_spread && spread::is_possible(all, networks)))
    });
    let mut model = ComposeModel {
        tree,
        compose_project,
        shared_project,
        active: active.iter().map(|entry| entry.key.as_str()).collect(),
        completed: active.iter().flat_map(|entry| awaited_completions(entry)).collect(),
        spread: is_spread == Some(true),
        directory_volumes: None,
        groups: BTreeMap::new(),
        links: links::read(&active, &mut notes, report),
        network_names: network::distinct_names(networks, all, &mut notes),
        directory,
        home,
        env_files,
        choice,
        secret_contents: OnceCell::new(),
        secrets: RefCell::default(),
        builds: RefCell::default(),
        unbuilt: RefCell::default(),
    };
    let sends_files = choice.send_files.or(flags.send_files.then_some(true)).or_else(|| {
        let facts = cluster?;
        facts.sends_files.or_else(|| Some(needs_sending(&model, all, &facts.volume_roots, report)))
    });
    if sends_files == Some(true) {
        model.directory_volumes = Some(DirectoryVolumes::find(&model, all, report));
    }
    model.groups = network::groups(&model, &active, &mut notes);
    let mut names: BTreeMap<JobName, &str> = BTreeMap::new();
    for entry in all {
        match model.name_of(&entry.key).parse::<JobName>() {
            Ok(name) => {
                if let Some(other) = names.insert(name.clone(), &entry.key) {
                    let message = format!("is named {name} here, as is {other}; rename one");
                    report.add(entry.at, &format!("services.{}", entry.key), message);
                }
            }
            Err(error) => {
                report.add(entry.at, &format!("services.{}", entry.key), error.to_string())
            }
        }
    }
    let mut jobs = Vec::new();
    for entry in selection::selected(&active, choice, report) {
        let Some(written) = service::job(&model, entry, &mut notes, report) else { continue };
        let item = Item { node: &written, path: format!("services.{}", entry.key) };
        let Some(mut job) = job::read_item(&item, &project, report) else { continue };
        differences::avoid_outage(entry, &mut job);
        report.missing.add_service(&entry.value, tree);
        missing::report_job(&job, report);
        // A source keeps few warnings, and nearly every file has these.
        if !is_repository(report) {
            differences::note(entry, &job, &mut notes);
        }
        jobs.push(job);
    }
    report_port_conflicts(&model, &active, &jobs, report);
    report_overwritten_secrets(&model, report);
    check_sent_size(tree.at, report);
    if active.is_empty() && report.is_empty() {
        report.add(tree.at, "services", "no service is active; add one, or --profile");
    }
    let reordered_networks = all.iter().filter_map(|entry| {
        let name = model.name_of(&entry.key).parse().ok()?;
        Some((name, network::reordered_names(&model, &entry.value)))
    });
    let reordered_networks = reordered_networks.collect();
    let names = names.into_keys().collect();
    let secrets = model.secrets.into_inner();
    let builds = model.builds.into_inner();
    Some(Application {
        project,
        own_project: super::OwnProject::default(),
        jobs,
        names,
        reordered_networks,
        notes: notes.lines(),
        secrets,
        builds,
        unbuilt: model.unbuilt.into_inner(),
        atomic: flags.atomic,
    })
}

/// Reports a secret that would be stored under the name of an external one.
fn report_overwritten_secrets(model: &ComposeModel<'_>, report: &mut Diagnostics) {
    let all = model.tree.get("secrets").map(Node::entries).unwrap_or_default();
    for Entry { key, at, value } in all.iter().filter(|one| network::is_external(&one.value)) {
        let name = value.get("external").and_then(network::given_name);
        let name = name.or(network::given_name(value)).unwrap_or(key);
        if name.parse().is_ok_and(|name: SecretName| model.secrets.borrow().contains_key(&name)) {
            let message = format!("would overwrite the external secret {key}; rename it");
            report.add(*at, &format!("secrets.{name}"), message);
        }
    }
}

/// Reports services on one node that publish the same host port: one of them would wait forever.
fn report_port_conflicts(
    model: &ComposeModel<'_>,
    active: &[&Entry],
    jobs: &[JobSpec],
    report: &mut Diagnostics,
) {
    let mut taken: BTreeMap<_, &JobName> = BTreeMap::new();
    for job in jobs.iter().filter(|job| job.placement.together.is_some()) {
        for task in &job.tasks {
            for port in &task.ports {
                let Some(host) = port.host else { continue };
                let place = (&job.placement.together, host, port.protocol);
                let Some(other) =
                    taken.insert(place, &job.name).filter(|other| **other != job.name)
                else {
                    continue;
                };
                let own =
                    active.iter().find(|entry| model.name_of(&entry.key) == job.name.as_str());
                let at = own.map(|entry| entry.value.get("ports").map_or(entry.at, |node| node.at));
                let message = format!(
                    "port {host} is also that of {other}, on the same node; use another one"
                );
                report.add(
                    at.unwrap_or_default(),
                    &format!("services.{}.ports", job.name),
                    message,
                );
            }
        }
    }
}

/// The services whose completion a service waits for.
fn awaited_completions(entry: &Entry) -> Vec<String> {
    let needed = entry.value.get("depends_on").map(|node| as_map(node.clone()));
    let is_so = |entry: &&Entry| {
        let how = entry.value.get("condition").map(texts).unwrap_or_default();
        matches!(&entry.value.value, Value::Map(_))
            && how.iter().any(|how| how == "service_completed_successfully")
    };
    let needed = needed.iter().flat_map(Node::entries).filter(is_so);
    needed.map(|entry| entry.key.clone()).collect()
}
