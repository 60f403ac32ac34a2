//! The manual and the README say what is so: links lead somewhere, commands parse, job files read, and
//! tables are made from the code.

mod examples;
mod limits;
mod tables;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use orch::manual::PAGES;
use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag, TagEnd};
use regex::Regex;

const README_LINES_MAX: usize = 120;
const COLUMNS_MAX: usize = 100;
const VERSION: &str = env!("CARGO_PKG_VERSION");
const FIGURES: &str = "tests/benchmarks/figures.md";

/// A text of the project, in Markdown.
struct Document {
    path: PathBuf,
    text: String,
}

impl Document {
    fn read(path: impl AsRef<Path>) -> Self {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(path);
        let text = std::fs::read_to_string(&path).unwrap();
        Self { path, text }
    }

    fn name(&self) -> String {
        self.path.strip_prefix(env!("CARGO_MANIFEST_DIR")).unwrap().display().to_string()
    }

    fn events(&self) -> impl Iterator<Item = (Event<'_>, usize)> {
        let lines = |at: usize| self.text[..at].matches('\n').count() + 1;
        let parser = Parser::new_ext(&self.text, Options::ENABLE_TABLES);
        parser.into_offset_iter().map(move |(event, range)| (event, lines(range.start)))
    }

    /// Each block of code with its language and first line.
    fn blocks(&self) -> Vec<(String, String, usize)> {
        let mut blocks: Vec<(String, String, usize)> = Vec::new();
        let mut open = false;
        for (event, line) in self.events() {
            match event {
                Event::Start(Tag::CodeBlock(kind)) => {
                    let language = match kind {
                        CodeBlockKind::Fenced(language) => language.into_string(),
                        CodeBlockKind::Indented => String::new(),
                    };
                    blocks.push((language, String::new(), line + 1));
                    open = true;
                }
                Event::End(TagEnd::CodeBlock) => open = false,
                Event::Text(text) if open => blocks.last_mut().unwrap().1.push_str(&text),
                _ => {}
            }
        }
        blocks
    }

    /// What links may name behind `#`, as code hosts make it of headings.
    fn anchors(&self) -> BTreeSet<String> {
        let mut anchors = BTreeSet::new();
        let mut heading: Option<String> = None;
        for (event, _) in self.events() {
            match (event, &mut heading) {
                (Event::Start(Tag::Heading { .. }), _) => heading = Some(String::new()),
                (Event::End(TagEnd::Heading(_)), Some(text)) => {
                    let kept = text.to_lowercase().replace(' ', "-");
                    let kept = kept.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c));
                    anchors.insert(kept.collect());
                    heading = None;
                }
                (Event::Text(piece) | Event::Code(piece), Some(text)) => text.push_str(&piece),
                _ => {}
            }
        }
        anchors
    }
}

fn pages() -> Vec<Document> {
    PAGES.iter().map(|page| Document::read(format!("src/manual/{}.md", page.name))).collect()
}

/// The manual, and what links into it.
fn documents() -> Vec<Document> {
    let mut documents = pages();
    documents.extend(
        ["README.md", "CHANGELOG.md", "src/README.md", "src/HOWTO.md", FIGURES].map(Document::read),
    );
    documents
}

#[track_caller]
fn none(faults: &[String]) {
    assert!(faults.is_empty(), "{} faults:\n{}", faults.len(), faults.join("\n"));
}

#[test]
fn every_page_is_built_in_and_begins_alike() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/manual");
    let files = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let files: BTreeSet<_> = files
        .filter(|path| path.extension().is_some_and(|end| end == "md"))
        .map(|path| path.file_stem().unwrap().to_string_lossy().into_owned())
        .collect();
    assert_eq!(files, PAGES.iter().map(|page| page.name.to_owned()).collect());
    let mut faults = Vec::new();
    for page in PAGES {
        let lines: Vec<&str> = page.text.lines().take(4).collect();
        let right = lines.len() == 4
            && lines[0].starts_with("# ")
            && lines[1].is_empty()
            && lines[2].ends_with('.')
            && lines[2].chars().count() <= COLUMNS_MAX
            && lines[3].is_empty();
        if !right {
            faults.push(format!("{}.md: must begin with `# Title` and one sentence", page.name));
        }
    }
    none(&faults);
}

