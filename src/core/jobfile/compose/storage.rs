//! Volumes, and the files of `secrets` and `configs`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::application::ComposeModel;
use super::keys::{self, ServiceNotes, check};
use super::load::{normalize_path, texts};
use super::network::{external, given_name, is_external};
use super::send::{self, LocalMount};
use super::service::{ComposeService, MapBuilder};
use super::{SecretValue, extension};
use crate::keys as job_keys;
use crate::limits::{APPLICATION_FILES_BYTES_MAX, JOB_CONFIG_BYTES_MAX, SECRET_BYTES_MAX};
use crate::model::configuration::secret::SecretName;
use crate::syntax::reader::{Diagnostics, Fields, Item};
use crate::syntax::tree::{Node, Position, Value};
use crate::variables::loader::FileListing;

const LARGE_FILES: &str = "put large files into the image or a named volume";

/// The mount propagation modes.
const PROPAGATION: [&str; 6] = ["private", "rprivate", "shared", "rshared", "slave", "rslave"];

/// The files of mounts that come with the job go into `config`.
pub(super) fn volumes(
    service: &ComposeService<'_>,
    job: &mut MapBuilder,
    config: &mut MapBuilder,
    notes: &mut ServiceNotes,
    report: &mut Diagnostics,
) {
    let whole = service;
    let ComposeService { model, name: service, fields } = service;
    let Some(item) = fields.get("volumes") else { return };
    let max = crate::limits::VOLUMES_MAX;
    let items = item.list(report, max, "a list, for example [ \"data:/data\" ]");
    let mut written = Vec::new();
    for item in items.unwrap_or_default() {
        let mut volume = MapBuilder::at(item.at());
        let mut bind = MapBuilder::at(item.at());
        let mut engine = MapBuilder::at(item.at());
        let yes = || Node::new(item.at(), Value::Bool(true));
        let source = if let Value::Map(_) = &item.node.value {
            let Some(map) = item.fields(report, "a map") else { continue };
            for (key, _, part) in map.each() {
                match key {
                    "source" | "bind" | "volume" => {}
                    "target" if part.node.as_str().is_some() => {
                        volume.text(key, part.at(), normalize_path(&part.scalar_text()))
                    }
                    "tmpfs" => {
                        let mut options = part.node.clone();
                        if let Some(given) = options.get_mut("mode") {
                            *given = mode(service, given, notes);
                        }
                        volume.put(key, options);
                    }
                    "consistency" => notes.add(service, "consistency of a volume has no effect"),
                    _ => volume.copy(key, Some(part)),
                }
            }
            let parts = [("bind", &mut bind), ("volume", &mut engine)];
            for (key, into) in parts {
                let part = map.get(key).and_then(|part| part.fields(report, "a map"));
                for (key, _, item) in part.iter().flat_map(Fields::each) {
                    match key {
                        "selinux" => notes.add(service, "selinux of a volume has no effect"),
                        _ => into.copy(key, Some(item)),
                    }
                }
            }
            let source = map.get("source").and_then(|source| texts(source.node).pop());
            let is_bind = map.get("type").is_some_and(|kind| kind.scalar_text() == "bind");
            source.filter(|source| !source.is_empty()).map(|source| {
                if is_bind && !source.starts_with(['/', '.', '~']) {
                    format!("./{source}")
                } else {
                    source
                }
            })
        } else {
            let Some(text) = item.text(report, "a volume, for example \"data:/data\"") else {
                continue;
            };
            let mut parts = text.split(':');
            let first = parts.next().unwrap_or_default().to_owned();
            let (source, target) = match parts.next() {
                Some(target) => (Some(first), target.to_owned()),
                None => (None, first),
            };
            volume.text("target", item.at(), normalize_path(&target));
            let mut read_only = false;
            for option in parts.flat_map(|part| part.split(',')) {
                match option {
                    "ro" | "rw" => read_only = option == "ro",
                    "" => {}
                    "nocopy" => engine.put("nocopy", yes()),
                    "z" | "Z" | "cached" | "delegated" | "consistent" => {
                        notes
                            .add(service, format!("the option {option} of a volume has no effect"));
                    }
                    _ if PROPAGATION.contains(&option) => {
                        bind.text("propagation", item.at(), option);
                    }
                    _ => {
                        let message =
                            format!("the option {option:?} is not supported; use ro or rw");
                        item.invalid(report, message);
                    }
                }
            }
            volume.put("read_only", Node::new(item.at(), Value::Bool(read_only)));
            if source.is_none() {
                volume.text("type", item.at(), "volume");
            }
            source
        };
        if let (Some(directories), Some(path)) = (&model.directory_volumes, &source) {
            if send::is_local(path, report) {
                if bind.has("propagation") {
                    notes.add(service, format!("the propagation of {path} has no effect"));
                }
                let mount = LocalMount { service: whole, directories, path, item: &item };
                written.extend(mount.convert(volume, config, notes, report));
                continue;
            }
            if path.starts_with('/') {
                notes.add_mount(path, "mounted from the node");
                if directories.containing(&normalize_path(path)).is_some() {
                    let message = format!(
                        "{path} is in a directory that becomes a volume; write it as a relative \
                         path too"
                    );
                    item.invalid(report, message);
                }
            }
        }
        if source.as_ref().is_none_or(|source| source.starts_with(['/', '.', '~'])) {
            extension::write_mount(&item, &mut volume, false, report);
        }
        match source {
            None => {}
            Some(path)
                if path.starts_with('.') && is_repository(report) && is_read_only(&volume) =>
            {
                let target =
                    volume.get("target").and_then(Node::as_str).unwrap_or_default().to_owned();
                let absolute = model.absolute(&path);
                let files = match list_files(&absolute, report) {
                    FileListing::Files(files) => Ok(files),
                    FileListing::Missing => Err("it is not in the commit".to_owned()),
                    FileListing::Unreadable(why) => Err(why),
                };
                let added = files.and_then(|files| {
                    let read = add_files(&files, &absolute, &target, false, &item, config, report)?;
                    if let Some((name, _)) = model.first_secret(&read, report)
                        && !name.is_empty()
                    {
                        notes.add("", format!("{path} is stored with the secrets in {name}"));
                    } else {
                        model.warn_of_secrets(&path, &read, &item, report);
                    }
                    Ok(files.iter().all(|(name, _)| !name.is_empty()))
                });
                match added {
                    Ok(is_directory) if is_directory => {
                        // Hides what the image has there.
                        volume.remove("type");
                        volume.text("type", item.at(), "tmpfs");
                        written.push(volume.node());
                    }
                    Ok(_) => {}
                    Err(why) => item.invalid(report, format!("{path} can't be mounted: {why}")),
                }
                continue;
            }
            Some(path) if path.starts_with(['/', '.', '~']) => {
                volume.text("source", item.at(), host_path(model, &path, &item, report));
                // As the engine does for Compose. A relative path without the directory of the file is
                // on the wrong node.
                let relative = path.starts_with('.');
                match bind.has("create_host_path") {
                    true => {}
                    false if relative => {
                        bind.text("create_host_path", item.at(), &model.directory);
                    }
                    false => bind.put("create_host_path", yes()),
                }
            }
            Some(name) => {
                named(model, &name, &item, &mut volume, &mut engine, notes, report);
                let driver = engine.get("driver").and_then(Node::as_str);
                let is_plain = driver.is_none_or(|driver| driver == "local")
                    && engine.get("driver_opts").is_none_or(|all| all.entries().is_empty());
                extension::write_mount(&item, &mut volume, is_plain, report);
            }
        }
        for (key, part) in [("bind", bind), ("volume", engine)] {
            if !part.is_empty() {
                volume.put(key, part.node());
            }
        }
        written.push(volume.node());
    }
    job.put("volumes", Node::new(item.at(), Value::List(written)));
}

