//! The tables of `limits.md`, made from the source of the limits, and that no limit is missing.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use orch::limits;

/// `model/limits`, and then the `limits.rs` of each package.
static SOURCE: LazyLock<String> = LazyLock::new(|| {
    let list = |directory: PathBuf| {
        let entries = std::fs::read_dir(directory).into_iter().flatten();
        entries.map(|entry| entry.unwrap().path()).collect::<BTreeSet<_>>()
    };
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut files = Vec::from_iter(list(root.join("core/model/limits")));
    files.sort_by_key(|file| !file.ends_with("jobs.rs"));
    let packages = list(root).into_iter().flat_map(list);
    files.extend(packages.map(|package| package.join("limits.rs")).filter(|file| file.exists()));
    files.iter().map(|file| std::fs::read_to_string(file).unwrap()).collect()
});
/// Ends the doc comment of a limit that users don't meet.
const INTERNAL: &str = "Internal.";

/// A constant in the source.
#[derive(Debug)]
struct Constant<'s> {
    /// The last `// --- section ---` above it.
    section: &'s str,
    doc: String,
    name: &'s str,
    value: String,
}

impl Constant<'_> {
    fn is_internal(&self) -> bool {
        self.doc.ends_with(INTERNAL)
    }
}

fn constants(source: &str) -> Vec<Constant<'_>> {
    let mut all = Vec::new();
    let mut section = "";
    let mut doc = Vec::new();
    let mut lines = source.lines().map(str::trim);
    while let Some(line) = lines.next() {
        if let Some(text) = line.strip_prefix("///") {
            doc.push(text.trim());
            continue;
        }
        if let Some(title) = line.strip_prefix("// --- ") {
            section = title.trim_end_matches([' ', '-']);
        }
        let declared = line.split_once("const ").filter(|(before, _)| {
            before.is_empty() || (before.starts_with("pub") && before.matches(' ').count() == 1)
        });
        let declared = declared.and_then(|(_, rest)| rest.split_once(':'));
        if let Some((name, rest)) = declared.filter(|(name, _)| !name.starts_with("fn ")) {
            let mut value = rest.split_once('=').map_or("", |(_, value)| value).to_owned();
            while !value.contains(';') {
                value.push_str(lines.next().expect("the end of a constant"));
            }
            value.truncate(value.find(';').unwrap());
            all.push(Constant { section, doc: doc.join(" "), name, value });
        }
        if !line.starts_with("#[") {
            doc.clear();
        }
    }
    all
}

/// The value of an expression of whole numbers, other limits, `<< + - * /`, parentheses and `as`.
fn evaluate(text: &str, all: &BTreeMap<&str, &str>) -> u64 {
    let text = text.trim();
    for operators in [&["<<"][..], &["+", "-"], &["*", "/"], &[" as "]] {
        let mut depth = 0;
        for (at, c) in text.char_indices().rev() {
            depth += i32::from(c == ')') - i32::from(c == '(');
            let found = operators.iter().find(|one| depth == 0 && text[at..].starts_with(**one));
            let Some(operator) = found else { continue };
            let left = evaluate(&text[..at], all);
            let right = || evaluate(&text[at + operator.len()..], all);
            return match *operator {
                "<<" => left << right(),
                "+" => left + right(),
                "-" => left - right(),
                "*" => left * right(),
                "/" => left / right(),
                _ => left,
            };
        }
    }
    let inside = text.strip_prefix('(').and_then(|text| text.strip_suffix(')'));
    match inside.or(all.get(text).copied()) {
        Some(inner) => evaluate(inner, all),
        None => text.replace('_', "").parse().unwrap_or_else(|_| {
            panic!("{text:?} in a limit is not a whole number; name the unit in the constant")
        }),
    }
}

/// What a limit is of, and its value in the unit that its name has.
fn row(limit: &Constant<'_>, all: &BTreeMap<&str, &str>) -> [String; 2] {
    let has = |unit: &str| limit.name.split('_').any(|word| word == unit);
    let unit: fn(u64) -> String = match () {
        () if has("BYTES") => bytes,
        () if has("MS") => duration,
        () => grouped,
    };
    let ends = limit.value.split("..=").map(|end| unit(evaluate(end, all)));
    let mut what = limit.doc.trim_end_matches('.').replace(", in milliseconds", "");
    for (unit, quantity) in [
        ("Bytes of memory ", "Memory "),
        ("Bytes of ", "Size of "),
        ("Bytes ", "Data "),
        ("Milliseconds ", "Time "),
    ] {
        if let Some(rest) = what.strip_prefix(unit) {
            what = format!("{quantity}{rest}");
        }
    }
    [what, ends.collect::<Vec<_>>().join(" to ")]
}

fn values<'c>(limits: &'c [Constant<'_>]) -> BTreeMap<&'c str, &'c str> {
    limits.iter().map(|limit| (limit.name, limit.value.as_str())).collect()
}

/// A table for each section, of all its limits that are not internal.
pub(super) fn tables() -> String {
    tables_of(&SOURCE)
}

