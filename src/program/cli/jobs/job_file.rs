//! Reads job files and validates all of them before any is submitted.

mod env_files;
mod projects;
#[cfg(test)]
mod variable_tests;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use clap::Args;

use self::env_files::EnvFiles;
use self::projects::{ComposeTarget, DotEnvRefusal, check_dot_env, check_project};
use super::compose::{self, ComposeFlags, ComposeInput};
use crate::common::context::Context;
use crate::common::failure::{Exit, Failure};
use crate::common::output::format::{count, printable};
use crate::common::output::note;
use crate::common::problems::problem_lines;
use crate::common::target::ProjectFlag;
use crate::jobfile::compose::{Application, ComposeFile, is_compose};
use crate::jobfile::{self, FileListing, FileLoader, Format, MissingValues};
use crate::limits::JOB_FILE_BYTES_MAX;
use crate::model::jobs::job::JobSpec;
use crate::model::name::{JobId, ProjectName};
use crate::model::proxies::expose::ExposeSpec;
use crate::model::values::problem::Problem;
use crate::model::values::text::decode;
use crate::view::encoding::problem::FieldProblem;
use crate::view::images::ImageTargets;

/// Flags of all commands that read job files or Compose files.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct FileFlags {
    /// Read this file wherever .env would be read; repeat for more [default: COMPOSE_ENV_FILES]
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    /// Accept files that name several projects, although ORCH_PROJECT or the context names one
    #[arg(long)]
    several_projects: bool,
}

/// A valid job file.
#[derive(Debug, Clone)]
pub(crate) struct JobFile {
    /// The file's name in messages.
    pub(crate) name: String,
    pub(crate) text: String,
    pub(crate) format: Format,
    pub(crate) jobs: Vec<JobSpec>,
}

impl JobFile {
    pub(super) fn is_compose(&self) -> bool {
        self.jobs.iter().flat_map(JobSpec::all_tasks).any(|task| task.is_compose())
    }
}

/// Valid files.
#[derive(Debug)]
pub(crate) struct JobFiles {
    pub(crate) files: Vec<JobFile>,
    /// The application that the Compose files among them define together.
    pub(crate) application: Option<Application>,
    /// What jobs lack because its source is missing on this machine.
    pub(crate) missing: BTreeMap<JobId, MissingValues>,
    pub(crate) dot_env_refusal: Option<DotEnvRefusal>,
    /// What the cluster has of the application, if it was asked.
    pub(crate) targets: ImageTargets,
    /// The path of the first file.
    pub(crate) first: PathBuf,
}

/// All files, or the problems of all of them. Jobs without a project get that of the flag. Without
/// paths, it reads the Compose files of the current directory. It asks no cluster.
pub(super) fn read_all(
    paths: &[PathBuf],
    flag: &ProjectFlag,
    compose: &ComposeFlags,
) -> Result<JobFiles, Failure> {
    Inputs::read(paths, flag, compose)?.finish(flag, compose, None)
}

/// The same for a cluster, which decides what the flags and files of an application leave open.
pub(super) async fn read_for_cluster(
    paths: &[PathBuf],
    flag: &ProjectFlag,
    compose: &ComposeFlags,
    context: &Context,
) -> Result<JobFiles, Failure> {
    let inputs = Inputs::read(paths, flag, compose)?;
    let targets = match &inputs.compose {
        Some(input) => Some(input.targets(context).await).transpose(),
        None => Ok(None),
    };
    // The problems of the files come first.
    let found = inputs.finish(flag, compose, targets.as_ref().ok().and_then(Option::as_ref))?;
    Ok(JobFiles { targets: targets?.unwrap_or_default(), ..found })
}

/// The files of a command, before its Compose files are translated.
struct Inputs {
    files: Vec<JobFile>,
    /// The projects that those name.
    named: Vec<ProjectName>,
    compose: Option<ComposeInput>,
    failures: Vec<Failure>,
    /// The `.env` that the Compose files read.
    dot_env: Option<PathBuf>,
    local: LocalFiles,
    first: PathBuf,
}