pub(super) fn is_repository(report: &Diagnostics) -> bool {
    report.loader.as_ref().is_some_and(|loader| loader.is_repository())
}

pub(super) fn is_read_only(volume: &MapBuilder) -> bool {
    volume.get("read_only").and_then(Node::compose_boolean) == Some(true)
}

pub(super) fn list_files(path: &str, report: &Diagnostics) -> FileListing {
    report.loader.as_ref().map_or(FileListing::Missing, |loader| loader.list_files(path))
}

/// Adds listed files at or below `path` to `config`. The mode shows servers whether the mount
/// `is_writable`; the container can't write to any. Returns their names and contents.
pub(super) fn add_files<'f>(
    files: &'f [(String, bool)],
    path: &str,
    target: &str,
    is_writable: bool,
    item: &Item<'_>,
    config: &mut MapBuilder,
    report: &mut Diagnostics,
) -> Result<Vec<(&'f str, Vec<u8>)>, String> {
    let max = crate::limits::TASK_OPTION_ITEMS_MAX;
    if config.len() + files.len() > max {
        return Err(format!("a service gets at most {max} files; put them into the image"));
    }
    let mut read = Vec::new();
    for (name, is_executable) in files {
        let below = |top: &str| normalize_path(&format!("{top}/{name}"));
        if name.ends_with('/') {
            // A job has only files, so this one creates the empty directory.
            let mut file = MapBuilder::at(item.at());
            file.text("content", item.at(), "");
            config.put(&format!("{}/.keep", below(target)), file.node());
            continue;
        }
        let source = below(path);
        let bytes = report.loader.as_ref().map_or(Ok(None), |loader| loader.bytes(&source));
        let bytes = bytes.map_err(|why| format!("{source}: {why}; {LARGE_FILES}"))?;
        let bytes = bytes.ok_or_else(|| format!("{name} is a link to nothing"))?;
        count_sent(source, bytes.len(), report).map_err(|why| why.to_string())?;
        if report.spend(item.at(), &item.path, bytes.len()).is_none() {
            break;
        }
        read.push((name.as_str(), bytes.clone()));
        let mut file = MapBuilder::at(item.at());
        write(&mut file, "content", item.at(), bytes);
        match (is_writable, *is_executable) {
            (false, false) => {}
            (false, true) => file.text("mode", item.at(), "0555"),
            (true, false) => file.text("mode", item.at(), "0644"),
            (true, true) => file.text("mode", item.at(), "0755"),
        }
        config.put(&below(target), file.node());
    }
    Ok(read)
}

