//! The house rules that the compiler does not hold: which package may build on which, what must be
//! absent where, how long a file may be. Each failure names the file, the line and the rule.

mod inner_order;
mod trust;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

const FILE_LINES_MAX: usize = 800;
const MOD_LINES_MAX: usize = 150;
const CIRCLE_MODULES_MAX: usize = 5;

/// In these packages none of these words stands in code.
const ABSENCES: &[(&[&str], &[&str], &str)] = &[
    (&["control", "query"], &["axum"], "what all protocols share knows no web framework"),
    (&["control", "http"], &["task_local"], "the caller is passed to what needs it"),
    (
        &["model", "jobfile", "jute", "mesos", "msgpack", "state", "planner", "znodes"],
        &[
            "tokio",
            "std::fs",
            "File::open",
            "std::env",
            "std::process",
            "TcpStream",
            "TcpListener",
            "UdpSocket",
            "SystemTime",
            "Instant::now",
            "HashMap",
            "HashSet",
            "rand",
        ],
        "the core is pure: no clock, file, socket, randomness or hash-map order",
    ),
];

/// The folders of `src`, each with the others that its packages may build on.
const FOLDERS: &[(&str, &[&str])] = &[
    ("core", &[]),
    ("formats", &["core"]),
    ("runtime", &["core"]),
    ("interop", &["core", "formats", "runtime"]),
    ("serving", &["core", "formats", "runtime"]),
    ("protocols", &["core", "formats", "runtime", "interop", "serving"]),
    ("host", &["core", "runtime"]),
    ("program", &["core", "formats", "runtime", "interop", "serving", "protocols", "host"]),
];

/// These packages don't build on those, not even by way of others.
const APART: &[(&str, &[&str], &str)] = &[
    (
        "agent",
        &["state", "consensus", "planner"],
        "an agent knows assignments, not the cluster's state",
    ),
    ("auth", &["state"], "certificates and secrets don't depend on who may do what"),
    ("audit", &["state"], "the audit log records what it is told"),
    (
        "cli",
        &["state", "consensus", "server", "agent", "api", "node"],
        "the command line is a client of the API; main passes it everything else",
    ),
    ("consensus", &["planner"], "consensus carries commands and makes none"),
    ("znodes", &["state"], "the state applies requests to the tree"),
    ("cron", &["state"], "the command line and Chronos' API share its translation"),
    ("mesos", &["state"], "calls and events are translated without the cluster's state"),
];

/// These words stand in code of these places alone.
const ONLY_IN: &[(&str, &[&str], &str)] = &[
    ("println!", &["cli", "main.rs"], "only the command line prints"),
    ("eprintln!", &["cli", "main.rs"], "only the command line prints"),
    ("sled", &["consensus/storage/log_store"], "one file names the storage engine"),
    ("bollard", &["agent/docker"], "one place names the Docker client"),
    (
        "prometheus",
        &["env/observe/metrics", "api/monitoring/measurements", "api/router.rs"],
        "every metric is declared in one file",
    ),
    ("encoding_rs", &["model/values/text.rs"], "one file decodes text"),
    ("SystemTime::now", &["env/clock.rs"], "one file reads the clock"),
    (
        "testing",
        &["state/lib.rs", "state/testing.rs", "state/runs/mod.rs", "znodes/lib.rs"],
        "only tests may change the state outside of apply",
    ),
];

/// Where names of metrics stand: those of this process, and those of what is measured.
const METRICS: &[&str] = &["env/observe/", "series/names.rs"];

/// Never, nowhere.
const BANNED: &[&str] = &["todo!", "unimplemented!", "dbg!", "unsafe", "process::exit"];

/// Never, not even in a comment.
const BANNED_IN_TEXT: &[&str] = &["FIXME", "XXX", "HACK"];

/// No identifier has one of these as a part; the field has a usual term for each.
const JARGON: &str = "agenda book books crowd desk door doors ground hear heard hears hindrance keeper look \
    looks lot lots most news patience patient room shelf tell teller telling tellings tells told \
    untold vouched warden witness";

