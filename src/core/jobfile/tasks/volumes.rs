//! Reads volumes, in Compose's short and long forms.

use std::collections::BTreeMap;

use crate::keys;
use crate::limits::VOLUMES_MAX;
use crate::model::jobs::job::{MountOptions, VolumeMount, VolumeSource};
use crate::syntax::reader::{Diagnostics, Fields, Item, report_unknown_value};
use crate::syntax::tree::Value;
use crate::tasks::container::permissions;
use crate::tasks::fetch::is_relative;
use crate::tasks::task::{MapKind, text_map};
use crate::tasks::validate::{is_volume_name, path_problem};

const EXPECTED: &str = "a list, for example [ \"/srv/data:/data\", \"cache:/cache:ro\" ]";
const EXPECTED_ITEM: &str =
    "a volume, for example \"/srv/data:/data\" or { source: cache, target: /cache }";

/// The volumes of a task, with their options by their path.
#[derive(Debug, Default)]
pub(crate) struct ParsedVolumes {
    pub(crate) list: Vec<VolumeMount>,
    /// The options of tmpfs mounts.
    pub(crate) tmpfs: BTreeMap<String, String>,
    /// Host paths and volumes of the engine.
    pub(crate) options: BTreeMap<String, MountOptions>,
}

/// Reads `volumes` and `tmpfs`.
pub(crate) fn read(
    volumes: Option<&Item<'_>>,
    tmpfs: Option<&Item<'_>>,
    process: bool,
    report: &mut Diagnostics,
) -> ParsedVolumes {
    let mut mounts = Vec::new();
    let mut options = BTreeMap::new();
    let mut how = BTreeMap::new();
    let mut targets: BTreeMap<String, String> = BTreeMap::new();
    let mut add = |item: &Item<'_>, mount: VolumeMount, report: &mut Diagnostics| {
        let target = mount.target.trim_end_matches('/').to_owned();
        if let Some(other) = targets.insert(target, item.path.clone()) {
            let message = format!("{} is already the target of {other}; use another", mount.target);
            item.invalid(report, message);
        } else {
            mounts.push(mount);
        }
    };
    let items = volumes.and_then(|item| item.list(report, VOLUMES_MAX, EXPECTED));
    for item in items.unwrap_or_default() {
        let mount = match &item.node.value {
            Value::Map(_) => read_long_form(&item, &mut options, &mut how, process, report),
            _ => read_short_form(&item, process, report),
        };
        if let Some(mount) = mount {
            let is_directory =
                matches!(mount.source, VolumeSource::Named(_) | VolumeSource::Path(_));
            let has_options = how
                .get(&mount.target)
                .is_some_and(|how| how.without_cluster_keys() != MountOptions::default());
            if process && (mount.read_only || !is_directory || has_options) {
                let message = "ro, options and volumes without a source apply to containers only; \
                               use NAME:DIRECTORY, or set image";
                item.invalid(report, message);
            }
            add(&item, mount, report);
        }
    }
    let wanted = "a path, for example /run";
    let items = tmpfs.and_then(|item| item.list_or_one(report, VOLUMES_MAX, wanted));
    for item in items.unwrap_or_default() {
        let Some(text) = item.text(report, wanted) else { continue };
        let (path, given) = text.split_once(':').unwrap_or((&text, ""));
        let source = VolumeSource::Tmpfs;
        let given = given.split(',').filter(|o| !o.is_empty());
        if let Some(target) = checked_target(&item, path.to_owned(), false, report) {
            let (given, read_only) = tmpfs_options(&item, given, report);
            if !given.is_empty() {
                options.insert(target.clone(), given);
            }
            add(&item, VolumeMount { source, target, read_only }, report);
        }
    }
    ParsedVolumes { list: mounts, tmpfs: options, options: how }
}

/// Options of a tmpfs without a value; see mount(8).
const TMPFS_FLAGS: [&str; 18] = [
    "rw",
    "ro",
    "exec",
    "noexec",
    "suid",
    "nosuid",
    "dev",
    "nodev",
    "sync",
    "async",
    "atime",
    "noatime",
    "diratime",
    "nodiratime",
    "relatime",
    "norelatime",
    "strictatime",
    "nostrictatime",
];
/// Options of a tmpfs with a value; see tmpfs(5).
const TMPFS_VALUES: [&str; 6] = ["size", "mode", "uid", "gid", "nr_inodes", "nr_blocks"];