impl Inputs {
    fn read(paths: &[PathBuf], flag: &ProjectFlag, flags: &ComposeFlags) -> Result<Self, Failure> {
        let project = &flag.project().cloned().unwrap_or_default();
        let mut files = Vec::new();
        let mut failures = Vec::new();
        let mut of_compose = Vec::new();
        let mut named = Vec::new();
        let env_files = Rc::new(EnvFiles::choose(&flags.files.env_file)?);
        let local = LocalFiles { env_files, ..LocalFiles::default() };
        let discovered = paths.is_empty().then(|| compose::discover(&local)).transpose()?;
        let paths = discovered.as_ref().map_or(paths, |found| &found.paths);
        for path in paths {
            match read(path, project, &local) {
                Ok(InputFile::Jobs(file, projects)) => {
                    files.push(file);
                    named.extend(projects);
                }
                Ok(InputFile::Compose(file)) => of_compose.push((path.clone(), file)),
                Err(failure) => failures.push(failure),
            }
        }
        let misplaced = [
            ("--only", !flags.only.is_empty()),
            ("--build", flags.build && of_compose.is_empty()),
            ("--spread", flags.spread.is_some() && of_compose.is_empty()),
            ("--send-files", flags.send_files.is_some() && of_compose.is_empty()),
        ];
        if let Some(JobFile { name, .. }) = files.first()
            && let Some((flag, _)) = misplaced.iter().find(|(_, is_misplaced)| *is_misplaced)
        {
            let what =
                format!("{flag} applies to Compose files, and {name} is a job file; remove one");
            return Err(Failure::usage(what));
        }
        let beside = of_compose.first().map(|(path, _)| path.with_file_name(".env"));
        let mut dot_envs =
            discovered.as_ref().map(|_| PathBuf::from(".env")).into_iter().chain(beside);
        // Names alone take no variables into a project.
        let is_read = local.env_files.is_empty() && !flags.names_only;
        let dot_env = dot_envs.find(|path| is_read && path.exists() && !path.is_dir());
        let first = of_compose.first().map(|(path, _)| path).or(paths.first()).cloned();
        let mut compose = None;
        if !of_compose.is_empty() {
            match ComposeInput::new(of_compose, discovered.as_ref(), flag, flags, &local) {
                Ok(input) => compose = Some(input),
                Err(failure) => failures.push(failure),
            }
        }
        Ok(Self {
            files,
            named,
            compose,
            failures,
            dot_env,
            local,
            first: first.unwrap_or_default(),
        })
    }

    fn finish(
        self,
        flag: &ProjectFlag,
        flags: &ComposeFlags,
        targets: Option<&ImageTargets>,
    ) -> Result<JobFiles, Failure> {
        let Self { mut files, named, compose, mut failures, dot_env, local, first } = self;
        let application = compose.map(|input| input.translate(targets)).transpose();
        let application = application.map_err(|failure| failures.push(failure)).unwrap_or_default();
        if !failures.is_empty() {
            return Err(joined(failures));
        }
        let target = application.as_ref().map(|(file, application)| ComposeTarget {
            name: &file.name,
            application,
            dot_env,
        });
        check_project(&files, &named, target.as_ref(), flag, flags.files.several_projects)?;
        let dot_env_refusal = target.map_or(Ok(None), |target| check_dot_env(&target, flag))?;
        let (file, application) = application.unzip();
        files.extend(file);
        check_unique_names(&files)?;
        check_unique_routes(&files)?;
        let missing = local.missing.take();
        Ok(JobFiles {
            files,
            application,
            missing,
            dot_env_refusal,
            targets: ImageTargets::default(),
            first,
        })
    }
}

fn joined(mut failures: Vec<Failure>) -> Failure {
    if failures.len() == 1 {
        return failures.remove(0);
    }
    let details =
        failures.iter().map(|failure| format!("{}\n{}", failure.message, failure.details));
    let what = format!(
        "{} have problems; nothing was changed",
        count(failures.len() as u64, "file", "files")
    );
    Failure::failed(what).details(Vec::from_iter(details).join("\n"))
}

/// Refuses a job that is defined twice: the second definition would undo the first.
fn check_unique_names(files: &[JobFile]) -> Result<(), Failure> {
    let mut first = BTreeMap::new();
    for file in files {
        for job in &file.jobs {
            if let Some(other) = first.insert(job.id(), &file.name) {
                let what = format!("job {} is defined in {other} and {}", job.id(), file.name);
                return Err(Failure::failed(format!("{what}; nothing was changed")));
            }
        }
    }
    Ok(())
}

/// Refuses two jobs that expose the same host, path or port on proxies: only the first could be
/// submitted.
fn check_unique_routes(files: &[JobFile]) -> Result<(), Failure> {
    let mut first = BTreeMap::new();
    for job in files.iter().flat_map(|file| &file.jobs) {
        for place in job.expose.values().flat_map(ExposeSpec::route_keys) {
            if let Some(other) = first.insert(place.clone(), job.id())
                && other != job.id()
            {
                let what = format!("jobs {other} and {} are both exposed as {place}", job.id());
                return Err(Failure::failed(format!("{what}; nothing was changed"))
                    .hint("choose another host, path or port for one of them"));
            }
        }
    }
    Ok(())
}

/// The job-file key whose files are read on this machine.
const ENV_FILE: &str = "env_file";

/// Resolves a job file's references on this machine.
#[derive(Clone, Default)]
pub(crate) struct LocalFiles {
    /// The job file's directory; empty: the current one.
    pub(crate) directory: PathBuf,
    pub(crate) env_files: Rc<EnvFiles>,
    /// Shared by the loaders of one command.
    missing: Rc<RefCell<BTreeMap<JobId, MissingValues>>>,
}

