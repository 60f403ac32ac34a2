//! What readers copy out of the manual works as it stands there.

use clap::Command;
use clap::error::ErrorKind;
use orch::jobfile::{Format, read, read_policies};
use orch::manual::{PAGES, Page};
use pulldown_cmark::Event;

use super::{Document, documents, none};
use crate::support::Cluster;
use crate::support::git_server::GitServer;

/// Blocks of these languages have commands in lines that begin with a prompt.
const WITH_PROMPTS: &str = "console";
/// In these every line is a command.
const SCRIPT: &str = "sh";

/// Each `orch …` of a block of code, with its line: what a shell would run.
fn commands(language: &str, text: &str, first_line: usize) -> Vec<(usize, Vec<String>)> {
    let mut commands = Vec::new();
    let mut lines = text.lines().enumerate();
    while let Some((number, line)) = lines.next() {
        let typed = match language {
            WITH_PROMPTS => line.strip_prefix("$ ").or_else(|| line.strip_prefix("# ")),
            SCRIPT => Some(line),
            _ => None,
        };
        let Some(typed) = typed else { continue };
        let mut typed = typed.to_owned();
        while typed.ends_with('\\') {
            typed.pop();
            typed.push_str(lines.next().map_or("", |(_, more)| more));
        }
        for words in orch_calls(&typed) {
            commands.push((first_line + number, words));
        }
    }
    commands
}

/// The calls of orch in one line of a shell.
fn orch_calls(line: &str) -> Vec<Vec<String>> {
    let Some(words) = shlex::split(line) else { return Vec::new() };
    let calls = words.split(|word| ["|", "||", "&&", "&", ";"].contains(&word.as_str()));
    let calls = calls.filter_map(|call| {
        let is_prefix = |word: &&String| {
            let variable = word
                .split_once('=')
                .is_some_and(|(name, _)| name.chars().all(|c| c.is_ascii_uppercase() || c == '_'));
            variable || ["sudo", "exec", "!", "if", "until", "while"].contains(&word.as_str())
        };
        let mut call: Vec<String> = call.iter().skip_while(is_prefix).cloned().collect();
        let is_redirection = |word: &String| word.starts_with(['<', '>']) || word.starts_with("2>");
        let end = call.iter().position(is_redirection).unwrap_or(call.len());
        call.truncate(end);
        call.first().is_some_and(|first| first == "orch").then_some(call)
    });
    calls.collect()
}

#[test]
fn commands_in_blocks_parse() {
    let command = orch::cli::command();
    let mut faults = Vec::new();
    let mut parsed = 0;
    for document in documents() {
        for (language, text, line) in document.blocks() {
            for (line, words) in commands(&language, &text, line) {
                parsed += 1;
                let shows = [ErrorKind::DisplayHelp, ErrorKind::DisplayVersion];
                match command.clone().try_get_matches_from(&words) {
                    Err(error) if !shows.contains(&error.kind()) => {
                        let typed = words.join(" ");
                        faults.push(format!("{}:{line}: {typed}\n{error}", document.name()));
                    }
                    _ => {}
                }
            }
        }
    }
    none(&faults);
    assert!(parsed > 60, "only {parsed} commands were found");
}

/// The commands in the help of a verb and of those below it.
fn in_help(command: &Command, path: &[String], found: &mut Vec<Vec<String>>) {
    let path = [path, &[command.get_name().to_owned()]].concat();
    let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    for line in help.lines().filter(|line| line.starts_with("  ")) {
        // What it does follows in a column of its own.
        found.extend(orch_calls(line.trim_start().split("  ").next().unwrap_or_default()));
    }
    for argument in command.get_arguments() {
        let Some(flag) = argument.get_long() else { continue };
        let help = argument.get_help().map(ToString::to_string).unwrap_or_default();
        let values = help.split("for example ").skip(1);
        let values = values.filter_map(|rest| rest.split([' ', ',', ';', ')', '\n']).next());
        for value in values.filter(|value| !value.starts_with(['-', '"'])) {
            found.push([&path[..], &[format!("--{flag}={value}")]].concat());
        }
    }
    for verb in command.get_subcommands() {
        in_help(verb, &path, found);
    }
}

#[test]
fn examples_in_help_texts_work_as_typed() {
    let mut command = orch::cli::command();
    command.build();
    let mut found = Vec::new();
    in_help(&command, &[], &mut found);
    let mut faults = Vec::new();
    for words in &found {
        // A value in a sentence stands without the other arguments that its command needs.
        let missing = [ErrorKind::MissingRequiredArgument, ErrorKind::MissingSubcommand];
        match orch::cli::command().try_get_matches_from(words) {
            Err(error) if !missing.contains(&error.kind()) => {
                faults.push(format!("{}\n{error}", words.join(" ")));
            }
            _ => {}
        }
    }
    none(&faults);
    assert!(found.len() > 100, "only {} examples were found", found.len());
}

#[test]
fn commands_in_sentences_exist() {
    let mut root = orch::cli::command();
    root.build();
    let mut faults = Vec::new();
    let mut seen = 0;
    for document in documents() {
        for (event, line) in document.events() {
            let Event::Code(text) = event else { continue };
            let Some(rest) = text.strip_prefix("orch ") else { continue };
            seen += 1;
            if let Err(word) = exists(&root, rest) {
                faults.push(format!("{}:{line}: `{text}`: there is no {word}", document.name()));
            }
        }
    }
    none(&faults);
    assert!(seen > 100, "only {seen} commands were found");
}