/// Plain phrases with one of those words.
const PHRASES: &[&str] = &[
    "at_most",
    "most_frequent",
    "look_up",
    "look_like",
    "looks_like",
    "parking_lot",
    "zoo_keeper",
];

/// Names that are stored or sent, and so can't change, and where they may stand.
const SERIALIZED: &[(&str, &[&str])] = &[
    ("Heard", &["api", "control/audit", "state", "zkserver/import"]),
    ("heard", &["api/zk", "cli/zk", "state/zk", "view/zk"]),
    ("heard_at", &["api/zk", "cli/zk", "state", "view"]),
    ("heard_ms_ago", &["api/zk", "cli/zk", "view"]),
    ("last_heard", &["api", "cli", "query", "view"]),
    ("Look", &["agent/sessions/files", "api/sessions/files"]),
    ("look", &["api/sessions/files", "cli/sessions/cp", "view/query"]),
    ("most", &["bench/tables", "bench/workflow"]),
    ("Told", &["api", "control/audit", "query", "server/runs", "state"]),
    ("untold", &["state/runs"]),
];

/// Licences that dependencies may have. MPL-2.0 is that of imbl and option-ext, which are used unchanged.
const LICENCES: &[&str] = &[
    "0BSD",
    "Apache-2.0",
    "BSD-2-Clause",
    "BSD-3-Clause",
    "BSL-1.0",
    "bzip2-1.0.6",
    "ISC",
    "MIT",
    "MIT-0",
    "MPL-2.0",
    "MPL-2.0+",
    "Unicode-3.0",
    "Zlib",
];

#[test]
fn identifiers_use_the_usual_terms() {
    let mut faults = Vec::new();
    for file in sources() {
        let code = without_comments_and_strings(&file.text);
        // A name is reported once for each file.
        let mut seen = BTreeSet::new();
        for (line, code) in code.lines().enumerate() {
            for name in code.trim().split(|c: char| !c.is_alphanumeric() && c != '_') {
                if name.is_empty() || !seen.insert(name) {
                    continue;
                }
                let is_serialized = SERIALIZED.iter().any(|(known, places)| {
                    name == *known && places.iter().any(|place| file.relative.starts_with(place))
                });
                if has_jargon(name) && !is_serialized {
                    faults.push(format!(
                        "{}:{}: {name}: use the usual term",
                        file.relative,
                        line + 1
                    ));
                }
            }
        }
    }
    none(&faults);
    assert!(["ProxyDoors", "HTTP_PATIENCE", "is_told"].into_iter().all(has_jargon));
    assert!(!["ZooKeeperClient", "slot", "LookUpImage"].into_iter().any(has_jargon));
}

fn has_jargon(identifier: &str) -> bool {
    static WORDS: LazyLock<BTreeSet<&str>> = LazyLock::new(|| JARGON.split(' ').collect());
    let mut snake = String::new();
    let mut was_lower = false;
    for c in identifier.chars() {
        if c.is_uppercase() && was_lower {
            snake.push('_');
        }
        was_lower = c.is_lowercase();
        snake.push(c.to_ascii_lowercase());
    }
    let is_found = |text: &str| text.split('_').any(|word| WORDS.contains(word));
    is_found(&snake)
        && is_found(&PHRASES.iter().fold(snake.clone(), |text, phrase| text.replace(phrase, "")))
}

#[test]
fn one_file_words_the_remedies_that_take_files_out_of_a_data_directory() {
    const ADVICE: &[&str] = &[
        "move aside",
        "empty its data",
        "empty the data",
        "empty this server",
        "empty the copy",
        "remove the data directory and",
        "remove it and join",
        "or an empty data directory",
        "an empty --data-dir",
        "a new --data-dir",
        "it with an empty",
        "rm -rf /",
        ": rm -r",
    ];
    let mut faults = Vec::new();
    for file in sources().iter().filter(|file| !file.is_test && file.relative != "env/remedy.rs") {
        let lines = file.text.lines().take(file.code.lines().count()).map(str::trim);
        let lines = lines.filter(|line| !line.starts_with("//"));
        let text = lines.map(|line| line.trim_end_matches('\\')).collect::<String>().to_lowercase();
        for advice in ADVICE.iter().filter(|advice| text.contains(**advice)) {
            faults.push(format!("{}: {advice:?}: use remedy::move_aside", file.relative));
        }
    }
    none(&faults);
}