fn tables_of(source: &str) -> String {
    let limits = constants(source);
    let all = values(&limits);
    let mut shown: Vec<_> = limits.iter().filter(|limit| !limit.is_internal()).collect();
    shown.sort_by_key(|limit| limits.iter().position(|first| first.section == limit.section));
    let mut text = String::new();
    for section in shown.chunk_by(|one, next| one.section == next.section) {
        let (first, rest) = section[0].section.split_at(1);
        let rows: Vec<_> = section.iter().map(|limit| row(limit, &all)).collect();
        let table = super::tables::table(["what", "bound"], &rows);
        let gap = if text.is_empty() { "" } else { "\n" };
        let _ = write!(text, "{gap}### {}{rest}\n\n{table}", first.to_uppercase());
    }
    text
}

fn bytes(bytes: u64) -> String {
    let units = [("GiB", 30), ("MiB", 20), ("KiB", 10)];
    let unit =
        units.iter().find(|(_, shift)| bytes >= 1 << shift && bytes.is_multiple_of(1 << shift));
    unit.map_or(format!("{} bytes", grouped(bytes)), |(unit, shift)| {
        format!("{} {unit}", grouped(bytes >> shift))
    })
}

fn duration(ms: u64) -> String {
    let units = [("days", 86_400_000), ("hours", 3_600_000), ("minutes", 60_000), ("s", 1000)];
    let unit = units.iter().find(|(_, length)| ms >= 2 * length && ms.is_multiple_of(*length));
    unit.map_or(format!("{} ms", grouped(ms)), |(unit, length)| {
        format!("{} {unit}", grouped(ms / length))
    })
}

/// 20000 as 20,000.
fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[test]
fn every_limit_is_in_the_manual_or_marked_as_internal() {
    let limits = constants(&SOURCE);
    assert_eq!(limits.len(), SOURCE.matches("\npub const ").count());
    assert_eq!(limits.len(), values(&limits).len(), "two limits have the same name");
    let all = values(&limits);
    let page = super::pages().into_iter().find(|page| page.path.ends_with("limits.md")).unwrap();
    // The page is being written by `tables` then.
    let written = std::env::var_os("ORCH_WRITE_TABLES").map(|_| tables());
    let text = written.unwrap_or(page.text);
    let missing = limits.iter().filter(|limit| !limit.is_internal()).filter(|limit| {
        let [what, bound] = row(limit, &all);
        what.is_empty() || !text.contains(&format!("| {} | {bound} |", what.replace('|', "\\|")))
    });
    let missing: Vec<_> = missing.map(|limit| limit.name).collect();
    assert!(
        missing.is_empty(),
        "limits.md lacks {missing:?}; end the doc comment of each with \"{INTERNAL}\", or run: \
         ORCH_WRITE_TABLES=1 scripts/test manual::tables"
    );
}

#[test]
fn a_maximum_outside_the_limits_is_marked_as_internal() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut left = vec![root.clone()];
    let mut faults = Vec::new();
    let mut marked = 0;
    while let Some(path) = left.pop() {
        let file = path.strip_prefix(&root).unwrap().to_str().unwrap();
        let is_skipped =
            ["tests", "tests.rs", "node_modules", "bench", "model/limits", "limits.rs"];
        if is_skipped.iter().any(|end| path.ends_with(end)) {
            continue;
        }
        if path.is_dir() {
            left.extend(std::fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        } else if file.ends_with(".rs") {
            let text = std::fs::read_to_string(&path).unwrap();
            for constant in constants(text.split("\n#[cfg(test)]\nmod tests {").next().unwrap()) {
                let Constant { name, .. } = constant;
                let is_maximum = name.split('_').any(|word| word == "MAX" || word == "MOST");
                marked += usize::from(constant.is_internal());
                if is_maximum && !constant.is_internal() {
                    faults.push(format!(
                        "src/{file}: {name}: move it to limits.rs if users can meet it, or end \
                         its doc comment with \"{INTERNAL}\""
                    ));
                }
            }
        }
    }
    super::none(&faults);
    assert!(marked > 10, "the sources are not read");
}

#[test]
fn limits_are_read_from_the_source_as_the_compiler_reads_them() {
    let constants = constants(&SOURCE);
    let all = values(&constants);
    for (name, value) in [
        ("API_BODY_BYTES_MAX", limits::API_BODY_BYTES_MAX as u64),
        ("LARGE_REQUEST_BYTES_MAX", limits::LARGE_REQUEST_BYTES_MAX as u64),
        ("ZK_LARGE_REQUEST_BYTES", limits::ZK_LARGE_REQUEST_BYTES as u64),
        ("SERIES_LATE_MS", limits::SERIES_LATE_MS as u64),
    ] {
        assert_eq!(evaluate(name, &all), value, "{name}");
    }
    let source = "// --- first ---\n/// Hidden.\n/// Internal.\npub const A_MAX: u32 = 4;\n\
                  // --- second ---\n/// Bytes of\n/// a thing.\npub const B_BYTES_MAX: usize =\n\
                  (A_MAX as usize - 1) << 20;\n/// A wait, in milliseconds.\npub const C_MS: u64 = 9_000 / 3;";
    let table = "| what | bound |\n|---|---|\n| Size of a thing | 3 MiB |\n| A wait | 3 s |\n";
    assert_eq!(tables_of(source), format!("### Second\n\n{table}"));
}