/// Whether the verbs and flags of `text` exist, whatever stands in place of values.
fn exists(root: &Command, text: &str) -> Result<(), String> {
    let mut command = root;
    let mut in_verbs = true;
    for word in text.split([' ', '|']).filter(|word| !word.is_empty()) {
        if word == "--" || word == "…" {
            break;
        }
        if let Some(flag) = word.trim_start_matches('[').strip_prefix("--") {
            in_verbs = false;
            let end = |c: char| !c.is_ascii_lowercase() && !c.is_ascii_digit() && c != '-';
            let flag = flag.split(end).next().unwrap_or_default();
            let known = |command: &Command| {
                command.get_arguments().any(|argument| argument.get_long() == Some(flag))
            };
            if !known(command) && !["help", "version"].contains(&flag) {
                return Err(format!("--{flag}"));
            }
        } else if in_verbs && command.has_subcommands() {
            match command.find_subcommand(word) {
                Some(verb) => command = verb,
                // `orch server` takes flags as well as verbs; a placeholder stands for any verb.
                None if word.chars().any(char::is_uppercase) => in_verbs = false,
                None => return Err(format!("command {word}")),
            }
        }
    }
    Ok(())
}

#[test]
fn job_files_read() {
    let mut faults = Vec::new();
    let mut files = 0;
    for document in documents() {
        for (language, text, line) in document.blocks() {
            if language == "yaml" {
                files += 1;
                let read = if text.starts_with("policy:") {
                    read_policies(&text, Format::Yaml, None).map(drop)
                } else {
                    read(&text, Format::Yaml).map(drop)
                };
                if let Err(problems) = read {
                    let problems: Vec<_> = problems.iter().map(ToString::to_string).collect();
                    let problems = problems.join("\n");
                    faults.push(format!("{}:{line}:\n{problems}", document.name()));
                }
            }
        }
    }
    none(&faults);
    assert!(files > 5, "only {files} job files were found");
}

/// The cluster has no nodes, so that no task of an example runs.
#[test]
fn every_job_file_is_accepted() {
    let cluster = Cluster::secure(1);
    let git = GitServer::start();
    let paths = ["deploy/README", "envs/prod/README", "envs/staging/README"];
    git.commit("Add the directories", &paths.map(|path| (path, "")));
    cluster.orch(&["project", "create", "shop"]).ok();
    for path in ["db/host", "db/port"] {
        cluster.orch(&["var", "put", path, "1"]).ok();
    }
    let mut faults = Vec::new();
    let mut submitted = 0;
    for Page { name: page, part, .. } in PAGES {
        for (language, text, line) in Document::read(format!("src/manual/{page}.md")).blocks() {
            let mut submit = |arguments: &[&str]| {
                let output = cluster.orch(arguments);
                submitted += 1;
                if output.code != 0 {
                    faults.push(format!("{page}.md:{line}: {output}"));
                }
            };
            if language == "yaml" && text.starts_with("policy:") {
                continue;
            } else if language == "yaml" {
                let file = cluster.job_file(&text);
                let jobs = read(&text, Format::Yaml).unwrap();
                for job in &jobs {
                    for secret in job.secrets() {
                        cluster
                            .put_secret(
                                &[secret.as_str(), "-p", job.project.as_str()],
                                "a value of the manual",
                            )
                            .ok();
                    }
                }
                submit(&["run", "--detach", &file]);
                // Other examples have the same names and hosts.
                submit(&["jobs", "rm", "--wait", "--file", &file]);
            } else if text.starts_with("services:") {
                let file = cluster.job_file(&text);
                submit(&["run", "--detach", "-p", "compose", &file]);
                submit(&["jobs", "rm", "--wait", "-p", "compose", "--all"]);
            } else if text.starts_with("variables:") {
                git.commit("Add variables", &[("variables/all.yaml", text.as_str())]);
                submit(&["source", "put", "vars", "--git", &git.url, "--path", "variables"]);
            }
            // The other commands need runs and commits that the page only assumes.
            let language = if language.is_empty() { SCRIPT } else { language.as_str() };
            for (_, mut words) in commands(language, &text, line) {
                if let Some(at) = words.iter().position(|word| word == "--git") {
                    words[at + 1].clone_from(&git.url);
                }
                let words: Vec<_> = words[1..].iter().map(String::as_str).collect();
                if let ["source" | "var", "put", ..] | ["project", "create" | "set", ..] = words[..]
                    && *part == "Automate"
                {
                    submit(&words);
                }
            }
        }
    }
    none(&faults);
    assert!(submitted >= 50, "only {submitted} examples were found");
}

#[test]
fn a_shell_s_line_is_taken_apart() {
    let calls =
        orch_calls("ORCH_ADDR=x sudo orch ps -o json | jq . && orch stop 'a b' 2>/dev/null");
    assert_eq!(calls, [vec!["orch", "ps", "-o", "json"], vec!["orch", "stop", "a b"]]);
    let block = "$ orch run a.yaml \\\n    --detach\nweb is up\n# orch ps\n";
    let found = commands("console", block, 10);
    assert_eq!(
        found[0],
        (10, vec!["orch".into(), "run".into(), "a.yaml".into(), "--detach".into()])
    );
    assert_eq!(found[1].0, 13);
}