/// `ONLY_IN` can't hold this rule: it does not see the insides of strings.
#[test]
fn one_file_knows_byte_order_marks_and_one_the_magic_number_of_gzip() {
    const MARKS: &[&str] = &["feff", r"\xef\xbb", "0xef, 0xbb", r"\xff\xfe", "0xff, 0xfe"];
    const GZIP: &[&str] = &[r"\x1f\x8b", "0x1f, 0x8b"];
    let mut faults = Vec::new();
    for file in sources().iter().filter(|file| !file.is_test) {
        for (line, text) in file.text.lines().take(file.code.lines().count()).enumerate() {
            let text = text.to_lowercase();
            for (place, spellings) in
                [("model/values/text.rs", MARKS), ("env/archive/compression.rs", GZIP)]
            {
                if file.relative != place && spellings.iter().any(|one| text.contains(one)) {
                    faults.push(format!("{}:{}: use {place}", file.relative, line + 1));
                }
            }
        }
    }
    none(&faults);
}

#[test]
fn dependencies_have_known_licences() {
    let listed = Command::new(env!("CARGO"))
        .args(["tree", "--offline", "--locked", "--package", "orch", "--edges", "normal,build"])
        .args(["--prefix", "none", "--format", "{l}|{p}"])
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .unwrap();
    assert!(listed.status.success(), "{}", String::from_utf8_lossy(&listed.stderr));
    let listed = String::from_utf8(listed.stdout).unwrap();
    let packages: BTreeSet<_> = listed.lines().filter_map(|line| line.split_once('|')).collect();
    assert!(packages.len() > 100, "{listed}");
    let refused = packages.iter().filter(|(licence, _)| !is_allowed(licence));
    none(&refused.map(|(licence, package)| format!("{package}: {licence:?}")).collect::<Vec<_>>());
    assert!(!["", "GPL-3.0", "(MIT OR Zlib) AND GPL-3.0"].into_iter().any(is_allowed));
}

/// Whether each `AND` part of an SPDX expression has an allowed alternative.
fn is_allowed(licence: &str) -> bool {
    licence.split(" AND ").all(|part| {
        let mut alternatives = part.split(" OR ").flat_map(|one| one.split('/'));
        alternatives.any(|one| LICENCES.contains(&one.trim_matches(['(', ')', ' '])))
    })
}

#[test]
fn packages_that_must_not_know_each_other_do_not() {
    let mut faults = Vec::new();
    for (package, others, why) in APART {
        let below = builds_on(package);
        for other in others.iter().filter(|other| below.contains(**other)) {
            faults.push(format!("{package}: builds on {other}: {why}"));
        }
    }
    for (folder, allowed) in FOLDERS {
        for entry in fs::read_dir(root().join(folder)).unwrap() {
            let package = entry.unwrap().file_name().into_string().unwrap();
            for other in names(&package) {
                let Some(theirs) = folder_of(&other) else { continue };
                let is_allowed =
                    allowed.contains(&theirs) || (theirs == *folder && theirs != "protocols");
                if !is_allowed {
                    faults.push(format!("src/{folder}/{package}: builds on {theirs}/{other}"));
                }
            }
        }
    }
    none(&faults);
    // A dependency by way of other packages is found.
    assert!(!names("backup").contains("jute") && builds_on("backup").contains("jute"));
}