impl LocalFiles {
    /// The loader for another file of the same command.
    pub(super) fn in_directory(&self, directory: PathBuf) -> Self {
        Self { directory, ..self.clone() }
    }

    /// Whether a path is a `.env` in whose place the user has chosen other files.
    pub(crate) fn is_replaced(&self, path: &str) -> bool {
        self.env_files.replaces(&self.directory, path)
    }
}

impl FileLoader for LocalFiles {
    fn bytes(&self, path: &str) -> Result<Option<Vec<u8>>, String> {
        if self.is_replaced(path) {
            return Ok(Some(self.env_files.text().into_bytes()));
        }
        match bytes(&self.directory.join(path), false) {
            Ok(bytes) if bytes.len() > JOB_FILE_BYTES_MAX => {
                Err(format!("it has more than {JOB_FILE_BYTES_MAX} bytes"))
            }
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            // Virtual environments of Python often have this name.
            Err(_) if Path::new(path).ends_with(".env") && self.directory.join(path).is_dir() => {
                Ok(None)
            }
            Err(error) => Err(error.to_string()),
        }
    }

    fn directory(&self) -> String {
        let here =
            if self.directory.as_os_str().is_empty() { Path::new(".") } else { &self.directory };
        let found = std::fs::canonicalize(here).or_else(|_| std::path::absolute(here));
        found.unwrap_or_else(|_| here.to_owned()).display().to_string()
    }

    fn list_files(&self, path: &str) -> FileListing {
        self.list_visible_files(path, &[])
    }

    fn list_visible_files(&self, path: &str, hidden: &[&str]) -> FileListing {
        if self.is_replaced(path) {
            return FileListing::Files(vec![(String::new(), false)]);
        }
        compose::list_files(&self.directory.join(path), hidden)
    }

    fn name_of(&self, path: &str) -> String {
        if self.is_replaced(path) { self.env_files.name() } else { path.to_owned() }
    }

    fn report_missing(&self, job: JobId, missing: MissingValues) {
        self.missing.borrow_mut().insert(job, missing);
    }

    fn variable(&self, name: &str) -> Option<String> {
        std::env::var(name).ok()
    }

    fn warn(&self, text: String) {
        note(&format!("warning: {}", printable(&text)));
    }
}

/// A file, by its detected kind.
enum InputFile {
    /// With the projects that it names.
    Jobs(JobFile, Vec<ProjectName>),
    Compose(ComposeFile),
}

/// The text of a file; `name` is for messages.
pub(crate) fn text_of(path: &Path, stdin: bool, name: &str) -> Result<String, Failure> {
    let bytes = bytes(path, stdin).map_err(|error| {
        let failure = Failure::failed(format!("can't read {name}: {error}"));
        match error.kind() {
            std::io::ErrorKind::NotFound => {
                failure.hint("check the path; relative paths start at the current directory")
            }
            _ => failure,
        }
    })?;
    if bytes.len() > JOB_FILE_BYTES_MAX {
        return Err(Failure::failed(format!(
            "{name} is too large; the maximum for a job file is {JOB_FILE_BYTES_MAX} bytes"
        )));
    }
    decode(&bytes).map_err(|why| Failure::failed(format!("{name} {why}; nothing was changed")))
}

/// `-` is stdin, whose format is detected from its text.
fn read(path: &Path, project: &ProjectName, local: &LocalFiles) -> Result<InputFile, Failure> {
    let stdin = path == Path::new("-");
    let name = if stdin { "stdin".to_owned() } else { path.display().to_string() };
    let text = text_of(path, stdin, &name)?;
    let format = if stdin { Format::of_text(&text) } else { Format::of_file_name(&name) };
    if format != Format::Toml && is_compose(&text) {
        return Ok(InputFile::Compose(ComposeFile { name, text }));
    }
    let parent = if stdin { None } else { path.parent() };
    let directory = parent.map(Path::to_owned).unwrap_or_default();
    let named = jobfile::named_projects(&text, format);
    match jobfile::read_with_loader(
        Some(Box::new(local.in_directory(directory))),
        &text,
        format,
        project,
    ) {
        // The API can't read the file's own files, so that it gets their contents.
        Ok(jobs) if text.contains(ENV_FILE) => {
            let whole = jobs.iter().map(crate::jobfile::writer::with_secrets).collect::<Vec<_>>();
            let text = serde_json::Value::from(whole).to_string();
            Ok(InputFile::Jobs(JobFile { name, text, format: Format::Json, jobs }, named))
        }
        Ok(jobs) => Ok(InputFile::Jobs(JobFile { name, text, format, jobs }, named)),
        Err(problems) => Err(to_failure(&name, &text, problems)),
    }
}