#[derive(Debug, thiserror::Error)]
#[error("{path} has {size} bytes, and the maximum is {JOB_CONFIG_BYTES_MAX}; {LARGE_FILES}")]
struct FileTooLarge {
    path: String,
    size: usize,
}

/// Counts a copy of a file that comes with a job.
fn count_sent(path: String, size: usize, report: &mut Diagnostics) -> Result<(), FileTooLarge> {
    if size > JOB_CONFIG_BYTES_MAX {
        return Err(FileTooLarge { path, size });
    }
    *report.sent_files.entry(path).or_default() += size;
    Ok(())
}

/// Reports more files than a release can have. A source submits its jobs one by one.
pub(super) fn check_sent_size(at: Position, report: &mut Diagnostics) {
    let total: usize = report.sent_files.values().sum();
    let largest = report.sent_files.iter().max_by_key(|(_, bytes)| **bytes);
    if let Some((path, bytes)) = largest
        && total > APPLICATION_FILES_BYTES_MAX
        && !is_repository(report)
    {
        let message = format!(
            "their files have {total} bytes, counted for each service, and the maximum is \
             {APPLICATION_FILES_BYTES_MAX}; {path} takes {bytes} of those; {LARGE_FILES}"
        );
        report.add(at, "services", message);
    }
}

/// The absolute path of a mount.
fn host_path(
    model: &ComposeModel<'_>,
    path: &str,
    item: &Item<'_>,
    report: &mut Diagnostics,
) -> String {
    if model.directory_volumes.is_some() && send::is_local(path, report) {
        let message = format!(
            "{path} is relative, but a volume's device can't be sent; mount it in the service, or \
             use an absolute path"
        );
        item.invalid(report, message);
    } else if !path.starts_with('/') && is_repository(report) {
        let why = if path.starts_with('~') {
            "a source has no home directory;"
        } else {
            "nodes have no checkout to write to; add :ro to get it from the commit, set x-orch: \
             { files: send }, or"
        };
        let message =
            format!("{path} is relative, but {why} use a named volume or an absolute path");
        item.invalid(report, message);
    }
    model.absolute(path)
}