/// `zkserver` is exempt: it has no `Context`, and its commands contain no jobs.
#[test]
fn protocols_propose_only_through_control() {
    let mut faults = Vec::new();
    for file in sources() {
        let is_exempt = ["control", "zkserver"].contains(&file.package.as_str());
        if is_exempt || !matches!(folder_of(&file.package), Some("serving" | "protocols")) {
            continue;
        }
        // The type that can propose, and the method of `Vault` that returns it.
        for word in ["Consensus", "consensus()"] {
            faults.extend(file.find(word).map(|at| format!("{at}: {word}: use control's Context")));
        }
    }
    none(&faults);
}

#[test]
fn routes_are_registered_with_their_description_alone() {
    for file in sources().iter().filter(|file| file.package == "api") {
        // The one call registers the list from which the document is generated.
        let allowed = usize::from(file.relative == "api/router.rs");
        let calls = file.code.matches(".route(").count();
        assert_eq!(calls, allowed, "{} goes around the document", file.relative);
    }
}

#[test]
fn few_modules_of_a_protocol_use_each_other() {
    let mut uses: BTreeMap<(String, String), BTreeSet<String>> = BTreeMap::new();
    let mut faults = Vec::new();
    for file in sources().iter().filter(|file| !file.is_test) {
        if !matches!(folder_of(&file.package), Some("serving" | "protocols")) {
            continue;
        }
        let module = file.relative.split('/').nth(1).unwrap().trim_end_matches(".rs");
        let is_top = file.relative.matches('/').count() == 1
            || file.relative.ends_with(&format!("/{module}/mod.rs"));
        let prefixes: &[&str] = if is_top { &["crate::", "super::"] } else { &["crate::"] };
        let paths = prefixes.iter().flat_map(|prefix| file.code.split(prefix).skip(1));
        let used = uses.entry((file.package.clone(), module.to_owned())).or_default();
        used.extend(paths.flat_map(first_segments));
    }
    let reaches = |(package, module): &(String, String)| {
        let mut found = BTreeSet::new();
        let mut left = vec![module.clone()];
        while let Some(next) = left.pop() {
            let used = uses.get(&(package.clone(), next)).into_iter().flatten();
            left.extend(used.filter(|name| found.insert((*name).clone())).cloned());
        }
        found
    };
    let mut largest = 0;
    for key @ (package, module) in uses.keys() {
        let mut circle = reaches(key);
        circle.retain(|other| reaches(&(package.clone(), other.clone())).contains(module));
        largest = largest.max(circle.len());
        if circle.len() > CIRCLE_MODULES_MAX && circle.first() == Some(module) {
            faults.push(format!(
                "{package}: {circle:?} use each other; move what they share below them"
            ));
        }
    }
    none(&faults);
    assert!(largest > 1, "the paths are not read");
}

/// `a` of `a::b`; `a` and `c` of `{a::b, c}`.
fn first_segments(path: &str) -> Vec<String> {
    let list = path.strip_prefix('{').and_then(|rest| rest.split(';').next());
    let parts: Vec<_> = list.map_or(vec![path], |list| list.split(',').collect());
    let is_name = |c: &char| c.is_alphanumeric() || *c == '_';
    parts.iter().map(|part| part.trim_start().chars().take_while(is_name).collect()).collect()
}

#[test]
fn every_package_is_in_the_list() {
    let lib = fs::read_to_string(root().join("lib.rs")).unwrap();
    let packages: BTreeSet<_> = sources().into_iter().map(|file| file.package).collect();
    assert!(packages.len() > 10, "{packages:?}");
    // Only openraft uses `histogram`.
    let missing = packages.iter().filter(|package| {
        !["lib", "main", "histogram"].contains(&package.as_str())
            && !lib.contains(&format!("orch_{}", package.replace('-', "_")))
    });
    none(&missing.map(|package| format!("src/lib.rs does not list {package}")).collect::<Vec<_>>());
}

