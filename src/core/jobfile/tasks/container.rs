//! Reads a container's engine and host settings: names, runtime, security, logging, and files whose
//! contents come with the job.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::keys;
use crate::limits::{JOB_CONFIG_BYTES_MAX, TASK_OPTION_ITEMS_MAX};
use crate::model::configuration::{Template, Templates};
use crate::model::jobs::job::{ConfigFile, Logging, TaskOptions};
use crate::syntax::reader::{Diagnostics, Fields, Item, report_unknown_value};
use crate::syntax::tree::Value;
use crate::tasks::options::{is_host_name, not_a_word};
use crate::tasks::task::{MapKind, text_map};
use crate::tasks::templates;
use crate::tasks::validate::{is_volume_name, path_problem};

/// Internal.
const PERMISSION_BITS: u32 = 0o7777;

/// Adds the files to the other options.
pub(crate) fn read(
    fields: &Fields<'_>,
    options: TaskOptions,
    process: bool,
    report: &mut Diagnostics,
) -> TaskOptions {
    let files = fields.get("config").map(|item| config(&item, process, report)).unwrap_or_default();
    let made = files.iter().filter_map(|(path, (_, made))| Some((path.clone(), made.clone()?)));
    TaskOptions {
        templates: Templates { files: made.collect(), ..Templates::default() },
        config: files.into_iter().map(|(path, (file, _))| (path, file)).collect(),
        ..options
    }
}

pub(super) fn hostname(item: &Item<'_>, report: &mut Diagnostics) -> Option<String> {
    let name = item.text(report, "a host name")?;
    if !is_host_name(&name) {
        item.invalid(report, format!("{name:?} is not a valid host name"));
    }
    Some(name)
}

pub(crate) fn runtime(item: &Item<'_>, report: &mut Diagnostics) -> Option<String> {
    let name = item.text(report, "a runtime of the engine, for example runsc")?;
    match not_a_word(&name) {
        Some(problem) => {
            item.invalid(report, problem);
            None
        }
        None => Some(name),
    }
}

/// Reads a namespace mode. Namespaces of other jobs' containers can't be shared, since those start
/// and stop independently.
pub(super) fn namespace_mode(
    item: &Item<'_>,
    known: &[&str],
    report: &mut Diagnostics,
) -> Option<String> {
    let text = item.text(report, "host")?;
    if known.contains(&text.as_str()) {
        return Some(text);
    }
    if text.starts_with("service:") || text.starts_with("container:") {
        let message = format!(
            "{text:?} is not possible: each container has its own; use {}",
            known.join(", ")
        );
        item.invalid(report, message);
    } else {
        report_unknown_value(item, report, &text, known);
    }
    None
}

pub(super) fn security(item: &Item<'_>, report: &mut Diagnostics) -> Vec<String> {
    let wanted = "a list, for example [ \"no-new-privileges:true\" ]";
    let items = item.list_or_one(report, TASK_OPTION_ITEMS_MAX, wanted);
    let mut options = Vec::new();
    for item in items.unwrap_or_default() {
        let Some(text) = item.text(report, "an option") else { continue };
        if text.is_empty() || text.len() > JOB_CONFIG_BYTES_MAX {
            let max = JOB_CONFIG_BYTES_MAX;
            item.invalid(report, format!("must have 1 to {max} bytes"));
        }
        options.push(text);
    }
    options
}

pub(super) fn logging(item: &Item<'_>, report: &mut Diagnostics) -> Option<Logging> {
    let fields = item.fields(report, "a map, for example { driver: journald }")?;
    fields.check_keys(report, keys::LOGGING, &[]);
    let driver = match fields.get("driver") {
        Some(item) => item.text(report, "a driver, for example journald")?,
        None => "json-file".to_owned(),
    };
    let options = fields.get("options").map(|item| text_map(&item, MapKind::Labels, report));
    Some(Logging { driver, options: options.unwrap_or_default() })
}

/// A file, and the template of its contents if it has one.
type File = (ConfigFile, Option<Template>);