/// A volume under `volumes` next to `services`, with the name that Compose gives it.
fn named(
    model: &ComposeModel<'_>,
    name: &str,
    item: &Item<'_>,
    volume: &mut MapBuilder,
    engine: &mut MapBuilder,
    notes: &mut ServiceNotes,
    report: &mut Diagnostics,
) {
    let Some(declared) = model.declared("volumes", name, report) else {
        let message =
            format!("volume {name} is not defined; add it under volumes, next to services");
        return item.invalid(report, message);
    };
    let own = || format!("{}_{name}", model.volume_prefix());
    let declares = Item { node: declared, path: format!("volumes.{name}") };
    if matches!(declared.value, Value::Null) {
        return volume.text("source", item.at(), own());
    }
    let Some(fields) = declares.fields(report, "a map, for example { driver: local }") else {
        return;
    };
    check(&fields, keys::VOLUME, "", notes, report);
    let given = || given_name(declared).map(str::to_owned);
    let external = external(name, &declares, report);
    if external.is_some() {
        engine.put("external", Node::new(declared.at, Value::Bool(true)));
    }
    let known = external.or_else(given).unwrap_or_else(own);
    volume.text("source", item.at(), known);
    if let Some(extension) = fields.get("x-orch") {
        let keys = extension.fields(report, "a map, for example { writers: many }");
        for (key, _, item) in keys.iter().flat_map(Fields::each) {
            match key {
                "disposable" | "per_replica" | "writers" | "move" => volume.copy(key, Some(item)),
                _ => item.invalid(
                    report,
                    "is not a key of a volume; use disposable, per_replica, writers or move",
                ),
            }
        }
    }
    engine.copy("driver", fields.get("driver"));
    if let Some(options) = fields.get("driver_opts") {
        let mut options = options.node.clone();
        if let Value::Map(entries) = &mut options.value {
            for entry in entries.iter_mut().filter(|entry| entry.key == "device") {
                if let Value::Text(path) = &mut entry.value.value
                    && path.starts_with(['.', '~'])
                {
                    *path = host_path(model, path, &declares, report);
                }
            }
        }
        engine.put("driver_opts", options);
    }
}

/// Writes `secrets` and `configs` as files.
pub(super) fn files(
    service: &ComposeService<'_>,
    job: &mut MapBuilder,
    mut config: MapBuilder,
    notes: &mut ServiceNotes,
    report: &mut Diagnostics,
) {
    let ComposeService { model, fields, .. } = service;
    let mut secrets = Vec::new();
    let max = crate::limits::TASK_OPTION_ITEMS_MAX;
    for (section, directory) in [("secrets", "/run/secrets/"), ("configs", "/")] {
        let Some(item) = fields.get(section) else { continue };
        let items = item.list(report, max, "a list of names").unwrap_or_default();
        for item in items {
            let mut file = MapBuilder::at(item.at());
            let (source, target) = if let Value::Map(_) = &item.node.value {
                let Some(map) = item.fields(report, "a name, or a map") else { continue };
                let known = ["source", "target", "uid", "gid", "mode"]
                    .map(|name| job_keys::key(name, "of the file"));
                map.check_keys(report, &known, &[]);
                for key in ["uid", "gid"] {
                    file.copy(key, map.get(key));
                }
                if let Some(item) = map.get("mode") {
                    file.put("mode", mode(service.name, item.node, notes));
                }
                let text = |key: &str| map.get(key).and_then(|item| texts(item.node).pop());
                let Some(source) = text("source") else {
                    map.missing(report, "source", "set the name");
                    continue;
                };
                (source.clone(), text("target").unwrap_or(source))
            } else {
                let Some(name) = item.text(report, "a name") else { continue };
                (name.clone(), name)
            };
            let Some(declared) = model.declared(section, &source, report) else {
                let message =
                    format!("{source} is not defined; add it under {section}, next to services");
                item.invalid(report, message);
                continue;
            };
            let declared = Item { node: declared, path: format!("{section}.{source}") };
            let path =
                if target.starts_with('/') { target } else { format!("{directory}{target}") };
            let is_committed =
                section == "secrets" && is_repository(report) && !is_external(declared.node);
            if is_committed {
                let note = format!(
                    "secret {source} is in the repository, and the job's readers see it; set \
                     external: true, and use orch secret put"
                );
                notes.add("", note);
            }
            if section == "configs" || is_committed {
                let Some(bytes) = contents(model, &declared, report) else { continue };
                let given = declared.node.get("file").and_then(Node::as_str);
                let name = given.map_or_else(|| declared.path.clone(), |path| model.absolute(path));
                if let Err(why) = count_sent(name, bytes.len(), report) {
                    declared.invalid(report, why.to_string());
                    continue;
                }
                write(&mut file, "content", item.at(), bytes);
                config.put(&path, file.node());
            } else if let Some(name) = secret(model, &source, &declared, report) {
                file.text("source", item.at(), name.as_str());
                file.text("target", item.at(), path);
                secrets.push(file.node());
            }
        }
    }
    if !config.is_empty() {
        job.put("config", config.node());
    }
    if !secrets.is_empty() {
        job.put("secrets", Node::new(job.position(), Value::List(secrets)));
    }
}