#[test]
fn what_must_be_absent_is_absent() {
    let mut faults = Vec::new();
    for file in sources() {
        for (packages, words, why) in ABSENCES {
            if packages.contains(&file.package.as_str()) {
                for word in *words {
                    faults.extend(file.find(word).map(|at| format!("{at}: {word}: {why}")));
                }
            }
        }
        for (word, places, why) in ONLY_IN {
            if !places.iter().any(|place| file.relative.starts_with(place)) {
                faults.extend(file.find(word).map(|at| format!("{at}: {word}: {why}")));
            }
        }
        for word in BANNED {
            faults.extend(file.find(word).map(|at| format!("{at}: {word} is banned")));
        }
        for (line, text) in file.text.lines().enumerate() {
            for word in BANNED_IN_TEXT.iter().filter(|word| text.contains(**word)) {
                faults.push(format!("{}:{}: {word} is banned", file.path.display(), line + 1));
            }
            let names_a_metric =
                names_metric(text) && !METRICS.iter().any(|place| file.relative.starts_with(place));
            if names_a_metric && line < file.code.lines().count() {
                faults.push(format!(
                    "{}:{}: metric names stand in env/observe/metrics.rs and series/names.rs alone",
                    file.path.display(),
                    line + 1
                ));
            }
        }
    }
    none(&faults);
}

/// Clippy's lists can't hold this rule: one of them also serves `tests`, which may use these types.
#[test]
fn blocking_locks_are_those_of_parking_lot() {
    let names_std_lock = |text: &str| {
        let mut names = text.split("std::sync::").skip(1).flat_map(first_segments);
        names.any(|name| ["Mutex", "RwLock", "Condvar"].contains(&name.as_str()))
    };
    let mut faults = Vec::new();
    for file in sources().iter().filter(|file| names_std_lock(&file.text)) {
        faults.push(format!("{}: use parking_lot's lock, not std's", file.path.display()));
    }
    none(&faults);
    assert!(names_std_lock("use std::sync::{Arc, Mutex};"));
    assert!(!names_std_lock("use std::sync::{Arc, Weak};\nuse tokio::sync::{Notify, Mutex};"));
}

/// `model` is exempt: it says what a value contains, and does not build on `state`.
#[test]
fn conditions_on_a_format_name_their_rule() {
    let mut faults = Vec::new();
    for file in sources().iter().filter(|file| !file.is_test && file.package != "model") {
        for (line, code) in file.code.lines().enumerate() {
            if compares_format_with_number(code) {
                let path = file.path.display();
                faults.push(format!("{path}:{}: use a Rule, not a format's number", line + 1));
            }
        }
    }
    none(&faults);
    for code in ["if state.format() >= 4 {", "f(saved_format < Some(3))", "2 == self.format,"] {
        assert!(compares_format_with_number(code), "{code}");
    }
}

/// Relies on rustfmt's spaces around operators.
fn compares_format_with_number(code: &str) -> bool {
    let is_format = |word: &str| word.trim_end_matches(['(', ')', ',', ';']).ends_with("format");
    let is_number = |word: &str| {
        let word = word.trim_start_matches("Some");
        word.trim_matches(['(', ')', ',', ';']).parse::<u32>().is_ok()
    };
    let words: Vec<_> = code.split_whitespace().collect();
    words.windows(3).any(|three| {
        ["<", "<=", "==", "!=", ">=", ">"].contains(&three[1])
            && ((is_format(three[0]) && is_number(three[2]))
                || (is_number(three[0]) && is_format(three[2])))
    })
}

/// Forms that are short and not plain: how often each may stand outside of tests, and its remedy.
const COUNTED_FORMS: &[(Form, usize, &str)] = &[
    (Form::TupleLet, 0, "give each `let` one binding"),
    (Form::FilterAsIf, 0, "write the condition as `if`"),
    (Form::StringError, 203, "give the error an enum"),
];

#[derive(Debug, Clone, Copy)]
enum Form {
    /// `let (a, b) = (x, y);`
    TupleLet,
    /// `.filter(|_| condition)`
    FilterAsIf,
    /// `Result<_, String>`
    StringError,
}

