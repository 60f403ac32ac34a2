//! References to variables in a job file. Compose fills them in; orch passes them on as they are,
//! since a file has to mean the same wherever it is read.

use crate::model::jobs::container::COMPOSE_SERVICE_LABEL;
use crate::model::jobs::job::{JobSpec, Probe, TaskRuntime, TaskSpec};
use crate::syntax::reader::Diagnostics;
use crate::syntax::tree::{Node, Position, Value};
use crate::variables::template::{TemplatePart, VariableRef, pieces};

/// Programs that replace variables in their arguments.
const SHELLS: [&str; 10] =
    ["sh", "bash", "ash", "dash", "ksh", "mksh", "zsh", "fish", "su", "runuser"];
/// Programs in whose code a dollar sign has another meaning.
const INTERPRETERS: [&str; 12] = [
    "awk", "gawk", "mawk", "envsubst", "expect", "jq", "make", "node", "perl", "php", "ruby",
    "tclsh",
];
/// Characters shown of a reference.
const REFERENCE_CHARS_SHOWN: usize = 60;
/// References that are named in warnings about one job.
const REFERENCES_SHOWN: usize = 5;

/// The program that interprets a text when the task runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TextConsumer {
    /// The program itself.
    Program,
    Shell,
    /// Another language.
    Interpreter,
}

/// The first reference in a text that is meant to be replaced before the job is submitted.
pub(crate) fn find_reference(text: &str) -> Option<String> {
    let pieces = pieces(text);
    let mut variables = pieces.iter().filter_map(|piece| match piece {
        TemplatePart::Variable(variable) => Some(variable),
        _ => None,
    });
    variables
        .find(|variable| is_reference(variable.written, variable.name))
        .map(|v| truncate(v.written))
}

/// Whether it is certainly a reference: without braces, only upper-case names count. Password
/// hashes and patterns have dollar signs too.
fn is_reference(written: &str, name: &str) -> bool {
    let is_capital = |c: char| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_';
    written.starts_with("${") || (name.len() > 1 && name.chars().all(is_capital))
}

fn truncate(written: &str) -> String {
    match written.char_indices().nth(REFERENCE_CHARS_SHOWN) {
        Some((end, _)) => format!("{}…", &written[..end]),
        None => written.to_owned(),
    }
}

/// A reference or escape that is passed on unchanged although the job's author expects it to be
/// replaced.
fn find_unexpanded(text: &str, reader: TextConsumer) -> Option<&'static str> {
    if reader == TextConsumer::Interpreter || !text.contains('$') {
        return None;
    }
    let pieces = pieces(text);
    // In a shell, `$$` alone is its process ID.
    let is_escaped = pieces.windows(2).any(|pair| match pair {
        [TemplatePart::Dollar, TemplatePart::Text(next)] => {
            next.starts_with(|c: char| c.is_ascii_alphabetic() || "_{".contains(c))
                || (reader == TextConsumer::Program && !next.starts_with(char::is_whitespace))
        }
        _ => false,
    });
    if is_escaped {
        return Some("$$; write a single $");
    }
    (reader != TextConsumer::Shell && find_reference(text).is_some())
        .then_some("a variable; write its value")
}

/// The consumer of each word of a command line.
fn word_consumers(words: &[&String]) -> Vec<TextConsumer> {
    let mut reader = TextConsumer::Program;
    let mut readers = Vec::with_capacity(words.len());
    for word in words {
        readers.push(reader);
        let program = word.rsplit('/').next().unwrap_or_default();
        if reader == TextConsumer::Program && SHELLS.contains(&program) {
            reader = TextConsumer::Shell;
        } else if reader == TextConsumer::Program && INTERPRETERS.contains(&program) {
            reader = TextConsumer::Interpreter;
        }
    }
    readers
}

/// Only for the refusal below, where a wrong answer reveals nothing. Other variables may have
/// `${NAME}` on purpose, for a program that fills it in.
fn is_password_name(name: &str) -> bool {
    let name = name.to_ascii_uppercase();
    let last = name.rsplit(|letter: char| !letter.is_ascii_alphabetic()).find(|it| !it.is_empty());
    let endings = ["PASSWORD", "PASSWD", "PASS", "PWD", "PW", "SECRET", "TOKEN", "KEY"];
    last.is_some_and(|word| endings.iter().any(|ending| word.ends_with(ending)))
        || ["PASSWORD", "SECRET_KEY", "CREDENTIAL"].iter().any(|word| name.contains(word))
}

