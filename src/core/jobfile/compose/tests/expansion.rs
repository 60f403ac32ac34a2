//! Small files with large expansions, and long chains of files and services.

use super::*;
use crate::limits::{COMPOSE_EXTENDS_MAX, COMPOSE_FILES_MAX};
use crate::{Format, read_with_loader};

const EXCEEDED: &str = "repeat more than 16Mi of text together";
const SERVICE: &str = "services: { a: { image: b } }\n";

type Files = Vec<(String, String)>;

fn each(count: usize, item: impl Fn(usize) -> String) -> String {
    (0..count).map(item).collect()
}

/// Reads `c.yaml` with this text, beside other files.
fn read_with(text: &str, others: &[(String, String)]) -> Result<Application, Vec<String>> {
    let others = others.iter().map(|(name, text)| (name.as_str(), text.as_str()));
    let files: Vec<_> = others.chain([("c.yaml", text)]).collect();
    let read = read_files(&["c.yaml"], &files);
    read.map_err(|refused| refused.problems.iter().map(ToString::to_string).collect())
}

fn file(name: &str, text: impl Into<String>) -> Files {
    vec![(name.to_owned(), text.into())]
}

/// Variables of which `A0` has 10 bytes, and each further one ten times as many.
fn growing(last: usize) -> String {
    let line = |i| format!("A{}={}\n", i + 1, format!("${{A{i}}}").repeat(10));
    format!("A0=xxxxxxxxxx\n{}", each(last, line))
}

/// Services with the same keys.
fn services(count: usize, keys: &str) -> String {
    format!("services:\n{}", each(count, |i| format!("  s{i}: {{ image: b, {keys} }}\n")))
}

#[test]
fn every_kind_of_expansion_is_refused_beyond_the_budget() {
    // `A5` has a million bytes.
    let env = || file(".env", growing(5));
    let large = "x".repeat(500_000);
    let base = format!("services: {{ base: {{ image: b, x-a: {large} }} }}");
    let options = format!("{{ driver_opts: {{ o: {large} }} }}");
    let links = format!("links: [{}]", each(10_000, |i| format!("'db:n{i}', ")));
    let networks = each(60, |i| format!("n{i}: {{}}, "));
    let scoped = |i| format!("- {{ path: i.yaml, project_directory: d{i} }}\n");
    let cases = [
        (".env", SERVICE.to_owned(), file(".env", growing(11))),
        ("bare keys", services(1, "env_file: e"), [env(), file("e", "A5\n".repeat(99))].concat()),
        ("env_file", services(1, "env_file: e"), file("e", growing(11))),
        ("shared env_file", services(99, "env_file: e"), file("e", format!("#{large}"))),
        ("name", format!("name: {}\n{SERVICE}", "$A5".repeat(99)), env()),
        ("value", format!("x-a: {}\n{SERVICE}", "$A5".repeat(99)), env()),
        ("environment", services(99, "environment: [A5]"), env()),
        (
            ".env of an include",
            "include: [d/i.yaml]".to_owned(),
            [file("d/i.yaml", SERVICE), file("d/.env", growing(11))].concat(),
        ),
        ("include", format!("include: [{}]", "i.yaml, ".repeat(99)), file("i.yaml", &*base)),
        ("scopes", format!("include:\n{}", each(99, scoped)), file("i.yaml", &*base)),
        (
            "directory",
            format!("include: [{{ path: i.yaml, project_directory: {large} }}]"),
            file("i.yaml", services(99, "env_file: e")),
        ),
        ("extends", services(99, "extends: { file: i.yaml, service: base }"), file("i.yaml", base)),
        (
            "anchors in anchors",
            format!("x-a: &a {large}\nx-b: &b [&c [&d [{}]]]\n{SERVICE}", "*a, ".repeat(12)),
            Vec::new(),
        ),
        (
            "config of a variable",
            format!("configs: {{ c: {{ environment: A5 }} }}\n{}", services(99, "configs: [c]")),
            env(),
        ),
        (
            "config of a file",
            format!("configs: {{ c: {{ file: f }} }}\n{}", services(99, "configs: [c]")),
            file("f", &*large),
        ),
        (
            "network",
            format!("networks: {{ n: {options} }}\n{}", services(99, "networks: [n]")),
            vec![],
        ),
        (
            "volume",
            format!("volumes: {{ v: {options} }}\n{}", services(99, "volumes: ['v:/v']")),
            vec![],
        ),
        (
            "links in networks",
            format!(
                "networks: &n {{ {networks} }}\n{}  db: {{ image: b, networks: *n }}\n",
                services(1, &links)
            ),
            Vec::new(),
        ),
    ];
    for (case, text, others) in cases {
        let problems = read_with(&text, &others).err().unwrap_or_default();
        let exceeded = problems.iter().filter(|problem| problem.contains(EXCEEDED)).count();
        assert_eq!(exceeded, 1, "{case}: {:.300}", problems.join("\n"));
    }
}

