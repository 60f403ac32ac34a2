//! `--send-files`: relative paths become files that come with the job, or named volumes, so that an
//! application needs no directory on a node.
//!
//! Each outermost directory that a service writes to gets a volume. That depends only on the files;
//! where the project has the data in another such volume, `control/admission/directories` keeps that.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::application::ComposeModel;
use super::keys::ServiceNotes;
use super::load::normalize_path;
use super::service::{ComposeService, MapBuilder};
use super::spread::prefixes;
use super::storage::{add_files, is_read_only, is_repository, list_files};
use super::{extension, normalize_name};
use crate::limits::VOLUMES_MAX;
use crate::model::volumes::directory::{Directory, below};
use crate::syntax::reader::{Diagnostics, Item};
use crate::syntax::tree::{Entry, Node, Value};
use crate::variables::loader::FileListing;

/// Files that only keep an empty directory in Git.
const PLACEHOLDERS: [&str; 3] = [".gitkeep", ".keep", ".gitignore"];

/// An entry of a service's `volumes`.
struct Mount {
    /// A volume's name, a path that begins with `/`, `.` or `~`, or empty.
    source: String,
    target: String,
    read_only: bool,
}

fn mounts(volumes: Option<&Node>) -> Vec<Mount> {
    let Some(Value::List(items)) = volumes.map(|node| &node.value) else { return Vec::new() };
    let mount = |item: &Node| {
        if let Some(text) = item.as_str() {
            let (source, rest) = text.split_once(':').unwrap_or(("", text));
            let (target, options) = rest.split_once(':').unwrap_or((rest, ""));
            let access = options.rsplit([':', ',']).find(|option| matches!(*option, "ro" | "rw"));
            let read_only = access == Some("ro");
            return Mount { source: source.to_owned(), target: normalize_path(target), read_only };
        }
        let text = |key: &str| item.get(key).and_then(Node::as_str).unwrap_or_default();
        let source = text("source");
        let needs_dot =
            text("type") == "bind" && !source.is_empty() && !source.starts_with(['/', '.', '~']);
        Mount {
            source: if needs_dot { format!("./{source}") } else { source.to_owned() },
            target: normalize_path(text("target")),
            read_only: item.get("read_only").and_then(Node::compose_boolean) == Some(true),
        }
    };
    items.iter().take(VOLUMES_MAX).map(mount).collect()
}

/// Whether a service's `volumes` have a path.
pub(super) fn has_paths(volumes: Option<&Node>) -> bool {
    mounts(volumes).iter().any(|mount| mount.source.starts_with(['/', '.', '~']))
}

/// Whether a service mounts a path of this machine that is below none of the `roots`.
pub(super) fn needs_sending(
    model: &ComposeModel<'_>,
    services: &[Entry],
    roots: &[String],
    report: &Diagnostics,
) -> bool {
    let all = services.iter().flat_map(|service| mounts(service.value.get("volumes")));
    all.filter(|mount| is_local(&mount.source, report)).any(|mount| {
        let path = model.absolute(&mount.source);
        !roots.iter().any(|root| Path::new(&path).starts_with(root))
    })
}

/// Whether a path is one of the machine that reads the file. A source has no home directory.
pub(super) fn is_local(path: &str, report: &Diagnostics) -> bool {
    path.starts_with('.') || (path.starts_with('~') && !is_repository(report))
}

/// The names of the volumes that directories become, by their absolute paths. None is below another.
pub(super) struct DirectoryVolumes(BTreeMap<String, String>);

impl DirectoryVolumes {
    /// `services` include those of other profiles, so that a profile changes no volume.
    pub(super) fn find(model: &ComposeModel<'_>, services: &[Entry], report: &Diagnostics) -> Self {
        let all = services.iter().flat_map(|service| mounts(service.value.get("volumes")));
        let written = all.filter(|mount| !mount.read_only && is_local(&mount.source, report));
        let sources: BTreeSet<String> = written.map(|mount| mount.source).collect();
        let paths: BTreeMap<String, &String> =
            sources.iter().map(|source| (model.absolute(source), source)).collect();
        let mut found = Self(BTreeMap::new());
        for (absolute, source) in paths {
            // The paths below such a directory would contain the checkout's name.
            let has_checkout = below(&model.directory, &absolute).is_some();
            if has_checkout || found.containing(&absolute).is_some() {
                continue;
            }
            if is_empty(&list_files(&absolute, report)) {
                let mut path = normalize_path(source);
                if path.starts_with('~') && !source.starts_with('~') {
                    path.insert_str(0, "./");
                }
                let directory = Directory { application: model.volume_prefix(), path };
                found.0.insert(absolute, directory.volume_name());
            }
        }
        found
    }

