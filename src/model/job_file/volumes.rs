//! Reads volumes, in Compose's short and long forms.

use std::collections::BTreeMap;

use super::container::permissions;
use super::keys;
use super::reader::{Fields, Item, Report, word};
use super::task::{Texts, text_map};
use super::tree::Value;
use super::words::{is_volume_name, path_problem};
use crate::limits::VOLUMES_MAX;
use crate::model::job::{MountOptions, VolumeMount, VolumeSource};

const WANTED: &str = "a list, for example [ \"/srv/data:/data\", \"cache:/cache:ro\" ]";
const WANTED_ONE: &str =
    "a volume, for example \"/srv/data:/data\" or { source: cache, target: /cache }";

/// The volumes of a task, with their options by their path.
#[derive(Debug, Default)]
pub(super) struct Volumes {
    pub(super) list: Vec<VolumeMount>,
    /// Those in memory.
    pub(super) tmpfs: BTreeMap<String, String>,
    /// Host paths and volumes of the engine.
    pub(super) options: BTreeMap<String, MountOptions>,
}

/// Reads `volumes` and `tmpfs`.
pub(super) fn read(
    volumes: Option<&Item<'_>>,
    tmpfs: Option<&Item<'_>>,
    report: &mut Report,
) -> Volumes {
    let mut mounts = Vec::new();
    let (mut options, mut how) = (BTreeMap::new(), BTreeMap::new());
    let mut targets: BTreeMap<String, String> = BTreeMap::new();
    let mut add = |item: &Item<'_>, mount: VolumeMount, report: &mut Report| {
        let target = mount.target.trim_end_matches('/').to_owned();
        if let Some(other) = targets.insert(target, item.path.clone()) {
            let message = format!("{} is already the target of {other}; use another", mount.target);
            item.wrong(report, message);
        } else {
            mounts.push(mount);
        }
    };
    let items = volumes.and_then(|item| item.list(report, VOLUMES_MAX, WANTED));
    for item in items.unwrap_or_default() {
        let mount = match &item.node.value {
            Value::Map(_) => long(&item, &mut options, &mut how, report),
            _ => short(&item, report),
        };
        if let Some(mount) = mount {
            add(&item, mount, report);
        }
    }
    let wanted = "a path, for example /run";
    let items = tmpfs.and_then(|item| item.list_or_one(report, VOLUMES_MAX, wanted));
    for item in items.unwrap_or_default() {
        let Some(text) = item.text(report, wanted) else { continue };
        let (path, given) = text.split_once(':').unwrap_or((&text, ""));
        let (source, given) = (VolumeSource::Tmpfs, given.split(',').filter(|o| !o.is_empty()));
        if let Some(target) = checked_target(&item, path.to_owned(), report) {
            let (given, read_only) = tmpfs_options(&item, given, report);
            if !given.is_empty() {
                options.insert(target.clone(), given);
            }
            add(&item, VolumeMount { source, target, read_only }, report);
        }
    }
    Volumes { list: mounts, tmpfs: options, options: how }
}

/// Options of a tmpfs without a value; see mount(8).
const TMPFS_WORDS: [&str; 18] = [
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
    report: &mut Report,
) -> (String, bool) {
    let (mut kept, mut read_only) = (Vec::new(), false);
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
            None if TMPFS_WORDS.contains(&key) => kept.push(option),
            Some(value) if TMPFS_VALUES.contains(&key) && is_value(value) => kept.push(option),
            Some(value) if TMPFS_VALUES.contains(&key) => {
                item.wrong(report, format!("{value:?} is not a valid {key}"));
            }
            _ => {
                let known = [&TMPFS_WORDS[..], &TMPFS_VALUES[..]].concat();
                word(item, report, key, &known);
            }
        }
    }
    (kept.join(","), read_only)
}

/// Reads the options of a tmpfs in its long form.
fn long_tmpfs(item: &Item<'_>, report: &mut Report) -> Option<String> {
    let fields = item.fields(report, "a map, for example { size: 64m }")?;
    fields.check_keys(report, keys::TMPFS, &[]);
    let mut kept = Vec::new();
    if let Some(size) = fields.get("size") {
        kept.push(format!("size={}", size.bytes_of_compose(report, 1)?));
    }
    if let Some(mode) = fields.get("mode") {
        kept.extend(permissions(&mode, report).map(|mode| format!("mode={mode:o}")));
    }
    if let Some(others) = fields.get("options") {
        let text = others.text(report, "options, for example \"uid=1000,exec\"")?;
        let (given, read_only) = tmpfs_options(&others, text.split(','), report);
        if read_only {
            others.wrong(report, "has ro; use read_only: true beside type");
        }
        kept.push(given);
    }
    Some(kept.join(","))
}

const PROPAGATION: [&str; 6] = ["private", "rprivate", "shared", "rshared", "slave", "rslave"];