fn config(item: &Item<'_>, process: bool, report: &mut Diagnostics) -> BTreeMap<String, File> {
    let mut files = BTreeMap::new();
    let wanted = "a map, for example { /etc/app.conf: \"debug = true\" }";
    let Some(fields) = item.fields(report, wanted) else { return files };
    if fields.len() > TASK_OPTION_ITEMS_MAX {
        let count = fields.len();
        item.invalid(
            report,
            format!("{count} files exceed the maximum of {TASK_OPTION_ITEMS_MAX}"),
        );
        return files;
    }
    for (path, at, item) in fields.each() {
        let problem = if process {
            (!is_volume_name(path)).then(|| {
                format!(
                    "{path:?} is not possible for a process, which finds its files in $ORCH_CONFIG; \
                     use a name, for example app.yaml, or set image"
                )
            })
        } else {
            path_problem(path).or_else(|| {
                path.ends_with('/').then(|| format!("{path:?} is a directory; add the file's name"))
            })
        };
        if let Some(problem) = problem {
            report.add(at, &item.path, problem);
        } else if let Some(file) = file(&item, report) {
            files.insert(path.to_owned(), file);
        }
    }
    files
}

fn file(item: &Item<'_>, report: &mut Diagnostics) -> Option<File> {
    let plain = |content| ConfigFile {
        content,
        base64: false,
        secret: false,
        mode: ConfigFile::mode_default(),
        uid: 0,
        gid: 0,
    };
    let Value::Map(_) = &item.node.value else {
        let content = item.text(report, "the file's contents, or a map")?;
        return Some((validate_file(item, plain(content), report)?, None));
    };
    let fields = item.fields(report, "a map")?;
    fields.check_keys(report, keys::CONFIG, &[]);
    let Some(given) = fields.one_of(report, &["content", "secret", "template", "var"]) else {
        fields.missing(report, "content", "set the file's contents, or secret, template or var");
        return None;
    };
    let is_made = fields.get("template").or(fields.get("var")).is_some();
    if let Some(item) = fields.get(if is_made { "encoding" } else { "on_change" }) {
        let with = if is_made { "content and secret" } else { "template and var" };
        item.invalid(report, format!("applies to {with} only; remove it"));
    }
    let (mut file, template) = if is_made {
        (plain(String::new()), Some(templates::read(&fields, report)?))
    } else {
        (plain(given.text(report, "the file's contents")?), None)
    };
    file.secret = fields.get("secret").is_some();
    if let Some(encoding) = fields.get("encoding") {
        let text = encoding.text(report, "base64")?;
        if text != "base64" {
            report_unknown_value(&encoding, report, &text, &["base64"]);
        }
        file.base64 = true;
    }
    if let Some(mode) = fields.get("mode") {
        file.mode = permissions(&mode, report)?;
    }
    let mut owner = |key: &str| {
        let item = fields.get(key)?;
        item.number_u32(report, 0..=u32::MAX - 1)
    };
    (file.uid, file.gid) = (owner("uid").unwrap_or(0), owner("gid").unwrap_or(0));
    Some((validate_file(&given, file, report)?, template))
}

fn validate_file(
    item: &Item<'_>,
    file: ConfigFile,
    report: &mut Diagnostics,
) -> Option<ConfigFile> {
    let size = if file.base64 && file.content != crate::values::HIDDEN {
        let Ok(bytes) = STANDARD.decode(&file.content) else {
            item.invalid_as_written(report, "is not valid Base64");
            return None;
        };
        bytes.len()
    } else {
        file.content.len()
    };
    if size > JOB_CONFIG_BYTES_MAX {
        let message = format!("has {size} bytes; the maximum is {JOB_CONFIG_BYTES_MAX}");
        item.invalid_as_written(report, message);
        return None;
    }
    Some(file)
}

/// Reads permissions as an octal number: `0440`, `440` and `0o440` are the same.
pub(crate) fn permissions(item: &Item<'_>, report: &mut Diagnostics) -> Option<u32> {
    let text = item.text(report, "an octal number, for example 0440")?;
    let digits = text.trim_start_matches("0o");
    let mode = u32::from_str_radix(digits, 8).ok().filter(|mode| *mode <= PERMISSION_BITS);
    if mode.is_none() {
        item.invalid(report, format!("{text:?} is not an octal number, for example 0440"));
    }
    mode
}