/// The error for a file with these problems.
pub(crate) fn to_failure(name: &str, text: &str, problems: Vec<Problem>) -> Failure {
    let problems: Vec<FieldProblem> = problems.into_iter().map(Into::into).collect();
    let number = count(problems.len() as u64, "problem", "problems");
    Failure::new(Exit::FAILED, format!("{name} has {number}; nothing was changed"))
        .details(problem_lines(name, Some(text), &problems))
}

fn bytes(path: &Path, stdin: bool) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    // One byte more than allowed, to detect files that are too large.
    let max = JOB_FILE_BYTES_MAX as u64 + 1;
    if stdin {
        std::io::stdin().lock().take(max).read_to_end(&mut bytes)?;
    } else {
        std::fs::File::open(path)?.take(max).read_to_end(&mut bytes)?;
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(text: &str, name: &str) -> (tempfile::TempDir, PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(name);
        std::fs::write(&path, text).unwrap();
        (dir, path)
    }

    #[test]
    fn problems_show_their_line() {
        let (_dir, path) = write("job: web\nimag: nginx\nimage: b\nreplicas: x\n", "web.yaml");
        let failure =
            read_all(&[path], &ProjectFlag::default(), &ComposeFlags::default()).unwrap_err();
        assert_eq!(failure.exit, Exit::FAILED);
        assert!(failure.message.ends_with("has 2 problems; nothing was changed"), "{failure}");
        let lines: Vec<&str> = failure.details.lines().collect();
        assert!(lines[0].contains("web.yaml:2:1: imag: unknown key"), "{lines:?}");
        assert_eq!(lines[1..3], ["    2 | imag: nginx", "      | ^"]);
        assert_eq!(lines[4..6], ["    4 | replicas: x", "      |           ^"]);
    }

    #[test]
    fn all_files_are_checked_before_any_is_sent() {
        let (_one, bad) = write("job: X\nimage: a\n", "bad.yaml");
        let (_two, worse) = write("{", "worse.json");
        let (_three, good) = write("job: a\nimage: b\n", "good.yaml");
        let failure = read_all(
            &[bad, good.clone(), worse],
            &ProjectFlag::default(),
            &ComposeFlags::default(),
        )
        .unwrap_err();
        assert!(failure.message.starts_with("2 files"), "{failure}");
        assert!(
            failure.details.contains("bad.yaml:1:6") && failure.details.contains("worse.json:1:1")
        );
        let shop = ProjectFlag { project: Some("shop".parse().unwrap()) };
        let files = read_all(&[good], &shop, &ComposeFlags::default()).unwrap();
        assert_eq!(files.files[0].jobs[0].id().to_string(), "shop/a");
        let (_own, elsewhere) = write("job: a\nimage: b\nproject: desk\n", "desk.yaml");
        let refused = read_all(&[elsewhere], &shop, &ComposeFlags::default()).unwrap_err();
        assert!(refused.message.contains("project: desk") && refused.exit == Exit::USAGE);
        let (_four, again) = write("job: a\nimage: c\n", "again.yaml");
        let (_five, other) = write("job: a\nimage: b\n", "other.yaml");
        let twice = read_all(&[again, other], &ProjectFlag::default(), &ComposeFlags::default())
            .unwrap_err();
        assert!(twice.message.contains("job a is defined in"), "{twice}");
        let missing = read_all(
            &["/nowhere/at-all.yaml".into()],
            &ProjectFlag::default(),
            &ComposeFlags::default(),
        );
        assert_eq!(missing.unwrap_err().exit, Exit::FAILED);
    }

    #[test]
    fn variables_may_have_carriage_returns_and_dot_env_may_be_a_directory() {
        let (dir, _) = write("A=1\rB=2\r", "a.env");
        std::fs::create_dir(dir.path().join(".env")).unwrap();
        let here = LocalFiles::default().in_directory(dir.path().to_owned());
        assert_eq!(here.file("a.env"), Ok(Some("A=1\nB=2\n".to_owned())));
        assert_eq!(here.file(".env"), Ok(None));
    }

    #[test]
    fn spread_is_only_for_compose_files() {
        let flags = ComposeFlags { spread: Some(true), ..ComposeFlags::default() };
        let (_one, job) = write("job: a\nimage: b\n", "a.yaml");
        let refused = read_all(&[job], &ProjectFlag::default(), &flags).unwrap_err();
        assert!(refused.message.starts_with("--spread applies"), "{refused}");
        let (_two, file) = write("name: shop\nservices: { a: { image: b } }\n", "compose.yaml");
        let found = read_all(&[file], &ProjectFlag::default(), &flags).unwrap();
        let sent = jobfile::read(&found.files[0].text, Format::Json).unwrap();
        assert!(sent[0].cluster_task().is_some());
    }
}