    /// The volume that has a path, and the path in it.
    pub(super) fn containing<'p>(&self, path: &'p str) -> Option<(&str, &'p str)> {
        prefixes(path).find_map(|outer| Some((self.0.get(outer)?.as_str(), below(path, outer)?)))
    }

    /// The volumes below a path, and their paths in it.
    fn inside(&self, path: &str) -> Vec<(&str, &str)> {
        let prefix = format!("{path}/");
        let later = self.0.range(prefix.clone()..);
        let inside =
            later.map_while(|(inner, name)| Some((name.as_str(), inner.strip_prefix(&prefix)?)));
        // The reader refuses a task with more.
        inside.take(VOLUMES_MAX + 1).collect()
    }

    /// The volumes that a service gets for its paths.
    pub(super) fn of_service(&self, model: &ComposeModel<'_>, service: &Node) -> Vec<String> {
        let mut names = Vec::new();
        for mount in mounts(service.get("volumes")) {
            if mount.source.starts_with(['.', '~']) {
                let path = model.absolute(&mount.source);
                let all = self.containing(&path).into_iter().chain(self.inside(&path));
                names.extend(all.map(|(name, _)| name.to_owned()));
            }
        }
        names
    }
}

pub(super) fn base_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or_default()
}

fn is_empty(listing: &FileListing) -> bool {
    let is_placeholder =
        |path: &str| path.ends_with('/') || PLACEHOLDERS.contains(&base_name(path));
    match listing {
        FileListing::Missing => true,
        FileListing::Files(files) => files.iter().all(|(path, _)| is_placeholder(path)),
        FileListing::Unreadable(_) => false,
    }
}

/// A mount of a relative path.
pub(super) struct LocalMount<'m> {
    pub(super) service: &'m ComposeService<'m>,
    pub(super) directories: &'m DirectoryVolumes,
    /// As the file has it.
    pub(super) path: &'m str,
    pub(super) item: &'m Item<'m>,
}