impl Form {
    /// The offsets at which it begins in formatted code.
    fn find(self, code: &str) -> Vec<usize> {
        let beginning = match self {
            Self::TupleLet => "let (",
            Self::FilterAsIf => ".filter(|_|",
            Self::StringError => "Result<",
        };
        let offsets = code.match_indices(beginning).map(|(at, _)| at);
        offsets.filter(|at| self.is_at_start_of(&code[*at..]) == Some(true)).collect()
    }

    fn is_at_start_of(self, code: &str) -> Option<bool> {
        match self {
            Self::TupleLet => {
                let value = code.split_once('=')?.1.trim_start();
                let (inside, after) = split_at_bracket(value.strip_prefix('(')?, '(', ')')?;
                Some(inside.contains(',') && after.starts_with(';'))
            }
            Self::FilterAsIf => Some(true),
            Self::StringError => {
                let (inside, _) = split_at_bracket(code.split_once('<')?.1, '<', '>')?;
                let (_, error) = inside.trim_end().trim_end_matches(',').rsplit_once(',')?;
                Some(error.trim() == "String")
            }
        }
    }
}

/// The code before and after the end of a bracket that was opened just before it.
fn split_at_bracket(code: &str, open: char, close: char) -> Option<(&str, &str)> {
    let mut depth = 1;
    for (at, c) in code.char_indices() {
        if c == open {
            depth += 1;
        } else if c == close && !code[..at].ends_with('-') {
            depth -= 1;
        }
        if depth == 0 {
            return Some((&code[..at], &code[at + 1..]));
        }
    }
    None
}

#[test]
fn forms_that_are_not_plain_do_not_spread() {
    let files = sources();
    for (form, limit, remedy) in COUNTED_FORMS {
        let mut places = Vec::new();
        for file in files.iter().filter(|file| !file.is_test) {
            for at in form.find(&file.code) {
                let line = file.code[..at].matches('\n').count() + 1;
                places.push(format!("{}:{line}", file.path.display()));
            }
        }
        let count = places.len();
        assert!(count <= *limit, "{form:?} rose from {limit} to {count}; {remedy}: {places:#?}");
        assert!(count >= *limit, "{form:?} fell to {count}; lower its number in COUNTED_FORMS");
    }
    for (form, code, count) in [
        (Form::TupleLet, "let (a, b): (u8, u8) =\n    (f(x), y);", 1),
        (Form::TupleLet, "let (a, b) = f(x, y); let (a, b) = (x, y).into();", 0),
        (Form::TupleLet, "let (Some(a), Some(b)) = (x, y) else { return };", 0),
        (Form::FilterAsIf, "x.filter(|_| is_on).filter(|x| x.is_on)", 1),
        (Form::StringError, "Result<Vec<(u8, u8)>, String> Result<\nfn() -> u8,\nString,\n>", 2),
        (Form::StringError, "Result<String, Error> io::Result<BTreeMap<u8, String>>", 0),
    ] {
        assert_eq!(form.find(code).len(), count, "{code}");
    }
}

#[test]
fn files_are_short_and_say_what_they_are() {
    let mut faults = Vec::new();
    for file in sources() {
        let lines = file.code.lines().count();
        let max = if ["mod.rs", "lib.rs"].contains(&file.name()) {
            MOD_LINES_MAX
        } else {
            FILE_LINES_MAX
        };
        if lines > max && !file.is_test {
            faults.push(format!("{}: {lines} lines; the most is {max}", file.path.display()));
        }
        if !file.text.starts_with("//! ") {
            faults.push(format!("{}: begins without //! and what it is", file.path.display()));
        }
    }
    none(&faults);
}

#[test]
fn no_test_file_is_forgotten() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it");
    let main = fs::read_to_string(directory.join("main.rs")).unwrap();
    let mut faults = Vec::new();
    for entry in fs::read_dir(&directory).unwrap() {
        let name = entry.unwrap().file_name().to_string_lossy().into_owned();
        let module = name.trim_end_matches(".rs");
        let named = main
            .lines()
            .any(|line| line.trim_start_matches("pub ").trim() == format!("mod {module};"));
        if module != "main" && !named {
            faults.push(format!("tests/it/{name} is not named in tests/it/main.rs"));
        }
    }
    none(&faults);
}