/// Checks the options of a tmpfs; returns them without `ro` and `rw`, and whether it is read-only.
fn tmpfs_options<'o>(
    item: &Item<'_>,
    given: impl Iterator<Item = &'o str>,
    report: &mut Diagnostics,
) -> (String, bool) {
    let mut kept = Vec::new();
    let mut read_only = false;
    for option in given {
        let (key, value) = match option.split_once('=') {
            Some((key, value)) => (key, Some(value)),
            None => (option, None),
        };
        let is_value = |value: &str| {
            !value.is_empty() && value.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'%')
        };
        match value {
            None if matches!(key, "ro" | "rw") => read_only = key == "ro",
            None if TMPFS_FLAGS.contains(&key) => kept.push(option),
            Some(value) if TMPFS_VALUES.contains(&key) && is_value(value) => kept.push(option),
            Some(value) if TMPFS_VALUES.contains(&key) => {
                item.invalid(report, format!("{value:?} is not a valid {key}"));
            }
            _ => {
                let known = [&TMPFS_FLAGS[..], &TMPFS_VALUES[..]].concat();
                report_unknown_value(item, report, key, &known);
            }
        }
    }
    (kept.join(","), read_only)
}

/// Reads the options of a tmpfs in its long form.
fn long_tmpfs(item: &Item<'_>, report: &mut Diagnostics) -> Option<String> {
    let fields = item.fields(report, "a map, for example { size: 64m }")?;
    fields.check_keys(report, keys::TMPFS, &[]);
    let mut kept = Vec::new();
    if let Some(size) = fields.get("size") {
        kept.push(format!("size={}", size.compose_bytes(report, 1)?));
    }
    if let Some(mode) = fields.get("mode") {
        kept.extend(permissions(&mode, report).map(|mode| format!("mode={mode:o}")));
    }
    if let Some(others) = fields.get("options") {
        let text = others.text(report, "options, for example \"uid=1000,exec\"")?;
        let (given, read_only) = tmpfs_options(&others, text.split(','), report);
        if read_only {
            others.invalid(report, "has ro; use read_only: true beside type");
        }
        kept.push(given);
    }
    Some(kept.join(","))
}

const PROPAGATION: [&str; 6] = ["private", "rprivate", "shared", "rshared", "slave", "rslave"];