/// Permissions. Compose takes a number without a leading zero as decimal; here that holds only if it
/// can't be octal.
fn mode(service: &str, given: &Node, notes: &mut ServiceNotes) -> Node {
    if let Value::Number(text) = &given.value
        && !text.starts_with('0')
        && let Ok(decimal) = text.parse::<u32>()
    {
        if text.contains(['8', '9']) {
            return Node::text(given.at, format!("{decimal:o}"));
        }
        notes.add(
            service,
            format!("mode: {text} is taken as 0{text}; Compose takes it as 0{decimal:o}"),
        );
    }
    given.clone()
}

/// The project's secret for a declared one. Records its value, unless it is external.
fn secret(
    model: &ComposeModel<'_>,
    key: &str,
    declared: &Item<'_>,
    report: &mut Diagnostics,
) -> Option<SecretName> {
    let given = external(key, declared, report);
    let name = given.as_deref().unwrap_or(key).parse::<SecretName>();
    let name = name.inspect_err(|error| declared.invalid(report, error.to_string())).ok()?;
    if given.is_none() && !model.secrets.borrow().contains_key(&name) {
        let bytes = contents(model, declared, report)?;
        if bytes.len() > SECRET_BYTES_MAX {
            let message = format!("has {} bytes; the maximum is {SECRET_BYTES_MAX}", bytes.len());
            declared.invalid(report, message);
        }
        model.secrets.borrow_mut().insert(name.clone(), SecretValue(bytes));
    }
    Some(name)
}

fn write(file: &mut MapBuilder, key: &str, at: Position, bytes: Vec<u8>) {
    match String::from_utf8(bytes) {
        Ok(text) if !text.contains('\0') => file.text(key, at, text),
        Ok(text) => encode(file, key, at, text.as_bytes()),
        Err(error) => encode(file, key, at, error.as_bytes()),
    }
}

fn encode(file: &mut MapBuilder, key: &str, at: Position, bytes: &[u8]) {
    file.text(key, at, STANDARD.encode(bytes));
    file.text("encoding", at, "base64");
}

/// The contents of a secret or config.
fn contents(
    model: &ComposeModel<'_>,
    item: &Item<'_>,
    report: &mut Diagnostics,
) -> Option<Vec<u8>> {
    let fields = item.fields(report, "a map, for example { file: ./password }")?;
    let known = ["file", "environment", "content", "external", "name", "labels"]
        .map(|name| job_keys::key(name, "where it comes from"));
    fields.check_keys(report, &known, &[]);
    if external(&item.path, item, report).is_some() {
        item.invalid(report, "is external: only secrets can be; use file, environment or content");
        return None;
    }
    if let Some(item) = fields.get("content") {
        return item.text(report, "the contents").map(String::into_bytes);
    }
    if let Some(item) = fields.get("environment") {
        let name = item.text(report, "the name of a variable")?;
        let value = report.budget.value(|| report.loader.as_ref()?.variable(&name));
        if value.is_none() {
            item.invalid(report, format!("variable {name} is not set"));
        }
        return value.map(String::into_bytes);
    }
    let Some(item) = fields.get("file") else {
        fields.missing(report, "file", "set file, environment or content");
        return None;
    };
    let path = model.absolute(&item.text(report, "a path")?);
    let found = report.loader.as_ref().map(|machine| machine.bytes(&path));
    match found {
        Some(Ok(Some(bytes))) => {
            return report.spend(item.at(), &item.path, bytes.len()).map(|()| bytes);
        }
        Some(Err(why)) => item.invalid(report, format!("{path} can't be read: {why}")),
        _ => item.invalid(report, format!("{path} not found; paths begin at the file's directory")),
    }
    None
}