/// In a package with `test = false`, a test only runs if `tests/state` includes its file.
#[test]
fn no_unit_test_is_forgotten() {
    let mut files = Vec::new();
    collect(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/state"), &mut files);
    let tests: String = files.iter().map(|path| fs::read_to_string(path).unwrap()).collect();
    let mut faults = Vec::new();
    let is_untested = |file: &&Source| {
        let manifest = fs::read_to_string(manifest_of(&file.package));
        manifest.is_ok_and(|manifest| manifest.contains("\ntest = false"))
    };
    for file in sources().iter().filter(is_untested) {
        let has_tests = file.text.contains("#[test]") || file.text.contains("cfg(test)");
        if has_tests && !tests.contains(&format!("/{}\"]", file.relative)) {
            faults.push(format!("{}: its tests never run; move them to tests/", file.relative));
        }
    }
    none(&faults);
}

/// Whether a literal is a metric's name, which a package's path is not.
fn names_metric(line: &str) -> bool {
    line.split("\"orch_").skip(1).any(|rest| {
        let behind = rest.trim_start_matches(|c: char| c.is_ascii_lowercase() || c == '_');
        // `orch_job` is a label.
        behind.len() < rest.len() && behind.starts_with('"') && !rest.starts_with("job\"")
    })
}

#[track_caller]
fn none(faults: &[String]) {
    assert!(faults.is_empty(), "{} faults:\n{}", faults.len(), faults.join("\n"));
}

// --- reading the sources ---

struct Source {
    path: PathBuf,
    /// From its package on, with slashes.
    relative: String,
    package: String,
    text: String,
    /// The text up to its tests, without comments and the insides of strings.
    code: String,
    is_test: bool,
}

impl Source {
    /// Without its directories.
    fn name(&self) -> &str {
        self.relative.rsplit('/').next().unwrap_or_default()
    }

    /// Places of a word in the code: where no letter, digit or underscore touches it.
    fn find<'a>(&'a self, word: &'a str) -> impl Iterator<Item = String> + 'a {
        let lines = self.code.lines().enumerate();
        let is_word = |c: char| c.is_alphanumeric() || c == '_';
        lines
            .filter(move |(_, line)| {
                !self.is_test
                    && line.match_indices(word).any(|(at, _)| {
                        !line[..at].chars().next_back().is_some_and(is_word)
                            && !line[at + word.len()..].chars().next().is_some_and(is_word)
                    })
            })
            .map(|(line, _)| format!("{}:{}", self.path.display(), line + 1))
    }
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src")
}

/// None for the manual and the console, which are directly in `src`.
fn folder_of(package: &str) -> Option<&'static str> {
    FOLDERS
        .iter()
        .map(|(folder, _)| *folder)
        .find(|folder| root().join(folder).join(package).is_dir())
}

fn manifest_of(package: &str) -> PathBuf {
    root().join(folder_of(package).unwrap_or_default()).join(package).join("Cargo.toml")
}

/// The packages of ours that its Cargo.toml names.
fn names(package: &str) -> BTreeSet<String> {
    let manifest = fs::read_to_string(manifest_of(package)).unwrap();
    let manifest: toml::Table = manifest.parse().unwrap();
    let tables = ["dependencies", "build-dependencies"].map(|name| manifest.get(name));
    let all = tables.into_iter().flatten().flat_map(|table| table.as_table().unwrap().keys());
    let ours = all.filter_map(|name| name.strip_prefix("orch-"));
    ours.map(str::to_owned).collect()
}

/// Those, and what they are built on.
fn builds_on(package: &str) -> BTreeSet<String> {
    let named = names(package);
    let below = named.iter().flat_map(|name| builds_on(name));
    below.chain(named.iter().cloned()).collect()
}