impl LocalMount<'_> {
    /// Returns the mounts that take its place, and adds its files to `config`. `volume` has its keys
    /// other than the source.
    pub(super) fn convert(
        &self,
        mut volume: MapBuilder,
        config: &mut MapBuilder,
        notes: &mut ServiceNotes,
        report: &mut Diagnostics,
    ) -> Vec<Node> {
        let Self { service, directories, path, item } = self;
        let absolute = service.model.absolute(path);
        volume.remove("type");
        let containing = directories.containing(&absolute);
        extension::write_mount(item, &mut volume, containing.is_some(), report);
        if let Some((name, subpath)) = containing {
            let what = if subpath.is_empty() {
                "kept in a named volume of the project"
            } else {
                "kept in the named volume of a parent"
            };
            notes.add_mount(path, what);
            return vec![self.named(volume, name, subpath)];
        }
        let target = volume.get("target").and_then(Node::as_str).unwrap_or_default().to_owned();
        if !is_read_only(&volume) {
            self.send_writable(&list_files(&absolute, report), &target, config, notes, report);
            return Vec::new();
        }
        let mut inner = directories.inside(&absolute);
        // The service's other mounts hide what this one has at their targets.
        let others = mounts(service.fields.get("volumes").map(|item| item.node));
        let hidden = others.iter().filter_map(|other| below(&other.target, &target));
        let hidden: Vec<&str> = hidden.filter(|rest| !rest.is_empty()).collect();
        let listing =
            report.loader.as_ref().map(|loader| loader.list_visible_files(&absolute, &hidden));
        let mut files = match listing.unwrap_or(FileListing::Missing) {
            FileListing::Files(files) => files,
            FileListing::Missing if !inner.is_empty() => Vec::new(),
            FileListing::Missing => {
                let remedy = "create it, or use an absolute path for one of the node";
                item.invalid(report, format!("{path} not found, so it can't be sent; {remedy}"));
                return Vec::new();
            }
            FileListing::Unreadable(why) => {
                item.invalid(report, format!("{path} can't be sent: {why}"));
                return Vec::new();
            }
        };
        let is_directory = files.iter().all(|(name, _)| !name.is_empty());
        let is_visible = |rest: &str| hidden.iter().all(|outer| below(rest, outer).is_none());
        files.retain(|(name, _)| {
            is_visible(name) && inner.iter().all(|(_, rest)| below(name, rest).is_none())
        });
        inner.retain(|(_, rest)| is_visible(rest));
        if files.iter().any(|(name, _)| base_name(name) == ".git") {
            files.retain(|(name, _)| base_name(name) != ".git");
            notes.add("", format!("{path} is sent without .git"));
        }
        match add_files(&files, &absolute, &target, false, item, config, report) {
            Ok(read) if is_directory => {
                if let Some((name, original)) = service.model.first_secret(&read, report) {
                    let mut message = format!(
                        "{path} can't be sent, since the job would store the secrets in {name} \
                         unencrypted; move that file out of it, or mount only the parts that the \
                         service needs"
                    );
                    if let Some(original) = original
                        && service.model.absolute(original) != format!("{absolute}/{name}")
                    {
                        message += &format!(
                            "; it has the same contents as {original}, so if it is only a template, \
                             change one of the two"
                        );
                    }
                    item.invalid(report, message);
                } else {
                    service.model.warn_of_secrets(path, &read, item, report);
                }
            }
            Ok(read) => service.model.warn_of_secrets(path, &read, item, report),
            Err(why) => item.invalid(report, format!("{path} can't be sent: {why}")),
        }
        notes.add_mount(path, "sent with the job");
        if !is_directory {
            return Vec::new();
        }
        // Hides what the image has there.
        volume.text("type", item.at(), "tmpfs");
        let mut written = vec![volume.node()];
        for (name, rest) in inner {
            let mut nested = MapBuilder::at(item.at());
            nested.text("target", item.at(), format!("{target}/{rest}"));
            nested.put("read_only", Node::new(item.at(), Value::Bool(true)));
            written.push(self.named(nested, name, ""));
        }
        written
    }

    fn named(&self, mut volume: MapBuilder, name: &str, subpath: &str) -> Node {
        let at = self.item.at();
        let mut engine = MapBuilder::at(at);
        if !subpath.is_empty() {
            engine.text("subpath", at, subpath);
        }
        // Like a host path, it starts empty, whichever service is first.
        engine.put("nocopy", Node::new(at, Value::Bool(true)));
        volume.text("source", at, name);
        volume.put("volume", engine.node());
        volume.node()
    }

    /// Sends a text file, and refuses anything else: a service's writes to it would be lost.
    fn send_writable(
        &self,
        listing: &FileListing,
        target: &str,
        config: &mut MapBuilder,
        notes: &mut ServiceNotes,
        report: &mut Diagnostics,
    ) {
        let Self { service, path, item, .. } = self;
        let absolute = service.model.absolute(path);
        let files = match listing {
            FileListing::Files(files) if files.iter().any(|(name, _)| name.is_empty()) => files,
            FileListing::Unreadable(why) => {
                let message = format!("{path} is writable and not empty ({why}); ");
                return item.invalid(report, message + &self.remedies(report));
            }
            _ => {
                let message = format!("{path} is writable and has files; ");
                return item.invalid(report, message + &self.remedies(report));
            }
        };
        let bytes = report.loader.as_ref().and_then(|loader| loader.bytes(&absolute).ok()?);
        if bytes.is_some_and(|bytes| bytes.contains(&0) || str::from_utf8(&bytes).is_err()) {
            let message = format!(
                "{path} is writable and not a text file; add :ro to send it, or keep it in a named \
                 volume that is mounted at its directory"
            );
            return item.invalid(report, message);
        }
        match add_files(files, &absolute, target, true, item, config, report) {
            Ok(read) => service.model.warn_of_secrets(path, &read, item, report),
            Err(why) => item.invalid(report, format!("{path} can't be sent: {why}")),
        }
        notes.add_mount(path, "sent with the job, and read-only even without :ro");
    }

    /// For a writable directory with files.
    fn remedies(&self, report: &Diagnostics) -> String {
        let model = self.service.model;
        let absolute = model.absolute(self.path);
        let key = normalize_name(base_name(&absolute));
        let key = if key.is_empty() { "data" } else { key.as_str() };
        let directory = if is_repository(report) { self.path } else { absolute.as_str() };
        let project = model.shared_project.as_ref().map(ToString::to_string);
        format!(
            "add :ro to send them, or mount a named volume {key}, and fill that first: orch volume \
             restore {}_{key} {} -p {}",
            model.volume_prefix(),
            shlex::try_quote(directory).unwrap_or_default(),
            project.unwrap_or_else(|| normalize_name(&model.compose_project))
        )
    }
}