fn mount_options(
    fields: &Fields<'_>,
    source: &VolumeSource,
    report: &mut Diagnostics,
) -> MountOptions {
    let mut options = MountOptions::default();
    let is_path = matches!(source, VolumeSource::Path(_));
    let is_volume = matches!(source, VolumeSource::Named(_) | VolumeSource::Own);
    for (key, kind, fits) in [("bind", "bind", is_path), ("volume", "volume", is_volume)] {
        if let Some(item) = fields.get(key)
            && !fits
        {
            item.invalid(report, format!("applies to type: {kind} only; remove it"));
        }
    }
    let wanted = "a map";
    let bind = fields.get("bind").and_then(|item| item.fields(report, wanted));
    if let Some(bind) = bind {
        bind.check_keys(report, keys::BIND, &[]);
        let create = bind.get("create_host_path");
        options.create = create.and_then(|item| match &item.node.value {
            Value::Text(path) if path.starts_with('/') => match path_problem(path) {
                Some(problem) => {
                    item.invalid(report, problem);
                    None
                }
                None => Some(path.clone()),
            },
            _ => item.boolean(report).filter(|create| *create).map(|_| "/".to_owned()),
        });
        options.is_file = bind.get("file").and_then(|item| item.boolean(report)).unwrap_or(false);
        options.propagation = bind.get("propagation").and_then(|item| {
            let text = item.text(report, "a mode, for example rslave")?;
            if !PROPAGATION.contains(&text.as_str()) {
                report_unknown_value(&item, report, &text, &PROPAGATION);
                return None;
            }
            Some(text)
        });
    }
    let volume = fields.get("volume").and_then(|item| item.fields(report, wanted));
    if let Some(volume) = volume {
        volume.check_keys(report, keys::ENGINE_VOLUME, &[]);
        options.no_copy =
            volume.get("nocopy").and_then(|item| item.boolean(report)).unwrap_or(false);
        options.subpath = volume.get("subpath").and_then(|item| subpath(&item, source, report));
        options.external =
            volume.get("external").and_then(|item| item.boolean(report)).unwrap_or(false);
        options.driver = volume.get("driver").and_then(|item| item.text(report, "a driver"));
        let given = volume.get("driver_opts");
        let given = given.map(|item| text_map(&item, MapKind::Sysctls, report));
        options.driver_opts = given.unwrap_or_default();
    }
    let flag =
        |key: &str, report: &mut Diagnostics| fields.get(key).and_then(|item| item.boolean(report));
    options.disposable = flag("disposable", report).unwrap_or(false);
    options.per_replica = flag("per_replica", report).unwrap_or(false);
    let mut choice = |key: &str, values: &[&str]| {
        let item = fields.get(key)?;
        let text = item.text(report, &values.join(" or "))?;
        if !values.contains(&text.as_str()) {
            report_unknown_value(&item, report, &text, values);
        }
        Some(text)
    };
    let writers = choice("writers", &["one", "many", "exclusive"]);
    options.many_writers = writers.as_deref() == Some("many");
    options.exclusive_writer = writers.as_deref() == Some("exclusive");
    let moves = choice("move", &["manual", "auto"]);
    options.auto_move = moves.as_deref() == Some("auto");
    options.manual_move = moves.as_deref() == Some("manual");
    let is_local_volume = matches!(source, VolumeSource::Named(_)) && !options.has_driver();
    for item in ["per_replica", "writers", "move"].into_iter().filter_map(|key| fields.get(key)) {
        if !is_local_volume {
            item.invalid(report, "applies to named volumes without a driver only; remove it");
        }
    }
    if let Some(item) = fields.get("disposable")
        && !is_local_volume
        && !matches!(source, VolumeSource::Path(_) | VolumeSource::Own)
    {
        let message = "applies to host paths, and to volumes without a driver; remove it";
        item.invalid(report, message);
    }
    if let Some(item) = fields.get("per_replica")
        && options.per_replica
        && options.external
    {
        item.invalid(
            report,
            "can't be used with external, since further copies are created; remove one",
        );
    }
    options
}

fn subpath(item: &Item<'_>, source: &VolumeSource, report: &mut Diagnostics) -> Option<String> {
    let text = item.text(report, "a path in the volume, for example logs/web")?;
    let parts: Vec<&str> = text.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    let path = parts.join("/");
    if text.starts_with('/') || path_problem(&format!("/{path}")).is_some() {
        item.invalid(
            report,
            format!("{text:?} is not a path in the volume; use a relative one without .."),
        );
    } else if *source == VolumeSource::Own && !path.is_empty() {
        item.invalid(report, "applies to named volumes only; set source");
    }
    Some(path).filter(|path| !path.is_empty())
}

/// The path of a mount in a container, or of a link in the directory of a process.
pub(super) fn checked_target(
    item: &Item<'_>,
    path: String,
    process: bool,
    report: &mut Diagnostics,
) -> Option<String> {
    if process {
        if !is_relative(&path) {
            let message = "applies to containers only; for a process, use a path in its directory";
            item.invalid(report, format!("{path:?} {message}, for example data"));
        }
        return Some(path.trim_end_matches('/').to_owned());
    }
    if let Some(problem) = path_problem(&path) {
        item.invalid(report, problem);
        return None;
    }
    if path.trim_end_matches('/').is_empty() {
        item.invalid(report, "the task's root can't be a target; use a directory below it");
        return None;
    }
    Some(path)
}