fn sources() -> Vec<Source> {
    let root = root();
    let mut files = Vec::new();
    collect(&root, &mut files);
    assert!(files.len() > 30, "only {} sources under {}", files.len(), root.display());
    files.sort();
    files
        .into_iter()
        .map(|path| {
            let below = path.strip_prefix(&root).unwrap();
            let in_folder = FOLDERS.iter().find_map(|(folder, _)| below.strip_prefix(folder).ok());
            let relative = in_folder.unwrap_or(below).to_string_lossy().replace('\\', "/");
            let package =
                relative.split('/').next().unwrap_or("").trim_end_matches(".rs").to_owned();
            let text = fs::read_to_string(&path).unwrap();
            let before_tests = match text.find("\n#[cfg(test)]\nmod tests {") {
                Some(end) => &text[..end],
                None => &text,
            };
            let code = without_comments_and_strings(before_tests);
            let is_test = relative.ends_with("tests.rs")
                || relative.contains("/tests/")
                || relative.ends_with("/mock.rs");
            Source { path, relative, package, text, code, is_test }
        })
        .collect()
}

fn collect(directory: &Path, files: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            // Libraries of the console.
            if !path.ends_with("node_modules") {
                collect(&path, files);
            }
        } else if path.extension().is_some_and(|end| end == "rs") && !path.ends_with("build.rs") {
            files.push(path);
        }
    }
}

/// The code with comments and the insides of literals made blank; line numbers stay.
fn without_comments_and_strings(text: &str) -> String {
    let chars: Vec<char> = text.chars().collect();
    let mut out = String::with_capacity(text.len());
    let mut i = 0;
    let blank = |out: &mut String, c: char| out.push(if c == '\n' { '\n' } else { ' ' });
    while i < chars.len() {
        let next = chars.get(i + 1).copied().unwrap_or('\0');
        match chars[i] {
            '/' if next == '/' => {
                while i < chars.len() && chars[i] != '\n' {
                    i += 1;
                }
            }
            '/' if next == '*' => {
                while i < chars.len() && !(chars[i] == '*' && chars.get(i + 1) == Some(&'/')) {
                    blank(&mut out, chars[i]);
                    i += 1;
                }
                i += 2;
            }
            'r' if next == '"' || (next == '#' && matches!(chars.get(i + 2), Some('"' | '#'))) => {
                let hashes = chars[i + 1..].iter().take_while(|c| **c == '#').count();
                i += hashes + 2;
                let end: Vec<char> =
                    std::iter::once('"').chain(std::iter::repeat_n('#', hashes)).collect();
                while i < chars.len() && !chars[i..].starts_with(&end) {
                    blank(&mut out, chars[i]);
                    i += 1;
                }
                i += end.len();
                out.push_str("\"\"");
            }
            '"' => {
                i += 1;
                while i < chars.len() && chars[i] != '"' {
                    if chars[i] == '\\' {
                        i += 1;
                    }
                    if let Some(c) = chars.get(i) {
                        blank(&mut out, *c);
                    }
                    i += 1;
                }
                i += 1;
                out.push_str("\"\"");
            }
            // A character, not a lifetime.
            '\'' if next == '\\' || chars.get(i + 2) == Some(&'\'') => {
                i += if next == '\\' { 3 } else { 2 };
                while i < chars.len() && chars[i] != '\'' {
                    i += 1;
                }
                i += 1;
                out.push_str("' '");
            }
            c => {
                out.push(c);
                i += 1;
            }
        }
    }
    out
}

#[test]
fn the_reader_of_sources_reads() {
    assert!(names_metric("(\"orch_raft_term\", 1)") && !names_metric("\"orch_env::{module}\""));
    let code = without_comments_and_strings(
        "use a; // crate::api\nlet s = \"crate::cli \\\" x\"; let c = '\"'; fn f<'a>(x: &'a str) {}\nr#\"crate::x \"y\"#;/* z\n*/ end",
    );
    assert_eq!(code.lines().count(), 4, "{code}");
    assert!(
        !code.contains("crate::") && code.contains("fn f<'a>(x: &'a str)") && code.ends_with("end")
    );
}