#[test]
fn no_line_is_too_long_for_a_terminal() {
    let mut faults = Vec::new();
    for document in documents() {
        for (number, line) in document.text.lines().enumerate() {
            // Tables are laid out anew where they are shown.
            if line.chars().count() > COLUMNS_MAX && !line.trim_start().starts_with('|') {
                faults.push(format!("{}:{}: more than 100 columns", document.name(), number + 1));
            }
        }
    }
    none(&faults);
}

#[test]
fn the_readme_is_short_and_lists_the_parts_in_order() {
    let readme = Document::read("README.md");
    let lines = readme.text.lines().count();
    assert!(lines <= README_LINES_MAX, "README.md has {lines} lines");
    let rows: Vec<&str> = readme.text.lines().filter(|line| line.starts_with("| [")).collect();
    let listed: Vec<_> = rows.iter().map(|row| row.split('|').nth(1).unwrap().trim()).collect();
    let parts = PAGES.chunk_by(|one, next| one.part == next.part);
    let links = parts.map(|pages| format!("[{}](src/manual/{}.md)", pages[0].part, pages[0].name));
    assert_eq!(listed, links.collect::<Vec<_>>());
}

/// The releases that have a section in the changelog, the newest first.
fn releases() -> Vec<String> {
    let changelog = Document::read("CHANGELOG.md");
    let headings = changelog.text.lines().filter_map(|line| line.strip_prefix("## "));
    headings.filter_map(|heading| heading.split(' ').next()).map(str::to_owned).collect()
}

#[test]
fn the_changelog_begins_with_this_version() {
    assert_eq!(releases().first().map(String::as_str), Some(VERSION));
}

/// Finds a format's number, and a release other than this one, but no version of another program.
fn release_or_format() -> Regex {
    let earlier = releases().into_iter().filter(|release| release != VERSION);
    let (whole, short): (Vec<_>, Vec<_>) = earlier
        .map(|release| (regex::escape(&release), regex::escape(release.trim_end_matches(".0"))))
        .unzip();
    let (whole, short) = (whole.join("|"), short.join("|"));
    // Alone, 0.5 is an amount, and 10.0.1.0 and 0.1.0.7 are addresses.
    let release = format!(r"(?:[^0-9.](?:{whole})|\b(?:releases?|orch)\s+(?:{short}))\.?[^0-9.]");
    Regex::new(&format!(r"(?i){release}|\bformats?\s+(?:up\s+to\s+)?[0-9]")).unwrap()
}

#[test]
fn only_the_upgrade_page_names_an_earlier_release_or_a_format() {
    let pattern = release_or_format();
    for text in ["needs format\n5.", "Agents of 0.4.0.\n", "orch_0.5.0_amd64", "Release 0.4 does"] {
        assert!(pattern.is_match(text), "{text}");
    }
    for text in ["cpu: 0.5 ", "at 10.0.1.0/24", "Podman 4.3.0 ", "release 4 of shop"] {
        assert!(!pattern.is_match(text), "{text}");
    }
    let mut faults = Vec::new();
    for page in PAGES.iter().filter(|page| page.name != "upgrade") {
        for found in pattern.find_iter(page.text) {
            let line = page.text[..found.end()].lines().count();
            let (name, text) = (page.name, found.as_str());
            faults.push(format!("{name}.md:{line}: {text:?} belongs in CHANGELOG.md"));
        }
    }
    none(&faults);
}

#[test]
fn the_page_names_of_releases_are_still_found() {
    let released = "access advice alerts anomalies api autoscaling backup benchmarks budgets \
        builtin-alerts cluster-network-hosts cluster-networks commands comparison \
        compose configuration console cron declared deployments fetch hosts images \
        install jetstream jobs kubernetes limits load-balancer marathon-api marathon \
        mesos metrics monitoring nats networking notifications on-call operations \
        pipelines policies pools previews projects route-rules scheduling secrets \
        security series settings source-files sources start step-cache steps terms \
        topic-jobs topics traces troubleshooting upgrade volumes workflows \
        zookeeper-import zookeeper-migration zookeeper";
    let missing = released.split(' ').filter(|name| orch::manual::page(name).is_none());
    none(&missing.map(str::to_owned).collect::<Vec<_>>());
}