#[test]
fn the_problem_names_the_line_and_nothing_that_follows_from_it() {
    let problems = read_with("services: { a: { image: $A11 } }", &file(".env", growing(11)));
    let problems = problems.unwrap_err();
    assert!(problems.len() == 1 && problems[0].starts_with(".env: line 8: "), "{problems:?}");
    let here = Here(file("e", growing(11)).into_iter().collect());
    let job = "job: a\nimage: b\nenv_file: e\n";
    let problems =
        read_with_loader(Some(Box::new(here)), job, Format::Yaml, &Default::default()).unwrap_err();
    assert!(problems.len() == 1 && problems[0].message.starts_with("e, line 8: "), "{problems:?}");
}

#[test]
fn variables_and_aliases_of_all_files_share_the_budget() {
    // Each repeats 6 MB.
    let aliases =
        format!("x-a: &a {}\nx-b: [{}]\n{SERVICE}", "x".repeat(500_000), "*a, ".repeat(11));
    let others =
        [file(".env", growing(5)), file("i.yaml", &*aliases), file("j.yaml", aliases)].concat();
    let variables = format!("x-a: {}\n", "$A5".repeat(5));
    assert!(read_with(&format!("{variables}include: [i.yaml]"), &others).is_ok());
    assert!(read_with("include: [i.yaml, j.yaml]", &others).is_ok());
    let problems = read_with(&format!("{variables}include: [i.yaml, j.yaml]"), &others);
    assert!(problems.unwrap_err()[0].contains(EXCEEDED));
}

/// `f0.yaml` and so on, each with a service and an `include` of these files.
fn including(count: usize, include: impl Fn(usize) -> String) -> Files {
    let text = |i| format!("include: [{}]\nservices: {{ s{i}: {{ image: b }} }}", include(i));
    (0..count).map(|i| (format!("f{i}.yaml"), text(i))).collect()
}

#[test]
fn a_common_file_counts_once() {
    let read = |count| {
        let common = |i| if i % 2 == 0 { "common.yaml" } else { "d/../common.yaml" }.to_owned();
        let others = [including(count, common), file("common.yaml", SERVICE)].concat();
        read_with(&format!("include: [{}]", each(count, |i| format!("f{i}.yaml, "))), &others)
    };
    assert_eq!(read(COMPOSE_FILES_MAX - 2).unwrap().jobs.len(), COMPOSE_FILES_MAX - 1);
    let problems = read(COMPOSE_FILES_MAX - 1).unwrap_err();
    assert!(
        problems[0].contains("f98.yaml: the application has more than 100 files"),
        "{problems:?}"
    );
    // Each file includes the next one twice: 2^40 paths lead to the last.
    let twice = |i| if i < 40 { format!("f{0}.yaml, f{0}.yaml", i + 1) } else { String::new() };
    assert_eq!(read_with("include: [f0.yaml]", &including(41, twice)).unwrap().jobs.len(), 41);
}

#[test]
fn a_chain_is_no_cycle() {
    let includes = |count: usize, last: &str| {
        let next = |i| if i + 1 < count { format!("f{}.yaml", i + 1) } else { last.to_owned() };
        read_with("include: [f0.yaml]", &including(count, next))
    };
    assert_eq!(includes(COMPOSE_FILES_MAX - 1, "").unwrap().jobs.len(), COMPOSE_FILES_MAX - 1);
    assert!(includes(COMPOSE_FILES_MAX, "").unwrap_err()[0].contains("more than 100 files"));
    let cycle = "f1.yaml includes itself: f1.yaml -> f2.yaml -> f1.yaml";
    assert!(includes(3, "./f1.yaml").unwrap_err()[0].ends_with(cycle));
    // The second file of an entry may include the first.
    let others = including(2, |i| if i == 1 { "f0.yaml".to_owned() } else { String::new() });
    assert!(read_with("include: [{ path: [f0.yaml, f1.yaml] }]", &others).is_ok());

    let extends = |count: usize, last: &str| {
        let chain = each(count, |i| format!("  s{i}: {{ extends: s{} }}\n", i + 1));
        read_with(&format!("services:\n{chain}  s{count}: {{ {last} }}\n"), &[])
    };
    assert_eq!(extends(COMPOSE_EXTENDS_MAX, "image: b").unwrap().jobs.len(), 101);
    let problems = extends(COMPOSE_EXTENDS_MAX + 1, "image: b").unwrap_err().join("\n");
    assert!(problems.contains("more than 100 services") && !problems.contains("itself"));
    assert!(extends(40, "extends: s0").unwrap_err().concat().contains("extends itself"));
    // Services of two files may have the same name.
    let text = "services: { x: { extends: a }, a: { extends: { file: o.yaml, service: b } } }";
    let other = file("o.yaml", "services: { b: { extends: a }, a: { image: b } }");
    assert_eq!(read_with(text, &other).unwrap().jobs.len(), 2);
}

#[test]
fn too_many_networks_are_refused_before_each_is_searched() {
    let networks = format!("networks: [{}]", each(65, |i| format!("n{i}, ")));
    let problems = read_with(&services(1, &networks), &[]).unwrap_err();
    assert!(problems.len() == 1 && problems[0].contains("65 networks exceed"), "{problems:?}");
}