fn mount_options(fields: &Fields<'_>, source: &VolumeSource, report: &mut Report) -> MountOptions {
    let mut options = MountOptions::default();
    let is_path = matches!(source, VolumeSource::Path(_));
    let is_volume = matches!(source, VolumeSource::Named(_) | VolumeSource::Own);
    for (key, kind, fits) in [("bind", "bind", is_path), ("volume", "volume", is_volume)] {
        if let Some(item) = fields.get(key).filter(|_| !fits) {
            item.wrong(report, format!("applies to type: {kind} only; remove it"));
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
                    item.wrong(report, problem);
                    None
                }
                None => Some(path.clone()),
            },
            _ => item.truth(report).filter(|create| *create).map(|_| "/".to_owned()),
        });
        options.propagation = bind.get("propagation").and_then(|item| {
            let text = item.text(report, "a mode, for example rslave")?;
            if !PROPAGATION.contains(&text.as_str()) {
                word(&item, report, &text, &PROPAGATION);
                return None;
            }
            Some(text)
        });
    }
    let volume = fields.get("volume").and_then(|item| item.fields(report, wanted));
    if let Some(volume) = volume {
        volume.check_keys(report, keys::VOLUME_OF_ENGINE, &[]);
        options.no_copy = volume.get("nocopy").and_then(|item| item.truth(report)).unwrap_or(false);
        options.subpath = volume.get("subpath").and_then(|item| subpath(&item, source, report));
        options.external =
            volume.get("external").and_then(|item| item.truth(report)).unwrap_or(false);
        options.driver = volume.get("driver").and_then(|item| item.text(report, "a driver"));
        let given = volume.get("driver_opts");
        let given = given.map(|item| text_map(&item, Texts::Sysctls, report));
        options.driver_opts = given.unwrap_or_default();
    }
    options
}

fn subpath(item: &Item<'_>, source: &VolumeSource, report: &mut Report) -> Option<String> {
    let text = item.text(report, "a path in the volume, for example logs/web")?;
    let parts: Vec<&str> = text.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    let path = parts.join("/");
    if text.starts_with('/') || path_problem(&format!("/{path}")).is_some() {
        item.wrong(
            report,
            format!("{text:?} is not a path in the volume; use a relative one without .."),
        );
    } else if *source == VolumeSource::Own && !path.is_empty() {
        item.wrong(report, "applies to named volumes only; set source");
    }
    Some(path).filter(|path| !path.is_empty())
}

fn checked_target(item: &Item<'_>, path: String, report: &mut Report) -> Option<String> {
    if let Some(problem) = path_problem(&path) {
        item.wrong(report, problem);
        return None;
    }
    if path.trim_end_matches('/').is_empty() {
        item.wrong(report, "the task's root can't be a target; use a directory below it");
        return None;
    }
    Some(path)
}

fn checked_source(item: &Item<'_>, text: String, report: &mut Report) -> Option<VolumeSource> {
    if text.starts_with('/') {
        return match path_problem(&text) {
            Some(problem) => {
                item.wrong(report, problem);
                None
            }
            None => Some(VolumeSource::Path(text)),
        };
    }
    if text.starts_with(['.', '~']) {
        let message = format!("{text:?} is a relative path; use an absolute path on the node");
        item.wrong(report, message);
        return None;
    }
    if !is_volume_name(&text) {
        item.wrong(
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

fn short(item: &Item<'_>, report: &mut Report) -> Option<VolumeMount> {
    let text = item.text(report, WANTED_ONE)?;
    let mut parts = text.split(':');
    let source = parts.next().unwrap_or_default();
    let Some(target) = parts.next() else {
        let message = format!(
            "{text:?} has no source; use NAME:{text} or /HOST/PATH:{text}, or {{ type: volume, target: \
             {text} }} for a volume that ends with the task"
        );
        item.wrong(report, message);
        return None;
    };
    let mut read_only = false;
    let mut good = true;
    for option in parts.flat_map(|part| part.split(',')) {
        match option {
            "ro" => read_only = true,
            "rw" => read_only = false,
            _ => {
                item.wrong(report, format!("the option {option:?} is not supported; use ro or rw"));
                good = false;
            }
        }
    }
    let source = checked_source(item, source.to_owned(), report);
    let target = checked_target(item, target.to_owned(), report);
    let mount = VolumeMount { source: source?, target: target?, read_only };
    good.then_some(mount)
}

fn long(
    item: &Item<'_>,
    options: &mut BTreeMap<String, String>,
    how: &mut BTreeMap<String, MountOptions>,
    report: &mut Report,
) -> Option<VolumeMount> {
    let fields = item.fields(report, WANTED_ONE)?;
    fields.check_keys(report, keys::VOLUME, &[]);
    let kind = match fields.get("type") {
        Some(kind) => {
            let text = kind.text(report, "bind, volume or tmpfs")?;
            if !["bind", "volume", "tmpfs"].contains(&text.as_str()) {
                word(&kind, report, &text, &["bind", "volume", "tmpfs"]);
                return None;
            }
            Some(text)
        }
        None => None,
    };
    let target = match fields.get("target") {
        Some(target) => {
            let path = target.text(report, "an absolute path")?;
            checked_target(&target, path, report)
        }
        None => {
            fields.missing(report, "target", "set the path inside the task");
            None
        }
    };
    let read_only = fields.get("read_only").and_then(|item| item.truth(report)).unwrap_or(false);
    let source = match (kind.as_deref(), fields.get("source")) {
        (Some("tmpfs"), Some(source)) => {
            source.wrong(report, "a tmpfs has no source; remove it");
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
                    item.wrong(report, "type: bind needs an absolute path; or use type: volume");
                    None
                }
                (Some("volume"), Some(VolumeSource::Path(_))) => {
                    item.wrong(report, "type: volume needs a name; or use type: bind");
                    None
                }
                _ => source,
            }
        }
    };
    let (source, target) = (source?, target?);
    if let Some(item) = fields.get("tmpfs") {
        if source != VolumeSource::Tmpfs {
            item.wrong(report, "applies to type: tmpfs only; remove it");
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