/// A table in the manual or the README would change the package after it was measured.
#[test]
fn only_one_file_has_tables_of_figures() {
    let mut documents = documents();
    documents.retain(|document| document.text.contains("<!-- figures:"));
    assert_eq!(documents.iter().map(Document::name).collect::<Vec<_>>(), [FIGURES]);
}

#[test]
fn links_lead_somewhere() {
    let mut faults = Vec::new();
    let mut followed = 0;
    let mut anchors = std::collections::BTreeMap::new();
    for document in documents() {
        for (event, line) in document.events() {
            let Event::Start(Tag::Link { dest_url, .. }) = event else { continue };
            if dest_url.starts_with("http://") || dest_url.starts_with("https://") {
                continue;
            }
            followed += 1;
            let (file, anchor) = dest_url.split_once('#').unwrap_or((&dest_url, ""));
            let target = match file {
                "" => document.path.clone(),
                file => document.path.parent().unwrap().join(file),
            };
            let there = match (target.exists(), anchor) {
                (there, "") => there,
                (false, _) => false,
                (true, anchor) => anchors
                    .entry(target)
                    .or_insert_with_key(|target| Document::read(target).anchors())
                    .contains(anchor),
            };
            if !there {
                faults.push(format!("{}:{line}: {dest_url} does not exist", document.name()));
            }
        }
    }
    none(&faults);
    assert!(followed > 50, "only {followed} links were found");
}

/// How each row on restores in backup-reference.md begins, with the state's tables that it explains.
const RESTORE_ROWS: &[(&str, &str)] = &[
    ("jobs, their deployments", "jobs deployments purges purged_data dropped_volumes"),
    ("Marathon's apps", "marathon"),
    ("variables, policies", "variables rules sources"),
    ("alerts and their rules", "alerts anomalies notifications"),
    ("projects, budgets", "projects budgets pools ownership"),
    ("nodes and allocations", "nodes allocs"),
    ("runs of workflows", "runs"),
    ("releases of several jobs", "releases"),
    ("pushed images", "pushed_images"),
    ("Mesos frameworks", "frameworks"),
    ("znodes and", "zk zk_imports"),
    ("the [authors]", "authors"),
    ("volumes", "volumes"),
    ("[topics]", "topics secrets certificates networks backup_plans"),
    ("tokens, the CA", "access roles"),
    ("events, including", "events history"),
    ("the stored replies", "replies"),
    ("the known proxies", "proxies retired_servers mesos_masters"),
    ("the record of the last server recovery", "recovery backups"),
    ("the list of work", "restore_pause"),
];

#[test]
fn each_table_of_the_state_is_configuration_or_live_data_in_a_restore() {
    // Counters, and requests in progress.
    let others = "cluster_id format last time_set next_alloc next_event next_deployment \
                  time_gaps log_digest staging parts backlog only_project third_since";
    let [fields, lib] = ["machine/fields", "lib"]
        .map(|one| Document::read(format!("src/core/state/{one}.rs")).text);
    let stored = fields.split("// Indexes").next().unwrap().lines();
    let stored = stored.filter_map(|line| line.trim().strip_prefix("pub(crate) "));
    let tables = lib.lines().filter(|line| line.contains(": crate::"));
    let names = stored.chain(tables).filter_map(|line| Some(line.trim().split_once(": ")?.0));
    let names: BTreeSet<_> =
        names.filter(|name| !others.split(' ').any(|one| one == *name)).collect();
    let page = Document::read("src/manual/backup-reference.md").text;
    let rows = page
        .lines()
        .filter_map(|row| row.split_once("| configuration |").or(row.split_once("| live |")));
    let mut listed = BTreeSet::new();
    for (row, _) in rows {
        let known = RESTORE_ROWS.iter().find(|(start, _)| row.starts_with(&format!("| {start}")));
        listed.extend(known.unwrap_or_else(|| panic!("RESTORE_ROWS lacks {row}")).1.split(' '));
    }
    assert!(names.contains("topics") && names.contains("jobs"));
    assert_eq!(listed, names, "each table needs its row in backup-reference.md");
}