fn is_password_flag(word: &str) -> bool {
    word.starts_with('-')
        && !word.starts_with("--no-")
        && !word.contains('=')
        && is_password_name(word)
}

/// Refuses each password that is the text `${NAME}`, which everybody can guess.
pub(crate) fn refuse_in_passwords(job: &JobSpec, document: &Node, report: &mut Diagnostics) {
    // In a Compose file, it was escaped on purpose.
    if job.labels.contains_key(COMPOSE_SERVICE_LABEL) {
        return;
    }
    let mut check = |field: &str, text: &str, is_password: bool| {
        let Some(reference) = password_reference(text, is_password) else { return };
        let message = format!(
            "the password would be the text ${{{}}}, since orch fills in no variables; use a \
             secret, or set it in an env_file",
            reference.name
        );
        report.add(position_of(reference.written, document).unwrap_or(document.at), field, message);
    };
    for task in job.all_tasks() {
        for (name, value) in &task.environment {
            check(&format!("environment.{name}"), value, is_password_name(name));
        }
        if let TaskRuntime::Docker { registry: Some(registry), .. } = &task.runtime {
            check("registry.password", &registry.password, true);
        }
    }
    for task in &job.tasks {
        let line: Vec<&String> = task.entrypoint.iter().flatten().chain(&task.command).collect();
        let mut follows_flag = false;
        for (word, reader) in line.iter().zip(word_consumers(&line)) {
            if reader == TextConsumer::Program {
                match word.split_once('=').filter(|(flag, _)| is_password_flag(flag)) {
                    Some((_, value)) => check("command", value, true),
                    None => check("command", word, follows_flag),
                }
            }
            follows_flag = is_password_flag(word);
        }
    }
}

/// The reference in braces that is all of a password: the text if it `is_password`, or that of a URL.
fn password_reference(text: &str, is_password: bool) -> Option<VariableRef<'_>> {
    if !text.contains("${") {
        return None;
    }
    let has_braces = |variable: &VariableRef<'_>| variable.written.starts_with("${");
    match pieces(text).as_slice() {
        [TemplatePart::Variable(whole)] => is_password.then_some(*whole).filter(has_braces),
        parts if text.contains("://") => parts.windows(3).find_map(|parts| match parts {
            [TemplatePart::Text(user), TemplatePart::Variable(one), TemplatePart::Text(host)] => {
                (user.ends_with(':') && host.starts_with('@') && has_braces(one)).then_some(*one)
            }
            _ => None,
        }),
        _ => None,
    }
}

/// The position of the first value that contains a text.
fn position_of(text: &str, node: &Node) -> Option<Position> {
    match &node.value {
        Value::Text(own) => own.contains(text).then_some(node.at),
        Value::List(items) => items.iter().find_map(|item| position_of(text, item)),
        _ => node.entries().iter().find_map(|entry| position_of(text, &entry.value)),
    }
}

/// Warnings about references that a job passes on as they are: the values of its tasks, except for
/// what a shell in the task replaces.
pub fn warnings(job: &JobSpec) -> Vec<String> {
    let mut found = Vec::new();
    for task in &job.tasks {
        let path = match job.tasks.len() {
            1 => String::new(),
            _ => format!("tasks.{}.", task.name),
        };
        let mut add = |field: &str, text: &str, reader: TextConsumer| {
            let Some(what) = find_unexpanded(text, reader) else { return };
            found.push(format!("{path}{field} has {what}"));
        };
        texts(task, &mut add);
    }
    found.dedup();
    let more = found.len().saturating_sub(REFERENCES_SHOWN);
    found.truncate(REFERENCES_SHOWN);
    if more > 0 {
        found.push(format!("{more} more values have variables"));
    }
    let explained =
        |text| format!("{text} (orch fills in no variables, and passes it on as it is)");
    found.into_iter().map(explained).collect()
}

