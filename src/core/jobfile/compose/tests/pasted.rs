//! Files that are sent to a server as text.

use super::*;
use crate::limits::JOB_FILE_PROBLEMS_MAX;

fn paste(text: &str, dot_env: &str) -> Result<Application, Vec<Problem>> {
    let file = ComposeFile { name: "pasted".to_owned(), text: text.to_owned() };
    crate::compose::pasted::read(file, (!dot_env.is_empty()).then(|| dot_env.to_owned()), |_| None)
        .map(|it| it.application)
}

#[test]
fn only_the_given_variables_are_filled_in() {
    let text = "name: shop\nservices:\n  a:\n    image: 'x:${TAG}'\n    env_file: .env\n    \
                environment: [HOME, 'OF_SERVER=${PATH}']\n    volumes: ['/srv:/srv:ro']\n";
    let found = paste(text, "TAG=7\n").unwrap();
    let task = &found.jobs[0].tasks[0];
    assert_eq!((found.project.as_str(), task.image().unwrap().0), ("shop", "x:7"));
    let variables = task.environment.iter().map(|(name, value)| format!("{name}={value}"));
    assert_eq!(Vec::from_iter(variables), ["OF_SERVER=", "TAG=7"]);
    assert!(found.notes[0].contains("variable PATH is not set"), "{:?}", found.notes);
}

#[test]
fn a_service_does_not_start_without_the_variables_of_its_env_file() {
    let found = paste("name: shop\nservices: { a: { image: x, env_file: .env } }", "").unwrap_err();
    assert!(found[0].message.contains("\".env\" not found"), "{found:?}");
}

#[test]
fn warnings_are_bounded() {
    let unset = Vec::from_iter((0..2 * JOB_FILE_PROBLEMS_MAX).map(|i| format!("$V{i}"))).join(" ");
    let text = format!("name: shop\nx-text: {unset}\nservices: {{ a: {{ image: x }} }}");
    let notes = paste(&text, "").unwrap().notes;
    let warnings = notes.iter().filter(|note| note.contains("is not set"));
    assert_eq!(warnings.count(), JOB_FILE_PROBLEMS_MAX);
}

#[test]
fn what_needs_a_directory_is_refused_at_its_line() {
    let no_files = "a server reads no files";
    let relative = "is a relative path";
    for (keys, top, message) in [
        ("", "include: [Cargo.toml]", no_files),
        ("extends: { file: Cargo.toml, service: b }", "", no_files),
        ("env_file: Cargo.toml", "", no_files),
        ("env_file: [{ path: a.env, required: false }]", "", no_files),
        ("configs: [c]", "configs: { c: { file: Cargo.toml } }", no_files),
        ("secrets: [s]", "secrets: { s: { file: Cargo.toml } }", "set external: true"),
        ("secrets: [s]", "secrets: { s: { environment: A } }", "set external: true"),
        ("build: .", "", "a server builds no images"),
        ("volumes: ['./data:/data']", "", relative),
        ("volumes: ['./data:/data']", "x-orch: { files: send }", relative),
        ("volumes: ['./conf:/conf:ro']", "x-orch: { files: send }", relative),
        ("volumes: ['~/data:/data:ro']", "", relative),
        ("volumes: [{ type: bind, source: data, target: /data }]", "", relative),
        ("volumes: ['v:/v']", "volumes: { v: { driver_opts: { device: ./v } } }", relative),
    ] {
        let text = format!("name: shop\nservices:\n  a: {{ image: x, {keys} }}\n{top}\n");
        let found = paste(&text, "A=1\n").expect_err(&text);
        let is_it = |problem: &Problem| problem.line > 2 && problem.message.contains(message);
        assert!(found.iter().any(is_it), "{text}{found:?}");
    }
    let unnamed = paste("services: { a: { image: x } }", "").unwrap_err();
    assert!(matches!(&unnamed[..], [only] if only.field == "name"), "{unnamed:?}");
}
