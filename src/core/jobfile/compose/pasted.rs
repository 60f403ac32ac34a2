//! Reads a Compose file that was sent to a server as text, with that of its `.env`. Never reads a
//! file or a variable of the server: what needs the user's directory is refused.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use super::load::normalize_path;
use super::network::is_external;
use super::{Application, ClusterFacts, ComposeFile, ComposeOptions, selection};
use crate::limits::JOB_FILE_PROBLEMS_MAX;
use crate::model::name::{JobId, ProjectName};
use crate::model::values::problem::Problem;
use crate::syntax::reader::Diagnostics;
use crate::syntax::tree::{Node, Value};
use crate::variables::loader::FileLoader;
use crate::variables::missing::MissingValues;

const RELATIVE: &str = "is a relative path, but a server does not have your directory; use a named \
                        volume, configs with content, or orch run";

#[derive(Clone)]
struct PastedLoader {
    dot_env: Option<String>,
    warnings: Rc<RefCell<Vec<String>>>,
    missing: Rc<RefCell<BTreeMap<JobId, MissingValues>>>,
}

impl FileLoader for PastedLoader {
    fn bytes(&self, path: &str) -> Result<Option<Vec<u8>>, String> {
        if normalize_path(path) == ".env" {
            return Ok(self.dot_env.clone().map(String::into_bytes));
        }
        // Not `None`: an optional file may exist where the user is.
        Err("a server reads no files; put its contents into this file, or use orch run".to_owned())
    }

    fn directory(&self) -> String {
        ".".to_owned()
    }

    fn variable(&self, _: &str) -> Option<String> {
        None
    }

    fn warn(&self, text: String) {
        let mut warnings = self.warnings.borrow_mut();
        if warnings.len() < JOB_FILE_PROBLEMS_MAX && !warnings.contains(&text) {
            warnings.push(text);
        }
    }

    fn report_missing(&self, job: JobId, missing: MissingValues) {
        self.missing.borrow_mut().insert(job, missing);
    }

    fn is_pasted(&self) -> bool {
        true
    }
}

/// A translated file.
#[derive(Debug)]
pub struct PastedFile {
    pub application: Application,
    /// What its jobs lack, since a variable is not set.
    pub missing: BTreeMap<JobId, MissingValues>,
}

/// Reads a file with the text of its `.env`, if it has one. Warnings are the first of its notes.
///
/// # Errors
/// All problems.
pub fn read(
    file: ComposeFile,
    dot_env: Option<String>,
    facts_of: impl FnOnce(ProjectName) -> Option<ClusterFacts>,
) -> Result<PastedFile, Vec<Problem>> {
    let warnings = Rc::new(RefCell::new(Vec::new()));
    let missing = Rc::default();
    let loader =
        PastedLoader { dot_env, warnings: Rc::clone(&warnings), missing: Rc::clone(&missing) };
    let files = vec![file];
    let project = super::project_of(&files, Box::new(loader.clone()), &ComposeOptions::default());
    let choice =
        ComposeOptions { cluster: project.and_then(facts_of), ..ComposeOptions::default() };
    let found = super::read(files, Box::new(loader), &choice);
    let mut application = found.map_err(|error| error.problems)?;
    application.notes.truncate(JOB_FILE_PROBLEMS_MAX);
    application.notes = [warnings.take(), application.notes].concat();
    Ok(PastedFile { application, missing: missing.take() })
}

/// Reports what only `orch run` can do, if the file is pasted; none if reading can't continue.
pub(super) fn check(
    tree: &Node,
    project: &str,
    choice: &ComposeOptions,
    report: &mut Diagnostics,
) -> Option<()> {
    if !report.loader.as_ref().is_some_and(|loader| loader.is_pasted()) {
        return Some(());
    }
    let section = |name: &str| tree.get(name).map(Node::entries).unwrap_or_default();
    for service in selection::active(section("services"), choice, report) {
        let field = |key: &str| format!("services.{}.{key}", service.key);
        if let Some(build) = service.value.get("build") {
            let message = "a server builds no images; replace it by image, or use orch run";
            report.add(build.at, &field("build"), message);
        }
        if let Some(Value::List(mounts)) = service.value.get("volumes").map(|node| &node.value) {
            for (i, mount) in mounts.iter().enumerate().filter(|(_, mount)| is_relative(mount)) {
                report.add(mount.at, &field(&format!("volumes[{i}]")), RELATIVE);
            }
        }
    }
    for volume in section("volumes") {
        let device = volume.value.get("driver_opts").and_then(|options| options.get("device"));
        if let Some(device) = device.filter(|device| is_relative(device)) {
            report.add(device.at, &format!("volumes.{}.driver_opts.device", volume.key), RELATIVE);
        }
    }
    for secret in section("secrets").iter().filter(|secret| !is_external(&secret.value)) {
        let message = "is stored only by orch run; add it to the project's secrets, and set \
                       external: true";
        report.add(secret.at, &format!("secrets.{}", secret.key), message);
    }
    if project.is_empty() {
        report.add(tree.at, "name", "is missing; add the project's name, for example name: shop");
        return None;
    }
    Some(())
}

/// Whether a path, or the source of a mount in either form, begins in a directory of the user.
fn is_relative(mount: &Node) -> bool {
    let Some(source) = mount.get("source").unwrap_or(mount).as_str() else { return false };
    let is_bind = mount.get("type").and_then(Node::as_str) == Some("bind");
    source.starts_with(['.', '~']) || (is_bind && !source.starts_with('/'))
}