fn texts(task: &TaskSpec, add: &mut impl FnMut(&str, &str, TextConsumer)) {
    let line: Vec<&String> = task.entrypoint.iter().flatten().chain(&task.command).collect();
    for (word, reader) in line.iter().zip(word_consumers(&line)) {
        add("command", word, reader);
    }
    for (key, value) in &task.environment {
        add(&format!("environment.{key}"), value, TextConsumer::Program);
    }
    for (key, value) in &task.labels {
        add(&format!("labels.{key}"), value, TextConsumer::Program);
    }
    let options = &task.options;
    let checks = task.healthcheck.iter().chain(&options.healthchecks);
    for check in checks.chain(&task.readiness).chain(&options.readiness) {
        for (name, value) in &check.headers {
            add(&format!("healthcheck.headers.{name}"), value, TextConsumer::Program);
        }
        match &check.probe {
            Probe::Command { command } => {
                let words: Vec<&String> = command.iter().collect();
                for (word, reader) in words.iter().zip(word_consumers(&words)) {
                    add("healthcheck", word, reader);
                }
            }
            Probe::Http { path, .. } => add("healthcheck", path, TextConsumer::Program),
            Probe::Tcp { .. } | Probe::Grpc { .. } => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Format, read};

    fn warned(text: &str) -> Vec<String> {
        let file = format!("job: a\nimage: b:1\n{text}\n");
        let jobs = read(&file, Format::Yaml).unwrap_or_else(|wrong| panic!("{text}: {wrong:?}"));
        warnings(&jobs[0])
    }

    #[test]
    fn what_nothing_fills_in_is_reported() {
        for (text, expected) in [
            (
                "environment: { A: '${ADMIN:-hush}' }",
                "environment.A has a variable; write its value (",
            ),
            ("environment: { A: $DB_PASSWORD }", "environment.A has a variable"),
            ("environment: [ 'URL=http://${HOST}/' ]", "environment.URL has a variable"),
            ("command: [db, --password, 'a$HUSH']", "command has a variable"),
            ("command: [sh, -c, 'echo $$HOME; sleep 9']", "command has $$; write a single $ ("),
            ("entrypoint: [sh, -c]\ncommand: [ 'echo $${A}' ]", "command has $$;"),
            ("labels: { r: 'me:$$apr1$$x' }", "labels.r has $$;"),
            ("environment: { PW: 'pa$$w0rd' }", "environment.PW has $$;"),
            ("healthcheck: { command: [check, '${PORT}'] }", "healthcheck has a variable"),
        ] {
            let found = warned(text);
            assert!(found.len() == 1 && found[0].starts_with(expected), "{text}: {found:?}");
        }
        let many: String = (0..9).map(|i| format!("A{i}: '${{B}}', ")).collect();
        let found = warned(&format!("environment: {{ {many} }}"));
        assert!(found.len() == 6 && found[5].starts_with("4 more values"), "{found:?}");
    }

    #[test]
    fn a_password_that_is_a_reference_is_refused_unless_the_job_is_stored() {
        let file = |text: &str| format!("job: a\nimage: b:1\n{text}\n");
        let submit = |text: &str| {
            crate::read_with_loader(None, &file(text), Format::Yaml, &Default::default())
        };
        for text in [
            "environment: { POSTGRES_PASSWORD: '${PW}' }",
            "environment: [ 'API_TOKEN=${PW:-hush}' ]",
            "environment: { URL: 'postgres://${USER}:${PW}@db/shop' }",
            "command: [redis-server, --requirepass, '${PW}']",
            "command: [app, '--password=${PW}']",
            "registry: { username: me, password: '${PW}' }",
        ] {
            let problems = submit(text).unwrap_err();
            let [problem] = problems.as_slice() else { panic!("{text}: {problems:?}") };
            assert!(problem.line == 3 && problem.message.contains("text ${PW},"), "{problem}");
            assert!(read(&file(text), Format::Yaml).is_ok(), "{text}");
        }
        for text in [
            "environment: { PASSWORD: 'a${b}c', KEY: $ABC, HOST: '${HOST}', U: 'http://a:${P}/' }",
            "command: [sh, -c, 'app --password ${PW} db://me:${PW}@db']",
        ] {
            assert!(submit(text).is_ok(), "{text}");
        }
    }

    #[test]
    fn what_a_shell_or_the_program_reads_is_not() {
        for text in [
            "command: [sh, -c, 'echo ${HOME} $USER $$ >/run/pid']",
            "command: bash -lc 'exec app --port $PORT'",
            "entrypoint: [/bin/sh, -c]\ncommand: [ 'echo ${A:-b}' ]",
            "command: [tini, --, sh, -c, 'echo $HOME']",
            "command: [perl, -e, 'print ${$$x}']",
            "environment: { HASH: '$2y$10$N9qo8uLOickgx2ZMRZoMye', PRICE: '5$', R: '^a$|${1}' }",
            "labels: { traefik.rule: 'https://${1}/$1' }",
            "healthcheck: { test: 'pg_isready -U $POSTGRES_USER' }",
        ] {
            assert_eq!(warned(text), Vec::<String>::new(), "{text}");
        }
    }
}