fn checked_source(item: &Item<'_>, text: String, report: &mut Diagnostics) -> Option<VolumeSource> {
    if text.starts_with('/') {
        return match path_problem(&text) {
            Some(problem) => {
                item.invalid(report, problem);
                None
            }
            None => Some(VolumeSource::Path(text)),
        };
    }
    if text.starts_with(['.', '~']) {
        let message = format!("{text:?} is a relative path; use an absolute path on the node");
        item.invalid(report, message);
        return None;
    }
    if !is_volume_name(&text) {
        item.invalid(
            report,
            format!(
                "{text:?} is neither an absolute path nor a volume name; names use letters, \
                 digits, _, . and -"
            ),
        );
        return None;
    }
    Some(VolumeSource::Named(text))
}

fn read_short_form(
    item: &Item<'_>,
    process: bool,
    report: &mut Diagnostics,
) -> Option<VolumeMount> {
    let text = item.text(report, EXPECTED_ITEM)?;
    let mut parts = text.split(':');
    let source = parts.next().unwrap_or_default();
    let Some(target) = parts.next() else {
        let message = format!(
            "{text:?} has no source; use NAME:{text} or /HOST/PATH:{text}, or {{ type: volume, target: \
             {text} }} for a volume that ends with the task"
        );
        item.invalid(report, message);
        return None;
    };
    let mut read_only = false;
    let mut good = true;
    for option in parts.flat_map(|part| part.split(',')) {
        match option {
            "ro" => read_only = true,
            "rw" => read_only = false,
            _ => {
                item.invalid(
                    report,
                    format!("the option {option:?} is not supported; use ro or rw"),
                );
                good = false;
            }
        }
    }
    let source = checked_source(item, source.to_owned(), report);
    let target = checked_target(item, target.to_owned(), process, report);
    let mount = VolumeMount { source: source?, target: target?, read_only };
    good.then_some(mount)
}

fn read_long_form(
    item: &Item<'_>,
    options: &mut BTreeMap<String, String>,
    how: &mut BTreeMap<String, MountOptions>,
    process: bool,
    report: &mut Diagnostics,
) -> Option<VolumeMount> {
    let fields = item.fields(report, EXPECTED_ITEM)?;
    fields.check_keys(report, keys::VOLUME, &[]);
    let kind = match fields.get("type") {
        Some(kind) => {
            let text = kind.text(report, "bind, volume or tmpfs")?;
            if !["bind", "volume", "tmpfs"].contains(&text.as_str()) {
                report_unknown_value(&kind, report, &text, &["bind", "volume", "tmpfs"]);
                return None;
            }
            Some(text)
        }
        None => None,
    };
    let target = match fields.get("target") {
        Some(target) => {
            let path = target.text(report, "an absolute path")?;
            checked_target(&target, path, process, report)
        }
        None => {
            fields.missing(report, "target", "set the path inside the task");
            None
        }
    };
    let read_only = fields.get("read_only").and_then(|item| item.boolean(report)).unwrap_or(false);
    let source = match (kind.as_deref(), fields.get("source")) {
        (Some("tmpfs"), Some(source)) => {
            source.invalid(report, "a tmpfs has no source; remove it");
            None
        }
        (Some("tmpfs"), None) => Some(VolumeSource::Tmpfs),
        (Some("volume"), None) => Some(VolumeSource::Own),
        (_, None) => {
            fields.missing(report, "source", "set a path on the host, or a volume name");
            None
        }
        (kind, Some(item)) => {
            let text = item.text(report, "a path or a name")?;
            let source = checked_source(&item, text, report);
            match (kind, &source) {
                (Some("bind"), Some(VolumeSource::Named(_))) => {
                    item.invalid(report, "type: bind needs an absolute path; or use type: volume");
                    None
                }
                (Some("volume"), Some(VolumeSource::Path(_))) => {
                    item.invalid(report, "type: volume needs a name; or use type: bind");
                    None
                }
                _ => source,
            }
        }
    };
    let source = source?;
    let target = target?;
    if let Some(item) = fields.get("tmpfs") {
        if source != VolumeSource::Tmpfs {
            item.invalid(report, "applies to type: tmpfs only; remove it");
        }
        let given = long_tmpfs(&item, report).filter(|given| !given.is_empty());
        options.extend(given.map(|given| (target.clone(), given)));
    }
    let given = mount_options(&fields, &source, report);
    if given != MountOptions::default() {
        how.insert(target.clone(), given);
    }
    Some(VolumeMount { source, target, read_only })
}
